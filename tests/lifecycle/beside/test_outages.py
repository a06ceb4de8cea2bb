"""Long outages beside Karpenter, in virtual time: other pools go on, and nobody has to step in."""

import pytest

from tests.support.lifecycle.beside import get_requirements, get_template
from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.model import kinds, names
from unmoor.model.kinds import DISRUPTIONS, EVENTS, NODE_CLAIMS

HOUR_S = 3600
SETTINGS = {"timing__disruptionInterval": "30s", "unmoor__driftBakeTime": "0s"}


async def add_drifted(cluster, pool):
    """Add a pool that allows spot and on-demand, with a drifted node of the pool's name."""
    cluster.add_pool(
        pool,
        edit=lambda pool: get_template(pool)["spec"]["requirements"].pop(),
        disruption={"consolidationPolicy": "WhenEmpty", "consolidateAfter": "1m"},
    )
    cluster.add_node(pool, pool=pool)
    cluster.deploy(pool)
    selector = {"spec": {"template": {"spec": {"nodeSelector": {names.NODE_POOL: pool}}}}}
    cluster.server.patch(kinds.DEPLOYMENTS.ref(pool, "default"), selector)
    await cluster.run_for(30)
    cluster.set_conditions(NODE_CLAIMS.ref(pool), "Drifted")


async def until_gone(cluster, name, timeout_s):
    await cluster.until(lambda: not cluster.server.has(NODE_CLAIMS.ref(name)), timeout_s)


def list_capacity_types(cluster):
    return [get_requirements(c)[names.CAPACITY_TYPE, "In"]["values"][0] for c in cluster.created]


def list_pool_warnings(cluster):
    events = (e for e in cluster.get_all(EVENTS) if e["involvedObject"]["kind"] == "NodePool")
    return [(e["involvedObject"]["name"], e["reason"]) for e in events if e["type"] == "Warning"]


@with_cluster(BESIDE)
async def test_after_a_spot_shortage_other_nodes_ask_for_on_demand_too(cluster):
    await add_drifted(cluster, "a")
    await add_drifted(cluster, "b")
    cluster.karpenter.sold_out = {names.SPOT}
    await cluster.start(unmoor__maxConcurrentCommands="1", **SETTINGS)

    await until_gone(cluster, "a", 300)
    await until_gone(cluster, "b", 300)

    assert list_capacity_types(cluster) == [names.SPOT, names.ON_DEMAND, names.ON_DEMAND]
    [failed] = (c for c in cluster.get_all(DISRUPTIONS) if c["status"]["phase"] == "Cancelled")
    assert failed["status"]["insufficientCapacity"] is True
    assert "insufficient capacity: the NodeClaim was deleted" in cluster.events("ReplacementFailed")


@with_cluster(BESIDE)
async def test_a_claim_that_is_deleted_before_a_step_sees_it_is_not_created_again(cluster):
    await add_drifted(cluster, "a")
    cluster.karpenter.launches = False
    create = cluster.server.create

    def create_and_delete(ref, *args, **options):
        created = create(ref, *args, **options)
        if ref.kind == NODE_CLAIMS.kind:
            names_created.append(ref.name)
            cluster.server.delete(ref)
            cluster.view.forget(ref.kind, ref.key, created["metadata"]["uid"])
        return created

    names_created, cluster.server.create = [], create_and_delete
    await cluster.start(**SETTINGS)
    await cluster.until(lambda: "Cancelled" in cluster.phases() or len(names_created) > 1)

    assert len(names_created) == 1
    assert cluster.get_all(DISRUPTIONS)[0]["status"]["insufficientCapacity"] is True


@pytest.mark.parametrize(
    ("reason", "message", "is_shortage"),
    [
        ("InsufficientCapacityError", "", True),
        ("LaunchFailed", "creating instance, InsufficientInstanceCapacity: sold out", True),
        ("VCPULimitExceeded", "", True),
        ("SpotQuotaExceeded", "", True),
        ("InsufficientFreeAddressesInSubnet", "", True),
        ("ZonalAllocationFailure", "", True),
        ("SubscriptionQuotaReached", "", True),
        ("SKUNotAvailable", "", True),
        ("RequestLimitExceeded", "throttled", False),
        ("Unauthorized", "not allowed to call ec2:CreateFleet", False),
    ],
)
@with_cluster(BESIDE)
async def test_the_launched_condition_can_report_a_shortage(cluster, reason, message, is_shortage):
    await add_drifted(cluster, "a")
    cluster.karpenter.launches = False
    await cluster.start(**SETTINGS)
    await cluster.until(lambda: cluster.created)
    launched = {"type": "Launched", "status": "Unknown", "reason": reason, "message": message}
    status = {"conditions": [launched | {"lastTransitionTime": cluster.now()}]}
    claim = NODE_CLAIMS.ref(cluster.created[0]["metadata"]["name"])

    cluster.server.patch(claim, {"status": status}, subresource="status")

    await cluster.until(lambda: not cluster.server.has(claim), 10 if is_shortage else 60)
    [command] = cluster.get_all(DISRUPTIONS)
    assert command["status"].get("insufficientCapacity", False) is is_shortage
    assert reason in command["status"]["message"]


@pytest.mark.slow
@pytest.mark.parametrize("recovered", [names.SPOT, names.ON_DEMAND])
@with_cluster(BESIDE)
async def test_no_capacity_for_hours(cluster, recovered):
    await add_drifted(cluster, "a")
    cluster.karpenter.sold_out = {names.SPOT, names.ON_DEMAND}
    await cluster.start(**SETTINGS)
    await cluster.run_for(2 * HOUR_S)

    assert 5 < len(cluster.created) < 25
    assert list_pool_warnings(cluster) == [("a", "InsufficientCapacity")]
    assert cluster.events("DeprovisioningHeld") == ""
    cluster.add_node("empty", pool="a")
    await until_gone(cluster, "empty", 300)

    cluster.karpenter.sold_out.remove(recovered)
    await until_gone(cluster, "a", HOUR_S)
    assert list_capacity_types(cluster)[-1] == recovered


@pytest.mark.slow
@pytest.mark.parametrize(
    ("has_canary", "reason"), [("true", "RolloutHalted"), ("false", "DeprovisioningHeld")]
)
@with_cluster(BESIDE)
async def test_a_pool_whose_nodes_never_initialize(cluster, has_canary, reason):
    await add_drifted(cluster, "a")
    cluster.karpenter.broken_pools = {"a"}
    await cluster.start(unmoor__driftCanary=has_canary, timing__replacementTimeout="2m", **SETTINGS)
    await cluster.run_for(2400)

    assert set(list_pool_warnings(cluster)) == {("a", reason)}
    assert "Initialized is not True" in cluster.events(reason)
    await add_drifted(cluster, "b")
    await until_gone(cluster, "b", 300)

    cluster.karpenter.broken_pools = set()
    await until_gone(cluster, "a", 2400)
