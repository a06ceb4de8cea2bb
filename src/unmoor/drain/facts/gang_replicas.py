"""Counts a workload by gangs if each of its replicas belongs to another one.

The StatefulSet of a LeaderWorkerSet has one leader for each group, and each leader has a
StatefulSet of workers. A group serves only while all its pods do. So the move of a leader or of a
worker takes a whole group from the leaders' floor, and the rest of that group then costs nothing.
"""

from collections.abc import Iterable, Sequence

from unmoor.drain.context import MoveContext
from unmoor.drain.facts import availability
from unmoor.drain.facts.availability import Availability, ReplicaState
from unmoor.drain.facts.floor import Floor
from unmoor.drain.workloads import pod_groups, workload_health
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View


def list_replicas(view: View, pods: Iterable[Pod], replicas: Availability) -> list[Pod]:
    """Return those of ``replicas`` that stop serving with these pods: they and their gangs."""
    members = (m for pod in pods for m in (pod, *pod_groups.list_members(view, pod)))
    return [*{member.uid: member for member in members if member.uid in replicas.states}.values()]


def measure(ctx: MoveContext, floor: Floor) -> Availability:
    """Count each of the workload's pods in the state of the worst pod of its gang."""
    view, replicas = ctx.view, ctx.measure(floor)
    states, counts, queued = dict(replicas.states), replicas.counts.copy(), replicas.queued
    for pod in floor.workload.list_pods(view):
        members = [m for m in pod_groups.list_members(view, pod) if m.uid != pod.uid]
        others = {m.uid: _get_state(ctx, m, replicas) for m in members}
        if _lacks_members(view, members, floor):
            others[""] = ReplicaState.STARTING
        counts[states[pod.uid]] -= 1
        states[pod.uid] = min((states[pod.uid], *others.values()))
        counts[states[pod.uid]] += 1
        workers = (m for m in members if m.uid not in replicas.states)
        queued += sum(availability.is_queued(view, m, others[m.uid]) for m in workers)
    return replicas._replace(states=states, counts=counts, queued=queued)


def _get_state(ctx: MoveContext, member: Pod, replicas: Availability) -> ReplicaState:
    if member.is_deleting:
        return ReplicaState.EVICTED
    state = replicas.states.get(member.uid)
    return state or availability.get_state(ctx.view, member, 0, ctx.moment)


def _lacks_members(view: View, members: Sequence[Pod], floor: Floor) -> bool:
    """Return whether another owner of the gang's pods has yet to create some."""
    owners = {workload_health.get_workload(view, member) for member in members}
    return any(
        sum(1 for _ in owner.list_pods(view)) < (owner.replicas or 0)
        for owner in owners
        if owner is not None and owner != floor.workload
    )
