"""No default deadline destroys the data of a local volume, and reports say what a set one does."""

import json

import msgspec
import pytest

from tests.support.app.kubectl_dumps import NOW, load_snapshot, obj, pod
from tests.support.app.running_work import (
    LWS,
    PROTECTED,
    SPARE,
    after,
    commands,
    drift_pool,
    pool,
    risks,
    settings,
    step,
)
from tests.support.app.v1_dumps import (
    ON_DEMAND,
    member,
    plan,
    read_report,
    requirement,
    run,
)
from tests.support.local_volumes import BOUND, CSI, HOST_PATH, LOCAL, claim_spec, mount, term
from tests.support.local_volumes import volume_spec as spec_of
from unmoor.analysis.apply import preconditions
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.model import names
from unmoor.sim.apiserver.json_patch import merge

HOUR = 3600
LATER = "--wait=80h"
OWN_KEY = "disks.example.com/node"
OVERDUE = {names.WAITING_SINCE: after(days=-9)}
DB = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "StatefulSet-db"}
UNREADY = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}


def volume(claim, spec, **meta):
    return [
        obj("PersistentVolume", claim, spec=spec),
        obj("PersistentVolumeClaim", claim, {"annotations": BOUND, **meta}, spec=claim_spec(claim)),
    ]


def replica(ordinal, node_name, owner=DB):
    own = pod(f"db-{ordinal}", node_name, volumes=[mount(f"data-db-{ordinal}")])
    return merge(own, {"metadata": {"ownerReferences": [owner | {"controller": True}]}})


def database(node_names="a", source=LOCAL, terms=None, replicas=None, patches=None):
    """Return a StatefulSet with a replica on each node. A patch of None leaves that pod out."""
    count = len(node_names) if replicas is None else replicas
    items = [obj("StatefulSet", "db", spec={"replicas": count})]
    for ordinal, name in enumerate(node_names):
        items += volume(f"data-db-{ordinal}", spec_of(source, *(terms or [term(name)])))
        if (patch := (patches or {}).get(name, {})) is not None:
            items.append(merge(replica(ordinal, name), patch))
    return items


def drifted(node_names="a", **more):
    return [item for name in node_names for item in member(name, "Drifted", **more)]


def limited(items):
    """Give each NodeClaim a ``terminationGracePeriod``, since no other limit gives up data."""
    period = {"spec": {"terminationGracePeriod": "1h"}}
    return [merge(item, period) if item["kind"] == "NodeClaim" else item for item in items]


def removed(items, *, hours=0, mode=""):
    """Run only the planner, since the estimates of a whole report would take most of the time."""
    snapshot = load_snapshot(*items, mode=mode)
    scope = PlanScope(wait_s=hours * HOUR or 60)
    planner = Planner(Projection(snapshot.store.freeze(), snapshot.moment), scope)
    return [sorted(command.nodes) for command in planner]


def test_three_replicas_keep_their_drifted_nodes_by_default():
    items = [pool(), *drifted("abc"), *database("abc")]

    assert removed(items, hours=80) == []
    report = read_report(items, "plan", "--at", NOW)
    assert "3 nodes stay because the data of a local volume would be lost" in report


