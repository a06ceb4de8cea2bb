"""What is known of a pod's successor, and which of its siblings count as available."""

import pytest

from tests.support import builders
from tests.support.builders import at, moment, node
from tests.support.policy.tables import (
    FULL_QUOTA,
    OPT_OUT,
    TOLERATING,
    Like,
    affinity,
    ago,
    build_drain,
    build_view,
    crashing,
    deployment,
    draining,
    flapping,
    host,
    local_service,
    mounting,
    named,
    pending,
    released,
    replica,
    replica_set,
    revision,
    row,
    seen,
    spreading,
    stateful_set,
    table,
    terminating,
    unready,
    volume_claim,
)
from unmoor.drain.context import MoveContext
from unmoor.drain.facts import availability, last_replica
from unmoor.drain.facts.successor import Successors
from unmoor.drain.surges import surge_room
from unmoor.drain.workloads import pod_constraints, pod_groups, workload_health
from unmoor.model import kinds, names
from unmoor.model.moment import HOUR
from unmoor.model.pod_group import PodGroup
from unmoor.model.state.observations import QueryKind

WEB, OLD = replica(), released()
SPREAD, LAG = spreading(), {"unmoor.loadBalancerWait": "2m"}
SKEW = "node(s) didn't match pod topology spread constraints"
INTERRUPTED = builders.node_claim("m-b", node_name="b", annotations={names.INTERRUPTED: "spot"})
DELETED = node("b", deleted_at=at(0))


def kept_out(name="web-1", age_s=60, spec=SPREAD, why=SKEW):
    return pending(name, age_s, why, spec=spec)


@table(
    row("all replicas", "READY", WEB),
    row("a bare pod", "READY", replica(owners=())),
    row("a sibling crashes", "FAILING", WEB, crashing()),
    row("a sibling starts", "STARTING", WEB, unready()),
    row("a sibling terminates", "STARTING", WEB, terminating()),
    row("beyond its grace period", "UNKNOWN", WEB, terminating(left_s=0)),
    row("a sibling is missing", "UNKNOWN", WEB, deployment(2)),
    row("a sibling may go at any time", "UNKNOWN", WEB, deployment(2), replica("web-1"), DELETED),
    row("its spread keeps one out", "BLOCKED", replica(spec=SPREAD), kept_out()),
    row("the spread is new", "STARTING", WEB, kept_out()),
    row(
        "nodes lack the label",
        "STARTING",
        replica(spec=SPREAD),
        kept_out(why=f"{SKEW} (missing required label)"),
    ),
    row("opted out", "UNKNOWN", replica(annotations=OPT_OUT), unready()),
    row("a surge is done", "READY", OLD, replica("web-1", 30)),
    row("load balancers lag", "STARTING", OLD, replica("web-1", 60), settings=LAG),
    row("behind an older pod", "READY", OLD, replica("web-1", 61), settings=LAG),
    row("behind an unready pod", "READY", OLD, replica("web-1"), unready("web-2"), settings=LAG),
    row("they have caught up", "READY", released(since_s=200), replica("web-1", 120), settings=LAG),
    row(
        "the surge has timed out", "READY", released(since_s=720), replica("web-1", 9), settings=LAG
    ),
    row("its new pod starts", "STARTING", OLD, unready()),
    row("one of two has no node", "UNKNOWN", OLD, deployment(2), unready(), pending("web-2")),
    row(
        "one of two restarts",
        "FAILING",
        OLD,
        deployment(2),
        unready(),
        unready("web-2", restarts=1),
    ),
    row("it has none", "UNKNOWN", OLD),
    row("the old pod keeps it out", "BLOCKED", OLD, kept_out()),
    row("by anti-affinity", "BLOCKED", OLD, kept_out(spec=affinity("podAntiAffinity", names.ZONE))),
    row("only of its own node", "UNKNOWN", OLD, kept_out(spec=spreading(names.HOSTNAME))),
    row("other pods keep it out", "UNKNOWN", OLD, kept_out(spec=spreading(app="api"))),
    row(
        "its spread is a preference",
        "UNKNOWN",
        OLD,
        kept_out(spec=spreading(when="ScheduleAnyway")),
    ),
    row("a sibling is ready", "UNKNOWN", OLD, deployment(2), kept_out(), replica("web-2")),
    row("the old pod uses its quota", "BLOCKED", OLD, deployment(refusal=FULL_QUOTA)),
    row("until the timeout", "UNKNOWN", released(since_s=600), deployment(refusal=FULL_QUOTA)),
    row("its ReplicaSet is deleted", "UNKNOWN", OLD, revision(1, "web", deletion_timestamp=at(0))),
)
def test_the_state_of_a_successor(objects, options, expected):
    successors = Successors(build_view([deployment(), objects], options), moment())

    assert successors.assess(objects[0]).name == expected


