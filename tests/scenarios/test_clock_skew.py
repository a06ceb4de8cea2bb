"""A controller whose wall clock differs from those of the kubelets and of Karpenter."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.support.scenarios.settings import SETTINGS
from tests.support.sim.machines import create_nodes, machine
from tests.support.sim.planted_bugs import CloudWrapper
from tests.support.sim.simulated_cluster import BESIDE_MODEL, V1ALPHA5, with_cluster
from tests.swarm.chaos import Interceptor
from unmoor.model import kinds
from unmoor.model.cluster import Lease, LeaseSpec
from unmoor.model.core.meta import ObjectMeta
from unmoor.policy.modes.karpenter_lease import LEASE_NAME, RESTART_GRACE_S
from unmoor.policy.modes.permission import get_karpenter_status
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import CloudError

START = datetime(2026, 1, 5, tzinfo=UTC)
AHEAD_S = 600.0
INVISIBLE_S = 200.0
"""Longer than the heartbeat timeout, and within the visibility window."""
UNTIL_UNKNOWN_S = 60.0
FIRST_COLLECTION_S = 5.0


class NotFoundCloud(CloudWrapper):
    async def get(self, provider_id):
        raise CloudError("not-found", f"no instance {provider_id}")

    async def list(self, _cluster):
        return ()


class InstancesNotFound(Interceptor):
    def wrap_cloud(self, cloud):
        return NotFoundCloud(cloud)


def is_collected(cluster):
    return all(
        "deletionTimestamp" in claim["metadata"] for claim in cluster.get_all(kinds.MACHINES)
    )


@pytest.mark.parametrize("is_restarted", [False, True], ids=["new-leader", "restart"])
@with_cluster(V1ALPHA5)
async def test_a_node_claim_is_kept_only_while_its_node_heartbeats(cluster, is_restarted):
    cluster.interceptor = InstancesNotFound()
    await cluster.start(**SETTINGS)
    env, process = cluster.env, cluster.process
    await create_nodes(cluster, machine("m1"))

    process.clock.skew_s = AHEAD_S
    if is_restarted:
        await process.kill()
        await process.start()
    else:
        process.controller.loop.start_leading()
    await env.clock.sleep(INVISIBLE_S)
    assert not is_collected(cluster)

    [name] = cluster.get_names(kinds.INSTANCES)
    env.kubelets.crash(name, 3600)
    cluster.server.patch(kinds.INSTANCES.ref(name), {"spec": {"terminate": True}})
    await env.clock.sleep(UNTIL_UNKNOWN_S)
    await process.kill()
    await process.start()
    await env.clock.sleep(FIRST_COLLECTION_S)
    assert is_collected(cluster)


def get_karpenter_state(cluster):
    return get_karpenter_status(cluster.view, cluster.process.clock.now()).state


@pytest.mark.parametrize("skew_s", [AHEAD_S, -AHEAD_S])
@with_cluster(BESIDE_MODEL)
async def test_karpenter_counts_as_running_only_while_it_renews_its_lease(cluster, skew_s):
    await cluster.start()
    cluster.process.clock.skew_s = skew_s

    await cluster.run_for(30)
    assert get_karpenter_state(cluster) == "alive"

    await cluster.karpenter.kill()
    await cluster.run_for(30)
    assert get_karpenter_state(cluster) == "stale"


@with_cluster(BESIDE_MODEL)
async def test_reading_an_expired_lease_after_a_restart_is_no_renewal(cluster):
    await cluster.run_for(30)
    await cluster.karpenter.kill()
    await cluster.run_for(30)

    await cluster.start()
    await cluster.run_for(1)

    assert get_karpenter_state(cluster) == "stale"


@with_cluster(BESIDE_MODEL)
async def test_commands_wait_for_the_first_renewal_after_a_restart(cluster):
    await cluster.run_for(30)
    await cluster.karpenter.kill()
    await cluster.start()
    clock = cluster.process.clock
    clock.skew_s = AHEAD_S

    await cluster.run_for(1)
    assert get_karpenter_status(cluster.view, clock.now()).is_restarting

    await cluster.run_for(RESTART_GRACE_S)
    assert not get_karpenter_status(cluster.view, clock.now()).is_restarting


@with_cluster(BESIDE_MODEL)
async def test_a_running_karpenter_is_recognized_again_after_a_failed_request(cluster):
    await cluster.start()
    clock = cluster.process.clock
    clock.skew_s = AHEAD_S
    await cluster.run_for(30)

    cluster.view.lease_request_failed_at = clock.now().mono
    await cluster.run_for(10)

    assert get_karpenter_state(cluster) == "alive"


def test_the_missed_renewals_of_a_stopped_karpenter_do_not_count_as_new():
    store, previous = Store(), None

    def deliver(renewed_s, seen_s):
        nonlocal previous
        renewed = START + timedelta(seconds=renewed_s)
        lease = Lease(metadata=ObjectMeta(name=LEASE_NAME), spec=LeaseSpec(renew_time=renewed))
        store.record_renewal(previous, lease, seen_s)
        previous = lease
        return store.last_renewal(lease.key).is_prompt

    assert [deliver(0, 0), deliver(2, 2)] == [False, True]
    store.lease_request_failed_at = 80
    assert [deliver(4, 83), deliver(6, 83.01), deliver(8, 83.02)] == [False, False, False]
    assert deliver(100, 100)
