"""The Disruption resource (``unmoor.dev/v1alpha1``), which stores a command and its progress.

A command is a decision to delete or replace nodes. Its Disruption is created before anything is
changed, so a restarted controller can resume. Nodes carry the Disruption's name in an annotation
that is set in the same patch as the cordon. A bounded number of finished Disruptions is kept as
history.

Its name is deterministic, so creating it commits the command. Its spec describes the replacements,
and further ones are stored in ``status.added`` before they launch. Those of a cancelled command are
deleted unless they are in use. Consolidation may be off, so they cannot be left to it, and an owner
reference would delete them with the history.

A search for leftovers at startup could not tell whose they are, a taint alone cannot group nodes,
and a ConfigMap has no schema. A Pending command that is planned again replaces its spec in one
write, because ``kubectl`` would not see a second plan in the status.
"""

from datetime import datetime
from enum import StrEnum

import msgspec
from msgspec import field
from msgspec.structs import force_setattr, replace

from unmoor.model import names, stored_texts
from unmoor.model.core.meta import Object, Struct
from unmoor.model.moment import MIN_TIME
from unmoor.model.move_record import StoredMoves
from unmoor.model.requirement import NodeSelectorRequirement

CHOSEN_BY_KARPENTER = "chosen by Karpenter"
"""The price book of a replacement whose instance type, and so its price, is left to Karpenter."""
MANUAL_DRAIN = "drain"
"""The method of the Disruption that ``unmoor drain`` stores afterwards."""


class DisruptionPhase(StrEnum):
    """The progress of a command. The last two phases are final."""

    PENDING = "Pending"
    """The command is stored. Any node that it has already changed is annotated with its name."""
    LAUNCHING = "Launching"
    """The command creates its replacements and waits until they can take pods. Any partial
    drain follows in this phase too.
    """
    DELETING = "Deleting"
    """Validation has passed: the nodes are cordoned and their deletion is requested."""
    WORKLOAD_RECOVERY = "Settling"
    """The nodes are gone, but not all evicted workloads are ready again."""
    OBSERVED = "Observed"
    """The command is only reported, not executed. It stays here while the decision is valid, and
    also if it ends because something else removes its nodes.
    """
    SUCCEEDED = "Succeeded"
    CANCELLED = "Cancelled"

    @property
    def is_final(self) -> bool:
        return self in {self.SUCCEEDED, self.CANCELLED}


class DisruptedNode(Struct):
    """A node that a command removes. The UID distinguishes it from a later node of that name."""

    name: str
    uid: str
    node_claim: str = field(default="", name="machine")
    node_claim_uid: str = field(default="", name="machineUID")


class PartialDrain(Struct):
    """A node that stays, and from which a command evicts a few pods to make room for others.

    ``pods`` has the UID of each pod to evict, by ``namespace/name``. ``room_for`` names the pods of
    the removed nodes that are expected to take their place.
    """

    node: DisruptedNode
    pods: dict[str, str] = {}
    room_for: tuple[str, ...] = ()


class PoolShare(Struct):
    """A command's nodes in one pool, with their total price ("" if unknown)."""

    nodes: tuple[str, ...] = ()
    price_usd_per_hour: str = field(default="", name="priceUSDPerHour")


class MovedOwner(Struct):
    """The owner of evicted pods, with its number of ready pods before the command.

    ``start_seconds`` is how long a new pod may need, which the evicted ones no longer show.
    ``broken`` counts the replicas that were neither ready nor starting. It is None in the commands
    of releases before 0.8.0. With ``has_standbys``, one pod was ready, and the others ran on old
    nodes without becoming ready.
    """

    kind: str
    namespace: str
    name: str
    uid: str
    ready: int = 0
    start_seconds: int = 0
    broken: int | None = None
    has_standbys: bool = False

    @property
    def replicas(self) -> int:
        """The pods that the owner had, apart from those that were starting."""
        return self.ready + (self.broken or 0)


class EvictionPriority(Struct):
    """An owner whose pods are evicted early, before other pods can take the only node they fit on.

    The lowest batch (``turn`` in JSON) is evicted first; pods of unlisted owners are evicted last.
    """

    kind: str
    namespace: str
    name: str
    uid: str
    batch: int = msgspec.field(default=0, name="turn")


