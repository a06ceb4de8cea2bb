"""Which failures keep a node, which ones blame a node, and how a workload opts out."""

import json

import pytest

from tests.support.app.kubectl_dumps import obj
from tests.support.app.running_work import (
    PROTECTED,
    SPARE,
    after,
    commands,
    drift_pool,
    explain,
    job,
    pool,
    removed,
    risks,
)
from tests.support.app.v1_dumps import member, run
from tests.support.app.workloads import DAY_S, crashing, failed_late, owner, replica, unready
from unmoor.model import names
from unmoor.sim.apiserver.json_patch import merge

WEB = replica("web-0", "a", age_s=2 * DAY_S)
SECOND = replica("web-1", "spare", age_s=2 * DAY_S)
PULL, CRASH = "ImagePullBackOff", "CrashLoopBackOff"
OPT_OUT = {names.WORKLOAD_PROTECTION: "false"}


def cluster(*items):
    return [pool(), *member("a"), *SPARE, *items]


def is_kept(*items):
    return not any("a" in nodes for nodes in removed(cluster(*items)))


def healthy(count):
    """Return further replicas, so that the floor alone does not keep the node."""
    return [replica(f"web-x{n}", "spare", age_s=2 * DAY_S, resources={}) for n in range(count)]


def annotated(body, annotations):
    return merge(body, {"metadata": {"annotations": annotations}})


def kept_node(name, age_s=9 * DAY_S, status="True"):
    node, claim = member(name)
    ready = {"type": "Ready", "status": status, "lastTransitionTime": after(minutes=-20)}
    meta = {"creationTimestamp": after(seconds=-age_s), "annotations": PROTECTED}
    return [merge(node, {"metadata": meta, "status": {"conditions": [ready]}}), claim]


def find(items, rule):
    findings = json.loads(run(items, "check", "-o", "json"))["findings"]
    return [finding for finding in findings if finding["rule"] == rule]


@pytest.mark.parametrize(
    ("other", "stays"),
    [
        ([crashing("web-1", "spare")], True),
        ([crashing("web-1", "spare", run_s=1200, up_s=900)], True),
        ([crashing("web-1", "spare", up_s=3600)], False),
        ([crashing("web-1", "spare", restarts=1)], False),
        ([crashing("web-1", "spare", restarts=4, run_s=6 * 3600)], False),
        ([*kept_node("b", status="Unknown"), replica("web-1", "b")], True),
        ([*kept_node("b", status="False"), replica("web-1", "b")], True),
    ],
    ids=["loop", "slow-loop", "long-ago", "once", "rare", "unreachable", "not-ready"],
)
def test_a_ready_replica_counts_only_if_its_restarts_and_its_node_agree(other, stays):
    assert is_kept(owner("web", 2), WEB, *other) is stays


@pytest.mark.parametrize(
    ("count", "reason", "stays"), [(1, "", False), (1, CRASH, False), (5, CRASH, True)]
)
def test_pods_that_fail_long_after_their_start_count_only_as_a_majority(count, reason, stays):
    sick = [failed_late(f"web-{2 + index}", "spare", reason) for index in range(count)]

    assert is_kept(owner("web", 8), WEB, *healthy(7 - count), *sick) is stays


def quota(used, name="team"):
    amounts = f"requested: limits.cpu=500m, used: limits.cpu={used}, limited: limits.cpu=3"
    return f'pods "web-x" is forbidden: exceeded quota: {name}, {amounts}'


@pytest.mark.parametrize(
    ("refusal", "neighbor", "stays"),
    [
        (quota("3"), "", False),
        (quota("2800m"), quota("3", "other"), False),
        (quota("3"), quota("3"), True),
        (quota("3500m"), "", True),
        (quota("many"), "", True),
        (quota("3").replace("limits", "requests").replace("500m", "2900m"), "", True),
    ],
    ids=["full", "other-quota", "contended", "exceeded", "malformed", "larger-successor"],
)
def test_an_evicted_pod_frees_the_quota_for_its_successor(refusal, neighbor, stays):
    owners = [owner("web", 8, refusal=refusal), owner("api", 1, refusal=neighbor)]

    assert is_kept(*owners, WEB, *healthy(6)) is stays


@pytest.mark.parametrize(
    ("pods", "resource", "stays"),
    [
        ([WEB], "limits.cpu", True),
        ([WEB], "requests.nvidia.com/gpu", False),
        ([WEB, SECOND], "limits.cpu", False),
    ],
    ids=["single", "other-resource", "several"],
)
def test_a_single_replica_does_not_lose_its_quota_to_a_neighbor(pods, resource, stays):
    neighbor = owner("api", 1, refusal=quota("3").replace("limits.cpu", resource))

    assert is_kept(owner("web", len(pods)), neighbor, *pods) is stays


