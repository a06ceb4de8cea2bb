"""When a command for node ``a`` is still valid, is planned again, or adds a replacement."""

from tests.support.builders import at, pdb, replace_fields
from tests.support.policy.priced_cluster import (
    LARGE,
    MEDIUM,
    consolidating_pool,
    make_context,
    node,
    pod,
)
from tests.support.policy.rollout_controls import NO_CANARY
from tests.support.policy.tables import (
    PROTECTED,
    Like,
    affinity,
    build_view,
    command,
    edit,
    flatten,
    row,
    table,
)
from unmoor.model import names
from unmoor.model.disruption import ExclusionReason, NodeExclusion, ReplacementSpec
from unmoor.policy.commands import added_replacements, replanning, validation
from unmoor.policy.holds.types import HoldContext

REPLACING = {"replacements": (ReplacementSpec("m-new", "default", instance_types=("medium",)),)}
WITH_PODS = {"moved_pods": 1}
SPARE = node("b", MEDIUM)
STATIC = edit(consolidating_pool(), spec={"replicas": 1})
FROM_A_PLAN = {"annotations": {names.PLAN: "plan"}}
READY = {"conditions": [{"type": "Ready", "status": "True"}]}
BARE = [pod(f"web-{index}", "a", "1", owners=[], status=READY) for index in (1, 2)]
ONE_OF_TWO = pdb(allowed=1, healthy=2)


def chosen(name="a", **fields):
    return node(name, MEDIUM, disruption="now", **fields)


def arguments(objects, options):
    """The pod ``web-1`` needs most of node ``a``."""
    latest = {(type(o), o.key): o for o in flatten([chosen(), pod("web-1", "a", "3"), objects])}
    settings = replace_fields(NO_CANARY, **options.get("settings", {}))
    ctx = make_context(*latest.values(), settings=settings)
    own = ctx.view.disruption("now")
    return ctx.for_command(own), own, HoldContext.for_command(ctx.view, own, ctx.moment).nodes


def drift(phase="Launching", spec=None, **fields):
    return command(phase, spec=WITH_PODS | (spec or {}), **fields)


def saving(phase="Pending", spec=None, **fields):
    return drift(phase, spec, method="consolidation", **fields)


def sized(kind):
    return {"replacements": (ReplacementSpec("m-new", "default", instance_types=(kind,)),)}


SHIFTED = edit(
    node("c", MEDIUM)[0], spec={"taints": [{"key": names.ZONAL_SHIFT, "effect": "NoSchedule"}]}
)


@table(
    row("its pod fits", None, drift(), SPARE),
    row("it needs a node", Like("would need 1 new node", without="in addition"), drift()),
    row(
        "beyond its replacement",
        Like("in addition to its 1", without=", not"),
        drift(spec=REPLACING),
    ),
    row("which it has planned", None, drift("Pending", REPLACING)),
    row("or has not", Like("1 new node, not 0", without="in addition"), drift("Pending")),
    row(
        "in a type that is too small", Like("instance type small"), drift("Pending", sized("small"))
    ),
    row("in a shifted zone", Like("zonal shift"), drift("Pending", REPLACING), SHIFTED),
    row("where it is already launched", None, drift(spec=REPLACING), SHIFTED, SPARE),
    row("it fits nowhere", Like("not all pods"), drift(), pod("web-1", "a", "99")),
    row("an unknown method", None, drift(method="other"), SPARE),
    row("whose pod does not fit", Like("would need"), drift(method="other")),
    row("a static pool replaces its node", None, drift("Pending", REPLACING), STATIC, SPARE),
    row("but not with that type", Like("static pool"), drift("Pending", sized("small")), STATIC),
    row(
        "a repair of broken pods needs no room",
        None,
        drift(method="repair"),
        pod("web-1", "a", "3", status={"conditions": [{"type": "Ready", "status": "False"}]}),
    ),
)
def test_validation(objects, options, expected):
    assert validation.validate_command(*arguments(objects, options)) == expected


LATE = pod("late-1", "c", "99")
RECORDED = {"moves": {"node/b": ("shop/web-1",)}}


@table(
    row(
        "the record is truncated",
        [Like("late-1 would now be unschedulable")],
        drift(spec=RECORDED | {"moved_pods": 9}, nodes=("a", "c")),
        LATE,
    ),
    row("no node would be left", [], drift(nodes=("c",)), LATE),
    row(
        "a pod needs a further node",
        [Like("would now be unschedulable")],
        drift(nodes=("a", "c")),
        pod("api-1", "c", "3"),
    ),
)
def test_which_nodes_an_invalid_command_excludes(objects, options, expected):
    found = validation.find_nodes_to_exclude(*arguments([SPARE, chosen("c"), objects], options))

    assert [*found] == expected


def without(reason):
    return saving(nodes=("a", "c"), excluded={"c": NodeExclusion(ExclusionReason[reason])})


@table(
    row("consolidation", True, saving()),
    row("drift", False, drift("Pending")),
    row("an unknown method", False, drift("Pending", method="other")),
    row("empty nodes", False, saving(spec={"moved_pods": 0})),
    row("a reviewed plan", False, edit(saving(), metadata=FROM_A_PLAN)),
    row("applyOnly", False, saving(), settings={"apply_only": True}),
    row("after the launch", False, saving("Launching")),
    row("a second time", True, edit(saving(), metadata={"annotations": {names.REPLANS: "1"}})),
    row("a third time", False, edit(saving(), metadata={"annotations": {names.REPLANS: "2"}})),
    row("without an ineligible node", True, without("INELIGIBLE")),
    row("without an uncordoned one", False, without("UNCORDONED")),
    row("with a deleted one", False, saving(nodes=("a", "c")), chosen("c", deleted_at=at(0))),
)
def test_whether_a_command_is_planned_again(objects, options, expected):
    cluster = [SPARE, pod("api-1", "b", "100m", annotations=PROTECTED), objects]

    assert bool(replanning.plan(*arguments(cluster, options))) == expected


