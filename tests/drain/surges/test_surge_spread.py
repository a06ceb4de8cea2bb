"""Whether a surge from zone ``a`` leaves a spread less even. Each node is named for its zone."""

import pytest

from tests.support import builders
from tests.support.builders import moment, node
from tests.support.policy.tables import (
    PROTECTED,
    build_view,
    deployment,
    edit,
    named,
    pending,
    pool,
    released,
    replica,
    row,
    seen,
    spreading,
    table,
    unready,
)
from unmoor.drain.surges import second_surge, surge_spread, surge_start
from unmoor.drain.surges.undo_steps import start_second_surges
from unmoor.model import names
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.taint import Taint
from unmoor.model.state.observations import QueryKind
from unmoor.steps.verdict import Method


def in_zone(name, **fields):
    return node(name, labels={names.ZONE: name[0]}, **fields)


def old(when="DoNotSchedule", key=names.ZONE, **fields):
    [spread] = spreading(key, when)["topologySpreadConstraints"]
    return released(spec={"topologySpreadConstraints": [spread | fields]})


def staying(*nodes, app="web"):
    return [replica(f"{app}-{index}", on=name) for index, name in enumerate(nodes, 1)]


def new(on):
    return unready("web-9", on=on)


def tainted(name):
    return in_zone(name, taints=(Taint(key=names.KARPENTER_DISRUPTED, effect="NoSchedule"),))


def budget(name="web", **spec):
    return named(PodDisruptionBudget, name, {"selector": {"matchLabels": {"app": "web"}}, **spec})


def mark(name="web-9"):
    return {names.SURGE_TARGET: f"{names.ZONE}=a,uid={builders.pod(name).uid}"}


def marked(on, annotations=None, name="web-9", **fields):
    annotations = mark(name) | (annotations or {})
    return replica(name, 30, on=on, annotations=annotations, spec=spreading(), **fields)


NODES = [in_zone("a", is_cordoned=True), in_zone("b"), in_zone("c")]
SOFT, SPARE = old("ScheduleAnyway"), in_zone("a2")
ONLY_B = {"key": names.ZONE, "operator": "In", "values": ["b"]}
POOL_IN_B = edit(builders.node_pool(), spec={"template": {"spec": {"requirements": [ONLY_B]}}})
UNKNOWN_POOL = node("a", labels={names.ZONE: "a", names.NODE_POOL: "other"})
BOTH_APPS = {"matchExpressions": [{"key": "app", "operator": "In", "values": ["web", "api"]}]}


@table(
    row("two replicas in one zone", True, old(), staying("b"), new("b")),
    row("three replicas in two zones", True, old(), staying("b", "c"), new("b")),
    row("it keeps its zone", False, old(), staying("b", "c"), SPARE, new("a2")),
    row("it takes an empty one", False, old(), staying("b"), new("c")),
    row("two and one become one and two", False, old(), SPARE, staying("a2", "b"), new("b")),
    row("two and two become one and three", True, old(), staying("a", "b", "b"), new("b")),
    row("the skew is older", False, old(), SPARE, staying("b", "b", "b"), new("a2")),
    row(
        "a preference has only the old pod's tainted node",
        False,
        SOFT,
        tainted("a"),
        staying("b"),
        new("b"),
    ),
    row("it is marked already", False, old(), staying("b", "c"), marked("b")),
    row("it has no node yet", False, old(), staying("b", "c"), pending("web-9", 30)),
    row("another may fill the zone", False, old(), staying("b"), new("b"), pending("web-8", 30)),
    row(
        "one is yet to move", False, old(), in_zone("b2", is_cordoned=True), staying("b2"), new("b")
    ),
    row(
        "another app counts", True, old(labelSelector=BOTH_APPS), staying("b", app="api"), new("b")
    ),
    row(
        "matchLabelKeys",
        False,
        old(matchLabelKeys=[names.POD_TEMPLATE_HASH]),
        staying("b"),
        new("b"),
    ),
    row("by hostname", False, old(key=names.HOSTNAME), staying("b"), new("b")),
    row("the pool has left the zone", False, old(), staying("b"), new("b"), POOL_IN_B),
    row("where another node stays", True, old(), staying("b"), new("b"), POOL_IN_B, SPARE),
    row("its pool was not read", True, old(), staying("b"), new("b"), UNKNOWN_POOL),
    row("a preference", True, SOFT, staying("b"), new("b"), SPARE),
    row("without another node in its zone", False, SOFT, staying("b"), new("b")),
    row("or with two zones left", False, SOFT, staying("b", "c"), new("b"), SPARE),
    row("its node is gone", False, released(spec=spreading(), on="gone"), staying("b"), new("b")),
)
def test_whether_a_surge_defeats_a_spread(objects, options, expected):
    view = build_view([NODES, deployment(3), objects], options)

    assert bool(surge_spread.find_misplaced(view, objects[0])) == expected


