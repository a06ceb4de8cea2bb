"""Evaluates the progress of a surge, from the marks on the released pod and from its Deployment.

A *released* pod has lost its ``pod-template-hash`` label, so its ReplicaSet no longer owns it and
has created another. Services and PDBs still select it. Everything is recorded on the pod, so any
process can finish or undo the surge.

A denied patch fails a surge at once, and a refused replacement within a minute. A temporary
obstacle, such as a rollout or a quota under which pods take turns, is waited out until
``timing.surgeTimeout``.

The released pod goes as soon as its Deployment no longer needs it, as after a scale-down, or when a
spot warning arrives. If Karpenter drains the node, it may launch a node for that pod, which then
stays empty. In standalone mode, a stalled node with a drain deadline is deleted, and its remaining
surges are best-effort.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime

from unmoor.model import kinds, names
from unmoor.model.config.settings import SURGE_TIMEOUT
from unmoor.model.core.meta import find_condition, with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import compute_pdb_counts
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment, ReplicaSet
from unmoor.model.disruption import Disruption
from unmoor.model.moment import MIN_TIME, Moment, add_seconds, to_utc
from unmoor.model.requirement import parse_int
from unmoor.model.state.observations import Problem, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.modes import get_mode
from unmoor.policy.ownership import is_managed_node
from unmoor.policy.pod_moves import last_replica, surge_eligibility, surge_fallback, workload_health
from unmoor.policy.pod_moves.surge_eligibility import BEST_EFFORT, PERMISSION_REMEDY, is_denial
from unmoor.policy.termination import drain, forced_drain, voluntary_drain
from unmoor.policy.verdict import Method, Reason, Verdict

QUOTA_GRACE_S = 10.0
"""A ReplicaSet retries several times within this period, so one failed request ends no surge."""
ADMISSION_GRACE_S = 45.0
"""Lets a webhook restart. A ReplicaSet doubles its delay, and retries after about 20 and 41 s."""
MAX_REJECTION_CHARS = 400
"""The API server names the pod and the policy first, and the policy's own message last."""
REJECTION_TTL_S = 30.0
"""A rejected patch fails the pod's surge for this long. Then the next one is sent."""


def list_released(view: View, node_name: str) -> list[Pod]:
    return [pod for pod in view.pods_on(node_name) if pod.is_released and not pod.is_deleting]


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


def list_replicas(view: View, replica_sets: Iterable[ReplicaSet]) -> Iterator[Pod]:
    for replica_set in replica_sets:
        owned = view.pods_owned_by(replica_set.uid)
        yield from (p for p in owned if not (p.is_released or p.is_deleting or p.is_terminal))


def is_serving(view: View, replica: Pod) -> bool:
    node = view.node(replica.node_name)
    if node is None or last_replica.was_evicted(view, replica):
        return False
    if not workload_health.is_serving(view, replica):
        return False
    if node.is_deleting and not (is_managed_node(view, node) or _refuses_new_pods(node)):
        # The controller that manages this node has not begun to drain it, and may never do so.
        return True
    # A replica on the node of a command surges in its turn.
    return (
        not is_leaving(view, node) or voluntary_drain.get_draining_command(view, node) is not None
    )


def _refuses_new_pods(node: Node) -> bool:
    return node.is_cordoned or node.has_taint(names.KARPENTER_DISRUPTED)


def is_last_target(view: View, pod: Pod) -> bool:
    """Return whether load balancers reach the pod's Deployment only through draining nodes."""
    services = view.local_services_in(pod.namespace)
    if not any(s.spec.selector.items() <= pod.metadata.labels.items() for s in services):
        return False
    if pod.is_released or (deployment := surge_eligibility.get_deployment(view, pod)) is None:
        return pod.is_released
    replicas = list_replicas(view, view.replica_sets_owned_by(deployment.uid))
    nodes = (view.node(replica.node_name) for replica in replicas if is_serving(view, replica))
    return all(node.disruption for node in nodes if node)


def count_ready(view: View, deployment: Deployment) -> int:
    """Return how many pods of the Deployment are ready, its released ones included."""
    released = (p for p in view.pods_owned_by(deployment.uid) if p.is_released)
    replicas = list_replicas(view, view.replica_sets_owned_by(deployment.uid))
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
        serving = sum(is_serving(view, replica) for replica in list_replicas(view, [replica_set]))
        if deployment is None or deployment.spec.min_ready_seconds:
            # Only the ReplicaSet knows which pods have been ready for long enough.
            serving = min(serving, replica_set.status.available_replicas)
        total += min(serving, replica_set.spec.desired)
    return total


