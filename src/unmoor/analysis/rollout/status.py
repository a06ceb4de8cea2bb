"""Works out how far a pool's rollout has come, from a view and a moment.

A rollout is complete when every node has the current template and works, no change is waiting to be
read, and the last commands have shown that the new nodes work.

A replacement that unmoor has launched counts as ``done`` once its old node is gone. A node with the
current template is ``blocked`` while it is NotReady or cannot start pods, so the rollout is not
complete until it recovers or is removed.
"""

from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.analysis.check.adoption import NO_CONTROLLER, START_CONTROLLER
from unmoor.analysis.diagnosis import gates
from unmoor.analysis.diagnosis.disruption import describe_state, describe_without_controller
from unmoor.analysis.diagnosis.failure import REVERT, RolloutFailure, find_failure
from unmoor.analysis.diagnosis.focus import FocusedContext
from unmoor.analysis.diagnosis.launches import find_replacement_failure
from unmoor.analysis.plan.larger_budget import find_larger_budget
from unmoor.analysis.plan.rollouts import describe_blockers, describe_deadline, list_drifted_nodes
from unmoor.analysis.plan.schema import (
    BlockerWorkload,
    DeadlineObstacle,
    DeadlineStatus,
    LargerBudget,
)
from unmoor.analysis.rollout.failures import correct_deadline
from unmoor.analysis.rollout.schema import (
    NodeProgress,
    PoolRollout,
    RolloutHold,
    RolloutNode,
    RolloutState,
)
from unmoor.analysis.surge_advice import offer_surges
from unmoor.drain.workloads import workload_health
from unmoor.model.core.meta import with_meta
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, Health
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import Moment, add_seconds
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import rollout, unmarked_drift
from unmoor.policy.drift.rollout_health import Undecided
from unmoor.policy.forecast.estimate import Control, estimate_drift, list_linked_pools
from unmoor.policy.forecast.node_holds import (
    index_holds,
    list_due_nodes,
    list_node_holds,
    may_last,
    to_hold,
)
from unmoor.policy.holds import rollout_order, table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.methods import drift
from unmoor.policy.schedules import domains
from unmoor.policy.shutdown.non_graceful import describe_lost_remedy, needs_rescue
from unmoor.steps.verdict import Ends, Hold, Method, Reason, Scope

UNMOOR, KARPENTER = "unmoor", "karpenter"
_REPAIR_REMEDY = "repair the node, or remove it with kubectl delete node"
_AWAITING_TURN = (RolloutHold("it is waiting for its turn"),)
_KARPENTERS_RULES = {
    rule.name for rule in table.select("do-not-disrupt", "pod-annotations", "pdbs")
}
"""The protections that Karpenter honors too."""