@pytest.mark.parametrize(
    ("node_age_s", "policy", "stays"),
    [
        (9 * DAY_S, "IfNotPresent", True),
        (9 * DAY_S, "Always", False),
        (1800, "IfNotPresent", False),
    ],
)
def test_only_a_start_that_needed_a_pull_disproves_a_failed_one(node_age_s, policy, stays):
    later = [replica(f"web-{n}", "b", age_s=600, imagePullPolicy=policy) for n in (2, 3)]
    pods = [WEB, unready("web-1", "spare", PULL), *later, *healthy(4)]

    assert is_kept(owner("web", 8), *kept_node("b", node_age_s), *pods) is stays


@pytest.mark.parametrize(
    ("image", "age_s", "secrets", "stays"),
    [
        ("web:1", 3600, [], True),
        ("web:2", 3600, [], False),
        ("web:1", 20, [], False),
        ("web:1", 3600, [{"name": "registry"}], False),
    ],
    ids=["same", "other-tag", "throttled", "credentials"],
)
def test_a_failed_pull_follows_the_image_to_other_owners(image, age_s, secrets, stays):
    pods = [merge(pod, {"spec": {"imagePullSecrets": secrets}}) for pod in (WEB, SECOND)]
    failing = unready("next-0", "spare", PULL, image=image, age_s=age_s)

    assert is_kept(owner("web", 2), *pods, failing) is stays


def release(kind, replicas):
    version = "apps/v1" if kind == "Deployment" else "argoproj.io/v1alpha1"
    parent = {"apiVersion": version, "kind": kind, "name": "app", "uid": "app", "controller": True}
    annotations = {names.DESIRED_REPLICAS[kind != "Deployment"]: str(replicas)}
    meta = {"metadata": {"ownerReferences": [parent], "annotations": annotations}}
    return [merge(owner(name, 1), meta) for name in ("web", "next")]


@pytest.mark.parametrize("kind", ["Deployment", "Rollout"])
def test_a_stuck_release_does_not_make_a_single_replica_the_last_of_two(kind):
    failed = unready("next-0", "spare", PULL)

    [command] = commands(cluster(*release(kind, 1), WEB, failed))

    assert "single-replica" in risks(command)
    assert is_kept(*release(kind, 2), WEB, failed)


@pytest.mark.parametrize(
    ("reason", "stays"),
    [("CreateContainerConfigError", True), ("ContainerCreating", True), (CRASH, False)],
)
def test_a_single_replica_stays_if_its_stuck_release_may_lack_a_secret(reason, stays):
    assert is_kept(*release("Deployment", 1), WEB, unready("next-0", "spare", reason)) is stays


def daemon_set(name):
    """Its pods also start on a plan's new nodes, so they still work elsewhere once "a" is gone."""
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "c"}]}}
    body = obj("DaemonSet", name, spec={"template": template})
    return merge(body, {"metadata": {"uid": f"DaemonSet-{name}"}})


def agents(agent_names, reason=""):
    return [
        body
        for name in agent_names
        for body in (
            daemon_set(name),
            unready(f"{name}-a", "a", reason, kind="DaemonSet")
            if reason
            else replica(f"{name}-a", "a", kind="DaemonSet"),
            unready(f"{name}-spare", "spare", CRASH, kind="DaemonSet"),
        )
    ]


@pytest.mark.parametrize(
    ("pods", "is_blamed"),
    [
        (agents(["logs", "metrics"]), True),
        (agents(["logs"]), False),
        (agents(["logs", "metrics"], CRASH), False),
        ([*agents(["logs", "metrics"]), replica("new-0", "spare", age_s=600)], False),
    ],
    ids=["several", "one", "everywhere", "later-start"],
)
def test_a_node_is_no_destination_if_several_workloads_crash_only_there(pods, is_blamed):
    items = cluster(owner("web", 1), WEB, *pods)

    is_target = any(not command["replacements"] for command in commands(items))

    assert is_target is not is_blamed
    assert len(find(items, "node-cannot-start-pods")) == is_blamed


def sharing(mode, *pod_names, **spec):
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    bound = {"annotations": {names.BIND_COMPLETED: "yes"}}
    return [
        obj(
            "PersistentVolumeClaim", "data", bound, spec={"accessModes": [mode], "volumeName": "pv"}
        ),
        obj("PersistentVolume", "pv", spec={}),
        *(merge(replica(name, "a"), {"spec": {"volumes": volumes, **spec}}) for name in pod_names),
    ]


@pytest.mark.parametrize("second", ["web-1", "api-0"])
@pytest.mark.parametrize(("mode", "stays"), [("ReadWriteOnce", True), ("ReadWriteMany", False)])
def test_pods_that_share_a_volume_of_one_node_keep_it(second, mode, stays):
    assert is_kept(*sharing(mode, "web-0", second)) is stays


def test_drift_moves_replicas_that_land_together_and_says_that_they_go_down():
    term = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
    affinity = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    pods = sharing("ReadWriteOnce", "web-0", "web-1", affinity=affinity)

    [command] = commands([drift_pool(), *member("a", "Drifted"), owner("web", 2), *pods])

    assert "share the ReadWriteOnce claim data" in risks(command)["all-replicas"]


