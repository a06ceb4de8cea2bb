"""When the controller sets and removes the out-of-service taint, and what termination waits for."""

from typing import Any

import pytest

from tests import builders
from tests.builders import IDENTITY, NOW, changed, moment
from tests.lifecycle.driver import Row, World
from tests.lifecycle.shutdown import lost
from tests.lifecycle.shutdown.lost import ON, is_tainted, node_in
from unmoor.lifecycle import termination
from unmoor.lifecycle.effects import Observe, Patch
from unmoor.lifecycle.shutdown import forced_detach, out_of_service
from unmoor.model import names
from unmoor.model.base import Object
from unmoor.model.fencing import PowerState
from unmoor.model.instance import InstanceState
from unmoor.model.observation import Answer, Asked
from unmoor.model.settings import METHODS, Settings
from unmoor.model.taint import Taint, Toleration
from unmoor.policy.shutdown.attach_detach import Attachable
from unmoor.policy.shutdown.taint_record import TAINT
from unmoor.policy.verdict import Reason

ROW = Row("out-of-service", out_of_service.advance, lambda _: ["a"])
TERMINATION = Row("termination", termination.advance, lambda _: ["a"])
FORCED = Row("forced-detach", forced_detach.advance, lambda _: ["a"])
STOPPED = builders.instance(state=InstanceState.STOPPED)


def reasons(world: World, row: Row = ROW) -> list[Reason]:
    return [one.reason for one in world.step(row, "a").verdicts]


def tainted(*objects: Object) -> World:
    world = lost.world(*objects)
    world.settle(ROW)
    assert is_tainted(world)
    return world


@pytest.mark.parametrize("state", [*InstanceState, None])
def test_only_stopped_and_terminated_are_proof(state: str | None) -> None:
    world = lost.world(state=state)
    world.run(ROW, for_s=30)

    is_off = state in {"stopped", "terminated"}
    assert is_tainted(world) == is_off
    assert reasons(world) == [Reason.OUT_OF_SERVICE if is_off else Reason.NOT_PROVEN_OFF]
    assert world.counted("out_of_service_taints_added_total") == is_off
    assert len(world.events()) == 1


@pytest.mark.parametrize(
    ("node", "settings"),
    [
        pytest.param(lost.node("True"), ON, id="ready"),
        pytest.param(lost.node(), Settings(), id="off by default"),
        pytest.param(lost.node(is_ours=False), ON, id="not ours"),
        pytest.param(lost.node(provider_id="gce://a"), ON, id="another cloud"),
        pytest.param(lost.node(provider_id=""), ON, id="no provider id"),
        pytest.param(lost.node(taints=(changed(TAINT, effect="NoSchedule"),)), ON, id="by hand"),
    ],
)
def test_nothing_is_asked_or_written(node: Object, settings: Settings) -> None:
    world = lost.world(node, settings=settings)
    world.run(ROW, for_s=60)

    assert world.effects == world.events()


def test_errors_lists_and_earlier_answers_are_no_proof() -> None:
    world = lost.world()
    world.view._answers[Asked.INSTANCES][IDENTITY.cluster] = Answer(moment(), (STOPPED,))
    world.view._answers[Asked.INSTANCE]["sim:///a"] = Answer(moment(-1), STOPPED)
    world.fails = lambda effect: isinstance(effect, Observe)
    world.run(ROW, for_s=30)

    assert not is_tainted(world)
    assert len(world.done(Observe)) == 4


@pytest.mark.parametrize(("took_s", "is_proof"), [(15, True), (16, False)])
def test_proof_is_as_old_as_its_question(took_s: float, *, is_proof: bool) -> None:
    world = lost.world()
    world.step(ROW, "a")
    world.wait(took_s)
    slow = Answer(world.moment, STOPPED, began_at=moment().mono)
    world.view._answers[Asked.INSTANCE]["sim:///a"] = slow
    world.settle(ROW)

    assert is_tainted(world) == is_proof


@pytest.mark.parametrize(
    "news",
    [
        pytest.param(lost.lease(1), id="lease renewed"),
        pytest.param(lost.lease(-3600), id="lease renewed by a slow clock"),
        pytest.param(lost.node("True"), id="ready"),
        pytest.param(changed(lost.node(), metadata__uid="another"), id="namesake"),
    ],
)
def test_news_after_the_proof_voids_it(news: Object) -> None:
    world = lost.world()
    world.step(ROW, "a")
    world.wait(1)
    world.cloud["sim:///a"] = builders.instance()
    world.put(news)
    world.run(ROW, for_s=60)

    assert not world.done(Patch)


def test_a_kubelet_that_reports_before_the_patch_arrives_makes_it_fail() -> None:
    world = lost.world()
    memory = world.step(ROW, "a").memory
    (patch,) = out_of_service.advance(world.view, "a", memory, world.moment).effects
    lost.report(world, "True")
    world.act(patch)

    assert isinstance(patch, Patch)
    assert not is_tainted(world)


