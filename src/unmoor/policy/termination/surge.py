"""Evaluates the progress of a surge, from the marks on the released pod and from its Deployment.

A *released* pod has lost its ``pod-template-hash`` label, so its ReplicaSet no longer owns it and
has created another. Services and PDBs still select it. Everything is recorded on the pod, so any
process can finish or undo the surge.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime

from unmoor.model import kinds, names
from unmoor.model.core.meta import find_condition, with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment, ReplicaSet
from unmoor.model.disruption import Disruption
from unmoor.model.duration import format_duration
from unmoor.model.moment import MIN_TIME, Moment, to_utc
from unmoor.model.state.observations import ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.modes import get_mode
from unmoor.policy.ownership import is_managed_node
from unmoor.policy.termination import drain, forced_drain, last_replica, surge_eligibility
from unmoor.policy.termination.surge_eligibility import BEST_EFFORT, PERMISSION_REMEDY
from unmoor.policy.verdict import Method, Reason, Verdict

SERVER_ERROR = 500
"""The lowest HTTP status of a server error, which is what a failing webhook causes."""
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


def can_be_adopted(view: View, pod: Pod) -> bool:
    """Return whether the released pod's ReplicaSet still exists, with or without an owner."""
    revision = pod.metadata.annotations.get(names.SURGE_HASH)
    return revision is not None and any(
        rs.metadata.labels.get(names.POD_TEMPLATE_HASH) == revision and not rs.is_deleting
        for rs in view.all(kinds.REPLICA_SETS).values()
        if rs.namespace == pod.namespace
    )


def is_leaving(view: View, node: Node) -> bool:
    """Return whether the node goes whatever happens to its surges."""
    mode = get_mode(view.identity)
    is_removed = mode.is_being_removed(view, node) or mode.is_disrupted_by_another(view, node)
    return is_removed or last_replica.is_interrupted(view, node)


def _list_replicas(view: View, replica_sets: Iterable[ReplicaSet]) -> Iterator[Pod]:
    for replica_set in replica_sets:
        owned = view.pods_owned_by(replica_set.uid)
        yield from (p for p in owned if not (p.is_released or p.is_deleting or p.is_terminal))


def _is_serving(view: View, replica: Pod) -> bool:
    node = view.node(replica.node_name)
    if node is None or not replica.is_ready or last_replica.was_evicted(view, replica):
        return False
    if node.is_deleting and not (is_managed_node(view, node) or _refuses_new_pods(node)):
        # The controller that manages this node has not begun to drain it, and may never do so.
        return True
    # A replica on the node of a command surges in its turn.
    return not is_leaving(view, node) or last_replica.get_draining_command(view, node) is not None


def _refuses_new_pods(node: Node) -> bool:
    return node.is_cordoned or node.has_taint(names.KARPENTER_DISRUPTED)


def is_last_target(view: View, pod: Pod) -> bool:
    """Return whether load balancers reach the pod's Deployment only through draining nodes."""
    services = view.local_services_in(pod.namespace)
    if not any(s.spec.selector.items() <= pod.metadata.labels.items() for s in services):
        return False
    if pod.is_released or (deployment := surge_eligibility.get_deployment(view, pod)) is None:
        return pod.is_released
    replicas = _list_replicas(view, view.replica_sets_owned_by(deployment.uid))
    nodes = (view.node(replica.node_name) for replica in replicas if _is_serving(view, replica))
    return all(node.disruption for node in nodes if node)


def get_desired(view: View, pod: Pod) -> int:
    """Return how many ready pods must take over from a released pod."""
    if (deployment := surge_eligibility.get_deployment(view, pod)) is not None:
        return 0 if deployment.is_deleting else deployment.spec.desired
    return sum(rs.spec.desired for rs in list_replica_sets(view, pod))


def is_replaced(view: View, pod: Pod) -> bool:
    """Return whether the Deployment has all its replicas available without the released pod."""
    if not list_replica_sets(view, pod) and can_be_adopted(view, pod):
        return False  # The Deployment was deleted with --cascade=orphan.
    serving = sum(
        _is_serving(view, replica) for replica in _list_replicas(view, list_replica_sets(view, pod))
    )
    deployment = surge_eligibility.get_deployment(view, pod)
    if deployment is None or deployment.spec.min_ready_seconds:
        # Only the ReplicaSets know which pods have been ready for long enough.
        replica_sets = list_replica_sets(view, pod)
        serving = min(serving, sum(rs.status.available_replicas for rs in replica_sets))
    return serving >= get_desired(view, pod)


