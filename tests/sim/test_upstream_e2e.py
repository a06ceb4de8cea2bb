"""Upstream's end-to-end suites, on the simulated cluster and cloud in virtual time."""

import pytest

from tests.scenarios import objects, virtual
from tests.scenarios.drift import _shelf, _template
from tests.scenarios.replacing import finished, machines_of, of_one_zone, switch_on
from tests.sim.actors.cluster import in_virtual_time
from unmoor.model import kinds, names
from unmoor.model.cluster import SIMULATED_SHELF
from unmoor.model.instance import LaunchRequest
from unmoor.model.machine import MACHINE_DRIFTED, MACHINE_EMPTY, MACHINE_EXPIRED
from unmoor.model.settings import CONFIG_MAP_NAME
from unmoor.model.static_hash import hash_of, template_hash_of
from unmoor.sim.actors.kubelet import KubeletDelays
from unmoor.sim.world import Delays

POOL = "pool"
SELECTORS = ("amiSelector", "securityGroupSelector", "subnetSelector")
ONE_PER_NODE = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {
                "topologyKey": "kubernetes.io/hostname",
                "labelSelector": {"matchLabels": {"app": "web"}},
            }
        ]
    }
}


def pool_spec(*types, capacity_types=("on-demand",), pool=POOL):
    spec = of_one_zone(pool, *types)
    spec["requirements"][1]["values"] = list(capacity_types)
    return spec


def requesting(cpu):
    return [{"name": "main", "image": "app:1", "resources": {"requests": {"cpu": cpu}}}]


async def deploy(stage, replicas, app="web", pool=POOL, **pod):
    await stage.apply(objects.deployment(app, namespace=pool, replicas=replicas, **pod))
    return await stage.ready(pool, app, replicas)


async def scale(stage, replicas, app="web", pool=POOL):
    await stage.api.patch(kinds.DEPLOYMENTS.ref(app, pool), {"spec": {"replicas": replicas}})


async def edit_pool(stage, pool=POOL, **spec):
    await stage.api.patch(kinds.PROVISIONERS.ref(pool), {"spec": spec})


async def configure(stage, data):
    await stage.api.patch(kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, virtual.NAMESPACE), {"data": data})


async def wait_for_machines(stage, predicate, pool=POOL, within_s=600):
    """Wait until ``predicate`` holds for the list of the pool's Machines, and return the list."""
    deadline = stage.clock.now().mono + within_s
    while not predicate(machines := await machines_of(stage, pool)):
        assert stage.clock.now().mono < deadline, [machine.name for machine in machines]
        await stage.clock.sleep(2)
    return machines


async def expect_replaced_once_unprotected(stage, pod, condition):
    [old] = await wait_for_machines(stage, lambda machines: machines[0].has(condition))
    await stage.clock.sleep(20)
    assert await stage.is_running(POOL, pod.uid)

    unprotected = {"metadata": {"annotations": {names.DO_NOT_EVICT: None}}}
    await stage.api.patch(kinds.PODS.ref(pod.name, POOL), unprotected)
    await finished(stage, old.name)
    await stage.gone(kinds.MACHINES.ref(old.name), kinds.NODES.ref(pod.node_name))
    [moved] = await stage.ready(POOL, "web", 1)
    assert moved.uid != pod.uid


@in_virtual_time
async def test_t416_the_default_instance_profile_is_not_written_to_the_provisioner():
    async with virtual.stage() as stage:
        await configure(stage, {"aws.defaultInstanceProfile": "default-profile"})
        await stage.field(POOL, **pool_spec())
        before = await stage.find(kinds.PROVISIONERS.ref(POOL))
        await deploy(stage, 1)

        assert (await stage.find(kinds.PROVISIONERS.ref(POOL)))["spec"] == before["spec"]


