"""The plan schema that ``unmoor plan -o json`` prints and ``unmoor apply`` reads.

The published JSON schema is generated from these types. Within a version, fields are only added.
Money is in USD, or null if a price is unknown; CPU is in millicores and memory in bytes. Pods are
written ``namespace/name`` and keep that name when they move.
"""

import hashlib
from collections.abc import Container, Iterable
from datetime import datetime
from enum import StrEnum
from typing import dataclass_transform

import msgspec
from msgspec.structs import replace

from unmoor.model.disruption import DisruptedNode, EvictionPriority
from unmoor.model.requirement import NodeSelectorRequirement

API_VERSION = "unmoor.dev/v1alpha1"


@dataclass_transform(frozen_default=True)
class ReportStruct(msgspec.Struct, frozen=True, rename="camel"):
    """Base of all report structs. Every field is always encoded."""


class PlanReplacement(ReportStruct, kw_only=True):
    """A NodeClaim that is ready before its command's nodes are removed, numbered per plan.

    The cloud may launch any of instanceTypes within requirements. The plan assumes the first, in
    zone and as capacityType, at pricePerHour. With hasUnknownType, no known type fits and Karpenter
    chooses one, so instanceTypes has only a placeholder.
    """

    name: str
    node_pool: str = msgspec.field(name="provisioner")
    instance_types: tuple[str, ...]
    zone: str
    capacity_type: str
    price_per_hour: float | None
    requirements: tuple[NodeSelectorRequirement, ...]
    requests: dict[str, str]
    has_unknown_type: bool | msgspec.UnsetType = msgspec.UNSET


class PlanMove(ReportStruct):
    """A pod, its current node, and the node or replacement that it moves to.

    cpu and memory are the requests of the pod that its owner creates there.
    """

    pod: str
    to: str
    source: str = msgspec.field(name="from")
    cpu: int | None = None
    memory: int | None = None


class PlanPartialDrain(ReportStruct):
    """A node that stays, and the pods that leave it to make room for those in roomFor."""

    node: str
    node_ref: DisruptedNode
    pods: tuple[str, ...]
    room_for: tuple[str, ...]


class PlanBinding(ReportStruct):
    """A pending pod and the node that it fits on."""

    pod: str
    to: str


class PlanScaleUp(ReportStruct):
    """An estimated scale-up that happens after beforeCommand commands have finished.

    In-flight NodeClaims, and those provisioned for pending pods, are launched as new-0, new-1 and
    so on. Uninitialized nodes are started. Then pods are bound.
    """

    before_command: int
    launched: tuple[PlanReplacement, ...]
    started: tuple[str, ...]
    bound: tuple[PlanBinding, ...]


class BudgetUse(ReportStruct):
    """A PodDisruptionBudget (in pods) or a NodePool's budget (in nodes) that a command uses.

    Up to allowed may be disrupted at once. If a PodDisruptionBudget allows fewer than are used, the
    drain evicts the pods in batches. needsSurge is true if it allows none now, but will once a
    surge has started the new pod. needsSwitchover is true if it selects a leader, which is evicted
    once its operator has promoted a standby.
    """

    kind: str
    name: str
    used: int
    allowed: int
    needs_surge: bool | msgspec.UnsetType = msgspec.UNSET
    needs_switchover: bool | msgspec.UnsetType = msgspec.UNSET