def get_status(
    view: View, moment: Moment, pool: NodePool, *, replaced_by: str = UNMOOR, image: str = ""
) -> PoolRollout:
    """Return the pool's rollout. With ``image``, its node class must select that one."""
    is_own = replaced_by == UNMOOR
    unread = [*unmarked_drift.find_unread_changes(view, pool)]
    if missing_image := image and unmarked_drift.check_image(view, pool, image):
        unread.append(missing_image)
    # A halt that precedes the expected image says nothing about it, and that image may be the fix.
    failure = find_failure(view, moment, pool) if is_own and not missing_image else None
    halt = failure.halt if failure else None
    ctx = _focus(view, moment, {pool.name})
    ctx.follows_karpenter = not is_own
    nodes = _list_nodes(ctx, pool, failure, is_own=is_own)
    counts = Counter(node.state for node in nodes)
    unproven = [*_find_unproven(view, moment, pool)] if is_own and not halt else []
    if halt:
        state = RolloutState.HALTED
    elif unproven or len(nodes) > counts[NodeProgress.DONE]:
        state = RolloutState.PROGRESSING
    else:
        state = RolloutState.PENDING if unread else RolloutState.COMPLETE
    is_open = is_own and state is not RolloutState.COMPLETE
    has_old_nodes = is_own and len(nodes) > counts[NodeProgress.DONE]
    blocked = {node.name for node in nodes if node.state is NodeProgress.BLOCKED}
    outlook = _look_ahead(ctx, pool, blocked) if is_open else _Outlook()
    if not is_own and len(nodes) > counts[NodeProgress.DONE]:
        outlook = _Outlook(blockers=_list_karpenters_blockers(ctx, pool))
    end, estimate, deadline, blockers, larger_budget = outlook
    if failure:
        end, estimate = None, f"unknown, because the rollout is {failure.state}"
    elif has_old_nodes and (launch := find_replacement_failure(view, moment, pool)):
        end, estimate = None, "unknown, because the pool gets no new nodes"
        failure = RolloutFailure(launch.cause, launch.remedy, {})
    if failure and deadline:
        deadline = correct_deadline(view, moment, pool, deadline)
    is_moving = unproven or counts[NodeProgress.RUNNING] or counts[NodeProgress.WAITING]
    now = moment.wall
    domain = domains.get_current_domain(view, pool, Method.DRIFT, now) if has_old_nodes else ""
    return PoolRollout(
        name=pool.name,
        object=pool.display_ref,
        state=state,
        replaced_by=replaced_by,
        revision=rollout.get_revision(view, pool),
        counts={progress: counts[progress] for progress in NodeProgress},
        nodes=nodes,
        waits_for=(*([halt.rejection.message] if halt else unproven), *unread),
        topology_key=domains.get_key(pool) if is_own else "",
        current_domain=domain,
        estimated_end=end,
        estimate=estimate,
        is_blocked=bool(blocked) and not is_moving,
        cause=failure.cause if failure else "",
        remedy=failure.remedy if failure else "",
        deadline=deadline,
        blockers=blockers,
        larger_budget=larger_budget if end else None,
    )


def _focus(view: View, moment: Moment, pools: Container[str]) -> FocusedContext:
    nodes = (node for node in view.present_nodes() if node.node_pool_name in pools)
    return FocusedContext(view, moment, nodes)


def _miss(
    deadline: DeadlineStatus, nodes: Iterable[RolloutNode], cause: str, remedy: str
) -> DeadlineStatus:
    """Correct a forecast for something that stops the rollout although no hold shows it."""
    late = tuple(node.name for node in nodes if node.state is not NodeProgress.DONE)
    obstacles = (DeadlineObstacle(Control.HALT, cause, remedy), *deadline.obstacles)
    return replace(deadline, is_met=False, late_nodes=late, obstacles=obstacles)


def mark_missing_controller(found: PoolRollout) -> PoolRollout:
    """The state stays as it is, since a controller may be restarting or run without a Lease."""
    message = (
        f"{NO_CONTROLLER}: unless one is restarting or runs with --no-leader-election, "
        f"{START_CONTROLLER}, or run `unmoor release {found.object}`"
    )
    return replace(_await_controller(found), waits_for=(message, *found.waits_for))


def mark_stopped_controller(view: View, found: PoolRollout, message: str) -> PoolRollout:
    """Describe the commands as ``unmoor status`` does. ``message`` is the controller's state."""
    if found.state is RolloutState.PROGRESSING:
        found = _await_controller(found)

    def describe(listed: RolloutNode) -> RolloutNode:
        node = view.node(listed.name)
        command = view.disruption(node.disruption) if node else None
        if command is None or not command.is_running:
            return listed
        state = f"disruption {command.name} {describe_without_controller(command)}"
        return replace(listed, holds=(RolloutHold(state, Reason.IN_DISRUPTION),))

    waits_for = (*found.waits_for, f"the controller is {message}")
    return replace(found, nodes=tuple(map(describe, found.nodes)), waits_for=waits_for)