@pytest.mark.slow
@in_virtual_time
async def test_t434_consolidation_deletes_spot_nodes_after_a_scale_down():
    async with virtual.stage() as stage:
        await stage.field(POOL, **pool_spec("m5.2xlarge", capacity_types=["spot"]))
        pods = await deploy(stage, 100, containers=requesting("1"))
        before = {machine.name for machine in await machines_of(stage, POOL)}
        await scale(stage, 40)
        await stage.ready(POOL, "web", 40)
        assert 40 / (8 * len({pod.node_name for pod in pods})) < 0.5

        await switch_on(stage, POOL)
        left = await wait_for_machines(stage, lambda machines: 40 / (8 * len(machines)) > 0.6)

        assert {machine.name for machine in left} < before
        await stage.ready(POOL, "web", 40)


@pytest.mark.slow
@in_virtual_time
async def test_t435_consolidation_replaces_large_nodes_when_the_large_pods_are_gone():
    async with virtual.stage() as stage:
        await stage.field(POOL, **pool_spec("m5.large", "m5.2xlarge"))
        await deploy(stage, 3, app="big", containers=requesting("4"))
        await deploy(stage, 3, containers=requesting("1800m"), affinity=ONE_PER_NODE)
        assert [m.instance_type for m in await machines_of(stage, POOL)] == ["m5.2xlarge"] * 3

        await configure(stage, {"unmoor.movedWorkloadRespect": "1s"})
        await scale(stage, 0, app="big")
        await switch_on(stage, POOL)

        await wait_for_machines(stage, lambda ms: [m.instance_type for m in ms] == ["m5.large"] * 3)
        await stage.ready(POOL, "web", 3)


@in_virtual_time
async def test_t436_consolidation_replaces_on_demand_nodes_with_spot():
    async with virtual.stage() as stage:
        await stage.field(POOL, **pool_spec())
        await deploy(stage, 2, affinity=ONE_PER_NODE)

        await configure(stage, {"unmoor.movedWorkloadRespect": "1s"})
        await edit_pool(stage, **pool_spec(capacity_types=["on-demand", "spot"]))
        await switch_on(stage, POOL)

        await wait_for_machines(stage, lambda ms: [m.capacity_type for m in ms] == ["spot"] * 2)
        await stage.ready(POOL, "web", 2)


async def start_with_template(stage, **pod):
    await _shelf(stage, "ami-1 set=old\nami-2 set=new")
    account = {"subnets": "subnet-1 set=old\nsubnet-2 set=new"}
    account["securityGroups"] = "sg-1 set=old\nsg-2 set=new"
    await stage.api.patch(SIMULATED_SHELF, {"data": account})
    selectors = {key: {"set": "old"} for key in SELECTORS}
    await stage.field(POOL, **pool_spec(), providerRef=await _template(stage, POOL, **selectors))
    return await deploy(stage, 1, **pod)


async def select_new(stage, selector):
    await stage.api.patch(kinds.NODE_TEMPLATES.ref(POOL), {"spec": {selector: {"set": "new"}}})


@pytest.mark.parametrize(
    "selector",
    [
        "amiSelector",  # T437
        "securityGroupSelector",  # T439
        "subnetSelector",
    ],
)
@in_virtual_time
async def test_a_changed_selector_replaces_the_node_once_its_pod_may_be_evicted(selector):
    async with virtual.stage() as stage:
        [pod] = await start_with_template(stage, annotations={names.DO_NOT_EVICT: "true"})
        await select_new(stage, selector)

        await expect_replaced_once_unprotected(stage, pod, MACHINE_DRIFTED)


@in_virtual_time
async def test_t438_with_the_drift_gate_off_the_node_stays():
    async with virtual.stage() as stage:
        await configure(stage, {"featureGates.driftEnabled": "false"})
        [pod] = await start_with_template(stage)
        await select_new(stage, "amiSelector")
        await stage.clock.sleep(60)

        assert await stage.is_running(POOL, pod.uid)
        assert await stage.listed(kinds.DISRUPTIONS) == []


