"""The named faults of the interactive simulator, and their injection.

``api-`` and ``cloud-`` faults hit each of unmoor's calls with a probability. The others hit the
cluster or the unmoor process at random intervals. A prefix such as ``api`` names the group of all
faults that start with it. Nothing is injected before ``run``, and an unmoor that runs outside the
simulator is never touched.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from random import Random
from typing import Any

import msgspec

from unmoor.model import kinds
from unmoor.runtime.ports import Api, Cloud, PortError
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.faults.injectors import (
    ALWAYS,
    ApiFaults,
    CloudFaults,
    FaultyApi,
    FaultyCloud,
    Ratio,
)

WARM_UP_S = 15.0
"""No faults are injected for this long after the start."""
DOWNTIME_S = (5.0, 30.0)
"""How long unmoor stays down after a restart or kill."""
KUBELET_OUTAGE_S = (60.0, 180.0)
"""How long a kubelet stays down; its node is NotReady after 50 s."""

OFTEN: Ratio = (1, 8)
SOMETIMES: Ratio = (1, 30)


class CallFault(msgspec.Struct, frozen=True):
    """A per-call fault: its field in ApiFaults or CloudFaults, and its probability."""

    field: str
    ratio: Ratio
    description: str


class PeriodicFault(msgspec.Struct, frozen=True):
    """A fault that occurs every ``mean_s`` simulated seconds on average."""

    mean_s: float
    description: str


CALL_FAULTS: dict[str, CallFault] = {
    "api-lost-request": CallFault("lost_request", OFTEN, "a request does not reach the API server"),
    "api-lost-answer": CallFault(
        "lost_answer", OFTEN, "a request succeeds, but its response is lost"
    ),
    "api-conflict": CallFault("conflict", OFTEN, "a write fails with 409 Conflict"),
    "api-too-many": CallFault("too_many", OFTEN, "a request fails with 429 Too Many Requests"),
    "api-server-error": CallFault(
        "server_error", OFTEN, "a request fails with 500 and has no effect"
    ),
    "api-slow": CallFault("slow", OFTEN, "a response takes up to 5 s"),
    "api-watch-cut": CallFault("watch_cut", SOMETIMES, "a watch is closed early"),
    "api-watch-expired": CallFault(
        "watch_expired", (1, 3), "a watch fails with 410 Gone and must relist"
    ),
    "api-watch-late": CallFault("watch_late", SOMETIMES, "a watch lags by up to 3 s"),
    "cloud-lost-request": CallFault("lost_request", OFTEN, "a request does not reach the cloud"),
    "cloud-lost-answer": CallFault(
        "lost_answer", OFTEN, "a request succeeds, but its response is lost"
    ),
    "cloud-rate-limited": CallFault("rate_limited", OFTEN, "a request is rate limited"),
    "cloud-stock-out": CallFault("stock_out", (1, 2), "a launch fails with insufficient capacity"),
    "cloud-slow": CallFault("slow", OFTEN, "a response takes up to 20 s"),
    "cloud-lagging": CallFault("lagging", (1, 2), "instance lists are up to 60 s stale"),
    "cloud-invisible": CallFault(
        "invisible", ALWAYS, "a new instance is not found for up to 5 min"
    ),
    "cloud-keeps-token": CallFault("keeps_token", (1, 2), "a launch fails, maybe after succeeding"),
    "cloud-token-pending": CallFault(
        "token_pending", ALWAYS, "with cloud-invisible: retried launches fail while it lasts"
    ),
}
PERIODIC_FAULTS: dict[str, PeriodicFault] = {
    "node-dies": PeriodicFault(300.0, "an instance is terminated without notice"),
    "node-silent": PeriodicFault(180.0, "a kubelet is down for 1 to 3 min; its pods keep running"),
    "server-restart": PeriodicFault(
        120.0, "all watches close, including kubectl's, and history is compacted"
    ),
    "unmoor-restart": PeriodicFault(120.0, "unmoor stops gracefully and restarts after 5 to 30 s"),
    "unmoor-crash": PeriodicFault(120.0, "unmoor is killed and restarts after 5 to 30 s"),
    "unmoor-forgets": PeriodicFault(180.0, "unmoor loses its non-essential in-memory state"),
}
FAULT_DESCRIPTIONS: dict[str, str] = {
    name: fault.description for name, fault in (CALL_FAULTS | PERIODIC_FAULTS).items()
}
GROUPS = tuple(dict.fromkeys(name.partition("-")[0] for name in FAULT_DESCRIPTIONS))
ALL = "all"

type FaultListener = Callable[[str], None]


def resolve_faults(names: Iterable[str]) -> tuple[str, ...]:
    """Expand fault and group names; raises KeyError for the first unknown name."""
    selected: set[str] = set()
    for name in names:
        matching = {
            fault for fault in FAULT_DESCRIPTIONS if name in {fault, fault.partition("-")[0], ALL}
        }
        if not matching:
            raise KeyError(name)
        selected |= matching
    return tuple(fault for fault in FAULT_DESCRIPTIONS if fault in selected)


def targets_controller(name: str) -> bool:
    """Return whether the fault hits the unmoor process or its calls."""
    return name in CALL_FAULTS or name.startswith("unmoor-")


class FaultInjector:
    """Injects the selected faults into one cluster, reporting periodic ones to ``notify``."""

    def __init__(
        self, names: tuple[str, ...], env: Environment, rng: Random, notify: FaultListener
    ) -> None:
        self._names = names
        self._env = env
        self._rng = rng
        self._notify = notify
        self._wrappers: list[FaultyApi | FaultyCloud] = []
        self._periodic_counts: Counter[str] = Counter()
        self.process: ControllerProcess | None = None
        """The unmoor process, if it runs inside the simulator."""

    def wrap_api(self, api: Api) -> Api:
        rates = self._rates("api")
        if not rates:
            return api
        faulty = FaultyApi(api, Random(self._rng.random()), self._env.clock, ApiFaults(**rates))
        faulty.disable_faults()
        self._wrappers.append(faulty)
        return faulty

    def wrap_cloud(self, cloud: Cloud) -> Cloud:
        rates = self._rates("cloud")
        if not rates:
            return cloud
        rng = Random(self._rng.random())
        faulty = FaultyCloud(cloud, rng, self._env.clock, CloudFaults(**rates))
        faulty.disable_faults()
        self._wrappers.append(faulty)
        return faulty

    def _rates(self, group: str) -> dict[str, Any]:
        names = [name for name in self._names if name.startswith(f"{group}-")]
        return {CALL_FAULTS[name].field: CALL_FAULTS[name].ratio for name in names}

    def counts(self) -> dict[str, int]:
        fields = {
            (name.partition("-")[0], fault.field): name for name, fault in CALL_FAULTS.items()
        }
        totals = Counter(self._periodic_counts)
        for wrapper in self._wrappers:
            group = "api" if isinstance(wrapper, FaultyApi) else "cloud"
            totals.update({fields[group, field]: count for field, count in wrapper.counts.items()})
        return {name: totals[name] for name in FAULT_DESCRIPTIONS if totals[name]}

    async def run(self) -> None:
        """Inject faults until cancelled."""
        await self._env.clock.sleep(WARM_UP_S)
        for wrapper in self._wrappers:
            wrapper.enable_faults()
        async with asyncio.TaskGroup() as tasks:
            for name in self._names:
                if name in PERIODIC_FAULTS:
                    rng = Random(self._rng.random())
                    tasks.create_task(self._inject_repeatedly(name, rng), name=name)

    async def _inject_repeatedly(self, name: str, rng: Random) -> None:
        while True:
            await self._env.clock.sleep(rng.expovariate(1.0 / PERIODIC_FAULTS[name].mean_s))
            try:
                self._periodic_counts[name] += await _HANDLERS[name](self, rng)
            except PortError:
                continue  # The target is gone.

    # Handlers. Each returns True if it injected the fault.

    async def kill_instance(self, rng: Random) -> bool:
        instances = self._env.server.list(kinds.INSTANCES).items
        running = [
            instance["metadata"]["name"]
            for instance in instances
            if (instance.get("status") or {}).get("phase") == "Running"
        ]
        if not running:
            return False
        name = rng.choice(running)
        self._notify(f"instance {name} is terminated without notice")
        await self._env.machines.kill(name)
        return True

    async def stop_kubelet(self, rng: Random) -> bool:
        """Stop a random kubelet for a while; its containers keep running."""
        nodes = [node["metadata"]["name"] for node in self._env.server.list(kinds.NODES).items]
        running = [name for name in nodes if self._env.kubelets.is_running(name)]
        if not running:
            return False
        name = rng.choice(running)
        for_s = rng.uniform(*KUBELET_OUTAGE_S)
        self._notify(f"the kubelet on {name} is down for {for_s:.0f} s")
        self._env.kubelets.crash(name, for_s)
        return True

    async def restart_server(self, _: Random) -> bool:
        self._notify("the API server restarts and closes all watches")
        self._env.server.compact()
        self._env.server.close_watches()
        return True

    async def restart_controller(self, rng: Random) -> bool:
        return await self._restart_process(rng, "unmoor is stopped", kill=False)

    async def kill_controller(self, rng: Random) -> bool:
        return await self._restart_process(rng, "unmoor is killed", kill=True)

    async def _restart_process(self, rng: Random, message: str, *, kill: bool) -> bool:
        process = self.process
        if process is None or not process.is_running:
            return False
        downtime_s = rng.uniform(*DOWNTIME_S)
        self._notify(f"{message}; restarting it in {downtime_s:.0f} s")
        await (process.kill() if kill else process.stop())
        await self._env.clock.sleep(downtime_s)
        await process.start()
        return True

    async def drop_controller_memory(self, _: Random) -> bool:
        process = self.process
        if process is None or not process.is_running or process.controller is None:
            return False
        self._notify("unmoor loses its non-essential in-memory state")
        process.controller.loop.clear_memory()
        return True


_HANDLERS: dict[str, Callable[[FaultInjector, Random], Awaitable[bool]]] = {
    "node-dies": FaultInjector.kill_instance,
    "node-silent": FaultInjector.stop_kubelet,
    "server-restart": FaultInjector.restart_server,
    "unmoor-restart": FaultInjector.restart_controller,
    "unmoor-crash": FaultInjector.kill_controller,
    "unmoor-forgets": FaultInjector.drop_controller_memory,
}
