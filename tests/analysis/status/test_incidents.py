"""The first screen of ``unmoor status`` and ``unmoor explain node`` during an incident."""

import json

import pytest

from tests.support.app.kubectl_dumps import NOW, load_snapshot, obj
from tests.support.app.rollouts import annotated, busy_node, drift_command, dump, rolled_pool
from tests.support.app.running_work import PROTECTED, after, settings
from tests.support.app.v1_dumps import read_report, run
from tests.support.app.workloads import owner, replica, unready
from unmoor.analysis.surge_advice import ACTION
from unmoor.app.ui.status_cache import build_overview
from unmoor.model import names
from unmoor.sim.apiserver.json_patch import merge

NAME = "ip-10-0-129-153.eu-west-1.compute.internal"
POOL, OTHER = rolled_pool(budgets=["10%"]), busy_node("other", "Drifted")
NODE, CLAIM, _ = busy_node(NAME, "Drifted")


def deleted(item, seconds=660):
    meta = {"deletionTimestamp": after(seconds=-seconds), "finalizers": ["example.com/backup"]}
    return merge(item, {"metadata": meta})


def with_condition(item, kind, status, **more):
    condition = {"type": kind, "status": status, "lastTransitionTime": after(minutes=-7), **more}
    return merge(item, {"status": {"conditions": [condition]}})


def deployment(annotations=None, refusal=""):
    labels = {"app": "cart", names.POD_TEMPLATE_HASH: "1"}
    parent = owner("cart", 1, "Deployment", selector={"matchLabels": {"app": "cart"}})
    ref = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "cart", "uid": "Deployment-cart"}
    meta = {"labels": labels, "ownerReferences": [ref | {"controller": True}]}
    replica_set = owner("cart", 1, refusal=refusal, selector={"matchLabels": labels})
    pod = merge(replica("cart-0", NAME), {"metadata": {"labels": labels}})
    return [annotated(parent, annotations), merge(replica_set, {"metadata": meta}), pod]


def pdb(expected=1):
    spec = {"minAvailable": 1, "selector": {"matchLabels": {"app": "cart"}}}
    status = {"expectedPods": expected, "currentHealthy": 1, "desiredHealthy": 1}
    return obj("PodDisruptionBudget", "cart", spec=spec, status=status)


def cluster(*items, pool=POOL):
    return dump(pool, *OTHER, CLAIM, *items)


def halted():
    [pool] = json.loads(run(cluster(NODE), "rollout", "status", "-o", "json"))["pools"]
    health = {"main": {"result": "NodeNotReady", "message": "the new node is not Ready"}}
    return [NODE, drift_command("canary", revision=pool["revision"], health=health)]


def failed_surge():
    message = (
        f"the surge of pod shop/cart-0 failed, so it stays on node {NAME}: pod cart-1 did not "
        "become ready within 10m, and is in CrashLoopBackOff"
    )
    failure = {"reason": "SurgeFailed", "message": message, "owners": ["ReplicaSet-cart"]}
    command = drift_command("c", NAME, phase="Cancelled", finishedAt=NOW, leftOut={NAME: failure})
    return [NODE, *deployment({names.SURGE: "true"}), command]


def lost_zone():
    members = (busy_node(name)[:2] for name in "abc")
    return LOST + [
        i for n, claim in members for i in (with_condition(n, "Ready", "Unknown"), claim)
    ]


def running(phase, **status):
    return [
        annotated(NODE, {names.DISRUPTION: "c"}),
        drift_command("c", NAME, phase=phase, **status),
    ]