def test_a_limit_that_the_user_has_set_takes_only_one_node_of_the_workload():
    config = settings(driftCanary="false")
    items = limited([drift_pool(), *drifted("abc"), *database("abc"), config])

    (command,) = commands(items, "--wait=200h")

    assert (command["nodes"], command["startSeconds"] // HOUR, command["moves"]) == (["a"], 1, [])
    assert risks(command).keys() == {"data-lost", "no-place"}
    assert risks(command)["data-lost"] == (
        "the data of claim shop/data-db-0 is lost with node a, and the pod stays Pending until "
        "you delete the claim; StatefulSet shop/db keeps 2 ready pods"
    )


def test_the_plan_says_that_the_data_is_lost_and_that_the_workload_goes_down():
    items = limited([drift_pool(), *drifted(), *database()])

    report = read_report(items, "plan", "--at", NOW, LATER, "-v")

    assert "The data on local volumes of StatefulSet shop/db is lost." in report
    assert "StatefulSet shop/db goes down, because its last ready pod stays Pending." in report
    assert "reattached" not in report
    assert "No workload loses" not in report


def test_lost_data_is_in_the_headline_and_a_workload_with_other_replicas_is_not_down():
    items = limited([drift_pool(), *drifted("abc"), *database("abc")])

    report = read_report(items, "plan", "--at", NOW, "--wait=3h")

    assert "but it destroys the data of 1 local volume. It leaves 1 pod Pending, so" in report
    assert "No workload loses its last ready pod." in report
    assert "The other replicas of StatefulSet shop/db keep running." in report


@pytest.mark.parametrize(
    ("items", "impacts"),
    [
        (drifted(), ["nodes with these pods cannot be removed"]),
        (limited(drifted()), []),
        (limited(member("a")), ["its local data is lost at the deadline"]),
    ],
    ids=["no deadline", "due", "not due"],
)
def test_check_does_not_say_that_a_node_with_a_deadline_cannot_be_removed(items, impacts):
    report = json.loads(run([drift_pool(), *items, *database()], "check", "-o", "json"))

    found = [json.dumps(f) for f in report["findings"] if f["rule"] == "pod-immovable"]

    assert all(impact in finding for impact, finding in zip(impacts, found, strict=True))


def test_a_manual_deletion_shows_the_loss_too():
    (command,) = commands([drift_pool(), *member("a"), *database(source=CSI)], "--delete=node/a")

    assert risks(command).keys() == {"data-lost", "stays-down", "no-place"}


BY_NAME = {"matchFields": [requirement("metadata.name", "a")]}
IGNORED_BY_KARPENTER = {
    "local": database(),
    "hostPath": database(source=HOST_PATH),
    "matchFields": database(terms=[BY_NAME]),
    "a second term for a node that is gone": database(terms=[term("gone"), term("a")]),
    "with its zone": database(terms=[term("a", **{names.ZONE: "eu-west-1a"})]),
    "a bare pod": database(patches={"a": {"metadata": {"ownerReferences": None}}}),
}
KEPT_BY_KARPENTER = {
    "CSI by hostname": database(source=CSI),
    "CSI by matchFields": database(source=CSI, terms=[BY_NAME]),
    "CSI by its own key": database(source=CSI, terms=[term("disk-7", key=OWN_KEY)]),
    "local by its own key": database(terms=[term("disk-7", key=OWN_KEY)]),
    "local by both": database(terms=[term("a", **{OWN_KEY: "disk-7"})]),
    "NFS by hostname": database(source={"nfs": {"server": "localhost", "path": "/"}}),
}


@pytest.mark.parametrize("data", IGNORED_BY_KARPENTER.values(), ids=IGNORED_BY_KARPENTER)
def test_a_volume_that_karpenter_ignores_goes_only_if_the_user_has_set_a_limit(data):
    items = [drift_pool(), *drifted(annotations=OVERDUE), *data]

    assert removed(items, hours=80) == []
    assert removed([*items, settings(maxWait="auto")], hours=80) == []
    assert removed([*items, settings(maxWait="Never")], hours=80) == []
    assert removed([*items, settings(maxWait="1h")], hours=80) == []
    assert removed(limited(items)) == [["a"]]


@pytest.mark.parametrize("condition", ["Drifted", "Expired"])
@pytest.mark.parametrize("data", KEPT_BY_KARPENTER.values(), ids=KEPT_BY_KARPENTER)
def test_a_volume_that_karpenter_keeps_outlasts_every_limit(data, condition):
    spec = {
        "terminationGracePeriod": "1h",
        "expireAfter": "1s" if condition == "Expired" else "Never",
    }
    node = member("a", condition, labels={OWN_KEY: "disk-7"}, annotations=OVERDUE, **spec)

    assert removed([drift_pool(), *node, *data], hours=80, mode="standalone") == []


def test_a_volume_stays_if_its_pool_has_left_its_zone():
    only_b = drift_pool(requirements=[ON_DEMAND, requirement(names.ZONE, "eu-west-1b")])

    assert (
        removed(limited([only_b, *drifted(), *IGNORED_BY_KARPENTER["with its zone"]]), hours=80)
        == []
    )


CAUSES = {
    "work": [step("s", "a")],
    "gang": [
        *member("b", "Drifted", annotations=PROTECTED),
        *(merge(pod(f"g-{name}", name), LWS) for name in "ab"),
    ],
    "scheduler": [pod("web", "a", schedulerName="volcano")],
}
SCALED_DOWN = database(replicas=0, patches={"a": None})
UNUSED = SCALED_DOWN[1:]
"""The volume and the claim, without their StatefulSet."""


@pytest.mark.parametrize("mode", ["beside", "standalone"])
@pytest.mark.parametrize(
    "data", [database(), SCALED_DOWN, UNUSED], ids=["in use", "scaled down", "unused"]
)
@pytest.mark.parametrize("cause", CAUSES.values(), ids=CAUSES)
def test_no_default_deadline_applies_whichever_cause_began_the_wait(cause, data, mode):
    items = [drift_pool(), *drifted(annotations=OVERDUE), *cause]

    assert removed(items, mode=mode) == [["a"]]
    assert removed([*items, *data], mode=mode, hours=80) == []
    assert "[local-volume-keeps-node]" in read_report([*items, *data], "check", f"--mode={mode}")


def due_for(method, name="a"):
    if method == "expiration":
        return member(name, "Expired", annotations=OVERDUE, expireAfter="1s")
    mark = (
        {names.REPLACE: "true"}
        if method == "request"
        else {names.STATUS_CHECK_FAILED: after(hours=-1)}
    )
    return member(name, annotations=OVERDUE | mark)


@pytest.mark.parametrize("method", ["expiration", "repair", "request"])
def test_expiration_and_repair_keep_the_data_too(method):
    rules = merge(drift_pool(), {"metadata": {"annotations": {names.REPAIR: "[]"}}})
    items = [rules, *due_for(method), *database()]

    assert removed(items, mode="standalone", hours=80) == []
    assert removed(limited(items), mode="standalone") == [["a"]]


RESTARTING = {
    "terminating": {"metadata": {"deletionTimestamp": NOW}},
    "not yet created": None,
    "not yet scheduled": {
        "spec": {"nodeName": None},
        "status": {"phase": "Pending", "conditions": []},
    },
}


@pytest.mark.parametrize("conditions", [(), ("Drifted",)], ids=["consolidation", "drift"])
@pytest.mark.parametrize("patch", RESTARTING.values(), ids=RESTARTING)
def test_a_restarting_replica_keeps_its_node(patch, conditions):
    items = [pool(), *member("a", *conditions), *database(patches={"a": patch}), *SPARE]

    assert removed(items, hours=80) == []


@pytest.mark.parametrize(
    "data",
    [UNUSED, database(patches={"a": {"status": {"phase": "Succeeded"}}})[1:]],
    ids=["StatefulSet deleted", "finished"],
)
def test_an_unused_volume_keeps_no_node_but_the_plan_names_its_loss(data):
    items = [pool(), *member("a"), *data]

    (command,) = commands(items)

    assert risks(command) == {"data-lost": "the data of claim shop/data-db-0 is lost with node a"}
    assert "PersistentVolumeClaim shop/data-db-0 is lost" in read_report(items, "plan")


@pytest.mark.parametrize("policy", ["WhenEmpty", "WhenEmptyOrUnderutilized"])
@pytest.mark.parametrize("spec", [{"replicas": 0}, {"replicas": 1, "ordinals": {"start": 1}}])
def test_a_scaled_down_replica_keeps_its_node_until_its_claim_is_deleted(policy, spec):
    owner, disk, claim = SCALED_DOWN
    own_pool = merge(pool(), {"spec": {"disruption": {"consolidationPolicy": policy}}})
    items = [own_pool, *member("a"), merge(owner, {"spec": spec}), disk]

    assert removed([*items, claim], hours=80) == []
    assert removed(items) == [["a"]]
    assert "kubectl delete pvc -n shop data-db-0" in read_report([*items, claim], "status")


def test_a_scaled_down_replica_does_not_stand_in_for_one_that_is_missing():
    """At the limit, node c would also take replica 1, while replica 0 is down."""
    data = database("acc", replicas=2, patches={"a": UNREADY})[:-1]
    items = limited([drift_pool(), *member("a"), *drifted("c", annotations=OVERDUE), *data])

    assert removed(items) == []


@pytest.mark.parametrize("source", [LOCAL, CSI], ids=["local", "CSI"])
def test_a_generic_ephemeral_volume_has_the_default_deadline(source):
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": "Pod-web", "controller": True}
    scratch = volume("web-scratch", spec_of(source, term("a")), ownerReferences=[owner])
    web = pod("web", "a", volumes=[{"name": "scratch", "ephemeral": {}}])

    (command,) = commands([drift_pool(), *drifted(), *scratch, web], LATER)

    assert command["startSeconds"] // HOUR == 72
    assert "data-lost" not in risks(command)


@pytest.mark.parametrize(
    "terms",
    [
        [term("eu-west-1a", key=names.ZONE)],
        [term("a"), term("eu-west-1a", key=names.ZONE)],
        [term("a", "spare")],
        [term("a"), term("spare")],
        [term("rack-1", key=OWN_KEY)],
    ],
    ids=["zonal", "or its zone", "two hosts", "two terms", "a shared label"],
)
def test_a_volume_that_another_node_can_reach_moves_at_once(terms):
    labels = {OWN_KEY: "rack-1"}
    spare = [*member("spare", labels=labels), pod("anchor", "spare", PROTECTED)]
    items = [drift_pool(), *drifted(labels=labels), *database(source=CSI, terms=terms), *spare]

    (command,) = commands(items)

    assert [move["to"] for move in command["moves"]] == ["spare"]
    assert "data-lost" not in risks(command)


@pytest.mark.parametrize(
    ("patches", "expected"),
    [
        ({"c": None}, []),
        ({"c": UNREADY}, []),
        ({"b": UNREADY}, [["b"]]),
        ({"a": UNREADY, "b": UNREADY}, [["a"]]),
        ({"a": UNREADY, "b": UNREADY, "c": None}, []),
    ],
    ids=["missing", "unready", "the broken one first", "two broken", "quorum lost"],
)
def test_an_overdue_node_waits_for_the_other_replicas(patches, expected):
    nodes = [*drifted("ab", annotations=OVERDUE), *member("c")]

    assert (
        removed(limited([drift_pool(), *nodes, *database("abc", patches=patches)]), hours=80)
        == expected
    )


def test_an_overdue_node_waits_while_another_node_of_the_workload_is_deleted():
    leaving = [merge(item, {"metadata": {"deletionTimestamp": NOW}}) for item in member("b")]
    items = limited([drift_pool(), *drifted(annotations=OVERDUE), *leaving, *database("ab")])

    assert "node b, which also has data of" in read_report(items, "explain", "node/a")
    assert ["a"] not in removed(items, hours=80)


def test_the_replicas_of_a_custom_controller_go_one_at_a_time():
    owner = {"apiVersion": "example.com/v1", "kind": "Cluster", "name": "db", "uid": "cluster"}
    patch = {"metadata": {"ownerReferences": [owner | {"controller": True}]}}
    data = database("ab", patches=dict.fromkeys("ab", patch))[1:]

    assert removed(limited([drift_pool(), *drifted("ab"), *data]), hours=80) == [["a"]]


def test_the_nodes_of_different_workloads_go_together():
    other = [
        *volume("cache", spec_of(LOCAL, term("b"))),
        pod("cache", "b", volumes=[mount("cache")]),
    ]
    items = [drift_pool(), *drifted("ab"), *database(), *other, settings(driftCanary="false")]

    assert removed(limited(items), hours=80) == [["a", "b"]]


def test_explain_and_check_give_the_remedy():
    items = [drift_pool(), *member("a", "Drifted", expireAfter="Never"), *database()]

    for report in (read_report(items, "explain", "node/a"), read_report(items, "check")):
        assert "claim shop/data-db-0 has a local volume" in report
        assert "kubectl delete node a, or set terminationGracePeriod to accept" in report
        assert "Karpenter still deletes" not in report


def test_reports_give_a_deadline_that_the_user_has_set():
    items = limited([drift_pool(), *drifted(), *database()])

    report = json.loads(run(items, "explain", "node/a", "-o", "json"))

    assert after(hours=1) in [gate.get("until") for gate in report["because"]]
    assert "node/a [local-volume-deadline]" in read_report(items, "check")


def test_check_does_not_name_a_node_that_the_user_protects():
    items = [drift_pool(), *drifted(annotations=PROTECTED), *database()]

    assert "local-volume-keeps-node" not in read_report(items, "check")


def test_reports_say_that_karpenter_deletes_the_node_at_its_expiry():
    created = {"metadata": {"creationTimestamp": after(minutes=-595)}}
    node, claim = member("a", "Drifted", annotations=OVERDUE, expireAfter="10h")
    items = [drift_pool(), node, merge(claim, created), *database()]
    warning = f"Karpenter still deletes the node and its data at {after(minutes=5)} (expireAfter)"

    assert plan(items, "--at", NOW, "--wait=4m")["commands"] == []
    assert warning in read_report(items, "explain", "node/a")
    assert warning in read_report(items, "check")
    assert warning in read_report(items, "plan", "--wait=1m")
    assert "Karpenter still" not in read_report(items, "check", "--mode=standalone")


@pytest.mark.parametrize("expire_after", ["720h", "Never"])
def test_check_names_an_expiry_that_is_still_far_away(expire_after):
    items = [drift_pool(), *member("a", expireAfter=expire_after), *database()]

    is_named = "node/a [local-volume-expires]" in read_report(items, "check")

    assert is_named is (expire_after != "Never")


def test_explain_ignores_the_start_of_a_wait_that_lies_in_the_future():
    future = {names.WAITING_SINCE: after(days=365)}
    items = limited([drift_pool(), *drifted(annotations=future), *database()])

    report = json.loads(run(items, "explain", "node/a", "-o", "json"))

    assert after(hours=1) in [gate.get("until") for gate in report["because"]]


def validate(planned, items, *node_names):
    snapshot = load_snapshot(*items)
    view, document = snapshot.store.freeze(), msgspec.convert(planned, PlanDocument)
    nodes = [*map(view.node, node_names)]
    return preconditions.validate_command(view, document, 0, nodes, snapshot.moment)


def test_apply_destroys_data_only_as_planned_and_only_with_a_limit():
    items = [drift_pool(), *drifted(annotations=OVERDUE), *database()]
    planned = plan(limited(items))

    assert validate(planned, limited(items), "a").action == "drift/replace"
    with pytest.raises(preconditions.PreconditionError, match="no default deadline applies"):
        validate(planned, items, "a")
    planned["commands"][0]["risks"] = []
    with pytest.raises(preconditions.PreconditionError, match="does not say that its data is lost"):
        validate(planned, limited(items), "a")


def test_apply_refuses_to_take_two_nodes_of_a_workload_together():
    nodes = limited([drift_pool(), *drifted("ab", annotations=OVERDUE)])
    config = settings(driftCanary="false")
    planned = plan([*nodes, pod("db-0", "a"), pod("db-1", "b"), config])

    with pytest.raises(preconditions.PreconditionError, match="volumes of the same workload"):
        validate(planned, [*nodes, *database("ab"), config], "a", "b")


@pytest.mark.parametrize("source", [LOCAL, HOST_PATH], ids=["local", "hostPath"])
def test_a_dump_keeps_the_type_of_a_volume(source):
    items = limited([drift_pool(), *drifted(annotations=OVERDUE), *database(source=source)])

    assert [command["nodes"] for command in commands(run(items, "dump"))] == [["a"]]


def test_a_node_whose_volume_is_needed_only_by_running_work_takes_no_new_pods():
    data = [*volume("work", spec_of(LOCAL, term("a"))), step("s", "a", volumes=[mount("work")])]
    taint = f"due to get the taint {names.WAITING}"

    assert taint in read_report([drift_pool(), *drifted(), *data], "explain", "node/a", "-v")
    assert taint not in read_report(
        [drift_pool(), *drifted(), *data, *database()], "explain", "node/a", "-v"
    )
