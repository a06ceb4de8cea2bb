"""A node that its owner has marked as a last resort gets no moved pod by default."""

import pytest

from tests.support.app.kubectl_dumps import NOW, load_snapshot, obj, pod, true_conditions
from tests.support.app.running_work import PROTECTED, commands, pool, settings
from tests.support.app.v1_dumps import SIZES, member, node_pool, plan
from unmoor.model import names
from unmoor.sim import virtual_time
from unmoor.sim.apiserver.json_patch import merge
from unmoor.sim.replay.run import ReplayScenario, replay

DEDICATED = [{"key": "dedicated", "value": "batch", "effect": "PreferNoSchedule"}]


def replicas(name, *node_names, cpu):
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "controller": True}
    meta = {"labels": {"app": name}}
    owned = meta | {"ownerReferences": [owner | {"uid": f"ReplicaSet-{name}"}]}
    pods = [merge(pod(f"{name}-{n}", n, cpu=cpu), {"metadata": owned}) for n in node_names]
    template = {"metadata": meta, "spec": {"containers": pods[0]["spec"]["containers"]}}
    spec = {"replicas": len(pods), "selector": {"matchLabels": meta["labels"]}}
    return [obj("ReplicaSet", name, spec=spec | {"template": template}), *pods]


def cluster():
    """The pods of the spot nodes fit on two protected nodes, and on the nearly empty batch node."""
    when_empty = {"consolidationPolicy": "WhenEmpty", "consolidateAfter": "30s"}
    batch, claim = member("batch", pool_name="batch", taints=DEDICATED)
    job = pod(
        "job",
        "batch",
        PROTECTED | {"sim.unmoor.dev/run-seconds": "240"},
        "100m",
        restartPolicy="Never",
        nodeSelector={names.NODE_POOL: "batch"},
    )
    spot = {names.CAPACITY_TYPE: names.SPOT}
    any_type = {
        "key": names.CAPACITY_TYPE,
        "operator": "In",
        "values": [names.SPOT, names.ON_DEMAND],
    }
    return [
        pool(requirements=(any_type, SIZES)),
        node_pool("batch", template={"taints": DEDICATED}, disruption=when_empty),
        *(merge(batch, {"spec": {"taints": DEDICATED}}), claim),
        merge(job, {"status": {"startTime": NOW}}),
        *(
            *member("a"),
            pod("db-a", "a", PROTECTED, "3"),
            *member("b"),
            pod("db-b", "b", PROTECTED, "3"),
        ),
        *(*member("s", labels=spot), *member("t", labels=spot)),
        *replicas("cache", "s", "t", cpu="3700m"),
    ]


@pytest.mark.parametrize(("value", "is_used"), [("auto", False), ("true", True)])
def test_a_plan_sends_pods_to_the_last_resort_only_with_the_ranking(value, is_used):
    planned = commands([*cluster(), settings(softTaints=value)])

    assert ("batch" in {move["to"] for c in planned for move in c["moves"]}) is is_used


@pytest.mark.slow
def test_the_last_resort_goes_when_its_own_work_ends():
    scenario = ReplayScenario(hours=0.15, churn=0)

    stats = virtual_time.run(replay(load_snapshot(*cluster()), scenario)).stats

    assert (stats.price_per_hour_after, stats.launched_nodes) == (pytest.approx(0.768), 0)


@pytest.mark.parametrize(("soft_taints", "removed"), [("auto", [["new"]]), ("false", [])])
def test_a_held_drifted_node_blocks_no_saving_that_needs_none_of_its_room(soft_taints, removed):
    """The drifted node is the emptiest, so only a taint keeps kube-scheduler from choosing it."""
    old, claim = member("old")
    claim["status"]["conditions"] += true_conditions("Drifted")
    held = (old, claim, pod("custom", "old", cpu="100m", schedulerName="custom"))
    kept = [item for n in "ab" for item in (*member(n), pod(f"db-{n}", n, PROTECTED, "3"))]
    default = merge(pool(), {"metadata": {"annotations": {names.SOFT_TAINTS: soft_taints}}})

    planned = plan([default, *held, *kept, *member("new"), pod("web", "new")])["commands"]

    assert [command["nodes"] for command in planned] == removed
    assert "old" not in [move["to"] for command in planned for move in command["moves"]]
