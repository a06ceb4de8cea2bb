"""The shutdown demo: a graceful reboot, then a power loss on the node of a StatefulSet's pod.

It runs ``examples/shutdown`` in a separate cluster. Except for the user's actions, every timeline
entry reports a change observed in the API.
"""

from collections.abc import Callable, Iterator
from typing import Any

import msgspec

from unmoor.analysis.diagnosis.outage import get_outage_state
from unmoor.app.bundled import find_example
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.lifecycle.shutdown.pod_cleanup import is_ended_by_shutdown
from unmoor.model import kinds
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import VolumeAttachment
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.policy.shutdown.config import Config
from unmoor.policy.shutdown.out_of_service_taint import get_out_of_service_taints, read_taint_record
from unmoor.policy.shutdown.schedule import get_priority
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.apiserver import LENIENT_ALL_KINDS
from unmoor.sim.demo.runner import DemoCheck
from unmoor.sim.demo.stages import POLL_INTERVAL_S, wait_until
from unmoor.sim.demo.timeline import TimelineEntry
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.manifests.reader import read_manifests
from unmoor.sim.manifests.seed import seed_cluster

CONFIG = Config(period_s=30, critical_period_s=10)
DATABASE = kinds.PODS.ref("db-0", "shop")
INSTANCE_TYPE = "m5.large"
WAIT_TIMEOUT_S = 300.0
"""Shorter than the 6 minutes after which a volume is force-detached."""


class ShutdownDemoResult(msgspec.Struct, frozen=True):
    """The timeline and checks of the shutdown demo."""

    lines: list[TimelineEntry]
    checks: list[DemoCheck]


