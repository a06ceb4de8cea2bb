"""Provisioning does not second-guess a consolidation for pods that wait for their eviction."""

from tests.builders import at
from tests.lifecycle.driver import World
from tests.lifecycle.pending import waiting
from tests.lifecycle.replacing import bodies
from tests.lifecycle.rows import PROVISIONING
from tests.policy.test_eviction_order import PATIENCE_S, command
from tests.policy.underused import TYPES, consolidated, node, pod


def draining() -> World:
    going = node("a", is_cordoned=True, disruption="one", deleted_at=at(0))
    world = World(consolidated(), *going, pod("web-1", "a"), command())
    world.types = TYPES
    world.run(PROVISIONING, for_s=15)
    assert bodies(world, "Machine") == []
    return world


def test_a_machine_is_bought_only_once_the_drain_takes_long() -> None:
    world = draining()
    world.run(PROVISIONING, for_s=PATIENCE_S)
    assert len(bodies(world, "Machine")) == 1


def test_a_pending_pod_gets_its_machine_meanwhile() -> None:
    world = draining()
    world.put(waiting("other-1"))
    world.run(PROVISIONING, for_s=3)
    assert len(bodies(world, "Machine")) == 1
