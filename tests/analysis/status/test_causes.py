"""The symptoms and causes that ``unmoor status`` finds in a dump."""

import json
from datetime import datetime, timedelta

import pytest
from msgspec.structs import replace

from tests.support.analysis.applications import owned_by
from tests.support.app.kubectl_dumps import NOW, load_snapshot, obj, read_inventory
from tests.support.app.rollouts import annotated, busy_node, drift_command, dump, rolled_pool
from tests.support.app.running_work import after, settings
from tests.support.app.v1_dumps import read_report, run
from tests.support.app.workloads import (
    DAY_S,
    deployment,
    failed_late,
    owner,
    replica,
    unready,
    with_claim,
)
from unmoor.analysis.rollout.status import get_status
from unmoor.analysis.status.report import build_status
from unmoor.analysis.status.schema import ControllerState, ControllerStatus
from unmoor.app.cli.status import read_status
from unmoor.model import kinds, names
from unmoor.model.cluster import Event, EventSeries, ObjectReference
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.disruption import ExclusionReason
from unmoor.model.installation import Installation, Leader
from unmoor.model.moment import Moment
from unmoor.policy.modes.karpenter_lease import LEASE_NAME as KARPENTER_LEASE
from unmoor.sim.apiserver.json_patch import merge
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.loader import assemble
from unmoor.snapshot.setup import get_setup

POOL, NODE = rolled_pool(), busy_node("a")


def read(*items):
    return json.loads(run(dump(*items), "status", "-o", "json"))


def with_status(item, **status):
    return merge(item, {"status": status})


def with_meta(item, **metadata):
    return merge(item, {"metadata": metadata})


def condition(kind, status, minutes=7, **more):
    return {"type": kind, "status": status, "lastTransitionTime": after(minutes=-minutes), **more}


def database(replicas, *pods):
    counts = {"replicas": len(pods), "readyReplicas": len(pods)}
    return [with_status(owner("db", replicas, "StatefulSet"), **counts), *pods]


def member(ordinal):
    return replica(f"db-{ordinal}", "a", kind="StatefulSet")


def starting_claim(minutes, *conditions, provider_id=None):
    claim = with_meta(busy_node("new")[1], creationTimestamp=after(minutes=-minutes))
    return with_status(claim, providerID=provider_id, nodeName=None, conditions=list(conditions))


def unavailable(minutes):
    parent, revision, _ = deployment("cart", ["a"])
    return [with_status(parent, conditions=[condition("Available", "False", minutes)]), revision]


def slow_deploy():
    parent, old, serving = deployment("cart", ["a"])
    new = with_meta(old, name="next", uid="ReplicaSet-next")
    return [parent, old, serving, new, unready("next-0", "a", age_s=7 * 60)]


def bound_late(reason, minutes=25):
    """Return the only pod of a database, which has just got a node after these minutes."""
    pod = unready("db-0", "a", reason, age_s=30, kind="StatefulSet")
    return database(1, with_meta(pod, creationTimestamp=after(minutes=-minutes)))


def mostly_failing(replicas, kind):
    others = (f"cart-{index}" for index in range(1, replicas))
    failing = (unready(name, "a", "CrashLoopBackOff", age_s=1200, kind=kind) for name in others)
    return [replica("cart-0", "a", kind=kind), *failing]


def argo_rollout(replicas):
    parent = owner("cart", replicas, "Rollout") | {"apiVersion": "argoproj.io/v1alpha1"}
    return [parent, with_meta(owner("cart", replicas), **owned_by(parent))]


