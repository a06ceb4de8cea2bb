"""Chaos for a swarm run: failures of instances, the API server and unmoor's processes.

There are three unmoor processes. The first runs nearly always, the second joins briefly as a
standby, and the third runs briefly without leader election. Event times are drawn in advance.
``recover`` ends all faults and leaves one healthy process.
"""

import asyncio
import heapq
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from itertools import count
from random import Random

from tests.invariants import deadlines, hold_causes, nominations
from tests.invariants.audit import CLOUD_SUFFIX, AuditLog
from tests.invariants.holds import HoldTracker
from tests.invariants.nominations import NominationChecker
from tests.invariants.rollout_controls import RolloutTracker
from tests.invariants.safety import InvariantChecker
from tests.swarm.scenario import CLUSTER, SwarmScenario
from tests.swarm.status import AlertReader
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.runtime.leader_election import LeaseTimes
from unmoor.runtime.operator import Operator, OperatorOptions
from unmoor.runtime.ports import Api, Cloud
from unmoor.runtime.reconcile.reconciler import Reconciler
from unmoor.runtime.reconcile.registry import select_reconcilers
from unmoor.runtime.trace import StepRecord, Trace
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.faults.crash_points import CrashPoint, CrashTiming
from unmoor.sim.faults.injectors import FaultyApi, FaultyCloud

LEASE = LeaseTimes(duration_s=60.0, renew_deadline_s=40.0, retry_s=10.0)
"""Leader election times of about four times the defaults, to keep long simulations fast."""
WARM_UP_S = 60.0
MEMORY_WIPED = "memory wiped"
CRASH_POINT_TIMEOUT_S = 300.0
"""A crash planned for one of the next writes is called off if that write takes longer than this."""

CloudFactory = Callable[[Api], Cloud]


class ChaosReplica:
    """One unmoor process with its fault injectors and crash point."""

    def __init__(
        self,
        chaos: ChaosRunner,
        identity: str,
        lease: LeaseTimes | None,
        *,
        is_observing: bool = False,
    ) -> None:
        """If ``lease`` is None, the process runs without leader election."""
        env, scenario = chaos.env, chaos.scenario
        self.identity = identity
        self.crash_point = CrashPoint()
        self.trace, self.alerts = Trace(), AlertReader()
        clock = env.clock
        rng = Random(f"{identity}/{scenario.seed}")
        audited = chaos.audit_log.audited_api(identity, env.api, self.crash_point)
        self.api = FaultyApi(audited, rng, clock, scenario.api)
        cloud_api = chaos.audit_log.audited_api(identity + CLOUD_SUFFIX, env.api, self.crash_point)
        self.cloud = FaultyCloud(chaos.cloud(cloud_api), rng, clock, scenario.cloud)
        mode = OperatorIdentity(
            is_beside=scenario.is_beside,
            is_observing=is_observing,
            has_webhook=scenario.has_webhook and not is_observing,
        )
        checks = () if is_observing else (chaos.holds.record, partial(chaos.check_step, identity))
        self.process = ControllerProcess(
            env,
            OperatorOptions(
                identity=identity,
                cluster=CLUSTER,
                lease=lease,
                is_beside=mode.is_beside,
                is_observing=is_observing,
                has_webhook=mode.has_webhook,
            ),
            api=chaos.interceptor.wrap_api(self.api),
            cloud=chaos.interceptor.wrap_cloud(self.cloud),
            observers=(self.trace, self.alerts.record, chaos.check_crash, *checks),
            reconcilers=chaos.interceptor.wrap_reconcilers(select_reconcilers(mode)),
        )

    async def start(self) -> None:
        """Start the process unless it is running, and cancel any crash that was planned for it."""
        if not self.process.is_running:
            self.crash_point.disarm()
            await self.process.start()


class Interceptor:
    """Hooks that let a test inject a bug, to check that the invariants catch it."""

    allows_bad_days = True
    """Without them, a seed that is known to find a rare bug does not depend on their draws."""
    allows_rollout_controls = True
    """Likewise for topology keys, paces and the windows of pods."""
    allows_partial_drains = True
    """Likewise for the pool in which partial drains happen."""
    allows_webhook_and_owners = True
    """Likewise for the webhook with its clients, and for the other owners."""
    settings: Mapping[str, str] = {}
    """These replace the drawn settings, for the same reason."""

    def wrap_api(self, api: Api) -> Api:
        """Wrap a process's API port, outside its fault injector."""
        return api

    def wrap_cloud(self, cloud: Cloud) -> Cloud:
        """Wrap a process's cloud port, outside its fault injector."""
        return cloud

    def wrap_reconcilers(self, reconcilers: tuple[Reconciler, ...]) -> tuple[Reconciler, ...]:
        """Replace or wrap the reconcilers."""
        return reconcilers


