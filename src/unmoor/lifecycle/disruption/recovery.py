"""Reports the workloads that do not recover from a command, and the nodes that cannot start pods.

A finished command has the outcome ``NotRecovered`` for as long as one of its workloads is short of
ready pods. It then becomes ``RecoveredLate``, so that no later failure is blamed on the command.
"""

from collections.abc import Iterable, Iterator
from typing import Any

from unmoor.drain.recovery import failed_workloads, workload_recovery
from unmoor.drain.recovery.failed_workloads import FailedWorkload
from unmoor.drain.workloads import workload_health
from unmoor.model.disruption import NOT_RECOVERED, RECOVERED_LATE, Disruption
from unmoor.model.kinds import DISRUPTIONS, NODES, object_ref
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.methods.registry import get_method
from unmoor.steps.effects import MetricSample, Patch, patch_if_unchanged
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_EVENTS_PER_STEP = 20


def reconcile(view: View, moment: Moment) -> Step[Any]:
    failed = [found for found in failed_workloads.list_failed(view, moment) if not found.is_early]
    stuck = workload_health.StuckNodes(view, moment).find_all()
    gauges = (
        MetricSample("workloads_not_recovered", value=len(failed)),
        MetricSample("nodes_not_starting_pods", value=len(stuck)),
    )
    if view.identity.is_observing:
        return Step(metrics=gauges)
    verdicts = [_report_workload(view, found) for found in failed[:MAX_EVENTS_PER_STEP]]
    verdicts += (_report_node(view, *item) for item in [*stuck.items()][:MAX_EVENTS_PER_STEP])
    patches = tuple(_record_outcomes(view, failed))
    return join(Step(effects=patches, metrics=gauges), report_step(*verdicts))


def _record_outcomes(view: View, failed: Iterable[FailedWorkload]) -> Iterator[Patch]:
    for command in {found.command.name: found.command for found in failed}.values():
        if command.is_finished and not command.status.outcome:
            yield _patch_outcome(command, NOT_RECOVERED)
    for command in view.sorted(DISRUPTIONS):
        is_open = command.status.outcome == NOT_RECOVERED and command.is_finished
        if (
            is_open
            and not command.is_deleting
            and not workload_recovery.find_short_of_pods(view, command)
        ):
            yield _patch_outcome(command, RECOVERED_LATE)


def _patch_outcome(command: Disruption, outcome: str) -> Patch:
    body = {"status": {"outcome": outcome}}
    return patch_if_unchanged(command, body, subresource="status", cause=f"outcome {outcome}")


def _report_workload(view: View, found: FailedWorkload) -> Verdict:
    command, owner = found.command, found.workload.owner
    action, state = "evicted pods whose replacements are not ready", str(found)
    released = workload_recovery.count_released(view, owner)
    if found.workload.ready + released >= found.workload.desired:
        action = "started a surge whose new pods are not ready"
        serving = f"the old pods of {owner.kind} {owner.namespace}/{owner.name} keep serving"
        state = "; ".join(filter(None, (serving, found.cause)))
    cause = f"{state}; see kubectl describe -n {owner.namespace} {owner.kind}/{owner.name}"
    return Verdict(
        subject=object_ref(command),
        method=get_method(command),
        reason=Reason.REPLICAS_LOST,
        message=f"{command.name} {action}: {cause}",
        parts=Message(cause),
        evidence={"disruption": command.name},
        event="WorkloadNotRecovered",
        is_warning=True,
    )


def _report_node(view: View, name: str, cause: str) -> Verdict:
    return Verdict(
        subject=object_ref(view.all(NODES)["", name]),
        method=Method.LIFECYCLE,
        reason=Reason.PODS_CANNOT_START,
        message=f"no pod is moved to node {name}: {cause}; {workload_health.STUCK_NODE_REMEDY}",
        event="PodsCannotStart",
        is_warning=True,
    )
