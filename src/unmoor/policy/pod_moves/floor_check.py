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
    """Compares a workload's available pods with its floor."""

    floor: Floor
    replicas: Availability
    needed: int
    """The floor after its exceptions."""
    without_pod: int
    """The pods that are available without the one that is to move."""
    after_evictions: int
    """Those of them that remain after the evictions that this step has decided so far."""

    @property
    def holds(self) -> bool:
        return self.after_evictions >= self.needed

    @property
    def costs_majority(self) -> bool:
        return self.after_evictions < self.floor.majority

    @property
    def may_wait(self) -> bool:
        """Whether this or a later pod may have to wait. A member of a quorum can fail any time."""
        is_short = self.without_pod + 1 - self.replicas.queued < self.needed
        return is_short or (self.floor.majority > 0 and self.needed > 1)


def check_floor(ctx: MoveContext, pod: Pod) -> FloorCheck | None:
    """Return None if no floor applies to the pod."""
    floor = get_floor(ctx.view, pod)
    if floor is None or applies(Outcome.NO_WAIT, ctx, pod) or applies(Outcome.NO_FLOOR, ctx, pod):
        return None
    replicas = ctx.measure(floor)
    counted = _get_counted_state(ctx, replicas.states.get(pod.uid))

    expected = floor.replicas
    if applies(Outcome.WITHOUT_BROKEN, ctx, pod):
        expected = min(expected, _count_recoverable(ctx, floor, replicas, counted))
    if applies(Outcome.ONE_AWAY, ctx, pod):
        expected -= 1
    needed = floor.lower_to(expected).pods
    if applies(Outcome.LAST_POD, ctx, pod) or _is_enforced_by_pdb(
        ctx, pod, floor, replicas, needed
    ):
        needed = 1

    without_pod = replicas.count(counted, without=[pod])
    after_evictions = replicas.count(counted, without=[pod, *ctx.evicting])
    return FloorCheck(floor, replicas, needed, without_pod, after_evictions)


def _get_counted_state(ctx: MoveContext, own: ReplicaState | None) -> ReplicaState:
    """A pod that is not fully available can be replaced by one that is no worse off."""
    if own is ReplicaState.UNRELIABLE or (own is not None and own >= ReplicaState.ON_DELETED_NODE):
        return own
    return ReplicaState.ON_DELETED_NODE if ctx.is_leaving else ReplicaState.AVAILABLE


def _count_recoverable(
    ctx: MoveContext, floor: Floor, replicas: Availability, counted: ReplicaState
) -> int:
    moved = ctx.drain.moved
    total = availability.count_recoverable(ctx.view, floor.workload, replicas, moved, ctx.moment)
    is_reachable = counted > ReplicaState.EXCLUDED
    return total - replicas.counts[ReplicaState.EXCLUDED] if is_reachable else total


def _is_enforced_by_pdb(
    ctx: MoveContext, pod: Pod, floor: Floor, replicas: Availability, needed: int
) -> bool:
    """Return whether the Eviction API itself keeps the ``needed`` pods.

    A wait is then reported as the PDB's, which no timeout overrides. But a PDB counts every Ready
    pod that it selects, even one that is too new, unreachable, unreliable or of another workload.
    """
    if floor.min_ready_s or load_balancers.is_local_target(ctx.view, pod):
        return False
    leaving = replicas.counts[ReplicaState.EVICTED] + replicas.counts[ReplicaState.UNPROTECTED]
    healthy = replicas.count(ReplicaState.ON_DELETED_NODE) + leaving
    return any(
        pdb.status.desired_healthy >= needed and pdb.status.current_healthy <= healthy
        for pdb in drain.get_pdbs(ctx.view, pod)
    )