@pytest.mark.parametrize(
    "spec",
    [
        {"annotations": {"team": "shop"}},
        {"labels": {"team": "shop"}},
        {"taints": [{"key": "example.org/soft", "effect": "PreferNoSchedule"}]},
        {"startupTaints": [{"key": "example.org/starting", "effect": "NoSchedule"}]},
        {"kubeletConfiguration": {"maxPods": 9}},
        {"requirements": pool_spec(capacity_types=["spot"])["requirements"]},
    ],
    ids=lambda spec: next(iter(spec)),
)
@in_virtual_time
async def test_t440_an_edited_provisioner_drifts_its_node(spec):
    async with virtual.stage() as stage:
        await stage.field(POOL, **pool_spec())
        [node] = await stage.nodes_up(POOL, "old")
        await edit_pool(stage, **spec)

        [command] = await finished(stage, "old")
        assert command.spec.method == "drift"
        await stage.gone(kinds.NODES.ref(node))


@in_virtual_time
async def test_t444_an_expired_node_is_replaced_once_its_pod_may_be_evicted():
    async with virtual.stage() as stage:
        await stage.field(POOL, **pool_spec(), ttlSecondsUntilExpired=30)
        [pod] = await deploy(stage, 1, annotations={names.DO_NOT_EVICT: "true"})

        await expect_replaced_once_unprotected(stage, pod, MACHINE_EXPIRED)


@in_virtual_time
async def test_t445_an_expired_node_with_a_pdb_is_replaced_by_one_node():
    async with virtual.stage() as stage:
        await stage.field(POOL, **pool_spec(), ttlSecondsUntilExpired=60)
        await stage.guarded(POOL, 5, minAvailable=4)
        [old] = await machines_of(stage, POOL)

        [new] = await wait_for_machines(stage, lambda ms: old.name not in {m.name for m in ms})

        assert {pod.node_name for pod in await stage.ready(POOL, "web", 5)} == {new.node_name}


@in_virtual_time
async def test_t448_an_empty_node_goes_when_its_ttl_is_set_to_zero():
    async with virtual.stage() as stage:
        await stage.field(POOL, ttlSecondsAfterEmpty=10**6)
        [node] = await stage.nodes_up(POOL, "empty")
        await wait_for_machines(stage, lambda machines: machines[0].has(MACHINE_EMPTY))

        await edit_pool(stage, ttlSecondsAfterEmpty=0)

        await stage.gone(kinds.NODES.ref(node), kinds.MACHINES.ref("empty"))


@in_virtual_time
async def test_t450_hash_annotations_match_the_objects():
    async with virtual.stage() as stage:
        await start_with_template(stage)
        [provisioner] = await stage.listed(kinds.PROVISIONERS)
        [template] = await stage.listed(kinds.NODE_TEMPLATES)

        assert provisioner.metadata.annotations[names.PROVISIONER_HASH] == hash_of(provisioner)
        assert template.metadata.annotations[names.NODE_TEMPLATE_HASH] == template_hash_of(template)


@in_virtual_time
async def test_t451_a_node_lease_without_an_owner_is_deleted():
    async with virtual.stage() as stage:
        ref = kinds.LEASES.ref("ownerless", names.NODE_LEASES)
        await stage.apply((ref, {"metadata": {"name": ref.name}, "spec": {}}))

        await stage.gone(ref, within_s=180)


@in_virtual_time
async def test_t452_garbage_collection_works_in_both_directions():
    async with virtual.stage() as stage:
        await stage.field(POOL)
        [node] = await stage.nodes_up(POOL, "terminated")
        [provider_id] = await stage.instances("terminated")
        types = ((names.INSTANCE_TYPE, "In", ("m5.large",)),)
        await stage.cloud.create(
            LaunchRequest(token="t", cluster=objects.CLUSTER, machine="orphan", requirements=types)
        )
        await stage.clock.sleep(2)
        [orphan] = {found.name for found in await stage.listed(kinds.NODES)} - {node}

        await stage.cloud.terminate(provider_id)

        await stage.gone(*map(kinds.NODES.ref, (node, orphan)), kinds.MACHINES.ref("terminated"))
        assert await stage.has_no_instance("orphan")


