from datetime import datetime
from random import Random

import pytest

from tests.support.sim.cluster import Cluster
from tests.support.sim.kubelet import kubelets
from tests.support.virtual_time import in_virtual_time
from unmoor.model import names
from unmoor.model.cloudprovider.types import LaunchRequest
from unmoor.model.kinds import INSTANCES, LEASES, NODES, PODS
from unmoor.sim.controllers.node_lifecycle import NodeLifecycleController
from unmoor.sim.faults.injectors import ApiFaults, FaultyApi
from unmoor.sim.node.instances import InstanceController, InstanceDelays
from unmoor.sim.node.kubelet import (
    EXIT_CODE,
    READY,
    RUN_SECONDS,
    STOP_SECONDS,
    KubeletDelays,
)

INSTANT_LAUNCH = InstanceDelays(launch_s=(0, 0), shut_down_s=(5, 5))


async def boot(cluster: Cluster) -> str:
    instance = await cluster.cloud.create(
        LaunchRequest(token="t", cluster="c", node_claim="m", labels={"team": "shop"})
    )
    return instance.provider_id.rpartition("/")[2]


def renewed_at(cluster: Cluster, name: str) -> datetime:
    lease = cluster.find(LEASES.ref(name, names.NODE_LEASES))
    assert lease is not None
    return datetime.fromisoformat(lease["spec"]["renewTime"])


def age_s(cluster: Cluster, name: str) -> float:
    return (cluster.clock.wall() - renewed_at(cluster, name)).total_seconds()


@in_virtual_time
async def test_a_booted_machine_becomes_a_ready_node() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(
        InstanceController(cluster.ctx, INSTANT_LAUNCH), kubelets(cluster)
    ):
        name = await boot(cluster)
        await cluster.wait(29)
        assert cluster.node(name) is None

        await cluster.wait(2)
        node = cluster.node(name)
        assert node is not None
        assert not node.is_ready
        assert [taint.identity_text for taint in node.spec.taints] == [
            f"{names.NOT_READY}:NoSchedule"
        ]

        await cluster.wait(10)
        node = cluster.node(name)
        assert node is not None
        assert node.is_ready
        (instance,) = await cluster.cloud.list("c")
        assert node.provider_id == instance.provider_id
        assert instance.labels.items() <= node.metadata.labels.items()
        assert node.metadata.labels[names.HOSTNAME] == name
        assert node.status.allocatable["pods"] == str(instance.allocatable["pods"])


@in_virtual_time
async def test_kubelet_stops_without_power_and_returns_with_a_new_boot_id() -> None:
    cluster = Cluster()
    machines = InstanceController(cluster.ctx, INSTANT_LAUNCH)
    async with cluster.run_controllers(machines, kubelets(cluster)):
        name = await boot(cluster)
        await cluster.wait(60)
        boot_ids = set()
        for _ in range(3):
            boot_ids.add(cluster.server.get(NODES.ref(name))["status"]["nodeInfo"]["bootID"])
            await machines.power_off(name)
            await cluster.wait(1000)
            assert age_s(cluster, name) >= 1000

            await machines.power_on(name)
            await cluster.wait(11)
            assert age_s(cluster, name) <= 10
        assert len(boot_ids) == 3


@in_virtual_time
async def test_lease_is_renewed_every_ten_seconds_and_owned_by_its_node() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(kubelets(cluster)):
        await cluster.add_node("a")
        await cluster.wait(600)

        assert age_s(cluster, "a") <= 10
        lease = cluster.find(LEASES.ref("a", names.NODE_LEASES))
        assert lease is not None
        (owner,) = lease["metadata"]["ownerReferences"]
        assert owner["uid"] == cluster.server.get(NODES.ref("a"))["metadata"]["uid"]


@in_virtual_time
async def test_idle_node_writes_only_lease_renewals_and_periodic_status() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(kubelets(cluster)):
        await cluster.add_node("a")
        await cluster.wait(65)  # Between two renewals.
        before = int(cluster.server.version)
        await cluster.wait(3600)

        assert int(cluster.server.version) - before == 360 + 12


