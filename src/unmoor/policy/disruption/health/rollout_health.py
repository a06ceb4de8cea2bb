"""Judges a command of a rollout: whether its new nodes, and the pods that it moved, stay ready.

A pod counts against the template only if this command moved it, and its owner has fewer ready pods
than before. A pod that was broken before it moved therefore halts nothing, and neither does one
that is still within its start time.

A DaemonSet's pod is not moved, and a pod that keeps crashing may be Ready at the moment. On a new
node, both count if their siblings work on the old nodes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import NamedTuple

from unmoor.model.config.settings import RECOVERY_TIMEOUT
from unmoor.model.core.meta import find_condition, parse_key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import REVISION_HASH
from unmoor.model.disruption import (
    NOT_RECOVERED,
    Disruption,
    DisruptionPhase,
    Health,
    HealthResult,
    MovedOwner,
)
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, READY
from unmoor.model.kinds import DISRUPTIONS, PODS
from unmoor.model.moment import MAX_TIME, Moment, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy import workload_health
from unmoor.policy.disruption.health import alerts, workload_recovery


class Undecided(NamedTuple):
    """What a command waits for before it can be judged.

    ``is_overdue``: something has been unready for longer than the bake time, or the command has
    given up on it. ``restarts_bake``: something is unready after the command's end. ``until``:
    when the bake time ends, if nothing is unready.
    """

    message: str
    is_overdue: bool = False
    restarts_bake: bool = False
    until: datetime | None = None


class _Unready(NamedTuple):
    """A node or pod that fails the command after ``timeout_s``, and is late after ``start_s``."""

    since: datetime
    health: Health
    timeout_s: float
    start_s: float = 0.0


def judge(view: View, command: Disruption, pool: str, moment: Moment) -> Health | Undecided:
    """Return the recorded result for the pool's template, or else work it out."""
    if (recorded := command.status.health.get(pool)) is not None:
        return recorded
    if command.phase is DisruptionPhase.CANCELLED and not has_unready_pods(
        view, command, pool, moment
    ):
        return Health(HealthResult.INCONCLUSIVE, "the command was cancelled")
    bake_s, ended_at = view.settings.drift_bake_time_s, command.ended_at
    nodes = _list_new_nodes(view, command, pool)
    if unready := [*_find_unready(view, command, pool, nodes, moment)]:
        return _judge_unready(command, unready, bake_s, moment)
    if ended_at is None:
        return Undecided(f"disruption {command.name} is running")
    pods = (pod for node in nodes for pod in view.pods_on(node.name))
    has_ready_pod = any(pod.is_ready and not pod.is_daemon_or_static for pod in pods)
    if not nodes or (command.moved and not has_ready_pod):
        return Health(HealthResult.INCONCLUSIVE, "no pod is ready on a node that it launched")
    ready_at = max(ended_at, command.status.last_unready_at or ended_at)
    if moment.since_s(ready_at) >= bake_s:
        return Health(HealthResult.HEALTHY, "its new nodes and their pods stayed ready")
    until = add_seconds(ready_at, bake_s)
    message = (
        f"the new nodes of disruption {command.name} and their pods must stay ready until "
        f"{rfc3339(until)} (unmoor.driftBakeTime)"
    )
    return Undecided(message, until=until)


def _judge_unready(
    command: Disruption, unready: list[_Unready], bake_s: float, moment: Moment
) -> Health | Undecided:
    ended_at = command.ended_at
    # What was ready when the command ended may recover, but has a limited time to stay ready.
    was_ready = command.phase is DisruptionPhase.SUCCEEDED and not command.status.message
    unready.sort(key=lambda item: (item.since, item.health.message))
    for item in unready:
        is_late = ended_at is not None and moment.since_s(ended_at) >= bake_s + item.timeout_s
        if is_late or (not was_ready and moment.since_s(item.since) >= item.timeout_s):
            return item.health
    # Otherwise consolidation could remove the node of the failing pods, and nothing would halt.
    is_overdue = command.status.outcome == NOT_RECOVERED or any(
        moment.since_s(item.since) >= max(bake_s, item.start_s) for item in unready
    )
    return Undecided(unready[0].health.message, is_overdue, restarts_bake=ended_at is not None)


