"""Runs a scenario with unmoor crashing at a chosen write.

A first run without a crash counts the writes to the API and the cloud. The scenario then runs twice
per write, crashing just before it and just after it. A new process takes over, and must reach the
same final state without violating an invariant.

Only the first event of each reason is a crash point: nothing depends on an event, so crashing at a
later one equals crashing before the next write.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable

import msgspec

from tests.support.scenarios import objects
from tests.support.scenarios.settings import SETTINGS
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from tests.support.sim import planted_bugs
from unmoor.model import names
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import EVENTS
from unmoor.runtime.middleware import ApiCall
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.reconcile.registry import RECONCILERS
from unmoor.runtime.trace import StepRecord
from unmoor.sim.environment import ControllerProcess, Environment, SimDelays
from unmoor.sim.faults.crash_points import CrashPoint, CrashTiming
from unmoor.sim.invariants.audit import AuditLog
from unmoor.sim.invariants.ground_truth import GroundTruth, InvariantTolerances
from unmoor.sim.invariants.liveness import check_liveness
from unmoor.sim.invariants.safety import InvariantChecker
from unmoor.sim.swarm.chaos import Interceptor
from unmoor.sim.virtual_time import run

POOL = "apps"
TIMEOUT_S = 300.0
POLL_INTERVAL_S = 0.5
RESTART_AFTER_S = 2.0
SETTLE_S = 10.0
"""How long to wait for late effects after a scenario ends."""
WATCH_LAG_S = 5.0
STUCK_S = 2.0
"""The scenarios' ``timing.stuckTerminatingTimeout``."""

CrashAt = tuple[int, CrashTiming]


class RecordingCrashPoint(CrashPoint):
    """A crash point that records which writes are worth crashing at."""

    def __init__(self) -> None:
        super().__init__()
        self.candidates: list[int] = []
        """Write numbers, starting at 1."""
        self._seen_reasons: set[str] = set()

    def before(self, call: ApiCall) -> None:
        if call.is_write:
            number = self.writes + 1
            if call.ref.kind != EVENTS.kind:
                self.candidates.append(number)
            elif (reason := str(call.body.get("reason", call.verb))) not in self._seen_reasons:
                self._seen_reasons.add(reason)
                self.candidates.append(number)
        super().before(call)


class CrashHarness:
    """A cluster running unmoor, with a crash point on all its ports."""

    def __init__(
        self,
        crash_at: CrashAt | None,
        interceptor: Interceptor | None = None,
        delays: SimDelays = FAST_DELAYS,
    ) -> None:
        hooks = interceptor or Interceptor()
        self.env = Environment(
            0, cloud=planted_bugs.make_cloud, types=planted_bugs.TYPES_BY_NAME, delays=delays
        )
        self.crash_point = RecordingCrashPoint()
        self.failures: list[str] = []
        """Failures that the scenario itself detected."""
        self.has_crashed = False
        audit_log = self.audit_log = AuditLog(self.now_s)
        self.truth = GroundTruth(
            self.env.server,
            objects.CLUSTER,
            self.now_s,
            tuple(planted_bugs.TYPES_BY_NAME.values()),
        )
        self.checker = InvariantChecker(
            self.truth, audit_log, InvariantTolerances(watch_lag_s=WATCH_LAG_S, stuck_s=STUCK_S)
        )
        audited = audit_log.audited_api("unmoor", self.env.api, self.crash_point)
        self.step_observers: list[Callable[[StepRecord], None]] = []
        """They see each step of the process from its next start."""
        self.process = ControllerProcess(
            self.env,
            OperatorOptions(namespace=NAMESPACE, lease=None),
            api=hooks.wrap_api(audited),
            cloud=hooks.wrap_cloud(
                planted_bugs.make_cloud(
                    audit_log.audited_api("unmoor", self.env.api, self.crash_point)
                )
            ),
            observers=self.step_observers,
            reconcilers=hooks.wrap_reconcilers(RECONCILERS),
        )
        self._crash_at = crash_at
        self._writes_before = 0

    def now_s(self) -> float:
        return self.env.clock.now().mono

    def arm(self) -> None:
        """Count writes from here, and arm the crash point if there is one."""
        self._writes_before = self.crash_point.writes
        if self._crash_at is not None:
            self.crash_point.arm(*self._crash_at, self.process.disconnect)

    @property
    def crash_points(self) -> tuple[int, ...]:
        """The writes since ``arm`` that are worth crashing at."""
        before = self._writes_before
        return tuple(number - before for number in self.crash_point.candidates if number > before)

    async def apply(self, *manifests: tuple[Ref, JSON]) -> None:
        for ref, body in manifests:
            await self.env.api.create(ref, body)

    def all(self, kind: str) -> list[JSON]:
        return list(self.truth.all(kind))

    def running(self, app: str = "") -> list[JSON]:
        """Return the running, non-terminating pods."""
        return [
            pod
            for pod in self.all("Pod")
            if (pod.get("status") or {}).get("phase") == "Running"
            and "deletionTimestamp" not in pod["metadata"]
            and app in {"", pod["metadata"]["labels"]["app"]}
        ]

    async def until(self, predicate: Callable[[], bool]) -> None:
        end = self.now_s() + TIMEOUT_S
        while not predicate():
            assert self.now_s() < end, f"not in time: {self.state()}"
            await self.env.clock.sleep(POLL_INTERVAL_S)

    async def apply_node_claims(
        self, *node_claims: tuple[Ref, JSON], ttl_s: int | None = None, **settings: str
    ) -> None:
        """Create these Machines and their prerequisites.

        A zero CPU limit keeps provisioning from adding others.
        """
        spec: JSON = {"limits": {"resources": {"cpu": "0"}}}
        if ttl_s is not None:
            spec["ttlSecondsAfterEmpty"] = ttl_s
        await self.apply(
            objects.namespace(NAMESPACE),
            objects.namespace(POOL),
            objects.settings(NAMESPACE, **SETTINGS | settings),
            objects.provisioner("red", **spec),
            *node_claims,
        )

    async def create_nodes(self, *node_claims: tuple[Ref, JSON], **settings: str) -> None:
        """Create these Machines and wait until their nodes are initialized."""
        await self.apply_node_claims(*node_claims, ttl_s=None, **settings)
        await self.until(lambda: self._initialized() == len(node_claims))

    def _initialized(self) -> int:
        labels = [node["metadata"].get("labels") or {} for node in self.all("Node")]
        return sum("karpenter.sh/initialized" in node_labels for node_labels in labels)

    def state(self) -> dict[str, object]:
        """Return the final state, without the names and times that a restart can change."""
        pods = [pod for pod in self.all("Pod") if "deletionTimestamp" not in pod["metadata"]]
        instances = [obj for obj in self.all("Instance") if not obj["spec"].get("terminate")]
        return {
            "nodes": sorted(_node_fingerprint(node) for node in self.all("Node")),
            "machines": len(self.all("Machine")),
            "instances": len(instances),
            "pods": Counter(str(pod["metadata"]["labels"]["app"]) for pod in pods),
            # Nodes of one command may instead be removed by several.
            "disruptions": sorted(
                {str((obj.get("status") or {}).get("phase")) for obj in self.all("Disruption")}
            ),
            "provisioners": sorted(str(obj["metadata"]["name"]) for obj in self.all("Provisioner")),
        }

    def problems(self) -> list[str]:
        """Return all scenario failures, safety violations and liveness gaps."""
        violations = [str(violation) for violation in self.checker.violations]
        gaps = [f"{invariant}: {message}" for invariant, message, _ in self.liveness_gaps()]
        return [*self.failures, *violations, *gaps]

    def violated_invariants(self) -> set[str]:
        """Return the names of the violated safety and liveness properties."""
        return {item.invariant for item in self.checker.violations} | {
            item[0] for item in self.liveness_gaps()
        }

    def liveness_gaps(self) -> list[tuple[str, str, Ref]]:
        """Return what has not converged."""
        return check_liveness(self.truth, self.checker.history)