FINALIZED = {"deletionTimestamp": after(minutes=-11), "finalizers": ["example.com/backup"]}
SYMPTOMS = {
    "a database whose status still counts a deleted pod": (
        [with_status(owner("db", 3, "StatefulSet"), replicas=2, readyReplicas=1), member(0)],
        "shop/db has 1 of 3 pods ready",
        "are not created",
    ),
    "a database without its only pod": (database(1), "shop/db has no ready pod", "refused"),
    "a quorum with one of three members": (
        database(3, member(0)),
        "shop/db has 1 of 3 pods ready",
        "refused",
    ),
    "a ReplicaSet without a Deployment": (
        [owner("cart", 8), *mostly_failing(8, "ReplicaSet")],
        "ReplicaSet shop/cart has 1 of 8 pods ready",
        "CrashLoopBackOff",
    ),
    "an unknown owner": (
        mostly_failing(3, "Cluster"),
        "Cluster shop/cart has 1 of 3 pods ready",
        "CrashLoopBackOff",
    ),
    "an Argo Rollout": (
        [*argo_rollout(8), *mostly_failing(8, "ReplicaSet")],
        "Rollout shop/cart has 1 of 8 pods ready",
        "CrashLoopBackOff",
    ),
    "a member with a finalizer": (
        [owner("db", 1, "StatefulSet"), with_meta(member(0), **FINALIZED)],
        "shop/db has no ready pod",
        "the finalizer example.com/backup",
    ),
    "such a member of a workload that still has its floor": (
        [owner("db", 3, "StatefulSet"), with_meta(member(0), **FINALIZED), member(1), member(2)],
        "shop/db has 2 of 3 pods ready",
        "pod shop/db-0 is stuck in Terminating",
    ),
    "a member that fails after a long wait for a node": (
        bound_late("ImagePullBackOff"),
        "shop/db has no ready pod",
        "db-0 is in ImagePullBackOff",
    ),
    "a member that starts after a long wait for a node": (
        bound_late("ContainerCreating"),
        "shop/db has no ready pod",
        "db-0 waited 24m for a node",
    ),
    "a Deployment without any sign": (unavailable(9), "has no ready pod", "no cause was found"),
    "an instance that does not register": (
        [starting_claim(6, condition("Launched", "True"), provider_id="aws:///us-east-1a/i-9")],
        "NodeClaim",
        "has not registered",
    ),
    "an error of the cloud": (
        [starting_claim(3, condition("Launched", "Unknown", reason="Denied", message="no role"))],
        "Launches of NodePool main fail",
        "no role",
    ),
    "a claim with a finalizer": (
        [with_meta(starting_claim(60), **FINALIZED)],
        "is stuck",
        "example.com/backup",
    ),
}


@pytest.mark.parametrize(("items", "symptom", "cause"), SYMPTOMS.values(), ids=SYMPTOMS)
def test_the_headline_has_the_symptom_and_the_cause(items, symptom, cause):
    headline = " ".join(run(dump(POOL, *NODE, *items), "status").splitlines()[:3])

    assert symptom in headline
    assert cause in headline


@pytest.mark.parametrize(
    "items",
    [
        [starting_claim(4, condition("Launched", "True"), provider_id="aws:///us-east-1a/i-9")],
        unavailable(2),
        [with_meta(database(1)[0], creationTimestamp=after(seconds=-5))],
        [with_meta(database(1)[0], creationTimestamp=None)],
        database(0),
        slow_deploy(),
        bound_late("ContainerCreating", minutes=3),
    ],
    ids=[
        *("a node", "a Deployment", "a StatefulSet", "a manifest", "no replicas"),
        *("a slow deploy", "a pod that needed a new node"),
    ],
)
def test_a_start_is_no_problem(items):
    assert read(POOL, *NODE, *items)["problems"] == []


@pytest.mark.parametrize(
    "items",
    [
        [unready("cart-0", "a", "ImagePullBackOff", age_s=3 * DAY_S)],
        [*unavailable(3 * 24 * 60), unready("cart-0", "a", "ImagePullBackOff")],
    ],
    ids=["with its first pod", "with a pod that has moved since"],
)
def test_a_workload_that_was_broken_for_days_stays_out_of_the_headline(items):
    report = read(POOL, *NODE, *items, unready("web-0", "a", "CrashLoopBackOff"))

    assert "shop/web has no ready pod" in report["answer"]
    assert "cart" not in report["answer"]
    assert [problem["isLongStanding"] for problem in report["problems"]] == [False, True]
    assert "this began 3d ago" in report["problems"][1]["cause"]


