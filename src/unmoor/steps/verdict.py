"""Verdicts: the reason and evidence that accompany every decision.

A blocked action is a value, never an exception. Events, metrics, logs and reports all render the
same verdicts, so each has both structured evidence and a one-sentence message.
"""

from datetime import datetime
from enum import StrEnum
from itertools import takewhile

import msgspec

from unmoor.model.core.meta import Key, Ref
from unmoor.model.message import Message, join_clauses
from unmoor.model.moment import rfc3339

type Evidence = dict[str, str | int | float | bool]


class Method(StrEnum):
    """The disruption methods in priority order, followed by other sources of verdicts."""

    REPAIR = "repair"
    EXPIRATION = "expiration"
    DRIFT = "drift"
    EMPTINESS = "emptiness"
    CONSOLIDATION = "consolidation"
    TERMINATION = "termination"
    """The Node or its NodeClaim was deleted."""
    INTERRUPTION = "interruption"
    """The cloud reclaims, stops or retires the instance."""
    DRAIN = "drain"
    """A user ran ``unmoor drain`` on the node."""
    EVICTION = "eviction"
    """Another client drains the node, and the eviction webhook keeps the floors."""
    PROVISIONING = "provisioning"
    """Launching NodeClaims for pending pods."""
    LIFECYCLE = "lifecycle"
    """Launch, registration, initialization and garbage collection."""
    SHUTDOWN = "shutdown"
    """The node has shut down, or lost power."""


FORCING_METHODS = frozenset({Method.EXPIRATION, Method.DRIFT})
"""The methods for which a ``terminationGracePeriod`` overrides PDBs and protected pods."""
EVENTUAL_METHODS = FORCING_METHODS | {Method.REPAIR}
"""The methods that must remove a node in the end, whereas the others only save money."""
DISRUPTION_METHODS = frozenset(takewhile(lambda method: method is not Method.TERMINATION, Method))
"""Derived from their order, so that the rules hold a new method from the start."""


