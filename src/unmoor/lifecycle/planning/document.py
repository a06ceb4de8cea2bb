"""The plan as ``unmoor plan -o json`` prints it and ``unmoor apply`` reads it.

The published schema is generated from these types. Within a version, fields are only added. Money
is in USD, and null where a price is unknown; cpu is in millicores, memory in bytes; pods are
written ``namespace/name`` and keep that name when they move.

Must not: compute anything.
"""

from __future__ import annotations

from datetime import datetime
from enum import StrEnum
from typing import dataclass_transform

import msgspec

from unmoor.model.disruption import DisruptedNode, Precedence
from unmoor.model.requirement import NodeSelectorRequirement

API_VERSION = "unmoor.dev/v1alpha1"


@dataclass_transform(frozen_default=True)
class Part(msgspec.Struct, frozen=True, rename="camel"):
    """A part of a plan; every field is always written."""


class Replacement(Part):
    """A machine that is up before the nodes of its command go; numbered over the whole plan.

    The cloud may launch any of instanceTypes within requirements. The plan goes on with the first,
    in zone and as capacityType, at pricePerHour.
    """

    name: str
    provisioner: str
    instance_types: tuple[str, ...]
    zone: str
    capacity_type: str
    price_per_hour: float | None
    requirements: tuple[NodeSelectorRequirement, ...]
    requests: dict[str, str]


class Move(Part):
    """A pod, the node that it leaves, and the node or replacement that has room for it."""

    pod: str
    to: str
    source: str = msgspec.field(name="from")


class Binding(Part):
    """A pod that waits for a node, and the node that has room for it."""

    pod: str
    to: str


class Arrival(Part):
    """What happens without a command, once beforeCommand commands are done; always an estimate.

    Machines that were starting, or that provisioning orders for pending pods, are launched as
    new-0, new-1 and so on. Nodes that were not initialized have started. Then pods are bound.
    """

    before_command: int
    launched: tuple[Replacement, ...]
    started: tuple[str, ...]
    bound: tuple[Binding, ...]


class BudgetUse(Part):
    """A PodDisruptionBudget (in pods) or a Provisioner's budget (in nodes) that a command uses.

    So many as allowed may be down at once. If a PodDisruptionBudget allows fewer than are used,
    the drain evicts them in turns.
    """

    kind: str
    name: str
    used: int
    allowed: int


class RiskKind(StrEnum):
    """What a person may want to look at before a command runs."""

    SINGLE_REPLICA = "single-replica"
    NAKED_POD = "naked-pod"
    LONG_GRACE = "long-grace"
    CUT_OFF = "cut-off"
    VOLUME_MOVES = "volume-moves"
    PREFERENCE_GIVEN_UP = "preference-given-up"
    MAY_RETURN = "may-return"
    NO_PLACE = "no-place"
    MAY_STAY_PENDING = "may-stay-pending"


class Risk(Part):
    """One risk for one pod."""

    kind: RiskKind
    pod: str
    message: str


class Command(Part):
    """Nodes that go together.

    The method is expiration, drift, emptiness or consolidation; termination for nodes that are
    going already or that --delete names. Moves are in an order in which each is legal once all
    nodes of the command are gone. A negative savingPerHour is a cost. Every command after the first
    isEstimate: the cluster's scheduler places the pods. Times are rough, from the plan's moment.
    Room is reserved for pods that wait for a node; the moves count on their being there.
    The pods of the owners in evictFirst get their nodes before others are evicted.

    savingPerHour prices replacements at their cheapest offering; savingAtDearestPerHour in their
    dearest zone, as the controller does when it decides and records a command.
    """

    method: str
    reason: str
    nodes: tuple[str, ...]
    node_refs: tuple[DisruptedNode, ...]
    replacements: tuple[Replacement, ...]
    moves: tuple[Move, ...]
    saving_per_hour: float | None
    saving_per_month: float | None
    disruption_cost: float
    budgets: tuple[BudgetUse, ...]
    risks: tuple[Risk, ...]
    is_estimate: bool
    start_seconds: int
    duration_seconds: int
    saving_at_dearest_per_hour: float | None = None
    reserved: tuple[Binding, ...] = ()
    evict_first: tuple[Precedence, ...] = ()


class Totals(Part):
    """The cluster as a whole. Prices leave out the unpricedNodes."""

    nodes: int
    unpriced_nodes: int
    price_per_hour: float | None
    price_per_month: float | None


class Baseline(Part):
    """How the plan ends without --set, --delete and --image, and with all other options.

    With them, morePodsWithoutNode more pods are left without a node, or fewer. It isFinal unless
    either plan could go on after a longer --wait.
    """

    after: Totals
    more_pods_without_node: int
    is_final: bool


class Bound(Part):
    """No consolidation ends below this price. It is found by linear-program, or by resources."""

    price_per_hour: float
    how: str
    note: str


class Blocker(Part):
    """Something that a person can lift, the nodes that it keeps, and what lifting it would save.

    The saving is on top of the plan's, for lifting this blocker alone. Unless it isSimulated, it is
    an upper limit: the price of the nodes that nothing else keeps. If it isReplanned, it is the
    difference to a whole plan without the blocker, and may be negative. Otherwise it is an
    estimate, for lifting the blocker after the last command, once moved workloads may move again.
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


class Pod(Part):
    """A pod and its requests. One that isFixed (DaemonSet, static) goes with its node."""

    name: str
    cpu: int
    memory: int
    is_fixed: bool


class Stay(Part):
    """Why a method leaves a node alone when the plan ends."""

    method: str
    reason: str
    message: str


class Node(Part):
    """A node with its allocatable cpu and memory, and its pods before any move.

    The commands that launch and remove it are addedBy and removedBy, counted from 0. A node that
    comes without a command arrivesBefore one. Pending pods are listed where they will be bound.
    """

    name: str
    provisioner: str
    instance_type: str
    zone: str
    capacity_type: str
    price_per_hour: float | None
    cpu: int
    memory: int
    pods: tuple[Pod, ...]
    added_by: int | None = None
    removed_by: int | None = None
    stays: tuple[Stay, ...] = ()
    arrives_before: int | None = None

    @property
    def is_new(self) -> bool:
        """It is not there when the plan begins."""
        return self.added_by is not None or self.arrives_before is not None


class LeftOut(Part):
    """A part of the input that was not used."""

    file: str
    position: str
    object: str
    problem: str


class Plan(Part):
    """What unmoor would do with a cluster as it is at one moment.

    It isComplete when nothing more pays; end says why it ends. It isSafe unless something is
    missing from the input that could forbid a command. With whatIf it is about another cluster than
    the real one; it then has a baseline, unless either plan is cut short. The controller is what
    runs the cluster now. With substitutePriceRegion, the prices are from that region although the
    cluster is in another. The digest is a checksum of the other fields, by which unmoor apply
    refuses an edited plan.
    """

    at: datetime
    commands: tuple[Command, ...]
    before: Totals
    after: Totals
    bound: Bound | None
    blockers: tuple[Blocker, ...]
    nodes: tuple[Node, ...]
    is_complete: bool
    end: str
    arrivals: tuple[Arrival, ...] = ()
    what_if: tuple[str, ...] = ()
    baseline: Baseline | msgspec.UnsetType = msgspec.UNSET
    source: str = ""
    controller: str = "unmoor"
    prices: str = "unknown"
    substitute_price_region: str | msgspec.UnsetType = msgspec.UNSET
    is_safe: bool = True
    warnings: tuple[str, ...] = ()
    left_out: tuple[LeftOut, ...] = ()
    api_version: str = API_VERSION
    kind: str = "Plan"
    digest: str = ""
