"""The stage of a rollout, as derived from Disruptions, nodes and pods."""

import pytest

from tests.support.app import kubectl_dumps, rollouts
from tests.support.builders import at, condition, disruption, moment, replace_fields, with_budgets
from tests.support.policy.priced_cluster import (
    consolidating_pool,
    disrupted_nodes,
    make_context,
    node,
    pod,
)
from tests.support.policy.rolling_replacement import due_node
from tests.support.pool_kinds import PROVISIONER_ONLY
from unmoor.lifecycle.disruption import cleanup
from unmoor.lifecycle.disruption import rollout as rollout_controller
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import with_meta
from unmoor.model.disruption import (
    NOT_RECOVERED,
    ActualCosts,
    DisruptionPhase,
    Health,
    HealthResult,
    MovedOwner,
    ReplacementSpec,
    Stall,
    StallReason,
)
from unmoor.policy.drift import rollout
from unmoor.policy.drift.rollout import Stage
from unmoor.policy.drift.rollout_health import UNTESTED
from unmoor.policy.methods import registry
from unmoor.steps.verdict import Method, Reason

ON = Settings(drift_canary=True, disruption_history_limit=0, workload_move_cooldown_s=0)
POOL = consolidating_pool()
REVISION = rollout.get_revision(make_context(POOL).view, POOL)
OLD = (*due_node("old", Method.DRIFT), pod("api-1", "old"))
PASSED, FAILED = HealthResult.HEALTHY, HealthResult.POD_NOT_READY


def web(*, is_ready=True, age_s=30):
    ready = condition("Ready", str(is_ready))
    moved = replace_fields(pod("web-1", "new"), status__conditions=(ready,))
    return with_meta(moved, creation_timestamp=at(-age_s))


def late_web(**fields):
    return replace_fields(web(is_ready=False, age_s=700), **fields)


def command(name="c", ended_s=10, result=None, revision=REVISION, ready=1, **fields):
    """A command that moved ``web`` to node ``new``, and ended ``ended_s`` ago."""
    owner = MovedOwner("Custom", "shop", "web", web().metadata.controller.uid, ready)
    defaults = {
        "metadata__creation_timestamp": at(-ended_s - 1000),
        "spec__revisions": {"default": revision},
        "spec__replacements": (ReplacementSpec("m-new", "default"),),
        "spec__moved": (owner,),
        "status__finished_at": at(-ended_s),
        "status__health": {"default": Health(result, "why")} if result else {},
    }
    base = disruption(name, method="drift", phase=DisruptionPhase.SUCCEEDED)
    return replace_fields(base, **defaults | fields)


def context(*objects, pool=POOL, settings=ON):
    return make_context(pool, OLD, node("new"), *objects, settings=settings)


RUNNING = {"status__phase": DisruptionPhase.DELETING, "status__finished_at": None}
STALLED = RUNNING | {"status__stalled": Stall(StallReason.PDB, since=at(-200))}
GIVEN_UP = {
    "status__phase": DisruptionPhase.CANCELLED,
    "status__outcome": NOT_RECOVERED,
    "status__actual": ActualCosts(),
}


def late_db(**fields):
    """A second workload that is down on node ``new``, and the command that moved it."""
    db = replace_fields(
        pod("db-1", "new"), status=late_web().status, metadata__creation_timestamp=at(-700)
    )
    owner = MovedOwner("Custom", "shop", "db", db.metadata.controller.uid, 1)
    return db, command("b", spec__moved=(owner,), **RUNNING | fields)