class Reason(StrEnum):
    """Why an action is blocked, delayed or taken. Every value is used and tested.

    Each value's docstring is its meaning in docs/reference/reasons.md, under the comment above it.
    """

    # The node is not a candidate.
    NOT_MANAGED = "not-ours"
    """The node or the instance is not managed by unmoor, as in a pool that is not adopted."""
    NOT_INITIALIZED = "not-initialized"
    """The node is starting. If it never finishes, only repair, expiration and drift remove it."""
    BEING_DELETED = "being-deleted"
    """The node is already being deleted."""
    IN_DISRUPTION = "in-disruption"
    """The node is already part of a command."""
    DO_NOT_DISRUPT = "do-not-disrupt"
    """The node has a protecting annotation, such as ``karpenter.sh/do-not-disrupt``."""
    LABEL_MISSING = "label-missing"
    """The node lacks a required label, such as that of its pool, zone or capacity type."""
    NODE_POOL_MISSING = "provisioner-missing"
    """The NodePool of the node or the instance does not exist."""
    NODE_POOL_INVALID = "provisioner-invalid"
    """The NodePool is invalid. The message gives the field, its value and the remedy."""
    SHUTTING_DOWN = "shutting-down"
    """The node is shutting down or may be rebooting. For a reboot, the message gives an end."""
    ZONAL_SHIFT = "zonal-shift"
    """The node has the taint of a zonal shift, so it stays until the shift ends."""
    ZONE_OUTAGE = "zone-outage"
    """Most nodes of a zone are NotReady, or were a short time ago."""
    NOMINATED = "nominated"
    """A pending pod is expected on the node."""
    MANUALLY_UNCORDONED = "taken-back"
    """A user uncordoned the node during a command. The message says until when it is skipped."""
    NODE_UPDATE_REJECTED = "write-refused"
    """The API server rejected a write to the node. Check admission webhooks and unmoor's RBAC."""
    DO_NOT_EVICT = "do-not-evict"
    """A pod has a protecting annotation, such as ``karpenter.sh/do-not-disrupt``."""
    RUNNING_WORK = "running-work"
    """An eviction would fail a Job, end a pod that may not run again, or cut a shutdown short."""
    GANG = "gang"
    """The node has a pod of a gang whose other pods would not move with it."""
    OTHER_SCHEDULER = "scheduler-not-simulated"
    """A pod's ``schedulerName`` is not the default, and not in ``unmoor.equivalentSchedulers``."""
    REPLICAS_LOST = "workload-not-recovered"
    """A workload's pods have not come back since an earlier command evicted them."""
    LOCAL_VOLUME = "local-volume"
    """The data of a local volume would be lost with the node."""
    PODS_CANNOT_START = "pods-cannot-start"
    """The node has a serving pod whose successor would fail, or it cannot start new pods itself."""
    AWAITING_NEXT_COMMAND = "next-command"
    """The node waits for its turn in a later command or pass."""
    CIRCUIT_BREAKER_OPEN = "braked"
    """A cluster-wide condition stops all disruption, or failures stop a pool's replacements."""
    PAUSED = "paused"
    """The cluster, NodePool or node is paused. The message says by whom, why and until when."""
    OBSERVED = "observed"
    """The command is only recorded, not executed, or has been recorded already."""
    BUDGET_EXHAUSTED = "budget-spent"
    """The NodePool's disruption budget is exhausted."""
    OUTSIDE_WINDOW = "outside-window"
    """No maintenance window of the NodePool is open for the reason, or the windows are invalid."""
    POD_WINDOW = "pod-window"
    """The window of a pod or its namespace is closed or invalid. The message says until when."""
    PACE = "pace"
    """The NodePool's pace leaves more time after its last drain, or is invalid."""
    OTHER_DOMAIN = "other-domain"
    """Drains stay in another domain of the NodePool's topology key, such as another zone."""
    DOMAIN_NOT_RECOVERED = "domain-not-recovered"
    """Pods that a command moved out of nodes in another domain have not become ready in time."""
    CONCURRENCY_LIMIT = "at-limit"
    """A limit such as ``unmoor.maxDisruptedNodes`` is reached."""
    NODE_POOL_CONSTRAINT = "pool-bound"
    """The command would violate ``minValues``, ``limits.nodes`` or a node group's minimum size."""
    CAPACITY_BUFFER = "capacity-buffer"
    """A CapacityBuffer would lose room, or one cannot be read and the node is empty."""
    RULE_FAILED = "rule-failed"
    """A rule raised an error, so what it was checking stays. The message gives rule and error."""
    # Emptiness.
    NOT_CONFIGURED = "not-configured"
    """The method is turned off for the pool, or does not apply because the pool is static."""
    NOT_EMPTY = "not-empty"
    """The node runs workload pods, or is not known to be empty yet."""
    TTL_NOT_EXPIRED = "ttl-running"
    """The node's pods changed less than ``consolidateAfter`` ago."""
    EMPTY_FOR_TTL = "empty-for-ttl"
    """The node has been empty for ``consolidateAfter``."""
    # Repair.
    HEALTHY = "healthy"
    """The node matches none of its pool's repair rules."""
    FAULT_RECENT = "fault-recent"
    """The node matches a repair rule, but has not done so for long enough."""
    UNHEALTHY = "unhealthy"
    """The node has matched a repair rule for long enough. The message gives the rule."""
    REPLACEMENT_REQUESTED = "replacement-requested"
    """The node has the annotation ``unmoor.dev/replace``."""
    REPAIR_INVALID = "repair-invalid"
    """An annotation for repair is invalid. The message gives the value and the remedy."""
    REPAIR_QUEUED = "repair-queued"
    """Another node of the pool is being repaired. The message gives the command."""
    DO_NOT_REPAIR = "do-not-repair"
    """The node or its NodeClaim has the annotation ``karpenter.sh/do-not-repair``."""
    REPAIR_OUTAGE = "repair-outage"
    """Too many nodes of the pool or zone are unhealthy, or were a short time ago."""
    REPAIR_HALTED = "repair-halted"
    """A node that was launched after a repair is unhealthy too."""
    # Expiration and drift.
    NOT_EXPIRED = "not-expired"
    """The node is not yet due for expiration."""
    EXPIRED = "expired"
    """The node has reached ``expireAfter``, or is replaced ahead of that."""
    NOT_DRIFTED = "not-drifted"
    """The node is not known to have drifted."""
    DRIFTED = "drifted"
    """The node no longer matches its NodePool, node class or image."""
    TOO_MANY_DRIFTED = "too-many-drifted"
    """The fraction of drifted NodeClaims in a NodePool exceeds the limit."""
    REPLACEMENT_DRIFTED = "born-drifted"
    """The replacement of a drifted node has drifted in the same way."""
    ROLLOUT_WAITING = "rollout-waiting"
    """The pool's rollout waits for its canary or for slow pods, or is near its deadline."""
    ROLLOUT_HALTED = "rollout-halted"
    """Nodes of the pool's current template, or pods moved to them, did not become ready."""
    ROLLOUT_ORDER = "rollout-order"
    """The pool's drift waits for the rollout of a pool in its `unmoor.dev/rollout-after`."""
    ROLLOUT_ORDER_INVALID = "rollout-order-invalid"
    """`unmoor.dev/rollout-after` names an unknown pool, or makes a cycle."""
    OTHER_POOL_HALTED = "other-pool-halted"
    """The rollout of an earlier pool, or of one that changes to the same image, is halted."""
    DRIFTED_TARGET = "drifted-target"
    """Consolidation would return its pods to a drifted node, from which they must move again."""
    OTHER_CONTROLLER = "marked-by-others"
    """Another controller has set the voluntary-disruption annotation."""
    SELECTOR_UNRESOLVED = "nothing-selected"
    """A node template selector matches nothing, or the cloud does not respond."""
    # Consolidation.
    DO_NOT_CONSOLIDATE = "do-not-consolidate"
    """The node has the annotation ``karpenter.sh/do-not-consolidate``."""
    UNDERUTILIZED = "underutilized"
    """The node can be consolidated. The message says what that requires and saves."""
    DESTINATION_STUCK = "destination-stuck"
    """In a plan: the node's pods would fit only with the room of a node that cannot start pods."""
    PODS_UNSCHEDULABLE = "no-place"
    """A pod would not fit elsewhere, or is predicted to stay Pending."""
    TOO_MANY_REPLACEMENTS = "needs-machines"
    """The pods need several new nodes, which only a repack launches."""
    NOT_CHEAPER = "not-cheaper"
    """No replacement would be cheaper, or the pods would move to an empty node that should go."""
    PRICE_UNKNOWN = "price-unknown"
    """A price is unknown or only estimated, so no replacement can be compared with the node."""
    SPOT_TO_SPOT = "spot-to-spot"
    """A spot node stays because ``unmoor.spotToSpot`` is off, or too few cheaper types fit."""
    LOW_SAVINGS_OR_COOLDOWN = "not-worth-it"
    """A replacement would save too little, or move a workload again."""
    VALIDATION_BACKOFF = "withdrawn"
    """The same command recently failed validation, and is tried again later."""
    # A command is waiting or has ended.
    COMMAND_RUNNING = "command-running"
    """A command is running. The message gives its name, and what it is waiting for."""
    COMMAND_STALLED = "command-stalled"
    """A command's drain has made no progress for ``timing.drainStallTimeout``."""
    WORKLOADS_RECOVERING = "pods-settling"
    """The command waits for the evicted workloads to become ready again."""
    RECOVERY_ABANDONED = "settling-given-up"
    """The command has stopped waiting for some moved pods to become ready. The message says why."""
    CANCELLED_BY_UNCORDON = "cancelled-by-uncordon"
    """A user cancelled a command by uncordoning its nodes."""
    VALIDATION_FAILED = "no-longer-right"
    """A command failed validation. The message says what changed since it was created."""
    REPLACEMENT_FAILED = "replacement-failed"
    """A replacement failed or was cancelled, so the old nodes stay until the next attempt."""
    ROLLED_BACK = "rolled-back"
    """A command has ended, so its node is released or its unused replacement is deleted."""
    # A drain is waiting.
    LOAD_BALANCER = "load-balancer"
    """The drain waits for load balancers to deregister the node (``unmoor.loadBalancerWait``)."""
    PODS_REMAINING = "pods-left"
    """The node still has pods that must be evicted or stop."""
    PDB_BLOCKED = "budget"
    """A PodDisruptionBudget allows no eviction, or would keep the drain from finishing."""
    MULTIPLE_PDBS = "two-budgets"
    """Several PodDisruptionBudgets select a pod, so the Eviction API refuses to evict it."""
    AWAITING_SWITCHOVER = "awaiting-switchover"
    """The node is cordoned, and waits until a standby has taken over from a leader on it."""
    NO_SWITCHOVER = "no-switchover"
    """No standby took over from a leader in time, so its node stays and is tried again later."""
    EVICTION_REJECTED = "eviction-refused"
    """An eviction failed, and is tried again."""
    LAST_REPLICA = "last-replica"
    """A pod is the last serving replica of its workload, so it waits or keeps its node."""
    LAST_REPLICA_TIMEOUT = "last-replica-timeout"
    """A workload's last ready pod is evicted, because no other replica became ready in time."""
    MAX_UNAVAILABLE = "max-unavailable"
    """A workload has as many pods unavailable as its rolling update allows."""
    SURGING = "surging"
    """A pod keeps running until its replacement is ready, and is then evicted."""
    SURGE_BLOCKED = "surge-blocked"
    """A pod should surge, but cannot yet. The message gives the obstacle and the remedy."""
    SURGE_FAILED = "surge-failed"
    """A pod's replacement did not become ready, so the pod is restored and its node stays."""
    SURGE_SKIPPED = "surge-skipped"
    """A pod that should surge is evicted before its replacement is ready."""
    EVICTION_HELD = "eviction-held"
    """The webhook refuses an eviction, because the pod's workload cannot spare it yet."""
    EVICTION_NOT_HELD = "eviction-not-held"
    """The webhook admits such an eviction, because its wait has ended or it only observes."""
    RETURNING_PODS = "returning-pods"
    """Pods tolerate the cordon, so they return to the node after their eviction, or could."""
    STUCK_POD = "stuck-pod"
    """A pod is still terminating long after its grace period, and no longer blocks the drain."""
    UNREADABLE_POD = "unreadable-pod"
    """A pod cannot be decoded, and keeps its node until you correct or delete it."""
    AWAITING_CONFIRMATION = "not-confirmed"
    """Nothing is deleted until the API server or the cloud confirms what unmoor has seen."""
    RECENT_CORDON = "young-cordon"
    """The node was only just cordoned, so pods that were bound before that may still appear."""
    DRAIN_DEADLINE = "cut-off"
    """The drain deadline shortens a pod's grace period, or ends the drain while pods remain."""
    DRAINED = "drained"
    """The drain has finished."""
    NODE_CLAIM_GONE = "machine-gone"
    """The node's instance no longer exists."""
    INSTANCE_MISSING_NODE_ALIVE = "machine-disputed"
    """The cloud does not find the instance, but its node is alive."""
    NODE_CLAIM_UNKNOWN = "machine-unknown"
    """The instance does not belong to the configured cloud, so its state is unknown."""
    VOLUMES_ATTACHED = "volumes-attached"
    """The node waits for volumes to detach, for up to ``timing.volumeDetachTimeout``."""
    TERMINATION_FAILED = "termination-refused"
    """The termination of the instance failed, and is tried again."""
    INSTANCE_STUCK_TERMINATING = "instance-stuck-terminating"
    """The cloud accepted a termination 20 minutes ago, but the instance or its Node remains."""
    # Non-graceful node shutdown.
    NOT_PROVEN_OFF = "not-proven-off"
    """The node is not Ready, but nothing proves that its machine is powered off."""
    OUT_OF_SERVICE_BLOCKED = "out-of-service-held"
    """A pause, observe mode or a removal by hand keeps the out-of-service taint from being set."""
    OUT_OF_SERVICE = "out-of-service"
    """The machine is powered off, so its node is tainted out-of-service."""
    READY_BUT_OUT_OF_SERVICE = "ready-but-out-of-service"
    """A Ready node has the out-of-service taint, which can corrupt the data on its volumes."""
    BACK_IN_SERVICE = "back-in-service"
    """The out-of-service taint was removed."""
    FORCED_DETACH_PENDING = "forced-detach-pending"
    """Kubernetes will soon detach a volume that is still mounted. Power the machine off."""
    FORCE_DETACHED = "force-detached"
    """A volume was detached without being unmounted. Check its data."""
    # Interruptions.
    INTERRUPTED = "interrupted"
    """The cloud announced an interruption of the instance."""
    MALFORMED_MESSAGE = "malformed-message"
    """A message in the interruption queue is malformed, and is deleted."""
    # NodeClaim lifecycle.
    INVALID = "invalid"
    """An object cannot be decoded, or has an invalid value."""
    INSUFFICIENT_CAPACITY = "insufficient-capacity"
    """The cloud has no capacity for the requested offerings."""
    LAUNCH_FAILED = "launch-failed"
    """A launch failed, or its instance ended before the node registered."""
    NEVER_REGISTERED = "never-registered"
    """No node registered within ``timing.registrationTimeout``, so the NodeClaim is deleted."""
    NODE_LOST = "node-lost"
    """A NodeClaim's Node disappeared without being drained."""
    INSTANCE_MISSING = "instance-missing"
    """The NodeClaim's instance does not exist."""
    NO_NODE_CLAIM = "no-machine"
    """An instance has no NodeClaim, or a node does not have exactly one."""
    NODES_REMAINING = "nodes-left"
    """A deleted NodeClaim waits for its nodes, or a deleted node class for its NodeClaims."""
    NODE_AMBIGUOUS = "node-doubtful"
    """It is unclear whether a node belongs to the NodeClaim."""
    DUPLICATE_PROVIDER_ID = "claimed-twice"
    """Two NodeClaims refer to the same instance."""
    INCONSISTENT = "inconsistent"
    """The node's resources differ from those that its NodeClaim expected."""
    # Provisioning for pending pods.
    NOT_PROVISIONABLE = "not-provisionable"
    """No node is launched for an unschedulable pod. The message says why."""
    TYPES_UNKNOWN = "types-unknown"
    """The instance types have not been listed yet, or listing them failed."""
    NODE_POOL_SKIPPED = "provisioner-skipped"
    """The NodePool cannot launch a node now."""
    PLANNED = "planned"
    """A NodeClaim is being created for unschedulable pods."""
    UNPLACEABLE = "unplaceable"
    """A pod fits on no existing node, and on none that a pool may launch."""
    CREATION_REJECTED = "creation-refused"
    """The API server rejected the creation of a NodeClaim, which is tried again later."""
    PREFERENCE_RELAXED = "preference-given-up"
    """A pod is planned without one of its scheduling preferences."""
    MAY_HINDER_CONSOLIDATION = "may-hinder-consolidation"
    """A pod has a scheduling preference that may keep its node from being consolidated."""
    SETTINGS_INVALID = "settings-invalid"
    """A setting is invalid. The message gives the key, its value and the remedy."""
    COMMITMENT_IGNORED = "commitment-ignored"
    """A row or a column of the commitments does not count. The message says which, and why."""
    RECORD_UNREADABLE = "record-unreadable"
    """The daily record is damaged or cannot be read, so it is left as it is."""


