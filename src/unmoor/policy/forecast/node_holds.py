"""Lists what holds each node. It runs the table of holds, and no simulation.

The controller stops at the first section of the table that holds a node. A report needs every hold,
since the node goes only when the last one has ended.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.workloads.workload_health import (
    describe_failure,
    get_start_limit_s,
    has_new_error,
)
from unmoor.model.kinds import PODS
from unmoor.model.message import Message
from unmoor.policy import max_wait
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import deadline_ends, table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.methods.registry import select_methods
from unmoor.policy.selection import eligibility
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import NOT_APPLICABLE_REASONS, Ends, Hold, Method, Reason, Scope, Verdict

_ENDS_OUTSIDE_TABLE = {
    Reason.NOT_DRIFTED: Ends.SOON,
    Reason.NOT_INITIALIZED: Ends.SOON,
    Reason.OTHER_DOMAIN: Ends.SOON,
    Reason.ROLLOUT_WAITING: Ends.SOON,
    Reason.ROLLOUT_ORDER: Ends.SOON,
    Reason.COMMAND_RUNNING: Ends.SOON,
    Reason.TTL_NOT_EXPIRED: Ends.AT_TIME,
    Reason.FAULT_RECENT: Ends.AT_TIME,
    Reason.VALIDATION_BACKOFF: Ends.AT_TIME,
    Reason.NOT_MANAGED: Ends.BY_USER,
    Reason.NO_NODE_CLAIM: Ends.BY_USER,
    Reason.LABEL_MISSING: Ends.BY_USER,
    Reason.NODE_POOL_MISSING: Ends.BY_USER,
    Reason.NOT_CONFIGURED: Ends.BY_USER,
    Reason.DO_NOT_CONSOLIDATE: Ends.BY_USER,
    Reason.DO_NOT_REPAIR: Ends.BY_USER,
    Reason.REPAIR_INVALID: Ends.BY_USER,
}
"""For the verdicts that a method gives by itself. Any other ends with its cause."""
_SIMULATED_REASONS = frozenset({Reason.PODS_UNSCHEDULABLE, Reason.NODE_POOL_CONSTRAINT})


class NodeHolds(NamedTuple):
    """What keeps a node from one method. With ``is_triggered``, the method would remove it."""

    candidate: Candidate
    method: Method
    holds: Sequence[Hold]
    is_triggered: bool


def list_node_holds(
    ctx: DisruptionContext, method: Method, started_at: float = -inf, *, lists_all: bool = False
) -> Iterator[NodeHolds]:
    """Yield the nodes to which the method applies, except those that are starting or leaving."""
    [spec], context = select_methods({method}), HoldContext.for_pass(ctx, method)
    context.started_at, context.lists_all = started_at, lists_all
    for result in spec.screen(ctx, eligibility.scan_pass(ctx, method, spec.should_disrupt)).results:
        if (candidate := ctx.candidate_cache.candidates.get(result.verdict.subject.name)) is None:
            continue
        trigger = spec.should_disrupt(candidate, ctx.moment)
        if trigger.reason in NOT_APPLICABLE_REASONS:
            continue
        own = [to_hold(ctx, v) for v in result.verdicts if v.is_blocking and v.hold is None]
        if result.verdict.reason is Reason.NOT_INITIALIZED:  # A candidate has given up starting.
            own = [replace(hold, ends=Ends.WITH_CAUSE) for hold in own]
        holds = [_correct_end(ctx, hold) for hold in find_holds(context, candidate, table.RULES)]
        if any(hold.scope is not Scope.NODE for hold in holds):
            # The wording for the pool names no node, so that a report can group the nodes.
            shared = {_get_key(h): h for h in find_holds(context, candidate.node_pool, table.RULES)}
            holds = [shared.get(_get_key(hold), hold) for hold in holds]
        yield NodeHolds(candidate, method, (*holds, *own), not trigger.is_blocking)


def list_due_nodes(
    ctx: DisruptionContext, method: Method, verdicts: Iterable[Verdict]
) -> list[NodeHolds]:
    """Return the nodes that the method would remove, with the holds of all of their pods.

    ``verdicts`` come from a search, which alone shows whether those pods fit elsewhere.
    """
    rejected = {v.subject.name: v for v in verdicts if v.method is method and _is_simulated(v)}
    due = []
    for found in list_node_holds(ctx, method, lists_all=True):
        holds, verdict = found.holds, rejected.get(found.candidate.node.name)
        if verdict and all(hold.reason is not verdict.reason for hold in holds):
            holds = (*holds, to_hold(ctx, verdict))
        if found.is_triggered:
            due.append(found._replace(holds=holds))
    return due


def index_holds(found: Iterable[NodeHolds]) -> dict[str, Sequence[Hold]]:
    return {node.candidate.node.name: node.holds for node in found}


def _is_simulated(verdict: Verdict) -> bool:
    """Return whether the simulation of the node's drain has rejected it."""
    if verdict.hold:
        return not verdict.hold.rule
    return verdict.is_blocking and verdict.reason in _SIMULATED_REASONS