UNUSED = {"status__health": {"default": UNTESTED}}
FOLLOWER = (
    command(ended_s=180, spec__replacements=(), status__drained_at=at(-190)),
    web(age_s=200),
)
STAGES = {
    "no history": ([], Stage.CANARY),
    "running": ([command(**RUNNING), web()], Stage.WAITING),
    "baking": ([command(), web()], Stage.WAITING),
    "baked": ([command(ended_s=180), web()], Stage.WAVE),
    "baked while stalled": ([command(**STALLED), web()], Stage.WAVE),
    "recently unready": (
        [command(ended_s=180, status__last_unready_at=at(-20)), web()],
        Stage.WAITING,
    ),
    "launched nothing": ([command(ended_s=180, spec__replacements=()), web()], Stage.CANARY),
    "filled an unused canary": ([command("a", 999, **UNUSED), *FOLLOWER], Stage.WAVE),
    "filled that of another template": (
        [command("a", 999, revision="x", **UNUSED), *FOLLOWER],
        Stage.CANARY,
    ),
    "no pod landed": ([command(ended_s=180)], Stage.CANARY),
    "passed on another template": ([command(result=PASSED, revision="x")], Stage.CANARY),
    "passed before a rollback": (
        [command("a", 99, PASSED), command("b", result=FAILED, revision="x")],
        Stage.CANARY,
    ),
    "an outage after it passed": ([command(result=PASSED), web(is_ready=False)], Stage.WAVE),
    "a wave's pod is starting": (
        [command("a", 99, PASSED), command(**RUNNING), web(is_ready=False)],
        Stage.WAVE,
    ),
    "one workload of a wave is overdue": (
        [command("a", 99, PASSED), command(**RUNNING), web(is_ready=False, age_s=180)],
        Stage.WAVE,
    ),
    "two workloads of a wave are overdue": (
        [command("a", 99, PASSED), command(**RUNNING), web(is_ready=False, age_s=180), *late_db()],
        Stage.WAITING,
    ),
    "a wave has given up on a pod": (
        [command("a", 99, PASSED), command(**GIVEN_UP), web(is_ready=False)],
        Stage.WAITING,
    ),
    "a pod that a surge kept Pending has just been bound": (
        [command("a", 99, PASSED), command(**RUNNING), late_web(status__phase="Pending")],
        Stage.WAVE,
    ),
    "a pod that a surge kept Pending has just started": (
        [command("a", 99, PASSED), command(**RUNNING), late_web(status__start_time=at(-5))],
        Stage.WAVE,
    ),
    "a halt before its retry": ([command(ended_s=1679, result=FAILED), web()], Stage.HALTED),
    "a retry is due": ([command(ended_s=1680, result=FAILED), web()], Stage.CANARY),
    "a retry needs a canary of its own": (
        [command("a", 9000, PASSED), command(ended_s=1680, result=FAILED), web()],
        Stage.CANARY,
    ),
    "a moved pod is still down": (
        [command(ended_s=9000, result=FAILED), web(is_ready=False)],
        Stage.HALTED,
    ),
    "the pod of only one of two failed commands is still down": (
        [
            command("a", 9001, FAILED, spec__moved=()),
            command(ended_s=9000, result=FAILED),
            web(is_ready=False),
        ],
        Stage.HALTED,
    ),
    "a failed drain goes on": ([command(ended_s=9000, result=FAILED, **RUNNING)], Stage.HALTED),
    "a second failure doubles the delay": (
        [command("a", 9000, FAILED), command(ended_s=2579, result=FAILED), web()],
        Stage.HALTED,
    ),
    "the pod of a retry is starting": (
        [command("a", 9000, FAILED), command(**RUNNING), web(is_ready=False)],
        Stage.WAITING,
    ),
    "an outage after a retry passed": (
        [command("a", 9000, FAILED), command(result=PASSED), web(is_ready=False)],
        Stage.WAVE,
    ),
    "a wave failed": ([command("a", 99, PASSED), command(result=FAILED)], Stage.HALTED),
}


@pytest.mark.parametrize(("objects", "stage"), STAGES.values(), ids=STAGES)
def test_stage(objects, stage):
    ctx = context(*objects)
    assert ctx.rollouts["default"].stage is stage

    pruned = cleanup.find_prunable(ctx.view, ctx.moment)
    assert context(*(o for o in objects if o not in pruned)).rollouts["default"].stage is stage


@pytest.mark.parametrize(
    ("running", "age_s", "recorded"),
    [
        (command(**RUNNING), 599, []),
        (command(**RUNNING), 600, ["PodNotReady"]),
        (command(ready=0, **RUNNING), 600, []),
        (command(ended_s=700), 800, ["lastUnreadyAt"]),
        (command(ended_s=780), 800, ["PodNotReady"]),
    ],
)
def test_an_unready_pod_fails_the_command_in_time_if_it_was_ready_before(running, age_s, recorded):
    ctx = context(running, web(is_ready=False, age_s=age_s))
    patches = [e.body["status"] for e in rollout_controller.reconcile(ctx.view, ctx.moment).effects]
    found = [p["health"]["default"]["result"] if "health" in p else next(iter(p)) for p in patches]
    assert found == recorded


