"""The disruption controller: runs an orchestrator for each command, and the upkeep.

A command starts when its ``Disruption`` is created, which ``search`` does on a thread of its own.
Observe-mode commands never run and block nothing. The orchestrators share one reconcile, so they
see the same view and use one simulation cache. The gauges are emitted even when they are 0, so that
they fall when a pause or a command ends.

A work queue key for each Disruption would need a cache for each, and would decide on different
views. The search has a second cache, so that commands never wait for it. They start one after
another, so budgets and limits already count the earlier ones, and every simulation first places the
pods that the others move.

On NodePools, two commands may move the same workload, since a large Deployment would otherwise make
them run one at a time. The Eviction API enforces its PDB, and its floor orders the nodes of all
commands. A drain is predicted for one command at a time, so pods that could deadlock it belong to
one command. A stalled command holds only what it is stuck on, and is not cancelled, because its
nodes may already be deleted.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from unmoor.lifecycle import gone_nodes
from unmoor.lifecycle.disruption import (
    cleanup,
    events,
    orchestration,
    outage_record,
    phases,
    recovery,
    rollout,
)
from unmoor.lifecycle.disruption.due import DueParts, LastRun
from unmoor.lifecycle.disruption.isolation import isolate
from unmoor.model.disruption import Disruption, StallReason
from unmoor.model.kinds import CONFIG_MAPS, NODE_POOLS, NODES, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state import pause
from unmoor.model.state.snapshot import View
from unmoor.policy.context import concurrency
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.health import pool_breaker, zone_outage
from unmoor.policy.methods import registry as methods_registry
from unmoor.steps.effects import MetricSample
from unmoor.steps.step import MAX_EFFECTS, Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict


class Memory(msgspec.Struct, frozen=True):
    """The state of each command's orchestrator, by the command's UID."""

    simulator: SimulationCache = msgspec.field(default_factory=SimulationCache)
    commands: Mapping[str, phases.Memory] = {}
    runs: Mapping[str, LastRun] = {}
    running: Sequence[Disruption] = ()
    """The commands that ran in the last reconcile, to notice their deletion."""


def keep_stall_timers(memory: Memory) -> Memory:
    """Otherwise, a Lease that is lost every few minutes would silence the alert on a drain."""
    simulator = SimulationCache()
    timers = {
        uid: phases.Memory(
            old.name,
            old.phase,
            old.phase_started_at,
            fewest_remaining=old.fewest_remaining,
            progressed_at=old.progressed_at,
            simulator=simulator,
        )
        for uid, old in memory.commands.items()
        if old.fewest_remaining is not None
    }
    return Memory(simulator, timers)


def pause_gauges(view: View, moment: Moment) -> Iterator[MetricSample]:
    by_scope = {
        "cluster": [pause.get_cluster_pause(view, moment)],
        "provisioner": [pause.get_annotated_pause(p, moment) for p in view.sorted(NODE_POOLS)],
        "node": [pause.get_annotated_pause(node, moment) for node in view.all(NODES).values()],
    }
    for key, items in by_scope.items():
        yield MetricSample("deprovisioning_paused", {"scope": key}, len(items) - items.count(None))


def report_pauses(view: View, moment: Moment) -> Step[Any]:
    """Report a pause where it is set. A node has an event only if a method would remove it."""
    settings = CONFIG_MAPS.ref(view.identity.settings_name, view.identity.namespace)
    pauses = {settings: pause.get_cluster_pause(view, moment)}
    pauses |= {object_ref(p): pause.get_annotated_pause(p, moment) for p in view.sorted(NODE_POOLS)}
    verdicts = (
        Verdict(
            subject=subject,
            method=Method.LIFECYCLE,
            reason=Reason.PAUSED,
            message=f"disruption is {paused}",
            event="DeprovisioningPaused",
        )
        for subject, paused in pauses.items()
        if paused is not None
    )
    return join(report_step(*verdicts), Step(metrics=tuple(pause_gauges(view, moment))))


def command_gauges(commands: Sequence[Disruption]) -> Iterator[MetricSample]:
    runs = Counter(command.spec.method for command in commands)
    for name in (str(method_spec.method) for method_spec in methods_registry.METHODS):
        yield MetricSample("deprovisioning_running_commands", {"deprovisioner": name}, runs[name])
    stalls = Counter(c.stall.reason for c in commands if c.stall)
    for key in StallReason:
        yield MetricSample("deprovisioning_stalled_commands", {"blocker": str(key)}, stalls[key])


def report_pool_breakers(view: View, moment: Moment) -> Step[Any]:
    breakers = [b for b in pool_breaker.find_backoffs(view, moment).values() if b.is_breaker_open]
    verdicts = (events.pool_breaker_verdict(b) for b in breakers if b.is_waiting)
    labels = {"brake": "failed-commands"}
    gauge = MetricSample("deprovisioning_braked", labels, float(bool(breakers)))
    return join(report_step(*verdicts), Step(metrics=(gauge,)))


def report_outages(view: View, moment: Moment) -> Step[Any]:
    outages = zone_outage.find_outages(view, moment)
    verdicts = (events.outage_verdict(view, outage) for outage in outages.values())
    # The first sample removes all series, so that a zone that is back has none.
    all_series: dict[str, str] = {}
    gauges = [MetricSample("zone_down", all_series, None)]
    gauges += (MetricSample("zone_down", {"zone": zone}, 1.0) for zone in outages)
    patches = tuple(outage_record.update(view, outages, moment))
    return join(report_step(*verdicts), Step(effects=patches, metrics=tuple(gauges)))


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    del key
    state = memory or Memory()
    state.simulator.drop_stale_views(view)
    running = concurrency.list_running(view)
    due = DueParts(view, state.runs, moment)
    upkeep = due.run_upkeep(partial(_run_upkeep, view, moment))
    step: Step[Any] = join(upkeep, Step(metrics=tuple(command_gauges(running))))
    commands = [] if view.identity.is_observing else running
    step = join(step, Step(effects=tuple(events.report_deletions(view, state.running))))
    memories: dict[str, phases.Memory] = {}
    for command in commands:
        previous = state.commands.get(command.uid) or phases.Memory(simulator=state.simulator)
        result = due.run_command(command, partial(_orchestrate, view, command, previous, moment))
        if len(step.effects) + len(result.effects) > MAX_EFFECTS:
            result = Step(wake_at=moment.after(view.settings.timing.disruption_requeue_delay_s))
        step, memories[command.uid] = join(step, result), result.memory or previous
    # The upkeep runs at the same ticks as the search, so that their reports agree.
    tick_at = moment.after(moment.until_tick_s(view.settings.timing.disruption_interval_s))
    memory = Memory(state.simulator, memories, due.runs, commands)
    return join(step, Step(memory=memory, wake_at=tick_at))


def _run_upkeep(view: View, moment: Moment) -> Step[Any]:
    """Prune, record and report. These steps evaluate rules for all pools, but start no eviction."""
    step = Step[Any]()
    for run in (
        cleanup.clean_up,
        rollout.reconcile,
        report_pool_breakers,
        report_outages,
        report_pauses,
        gone_nodes.report_stuck_claims,
        recovery.reconcile,
    ):
        step = join(step, isolate(view, partial(run, view, moment)))
    return step


def _orchestrate(
    view: View, command: Disruption, memory: phases.Memory, moment: Moment
) -> Step[phases.Memory]:
    """Run the command, unless it must wait: another process may have created it at any time."""
    if not concurrency.has_started(view, command):
        for message in concurrency.find_start_blockers(view, command).values():
            return report_step(events.progress_verdict(command, message))
    return orchestration.reconcile(view, command, memory, moment)
