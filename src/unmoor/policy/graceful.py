"""How expiration and drift let nodes go: both the same way. (001:15-24, spec 3.1, 3.2)

All nodes without pods go together. Else one node with all that runs on it, the one that has waited
longest first; as many machines as its pods need come before it, whatever they cost. A node whose
pods would have no place stays, says so, and the next one is tried.

Must not: know what makes a node want to go (``expiration``, ``drift``).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from unmoor.model import names
from unmoor.model.kinds import ref_of
from unmoor.model.machine import Machine
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.wording import counted
from unmoor.policy import (
    allowance,
    candidates,
    pool_bounds,
    rolling,
    stranding,
)
from unmoor.policy.candidates import BLOCKED
from unmoor.policy.command import Candidate, Found, Judged, Proposal, proposal, refused
from unmoor.policy.look import Look
from unmoor.policy.removal import Refused, Removal
from unmoor.policy.second_thoughts import backed_off
from unmoor.policy.simulation import Outcome
from unmoor.policy.verdict import Method, Reason, Verdict


class Way(msgspec.Struct, frozen=True):
    """What differs: the condition that is the clock, the node's mark, and the budgets' name.

    ``is_oldest_first``: age decides between machines that got the condition in the same second.
    """

    method: Method
    condition: str
    mark: str
    budget: str
    is_oldest_first: bool = False


def others_mark(candidate: Candidate, way: Way) -> Verdict | None:
    """R14: whoever else marks a node has it; None when nobody does."""
    held = candidate.node.metadata.annotations.get(names.VOLUNTARY_DISRUPTION)
    if held in {None, names.MARK_EXPIRED, names.MARK_DRIFTED}:
        return None
    message = (
        f'{way.method} is blocked: its annotation "{names.VOLUNTARY_DISRUPTION}" is "{held}", so '
        "another controller disrupts it; remove it to allow this"
    )
    return _told(candidate, way.method, Reason.MARKED_BY_OTHERS, message)


def propose(
    look: Look, way: Way, wants: candidates.Wants, found: Found, why: Mapping[str, str]
) -> Proposal:
    """Return the next command. ``why``: of each node by uid, what the command says."""
    ordered = sorted(found.candidates, key=lambda one: order(one.node, one.machine, way))
    empties = [one for one in ordered if not one.pods]
    found, empty = allowance.within(look, found, empties, way.budget)
    if empty:
        return proposal(found, empty, f"{way.mark}, and empty")
    filled = [one for one in ordered if one.pods]
    found, allowed = allowance.alone(look, found, filled, lambda _: way.budget)
    refusals = _hopeless(look, way, allowed)
    for one in allowed:
        if one.node.uid in refusals:
            continue
        if look.simulation is None:
            message = f"{way.method} is blocked: the cloud has not said yet what it sells"
            refusals[one.node.uid] = refused(one, way.method, Reason.TYPES_UNKNOWN, message)
            continue
        outcome = look.simulation.without([one.node.name])
        if outcome.is_possible and (waits := _held_back(look, way, one, outcome)):
            message = f"{way.method} is blocked: {waits.message}"
            refusals[one.node.uid] = _told(one, way.method, waits.reason, message, **waits.evidence)
            continue
        if outcome.is_possible:
            ways = rolling.outcomes(look, way.method, wants, [one.node.name], plain := outcome)
            outcome = next(
                each for each in ways if each is plain or not _held_back(look, way, one, each)
            )
            reason = f"{why[one.node.uid]}; {_what_it_takes(one, len(outcome.machines))}"
            return proposal(_without(found, refusals), [one], reason, outcome.plan)
        refusals[one.node.uid] = _no_place(one, way, look.why_not(outcome))
    return proposal(_without(found, refusals), (), "")


def _held_back(look: Look, way: Way, candidate: Candidate, outcome: Outcome) -> Refused | None:
    if breach := pool_bounds.why_not_launched(look, [candidate], outcome.machines):
        return Refused(Reason.POOL_BOUND, breach.message, breach.evidence)
    removal = Removal((candidate,), outcome.plan, None, None)
    return backed_off(look, removal, way.method) or stranding.about(
        look, removal, is_for_price=False
    )


def _hopeless(look: Look, way: Way, allowed: Sequence[Candidate]) -> dict[str, Verdict]:
    """Those of which it is certain before anything is simulated, by the uid of the node."""
    if not allowed or look.simulation is None:
        return {}
    why = look.simulation.hopeless([one.node.name for one in allowed])
    found = ((one, why.get(one.node.name)) for one in allowed)
    return {one.node.uid: _no_place(one, way, words) for one, words in found if words is not None}


def _no_place(candidate: Candidate, way: Way, why_not: str) -> Verdict:
    message = f"{way.method} is blocked: not all of its pods would have a place: {why_not}"
    return _told(candidate, way.method, Reason.NO_PLACE, message)


def find(look: Look, way: Way, wants: candidates.Wants) -> Found:
    """Look at every node."""
    return candidates.find(look.view, way.method, wants, look.moment, look.roster)


def age_s(candidate: Candidate, condition: str, moment: Moment) -> int | None:
    """Return for how long the machine has had a condition, None when it has not."""
    since = candidate.machine.since(condition)
    return None if since is None else round(moment.since_s(since))


def order(node: Node, machine: Machine | None, way: Way) -> tuple[float, float, str]:
    """Return a sort key: the one that has had the condition longest first (T050, T062)."""
    since = None if machine is None else machine.since(way.condition)
    born = (machine or node).metadata.creation_timestamp if way.is_oldest_first else None
    since_s, born_s = (float("inf") if one is None else one.timestamp() for one in (since, born))
    return since_s, born_s, node.name


def _what_it_takes(candidate: Candidate, machines: int) -> str:
    moved = counted(len(candidate.pods), "pod")
    if not machines:
        return f"{moved} to move, onto other nodes"
    return f"{moved} to move, {counted(machines, 'machine')} first"


def _without(found: Found, refusals: Mapping[str, Verdict]) -> Found:
    """Those that stay say why."""
    judged = tuple(
        one
        if one.candidate is None or one.candidate.node.uid not in refusals
        else Judged(refusals[one.candidate.node.uid])
        for one in found.judged
    )
    return Found(found.method, judged)


def _told(
    candidate: Candidate, method: Method, reason: Reason, message: str, **evidence: str
) -> Verdict:
    verdict = refused(candidate, method, reason, message)
    return msgspec.structs.replace(
        verdict,
        event=BLOCKED,
        also_on=(ref_of(candidate.machine),),
        evidence={"machine": candidate.machine.name, **evidence},
    )