@pytest.mark.parametrize("deleted", ["Machine", "Node"])
@in_virtual_time
async def test_t454_a_standalone_machine_gets_the_node_it_specifies(deleted):
    async with virtual.stage() as stage:
        await stage.field(POOL)
        [name] = await stage.nodes_up(
            POOL,
            "standalone",
            annotations={"team": "shop"},
            requirements=[
                {"key": "karpenter.k8s.aws/instance-family", "operator": "In", "values": ["c6i"]}
            ],
            resources={"requests": {"cpu": "3"}},
            taints=[{"key": "example.org/dedicated", "effect": "NoSchedule"}],
        )
        node = await stage.node(name)
        assert node.metadata.labels[names.INSTANCE_TYPE] == "c6i.xlarge"
        assert node.metadata.labels[objects.FIELD] == POOL
        assert node.metadata.annotations["team"] == "shop"
        assert [taint.key for taint in node.spec.taints] == ["example.org/dedicated"]

        refs = {"Machine": kinds.MACHINES.ref("standalone"), "Node": kinds.NODES.ref(name)}
        await stage.delete(refs[deleted])

        await stage.gone(*refs.values())
        assert await stage.has_no_instance("standalone")


@pytest.mark.slow
@pytest.mark.parametrize(
    "spec", [{"consolidation": {"enabled": True}}, {"ttlSecondsAfterEmpty": 30}]
)
@in_virtual_time
async def test_t455_tainting_every_new_node_causes_no_runaway(spec):
    # The bound depends on the boot time, so nodes take about as long as on EC2.
    delays = Delays(kubelet=KubeletDelays(boot_s=(30.0, 45.0)))
    async with virtual.stage(delays=delays) as stage:
        await stage.field(POOL, **pool_spec(), **spec)
        await stage.apply(objects.deployment("web", namespace=POOL, replicas=1))
        taint = {"spec": {"taints": [{"key": "example.org/chaos", "effect": "NoExecute"}]}}
        tainted = set()
        for _ in range(1200):  # ten minutes
            nodes = {node.name for node in await stage.listed(kinds.NODES)}
            assert len(nodes) < 35
            for name in sorted(nodes - tainted):
                await stage.api.patch(kinds.NODES.ref(name), taint)
            tainted |= nodes
            await stage.clock.sleep(0.5)

        assert len(tainted) > len(nodes), "tainted nodes were removed"


@pytest.mark.slow
@in_virtual_time
async def test_t456_four_methods_work_at_once_on_ten_nodes_each():
    async with virtual.stage() as stage:
        old = {}
        for pool in ("consolidation", "emptiness", "expiration", "drift"):
            await stage.field(pool, **pool_spec(pool=pool))
            await deploy(stage, 10, pool=pool, containers=requesting("1500m"))
            old[pool] = {machine.name for machine in await machines_of(stage, pool)}
            assert len(old[pool]) == 10
        await stage.clock.sleep(600)

        await scale(stage, 2, pool="consolidation")
        await scale(stage, 0, pool="emptiness")
        await switch_on(stage, "consolidation")
        await edit_pool(stage, "emptiness", ttlSecondsAfterEmpty=0)
        await edit_pool(stage, "expiration", ttlSecondsUntilExpired=600)
        await edit_pool(stage, "drift", annotations={"edition": "2"})

        await wait_for_machines(stage, lambda machines: len(machines) == 2, "consolidation")
        await wait_for_machines(stage, lambda machines: not machines, "emptiness")
        for pool in ("expiration", "drift"):
            replaced = old[pool].isdisjoint
            await wait_for_machines(stage, lambda ms, ok=replaced: ok(m.name for m in ms), pool)
            await stage.ready(pool, "web", 10)
