"""Where the pods of a command were scheduled, and when it must wait for a terminating node."""

from tests.support import builders
from tests.support.builders import at, condition, moment, node
from tests.support.policy.tables import (
    OLD_S,
    TOLERATING,
    Like,
    ago,
    build_view,
    command,
    host,
    pending,
    replica,
    row,
    table,
)
from unmoor.model import names
from unmoor.policy.commands import placement_accuracy, terminating_nodes


def new(index, on="b", **fields):
    return replica(f"web-{index}", 9, on=on, **fields)


@table(
    row("no new pod", {}),
    row("as planned", {"planned": 2}, new(5), new(6, "c")),
    row("both on one node", {"planned": 1, "elsewhere": 1}, new(5), new(6)),
    row("on a node that goes next", {"going-soon": 1}, new(5, "d"), node("d", disruption="next")),
    row("on a node that is gone", {"elsewhere": 1}, new(5, "gone")),
    row("a scale-up", {"planned": 2}, new(4, "a"), new(5), new(6, "c"), new(7)),
    row("a scale-up elsewhere", {"elsewhere": 2}, new(4, "a"), new(5, "a"), new(6, "a")),
    row("unbound or terminating", {}, pending("web-5"), new(6, gone_by=at(9))),
)
def test_the_results_of_two_planned_moves(objects, options, expected):
    before = [replica(), replica("web-1", on="a"), replica("web-2"), replica("bare-0", owners=())]
    moves = {"node/b": ("shop/web-0", "shop/bare-0", "shop/gone"), "machine/m-c": ("shop/web-1",)}
    plan = placement_accuracy.record_expected(build_view(before), command(spec={"moves": moves}))
    after = [before[2], node("c"), builders.node_claim("m-c", node_name="c"), objects]

    assert placement_accuracy.count_placements(build_view(after, options), plan) == expected


def terminating_claim(since_s):
    conditions = (condition("InstanceTerminating", since=ago(since_s)),)
    return builders.node_claim("m-b", node_name="b", deleted_at=at(0), conditions=conditions)


@table(
    row("it tolerates everything", Like("node b", "shop/web-0"), replica(spec=TOLERATING)),
    row("three minutes later", "", replica(spec=TOLERATING), terminating_claim(180)),
    row("only the cordon", "", replica(tolerations=(builders.TOLERATES_CORDON,))),
    row("nothing", "", replica(), node("b")),
)
def test_whether_a_pod_could_land_on_a_terminating_node(objects, options, expected):
    tainted = host("b", "True", OLD_S, names.KARPENTER_DISRUPTED)
    view = build_view([tainted, terminating_claim(179), objects], options)

    assert terminating_nodes.describe_wait(view, objects[:1], moment()) == expected
