"""Since when does a verdict about a node hold, and when does it lapse by itself?

Must not: guess. What the cluster does not record, such as the age of an annotation, is None.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import datetime

from unmoor.model.base import condition_of
from unmoor.model.disruption_budget import PodDisruptionBudget
from unmoor.model.kinds import BUDGETS
from unmoor.model.machine import MACHINE_DRIFTED, MACHINE_EMPTY
from unmoor.model.moment import later
from unmoor.model.node import Node
from unmoor.policy import allowance, budgets, lifetime, methods, pause, protection
from unmoor.policy.command import Candidate
from unmoor.policy.look import Look
from unmoor.policy.verdict import Reason, Verdict

_END = re.compile(r"(?:until|again at) (\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)")
_AFTER_A_COMMAND = frozenset(
    {
        Reason.TAKEN_BACK,
        Reason.WRITE_REFUSED,
        Reason.REPLACEMENT_FAILED,
        Reason.WITHDRAWN,
        Reason.NOT_WORTH_IT,
        Reason.BORN_DRIFTED,
    }
)


def stated_end(message: str) -> datetime | None:
    """Return the end that the controller states for a wait; a message that it quotes is first."""
    with suppress(IndexError, ValueError):
        return datetime.fromisoformat(_END.findall(message)[-1])
    return None


def exhausted_since(budget: PodDisruptionBudget | None) -> datetime | None:
    """Return since when a PodDisruptionBudget has allowed nothing, if its status says."""
    found = condition_of(budget.status.conditions, "DisruptionAllowed") if budget else None
    return None if found is None or found.is_true else found.last_transition_time


def since(look: Look, node: Node, verdict: Verdict) -> datetime | None:
    """Return when what the verdict says began."""
    view, candidate = look.view, look.roster.candidates.get(node.name)
    if verdict.reason in _AFTER_A_COMMAND:
        commands = filter(None, map(view.disruption, re.findall(r"[\w.-]+", verdict.message)))
        return next((one.status.finished_at for one in commands), None)
    if verdict.reason is Reason.BUDGET:
        namespace, _, name = str(verdict.evidence["budget"]).partition("/")
        return exhausted_since(view.get(BUDGETS, name, namespace))
    command = view.disruption(node.disruption)
    times = {
        Reason.BEING_DELETED: node.metadata.deletion_timestamp,
        Reason.NOT_INITIALIZED: node.metadata.creation_timestamp,
        Reason.IN_DISRUPTION: command.metadata.creation_timestamp if command else None,
    }
    if candidate is not None:
        machine = candidate.machine
        empty = machine.since(MACHINE_EMPTY)
        times |= {
            Reason.EXPIRED: _expiry(look, candidate),
            Reason.DRIFTED: machine.since(MACHINE_DRIFTED),
            Reason.EMPTY_FOR_TTL: empty,
            Reason.TTL_RUNNING: empty or protection.last_pod_event(machine, candidate.pods),
        }
    return times.get(verdict.reason)


def until(look: Look, node: Node, verdict: Verdict) -> datetime | None:
    """Return when a refusal ends if nothing else changes."""
    candidate = look.roster.candidates.get(node.name)
    if candidate is None or not verdict.is_refusal:
        return None
    owner, empty = candidate.provisioner, candidate.machine.since(MACHINE_EMPTY)
    match verdict.reason:
        case Reason.NOT_EXPIRED:
            return _expiry(look, candidate)
        case Reason.TTL_RUNNING if empty and owner.ttl_after_empty_s is not None:
            return later(empty, owner.ttl_after_empty_s)
        case Reason.PAUSED:
            return _end_of_pauses(look, candidate)
        case Reason.BUDGET_SPENT:
            row = next(one for one in methods.METHODS if one.method is verdict.method)
            nodes, going = allowance.counts(look, owner.name)
            return budgets.next_allowed(
                owner, row.budget(candidate), nodes, going, look.moment.wall
            )
        case _:
            return stated_end(verdict.message)


def _expiry(look: Look, candidate: Candidate) -> datetime | None:
    born = lifetime.born_at(look.view, candidate.machine)
    ttl_s = lifetime.ttl_s(candidate.machine, candidate.provisioner)
    return None if born is None or ttl_s is None else later(born, ttl_s)


def _end_of_pauses(look: Look, candidate: Candidate) -> datetime | None:
    """The verdict names one pause, and there may be three."""
    pauses = (
        pause.of_node(candidate.node, look.moment),
        pause.of_provisioner(candidate.provisioner, look.moment),
        pause.of_cluster(look.view, look.moment),
    )
    ends = [one.until for one in pauses if one is not None]
    return None if None in ends else max(filter(None, ends), default=None)
