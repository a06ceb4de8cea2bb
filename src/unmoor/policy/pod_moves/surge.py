"""Evaluates the progress of a surge, from the marks on the released pod and from its Deployment.

A *released* pod has lost its ``pod-template-hash`` label, so its ReplicaSet no longer owns it and
has created another. Services and PDBs still select it. Everything is recorded on the pod, so any
process can finish or undo the surge.

A denied patch fails a surge at once, and a refused replacement within a minute. A temporary
obstacle, such as a rollout or a quota under which pods take turns, is waited out until
``timing.surgeTimeout``.

The released pod goes as soon as its Deployment no longer needs it, as after a scale-down, or when a
spot warning arrives. If Karpenter drains the node, it may launch a node for that pod, which then
stays empty.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from unmoor.model import kinds, names
from unmoor.model.config.settings import SURGE_TIMEOUT
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import compute_pdb_counts
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment, ReplicaSet
from unmoor.model.disruption import Disruption, NodeExclusion
from unmoor.model.failures import FailureCause
from unmoor.model.message import Message
from unmoor.model.moment import (
    HOUR,
    MAX_TIME,
    MIN_TIME,
    Moment,
    add_seconds,
    exponential_delay_s,
    to_utc,
)
from unmoor.model.requirement import parse_int
from unmoor.model.state.observations import Problem, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.drain import drain, voluntary_drain
from unmoor.policy.drain.pod_protection import get_pod_protection
from unmoor.policy.modes.modes import get_mode
from unmoor.policy.modes.ownership import is_managed_node
from unmoor.policy.pod_moves import last_replica, surge_eligibility, workload_health
from unmoor.policy.pod_moves.surge_eligibility import (
    MAX_REJECTION_CHARS,
    describe_rejection,
    is_denial,
)
from unmoor.policy.verdict import Method, Reason, Verdict

QUOTA_GRACE_S = 10.0
"""A ReplicaSet retries several times within this period, so one failed request ends no surge."""
ADMISSION_GRACE_S = 45.0
"""Lets a webhook restart. A ReplicaSet doubles its delay, and retries after about 20 and 41 s."""
MAX_EXTENDED_TIMEOUT_S = HOUR
"""The old pod serves meanwhile, but its node uses the budget."""
FAILED_OWNERS = "failedOwners"
"""The evidence key for the UIDs of the ReplicaSets whose surges failed, separated by spaces."""
REJECTION_TTL_S = 30.0
"""A rejected patch fails the pod's surge for this long. Then the next one is sent."""


def list_released(view: View, node_name: str) -> list[Pod]:
    return [pod for pod in view.pods_on(node_name) if pod.is_released and not pod.is_deleting]


def list_open(view: View, node: Node, moment: Moment) -> list[Pod]:
    """Return the node's pods whose surges are running, or are yet to start.

    A surge with a fallback counts only once it has failed, so that it usually delays no other pod.
    """

    def is_open(pod: Pod) -> bool:
        if surge_eligibility.has_fallback(view, pod) and not list_failures(view, pod):
            return False
        if pod.is_released:
            return not (pod.is_deleting or is_replaced(view, pod))
        request = surge_eligibility.decide(view, pod)
        is_expected = request is not None and (request.keeps_node or not request.obstacle)
        return is_expected and not (get_pod_protection(pod, moment) or awaits_pdb(view, pod))

    return [*filter(is_open, view.pods_on(node.name))]


def awaits_pdb(view: View, pod: Pod) -> bool:
    """Return whether a PDB keeps the pod's surge from starting."""
    pdbs = drain.get_pdbs(view, pod)
    return drain.is_blocked_by_pdbs(pod, pdbs) and not (
        len(pdbs) == 1 and surge_eligibility.passes_pdb(view, pod, pdbs[0])
    )


def is_requested_on(view: View, node_name: str) -> bool:
    pods = view.pods_on(node_name)
    return any(pod.is_released or surge_eligibility.decide(view, pod) for pod in pods)


def list_replica_sets(view: View, pod: Pod) -> list[ReplicaSet]:
    """Return the ReplicaSets of a released pod's Deployment."""
    owners = (ref for ref in pod.metadata.owner_references if not ref.controller)
    return [rs for ref in owners for rs in view.replica_sets_owned_by(ref.uid)]


