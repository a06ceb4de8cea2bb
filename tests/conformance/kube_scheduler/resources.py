"""Conformance cases for resource requests. Every public function is a case."""

from tests.conformance.kube_scheduler.case import ConformanceCase
from tests.support.conformance.objects import as_terminal, as_terminating, container, node, pod
from unmoor.model.core.meta import JSON

CPU = "Insufficient cpu"
GPU = "example.com/gpu"


def _sized(name: str, cpu: str, **extra: str) -> JSON:
    return node(name, allocatable={"cpu": cpu, **extra})


def requests_of_containers_add_up() -> ConformanceCase:
    both = [container(cpu="600m"), container(cpu="600m")]
    return ConformanceCase([_sized("a", "1"), _sized("b", "1200m")], pod(containers=both), "b", CPU)


def bound_pod_requests_count() -> ConformanceCase:
    cluster = [_sized("a", "2"), _sized("b", "2"), pod("old", on="a", cpu="1500m")]
    return ConformanceCase(cluster, pod(cpu="1"), "b", CPU)


def limit_defaults_request() -> ConformanceCase:
    """The API server fills it in before kube-scheduler sees the pod."""
    pod_spec = [container(limits={"cpu": "2"})]
    return ConformanceCase([_sized("a", "1"), _sized("b", "2")], pod(containers=pod_spec), "b", CPU)


def request_wins_over_limit() -> ConformanceCase:
    pod_spec = [container(cpu="1", limits={"cpu": "64"})]
    return ConformanceCase(
        [_sized("a", "900m"), _sized("b", "1")], pod(containers=pod_spec), "b", CPU
    )


def largest_init_container_counts() -> ConformanceCase:
    pod_spec = pod(cpu="1", initContainers=[container(cpu="3"), container(cpu="2")])
    return ConformanceCase([_sized("a", "2900m"), _sized("b", "3")], pod_spec, "b", CPU)


def sidecar_adds_to_containers() -> ConformanceCase:
    pod_spec = pod(cpu="1", initContainers=[container(cpu="1", always=True)])
    return ConformanceCase([_sized("a", "1900m"), _sized("b", "2")], pod_spec, "b", CPU)


def sidecar_adds_to_later_init_containers() -> ConformanceCase:
    before = [container(cpu="1", always=True), container(cpu="2")]
    return ConformanceCase(
        [_sized("a", "2900m"), _sized("b", "3")], pod(cpu="1", initContainers=before), "b", CPU
    )


def sidecar_does_not_add_to_earlier_init_containers() -> ConformanceCase:
    before = [container(cpu="2"), container(cpu="1", always=True)]
    return ConformanceCase(
        [_sized("a", "1900m"), _sized("b", "2")], pod(cpu="500m", initContainers=before), "b", CPU
    )


def overhead_adds_to_effective_request() -> ConformanceCase:
    pod_spec = pod(cpu="1", initContainers=[container(cpu="2")], overhead={"cpu": "500m"})
    return ConformanceCase([_sized("a", "2400m"), _sized("b", "2500m")], pod_spec, "b", CPU)


def pod_level_request_replaces_containers() -> ConformanceCase:
    pod_spec = pod(cpu="500m", resources={"requests": {"cpu": "2"}})
    return ConformanceCase([_sized("a", "1900m"), _sized("b", "2")], pod_spec, "b", CPU)


def pod_level_request_replaces_init_containers() -> ConformanceCase:
    pod_spec = pod(cpu="500m", resources={"requests": {"cpu": "2"}})
    pod_spec["spec"]["initContainers"] = [container(cpu="2")]
    return ConformanceCase([_sized("a", "1900m"), _sized("b", "2")], pod_spec, "b", CPU)


def pod_level_request_leaves_other_resources() -> ConformanceCase:
    pod_spec = pod(resources={"requests": {"cpu": "1"}})
    pod_spec["spec"]["containers"] = [container(memory="2Gi"), container(memory="2Gi")]
    small, large = (
        node(name, allocatable={"memory": size}) for name, size in (("a", "3Gi"), ("b", "4Gi"))
    )
    return ConformanceCase([small, large], pod_spec, "b", "Insufficient memory")


def overhead_adds_to_pod_level_request() -> ConformanceCase:
    pod_spec = pod(resources={"requests": {"cpu": "2"}}, overhead={"cpu": "1"})
    return ConformanceCase([_sized("a", "2900m"), _sized("b", "3")], pod_spec, "b", CPU)


