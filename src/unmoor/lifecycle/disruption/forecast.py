"""Reports what keeps the nodes that are due, also while a running command delays the search."""

from __future__ import annotations

from collections.abc import Sequence

from unmoor.lifecycle.disruption import blockers
from unmoor.lifecycle.step import Step
from unmoor.model.moment import MINUTE
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.node_holds import list_due_nodes
from unmoor.policy.methods.registry import select_methods
from unmoor.policy.verdict import EVENTUAL_METHODS, Verdict

INTERVAL_S = 1 * MINUTE


def report(
    ctx: DisruptionContext, verdicts: Sequence[Verdict], sent: blockers.SentWarnings
) -> Step[blockers.SentWarnings]:
    """``verdicts`` are those of the last search, which alone shows the pods that fit nowhere."""
    methods = (spec.method for spec in select_methods(EVENTUAL_METHODS))
    held = [node for method in methods for node in list_due_nodes(ctx, method, verdicts)]
    return blockers.report(ctx, held, sent)
