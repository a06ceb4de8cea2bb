"""Predicts whether an eviction fails a Job, or loses a part of its work.

The Job controller counts an evicted pod as failed, unless ``podFailurePolicy`` says otherwise. The
pod is assumed not to finish within its grace period.
"""

from unmoor.engine.pods.replacement import get_owner
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Job, PodFailureRule
from unmoor.model.karpenter.api import Origin
from unmoor.model.moment import MINUTE, Moment, add_seconds, rfc3339
from unmoor.model.requirement import IN, parse_int
from unmoor.model.state.snapshot import View

DEFAULT_BACKOFF_LIMIT = 6
EVICTION_EXIT_CODES = (143, 137)
"""The exit codes of a container that is stopped by SIGTERM, and by SIGKILL."""
RESTART_S = 5 * MINUTE
"""What a restart is taken to cost beyond the lost work, since the new pod may need a new node."""
MAX_DEADLINE_SHARE = 0.1
"""How long a Job still needs is unknown, so a restart may use only this much of its time left."""


def get_remedy(view: View, pod: Pod) -> str:
    """Name the annotation that the Karpenter of the pod's pool reads, as unmoor reads both."""
    node = view.node(pod.node_name)
    pool = view.node_pool(node.node_pool_name) if node else None
    is_provisioner = pool is not None and pool.origin is Origin.PROVISIONER
    return (
        "make the first rule of its podFailurePolicy ignore the DisruptionTarget condition, or "
        f"annotate its pods with {names.DO_NOT_EVICT if is_provisioner else names.DO_NOT_DISRUPT}: "
        '"true"'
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


def has_no_retry(job: Job) -> bool:
    """Return whether the first eviction of any run fails the Job, or one of its indexes."""
    actions, limits = _get_actions(job), (job.spec.backoff_limit, job.spec.backoff_limit_per_index)
    return bool(actions & {"FailJob", "FailIndex"}) or (actions != {"Ignore"} and 0 in limits)


def describe_last_workers(view: View, job: Job) -> str:
    """Return a message if the Job is a work queue that creates no more pods, or ""."""
    if job.spec.completions is not None or job.is_finished:
        return ""
    # The status counts a pod only some time after it has succeeded.
    phases = (pod.status.phase for pod in view.pods_owned_by(job.uid))
    if not job.status.succeeded and "Succeeded" not in phases:
        return ""
    return (
        f"Job {'/'.join(job.key)} has no spec.completions and one of its pods has succeeded, so it "
        "does not run an evicted pod again"
    )


def describe_missed_deadline(view: View, pod: Pod, moment: Moment) -> str:
    """Return a message if starting the pod again may make its Job miss its deadline, or ""."""
    job = get_owner(view, pod)
    if not isinstance(job, Job) or job.is_finished or job.spec.active_deadline_seconds is None:
        return ""
    deadline = add_seconds(
        job.status.start_time or job.created_at, job.spec.active_deadline_seconds
    )
    left_s = (deadline - moment.wall).total_seconds()
    lost_s = moment.since_s(pod.status.start_time or moment.wall) + RESTART_S
    if left_s <= 0 or lost_s <= MAX_DEADLINE_SHARE * left_s:
        return ""
    return (
        f"an eviction may fail Job {'/'.join(job.key)}: the pod would start again, and the Job's "
        f"activeDeadlineSeconds end at {rfc3339(deadline)}"
    )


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
