"""Decides whether a surge has failed, and explains why.

A denied patch fails a requested surge at once, and a refused replacement fails it after a
minute. A temporary
obstacle, such as a rollout or a quota under which pods take turns, is waited out until
``timing.surgeTimeout``.
"""

from collections.abc import Sequence
from datetime import datetime

from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import full_quotas, surge, surge_eligibility, surge_timeout
from unmoor.drain.surges.surge_eligibility import SurgeDecision
from unmoor.drain.surges.surge_rejections import (
    MAX_REJECTION_CHARS,
    PERMISSION_REMEDY,
    describe_rejection,
    find_rejection,
)
from unmoor.drain.workloads import deployments, workload_health
from unmoor.drain.workloads.workload_health.pod_status import CONFIG_ERROR
from unmoor.model import kinds, names
from unmoor.model.config.settings import SURGE_TIMEOUT
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import PULL_ERRORS
from unmoor.model.core.workload import Deployment
from unmoor.model.memo import memoize
from unmoor.model.message import Message
from unmoor.model.moment import MIN_TIME, Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.steps.verdict import Method, Reason, Verdict

ADMISSION_GRACE_S = 60.0
"""Lets a webhook restart. A ReplicaSet doubles its delay, and retries after about 20 and 41 s."""


def find_failure(
    view: View, pod: Pod, moment: Moment, started: datetime | None = None
) -> str | None:
    """Return why the pod's surge cannot start or has failed.

    ``started`` is when the drain of its node began.
    """
    if not pod.is_released:
        return _find_release_failure(view, pod, moment, started)
    if not (surge_timeout.has_timed_out(view, pod, moment) or _is_refused(view, pod, moment)):
        return None
    if surge.is_replaced(view, pod):
        return _describe_refused_eviction(view, pod)
    return _describe_refused_replacement(view, pod) or _describe_timeout(view, pod)


def _find_release_failure(
    view: View, pod: Pod, moment: Moment, started: datetime | None
) -> str | None:
    if (request := surge_eligibility.decide(view, pod)) is None:
        return None
    timeout_s = view.settings.timing.surge_timeout_s
    if request.is_rollout:
        waiting_since = max(_get_rollout_start(view, pod, moment), started or MIN_TIME)
        return None if moment.is_recent(waiting_since, timeout_s) else request.obstacle
    if request.obstacle:
        return request.obstacle if request.keeps_node else None
    if (problem := find_rejection(view, pod, moment)) is None:
        return None
    is_worth_retrying = not problem.is_denial and moment.is_recent(started, timeout_s)
    return None if is_worth_retrying else f"it cannot be released {describe_rejection(problem)}"


def _get_rollout_start(view: View, pod: Pod, moment: Moment) -> datetime:
    """Return when the latest revision got its first pod. A rollback reuses an old ReplicaSet."""
    starts = []
    for revision in deployments.list_other_revisions(view, pod):
        is_failing = find_condition(revision.status.conditions, "ReplicaFailure") is not None
        created = (replica.created_at for replica in view.pods_owned_by(revision.uid))
        starts.append(min(created, default=revision.created_at if is_failing else moment.wall))
    return max(starts)


