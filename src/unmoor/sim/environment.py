"""A simulated cluster with its components, its cloud and unmoor.

There is one API server and one simulated clock, and a run is determined by its seed. The simulated
components call the server directly. unmoor uses its own API and cloud ports, which the caller can
wrap with fault injection or auditing. The caller also supplies the cloud.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from random import Random
from types import TracebackType
from typing import Self

import msgspec

from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.runtime.operator import Operator, OperatorOptions, OperatorPorts
from unmoor.runtime.ports import Api, Cloud, Fencing, Interruptions, Prometheus, StatusChecks
from unmoor.runtime.reconcile.loop import InlineExecutor
from unmoor.runtime.reconcile.reconciler import Reconciler
from unmoor.runtime.reconcile.registry import select_reconcilers
from unmoor.runtime.recorder import EventRecorder
from unmoor.runtime.trace import Observer
from unmoor.sim.apiserver import LENIENT, ApiServer, ServerFeatures
from unmoor.sim.apiserver.client import DirectApi, send_bookmarks
from unmoor.sim.components import all_components
from unmoor.sim.controller import ControllerContext, SimController
from unmoor.sim.controllers.csi_attacher import AttacherDelays
from unmoor.sim.controllers.garbage_collector import GarbageCollector
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.node.host import SimHost
from unmoor.sim.node.instances import InstanceController, InstanceDelays
from unmoor.sim.node.kubelet import HollowKubelets, KubeletDelays
from unmoor.sim.virtual_time import EPOCH, VirtualClock

PASS_DELAY_S = (0.0, 0.5)
"""The range from which the duration of each of unmoor's whole-cluster evaluations is drawn."""


class SimDelays(msgspec.Struct, frozen=True, kw_only=True):
    """Latencies of the simulated components."""

    kubelet: KubeletDelays = KubeletDelays()
    machine: InstanceDelays = InstanceDelays()
    attacher: AttacherDelays = AttacherDelays()