class ShutdownDemo:
    """One run in virtual time. ``on_stage`` and ``on_entry`` receive its progress."""

    def __init__(
        self, seed: int, on_entry: Callable[[TimelineEntry], None], on_stage: Callable[[str], None]
    ) -> None:
        types = {t.name: t for t in ec2_types() if t.name == INSTANCE_TYPE}
        self._env = Environment(
            seed,
            cloud=lambda api: SimulatedCloud(api, tuple(types.values())),
            types=types,
            features=msgspec.structs.replace(LENIENT_ALL_KINDS, karpenter_api=KarpenterApi.V1),
        )
        self._on_entry, self._on_stage = on_entry, on_stage
        self._view = self._env.ctx.store
        self._entries: list[TimelineEntry] = []
        self._stage_started_s = 0.0
        self._terminated_priorities: list[int] = []
        """The priorities of the pods that the shutdown stopped, in the order it stopped them."""
        self._max_attachments = 0
        self._has_lost_power = False

    async def run(self) -> ShutdownDemoResult:
        """Start the cluster without reporting its events, then run the reboot and the power
        loss.
        """
        objects = read_manifests(find_example("shutdown"))
        await seed_cluster(self._env.server, objects, cluster="sim")
        async with self._env as env:
            unmoor = ControllerProcess(env, OperatorOptions(lease=None))
            await unmoor.start()
            try:
                if not await self._wait_until(self._is_healthy):
                    return ShutdownDemoResult(
                        [], [DemoCheck("examples/shutdown became healthy", passed=False)]
                    )
                self._view.subscribe(self._on_change)
                checks = await self._reboot()
                if self._is_healthy():
                    self._has_lost_power = True
                    checks += await self._power_cut()
                return ShutdownDemoResult(self._entries, checks)
            finally:
                await unmoor.stop()

    async def _reboot(self) -> list[DemoCheck]:
        host = self._env.host(self._database_node())
        host.configure(CONFIG)
        # Wait until the kubelet has its inhibitor lock.
        await self._env.clock.sleep(POLL_INTERVAL_S)
        running = sorted(map(get_priority, self._view.pods_on(host.name)))
        regular, critical = (bucket.period_s for bucket in CONFIG.buckets)
        self._begin_stage("A graceful reboot stops critical pods last")
        self._add_entry(
            "cluster", "new cluster: two nodes, and a StatefulSet with a volume", is_detail=True
        )
        self._add_entry(
            "you",
            f"give regular pods {regular} s to stop, then critical ones {critical} s",
            is_detail=True,
        )
        self._add_entry("you", f"systemctl reboot on {host.name}")
        host.reboot()
        is_back = await self._wait_until(lambda: host.boots > 0 and self._is_healthy())
        return [
            DemoCheck(
                "the reboot stopped every pod, critical ones last",
                self._terminated_priorities == running,
            ),
            DemoCheck("the node and the pods are ready again", is_back),
        ]

    async def _power_cut(self) -> list[DemoCheck]:
        name = self._database_node()
        instance = kinds.INSTANCES.ref(name)
        self._begin_stage("After a power loss, a pod moves with its volume")
        self._add_entry("fault", f"{name}, the node of {DATABASE.name}, loses power")
        await self._env.api.patch(instance, {"spec": {"poweredOff": True}})
        has_moved = await self._wait_until(lambda: self._database_node() not in {"", name})
        elapsed = f"{self._now_s() - self._stage_started_s:.0f} s after the power loss"
        self._add_entry("you", f"power on {name}", is_detail=True)
        await self._env.api.patch(instance, {"spec": {"poweredOff": False}})
        is_back = await self._wait_until(self._is_healthy)
        return [
            DemoCheck(f"{DATABASE} runs on another node", has_moved, elapsed),
            DemoCheck("its volume was never attached to two nodes", self._max_attachments == 1),
            DemoCheck("the node is back, without the out-of-service taint", is_back),
        ]

    def _database_node(self) -> str:
        pod: Pod | None = self._view.get_by_ref(DATABASE)
        return pod.node_name if pod is not None and pod.is_ready else ""

    def _is_healthy(self) -> bool:
        view = self._view
        return (
            bool(self._database_node())
            and all(node_claim.is_initialized for node_claim in view.sorted(kinds.NODE_CLAIMS))
            and not any(map(get_outage_state, view.sorted(kinds.NODES)))
            and all(pod.is_ready or pod.is_terminal for pod in view.sorted(kinds.PODS))
        )

    def _on_change(self, _kind: str, old: Any | None, new: Any | None) -> None:
        self._max_attachments = max(self._max_attachments, len(self._view.all(kinds.ATTACHMENTS)))
        if isinstance(old, Node) and new is not None:
            self._on_node_change(old, new)
        elif isinstance(old, Pod):
            is_moving = self._has_lost_power and not old.is_daemon_or_static
            is_detail = not (is_moving or (new and is_ended_by_shutdown(new)))
            for text in self._describe_pod_change(old, new):
                self._add_entry("cluster", f"{_describe_pod(old)} {text}", is_detail=is_detail)
        elif isinstance(old, VolumeAttachment):
            volume = f"volume {old.spec.source.persistent_volume_name}"
            if new is None:
                self._add_entry(
                    "cluster", f"{volume} is detached from {old.spec.node_name}", is_detail=True
                )
            elif new.status.attached and not old.status.attached:
                self._add_entry(
                    "cluster", f"{volume} is attached to {old.spec.node_name}", is_detail=True
                )

    def _on_node_change(self, old: Node, new: Node) -> None:
        state, record = get_outage_state(new), read_taint_record(new)
        if (
            record is not None
            and get_out_of_service_taints(new)
            and not get_out_of_service_taints(old)
        ):
            proof = record.proof.replace(new.spec.provider_id, new.name)
            self._add_entry("unmoor", proof, is_detail=True)
            self._add_entry("unmoor", f"tainted {new.name} out-of-service")
        elif get_out_of_service_taints(old) and not get_out_of_service_taints(new):
            self._add_entry("unmoor", f"removed the taint from {new.name}", is_detail=True)
        elif state != get_outage_state(old):
            self._add_entry(
                "cluster",
                f"node {new.name} {state.description if state else 'is Ready'}",
                is_detail=True,
            )

    def _describe_pod_change(self, old: Pod, new: Pod | None) -> Iterator[str]:
        if new is None:
            node = self._view.node(old.node_name)
            if node is not None and get_out_of_service_taints(node) and not node.is_ready:
                yield "was force-deleted"
        elif is_ended_by_shutdown(new) and old.status.phase == "Running":
            self._terminated_priorities.append(get_priority(new))
            phase = sum(bucket.priority <= get_priority(new) for bucket in CONFIG.buckets)
            yield f"stopped in shutdown phase {phase}"
        elif new.is_ready and not old.is_ready:
            yield f"is ready on {new.node_name}"

    def _now_s(self) -> float:
        return self._env.clock.now().mono

    def _begin_stage(self, title: str) -> None:
        self._stage_started_s = self._now_s()
        self._on_stage(title)

    def _add_entry(self, actor: str, text: str, *, is_detail: bool = False) -> None:
        at_s = round(self._now_s() - self._stage_started_s, 1)
        self._entries.append(TimelineEntry(at_s, actor, text, is_highlight=not is_detail))
        self._on_entry(self._entries[-1])

    async def _wait_until(self, condition: Callable[[], bool]) -> bool:
        return await wait_until(self._env.clock, condition, WAIT_TIMEOUT_S)


def _describe_pod(pod: Pod) -> str:
    owner = pod.metadata.controller
    return f"the pod of {owner.name}" if owner and pod.is_daemon else f"pod {'/'.join(pod.key)}"