NOT_APPLICABLE_REASONS = {
    Reason.NOT_CONFIGURED,
    Reason.HEALTHY,
    Reason.NOT_EMPTY,
    Reason.NOT_EXPIRED,
    Reason.NOT_DRIFTED,
}
"""Reasons that only mean that a method does not apply to a node."""


class Scope(StrEnum):
    """How far a hold reaches."""

    CLUSTER = "cluster"
    POOL = "pool"
    NODE = "node"


class Ends(StrEnum):
    """What ends a hold."""

    SOON = "soon"
    """Work that is under way, such as another command or a pod that is starting."""
    AT_TIME = "at-time"
    """The time in ``Hold.until``."""
    WITH_CAUSE = "with-cause"
    """A change that may or may not come by itself, such as the recovery of a workload."""
    BY_USER = "by-user"
    """Only an action of the user."""


class Hold(msgspec.Struct, frozen=True, gc=False):
    """Why nodes stay although a method would remove them. See ``policy.holds``."""

    reason: Reason
    cause: str
    """One clause that can stand alone in a headline."""
    remedy: str
    ends: Ends
    until: datetime | None = None
    """When the hold ends at the latest, if nothing else changes."""
    evidence: Evidence = {}
    pods: tuple[Key, ...] = ()
    """The pods that it protects. It is empty if it concerns the node as a whole."""
    detail: str = ""
    """Further facts about the cause."""
    note: str = ""
    """A closing remark, such as the deadline of the wait."""
    omits_remedy: bool = False
    """Events and logs leave the remedy out, so only reports show it."""
    has_event: bool = True
    """Whether its verdict says that the method is blocked. A wait for a turn does not."""
    is_routine: bool = False
    """Its verdict says so, but is too common to be published."""
    is_warning: bool = False
    may_wait: bool = True
    """Whether a running command waits for the end of the hold, instead of releasing the node."""
    yields_to_max_wait: bool = False
    """Set if the user has not asked for this hold, unlike for the others of its rule."""
    outlasts_deadline: Message | None = None
    """Why a rollout's deadline does not end this hold, unlike the others of its rule."""
    is_pdb_exhausted: bool = False
    """A PDB allows too few evictions, so a report may offer a surge as a further remedy."""
    scope: Scope | None = None
    """``find_holds`` sets it to that of the rule, unless the check has chosen one."""
    rule: str = ""
    """The name of the rule, which ``find_holds`` sets."""

    @property
    def parts(self) -> Message:
        """The message of its events and log lines."""
        return Message(self.cause, "" if self.omits_remedy else self.remedy, self.detail, self.note)

    @property
    def message(self) -> str:
        return str(self.parts)

    @property
    def full_cause(self) -> str:
        """Everything but the remedy, for a report that shows the remedy by itself."""
        return join_clauses(self.cause, self.detail, self.note)


