"""Every exception to a workload's floor, as in the table of docs/disruption/workloads.md.

Interruptions, deletions outside a command and workloads that have opted out need no row, because
they have no floor. ``late_pods`` says what lets a pod go when new pods do not become available.
"""

from collections.abc import Callable
from enum import Enum, auto
from typing import NamedTuple

from unmoor.model.core.pod import Pod
from unmoor.policy.pod_moves import last_replica, surge_rule
from unmoor.policy.pod_moves.availability import ReplicaState
from unmoor.policy.pod_moves.floor import get_floor
from unmoor.policy.pod_moves.types import MoveAction, MoveContext
from unmoor.policy.workloads import deployments, pod_groups, workload_health


class Outcome(Enum):
    """What an exception does."""

    NO_WAIT = auto()
    """The pod waits for nothing."""
    NO_FLOOR = auto()
    """The workload may go down, unless its new pods are known to fail."""
    LAST_POD = auto()
    """The floor is one pod."""
    WITHOUT_BROKEN = auto()
    """The floor leaves out the pods that were already broken, but keeps a majority."""
    ONE_AWAY = auto()
    """The floor lets one pod be away, but keeps the last pod and a majority."""


def _cannot_surge(ctx: MoveContext, pod: Pod) -> bool:
    decide = surge_rule.decide if ctx.drain.started else surge_rule.decide_before_drain
    move = decide(ctx, pod)
    return move is None or move.action is MoveAction.EVICT


def _lacks_replicas(ctx: MoveContext, pod: Pod) -> bool:
    """A rolling update keeps its floor if its own new pods fail, so those do not lower it."""
    floor = get_floor(ctx.view, pod)
    if floor is None or ctx.measure(floor).count(ReplicaState.AVAILABLE) >= floor.replicas:
        return False
    return not deployments.has_several_revisions(ctx.view, pod)


def _is_not_serving(ctx: MoveContext, pod: Pod) -> bool:
    return not workload_health.is_serving(ctx.view, pod) or last_replica.was_evicted(ctx.view, pod)


def _keeps_crashing(ctx: MoveContext, pod: Pod) -> bool:
    """It serves between its crashes, so it has a floor, to which siblings that crash count too."""
    return workload_health.keeps_crashing(pod, ctx.moment)


def _is_on_failed_node(ctx: MoveContext, pod: Pod) -> bool:
    return ctx.view.get_failed_node(pod.node_name) is not None


def _cannot_run_on_two_nodes(ctx: MoveContext, pod: Pod) -> bool:
    """That is so for a single replica that cannot surge, and for a shared ReadWriteOnce volume."""
    if (workload := last_replica.get_protected_workload(ctx.view, pod)) is None:
        return True
    moved = ctx.drain.moved if ctx.drain.started else ctx.successors.list_lost(workload)
    has_other = last_replica.can_have_other_replica(ctx.view, pod, workload, moved, ctx.moment)
    return not has_other and _cannot_surge(ctx, pod)


def _is_one_gang(ctx: MoveContext, pod: Pod) -> bool:
    return pod_groups.is_one_gang(ctx.view, pod)


def _is_deadline_near(ctx: MoveContext, pod: Pod) -> bool:
    return ctx.drain.must_stop_waiting(pod)


def _returns_to_due_node(ctx: MoveContext, pod: Pod) -> bool:
    return pod.uid in ctx.returning and not ctx.drain.is_optional


def _returns_to_consolidated_node(ctx: MoveContext, pod: Pod) -> bool:
    return pod.uid in ctx.returning and ctx.drain.is_optional


def _may_be_deleted_by_user(ctx: MoveContext, _: Pod) -> bool:
    return ctx.may_be_deleted_by_user


class FloorException(NamedTuple):
    """If any of the conditions holds for a pod, the outcome applies to it."""

    conditions: tuple[Callable[[MoveContext, Pod], bool], ...]
    outcome: Outcome


EXCEPTIONS = (
    FloorException((_cannot_surge, _keeps_crashing), Outcome.ONE_AWAY),
    FloorException((_lacks_replicas,), Outcome.WITHOUT_BROKEN),
    FloorException((_is_not_serving,), Outcome.NO_WAIT),
    FloorException((_is_one_gang, _is_on_failed_node, _may_be_deleted_by_user), Outcome.LAST_POD),
    FloorException((_cannot_run_on_two_nodes,), Outcome.NO_FLOOR),
    FloorException((_is_deadline_near,), Outcome.NO_WAIT),
    FloorException((_returns_to_due_node,), Outcome.NO_WAIT),
    FloorException((_returns_to_consolidated_node,), Outcome.LAST_POD),
)
"""The rows have the order of the manual's table."""


def applies(outcome: Outcome, ctx: MoveContext, pod: Pod) -> bool:
    """Return whether any exception with this outcome holds for the pod."""
    exceptions = (exception for exception in EXCEPTIONS if exception.outcome is outcome)
    return any(holds(ctx, pod) for exception in exceptions for holds in exception.conditions)