def _await_controller(found: PoolRollout) -> PoolRollout:
    held = (RolloutHold("it is waiting for a controller"),)
    return replace(
        found,
        nodes=tuple(
            replace(n, holds=held) if n.holds == _AWAITING_TURN else n for n in found.nodes
        ),
        estimated_end=None,
        estimate="unknown, because no controller was found",
        lacks_controller=True,
        deadline=found.deadline
        and _miss(found.deadline, found.nodes, NO_CONTROLLER, START_CONTROLLER),
    )


class _Outlook(NamedTuple):
    """When the last command should have passed its bake time, and what decides that."""

    end: datetime | None = None
    estimate: str = ""
    deadline: DeadlineStatus | None = None
    blockers: tuple[BlockerWorkload, ...] = ()
    larger_budget: LargerBudget | None = None


def _look_ahead(own: DisruptionContext, pool: NodePool, blocked: set[str]) -> _Outlook:
    view, moment = own.view, own.moment
    linked = list_linked_pools(view, pool)
    ctx = _focus(view, moment, {pool.name, *linked}) if linked else own
    due = list_drifted_nodes(ctx, own.get_cached(drift.propose).verdicts)
    held = index_holds(due)
    if (found := estimate_drift(ctx, held=held).get(pool.name)) is None:
        judged = rollout.judge_open_commands(view, moment)
        ends = [r.until for _, name, r in judged if name == pool.name and isinstance(r, Undecided)]
        return _Outlook(max(filter(None, ends)) if ends and all(ends) else None)
    deadline = describe_deadline(ctx, pool, due, found)
    blockers = tuple(describe_blockers(ctx, pool, due, found))
    # The first estimate has more nodes, so that it can name a control that blocks them all.
    if found.ends_at and not blocked.issubset(found.blocked):
        found = estimate_drift(ctx, stuck=blocked, held=held)[pool.name]
    if found.ends_at is None:
        return _Outlook(None, f"unknown, because of {found.cause}", deadline, blockers)
    bake_s = view.settings.drift_bake_time_s if rollout.has_canary(view, pool) else 0.0
    without = f"; without {pluralize(len(blocked), 'blocked node')}" if blocked else ""
    # A deadline is for the old nodes, and an end after it would look like a miss.
    end = found.ends_at if deadline else add_seconds(found.ends_at, bake_s)
    larger = find_larger_budget(ctx, pool, found, held)
    return _Outlook(end, f"mostly because of {found.cause}{without}", deadline, blockers, larger)


def _list_karpenters_blockers(
    ctx: DisruptionContext, pool: NodePool
) -> tuple[BlockerWorkload, ...]:
    due = (
        node._replace(holds=[hold for hold in node.holds if hold.rule in _KARPENTERS_RULES])
        for node in list_due_nodes(ctx, Method.DRIFT, ())
    )
    return tuple(describe_blockers(ctx, pool, due, None))


def _find_unproven(view: View, moment: Moment, pool: NodePool) -> Iterator[str]:
    """Yield what the pool's commands still wait for, since any of them may yet halt the rollout.

    Only a recorded result counts. The view's pods may have been read before a command ended.
    """
    judged = set()
    for command, pool_name, result in rollout.judge_open_commands(view, moment):
        if pool_name == pool.name and pool_name not in command.status.health:
            judged.add(command.name)
            unrecorded = f"the controller has not recorded the result of disruption {command.name}"
            yield unrecorded if isinstance(result, Health) else result.message
    if not judged:
        yield from rollout.find_failing_workloads(view, pool, moment).values()
    for command in view.sorted(DISRUPTIONS):
        is_rollout = command.spec.method == Method.DRIFT and pool.name in command.spec.node_pools
        if is_rollout and command.is_running and command.name not in judged:
            yield f"disruption {command.name} is running"


