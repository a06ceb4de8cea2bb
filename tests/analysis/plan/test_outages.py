"""Plans avoid outages, name lost majorities, and allow for pods that move a few at a time."""

from collections import Counter
from random import Random

import pytest
from msgspec.structs import replace

from tests.support.app.kubectl_dumps import NOW, load_snapshot, obj
from tests.support.app.running_work import (
    SPARE,
    after,
    commands,
    drift_pool,
    pool,
    removed,
    risks,
    settings,
)
from tests.support.app.v1_dumps import ON_DEMAND, member, plan, read_report, requirement
from tests.support.app.workloads import deployment, owner, replica
from unmoor.model import names
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.estimate import estimate_drift
from unmoor.policy.replacement.single_replicas import find_misplaced
from unmoor.policy.rescheduling.prediction import Drain
from unmoor.policy.schedules.durations import estimate_round_s
from unmoor.sim.apiserver.json_patch import merge

ONE_TYPE = (ON_DEMAND, requirement(names.INSTANCE_TYPE, "m5.2xlarge"))


def stateful_set(name, nodes, cpu="500m", **spec):
    size = {"resources": {"requests": {"cpu": cpu}}}
    pods = [replica(f"{name}-{i}", on, kind="StatefulSet", **size) for i, on in enumerate(nodes)]
    return [owner(name, len(pods), "StatefulSet", **spec), *pods]


def list_members(nodes, *conditions, **claim):
    return [item for name in nodes for item in member(name, *conditions, **claim)]


@pytest.mark.parametrize("method", ["drift", "expiration"])
@pytest.mark.parametrize("count", [3, 6, pytest.param(30, marks=pytest.mark.slow)])
def test_a_rollout_takes_each_database_down_once(method, count):
    nodes, rng = [f"n{index}" for index in range(count)], Random(count)
    items = [drift_pool("10%")]
    if method == "drift":
        items += list_members(nodes, "Drifted")
    else:
        created = {"metadata": {"creationTimestamp": after(hours=-99)}}
        items += (merge(item, created) for item in list_members(nodes, expireAfter="100h"))
    for name in nodes:
        for app, build in (("db", stateful_set), ("api", deployment), ("ui", deployment)):
            items += build(app + name, [name], rng.choice(("200m", "500m", "900m", "1200m")))

    found = commands(items)

    down = (r["pod"] for c in found for r in c["risks"] if r["kind"] == "single-replica")
    assert {command["method"] for command in found} == {method}
    assert list(Counter(down).values()) == [1] * count


@pytest.mark.parametrize("step", [1, -1])
def test_a_neighbour_may_take_the_room_of_a_database_on_either_of_two_equal_nodes(step):
    items = [drift_pool(requirements=ONE_TYPE), *member("a", "Drifted")]
    items += deployment("web", "a", "3")
    for zone, cpu in (("us-east-1a", "6"), ("us-east-1b", "1")):
        database, pod = stateful_set(zone, "a", cpu)
        items += (database, merge(pod, {"spec": {"nodeSelector": {names.ZONE: zone}}}))
    snapshot = load_snapshot(*items, *member("b", "Drifted", labels={names.ZONE: "us-east-1a"}))
    ctx = DisruptionContext(snapshot.store.freeze(), snapshot.moment)
    packed = ctx.required_simulation.with_cordoned({"b"}).simulate_removal(["a"])

    drain = Drain(["a"], replace(packed, node_claims=packed.node_claims[::step]))

    assert find_misplaced(ctx, drain) == {("shop", "us-east-1a-0")}


@pytest.mark.parametrize("surging", [1, 8])
@pytest.mark.parametrize(("database", "other"), ["ab", "ba"])
def test_of_two_equal_savings_the_one_without_an_outage_wins(database, other, surging):
    items = [pool(requirements=ONE_TYPE), *list_members("ab"), *stateful_set("db", database)]
    items += (item for index in range(surging) for item in deployment(f"api{index}", other))

    assert removed(items) == [[other]]


@pytest.mark.parametrize("databases", ["ab", "bd", "ef"])
def test_a_wave_keeps_the_nodes_of_the_databases(databases):
    items = [pool(requirements=ONE_TYPE), *list_members("abcdef")]
    for name in "abcdef":
        items += (stateful_set if name in databases else deployment)(name, name, "2400m")

    assert {name for nodes in removed(items) for name in nodes} == {*"abcdef"} - {*databases}