def find_adopter(view: View, pod: Pod) -> ReplicaSet | None:
    """Return the released pod's ReplicaSet if it still exists, with or without an owner."""
    revision = pod.metadata.annotations.get(names.SURGE_HASH)
    replica_sets = list_replica_sets(view, pod) or view.all(kinds.REPLICA_SETS).values()
    if revision:
        for replica_set in replica_sets:
            is_same = replica_set.metadata.labels.get(names.POD_TEMPLATE_HASH) == revision
            if is_same and replica_set.namespace == pod.namespace and not replica_set.is_deleting:
                return replica_set
    return None


def is_restored(pod: Pod) -> bool:
    """Return whether the pod has its label back. It is released until it is adopted."""
    return pod.has_surge_marks and names.POD_TEMPLATE_HASH in pod.metadata.labels


def is_leaving(view: View, node: Node) -> bool:
    """Return whether the node goes whatever happens to its surges."""
    mode = get_mode(view.identity)
    is_removed = mode.is_being_removed(view, node) or mode.is_disrupted_by_another(view, node)
    return is_removed or voluntary_drain.is_interrupted(view, node)


def list_unreleased(view: View, replica_sets: Iterable[ReplicaSet]) -> Iterator[Pod]:
    for replica_set in replica_sets:
        owned = view.pods_owned_by(replica_set.uid)
        yield from (p for p in owned if not (p.is_released or p.is_deleting or p.is_terminal))


def _keeps_serving(view: View, replica: Pod) -> bool:
    node = view.node(replica.node_name)
    if node is None or last_replica.was_evicted(view, replica):
        return False
    if not workload_health.is_serving(view, replica):
        return False
    # A replica on the node of a command surges in its turn.
    return not is_losing_pods(view, node) or bool(voluntary_drain.get_draining_command(view, node))


def is_losing_pods(view: View, node: Node) -> bool:
    """Another controller's deleted node counts only once its drain begins, which may be never."""
    is_closed = node.is_cordoned or node.has_taint(names.KARPENTER_DISRUPTED)
    is_untouched = node.is_deleting and not (is_closed or is_managed_node(view, node))
    return is_leaving(view, node) and not is_untouched


def count_serving_with_released(view: View, deployment: Deployment) -> int:
    """Return how many pods of the Deployment are ready, its released ones included."""
    released = (p for p in view.pods_owned_by(deployment.uid) if p.is_released)
    replicas = list_unreleased(view, view.replica_sets_owned_by(deployment.uid))
    ready = sum(workload_health.is_serving(view, pod) for pod in (*released, *replicas))
    return min(ready, deployment.spec.desired)


def get_desired(view: View, pod: Pod) -> int:
    if (deployment := surge_eligibility.get_deployment(view, pod)) is not None:
        return 0 if deployment.is_deleting else deployment.spec.desired
    return sum(rs.spec.desired for rs in list_replica_sets(view, pod))


def get_needed(view: View, pod: Pod) -> int:
    """Return how many ready pods the Deployment needs without its released pod.

    That is at most as many as it had before. A replica that was unready then is not the surge's
    concern, and an autoscaler that counts the released pod would keep adding pods to wait for.
    """
    desired = get_desired(view, pod)
    before = parse_int(pod.metadata.annotations.get(names.SURGE_REPLICAS, "")) or 0
    return min(before, desired) if before > 0 else desired


def count_available(view: View, pod: Pod, replica_sets: Iterable[ReplicaSet]) -> int:
    """Return how many available pods these ReplicaSets of a released pod's Deployment keep."""
    deployment = surge_eligibility.get_deployment(view, pod)
    total = 0
    for replica_set in replica_sets:
        serving = sum(
            _keeps_serving(view, replica) for replica in list_unreleased(view, [replica_set])
        )
        if deployment is None or deployment.spec.min_ready_seconds:
            # Only the ReplicaSet knows which pods have been ready for long enough. Its counts may
            # still include a pod that was just released, but their difference does not.
            status = replica_set.status
            too_new = max(status.ready_replicas - status.available_replicas, 0)
            serving = min(max(serving - too_new, 0), status.available_replicas)
        total += min(serving, replica_set.spec.desired)
    return total


def is_replaced(view: View, pod: Pod) -> bool:
    """Return whether the Deployment has the pods that it needs without the released pod."""
    replica_sets = list_replica_sets(view, pod)
    if not replica_sets and find_adopter(view, pod):
        return False  # The Deployment was deleted with --cascade=orphan.
    available = count_available(view, pod, replica_sets) + _count_released_after(view, pod)
    return available >= get_needed(view, pod)


def _count_released_after(view: View, pod: Pod) -> int:
    """Released pods go in the order of their release, so each can rely on the later ones."""
    if (deployment := surge_eligibility.get_deployment(view, pod)) is None:
        return 0
    turn = get_since(pod), pod.name
    return sum(
        other.is_released and (get_since(other), other.name) > turn and _keeps_serving(view, other)
        for other in view.pods_owned_by(deployment.uid)
        if not is_restored(other)
    )


