"""Says what each drifted node waits for, by the rules of the controller that replaces it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from unmoor.analysis.explain import gates
from unmoor.analysis.explain.schema import GateCheck
from unmoor.analysis.rollout.schema import RolloutHold
from unmoor.model.core.meta import with_meta
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.holds import budget_accounting
from unmoor.policy.disruption.schedules import budgets, drain_timing, pace
from unmoor.policy.disruption.selection import eligibility
from unmoor.policy.methods import drift
from unmoor.policy.verdict import Method, Reason, Verdict

_TEMPORARY_REASONS = frozenset(
    {
        Reason.NOT_DRIFTED,
        Reason.NOT_INITIALIZED,
        Reason.NOMINATED,
        Reason.CONCURRENCY_LIMIT,
        Reason.COMMAND_RUNNING,
        Reason.ROLLOUT_WAITING,
        Reason.OTHER_DOMAIN,
        Reason.VALIDATION_BACKOFF,
    }
)
"""The reasons that end by themselves. For some others, that depends on the case."""
_KARPENTERS_REASONS = frozenset(
    {
        Reason.NOT_INITIALIZED,
        Reason.DO_NOT_DISRUPT,
        Reason.DO_NOT_EVICT,
        Reason.PDB_BLOCKED,
        Reason.MULTIPLE_PDBS,
    }
)
"""The protections that Karpenter honors too."""


class NodeHold(NamedTuple):
    """A hold, and whether it may last until a user acts."""

    hold: RolloutHold
    is_lasting: bool


def find_holds(
    ctx: DisruptionContext, pool: NodePool, nodes: Sequence[Node]
) -> dict[str, list[NodeHold]]:
    """Return what keeps unmoor from replacing each of these drifted nodes now, by name."""
    failures = gates.build_cluster_section(ctx, Method.DRIFT).failures
    shared = [NodeHold(_to_hold(gate), gate.reason not in _TEMPORARY_REASONS) for gate in failures]
    # The proposed command is not running, so the other nodes are only waiting for their turn.
    proposed = drift.propose(ctx).verdicts
    verdicts = _group_by_node([v for v in proposed if v.reason is not Reason.AWAITING_NEXT_COMMAND])
    return {
        node.name: [*(_classify_hold(ctx, pool, node, v) for v in verdicts[node.name]), *shared]
        for node in nodes
    }


def find_karpenters_holds(
    ctx: DisruptionContext, pool: NodePool, nodes: Sequence[Node]
) -> dict[str, list[NodeHold]]:
    """Like ``find_holds``, for a pool that Karpenter disrupts. It ignores unmoor's controls."""
    scan = eligibility.scan_pass(ctx, Method.DRIFT, drift.should_disrupt)
    found = (v for result in scan.results for v in result.verdicts)
    verdicts = _group_by_node([v for v in found if v.reason in _KARPENTERS_REASONS])
    shared = [*_check_karpenters_budget(ctx, with_meta(pool, annotations={}))]
    return {
        node.name: [_classify_hold(ctx, pool, node, v) for v in verdicts[node.name]] or shared
        for node in nodes
    }


def _check_karpenters_budget(ctx: DisruptionContext, pool: NodePool) -> Iterator[NodeHold]:
    gate = gates.build_budget_gate(ctx, pool, budgets.DRIFTED)
    if gate.reason:
        yield NodeHold(_to_hold(gate), _is_always_closed(ctx, pool))


def _group_by_node(verdicts: Sequence[Verdict]) -> defaultdict[str, list[Verdict]]:
    grouped = defaultdict[str, list[Verdict]](list)
    for verdict in verdicts:
        if verdict.is_blocking and verdict.subject.kind == "Node":
            grouped[verdict.subject.name].append(verdict)
    return grouped


def _classify_hold(
    ctx: DisruptionContext, pool: NodePool, node: Node, verdict: Verdict
) -> NodeHold:
    gate = gates.build_gate(ctx, node, "", verdict)
    match verdict.reason:
        case Reason.BUDGET_EXHAUSTED | Reason.OUTSIDE_WINDOW:
            is_lasting = gate.until is None and _is_always_closed(ctx, pool)
        case Reason.POD_WINDOW:
            is_lasting = not verdict.evidence.get(drain_timing.HAS_OPENING)
        case Reason.PACE:
            is_lasting = bool(pace.parse_paces(pool)[1])
        case Reason.PDB_BLOCKED:
            # While pods are moving, a PDB is expected to be used up.
            is_lasting = eligibility.is_lasting_pdb_block(ctx.view, verdict) or not _is_busy(ctx)
        case _:
            is_lasting = verdict.reason not in _TEMPORARY_REASONS
    return NodeHold(_to_hold(gate), is_lasting)


def _is_busy(ctx: DisruptionContext) -> bool:
    return bool(ctx.other_commands) or any(
        node.disruption or node.is_deleting for node in ctx.view.present_nodes()
    )


def _is_always_closed(ctx: DisruptionContext, pool: NodePool) -> bool:
    """Return whether the pool's budgets and windows never allow a node, even if none is in use."""
    nodes, _ = budget_accounting.get_budget_counts(ctx, pool.name, budgets.DRIFTED)
    now = ctx.moment.wall
    return budgets.get_next_allowed_time(pool, budgets.DRIFTED, nodes or 1, 0, now) is None


def _to_hold(gate: GateCheck) -> RolloutHold:
    return RolloutHold(gate.message, gate.reason, gate.remedy, gate.until)
