"""Upstream's end-to-end suites, on the simulated cluster and cloud in virtual time."""

import pytest

from tests.scenarios.drift import _create_node_class, _set_images
from tests.support.scenarios import objects, virtual_cluster
from tests.support.scenarios.disruption import (
    enable_consolidation,
    list_node_claims,
    single_zone_spec,
    wait_for_commands,
)
from tests.support.virtual_time import in_virtual_time
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.types import LaunchRequest
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.model.karpenter.hash import node_class_hash, node_pool_hash
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_EMPTY, CLAIM_EXPIRED
from unmoor.model.kinds import to_core
from unmoor.sim.environment import SimDelays
from unmoor.sim.node.kubelet import KubeletDelays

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
    spec = single_zone_spec(pool, *types)
    spec["requirements"][1]["values"] = list(capacity_types)
    return spec


def requesting(cpu):
    return [{"name": "main", "image": "app:1", "resources": {"requests": {"cpu": cpu}}}]


async def deploy(cluster, replicas, app="web", pool=POOL, **pod):
    await cluster.apply(objects.deployment(app, namespace=pool, replicas=replicas, **pod))
    return await cluster.wait_for_pods(pool, app, replicas)


async def scale(cluster, replicas, app="web", pool=POOL):
    await cluster.api.patch(kinds.DEPLOYMENTS.ref(app, pool), {"spec": {"replicas": replicas}})


async def edit_pool(cluster, pool=POOL, **spec):
    await cluster.api.patch(kinds.PROVISIONERS.ref(pool), {"spec": spec})


async def configure(cluster, data):
    await cluster.api.patch(
        kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, virtual_cluster.NAMESPACE), {"data": data}
    )


async def wait_for_node_claims(cluster, predicate, pool=POOL, within_s=600):
    """Wait until ``predicate`` holds for the list of the pool's Machines, and return the list."""

    async def holds():
        return predicate(await list_node_claims(cluster, pool))

    await cluster.eventually(f"the Machines of {pool}", holds, within_s)
    return await list_node_claims(cluster, pool)


async def expect_replaced_once_unprotected(cluster, pod, condition):
    [old] = await wait_for_node_claims(cluster, lambda node_claims: node_claims[0].has(condition))
    await cluster.clock.sleep(20)
    assert await cluster.is_running(POOL, pod.uid)

    unprotected = {"metadata": {"annotations": {names.DO_NOT_EVICT: None}}}
    await cluster.api.patch(kinds.PODS.ref(pod.name, POOL), unprotected)
    await wait_for_commands(cluster, old.name)
    await cluster.wait_until_gone(kinds.MACHINES.ref(old.name), kinds.NODES.ref(pod.node_name))
    [moved] = await cluster.wait_for_pods(POOL, "web", 1)
    assert moved.uid != pod.uid


@in_virtual_time
async def test_the_default_instance_profile_is_not_written_to_the_node_pool():
    """Covers T416."""
    async with virtual_cluster.scenario_cluster() as cluster:
        await configure(cluster, {"aws.defaultInstanceProfile": "default-profile"})
        await cluster.create_pool(POOL, **pool_spec())
        before = await cluster.find(kinds.PROVISIONERS.ref(POOL))
        await deploy(cluster, 1)

        assert (await cluster.find(kinds.PROVISIONERS.ref(POOL)))["spec"] == before["spec"]


@pytest.mark.slow
@in_virtual_time
async def test_consolidation_deletes_spot_nodes_after_a_scale_down():
    """Covers T434."""
    async with virtual_cluster.scenario_cluster() as cluster:
        await cluster.create_pool(POOL, **pool_spec("m5.2xlarge", capacity_types=["spot"]))
        pods = await deploy(cluster, 100, containers=requesting("1"))
        before = {node_claim.name for node_claim in await list_node_claims(cluster, POOL)}
        await scale(cluster, 40)
        await cluster.wait_for_pods(POOL, "web", 40)
        assert 40 / (8 * len({pod.node_name for pod in pods})) < 0.5

        await enable_consolidation(cluster, POOL)
        remaining = await wait_for_node_claims(
            cluster, lambda node_claims: 40 / (8 * len(node_claims)) > 0.6
        )

        assert {node_claim.name for node_claim in remaining} < before
        await cluster.wait_for_pods(POOL, "web", 40)