@pytest.mark.parametrize(
    ("items", "remedy"),
    [
        (sharing("ReadWriteOnce", "web-0", "web-1"), "give each pod its own claim"),
        ([owner("web", 3, refusal=quota("3500m")), WEB, SECOND], "raise ResourceQuota shop/team"),
        ([WEB, SECOND, unready("next-0", "spare", PULL, image="web:1")], "restore the image"),
        (
            [replica("db-0", "a", kind="Cluster"), unready("db-1", "spare", kind="Cluster")],
            "annotate the workload's pods",
        ),
    ],
    ids=["volume", "quota", "image", "custom-owner"],
)
def test_the_remedy_suits_the_cause(items, remedy):
    assert remedy in explain(cluster(*items), "node/a")
    assert remedy in find(cluster(*items), "pods-cannot-start")[0]["fix"]


def test_a_volume_that_works_on_two_nodes_keeps_neither():
    *items, third = sharing("ReadWriteOnce", "web-0", "web-1", "web-2")

    assert not is_kept(*items, merge(third, {"spec": {"nodeName": "spare"}}))


def test_the_last_pod_of_an_operators_stateful_set_stays():
    parent = {"apiVersion": "x.io/v1", "kind": "Db", "name": "db", "uid": "db", "controller": True}
    db = merge(owner("db", 2, "StatefulSet"), {"metadata": {"ownerReferences": [parent]}})

    assert is_kept(db, replica("db-0", "a", kind="StatefulSet"))


def test_a_pod_does_not_stay_for_its_own_crashes():
    assert not is_kept(owner("web", 1), crashing("web-0", "a", run_s=1200))


def test_a_pod_that_may_not_pull_shows_nothing_about_the_image():
    failing = unready("next-0", "spare", "ErrImageNeverPull", image="web:1")

    assert not is_kept(owner("web", 2), WEB, SECOND, failing)


def test_two_revisions_of_one_deployment_do_not_blame_their_node():
    pods = [unready(f"{name}-0", "spare", "ContainerCreating") for name in ("web", "next")]

    assert find(cluster(*pods), "node-cannot-start-pods")
    assert not find(cluster(*release("Deployment", 1), *pods), "node-cannot-start-pods")


def test_an_opt_out_reaches_the_old_revision_of_a_stuck_release():
    old, new = release("Deployment", 2)
    new = merge(
        new, {"metadata": {"creationTimestamp": after(minutes=-61), "annotations": OPT_OUT}}
    )

    assert not is_kept(old, new, WEB, unready("next-0", "spare", PULL))


STANDBY = unready("web-1", "spare")


@pytest.mark.parametrize(
    ("on_owner", "on_pod", "stays"),
    [
        ({}, {}, True),
        (OPT_OUT, {}, False),
        ({}, OPT_OUT, False),
        (OPT_OUT, {names.WORKLOAD_PROTECTION: "true"}, True),
        (OPT_OUT, PROTECTED, True),
    ],
)
def test_a_leader_with_an_unready_standby_can_opt_out(on_owner, on_pod, stays):
    assert is_kept(annotated(owner("web", 2), on_owner), annotated(WEB, on_pod), STANDBY) is stays


def test_a_pdb_still_applies_after_an_opt_out():
    spec = {"selector": {"matchLabels": {"app": "web"}}, "minAvailable": 1}
    status = {"disruptionsAllowed": 0, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 2}
    pdb = obj("PodDisruptionBudget", "web", spec=spec, status=status)

    assert is_kept(owner("web", 2), annotated(WEB, OPT_OUT), STANDBY, pdb)


def test_a_job_can_opt_out():
    fragile, pod = job("a", backoffLimit=0)

    assert is_kept(fragile, pod)
    assert not is_kept(annotated(fragile, OPT_OUT), pod)


def test_an_invalid_opt_out_is_reported_and_the_hold_names_the_right_value():
    items = cluster(owner("web", 2), annotated(WEB, {names.WORKLOAD_PROTECTION: "none"}), STANDBY)

    [finding] = find(items, "key-ignored")

    assert "'none', so the protections still apply" in finding["why"]
    assert f"{names.WORKLOAD_PROTECTION}=false" in explain(items, "node/a")


@pytest.mark.parametrize(
    ("items", "nodes"),
    [
        ([annotated(owner("web", 2), OPT_OUT), WEB, STANDBY], 1),
        ([owner("web", 8, refusal=quota("3", "payroll")), WEB, *healthy(6)], 1),
        ([owner("web", 2), WEB, crashing("web-1", "spare")], 0),
        ([owner("web", 2), WEB, SECOND, unready("next-0", "spare", PULL, image="web:1")], 0),
    ],
    ids=["opt-out", "quota", "crashes", "image"],
)
@pytest.mark.slow
def test_an_anonymized_dump_keeps_the_evidence(items, nodes):
    text = run(cluster(*items), "dump", "--anonymize", "-")

    assert "payroll" not in text
    assert len(removed(json.loads(text)["items"])) == nodes