def get_since(pod: Pod) -> datetime:
    try:
        return to_utc(datetime.fromisoformat(pod.metadata.annotations.get(names.SURGE_SINCE, "")))
    except ValueError:
        return MIN_TIME


def get_replica_set_uid(view: View, pod: Pod) -> str:
    return ((find_adopter(view, pod) if pod.is_released else pod.metadata.controller) or pod).uid


def list_failures(view: View, pod: Pod) -> dict[str, tuple[Disruption, NodeExclusion]]:
    """Return the failed surges of the pod's ReplicaSet since the pod was created, by command.

    An outdated CRD drops the owners from a record, which then counts for every pod of its node.
    """
    node, uid = view.node(pod.node_name), get_replica_set_uid(view, pod)
    on_node = view.failures(FailureCause.SURGE, node.uid) if node else ()
    return {
        command.name: (command, exclusion)
        for command in (*view.failures(FailureCause.WORKLOAD_SURGE, uid), *on_node)
        if pod.created_at <= (command.status.finished_at or MAX_TIME)
        for name, exclusion in command.status.excluded.items()
        if (uid in exclusion.owners if exclusion.owners else name == pod.node_name)
    }


def list_new_pods(view: View, pod: Pod) -> list[Pod]:
    """Return the unready pods for which a released pod waits. Older ones were unready before."""
    replicas = [*list_unreleased(view, list_replica_sets(view, pod))]
    unready = sorted((r for r in replicas if not r.is_ready), key=lambda r: r.created_at)
    missing = get_needed(view, pod) - (len(replicas) - len(unready))
    return unready[-missing:] if missing > 0 else []


def has_error(pod: Pod) -> bool:
    """A crashing container shows no error while it runs, so a restart counts too."""
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    return bool(workload_health.get_start_error(pod)) or any(s.restart_count for s in statuses)


def _get_start_time(view: View, pod: Pod) -> workload_health.StartTime:
    """A new node may have to pull a large image, so a new pod without an error gets more time.

    That is twice the timeout, and twice as much again with each attempt.
    """
    start, new = workload_health.get_start_time(view, pod), list_new_pods(view, pod)
    if not new or any(has_error(replica) or not replica.node_name for replica in new):
        return start
    timeout_s, attempts = view.settings.timing.surge_timeout_s, len(list_failures(view, pod)) + 1
    limit_s = exponential_delay_s(max(timeout_s, start.limit_s), attempts, MAX_EXTENDED_TIMEOUT_S)
    extended = start._replace(limit_s=limit_s, basis="extended, since it shows no error")
    return extended if limit_s > start.limit_s else start


def _get_min_ready_s(view: View, pod: Pod) -> int:
    deployment = surge_eligibility.get_deployment(view, pod)
    return deployment.spec.min_ready_seconds if deployment else 0


def has_timed_out(view: View, pod: Pod, moment: Moment, margin_s: float = 0.0) -> bool:
    timeout_s = workload_health.get_timeout_s(
        view, SURGE_TIMEOUT, _get_start_time(view, pod).limit_s
    )
    return not moment.is_recent(get_since(pod), timeout_s + _get_min_ready_s(view, pod) + margin_s)


def is_late(view: View, pod: Pod, moment: Moment, margin_s: float = 0.0) -> bool:
    """Return whether the surge would have timed out without an extension."""
    start_s = workload_health.get_start_time(view, pod).limit_s
    timeout_s = workload_health.get_timeout_s(view, SURGE_TIMEOUT, start_s)
    return not moment.is_recent(get_since(pod), timeout_s + _get_min_ready_s(view, pod) + margin_s)


def describe_problem(view: View, pod: Pod, moment: Moment) -> str:
    """Say that the new pod of a running surge is failing or late, or return ""."""
    limit_s = workload_health.get_start_limit_s(view, pod)
    found = (workload_health.describe_failure(p, limit_s, moment) for p in list_new_pods(view, pod))
    return next((f"{describe_wait(pod)}, but {failure}" for failure in found if failure), "")


def describe_remedy(view: View, pod: Pod) -> str:
    deployment = surge_eligibility.get_deployment(view, pod) or pod
    is_held = drain.is_blocked_by_pdbs(pod, drain.get_pdbs(view, pod))
    return (
        "fix the new pod; if it can start only once the old one has stopped, "
        f"{'relax its PDB, and ' if is_held else ''}run "
        f"kubectl annotate --overwrite -n {pod.namespace} {type(deployment).__name__.lower()}/"
        f"{deployment.name} {names.SURGE}=false"
    )


