"""Decides the next step of ``unmoor apply`` for a command of a saved plan.

Progress is derived from the cluster, so a second run resumes where the first one stopped.
"""

from collections.abc import Sequence
from enum import StrEnum
from math import inf

import msgspec

from unmoor.analysis.apply import direct_mode, direct_partial_drain, preconditions
from unmoor.analysis.apply.preconditions import PreconditionError
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanDocument, PlanReplacement
from unmoor.drain.recovery import displaced_pods, workload_recovery
from unmoor.lifecycle.disruption import record
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, MovedOwner
from unmoor.model.formatting import format_names
from unmoor.model.karpenter.api import Origin
from unmoor.model.kinds import NODE_CLAIMS, NODE_POOLS, NODES
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.context import concurrency
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.modes import permission
from unmoor.policy.types import Candidate
from unmoor.steps.effects import Create

TRANSIENT_TIMEOUT_S = 90.0
"""How long PDBs, conditions and nominations may take to catch up after a node is removed."""
NEEDS_CONTROLLER = "it launches a replacement, which requires a running controller"


class ApplyMode(StrEnum):
    """Whether the controller or the CLI executes the commands."""

    CONTROLLER = "controller"
    DIRECT = "direct"


class ApplyProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The in-memory state of one ``unmoor apply`` run. Losing it only costs time.

    ``command_index`` counts from 0. ``is_managed`` means that unmoor manages the nodes.
    ``has_acted`` means that this run has moved pods or waited for them, and ``has_cordoned`` that
    it has cordoned this command's nodes. With ``has_made_room``, its partial drains are done.
    """

    mode: ApplyMode
    command_index: int = 0
    is_managed: bool = True
    has_acted: bool = False
    has_cordoned: bool = False
    has_made_room: bool = False


class WaitAction(msgspec.Struct, frozen=True):
    """Retry later. After ``limit_s`` the command fails with these ``reasons``."""

    reasons: tuple[str, ...]
    limit_s: float = inf


class AwaitRecoveryAction(msgspec.Struct, frozen=True):
    """Wait until pods moved by an earlier run are ready, and take over its cordoned nodes."""

    moved: tuple[MovedOwner, ...]
    remedy: str
    cordoned_nodes: tuple[Node, ...] = ()


class FollowAction(msgspec.Struct, frozen=True):
    """Watch a Disruption until it finishes, creating it first if ``create`` is set."""

    disruption: str
    create: Create | None = None


class CordonAction(msgspec.Struct, frozen=True):
    """Cordon all ``nodes`` before any drain, so that no pod moves twice.

    Also remove the annotations that earlier runs left on the ``stale`` nodes.
    """

    nodes: tuple[Node, ...]
    stale: tuple[Node, ...]


class MakeRoomAction(msgspec.Struct, frozen=True):
    """Run the partial drains of ``command``, and wait for the ``moved`` workloads to recover.

    These are recorded on ``first``, the node that is drained next.
    """

    command: Disruption
    moved: tuple[MovedOwner, ...]
    first: Node


class RemoveAction(msgspec.Struct, frozen=True):
    """Drain one node, wait for the ``moved`` workloads to recover, and delete the node."""

    drain: direct_mode.DirectDrain
    moved: tuple[MovedOwner, ...]


class DoneAction(msgspec.Struct, frozen=True):
    """The command is complete. ``disruption`` names the Disruption that ran it, if any."""

    disruption: str


type ApplyAction = (
    WaitAction
    | AwaitRecoveryAction
    | FollowAction
    | CordonAction
    | MakeRoomAction
    | RemoveAction
    | DoneAction
)


def get_idle_s(plan: PlanDocument, index: int) -> float:
    """Return how long the plan waits before a command, as for the TTL of an empty node."""
    ends = [command.start_seconds + command.duration_seconds for command in plan.commands[:index]]
    return max(plan.commands[index].start_seconds - max(ends, default=0), 0)


def decide_next_action(
    view: View, plan: PlanDocument, progress: ApplyProgress, moment: Moment
) -> ApplyAction:
    """Return the next action, given a view of the whole cluster. Raises PreconditionError."""
    disruption = preconditions.find_matching_disruption(view, plan, progress.command_index)
    if disruption and disruption.is_running and progress.mode is ApplyMode.CONTROLLER:
        return FollowAction(disruption.name)
    remaining = preconditions.get_remaining_nodes(view, plan, progress.command_index)
    related = preconditions.find_overlapping_disruptions(view, plan, progress.command_index)
    if progress.mode is ApplyMode.CONTROLLER and (running := [d for d in related if d.is_running]):
        return WaitAction((f"disruption/{running[0].name} is running",))
    if blocker := _find_blocking_operation(view, remaining, progress.mode):
        return WaitAction((blocker,))
    nodes = [node for node in remaining if not node.is_deleting]
    cordoned = (
        _find_cordoned_by_apply(view, nodes) if nodes and progress.mode is ApplyMode.DIRECT else ()
    )
    if recovery := _check_workload_recovery(view, related, nodes, cordoned):
        return recovery
    if not nodes:
        return DoneAction(disruption.name if disruption else "")
    start = _start_via_controller if progress.mode is ApplyMode.CONTROLLER else _start_directly
    try:
        return start(view, plan, progress, nodes, moment)
    except PreconditionError as error:
        reasons, planned_s = error.reasons, get_idle_s(plan, progress.command_index)
        if cordoned and not progress.has_acted:
            node_names = " ".join(node.name for node in cordoned)
            reasons += (f"an earlier run left nodes cordoned: kubectl uncordon {node_names}",)
        reasons += tuple(
            f"an earlier run left a taint: kubectl taint node {node.name} {names.MAKING_ROOM}-"
            for node in view.nodes_partly_drained_by(direct_mode.CORDON_OWNER)
        )
        if error.is_transient and (planned_s or progress.has_acted):
            return WaitAction(reasons, planned_s + TRANSIENT_TIMEOUT_S)
        raise PreconditionError(*reasons) from None


def _find_blocking_operation(view: View, nodes: Sequence[Node], mode: ApplyMode) -> str:
    """Return what must finish before the command is validated, or ""."""
    # A plan assumes that its commands run one after another, so only a stalled one is passed.
    running = [
        c.name for c in concurrency.list_running(view) if mode is ApplyMode.DIRECT or not c.stall
    ]
    if nodes and running:
        if mode is ApplyMode.DIRECT:
            raise PreconditionError(
                f"disruption/{running[0]} is unfinished: start unmoor to finish it"
            )
        return f"disruption/{running[0]} is running"
    for node in nodes:
        # In direct mode no controller removes the finalizer, so do not wait for a drained Node to
        # disappear.
        is_busy = mode is ApplyMode.CONTROLLER or direct_mode.has_workload(view.pods_on(node.name))
        if node.is_deleting and is_busy and not view.is_gone(node):
            return f"node {node.name} is still terminating"
    return ""


def _find_cordoned_by_apply(view: View, nodes: Sequence[Node]) -> tuple[Node, ...]:
    """Return the nodes cordoned by any apply run. Raise if one is outside this command."""
    cordoned = tuple(
        n for n in view.sorted(NODES) if n.is_cordoned and direct_mode.is_cordoned_by_apply(n)
    )
    for node in cordoned:
        if node not in nodes:
            raise PreconditionError(
                f"another `unmoor apply` has cordoned node {node.name}: let it finish, or "
                f"kubectl uncordon {node.name}"
            )
    return cordoned


def _check_workload_recovery(
    view: View, disruptions: Sequence[Disruption], nodes: Sequence[Node], cordoned: tuple[Node, ...]
) -> AwaitRecoveryAction | None:
    for disruption in (d for d in disruptions if d.has_given_up_recovery):
        if workload_recovery.find_unrecovered(view, disruption.moved):
            return AwaitRecoveryAction(
                disruption.moved, "to continue without waiting, make a new plan"
            )
    for node in nodes:
        if workload_recovery.find_unrecovered(view, moved := direct_mode.read_moved_owners(node)):
            return AwaitRecoveryAction(moved, direct_mode.describe_skip_remedy(node), cordoned)
    return None


def _start_via_controller(
    view: View, plan: PlanDocument, progress: ApplyProgress, nodes: Sequence[Node], moment: Moment
) -> ApplyAction:
    index = progress.command_index
    drains = tuple(preconditions.resolve_partial_drains(view, plan, index))
    if not progress.is_managed:
        drained = [*nodes, *displaced_pods.list_nodes(view, drains)]
        _check_handed_over(view, drained, plan.commands[index].replacements)
    command = preconditions.validate_command(view, plan, index, nodes, moment, drains)
    create = record.build_create_effect(view, command, moment)
    return FollowAction(create.ref.name, create)


def _check_handed_over(
    view: View, nodes: Sequence[Node], replacements: Sequence[PlanReplacement]
) -> None:
    """Raise PreconditionError unless a controller beside Karpenter may run the command."""
    pool_names = [node.node_pool_name for node in nodes] + [r.node_pool for r in replacements]
    for pool in map(view.node_pool, pool_names):
        if pool is None or pool.origin is not Origin.NODE_POOL:
            raise PreconditionError(
                "unmoor does not manage these nodes; use --mode direct to delete them"
            )
        if not permission.is_handed_over(pool):
            raise PreconditionError(
                f"{pool.display_name} is not handed over: run unmoor adopt {pool.display_ref}, or "
                "use --mode direct to delete nodes"
            )


def _start_directly(
    view: View, plan: PlanDocument, progress: ApplyProgress, nodes: Sequence[Node], moment: Moment
) -> ApplyAction:
    index, planned = progress.command_index, plan.commands[progress.command_index]
    if planned.replacements:
        raise PreconditionError(NEEDS_CONTROLLER)
    direct_mode.check_not_forced(planned)
    drains = tuple(
        () if progress.has_made_room else preconditions.resolve_partial_drains(view, plan, index)
    )
    direct_mode.check_not_paced(view, planned, [*nodes, *displaced_pods.list_nodes(view, drains)])
    state = Projection(view, moment)  # No controller writes the NodeClaim conditions.
    command = preconditions.validate_command(state, plan, index, nodes, moment, drains)
    ctx = DisruptionContext(direct_partial_drain.predict_result(state, command), moment)
    if command.is_repack:
        direct_mode.check_unordered_drain(ctx, nodes)
    node = direct_mode.select_first_node(ctx, nodes)
    first = command.nodes[nodes.index(node)]
    # The pods that made room may have landed elsewhere than predicted, so the check is repeated.
    if not progress.has_cordoned or (progress.has_made_room and len(nodes) == len(planned.nodes)):
        direct_mode.check_eviction_order(ctx, nodes)
    if not progress.has_cordoned:
        stale = tuple(n for n in view.sorted(NODES) if direct_mode.build_cleanup_patch(view, n))
        return CordonAction(tuple(nodes), stale)
    if uncordoned := tuple(node.name for node in nodes if not node.is_cordoned):
        raise PreconditionError(f"uncordoned during the run: {format_names(uncordoned)}")
    if drains := command.partial_drains:
        moved = workload_recovery.record_baseline(view, (), moment, partial_drains=drains)
        return MakeRoomAction(direct_partial_drain.build_record(view, command, moment), moved, node)
    for tainted in view.nodes_partly_drained_by(direct_mode.CORDON_OWNER):
        # The validation has assumed that this taint is gone.
        raise PreconditionError(f"node {tainted.name} still has the taint {names.MAKING_ROOM}")
    node_claim = view.all(NODE_CLAIMS)["", first.node_claim]
    candidate = Candidate(node, node_claim, view.all(NODE_POOLS)["", node.node_pool_name])
    drain = direct_mode.DirectDrain(candidate, command.method, moment.wall)
    return RemoveAction(drain, workload_recovery.record_baseline(view, [first], moment))
