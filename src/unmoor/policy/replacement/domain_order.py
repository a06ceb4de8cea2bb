"""Makes expiration and drift finish one topology domain before they start the next.

The domain of the method's last command comes first. Its nodes hold up the other domains while they
only wait their turn, but not while they are blocked.
"""

from collections.abc import Sequence

from unmoor.model.disruption import Disruption
from unmoor.model.moment import MINUTE
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.schedules import domains
from unmoor.policy.schedules.domains import Domain
from unmoor.policy.types import Candidate, CandidateScan, reject_candidate
from unmoor.steps.verdict import Method, Reason, Verdict

BRIEF_S = 10 * MINUTE
"""A wait without a known end holds up other domains for this long after the last command."""
_TIMED_WAITS = frozenset({Reason.PACE, Reason.ROLLOUT_WAITING})


class DomainOrder:
    """The current domains of one method, for the keys that these candidates' pools name."""

    def __init__(
        self, ctx: DisruptionContext, method: Method, candidates: Sequence[Candidate]
    ) -> None:
        self._ctx = ctx
        pools = {candidate.node_pool.name: candidate.node_pool for candidate in candidates}
        keys = filter(None, {domains.get_key(pool) for pool in pools.values()})
        found = {key: domains.find_last_command(ctx.view, key, method) for key in keys}
        self._last = {key: command for key, command in found.items() if command}

    def is_elsewhere(self, candidate: Candidate) -> bool:
        domain = domains.get_drain_domain(candidate) if self._last else None
        return domain is not None and self._get_current(domain.key) not in {None, domain}

    def check(self, scan: CandidateScan, allowed: Sequence[Candidate]) -> dict[str, Verdict]:
        """Return a verdict, by UID, for each node that waits for the rest of the current domain."""
        elsewhere = [*filter(self.is_elsewhere, allowed)]
        remaining = self._find_waiting(scan) if elsewhere else {}
        verdicts = {}
        for candidate in elsewhere:
            key = domains.get_key(candidate.node_pool)
            if (held := remaining.get(key)) is None:
                continue
            value = self._last[key].spec.domains[key]
            message = (
                f"{scan.method} first finishes {value} ({key}), where node {held.subject.name} "
                f"waits: {held.body}"
            )
            until = {name: held.evidence[name] for name in held.evidence.keys() & {"until"}}
            verdicts[candidate.node.uid] = reject_candidate(
                candidate, scan.method, Reason.OTHER_DOMAIN, message, domain=value, **until
            )
        return verdicts

    def _get_current(self, key: str) -> Domain | None:
        return Domain(key, last.spec.domains[key]) if (last := self._last.get(key)) else None

    def _find_waiting(self, scan: CandidateScan) -> dict[str, Verdict]:
        """Return the verdict of a node that will go in the current domain, by topology key."""
        waiting: dict[str, Verdict] = {}
        for result in scan.results:
            candidate = self._ctx.candidate_cache.candidates.get(result.verdict.subject.name)
            domain = domains.get_drain_domain(candidate) if candidate else None
            if result.candidate or domain is None or domain != self._get_current(domain.key):
                continue
            if all(self._is_wait(v, self._last[domain.key]) for v in result.verdicts):
                waiting.setdefault(domain.key, result.verdict)
        return waiting

    def _is_wait(self, verdict: Verdict, last: Disruption) -> bool:
        if verdict.reason in _TIMED_WAITS and "until" in verdict.evidence:
            return True
        is_recent = last.ended_at is None or self._ctx.moment.is_recent(last.ended_at, BRIEF_S)
        # A node that waits for a domain or a command must not hold up others in turn.
        is_queued = verdict.reason in {Reason.OTHER_DOMAIN, Reason.COMMAND_RUNNING}
        return is_recent and verdict.ends_soon and not is_queued