def find_failure(view: View, pod: Pod, moment: Moment, started: datetime | None = None) -> str:
    """Return why the pod's surge cannot start or has failed, or "".

    ``started`` is when the drain of its node began.
    """
    if not pod.is_released:
        return _find_release_failure(view, pod, moment, started)
    if not (has_timed_out(view, pod, moment) or _is_refused(view, pod, moment)):
        return ""
    if is_replaced(view, pod):
        eviction = view.observation(QueryKind.EVICTION, pod.uid)
        if eviction is None or eviction.problem is None:
            return ""
        return f"its eviction is still refused: {truncate_text(eviction.problem.message)}"
    for replica_set in list_replica_sets(view, pod):
        failure = find_condition(replica_set.status.conditions, "ReplicaFailure")
        if failure is not None and failure.is_true and replica_set.spec.desired:
            message = truncate_text(failure.message, MAX_REJECTION_CHARS)
            return f"its replacement cannot be created: {message}"
    return _describe_timeout(view, pod)


def _is_refused(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a quota or a webhook refuses the replacement, so that waiting is in vain.

    A pod that would be evicted whatever the cause still gets the whole timeout.
    """
    node, replica_sets = view.node(pod.node_name), list_replica_sets(view, pod)
    if node is None or moment.is_recent(get_since(pod), QUOTA_GRACE_S):
        return False
    refused = [rs for rs in replica_sets if workload_health.describe_refusal(view, rs)]
    if not refused or has_replacement(view, pod):
        return False
    if is_leaving(view, node) or surge_eligibility.is_marked_best_effort(view, pod):
        return False
    if any(map(workload_health.get_quota_refusal, refused)):
        return not (surge_eligibility.has_fallback(view, pod) or _may_get_quota(view, pod))
    return not moment.is_recent(get_since(pod), ADMISSION_GRACE_S)


def has_replacement(view: View, pod: Pod) -> bool:
    return len([*list_unreleased(view, list_replica_sets(view, pod))]) >= get_needed(view, pod)


def _may_get_quota(view: View, pod: Pod) -> bool:
    """Return whether another pod of the namespace is about to free quota, or may just have.

    A ReplicaSet keeps its condition until its next attempt. By then, the only trace of a pod that
    has gone is its successor, which became ready at most a grace period earlier.
    """
    since = get_since(pod)

    def is_changing(other: Pod) -> bool:
        if other.is_deleting or other.is_released:
            return other.is_deleting or has_replacement(view, other)
        ready_at = other.ready_changed_at if other.is_ready else None
        return (
            ready_at is not None and add_seconds(ready_at, other.grace_s + QUOTA_GRACE_S) >= since
        )

    neighbors = (p for p in view.all(kinds.PODS).values() if p.namespace == pod.namespace)
    return any(map(is_changing, neighbors))


def _find_release_failure(view: View, pod: Pod, moment: Moment, started: datetime | None) -> str:
    decision, timeout_s = surge_eligibility.decide(view, pod), view.settings.timing.surge_timeout_s
    if decision is None:
        return ""
    if decision.is_rollout:
        since = max(_get_rollout_start(view, pod, moment), started or MIN_TIME)
        return "" if moment.is_recent(since, timeout_s) else decision.obstacle
    if decision.obstacle:
        return decision.obstacle if decision.keeps_node else ""
    problem = find_rejection(view, pod, moment)
    if problem and (is_denial(problem) or not moment.is_recent(started, timeout_s)):
        return f"it cannot be released {describe_rejection(problem)}"
    return ""


def _get_rollout_start(view: View, pod: Pod, moment: Moment) -> datetime:
    """Return when the latest revision got its first pod. A rollback reuses an old ReplicaSet."""
    starts = []
    for revision in surge_eligibility.list_other_revisions(view, pod):
        is_failing = find_condition(revision.status.conditions, "ReplicaFailure") is not None
        created = (replica.created_at for replica in view.pods_owned_by(revision.uid))
        starts.append(min(created, default=revision.created_at if is_failing else moment.wall))
    return max(starts)


def find_rejection(view: View, pod: Pod, moment: Moment) -> Problem | None:
    """Return why the last patch of the pod was rejected, if that was a short while ago."""
    write = view.observation(QueryKind.WRITE, pod.uid)
    return write.problem if write and moment.mono < write.at.after(REJECTION_TTL_S) else None


def _describe_timeout(view: View, pod: Pod) -> str:
    limit = workload_health.describe_timeout(view, SURGE_TIMEOUT, _get_start_time(view, pod))
    # A replica that was unready before the release is older than those that the surge waits for.
    replicas = list_unreleased(view, list_replica_sets(view, pod))
    waiting = (replica for replica in replicas if not _keeps_serving(view, replica))
    late = max(waiting, key=lambda replica: (replica.created_at, replica.name), default=None)
    if late is None:
        return f"its Deployment did not become available within {limit}"
    if not late.node_name:
        return f"pod {late.name} was not scheduled within {limit}; see its events"
    if late.is_ready:
        return f"pod {late.name} is on node {late.node_name}, which must finish its drain first"
    if late.metadata.labels.get(names.POD_TEMPLATE_HASH) != pod.metadata.annotations.get(
        names.SURGE_HASH
    ):
        return f"pod {late.name} of a rollout did not become ready within {limit}; see its events"
    if error := workload_health.get_start_error(late):
        return f"pod {late.name} did not become ready within {limit}, and is in {error}"
    return (
        f"pod {late.name} did not become ready within {limit}, and may wait for a lock that the "
        "old pod holds"
    )


def is_pdb_closed_by_release(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether the pod's PDB would allow its eviction once it is restored.

    A PDB that counts in replicas expects no pods while none of them has a controller, and then it
    allows nothing. That lasts for as long as the ReplicaSet cannot create the new pod.
    """
    pdbs = drain.get_pdbs(view, pod)
    if len(pdbs) != 1 or pdbs[0].status.expected_pods or not pod.is_ready:
        return False
    adopter, problem = find_adopter(view, pod), find_rejection(view, pod, moment)
    if adopter is None or (problem and is_denial(problem)) or any(list_unreleased(view, [adopter])):
        return False
    _, allowed = compute_pdb_counts(
        pdbs[0].spec, adopter.spec.desired, pdbs[0].status.current_healthy
    )
    return allowed > 0


def is_held_by_pdb(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a PDB refuses the eviction, and there is no use in waiting for it."""
    pdbs = drain.get_pdbs(view, pod)
    # A PDB can show an accepted eviction before the pod does.
    is_recorded = any(pod.name in pdb.status.disrupted_pods for pdb in pdbs)
    if is_recorded or last_replica.was_evicted(view, pod):
        return False
    if not drain.is_blocked_by_pdbs(pod, pdbs) or is_pdb_closed_by_release(view, pod, moment):
        return False
    return pdbs[0].needs_all_pods or (pod.is_released and has_timed_out(view, pod, moment))


def may_release(
    view: View, pod: Pod, deployment: Deployment, releasing: int, moment: Moment
) -> bool:
    """Return whether the Deployment's ``maxSurge`` allows one more released pod.

    ``releasing`` of its pods are released in the same step. Nodes drain in parallel, so the pods on
    the command's earlier nodes count too.
    """
    released = sum(p.is_released and not p.is_deleting for p in view.pods_owned_by(deployment.uid))
    node = view.node(pod.node_name)
    command = voluntary_drain.get_draining_command(view, node) if node else None
    order = [ref.name for ref in command.nodes] if command else [pod.node_name]
    earlier = set(order[: order.index(pod.node_name)])
    siblings = list_unreleased(view, view.replica_sets_owned_by(deployment.uid))
    unprotected = (
        p for p in siblings if p.node_name in earlier and not get_pod_protection(p, moment)
    )
    ahead = sum(surge_eligibility.will_surge(view, p) for p in unprotected)
    return released + releasing + ahead < deployment.spec.max_surge


def describe_wait(pod: Pod) -> str:
    return f"pod {'/'.join(pod.key)} keeps running until its replacement is ready on another node"


def build_failure_verdict(
    view: View, node: Node, failed: Sequence[Pod], method: Method, cause: str
) -> Verdict:
    """``cause`` is that of the first of the ``failed`` pods."""
    name, owners = "/".join(failed[0].key), sorted({get_replica_set_uid(view, p) for p in failed})
    cause = f"the surge of pod {name} failed, so it stays on node {node.name}: {cause}"
    return Verdict(
        subject=kinds.object_ref(node),
        method=method,
        reason=Reason.SURGE_FAILED,
        message=f"{cause}; {describe_remedy(view, failed[0])}",
        parts=Message(cause),
        evidence={"pod": name, FAILED_OWNERS: " ".join(owners)},
        event="SurgeFailed",
        is_warning=True,
        also_publish_on=(kinds.object_ref(failed[0]),),
    )
