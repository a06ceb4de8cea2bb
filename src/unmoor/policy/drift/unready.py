"""Finds the new nodes of a rollout's command and the pods on them that are not ready.

A pod counts only if this command moved it, and its owner has fewer ready pods than before or had no
broken one. A pod that was broken before it moved therefore halts nothing, and neither does one that
is still within its start time.

A DaemonSet's pod is not moved, and a pod that keeps crashing may be Ready at the moment. On a new
node, both count if their siblings work on the old nodes.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain.facts import leaving_nodes
from unmoor.drain.facts.floor import describe_workload
from unmoor.drain.recovery import workload_recovery
from unmoor.drain.surges import surge_eligibility, surge_pdbs
from unmoor.drain.workloads import workload_health
from unmoor.model.config.settings import RECOVERY_TIMEOUT, SURGE_TIMEOUT
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import REVISION_HASH
from unmoor.model.disruption import (
    Disruption,
    DisruptionPhase,
    Health,
    HealthResult,
    MovedOwner,
)
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, READY
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import MAX_TIME, Moment
from unmoor.model.state.snapshot import View


class Unready(NamedTuple):
    """A node or pod that fails the command after ``timeout_s``, and is late after ``start_s``.

    ``workload`` is "" for a node and for a DaemonSet's pod. ``health`` is the result if it fails.
    """

    since: datetime
    health: Health
    timeout_s: float
    start_s: float = 0.0
    workload: str = ""

    @property
    def is_surge(self) -> bool:
        """Whether the pod that it should replace still serves, and stays if it fails."""
        return self.health.surged

    def has_failed(self, command: Disruption, bake_s: float, moment: Moment) -> bool:
        """Return whether its clock has ended."""
        ended_at = command.ended_at
        # What was ready when the command ended may recover, but has a limited time to stay ready.
        was_ready = command.phase is DisruptionPhase.SUCCEEDED and not command.has_given_up_recovery
        is_late = ended_at is not None and moment.since_s(ended_at) >= bake_s + self.timeout_s
        return is_late or (not was_ready and moment.since_s(self.since) >= self.timeout_s)

    def is_overdue(self, min_s: float, moment: Moment) -> bool:
        return moment.since_s(self.since) >= min(max(min_s, self.start_s), self.timeout_s)


def list_new_nodes(view: View, command: Disruption, pool: str) -> list[Node]:
    claims = (view.node_claim(r.name) for r in command.replacements if r.node_pool == pool)
    ids = (claim.provider_id for claim in claims if claim and not claim.is_deleting)
    return [node for id_ in ids for node in view.nodes_by_provider_id(id_) if not node.is_deleting]


def find_unready(
    view: View, command: Disruption, pool: str, nodes: Iterable[Node], moment: Moment
) -> Iterator[Unready]:
    if not command.has_drained:
        return  # The orchestrator times the launch.
    for node in nodes:
        if not node.is_ready:
            ready = find_condition(node.status.conditions, READY)
            since = (ready.last_transition_time if ready else None) or command.created_at
            health = Health(HealthResult.NODE_NOT_READY, f"the new node {node.name} is not Ready")
            yield Unready(since, health, view.settings.timing.workload_recovery_timeout_s)
    moved = set[str]()
    for owner, pod in list_unready_moved(view, command):
        if is_on_current_template(view, pod, pool):
            moved.add(pod.uid)
            item = describe_pod(view, command, pod, owner.start_seconds)
            yield (
                _as_surge(view, item, owner) if _is_covered_by_surge(view, owner, moment) else item
            )
    for node in (n for n in list_new_nodes(view, command, pool) if n.is_ready):
        # A moved pod in a crash loop must not count again, as if it had not surged.
        for pod in (pod for pod in view.pods_on(node.name) if pod.uid not in moved):
            is_down = pod.is_daemon and not pod.is_ready
            is_failing = is_down or workload_health.keeps_crashing(pod, moment)
            if not is_failing or _is_volume_at_fault(view, command, pod, pool, moment):
                continue
            if _works_on_old_nodes(view, pod, pool, moment):
                yield describe_pod(view, command, pod)


def _is_volume_at_fault(
    view: View, command: Disruption, pod: Pod, pool: str, moment: Moment
) -> bool:
    """Return whether a member's own data, and not the new template, is why it alone crashes.

    That shows if its workload lacked a pod before the command, or a sibling works on that template.
    """
    if (owner := pod.metadata.controller) is None or pod.is_daemon:
        return False
    others = [p for p in workload_health.list_replicas(view, owner.uid) if p.uid != pod.uid]
    if any(workload_health.keeps_crashing(other, moment) for other in others):
        return False
    working = [other for other in others if other.is_ready]
    if not workload_health.may_fail_for_own_volume(pod, working):
        return False
    lacked_pod = any(o.uid == owner.uid and o.ready <= len(working) for o in command.moved)
    return lacked_pod or any(is_on_current_template(view, other, pool) for other in working)


def list_unready_moved(view: View, command: Disruption) -> Iterator[tuple[MovedOwner, Pod]]:
    for owner in _list_owners(view, command):
        # The pods of a scale-up can make up the count while the moved ones fail.
        was_healthy = owner.ready > 0 and owner.broken == 0
        if not (was_healthy or workload_recovery.find_unrecovered(view, [owner])):
            continue
        for pod in workload_health.list_replicas(view, owner.uid):
            is_moved = not pod.is_ready and workload_recovery.may_have_moved(command, pod)
            if is_moved and not workload_health.is_opted_out(view, pod):
                yield owner, pod


def _is_covered_by_surge(view: View, owner: MovedOwner, moment: Moment) -> bool:
    """Return whether released pods make up for the unready ones, and stay if their surges fail."""
    kept = sum(
        not leaving_nodes.is_leaving(view, node)
        and (
            not surge_eligibility.is_marked_best_effort(view, pod)
            or surge_pdbs.is_held_by_pdb(view, pod, moment)
        )
        for pod in view.pods_owned_by(workload_recovery.get_workload_uid(view, owner))
        if pod.is_released and pod.is_ready and not pod.is_deleting
        if (node := view.node(pod.node_name))
    )
    ready = workload_health.count_ready(view, owner.uid)
    return kept > 0 and ready + kept >= workload_recovery.get_desired_ready(view, owner)


def _as_surge(view: View, item: Unready, owner: MovedOwner) -> Unready:
    limit_s = workload_recovery.get_timeout_s(view, [owner], SURGE_TIMEOUT)
    health = replace(item.health, surged=True)
    return item._replace(timeout_s=min(item.timeout_s, limit_s), health=health)


def _works_on_old_nodes(view: View, pod: Pod, pool: str, moment: Moment) -> bool:
    """Return whether most of the pod's siblings work on Ready nodes of other templates.

    Those of the same revision and pool are the best comparison, so they decide if there are any.
    """
    owner = pod.metadata.controller
    if (
        owner is None
        or pod.is_deleting
        or pod.is_terminal
        or workload_health.is_opted_out(view, pod)
    ):
        return False
    groups = defaultdict[tuple[bool, bool], list[bool]](list)
    for other in workload_health.list_replicas(view, owner.uid):
        node = view.node(other.node_name)
        if node and node.is_ready and not is_on_current_template(view, other, pool):
            revisions = {p.metadata.labels.get(REVISION_HASH) for p in (pod, other)}
            works = other.is_ready and not workload_health.keeps_crashing(other, moment)
            groups[len(revisions) == 1, node.node_pool_name == pool].append(works)
    results = groups[max(groups)] if groups else []
    return 2 * sum(results) > len(results)


def describe_pod(view: View, command: Disruption, pod: Pod, recorded_s: float = 0.0) -> Unready:
    name = "/".join(pod.key)
    owner = pod.metadata.controller if pod.is_daemon else None
    subject = f"pod {name} of {owner.kind} {pod.namespace}/{owner.name}" if owner else f"pod {name}"
    state = "keeps crashing" if pod.is_ready else "is not ready"
    message = f"{subject} {state} on the new node {pod.node_name}"
    # The time before its start does not count, since a surge may have kept it Pending.
    is_queued = command.is_running and pod.status.phase == "Pending"
    since = pod.status.start_time or (MAX_TIME if is_queued else pod.created_at)
    start = workload_health.StartTime()
    if not workload_health.get_start_error(pod):
        start = workload_health.get_start_time(view, pod, recorded_s)
    timeout_s = workload_health.get_timeout_s(view, RECOVERY_TIMEOUT, start.limit_s)
    late_s = start.usual_s * workload_health.START_MARGIN
    health = Health(
        HealthResult.POD_NOT_READY, message, name, owner=(pod.metadata.controller or pod).uid
    )
    workload = "" if pod.is_daemon_or_static else describe_workload(view, pod)
    return Unready(since, health, timeout_s, late_s, workload)


def _list_owners(view: View, command: Disruption) -> Iterator[MovedOwner]:
    """Yield the moved owners. Those that a bad template broke count as they were before that."""
    yield from command.moved
    removed = {node.node_claim for node in command.nodes}
    for earlier in view.sorted(DISRUPTIONS):
        if earlier.has_failed_health and any(r.name in removed for r in earlier.replacements):
            yield from earlier.moved


def is_on_current_template(view: View, pod: Pod, pool: str) -> bool:
    node = view.node(pod.node_name)
    claim = view.node_claim_for_node(node) if node and not node.is_deleting else None
    return claim is not None and claim.node_pool_name == pool and not claim.has(CLAIM_DRIFTED)