def after_old_failure(*others, refusal=None, **spec):
    """Return a Deployment of three, of which one pod has failed for 25 hours."""
    parent, revision, *_ = deployment("cart", ["a"] * 3)
    parent = with_status(parent, conditions=[condition("Available", "False", 25 * 60)])
    revision = with_status(revision, conditions=[refusal] if refusal else [])
    old = unready("cart-0", "a", "ImagePullBackOff", age_s=25 * 3600)
    return [merge(parent, {"spec": spec}), revision, old, *others]


def crashed(*ordinals):
    return [failed_late(f"cart-{i}", "a", "CrashLoopBackOff", age_s=2 * DAY_S) for i in ordinals]


QUOTA = condition("ReplicaFailure", "True", 15, reason="FailedCreate", message="exceeded quota")
UNPLACED = merge(unready("cart-2", None, age_s=900), {"spec": {"nodeSelector": {"disk": "none"}}})
NEW_FAILURES = {
    "the other pods crash": (after_old_failure(*crashed(1, 2)), "CrashLoopBackOff"),
    "one more pod crashes": (
        after_old_failure(*crashed(1), replica("cart-2", "a")),
        "CrashLoopBackOff",
    ),
    "with Recreate": (
        after_old_failure(*crashed(1, 2), strategy={"type": "Recreate"}),
        "CrashLoopBackOff",
    ),
    "the other pods are refused": (after_old_failure(refusal=QUOTA), "exceeded quota"),
    "the last pod has no node": (
        after_old_failure(
            unready("cart-1", "a", "ImagePullBackOff", age_s=25 * 3600),
            with_status(UNPLACED, phase="Pending"),
        ),
        "1 is Pending",
    ),
}


@pytest.mark.parametrize(("items", "cause"), NEW_FAILURES.values(), ids=NEW_FAILURES)
def test_an_old_failure_does_not_hide_a_new_one(items, cause):
    report = read(POOL, *NODE, *items)

    assert "shop/cart has" in report["answer"]
    assert cause in report["answer"]
    assert [problem["isLongStanding"] for problem in report["problems"]] == [False]


def test_failures_that_are_all_old_stay_out_of_the_headline():
    others = (unready(f"cart-{i}", "a", "ImagePullBackOff", age_s=25 * 3600) for i in (1, 2))

    report = read(POOL, *NODE, *after_old_failure(*others))

    assert [problem["isLongStanding"] for problem in report["problems"]] == [True]


def test_a_warning_event_supplies_the_cause():
    snapshot = load_snapshot(POOL, *NODE, *database(1))
    event = Event(
        metadata=ObjectMeta(name="db.1", namespace="shop"),
        involved_object=ObjectReference(uid="StatefulSet-db"),
        reason="FailedCreate",
        message="admission webhook policy.example.com denied the request",
        last_timestamp=snapshot.moment.wall,
    )
    snapshot.store.put(kinds.EVENTS, event)

    assert (
        event.message in build_status(snapshot.store, snapshot.moment, get_setup(snapshot)).answer
    )


@pytest.mark.parametrize(
    ("replicas", "minutes", "repeats", "is_listed"),
    [
        pytest.param(3, 10, False, True, id="a long outage"),
        pytest.param(3, 1, False, False, id="a short one"),
        pytest.param(3, 40, False, False, id="an earlier one"),
        pytest.param(3, 40, True, True, id="an earlier one that has not ended"),
        pytest.param(1, 10, False, False, id="a single replica's update"),
    ],
)
def test_the_warning_of_a_replaced_member_dates_an_outage(replicas, minutes, repeats, is_listed):
    new = unready("db-0", "a", "ContainerCreating", age_s=20, kind="StatefulSet")
    state = with_status(owner("db", replicas, "StatefulSet"), replicas=1)
    snapshot = load_snapshot(POOL, *NODE, state, new)
    created_at = snapshot.moment.wall - timedelta(minutes=minutes)
    event = Event(
        metadata=ObjectMeta(name="db-0.1", namespace="shop", creation_timestamp=created_at),
        involved_object=ObjectReference(kind="Pod", namespace="shop", name="db-0", uid="replaced"),
        reason="FailedScheduling",
        series=EventSeries(snapshot.moment.wall - timedelta(minutes=1)) if repeats else None,
    )
    snapshot.store.put(kinds.EVENTS, event)

    report = build_status(snapshot.store, snapshot.moment, get_setup(snapshot))

    assert any("shop/db has no ready pod" in p.cause for p in report.problems) == is_listed


