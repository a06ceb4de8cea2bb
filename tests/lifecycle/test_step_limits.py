"""At the largest cluster size, every step is bounded and all objects are handled."""

import pytest

from tests.support import builders
from tests.support.builders import (
    condition,
    disruption,
    instance,
    node,
    node_claim,
    node_pool,
    pod,
)
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from tests.support.lifecycle.reconcilers import DISRUPTION, GARBAGE_COLLECTION, TERMINATION
from unmoor.lifecycle.disruption.proposer import MAX_EVENTS_PER_PASS
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY, CLAIM_LAUNCHED, LIFECYCLE_CONDITIONS
from unmoor.model.kinds import NODES
from unmoor.model.state.observations import QueryKind
from unmoor.steps.effects import Delete, Evict, Observe, Publish, Terminate
from unmoor.steps.step import MAX_EFFECTS

MANY = 5_001
MAX_STEPS = 40
LAUNCHED = (condition(CLAIM_LAUNCHED),)


def reconcile_until_idle(env: FakeEnvironment, reconciler: FakeReconciler, key: str = "all") -> int:
    """Reconcile one key until nothing is left to do; return the number of steps."""
    for number in range(MAX_STEPS):
        step = env.step(reconciler, key)
        assert len(step.effects) <= MAX_EFFECTS
        if not env.acted and step.wake_at != env.moment.mono:
            return number
    raise AssertionError(f"not finished after {MAX_STEPS} steps")


def marked_nodes() -> list[Node]:
    return [node(f"n-{number:04}", disruption="gone") for number in range(MANY)]


def test_node_claims_without_instance_are_deleted_in_batches() -> None:
    env = FakeEnvironment(
        *(node_claim(f"m-{number:04}", conditions=LAUNCHED) for number in range(MANY))
    )
    reconcile_until_idle(env, GARBAGE_COLLECTION)

    deleted = {effect.ref.name for effect in env.effects_by_type(Delete)}
    assert len(env.effects_by_type(Delete)) == len(deleted) == MANY
    assert [effect.kind for effect in env.effects_by_type(Observe)].count(QueryKind.INSTANCES) == 1


def test_instances_without_node_claim_are_terminated_in_batches() -> None:
    instances = [instance(f"i-{number:04}", token=f"gone-{number}") for number in range(MANY)]
    env = FakeEnvironment(node_pool(), instances=instances)
    reconcile_until_idle(env, GARBAGE_COLLECTION)

    terminated = [effect.provider_id for effect in env.effects_by_type(Terminate)]
    assert len(terminated) == len(set(terminated)) == MANY


def test_undeletable_node_claims_do_not_block_instance_gc() -> None:
    instances = [instance(f"i-{number:04}", token=f"gone-{number}") for number in range(MANY)]
    stuck = [node_claim(f"m-{number:04}", conditions=LAUNCHED) for number in range(MANY)]
    env = FakeEnvironment(node_pool(), *stuck, instances=instances)
    env.fails = lambda effect: isinstance(effect, Delete)
    for _ in range(MAX_STEPS // 2):
        env.step(GARBAGE_COLLECTION, "all")

    assert len({effect.provider_id for effect in env.effects_by_type(Terminate)}) == MANY


@pytest.mark.parametrize(
    "commands", [(), (disruption("gone", phase=DisruptionPhase.CANCELLED),)], ids=["asked", "known"]
)
def test_orphaned_disruption_annotations_are_removed_in_batches(
    commands: tuple[Disruption, ...],
) -> None:
    env = FakeEnvironment(*marked_nodes(), *commands)
    reconcile_until_idle(env, DISRUPTION)

    assert {stored.disruption for stored in env.view.all(NODES).values()} == {""}


@pytest.mark.slow
def test_handwritten_command_may_include_every_node() -> None:
    node_names = [f"n-{number:04}" for number in range(MANY)]
    empty = (*(condition(kind) for kind in LIFECYCLE_CONDITIONS), condition(CLAIM_EMPTY))
    handwritten = disruption("all", nodes=tuple(node_names))
    env = FakeEnvironment(
        node_pool(ttl_after_empty_s=30), handwritten, *(node(name) for name in node_names)
    )
    for name in node_names:
        env.put(node_claim(f"m-{name}", node_name=name, conditions=empty))
    reconcile_until_idle(env, DISRUPTION)
    env.wait(env.view.settings.timing.cordon_propagation_delay_s)
    reconcile_until_idle(env, DISRUPTION)

    assert all(stored.is_deleting for stored in env.view.all(NODES).values())


@pytest.mark.parametrize("deadline_s", [None, 20.0])
@pytest.mark.slow
def test_drain_handles_5001_pods_on_one_node(deadline_s: float | None) -> None:
    """As on a virtual node. With ``deadline_s``, all pods reach the deadline at once."""
    pods = [pod(f"p-{number:04}", grace_s=60) for number in range(MANY)]
    settings = Settings(drain_deadline_s=deadline_s)
    deleting = node(deleted_at=builders.NOW, is_cordoned=True)
    env = FakeEnvironment(
        deleting, node_claim(finalizers=()), *pods, instances=[instance()], settings=settings
    )
    for _ in range(MAX_STEPS):
        step = env.step(TERMINATION, "a")
        assert len(step.effects) <= MAX_EFFECTS
        env.wait(1.0)

    assert {effect.ref.name for effect in env.effects_by_type(Evict)} == {
        item.name for item in pods
    }
    deleted = {
        effect.ref.name for effect in env.effects_by_type(Delete) if effect.ref.kind == "Pod"
    }
    assert len(deleted) == (0 if deadline_s is None else MANY)


def test_every_blocked_node_eventually_gets_an_event() -> None:
    node_names = [f"n-{number:04}" for number in range(350)]
    empty = (*(condition(kind) for kind in LIFECYCLE_CONDITIONS), condition(CLAIM_EMPTY))
    env = FakeEnvironment(node_pool(ttl_after_empty_s=30))
    for name in node_names:
        env.put(node(name, annotations={names.DO_NOT_DISRUPT: "true"}))
        env.put(node_claim(f"m-{name}", node_name=name, conditions=empty))
    for _ in range(4):
        assert len(env.step(DISRUPTION, "all").effects) <= 2 * MAX_EVENTS_PER_PASS
    subjects = [event.regarding.name for event in env.events("DeprovisioningBlocked")]
    first = env.step(DISRUPTION, "all").effects[0]

    assert sorted(subjects) == sorted([*node_names, *(f"m-{name}" for name in node_names)])
    assert isinstance(first, Publish)
    assert first.regarding.name == node_names[0]