def find_late_success(view: View, command: Disruption, pool: str, moment: Moment) -> Health | None:
    """Return a new result once the pod that failed the command has been ready for the bake time."""
    health = command.status.health.get(pool)
    if health is None or not (health.is_failure and health.pod):
        return None
    pod = view.all(PODS).get(parse_key(health.pod))
    if (
        pod is None
        or not workload_health.is_reliable(view, pod, moment)
        or pod.ready_changed_at is None
    ):
        return None
    if moment.since_s(pod.ready_changed_at) < view.settings.drift_bake_time_s:
        return None
    unready = _find_unready(view, command, pool, _list_new_nodes(view, command, pool), moment)
    if not _is_on_current_template(view, pod, pool) or any(unready):
        return None
    return Health(HealthResult.HEALTHY, f"pod {health.pod} became ready late, and stayed ready")


def judge_canary(view: View, command: Disruption, pool: str, moment: Moment) -> Health | Undecided:
    """Judge a canary, which also fails if the alert query returns a series while it bakes.

    Evicting Prometheus makes the query fail, so an error only delays the result.
    """
    result, ended_at = judge(view, command, pool, moment), command.ended_at
    is_baking = isinstance(result, Undecided) or result.result is HealthResult.HEALTHY
    if ended_at is None or pool in command.status.health or not is_baking:
        return result
    if (status := alerts.get_status(view, moment)) is None:
        return result
    if status.fired_at is not None and status.fired_at >= ended_at:
        message = f"{alerts.SETTING} returned {status.fired} while the canary was baking"
        return Health(HealthResult.ALERT_FIRING, message)
    if status.error and isinstance(result, Health):
        return Undecided(f"{alerts.SETTING} cannot be answered: {status.error}")
    return result


def has_unready_pods(view: View, command: Disruption, pool: str, moment: Moment) -> bool:
    """Return whether a DaemonSet or a moved workload is still down on the current template."""
    return any(_find_unready(view, command, pool, (), moment))


def _list_new_nodes(view: View, command: Disruption, pool: str) -> list[Node]:
    claims = (view.node_claim(r.name) for r in command.spec.replacements if r.node_pool == pool)
    ids = (claim.provider_id for claim in claims if claim and not claim.is_deleting)
    return [node for id_ in ids for node in view.nodes_by_provider_id(id_) if not node.is_deleting]


def _find_unready(
    view: View, command: Disruption, pool: str, nodes: Iterable[Node], moment: Moment
) -> Iterator[_Unready]:
    if not command.has_drained:
        return  # The orchestrator times the launch.
    for node in nodes:
        if not node.is_ready:
            ready = find_condition(node.status.conditions, READY)
            since = (ready.last_transition_time if ready else None) or command.created_at
            health = Health(HealthResult.NODE_NOT_READY, f"the new node {node.name} is not Ready")
            yield _Unready(since, health, view.settings.timing.workload_recovery_timeout_s)
    for workload in workload_recovery.find_unrecovered(view, _list_owners(view, command)):
        for pod in workload_health.list_replicas(view, workload.owner.uid):
            is_moved = not pod.is_ready and workload_recovery.may_have_moved(command, pod)
            if is_moved and _is_on_current_template(view, pod, pool):
                yield _describe_pod(view, command, pod, workload.owner.start_seconds)
    for node in (n for n in _list_new_nodes(view, command, pool) if n.is_ready):
        for pod in view.pods_on(node.name):
            is_down = pod.is_daemon and not pod.is_ready
            is_failing = is_down or workload_health.keeps_crashing(pod, moment)
            if is_failing and _works_on_old_nodes(view, pod, pool, moment):
                yield _describe_pod(view, command, pod)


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
        if node and node.is_ready and not _is_on_current_template(view, other, pool):
            revisions = {p.metadata.labels.get(REVISION_HASH) for p in (pod, other)}
            works = other.is_ready and not workload_health.keeps_crashing(other, moment)
            groups[len(revisions) == 1, node.node_pool_name == pool].append(works)
    results = groups[max(groups)] if groups else []
    return 2 * sum(results) > len(results)


def _describe_pod(view: View, command: Disruption, pod: Pod, recorded_s: float = 0.0) -> _Unready:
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
    return _Unready(since, Health(HealthResult.POD_NOT_READY, message, name), timeout_s, late_s)


def _list_owners(view: View, command: Disruption) -> Iterator[MovedOwner]:
    """Yield the moved owners. Those that a bad template broke count as they were before that."""
    yield from command.moved
    removed = {node.node_claim for node in command.nodes}
    for earlier in view.sorted(DISRUPTIONS):
        if earlier.has_failed_health and any(r.name in removed for r in earlier.spec.replacements):
            yield from earlier.moved


def _is_on_current_template(view: View, pod: Pod, pool: str) -> bool:
    node = view.node(pod.node_name)
    claim = view.node_claim_for_node(node) if node and not node.is_deleting else None
    return claim is not None and claim.node_pool_name == pool and not claim.has(CLAIM_DRIFTED)