@pytest.mark.parametrize(
    ("ready", "starting", "is_listed"), [(1, 0, True), (0, 1, False)], ids=["lost", "scaling up"]
)
def test_a_new_member_does_not_hide_that_later_ones_are_missing(ready, starting, is_listed):
    new = unready(f"db-{starting}", "a", "ContainerCreating", age_s=20, kind="StatefulSet")
    state = with_status(owner("db", 3, "StatefulSet"), replicas=2, readyReplicas=1)
    snapshot = load_snapshot(POOL, *NODE, state, member(ready), new)

    report = build_status(snapshot.store, snapshot.moment, get_setup(snapshot))

    assert any("shop/db has 1 of 3" in p.cause for p in report.problems) == is_listed


def test_karpenters_record_of_failed_registrations_is_a_problem():
    unhealthy = condition("NodeRegistrationHealthy", "False", message="Failed to register node")

    report = read(with_status(POOL, conditions=[unhealthy]), *NODE)

    assert report["answer"].startswith("The nodes of NodePool main do not register")


def test_an_adopted_pool_that_has_lost_its_budget_leads_the_headline():
    pool = annotated(rolled_pool(is_adopted=False), {names.ADOPTED: "true"})

    answer = read(pool, *NODE)["answer"]

    assert "without unmoor's budget of 0" in answer
    assert "no pool is adopted" not in answer


def test_a_coming_forced_detach_leads_the_headline():
    handle = "kubernetes.io/csi/ebs.csi.aws.com^vol-1"
    lost = with_status(NODE[0], conditions=[condition("Ready", "Unknown")], volumesInUse=[handle])
    volume = {"csi": {"driver": "ebs.csi.aws.com", "volumeHandle": "vol-1"}}
    attachment = {"nodeName": "a", "source": {"persistentVolumeName": "pv-1"}}
    items = [
        *(lost, NODE[1], *busy_node("b")),
        obj("CSINode", "a"),
        obj("PersistentVolume", "pv-1", spec=volume),
        obj("VolumeAttachment", "csi-1", spec=attachment),
        obj("PersistentVolumeClaim", "data-db-0", spec={"volumeName": "pv-1"}),
        with_claim(unready("db-0", "b", "ContainerCreating", kind="StatefulSet")),
    ]

    report = read(POOL, *items)

    assert "volume pv-1 will be force detached" in report["answer"][:200]
    assert "volume pv-1 is still attached to node a" in report["problems"][1]["cause"]


@pytest.mark.parametrize(
    ("selector", "cause"), [({"disk": "ssd"}, "disk"), (None, "no cause was found")]
)
def test_a_due_node_without_a_hold_or_a_command_is_a_problem(selector, cause):
    node, claim, pod = busy_node("old", "Drifted")
    snapshot = load_snapshot(POOL, node, claim, merge(pod, {"spec": {"nodeSelector": selector}}))
    running = ControllerStatus(ControllerState.RUNNING, "")
    setup = get_setup(snapshot)._replace(controller=running, gaps=())
    later = Moment(snapshot.moment.plus(600), snapshot.moment.after(600))

    answer = build_status(snapshot.store, later, setup).answer

    assert answer.startswith("1 node of pool main is due for drift, but no command starts"), answer
    assert cause in answer[:240]


def drifted_for_long(*items, pool=POOL, renewed_s=0, selector=None):
    """Return a snapshot with both controllers. unmoor renewed its Lease ``renewed_s`` ago."""
    node, claim, pod = busy_node("old", "Drifted")
    conditions = [
        c | {"lastTransitionTime": after(hours=-3)} for c in claim["status"]["conditions"]
    ]
    pod = merge(pod, {"spec": {"nodeSelector": selector}})
    text = dump(pool, node, with_status(claim, conditions=conditions), pod, *items)
    snapshot = assemble(read_inventory(text.encode()), PriceSource(""))
    ages = {names.CONTROLLER_LEASE: renewed_s, KARPENTER_LEASE: 0}
    common = {"namespace": "karpenter", "holder": "a", "duration_seconds": 15}
    leaders = (
        Leader(name=n, renewed_at=snapshot.moment.plus(-s), **common) for n, s in ages.items()
    )
    return replace(snapshot, installation=Installation(leaders=tuple(leaders)))