def test_only_a_new_plan_drops_nodes_and_it_leaves_deleted_ones():
    nodes = [chosen(), chosen("c"), chosen("d", deleted_at=at(0))]
    replanned = edit(saving(), metadata={"annotations": {names.REPLANS: "1"}})

    assert [n.name for n in replanning.list_dropped_nodes(build_view(nodes), replanned)] == ["c"]
    assert replanning.list_dropped_nodes(build_view(nodes), saving()) == []


def failed_launch(name):
    excluded = {"gone": NodeExclusion(ExclusionReason.REPLACEMENT_FAILED)}
    return command("Cancelled", name, ended_s=5, nodes=("gone",), spec=REPLACING, excluded=excluded)


@table(
    row("its room was taken", 1, drift()),
    row("its room is still there", None, drift(), SPARE),
    row("consolidation", None, saving("Launching")),
    row("an unknown method", None, drift(method="other")),
    row("a reviewed plan", None, edit(drift(), metadata=FROM_A_PLAN)),
    row("a command for empty nodes", None, drift(spec={"moved_pods": 0})),
    row("a static pool", None, drift(), STATIC, consolidating_pool("other")),
    row("its pod fits nowhere", None, drift(), pod("web-1", "a", "99")),
    row("its pool is backing off", None, drift(), failed_launch("x"), failed_launch("y")),
    row(
        "but has admitted this command",
        1,
        drift(spec=REPLACING),
        failed_launch("x"),
        failed_launch("y"),
    ),
    row("a pending command is planned anew", None, drift("Pending", REPLACING)),
    row(
        "unless its room was taken",
        1,
        drift("Pending", REPLACING | RECORDED),
        SPARE,
        pod("api-1", "b", "3"),
    ),
    row(
        "and no zone is shifted",
        None,
        drift("Pending", REPLACING | RECORDED),
        SPARE,
        pod("api-1", "b", "3"),
        SHIFTED,
    ),
    row(
        "its pool's limit is reached",
        None,
        drift(),
        consolidating_pool(limits={"resources": {"cpu": "1"}}),
    ),
)
def test_how_many_replacements_a_command_adds(objects, options, expected):
    plan = added_replacements.plan(*arguments(objects, options))

    assert (plan and len(plan.node_claims)) == expected


@table(
    row("the second node would deadlock", ["c"]),
    row(
        "unless its drain is forced",
        [],
        edit(chosen("c")[1], spec={"terminationGracePeriod": "1h"}),
    ),
)
def test_which_nodes_would_use_up_a_pdb_with_bare_pods(objects, options, expected):
    cluster = [
        drift(nodes=("a", "c")),
        chosen("c"),
        BARE,
        edit(BARE[1], spec={"nodeName": "c"}),
        ONE_OF_TWO,
    ]
    ctx, own, nodes = arguments([cluster, objects], options)

    found = validation.find_deadlocked_nodes(ctx.view, own, nodes, ctx.moment)

    assert [verdict.subject.name for verdict in found] == expected


@table(
    row("one pod waits for the other", Like("shop/web")),
    row("their PDB lets both go", None, pdb(allowed=2, healthy=2, needed=0, min_available=0)),
    row("a forced drain ends that", None, edit(chosen()[1], spec={"terminationGracePeriod": "1h"})),
)
def test_a_drain_that_would_deadlock_is_cancelled(objects, options, expected):
    """The evicted pod must run beside its sibling, which the PDB keeps on the cordoned node."""
    pair = [pod(f"web-{index}", "a", status=READY, spec=affinity()) for index in (1, 2)]

    verdict = validation.validate_command(
        *arguments([drift(), SPARE, pair, ONE_OF_TWO, objects], options)
    )

    assert verdict == expected


def repack(**fields):
    """Two small nodes replace the nodes ``a`` and ``c``, of which ``c`` has been excluded."""
    spec = {
        "replacements": tuple(
            ReplacementSpec(name, "default", instance_types=("small",)) for name in "xy"
        ),
        "moves": {"machine/x": ("shop/web-1",), "machine/y": ("shop/api-1",)},
        "is_repack": True,
    }
    status = {"nodes": ("a", "c"), "excluded": {"c": NodeExclusion(ExclusionReason.INELIGIBLE)}}
    return saving(**{"spec": spec} | status | fields)


@table(
    row("one has lost its pod", ("y",), repack()),
    row("no node was excluded", (), repack(excluded={})),
    row("the other would not be enough", (), repack(), pod("web-1", "a", "3")),
    row(
        "one has lost half of its pods",
        ("y",),
        edit(
            repack(),
            spec={"moves": {"machine/x": ["shop/web-1"], "machine/y": ["shop/api-1", "shop/db-1"]}},
        ),
        pod("db-1", "a", "100m"),
    ),
)
def test_a_repack_skips_the_replacement_of_an_excluded_node(objects, options, expected):
    cluster = [node("a", LARGE, disruption="now"), pod("web-1", "a", "1"), objects]

    assert validation.find_surplus_replacements(*arguments(cluster, options)) == expected