def _is_refused(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a quota or a webhook refuses the replacement, so that waiting is in vain.

    A best-effort surge still gets the whole timeout.
    """
    replica_sets = surge.list_replica_sets(view, pod)
    if moment.is_recent(surge.get_since(pod), ADMISSION_GRACE_S):
        return False
    refused = [rs for rs in replica_sets if workload_health.describe_refusal(view, rs)]
    if not refused or surge.has_replacement(view, pod):
        return False
    if surge_eligibility.is_marked_best_effort(view, pod):
        return False
    if any(map(workload_health.get_quota_refusal, refused)):
        has_fallback = surge_eligibility.has_fallback(view, pod)
        return not has_fallback and full_quotas.is_lasting(view, pod, moment)
    return True


def _describe_refused_eviction(view: View, pod: Pod) -> str | None:
    eviction = view.observation(QueryKind.EVICTION, pod.uid)
    if eviction is None or eviction.problem is None:
        return None
    return f"its eviction is still refused: {truncate_text(eviction.problem.message)}"


def _describe_refused_replacement(view: View, pod: Pod) -> str | None:
    for replica_set in surge.list_replica_sets(view, pod):
        failure = find_condition(replica_set.status.conditions, "ReplicaFailure")
        if failure is not None and failure.is_true and replica_set.spec.desired:
            message = truncate_text(failure.message, MAX_REJECTION_CHARS)
            return f"its replacement cannot be created: {message}"
    return None


@memoize(key=surge.by_surge)
def _find_late_replica(view: View, pod: Pod) -> Pod | None:
    """A replica that was unready before the release is older than the surge's new pods."""
    replicas = surge.list_replacing_pods(view, pod)
    waiting = (replica for replica in replicas if not surge.keeps_serving(view, replica))
    return max(waiting, key=lambda replica: (replica.created_at, replica.name), default=None)


def _describe_timeout(view: View, pod: Pod) -> str:
    limit = workload_health.describe_timeout(
        view, SURGE_TIMEOUT, surge_timeout.get_extended_start_time(view, pod)
    )
    if (late := _find_late_replica(view, pod)) is None:
        return f"its Deployment did not become available within {limit}"
    if not late.node_name:
        return f"pod {late.name} was not scheduled within {limit}; see its events"
    if late.is_ready:
        return f"pod {late.name} is on node {late.node_name}, which must finish its drain first"
    revision = pod.metadata.annotations.get(names.SURGE_HASH)
    if late.metadata.labels.get(names.POD_TEMPLATE_HASH) != revision:
        return f"pod {late.name} of a rollout did not become ready within {limit}; see its events"
    if error := workload_health.get_start_error(late):
        return f"pod {late.name} did not become ready within {limit}, and is in {error}"
    return (
        f"pod {late.name} did not become ready within {limit}, and may wait for a lock that the "
        "old pod holds"
    )


def describe_problem(view: View, pod: Pod, moment: Moment) -> str | None:
    """Say that the new pod of a running surge is failing or late."""
    limit_s = workload_health.get_start_limit_s(view, pod)
    found = (
        workload_health.describe_failure(p, limit_s, moment) for p in surge.list_new_pods(view, pod)
    )
    return next(
        (f"{surge.describe_wait(pod)}, but {failure}" for failure in found if failure), None
    )


def describe_obstacle_remedy(view: View, pod: Pod, decision: SurgeDecision) -> str:
    """Return the action that frees a node which is kept because its pod cannot surge yet."""
    if view.identity.awaits_surge_kinds:
        return PERMISSION_REMEDY
    if decision.is_rollout:
        return "finish or undo its rollout"
    _, source = surge_eligibility.get_annotation(view, pod) or ("", "the pod")
    return f"set the annotation {names.SURGE} of {source} to true, false or best-effort"


def describe_remedy(view: View, pod: Pod) -> str:
    """Without a surge, a pod that lacks its image or its configuration would still not start."""
    request = None if pod.is_released else surge_eligibility.decide(view, pod)
    if request and request.obstacle and request.keeps_node:
        return describe_obstacle_remedy(view, pod, request)
    new_pods = surge.list_new_pods(view, pod) if pod.is_released else ()
    errors = {workload_health.get_start_error(new) for new in new_pods}
    if not errors.isdisjoint(PULL_ERRORS):
        return "fix the new pod's image, or its access to the registry"
    if CONFIG_ERROR in errors:
        return "fix the Secret or the ConfigMap that the new pod needs"
    deployment = deployments.get_deployment(view, pod) or pod
    if new_pods and isinstance(deployment, Deployment) and _has_only_standbys(view, deployment):
        opt_out = workload_health.describe_opt_out(new_pods[0])
        return f"fix the new pod; if only one replica is ever ready, {opt_out}"
    is_held = pdb_checks.is_eviction_blocked(view, pod)
    return (
        "fix the new pod; if it can start only once the old one has stopped, "
        f"{'relax its PDB, and ' if is_held else ''}run "
        f"kubectl annotate --overwrite -n {pod.namespace} {type(deployment).__name__.lower()}/"
        f"{deployment.name} {names.SURGE}=false"
    )


def _has_only_standbys(view: View, deployment: Deployment) -> bool:
    """Without a surge, the only ready pod of several would still be held as the last one."""
    return deployment.spec.desired > 1 and surge.count_serving_with_released(view, deployment) == 1


def build_failure_verdict(
    view: View, node: Node, failed: Sequence[Pod], method: Method, cause: str
) -> Verdict:
    """``cause`` is that of the first of the ``failed`` pods."""
    name = "/".join(failed[0].key)
    owners = sorted({surge.get_replica_set_uid(view, p) for p in failed})
    cause = f"the surge of pod {name} failed, so it stays on node {node.name}: {cause}"
    return Verdict(
        subject=kinds.object_ref(node),
        method=method,
        reason=Reason.SURGE_FAILED,
        message=f"{cause}; {describe_remedy(view, failed[0])}",
        parts=Message(cause),
        evidence={"pod": name, "failedOwners": " ".join(owners)},
        failed_owners=tuple(owners),
        event="SurgeFailed",
        is_warning=True,
        also_publish_on=(kinds.object_ref(failed[0]),),
    )
