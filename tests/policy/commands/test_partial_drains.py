"""A command that evicts the pod ``web-1`` from node ``b``, to make room for those of ``a``."""

import pytest

from tests.support import builders
from tests.support.builders import at, moment, node, pdb, replace_fields
from tests.support.policy.tables import (
    PROTECTED,
    Like,
    ago,
    build_view,
    command,
    crashing,
    deployment,
    edit,
    moved,
    pending,
    pool,
    replica,
    replica_set,
    row,
    table,
    terminating,
    unready,
)
from unmoor.model import names
from unmoor.model.core.taint import Taint
from unmoor.model.disruption import DisruptedNode, PartialDrain, PartialDrainStatus, ReplacementSpec
from unmoor.model.moment import HOUR, MINUTE
from unmoor.policy.commands import eviction_check, partial_drains

DISPLACED = replica("web-1")
STAYING = replica("web-2", on="c")
GONE = replica("web-1", on="c", phase="Succeeded", owners=())
TAINT = Taint(key=names.MAKING_ROOM, value="now", effect="NoSchedule")


def making_room(*pods, start_s=0, spec=None, **progress):
    drain = PartialDrain(
        DisruptedNode("b", "uid-node-b"), {"/".join(p.key): p.uid for p in pods or [DISPLACED]}
    )
    status = {"started_at": ago(90), "tainted_at": ago(80), "owners": (moved(ready=2),), "pods": 1}
    owners = (moved(ready=2, start_seconds=start_s), moved("other", 0, start_seconds=HOUR))
    return command(
        "Launching",
        method="consolidation",
        spec={"partial_drains": (drain,), "moved": owners} | (spec or {}),
        partial_drain=PartialDrainStatus(**status | progress),
    )


def arguments(objects, options):
    nodes = [node("a", disruption="now"), node("b", taints=(TAINT,)), node("c")]
    view = build_view([nodes, making_room(), replica_set(2), DISPLACED, STAYING, objects], options)
    return view, view.disruption("now")


@pytest.mark.parametrize(
    ("pods", "start_s", "expected_s"),
    [(3, 0, 5 * MINUTE), (3, 60, 8 * MINUTE), (100, 600, 5 * MINUTE + 2 * HOUR)],
)
def test_the_timeout_allows_for_one_start_after_another(pods, start_s, expected_s):
    own = making_room(start_s=start_s, owners=(moved(), moved("quick")))
    own = replace_fields(own, spec__moved=(*own.spec.moved, moved("quick")))
    progress = replace_fields(own.status.partial_drain, pods=pods)

    assert (
        partial_drains.get_timeout_s(replace_fields(own, status__partial_drain=progress))
        == expected_s
    )


@table(
    row("two bound pods", ([2], 1)),
    row(
        "others do not count",
        ([2], 1),
        pending("web-3"),
        terminating("web-4"),
        replica("web-5", phase="Failed"),
    ),
    row("its pod terminates", ([], 0), terminating()),
    row("its pod is gone", None, GONE),
)
def test_the_record_at_the_start(objects, options, expected):
    status = partial_drains.build_status(*arguments(objects, options), moment())

    assert (status and ([owner.ready for owner in status.owners], status.pods)) == expected


def cancels(*parts):
    return Like(*parts, may_wait=False)


