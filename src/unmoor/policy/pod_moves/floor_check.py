"""Checks whether a workload's floor, with its exceptions, holds without one of its pods."""

from __future__ import annotations

from typing import NamedTuple

from unmoor.model.core.pod import Pod
from unmoor.policy.drain import drain
from unmoor.policy.pod_moves import availability, load_balancers
from unmoor.policy.pod_moves.availability import Availability, ReplicaState
from unmoor.policy.pod_moves.floor import Floor, get_floor
from unmoor.policy.pod_moves.floor_exceptions import Outcome, applies
from unmoor.policy.pod_moves.types import MoveContext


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
    floor = get_floor(ctx.view, pod)
    if floor is None or applies(Outcome.NO_WAIT, ctx, pod) or applies(Outcome.NO_FLOOR, ctx, pod):
        return None
    replicas = ctx.measure(floor)
    min_state = _get_min_state(ctx, replicas.states.get(pod.uid))
    return FloorCheck(
        floor,
        replicas,
        needed=_count_needed(ctx, pod, floor, min_state),
        without_pod=replicas.count(min_state, without=[pod]),
        after_evictions=replicas.count(min_state, without=[pod, *ctx.evicting]),
    )


def _count_needed(ctx: MoveContext, pod: Pod, floor: Floor, min_state: ReplicaState) -> int:
    """Return the floor after its exceptions.

    A StatefulSet of 5 has a floor of 4. If one pod was already broken, only 4 can be available, and
    one of those must be able to move. That leaves 3. With two broken pods, it is still 3, which is
    the majority.
    """
    attainable = floor.replicas
    if applies(Outcome.WITHOUT_BROKEN, ctx, pod):
        attainable = min(attainable, _count_recoverable(ctx, floor, min_state))
    if applies(Outcome.ONE_AWAY, ctx, pod):
        attainable -= 1
    if applies(Outcome.LAST_POD, ctx, pod):
        return 1
    needed = floor.lower_to(attainable).pods
    return 1 if _is_enforced_by_pdb(ctx, pod, floor, needed) else needed


def _get_min_state(ctx: MoveContext, own: ReplicaState | None) -> ReplicaState:
    """Return the lowest state in which another replica counts as available.

    A pod that is not fully available can be replaced by one that is no worse off.
    """
    if own is ReplicaState.UNRELIABLE:
        return own
    if own is not None and own >= ReplicaState.ON_DELETED_NODE:
        return own
    return ReplicaState.ON_DELETED_NODE if ctx.is_leaving else ReplicaState.AVAILABLE


def _count_recoverable(ctx: MoveContext, floor: Floor, min_state: ReplicaState) -> int:
    """Return how many pods can be expected to reach ``min_state``."""
    replicas = ctx.measure(floor)
    recoverable = availability.count_recoverable(
        ctx.view, floor.workload, replicas, ctx.drain.moved, ctx.moment
    )
    if min_state > ReplicaState.EXCLUDED:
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
        for pdb in drain.get_pdbs(ctx.view, pod)
    )
