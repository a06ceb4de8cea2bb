"""Runs unmoor, the model of Karpenter or both on a restored cluster, and reports the outcome."""

import asyncio
from collections.abc import Callable
from math import ceil

import msgspec

from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.errors import Failure
from unmoor.model.config import settings
from unmoor.model.formatting import format_usd_per_h, pluralize
from unmoor.model.moment import HOUR
from unmoor.runtime.clock import monotonic_s
from unmoor.sim.environment import ControllerProcess, SimDelays
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.replay.churn import Churn
from unmoor.sim.replay.demand_player import DemandPlayer
from unmoor.sim.replay.karpenter_objects import check_provisioners
from unmoor.sim.replay.objects import merge_settings
from unmoor.sim.replay.progress import ProgressEstimate
from unmoor.sim.replay.recorder import ReplayRecorder
from unmoor.sim.replay.report import ReplayReport, ReplayScenario
from unmoor.sim.replay.rollout import RolloutPlayer, list_pools
from unmoor.sim.replay.trace_cluster import TraceCluster
from unmoor.sim.replay.world import ReplayMode, Restored
from unmoor.sim.traces.objects import send_events
from unmoor.snapshot.types import ClusterSnapshot

STEP_S, STEPS_PER_MINUTE = 10.0, 6
MAX_SAMPLES = 7 * 24 * 60
"""A replay of more than a week samples the price less often than once a minute."""


async def replay(
    snapshot: ClusterSnapshot,
    scenario: ReplayScenario,
    progress: Callable[[str], None] = lambda _: None,
    *,
    delays: SimDelays = SimDelays(),
    on_start: Callable[[Restored], None] = lambda _: None,
) -> ReplayReport:
    """Run a replay; requires virtual time. The same arguments give the same report.

    For a trace, ``snapshot`` is the cluster that ``trace_cluster.build_snapshot`` built.
    ``on_start`` receives the cluster before the controllers start, for further measurements.
    """
    mode = _choose_mode(snapshot, scenario)
    scenario = msgspec.structs.replace(scenario, mode=mode)
    trace = scenario.generate_trace() if scenario.trace else None
    cluster = TraceCluster if trace else Restored
    env = cluster(
        snapshot,
        seed=scenario.seed,
        settings=scenario.settings,
        delays=delays,
        mode=mode,
        policy=scenario.policy,
    )
    configure(env, scenario)
    if trace and scenario.rollout and not trace.profile.changes_during_rollouts:
        trace = None
    async with env:
        on_start(env)
        recorder, churn = ReplayRecorder(env, scenario.settings), Churn(env, scenario.seed)
        player = DemandPlayer(env, scenario.demand) if scenario.demand else None
        rollout = recorder.build_rollout_player() if scenario.rollout else None
        controllers = _build_controllers(env, recorder)
        for controller in controllers:
            await controller.start()
        async with asyncio.TaskGroup() as tasks:
            changes = []
            if rollout and scenario.rollout:
                changes.append(rollout.run(env.api, list_pools(snapshot.store), scenario.rollout))
            if trace:
                changes.append(send_events(trace, env.api, env.clock))
            elif not rollout:
                changes.append(player.run() if player else churn.run(scenario.churn))
            running = [tasks.create_task(change) for change in changes]
            await _advance(env, recorder, controllers, scenario.hours * HOUR, rollout, progress)
            for task in running:
                task.cancel()
        for controller in controllers:
            await controller.stop()
        recorder.take_sample()
        if rollout:
            end_s = env.clock.now().mono
            sent = sum(event.at_s <= end_s for event in trace.events) if trace else 0
            report = recorder.build_report(scenario, sent)
            return msgspec.structs.replace(report, rollout=rollout.get_stats())
        return recorder.build_report(
            scenario, len(trace.events) if trace else (player or churn).events
        )


async def _advance(
    env: Restored,
    recorder: ReplayRecorder,
    controllers: list[ControllerProcess],
    end_s: float,
    rollout: RolloutPlayer | None,
    progress: Callable[[str], None],
) -> None:
    """Take samples until ``end_s``, or until the rollout is over."""
    step, estimate = 0, ProgressEstimate()
    steps_per_sample = STEPS_PER_MINUTE * ceil(end_s / 60 / MAX_SAMPLES)
    while (now_s := env.clock.now().mono) < end_s and not (rollout and rollout.is_finished):
        if step % steps_per_sample == 0:
            recorder.take_sample()
            _release_memory(env, recorder, controllers)
        last, step = recorder.samples[-1], step + 1
        progress(
            f"{estimate.describe(now_s / end_s, monotonic_s())}: "
            f"{pluralize(last.nodes, 'node')}, "
            f"{format_usd_per_h(last.price_per_hour)}, {last.evictions:,} evictions"
        )
        await env.clock.sleep(min(STEP_S, end_s - now_s))
        for controller in controllers:
            controller.raise_if_crashed()


def configure(env: Restored, scenario: ReplayScenario) -> None:
    """Set up the cloud and the kubelets for a replay."""
    assert isinstance(env.cloud, SimulatedCloud)
    env.cloud.spreads_zones = True
    config, _ = settings.read(merge_settings(env.survey.store, scenario.settings))
    env.kubelets.max_lease_age_s = config.timing.heartbeat_timeout_s
    env.kubelets.images.is_throttled = True


def _choose_mode(snapshot: ClusterSnapshot, scenario: ReplayScenario) -> ReplayMode:
    problem = check_provisioners(snapshot.store)
    mode = scenario.mode or ("beside" if snapshot.is_beside and not problem else "standalone")
    if problem and mode != "standalone":
        raise Failure(f"{problem}: use --mode standalone")
    return mode


def _release_memory(
    env: Restored, recorder: ReplayRecorder, processes: list[ControllerProcess]
) -> None:
    """Drop the records of the past that no report needs, since a replay may last a year."""
    recorder.prune()
    env.compact()
    for operator in filter(None, (process.controller for process in processes)):
        operator.trace.clear()


def _build_controllers(env: Restored, recorder: ReplayRecorder) -> list[ControllerProcess]:
    """Count the evictions of both controllers, and check those that unmoor causes for harm."""
    counted = ApiGate(env.api, after=recorder.evictions.after_call)
    controllers: list[ControllerProcess] = []
    if env.mode != "standalone":
        checked = ApiGate(counted, after=recorder.watcher.after_karpenter_call)
        controllers.append(env.karpenter(recorder.on_step, api=checked))
    if env.mode != "karpenter":
        checked = ApiGate(counted, after=recorder.watcher.after_call)
        controllers.append(env.unmoor(recorder.on_step, api=checked))
    return controllers
