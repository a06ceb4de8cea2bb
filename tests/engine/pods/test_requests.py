"""A pod's usage during an in-place resize (KEP 1287)."""

from typing import Any

import msgspec
import pytest

from tests.support import builders
from tests.support.engine.objects import make_view
from unmoor.engine.pods import requests
from unmoor.engine.scheduling.nodes import ExistingNode
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model.core.pod import Pod, PodSpec
from unmoor.model.core.pod_spec import Container, ResourceRequirements


def cpu_request(cpu: str) -> ResourceRequirements:
    return ResourceRequirements(requests={"cpu": cpu})


def container_status(cpu: str, allocated: str = "", name: str = "main") -> dict[str, Any]:
    granted = {"allocatedResources": {"cpu": allocated}} if allocated else {}
    return {"name": name, "resources": {"requests": {"cpu": cpu}}, **granted}


MAIN = PodSpec(containers=(Container(name="main", resources=cpu_request("1")),))
SIDECAR = PodSpec(
    containers=MAIN.containers,
    init_containers=(Container(name="side", restart_policy="Always", resources=cpu_request("1")),),
)
INIT = PodSpec(
    containers=MAIN.containers,
    init_containers=(Container(name="first", resources=cpu_request("2")),),
)
POD_LEVEL = PodSpec(containers=MAIN.containers, resources=cpu_request("2"))
INFEASIBLE = {"type": "PodResizePending", "status": "True", "reason": "Infeasible"}
DEFERRED = {"type": "PodResizePending", "status": "True", "reason": "Deferred"}
IN_PROGRESS = {"type": "PodResizeInProgress", "status": "True"}


@pytest.mark.parametrize(
    ("spec", "status", "cpu_milli"),
    [
        pytest.param(MAIN, {}, 1000, id="no status"),
        pytest.param(
            MAIN, {"containerStatuses": [container_status("1", "1")]}, 1000, id="status equals spec"
        ),
        pytest.param(MAIN, {"containerStatuses": [{"name": "main"}]}, 1000, id="without amounts"),
        pytest.param(
            MAIN,
            {"containerStatuses": [container_status("9", name="other")]},
            1000,
            id="status of another container",
        ),
        pytest.param(
            MAIN,
            {"containerStatuses": [container_status("3", "1")], "conditions": [IN_PROGRESS]},
            3000,
            id="downsize in progress",
        ),
        pytest.param(
            MAIN,
            {"containerStatuses": [container_status("500m", "4")], "conditions": [IN_PROGRESS]},
            4000,
            id="upsize allocated, then reverted",
        ),
        pytest.param(
            MAIN,
            {"containerStatuses": [container_status("500m", "500m")]},
            1000,
            id="upsize requested",
        ),
        pytest.param(
            MAIN,
            {"containerStatuses": [container_status("500m", "500m")], "conditions": [DEFERRED]},
            1000,
            id="upsize deferred",
        ),
        pytest.param(
            MAIN,
            {"containerStatuses": [container_status("250m", "500m")], "conditions": [INFEASIBLE]},
            500,
            id="upsize infeasible",
        ),
        pytest.param(
            SIDECAR,
            {"initContainerStatuses": [container_status("3", name="side")]},
            4000,
            id="a sidecar",
        ),
        pytest.param(
            INIT,
            {"initContainerStatuses": [container_status("9", name="first")]},
            2000,
            id="finished init container",
        ),
        pytest.param(
            POD_LEVEL,
            {"resources": {"requests": {"cpu": "3"}}, "allocatedResources": {"cpu": "2500m"}},
            3000,
            id="pod-level downsize",
        ),
        pytest.param(
            POD_LEVEL,
            {"resources": {"requests": {"cpu": "1500m"}}, "conditions": [INFEASIBLE]},
            1500,
            id="pod-level upsize infeasible",
        ),
        pytest.param(
            POD_LEVEL,
            {"containerStatuses": [container_status("8")]},
            2000,
            id="pod-level status overrides containers",
        ),
    ],
)
def test_resizing_pod_uses_effective_requests(
    spec: PodSpec, status: dict[str, Any], cpu_milli: int
) -> None:
    """KEP 1287. A replacement pod requests what the spec has."""
    body = {"metadata": {"name": "p", "uid": "u"}, "status": {"phase": "Running", **status}}
    spec = msgspec.structs.replace(spec, node_name="a")
    resized = msgspec.structs.replace(msgspec.convert(body, Pod, strict=False), spec=spec)
    [state_node] = build_cluster_state(make_view(builders.node("a"), resized), ()).nodes

    assert requests.pod_usage(resized) == {"cpu": cpu_milli, "pods": 1}
    assert requests.pod_requests(resized) == requests.pod_requests(Pod(spec=spec))
    assert (
        state_node.allocatable["cpu"] - ExistingNode(state_node, make_view()).free["cpu"]
        == cpu_milli
    )
