"""Waves, schedules and estimates allow for a workload whose pods move in turns."""

import pytest

from tests.support.app.kubectl_dumps import load_snapshot
from tests.support.app.running_work import after, commands, drift_pool, pool, risks, settings
from tests.support.app.v1_dumps import member, read_report
from tests.support.app.workloads import deployment, owner, replica
from unmoor.model import names
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.estimate import estimate_drift
from unmoor.sim.apiserver.json_patch import merge

NO_CANARY = settings(driftCanary="false")
SMALL = {"requests": {"cpu": "100m"}}


def database(nodes, start_s=5, name="db", pod=None, kind="StatefulSet", **spec):
    pods = (
        replica(f"{name}-{index}", node, kind=kind, start_s=start_s, resources=SMALL)
        for index, node in enumerate(nodes)
    )
    return [owner(name, len(nodes), kind, **spec), *(merge(p, {"spec": pod or {}}) for p in pods)]


def drifted(nodes, **claim):
    return [item for name in nodes for item in member(name, "Drifted", **claim)]


def grace(seconds):
    return {"terminationGracePeriodSeconds": seconds}


@pytest.mark.parametrize(
    ("workload", "period", "sizes"),
    [
        pytest.param(database("abcd" * 2), "10m", [4], id="quick"),
        pytest.param(database("abcd" * 2, 240), "10m", [1] * 4, id="slow"),
        pytest.param(database("abcd", 180), "5m", [1] * 4, id="one per node"),
        pytest.param(database("abcd", 180), None, [2, 2], id="no deadline"),
        pytest.param(database("abcd", minReadySeconds=180), "5m", [1] * 4, id="minReadySeconds"),
        pytest.param(database("abcd", pod=grace(600)), None, [4], id="long grace period"),
        pytest.param(database("abcd", pod=grace(600)), "35m", [2, 2], id="slow stop"),
        pytest.param(database("abcd", 400, kind="ReplicaSet"), "5m", [1] * 4, id="ReplicaSet"),
    ],
)
def test_a_wave_takes_the_nodes_whose_turn_comes_in_time(workload, period, sizes):
    nodes = drifted("abcd", **{"terminationGracePeriod": period} if period else {})

    found = commands([drift_pool(), NO_CANARY, *nodes, *workload])

    assert [len(command["nodes"]) for command in found] == sizes
    assert not any("misses-turn" in risks(command) for command in found)


@pytest.mark.parametrize(("surge", "size"), [("all", 2), ("annotated", 3)])
def test_a_pod_that_surges_also_waits_for_its_own_successor(surge, size):
    items = [drift_pool(), settings(driftCanary="false", surge=surge)]
    items += drifted("abc", terminationGracePeriod="6m") + deployment("web", "abc", start_s=100)
    if surge == "all":
        items[0] = merge(items[0], {"metadata": {"annotations": {names.SURGE_BY_DEFAULT: "true"}}})

    assert len(commands(items)[0]["nodes"]) == size


def test_a_node_that_cannot_finish_alone_goes_with_a_risk():
    nodes = drifted("a", terminationGracePeriod="10m")

    [command] = commands([drift_pool(), *nodes, *database("aaaa", 240)])

    # Three members each stop in 30s and start in 4m before the last one may go.
    assert "13m30s" in risks(command)["misses-turn"]


@pytest.mark.parametrize("budget", ["1", "3", "100%"])
@pytest.mark.parametrize("is_shared", [True, False])
def test_the_estimate_names_the_workload_that_decides_it(budget, is_shared):
    nodes = "abcdefgh"
    separate = [item for name in nodes for item in database(name * 2, 60, name)]
    workloads = database(nodes * 4, 60) if is_shared else separate
    snapshot = load_snapshot(drift_pool(budget), NO_CANARY, *drifted(nodes), *workloads)

    found = estimate_drift(DisruptionContext(snapshot.store.freeze(), snapshot.moment))["main"]

    shared = "StatefulSet shop/db, whose pods move one at a time"
    assert found.cause.startswith(shared if is_shared else "its budget")


def expiring(nodes, **left):
    created = {"metadata": {"creationTimestamp": after(days=-30, **left)}}
    return [merge(item, created) for name in nodes for item in member(name, expireAfter="720h")]


def build_expiring_pool(budget, left_h):
    """The three oldest nodes have quick pods, and the others a queue of 215 minutes."""
    items = [drift_pool(budget), *database("xyz", name="quick")]
    items += expiring("xyz", hours=left_h, minutes=-1) + expiring("abcdef", hours=left_h)
    return items + database("abcdef" * 5, 400)


@pytest.mark.parametrize("budget", ["1", "3", "100%"])
def test_expiration_starts_early_enough_for_the_longest_queue(budget):
    found = commands(build_expiring_pool(budget, 12), "--wait", "14h")

    assert {command["method"] for command in found} == {"expiration"}
    assert sum(len(command["nodes"]) for command in found) == 9
    assert found[-1]["startSeconds"] + found[-1]["durationSeconds"] < 12 * 3600


@pytest.mark.parametrize("budget", ["1", "100%"])
@pytest.mark.parametrize(("left_h", "is_late"), [(3, True), (6, False)])
def test_check_warns_of_a_queue_that_outlasts_its_nodes(budget, left_h, is_late):
    report = read_report(build_expiring_pool(budget, left_h), "check")

    assert ("Karpenter will delete" in report) is is_late
    assert ("StatefulSet shop/db, whose pods move one at a time" in report) is is_late


@pytest.mark.parametrize("policy", ["WhenEmpty", "WhenEmptyOrUnderutilized"])
@pytest.mark.parametrize(("zone", "unused"), [("us-east-1b", 3), ("us-east-1a", 2)])
def test_empty_nodes_that_the_rollout_cannot_use_go_first(policy, zone, unused):
    home = {names.ZONE: "us-east-1a"}
    items = [merge(pool("1"), {"spec": {"disruption": {"consolidationPolicy": policy}}})]
    items += drifted("ab", labels=home) + database("ab" * 4, pod={"nodeSelector": home})
    items += (item for name in "xyz" for item in member(name, "Empty", labels={names.ZONE: zone}))

    methods = [command["method"] for command in commands(items)]

    assert methods.index("drift") == unused
