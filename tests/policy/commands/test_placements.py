"""Where the pods of a command were scheduled, and when it must wait for a terminating node."""

from tests.support import builders
from tests.support.builders import at, condition, moment, node
from tests.support.policy import priced_cluster
from tests.support.policy.tables import (
    OLD_S,
    TOLERATING,
    Like,
    ago,
    build_view,
    command,
    edit,
    host,
    moved,
    pending,
    replica,
    row,
    table,
)
from unmoor.model import names
from unmoor.policy.commands import placement_accuracy, scoring_evidence, terminating_nodes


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


def placed(name, on, age_s=9, cpu="500m", **spec):
    return edit(
        priced_cluster.pod(name, on, cpu, spec=spec), metadata={"creationTimestamp": ago(age_s)}
    )


def ready_since(name, since_s, status="True"):
    conditions = [{"type": "Ready", "status": status, "lastTransitionTime": ago(since_s)}]
    return edit(
        priced_cluster.node(name, priced_cluster.MEDIUM)[0], status={"conditions": conditions}
    )


@table(
    row("on the emptier node", (1, 0), placed("web-1", "a")),
    row("on the fuller one", (0, 1), placed("web-1", "b")),
    row("at the start of the drain", (1, 0), placed("web-1", "a", 600)),
    row("before it", None, placed("web-1", "a", 601)),
    row("it has no node", None, placed("web-1", "")),
    row("another scheduler", None, placed("web-1", "a", schedulerName="other")),
    row(
        "the strategy is set",
        None,
        placed("web-1", "a"),
        settings={"unmoor.schedulerScoring": "MostAllocated"},
    ),
    row("a pod that was not moved", (1, 0), placed("web-1", "a"), placed("api-1", "b", 5)),
    row("the other node was not ready yet", None, placed("web-1", "a"), ready_since("b", 599)),
    row("it had just become ready", (1, 0), placed("web-1", "a"), ready_since("b", 600)),
    row("it is not ready", None, placed("web-1", "a"), ready_since("b", OLD_S, "False")),
    row(
        "the order within a second matters",
        None,
        placed("web-1", "a"),
        placed("api-1", "a", cpu="3"),
    ),
    row("an earlier pod counts", (0, 1), placed("web-1", "a"), placed("api-1", "a", 20, "3")),
)
def test_which_scoring_strategy_a_placement_shows(objects, options, expected):
    cluster = [ready_since("a", OLD_S), ready_since("b", OLD_S), placed("db-1", "b", OLD_S, "2")]

    found = scoring_evidence.collect(
        build_view([cluster, objects], options), command(spec={"moved": (moved(),)})
    )

    assert (found and (found.least_allocated, found.most_allocated)) == expected