def build(snapshot):
    return build_status(snapshot.store, snapshot.moment, get_setup(snapshot))


@pytest.mark.parametrize(
    ("method", "selector", "expected"),
    [
        ("consolidation", {"disk": "ssd"}, ["progress"]),
        ("consolidation", None, []),
        ("drift", {"disk": "ssd"}, []),
    ],
)
def test_consolidation_does_not_hide_a_due_node_that_cannot_go(method, selector, expected):
    command = merge(drift_command("c"), {"spec": {"method": method}})

    report = build(drifted_for_long(command, selector=selector))

    assert [problem.kind for problem in report.problems] == expected


def paused_until(end):
    return annotated(POOL, {names.PAUSED: f"by=ops, until={end}"})


def frozen_until(end):
    start = datetime.fromisoformat(end) - timedelta(hours=4)
    freeze = {"nodes": "0", "schedule": f"{start.minute} {start.hour} * * *", "duration": "4h"}
    budgets = [*POOL["spec"]["disruption"]["budgets"], freeze]
    return merge(POOL, {"spec": {"disruption": {"budgets": budgets}}})


@pytest.mark.parametrize(("ended_s", "expected"), [(60, []), (300, ["progress"])])
@pytest.mark.parametrize("hold", [paused_until, frozen_until])
def test_a_node_whose_hold_has_just_expired_is_no_problem(hold, ended_s, expected):
    pool = hold(after(seconds=-ended_s))

    assert [problem.kind for problem in build(drifted_for_long(pool=pool)).problems] == expected


@pytest.mark.parametrize(("is_live", "expected"), [(True, []), (False, ["progress"])])
def test_a_live_cluster_is_read_again_before_a_lack_of_progress_is_reported(is_live, expected):
    fast = merge(settings(), {"data": {"timing.disruptionInterval": "100ms"}})
    states = [[fast], [fast, drift_command("c", "old", phase="Pending")]]

    _, report = read_status(lambda: drifted_for_long(*states.pop(0)), is_live=is_live)

    assert [problem.kind for problem in report.problems] == expected


def test_the_headline_counts_the_nodes_that_wait_for_a_stopped_controller():
    answer = build(drifted_for_long(renewed_s=600)).answer

    assert "because the controller has stopped" in answer
    assert answer.endswith("1 node is due.")


def pending(name, **spec):
    pod = unready(name, "")
    conditions = [condition("PodScheduled", "False", reason="Unschedulable")]
    return merge(with_status(pod, phase="Pending", conditions=conditions), {"spec": spec})


def requiring(*pairs):
    requirements = [{"key": key, "operator": "In", "values": values} for key, values in pairs]
    return merge(POOL, {"spec": {"template": {"spec": {"requirements": requirements}}}})


CONFLICTING = requiring((names.INSTANCE_FAMILY, ["c7g", "m7g"]), (names.ARCH, ["amd64"]))


def test_the_headline_names_both_requirements_of_a_pool_that_contradict_each_other():
    large = [{"name": "c", "resources": {"requests": {"cpu": "30"}}}]

    screen = run(dump(CONFLICTING, *NODE, pending("cart-0", containers=large)), "status")

    headline = " ".join(screen.splitlines()[:3])
    assert "Pending, because NodePool main can launch no node" in headline
    assert "In [c7g, m7g] together with kubernetes.io/arch In [amd64]" in headline
    assert "[...]" not in screen