@table(
    row("healthy nodes", True),
    row("a NotReady node", False, host("b", "False")),
    row("a deleted node", False, DELETED),
    row("an interrupted node", False, INTERRUPTED),
    row("a node that a command drains", True, draining("b", deleted_at=at(0))),
    row("an unready pod", False, unready()),
)
def test_the_index_of_pods_does_not_change_whether_an_owner_is_complete(objects, options, expected):
    view = build_view([WEB, replica("web-1"), deployment(2), objects], options)

    for index in (None, {name: view.pods_on(name) for name in "ab"}):
        pods = {"uid-Job-other": replica(owners=()), "uid-ReplicaSet-web": WEB}
        assert Successors(view, moment(), index).are_complete(pods) == expected


def test_the_members_of_a_stateful_set_do_not_share_a_failure():
    first, second, third = (f"web-{index}" for index in range(3))
    members = [replica(first, kind="StatefulSet"), replica(third, kind="StatefulSet")]
    view = build_view([members, pending(second, kind="StatefulSet"), stateful_set(3)])
    successors = Successors(view, moment())

    assert [bool(successors.get_failure(pod)) for pod in members] == [False, True]


DATA = mounting()
FOLLOWER = replica("api-0", spec=DATA | affinity())


@table(
    row("they could land apart", ["api-0", "web-0"]),
    row("also during drift", ["api-0", "web-0"], method="drift"),
    row("only the ready one is kept", ["web-0"], unready("api-0", spec=DATA)),
    row("one has opted out", ["web-0"], replica("api-0", spec=DATA, annotations=OPT_OUT)),
    row("single replicas that move together", [], FOLLOWER),
    row("one has several", ["web-0"], FOLLOWER, replica_set(2)),
    row("and the node must go", [], FOLLOWER, replica_set(2), method="drift"),
    row("the node is broken", [], host("a", "False"), method="repair"),
    row("Karpenter ignores it", [], is_karpenter=True),
)
def test_which_pods_could_lose_their_shared_volume(objects, options, expected):
    sharing = [replica(spec=DATA), replica("api-0", spec=DATA), volume_claim()]
    view = build_view([sharing, objects], options)

    drain = build_drain(view, view.node("a"), options.get("method", ""))
    found = MoveContext(view, drain, moment()).sharing_volumes

    others = {pod.name: found[pod.uid].cause for pod in view.pods_on("a") if pod.uid in found}
    assert sorted(others) == expected
    assert not any(name in cause for name, cause in others.items())


def new_claim(age_s=60, **fields):
    return builders.node_claim("new", created_at=ago(age_s), **{"is_new": True} | fields)


