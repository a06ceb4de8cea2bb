"""The output schema of ``unmoor rollout status -o json``."""

from collections.abc import Iterable
from datetime import datetime
from enum import StrEnum

from unmoor.analysis.plan.schema import BlockerWorkload, DeadlineStatus, LargerBudget, ReportStruct


class RolloutState(StrEnum):
    """The state of a rollout. That of several pools is the first one here that any of them has."""

    HALTED = "halted"
    PROGRESSING = "progressing"
    """Old nodes remain, or the new ones have not proved to work yet."""
    PENDING = "pending"
    """No node is known to be old, but there is a change whose drift may not be marked yet."""
    COMPLETE = "complete"


class NodeProgress(StrEnum):
    """Where a node is in a rollout."""

    DONE = "done"
    """It has the current template, and works."""
    RUNNING = "running"
    """It is being replaced."""
    WAITING = "waiting"
    """Its turn comes without any action, for example when the budget has room."""
    BLOCKED = "blocked"
    """It is kept by something that may last, such as a PDB, or it is new and does not work."""


class RolloutHold(ReportStruct):
    """Why a node is not done. ``reason`` is that of the controller's verdict, if there is one."""

    message: str
    reason: str = ""
    remedy: str = ""
    until: datetime | None = None


class RolloutNode(ReportStruct, kw_only=True):
    """A node. ``name`` is its NodeClaim's until it has registered."""

    name: str
    node_claim: str
    zone: str
    state: NodeProgress
    holds: tuple[RolloutHold, ...] = ()


class PoolRollout(ReportStruct, kw_only=True):
    """The rollout of one pool.

    ``replaced_by`` is "unmoor" or "karpenter". ``revision`` changes with everything that can drift
    the pool's nodes. ``waits_for`` has what keeps the rollout as a whole from being complete.
    ``estimate`` says what decides ``estimated_end``, or why there is none. ``lacks_controller``
    is set if the rollout of an adopted pool is in progress and no controller holds the Lease.
    In standalone mode, it is set only if that Lease exists.
    ``is_blocked`` is set if only blocked nodes are left. ``cause`` and ``remedy`` are set during a
    halt, and before it as soon as the new nodes are seen to fail, or cannot be launched.
    ``deadline`` is set while a node remains that has one, and ``larger_budget`` if one would end
    the rollout much sooner.
    """

    name: str
    object: str
    state: RolloutState
    replaced_by: str
    revision: str
    counts: dict[NodeProgress, int]
    nodes: tuple[RolloutNode, ...]
    waits_for: tuple[str, ...] = ()
    topology_key: str = ""
    current_domain: str = ""
    estimated_end: datetime | None = None
    estimate: str = ""
    lacks_controller: bool = False
    is_blocked: bool = False
    cause: str = ""
    remedy: str = ""
    deadline: DeadlineStatus | None = None
    blockers: tuple[BlockerWorkload, ...] = ()
    larger_budget: LargerBudget | None = None


class RolloutReport(ReportStruct):
    """The result of ``unmoor rollout status``."""

    state: RolloutState
    pools: tuple[PoolRollout, ...]
    timed_out: bool = False


def build_report(pools: Iterable[PoolRollout]) -> RolloutReport:
    listed = tuple(pools)
    states = {pool.state for pool in listed}
    return RolloutReport(next(s for s in RolloutState if s in states), listed)