def _list_nodes(
    ctx: DisruptionContext, pool: NodePool, failure: RolloutFailure | None, *, is_own: bool
) -> tuple[RolloutNode, ...]:
    view, moment = ctx.view, ctx.moment
    claims = sorted(view.present_node_claims(pool.name), key=lambda claim: claim.name)
    pairs = [(c, next(iter(view.nodes_by_provider_id(c.provider_id)), None)) for c in claims]
    due = [node for claim, node in pairs if node and _is_due(claim, node)]
    held: dict[str, list[Hold]] = {}
    if due:
        held = (_find_own_holds if is_own else _find_karpenters_holds)(ctx, pool)
    faults = workload_health.StuckNodes(view, moment).find_all()
    faults |= {node.name: "it is NotReady" for _, node in pairs if node and not node.is_ready}
    if failure:
        held = {name: failure.merge_symptoms(own) for name, own in held.items()}
        faults |= failure.nodes
    listed = []
    for claim, node in pairs:
        node_holds = held.get(node.name, []) if node else []
        if progress := _classify_node(view, pool, claim, node, node_holds):
            name = node.name if node else claim.name
            state, found = progress
            if state is NodeProgress.DONE and name in faults:
                message = f"it has the current template, but {faults[name]}"
                remedy = failure.remedy if failure else _describe_repair(node)
                hold = RolloutHold(message, remedy=remedy)
                state, found = NodeProgress.BLOCKED, (hold,)
            listed.append(
                RolloutNode(
                    name=name, node_claim=claim.name, zone=claim.zone, state=state, holds=found
                )
            )
    extra = set(_find_extra_replacements(view, listed))
    counted = (node for node in listed if node.node_claim not in extra)
    return tuple(sorted(counted, key=lambda node: (node.zone, node.name)))


def _describe_repair(node: Node | None) -> str:
    remedy = describe_lost_remedy(node) if node and needs_rescue(node) else _REPAIR_REMEDY
    return f"{REVERT}; otherwise {remedy}"


def _find_own_holds(ctx: DisruptionContext, pool: NodePool) -> dict[str, list[Hold]]:
    """Return what keeps unmoor from replacing each drifted node, by name, the widest first."""
    held = defaultdict[str, list[Hold]](list)
    for found in list_node_holds(ctx, Method.DRIFT):
        holds = offer_surges(ctx, found).holds
        by_scope = (hold for scope in Scope for hold in holds if hold.scope is scope)
        held[found.candidate.node.name] += by_scope
    # Only the search shows whether the pods fit elsewhere. Its command is not running, so the nodes
    # that it leaves out are only waiting for their turn.
    for verdict in ctx.get_cached(drift.propose).verdicts:
        own = held[verdict.subject.name]
        known = {Reason.AWAITING_NEXT_COMMAND, *(hold.reason for hold in own)}
        if verdict.is_blocking and verdict.subject.kind == "Node" and verdict.reason not in known:
            own.append(to_hold(ctx, verdict))
    if lasting := _find_blocked_earlier_pool(ctx, pool):
        return {n: [lasting if h.reason is lasting.reason else h for h in held[n]] for n in held}
    return held


def _find_blocked_earlier_pool(ctx: DisruptionContext, pool: NodePool) -> Hold | None:
    """Return the wait for an earlier pool as one that may last, if that pool is blocked."""
    hold = rollout_order.find_hold(ctx, pool)
    if hold is None or hold.reason is not Reason.ROLLOUT_ORDER or "until" in hold.evidence:
        return None
    earlier = ctx.view.node_pool(str(hold.evidence[rollout_order.POOL]))
    if earlier is None or not get_status(ctx.view, ctx.moment, earlier).is_blocked:
        return None
    remedy = f"unblock that pool; see unmoor rollout status {earlier.display_ref}"
    return replace(hold, remedy=remedy, ends=Ends.WITH_CAUSE)


def _find_karpenters_holds(ctx: DisruptionContext, pool: NodePool) -> dict[str, list[Hold]]:
    """Like ``_find_own_holds``, but for Karpenter, which ignores unmoor's controls."""
    context, plain = (
        HoldContext(ctx.view, ctx.moment, Method.DRIFT),
        with_meta(pool, annotations={}),
    )
    limits = find_holds(context, plain, table.BUDGETS)
    shared = [hold for hold in limits if hold.reason is Reason.BUDGET_EXHAUSTED]
    return {
        found.candidate.node.name: [h for h in found.holds if h.rule in _KARPENTERS_RULES] or shared
        for found in list_node_holds(ctx, Method.DRIFT)
    }


