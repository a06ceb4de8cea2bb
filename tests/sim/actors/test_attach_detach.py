"""The attach-detach controller and the attacher. The tests write what a kubelet would."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import pytest

from tests.sim.actors.cluster import in_virtual_time
from tests.sim.actors.storage import RecordedCluster, add_node, add_volume, set_taint
from unmoor.model.kinds import ATTACHMENTS, CLAIMS, NODES, PODS
from unmoor.policy.shutdown.attach_detach import FORCED_DETACHES_METRIC as FORCED
from unmoor.policy.shutdown.pod_gc import DELETIONS_METRIC
from unmoor.sim.actors import hollow
from unmoor.sim.actors.actor import Stage
from unmoor.sim.actors.attach_detach import AttachDetach
from unmoor.sim.actors.attacher import Attacher, AttacherDelays
from unmoor.sim.actors.pod_gc import PodGC
from unmoor.sim.actors.volumes import Volumes

UNIQUE = "kubernetes.io/csi/block.sim.unmoor.dev^vol-v"
POD = PODS.ref("p", "default")
LONG_S = 1800


class Rig(RecordedCluster):
    controller: AttachDetach
    attacher: Attacher

    async def use(self, pod: str, node: str) -> None:
        claim = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
        await self.add_pod(pod, node, volumes=[claim])
        await self.wait(3)

    async def in_use(self, *volumes: str) -> None:
        await self.patch(NODES.ref("a"), {"status": {"volumesInUse": volumes}}, "status")
        await self.wait(0.01)

    def reported(self, node: str = "a") -> list[str]:
        return [one["name"] for one in self.status(NODES, node).get("volumesAttached", ())]

    async def detaches_after(self, seconds: float) -> int:
        await self.wait(seconds)
        return len(self.sent.names("delete", ATTACHMENTS.kind))


@asynccontextmanager
async def idle(mode: str = "ReadWriteOnce", **options: Any) -> AsyncIterator[Rig]:
    """Nodes a and b, and the volume v."""
    rig = Rig(**options)
    rig.controller = AttachDetach(rig.stage)
    rig.attacher = Attacher(rig.stage, AttacherDelays(attach_s=(2, 2), detach_s=(2, 2)))
    await add_node(rig.api, "a")
    await add_node(rig.api, "b")
    await add_volume(rig.api, "v", "data", mode)
    async with rig.playing(rig.controller, rig.attacher, Volumes(rig.stage), PodGC(rig.stage)):
        yield rig


@asynccontextmanager
async def mounted(ready: str | None = "True", **options: Any) -> AsyncIterator[Rig]:
    """The pod p runs on a, with v."""
    async with idle(**options) as rig:
        await rig.use("p", "a")
        running = hollow.started(rig.pods()[0], "10.0.0.1", rig.clock.wall(), is_ready=True)
        await rig.patch(POD, running, "status")
        await rig.set_ready("a", ready)
        await rig.in_use(UNIQUE)
        assert rig.reported() == [UNIQUE]
        yield rig


@in_virtual_time
async def test_ad_1_nothing_is_attached_without_a_pod_on_a_managed_node() -> None:
    async with idle() as rig:
        await rig.add_node("unmanaged")
        await rig.use("p", "unmanaged")
        assert [ref for _, ref in rig.sent.requests if ref.kind in {"Node", ATTACHMENTS.kind}] == []


@in_virtual_time
async def test_ad_2_a_desired_volume_is_attached_once() -> None:
    async with mounted() as rig:
        assert await rig.detaches_after(LONG_S) == 0
        assert len(rig.sent.names("create", ATTACHMENTS.kind)) == 1
        assert rig.controller.queue.next_at() is None


@in_virtual_time
async def test_ad_3_an_unmounted_volume_is_detached_when_its_pod_is_gone() -> None:
    async with mounted() as rig:
        await rig.delete(POD, 0)
        await rig.in_use()
        assert (await rig.detaches_after(1), rig.reported(), rig.attached_to()) == (1, [], ["a"])
        await rig.wait(2)
        assert (rig.attached_to(), rig.counted(FORCED), rig.controller.attached) == ([], {}, {})


@pytest.mark.parametrize(
    "effect",
    [
        "",  # AD-4
        "NoExecute",  # REG-7
    ],
)
@in_virtual_time
async def test_the_volume_of_a_deleted_node_waits_six_minutes(effect: str) -> None:
    async with mounted() as rig:
        await set_taint(rig.api, "a", effect)
        await rig.delete(NODES.ref("a"))
        await rig.wait(1)
        await rig.delete(POD, 0)
        assert [await rig.detaches_after(s) for s in (360, 0.2)] == [0, 1]
        assert rig.counted(FORCED) == {"timeout": 1}


@pytest.mark.parametrize(
    "verb",
    [
        "patch",  # AD-5
        "get",
    ],
)
@in_virtual_time
async def test_no_detach_while_a_request_about_the_node_fails(verb: str) -> None:
    async with mounted() as rig:
        rig.sent.failing[verb, "Node"] = 500
        await rig.in_use()
        await rig.delete(POD, 0)
        assert await rig.detaches_after(60) == 0
        rig.sent.failing.clear()
        assert await rig.detaches_after(11) == 1


@pytest.mark.parametrize(
    ("ready", "effect", "detaches"),
    [
        (None, "NoExecute", 1),  # AD-6
        (None, "", 0),  # AD-7
        ("True", "NoExecute", 1),  # AD-11
        ("True", "NoSchedule", 1),  # AD-12
    ],
)
@in_virtual_time
async def test_the_taint_detaches_at_once(ready: str | None, effect: str, detaches: int) -> None:
    async with mounted(ready) as rig:
        await set_taint(rig.api, "a", effect, "any-value")
        await rig.delete(POD, 0)
        assert await rig.detaches_after(0.1) == detaches
        assert rig.counted(FORCED) == ({"out-of-service": 1} if detaches else {})


@in_virtual_time
async def test_ad_8_the_timeout_waits_until_the_node_is_unhealthy() -> None:
    async with mounted() as rig:
        await rig.delete(POD, 0)
        assert await rig.detaches_after(LONG_S) == 0
        assert rig.controller.queue.next_at() is None
        await rig.set_ready("a", "False")
        assert await rig.detaches_after(0.1) == 1


@in_virtual_time
async def test_a_forced_detach_on_timeout_warns_of_corruption() -> None:
    async with mounted("Unknown") as rig:
        await rig.delete(POD, 0)
        await rig.wait(LONG_S)

    (event,) = rig.events
    assert (str(event.regarding), event.reason, event.is_warning) == (
        "node/a",
        "ForceDetached",
        True,
    )
    assert 'Volume "v" is force detached from node "a"' in event.message
    assert "data corruption" in event.message


@pytest.mark.parametrize(
    ("ready", "is_disabled", "reason"),
    [
        ("False", True, "out-of-service"),  # AD-9
        ("True", False, "timeout"),  # AD-13
    ],
)
@in_virtual_time
async def test_the_taint_after_six_minutes(ready: str, reason: str, *, is_disabled: bool) -> None:
    async with mounted(ready, disable_force_detach_on_timeout=is_disabled) as rig:
        await rig.delete(POD, 0)
        assert (await rig.detaches_after(LONG_S), rig.counted(FORCED)) == (0, {})
        await set_taint(rig.api, "a", "NoExecute")
        assert (await rig.detaches_after(0.1), rig.counted(FORCED)) == (1, {reason: 1})


@in_virtual_time
async def test_ad_10_an_uncertain_attachment_is_removed_before_the_next() -> None:
    async with idle() as rig:
        quick, rig.attacher.delays = rig.attacher.delays, AttacherDelays(attach_s=(1e6, 1e6))
        await rig.use("p", "a")
        await rig.use("q", "b")
        assert (rig.attached_to(), rig.reported()) == (["a"], [])
        rig.attacher.delays = quick
        await rig.delete(POD, 0)
        await rig.wait(5)
        assert (rig.attached_to(), rig.reported("b")) == (["b"], [UNIQUE])


@in_virtual_time
async def test_ad_14_a_detach_that_fails_for_six_minutes_counts_as_forced() -> None:
    async with mounted() as rig:
        rig.sent.failing["delete", ATTACHMENTS.kind] = 500
        await rig.in_use()
        await rig.delete(POD, 0)
        await rig.wait(361)
        rig.sent.failing = {("get", "Node"): 500}
        assert (await rig.detaches_after(11), rig.counted(FORCED)) == (1, {"timeout": 1})


@in_virtual_time
async def test_ad_16_a_new_pod_on_the_node_clears_the_timer() -> None:
    async with mounted("False") as rig:
        await rig.delete(POD, 0)
        await rig.wait(300)
        await rig.use("p", "a")
        await rig.delete(POD, 0)
        assert [await rig.detaches_after(s) for s in (359, 2)] == [0, 1]


@in_virtual_time
async def test_ad_17_a_terminating_pod_with_a_running_container_keeps_its_volume() -> None:
    async with mounted("Unknown", pod_gc_period_s=1e6) as rig:
        await set_taint(rig.api, "a", "NoExecute")
        await rig.delete(POD)
        assert await rig.detaches_after(LONG_S) == 0
        await rig.delete(POD, 0)
        assert await rig.detaches_after(0.1) == 1


@pytest.mark.parametrize(("code", "detaches"), [(0, 0), (404, 1), (500, 0)])
@in_virtual_time
async def test_ad_18_a_live_read_of_the_node_precedes_a_detach(code: int, detaches: int) -> None:
    async with mounted() as rig:
        rig.sent.failing["get", "Node"] = 500
        await rig.in_use()
        await rig.delete(POD, 0)
        await rig.wait(1)
        rig.sent.stalled.add("Node")
        await rig.in_use(UNIQUE)
        rig.sent.failing["get", "Node"] = code
        assert await rig.detaches_after(30) == detaches


@in_virtual_time
async def test_asw_4_attaching_again_does_not_make_a_volume_mounted() -> None:
    async with mounted() as rig:
        await rig.in_use()
        (name,) = rig.sent.names("create", ATTACHMENTS.kind)
        await rig.delete(ATTACHMENTS.ref(name))
        await rig.wait(5)
        assert rig.sent.names("create", ATTACHMENTS.kind) == [name, name]
        assert not rig.controller.attached["a"][UNIQUE].is_mounted


@in_virtual_time
async def test_asw_9_a_shared_volume_has_a_record_for_each_node() -> None:
    async with mounted(mode="ReadWriteMany") as rig:
        await rig.use("q", "b")
        assert rig.attached_to() == ["a", "b"]
        assert [rig.controller.attached[node][UNIQUE].is_mounted for node in "ab"] == [True, False]


@in_virtual_time
async def test_a_second_node_gets_one_multi_attach_warning() -> None:
    async with mounted() as rig:
        await rig.use("q", "b")
        await rig.use("r", "b")

    (event,) = rig.events
    assert (event.regarding.name, event.reason, event.is_warning) == (
        "q",
        "FailedAttachVolume",
        True,
    )
    assert event.message.endswith('"v" Volume is already used by pod(s) p')
    assert rig.attached_to() == ["a"]


@in_virtual_time
async def test_a_deleted_claim_does_not_take_the_volume_from_its_pod() -> None:
    async with mounted() as rig:
        await rig.patch(CLAIMS.ref("data", "default"), {"metadata": {"finalizers": None}})
        await rig.delete(CLAIMS.ref("data", "default"))
        await rig.in_use()
        assert await rig.detaches_after(10) == 0


@in_virtual_time
async def test_int_1_the_taint_forces_one_deletion_and_one_detach() -> None:
    async with mounted(None, max_wait_for_unmount_s=6) as rig:
        await rig.delete(POD, 300)
        assert await rig.detaches_after(60) == 0
        await set_taint(rig.api, "a", "NoExecute")
        await rig.wait(21)
        assert rig.counted(DELETIONS_METRIC) == rig.counted(FORCED) == {"out-of-service": 1}


@in_virtual_time
async def test_reg_8_a_restart_of_the_controller_starts_the_six_minutes_again() -> None:
    async with mounted("False") as rig:
        await rig.delete(POD, 0)
        await rig.use("q", "b")
        await rig.wait(300)
        rig.controller.restart()
        await rig.wait(300)
    rig.stage = Stage(rig.sent, rig.clock, Random(0))
    async with rig.playing(AttachDetach(rig.stage), Attacher(rig.stage)):
        assert (await rig.detaches_after(359), rig.attached_to()) == (0, ["a"])
        assert rig.reported() == [UNIQUE]
        assert (await rig.detaches_after(15), rig.attached_to()) == (1, ["b"])