@PROVISIONER_ONLY
def test_provisioners_have_no_rollout_by_default():
    assert context(command(result=FAILED), settings=Settings()).rollouts == {}


@pytest.mark.parametrize(
    ("annotations", "stage"),
    [
        ({names.RESUME_ROLLOUT: "c"}, Stage.CANARY),
        ({names.RESUME_ROLLOUT: "true"}, Stage.HALTED),
        ({"karpenter.sh/nodepool-hash": "2"}, Stage.CANARY),
    ],
)
def test_what_ends_a_halt(annotations, stage):
    pool = with_meta(POOL, annotations=annotations)
    assert context(command(result=FAILED), pool=pool).rollouts["default"].stage is stage


@pytest.mark.parametrize("method", ["drift", "consolidation"])
def test_a_halt_stops_each_method(method):
    assert registry.propose(context(web()), [method]).command is not None
    proposal = registry.propose(context(web(), command(result=FAILED)), [method])
    assert proposal.command is None
    assert Reason.ROLLOUT_HALTED in {verdict.reason for verdict in proposal.verdicts}


def test_pods_of_another_pool_do_not_move_to_a_halted_template():
    other = (consolidating_pool("other"), node("b", node_pool="other"), pod("db-1", "b"))
    objects = (POOL, node("new"), web(), *other, command(result=FAILED))
    proposal = registry.propose(make_context(*objects, settings=ON))
    reasons = {v.reason for v in proposal.verdicts if v.subject.name == "b"}
    assert proposal.command is None
    assert Reason.ROLLOUT_HALTED in reasons


def test_a_halt_excludes_the_nodes_of_a_command_that_has_not_drained_yet():
    ctx = context(command(result=FAILED))
    pending = disruption("next", nodes=("old",), method="drift")
    result = registry.revalidate_nodes(ctx.view, pending, [ctx.view.node("old")], ctx.moment)[0]
    assert result.verdict.reason is Reason.ROLLOUT_HALTED


def test_pruning_keeps_only_what_the_stage_depends_on():
    history = [command(name, 9000 - age, PASSED) for age, name in enumerate("abc")]
    ctx = context(*history)
    assert [c.name for c in cleanup.find_prunable(ctx.view, ctx.moment)] == ["a", "b"]


def test_pruning_does_not_take_a_cancelled_command_for_the_unused_canary():
    """Both are inconclusive and have replacements, but only the canary's node can be tested."""
    cancelled = command(
        "b",
        8000,
        HealthResult.INCONCLUSIVE,
        status__phase=DisruptionPhase.CANCELLED,
        spec__replacements=(ReplacementSpec("m-never-launched", "default"),),
    )
    objects = (command("a", 9000, **UNUSED), cancelled, *FOLLOWER)
    ctx = context(*objects)

    pruned = cleanup.find_prunable(ctx.view, ctx.moment)

    assert [c.name for c in pruned] == ["b"]
    assert context(*(o for o in objects if o not in pruned)).rollouts["default"].stage is Stage.WAVE


@pytest.mark.parametrize(("result", "is_replaced"), [(FAILED, True), (PASSED, False)])
def test_after_a_fix_a_failed_command_that_is_stalled_gives_up_its_new_node(result, is_replaced):
    launched = {"status__launched": {"m-new": "uid-machine-m-new"}}
    stalled = command(result=result, revision="x", **STALLED | launched)
    ctx = make_context(due_node("new", Method.DRIFT), web(), stalled, settings=ON)
    assert (registry.propose(ctx, ["drift"]).command is not None) is is_replaced