class ReplacementSpec(Struct):
    """A NodeClaim that must be initialized before a node is deleted.

    ``name`` is the NodeClaim's name, which makes creation idempotent. ``requirements`` omits the
    instance type list. ``price_usd_per_hour`` is the expected price, "" if unknown.
    """

    name: str
    node_pool: str = field(default="", name="provisioner")
    requirements: tuple[NodeSelectorRequirement, ...] = ()
    instance_types: tuple[str, ...] = ()
    requests: dict[str, str | int | float] = field(default_factory=dict)
    price_usd_per_hour: str = field(default="", name="priceUSDPerHour")
    price_book: str = ""

    @property
    def has_unknown_type(self) -> bool:
        """Whether Karpenter chooses the type, so that ``instance_types`` has only a placeholder."""
        return self.price_book == CHOSEN_BY_KARPENTER


class DisruptionSpec(Struct):
    """What a command does and why. The spec changes only in the phase Pending.

    ``action`` is "delete" or "replace". ``summary`` and ``replacement_summary`` are short lists of
    the nodes and replacements, for display. ``saving_per_hour`` is in USD, or "" if it is unknown.
    ``trigger`` is why the nodes of a replacement are due, such as their drift, and ``reason`` adds
    what the command does.

    With ``is_observed``, the command is only reported. With ``is_concurrent``, its pools allow
    several commands at once. With ``is_repack``, its replacements are sized for pods that are
    evicted in a set order. ``next_nodes`` names the nodes that later commands are expected to
    remove, which pods should avoid.

    ``moves`` lists the pods (``namespace/name``) that are expected on each ``node/NAME`` or
    ``machine/NAME``. It is truncated to limit the object's size, and ``moved_pods`` counts all.
    ``revisions`` has the template revision of each pool in whose rollout the command takes part.
    ``node_pools`` has the nodes by pool, which the history needs after they are gone. A pool whose
    nodes are only partly drained has an entry without nodes.
    ``domains`` has the domain of the nodes with pods, by their pools' topology key.
    """

    method: str = ""
    action: str = ""
    reason: str = ""
    trigger: str = ""
    is_observed: bool = field(default=False, name="observed")
    is_concurrent: bool = field(default=False, name="concurrent")
    is_repack: bool = field(default=False, name="repack")
    next_nodes: tuple[str, ...] = ()
    summary: str = ""
    nodes: tuple[DisruptedNode, ...] = ()
    partial_drains: tuple[PartialDrain, ...] = ()
    replacement_summary: str = ""
    replacements: tuple[ReplacementSpec, ...] = ()
    saving_per_hour: str = ""
    moved_pods: int = 0
    moves: dict[str, tuple[str, ...]] = {}
    moved: tuple[MovedOwner, ...] = ()
    revisions: dict[str, str] = {}
    node_pools: dict[str, PoolShare] = {}
    domains: dict[str, str] = {}


class ExclusionReason(StrEnum):
    """Why a node was dropped from a command.

    Every reason except ``INELIGIBLE`` keeps the node from being disrupted again for a while.
    """

    UNCORDONED = "Uncordoned"
    """A user uncordoned it."""
    WRITE_REFUSED = "WriteRefused"
    """The API server rejected its cordon or deletion."""
    INELIGIBLE = "Unfit"
    """It was no longer a candidate at validation."""
    REPLACEMENT_FAILED = "ReplacementFailed"
    """Its replacement failed to initialize or was unsuitable; the method retries later."""
    LIMIT_EXCEEDED = "LimitExceeded"
    """Its replacement would have exceeded a NodePool's limits; the method retries later."""
    SURGE_FAILED = "SurgeFailed"
    """One of its pods could not be replaced before its eviction."""


_REPLACEMENT_FAILURES = (ExclusionReason.REPLACEMENT_FAILED, ExclusionReason.LIMIT_EXCEEDED)


class NodeExclusion(Struct):
    """The reason and message for dropping a node from a command.

    ``owners`` has the UIDs of the controllers whose surges failed, or whose pods kept the node.
    """

    reason: ExclusionReason
    message: str = ""
    owners: tuple[str, ...] = ()