LOST = [
    with_condition(NODE, "Ready", "Unknown"),
    owner("db", 1, "StatefulSet"),
    deleted(replica("db-0", NAME, kind="StatefulSet"), 90),
]
TAINTED = merge(
    NODE, {"spec": {"taints": [{"key": names.KARPENTER_DISRUPTED, "effect": "NoSchedule"}]}}
)
GAME = annotated(replica("game-0", NAME), PROTECTED)
PENDING = with_condition(unready("cart-0", ""), "PodScheduled", "False", reason="Unschedulable")
PENDING["status"]["phase"] = "Pending"
PENDING["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "9000"}}
REJECTED = {"reason": "EvictionRejected", "message": "a webhook denies the eviction"}
FAILED_RUN = json.dumps({"phase": "Failed", "command": "0", "since": NOW, "exitCode": 1})
INCIDENTS = {
    "a failed command of a maintenance run": (
        [annotated(NODE, {names.MAINTENANCE: FAILED_RUN})],
        "`unmoor drain --exec` failed on node",
        "repeat that run",
    ),
    "a lost node": (LOST, "stopped reporting: pod shop/db-0 is stuck", "terminate its instance"),
    "a lost zone": (lost_zone, "is down, with 4 of its 5 nodes NotReady", "terminate its instance"),
    "a protected pod on a deleted node": (
        [deleted(NODE), GAME],
        f'shop/game-0 has the annotation "{names.DO_NOT_DISRUPT}"',
        "remove the annotation",
    ),
    "a PDB on a deleted node": (
        [deleted(NODE, 60), *deployment({names.SURGE: "true"}), pdb()],
        "blocked by PDB shop/cart",
        "relax the PDB",
    ),
    "a finalizer": ([deleted(NODE)], "example.com/backup", "controllers of its finalizers"),
    "a stalled command": (running("Deleting", stalled=REJECTED), "webhook denies", "disruption/c"),
    "a halted rollout": (halted, "halted: the new node is not Ready", "revert it"),
    "a failed surge": (failed_surge, "is in CrashLoopBackOff", f"{names.SURGE}=false"),
    "a missing image": (
        [NODE, *deployment()[:2], unready("cart-0", NAME, "ImagePullBackOff")],
        "Deployment shop/cart has no ready pod: pod shop/cart-0 is in ImagePullBackOff",
        "kubectl describe -n shop pod/cart-0",
    ),
    "no room": (
        [NODE, PENDING],
        "Pending, because no existing or new node fits",
        "pod/shop/cart-0",
    ),
    "refused pods": ([NODE, *deployment(refusal="webhook down")[:2]], "webhook down", "rs/cart"),
}


@pytest.mark.parametrize(("items", "cause", "remedy"), INCIDENTS.values(), ids=INCIDENTS)
def test_the_first_three_lines_name_the_cause(items, cause, remedy, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    text = cluster(*(items() if callable(items) else items))

    status, explanation = run(text, "status"), run(text, "explain", f"node/{NAME}")

    assert cause in " ".join(status.splitlines()[:3])
    assert remedy in " ".join(status.partition("Fix:")[2].partition("\n\n")[0].split())
    assert not any(s in status for s in ("kubectl delete", "raise the budget", "ordinary wait"))
    for lines in (status.splitlines(), explanation.splitlines()):
        assert len(lines) < 40
        assert max(map(len, lines)) <= 80


@pytest.mark.parametrize(
    "items",
    [
        [deleted(NODE, 5), *deployment(), pdb()],
        [deleted(NODE, 60), annotated(replica("game-0", NAME), {names.DO_NOT_EVICT: "true"})],
        [deleted(NODE, 60), *deployment(), pdb(expected=2)],
        [deleted(NODE), deleted(replica("slow-0", NAME), -600)],
        [deleted(LOST[0], 60)],
        [NODE, unready("cart-0", NAME, age_s=20)],
        [NODE, replica("cart-0", NAME), unready("cart-1", NAME, "CrashLoopBackOff")],
    ],
)
def test_ordinary_states_are_no_problems(items):
    assert "Problems" not in run(cluster(*items), "status")


@pytest.mark.parametrize(
    ("items", "expected"),
    [
        ([deleted(NODE, 1), GAME], "is stuck: pod shop/game-0"),
        ([deleted(NODE, -600), GAME], "is stuck: pod shop/game-0"),
        ([*LOST[:2], deleted(LOST[2], -600)], "pod shop/db-0 is stuck"),
        ([*LOST[:2], replica("db-0", NAME, kind="StatefulSet")], "shop/db has no ready pod"),
        ([merge(LOST[0], {"metadata": {"creationTimestamp": NOW}})], "has stopped reporting"),
    ],
)
def test_an_incident_is_named_early_and_with_a_clock_that_is_ahead(items, expected):
    assert expected in json.loads(run(cluster(*items), "status", "-o", "json"))["answer"]


@pytest.mark.parametrize("mode", ["--mode=beside", "--mode=standalone"])
@pytest.mark.parametrize("annotations", [{}, {names.SURGE: "true"}])
def test_no_surge_is_expected_on_a_node_that_a_user_has_deleted(mode, annotations):
    strict = merge(pdb(), {"spec": {"minAvailable": None, "maxUnavailable": 0}})
    text = cluster(deleted(TAINTED, 1), *deployment(annotations), strict)

    for command in ("status", f"explain node/{NAME}", "explain pod/shop/cart-0"):
        report = read_report(text, *command.split(), mode)

        assert "blocked by PDB shop/cart" in report[:240]
        assert "`kubectl rollout restart -n shop deploy/cart`" in report
        assert ACTION not in report


@pytest.mark.parametrize(("mode", "is_stuck"), [("beside", True), ("standalone", False)])
def test_only_a_standalone_command_surges_on_a_deleted_node(mode, is_stuck):
    node, command = running("Deleting")
    text = cluster(deleted(node, 60), command, *deployment({names.SURGE: "true"}), pdb())

    assert ("is stuck" in read_report(text, "status", "--mode", mode)) is is_stuck


def test_a_removal_by_karpenter_refers_to_no_disruption():
    report = read_report(cluster(deleted(TAINTED, 5)), "explain", f"node/{NAME}")

    assert report.startswith(f"Node {NAME} is being removed.")


@pytest.mark.parametrize(
    ("mode", "value", "is_offered"),
    [("standalone", "false", True), ("standalone", "true", False), ("beside", "false", False)],
)
def test_the_automatic_rescue_is_offered_where_it_would_apply(mode, value, is_offered):
    text = cluster(*LOST, settings(outOfService=value) if value == "true" else settings())

    for command in (["status"], ["explain", f"node/{NAME}"]):
        assert ("unmoor.outOfService" in run(text, *command, "--mode", mode)) is is_offered


def provisioned(node, *items, **spec):
    """Return a cluster in which the node belongs to a Provisioner, as in the tour."""
    labels = {names.NODE_POOL: None, names.PROVISIONER_NAME: "default"}
    node = merge(node, {"metadata": {"labels": labels}})
    spec["providerRef"] = {"name": "class"}
    return dump(obj("Provisioner", "default", spec=spec), node, *items)


def test_a_lost_node_is_explained_without_the_methods_that_do_not_apply():
    report = json.loads(run(provisioned(*LOST), "explain", f"node/{NAME}", "-o", "json"))

    assert report["answer"].endswith("its kubelet has stopped reporting.")
    assert "consolidation" not in str(report["because"])


def test_the_headline_of_an_expired_node_names_what_blocks_expiration():
    node = annotated(NODE, {names.DO_NOT_CONSOLIDATE: "true"})
    pods = (annotated(replica(f"game-{n}", NAME), {names.DO_NOT_EVICT: "true"}) for n in "01")
    text = provisioned(node, *pods, ttlSecondsUntilExpired=120, consolidation={"enabled": True})

    answer = json.loads(run(text, "explain", f"node/{NAME}", "-o", "json"))["answer"]

    cause = f'pod shop/game-0 has the annotation "{names.DO_NOT_EVICT}"'
    assert answer.endswith(f"expiration is blocked ({cause}).")


def test_a_misspelled_surge_annotation_holds_until_the_user_acts():
    report = read_report(cluster(NODE, *deployment({names.SURGE: "ture"})), "status")

    assert "until you act" in report
    assert "ends with its cause" not in report


def test_an_incident_in_karpenters_pool_comes_first_too():
    text = cluster(deleted(NODE), GAME, pool=rolled_pool(is_adopted=False))

    assert run(text, "status").startswith(f"The drain of node {NAME} is stuck")
    assert "its drain is stuck: pod shop/game-0 has" in read_report(text, "explain", f"node/{NAME}")


@pytest.mark.parametrize(
    "command", ["status", f"explain node/{NAME}", "check", "plan -v", "rollout status"]
)
def test_every_report_gives_the_same_remedy_for_a_pdb(command):
    pool = annotated(POOL, {key: None for key in POOL["metadata"]["annotations"] if "surge" in key})

    report = read_report(cluster(NODE, *deployment(), pdb(), pool=pool), *command.split())

    assert f"add ready pods or relax the PDB, or {ACTION}" in report


@pytest.mark.parametrize(
    "command", ["explain node/other", f"explain shutdown {NAME}", "check", "rollout status"]
)
def test_every_report_gives_the_same_remedy_for_a_lost_node(command):
    [problem] = json.loads(run(cluster(*LOST), "status", "-o", "json"))["problems"]

    report = read_report(cluster(*LOST), *command.split())

    assert problem["remedy"] in report
    assert "kubectl delete" not in report


def test_a_healthy_command_names_its_nodes_and_takes_one_line_for_the_others():
    text = cluster(*running("Launching"))

    status = run(text, "status")

    assert f"of {NAME}" in status
    assert "waiting for its replacements to become ready\n" in status
    assert "1 node has an ordinary wait" in status
    assert "budget" not in status
    assert "budget" in run(text, "status", "--all")


def test_the_live_page_sums_up_ordinary_waits_too():
    snapshot = load_snapshot(*json.loads(cluster(*running("Launching")))["items"])

    overview = build_overview(snapshot.store, snapshot.moment, "catalog")

    assert overview["holds"] == []
    assert "1 node has an ordinary wait" in overview["waits"]


@pytest.mark.parametrize(
    ("pod", "is_listed"),
    [
        (unready("cart-2", "other", age_s=20), False),
        (unready("cart-2", "other", "CrashLoopBackOff"), True),
    ],
)
def test_a_pdb_with_a_failing_pod_is_no_ordinary_wait(pod, is_listed):
    text = cluster(*running("Launching"), replica("cart-1", "other"), pod, pdb(expected=2))

    assert ("PDB shop/cart" in read_report(text, "status")) is is_listed


def test_no_remedy_in_a_zone_outage_deletes_a_node_without_a_rescue():
    report = json.loads(run(cluster(*lost_zone()), "status", "-o", "json"))

    assert [problem["kind"] for problem in report["problems"][:2]] == ["zone", "lost-node"]
    assert any("maxNotReadyRatio" in hold["cause"] for hold in report["holds"])
    for item in (*report["problems"], *report["holds"]):
        assert "delete" not in item["remedy"] or "unmoor rescue" in item["remedy"]


def test_every_pause_is_listed():
    paused = [rolled_pool(name, annotations={names.PAUSED: "true"}) for name in ("main", "batch")]

    report = read_report(dump(*paused, *OTHER, settings(paused="true")), "status")

    for target in ("--all", "nodepool/main", "nodepool/batch"):
        assert f"`unmoor resume {target}`" in report


def test_explain_leaves_passed_checks_and_what_does_not_fit_to_the_flag():
    pods = [annotated(replica(f"game-{number}", NAME), PROTECTED) for number in range(30)]
    call = cluster(deleted(NODE), *pods), "explain", f"node/{NAME}"

    brief, full = run(*call), run(*call, "-v")

    assert len(brief.splitlines()) < 40
    assert "more lines and the checks that passed" in brief
    assert "\n  pass " not in brief
    assert "\n  pass " in full
    assert all(f"game-{number} has" in full for number in range(30))


@pytest.mark.parametrize(
    "change",
    [
        {"spec": {"strategy": {"rollingUpdate": {"maxUnavailable": 1}}}},
        {"metadata": {"annotations": {names.SURGE: "false"}}},
    ],
    ids=["the old pod stops first", "surges are declined"],
)
def test_no_restart_is_offered_if_it_would_harm_the_workload(change):
    parent, *owned = deployment()
    text = cluster(deleted(NODE, 60), merge(parent, change), *owned, pdb())

    report = read_report(text, "status")

    assert "blocked by PDB shop/cart" in report
    assert "rollout restart" not in report


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_lost_ec2_node_with_the_termination_finalizer_needs_no_rescue(is_deleted):
    node = deleted(LOST[0]) if is_deleted else LOST[0]
    node = merge(node, {"metadata": {"finalizers": [names.TERMINATION_FINALIZER]}})

    report = read_report(cluster(node, *LOST[1:]), "status")

    assert "terminate its instance" in report
    assert "kubectl delete" not in report
    assert "unmoor rescue" not in report