@pytest.mark.parametrize(("name", "is_repaired"), [("new", True), ("old", False)])
def test_a_halt_does_not_hold_the_repair_of_a_node_with_the_new_template(name, is_repaired):
    objects = [*OLD, *node("new"), command(ended_s=9000, result=FAILED), web(is_ready=False)]
    request = {names.REPLACE: "true"}
    objects = [
        with_meta(o, annotations=o.metadata.annotations | request) if o.name == name else o
        for o in objects
    ]
    ctx, draft = make_context(POOL, *objects, settings=ON), disruption(method="repair")

    assert (registry.propose(ctx, [Method.REPAIR]).command is not None) is is_repaired
    result = registry.revalidate_nodes(ctx.view, draft, [ctx.view.node(name)], ctx.moment)[0]
    assert result.verdict.reason is (
        Reason.REPLACEMENT_REQUESTED if is_repaired else Reason.ROLLOUT_HALTED
    )


@pytest.mark.parametrize(
    ("generation", "conditions", "value"), [(2, ["Drifted"], 1), (1, ["Drifted"], 0), (2, [], 0)]
)
def test_the_wait_for_a_node_class_has_a_metric_for_its_alert(generation, conditions, value):
    snapshot = kubectl_dumps.load_snapshot(
        rollouts.rolled_pool(),
        rollouts.with_ready(rollouts.node_class(), generation=generation),
        *rollouts.busy_node("old", *conditions),
    )
    samples = rollout_controller.reconcile(snapshot.store, snapshot.moment).metrics
    stale = [s.value for s in samples if s.name == rollout_controller.STALE_CLASS_METRIC]
    assert stale == [None, value]


def test_a_metric_counts_the_drifted_nodes_that_remain():
    old = (*rollouts.busy_node("a", "Drifted"), *rollouts.busy_node("b", "Drifted"))
    snapshot = kubectl_dumps.load_snapshot(rollouts.rolled_pool(), *old, *rollouts.busy_node("new"))
    samples = rollout_controller.reconcile(snapshot.store, snapshot.moment).metrics
    assert [s.value for s in samples if s.name == rollout_controller.DRIFTED_METRIC] == [None, 2]


TOLERATED = {"status__health": {"default": Health(HealthResult.INCONCLUSIVE, "why", "shop/db-1")}}


def judge(ctx):
    results = rollout.judge_open_commands(ctx.view, ctx.moment)
    return {c.name: getattr(result, "result", "undecided") for c, _, result in results}


@pytest.mark.parametrize(
    ("others", "result"),
    [
        ((), "Inconclusive"),
        (late_db(), FAILED),
        (late_db(**TOLERATED), FAILED),
        (late_db(**TOLERATED)[1:], "Inconclusive"),
    ],
    ids=["alone", "with another", "after another", "after one that is gone"],
)
def test_only_a_second_workload_fails_a_proven_template(others, result):
    ctx = context(command("a", 99, PASSED), command(**RUNNING), late_web(), *others)
    assert judge(ctx)["c"] == result


def test_an_overdue_workload_holds_only_its_own_nodes():
    ready = [replace_fields(pod(f"web-{n}", n), status=web().status) for n in ("b", "new")]
    objects = (command("a", 99, PASSED), command(ready=3), web(is_ready=False, age_s=180), *ready)
    proposal = registry.propose(context(due_node("b", Method.DRIFT), *objects), ["drift"])

    assert [n.name for n in proposal.command.nodes] == ["old"]
    [held] = (v for v in proposal.verdicts if v.subject.name == "b")
    assert "pod shop/web-1 is not ready on the new node new" in held.message
    assert "unmoor.maxWait" in held.message


@pytest.mark.parametrize(
    ("moved", "fields", "result"),
    [
        (web(), RUNNING, None),
        (web(is_ready=False, age_s=59), RUNNING, "undecided"),
        (web(is_ready=False, age_s=60), RUNNING, FAILED),
        (late_web(), {"ended_s": 780}, None),
        (late_web(), {"ended_s": 780} | TOLERATED, FAILED),
        (late_web(), {"result": PASSED}, None),
    ],
)
def test_after_an_edit_a_late_pod_fails_its_command_at_once(moved, fields, result):
    objects = (due_node("new", Method.DRIFT), moved, command(revision="x", **fields))
    assert judge(make_context(POOL, *objects, settings=ON)).get("c") == result


MONTH_S = 30 * 86_400
OLD_FAILURE = command(
    "a", MONTH_S, FAILED, "x", spec__replacements=(ReplacementSpec("m-x", "default"),)
)