class ChaosRunner:
    """Runs the unmoor processes of one swarm run and injects its chaos events."""

    def __init__(
        self,
        env: Environment,
        scenario: SwarmScenario,
        cloud: CloudFactory,
        audit_log: AuditLog,
        checker: InvariantChecker,
        interceptor: Interceptor,
    ) -> None:
        self.env = env
        self.scenario = scenario
        self.cloud = cloud
        self.audit_log = audit_log
        self.checker = checker
        self.interceptor = interceptor
        self.counts: Counter[str] = Counter()
        self._nominations = NominationChecker(checker.truth, checker.report)
        self.holds = HoldTracker(checker.truth)
        self.deadlines = deadlines.DeadlineTracker(checker.history)
        self.rollouts = RolloutTracker(checker.history)
        self.hold_causes = hold_causes.HoldCauseChecker(checker.history)
        self.primary = ChaosReplica(self, "unmoor-a", LEASE)
        self.standby = ChaosReplica(self, "unmoor-b", LEASE)
        self.unelected = ChaosReplica(self, "unmoor-c", None)
        self.replicas = [self.primary, self.standby, self.unelected]
        """All processes, running or not. The primary comes first."""
        checker.watch_stall_s = self._watch_stall_s
        self._rng = Random(f"mischief/{scenario.seed}")
        self._sequence = count()
        self._schedule: list[tuple[float, int, Callable[[], Awaitable[None]]]] = []

    def find_leader(self) -> tuple[ChaosReplica, Operator] | None:
        """There is none while a process runs without leader election."""
        if self.unelected.process.is_running:
            return None
        for replica in self.replicas:
            controller = replica.process.controller if replica.process.is_running else None
            if controller is None or controller.options.is_observing:
                continue
            if controller.loop.is_running and controller.loop.may_act():
                return replica, controller
        return None

    def check_crash(self, record: StepRecord) -> None:
        self.checker.truth.tally.count("no-step-crashes")
        if record.crash:
            last_line = record.crash.strip().splitlines()[-1]
            self.checker.report("no-step-crashes", f"{record.reconciler} {record.key}: {last_line}")

    def check_step(self, identity: str, record: StepRecord) -> None:
        """Check that a step keeps no node too long, and has valid nominations."""
        self.rollouts.record(record)
        for message in self.deadlines.check(record):
            self.checker.report(deadlines.INVARIANT, message)
        for message in self.hold_causes.check(record):
            self.checker.report(hold_causes.INVARIANT, message)
        batch = nominations.extract_nominations(identity, record)
        if batch is not None:
            watch_lag_s = self.checker.tolerances.watch_lag_s
            self._nominations.check(batch, self._watch_stall_s(identity) + watch_lag_s)

    def _watch_stall_s(self, identity: str) -> float:
        """Return for how long a process's watches have been hanging, or 0."""
        now_s = self.env.clock.now().mono
        stale_since = (r.api.stale_since for r in self.replicas if r.identity == identity)
        return max((now_s - since for since in stale_since if since is not None), default=0.0)

    async def run(self, until_s: float) -> None:
        """Schedule the scenario's chaos events before ``until_s``, and run them."""
        for kind, times in sorted(self.scenario.chaos_events.items()):
            for _ in range(times):
                self._schedule_at(self._rng.uniform(WARM_UP_S, until_s), CHAOS_HANDLERS[kind], kind)
        while self._schedule:
            at, _, handler = heapq.heappop(self._schedule)
            await self.env.clock.sleep(at - self.env.clock.now().mono)
            await handler()

    async def recover(self) -> None:
        """Disable all faults and leave only the primary running, with a correct clock."""
        for replica in self.replicas:
            replica.api.disable_faults()
            replica.cloud.disable_faults()
        for replica in self.replicas[1:]:
            await replica.process.stop()
            replica.process.clock.skew_s = 0.0
        self.primary.process.clock.skew_s = 0.0
        self.primary.crash_point.disarm()
        await self.primary.start()

    async def stop(self) -> None:
        """Kill all processes; an exception from one is a violation."""
        for replica in self.replicas:
            self.checker.truth.tally.count(
                "no-process-crashes", replica.process.controller is not None
            )
            try:
                await replica.process.kill()
            except Exception as error:  # noqa: BLE001  # any exception is reported as a violation
                self.checker.report("no-process-crashes", f"{replica.identity}: {error!r}")

    def fault_counts(self) -> Counter[str]:
        counts = Counter(self.counts)
        for replica in self.replicas:
            counts.update({f"api {fault}": n for fault, n in replica.api.counts.items()})
            counts.update({f"cloud {fault}": n for fault, n in replica.cloud.counts.items()})
        return counts

    # Scheduling.

    def _schedule_at(
        self, at: float, handler: Callable[[ChaosRunner], Awaitable[None]], kind: str = ""
    ) -> None:
        async def fire() -> None:
            if kind:
                self.counts[kind] += 1
            await handler(self)

        heapq.heappush(self._schedule, (at, next(self._sequence), fire))

    def _schedule_after(
        self, seconds: tuple[float, float], handler: Callable[[ChaosRunner], Awaitable[None]]
    ) -> None:
        self._schedule_at(self.env.clock.now().mono + self._rng.uniform(*seconds), handler)

    async def start(self) -> None:
        await self.primary.start()

    # Chaos events.

    async def kill_instance(self) -> None:
        running = [
            instance["metadata"]["name"]
            for instance in self.env.server.store.tables["Instance"].objects.values()
            if (instance.get("status") or {}).get("phase") == "Running"
            and instance["spec"].get("cluster") == CLUSTER
        ]
        if running:
            await self.env.machines.kill(self._rng.choice(running))

    async def crash_kubelet(self) -> None:
        """Stop a random kubelet for a while; its containers keep running."""
        nodes = [key[1] for key in self.env.server.store.tables["Node"].objects]
        if nodes:
            self.env.kubelets.crash(self._rng.choice(nodes), self._rng.uniform(10, 400))

    async def restart(self) -> None:
        """Stop the primary gracefully and restart it later."""
        await self.primary.process.stop()
        self._schedule_after((0.0, 30.0), ChaosRunner.start)

    async def kill(self) -> None:
        """Kill the primary now, or just before or after one of its next writes."""
        primary = self.primary
        if self._rng.randrange(3) == 0:
            await primary.process.kill()
            self._schedule_after((0.0, 60.0), ChaosRunner.start)
            return
        crashed = asyncio.Event()

        def on_crash() -> None:
            primary.process.disconnect()
            crashed.set()

        primary.crash_point.arm(
            self._rng.randint(1, 8),
            self._rng.choice((CrashTiming.BEFORE, CrashTiming.AFTER)),
            on_crash,
        )
        try:
            async with asyncio.timeout(CRASH_POINT_TIMEOUT_S):
                await crashed.wait()
        except TimeoutError:
            primary.crash_point.disarm()
            return
        await primary.process.kill()
        self._schedule_after((0.0, 60.0), ChaosRunner.start)

    async def drop_memory(self) -> None:
        for replica in self.replicas:
            if replica.process.is_running and replica.process.controller is not None:
                replica.process.controller.loop.clear_memory()

    async def start_standby(self) -> None:
        """Start a second process that waits for the lease."""
        await self.standby.start()
        self._schedule_after((60.0, 900.0), ChaosRunner.stop_standby)

    async def stop_standby(self) -> None:
        await (
            self.standby.process.kill() if self._rng.randrange(2) else self.standby.process.stop()
        )

    async def start_unelected(self) -> None:
        """Briefly run a process that ignores the lease."""
        await self.unelected.start()
        self._schedule_after((5.0, 120.0), ChaosRunner.kill_unelected)

    async def kill_unelected(self) -> None:
        await self.unelected.process.kill()

    async def skew_clock(self) -> None:
        self._set_skew(self._rng.uniform(-120.0, 120.0))

    async def jump_clock(self) -> None:
        """Step a random process's clock to one of several fixed offsets."""
        self._set_skew(self._rng.choice((0.0, -90.0, -20.0, 20.0, 45.0, 600.0)))

    def _set_skew(self, skew_s: float) -> None:
        tolerances = self.checker.tolerances
        tolerances.skew_s = max(tolerances.skew_s, abs(skew_s))
        self._rng.choice(self.replicas).process.clock.skew_s = skew_s

    async def restart_server(self) -> None:
        if self._rng.randrange(2):
            self.env.server.compact()
        self.env.server.close_watches()


CHAOS_HANDLERS: dict[str, Callable[[ChaosRunner], Awaitable[None]]] = {
    "machine death": ChaosRunner.kill_instance,
    "kubelet crash": ChaosRunner.crash_kubelet,
    "restart": ChaosRunner.restart,
    "kill": ChaosRunner.kill,
    MEMORY_WIPED: ChaosRunner.drop_memory,
    "two instances": ChaosRunner.start_standby,
    "two instances without a lease": ChaosRunner.start_unelected,
    "skew": ChaosRunner.skew_clock,
    "clock jump": ChaosRunner.jump_clock,
    "server restart": ChaosRunner.restart_server,
}
