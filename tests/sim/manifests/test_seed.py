"""A loaded dump looks in kubectl as its cluster did."""

import pytest

from tests.support.builders import NOW
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model.kinds import PODS, PROVISIONERS
from unmoor.runtime.ports import ApiError
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import CONFORMANT, ApiServer
from unmoor.sim.environment import Environment
from unmoor.sim.http.printers.pods import PRINTER
from unmoor.sim.manifests.seed import make_provider_ref_optional, seed_cluster


@pytest.mark.parametrize(
    ("ready", "container", "shown"),
    [
        ("True", {"state": {}}, "2/2"),
        ("True", {}, "2/2"),
        ("True", {"state": {"running": {}}, "ready": False}, "1/2"),
        ("True", {"state": {"waiting": {"reason": "CrashLoopBackOff"}}}, "1/2"),
        ("False", {"state": {}}, "0/2"),
    ],
)
def test_the_containers_of_a_ready_pod_count_as_ready(ready, container, shown):
    ref = PODS.ref("web", "default")
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": ref.name, "namespace": ref.namespace, "uid": "1"},
        "spec": {
            "containers": [{"name": "main", "image": "web"}],
            "initContainers": [{"name": "proxy", "image": "proxy", "restartPolicy": "Always"}],
        },
        "status": {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": ready}],
            "containerStatuses": [{"name": "main", **container}],
            "initContainerStatuses": [{"name": "proxy", "state": {}}],
        },
    }

    async def load():
        server = Environment(0, cloud=SimulatedCloud, types={}).server
        await seed_cluster(server, [(ref, pod)], cluster="test")
        return server.get(ref)

    assert PRINTER.cells(virtual_time.run(load()), NOW)[1] == shown


def test_only_the_simulator_accepts_a_provisioner_without_a_template():
    server = ApiServer(clock=lambda: NOW, features=CONFORMANT)

    def create(name, spec):
        return server.create(PROVISIONERS.ref(name), {"metadata": {"name": name}, "spec": spec})

    with pytest.raises(ApiError, match="missing one of provider and providerRef"):
        create("bare", {})
    make_provider_ref_optional(server)

    assert create("bare", {})["spec"] == {"providerRef": {"name": "default"}}
    assert create("inline", {"provider": {}})["spec"] == {"provider": {}}
    assert create("named", {"providerRef": {"name": "a"}})["spec"]["providerRef"] == {"name": "a"}
    with pytest.raises(ApiError, match="spec"):
        create("wrong", 3)