class PricedNode(Struct):
    """A node or NodeClaim with its price ("" if unknown) and its number of pods to evict.

    ``launched_at`` is set for a removed node. It shows when the pool grew, once the node is gone.
    ``pods_moved`` is set if the node stayed after all, and counts the pods that had left by then.
    """

    name: str
    price_usd_per_hour: str = field(default="", name="priceUSDPerHour")
    pods: int = 0
    launched_at: datetime | None = None
    pods_moved: int | None = None


class BillChange(Struct):
    """What a command saves on a bill with commitments, and what it leaves of them unused."""

    saving_per_hour: str = ""
    unused_commitment_per_hour: str = ""


class ActualCosts(Struct):
    """The removed nodes and their replacements, recorded when deletion began."""

    nodes: tuple[PricedNode, ...] = ()
    replacements: tuple[PricedNode, ...] = ()
    bill: BillChange | None = None


class StallReason(StrEnum):
    """What a stalled drain waits for, from the most specific cause to the least."""

    PDB = "PodDisruptionBudget"
    EVICTION_REJECTED = "EvictionRejected"
    TERMINATING_POD = "TerminatingPod"
    POD = "Pod"
    FINALIZER = "Finalizer"
    NODE = "Node"


class Stall(Struct):
    """Marks a drain that makes no progress. ``blocker`` names the PDB, pod, finalizer or node.

    ``remaining`` counts the nodes to remove and the pods to evict. The mark is removed when there
    are fewer.
    """

    reason: StallReason
    blocker: str = ""
    message: str = ""
    since: datetime | None = None
    remaining: int = 0


class HealthResult(StrEnum):
    """What a command of a rollout has shown about a pool's template."""

    HEALTHY = "Healthy"
    INCONCLUSIVE = "Inconclusive"
    NODE_NOT_READY = "NodeNotReady"
    POD_NOT_READY = "PodNotReady"
    ALERT_FIRING = "AlertFiring"


HEALTH_FAILURES = (
    HealthResult.NODE_NOT_READY,
    HealthResult.POD_NOT_READY,
    HealthResult.ALERT_FIRING,
)


class Health(Struct):
    """The result of a command for one pool's rollout.

    It is recorded once, unless the ``pod`` (``namespace/name``) that failed becomes ready late,
    or the template is cleared, or is replaced while that pod is down. ``owner`` is the UID of the
    pod's controller, and ``surged`` says that its predecessor was still serving. ``untested`` is
    read through ``is_untested``.
    """

    result: HealthResult
    message: str = ""
    pod: str = ""
    untested: bool = False
    owner: str = ""
    surged: bool = False

    @property
    def is_untested(self) -> bool:
        """Whether the result is inconclusive because no pod was ready on the new nodes."""
        return self.result is HealthResult.INCONCLUSIVE and self.untested

    @property
    def is_failure(self) -> bool:
        return self.result in HEALTH_FAILURES

    @property
    def is_tolerated(self) -> bool:
        """Whether a pod failed, but that was put down to its workload instead of the template."""
        return self.result is HealthResult.INCONCLUSIVE and bool(self.pod)


class ObservedOutcome(StrEnum):
    """How an observed command ended."""

    MATCHED = "Matched"
    """Something else, usually Karpenter, removed all of its nodes."""
    PARTLY_MATCHED = "PartlyMatched"
    """Something else removed some of its nodes."""
    WITHDRAWN = "Withdrawn"
    """The same decision would no longer be made."""


NOT_RECOVERED, RECOVERED_LATE = "NotRecovered", "RecoveredLate"
"""The outcomes of a command that has ended without all the ready pods that it began with."""
NO_SWITCHOVER = "NoSwitchover"
"""The ``status.cause`` of a command that kept a node because its leader did not switch over."""


class ScoringEvidence(Struct):
    """How many moved pods were bound to a node that only this scoring strategy would choose."""

    least_allocated: int = 0
    most_allocated: int = 0


class PartialDrainStatus(Struct):
    """The progress of a command's partial drains, which run together.

    Validation passed at ``started_at``, with ``pods`` left to evict. ``owners`` are their owners,
    whose ``ready`` counts all pods that were bound then. No pod is evicted before ``tainted_at``.
    At ``scheduled_at``, the replacement pods were bound, and at ``finished_at`` the taints and the
    old pods were gone. ``pods_moved`` counts the pods that left, once no more will be evicted.
    """

    started_at: datetime | None = None
    tainted_at: datetime | None = None
    scheduled_at: datetime | None = None
    finished_at: datetime | None = None
    owners: tuple[MovedOwner, ...] = ()
    pods: int = 0
    pods_moved: int | None = None


