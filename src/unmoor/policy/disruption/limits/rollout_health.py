"""Judges a command of a rollout: whether its new nodes, and the pods that it moved, stay ready.

A pod counts against the template only if its owner has fewer ready pods than before the command.
A pod that was broken before it moved therefore halts nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import NamedTuple

from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase, Health, HealthResult, MovedOwner
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, READY
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import MAX_TIME, MIN_TIME, Moment, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.limits import alerts
from unmoor.policy.disruption.progress import workload_recovery


class Undecided(NamedTuple):
    """What a command waits for before it can be judged.

    ``is_overdue``: something has been unready for longer than the bake time. ``restarts_bake``:
    something is unready after the command's end. ``until``: when the bake time ends,
    if nothing is unready.
    """

    message: str
    is_overdue: bool = False
    restarts_bake: bool = False
    until: datetime | None = None


class _Unready(NamedTuple):
    since: datetime
    result: HealthResult
    message: str


def judge(view: View, command: Disruption, pool: str, moment: Moment) -> Health | Undecided:
    """Return the recorded result for the pool's template, or else work it out."""
    if (recorded := command.status.health.get(pool)) is not None:
        return recorded
    if command.phase is DisruptionPhase.CANCELLED:
        return Health(HealthResult.INCONCLUSIVE, "the command was cancelled")
    bake_s = view.settings.drift_bake_time_s
    timeout_s = view.settings.timing.workload_recovery_timeout_s
    ended_at = get_end_time(command)
    nodes = _list_new_nodes(view, command, pool)
    if unready := min(_find_unready(view, command, pool, nodes), default=None):
        # What was ready when the command ended may recover, but has a limited time to stay ready.
        was_ready = command.phase is DisruptionPhase.SUCCEEDED and not command.status.message
        is_late = ended_at is not None and moment.since_s(ended_at) >= bake_s + timeout_s
        if is_late or (not was_ready and moment.since_s(unready.since) >= timeout_s):
            return Health(unready.result, unready.message)
        is_overdue = moment.since_s(unready.since) >= bake_s
        return Undecided(unready.message, is_overdue, restarts_bake=ended_at is not None)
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


def judge_canary(view: View, command: Disruption, pool: str, moment: Moment) -> Health | Undecided:
    """Judge a canary, which also fails if the alert query returns a series while it bakes.

    Evicting Prometheus makes the query fail, so an error only delays the result.
    """
    result, ended_at = judge(view, command, pool, moment), get_end_time(command)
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


def get_end_time(command: Disruption) -> datetime | None:
    """Return when the command finished or stalled, since a stalled drain may never end."""
    return command.stall.since if command.stall else command.status.finished_at


def has_unready_pods(view: View, command: Disruption, pool: str) -> bool:
    """Return whether a workload that the command moved is still down on the current template."""
    is_cancelled = command.phase is DisruptionPhase.CANCELLED
    return not is_cancelled and any(_find_unready(view, command, pool, ()))


def _list_new_nodes(view: View, command: Disruption, pool: str) -> list[Node]:
    claims = (view.node_claim(r.name) for r in command.spec.replacements if r.node_pool == pool)
    ids = (claim.provider_id for claim in claims if claim and not claim.is_deleting)
    return [node for id_ in ids for node in view.nodes_by_provider_id(id_) if not node.is_deleting]


def _find_unready(
    view: View, command: Disruption, pool: str, nodes: Iterable[Node]
) -> Iterator[_Unready]:
    if command.phase in {DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING}:
        return  # The orchestrator times the launch.
    started_at = command.metadata.creation_timestamp or MIN_TIME
    for node in nodes:
        if not node.is_ready:
            message = f"the new node {node.name} is not Ready"
            ready = find_condition(node.status.conditions, READY)
            since = (ready.last_transition_time if ready else None) or started_at
            yield _Unready(since, HealthResult.NODE_NOT_READY, message)
    for workload in workload_recovery.find_unrecovered(view, _list_owners(view, command)):
        for pod in view.pods_owned_by(workload.owner.uid):
            is_down = not (pod.is_ready or pod.is_terminal or pod.is_deleting)
            created_at = pod.metadata.creation_timestamp or MIN_TIME
            if is_down and created_at >= started_at and _is_on_current_template(view, pod, pool):
                message = f"pod {'/'.join(pod.key)} is not ready on the new node {pod.node_name}"
                # The time before its start does not count, since a surge may have kept it Pending.
                is_starting = command.is_running and pod.status.phase == "Pending"
                since = pod.status.start_time or (MAX_TIME if is_starting else created_at)
                yield _Unready(since, HealthResult.POD_NOT_READY, message)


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
