"""Counts the evictions that take a workload below its floor, by unmoor or any other client."""

from unmoor.drain.facts.floor import get_workload_floor
from unmoor.drain.workloads.deployments import get_deployment
from unmoor.drain.workloads.workload_health import Workload
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import MetricSample

EVENT = "EvictionNotHeld"


def count(view: View, pod: Pod) -> tuple[MetricSample, ...]:
    """The label has the form that ``unmoor explain`` takes, so that the alert can show it."""
    total = MetricSample("evictions_below_floor_total")
    if (floor := get_workload_floor(view, pod)) is None:
        return (total,)
    workload = floor.workload
    label = f"{workload.kind.partition('.')[0].lower()}/{workload.namespace}/{workload.name}"
    return total, MetricSample("workload_evictions_below_floor_total", {"workload": label})


def goes_down_in_update(view: View, pod: Pod, workload: Workload) -> bool:
    """Return whether it is a single replica that its own update always takes down.

    Such an outage gets an event, but no alert, since every drain of its node would raise one.
    """
    deployment = get_deployment(view, pod)
    return workload.desired <= 1 and not (deployment and deployment.spec.max_surge)
