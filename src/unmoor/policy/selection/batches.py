"""Selects the candidates whose turn has come, and those that one command may take together."""

from collections.abc import Iterable, Mapping, Sequence

from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import budget_accounting, table
from unmoor.policy.holds.find import find_verdicts
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.schedules.drain_timing import find_in_other_domains
from unmoor.policy.types import Candidate, CandidateScan, reject_candidate, to_verdict
from unmoor.steps.verdict import Reason, Verdict

_TURNS_AND_BUDGETS = table.TURNS + table.BUDGETS


def select_within_budgets(
    ctx: DisruptionContext,
    scan: CandidateScan,
    ordered: Sequence[Candidate],
    reason: str,
    already_selected: Iterable[Candidate] = (),
) -> tuple[CandidateScan, tuple[Candidate, ...]]:
    """Select, in order, the nodes that budgets allow together. The others get a blocking verdict.

    ``reason`` is a reason that budgets can list, such as ``Drifted``. The ``already_selected``
    nodes may join the same command, so they consume budgets first.
    """
    holds = HoldContext.for_pass(ctx, scan.method)
    holds.reason = reason
    scan, eligible = _exclude(scan, ordered, find_verdicts(holds, ordered, table.TURNS))
    if not ctx.follows_karpenter:
        scan, eligible = _exclude(scan, eligible, find_in_other_domains(eligible, scan.method))
    scan, eligible = _filter_job_limits(ctx, scan, eligible)
    held = budget_accounting.admit(holds, eligible, already_selected)
    return _exclude(scan, eligible, {c.node.uid: to_verdict(c, scan.method, h) for c, h in held})


def filter_individually_allowed(
    ctx: DisruptionContext, scan: CandidateScan, ordered: Sequence[Candidate]
) -> tuple[CandidateScan, tuple[Candidate, ...]]:
    """Return the nodes that budgets allow individually. The others get a verdict.

    No budget is consumed, so a node that cannot be removed does not block another.
    """
    holds = HoldContext.for_pass(ctx, scan.method)
    return _exclude(scan, ordered, find_verdicts(holds, ordered, _TURNS_AND_BUDGETS))


def _filter_job_limits(
    ctx: DisruptionContext, scan: CandidateScan, ordered: tuple[Candidate, ...]
) -> tuple[CandidateScan, tuple[Candidate, ...]]:
    """The nodes of a command share the retries that a Job has left."""
    cache = ctx.candidate_cache
    work = ((candidate, cache.get_work_pods(candidate.node.name)) for candidate in ordered)
    excluded = {
        candidate.node.uid: reject_candidate(candidate, scan.method, Reason.RUNNING_WORK, message)
        for candidate, message in cache.running_work.find_over_job_limits(work)
    }
    return _exclude(scan, ordered, excluded)


def _exclude(
    scan: CandidateScan, ordered: Sequence[Candidate], verdicts: Mapping[str, Verdict]
) -> tuple[CandidateScan, tuple[Candidate, ...]]:
    remaining = tuple(candidate for candidate in ordered if candidate.node.uid not in verdicts)
    return scan.with_verdicts(verdicts), remaining