def _get_key(hold: Hold) -> tuple[object, ...]:
    return hold.rule, hold.reason, hold.scope, hold.ends, hold.until, *hold.evidence.items()


def may_last(hold: Hold) -> bool:
    """Return whether the hold may outlast any wait. Such a node counts as blocked."""
    return hold.ends in {Ends.WITH_CAUSE, Ends.BY_USER} and not gives_way(hold)


def gives_way(hold: Hold) -> bool:
    """Return whether the hold ends in time for the deadline of a rollout."""
    return deadline_ends.GIVES_WAY_AT in hold.evidence


def is_held(verdict: Verdict) -> bool:
    """Return whether the verdict keeps a node that its method would remove."""
    # Without a pool, it is not known which methods apply.
    is_reported = verdict.hold or (verdict.event and verdict.reason is not Reason.NODE_POOL_MISSING)
    return verdict.is_blocking and bool(is_reported)


def to_hold(ctx: DisruptionContext, verdict: Verdict) -> Hold:
    """Return a blocking verdict as a hold. It has no ``rule`` unless it comes from the table."""
    if verdict.hold is not None:
        return _correct_end(ctx, verdict.hold)
    evidence, until = verdict.evidence, None
    if "until" in evidence:
        until = datetime.fromisoformat(str(evidence["until"]))
    elif "left_s" in evidence:
        # The time left is rounded, and counts from a timestamp in whole seconds.
        until = ctx.moment.plus(float(evidence["left_s"]) + 0.5).replace(microsecond=0)
    elif max_wait.LIMITED_BY in evidence and (node := ctx.view.node(verdict.subject.name)):
        until = max_wait.get_deadline(
            ctx.view, node, ctx.moment.wall
        )  # The wait is about to start.
    ends = _ENDS_OUTSIDE_TABLE.get(verdict.reason, Ends.WITH_CAUSE)
    parts = verdict.parts or Message(verdict.message)
    return Hold(
        verdict.reason,
        parts.cause,
        parts.remedy,
        ends,
        until,
        evidence,
        detail=parts.detail,
        note=parts.note,
        scope=Scope.NODE,
    )


def _correct_end(ctx: DisruptionContext, hold: Hold) -> Hold:
    """A PDB is expected to recover soon only during a drain, and if none of its pods is failing."""
    if hold.reason is not Reason.PDB_BLOCKED or hold.ends is not Ends.SOON:
        return hold
    pdb = hold.evidence.get("budget")
    recovers = ctx.get_cached(_is_busy) and pdb not in ctx.get_cached(_find_failing_pdbs)
    return hold if recovers else replace(hold, ends=Ends.WITH_CAUSE)


def _find_failing_pdbs(ctx: DisruptionContext) -> set[str]:
    view = ctx.view
    return {
        "/".join(pdb.key)
        for pod in view.all(PODS).values()
        if not (pod.is_ready or pod.is_deleting or pod.is_terminal)
        for pdb in pdb_checks.get_pdbs(view, pod)
        if not has_new_error(pod, ctx.moment)
        if describe_failure(pod, get_start_limit_s(view, pod), ctx.moment)
    }


def _is_busy(ctx: DisruptionContext) -> bool:
    nodes = ctx.view.present_nodes()
    return bool(ctx.other_commands) or any(n.disruption or n.is_deleting for n in nodes)
