"""A pod that other pods keep out gets no machine while those are between two nodes."""

from __future__ import annotations

import pytest

from tests import builders
from tests.app.small_dumps import near
from tests.engine.scenes import TYPES
from tests.lifecycle.driver import World
from tests.lifecycle.pending import APART, made, planned, provisioner, waiting
from tests.lifecycle.rows import PROVISIONING
from unmoor.model import names
from unmoor.model.base import ObjectMeta
from unmoor.model.disruption import DisruptionPhase, MovedOwner
from unmoor.model.pod import Pod
from unmoor.model.scheduling import ClaimSpec
from unmoor.model.storage import PersistentVolumeClaim, StorageClass
from unmoor.policy.deferral import LIMIT_S

CHOOSY = waiting(spec={"affinity": near("db", names.ZONE)})
RETRY_S = 11


def freed(pod: Pod = CHOOSY, phase: DisruptionPhase = DisruptionPhase.DELETING) -> World:
    """The pod had no peer; then a command began, and now a machine would take it beside one."""
    world = planned(pod)
    assert not made(world)
    world.put(builders.disruption(phase=phase))
    labels = {names.ZONE: TYPES[0].offerings[0].zone}
    world.put(builders.changed(builders.node("c"), metadata__labels=labels))
    world.put(waiting("db-0", on="c", cpu="1000", labels={"app": "db"}))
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


def test_it_is_said_why_it_waits() -> None:
    world = freed()
    world.wait(RETRY_S)
    [key] = PROVISIONING.keys(world.view)
    [said] = world.step(PROVISIONING, key).verdicts
    assert "looked at again when emptiness-1 has moved its pods" in said.message


def test_a_pod_that_the_command_may_have_moved_does_not_wait() -> None:
    assert (
        len(made(freed(builders.changed(CHOOSY, metadata__creation_timestamp=builders.NOW)))) == 1
    )


def test_a_pod_that_a_limit_kept_out_does_not_wait() -> None:
    world = planned(
        waiting(spec={"affinity": APART}), provisioner(limits={"resources": {"cpu": "0"}})
    )
    assert not made(world)
    world.put(builders.disruption(phase=DisruptionPhase.DELETING))
    world.put(provisioner())
    world.run(PROVISIONING, for_s=RETRY_S)
    assert len(made(world)) == 1


@pytest.mark.parametrize(("is_moved", "at_once"), [(True, 0), (False, 1)])
def test_a_moved_pod_gets_a_machine_only_once_its_claim_has_had_time(
    at_once: int, *, is_moved: bool
) -> None:
    pod = waiting(spec={"volumes": [{"name": "data", "ephemeral": {}}]})
    pod = builders.changed(pod, metadata__creation_timestamp=builders.NOW)
    disk = StorageClass(
        metadata=ObjectMeta(name="disk"),
        provisioner="csi",
        volume_binding_mode="WaitForFirstConsumer",
    )
    its = (builders.changed(builders.owner("Pod", pod.name), uid=pod.uid),)
    meta = ObjectMeta(name="web-1-data", namespace="shop", owner_references=its)
    claim = PersistentVolumeClaim(metadata=meta, spec=ClaimSpec(storage_class_name="disk"))
    owner = builders.REPLICA_SET
    moved = MovedOwner(kind=owner.kind, namespace="shop", name=owner.name, uid=owner.uid, ready=1)
    command = builders.disruption(phase=DisruptionPhase.DELETING)
    world = planned(pod, disk, claim, builders.changed(command, spec__moved=(moved,) * is_moved))
    assert len(made(world)) == at_once
    world.run(PROVISIONING, for_s=RETRY_S)
    assert len(made(world)) == 1
