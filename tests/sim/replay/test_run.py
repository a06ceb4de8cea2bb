"""``unmoor sim replay`` on dumps whose outcome can be worked out by hand."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from tests.support.app.node_group_dumps import (
    CREATED_AT,
    load_snapshot,
    node,
    pdb,
    pod,
    protected_node,
    write_dump,
)
from unmoor.app.cli import main
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import CloudError
from unmoor.sim import fixtures, virtual_time
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.replay.run import ReplayReport, ReplayScenario, configure, replay
from unmoor.sim.replay.violations import ViolationKind
from unmoor.sim.replay.world import Restored

VIRTUAL_S = 600
TWO_NODES = (protected_node("a"), node("b"), pod("web-0", "a"), pod("web-1", "b"))


def run_replay(directory: Path, *objects: JSON, churn: float = 0, **extra: Any) -> ReplayReport:
    scenario = ReplayScenario(hours=0.05, churn=churn, **extra)
    report = virtual_time.run(replay(load_snapshot(directory, *objects), scenario))
    assert not report.crashes
    return report


def violation_kinds(report: ReplayReport) -> set[str]:
    return {violation.kind for violation in report.violations}


@pytest.mark.parametrize("owner", ["ReplicaSet", "StatefulSet", "CloneSet"])
def test_pods_move_within_pdb_when_owner_is_missing(tmp_path: Path, owner: str) -> None:
    pods = [pod(f"web-{number}", "b", owner=owner) for number in range(3)]
    report = run_replay(tmp_path, protected_node("a"), node("b"), pdb("web", 1), *pods)
    stats = report.stats
    assert (report.removed_nodes, stats.evictions, violation_kinds(report)) == (("b",), 3, set())
    assert (stats.price_per_hour_before, stats.price_per_hour_after) == (0.192, 0.096)
    assert 0.096 * 0.05 < (stats.spent or 0) < 0.192 * 0.05


@pytest.mark.parametrize("owner", ["ReplicaSet", "StatefulSet", "CloneSet"])
@pytest.mark.parametrize(("wait", "down"), [("5m", 0), ("off", 1)])
def test_one_replica_stays_ready_without_pdb(
    tmp_path: Path, owner: str, wait: str, down: int
) -> None:
    pods = [pod(f"web-{name}", name, owner=owner) for name in "bc"]
    nodes = (protected_node("a"), node("b"), node("c"))
    report = run_replay(tmp_path, *nodes, *pods, settings={"unmoor.lastReplicaWait": wait})
    assert (report.removed_nodes, report.stats.unfinished_commands) == (("b", "c"), 0)
    assert report.violation_counts[ViolationKind.REPLICATED_WORKLOAD_DOWN] == down


@pytest.mark.parametrize(("replicas", "is_down"), [(1, (True, False)), (2, (False, True))])
def test_downtime_is_reported_by_replica_count(
    tmp_path: Path, replicas: int, is_down: tuple[bool, bool]
) -> None:
    pods = [pod(f"web-{number}", "b") for number in range(replicas)]
    settings = {"unmoor.lastReplicaWait": "off"}
    stats = run_replay(tmp_path, protected_node("a"), node("b"), *pods, settings=settings).stats
    seconds = (stats.single_replica_downtime_seconds, stats.multi_replica_downtime_seconds)
    assert tuple(0 < value < 10 for value in seconds) == is_down
    assert (stats.provisioned_nodes, stats.unplanned_nodes) == (0, 0)


def test_restored_uids_are_not_issued_again() -> None:
    first, second = (ApiServer(clock=lambda: virtual_time.EPOCH, seed=1) for _ in range(2))
    ref, body = fixtures.manifest(kinds.NODES, "a")
    restored = second.restore(ref, first.create(ref, body))
    created = second.create(*fixtures.manifest(kinds.NODES, "b"))
    assert created["metadata"]["uid"] != restored["metadata"]["uid"]


def test_a_command_that_outlasts_the_replay_is_unfinished(tmp_path: Path) -> None:
    stats = run_replay(tmp_path, *TWO_NODES, settings={"unmoor.loadBalancerWait": "1h"}).stats
    assert (stats.unfinished_commands, stats.last_command_end_seconds) == (1, 0)


def test_restored_cluster_is_stable_without_controller(tmp_path: Path) -> None:
    failing = pod("api-0", "a") | {"status": {"phase": "Running"}}
    snapshot = load_snapshot(tmp_path, *TWO_NODES, failing, pod("agent-0", "a", owner="DaemonSet"))

    async def scenario() -> None:
        async with Restored(snapshot) as env:
            assert abs((env.clock.wall() - snapshot.moment.wall).total_seconds()) < 1
            await env.clock.sleep(VIRTUAL_S)
            before, after = (
                [(obj.uid, obj.node_name, obj.is_ready) for obj in view.sorted(kinds.PODS)]
                for view in (snapshot.store, env.ctx.store)
            )
            assert after == before

    virtual_time.run(scenario())


def test_a_node_group_gets_a_cheaper_replacement(tmp_path: Path) -> None:
    pods = (pod("web-0", "a", "1500m"), pod("web-1", "b", "1500m"))
    report = run_replay(tmp_path, protected_node("a"), node("b", "m5.4xlarge"), *pods)
    assert [(c.action, c.phase) for c in report.commands] == [
        ("consolidation/replace", "Succeeded")
    ]
    assert report.stats.price_per_hour_after == 0.192


def test_consolidation_violations(tmp_path: Path) -> None:
    unreplicated = (pod("solo-0", "b"), pod("bare", "b", owner=""))
    assert violation_kinds(run_replay(tmp_path, *TWO_NODES, *unreplicated)) == {
        "workloadDown",
        "nakedPodLost",
    }


def test_forced_drain_violations(tmp_path: Path) -> None:
    term = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
    anti_affinity = {
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": term}]
    }
    spread_pod = pod("web-1", "b", affinity={"podAntiAffinity": anti_affinity})
    spread_pod["metadata"]["annotations"] = {names.DO_NOT_EVICT: "true"}
    deleting = node("b", deletionTimestamp=CREATED_AT, annotations={names.DRAIN_DEADLINE: "10s"})
    others = (pod("web-0", "a"), pod("big-0", "b", "1800m"), pdb("web", 0))
    pair = (pod("api-0", "b"), pod("api-1", "b"))
    report = run_replay(tmp_path, protected_node("a"), deleting, spread_pod, *others, *pair)
    assert violation_kinds(report) == set(report.violation_counts) - {"nakedPodLost"}


def test_churn_is_deterministic_and_not_counted_as_eviction(tmp_path: Path) -> None:
    first, again, other = (
        run_replay(tmp_path, *TWO_NODES, churn=90, seed=seed) for seed in (1, 1, 2)
    )
    assert first == again
    assert first.stats != other.stats
    paused = run_replay(tmp_path, *TWO_NODES, churn=90, settings={"unmoor.paused": "true"}).stats
    assert paused.churn_events == first.stats.churn_events > 0
    assert paused.evictions == 0


def run_with_expectations(directory: Path, expect: str, *extra: str) -> Result:
    (directory / "expect").write_text(expect)
    flags = [f"--from={write_dump(directory, *TWO_NODES)}", f"--expect={directory / 'expect'}"]
    return CliRunner().invoke(main, ["sim", "replay", "--hours=0.02", *flags, *extra])


def test_met_expectations_pass(tmp_path: Path) -> None:
    result = run_with_expectations(
        tmp_path, "{atMost: {evictions: 1}, nodesRemoved: [b], podsKept: ['*-0']}"
    )
    assert result.exit_code == 0, result.output
    assert "nodes         2 -> 1" in result.stdout


def test_each_failed_expectation_is_named(tmp_path: Path) -> None:
    expect = """{atMost: {evictions: 0}, atLeast: {nodesAfter: 2}, nodesRemoved: [a],
        nodesKept: [b, c], podsKept: [default/web-*]}"""
    result = run_with_expectations(tmp_path, expect, "-ojson")
    assert result.exit_code == 1
    assert json.loads(result.stdout)["unmet"] == [
        "evictions is 1, expected at most 0",
        "nodesAfter is 1, expected at least 2",
        "nodesRemoved: unmoor kept a",
        "nodesKept: unmoor removed b",
        "nodesKept: 'c' matches nothing in the dump",
        "podsKept: unmoor evicted default/web-1",
    ]


@pytest.mark.parametrize(
    ("expect", "expected"),
    [
        ("{}", "contains no expectations"),
        ("atmost: {}", "unknown field `atmost`"),
        ("atMost: {moves: 1}", "'moves' is not reported"),
        ("atMost: {spent: .nan}", "finite"),
        ("atMost: [", "line"),
    ],
)
def test_invalid_expectations_are_rejected(tmp_path: Path, expect: str, expected: str) -> None:
    result = run_with_expectations(tmp_path, expect)
    assert result.exit_code == 1
    assert expected in result.stderr


def test_invalid_objects_do_not_abort_replay(tmp_path: Path) -> None:
    bare = {"kind": "Pod", "metadata": {"name": "bare"}}
    agent = {"kind": "DaemonSet", "metadata": {"name": "agent"}}
    lost, unversioned = pod("lost-0", "a"), pod("job-0", "a", owner="CloneSet")
    lost["metadata"]["namespace"] = "Not A Name"
    del unversioned["metadata"]["ownerReferences"][0]["apiVersion"]
    assert run_replay(tmp_path, *TWO_NODES, bare, agent, lost, unversioned).removed_nodes == ("b",)


@pytest.mark.parametrize(
    ("edit", "nodes"),
    [
        ("provisioner/workers.spec.weight=1", 1),
        ("provisioner/workers.spec.consolidation.enabled=false", 2),
        ("settings.unmoor.maxDisruptedNodes=0", 2),
    ],
)
def test_a_what_if_is_replayed(tmp_path: Path, edit: str, nodes: int) -> None:
    call = [
        "sim",
        "replay",
        "--from",
        str(write_dump(tmp_path, *TWO_NODES)),
        "--hours=0.05",
        "-o",
        "json",
    ]
    result = CliRunner().invoke(main, [*call, "--set", edit], catch_exceptions=False)
    assert json.loads(result.stdout)["figures"]["nodesAfter"] == nodes


class WrongAccountCloud(SimulatedCloud):
    """Finds no instance after three minutes, when the first Leases have become too old to count."""

    async def get(self, provider_id):
        if asyncio.get_running_loop().time() > 180:
            raise CloudError("not-found", f"instance {provider_id} not found")
        return await super().get(provider_id)

    async def list(self, cluster):
        return () if asyncio.get_running_loop().time() > 180 else await super().list(cluster)


@pytest.mark.parametrize("settings", [{}, {"timing.heartbeatTimeout": "45s"}])
def test_a_ready_node_that_the_cloud_does_not_find_stays(tmp_path, settings):
    snapshot = load_snapshot(tmp_path, protected_node("a"), pod("web-0", "a"))

    async def list_pods_after_replay():
        env = Restored(snapshot, settings=settings)
        env.cloud = WrongAccountCloud(env.api, snapshot.types)
        configure(env, ReplayScenario(settings=settings))
        async with env:
            process = env.unmoor()
            await process.start()
            await env.clock.sleep(1080)
            await process.stop()
            assert not env.ctx.store.node("a").is_deleting
            return [pod.name for pod in env.ctx.store.pods_on("a")]

    assert virtual_time.run(list_pods_after_replay()) == ["web-0"]