class AddedReplacements(Struct):
    """The replacements that a command added because other pods had taken its room.

    ``moves`` has the placements of all its pods with them, and supersedes ``spec.moves``.
    """

    replacements: tuple[ReplacementSpec, ...] = ()
    moves: dict[str, tuple[str, ...]] = {}


class DisruptionStatus(Struct):
    """The progress of a Disruption.

    ``phase_since`` is stored so that timeouts survive a restart. ``excluded`` has the nodes that
    were dropped from the command, by name, and ``skipped`` names the replacements that are not
    launched as a result. ``launched`` has the UIDs of the created replacements, by name; one that
    disappears is not created again. With ``insufficient_capacity``, a replacement found no
    capacity, which no circuit breaker counts.

    ``moved`` has the owners of the pods that were bound to the nodes between creation and
    validation. ``evict_first`` has the owners whose pods must be scheduled before other pods are
    evicted. ``unschedulable`` names the replacement pods that fit on no node, by owner UID.
    Pods that are created after ``drained_at`` were not moved by the command. ``pod_moves`` has the
    record of each pod that was.

    ``health`` has the result for each pool in ``spec.revisions``, once it is known.
    ``last_unready_at`` is when a new node or a moved pod was last seen unready in the bake time.
    Once an observed command has ended, ``outcome`` is an ``ObservedOutcome``, ``cause`` says why it
    has ended, and ``matched_nodes`` names its nodes that something else has removed. Any other
    command has an ``outcome`` only if its workloads did not recover in time, and a ``cause`` only
    if a switchover did not come.
    """

    phase: DisruptionPhase = DisruptionPhase.PENDING
    phase_since: datetime | None = None
    message: str = ""
    excluded: dict[str, NodeExclusion] = msgspec.field(default={}, name="leftOut")
    launched: dict[str, str] = {}
    skipped: tuple[str, ...] = ()
    insufficient_capacity: bool = False
    moved: tuple[MovedOwner, ...] = ()
    unschedulable: dict[str, str] = msgspec.field(default={}, name="homeless")
    evict_first: tuple[EvictionPriority, ...] = ()
    started_at: datetime | None = None
    drained_at: datetime | None = None
    finished_at: datetime | None = None
    partial_drain: PartialDrainStatus = PartialDrainStatus()
    actual: ActualCosts | None = None
    stalled: Stall | None = None
    health: dict[str, Health] = {}
    last_unready_at: datetime | None = None
    outcome: str = ""
    cause: str = ""
    matched_nodes: tuple[str, ...] = ()
    scoring: ScoringEvidence | None = None
    added: AddedReplacements = AddedReplacements()
    pod_moves: StoredMoves = StoredMoves()


