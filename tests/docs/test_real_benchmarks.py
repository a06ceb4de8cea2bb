"""The parts of the benchmarks with real Karpenter that can run on a simulated cluster."""

import asyncio
import gzip
import json
from types import SimpleNamespace

import msgspec
import pytest

from tests.bench import (
    availability_meter,
    calibration,
    external_drains,
    head_to_head,
    leftovers,
    policies,
    results,
    rollout,
    rollout_replay,
    unfinished,
)
from tests.bench.harness import ROOT, BenchSize
from tests.promise import drainers, simulated
from tests.support import builders
from unmoor.model import kinds, names
from unmoor.model.core.taint import Taint
from unmoor.model.core.workload import Deployment, StatefulSet
from unmoor.runtime.cache.store import Store
from unmoor.sim import virtual_time
from unmoor.sim.replay.run import configure
from unmoor.sim.replay.trace_cluster import TraceCluster, build_snapshot
from unmoor.snapshot.instance_types import PriceSource

REAL_DUMP = ROOT / "tests/data/karpenter-n100.json.gz"


@pytest.mark.slow
def test_calibration_starts_from_the_dump_of_each_real_run(tmp_path):
    """Its trace has one Deployment, from which the model would provision a few nodes."""
    start = json.loads(gzip.decompress(REAL_DUMP.read_bytes()))
    runs = {
        name: {"nodes_before": 103, "evictions": evictions, head_to_head.START: start}
        for name, evictions in zip(policies.BASELINES, (5, 3), strict=True)
    }
    size = BenchSize(trace_minutes=0.01, trace_deployments=1)._asdict()
    saved = {"size": size, "raw": {"seeds": {"7": runs}}}
    results.write_json(tmp_path / "head-to-head-trace.json", saved)

    raw = calibration.run(BenchSize(), tmp_path)

    figures = {figure.name: figure.value for figure in calibration.read(raw)}
    assert figures["trace: nodes before, model, seed 7"] == 103
    assert figures["trace: evictions, real"] == 5
    assert figures["trace with Balanced: evictions, real, seed 7"] == 3


@pytest.mark.slow
def test_a_busy_rollout_with_kills_reports_its_restarts_and_leaves_nothing_behind(tmp_path):
    scenario = rollout.build_scenario("busy", seed=1, deployments=3, minutes=50)
    trace = scenario.generate_trace()
    snapshot = build_snapshot(trace, scenario.seed, PriceSource())
    (tmp_path / "log").touch()
    process = SimpleNamespace(poll=lambda: None)
    karpenter = SimpleNamespace(catalog=trace.catalog, process=process, log_file=tmp_path / "log")

    async def play():
        env = TraceCluster(snapshot, mode="beside")
        configure(env, scenario)
        async with env, asyncio.TaskGroup() as tasks:
            model, unmoor = env.karpenter(), env.unmoor()

            async def restart():
                await unmoor.kill()
                await unmoor.start()

            await model.start()
            await unmoor.start()
            killer = rollout.Killer(lambda: tasks.create_task(restart()), 240)
            cluster = rollout.RealCluster(karpenter, env.ctx.store, env.api, env.clock)
            result = await rollout.play("unmoor", cluster, scenario, killer)
            await unmoor.stop()
            await model.stop()
            return result, len(env.ctx.store.present_nodes())

    result, nodes = virtual_time.run(play())

    assert (result["isFinished"], result["workloadsDown"]) == (True, 0)
    assert result[rollout.RESTARTS] == (result["rolloutSeconds"] + 600) // 240
    assert result[rollout.LEFT_BEHIND] == []
    assert result[unfinished.BLOCKING_PDBS] == {}
    assert result["nodesAfter"] >= nodes > 0
    assert (result["workloads"], *result["templateChangeSeconds"]) == (3, 2)


@pytest.mark.slow
def test_a_stopped_rollout_names_the_pdb_that_blocks_its_nodes():
    """The four pods of app-0 need 179 s to start, and its PDB lets Karpenter move one at a time."""
    scenario = rollout.build_scenario("good", seed=2, deployments=3, minutes=8)

    run = rollout_replay.measure(policies.DEFAULT_PAIR.karpenter, scenario, rollout.DEFAULT_BUDGET)

    blocking = run[unfinished.BLOCKING_PDBS]
    assert not run["isFinished"]
    assert 0 < len(blocking) <= run["driftedNodesAfter"]
    assert {pdb for pdbs in blocking.values() for pdb in pdbs} == {"default/app-0"}


@pytest.mark.slow
def test_a_replay_has_the_budget_of_its_case_and_a_forecast():
    scenario = rollout.build_scenario("good-100", seed=1, deployments=3, minutes=0.5)

    closed = rollout_replay.measure(policies.DEFAULT_PAIR.unmoor, scenario, "0")
    large = rollout_replay.measure(policies.DEFAULT_PAIR.unmoor, scenario, "100%")

    assert (closed["commands"], closed[rollout_replay.FORECAST]) == (0, None)
    assert large["commands"] > 0
    assert large[rollout_replay.FORECAST] > 0


