"""The reconciler for the slow parts of disruption: the proposer, the ranking and the forecast.

It has a thread and a simulation cache of its own, so running commands never wait for it. They may
advance during a search. That is safe, because a new command waits for those that must go first, and
is then validated on a fresh view, like one that ``unmoor apply`` has created.
"""

from collections.abc import Sequence
from functools import partial
from math import inf
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.lifecycle.disruption import (
    blockers,
    forecast,
    missed_expiry,
    proposer,
    rollout_deadline,
)
from unmoor.lifecycle.disruption.isolation import isolate
from unmoor.lifecycle.disruption.ranking import rank_if_due
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.context import concurrency
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.holds import table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.soft_taints.ranks import Ranking
from unmoor.steps.step import Step, join
from unmoor.steps.verdict import Reason


class Memory(msgspec.Struct, frozen=True):
    """The state of the proposer and of the ranking. Times are monotonic.

    While commands run, the proposer searches at ``search_at``, or as soon as the commands that run
    and are not stalled differ from ``active``. That has each one's UID, and whether it has returned
    its budget to a rollout.
    """

    simulator: SimulationCache = msgspec.field(default_factory=SimulationCache)
    search: proposer.Memory | None = None
    active: tuple[tuple[str, bool], ...] = ()
    search_at: float = 0.0
    ranking: Ranking | None = None
    known_commands: frozenset[str] = frozenset()
    """The UIDs of the commands that ran during the last reconcile."""
    forecast_at: float = -inf
    """When the nodes that will expire are next counted."""
    enforce_at: float = -inf
    """When the deadlines of rollouts are next checked."""
    blockers_at: float = -inf
    """When the nodes that are due are next reported."""
    warnings: blockers.SentWarnings = {}


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    del key
    state, timing = memory or Memory(), view.settings.timing
    state.simulator.drop_stale_views(view)
    if moment.mono < state.enforce_at or view.identity.is_observing:
        return _rank_and_search(view, state, moment)
    # A running drain may wait for a deadline while no search runs, so this has its own timer.
    tick_at = moment.after(moment.until_tick_s(timing.disruption_interval_s))
    state = replace(state, enforce_at=tick_at)
    enforced = isolate(view, partial(rollout_deadline.reconcile, view, moment))
    if not enforced.effects:
        return join(enforced, _rank_and_search(view, state, moment))
    # The next search sees all the nodes that give way together.
    soon = moment.after(timing.disruption_requeue_delay_s)
    return join(enforced, Step(memory=replace(state, search_at=0.0), wake_at=soon))


def _rank_and_search(view: View, state: Memory, moment: Moment) -> Step[Memory]:
    step = Step[Any]()
    if moment.mono >= state.forecast_at and not view.identity.is_observing:
        step = isolate(view, partial(missed_expiry.report, view, moment))
        state = replace(state, forecast_at=moment.after(missed_expiry.INTERVAL_S))
    if moment.mono >= state.blockers_at and not view.identity.is_observing:
        step = join(step, reported := _report_due_nodes(view, state, moment))
        due_at = moment.after(forecast.INTERVAL_S)
        state = replace(state, blockers_at=due_at, warnings=reported.memory or {})
    rank = partial(rank_if_due, view, state.ranking, state.known_commands, state.simulator, moment)
    ranked = isolate(view, rank)
    step = join(step, ranked)
    commands = [] if view.identity.is_observing else concurrency.list_running(view)
    uids = frozenset(command.uid for command in commands)
    state = replace(state, ranking=ranked.memory, known_commands=uids)
    order_rule = table.select("command-order")
    if commands and (holds := find_holds(HoldContext(view, moment), None, order_rule)):
        failures = [hold for hold in holds if hold.reason is Reason.RULE_FAILED]
        step = join(step, proposer.report_holds(view, failures))
        return join(step, Step(memory=replace(state, search_at=0.0), wake_at=state.enforce_at))
    return join(step, _propose_if_due(view, commands, state, moment))


def _report_due_nodes(view: View, memory: Memory, moment: Moment) -> Step[Any]:
    last = memory.search.last_searches.get(False) if memory.search else None
    ctx = DisruptionContext(view, moment, memory.simulator)
    verdicts = last.proposal.verdicts if last else ()
    return isolate(view, partial(forecast.report, ctx, verdicts, memory.warnings))


def _has_returned_budget(command: Disruption) -> bool:
    """A rollout may use the budget of a command's nodes as soon as they are gone."""
    spec = methods_registry.get_method_spec(command)
    is_settling = command.phase is DisruptionPhase.WORKLOAD_RECOVERY
    return is_settling and spec is not None and spec.is_rolling


def _propose_if_due(
    view: View, commands: Sequence[Disruption], memory: Memory, moment: Moment
) -> Step[Memory]:
    """Search for the next command. Running ones change too often to search every time."""
    active = tuple((c.uid, _has_returned_budget(c)) for c in commands if not c.stall)
    if commands and active == memory.active and moment.mono < memory.search_at:
        return Step(memory=memory, wake_at=memory.search_at)
    previous = memory.search or proposer.Memory(simulator=memory.simulator)
    step: Step[Any] = proposer.reconcile(view, previous, moment)
    state = replace(memory, search=step.memory, active=active, search_at=step.wake_at or 0.0)
    return join(step, Step(memory=state))
