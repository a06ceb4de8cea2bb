"""Node and pod gauges are computed per scrape, and bounded (T378)."""

from datetime import timedelta

import msgspec
import pytest

from tests.support import builders
from tests.support.app.metrics import WALL, FakeClock, parse_metrics
from tests.support.pool_kinds import to_v1alpha5
from unmoor.app.observability.metrics import Metrics
from unmoor.app.observability.pod_startup import PodStartupObserver
from unmoor.app.observability.state_metrics import StateMetricsCollector
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod, PodStatus
from unmoor.model.core.pod_spec import Container, ResourceRequirements
from unmoor.model.state.snapshot import View
from unmoor.runtime.reconcile.loop import InlineExecutor

NODE = builders.node(
    "a",
    capacity={"cpu": "4", "memory": "8Gi", "odd": "lots"},
    allocatable={"cpu": "3900m", "memory": "7Gi"},
    labels={names.ZONE: "z1", names.INSTANCE_CPU: "4"},
)


def pod_requesting(name: str, cpu: str, limit: str = "", *, is_daemon: bool = False) -> Pod:
    """A running pod on node a."""
    limits: dict[str, str | int | float] = {"cpu": limit} if limit else {}
    container = Container(resources=ResourceRequirements(requests={"cpu": cpu}, limits=limits))
    pod = builders.pod(
        name, owners=(builders.DAEMON_SET,) if is_daemon else (builders.REPLICA_SET,)
    )
    return msgspec.structs.replace(
        pod, spec=msgspec.structs.replace(pod.spec, containers=(container,))
    )


async def scrape(*objects: Node | Pod) -> dict[str, float]:
    """Return the labeled node and pod samples for these objects."""
    metrics = Metrics(FakeClock())
    metrics.view = View.from_objects(*objects)
    samples = parse_metrics((await metrics.scrape(InlineExecutor())).decode())
    return {
        name.removeprefix("karpenter_"): value
        for name, value in samples.items()
        if name.startswith(("karpenter_nodes_", "karpenter_pods_state")) and "{" in name
    }


def value_for(samples: dict[str, float], metric: str, resource: str = "cpu") -> float | None:
    """Return a metric's single value for a resource."""
    values = [
        value
        for name, value in samples.items()
        if name.startswith(f"{metric}{{") and f'resource_type="{resource}"' in name
    ]
    assert len(values) <= 1, "several nodes"
    return values[0] if values else None


async def test_node_gauges_exist_while_node_exists() -> None:
    """Covers T378."""
    samples = await scrape(to_v1alpha5(NODE))

    labels = (
        'capacity_type="on-demand",instance_cpu="4",instance_type="m.large",node_name="a",'
        'provisioner="default",provisioner_name="default",resource_type="cpu",zone="z1"'
    )
    assert samples[f"nodes_allocatable{{{labels}}}"] == 3.9
    assert value_for(samples, "nodes_allocatable", "memory") == 7 * 2**30
    assert value_for(samples, "nodes_system_overhead") == pytest.approx(0.1)
    assert value_for(samples, "nodes_system_overhead", "memory") == 2**30
    assert value_for(samples, "nodes_allocatable", "odd") is None, (
        "an invalid value is not exported"
    )
    assert await scrape() == {}


async def test_daemonset_requests_are_reported_separately() -> None:
    samples = await scrape(
        NODE,
        pod_requesting("web-1", "500m", "1"),
        pod_requesting("web-2", "250m"),
        pod_requesting("log-1", "100m", "200m", is_daemon=True),
        pod_requesting("bad", "lots"),
    )

    assert value_for(samples, "nodes_total_pod_requests") == 0.75
    assert value_for(samples, "nodes_total_pod_requests", "pods") == 2
    assert value_for(samples, "nodes_total_pod_limits") == 1
    assert value_for(samples, "nodes_total_daemon_requests") == 0.1
    assert value_for(samples, "nodes_total_daemon_limits") == 0.2