def describe_until(until: datetime | None) -> dict[str, str | int | float | bool]:
    """Return the evidence for the end of a hold."""
    return {"until": rfc3339(until)} if until else {}


class Verdict(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """The result of one check for one object.

    ``message`` names the object, field and value and, if the action is blocked, the remedy.
    ``evidence`` holds the same as data, for ``explain`` and JSON; code never parses the message.
    Common keys are ``until`` (when a wait ends, in RFC 3339), ``disruption`` (the command that
    caused it) and ``setting`` (the settings key that blocks). ``event`` is the Kubernetes event
    reason to publish it under, or "".
    """

    subject: Ref
    method: Method
    reason: Reason
    message: str
    evidence: Evidence = {}
    event: str = ""
    is_warning: bool = False
    is_routine: bool = False
    """The verdict reports an ordinary wait, which becomes a warning only if it lasts."""
    is_blocking: bool = True
    """False if the verdict allows an action or only reports one."""
    also_publish_on: tuple[Ref, ...] = ()
    """Other objects on which the event is published, such as the node's NodeClaim."""
    parts: Message | None = None
    """What follows the lead-in of ``message``. It is None if the message is a single clause."""
    report_remedy: str = ""
    """A remedy that only reports show. A hold has its own."""
    failed_owners: tuple[str, ...] = ()
    """The UIDs of the controllers whose pods cancel a drain, if the verdict reports that."""
    hold: Hold | None = None
    """The hold that the verdict reports, if a rule of the table has blocked the node."""
    row: str = ""
    """The row of ``drain.table`` that has decided on a pod. Its event names it."""

    @property
    def body(self) -> str:
        """The message without its lead-in, for reports that already name the method or command."""
        return str(self.parts) if self.parts else self.message

    @property
    def cause(self) -> str:
        """The body without details and remedy."""
        return self.parts.cause if self.parts else self.message

    @property
    def may_wait(self) -> bool:
        return self.hold is not None and self.hold.may_wait

    @property
    def ends_soon(self) -> bool:
        return self.hold is not None and self.hold.ends is Ends.SOON

    @property
    def needs_attention(self) -> bool:
        """Whether its log line and its event are warnings."""
        return self.is_warning and not self.is_routine


def name_row(message: str, row: str) -> str:
    """Add the row of the drain's table that has decided, if there is one."""
    return f"{message} (row {row})" if row else message