@pytest.mark.parametrize("skew_s", [0, 3600])
def test_a_new_machine_under_the_old_name_is_safe_while_it_renews(skew_s: int) -> None:
    world = lost.world(lost.node("False"), state="terminated")
    for second in range(0, 100, 10):
        world.put(lost.lease(second + skew_s))
        world.run(ROW, for_s=10)
    assert not world.effects

    world.run(ROW, for_s=30)
    assert is_tainted(world)


@pytest.mark.parametrize(
    ("cloud", "fencing", "is_proof"),
    [
        (None, "off", True),
        (None, "unknown", False),
        ("running", "off", False),
        ("stopped", "on", False),
        ("stopped", "unknown", True),
    ],
)
def test_either_source_proves_and_either_vetoes(
    cloud: str | None, fencing: str, *, is_proof: bool
) -> None:
    world = lost.world(state=cloud, identity=changed(IDENTITY, has_fencing=True))
    world.view._answers[Asked.POWER]["uid-node-a"] = Answer(moment(), PowerState(fencing))
    world.settle(ROW)

    assert is_tainted(world) == is_proof


@pytest.mark.parametrize(
    ("obj", "given"),
    [
        (lost.node(annotations={names.PAUSED: "true"}), {}),
        (builders.provisioner(annotations={names.PAUSED: "true"}), {}),
        (builders.provisioner(annotations={names.OBSERVE: "true"}), {}),
        (lost.node(), {"settings": changed(ON, paused="true")}),
        (lost.node(), {"settings": changed(ON, observe=METHODS)}),
        (lost.node(), {"identity": changed(IDENTITY, is_observing=True)}),
    ],
)
def test_paused_or_observing_it_only_says_so(obj: Object, given: dict[str, Any]) -> None:
    world = lost.world(obj, **given)
    world.settle(ROW)

    assert not world.done(Patch)
    assert reasons(world) == [Reason.OUT_OF_SERVICE_HELD]


@pytest.mark.parametrize("settings", [ON, Settings(), changed(ON, paused="true")])
def test_f05_our_taint_goes_when_the_node_is_back_and_clean(settings: Settings) -> None:
    other = Taint(key="team", effect="NoSchedule")
    stale = builders.pod(tolerations=(Toleration(operator="Exists"),))
    world = tainted(lost.node(taints=(other,)), stale, lost.db(), *lost.VOLUME)
    world.view.settings = settings
    world.restart()
    lost.report(world, "True")
    for left in (lost.db(), lost.ATTACHMENT):
        assert reasons(world) == [Reason.READY_BUT_OUT_OF_SERVICE]
        world.drop(left)
    world.step(ROW, "a")

    assert reasons(world) == [Reason.BACK_IN_SERVICE]
    assert node_in(world).spec.taints == (other,)
    assert names.OUT_OF_SERVICE_RECORD not in node_in(world).metadata.annotations


def test_our_taint_expires_on_a_ready_node_that_never_gets_clean() -> None:
    world = tainted(*lost.VOLUME)
    lost.report(world, "True")
    world.run(ROW, for_s=350, tick_s=10)
    assert is_tainted(world)

    world.run(ROW, for_s=10)
    assert not is_tainted(world)


@pytest.mark.parametrize("state", InstanceState)
def test_the_taint_is_withdrawn_when_the_machine_starts_too_early(state: InstanceState) -> None:
    world = tainted(lost.db())
    world.cloud["sim:///a"] = builders.instance(state=state)
    world.run(ROW, for_s=10)

    assert is_tainted(world) == (state in {"stopped", "shutting-down", "terminated"})


@pytest.mark.parametrize("ready", ["False", "Unknown"])
@pytest.mark.parametrize("left", [(), lost.VOLUME], ids=["clean", "volume left"])
def test_our_taint_does_not_keep_a_returned_kubelet_from_becoming_ready(
    ready: str, left: tuple[Object, ...]
) -> None:
    world = tainted(*left)
    lost.report(world, ready)
    world.put(lost.lease(0))
    world.settle(ROW)

    assert not is_tainted(world)
    assert [one.is_warning for one in world.events("BackInService")] == [bool(left)]


@pytest.mark.parametrize("cluster", ["another", ""])
def test_the_taint_of_another_installation_stays(cluster: str) -> None:
    world = lost.world(node_in(tainted()), identity=changed(IDENTITY, cluster=cluster))
    lost.report(world, "True")
    world.settle(ROW)

    assert not world.done(Patch)
    assert "--remove-taint" in world.events("ReadyButOutOfService")[0].message


def test_proof_that_waited_in_a_queue_is_used_and_its_patch_expires_with_it() -> None:
    world = lost.world()
    world.step(ROW, "a")
    world.wait(12)
    (patch,) = world.step(ROW, "a").effects

    assert isinstance(patch, Patch)
    assert patch.expires_at == moment(15).mono