@table(
    row("nothing", None),
    row("repack is off", cancels("unmoor.repack"), settings={"unmoor.repack": "false"}),
    row("but the pod has left", None, GONE, settings={"unmoor.repack": "false"}),
    row(
        "its node has failed",
        cancels("no longer accepts"),
        node("b", taints=(TAINT,), is_ready=False),
    ),
    row(
        "or is cordoned", cancels("no longer accepts"), node("b", taints=(TAINT,), is_cordoned=True)
    ),
    row("or is deleted", cancels("is being removed"), node("b", taints=(TAINT,), deleted_at=at(0))),
    row("its workload was scaled down", cancels("only replica"), replica_set(1)),
    row("the new pod crashes", cancels("CrashLoopBackOff"), GONE, crashing("web-3", 70)),
    row("it may only be slow", None, GONE, unready("web-3", 70), unready("web-2", 70, on="c")),
    row("it is unschedulable", cancels("shop/web-3 is unschedulable"), GONE, pending("web-3", 70)),
    row("after all were bound", None, GONE, pending("web-3", 70), making_room(scheduled_at=ago(9))),
    row(
        "the node that goes is paused",
        cancels("node a is held"),
        node("a", disruption="now", annotations={names.PAUSED: "true"}),
    ),
    row("a PDB", Like("shop/web-1 cannot be evicted", may_wait=True), pdb()),
    row(
        "a pause outranks it",
        cancels("paused"),
        pdb(),
        node("a", disruption="now", annotations={names.PAUSED: "true"}),
    ),
    row(
        "its sibling is displaced too", Like("no serving replica"), making_room(DISPLACED, STAYING)
    ),
    row("its floor", Like("waits for its turn"), deployment(3), unready("web-3", 9, on="c")),
    row("a budget of zero", cancels("budget"), pool(None, "0")),
    row("after the last eviction", None, pool(None, "0"), GONE),
    row("the taint was removed", cancels("removed the taint"), node("b")),
    row("before it was seen", None, node("b"), making_room(tainted_at=None)),
    row("or by the command", None, node("b"), making_room(scheduled_at=ago(9))),
    row("the node that goes was uncordoned", cancels("uncordoned"), node("a")),
    row("but is deleted", None, node("a", deleted_at=at(0))),
    row("or is gone", cancels("are gone"), making_room(spec={"nodes": ()})),
    *(
        row(name, expected, making_room(spec={"replacements": (ReplacementSpec("m-c"),)}), objects)
        for name, expected, *objects in (
            ("a replacement", None, builders.node_claim("m-c")),
            ("which is gone", cancels("m-c was deleted")),
            (
                "or is being deleted",
                cancels("m-c was deleted"),
                builders.node_claim("m-c", deleted_at=at(0)),
            ),
            (
                "or whose node is",
                cancels("node of replacement"),
                builders.node_claim("m-c"),
                node("c", deleted_at=at(0)),
            ),
        )
    ),
    row(
        "a protected pod stays on the partly drained node",
        None,
        replica("api-1", annotations=PROTECTED),
    ),
    row(
        "but not on the node that goes",
        cancels("node a is held"),
        replica("api-0", annotations=PROTECTED),
    ),
)
def test_what_stops_the_evictions(objects, options, expected):
    assert eviction_check.find_stop(*arguments(objects, options), None, moment()) == expected


LARGE = replica(
    "api-1", spec={"containers": [{"name": "main", "resources": {"requests": {"cpu": "2"}}}]}
)
BOTH = [LARGE, replica("api-2", on="c"), replica_set(2, "api"), making_room(DISPLACED, LARGE)]


@table(
    row("at the start", (["web-1"], Like("web-1 is not evicted yet"), False)),
    row("before the taint", (["web-1"], Like("b is not tainted"), False), node("b")),
    row("the largest pod goes first", (["api-1"], Like("api-1"), False), BOTH),
    row(
        "then the next",
        (["web-1"], Like("web-1"), False),
        BOTH,
        edit(LARGE, metadata={"deletionTimestamp": at(9)}),
    ),
    row(
        "no pod surges",
        (["web-1"], Like("web-1"), False),
        deployment(2, annotations={names.SURGE: "true"}),
    ),
    row("no new pod yet", ([], Like("not scheduled yet"), False), terminating()),
    row("others wait for it", ([], Like("not scheduled yet"), False), BOTH, terminating()),
    row(
        "it is bound",
        ([], Like("still terminating"), True),
        terminating(),
        unready("web-3", on="c"),
    ),
    row(
        "another could still return",
        ([], Like("not scheduled yet"), False),
        GONE,
        unready("web-3", on="c"),
        pending("web-4", 9, why=""),
    ),
    row(
        "or fits nowhere",
        ([], Like("1 of 2 pods ready"), True),
        GONE,
        unready("web-3", on="c"),
        pending("web-4", 9),
    ),
    row("it is ready", ([], "", True), GONE, replica("web-3", 9, on="c")),
    row(
        "another workload is not",
        ([], "", True),
        GONE,
        replica("web-3", 9, on="c"),
        replica_set(1, "api"),
        making_room(spec={"moved": (moved("api"),)}),
    ),
)
def test_the_progress_of_a_partial_drain(objects, options, expected):
    view, own = arguments(objects, options)

    due = [pod.name for pod in partial_drains.select_evictions(view, own, moment())]

    assert (
        due,
        partial_drains.describe_wait(view, own),
        partial_drains.are_rescheduled(view, own),
    ) == expected