class RiskKind(StrEnum):
    """A risk to review before a command runs.

    - data-lost: The data of a local volume is lost with its node. If no pod uses the volume, pod
      names its claim.
    - stays-down: The workload's last ready pod loses its local volume. Its replacement pod stays
      Pending until you delete the claim.
    - all-replicas: All ready pods of a workload are evicted together, because no PDB selects them,
      and either their node is deleted without a command, or unmoor.lastReplicaWait is off or
      shorter than they need to start.
    - misses-turn: The node's terminationGracePeriod may end before all pods of a workload have had
      their turn, and the rest then go together.
    - majority-lost: A StatefulSet with three or more replicas falls to at most half of them ready.
      It does not count as a workload that goes down.
    - cannot-start: The cluster shows that the pod's successor would fail.
    - job-fails: The eviction makes a Job fail, or ends a pod that runs to completion and may not
      run again.
    - work-lost: A Job's pod loses its work so far, and starts again.
    - gang-restarts: A gang loses pods, so its other pods may restart too.
    - cut-off: The drain deadline shortens the grace period of a pod, which may already be
      terminating.
    - deleted-at-deadline: Expiration or drift deletes the pod despite its PDB or annotation.
    - preference-adds-nodes: A preferred affinity or topology spread makes the command launch more
      nodes than its pods need.
    - new-architecture: The pod moves to a CPU architecture on which no pod runs its image.
    - not-simulated: The pod needs storage for a new volume, or uses another scheduler and is on a
      node in --delete. The simulation does not model either.
    """

    DATA_LOST = "data-lost"
    STAYS_DOWN = "stays-down"
    SINGLE_REPLICA = "single-replica"
    ALL_REPLICAS = "all-replicas"
    MAJORITY_LOST = "majority-lost"
    CANNOT_START = "cannot-start"
    JOB_FAILS = "job-fails"
    WORK_LOST = "work-lost"
    GANG_RESTARTS = "gang-restarts"
    BARE_POD = "naked-pod"
    LONG_GRACE = "long-grace"
    CUT_OFF = "cut-off"
    FORCED = "deleted-at-deadline"
    MISSES_TURN = "misses-turn"
    VOLUME_MOVES = "volume-moves"
    PREFERENCE_RELAXED = "preference-given-up"
    MAY_RETURN = "may-return"
    UNSCHEDULABLE = "no-place"
    MAY_STAY_PENDING = "may-stay-pending"
    PREFERENCE_ADDS_NODES = "preference-adds-nodes"
    NOT_SIMULATED = "not-simulated"
    IDLE_RESERVATION = "idle-reservation"
    NEW_ARCHITECTURE = "new-architecture"


class PlanRisk(ReportStruct):
    """One risk for one pod. workload is the kind and name of the pod's top-level owner.

    canSurge is set if a surge would remove the risk. readyReplicas is set if the pod stays Pending
    for its lost local volume, while that many replicas keep its workload up.
    """

    kind: RiskKind
    pod: str
    message: str
    workload: str = ""
    can_surge: bool | msgspec.UnsetType = msgspec.UNSET
    ready_replicas: int | msgspec.UnsetType = msgspec.UNSET


OUTAGE_KINDS = frozenset(
    {
        RiskKind.STAYS_DOWN,
        RiskKind.SINGLE_REPLICA,
        RiskKind.ALL_REPLICAS,
        RiskKind.CANNOT_START,
        RiskKind.JOB_FAILS,
        RiskKind.WORK_LOST,
        RiskKind.GANG_RESTARTS,
        RiskKind.BARE_POD,
        RiskKind.FORCED,
        RiskKind.UNSCHEDULABLE,
    }
)


def list_workloads(
    risks: Iterable[PlanRisk], kinds: Container[str] = OUTAGE_KINDS
) -> tuple[str, ...]:
    """Return the workloads that have a risk of these kinds, by default those that go down."""
    found = (risk for risk in risks if risk.kind in kinds and not risk.ready_replicas)
    return tuple(sorted({risk.workload or f"Pod {risk.pod}" for risk in found}))


class Deletion(StrEnum):
    """Who or what deletes the nodes of a command whose method is termination."""

    MANUAL = "manual"
    RUNNING = "running"
    STATUS_CHECK = "status-check"
    EXPIRY = "expiry"
    CAPACITY_BLOCK = "capacity-block"


class PlanCommand(ReportStruct):
    """Nodes that are disrupted together.

    The method is repair, expiration, drift, emptiness or consolidation, or termination for nodes
    that are already being deleted or are named by --delete. Moves are ordered so that each is valid
    once all nodes of the command are gone. A negative savingPerHour is a cost. Every command after
    the first has isEstimate set, because the cluster's scheduler places the pods. Times are
    approximate and relative to the start of the plan. The moves assume that the pending pods in
    reserved are on their nodes. Pods of the owners in evictFirst are rescheduled before other pods
    are evicted.

    savingPerHour prices replacements at their cheapest offering. savingAtDearestPerHour uses their
    most expensive zone, as the controller does when it decides and records a command.

    With isRepack, the replacements are sized for pods that are evicted in that order.

    nodes lists only the nodes that are removed. The nodes in partialDrains stay. Their listed pods
    are evicted first, and come first in moves.

    With commitments, savings are those on the bill, and listSavingPerHour is that at list prices.

    stage is set in a rollout: canary or wave. A canary that launches a node is followed by a wait
    of bakeSeconds.

    disruption is set if the command has already started. Such commands come first. Their nodes,
    replacements and savings are those of the whole command, and their moves are those that remain.

    deletion is set for a termination: manual for --delete, running if the nodes are already being
    removed, and status-check or expiry if Karpenter deletes them for that cause.

    durationSeconds is the longest time, for which the plan allows, with whole grace periods.
    """

    method: str
    reason: str
    nodes: tuple[str, ...]
    node_refs: tuple[DisruptedNode, ...]
    replacements: tuple[PlanReplacement, ...]
    moves: tuple[PlanMove, ...]
    saving_per_hour: float | None
    saving_per_month: float | None
    disruption_cost: float
    budgets: tuple[BudgetUse, ...]
    risks: tuple[PlanRisk, ...]
    is_estimate: bool
    start_seconds: int
    duration_seconds: int
    usual_duration_seconds: int | msgspec.UnsetType = msgspec.UNSET
    worst_case_saving_per_hour: float | None = msgspec.field(
        default=None, name="savingAtDearestPerHour"
    )
    reserved: tuple[PlanBinding, ...] = ()
    evict_first: tuple[EvictionPriority, ...] = ()
    stage: str | msgspec.UnsetType = msgspec.UNSET
    bake_seconds: int | msgspec.UnsetType = msgspec.UNSET
    is_repack: bool = False
    list_saving_per_hour: float | msgspec.UnsetType = msgspec.UNSET
    partial_drains: tuple[PlanPartialDrain, ...] | msgspec.UnsetType = msgspec.UNSET
    disruption: str | msgspec.UnsetType = msgspec.UNSET
    deletion: Deletion | msgspec.UnsetType = msgspec.UNSET