class Disruption(Object):
    """``unmoor.dev/v1alpha1`` Disruption, cluster-scoped."""

    spec: DisruptionSpec = DisruptionSpec()
    status: DisruptionStatus = DisruptionStatus()

    def __post_init__(self) -> None:
        """Convert what an earlier release has stored, however the object is decoded."""
        force_setattr(self, "spec", _convert_spec(self.spec))
        force_setattr(self, "status", _convert_status(self))

    @property
    def phase(self) -> DisruptionPhase:
        return self.status.phase

    @property
    def is_observed(self) -> bool:
        """Whether the command is only reported, not executed.

        Either the spec or the phase is enough, in case someone has edited the other.
        """
        return self.spec.is_observed or self.phase is DisruptionPhase.OBSERVED

    @property
    def is_matched(self) -> bool:
        """Whether an observed command ended because something else removed one of its nodes."""
        return self.phase is DisruptionPhase.OBSERVED and self.status.finished_at is not None

    @property
    def is_manual_drain(self) -> bool:
        """Whether this only records the pods that ``unmoor drain`` has moved. It never runs."""
        return self.spec.method == MANUAL_DRAIN and not self.spec.nodes

    @property
    def is_finished(self) -> bool:
        return self.phase.is_final or self.is_matched or self.is_manual_drain

    @property
    def is_repack(self) -> bool:
        return self.spec.is_repack

    @property
    def replans(self) -> int:
        """How often the spec has been replaced by a new plan."""
        try:
            return abs(int(self.metadata.annotations.get(names.REPLANS, 0)))
        except ValueError:
            return 1

    @property
    def is_running(self) -> bool:
        return not (
            self.phase.is_final or self.is_deleting or self.is_observed or self.is_manual_drain
        )

    @property
    def is_evicting(self) -> bool:
        """Whether the command drains its nodes, or waits for the evicted pods."""
        phases = (DisruptionPhase.DELETING, DisruptionPhase.WORKLOAD_RECOVERY)
        return self.is_running and (self.phase in phases or self.has_displaced_pods)

    @property
    def partial_drains(self) -> tuple[PartialDrain, ...]:
        """The partial drains that have not finished, and whose nodes have not been excluded."""
        drains, status = self.spec.partial_drains, self.status
        if not drains or status.partial_drain.finished_at or status.actual is not None:
            return ()
        # If a hand-written command also removes the node, all its pods must pass the holds.
        others = {*status.excluded, *(node.name for node in self.spec.nodes)}
        return tuple(drain for drain in drains if drain.node.name not in others)

    @property
    def is_making_room(self) -> bool:
        """Whether its partial drains are under way."""
        has_started = self.status.partial_drain.started_at is not None
        return has_started and self.is_running and bool(self.partial_drains)

    @property
    def has_displaced_pods(self) -> bool:
        """Whether a partial drain may have evicted a pod."""
        return self.status.partial_drain.tainted_at is not None

    @property
    def has_drained(self) -> bool:
        """Whether the command has begun to drain, even if it was cancelled afterwards."""
        if self.has_displaced_pods:
            return True
        if self.phase is DisruptionPhase.CANCELLED:
            return self.status.actual is not None
        return self.phase not in {DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING}

    @property
    def stall(self) -> Stall | None:
        """What blocks the drain, if the command is running and marked as stalled."""
        is_draining = self.is_running and self.phase is DisruptionPhase.DELETING
        return self.status.stalled if is_draining else None

    @property
    def ended_at(self) -> datetime | None:
        """When the command finished or stalled, since a stalled drain may never end."""
        return self.stall.since if self.stall else self.status.finished_at

    @property
    def is_active_observation(self) -> bool:
        return self.is_observed and not (self.is_finished or self.is_deleting)

    @property
    def sort_key(self) -> tuple[datetime, datetime, str]:
        """A key that sorts by creation time, which the API server sets: the local clock may
        jump.
        """
        times = (self.metadata.creation_timestamp, self.status.finished_at)
        created, finished = (time or MIN_TIME for time in times)
        return created, finished, self.name

    @property
    def has_failed(self) -> bool:
        reasons = {exclusion.reason for exclusion in self.status.excluded.values()}
        is_cancelled = self.phase is DisruptionPhase.CANCELLED
        return is_cancelled and not reasons.isdisjoint(_REPLACEMENT_FAILURES)

    @property
    def has_given_up_recovery(self) -> bool:
        """Whether it has succeeded without seeing the evicted workloads become ready again."""
        has_succeeded = self.phase is DisruptionPhase.SUCCEEDED
        return has_succeeded and self.status.outcome in {NOT_RECOVERED, RECOVERED_LATE}

    @property
    def has_failed_health(self) -> bool:
        """Whether the template of one of its pools failed in this command."""
        return any(health.is_failure for health in self.status.health.values())

    @property
    def exceeded_limits(self) -> bool:
        """Whether a node was excluded because its replacement would exceed the limits."""
        excluded = self.status.excluded.values()
        return any(exclusion.reason is ExclusionReason.LIMIT_EXCEEDED for exclusion in excluded)

    @property
    def failed_validation(self) -> bool:
        """Whether the whole command was cancelled before any launch or deletion, not by a user."""
        reasons = {exclusion.reason for exclusion in self.status.excluded.values()}
        is_cancelled = self.phase is DisruptionPhase.CANCELLED
        return is_cancelled and bool(self.nodes) and reasons <= {ExclusionReason.INELIGIBLE}

    @property
    def nodes(self) -> tuple[DisruptedNode, ...]:
        """The nodes that have not been excluded."""
        return tuple(n for n in self.spec.nodes if n.name not in self.status.excluded)

    @property
    def has_excluded_nodes(self) -> bool:
        """Whether a node was excluded, which makes the spec's reason and saving outdated."""
        return any(node.name in self.status.excluded for node in self.spec.nodes)

    @property
    def replacements(self) -> tuple[ReplacementSpec, ...]:
        """The replacements that have not been skipped, followed by those that were added."""
        planned = (r for r in self.spec.replacements if r.name not in self.status.skipped)
        return (*planned, *self.status.added.replacements)

    @property
    def replacement_pools(self) -> set[str]:
        """The pools of the planned and the added replacements."""
        return {r.node_pool for r in (*self.spec.replacements, *self.status.added.replacements)}

    @property
    def moves(self) -> dict[str, tuple[str, ...]]:
        """The pods that are now expected on each ``node/NAME`` or ``machine/NAME``."""
        return self.status.added.moves or self.spec.moves

    @property
    def moved(self) -> tuple[MovedOwner, ...]:
        """The owners of the pods to evict: those known at creation, then any found at
        validation that had a ready pod. A later record of an owner, after a scale-in, supersedes
        the first one.

        A command that was cancelled after a partial drain has moved only the pods of that drain.
        """
        is_cancelled = self.phase is DisruptionPhase.CANCELLED
        if is_cancelled and self.has_displaced_pods and self.status.actual is None:
            displaced = {owner.uid for owner in self.status.partial_drain.owners}
            return tuple(owner for owner in self.spec.moved if owner.uid in displaced)
        if not self.status.moved:
            return self.spec.moved
        recorded = (*self.spec.moved, *(owner for owner in self.status.moved if owner.ready))
        return tuple({owner.uid: owner for owner in recorded}.values())

    @property
    def all_moved(self) -> tuple[MovedOwner, ...]:
        """Each owner as first recorded. Only cooldowns apply to those that ``moved`` leaves out."""
        if not self.status.moved:
            return self.spec.moved
        first: dict[str, MovedOwner] = {}
        for owner in (*self.spec.moved, *self.status.moved):
            first.setdefault(owner.uid, owner)
        return tuple(first.values())

    @property
    def action(self) -> str:
        """``<method>/delete`` or ``<method>/replace``, as used in metrics and reasons."""
        return f"{self.spec.method}/{'replace' if self.replacements else 'delete'}"

    @property
    def is_for_empty_nodes(self) -> bool:
        return not (self.spec.moved_pods or self.replacements)

    @property
    def uncordoned_uids(self) -> tuple[str, ...]:
        excluded = self.status.excluded
        return tuple(
            node.uid
            for node in self.spec.nodes
            if node.name in excluded and excluded[node.name].reason is ExclusionReason.UNCORDONED
        )


