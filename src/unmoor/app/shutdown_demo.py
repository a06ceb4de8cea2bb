"""The last chapters of the demo: a graceful reboot, then a power cut under a StatefulSet.

They are played on ``examples/shutdown``, in a cluster of their own. Apart from what the person
does, every line reports a change that was seen in the API.

Must not: print, or do what the kubelet, the controller manager or unmoor is there to do.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import msgspec

from unmoor.app import loading, manifests
from unmoor.app.narrator import Line
from unmoor.app.rehearsal import LOOK_AGAIN_S, Check
from unmoor.cloud.catalogue import ec2_types
from unmoor.cloud.simulated import SimulatedCloud
from unmoor.lifecycle.explaining.outage import state_of
from unmoor.lifecycle.shutdown.cleanup import is_ended_by_shutdown
from unmoor.model import kinds
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.storage import VolumeAttachment
from unmoor.policy.shutdown.config import Config
from unmoor.policy.shutdown.schedule import priority_of
from unmoor.policy.shutdown.taint_record import record_of, taints_of
from unmoor.runtime.controller import Options
from unmoor.sim.apiserver import ROOMY
from unmoor.sim.world import Process, World

CONFIG = Config(period_s=30, critical_period_s=10)
DATABASE = kinds.PODS.ref("db-0", "shop")
INSTANCE_TYPE = "m5.large"
WAIT_LIMIT_S = 300.0
"""For each thing that is waited for. Less than the 6 minutes of a forced detach."""


class Shutdowns(msgspec.Struct, frozen=True):
    """What was told, and what had to hold."""

    lines: list[Line]
    checks: list[Check]


class ShutdownDemo:
    """One run, on a virtual loop. ``chapter`` and ``say`` are told what goes on."""

    def __init__(
        self, seed: int, say: Callable[[Line], None], chapter: Callable[[str], None]
    ) -> None:
        """Build the world."""
        types = {one.name: one for one in ec2_types() if one.name == INSTANCE_TYPE}
        self._world = World(
            seed,
            cloud=lambda api: SimulatedCloud(api, tuple(types.values())),
            types=types,
            manners=ROOMY,
        )
        self._say, self._chapter = say, chapter
        self._view = self._world.stage.store
        self._lines: list[Line] = []
        self._began_at = 0.0
        self._terminated: list[int] = []
        """The priorities of the pods that a shutdown has ended, in that order."""
        self._attached_most = 0

    async def play(self) -> Shutdowns:
        """Bring the cluster up without telling of it, and play both chapters."""
        objects = manifests.read(manifests.shipped("shutdown"))
        await loading.load(self._world.server, objects, cluster="sim")
        async with self._world as world:
            unmoor = Process(world, Options(lease=None))
            await unmoor.start()
            try:
                if not await self._until(self._is_healthy):
                    return Shutdowns([], [Check("examples/shutdown came up", held=False)])
                self._view.subscribe(self._see)
                checks = await self._reboot()
                if self._is_healthy():
                    checks += await self._power_cut()
                return Shutdowns(self._lines, checks)
            finally:
                await unmoor.stop()

    async def _reboot(self) -> list[Check]:
        host = self._world.host(self._database_node())
        host.configure(CONFIG)
        await self._world.clock.sleep(LOOK_AGAIN_S)  # until the kubelet has its inhibitor lock
        running = sorted(map(priority_of, self._view.pods_on(host.name)))
        regular, critical = (one.period_s for one in CONFIG.buckets)
        self._begin("A node reboots")
        self._tell("cluster", "another cluster: two nodes, and a StatefulSet with a volume")
        self._tell("you", f"give regular pods {regular} s to stop, then critical ones {critical} s")
        self._tell("you", f"systemctl reboot on {host.name}")
        host.reboot()
        is_back = await self._until(lambda: host.boots > 0 and self._is_healthy())
        return [
            Check("the reboot stopped every pod, critical ones last", self._terminated == running),
            Check("the node and the pods are ready again", is_back),
        ]

    async def _power_cut(self) -> list[Check]:
        name = self._database_node()
        instance = kinds.INSTANCES.ref(name)
        self._begin("A node loses power")
        self._tell("fault", f"the power of {name} is cut, under {DATABASE}")
        await self._world.api.patch(instance, {"spec": {"poweredOff": True}})
        has_moved = await self._until(lambda: self._database_node() not in {"", name})
        took = f"{self._now_s() - self._began_at:.0f} s after the power cut"
        self._tell("you", f"power {name} on")
        await self._world.api.patch(instance, {"spec": {"poweredOff": False}})
        is_back = await self._until(self._is_healthy)
        return [
            Check(f"{DATABASE} runs on another node", has_moved, took),
            Check("its volume was never attached to two nodes", self._attached_most == 1),
            Check("the node is back, without the out-of-service taint", is_back),
        ]

    def _database_node(self) -> str:
        pod: Pod | None = self._view.find(DATABASE)
        return pod.node_name if pod is not None and pod.is_ready else ""

    def _is_healthy(self) -> bool:
        view = self._view
        return (
            bool(self._database_node())
            and all(one.is_initialized for one in view.sorted(kinds.MACHINES))
            and not any(map(state_of, view.sorted(kinds.NODES)))
            and all(pod.is_ready or pod.is_terminal for pod in view.sorted(kinds.PODS))
        )

    def _see(self, _kind: str, old: Any | None, new: Any | None) -> None:
        self._attached_most = max(self._attached_most, len(self._view.all(kinds.ATTACHMENTS)))
        if isinstance(old, Node) and new is not None:
            self._node(old, new)
        elif isinstance(old, Pod):
            for text in self._pod(old, new):
                self._tell("cluster", f"pod {'/'.join(old.key)} {text}")
        elif isinstance(old, VolumeAttachment):
            volume = f"volume {old.spec.source.persistent_volume_name}"
            if new is None:
                self._tell("cluster", f"{volume} is detached from {old.spec.node_name}")
            elif new.status.attached and not old.status.attached:
                self._tell("cluster", f"{volume} is attached to {old.spec.node_name}")

    def _node(self, old: Node, new: Node) -> None:
        state, record = state_of(new), record_of(new)
        if record is not None and taints_of(new) and not taints_of(old):
            self._tell("unmoor", f"has proof: {record.proof}")
            self._tell("unmoor", f"tainted {new.name} out-of-service")
        elif taints_of(old) and not taints_of(new):
            self._tell("unmoor", f"removed the taint from {new.name}")
        elif state != state_of(old):
            self._tell("cluster", f"node {new.name} {state.words if state else 'is Ready'}")

    def _pod(self, old: Pod, new: Pod | None) -> Iterator[str]:
        if new is None:
            node = self._view.node(old.node_name)
            if node is not None and taints_of(node) and not node.is_ready:
                yield "is force deleted"
        elif is_ended_by_shutdown(new) and old.status.phase == "Running":
            self._terminated.append(priority_of(new))
            phase = sum(one.priority <= priority_of(new) for one in CONFIG.buckets)
            yield f"has stopped in phase {phase}: {new.status.reason}"
        elif new.is_ready and not old.is_ready:
            yield f"is ready on {new.node_name}"

    def _now_s(self) -> float:
        return self._world.clock.now().mono

    def _begin(self, title: str) -> None:
        self._began_at = self._now_s()
        self._chapter(title)

    def _tell(self, who: str, text: str) -> None:
        self._lines.append(Line(round(self._now_s() - self._began_at, 1), who, text))
        self._say(self._lines[-1])

    async def _until(self, holds: Callable[[], bool]) -> bool:
        ends_at = self._now_s() + WAIT_LIMIT_S
        while not holds() and self._now_s() < ends_at:
            await self._world.clock.sleep(LOOK_AGAIN_S)
        return holds()
