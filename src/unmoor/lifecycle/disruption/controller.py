"""The disruption controller: runs an orchestrator for each command, and the proposer.

A command starts when its ``Disruption`` is created. Observe-mode commands never run and block
nothing. The orchestrators and the proposer share one reconcile, so they see the same view and use
one simulation cache. The gauges are emitted even when they are 0, so that they fall when a pause
or a command ends.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from math import inf
from typing import Any

import msgspec

from unmoor.lifecycle import gone_nodes
from unmoor.lifecycle.disruption import (
    cleanup,
    events,
    missed_expiry,
    orchestration,
    outage_record,
    phases,
    proposer,
    recovery,
    rollout,
)
from unmoor.lifecycle.disruption.due import DueParts, LastRun
from unmoor.lifecycle.disruption.ranking import rank_if_due
from unmoor.lifecycle.effects import MetricSample
from unmoor.lifecycle.step import MAX_EFFECTS, Step, join, report_step
from unmoor.model.disruption import Disruption, DisruptionPhase, StallReason
from unmoor.model.kinds import CONFIG_MAPS, NODE_POOLS, NODES, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import pause
from unmoor.policy.disruption import concurrency
from unmoor.policy.disruption.capacity.simulation import SimulationCache
from unmoor.policy.disruption.health import pool_breaker, zone_outage
from unmoor.policy.disruption.holds import table
from unmoor.policy.disruption.holds.find import find_holds
from unmoor.policy.disruption.holds.types import HoldContext
from unmoor.policy.disruption.types import build_failure
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.ranking.ranks import Ranking
from unmoor.policy.verdict import Method, Reason, Scope, Verdict


class Memory(msgspec.Struct, frozen=True):
    """The state of the proposer, and of each command's orchestrator by the command's UID.

    While commands run, the proposer searches at the monotonic time ``search_at``, or as soon as the
    commands that run and are not stalled differ from ``active``. That has each one's UID, and
    whether it has returned its budget to a rollout.
    """

    simulator: SimulationCache = msgspec.field(default_factory=SimulationCache)
    search: proposer.Memory | None = None
    commands: Mapping[str, phases.Memory] = {}
    active: tuple[tuple[str, bool], ...] = ()
    search_at: float = 0.0
    ranking: Ranking | None = None
    runs: Mapping[str, LastRun] = {}
    forecast_at: float = -inf
    """When the nodes that will expire are next counted (monotonic)."""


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
    if moment.mono >= state.forecast_at and not view.identity.is_observing:
        step = join(step, _isolate(view, partial(missed_expiry.report, view, moment)))
        state = msgspec.structs.replace(state, forecast_at=moment.after(missed_expiry.INTERVAL_S))
    commands = [] if view.identity.is_observing else running
    memories: dict[str, phases.Memory] = {}
    for command in commands:
        previous = state.commands.get(command.uid) or phases.Memory(simulator=state.simulator)
        result = due.run_command(command, partial(_orchestrate, view, command, previous, moment))
        if len(step.effects) + len(result.effects) > MAX_EFFECTS:
            result = Step(wake_at=moment.after(view.settings.timing.disruption_requeue_delay_s))
        step, memories[command.uid] = join(step, result), result.memory or previous
    ranked = _isolate(
        view, partial(rank_if_due, view, state.ranking, state.commands, state.simulator, moment)
    )
    step = join(step, ranked)
    state = msgspec.structs.replace(state, commands=memories, ranking=ranked.memory, runs=due.runs)
    # The search also waits while running commands use over half of a step's effects.
    holds = (
        find_holds(HoldContext(view, moment), None, table.select("command-order"))
        if commands
        else []
    )
    if holds or (commands and len(step.effects) > MAX_EFFECTS // 2):
        failures = [hold for hold in holds if hold.reason is Reason.RULE_FAILED]
        step = join(step, proposer.report_holds(view, failures))
        return join(step, Step(memory=msgspec.structs.replace(state, search_at=0.0)))
    # Nodes that this step uncordons still carry the disruption annotation in this view, so they
    # cannot become candidates before the next pass.
    return join(step, _propose_if_due(view, commands, state, moment))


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
        step = join(step, _isolate(view, partial(run, view, moment)))
    return step


def _isolate(view: View, run: partial[Step[Any]]) -> Step[Any]:
    """Report an error instead of raising it, so that one pool does not stop all commands."""
    try:
        return run()
    except Exception as error:  # noqa: BLE001 - the table holds the nodes that it concerns
        name = f"{run.func.__module__.rpartition('.')[2]}.{run.func.__name__}"
        return proposer.report_holds(view, [build_failure(name, Scope.CLUSTER, error)])


def _orchestrate(
    view: View, command: Disruption, memory: phases.Memory, moment: Moment
) -> Step[phases.Memory]:
    """Run the command, unless it must wait: another process may have created it at any time."""
    if not concurrency.has_started(view, command):
        for message in concurrency.find_start_blockers(view, command).values():
            return report_step(events.progress_verdict(command, message))
    return orchestration.reconcile(view, command, memory, moment)


def _has_returned_budget(command: Disruption) -> bool:
    """A rollout may use the budget of a command's nodes as soon as they are gone."""
    spec = methods_registry.get_method_spec(command)
    is_settling = command.phase is DisruptionPhase.WORKLOAD_RECOVERY
    return is_settling and spec is not None and spec.is_rolling


def _propose_if_due(
    view: View, commands: Sequence[Disruption], memory: Memory, moment: Moment
) -> Step[Memory]:
    """Search for the next command. Running ones reconcile too often to search every time."""
    active = tuple((c.uid, _has_returned_budget(c)) for c in commands if not c.stall)
    if commands and active == memory.active and moment.mono < memory.search_at:
        return Step(memory=memory, wake_at=memory.search_at)
    previous = memory.search or proposer.Memory(simulator=memory.simulator)
    step: Step[Any] = proposer.reconcile(view, previous, moment)
    state = msgspec.structs.replace(
        memory, search=step.memory, active=active, search_at=step.wake_at or 0.0
    )
    return join(step, Step(memory=state))
