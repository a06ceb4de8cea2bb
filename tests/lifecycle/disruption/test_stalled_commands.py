"""A drain that makes no progress is marked as stalled, and lets other commands start."""

import pytest

from tests.support.builders import pdb
from tests.support.lifecycle.consolidation import make_env
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from tests.support.lifecycle.reconcilers import DISRUPTION
from tests.support.lifecycle.replacements import RECONCILERS, deleted_nodes
from tests.support.policy.priced_cluster import SMALL, node, pod
from unmoor.analysis import history
from unmoor.analysis.diagnosis.disruption import explain_disruption
from unmoor.analysis.pool_history import PoolHistory
from unmoor.lifecycle.disruption import controller, record
from unmoor.model.disruption import DisruptedNode, Disruption, DisruptionPhase, StallReason
from unmoor.model.kinds import DISRUPTIONS, PODS
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.policy.types import Command
from unmoor.reports.render.history_text import format_history
from unmoor.runtime.reconcile import registry
from unmoor.steps.effects import Delete
from unmoor.steps.verdict import Method, Reason

WEB = {"app": "web"}


def start_draining(env: FakeEnvironment, name: str) -> None:
    ref = DisruptedNode(name=name, uid=f"uid-node-{name}")
    effect = record.build_create_effect(
        env.view, Command(method=Method.DRIFT, reason="a test", nodes=(ref,)), env.moment
    )
    env.apply(effect)
    env.change(env.view.disruption(effect.ref.name), status__phase=DisruptionPhase.DELETING)
    env.put(node(name, SMALL, disruption=effect.ref.name)[0])


def draining_env(*others: object) -> FakeEnvironment:
    """Node ``a`` is drained, and ``b`` is empty."""
    pods = (pod("web-1", "a", "100m", labels=WEB), pod("web-2", "a", "100m", labels=WEB))
    env = make_env(node("a", SMALL), node("b", SMALL), *pods, *others, nodes="ab")
    start_draining(env, "a")
    return env


def drain_command(env: FakeEnvironment) -> Disruption:
    return next(c for c in env.view.sorted(DISRUPTIONS) if c.spec.nodes[0].name == "a")


def stalled_gauge(env: FakeEnvironment) -> dict[str, float]:
    samples = env.step(DISRUPTION, "all").metrics
    return {s.labels["blocker"]: s.value for s in samples if "stalled" in s.name and s.value}


def test_an_exhausted_pdb_stalls_only_its_own_command() -> None:
    env = draining_env(pdb())
    env.run(*RECONCILERS, for_s=580, tick_s=20)
    assert (drain_command(env).stall, deleted_nodes(env)) == (None, ["a"])

    env.run(*RECONCILERS, for_s=40, tick_s=20)
    command = drain_command(env)
    assert (command.stall.reason, command.stall.blocker) == (StallReason.PDB, "shop/web")
    assert "blocked by PDB shop/web" in env.events("DeprovisioningStalled")[0].message
    assert "is stalled: pod shop/web-1" in explain_disruption(env.view, env.moment, command).answer
    entries = history.list_entries(env.view)
    assert "stalled: pod shop/web-1" in " ".join(
        format_history(entries, history.sum_entries(entries), PoolHistory())
    )

    env.restart()
    assert stalled_gauge(env) == {"PodDisruptionBudget": 1}
    env.put(node("c", SMALL)[0])
    env.put(node("c", SMALL)[1])
    env.run(*RECONCILERS, for_s=60, tick_s=5)
    assert len(deleted_nodes(env)) == 2, "one empty node goes, and one is kept for the pods of a"
    assert env.names("Pod") == ["web-1", "web-2"]
    assert not [effect for effect in env.effects_by_type(Delete) if effect.ref.kind == "Pod"]

    env.drop(pdb())
    env.run(*RECONCILERS, for_s=90, tick_s=5)
    assert drain_command(env).phase is DisruptionPhase.SUCCEEDED
    assert (drain_command(env).status.stalled, stalled_gauge(env)) == (None, {})