@pytest.mark.slow
@in_virtual_time
async def test_consolidation_replaces_large_nodes_when_the_large_pods_are_gone():
    """Covers T435."""
    async with virtual_cluster.scenario_cluster() as cluster:
        await cluster.create_pool(POOL, **pool_spec("m5.large", "m5.2xlarge"))
        await deploy(cluster, 3, app="big", containers=requesting("4"))
        await deploy(cluster, 3, containers=requesting("1800m"), affinity=ONE_PER_NODE)
        assert [
            node_claim.instance_type for node_claim in await list_node_claims(cluster, POOL)
        ] == ["m5.2xlarge"] * 3

        await configure(cluster, {"unmoor.workloadMoveCooldown": "1s"})
        await scale(cluster, 0, app="big")
        await enable_consolidation(cluster, POOL)

        await wait_for_node_claims(
            cluster,
            lambda node_claims: (
                [node_claim.instance_type for node_claim in node_claims] == ["m5.large"] * 3
            ),
        )
        await cluster.wait_for_pods(POOL, "web", 3)


@in_virtual_time
async def test_consolidation_replaces_on_demand_nodes_with_spot():
    """Covers T436."""
    async with virtual_cluster.scenario_cluster() as cluster:
        await cluster.create_pool(POOL, **pool_spec())
        await deploy(cluster, 2, affinity=ONE_PER_NODE)

        await configure(cluster, {"unmoor.workloadMoveCooldown": "1s"})
        await edit_pool(cluster, **pool_spec(capacity_types=["on-demand", "spot"]))
        await enable_consolidation(cluster, POOL)

        await wait_for_node_claims(
            cluster,
            lambda node_claims: (
                [node_claim.capacity_type for node_claim in node_claims] == ["spot"] * 2
            ),
        )
        await cluster.wait_for_pods(POOL, "web", 2)


async def start_with_template(cluster, **pod):
    await _set_images(cluster, "ami-1 set=old\nami-2 set=new")
    account = {"subnets": "subnet-1 set=old\nsubnet-2 set=new"}
    account["securityGroups"] = "sg-1 set=old\nsg-2 set=new"
    await cluster.api.patch(SIMULATED_CLOUD_CONFIG, {"data": account})
    selectors = {key: {"set": "old"} for key in SELECTORS}
    await cluster.create_pool(
        POOL, **pool_spec(), providerRef=await _create_node_class(cluster, POOL, **selectors)
    )
    return await deploy(cluster, 1, **pod)


async def select_new(cluster, selector):
    await cluster.api.patch(kinds.NODE_TEMPLATES.ref(POOL), {"spec": {selector: {"set": "new"}}})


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
    async with virtual_cluster.scenario_cluster() as cluster:
        [pod] = await start_with_template(cluster, annotations={names.DO_NOT_EVICT: "true"})
        await select_new(cluster, selector)

        await expect_replaced_once_unprotected(cluster, pod, CLAIM_DRIFTED)


@in_virtual_time
async def test_with_the_drift_gate_off_the_node_stays():
    """Covers T438."""
    async with virtual_cluster.scenario_cluster() as cluster:
        await configure(cluster, {"featureGates.driftEnabled": "false"})
        [pod] = await start_with_template(cluster)
        await select_new(cluster, "amiSelector")
        await cluster.clock.sleep(60)

        assert await cluster.is_running(POOL, pod.uid)
        assert await cluster.list_objects(kinds.DISRUPTIONS) == []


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
async def test_an_edited_node_pool_drifts_its_node(spec):
    """Covers T440."""
    async with virtual_cluster.scenario_cluster() as cluster:
        await cluster.create_pool(POOL, **pool_spec())
        [node] = await cluster.create_nodes(POOL, "old")
        await edit_pool(cluster, **spec)

        [command] = await wait_for_commands(cluster, "old")
        assert command.spec.method == "drift"
        await cluster.wait_until_gone(kinds.NODES.ref(node))