@table(
    row(
        "it is replaced",
        False,
        released(since_s=HOUR),
        replica("web-1"),
        deployment(refusal=FULL_QUOTA),
    ),
    row("its new pod is bound", False, released(since_s=HOUR), unready()),
    row("it is not created yet", False, released(since_s=HOUR)),
    row("a quota refuses it", True, OLD, deployment(refusal=FULL_QUOTA)),
    row("a node may come", False, OLD, pending()),
    row("for five minutes", True, released(since_s=300), pending()),
    row("its node has no pool", True, OLD, pending(), node("a", is_joined=False)),
    row("but it is not tried yet", False, OLD, pending(why=""), node("a", is_joined=False)),
    row("its node is gone", True, released(on="gone"), pending()),
    row("its spread keeps it out", True, OLD, kept_out(age_s=30)),
    row("not for long", False, OLD, kept_out(age_s=29)),
    row("other pods keep it out", False, OLD, kept_out(spec=spreading(app="api"))),
    row("it lacks CPU", False, OLD, pending(spec=SPREAD)),
    row("a node is launched for it", False, OLD, kept_out(), new_claim()),
    row("or was launched before", True, OLD, kept_out(), new_claim(61)),
    row(
        "or for a command",
        True,
        OLD,
        kept_out(),
        new_claim(annotations={names.REPLACEMENT_FOR: "x"}),
    ),
    row(
        "or is ready and unsuitable",
        True,
        OLD,
        kept_out(),
        new_claim(is_new=False),
        node("c", created_at=ago(30)),
    ),
    row("that node is new", False, OLD, kept_out(), node("c", created_at=ago(29))),
    row(
        "that node is not ready",
        False,
        OLD,
        kept_out(),
        node("c", created_at=ago(60), is_ready=False),
    ),
    row("an old node is not ready", True, OLD, kept_out(), host("b", "False")),
)
def test_whether_a_surge_lacks_room(objects, options, expected):
    assert (
        surge_room.lacks_room(build_view([deployment(), objects], options), objects[0], moment())
        == expected
    )


@table(
    row("no constraint", False, WEB),
    row("a required spread", True, replica(spec=spreading(app="api"))),
    row("over its own pods", False, replica(spec=SPREAD)),
    row("a preference", False, replica(spec=spreading(when="ScheduleAnyway", app="api"))),
    row("affinity", True, replica(spec=affinity(app="api"))),
    row(
        "anti-affinity by zone", True, replica(spec=affinity("podAntiAffinity", names.ZONE, "api"))
    ),
    row("by hostname", False, replica(spec=affinity("podAntiAffinity", app="api"))),
)
def test_whether_a_pod_limits_where_another_can_run(objects, options, expected):
    view, other = build_view(objects, options), replica("api-0")

    assert pod_constraints.are_linked(view, objects[0], other) == expected
    assert pod_constraints.are_linked(view, other, objects[0]) == expected


AUTOMATIC = {names.VOLCANO_GROUP: "podgroup-uid-ReplicaSet-web"}


@table(
    row("no group", None, WEB),
    row("an empty scheduling group", None, replica(spec={"schedulingGroup": {}})),
    row(
        "a group of unknown size",
        Like("gang shop/all"),
        replica(spec={"schedulingGroup": {"podGroupName": "all"}}),
    ),
    row("a label", Like("gang shop/all"), replica(labels={names.GANG_LABELS[-1]: "all"})),
    row("Volcano's own group", None, replica(annotations=AUTOMATIC), replica_set()),
    row(
        "with a size",
        Like("gang"),
        replica(annotations=AUTOMATIC),
        replica_set(annotations={names.VOLCANO_MIN_MEMBER: "2"}),
    ),
    row("of an unknown owner", Like("gang"), replica(annotations=AUTOMATIC)),
    row(
        "a named one",
        Like("gang"),
        replica(annotations={names.VOLCANO_GROUP: "all"}),
        replica_set(),
    ),
    *(
        row(
            f"a PodGroup of {count}",
            expected,
            replica(spec={"schedulingGroup": {"podGroupName": "all"}}),
            named(PodGroup, "all", {"schedulingPolicy": {"gang": {"minCount": count}}}),
        )
        for count, expected in ((1, None), (2, Like("gang")))
    ),
)
def test_the_gang_of_a_pod(objects, options, expected):
    assert pod_groups.get_gang(build_view(objects, options), objects[0]) == expected


