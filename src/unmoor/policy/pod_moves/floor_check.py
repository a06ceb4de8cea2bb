"""Checks whether a workload's floor, with its exceptions, holds without one of its pods."""

from typing import NamedTuple

from unmoor.model.core.pod import Pod
from unmoor.policy.drain import pdb_bypass
from unmoor.policy.pod_moves import availability, gang_replicas, load_balancers
from unmoor.policy.pod_moves.availability import Availability, ReplicaState
from unmoor.policy.pod_moves.floor import Floor, get_floor, get_floor_in_drain, get_revision_floor
from unmoor.policy.pod_moves.floor_exceptions import Outcome, applies
from unmoor.policy.pod_moves.types import MoveContext
from unmoor.policy.workloads import pod_groups


class FloorCheck(NamedTuple):
    """Compares a workload's available pods with its floor.

    A healthy Deployment of 8 has ``needed`` 6 and ``without_pod`` 7. For the first three of its
    pods in one step, ``after_evictions`` is 7, 6 and 5. So two are evicted, and the third waits.
    """

    floor: Floor
    replicas: Availability
    needed: int
    """The floor after its exceptions."""
    without_pod: int
    """The pods that are available without the one that is to move."""
    after_evictions: int
    """Those of them that remain after the evictions that this step has decided so far."""

    @property
    def with_pod(self) -> int:
        return self.without_pod + 1

    @property
    def holds(self) -> bool:
        return self.after_evictions >= self.needed

    @property
    def may_hold_without_new_pods(self) -> bool:
        """Whether the wait is not for a pod's start, and must not time out as if it were.

        An eviction in flight may be refused, and its retries must not pass for progress. A ready
        pod on a new node needs only time to become reachable, and an update deletes its next
        member or stops within a minute.
        """
        states = (ReplicaState.EVICTED, ReplicaState.REGISTERING, ReplicaState.NEXT_TO_UPDATE)
        pending = sum(self.replicas.counts[state] for state in states)
        return self.without_pod + pending >= self.needed

    @property
    def holds_after_min_ready(self) -> bool:
        """Whether enough pods are ready, and need only stay so for ``minReadySeconds``."""
        return self.after_evictions + self.replicas.counts[ReplicaState.NEWLY_READY] >= self.needed

    @property
    def is_last_replica(self) -> bool:
        return self.after_evictions == 0

    @property
    def is_batch_full(self) -> bool:
        """Whether this step already evicts as many of the workload's pods as may move at once."""
        evicted_in_step = self.without_pod - self.after_evictions
        return evicted_in_step >= self.floor.batch_size

    @property
    def costs_majority(self) -> bool:
        return self.after_evictions < self.floor.majority

    @property
    def may_wait(self) -> bool:
        """Whether this or a later pod may have to wait. A member of a quorum can fail any time."""
        after_all_drains = self.with_pod - self.replicas.queued
        keeps_quorum = self.floor.majority > 0 and self.needed > 1
        return after_all_drains < self.needed or keeps_quorum


def check_floor(ctx: MoveContext, pod: Pod) -> FloorCheck | None:
    """Return None if no floor applies to the pod."""
    floor = get_floor_in_drain(ctx.view, pod, ctx.drain.moved)
    if floor is None or applies(Outcome.NO_WAIT, ctx, pod):
        return None
    if replica := pod_groups.find_replica(ctx.view, pod):
        return _check_gangs(ctx, replica)
    if applies(Outcome.NO_FLOOR, ctx, pod):
        return None
    if own := get_revision_floor(ctx.view, pod, floor):
        check = _compare(ctx, own, ctx.measure(own), [pod], ctx.evicting)
        if not check.holds:
            return check
    return _compare(ctx, floor, ctx.measure(floor), [pod], ctx.evicting)