def is_replaced(view: View, pod: Pod) -> bool:
    """Return whether the Deployment has the pods that it needs without the released pod."""
    replica_sets = list_replica_sets(view, pod)
    if not replica_sets and find_adopter(view, pod):
        return False  # The Deployment was deleted with --cascade=orphan.
    return count_available(view, pod, replica_sets) >= get_needed(view, pod)


def get_since(pod: Pod) -> datetime:
    try:
        return to_utc(datetime.fromisoformat(pod.metadata.annotations.get(names.SURGE_SINCE, "")))
    except ValueError:
        return MIN_TIME


def has_timed_out(view: View, pod: Pod, moment: Moment, margin_s: float = 0.0) -> bool:
    start = workload_health.get_start_time(view, pod)
    timeout_s = workload_health.get_timeout_s(view, SURGE_TIMEOUT, start.limit_s)
    return not moment.is_recent(get_since(pod), timeout_s + margin_s)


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
    if not refused or _has_replacement(view, pod):
        return False
    if _must_go(view, node) or surge_eligibility.is_marked_best_effort(view, pod):
        return False
    if any(map(workload_health.get_quota_refusal, refused)):
        return not _may_get_quota(view, pod)
    return not moment.is_recent(get_since(pod), ADMISSION_GRACE_S)


def _has_replacement(view: View, pod: Pod) -> bool:
    return len([*list_replicas(view, list_replica_sets(view, pod))]) >= get_needed(view, pod)


def _may_get_quota(view: View, pod: Pod) -> bool:
    """Return whether another pod of the namespace is about to free quota, or may just have.

    A ReplicaSet keeps its condition until its next attempt. By then, the only trace of a pod that
    has gone is its successor, which became ready at most a grace period earlier.
    """
    since = get_since(pod)

    def is_changing(other: Pod) -> bool:
        if other.is_deleting or other.is_released:
            return other.is_deleting or _has_replacement(view, other)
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


def describe_rejection(problem: Problem) -> str:
    """Quote the API server, which names the policy or webhook, and add the remedy."""
    message = problem.message
    if not is_denial(problem):
        remedy = "check the admission webhooks for pods"
    elif surge_eligibility.is_missing_permission(problem):
        remedy = PERMISSION_REMEDY
    elif names.SURGE_SINCE in message and names.SURGE_DELETION_COST not in message:
        # The chart's policy lists the annotations that it allows, and an older one lacks the last.
        remedy = "upgrade the chart, whose admission policy is older than the controller"
    elif "unmoor may" in message:  # The messages of the chart's own policy begin like this.
        remedy = (
            "a mutating webhook probably changes the pod because it is older than the webhook's "
            "rule, so restart the Deployment"
        )
    else:
        remedy = "exempt unmoor from that policy, or restart the Deployment if its pods violate it"
    return f"({truncate_text(message, MAX_REJECTION_CHARS)}); {remedy}"


def _describe_timeout(view: View, pod: Pod) -> str:
    start = workload_health.get_start_time(view, pod)
    limit = workload_health.describe_timeout(view, SURGE_TIMEOUT, start)
    # A replica that was unready before the release is older than those that the surge waits for.
    replicas = list_replicas(view, list_replica_sets(view, pod))
    waiting = (replica for replica in replicas if not is_serving(view, replica))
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
    is_held = drain.is_blocked_by_pdbs(pod, drain.get_pdbs(view, pod))
    return (
        f"pod {late.name} did not become ready within {limit}; if only one pod can be ready at a "
        f"time, {'relax its PDB and ' if is_held else ''}set the annotation {names.SURGE} to "
        f'"false" or "{BEST_EFFORT}"'
    )


def is_best_effort(view: View, node: Node, pod: Pod, moment: Moment) -> bool:
    """Return whether the pod is evicted even if its surge fails."""
    if _must_go(view, node):
        return True
    is_marked = surge_eligibility.is_marked_best_effort(view, pod)
    may_evict = is_marked or _falls_back(view, node, pod, moment)
    return may_evict and not _is_held_by_pdb(view, pod, moment)


def _falls_back(view: View, node: Node, pod: Pod, moment: Moment) -> bool:
    if not pod.is_released:
        return False
    # Until it is over, the surge still shields the workload from a canary on a bad template.
    is_over = has_timed_out(view, pod, moment) or not _has_replacement(view, pod)
    if not surge_fallback.is_allowed(view, node, pod, is_over=is_over):
        return False
    if has_timed_out(view, pod, moment) and not _has_replacement(view, pod):
        return False  # After so many refusals, the ReplicaSet would not retry for minutes.
    adopter = find_adopter(view, pod)
    return adopter is not None and surge_fallback.is_in_the_way(view, pod, adopter, moment)