@pytest.mark.parametrize(
    ("passed_on", "down_s", "has_ready_pod", "is_replaced"),
    [
        (None, MONTH_S, True, True),
        (None, 5, False, True),
        (None, 5, True, False),
        ("x", 5, True, False),
        ("x", MONTH_S, True, False),
        ("y", 5, False, False),
    ],
)
def test_only_a_failure_that_lasts_exempts_a_node_from_the_canary(
    passed_on, down_s, has_ready_pod, is_replaced
):
    down = with_meta(pod("job-1", "x"), creation_timestamp=at(-down_s))
    objects = [OLD_FAILURE, due_node("x", Method.DRIFT), down, command(), web()]
    objects += [command("b", MONTH_S - 9000, PASSED, passed_on)] if passed_on else []
    objects += [replace_fields(pod("db-1", "x"), status=web().status)] if has_ready_pod else []
    ctx = make_context(POOL, node("new"), *objects, settings=ON)

    assert ctx.rollouts["default"].stage is Stage.WAITING
    assert disrupted_nodes(registry.propose(ctx, ["drift"])) == ["x"] * is_replaced


def test_the_command_that_ended_a_failure_is_kept_with_it():
    later = (command(n, ended_s, PASSED, "x") for n, ended_s in (("b", 99), ("c", 98), ("d", 97)))

    ctx = context(OLD_FAILURE, *later)

    assert [c.name for c in cleanup.find_prunable(ctx.view, moment(86_400))] == ["c"]


@pytest.mark.parametrize("revision", ["x", "reverted"])
def test_the_age_of_a_node_counts_only_if_no_other_template_came_in_between(revision):
    view = context(OLD_FAILURE, command("b", 9000, HealthResult.INCONCLUSIVE, revision)).view

    assert rollout.is_bad_node(view, view.node("old")) is (revision == "x")


def on_old_node(age_s=700, **fields):
    sibling = replace_fields(pod("web-2", "old"), status=late_web().status, **fields)
    return with_meta(sibling, creation_timestamp=at(-age_s))


@pytest.mark.parametrize("recorded", [False, True], ids=["before the halt", "during it"])
@pytest.mark.parametrize(
    ("sibling", "is_cleared"),
    [
        (on_old_node(), True),
        (on_old_node(age_s=30), False),
        (on_old_node(spec__node_name="new"), False),
    ],
    ids=["it fails on an old node", "it is starting there", "it fails on the new node"],
)
def test_a_sibling_that_fails_on_an_old_node_clears_the_template(sibling, is_cleared, recorded):
    failure = Health(FAILED, "why", "shop/web-1", owner=web().metadata.controller.uid)
    canary = command(**RUNNING, status__health={"default": failure} if recorded else {})
    ctx = context(canary, late_web(), sibling)

    results = [result.result for *_, result in rollout.judge_open_commands(ctx.view, ctx.moment)]

    assert results == ([HealthResult.INCONCLUSIVE] if is_cleared else [] if recorded else [FAILED])


@pytest.mark.parametrize(("nodes", "is_replaced"), [("1", True), ("0", False)])
def test_a_bad_node_without_a_ready_pod_needs_no_free_budget(nodes, is_replaced):
    """The deleted node may be waiting for that very pod, through a PDB."""
    pool = with_budgets(POOL, nodes)
    objects = [OLD_FAILURE, due_node("x", Method.DRIFT), pod("db-1", "x")]
    expired = [with_meta(obj, deletion_timestamp=at(-60)) for obj in node("expired")]
    ctx = make_context(pool, *expired, *objects, settings=ON)

    assert disrupted_nodes(registry.propose(ctx, ["drift"])) == ["x"] * is_replaced


@pytest.mark.parametrize(("age_s", "expected"), [(30, []), (700, [FAILED])])
def test_a_tolerated_failure_does_not_hide_a_later_one_on_the_canary(age_s, expected):
    tolerated = Health(HealthResult.INCONCLUSIVE, "why", "shop/api-9", owner="another")
    canary = command(**RUNNING, status__health={"default": tolerated})
    ctx = context(canary, web(is_ready=False, age_s=age_s))

    results = [result.result for *_, result in rollout.judge_open_commands(ctx.view, ctx.moment)]

    assert results == expected
