"""The simulated Karpenter does what real Karpenter is documented to do, and no more."""

from contextlib import asynccontextmanager

import msgspec
import pytest

from tests.support.e2e.karpenter import deployment, node_pool
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from tests.support.virtual_time import until
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import handover, kinds, names
from unmoor.policy.modes.karpenter_lease import judge_leases
from unmoor.sim import fixtures
from unmoor.sim.apiserver import ServerFeatures
from unmoor.sim.environment import Environment
from unmoor.sim.karpenter.process import SimKarpenter
from unmoor.sim.virtual_time import run

TYPES = {t.name: t for t in ec2_types() if t.name in {"m5.large", "m5.2xlarge"}}
POOL, WEB = kinds.NODE_POOLS.ref("default"), kinds.DEPLOYMENTS.ref("web", "default")
NEW_LABEL = {"spec": {"template": {"metadata": {"labels": {"team": "shop"}}}}}


class KarpenterModelCluster:
    def __init__(self):
        self.env = Environment(
            0,
            cloud=lambda api: SimulatedCloud(api, tuple(TYPES.values())),
            types=TYPES,
            delays=FAST_DELAYS,
            features=ServerFeatures(karpenter_api="v1"),
        )
        self.server, self.steps = self.env.server, []
        self.karpenter = SimKarpenter(self.env, observers=[self.steps.append])

    def list(self, resource):
        return [msgspec.convert(obj, resource.type) for obj in self.server.list(resource).items]

    @property
    def types(self):
        return sorted(n.metadata.labels[names.INSTANCE_TYPE] for n in self.list(kinds.NODES))

    @property
    def tainted(self):
        return [n for n in self.list(kinds.NODES) if n.has_taint(names.KARPENTER_DISRUPTED)]

    def scale(self, replicas):
        self.server.patch(WEB, {"spec": {"replicas": replicas}})

    def adopt(self):
        self.server.patch(POOL, handover.adopt_patch(self.server.get(POOL)))

    async def until(self, condition):
        """Return the seconds that it took."""
        start_s = self.env.clock.now().mono
        await until(self.server, condition)
        return self.env.clock.now().mono - start_s


@asynccontextmanager
async def running(*, replicas=6, annotations=None, **claim_spec):
    """Yield a cluster that runs pods of one core each. Seven fit on the larger type."""
    cluster, pool = KarpenterModelCluster(), node_pool("default", types=TYPES)
    pool["spec"]["template"] = {"spec": pool["spec"]["template"]["spec"] | claim_spec}
    web = deployment("web", pool="default", replicas=replicas)
    web["spec"]["template"]["metadata"]["annotations"] = annotations or {}
    async with cluster.env:
        cluster.server.create(POOL, pool)
        cluster.server.create(WEB, web)
        await cluster.karpenter.start()
        await cluster.env.clock.sleep(60)
        yield cluster
        await cluster.karpenter.stop()
    assert [step.crash for step in cluster.steps if step.crash] == []


def test_it_provisions_with_karpenters_marks_and_none_of_unmoors():
    async def scenario():
        async with running() as cluster:
            assert [pod.is_ready for pod in cluster.list(kinds.PODS)] == [True] * 6
            (pool,), (claim,) = cluster.list(kinds.NODE_POOLS), cluster.list(kinds.NODE_CLAIMS)
            for key in names.KARPENTER_POOL_HASHES:
                assert claim.metadata.annotations[key] == pool.metadata.annotations[key]
            for obj in (pool, claim, *cluster.list(kinds.NODES)):
                assert not [key for key in obj.metadata.annotations if key.startswith("unmoor.dev")]
            leases = cluster.list(kinds.LEASES)
            own = [lease for lease in leases if lease.namespace == "karpenter"]
            assert judge_leases(own, cluster.env.clock.wall()).state == "alive"

    run(scenario())


@pytest.mark.parametrize(("replicas", "types"), [(1, ["m5.large"]), (0, [])])
def test_it_consolidates_after_its_validation_delay_whatever_unmoor_is_told(replicas, types):
    async def scenario():
        async with running() as cluster:
            cluster.server.patch(POOL, {"metadata": {"annotations": {names.PAUSED: "true"}}})
            cluster.scale(replicas)
            assert 15 <= await cluster.until(lambda: cluster.tainted) <= 45
            await cluster.until(lambda: cluster.tainted[0].is_deleting)
            assert sum(c.is_initialized for c in cluster.list(kinds.NODE_CLAIMS)) == 1 + replicas
            await cluster.env.clock.sleep(2)
            assert not cluster.tainted[0].spec.unschedulable
            await cluster.until(lambda: cluster.types == types)
            assert not cluster.server.list(kinds.DISRUPTIONS).items

    run(scenario())


