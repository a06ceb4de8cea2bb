"""A command whose drain makes no progress needs a cause in the status, and an alert."""

from functools import partial

import pytest

from tests.invariants.judge.blocked import BlockedDrainChecker
from tests.support.sim import disruption_bugs
from tests.support.sim.simulated_cluster import BESIDE, LONG_DRAINS, with_cluster
from tests.swarm.status import AlertReader, StatusReader
from unmoor.model import kinds
from unmoor.model.moment import MINUTE
from unmoor.sim import fixtures
from unmoor.sim.node.pod_start import START_SECONDS

pytestmark = pytest.mark.slow

SLOW_PROBE = {"tcpSocket": {"port": 80}, "periodSeconds": 60, "failureThreshold": 60}


async def start_drain(cluster, start_s=5, **container):
    """Let a drift command evict the first of two members."""
    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    cluster.add_node("old")
    pod = fixtures.pod_template("db", {START_SECONDS: str(start_s)})
    pod["spec"]["containers"][0] |= container
    spec = {"replicas": 2, "podManagementPolicy": "Parallel"}
    cluster.create(fixtures.workload(kinds.STATEFUL_SETS, "db", "default", pod, **spec))
    await cluster.start(**LONG_DRAINS)
    await cluster.until(lambda: cluster.count_ready() == 2, start_s + MINUTE)
    cluster.set_conditions(kinds.NODE_CLAIMS.ref("old"), "Drifted")
    await cluster.until(lambda: cluster.count_ready() == 1)


async def block_drain(cluster, **container):
    await start_drain(cluster, **container)
    cluster.create(fixtures.pdb("db", "default", "db", maxUnavailable=0))


async def check_after(cluster, seconds):
    """Return the number of blocked drains, and the violations."""
    await cluster.run_for(seconds)
    judge, alerts = cluster.checker.judge, AlertReader()
    judge.set_time()
    alerts.add(cluster.metrics)
    read_alerts = partial(alerts.read, cluster.process.controller)
    read_causes = StatusReader(cluster.env).read_causes
    checker = BlockedDrainChecker(judge.judge.timeline, read_causes, read_alerts)
    violations = await checker.check()
    return checker.checked, violations


@pytest.mark.parametrize("container", [{}, {"startupProbe": SLOW_PROBE}], ids=["fast", "slow"])
@with_cluster(BESIDE)
async def test_a_blocked_command_is_reported_after_eleven_minutes(cluster, container):
    """Pods that may start slowly do not delay the alert while none of them is starting."""
    await block_drain(cluster, **container)

    assert await check_after(cluster, 10 * MINUTE) == (0, [])
    assert await check_after(cluster, 3 * MINUTE) == (1, [])


@with_cluster(BESIDE)
async def test_a_drain_is_not_blocked_while_a_slow_successor_starts(cluster):
    await start_drain(cluster, start_s=15 * MINUTE)

    assert await check_after(cluster, 13 * MINUTE) == (0, [])
    assert cluster.phases() == ["Deleting"]
    assert not cluster.events("DeprovisioningStalled")


@pytest.mark.parametrize("bug", [disruption_bugs.StallNotMarked, disruption_bugs.StallNotCounted])
@with_cluster(BESIDE)
async def test_a_missing_alert_is_found(cluster, bug):
    cluster.plant(bug())
    await block_drain(cluster)

    _, violations = await check_after(cluster, 13 * MINUTE)

    assert "the drain of old is blocked for 11 minutes, with no alert" in violations
