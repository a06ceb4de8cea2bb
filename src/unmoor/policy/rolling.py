"""Pod placement during a rolling replacement."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from unmoor.model.node import Node
from unmoor.policy import candidates, observing, spares
from unmoor.policy.look import DisruptionContext
from unmoor.policy.simulation import SchedulingOutcome
from unmoor.policy.verdict import Method, Reason

TRANSIENT_BLOCKERS = frozenset({Reason.PDB_BLOCKED, Reason.NOMINATED})
"""Reasons that block a node only briefly."""


def find_due_nodes(
    ctx: DisruptionContext, method: Method, should_disrupt: candidates.ShouldDisrupt
) -> list[Node]:
    """Return the nodes that a method should disrupt and that are at most briefly blocked."""
    view, nodes = ctx.view, []
    for result in candidates.scan_nodes(
        view, method, should_disrupt, ctx.moment, ctx.candidate_cache
    ).results:
        if result.candidate is None and any(
            verdict.reason not in TRANSIENT_BLOCKERS for verdict in result.verdicts
        ):
            continue
        node = view.node(result.verdict.subject.name)
        provisioner = None if node is None else view.provisioner(node.provisioner_name)
        if (
            node
            and provisioner
            and (ctx.is_observing or not observing.get_observe_reason(view, method, provisioner))
        ):
            nodes.append(node)
    return nodes


def rank_outcomes(
    ctx: DisruptionContext,
    method: Method,
    should_disrupt: candidates.ShouldDisrupt,
    nodes: Sequence[str],
    default: SchedulingOutcome,
) -> Iterator[SchedulingOutcome]:
    """Yield the feasible outcomes of removing ``nodes``, best first and ``default`` last.

    ``default`` is the outcome with all nodes schedulable. An outcome that moves no pod onto a due
    node is preferred, but limits or capacity errors may rule it out. Each outcome is preceded by
    its variant with surge machines, if it needs any.
    """
    is_enabled = ctx.view.settings.steering
    due_nodes = (
        {node.name for node in find_due_nodes(ctx, method, should_disrupt)} if is_enabled else set()
    )
    alternatives = [default]
    if ctx.simulation is not None and not due_nodes.isdisjoint(default.plan.placements.values()):
        alternatives.insert(0, ctx.simulation.with_cordoned(due_nodes).simulate_removal(nodes))
    for outcome in (outcome for outcome in alternatives if outcome.is_feasible):
        if (with_surge := spares.add_surge_machines(ctx, nodes, outcome, due_nodes)) is not outcome:
            yield with_surge
        yield outcome