def _find_extra_replacements(view: View, listed: Sequence[RolloutNode]) -> Iterator[str]:
    """Yield the new NodeClaims whose old nodes are still listed, so that each pair counts once."""
    done = {node.node_claim for node in listed if node.state is NodeProgress.DONE}
    old = {node.node_claim for node in listed} - done
    for command in (command for command in view.sorted(DISRUPTIONS) if command.is_running):
        gone = sum(node.node_claim not in old for node in command.nodes)
        if gone < len(command.nodes):
            yield from sorted(done.intersection(command.status.launched))[gone:]


def _is_due(claim: NodeClaim, node: Node) -> bool:
    return claim.has(CLAIM_DRIFTED) and not _is_leaving(claim, node)


def _is_leaving(claim: NodeClaim, node: Node | None) -> bool:
    return claim.is_deleting or bool(node and (node.is_deleting or node.disruption))


def _classify_node(
    view: View, pool: NodePool, claim: NodeClaim, node: Node | None, held: list[Hold]
) -> tuple[NodeProgress, tuple[RolloutHold, ...]] | None:
    """Return None for a current node that is starting or leaving, which no rollout waits for."""
    is_marked = claim.has(CLAIM_DRIFTED)
    unmarked = "" if is_marked else unmarked_drift.describe_unmarked_drift(view, claim, pool)
    if not (is_marked or unmarked):
        is_serving = claim.is_initialized and not _is_leaving(claim, node)
        return (NodeProgress.DONE, ()) if is_serving else None
    if _is_leaving(claim, node):
        return _describe_removal(view.disruption(node.disruption) if node else None, claim)
    if unmarked:
        message = f"{unmarked}, but it is not marked as drifted yet"
        return NodeProgress.WAITING, (RolloutHold(message),)
    if node is None:
        hold = RolloutHold("it has no node yet", Reason.NOT_INITIALIZED)
        return NodeProgress.WAITING, (hold,)
    if lasting := tuple(_describe_hold(pool, hold) for hold in held if may_last(hold)):
        return NodeProgress.BLOCKED, lasting
    if not node.is_initialized and all(hold.reason is Reason.NOT_INITIALIZED for hold in held):
        message = (
            f"node {node.name} is not initialized: {gates.describe_initialization(view, node)}"
        )
        held = [Hold(Reason.NOT_INITIALIZED, message, "", Ends.SOON)]
    return NodeProgress.WAITING, tuple(_describe_hold(pool, h) for h in held) or _AWAITING_TURN


def _describe_hold(pool: NodePool, hold: Hold) -> RolloutHold:
    gate = gates.build_hold_gate("", hold)
    remedy = hold.remedy or gates.REMEDIES.get(hold.reason, "").format(terms=pool.terms)
    return RolloutHold(gate.message, gate.reason, remedy, hold.until)


def _describe_removal(
    command: Disruption | None, claim: NodeClaim
) -> tuple[NodeProgress, tuple[RolloutHold, ...]]:
    if command is None:
        message = "it is being deleted" if claim.is_deleting else "it is being disrupted"
        return NodeProgress.RUNNING, (RolloutHold(message, Reason.IN_DISRUPTION),)
    if command.stall:
        message = f"disruption {command.name} is stalled: {command.stall.message}"
        remedy = f"see unmoor explain disruption/{command.name}"
        return NodeProgress.BLOCKED, (RolloutHold(message, Reason.IN_DISRUPTION, remedy),)
    message = f"disruption {command.name} {describe_state(command)}"
    return NodeProgress.RUNNING, (RolloutHold(message, Reason.IN_DISRUPTION),)
