"""Records the result of each command of a rollout, and reports halts and drifted nodes.

A result is recorded once. A halt therefore lasts for its delay even if the pods that caused it are
gone, and a later outage of a workload does not count against a template that has passed. Only a pod
that becomes ready after all changes the result.
"""

from collections.abc import Iterator
from typing import Any

import msgspec

from unmoor.model.disruption import HEALTH_FAILURES, Health
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import NODE_POOLS, object_ref
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.drift import rollout
from unmoor.policy.modes import preconditions
from unmoor.steps.effects import MetricSample, Patch, patch_if_unchanged
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

METRIC = "deprovisioning_rollout_halted"
STALE_CLASS_METRIC = "deprovisioning_node_class_stale"
DRIFTED_METRIC = "nodes_drifted"
MAX_RESULTS_PER_STEP = 100
UNREADY_RECORD_INTERVAL_S = 10.0


def _record_results(view: View, moment: Moment) -> Iterator[Patch]:
    for command, pool, result in rollout.judge_open_commands(view, moment):
        if isinstance(result, Health):
            status: dict[str, Any] = {"health": {pool: msgspec.to_builtins(result)}}
        elif result.restarts_bake and not moment.is_recent(
            command.status.last_unready_at, UNREADY_RECORD_INTERVAL_S
        ):
            status = {"lastUnreadyAt": rfc3339(moment.wall)}
        else:
            continue
        body = {"status": status}
        yield patch_if_unchanged(command, body, subresource="status", cause=result.message)


def reconcile(view: View, moment: Moment) -> Step[Any]:
    patches = [] if view.identity.is_observing else [*_record_results(view, moment)]
    # A sample without a value drops the series of deleted pools.
    metrics = [
        MetricSample(name, value=None) for name in (METRIC, STALE_CLASS_METRIC, DRIFTED_METRIC)
    ]
    verdicts = []
    for pool in view.sorted(NODE_POOLS):
        is_own = not preconditions.check_disruption(view, pool)
        is_stale = is_own and bool(rollout.explain_stale_node_class(view, pool))
        metrics.append(
            MetricSample(STALE_CLASS_METRIC, {"provisioner": pool.name}, float(is_stale))
        )
        drifted = sum(claim.has(CLAIM_DRIFTED) for claim in view.present_node_claims(pool.name))
        metrics.append(MetricSample(DRIFTED_METRIC, {"provisioner": pool.name}, drifted))
        halt = rollout.find_halt(view, pool, moment)
        for cause in HEALTH_FAILURES:
            is_cause = halt is not None and halt.health.result is cause
            labels = {"provisioner": pool.name, "reason": str(cause)}
            metrics.append(MetricSample(METRIC, labels, float(is_cause)))
        if halt is not None:
            verdicts.append(
                Verdict(
                    subject=object_ref(pool),
                    method=Method.LIFECYCLE,
                    reason=Reason.ROLLOUT_HALTED,
                    message=halt.rejection.message,
                    evidence={"disruption": halt.command},
                    event="RolloutHalted",
                    is_warning=True,
                )
            )
    step = Step[Any](effects=tuple(patches[:MAX_RESULTS_PER_STEP]), metrics=tuple(metrics))
    return join(step, report_step(*verdicts))
