"""Predicts whether an eviction fails a Job.

The Job controller counts an evicted pod as failed, unless ``podFailurePolicy`` says otherwise. The
pod is assumed not to finish within its grace period.
"""

from __future__ import annotations

from unmoor.engine.pods.replacement import get_owner
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Job, PodFailureRule
from unmoor.model.requirement import IN, parse_int
from unmoor.model.state.snapshot import View

DEFAULT_BACKOFF_LIMIT = 6
EVICTION_EXIT_CODES = (143, 137)
"""The exit codes of a container that is stopped by SIGTERM, and by SIGKILL."""
REMEDY = (
    "make the first rule of its podFailurePolicy ignore the DisruptionTarget condition, or "
    f'annotate its pods with {names.DO_NOT_EVICT}: "true"'
)


def get_affected_job(view: View, pod: Pod) -> Job | None:
    """Return the running Job that would count the pod's eviction as a failure, if any."""
    job = get_owner(view, pod)
    if not isinstance(job, Job) or job.is_finished or _get_actions(job) == {"Ignore"}:
        return None
    return job


def describe_job_failure(view: View, pod: Pod, evictions: int = 1) -> str:
    """Return why evicting the pod fails its Job, or "".

    ``evictions`` is the number of the Job's pods that are evicted together, including this one.
    """
    if (job := get_affected_job(view, pod)) is None:
        return ""
    spec, actions, name = job.spec, _get_actions(job), f"Job {'/'.join(job.key)}"
    limit, index_limit = spec.backoff_limit, spec.backoff_limit_per_index
    if limit is None and index_limit is None:
        limit = DEFAULT_BACKOFF_LIMIT
    if "FailJob" in actions:
        return f"an eviction fails {name}: it matches a FailJob rule of podFailurePolicy"
    if limit is not None and (failures := job.status.failed + evictions) > limit:
        return f"an eviction fails {name}: failure {failures} exceeds its backoffLimit of {limit}"
    if "FailIndex" in actions:
        return (
            f"an eviction fails an index of {name}: it matches a FailIndex rule of podFailurePolicy"
        )
    failures = (parse_int(pod.metadata.annotations.get(names.JOB_INDEX_FAILURES, "")) or 0) + 1
    if index_limit is not None and failures > index_limit:
        return (
            f"an eviction fails an index of {name}: failure {failures} exceeds its "
            f"backoffLimitPerIndex of {index_limit}"
        )
    return ""


def _get_actions(job: Job) -> set[str]:
    """Return the action of the first matching rule, for each likely exit code."""
    rules = job.spec.pod_failure_policy.rules
    return {
        next((rule.action for rule in rules if _matches(rule, code)), "Count")
        for code in EVICTION_EXIT_CODES
    }


def _matches(rule: PodFailureRule, exit_code: int) -> bool:
    if (codes := rule.on_exit_codes) is not None:
        return (exit_code in codes.values) == (codes.operator == IN)
    return any(c.type == "DisruptionTarget" and c.status == "True" for c in rule.on_pod_conditions)