def is_given_up(view: View, node: Node, pod: Pod) -> bool:
    """Return whether a drain has restored the pod in order to evict it without another surge."""
    return (
        pod.has_surge_marks
        and not pod.is_released
        and (
            _must_go(view, node)
            or surge_eligibility.is_marked_best_effort(view, pod)
            or surge_fallback.is_allowed(view, node, pod, is_over=True)
        )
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
    if adopter is None or (problem and is_denial(problem)) or any(list_replicas(view, [adopter])):
        return False
    _, allowed = compute_pdb_counts(
        pdbs[0].spec, adopter.spec.desired, pdbs[0].status.current_healthy
    )
    return allowed > 0


def _is_held_by_pdb(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a PDB refuses the eviction, and there is no use in waiting for it."""
    pdbs = drain.get_pdbs(view, pod)
    # A PDB can show an accepted eviction before the pod does.
    is_recorded = any(pod.name in pdb.status.disrupted_pods for pdb in pdbs)
    if is_recorded or last_replica.was_evicted(view, pod):
        return False
    if not drain.is_blocked_by_pdbs(pod, pdbs) or is_pdb_closed_by_release(view, pod, moment):
        return False
    return pdbs[0].needs_all_pods or (pod.is_released and has_timed_out(view, pod, moment))


def _must_go(view: View, node: Node) -> bool:
    if is_leaving(view, node):
        return True
    command = voluntary_drain.get_draining_command(view, node)
    if command is None or (since := command.status.phase_since) is None:
        return False
    return forced_drain.is_forced(view, node, command.spec.method, since)


def may_release(view: View, pod: Pod, deployment: Deployment, releasing: int) -> bool:
    """Return whether the Deployment's ``maxSurge`` allows one more released pod.

    ``releasing`` of its pods are released in the same step. Nodes drain in parallel, so the pods on
    the command's earlier nodes count too.
    """
    released = sum(p.is_released and not p.is_deleting for p in view.pods_owned_by(deployment.uid))
    node = view.node(pod.node_name)
    command = voluntary_drain.get_draining_command(view, node) if node else None
    order = [ref.name for ref in command.nodes] if command else [pod.node_name]
    earlier = set(order[: order.index(pod.node_name)])
    siblings = list_replicas(view, view.replica_sets_owned_by(deployment.uid))
    ahead = sum(surge_eligibility.will_surge(view, p) for p in siblings if p.node_name in earlier)
    return released + releasing + ahead < deployment.spec.max_surge


def delays_deletion(view: View, command: Disruption, node: Node) -> bool:
    """Return whether the node is drained before its deletion, so a failed surge can keep it."""
    if not surge_eligibility.is_possible(view) or _must_go(view, node):
        return False
    if list_released(view, node.name):
        return True
    # A drain deadline counts from the deletion, so a stalled drain must not put that off.
    deleted = with_meta(node, deletion_timestamp=command.created_at) if command.stall else None
    if deleted is not None and drain.find_deadline(view, deleted).at is not None:
        return False
    decisions = filter(None, (surge_eligibility.decide(view, p) for p in view.pods_on(node.name)))
    return any(d.keeps_node or d.is_rollout or not d.obstacle for d in decisions)


def check_node(
    view: View, command: Disruption, node: Node, moment: Moment, *, is_overdue: bool = False
) -> Verdict | None:
    """Return why a command that drains the node must keep it for the sake of a surge, or None."""
    if not surge_eligibility.is_possible(view) or _must_go(view, node):
        return None
    if voluntary_drain.get_draining_command(view, node) is None or _is_starting(
        view, command, moment
    ):
        return None
    for pod in view.pods_on(node.name):
        decision = surge_eligibility.decide(view, pod) if is_overdue else None
        if decision and decision.yields_to_max_wait:
            continue
        cause = (
            "" if pod.is_deleting else find_failure(view, pod, moment, command.status.phase_since)
        )
        if cause and not is_best_effort(view, node, pod, moment):
            return build_failure_verdict(node, pod, Method.TERMINATION, cause)
    return None


def _is_starting(view: View, command: Disruption, moment: Moment) -> bool:
    """Return whether the Deployments may be missing only because of a restart."""
    timeout_s = view.settings.timing.surge_timeout_s
    return view.identity.awaits_surge_kinds and moment.is_recent(
        command.status.phase_since, timeout_s
    )


def describe_wait(pod: Pod) -> str:
    return f"pod {'/'.join(pod.key)} keeps running until its replacement is ready on another node"


def build_failure_verdict(node: Node, pod: Pod, method: Method, cause: str) -> Verdict:
    name = "/".join(pod.key)
    return Verdict(
        subject=kinds.object_ref(node),
        method=method,
        reason=Reason.SURGE_FAILED,
        message=f"the surge of pod {name} failed, so it stays on node {node.name}: {cause}",
        evidence={"pod": name},
        event="SurgeFailed",
        is_warning=True,
        also_publish_on=(kinds.object_ref(pod),),
    )
