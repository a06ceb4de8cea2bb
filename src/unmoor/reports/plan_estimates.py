"""Completes a plan with its estimates. One that fails is left out, and the plan says so."""

from collections.abc import Mapping

from msgspec.structs import replace

from unmoor.analysis.plan import comparisons
from unmoor.analysis.plan.build import PlanDraft, build_bound
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.reports.processes import JobFailure, Progress, run_job, start_jobs

MIN_PARALLEL_NODES = 20
"""For a smaller cluster, starting a process takes about as long as an estimate."""


def complete_plan(
    draft: PlanDraft,
    progress: Progress,
    without_what_if: Projection | None = None,
    *,
    may_fork: bool = True,
    with_bound: bool = True,
) -> PlanDocument:
    """Return the whole plan. It does not depend on where or in which order the estimates run."""
    jobs = comparisons.list_estimates(draft, without_what_if, comparisons.EstimateBudgets())
    is_parallel = may_fork and draft.document.before.nodes >= MIN_PARALLEL_NODES
    return run_estimates(draft, jobs, progress, is_parallel=is_parallel, with_bound=with_bound)


def run_estimates(
    draft: PlanDraft,
    jobs: Mapping[str, comparisons.Estimate],
    progress: Progress,
    *,
    is_parallel: bool,
    with_bound: bool,
) -> PlanDocument:
    """Return the plan with the results of these jobs, and a caution for each one that failed."""
    fields: comparisons.PlanFields = {}
    with start_jobs(jobs if is_parallel else {}, progress) as finishing:
        if with_bound:
            progress("computing the lower bound")
            fields["bound"] = build_bound(draft)
        results = dict(finishing)
    failures = []
    for name, job in jobs.items():
        result = results[name] if is_parallel else run_job(job, progress)
        if isinstance(result, JobFailure):
            failures.append(f"The {name} is missing, because it {result.problem}.")
        else:
            fields |= result
    plan = comparisons.add_estimates(draft, fields)
    if not failures:
        return plan
    return replace(plan, cautions=tuple(failures), warnings=(*failures, *plan.warnings))
