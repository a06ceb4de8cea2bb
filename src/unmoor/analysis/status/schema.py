"""The output schema of ``unmoor status -o json``."""

from collections.abc import Iterable
from datetime import datetime
from enum import StrEnum

from msgspec import UNSET, UnsetType
from msgspec.structs import force_setattr

from unmoor.analysis.plan.schema import PlanPartialDrain, ReportStruct
from unmoor.model.message import Message, join_clauses


class ControllerState(StrEnum):
    """What the Leases say about unmoor's controller."""

    RUNNING = "running"
    OBSERVING = "observing"
    """Only a process with ``--observe`` runs."""
    WEBHOOK_ONLY = "webhook-only"
    """Only a process with ``--mode webhook`` runs, which starts no commands."""
    STOPPED = "stopped"
    """Its Lease has expired or was released."""
    ABSENT = "absent"
    UNKNOWN = "unknown"


class ControllerStatus(ReportStruct):
    """The controller. ``mode`` and ``prices`` are "" unless it has published them."""

    state: ControllerState
    message: str
    leader_since: datetime | None = None
    mode: str = ""
    prices: str = ""
    has_observer: bool = False


class ProblemKind(StrEnum):
    """The problems for the headline, in order. A kind precedes those that it can cause."""

    CONTROLLER = "controller"
    ZONE = "zone"
    LOST_NODE = "lost-node"
    ROLLOUT = "rollout"
    SURGE = "surge"
    WEBHOOK = "webhook"
    DRAIN = "drain"
    NODE = "node"
    WORKLOAD = "workload"
    PENDING = "pending"
    LAUNCH = "launch"
    TERMINATION = "termination"
    PROGRESS = "progress"
    HANDOVER = "handover"
    POOL = "pool"
    SETTING = "setting"


class SetupProblem(ReportStruct):
    """Something that is missing or broken, such as a controller, a permission or a node.

    It keeps unmoor from disrupting ``pools``. If there are none, it may only hide a fact.
    ``summary`` is the cause without its details, for a headline. ``objects`` names what has the
    symptom, as in ``deployment/shop/cart``. A problem that ``is_long_standing`` began more than a
    day ago, and stays out of the headline.
    """

    kind: str
    cause: str
    remedy: str
    pools: tuple[str, ...] = ()
    summary: str = ""
    objects: tuple[str, ...] = ()
    is_long_standing: bool = False

    def __post_init__(self) -> None:
        force_setattr(self, "summary", self.summary or self.cause)


def build_problem(kind: ProblemKind, message: Message, objects: Iterable[str] = ()) -> SetupProblem:
    cause = join_clauses(message.cause, message.detail, message.note)
    refs = tuple(dict.fromkeys(objects))
    return SetupProblem(kind, cause, message.remedy, summary=message.cause, objects=refs)


class PoolStatus(ReportStruct, kw_only=True):
    """A pool. ``owner`` is the controller that disrupts its nodes, or "none".

    ``due`` counts the nodes that are unhealthy, expired, drifted or empty. ``held`` counts those
    of them that a hold keeps, and the others that one keeps from consolidation. Both
    are None if the pool was not evaluated.
    """

    name: str
    object: str
    owner: str
    is_observed: bool
    nodes: int
    leaving: int
    due: int | None = None
    held: int | None = None


class CommandStatus(ReportStruct, kw_only=True):
    """A running command. ``message`` says what it is doing."""

    name: str
    action: str
    phase: str
    nodes: tuple[str, ...]
    started_at: datetime | None
    is_stalled: bool
    message: str
    partial_drains: tuple[PlanPartialDrain, ...] | UnsetType = UNSET


class HoldGroup(ReportStruct, kw_only=True):
    """The holds of one rule that end in the same way.

    ``cause``, ``remedy`` and ``until`` are those of the first node and pool. With
    ``is_example``, the others have other causes, such as other PDBs. ``summary`` stands for the
    cause in a headline.
    """

    rule: str
    reason: str
    scope: str
    cause: str
    remedy: str
    ends: str
    until: datetime | None
    methods: tuple[str, ...]
    pools: tuple[str, ...]
    nodes: tuple[str, ...]
    is_example: bool
    summary: str


class WebhookState(StrEnum):
    """The result of the eviction webhook's self-check."""

    REACHABLE = "reachable"
    STARTING = "starting"
    UNREACHABLE = "unreachable"


class HeldDrainCause(ReportStruct):
    """Why one workload holds a drain."""

    cause: str
    remedy: str


class HeldDrainStatus(ReportStruct, kw_only=True):
    """A drain that the webhook holds. It gives way by ``until``, and ``pods`` are still there."""

    node: str
    drainer: str
    message: str
    since: datetime
    until: datetime | None
    pods: tuple[str, ...]
    remedy: str
    causes: tuple[HeldDrainCause, ...]


class WebhookStatus(ReportStruct):
    """The eviction webhook."""

    state: WebhookState
    message: str
    drains: tuple[HeldDrainStatus, ...] = ()


class Activity(StrEnum):
    """The answer of ``unmoor status`` in one word."""

    UNSERVED = "unserved"
    """A problem keeps both unmoor and Karpenter from disrupting a pool."""
    UNKNOWN = "unknown"
    """The input lacks something that could change the answer."""
    DISRUPTING = "disrupting"
    INACTIVE = "inactive"
    """unmoor owns no pool."""
    HELD = "held"
    IDLE = "idle"


class StatusReport(ReportStruct, kw_only=True):
    """The result of ``unmoor status``. The most important problem and hold come first."""

    state: Activity
    answer: str
    controller: ControllerStatus
    problems: tuple[SetupProblem, ...]
    pools: tuple[PoolStatus, ...]
    commands: tuple[CommandStatus, ...]
    holds: tuple[HoldGroup, ...]
    webhook: WebhookStatus | UnsetType = UNSET