def test_progress_restarts_the_timer_and_removes_the_mark() -> None:
    env = draining_env(pdb(), pod("web-3", "a", "100m", labels=WEB))
    env.run(*RECONCILERS, for_s=400, tick_s=20)
    env.drop(env.view.get(PODS, "web-3", "shop"))
    env.run(*RECONCILERS, for_s=580, tick_s=20)
    assert drain_command(env).stall is None
    env.run(*RECONCILERS, for_s=40, tick_s=20)
    assert drain_command(env).stall is not None

    env.restart()
    env.drop(env.view.get(PODS, "web-2", "shop"))
    env.settle(*RECONCILERS)
    assert drain_command(env).stall is None


def test_no_other_node_is_drained_behind_the_same_blocker() -> None:
    """The PDB allows evictions, so only the stalled command protects node ``b``."""
    env = draining_env(pod("web-3", "b", "100m"))
    env.eviction_problem = Problem(ProblemKind.FORBIDDEN, "denied by a webhook", 403)
    env.run(*RECONCILERS, for_s=700, tick_s=20)

    stall = drain_command(env).stall
    assert (stall.reason, stall.blocker) == (StallReason.EVICTION_REJECTED, "shop/web-1")
    assert "denied by a webhook" in stall.message
    env.wait(10)
    verdicts = [v for v in env.step(DISRUPTION, "all").verdicts if v.subject.name == "b"]
    [message] = [v.message for v in verdicts if v.reason is Reason.COMMAND_RUNNING]
    assert "share the owner with pod shop/web-3" in message


@pytest.mark.parametrize("count", [2, 3])
def test_three_commands_stalled_by_the_cloud_stop_new_ones(count: int) -> None:
    env = make_env(*(node(name, SMALL) for name in "abcd"), nodes="abcd")
    env.termination_problem = Problem(ProblemKind.FORBIDDEN, "access denied", 403)
    for name in "abc"[:count]:
        start_draining(env, name)
    env.run(*RECONCILERS, for_s=700, tick_s=20)

    assert stalled_gauge(env) == {"Node": count}
    assert ("d" in deleted_nodes(env)) is (count == 2)


def test_a_foreign_finalizer_holds_no_command_once_the_instance_is_terminating() -> None:
    env = make_env(node("a", SMALL), nodes="a")
    start_draining(env, "a")
    existing = env.view.node("a")
    env.change(existing, metadata__finalizers=(*existing.metadata.finalizers, "example.org/x"))
    env.run(*RECONCILERS, for_s=100, tick_s=20)
    assert drain_command(env).phase is DisruptionPhase.SUCCEEDED

    env.run(*RECONCILERS, for_s=1300, tick_s=100)
    assert "the finalizer example.org/x" in env.events("InstanceStuckTerminating")[0].message


def test_a_foreign_finalizer_is_named_and_holds_back_nodes_that_have_it() -> None:
    env = make_env(*(node(name, SMALL) for name in "abc"), nodes="abc")
    start_draining(env, "a")
    for name in "ab":
        existing = env.view.node(name)
        env.change(existing, metadata__finalizers=(*existing.metadata.finalizers, "example.org/x"))
    # Without its own finalizer, unmoor does not terminate the instance while the Node exists.
    env.change(
        env.view.node("a"),
        metadata__finalizers=("example.org/x",),
        metadata__deletion_timestamp=env.moment.wall,
    )
    env.run(*RECONCILERS, for_s=700, tick_s=20)

    stall = drain_command(env).stall
    assert (stall.reason, stall.blocker) == (StallReason.FINALIZER, "example.org/x")
    assert deleted_nodes(env) == ["c"]


def test_the_timer_runs_on_when_the_leader_regains_its_lease() -> None:
    [registered] = (r for r in registry.RECONCILERS if r.step is controller.reconcile)
    commands = FakeReconciler(registered.name, registered.step, lambda _: ["all"])
    others = [reconciler for reconciler in RECONCILERS if reconciler is not DISRUPTION]
    env, key = draining_env(pdb()), (commands.name, "all")
    env.run(commands, *others, for_s=400, tick_s=20)

    env.memories[key] = registered.keep_between_terms(env.memories[key])
    env.run(commands, *others, for_s=220, tick_s=20)

    assert drain_command(env).stall is not None