def machine(name: str) -> tuple[Ref, JSON]:
    """Build a Machine of the test Provisioner."""
    return objects.machine(name, node_pool="red", pool=POOL)


def _node_fingerprint(node: JSON) -> str:
    """Summarize everything that unmoor can leave on a node."""
    meta = node["metadata"]
    owners = [owner["kind"] for owner in meta.get("ownerReferences") or ()]
    annotation_keys = sorted(
        key for key in meta.get("annotations") or {} if key.startswith("unmoor.dev/")
    )
    cordon = node["spec"].get("unschedulable", False)
    return f"{owners} {annotation_keys} {sorted(meta['labels'])} {cordon} {meta.get('finalizers')}"


class CrashScenario(msgspec.Struct, frozen=True):
    """``run`` does the user's part, and ``is_done`` detects that unmoor has done its own.

    Fewer crash points than ``min_crash_points`` mean that the scenario has lost coverage.
    """

    run: Callable[[CrashHarness], Awaitable[None]]
    is_done: Callable[[CrashHarness], bool]
    min_crash_points: int


class RunResult(msgspec.Struct, frozen=True):
    """The outcome of a run, and the writes at which it can crash."""

    state: dict[str, object]
    problems: list[str]
    crash_points: tuple[int, ...]
    has_crashed: bool


def run_scenario(scenario: CrashScenario, crash_at: CrashAt | None = None) -> RunResult:
    """Run a scenario, optionally crashing at the n-th write after ``arm``."""
    return run(_run_scenario(scenario, crash_at))


async def _run_scenario(scenario: CrashScenario, crash_at: CrashAt | None) -> RunResult:
    harness = CrashHarness(crash_at)
    async with harness.env:
        await harness.process.start()
        supervisor = asyncio.create_task(_restart_after_crash(harness))
        await scenario.run(harness)
        await harness.until(lambda: scenario.is_done(harness))
        crash_points = harness.crash_points
        await harness.env.clock.sleep(SETTLE_S)
        supervisor.cancel()
        await harness.process.kill()
    return RunResult(harness.state(), harness.problems(), crash_points, harness.has_crashed)


async def _restart_after_crash(harness: CrashHarness) -> None:
    while True:
        if harness.crash_point.is_triggered:
            harness.has_crashed = True
            await harness.process.kill()
            await harness.env.clock.sleep(RESTART_AFTER_S)
            harness.crash_point.disarm()
            await harness.process.start()
        await harness.env.clock.sleep(POLL_INTERVAL_S)


async def create_node_with_pod(harness: CrashHarness, *types: str) -> None:
    """Create a node of the first type with one pod; its Provisioner allows all the types."""
    allowed = {
        names.INSTANCE_TYPE: list(types),
        names.CAPACITY_TYPE: ["on-demand"],
        names.ZONE: ["us-east-1a"],
    }
    terms = [{"key": key, "operator": "In", "values": values} for key, values in allowed.items()]
    await harness.apply(
        objects.namespace(NAMESPACE),
        objects.namespace(POOL),
        objects.settings(NAMESPACE, **SETTINGS),
        objects.provisioner("red", requirements=terms, labels={objects.POOL_LABEL: POOL}),
        objects.machine("m1", node_pool="red", pool=POOL, types=types[:1]),
        objects.deployment("web", namespace=POOL, replicas=1),
    )
    await harness.until(lambda: len(harness.running()) == 1)
