"""Runs a scenario with unmoor crashing at a chosen write.

A first run without a crash counts the writes to the API and the cloud. The scenario then runs twice
per write, crashing just before it and just after it. A new process takes over, and must reach the
same final state without violating an invariant.

Only the first event of each reason is a crash point: nothing depends on an event, so crashing at a
later one equals crashing before the next write.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable

import msgspec

from tests.invariants.liveness import check_liveness
from tests.support.scenarios.settings import SETTINGS
from tests.support.sim.simulated_cluster import V1ALPHA5, SimulatedCluster
from tests.swarm.chaos import Interceptor
from unmoor.model import kinds
from unmoor.model.core.meta import JSON
from unmoor.runtime.middleware import ApiCall
from unmoor.sim.faults.crash_points import ApiGate, CrashPoint, CrashTiming
from unmoor.sim.virtual_time import run

RESTART_AFTER_S = 2.0
SETTLE_S = 10.0
"""How long to wait for late effects after a scenario ends."""

CrashAt = tuple[int, CrashTiming]


class CrashInjector(Interceptor):
    """Puts one crash point on the API and the cloud, and records the writes worth crashing at."""

    def __init__(self, cluster: SimulatedCluster, crash_at: CrashAt | None) -> None:
        self._cluster, self._crash_at = cluster, crash_at
        self._point = CrashPoint()
        self._seen_reasons: set[str] = set()
        self.candidates: list[int] = []
        """Write numbers since ``arm``, starting at 1."""
        self.restart: asyncio.Task[None] | None = None

    def wrap_api(self, api):
        point = self._point
        return ApiGate(api, before=self._record, after=point.after, on_error=point.after)

    def wrap_cloud(self, _cloud):
        return self._cluster.make_cloud(self.wrap_api(self._cluster.api))

    def arm(self) -> None:
        """Count writes from here, and arm the crash point if there is one."""
        self._point.writes, self.candidates = 0, []
        if self._crash_at is not None:
            self._point.arm(*self._crash_at, self._crash)

    def _record(self, call: ApiCall) -> None:
        if call.is_write:
            number = self._point.writes + 1
            if call.ref.kind != kinds.EVENTS.kind:
                self.candidates.append(number)
            elif (reason := str(call.body.get("reason", call.verb))) not in self._seen_reasons:
                self._seen_reasons.add(reason)
                self.candidates.append(number)
        self._point.before(call)

    def _crash(self) -> None:
        self._cluster.process.disconnect()
        self.restart = asyncio.create_task(self._restart())

    async def _restart(self) -> None:
        await self._cluster.process.kill()
        await self._cluster.run_for(RESTART_AFTER_S)
        self._point.disarm()
        await self._cluster.process.start()


def _summarize(cluster: SimulatedCluster) -> dict[str, object]:
    """Return the final state, without the names and times that a restart can change."""
    pods = [
        pod for pod in cluster.get_all(kinds.PODS) if "deletionTimestamp" not in pod["metadata"]
    ]
    instances = [
        obj for obj in cluster.get_all(kinds.INSTANCES) if not obj["spec"].get("terminate")
    ]
    return {
        "nodes": sorted(_node_fingerprint(node) for node in cluster.get_all(kinds.NODES)),
        "machines": len(cluster.get_all(kinds.MACHINES)),
        "instances": len(instances),
        "pods": Counter(str(pod["metadata"]["labels"]["app"]) for pod in pods),
        # Nodes of one command may instead be removed by several.
        "disruptions": sorted(
            {
                str((obj.get("status") or {}).get("phase"))
                for obj in cluster.get_all(kinds.DISRUPTIONS)
            }
        ),
        "provisioners": sorted(
            str(obj["metadata"]["name"]) for obj in cluster.get_all(kinds.PROVISIONERS)
        ),
    }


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

    run: Callable[[SimulatedCluster], Awaitable[None]]
    is_done: Callable[[SimulatedCluster], bool]
    min_crash_points: int


class RunResult(msgspec.Struct, frozen=True):
    """The outcome of a run, and the writes at which it can crash."""

    state: dict[str, object]
    crash_points: tuple[int, ...]
    has_crashed: bool


def run_scenario(scenario: CrashScenario, crash_at: CrashAt | None = None) -> RunResult:
    """Run a scenario, optionally crashing at the n-th write after ``arm``."""
    try:
        return run(_run_scenario(scenario, crash_at))
    except AssertionError as error:
        error.add_note(f"the crash was at {crash_at}")
        raise


async def _run_scenario(scenario: CrashScenario, crash_at: CrashAt | None) -> RunResult:
    async with SimulatedCluster(V1ALPHA5) as cluster:
        injector = cluster.interceptor = CrashInjector(cluster, crash_at)
        await cluster.start(**SETTINGS)
        await scenario.run(cluster)
        await cluster.until(lambda: scenario.is_done(cluster))
        crash_points = tuple(injector.candidates)
        await cluster.run_for(SETTLE_S)
        gaps = check_liveness(cluster.truth, cluster.checker.history)
        assert not gaps, gaps
    return RunResult(_summarize(cluster), crash_points, injector.restart is not None)