def test_the_floor_is_that_of_the_rolling_update():
    def compute(kind, replicas, **spec):
        body = {"metadata": {"name": "web"}, "spec": {"replicas": replicas, **spec}}
        return availability_meter.compute_floor(msgspec.convert(body, kind))

    assert [compute(Deployment, n) for n in (0, 1, 3, 4, 8)] == [0, 1, 3, 3, 6]
    assert compute(Deployment, 3, strategy={"rollingUpdate": {"maxSurge": 0}}) == 2
    assert compute(Deployment, 3, strategy={"type": "Recreate"}) == 0
    assert [compute(StatefulSet, n) for n in (1, 8)] == [0, 7]


def test_a_loss_below_the_floor_counts_but_a_surge_and_a_scale_down_do_not():
    store, now = Store(), SimpleNamespace(mono=0.0)

    def scale(replicas):
        spec = {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}}
        body = {"metadata": {"name": "web", "namespace": "default", "uid": "web"}, "spec": spec}
        store.put(kinds.DEPLOYMENTS, msgspec.convert(body, Deployment))

    pods = [builders.pod(f"web-{n}", namespace="default") for n in range(4)]
    store.put(kinds.NODES, builders.node("a"))
    scale(3)
    for pod in pods[:3]:
        store.put(kinds.PODS, pod)
    meter = availability_meter.AvailabilityMeter(store, SimpleNamespace(now=lambda: now))

    now.mono = 10
    store.put(kinds.PODS, pods[3])
    store.drop(kinds.PODS, pods[0])
    now.mono = 20
    store.drop(kinds.PODS, pods[1])
    scale(2)
    assert meter.get_result()["workloadsBelowFloor"] == 0

    now.mono = 30
    store.drop(kinds.PODS, pods[2])
    now.mono = 40
    scale(1)
    result = meter.get_result()
    assert result["firstFallsBelowFloor"] == {
        "Deployment default/web": {"at_s": 30, "available": 1, "floor": 2}
    }
    assert result["readyPods"] == [(0, 3, 3), (20, 2, 2), (30, 1, 2), (40, 1, 1), (40, 1, 1)]


def test_what_counts_as_left_behind():
    tainted = builders.node("b", taints=(Taint(key=names.DISRUPTED, effect="NoSchedule"),))
    unused = builders.node_claim("m-b", annotations={names.REPLACEMENT_FOR: "drift-1"})
    clean = builders.node(), builders.node_claim(), builders.pod()
    unready = builders.pod("web-2", is_ready=False)

    found = leftovers.find_leftovers(builders.make_view(*clean, tainted, unused, unready), ())

    assert list(found) == [
        f"Node b has the taint {names.DISRUPTED}",
        "NodeClaim m-b is still marked as a replacement",
        "Pod web-2 is not ready",
    ]


def test_a_pod_that_never_had_a_node_is_not_left_behind():
    waiting, placed, later = (builders.pod(name, on="", is_ready=False) for name in "abc")
    before = leftovers.find_unscheduled_pods(builders.make_view(waiting, placed, builders.pod()))
    placed = builders.pod("b", is_ready=False)

    found = leftovers.find_leftovers(builders.make_view(waiting, placed, later), before)

    assert list(found) == ["Pod b is not ready", "Pod c is not ready"]


def test_anything_left_behind_is_an_error():
    totals = dict.fromkeys(rollout.MEASURES["good"], 1) | {"nodesBefore": 9, "isFinished": True}
    totals |= {"secondsPerNode": {}, "driftedNodesAfter": 0}
    own = {rollout.RESTARTS: 6, rollout.LEFT_BEHIND: ["Node b is cordoned"], "nodesAfter": 2}
    seeds = {"1": {"Karpenter": totals, "unmoor": totals | own}}
    raw = {"cases": {"busy": seeds}, "failed": [], "bake_s": 180, "limit_s": 3000}

    figures = {figure.name: figure for figure in rollout.read(raw)}

    assert [name for name in figures if figures[name].is_error] == [
        "busy: things that unmoor left behind"
    ]
    assert figures["busy: restarts of unmoor in a run"].value == 6
    assert figures["busy, nodes ten minutes later / Karpenter's, highest"].value == 2


@pytest.mark.slow
def test_external_drains_count_the_workloads_of_a_shared_node():
    case = external_drains.generate_case(1, drainers.KUBECTL_DRAIN)
    runs = {}
    for actor in external_drains.ACTORS:
        result = virtual_time.run(simulated.perform(case, actor, external_drains.SharedNodeRun))
        runs[actor] = [external_drains.summarize(case, result)]

    figures = {f.name: f.value for f in external_drains.read({case.method: runs})}

    unprotected = sum(workload.pdb == "none" for workload in (case, *case.others))
    assert figures["workloads"] == 10
    assert figures["kubectl drain, alone: workloads that went down"] == unprotected > 0
    assert figures["kubectl drain, webhook: workloads below their floor"] == 0
    assert figures["drains that did not finish"] == 0
