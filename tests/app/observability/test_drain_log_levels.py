"""An ordinary drain logs no warning; one that is stuck does."""

import pytest

from tests.support.scenarios import objects
from tests.support.scenarios.telemetry import capture_telemetry
from unmoor.app.observability.log_messages import format_verdict
from unmoor.drain.evictions.events import STALLED_S, STRICT_PDB_STALLED_S
from unmoor.model import kinds
from unmoor.steps.verdict import Method, Reason, Verdict

POOL = "shop"


async def deploy(cluster, **pdb):
    """Run six pods behind a PDB on two nodes, and return the nodes."""
    ref, body = objects.settings(
        "karpenter",
        timing__consistencyCheckInterval="1s",
        timing__drainPollInterval="5s",
        timing__disruptionInterval="60s",
    )
    await cluster.api.patch(ref, {"data": body["data"]})
    await cluster.create_pool(POOL)
    nodes = await cluster.create_nodes(POOL, "a", "b")
    await cluster.deploy_with_pdb(POOL, 6, **pdb)
    return nodes


def reasons(telemetry, *levels):
    return {
        line.get("reason", line["message"]) for line in telemetry.lines if line["level"] in levels
    }


@pytest.mark.parametrize(("is_warning", "level"), [(True, "warning"), (False, "info")])
def test_a_verdict_that_does_not_block_is_logged_at_its_level(is_warning, level):
    verdict = Verdict(
        subject=kinds.NODES.ref("a"),
        method=Method.TERMINATION,
        reason=Reason.DRAINED,
        message="text",
        is_warning=is_warning,
        is_blocking=False,
    )

    assert format_verdict(verdict)[0] == level


def test_drain_behind_working_pdb_logs_no_warning():
    async def scenario(cluster):
        nodes = await deploy(cluster, maxUnavailable=1)
        await cluster.create_nodes(POOL, "c", "d")
        for node in nodes:
            await cluster.begin_drain(node)
        await cluster.wait_until_gone(*map(kinds.NODES.ref, nodes))
        await cluster.wait_for_pods(POOL, "web", 6)
        events = await cluster.list_objects(kinds.EVENTS)
        drains = {(e.reason, e.type) for e in events if e.reason.endswith("Draining")}
        assert drains == {("Draining", "Normal")}

    telemetry = capture_telemetry(scenario)

    assert reasons(telemetry, "warning", "error") == set()
    assert {"budget", "pods-left", "inconsistent"} <= reasons(telemetry, "debug")


@pytest.mark.parametrize(
    ("wait_s", "is_logged"), [(STRICT_PDB_STALLED_S - 10, False), (STRICT_PDB_STALLED_S + 10, True)]
)
def test_pdb_that_needs_all_its_pods_warns_early(wait_s, is_logged):
    async def scenario(cluster):
        node, _ = await deploy(cluster, maxUnavailable=0)
        await cluster.begin_drain(node)
        await cluster.clock.sleep(wait_s)
        events = await cluster.list_objects(kinds.EVENTS)
        assert (("FailedDraining", "Warning") in {(e.reason, e.type) for e in events}) == is_logged

    telemetry = capture_telemetry(scenario)

    assert reasons(telemetry, "warning") == ({"budget"} if is_logged else set())
    assert reasons(telemetry, "error") == {"inconsistent"}


@pytest.mark.parametrize(
    ("wait_s", "expected"), [(STALLED_S - 30, set()), (STALLED_S + 30, {"budget", "pods-left"})]
)
def test_pdb_that_does_not_recover_warns_once_the_drain_has_stalled(wait_s, expected):
    async def scenario(cluster):
        node, _ = await deploy(cluster, minAvailable=6)
        # A seventh pod that never becomes ready could give the PDB a disruption, but does not.
        ref, body = objects.pod("gated", namespace=POOL, schedulingGates=[{"name": "wait"}])
        body["metadata"]["labels"] = {"app": "web"}
        await cluster.apply((ref, body))

        async def is_counted():
            return (await cluster.find(kinds.PDBS.ref("web", POOL)))["status"]["expectedPods"] == 7

        await cluster.eventually("the PDB counts the pod", is_counted)
        await cluster.begin_drain(node)
        await cluster.clock.sleep(wait_s)
        assert bool(await cluster.events("FailedDraining", node)) == bool(expected)

    assert reasons(capture_telemetry(scenario), "warning", "error") == expected