@in_virtual_time
async def test_unwritten_renewals_keep_a_node_ready_until_its_kubelet_stops() -> None:
    cluster = Cluster()
    hollow = kubelets(cluster)
    hollow.max_lease_age_s = 120
    async with cluster.run_controllers(hollow, NodeLifecycleController(cluster.ctx)):
        await cluster.add_node("a")
        await cluster.wait(65)
        before = int(cluster.server.version)
        for _ in range(360):
            await cluster.wait(10)
            assert age_s(cluster, "a") < 120
        assert int(cluster.server.version) - before == 36 + 12

        hollow.crash("a", 600)
        await cluster.wait(35)
        assert 35 <= age_s(cluster, "a") <= 45
        assert cluster.node("a").is_ready
        await cluster.wait(20)
        assert not cluster.node("a").is_ready


@in_virtual_time
async def test_no_kubelet_runs_in_a_zone_that_is_down_until_it_is_back() -> None:
    cluster = Cluster()
    hollow = kubelets(cluster)
    async with cluster.run_controllers(InstanceController(cluster.ctx, INSTANT_LAUNCH), hollow):
        launched = await boot(cluster)
        zone = cluster.server.get(INSTANCES.ref(launched))["spec"]["zone"]
        await cluster.add_node("inside", **{names.ZONE: zone})
        await cluster.add_node("outside", **{names.ZONE: "another"})
        await cluster.wait(1)
        hollow.set_down_zones([zone])
        await cluster.wait(300)
        assert cluster.node(launched) is None
        assert age_s(cluster, "outside") <= 10
        assert age_s(cluster, "inside") >= 300

        hollow.set_down_zones([])
        await cluster.wait(60)

        assert cluster.node(launched).is_ready
        assert age_s(cluster, "inside") <= 10


@in_virtual_time
async def test_a_pod_starts_and_is_ready() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(kubelets(cluster)):
        await cluster.add_node("a")
        await cluster.add_pod("web", "a")
        await cluster.add_pod("sick", "a", annotations={READY: "false"})
        await cluster.wait(2)
        assert cluster.status(PODS, "web").get("phase") == "Pending"

        await cluster.wait(2)
        assert cluster.status(PODS, "web")["phase"] == "Running"
        assert cluster.status(PODS, "web")["podIP"].startswith("10.")
        assert cluster.running("web") == ["web"]
        assert cluster.running("sick") == []
        assert cluster.status(PODS, "sick")["phase"] == "Running"


@in_virtual_time
async def test_a_pod_becomes_ready_when_the_label_of_its_node_allows_it() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(kubelets(cluster)):
        await cluster.add_node("a")
        await cluster.api.patch(NODES.ref("a"), {"metadata": {"labels": {READY: "false"}}})
        await cluster.add_pod("web", "a")
        await cluster.wait(10)
        assert cluster.running("web") == []

        await cluster.api.patch(NODES.ref("a"), {"metadata": {"labels": {READY: None}}})
        await cluster.wait(1)

        assert cluster.running("web") == ["web"]


@pytest.mark.parametrize(
    ("stop_s", "grace_s", "delete_grace_s", "gone_after_s"),
    [
        pytest.param("10", 60, None, 10, id="stop time"),
        pytest.param("100", 20, None, 20, id="capped by the grace period"),
        pytest.param("100", 60, 5, 5, id="capped by the deletion's grace period"),
        pytest.param("0", 60, None, 0, id="zero stop time"),
        pytest.param("nonsense", 60, None, 2, id="invalid stop time uses a random one"),
    ],
)
@in_virtual_time
async def test_a_deleted_pod_stops(
    stop_s: str, grace_s: int, delete_grace_s: int | None, gone_after_s: float
) -> None:
    cluster = Cluster()
    async with cluster.run_controllers(kubelets(cluster)):
        await cluster.add_node("a")
        await cluster.add_pod(
            "web",
            "a",
            annotations={STOP_SECONDS: stop_s},
            terminationGracePeriodSeconds=grace_s,
        )
        await cluster.until(lambda: cluster.running("web"))
        await cluster.delete(PODS.ref("web", "default"), delete_grace_s)
        start_s = cluster.now_s
        await cluster.until(lambda: cluster.pod("web") is None)

        assert cluster.now_s - start_s == pytest.approx(gone_after_s, abs=1.0)
        assert cluster.find(PODS.ref("web", "default")) is None