def measure(objects, options):
    view = build_view([WEB, deployment(2), objects], options)
    pod = next((obj for obj in objects if obj.name == "web-0"), WEB)
    workload = workload_health.get_workload(view, pod)
    return availability.measure(view, workload, options.get("min_ready_s", 0), moment())


PEER = replica("web-1")
MEMBERS = [replica(kind="StatefulSet"), stateful_set(3)]


@table(
    row("ready", ["AVAILABLE"], PEER),
    row("starting", ["STARTING"], unready()),
    row("crashing", ["BROKEN"], crashing()),
    row("not created yet", ["STARTING"]),
    row("refused by a quota", ["BROKEN"], deployment(2, refusal=FULL_QUOTA)),
    row("another owner is", ["STARTING"], replica_set(1, "api", refusal=FULL_QUOTA)),
    row("members to come", ["STARTING", "STARTING"], MEMBERS),
    row("behind a broken one", ["BROKEN", "BROKEN"], MEMBERS, crashing(kind="StatefulSet")),
    row(
        "behind a stuck one",
        ["BROKEN", "BROKEN"],
        MEMBERS,
        terminating(left_s=-HOUR, kind="StatefulSet"),
    ),
    row("evicted", ["EVICTED"], PEER, seen=seen(QueryKind.EVICTION, "web-1")),
    row("in flight", ["EVICTED"], PEER, seen=seen(QueryKind.EVICTION_IN_FLIGHT, "web-1", 119)),
    row(
        "two minutes ago",
        ["AVAILABLE"],
        PEER,
        seen=seen(QueryKind.EVICTION_IN_FLIGHT, "web-1", 120),
    ),
    row("unreachable", ["NOT_SERVING"], PEER, host("b", "Unknown")),
    row("NotReady", ["UNRELIABLE"], PEER, host("b", "False")),
    row("between its crashes", ["UNRELIABLE"], flapping()),
    row("its node is gone", ["NOT_SERVING"], replica("web-1", on="gone")),
    row("its node is deleted", ["UNPROTECTED"], PEER, DELETED),
    row("its node is interrupted", ["UNPROTECTED"], PEER, draining("b"), INTERRUPTED),
    row("deleted during a command", ["ON_DELETED_NODE"], PEER, draining("b", deleted_at=at(0))),
    row(
        "by that command",
        ["AVAILABLE"],
        PEER,
        draining("b", deleted_at=at(0), annotations={names.DELETED_BY: "now"}),
    ),
    row("minReadySeconds", ["NEWLY_READY"], replica("web-1", 59), min_ready_s=60),
    row(
        "no Service needs its node",
        ["AVAILABLE"],
        PEER,
        node("b", labels={names.EXCLUDE_FROM_LOAD_BALANCERS: ""}),
    ),
    row("a released pod stands in", ["STARTING", "AVAILABLE"], unready(), released("web-2")),
    row(
        "only for missing pods",
        ["STARTING", "AVAILABLE"],
        unready(),
        released("web-2"),
        released("web-3"),
    ),
    row("unless it is unready", ["STARTING"], unready(), released("web-2", is_ready=False)),
    row("or terminates", ["STARTING"], unready(), released("web-2", gone_by=at(5))),
    row(
        "or is replaced",
        ["STARTING"],
        unready(),
        released("web-2", annotations={names.SURGE_REPLICAS: "1"}),
    ),
    row(
        "excluded by a user",
        ["EXCLUDED"],
        PEER,
        local_service(),
        node("b", labels={names.EXCLUDE_FROM_LOAD_BALANCERS: ""}),
    ),
    row(
        "or by a drain",
        ["EXCLUDED_BY_DRAIN"],
        PEER,
        local_service(),
        draining("b", labels={names.EXCLUDE_FROM_LOAD_BALANCERS: ""}),
    ),
)
def test_the_states_of_the_other_replicas(objects, options, expected):
    states = [state.name for state in sorted(measure(objects, options).counts.elements())]

    assert states == [*expected, "AVAILABLE"]