READY_IN_B = replica("web-9", 30, on="b", spec=spreading())
DENIED, CONFLICT = (seen(QueryKind.WRITE, "web-9", problem=p) for p in ("FORBIDDEN", "CONFLICT"))
ALL_READY = edit(deployment(3)[1], status={"readyReplicas": 3, "availableReplicas": 3})
PAUSED = {names.PAUSED: "true"}
TWO_MARKED = [
    marked("b"),
    marked("c", name="web-8"),
    replica("web-5", on="b"),
    replica("web-6", on="c"),
]
OPTED_OUT = deployment(3, annotations={names.SURGE: "false"})


@table(
    row("it is ready", "web-9", READY_IN_B),
    row("it is not ready yet", None, new("b")),
    row("it is marked already", None, marked("b")),
    row("its owner wants no surges", None, READY_IN_B, OPTED_OUT[0]),
    row("its patch is denied", None, READY_IN_B, seen=DENIED),
    row("its patch may be retried", "web-9", READY_IN_B, seen=CONFLICT),
)
def test_which_successor_is_marked_before_the_old_pod_goes(objects, options, expected):
    others = [NODES, deployment(3), ALL_READY, old(), staying("b", "c")]
    view = build_view([others, objects], options)

    misplaced = second_surge.find_unmarked(view, view.pods_on("a")[0], moment())

    assert (misplaced and misplaced.pod.name) == expected
    assert not misplaced or str(misplaced.target) == f"{names.ZONE}=a"


@table(
    row("the old pod has gone", "RELEASE", marked("b")),
    row("the old pod still counts", "WAIT", marked("b"), old()),
    row("another surge uses maxSurge", "WAIT", marked("b"), released("web-7", on="c")),
    row(
        "the Deployments are being listed",
        "WAIT",
        marked("b"),
        identity={"awaits_surge_kinds": True},
    ),
    row("another pod has filled the zone", "UNMARK", marked("b"), SPARE, replica("web-7", on="a2")),
    row("its own node is drained", "UNMARK", marked("b"), in_zone("b", is_cordoned=True)),
    row("it is protected", "UNMARK", marked("b", PROTECTED)),
    row("it is no longer ready", "UNMARK", marked("b", is_ready=False)),
    row("Karpenter drains its node", "UNMARK", marked("b"), tainted("b")),
    row("its PDB forbids evictions", "UNMARK", marked("b"), budget(maxUnavailable=0)),
    row("a surge may pass its PDB", "RELEASE", marked("b"), budget(minAvailable=3)),
    row("it has two PDBs", "UNMARK", marked("b"), budget(), budget("other")),
    row("the cluster is paused", "UNMARK", marked("b"), settings={"unmoor.paused": "true"}),
    row("its pool is paused", "UNMARK", marked("b"), pool(PAUSED)),
    row("its node is paused", "UNMARK", marked("b"), in_zone("b", annotations=PAUSED)),
    row("its pool is only observed", "UNMARK", marked("b"), pool({names.OBSERVE: "true"})),
    row("its pool has no surges", "UNMARK", marked("b"), pool({names.SURGE_BY_DEFAULT: "false"})),
    row("another process may still rely on the mark", "WAIT", marked("b"), old(), pool(PAUSED)),
    row("another marked pod uses maxSurge", "WAIT", TWO_MARKED),
    row("it is the first of two marked pods", "RELEASE", TWO_MARKED[1], TWO_MARKED),
    row("its patch is denied", "UNMARK", marked("b"), seen=DENIED),
)
def test_when_a_second_surge_starts(objects, options, expected):
    view = build_view([NODES, deployment(3), staying("b", "c"), objects], options)

    assert second_surge.decide_start(view, objects[0], moment()).name == expected


@pytest.mark.parametrize("mark", [{names.SURGE_TARGET: f"{names.ZONE}=a"}, mark("web-8")])
def test_a_mark_that_was_written_by_hand_or_copied_is_ignored(mark):
    view = build_view([NODES, deployment(3), staying("b", "c"), marked("b", mark)])

    assert not start_second_surges(view, view.pods_on("b"), Method.TERMINATION, moment()).effects


@table(row("it is due", False, marked("b")), row("it is not needed", True, marked("b", PROTECTED)))
def test_whether_the_next_surge_may_start_before_a_second_one(objects, options, expected):
    view = build_view([NODES, deployment(3), staying("b", "c"), objects], options)
    [pod] = view.pods_on("c")

    assert surge_start.may_release(view, pod, (), moment()) == expected


@table(
    row("its new pod is starting", True),
    row("the cluster is paused", False, settings={"unmoor.paused": "true"}),
    row("its node is protected", False, in_zone("b", annotations=PROTECTED)),
)
def test_whether_a_second_surge_goes_on(objects, options, expected):
    pod = released("web-9", on="b", annotations=mark(), spec=spreading())
    others = [NODES, SPARE, deployment(3), staying("b", "c"), unready("web-8", on="a2")]
    view = build_view([others, pod, objects], options)

    assert second_surge.awaits_successor(view, pod, moment()) == expected