def test_outages_alone_keep_no_node():
    databases = (item for index in range(10) for item in stateful_set(f"db{index}", "a"))

    assert removed([pool(), *member("a"), *SPARE, *databases]) == [["a"]]


def test_the_estimate_for_karpenter_does_not_weigh_outages():
    items = [pool("1", requirements=ONE_TYPE), *list_members("ab"), *stateful_set("db", "a")]

    result = plan([*items, *deployment("web", "abbb")], "--at", NOW)

    assert [command["nodes"] for command in result["commands"]] == [["b"]]
    assert len(result["karpenterEstimate"]["workloadsDown"]) == 1


def test_a_wave_takes_nodes_that_share_no_limited_workload():
    nodes = [f"n{index}" for index in range(5)]
    items = [drift_pool("2"), *list_members(nodes, "Drifted"), *stateful_set("db", nodes[:1])]
    items += [*stateful_set("etcd", nodes[1:3]), *stateful_set("zk", nodes[3:])]

    assert removed(items) == [["n0"], ["n1", "n3"], ["n2", "n4"]]


@pytest.mark.parametrize(
    ("workloads", "usual_s", "longest_s"),
    [
        (stateful_set("etcd", ["a", "a", "a", "spare"]), 2 * (2 + 5), 2 * (30 + 10)),
        (deployment("web", ["a"] * 6 + ["spare"] * 2), 5, 2 * 10),
        (deployment("web", ["a"] * 2 + ["spare"] * 6), 0, 0),
        ([*deployment("web", "a"), *stateful_set("db", "a")], 5, 10),
    ],
    ids=["one at a time", "a quarter and maxSurge at a time", "within the limit", "after a surge"],
)
def test_plans_and_estimates_allow_for_the_waits(workloads, usual_s, longest_s):
    """These pods started in 5 s. The longest time does not count on optional surges."""

    def measure(*more):
        items = [drift_pool(), *member("a", "Drifted"), *SPARE, *workloads, *more]
        snapshot = load_snapshot(*items)
        ctx = DisruptionContext(snapshot.store.freeze(), snapshot.moment)
        ends_at = estimate_drift(ctx)["main"].ends_at
        nodes = [ctx.candidate_cache.candidates["a"]]
        return (
            commands(items)[0]["durationSeconds"],
            ends_at.timestamp(),
            estimate_round_s(ctx.view, ctx.moment, nodes, 1, measured_s=1),
        )

    pairs = zip(measure(), measure(settings(lastReplicaWait="off", surge="annotated")), strict=True)

    assert [own - at_once for own, at_once in pairs] == [longest_s, usual_s, usual_s]


def etcd_pdb(allowed):
    spec = {"selector": {"matchLabels": {"app": "etcd"}}, "maxUnavailable": allowed}
    status = {"disruptionsAllowed": allowed, "currentHealthy": 3, "expectedPods": 3}
    body = obj("PodDisruptionBudget", "etcd", spec=spec, status=status)
    return body | {"apiVersion": "policy/v1"}


@pytest.mark.parametrize(
    ("more", "flags", "cause"),
    [
        ([], (), ""),
        ([], ("--delete", "node/a"), "waits only for PDBs"),
        ([etcd_pdb(1)], ("--delete", "node/a"), ""),
        ([etcd_pdb(2)], (), ""),
        ([etcd_pdb(2)], ("--delete", "node/a"), "etcd allows that"),
        ([settings(lastReplicaWait="off")], (), "unmoor.lastReplicaWait is off"),
    ],
)
def test_a_plan_names_a_lost_majority(more, flags, cause):
    etcd = stateful_set("etcd", ["a", "a", "spare"])
    items = [drift_pool(), *member("a", "Drifted"), *SPARE, *etcd, *more]

    message = risks(commands(items, *flags)[0]).get("majority-lost", "")

    assert cause in message
    assert ("falls to 1 of 3" in message) == bool(cause)
    assert ("/etcd loses its majority" in read_report(items, "plan", *flags)) == bool(cause)