class PlanCommitments(ReportStruct):
    """What Savings Plans and Reserved Instances cost, and how much of that is unused.

    listPricePerHour is what all nodes would cost without them.
    """

    price_per_hour: float
    unused_per_hour: float
    list_price_per_hour: float


class PlanTotals(ReportStruct):
    """Totals for the cluster. Prices exclude the unpricedNodes.

    With commitments, the price is the bill: the commitments, and the usage that they do not cover.
    """

    nodes: int
    unpriced_nodes: int
    price_per_hour: float | None
    price_per_month: float | None
    commitments: PlanCommitments | msgspec.UnsetType = msgspec.UNSET


class PlanBaseline(ReportStruct):
    """The result of the same plan without --set, --delete and --image.

    morePodsWithoutNode is how many more pods those options leave without a node; it may be
    negative. isFinal is false if either plan could continue with a longer --wait.
    """

    after: PlanTotals
    more_pods_without_node: int
    is_final: bool
    pod_moves: int | msgspec.UnsetType = msgspec.UNSET


class PlanOutcome(ReportStruct):
    """The result of a further plan for comparison. Unless isComplete, it was cut short.

    workloadsDown names the workloads that lose their last ready pod, a protected pod or their work.
    """

    after: PlanTotals
    pod_moves: int
    is_complete: bool
    workloads_down: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET


class PlanWithConsolidation(ReportStruct):
    """The result of the same plan if consolidation were turned on in nodePools.

    karpenterEstimate is present only if no pool consolidates now.
    """

    node_pools: tuple[str, ...]
    outcome: PlanOutcome
    risks: tuple[PlanRisk, ...]
    karpenter_estimate: PlanOutcome | msgspec.UnsetType = msgspec.UNSET


class PlanLowerBound(ReportStruct):
    """The plan cannot end below this price. Computed by linear-program or resources."""

    price_per_hour: float
    how: str
    note: str


class PlanRepackOption(ReportStruct):
    """The nodes that the plan removes, its pod moves and its final price."""

    min_saving_per_pod: float
    removed_nodes: int
    moved_pods: int
    price_per_hour: float


class PlanRepack(ReportStruct):
    """The repack settings that the plan used.

    minSavingPerPod is in USD per hour. The only option is the plan's own result, and
    extraSavingPerHour is null. To compare other settings, plan again with --set.
    """

    is_enabled: bool
    min_saving_per_pod: float
    options: tuple[PlanRepackOption, ...]
    extra_saving_per_hour: float | None


class PlanBlocker(ReportStruct):
    """A cause that blocks nodes, and the saving from removing only this cause.

    The saving is in addition to the plan's. The first flag that is set says what it is:

    - isReplanned: the difference to a full plan without the blocker, which may be negative.
    - isSimulated: an estimate for removing the blocker after the last command and its cooldowns.
    - isApproximate: the price of the nodes, less the cost of their pods on well-filled nodes.
    - none: an upper bound, the price of the nodes that nothing else blocks.

    nextObstacle says what would keep the nodes even without this blocker.
    """

    kind: str
    name: str
    reason: str
    remedy: str
    nodes: tuple[str, ...]
    saving_per_hour: float | None
    saving_per_month: float | None
    is_simulated: bool
    is_replanned: bool = False
    is_approximate: bool = False
    next_obstacle: str = ""