def _convert_spec(spec: DisruptionSpec) -> DisruptionSpec:
    """Fill in ``repack``, which 0.3.0 added, and ``trigger``, which 0.8.0 added."""
    if spec.method == "consolidation" and len(spec.replacements) > 1 and not spec.is_repack:
        return replace(spec, is_repack=True)
    if spec.method == "drift" and not spec.trigger:
        return replace(spec, trigger=stored_texts.read_trigger(spec.reason))
    return spec


def _convert_status(command: Disruption) -> DisruptionStatus:
    """Fill in the fields of the status that releases up to 0.7.0 did not write."""
    status = command.status
    if status.message and command.is_observed and not status.cause:
        status = replace(status, cause=stored_texts.read_observed_cause(status.message))
    # A command that succeeds has a message only if it has stopped waiting for its workloads.
    if status.message and status.phase is DisruptionPhase.SUCCEEDED and not status.outcome:
        status = replace(status, outcome=NOT_RECOVERED)
    for pool, health in status.health.items():
        if not health.untested and stored_texts.is_untested_canary(health.message):
            status = replace(status, health=status.health | {pool: replace(health, untested=True)})
    for node, exclusion in status.excluded.items():
        # Up to 0.5.0, a failed surge counted for all the workloads that were to move.
        if exclusion.reason is ExclusionReason.SURGE_FAILED and not exclusion.owners:
            converted = replace(exclusion, owners=tuple(owner.uid for owner in command.all_moved))
            status = replace(status, excluded=status.excluded | {node: converted})
    return status
