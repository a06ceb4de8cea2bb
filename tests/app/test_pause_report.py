"""What ``unmoor pause`` says of a running command is what the controller then does."""

import json
from datetime import timedelta

import msgspec
import pytest

from tests.compatibility.clusters import (
    CONSOLIDATE,
    MODES,
    OPTIONS,
    RUNNING,
    get_phase,
    start_pool,
)
from tests.support.app.kubectl_dumps import load_snapshot
from tests.support.app.rollouts import annotated, busy_node, dump, rolled_pool
from tests.support.app.running_work import PROTECTED, after
from tests.support.lifecycle.beside import add_oversized, reach, untaint
from tests.support.sim.simulated_cluster import BESIDE, POOL, SimulatedCluster, with_cluster
from unmoor.analysis import history
from unmoor.analysis.explain.node import explain_node
from unmoor.app import pause_report
from unmoor.app.pause import Pauser, PauseRequest
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.model.disruption import Disruption
from unmoor.model.moment import rfc3339
from unmoor.model.state.pause import Pause
from unmoor.sim.virtual_time import run
from unmoor.steps.verdict import Reason

SETTINGS = kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, "karpenter")


async def pause(cluster, pools, wanted=Pause(reason="incident")):
    pauser = Pauser(cluster.env.api, cluster.env.clock, PauseRequest(wanted, pools, SETTINGS))
    running = await pause_report.list_running(pauser)
    assert [change.result async for change in pauser.change()] == ["paused"]
    return await pause_report.report_pause(pauser, running)


def get_all(cluster, resource):
    return {item["metadata"]["name"]: item for item in cluster.get_all(resource)}


@pytest.mark.slow
@pytest.mark.parametrize("phase", [phase.title() for phase in RUNNING])
@pytest.mark.parametrize("mode", MODES)
def test_the_report_comes_true_in_every_phase(mode, phase):
    async def play():
        async with SimulatedCluster(mode, **OPTIONS[mode]) as cluster:
            await start_pool(cluster, 1, "1")
            [old] = get_all(cluster, kinds.NODES)
            types = ["m5.large", "m5.2xlarge"] if mode == "standalone" else ["small", "large"]
            required = cluster.server.get(POOL)["spec"]["template"]["spec"]["requirements"]
            wider = [
                r | {"values": types} if r["key"] == names.INSTANCE_TYPE else r for r in required
            ]
            cluster.server.patch(POOL, {"spec": {"template": {"spec": {"requirements": wider}}}})
            cluster.server.patch(POOL, CONSOLIDATE)
            await cluster.until(lambda: phase in cluster.phases(), 600)
            if (mode, phase) == ("standalone", "Deleting"):
                await cluster.run_for(0.5)  # The node's deletion follows the change of phase.
            [report] = await pause(cluster, ["default"] * (mode == "beside"))
            await cluster.run_for(150)
            return old, report, get_all(cluster, kinds.NODES), get_all(cluster, kinds.DISRUPTIONS)

    old, report, nodes, commands = run(play())

    is_kept = phase in {"Pending", "Launching"} or (mode, phase) == ("beside", "Deleting")
    assert (report.phase, report.outcome) == (phase, "cancelled" if is_kept else "continues")
    assert report.kept == (old,) * is_kept
    assert [get_phase(c) for c in commands.values()] == ["Cancelled" if is_kept else "Succeeded"]
    assert (old in nodes) == is_kept
    if is_kept:
        assert not {"taints", "unschedulable"} & nodes[old]["spec"].keys()
    if phase != "Deleting":
        assert len(nodes) == 1


@with_cluster(BESIDE)
async def test_a_command_across_pools_goes_on_in_the_pool_that_is_not_paused(cluster):
    for name in ("default", "batch"):
        cluster.add_pool(name)
        cluster.add_node(name, pool=name)
    cluster.add_pool("idle")
    await cluster.start(timing__consolidationValidationDelay="30s")
    await cluster.until(lambda: len(cluster.tainted()) == 2)

    assert await pause(cluster, ["idle"]) == []
    [report] = await pause(cluster, ["batch"])
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])

    assert (report.outcome, report.kept, report.not_paused) == ("reduced", ("batch",), ("default",))
    assert (cluster.get_names(kinds.NODES), cluster.tainted()) == (["batch"], [])


@pytest.mark.parametrize("pools", [[], ["default"]], ids=["cluster", "pool"])
@with_cluster(BESIDE)
async def test_events_give_the_reason_and_disruption_continues_after_the_end(cluster, pools):
    add_oversized(cluster)
    await reach(cluster, "Launching")
    cluster.karpenter.launches, until = True, cluster.env.clock.now().wall + timedelta(minutes=3)

    await pause(cluster, pools, Pause("ops", "incident", until))
    await cluster.run_for(170)

    assert cluster.phases() == ["Cancelled"]
    for event in ("DeprovisioningPaused", "DeprovisioningBlocked"):
        assert f"paused by ops until {rfc3339(until)}: incident" in cluster.events(event)
    await cluster.until(lambda: "Succeeded" in cluster.phases())


@pytest.mark.parametrize("cause", ["pause", "uncordon"])
@with_cluster(BESIDE)
async def test_a_cancelled_drain_counts_its_moved_pods_and_a_pause_is_no_warning(cluster, cause):
    add_oversized(cluster)
    await reach(cluster, "Deleting")
    await cluster.until(lambda: len(cluster.get_all(kinds.PODS)) == 2)

    if cause == "pause":
        await pause(cluster, ["default"])
    else:
        untaint(cluster)
    await cluster.until(lambda: cluster.phases() == ["Cancelled"])

    [command] = cluster.get_all(kinds.DISRUPTIONS)
    entry = history.build_entry(msgspec.convert(command, Disruption))
    assert (entry.pods_moved, entry.real_saving_per_hour) == (1, None)
    assert history.sum_entries([entry]).pods_moved == 1
    warnings = {v.needs_attention for v in cluster.verdicts if "is paused" in v.message}
    assert warnings == ({False} if cause == "pause" else set())


@pytest.mark.parametrize(
    ("budget", "protection", "remedy"),
    [
        ("1", PROTECTED, "first solve the problem of node a"),
        ("0", PROTECTED, "raise the budget"),
        ("1", {}, "raise the budget"),
    ],
)
def test_resume_and_explain_name_the_stuck_node_that_uses_the_budget(budget, protection, remedy):
    node, claim, pod = busy_node("a")
    node["metadata"]["deletionTimestamp"] = after(seconds=-90)
    pool, pod = rolled_pool(budgets=[budget]), annotated(pod, protection)
    snapshot = load_snapshot(*json.loads(dump(pool, node, claim, pod, *busy_node("b")))["items"])

    holds = pause_report.list_remaining_holds(snapshot, ())

    assert {remedy in message for _, message in holds} == {True}
    because = explain_node(snapshot.store, snapshot.moment, snapshot.store.node("b")).because
    assert {
        remedy in gate.remedy for gate in because if gate.reason == Reason.BUDGET_EXHAUSTED
    } == {True}


def test_a_budget_that_a_lost_node_uses_has_the_remedy_for_that_node():
    node, claim, pod = busy_node("a")
    ready = {"type": "Ready", "status": "Unknown", "lastTransitionTime": after(seconds=-600)}
    node["status"]["conditions"] = [ready]
    objects = (rolled_pool(budgets=["1"]), node, claim, pod, *busy_node("b"))
    snapshot = load_snapshot(*json.loads(dump(*objects))["items"])

    (_, message), *_ = pause_report.list_remaining_holds(snapshot, ())

    assert "node a is NotReady" in message
    assert "raise the budget" not in message