@in_virtual_time
async def test_shortened_grace_period_is_honoured() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(kubelets(cluster)):
        await cluster.add_node("a")
        stubborn = {STOP_SECONDS: "1000"}
        await cluster.add_pod("web", "a", annotations=stubborn, terminationGracePeriodSeconds=600)
        await cluster.until(lambda: cluster.running("web"))
        await cluster.delete(PODS.ref("web", "default"))
        await cluster.wait(100)
        assert cluster.pod("web") is not None

        await cluster.delete(PODS.ref("web", "default"), grace_s=110)
        await cluster.wait(12)
        assert cluster.pod("web") is None


@in_virtual_time
async def test_unstarted_pod_is_deleted_immediately() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(kubelets(cluster)):
        await cluster.add_node("a")
        await cluster.add_pod("web", "a")
        await cluster.delete(PODS.ref("web", "default"))
        await cluster.wait(1)

        assert cluster.pod("web") is None


@pytest.mark.parametrize(("code", "phase"), [("0", "Succeeded"), ("3", "Failed")])
@in_virtual_time
async def test_pod_exits_after_its_run_seconds(code: str, phase: str) -> None:
    cluster = Cluster()
    async with cluster.run_controllers(kubelets(cluster)):
        await cluster.add_node("a")
        task = {RUN_SECONDS: "60", EXIT_CODE: code}
        await cluster.add_pod("sum", "a", annotations=task, restartPolicy="Never")
        await cluster.wait(60)
        assert cluster.status(PODS, "sum")["phase"] == "Running"

        await cluster.wait(5)
        assert cluster.status(PODS, "sum")["phase"] == phase


@in_virtual_time
async def test_dead_instance_stops_all_kubelet_updates() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(
        InstanceController(cluster.ctx, INSTANT_LAUNCH), kubelets(cluster)
    ):
        name = await boot(cluster)
        await cluster.wait(60)
        await cluster.add_pod("web", name)
        await cluster.until(lambda: cluster.running("web"))
        await cluster.delete(INSTANCES.ref(name))
        await cluster.delete(PODS.ref("web", "default"))
        await cluster.wait(1000)

        assert age_s(cluster, name) > 990
        assert cluster.pod("web") is not None
        node = cluster.node(name)
        assert node is not None
        assert node.is_ready, "no controller marks the node NotReady"


@in_virtual_time
async def test_crashed_kubelet_resumes_after_its_downtime() -> None:
    cluster = Cluster()
    all_kubelets = kubelets(cluster)
    async with cluster.run_controllers(all_kubelets):
        await cluster.add_node("a")
        await cluster.wait(60)
        all_kubelets.crash("a", for_s=200)
        await cluster.add_pod("web", "a")
        await cluster.wait(150)
        assert age_s(cluster, "a") > 140
        assert cluster.running("web") == []

        await cluster.wait(100)
        assert age_s(cluster, "a") <= 10
        assert cluster.running("web") == ["web"]


@in_virtual_time
async def test_kubelets_crash_at_random_if_configured() -> None:
    cluster = Cluster()
    delays = KubeletDelays(mean_h_between_crashes=0.5, crash_s=(60, 60))
    async with cluster.run_controllers(kubelets(cluster, delays)):
        await cluster.add_node("a")
        ages = []
        for _ in range(1000):
            await cluster.wait(20)
            ages.append(age_s(cluster, "a"))

        assert max(ages) > 30
        assert min(ages[-100:]) < 15


@in_virtual_time
async def test_slow_responses_do_not_delay_lease_renewals() -> None:
    cluster = Cluster(
        wrap=lambda api, clock: FaultyApi(
            api, Random(0), clock, ApiFaults(slow=(1, 4), slow_s=(25, 25))
        ),
        workers=16,
    )
    async with cluster.run_controllers(kubelets(cluster)):
        await cluster.add_node("a")
        for number in range(20):
            await cluster.add_pod(f"web-{number}", "a")
        await cluster.wait(60)
        ages = []
        for _ in range(100):
            await cluster.wait(5)
            ages.append(age_s(cluster, "a"))

        assert sum(pod.is_ready for pod in cluster.pods()) == 20
        assert max(ages) <= 25 + 25, "25 s in flight plus 25 s for the next renewal"


@in_virtual_time
async def test_deleted_node_is_not_registered_again() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(
        InstanceController(cluster.ctx, INSTANT_LAUNCH), kubelets(cluster)
    ):
        name = await boot(cluster)
        await cluster.until(lambda: cluster.node(name))
        await cluster.delete(NODES.ref(name))
        await cluster.wait(1000)

        assert cluster.node(name) is None