@pytest.mark.parametrize("record", [None, "{", "[]", '{"by": 1}'])
def test_a_persons_taint_in_place_of_ours_stays_and_is_warned_of(record: str | None) -> None:
    world = tainted()
    world.view.settings = Settings()
    world.change(node_in(world), spec__taints=(TAINT,))
    if record:
        world.change(node_in(world), metadata__annotations={names.OUT_OF_SERVICE_RECORD: record})
    lost.report(world, "True")
    world.run(ROW, for_s=600, tick_s=60)

    assert is_tainted(world)
    assert world.events("ReadyButOutOfService")[0].is_warning


def test_a_taint_that_a_person_removed_returns_only_in_the_next_outage() -> None:
    world = tainted()
    world.change(node_in(world), spec__taints=())
    for then in ("True", "Unknown"):
        world.run(ROW, for_s=30)
        assert not is_tainted(world)
        lost.report(world, then)
    world.settle(ROW)

    assert is_tainted(world)


@pytest.mark.parametrize(
    ("state", "settings", "volume", "is_held"),
    [
        ("terminated", ON, lost.VOLUME, True),
        ("terminated", ON, (), False),
        ("terminated", Settings(), lost.VOLUME, False),
        ("terminated", changed(ON, paused="true"), lost.VOLUME, False),
        (None, ON, lost.VOLUME, False),
    ],
)
def test_r20_a_node_outlives_its_machine_for_a_bounded_time_to_free_volumes(
    state: str | None, settings: Settings, volume: tuple[Object, ...], *, is_held: bool
) -> None:
    world = lost.world(lost.node(deleted_at=NOW), *volume, state=state, settings=settings)
    world.settle(TERMINATION, ROW)
    assert bool(world.names("Node")) == is_held
    world.run(TERMINATION, ROW, for_s=350, tick_s=10)
    assert not is_held or is_tainted(world)

    world.run(TERMINATION, ROW, for_s=10)
    assert not world.names("Node")


@pytest.mark.parametrize("state", ["stopped", "terminated", None])
def test_r20_a_persons_taint_frees_the_volumes_before_the_node_goes(state: str | None) -> None:
    node = lost.node(deleted_at=NOW, taints=(TAINT,))
    world = lost.world(node, *lost.VOLUME, state=state, settings=Settings())
    world.run(TERMINATION, for_s=30)
    assert world.names("Node")

    world.drop(lost.ATTACHMENT)
    world.run(TERMINATION, for_s=10)
    assert not world.names("Node")


@pytest.mark.parametrize("state", ["stopped", "running"])
def test_a_stopped_machine_is_not_waited_for_to_unmount(state: str) -> None:
    world = lost.world(lost.node(deleted_at=NOW), *lost.VOLUME, state=state, settings=Settings())
    world.run(TERMINATION, for_s=30)

    assert bool(world.names("Node")) == (state == "running")


def test_r26_a_forced_detach_is_warned_of_before_and_after() -> None:
    world = lost.world(*lost.VOLUME, settings=Settings())
    world.step(FORCED, "a")
    world.wait(30)
    assert reasons(world, FORCED) == [Reason.FORCED_DETACH_PENDING]

    world.change(lost.ATTACHMENT, metadata__deletion_timestamp=NOW)
    assert reasons(world, FORCED) == [Reason.FORCE_DETACHED]
    assert reasons(world, FORCED) == []
    for event in world.events():
        assert event.is_warning
        assert all(part in event.message for part in ("volume pv", "node a", "corruption"))


@pytest.mark.parametrize(
    "node",
    [
        lost.node("True"),
        lost.node(taints=(TAINT,)),
        changed(lost.node(), status__volumes_in_use=("another",)),
    ],
    ids=["ready", "out of service", "unmounted"],
)
def test_other_detaches_are_not_warned_of(node: Object) -> None:
    world = lost.world(*lost.VOLUME)
    world.step(FORCED, "a")
    world.wait(30)
    world.put(node)
    world.drop(lost.ATTACHMENT)

    assert reasons(world, FORCED) == []


@pytest.mark.parametrize("is_unmounted", [True, False])
def test_an_unmount_may_be_seen_after_its_detach(*, is_unmounted: bool) -> None:
    world = lost.world(lost.node("False"), *lost.VOLUME)
    world.run(FORCED, for_s=12)
    world.drop(lost.ATTACHMENT)
    world.run(FORCED, for_s=2)
    if is_unmounted:
        world.change(node_in(world), status__volumes_in_use=("another",))
    world.run(FORCED, for_s=60)

    assert [one.reason for one in world.events()] == ([] if is_unmounted else ["ForceDetached"])


@pytest.mark.parametrize("handle", ["vol-1", "vol-2"])
def test_a_volume_without_a_csi_source_is_known_by_its_attachment(handle: str) -> None:
    name = Attachable("pv", "disks", handle).attachment_name("a")
    attachment = changed(lost.ATTACHMENT, metadata__name=name)
    world = lost.world(attachment)
    world.step(FORCED, "a")
    world.drop(attachment)
    world.run(FORCED, for_s=60)

    assert len(world.events("ForceDetached")) == (handle == "vol-1")