@in_virtual_time
async def test_an_expired_node_is_replaced_once_its_pod_may_be_evicted():
    """Covers T444."""
    async with virtual_cluster.scenario_cluster() as cluster:
        await cluster.create_pool(POOL, **pool_spec(), ttlSecondsUntilExpired=30)
        [pod] = await deploy(cluster, 1, annotations={names.DO_NOT_EVICT: "true"})

        await expect_replaced_once_unprotected(cluster, pod, CLAIM_EXPIRED)


@in_virtual_time
async def test_an_expired_node_with_a_pdb_is_replaced_by_one_node():
    """Covers T445."""
    async with virtual_cluster.scenario_cluster() as cluster:
        await cluster.create_pool(POOL, **pool_spec(), ttlSecondsUntilExpired=60)
        await cluster.deploy_with_pdb(POOL, 5, minAvailable=4)
        [old] = await list_node_claims(cluster, POOL)

        [new] = await wait_for_node_claims(
            cluster,
            lambda node_claims: old.name not in {node_claim.name for node_claim in node_claims},
        )

        assert {pod.node_name for pod in await cluster.wait_for_pods(POOL, "web", 5)} == {
            new.node_name
        }


@in_virtual_time
async def test_empty_node_is_deleted_when_its_ttl_is_set_to_zero():
    """Covers T448."""
    async with virtual_cluster.scenario_cluster() as cluster:
        await cluster.create_pool(POOL, ttlSecondsAfterEmpty=10**6)
        [node] = await cluster.create_nodes(POOL, "empty")
        await wait_for_node_claims(cluster, lambda node_claims: node_claims[0].has(CLAIM_EMPTY))

        await edit_pool(cluster, ttlSecondsAfterEmpty=0)

        await cluster.wait_until_gone(kinds.NODES.ref(node), kinds.MACHINES.ref("empty"))


@in_virtual_time
async def test_hash_annotations_match_the_objects():
    """Covers T450."""
    async with virtual_cluster.scenario_cluster() as cluster:
        await start_with_template(cluster)
        [node_pool] = await cluster.list_objects(kinds.PROVISIONERS)
        [template] = await cluster.list_objects(kinds.NODE_TEMPLATES)

        assert node_pool.metadata.annotations[names.PROVISIONER_HASH] == node_pool_hash(node_pool)
        assert template.metadata.annotations[names.NODE_TEMPLATE_HASH] == node_class_hash(
            to_core(template)
        )


@in_virtual_time
async def test_a_node_lease_without_an_owner_is_deleted():
    """Covers T451."""
    async with virtual_cluster.scenario_cluster() as cluster:
        ref = kinds.LEASES.ref("ownerless", names.NODE_LEASES)
        await cluster.apply((ref, {"metadata": {"name": ref.name}, "spec": {}}))

        await cluster.wait_until_gone(ref, within_s=180)


@in_virtual_time
async def test_garbage_collection_works_in_both_directions():
    """Covers T452."""
    async with virtual_cluster.scenario_cluster() as cluster:
        await cluster.create_pool(POOL)
        [node] = await cluster.create_nodes(POOL, "terminated")
        [provider_id] = await cluster.instances("terminated")
        types = ((names.INSTANCE_TYPE, "In", ("m5.large",)),)
        await cluster.cloud.create(
            LaunchRequest(
                token="t", cluster=objects.CLUSTER, node_claim="orphan", requirements=types
            )
        )
        await cluster.clock.sleep(2)
        [orphan] = {other.name for other in await cluster.list_objects(kinds.NODES)} - {node}

        await cluster.cloud.terminate(provider_id)

        await cluster.wait_until_gone(
            *map(kinds.NODES.ref, (node, orphan)), kinds.MACHINES.ref("terminated")
        )
        assert await cluster.has_no_instance("orphan")


