"""The proposer: searches for the next command and creates its ``Disruption``."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

import msgspec

from unmoor.lifecycle import live_reads
from unmoor.lifecycle.disruption import observe_mode as disruption_observe_mode
from unmoor.lifecycle.disruption import running_work
from unmoor.lifecycle.disruption.record import build_create_effect
from unmoor.lifecycle.node_claim import disruption_conditions, registration
from unmoor.lifecycle.provisioning import exclusions
from unmoor.model.kinds import CONFIG_MAPS
from unmoor.model.moment import Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.holds import table
from unmoor.policy.holds.find import find_holds, find_open_breakers, get_exempt_methods
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.methods import last_search, waiting
from unmoor.policy.methods.last_search import LastSearch
from unmoor.policy.modes.observe_mode import (
    get_assumed_removed,
    is_any_observed,
    is_at_observed_limit,
)
from unmoor.policy.provisioning import offerings
from unmoor.policy.types import Proposal
from unmoor.steps.effects import AnyEffect, MetricSample, Publish, publish_all
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import NOT_APPLICABLE_REASONS, Hold, Method, Reason, Verdict


class Memory(msgspec.Struct, frozen=True):
    """In-memory state of the proposer.

    The next search resumes publishing events at ``event_offset``, and revalidating observe-mode
    commands at ``observed_offset``. ``simulator`` caches results between searches.
    ``tainting`` names the nodes that the last search tried to taint while they wait for their work
    (``waiting``), and ``malformed_costs`` the restart cost annotations that have been reported.
    ``has_patched_nodes`` is set if it changed such a taint or a deadline, which may have failed.
    ``last_searches`` has the searches of the last pass, by whether they were of observed nodes. One
    that found a command is None.
    """

    simulator: SimulationCache
    event_offset: int = 0
    observed_offset: int = 0
    tainting: frozenset[str] = frozenset()
    malformed_costs: frozenset[str] = frozenset()
    has_patched_nodes: bool = False
    last_searches: Mapping[bool, LastSearch | None] = {}


def circuit_breaker_gauges(view: View, breakers: Iterable[Hold]) -> Iterator[MetricSample]:
    opened = {breaker.rule for breaker in breakers}
    for name in (rule.name for rule in table.BREAKERS):
        if name != "karpenter-down" or get_mode(view.identity).needs_karpenter:
            yield MetricSample("deprovisioning_braked", {"brake": name}, float(name in opened))


CONDITIONS_WAIT_S = 30.0
"""How long after startup the first command may wait for NodeClaim conditions."""
MAX_EVENTS_PER_PASS = 100


def reconcile(view: View, memory: Memory, moment: Moment) -> Step[Memory]:
    breakers = find_open_breakers(view, moment, memory.simulator.get_first_pass_time(moment))
    breakers += find_holds(HoldContext(view, moment), None, table.select("apply-only"))
    if breakers:
        exempt = get_exempt_methods(view, breakers)
        memory = msgspec.structs.replace(memory, last_searches={})
        rest = _search(view, memory, moment, exempt) if exempt else _untaint(view, memory, moment)
        report = report_holds(view, breakers, "disruption is on hold: ")
        step = join(join(report, Step(memory=memory, wake_at=_next_pass_at(view, moment))), rest)
    else:
        step = _search(view, memory, moment)
    return join(step, Step(metrics=tuple(circuit_breaker_gauges(view, breakers))))


def _untaint(view: View, memory: Memory, moment: Moment) -> Step[Memory]:
    """While disruption is on hold, no node starts to wait, but a wait still ends with its cause."""
    if view.identity.is_observing or not waiting.has_waiting_nodes(view):
        return Step()
    _, stale = waiting.find_changes(DisruptionContext(view, moment, memory.simulator))
    return Step(effects=tuple(running_work.remove_taints(stale)))


def _search(view: View, memory: Memory, moment: Moment, only: Collection[str] = ()) -> Step[Memory]:
    """Search with the methods that ``only`` names, or with all if it is empty."""
    observed, offset = disruption_observe_mode.reconcile(
        view, memory.simulator, memory.observed_offset, moment
    )
    if _awaits_conditions(view, memory, moment):
        due = moment.after(view.settings.timing.disruption_requeue_delay_s)
        fresh = Memory(simulator=memory.simulator)
        return join(
            observed,
            Step(effects=live_reads.cloud_queries_due(view, moment), memory=fresh, wake_at=due),
        )
    if _may_skip_pass(view, memory, moment):
        needs_types = any(last and last.is_simulated for last in memory.last_searches.values())
        queries = live_reads.cloud_queries_due(view, moment) if needs_types else ()
        memory = msgspec.structs.replace(memory, observed_offset=offset)
        return join(observed, Step(queries, memory, wake_at=_next_pass_at(view, moment)))
    result = _propose(view, memory, moment, only)
    proposal, command = result.proposal, result.proposal.command
    verdict_events, page = _next_events(proposal, memory.event_offset)
    # An observed command is kept for its saving, so it needs prices even without a simulation.
    needs_types = result.is_simulated or (result.is_observed and command is not None)
    queries = live_reads.cloud_queries_due(view, moment) if needs_types else ()
    warnings, malformed = running_work.report_malformed_costs(result.ctx, memory.malformed_costs)
    effects: tuple[AnyEffect, ...] = (*queries, *verdict_events, *warnings, *result.node_effects)
    # The command may have planned pods onto a node that is being tainted, so it is searched again.
    targets = command.plan.placements.values() if command else ()
    is_outdated = not (result.tainting - memory.tainting).isdisjoint(targets)
    # Start no command before the cloud's first response: a higher-priority method may need it to
    # find a command of its own.
    awaits_cloud = bool(queries) and (
        offerings.get_observed_types(view) is None or live_reads.is_discovery_pending(view)
    )
    if command is not None and not (awaits_cloud or is_outdated):
        events = disruption_observe_mode.observed_events(command) if result.is_observed else ()
        effects = (build_create_effect(view, command, moment), *events, *effects)
    step = Step(
        effects=effects,
        memory=Memory(
            simulator=memory.simulator,
            event_offset=page,
            observed_offset=offset,
            tainting=result.tainting,
            malformed_costs=malformed,
            has_patched_nodes=bool(result.node_effects),
            last_searches=result.last_searches,
        ),
        verdicts=proposal.verdicts,
        wake_at=(
            _next_pass_at(view, moment)
            if command is None
            else moment.after(view.settings.timing.disruption_requeue_delay_s)
        ),
        metrics=tuple(_list_gauges(view, result)),
    )
    return join(observed, step)


def _may_skip_pass(view: View, memory: Memory, moment: Moment) -> bool:
    if memory.event_offset or memory.has_patched_nodes or not memory.last_searches:
        return False
    return all(last and last.covers_pass(view, moment) for last in memory.last_searches.values())


def _next_pass_at(view: View, moment: Moment) -> float:
    """Align searches with the wall clock, so that ``unmoor plan`` can predict which timers have
    expired.
    """
    return moment.after(moment.until_tick_s(view.settings.timing.disruption_interval_s))


def _awaits_conditions(view: View, memory: Memory, moment: Moment) -> bool:
    """Check whether, just after startup, NodeClaim conditions are still being updated.

    Searching before then could let a lower-priority method run first.
    """
    is_starting = moment.mono < memory.simulator.get_first_pass_time(moment) + CONDITIONS_WAIT_S
    writes_conditions = get_mode(view.identity).writes_conditions and not view.identity.is_observing
    if not (is_starting and writes_conditions):
        return False
    is_behind = disruption_conditions.has_stale_conditions(view, moment)
    return is_behind or any(registration.ready_to_initialize(view))


def _list_gauges(view: View, result: _SearchResult) -> Iterator[MetricSample]:
    proposal = result.proposal
    for method, count in proposal.eligible.items():
        yield MetricSample(
            "deprovisioning_eligible_machines", {"deprovisioner": str(method)}, count
        )
    yield from _blocked_metrics(proposal)
    yield from running_work.kept_volume_gauges(proposal.verdicts)
    yield from running_work.pod_window_gauges(result.ctx, proposal)
    yield from disruption_observe_mode.observed_gauges(view)


def _blocked_metrics(proposal: Proposal) -> Iterator[MetricSample]:
    """Replace the counts of the previous search, so that a reason that is gone has no series."""
    all_series: dict[str, str] = {}
    yield MetricSample("deprovisioning_blocked_nodes", all_series, None)
    kept = {
        (verdict.reason, verdict.subject.name)
        for verdict in proposal.verdicts
        if verdict.is_blocking
        and verdict.subject.kind == "Node"
        and verdict.reason not in NOT_APPLICABLE_REASONS
    }
    for reason, count in sorted(Counter(reason for reason, _ in kept).items()):
        yield MetricSample("deprovisioning_blocked_nodes", {"reason": str(reason)}, count)


class _SearchResult(msgspec.Struct, frozen=True):
    proposal: Proposal
    is_simulated: bool
    is_observed: bool
    ctx: DisruptionContext
    node_effects: tuple[AnyEffect, ...]
    tainting: frozenset[str]
    last_searches: Mapping[bool, LastSearch | None]


def _propose(view: View, memory: Memory, moment: Moment, only: Collection[str]) -> _SearchResult:
    excluded = exclusions.find_exclusions(view, {}, moment)
    ctx = DisruptionContext(view, moment, memory.simulator, excluded)
    last = memory.last_searches.get(False)
    if view.identity.is_observing:  # It has no nodes of its own to search.
        proposal = Proposal()
        last = last_search.record(ctx, proposal, last)
        taints, tainting = tuple[AnyEffect, ...](), frozenset[str]()
    else:
        proposal, last = last_search.propose(ctx, only, last, may_delay=True)
        taints, tainting = _patch_waiting_nodes(ctx, proposal, only)
    result = _SearchResult(proposal, ctx.is_simulated, False, ctx, taints, tainting, {False: last})
    if proposal.command is not None or not is_any_observed(view) or is_at_observed_limit(view):
        return result
    observe_ctx = DisruptionContext(
        view,
        moment,
        memory.simulator,
        excluded,
        observed_removals=get_assumed_removed(view),
    )
    observed, last_observed = last_search.propose(
        observe_ctx, only, memory.last_searches.get(True), may_delay=False
    )
    is_simulated = ctx.is_simulated or observe_ctx.is_simulated
    merged = _merge_proposals(proposal, observed)
    # The verdicts refer to the candidates of a search, and an observer has run only the second.
    searched = observe_ctx if view.identity.is_observing else ctx
    return msgspec.structs.replace(
        result,
        proposal=merged,
        is_simulated=is_simulated,
        is_observed=True,
        ctx=searched,
        last_searches={False: last, True: last_observed},
    )


def _patch_waiting_nodes(
    ctx: DisruptionContext, proposal: Proposal, only: Collection[str]
) -> tuple[tuple[AnyEffect, ...], frozenset[str]]:
    """Return the patches for nodes that wait for their work, and the names of those to taint."""
    started, stale = waiting.find_changes(ctx, proposal.verdicts)
    started = [found for found in started if not only or found.spec.method in only]
    tainting = frozenset(found.candidate.node.name for found in started)
    patched = tainting.union(node.name for node in stale)
    patches = (
        *running_work.add_taints(ctx, started),
        *running_work.remove_taints(stale),
        *running_work.update_deadlines(ctx, proposal.verdicts, patched),
    )
    return patches, tainting


def _merge_proposals(first: Proposal, second: Proposal) -> Proposal:
    """Merge two proposals. If both have a verdict for a node and method, keep that of ``first``."""
    verdicts = [verdict for verdict in first.verdicts if verdict.reason is not Reason.OBSERVED]
    covered = {(verdict.subject, verdict.method) for verdict in verdicts}
    extra = [v for v in second.verdicts if (v.subject, v.method) not in covered]
    evaluated = (*first.eligible, *second.eligible)
    return Proposal(
        command=second.command,
        verdicts=(*verdicts, *extra),
        eligible={
            method: first.eligible.get(method, 0) + second.eligible.get(method, 0)
            for method in dict.fromkeys(evaluated)
        },
    )


def report_holds(view: View, holds: Iterable[Hold], lead_in: str = "") -> Step[Any]:
    """Report holds of the whole cluster on the settings ConfigMap, which has their thresholds."""
    verdicts = (
        Verdict(
            subject=CONFIG_MAPS.ref(view.identity.settings_name, view.identity.namespace),
            method=Method.LIFECYCLE,
            reason=hold.reason,
            message=lead_in + hold.message,
            event="DeprovisioningHeld",
            is_warning=True,
            hold=hold,
        )
        for hold in holds
    )
    return report_step(*verdicts)


def _next_events(proposal: Proposal, offset: int) -> tuple[tuple[Publish, ...], int]:
    """Return the next page of events, and the offset of the following page (0 at the end)."""
    with_event = [verdict for verdict in proposal.verdicts if verdict.event]
    end = offset + MAX_EVENTS_PER_PASS
    return publish_all(with_event[offset:end]), end if end < len(with_event) else 0