def pod_level_limit_defaults_request() -> ConformanceCase:
    pod_spec = pod(resources={"limits": {"cpu": "2"}})
    return ConformanceCase([_sized("a", "1900m"), _sized("b", "2")], pod_spec, "b", CPU)


def container_requests_win_over_pod_level_limit() -> ConformanceCase:
    """The API server takes their sum for the request of the pod."""
    pod_spec = pod(resources={"limits": {"cpu": "3"}})
    pod_spec["spec"]["containers"] = [container(cpu="1"), container(cpu="500m")]
    return ConformanceCase([_sized("a", "1400m"), _sized("b", "1500m")], pod_spec, "b", CPU)


def one_container_request_wins_over_pod_level_limit() -> ConformanceCase:
    pod_spec = pod(resources={"limits": {"cpu": "3"}})
    pod_spec["spec"]["containers"] = [container(cpu="1"), container()]
    return ConformanceCase([_sized("a", "900m"), _sized("b", "1")], pod_spec, "b", CPU)


def shrinking_pod_keeps_actual_requests() -> ConformanceCase:
    """An in-place resize is pending, and the container status has the old requests."""
    old = pod("old", on="a", cpu="500m")
    old["spec"]["containers"][0]["name"] = "main"
    actual = {"requests": {"cpu": "3"}}
    state = {"name": "main", "ready": True, "restartCount": 0, "image": "none", "imageID": ""}
    old["status"] = {"phase": "Running", "containerStatuses": [{**state, "resources": actual}]}
    return ConformanceCase([node("a"), node("b"), old], pod(cpu="2"), "b", CPU)


def every_pod_uses_one_pod_slot() -> ConformanceCase:
    cluster = [_sized("a", "4", pods="1"), _sized("b", "4", pods="2"), pod("x", on="a")]
    return ConformanceCase([*cluster, pod("y", on="b")], pod(), "b", "Too many pods")


def node_without_pod_capacity_fits_no_pod() -> ConformanceCase:
    unreported = node("a")
    del unreported["status"]["allocatable"]["pods"]
    return ConformanceCase([unreported, node("b")], pod(), "b", "Too many pods")


def missing_resource_counts_as_zero() -> ConformanceCase:
    without, plenty = node("a"), node("b", allocatable={GPU: "2"})
    pod_spec = pod(containers=[container(limits={GPU: "1"})])
    return ConformanceCase([without, plenty], pod_spec, "b", f"Insufficient {GPU}")


def zero_request_fits_missing_resource() -> ConformanceCase:
    pod_spec = pod(containers=[container(limits={GPU: "0"}, cpu="1")])
    return ConformanceCase([node("a")], pod_spec, "a")


def ephemeral_storage_is_a_resource() -> ConformanceCase:
    cluster = [node("a"), node("b", allocatable={"ephemeral-storage": "20Gi"})]
    pod_spec = pod(containers=[container(limits={"ephemeral-storage": "10Gi"})])
    return ConformanceCase(cluster, pod_spec, "b", "Insufficient ephemeral-storage")


def pod_without_requests_fits_full_node() -> ConformanceCase:
    return ConformanceCase([_sized("a", "1"), pod("old", on="a", cpu="1")], pod(), "a")


def overcommitted_node_fits_other_resources() -> ConformanceCase:
    """Memory is overcommitted twice over, but the pod requests none."""
    oversized = pod("old", on="a", containers=[container(memory="16Gi")])
    return ConformanceCase([node("a"), oversized], pod(cpu="1"), "a")


def overcommitted_resource_fits_no_request() -> ConformanceCase:
    oversized = pod("old", on="a", containers=[container(memory="16Gi")])
    pod_spec = pod(containers=[container(memory="1")])
    return ConformanceCase([node("a"), oversized, node("b")], pod_spec, "b", "Insufficient memory")


def terminal_pod_frees_resources() -> ConformanceCase:
    old = as_terminal(pod("old", on="a", cpu="1"))
    return ConformanceCase([_sized("a", "1"), old], pod(cpu="1"), "a")


def terminating_pod_keeps_resources() -> ConformanceCase:
    old = as_terminating(pod("old", on="a", cpu="1"))
    return ConformanceCase([_sized("a", "1"), old, _sized("b", "1")], pod(cpu="1"), "b", CPU)


def cpu_is_rounded_up_to_millicores() -> ConformanceCase:
    """Each container is rounded separately."""
    pod_spec = pod(containers=[container(cpu="500100u"), container(cpu="500100u")])
    return ConformanceCase([_sized("a", "1001m"), _sized("b", "1002m")], pod_spec, "b", CPU)