def test_a_pod_that_needs_another_zone_is_offered_a_change_to_the_pool():
    term = {"topologyKey": names.ZONE, "labelSelector": {"matchLabels": {"app": "cart"}}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    pool = requiring((names.ZONE, [NODE[0]["metadata"]["labels"][names.ZONE]]))

    report = read(pool, *NODE, replica("cart-0", "a"), pending("cart-1", affinity=affinity))

    assert "or allow more values of that label in the pool" in report["problems"][0]["remedy"]


def daemon(name, revision, *, is_ready=False):
    crashing = unready(name, "a", "CrashLoopBackOff", kind="DaemonSet")
    pod = replica(name, "a", kind="DaemonSet") if is_ready else crashing
    return with_meta(pod, labels={"controller-revision-hash": revision})


@pytest.mark.parametrize(
    ("other", "is_listed"),
    [
        (daemon("logs-1", "2"), True),
        (daemon("logs-1", "1", is_ready=True), True),
        (daemon("logs-1", "2", is_ready=True), False),
    ],
    ids=["every pod", "a new revision", "one pod"],
)
def test_a_daemon_set_is_a_problem_if_all_pods_of_a_revision_fail(other, is_listed):
    answer = read(POOL, *NODE, obj("DaemonSet", "logs"), daemon("logs-0", "2"), other)["answer"]

    assert answer.startswith("Pods of DaemonSet shop/logs fail: pod shop/logs-0") == is_listed


def test_a_stray_claim_of_a_standalone_controller_hides_no_adopted_pool():
    node, claim, _ = busy_node("stray")
    stray = annotated(claim, {names.MANAGED_BY: "other"})

    report = read(POOL, *NODE, *busy_node("old", "Drifted"), node, stray)

    assert report["pools"][0]["due"] >= 1
    assert report["input"]["controller"] == "karpenter"


@pytest.mark.parametrize(("is_replacement", "due"), [(True, 0), (False, 1)])
def test_an_empty_node_is_not_due_while_it_waits_for_the_pods_of_a_command(is_replacement, due):
    node, claim, _ = busy_node("new")
    if is_replacement:
        claim = annotated(claim, {names.REPLACEMENT_FOR: "drift-1"})
    command = drift_command("drift-1", "a", phase="Launching")

    report = read(POOL, *NODE, command, node, claim)

    assert report["pools"][0]["due"] == due


def test_a_node_that_joined_without_a_node_claim_is_no_failed_launch():
    node = with_meta(NODE[0], labels={names.INITIALIZED: None})

    assert read(POOL, node, NODE[2])["problems"] == []


def test_a_rollout_names_the_requirements_that_contradict_each_other():
    snapshot = drifted_for_long(pool=CONFLICTING)

    rollout = get_status(snapshot.store, snapshot.moment, snapshot.store.node_pool("main"))

    assert "NodePool main can launch no node" in rollout.cause
    assert rollout.remedy.startswith("correct spec.template.spec.requirements")
    assert rollout.estimated_end is None


def test_a_rollout_to_a_family_that_the_catalog_lacks_is_not_failing():
    snapshot = drifted_for_long(pool=requiring((names.INSTANCE_FAMILY, ["m12i"])))

    rollout = get_status(snapshot.store, snapshot.moment, snapshot.store.node_pool("main"))

    assert rollout.cause == ""


@pytest.mark.parametrize(
    ("name", "is_named"),
    [("m5.larg", True), ("m5large", True), ("M5.large", True), ("m12i.large", False)],
)
def test_a_misspelled_instance_type_is_not_taken_for_a_newer_one(name, is_named):
    text = dump(requiring((names.INSTANCE_TYPE, [name])), *busy_node("old", "Drifted"))

    for command in (["status"], ["rollout", "status"]):
        assert ("can launch no node" in read_report(text, *command)) is is_named


def test_a_failed_launch_of_an_unknown_type_is_not_blamed_on_capacity():
    excluded = {"old": {"reason": ExclusionReason.REPLACEMENT_FAILED, "message": "no capacity"}}
    failed = {"finishedAt": NOW, "insufficientCapacity": True, "leftOut": excluded}
    command = drift_command("c", "old", phase="Cancelled", **failed)
    replacement = {"name": "new", "provisioner": "main"}
    command = merge(
        command,
        {"metadata": {"creationTimestamp": NOW}, "spec": {"replacements": [replacement]}},
    )
    pool = requiring((names.INSTANCE_FAMILY, ["m55"]))

    [problem] = read(pool, *busy_node("old", "Drifted"), command)["problems"]

    assert "instance-family In [m55]" in problem["cause"]
    assert "typo" in problem["remedy"]


def test_conflicting_requirements_are_a_problem_as_soon_as_a_node_must_go():
    assert read(POOL, *NODE, with_meta(CONFLICTING, name="unused", uid="unused"))["problems"] == []

    [problem] = read(CONFLICTING, *busy_node("old", "Drifted"))["problems"]

    assert problem["remedy"].startswith("correct spec.template.spec.requirements")


def test_explain_promises_no_end_to_a_pool_with_conflicting_requirements():
    text = run(dump(CONFLICTING, *busy_node("old", "Drifted")), "explain", "nodepool/main")

    assert "replacing 1 drifted node has no known end" in text


def test_a_topology_spread_does_not_hide_the_conflicting_requirements_of_a_pool():
    spread = {"maxSkew": 1, "topologyKey": names.ZONE, "whenUnsatisfiable": "DoNotSchedule"}
    spread |= {"minDomains": 2, "labelSelector": {"matchLabels": {"app": "cart"}}}
    constraints = {"spec": {"topologySpreadConstraints": [spread]}}
    pods = (merge(replica(f"cart-{i}", node), constraints) for i, node in enumerate(["old", "a"]))
    cluster = dump(CONFLICTING, *NODE, *busy_node("old", "Drifted")[:2], *pods)

    [gate, *_] = json.loads(run(cluster, "explain", "node/old", "-o", "json"))["because"]

    assert "topology spread" in gate["message"]
    assert "together with kubernetes.io/arch In [amd64]" in gate["message"]
    assert gate["remedy"].startswith("correct spec.template.spec.requirements")


def test_a_rollout_names_the_label_whose_requirements_leave_no_value():
    pool = requiring((names.INSTANCE_FAMILY, ["c6i"]), (names.INSTANCE_FAMILY, ["m6i"]))
    snapshot = drifted_for_long(pool=pool)

    rollout = get_status(snapshot.store, snapshot.moment, snapshot.store.node_pool("main"))

    assert f"no node: {names.INSTANCE_FAMILY} allows no value, because its" in rollout.cause


def test_a_paused_node_may_go_to_a_family_that_the_catalog_lacks():
    pool = with_meta(
        requiring((names.INSTANCE_FAMILY, ["m12i"])), annotations={names.PAUSED: "true"}
    )

    text = run(dump(pool, *busy_node("old", "Drifted")), "explain", "node/old")

    assert "drift is blocked (pause" in text
    assert "would stay even without that" not in text


def test_a_failure_of_another_method_is_named_after_that_method():
    pool = requiring((names.INSTANCE_FAMILY, ["m12i"]))

    text = run(dump(pool, *busy_node("old", "Drifted")), "explain", "node/old")

    assert text.startswith("Node old can be replaced by drift")
    assert "[consolidation] not all pods would schedule" in text


def test_the_error_of_an_invalid_pool_is_not_given_as_a_second_cause():
    invalid = [{"key": names.INSTANCE_GENERATION, "operator": "Gt", "values": ["abc"]}]
    pool = merge(POOL, {"spec": {"template": {"spec": {"requirements": invalid}}}})

    text = run(dump(pool, *busy_node("old", "Drifted")), "explain", "node/old")

    assert "its NodePool is invalid" in text
    assert "would stay even without that" not in text


def test_the_fix_for_a_pod_that_needs_another_family_names_the_pool():
    node, claim, pod = busy_node("old", "Drifted")
    pod = merge(pod, {"spec": {"nodeSelector": {names.INSTANCE_FAMILY: "r6i"}}})
    cluster = dump(requiring((names.INSTANCE_FAMILY, ["m6i"])), node, claim, pod)

    [gate, *_] = json.loads(run(cluster, "explain", "node/old", "-o", "json"))["because"]

    name = pod["metadata"]["name"]
    assert gate["remedy"].startswith(f"to fit pod shop/{name} on a new node of NodePool main, ")
