"""A user uncordons a node while others of its command are being deleted (R65)."""

from tests.support import builders
from tests.support.builders import pod
from tests.support.lifecycle.disruption_controller import (
    WITH_CONDITIONS,
    empty_nodes_env,
    only_command,
    verdict_reasons,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION, MACHINE, TERMINATION
from tests.support.lifecycle.replacements import is_uncordoned
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.workload import ReplicaSet, WorkloadSpec
from unmoor.model.disruption import DisruptionPhase, MovedOwner
from unmoor.model.kinds import DISRUPTIONS
from unmoor.steps.effects import Delete
from unmoor.steps.verdict import Reason


def half_deleted() -> FakeEnvironment:
    """One of three empty nodes is being deleted; deleting the others fails."""
    env = empty_nodes_env("abc")
    env.fails = lambda effect: isinstance(effect, Delete) and effect.ref.name != "a"
    env.run(*WITH_CONDITIONS, for_s=8)
    assert only_command(env).phase is DisruptionPhase.DELETING
    return env


def test_uncordon_keeps_the_nodes_not_yet_deleted() -> None:
    """Started deletions continue and are awaited. Covers R65."""
    env = half_deleted()
    name = only_command(env).name
    env.change(env.view.node("b"), spec__unschedulable=False)
    env.fails = lambda _: False
    verdicts = env.step(DISRUPTION, "all").verdicts
    assert [(verdict.subject.name, verdict.reason) for verdict in verdicts] == [
        ("b", Reason.CANCELLED_BY_UNCORDON),
        ("c", Reason.VALIDATION_FAILED),
    ]
    env.run(DISRUPTION, TERMINATION, MACHINE, for_s=30)

    first = env.view.get(DISRUPTIONS, name)
    assert first.phase is DisruptionPhase.SUCCEEDED
    assert {node: exclusion.reason for node, exclusion in first.status.excluded.items()} == {
        "b": "Uncordoned",
        "c": "Unfit",
    }
    # The third node has no cooldown, so the next command deletes it.
    assert env.names("Node") == ["b"]
    assert is_uncordoned(env, "b")
    assert Reason.MANUALLY_UNCORDONED in verdict_reasons(env)


def test_recovery_wait_continues_for_deleted_nodes() -> None:
    """Covers R65."""
    env = half_deleted()
    owner = MovedOwner(
        kind="ReplicaSet", namespace="shop", name="web", uid="uid-ReplicaSet-web", ready=2
    )
    env.put(builders.replace_fields(only_command(env), spec__moved=(owner,)))
    meta = ObjectMeta(name="web", namespace="shop", uid=owner.uid, resource_version="1")
    env.put(ReplicaSet(metadata=meta, spec=WorkloadSpec(replicas=2)))
    for node_name in "bc":
        env.change(env.view.node(node_name), spec__unschedulable=False)
    env.fails = lambda _: False
    env.run(DISRUPTION, TERMINATION, MACHINE, for_s=30)
    assert only_command(env).phase is DisruptionPhase.WORKLOAD_RECOVERY

    for name in ("web-1", "web-2"):
        env.put(pod(name, on="b"))
    env.run(DISRUPTION, for_s=5)
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED


def test_uncordon_before_any_deletion_cancels_command() -> None:
    env = empty_nodes_env("ab")
    env.fails = lambda effect: isinstance(effect, Delete)
    env.run(*WITH_CONDITIONS, for_s=8)
    assert only_command(env).phase is DisruptionPhase.DELETING
    env.change(env.view.node("b"), spec__unschedulable=False)
    env.step(DISRUPTION, "all")

    assert only_command(env).phase is DisruptionPhase.CANCELLED


def test_next_command_leaves_the_uncordoned_node_while_the_first_one_runs() -> None:
    env = half_deleted()
    env.change(env.view.node("b"), spec__unschedulable=False)
    env.fails = lambda _: False

    # Without termination, node a stays and so the first command keeps running.
    env.run(DISRUPTION, for_s=60, tick_s=5)

    commands = {c.name: [node.name for node in c.spec.nodes] for c in env.view.sorted(DISRUPTIONS)}
    assert sorted(commands.values()) == [["a", "b", "c"], ["c"]]
    assert is_uncordoned(env, "b")
    assert not env.view.node("b").is_deleting