@table(
    row("a healthy pair", (0, 0), PEER),
    row("a scale-down", (1, 0), PEER, replica("web-2")),
    row(
        "whose extra pods are not ready",
        (0, 0),
        PEER,
        unready("web-2", on="a"),
        crashing("web-3", since_s=9),
    ),
    row("an old deletion", (0, 0), PEER, node("b", deleted_at=ago(HOUR))),
    row("during a command", (0, 1), PEER, draining("b", deleted_at=ago(HOUR))),
    row("of a broken pod's node", (0, 0), crashing(), node("b", deleted_at=ago(HOUR))),
    row("a recent one", (0, 0), PEER, DELETED),
    row("an interruption", (0, 0), PEER, INTERRUPTED),
    row("a command", (0, 1), PEER, draining("b")),
    row(
        "which has evicted it",
        (0, 0),
        PEER,
        draining("b"),
        seen=seen(QueryKind.EVICTION, "web-1"),
    ),
    row("to which it has returned", (0, 0), replica("web-1", 600, spec=TOLERATING), draining("b")),
    row("to which it may return", (0, 1), replica("web-1", 601, spec=TOLERATING), draining("b")),
    row("which it raced", (0, 1), replica("web-1", 600), draining("b")),
    row("a cordon", (0, 1), PEER, node("b", is_cordoned=True)),
    row(
        "and an eviction",
        (0, 0),
        PEER,
        node("b", is_cordoned=True),
        seen=seen(QueryKind.EVICTION, "web-1"),
    ),
)
def test_the_surplus_and_queued_pods(objects, options, expected):
    found = measure(objects, options)

    assert (found.surplus, found.queued) == expected


@table(
    row("its old pod terminates", True, terminating(), replica_set(2)),
    row("beyond its grace period", False, terminating(left_s=0), replica_set(2)),
    row("a new pod is bound", False, terminating(), replica("web-2"), replica_set(2)),
    row("or has no node yet", True, terminating(), pending("web-2"), replica_set(2)),
    row("a third is starting", False, terminating(), unready("web-2"), replica_set(3)),
    row("an unknown owner", True, terminating()),
    row("nothing terminates", False, pending(), replica_set(2)),
)
def test_whether_a_replacement_must_wait_for_the_old_pod(objects, options, expected):
    view = build_view([WEB, objects], options)

    assert (
        last_replica.is_replacement_delayed(view, workload_health.get_workload(view, WEB), moment())
        == expected
    )


@table(
    row("the last node's replica", ["web-1"], PEER, nodes="ab"),
    row("in the order of the command", ["web-0"], PEER, nodes="ba"),
    row("a replica stays", [], PEER, nodes="a"),
    row("which is not reliable", ["web-0"], flapping(), nodes="a"),
    row("none is ready", [], crashing("web-0"), crashing(), nodes="a"),
    row("a single replica", [], replica_set(1), nodes="a"),
    row("the wait is off", [], PEER, nodes="ab", settings={"unmoor.lastReplicaWait": "off"}),
)
def test_which_replica_is_expected_to_go_last(objects, options, expected):
    view = build_view([WEB, replica_set(2), objects], options)

    kept = last_replica.predict_kept_pods(
        view, [*options["nodes"]], [WEB, replica(owners=())], moment()
    )

    assert kept == {builders.pod(name).uid for name in expected}


@pytest.mark.parametrize(("size", "is_gang"), [(1, False), (2, True)])
def test_a_pod_group_of_volcano_states_its_size(size, is_gang):
    pod = replica(annotations={names.VOLCANO_GROUP: "all"})
    group = named(kinds.VOLCANO_POD_GROUPS.type, "all", {"minMember": size})

    assert bool(pod_groups.get_gang(build_view([pod, group]), pod)) == is_gang
