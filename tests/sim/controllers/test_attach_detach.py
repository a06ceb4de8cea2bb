"""The attach-detach controller and the attacher. The tests write what a kubelet would."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import pytest

from tests.support.sim.storage import RecordedCluster, add_node, add_volume, set_taint
from tests.support.virtual_time import in_virtual_time
from unmoor.model.kinds import ATTACHMENTS, NODES, PODS, PVCS
from unmoor.sim.controller import ControllerContext
from unmoor.sim.controllers.attach_detach import AttachDetachController
from unmoor.sim.controllers.attach_detach_rules import FORCED_DETACHES_METRIC as FORCED
from unmoor.sim.controllers.csi_attacher import AttacherDelays, CsiAttacher
from unmoor.sim.controllers.pod_gc import PodGCController
from unmoor.sim.controllers.pod_gc_rules import DELETIONS_METRIC
from unmoor.sim.controllers.volume_provisioner import VolumeProvisioner
from unmoor.sim.node import kubelet_status

UNIQUE = "kubernetes.io/csi/block.sim.unmoor.dev^vol-v"
POD = PODS.ref("p", "default")
LONG_S = 1800


class AttachDetachCluster(RecordedCluster):
    controller: AttachDetachController
    attacher: CsiAttacher

    async def add_pod_with_claim(self, pod: str, node: str) -> None:
        claim = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
        await self.add_pod(pod, node, volumes=[claim])
        await self.wait(3)

    async def set_volumes_in_use(self, *volumes: str) -> None:
        await self.patch(NODES.ref("a"), {"status": {"volumesInUse": volumes}}, "status")
        await self.wait(0.01)

    def reported(self, node: str = "a") -> list[str]:
        return [volume["name"] for volume in self.status(NODES, node).get("volumesAttached", ())]

    async def detaches_after(self, seconds: float) -> int:
        await self.wait(seconds)
        return len(self.sent.names("delete", ATTACHMENTS.kind))


@asynccontextmanager
async def idle(mode: str = "ReadWriteOnce", **options: Any) -> AsyncIterator[AttachDetachCluster]:
    """Nodes a and b, and the volume v."""
    harness = AttachDetachCluster(**options)
    harness.controller = AttachDetachController(harness.ctx)
    harness.attacher = CsiAttacher(harness.ctx, AttacherDelays(attach_s=(2, 2), detach_s=(2, 2)))
    await add_node(harness.api, "a")
    await add_node(harness.api, "b")
    await add_volume(harness.api, "v", "data", mode)
    async with harness.run_controllers(
        harness.controller,
        harness.attacher,
        VolumeProvisioner(harness.ctx),
        PodGCController(harness.ctx),
    ):
        yield harness


@asynccontextmanager
async def mounted(ready: str | None = "True", **options: Any) -> AsyncIterator[AttachDetachCluster]:
    """The pod p runs on a, with v."""
    async with idle(**options) as harness:
        await harness.add_pod_with_claim("p", "a")
        running = kubelet_status.running_pod_status(
            harness.pods()[0], harness.clock.wall(), harness.clock.wall(), is_ready=True
        )
        await harness.patch(POD, running, "status")
        await harness.set_ready("a", ready)
        await harness.set_volumes_in_use(UNIQUE)
        assert harness.reported() == [UNIQUE]
        yield harness


@in_virtual_time
async def test_nothing_is_attached_without_a_pod_on_a_managed_node() -> None:
    """Covers AD-1."""
    async with idle() as harness:
        await harness.add_node("unmanaged")
        await harness.add_pod_with_claim("p", "unmanaged")
        assert [
            ref for _, ref in harness.sent.requests if ref.kind in {"Node", ATTACHMENTS.kind}
        ] == []


@in_virtual_time
async def test_a_desired_volume_is_attached_once() -> None:
    """Covers AD-2."""
    async with mounted() as harness:
        assert await harness.detaches_after(LONG_S) == 0
        assert len(harness.sent.names("create", ATTACHMENTS.kind)) == 1
        assert harness.controller.queue.next_at() is None


@in_virtual_time
async def test_an_unmounted_volume_is_detached_when_its_pod_is_gone() -> None:
    """Covers AD-3."""
    async with mounted() as harness:
        await harness.delete(POD, 0)
        await harness.set_volumes_in_use()
        assert (await harness.detaches_after(1), harness.reported(), harness.attached_to()) == (
            1,
            [],
            ["a"],
        )
        await harness.wait(2)
        assert (
            harness.attached_to(),
            harness.counts_by_reason(FORCED),
            harness.controller.attached,
        ) == ([], {}, {})


@pytest.mark.parametrize(
    "effect",
    [
        "",  # AD-4
        "NoExecute",  # REG-7
    ],
)
@in_virtual_time
async def test_the_volume_of_a_deleted_node_waits_six_minutes(effect: str) -> None:
    async with mounted() as harness:
        await set_taint(harness.api, "a", effect)
        await harness.delete(NODES.ref("a"))
        await harness.wait(1)
        await harness.delete(POD, 0)
        assert [await harness.detaches_after(seconds) for seconds in (360, 0.2)] == [0, 1]
        assert harness.counts_by_reason(FORCED) == {"timeout": 1}


@pytest.mark.parametrize(
    "verb",
    [
        "patch",  # AD-5
        "get",
    ],
)
@in_virtual_time
async def test_no_detach_while_a_node_request_fails(verb: str) -> None:
    async with mounted() as harness:
        harness.sent.failing[verb, "Node"] = 500
        await harness.set_volumes_in_use()
        await harness.delete(POD, 0)
        assert await harness.detaches_after(60) == 0
        harness.sent.failing.clear()
        assert await harness.detaches_after(11) == 1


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
    async with mounted(ready) as harness:
        await set_taint(harness.api, "a", effect, "any-value")
        await harness.delete(POD, 0)
        assert await harness.detaches_after(0.1) == detaches
        assert harness.counts_by_reason(FORCED) == ({"out-of-service": 1} if detaches else {})


@in_virtual_time
async def test_the_timeout_waits_until_the_node_is_unhealthy() -> None:
    """Covers AD-8."""
    async with mounted() as harness:
        await harness.delete(POD, 0)
        assert await harness.detaches_after(LONG_S) == 0
        assert harness.controller.queue.next_at() is None
        await harness.set_ready("a", "False")
        assert await harness.detaches_after(0.1) == 1


@in_virtual_time
async def test_a_forced_detach_on_timeout_warns_of_corruption() -> None:
    async with mounted("Unknown") as harness:
        await harness.delete(POD, 0)
        await harness.wait(LONG_S)

    (event,) = harness.events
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
async def test_taint_after_the_timeout_forces_the_detach(
    ready: str, reason: str, *, is_disabled: bool
) -> None:
    async with mounted(ready, disable_force_detach_on_timeout=is_disabled) as harness:
        await harness.delete(POD, 0)
        assert (await harness.detaches_after(LONG_S), harness.counts_by_reason(FORCED)) == (0, {})
        await set_taint(harness.api, "a", "NoExecute")
        assert (await harness.detaches_after(0.1), harness.counts_by_reason(FORCED)) == (
            1,
            {reason: 1},
        )


@in_virtual_time
async def test_an_uncertain_attachment_is_removed_before_the_next() -> None:
    """Covers AD-10."""
    async with idle() as harness:
        quick, harness.attacher.delays = (
            harness.attacher.delays,
            AttacherDelays(attach_s=(1e6, 1e6)),
        )
        await harness.add_pod_with_claim("p", "a")
        await harness.add_pod_with_claim("q", "b")
        assert (harness.attached_to(), harness.reported()) == (["a"], [])
        harness.attacher.delays = quick
        await harness.delete(POD, 0)
        await harness.wait(5)
        assert (harness.attached_to(), harness.reported("b")) == (["b"], [UNIQUE])


@in_virtual_time
async def test_a_detach_that_fails_for_six_minutes_counts_as_forced() -> None:
    """Covers AD-14."""
    async with mounted() as harness:
        harness.sent.failing["delete", ATTACHMENTS.kind] = 500
        await harness.set_volumes_in_use()
        await harness.delete(POD, 0)
        await harness.wait(361)
        harness.sent.failing = {("get", "Node"): 500}
        assert (await harness.detaches_after(11), harness.counts_by_reason(FORCED)) == (
            1,
            {"timeout": 1},
        )


@in_virtual_time
async def test_a_new_pod_on_the_node_clears_the_timer() -> None:
    """Covers AD-16."""
    async with mounted("False") as harness:
        await harness.delete(POD, 0)
        await harness.wait(300)
        await harness.add_pod_with_claim("p", "a")
        await harness.delete(POD, 0)
        assert [await harness.detaches_after(seconds) for seconds in (359, 2)] == [0, 1]


@in_virtual_time
async def test_a_terminating_pod_with_a_running_container_keeps_its_volume() -> None:
    """Covers AD-17."""
    async with mounted("Unknown", pod_gc_period_s=1e6) as harness:
        await set_taint(harness.api, "a", "NoExecute")
        await harness.delete(POD)
        assert await harness.detaches_after(LONG_S) == 0
        await harness.delete(POD, 0)
        assert await harness.detaches_after(0.1) == 1


@pytest.mark.parametrize(("code", "detaches"), [(0, 0), (404, 1), (500, 0)])
@in_virtual_time
async def test_a_live_read_of_the_node_precedes_a_detach(code: int, detaches: int) -> None:
    """Covers AD-18."""
    async with mounted() as harness:
        harness.sent.failing["get", "Node"] = 500
        await harness.set_volumes_in_use()
        await harness.delete(POD, 0)
        await harness.wait(1)
        harness.sent.stalled.add("Node")
        await harness.set_volumes_in_use(UNIQUE)
        harness.sent.failing["get", "Node"] = code
        assert await harness.detaches_after(30) == detaches


@in_virtual_time
async def test_attaching_again_does_not_make_a_volume_mounted() -> None:
    """Covers ASW-4."""
    async with mounted() as harness:
        await harness.set_volumes_in_use()
        (name,) = harness.sent.names("create", ATTACHMENTS.kind)
        await harness.delete(ATTACHMENTS.ref(name))
        await harness.wait(5)
        assert harness.sent.names("create", ATTACHMENTS.kind) == [name, name]
        assert not harness.controller.attached["a"][UNIQUE].is_mounted


@in_virtual_time
async def test_a_shared_volume_has_a_record_for_each_node() -> None:
    """Covers ASW-9."""
    async with mounted(mode="ReadWriteMany") as harness:
        await harness.add_pod_with_claim("q", "b")
        assert harness.attached_to() == ["a", "b"]
        assert [harness.controller.attached[node][UNIQUE].is_mounted for node in "ab"] == [
            True,
            False,
        ]


@in_virtual_time
async def test_a_second_node_gets_one_multi_attach_warning() -> None:
    async with mounted() as harness:
        await harness.add_pod_with_claim("q", "b")
        await harness.add_pod_with_claim("r", "b")

    (event,) = harness.events
    assert (event.regarding.name, event.reason, event.is_warning) == (
        "q",
        "FailedAttachVolume",
        True,
    )
    assert event.message.endswith('"v" Volume is already used by pod(s) p')
    assert harness.attached_to() == ["a"]


@in_virtual_time
async def test_a_deleted_claim_does_not_take_the_volume_from_its_pod() -> None:
    async with mounted() as harness:
        await harness.patch(PVCS.ref("data", "default"), {"metadata": {"finalizers": None}})
        await harness.delete(PVCS.ref("data", "default"))
        await harness.set_volumes_in_use()
        assert await harness.detaches_after(10) == 0


@in_virtual_time
async def test_the_taint_forces_one_deletion_and_one_detach() -> None:
    """Covers INT-1."""
    async with mounted(None, max_wait_for_unmount_s=6) as harness:
        await harness.delete(POD, 300)
        assert await harness.detaches_after(60) == 0
        await set_taint(harness.api, "a", "NoExecute")
        await harness.wait(21)
        assert (
            harness.counts_by_reason(DELETIONS_METRIC)
            == harness.counts_by_reason(FORCED)
            == {"out-of-service": 1}
        )


@in_virtual_time
async def test_a_restart_of_the_controller_starts_the_six_minutes_again() -> None:
    """Covers REG-8."""
    async with mounted("False") as harness:
        await harness.delete(POD, 0)
        await harness.add_pod_with_claim("q", "b")
        await harness.wait(300)
        harness.controller.restart()
        await harness.wait(300)
    harness.ctx = ControllerContext(harness.sent, harness.clock, Random(0))
    async with harness.run_controllers(
        AttachDetachController(harness.ctx), CsiAttacher(harness.ctx)
    ):
        assert (await harness.detaches_after(359), harness.attached_to()) == (0, ["a"])
        assert harness.reported() == [UNIQUE]
        assert (await harness.detaches_after(15), harness.attached_to()) == (1, ["b"])