class Environment:
    """A simulated cluster. Use as an async context manager on a loop that starts at time 0.

    ``cloud`` builds a cloud provider on an API, ``types`` are its instance types by name, and
    ``epoch`` is the wall time at loop time 0.
    """

    def __init__(
        self,
        seed: int,
        *,
        cloud: Callable[[Api], Cloud],
        types: Mapping[str, InstanceType],
        delays: SimDelays = SimDelays(),
        features: ServerFeatures = LENIENT,
        epoch: datetime = EPOCH,
    ) -> None:
        """``features`` selects the API server's optional features."""
        self.rng = Random(f"world/{seed}")
        self.epoch = epoch
        self.clock = VirtualClock(epoch)
        self.server = ApiServer(clock=self.clock.wall, seed=seed, features=features)
        self.api = DirectApi(self.server)
        self.cloud = cloud(self.api)
        self.ctx = ControllerContext(self.api, self.clock, Random(f"cast/{seed}"))
        self.ctx.store.identity = OperatorIdentity(api=KarpenterApi(features.karpenter_api))
        self.kubelets = HollowKubelets(self.ctx, types, delays.kubelet)
        self.machines = InstanceController(self.ctx, delays.machine)
        self.components: Sequence[SimController] = ()
        """The running components; empty until the context is entered."""
        self._delays = delays
        self._garbage_collector = GarbageCollector(
            self.api, self.clock, resources=self.server.kinds
        )
        self._tasks: list[asyncio.Task[None]] = []

    def cast(self) -> Sequence[SimController]:
        """Return the components to start, in order: all except unmoor and the garbage collector."""
        return all_components(
            self.machines, self.kubelets, self.server.resources, self._delays.attacher
        )

    def host(self, node_name: str) -> SimHost:
        """Return a node's operating system, to configure graceful shutdown, reboot and so on."""
        return self.kubelets.hosts[node_name]

    async def last(self) -> None:
        """Block forever; raise if a component crashes."""
        await asyncio.gather(*self._tasks)

    async def __aenter__(self) -> Self:
        self.components = self.cast()
        self._tasks = [
            asyncio.create_task(self.ctx.run(self.components), name="controllers"),
            asyncio.create_task(self._garbage_collector.run(), name="garbage collector"),
            asyncio.create_task(send_bookmarks(self.server, self.clock), name="bookmarks"),
        ]
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Stop the components and re-raise the first crash, if any."""
        for task in self._tasks:
            if not task.done():
                task.cancel()
        results = await asyncio.gather(*self._tasks, return_exceptions=True)
        crashes = [result for result in results if isinstance(result, Exception)]
        if crashes and error is None:
            raise crashes[0]


class ControllerProcess:
    """An unmoor process that can be stopped, killed and restarted from API state alone."""

    def __init__(
        self,
        env: Environment,
        options: OperatorOptions,
        *,
        api: Api | None = None,
        cloud: Cloud | None = None,
        observers: Sequence[Observer] = (),
        reconcilers: Sequence[Reconciler] = (),
    ) -> None:
        """``api`` and ``cloud`` default to the environment's own, without faults.

        ``reconcilers`` default to those of the mode in ``options``.
        """
        self._env = env
        self._options = msgspec.structs.replace(options, api=env.ctx.store.identity.api)
        self._api = api or env.api
        self._cloud = cloud or env.cloud
        self._observers = observers
        self._reconcilers = reconcilers
        self._task: asyncio.Task[None] | None = None
        self._gate = ApiGate(self._api)
        self.fencing: Fencing | None = None
        """The fencing plug-in for the next start."""
        self.interruptions: Interruptions | None = None
        """The interruption queue for the next start. It outlives the process."""
        self.status_checks: StatusChecks | None = None
        """The cloud's status checks for the next start."""
        self.prometheus: Prometheus | None = None
        """The server that answers the alert query after the next start."""
        self.controller: Operator | None = None
        self.clock = VirtualClock(env.epoch)
        """The process's own clock; only its wall time can be skewed."""

    @property
    def is_running(self) -> bool:
        return self._task is not None and not self._task.done()

    def raise_if_crashed(self) -> None:
        """Re-raise the exception of a process that exited on its own."""
        if self._task is not None and self._task.done():
            self._task.result()

    async def start(self) -> None:
        """Start a new process, with no in-memory state from the previous one."""
        assert not self.is_running, "the process is already running"
        gate = self._gate = ApiGate(self._api)
        recorder = EventRecorder(gate, self.clock, instance=self._options.identity)
        rng = self._env.rng
        self.controller = Operator(
            OperatorPorts(
                api=gate,
                clock=self.clock,
                executor=InlineExecutor(self._simulate_pass_latency),
                recorder=recorder,
                cloud=self._cloud,
                fencing=self.fencing,
                interruptions=self.interruptions,
                status_checks=self.status_checks,
                prometheus=self.prometheus,
                jitter=rng.random,
            ),
            self._options,
            observers=self._observers,
        )
        self._prepare(self.controller)
        self._task = asyncio.create_task(self._run(self.controller, recorder), name="unmoor")

    def _prepare(self, controller: Operator) -> None:
        """Beside Karpenter, the cloud port is a catalog that reads the process's own store."""
        if attach := getattr(self._cloud, "attach", None):
            attach(controller.store, controller.ports.executor)
        if controller.leader is not None and self._options.has_webhook:
            # No network lies between the server and the webhook, so there is nothing to check.
            status = {names.WEBHOOK_STATUS: names.WEBHOOK_REACHABLE}
            status |= {names.MODE: "webhook"} if self._options.is_webhook_only else {}
            controller.leader.get_annotations = lambda: controller.get_lease_annotations() | status

    async def stop(self) -> None:
        """Stop gracefully, as on SIGTERM."""
        await self._cancel()

    async def kill(self) -> None:
        """Kill the process, as on SIGKILL: no further request gets through."""
        self.disconnect()
        await self._cancel()

    def disconnect(self) -> None:
        """Cut the process off from the API server immediately; follow with ``kill``."""
        self._gate.close()

    async def _cancel(self) -> None:
        task, self._task = self._task, None
        if task is None:
            return
        task.cancel()
        (result,) = await asyncio.gather(task, return_exceptions=True)
        if isinstance(result, Exception):
            raise result

    async def _run(self, controller: Operator, recorder: EventRecorder) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(recorder.run())
            await controller.run(self._reconcilers or select_reconcilers(controller.store.identity))

    async def _simulate_pass_latency(self) -> None:
        await self.clock.sleep(self._env.rng.uniform(*PASS_DELAY_S))