def has_timed_out(view: View, pod: Pod, moment: Moment, margin_s: float = 0.0) -> bool:
    try:
        since = to_utc(datetime.fromisoformat(pod.metadata.annotations.get(names.SURGE_SINCE, "")))
    except ValueError:
        since = MIN_TIME
    return not moment.is_recent(since, view.settings.timing.surge_timeout_s + margin_s)


def find_failure(view: View, pod: Pod, moment: Moment) -> str:
    """Return why the pod's surge cannot start or has failed, or ""."""
    if not pod.is_released:
        decision = surge_eligibility.decide(view, pod)
        if decision is None or decision.obstacle:
            return decision.obstacle if decision and decision.keeps_node else ""
        return describe_rejected_patch(view, pod, moment)
    is_late = has_timed_out(view, pod, moment)
    if is_replaced(view, pod):
        eviction = view.observation(QueryKind.EVICTION, pod.uid) if is_late else None
        if eviction is None or eviction.problem is None:
            return ""
        return f"its eviction is still refused: {truncate_text(eviction.problem.message)}"
    for replica_set in list_replica_sets(view, pod):
        failure = find_condition(replica_set.status.conditions, "ReplicaFailure")
        if failure is not None and failure.is_true:
            return f"its replacement cannot be created: {truncate_text(failure.message)}"
    return _describe_timeout(view, pod) if is_late else ""


def describe_rejected_patch(view: View, pod: Pod, moment: Moment) -> str:
    write = view.observation(QueryKind.WRITE, pod.uid)
    if write is None or write.problem is None or moment.mono >= write.at.after(REJECTION_TTL_S):
        return ""
    message = truncate_text(write.problem.message)
    if write.problem.kind in {ProblemKind.FORBIDDEN, ProblemKind.INVALID}:
        return f"unmoor may not patch it ({message}); {PERMISSION_REMEDY}"
    # Any other error may be temporary, so the patch is retried for as long as a surge may take.
    node, timeout_s = view.node(pod.node_name), view.settings.timing.surge_timeout_s
    command = last_replica.get_draining_command(view, node) if node else None
    is_late = command is not None and not moment.is_recent(command.status.phase_since, timeout_s)
    if is_late and write.problem.code >= SERVER_ERROR:
        return f"it cannot be patched ({message}); check the admission webhooks for pods"
    return ""


def _describe_timeout(view: View, pod: Pod) -> str:
    limit = f"{format_duration(view.settings.timing.surge_timeout_s)} (timing.surgeTimeout)"
    late = next(
        (p for p in _list_replicas(view, list_replica_sets(view, pod)) if not _is_serving(view, p)),
        None,
    )
    if late is None:
        return f"its Deployment did not become available within {limit}"
    if not late.node_name:
        return f"pod {late.name} was not scheduled within {limit}; see its events"
    if late.is_ready:
        return f"pod {late.name} is on node {late.node_name}, which must finish its drain first"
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
    value, _ = surge_eligibility.get_annotation(view, pod) or ("", "")
    return value == BEST_EFFORT and not _is_held_by_pdb(view, pod, moment)


def _is_held_by_pdb(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a PDB refuses the eviction, and there is no use in waiting for it."""
    pdbs = drain.get_pdbs(view, pod)
    # A PDB can show an accepted eviction before the pod does.
    is_recorded = any(pod.name in pdb.status.disrupted_pods for pdb in pdbs)
    if is_recorded or last_replica.was_evicted(view, pod):
        return False
    is_late = pod.is_released and has_timed_out(view, pod, moment)
    return drain.is_blocked_by_pdbs(pod, pdbs) and (is_late or pdbs[0].needs_all_pods)


def _must_go(view: View, node: Node) -> bool:
    if is_leaving(view, node):
        return True
    command = last_replica.get_draining_command(view, node)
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
    command = last_replica.get_draining_command(view, node) if node else None
    order = [ref.name for ref in command.nodes] if command else [pod.node_name]
    earlier = set(order[: order.index(pod.node_name)])
    siblings = _list_replicas(view, view.replica_sets_owned_by(deployment.uid))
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
    return any(decision.keeps_node or not decision.obstacle for decision in decisions)


def check_node(view: View, command: Disruption, node: Node, moment: Moment) -> Verdict | None:
    """Return why a command that drains the node must keep it for the sake of a surge, or None."""
    if not surge_eligibility.is_possible(view) or _must_go(view, node):
        return None
    if last_replica.get_draining_command(view, node) is None or _is_starting(view, command, moment):
        return None
    for pod in view.pods_on(node.name):
        cause = "" if pod.is_deleting else find_failure(view, pod, moment)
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
