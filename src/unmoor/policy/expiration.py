"""Which nodes have lived for long enough? (001:54, spec 3.1, R6)

The Machine's ``MachineExpired`` condition says so; only a provisioner with
``ttlSecondsUntilExpired`` makes a node go, and expiration is as gentle as any other method.

Must not: set the condition (``lifecycle``).
"""

from __future__ import annotations

from unmoor.model import names
from unmoor.model.duration import format_duration
from unmoor.model.machine import MACHINE_EXPIRED
from unmoor.model.moment import Moment
from unmoor.policy import budgets, graceful, lifetime
from unmoor.policy.command import Candidate, Proposal, refused, wanted
from unmoor.policy.graceful import Way
from unmoor.policy.look import Look
from unmoor.policy.verdict import Method, Reason, Verdict

WAY = Way(
    Method.EXPIRATION, MACHINE_EXPIRED, names.MARK_EXPIRED, budgets.EXPIRED, is_oldest_first=True
)
"""Many expire in the same second after a restart, a shortened TTL, or in a plan for later."""


def propose(look: Look) -> Proposal:
    """Return one command for all expired nodes without pods, else for the one expired longest."""
    found = graceful.find(look, WAY, wants)
    why = {
        one.node.uid: f"older than ttlSecondsUntilExpired ({format_duration(_ttl_s(one) or 0)})"
        for one in found.candidates
    }
    return graceful.propose(look, WAY, wants, found, why)


def wants(candidate: Candidate, moment: Moment) -> Verdict:
    """Say whether the node has expired."""
    node, ttl_s = candidate.node, _ttl_s(candidate)
    if ttl_s is None:
        message = f"provisioner {candidate.provisioner.name} does not set ttlSecondsUntilExpired"
        return refused(candidate, Method.EXPIRATION, Reason.NOT_CONFIGURED, message)
    expired_s = graceful.age_s(candidate, MACHINE_EXPIRED, moment)
    if expired_s is None:
        message = f"node {node.name} has not expired (its TTL is {format_duration(ttl_s)})"
        return refused(candidate, Method.EXPIRATION, Reason.NOT_EXPIRED, message, ttl_s=ttl_s)
    if (others := graceful.others_mark(candidate, WAY)) is not None:
        return others
    message = (
        f"node {node.name} has been expired for {format_duration(expired_s)} "
        f"(its TTL is {format_duration(ttl_s)})"
    )
    return wanted(
        candidate, Method.EXPIRATION, Reason.EXPIRED, message, expired_s=expired_s, ttl_s=ttl_s
    )


def _ttl_s(candidate: Candidate) -> int | None:
    return lifetime.ttl_s(candidate.machine, candidate.provisioner)