async def test_terminal_pod_uses_no_resources() -> None:
    completed = pod_requesting("job-1", "500m")
    completed = msgspec.structs.replace(completed, status=PodStatus(phase="Succeeded"))

    samples = await scrape(NODE, completed)

    assert value_for(samples, "nodes_total_pod_requests") is None
    [series] = [name for name in samples if name.startswith("pods_state")]
    assert series == (
        'pods_state{capacity_type="on-demand",instance_type="m.large",name="job-1",'
        'namespace="shop",node="a",owner="ReplicaSet/web",phase="Succeeded",'
        'provisioner="default",zone="z1"}'
    )


async def test_pod_state_tracks_phase_and_is_removed_with_pod() -> None:
    """Covers T378."""
    pending = builders.pod("web-1", on="", is_ready=False)
    pending = msgspec.structs.replace(pending, status=PodStatus(phase="Pending"))

    for pod, phase in ((pending, "Pending"), (builders.pod("web-1"), "Running")):
        [name] = await scrape(pod)
        assert f'phase="{phase}"' in name
    assert await scrape() == {}


def test_series_beyond_limit_are_aggregated() -> None:
    nodes = [builders.node(name, allocatable={"cpu": "2"}) for name in ("a", "b", "c")]
    pods = [builders.pod(f"web-{number}") for number in range(5)]
    gauges = StateMetricsCollector("", max_nodes=1, max_pods=2)
    gauges.view = View.from_objects(*nodes, *pods)

    allocatable, *_, states = [family.samples for family in gauges.collect()]

    assert [sample.value for sample in allocatable] == [2, 4]
    assert allocatable[1].labels == {"resource_type": "cpu"}
    assert [sample.value for sample in states] == [1, 1, 3]
    assert states[2].labels == {"phase": "Running"}


class StartupHarness:
    """A startup observer and its metrics."""

    def __init__(self) -> None:
        self.metrics = Metrics(FakeClock())
        self.on_change = PodStartupObserver(self.metrics, FakeClock())

    def count_and_sum(self) -> tuple[float, float]:
        samples = parse_metrics(self.metrics.render().decode())
        name = "karpenter_pods_startup_time_seconds"
        return samples.get(f"{name}_count", 0), samples.get(f"{name}_sum", 0)


def starting_pod(phase: str = "Pending", *, is_ready: bool = False, uid: str = "1") -> Pod:
    created = WALL - timedelta(seconds=12)
    pod = builders.pod("web-1", created_at=created, is_ready=is_ready, uid=uid)
    return msgspec.structs.replace(pod, status=msgspec.structs.replace(pod.status, phase=phase))


def test_startup_time_is_recorded_on_first_readiness() -> None:
    harness = StartupHarness()
    harness.on_change("Pod", None, starting_pod())
    harness.on_change("Pod", starting_pod(), starting_pod("Running"))
    assert harness.count_and_sum() == (0, 0)
    harness.on_change("Pod", starting_pod("Running"), starting_pod("Running", is_ready=True))
    harness.on_change("Pod", starting_pod("Running", is_ready=True), starting_pod("Running"))
    harness.on_change("Pod", starting_pod("Running"), starting_pod("Running", is_ready=True))

    assert harness.count_and_sum() == (1, 12)


def test_already_running_or_terminated_pods_are_not_timed() -> None:
    harness = StartupHarness()
    harness.on_change("Pod", None, starting_pod("Running"))
    harness.on_change("Pod", starting_pod("Running"), starting_pod("Running", is_ready=True))
    harness.on_change("Pod", None, starting_pod(uid="2"))
    harness.on_change("Pod", starting_pod(uid="2"), None)
    harness.on_change("Pod", None, starting_pod(uid="3"))
    harness.on_change("Pod", starting_pod(uid="3"), starting_pod("Succeeded", uid="3"))
    harness.on_change(
        "Pod", starting_pod("Succeeded", uid="3"), starting_pod("Running", uid="3", is_ready=True)
    )
    harness.on_change("Node", None, builders.node())

    assert harness.count_and_sum() == (0, 0)