class PlanPod(ReportStruct):
    """A pod and its requests. A pod with isFixed (DaemonSet, static) is not moved."""

    name: str
    cpu: int
    memory: int
    is_fixed: bool


class PlanSkipReason(ReportStruct):
    """Why a method does not disrupt a node at the end of the plan.

    ``constraints`` lists why the closest other node refuses one of its pods, if that is the cause.
    ``deadline`` is when this cause stops keeping the node, if its wait is limited. ``ends`` is set
    if the method would otherwise take the node: soon, at-time, with-cause or by-user. ``summary``
    is the message without its details and remedy, if it has any.
    """

    method: str
    reason: str
    message: str
    constraints: str = ""
    deadline: datetime | msgspec.UnsetType = msgspec.UNSET
    ends: str | msgspec.UnsetType = msgspec.UNSET
    summary: str | msgspec.UnsetType = msgspec.UNSET


class PlanNode(ReportStruct, kw_only=True):
    """A node with its allocatable CPU and memory, and its pods before any move.

    addedBy and removedBy are the indexes of the commands that launch and remove it. For a node from
    a scale-up, arrivesBefore is the index of the next command. Pending pods are listed on the node
    that they will be bound to. excludedBy names the option that kept the plan from evaluating the
    node, such as --nodepool.
    """

    name: str
    node_pool: str = msgspec.field(name="provisioner")
    instance_type: str
    zone: str
    capacity_type: str
    price_per_hour: float | None
    cpu: int
    memory: int
    pods: tuple[PlanPod, ...]
    added_by: int | None = None
    removed_by: int | None = None
    skip_reasons: tuple[PlanSkipReason, ...] = msgspec.field(default=(), name="stays")
    launched_before_command: int | None = msgspec.field(default=None, name="arrivesBefore")
    excluded_by: str | msgspec.UnsetType = msgspec.UNSET

    @property
    def is_new(self) -> bool:
        return self.added_by is not None or self.launched_before_command is not None


class PlanIgnoredInput(ReportStruct):
    """A part of the input that was not used."""

    file: str
    position: str
    object: str
    problem: str


class DeadlineObstacle(ReportStruct):
    """Something that keeps a rollout from meeting its deadline.

    If another value would do, field names the annotation, field or setting. The value is empty if
    an annotation has to be removed. The deadline is met once all obstacles are out of the way.
    """

    control: str
    message: str
    remedy: str
    field: str = ""
    value: str = ""


class DeadlineStatus(ReportStruct):
    """The forecast for the deadline of a rollout.

    If its nodes have different deadlines, at is the first one that is missed, or else the last.
    """

    at: datetime
    is_met: bool
    late_nodes: tuple[str, ...]
    obstacles: tuple[DeadlineObstacle, ...]


class BlockerPod(ReportStruct, kw_only=True):
    """A pod that keeps a drifted node.

    limitedBy names the deadline that ends its protection at protectedUntil, if one does. movesAt is
    when the replacement of its node is expected to begin, or null if something keeps that node
    for an unknown time.
    """

    name: str
    node: str
    reason: str
    message: str
    remedy: str
    protected_until: datetime | None
    limited_by: str
    moves_at: datetime | None


class BlockerWorkload(ReportStruct):
    """A workload whose pods keep drifted nodes. movesAt is their first, or null if one has none."""

    namespace: str
    kind: str
    name: str
    moves_at: datetime | None
    pods: tuple[BlockerPod, ...]


class LargerBudget(ReportStruct):
    """With a budget of nodes, such as 50%, a rollout takes seconds instead of presentSeconds."""

    nodes: str
    seconds: int
    present_seconds: int
    message: str


class PlanRollout(ReportStruct):
    """An estimate for the replacement of all drifted nodes of a pool, even past the plan's end.

    It covers as many nodes as nodes says, and leaves out blockedNodes. endsAt is null if the
    rollout does not end by itself. decidedBy names the control that accounts for most of the time.
    """

    pool: str
    nodes: int
    blocked_nodes: int
    ends_at: datetime | None
    decided_by: str
    message: str
    deadline: DeadlineStatus | msgspec.UnsetType = msgspec.UNSET
    blockers: tuple[BlockerWorkload, ...] | msgspec.UnsetType = msgspec.UNSET
    larger_budget: LargerBudget | msgspec.UnsetType = msgspec.UNSET