@pytest.mark.parametrize("deleted", ["Machine", "Node"])
@in_virtual_time
async def test_a_standalone_node_claim_gets_the_node_it_specifies(deleted):
    """Covers T454."""
    async with virtual_cluster.scenario_cluster() as cluster:
        await cluster.create_pool(POOL)
        [name] = await cluster.create_nodes(
            POOL,
            "standalone",
            annotations={"team": "shop"},
            requirements=[
                {"key": "karpenter.k8s.aws/instance-family", "operator": "In", "values": ["c6i"]}
            ],
            resources={"requests": {"cpu": "3"}},
            taints=[{"key": "example.org/dedicated", "effect": "NoSchedule"}],
        )
        node = await cluster.node(name)
        assert node.metadata.labels[names.INSTANCE_TYPE] == "c6i.xlarge"
        assert node.metadata.labels[objects.POOL_LABEL] == POOL
        assert node.metadata.annotations["team"] == "shop"
        assert [taint.key for taint in node.spec.taints] == ["example.org/dedicated"]

        refs = {"Machine": kinds.MACHINES.ref("standalone"), "Node": kinds.NODES.ref(name)}
        await cluster.delete(refs[deleted])

        await cluster.wait_until_gone(*refs.values())
        assert await cluster.has_no_instance("standalone")


@pytest.mark.slow
@pytest.mark.parametrize(
    "spec", [{"consolidation": {"enabled": True}}, {"ttlSecondsAfterEmpty": 30}]
)
@in_virtual_time
async def test_tainting_every_new_node_causes_no_runaway(spec):
    """Covers T455."""
    # The bound depends on the boot time, so nodes take about as long as on EC2.
    delays = SimDelays(kubelet=KubeletDelays(boot_s=(30.0, 45.0)))
    async with virtual_cluster.scenario_cluster(delays=delays) as cluster:
        await cluster.create_pool(POOL, **pool_spec(), **spec)
        await cluster.apply(objects.deployment("web", namespace=POOL, replicas=1))
        taint = {"spec": {"taints": [{"key": "example.org/chaos", "effect": "NoExecute"}]}}
        tainted = set()
        for _ in range(1200):  # ten minutes
            nodes = {node.name for node in await cluster.list_objects(kinds.NODES)}
            assert len(nodes) < 35
            for name in sorted(nodes - tainted):
                await cluster.api.patch(kinds.NODES.ref(name), taint)
            tainted |= nodes
            await cluster.clock.sleep(0.5)

        assert len(tainted) > len(nodes), "tainted nodes were removed"


@pytest.mark.slow
@in_virtual_time
async def test_four_methods_work_at_once_on_ten_nodes_each():
    """Covers T456."""
    async with virtual_cluster.scenario_cluster() as cluster:
        old = {}
        for pool in ("consolidation", "emptiness", "expiration", "drift"):
            await cluster.create_pool(pool, **pool_spec(pool=pool))
            await deploy(cluster, 10, pool=pool, containers=requesting("1500m"))
            old[pool] = {node_claim.name for node_claim in await list_node_claims(cluster, pool)}
            assert len(old[pool]) == 10
        await cluster.clock.sleep(600)

        await scale(cluster, 2, pool="consolidation")
        await scale(cluster, 0, pool="emptiness")
        await enable_consolidation(cluster, "consolidation")
        await edit_pool(cluster, "emptiness", ttlSecondsAfterEmpty=0)
        await edit_pool(cluster, "expiration", ttlSecondsUntilExpired=600)
        await edit_pool(cluster, "drift", annotations={"edition": "2"})

        await wait_for_node_claims(
            cluster, lambda node_claims: len(node_claims) == 2, "consolidation"
        )
        await wait_for_node_claims(cluster, lambda node_claims: not node_claims, "emptiness")
        for pool in ("expiration", "drift"):
            replaced = old[pool].isdisjoint
            await wait_for_node_claims(
                cluster,
                lambda node_claims, ok=replaced: ok(node_claim.name for node_claim in node_claims),
                pool,
            )
            await cluster.wait_for_pods(pool, "web", 10)