def test_a_command_that_no_longer_holds_after_the_delay_is_dropped():
    async def scenario():
        async with running() as cluster:
            (before,) = cluster.list(kinds.NODES)
            cluster.scale(1)
            await cluster.env.clock.sleep(14)
            cluster.scale(6)
            await cluster.env.clock.sleep(90)
            assert [node.uid for node in cluster.list(kinds.NODES)] == [before.uid]

    run(scenario())


@pytest.mark.parametrize("protection", ["pdb", "annotation"])
def test_a_protected_pod_keeps_its_node(protection):
    async def scenario():
        annotations = {names.DO_NOT_DISRUPT: "true"} if protection == "annotation" else {}
        async with running(annotations=annotations) as cluster:
            if protection == "pdb":
                cluster.server.create(*fixtures.pdb("web", "default", "web", maxUnavailable=0))
            cluster.scale(1)
            await cluster.env.clock.sleep(120)
            assert (cluster.types, cluster.tainted) == (["m5.2xlarge"], [])

    run(scenario())


def test_it_only_marks_drift_in_an_adopted_pool_and_replaces_within_budget_after_the_release():
    async def scenario():
        async with running(replicas=20) as cluster:
            old = {claim.uid for claim in cluster.list(kinds.NODE_CLAIMS)}
            assert len(old) == 3
            cluster.adopt()
            cluster.server.patch(POOL, NEW_LABEL)
            await cluster.env.clock.sleep(120)
            assert {c.uid for c in cluster.list(kinds.NODE_CLAIMS) if c.has("Drifted")} == old
            cluster.server.patch(POOL, handover.release_patch(cluster.server.get(POOL)))

            def is_replaced():
                assert len(cluster.tainted) <= 1
                return not old & {claim.uid for claim in cluster.list(kinds.NODE_CLAIMS)}

            await cluster.until(is_replaced)
            assert {n.metadata.labels.get("team") for n in cluster.list(kinds.NODES)} == {"shop"}

    run(scenario())


def test_it_expires_the_nodes_of_an_adopted_pool_without_a_replacement_first():
    async def scenario():
        async with running(expireAfter="3m") as cluster:
            cluster.adopt()
            await cluster.until(lambda: any(c.is_deleting for c in cluster.list(kinds.NODE_CLAIMS)))
            (claim,) = cluster.list(kinds.NODE_CLAIMS)
            assert (claim.metadata.deletion_timestamp - claim.created_at).total_seconds() == 180

    run(scenario())


def test_a_restart_forgets_the_command_and_removes_its_taint():
    async def scenario():
        async with running() as cluster:
            cluster.scale(1)
            await cluster.until(lambda: cluster.tainted)
            await cluster.karpenter.kill()
            cluster.adopt()
            await cluster.karpenter.start()
            await cluster.env.clock.sleep(90)
            assert (cluster.types, cluster.tainted) == (["m5.2xlarge", "m5.large"], [])

    run(scenario())


@pytest.mark.parametrize("is_tainted", [False, True])
def test_it_overlooks_the_room_behind_a_soft_taint(is_tainted):
    async def scenario():
        async with running(replicas=7) as cluster:
            cluster.adopt()
            (large,), (first,) = cluster.list(kinds.NODES), cluster.list(kinds.NODE_CLAIMS)
            api = deployment("api", pool="default")
            cluster.server.create(kinds.DEPLOYMENTS.ref("api", "default"), api)
            # A pod that is evicted at once has a node again before Karpenter plans.
            cluster.server.create(*fixtures.pdb("api", "default", "api", minAvailable=1))
            await cluster.env.clock.sleep(30)
            cluster.scale(0)
            soft = {"key": names.LESS_PREFERRED, "value": "true", "effect": "PreferNoSchedule"}
            patch = {"spec": {"taints": [soft] * is_tainted}}
            cluster.server.patch(kinds.NODES.ref(large.name), patch)
            await cluster.env.clock.sleep(30)

            (second,) = (c for c in cluster.list(kinds.NODE_CLAIMS) if c.uid != first.uid)
            cluster.server.delete(kinds.NODE_CLAIMS.ref(second.name))
            await cluster.env.clock.sleep(60)

            assert len(cluster.list(kinds.NODE_CLAIMS)) == 2 + is_tainted

    run(scenario())


def test_it_launches_a_replacement_for_a_bare_pod_before_it_evicts_it():
    async def scenario():
        async with running() as cluster:
            spec = cluster.server.get(WEB)["spec"]["template"]["spec"]
            cluster.server.create(*fixtures.manifest(kinds.PODS, "bare", spec, "default"))
            cluster.scale(0)
            await cluster.until(lambda: cluster.types == ["m5.2xlarge", "m5.large"])
            assert [pod.name for pod in cluster.list(kinds.PODS)] == ["bare"]
            await cluster.until(lambda: not cluster.types)

    run(scenario())