class PlanDocument(ReportStruct):
    """What unmoor would do with a cluster, starting from one point in time.

    isComplete means that no further savings are possible; end gives the reason why the plan ends.
    isSafe is false if the input lacks something that could block a command. With whatIf, the plan
    is for an edited cluster and has a baseline, unless either plan is cut short. controller names
    what manages the cluster now. With substitutePriceRegion, prices are from that region instead of
    the cluster's. digest is a checksum of the other fields, which lets unmoor apply reject an
    edited plan. karpenterEstimate is what Karpenter's own consolidation rules would reach.
    cautions repeats the warnings that change how the result must be read. mode names the rules
    that the plan follows, beside or standalone. savingAtEstimatesPerHour is the part of the saving
    that is due to removed or launched nodes with estimated spot prices. isAdopted is true if
    every NodePool is handed over to unmoor.

    If a command has already started, before is the cluster without its changes, and there is no
    karpenterEstimate.

    endDetail is the part of end that qualifies "no further savings", if a complete plan has one.
    """

    at: datetime
    commands: tuple[PlanCommand, ...]
    before: PlanTotals
    after: PlanTotals
    bound: PlanLowerBound | None
    blockers: tuple[PlanBlocker, ...]
    nodes: tuple[PlanNode, ...]
    is_complete: bool
    end: str
    scale_ups: tuple[PlanScaleUp, ...] = msgspec.field(default=(), name="arrivals")
    end_detail: str | msgspec.UnsetType = msgspec.UNSET
    what_if: tuple[str, ...] = ()
    baseline: PlanBaseline | msgspec.UnsetType = msgspec.UNSET
    repack: PlanRepack | msgspec.UnsetType = msgspec.UNSET
    rollouts: tuple[PlanRollout, ...] | msgspec.UnsetType = msgspec.UNSET
    karpenter_estimate: PlanOutcome | msgspec.UnsetType = msgspec.UNSET
    with_consolidation: PlanWithConsolidation | msgspec.UnsetType = msgspec.UNSET
    source: str = ""
    controller: str = "unmoor"
    is_adopted: bool | msgspec.UnsetType = msgspec.UNSET
    mode: str | msgspec.UnsetType = msgspec.UNSET
    prices: str = "unknown"
    substitute_price_region: str | msgspec.UnsetType = msgspec.UNSET
    saving_at_estimates_per_hour: float | msgspec.UnsetType = msgspec.UNSET
    is_safe: bool = True
    unsafe_cause: str = ""
    warnings: tuple[str, ...] = ()
    cautions: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    left_out: tuple[PlanIgnoredInput, ...] = ()
    api_version: str = API_VERSION
    kind: str = "Plan"
    digest: str = ""

    @property
    def running(self) -> tuple[str, ...]:
        """The names of the commands that have already started."""
        return tuple(c.disruption for c in self.commands if c.disruption is not msgspec.UNSET)

    @property
    def consolidation_saving(self) -> float | None:
        """What turning consolidation on saves in addition to the plan, in USD per hour."""
        if not isinstance(enabled := self.with_consolidation, PlanWithConsolidation):
            return None
        old, new = self.after.price_per_hour, enabled.outcome.after.price_per_hour
        return None if old is None or new is None else old - new


def with_digest(plan: PlanDocument) -> PlanDocument:
    """Return the plan with the SHA-256 of its other fields, independent of formatting.

    The digest detects edits and corruption. It is not a signature.
    """
    return replace(plan, digest=_compute_digest(_normalize(plan)))


def matches_digest(plan: PlanDocument, document: object) -> bool:
    """Check the digest of a plan that was decoded from ``document``.

    An older release wrote no fields that were added later, so its digest does not cover their
    defaults.
    """
    fields = _normalize(plan)
    return plan.digest in map(_compute_digest, (fields, _select_present(fields, document)))


def _normalize(plan: PlanDocument) -> object:
    # Decoding turns 0 into 0.0 in float fields, as it will for the reader.
    copy = msgspec.json.decode(msgspec.json.encode(replace(plan, digest="")), type=PlanDocument)
    return msgspec.to_builtins(copy)


def _compute_digest(fields: object) -> str:
    return f"sha256:{hashlib.sha256(msgspec.json.encode(fields, order='sorted')).hexdigest()}"


def _select_present(value: object, document: object) -> object:
    """Return ``value`` without the keys that ``document`` lacks, at any depth."""
    if isinstance(value, dict) and isinstance(document, dict):
        return {k: _select_present(v, document[k]) for k, v in value.items() if k in document}
    if isinstance(value, list | tuple) and isinstance(document, list):
        return list(map(_select_present, value, document, strict=False))
    return value