def _check_gangs(ctx: MoveContext, replica: Pod) -> FloorCheck | None:
    """Check the floor of a workload of several gangs, without the gang of this replica."""
    view = ctx.view
    if (floor := get_floor(view, replica)) is None:
        return None
    replicas = gang_replicas.measure(ctx, floor)
    gang = gang_replicas.list_replicas(view, [replica], replicas)
    evicting = gang_replicas.list_replicas(view, ctx.evicting, replicas)
    if replicas.states[replica.uid] <= ReplicaState.NOT_SERVING or replica in evicting:
        # The gang is down, and may not start before all its pods have moved. Its pods may still
        # serve by themselves, so the last one waits.
        check = _compare(ctx, floor, ctx.measure(floor), [replica], ctx.evicting)
        return check._replace(needed=1)
    # One gang must be able to move, however many of the workload's pods it has.
    others = max(floor.replicas - len(gang), 1)
    floor = floor._replace(pods=min(floor.pods, others), majority=min(floor.majority, others))
    return _compare(ctx, floor, replicas, gang, evicting)


def _compare(
    ctx: MoveContext, floor: Floor, replicas: Availability, moving: list[Pod], evicting: list[Pod]
) -> FloorCheck:
    """``moving`` are the pod and the replicas that stop serving with it."""
    min_state = _get_min_state(ctx, replicas.states.get(moving[0].uid))
    return FloorCheck(
        floor,
        replicas,
        needed=_count_needed(ctx, moving, floor, replicas, min_state),
        without_pod=replicas.count(min_state, without=moving),
        after_evictions=replicas.count(min_state, without=[*moving, *evicting]),
    )


def _count_needed(
    ctx: MoveContext,
    moving: list[Pod],
    floor: Floor,
    replicas: Availability,
    min_state: ReplicaState,
) -> int:
    """Return the floor after its exceptions.

    A StatefulSet of 5 has a floor of 4. If one pod was already broken, only 4 can be available, and
    one of those must be able to move. That leaves 3. With two broken pods, it is still 3, which is
    the majority.
    """
    pod, attainable = moving[0], floor.replicas
    is_in_gang = pod_groups.get_gang(ctx.view, pod) is not None
    if is_in_gang or applies(Outcome.WITHOUT_BROKEN, ctx, pod):
        attainable = min(attainable, _count_recoverable(ctx, floor, replicas, min_state))
    if applies(Outcome.ONE_AWAY, ctx, pod):
        attainable -= len(moving)
    if applies(Outcome.LAST_POD, ctx, pod):
        return 1
    needed = floor.lower_to(attainable).pods
    return 1 if not is_in_gang and _is_enforced_by_pdb(ctx, pod, floor, needed) else needed


def _get_min_state(ctx: MoveContext, own: ReplicaState | None) -> ReplicaState:
    """Return the lowest state in which another replica counts as available.

    A pod that is not fully available can be replaced by one that is no worse off.
    """
    if own is ReplicaState.UNRELIABLE:
        return own
    if own is not None and own >= ReplicaState.ON_DELETED_NODE:
        return own
    return ReplicaState.ON_DELETED_NODE if ctx.is_leaving else ReplicaState.AVAILABLE


def _count_recoverable(
    ctx: MoveContext, floor: Floor, replicas: Availability, min_state: ReplicaState
) -> int:
    """Return how many pods can be expected to reach ``min_state``."""
    recoverable = availability.count_recoverable(
        ctx.view, floor.workload, replicas, ctx.drain.moved, ctx.moment
    )
    if min_state is ReplicaState.UNRELIABLE:
        recoverable += replicas.counts[ReplicaState.UNRELIABLE]
    elif min_state > ReplicaState.EXCLUDED:
        # No drain puts a node back into its load balancers if a user has excluded it.
        recoverable -= replicas.counts[ReplicaState.EXCLUDED]
    return recoverable


def _is_enforced_by_pdb(ctx: MoveContext, pod: Pod, floor: Floor, needed: int) -> bool:
    """Return whether the Eviction API itself keeps the ``needed`` pods.

    A wait is then reported as the PDB's, which no timeout overrides. But a PDB counts every Ready
    pod that it selects, even one that is too new, unreachable, unreliable or of another workload.
    """
    if floor.min_ready_s or load_balancers.is_local_target(ctx.view, pod):
        return False
    replicas = ctx.measure(floor)
    leaving = replicas.counts[ReplicaState.EVICTED] + replicas.counts[ReplicaState.UNPROTECTED]
    healthy = replicas.count(ReplicaState.ON_DELETED_NODE) + leaving
    return any(
        pdb.status.desired_healthy >= needed and pdb.status.current_healthy <= healthy
        for pdb in pdb_bypass.get_binding_pdbs(ctx.view, pod)
    )
