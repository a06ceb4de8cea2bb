"""A pod that other pods keep out gets no machine while those are between two nodes."""

from __future__ import annotations

import pytest

from tests import builders
from tests.lifecycle.driver import World
from tests.lifecycle.pending import APART, made, planned, provisioner, waiting
from tests.lifecycle.rows import PROVISIONING
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.pod import Pod
from unmoor.policy.deferral import LIMIT_S

CHOOSY = waiting(spec={"affinity": APART})
RETRY_S = 11


def freed(pod: Pod = CHOOSY, phase: DisruptionPhase = DisruptionPhase.DELETING) -> World:
    """The pod had no place; then a command began, and now it would have one."""
    world = planned(pod, provisioner(limits={"resources": {"cpu": "0"}}))
    assert not made(world)
    world.put(builders.disruption(phase=phase))
    world.put(provisioner())
    world.run(PROVISIONING, for_s=RETRY_S)
    return world


def test_it_waits_until_the_command_has_ended_and_the_scheduler_has_tried() -> None:
    world = freed()
    assert not made(world)
    world.put(builders.disruption(phase=DisruptionPhase.SUCCEEDED, finished_at=world.moment.wall))
    world.run(PROVISIONING, for_s=RETRY_S)
    assert not made(world)
    world.run(PROVISIONING, for_s=2 * RETRY_S)
    assert len(made(world)) == 1


def test_it_does_not_wait_for_a_long_drain() -> None:
    world = freed()
    world.run(PROVISIONING, for_s=LIMIT_S)
    assert len(made(world)) == 1


@pytest.mark.parametrize("phase", [DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING])
def test_it_does_not_wait_before_anybody_is_evicted(phase: DisruptionPhase) -> None:
    assert len(made(freed(phase=phase))) == 1


def test_a_pod_that_depends_on_nobody_does_not_wait() -> None:
    assert len(made(freed(waiting()))) == 1


def test_a_new_pod_does_not_wait() -> None:
    assert len(made(planned(CHOOSY, builders.disruption(phase=DisruptionPhase.DELETING)))) == 1
