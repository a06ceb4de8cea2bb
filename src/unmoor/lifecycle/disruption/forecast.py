"""Reports what keeps the nodes that are due, and whether rollouts will meet their deadlines.

It runs on a timer of its own, since running commands can delay the search for a long time.
"""

from collections.abc import Iterable, Iterator, Sequence

from unmoor.drain.deadlines import rollout_deadline
from unmoor.lifecycle.disruption import blockers
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.moment import MINUTE
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast import deadlines
from unmoor.policy.forecast.estimate import estimate_drift
from unmoor.policy.forecast.node_holds import NodeHolds, index_holds, list_due_nodes
from unmoor.policy.methods.registry import select_methods
from unmoor.policy.modes import preconditions
from unmoor.steps.effects import MetricSample
from unmoor.steps.step import Step, join
from unmoor.steps.verdict import EVENTUAL_METHODS, Method, Verdict

INTERVAL_S = 1 * MINUTE
DEADLINE_METRIC = "deprovisioning_rollout_deadline_timestamp_seconds"
LATE_METRIC = "deprovisioning_rollout_late_nodes"


def report(
    ctx: DisruptionContext, verdicts: Sequence[Verdict], sent: blockers.SentWarnings
) -> Step[blockers.SentWarnings]:
    """``verdicts`` are those of the last search, which alone shows the pods that fit nowhere."""
    methods = (spec.method for spec in select_methods(EVENTUAL_METHODS))
    held = [node for method in methods for node in list_due_nodes(ctx, method, verdicts)]
    gauges = _list_deadline_gauges(ctx, (node for node in held if node.method is Method.DRIFT))
    return join(blockers.report(ctx, held, sent), Step(metrics=tuple(gauges)))


def _list_deadline_gauges(
    ctx: DisruptionContext, drifted: Iterable[NodeHolds]
) -> Iterator[MetricSample]:
    # A sample without a value drops the series of rollouts that have ended.
    yield from (MetricSample(name, value=None) for name in (DEADLINE_METRIC, LATE_METRIC))
    view = ctx.view
    pools = (pool for pool in view.sorted(NODE_POOLS) if rollout_deadline.read(pool))
    own = {p.name for p in pools if not preconditions.check_disruption(view, p)}
    if not own:
        return
    for name, estimate in estimate_drift(ctx, held=index_holds(drifted)).items():
        if name in own and (found := deadlines.forecast(ctx, estimate)):
            yield MetricSample(DEADLINE_METRIC, {"provisioner": name}, found.at.timestamp())
            yield MetricSample(LATE_METRIC, {"provisioner": name}, len(found.late))
