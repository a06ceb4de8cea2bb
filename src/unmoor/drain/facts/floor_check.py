"""Checks whether a workload's floor, with its exceptions, holds without one of its pods."""

from collections.abc import Callable
from typing import NamedTuple

from unmoor.drain.context import MoveContext
from unmoor.drain.facts import gang_replicas, load_balancers
from unmoor.drain.facts.availability import Availability, ReplicaState
from unmoor.drain.facts.floor import (
    Floor,
    FloorKind,
    get_floor,
    get_revision_floor,
    get_workload_floor,
)
from unmoor.drain.facts.partners import list_with_partners
from unmoor.drain.pdbs import pdb_bypass
from unmoor.drain.workloads import pod_groups, workload_health
from unmoor.drain.workloads.workload_health import Workload
from unmoor.model.core.pod import Pod

_BRIEFLY_UNREACHABLE = (ReplicaState.REGISTERING, ReplicaState.EXCLUDED_BY_DRAIN)
"""A node that a user has excluded from load balancers is left out, since that may never end."""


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
    moving: int = 1
    """The pod, and the replicas that stop serving with it."""
    partner: Workload | None = None
    """A related StatefulSet that lacks a pod, so that this one must wait."""
    needed_by_pdb: int = 0
    """What the pod's PDB requires, while it counts pods that no load balancer reaches."""

    @property
    def with_pod(self) -> int:
        return self.without_pod + 1

    @property
    def spare(self) -> int:
        """How many further pods could go with this one."""
        return self.after_evictions - self._required

    @property
    def _required(self) -> int:
        return max(self.needed, self.needed_by_pdb)

    @property
    def holds(self) -> bool:
        return self.spare >= 0 and self.partner is None

    @property
    def is_last_replica(self) -> bool:
        return self.after_evictions == 0

    @property
    def costs_majority(self) -> bool:
        return self.after_evictions < self.floor.majority

    @property
    def has_removed_node(self) -> bool:
        """Whether a replica runs on a node that is being removed."""
        counts = self.replicas.counts
        return bool(counts[ReplicaState.ON_DELETED_NODE] or counts[ReplicaState.UNPROTECTED])

    @property
    def may_wait(self) -> bool:
        """Whether this or a later pod may have to wait. A member of a quorum can fail any time."""
        after_all_drains = self.with_pod - self.replicas.queued
        keeps_quorum = self.floor.majority > 0 and self.needed > 1
        return after_all_drains < self._required or keeps_quorum or self.partner is not None


def compare_with_floor(
    ctx: MoveContext, pod: Pod, get_kind: Callable[[Pod], FloorKind]
) -> FloorCheck | None:
    """Count the pods of a protected workload, even if its floor is zero."""
    view = ctx.view
    floor = get_workload_floor(view, pod) if pod.is_released else get_floor(view, pod)
    if floor is None:
        return None
    if (replica := pod_groups.find_replica(view, pod)) and not ctx.is_returning_together(pod):
        return _check_gangs(ctx, replica, get_kind(replica))
    kind = get_kind(pod)
    check = _compare(ctx, floor, kind, ctx.measure(floor), [pod], ctx.evicting)
    if kind is FloorKind.NONE:
        check = check._replace(needed=0, needed_by_pdb=0)
    elif own := get_revision_floor(view, pod, floor):
        own_check = _compare(ctx, own, kind, ctx.measure(own), [pod], ctx.evicting)
        check = check if own_check.holds else own_check
    return check._replace(partner=_find_lacking_partner(ctx, floor))


def _find_lacking_partner(ctx: MoveContext, floor: Floor) -> Workload | None:
    """An operator may keep each copy of a shard in another StatefulSet."""
    for partner in list_with_partners(ctx, floor.workload)[1:]:
        pod = next(partner.list_pods(ctx.view), None)
        if floor.replicas and not (pod and workload_health.is_opted_out(ctx.view, pod)):
            replicas = ctx.measure(floor._replace(workload=partner))
            if replicas.count(ReplicaState.ON_DELETED_NODE, without=ctx.evicting) < partner.desired:
                return partner
    return None


def _check_gangs(ctx: MoveContext, replica: Pod, kind: FloorKind) -> FloorCheck | None:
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
        check = _compare(ctx, floor, kind, ctx.measure(floor), [replica], ctx.evicting)
        return check._replace(needed=1, needed_by_pdb=0)
    # One gang must be able to move, however many of the workload's pods it has.
    others = max(floor.replicas - len(gang), 1)
    floor = floor._replace(pods=min(floor.pods, others), majority=min(floor.majority, others))
    return _compare(ctx, floor, kind, replicas, gang, evicting)


def _compare(
    ctx: MoveContext,
    floor: Floor,
    kind: FloorKind,
    replicas: Availability,
    moving: list[Pod],
    evicting: list[Pod],
) -> FloorCheck:
    """``moving`` are the pod and the replicas that stop serving with it."""
    min_state = _get_min_state(ctx, replicas.states.get(moving[0].uid))
    has_unreachable = any(replicas.counts[s] for s in _BRIEFLY_UNREACHABLE if s < min_state)
    return FloorCheck(
        floor,
        replicas,
        needed=_count_needed(ctx, moving, floor, kind),
        without_pod=replicas.count(min_state, without=moving),
        after_evictions=replicas.count(min_state, without=[*moving, *evicting]),
        moving=len(moving),
        needed_by_pdb=_count_needed_by_pdb(ctx, moving[0], floor) if has_unreachable else 0,
    )


def _count_needed_by_pdb(ctx: MoveContext, pod: Pod, floor: Floor) -> int:
    """Return ``desiredHealthy``, but spare one pod, since a PDB may also select other workloads."""
    needed = (pdb.status.desired_healthy for pdb in pdb_bypass.get_binding_pdbs(ctx.view, pod))
    return min(max(needed, default=0), floor.replicas - 1)


def _count_needed(ctx: MoveContext, moving: list[Pod], floor: Floor, kind: FloorKind) -> int:
    """Return the floor after its exceptions."""
    pod = moving[0]
    if kind is FloorKind.LAST_POD:
        return 1
    if kind is not FloorKind.FULL:
        floor = floor.lower_to(floor.replicas - len(moving))
    is_in_gang = pod_groups.get_gang(ctx.view, pod) is not None
    is_enforced = not (is_in_gang or pod.is_released) and _is_enforced_by_pdb(ctx, pod, floor)
    return 1 if is_enforced else floor.pods


def _get_min_state(ctx: MoveContext, own: ReplicaState | None) -> ReplicaState:
    """Return the lowest state in which another replica counts as available.

    A pod that is not fully available can be replaced by one that is no worse off.
    """
    if own is ReplicaState.UNRELIABLE:
        return own
    if own is not None and own >= ReplicaState.ON_DELETED_NODE:
        return own
    return ReplicaState.ON_DELETED_NODE if ctx.is_leaving else ReplicaState.AVAILABLE


def _is_enforced_by_pdb(ctx: MoveContext, pod: Pod, floor: Floor) -> bool:
    """Return whether the Eviction API itself keeps the floor.

    A wait is then reported as the PDB's, which no timeout overrides. But a PDB counts every Ready
    pod that it selects, even one that is too new, unreachable, unreliable or of another workload.
    """
    if floor.min_ready_s or load_balancers.is_local_target(ctx.view, pod):
        return False
    replicas = ctx.measure(floor)
    leaving = replicas.counts[ReplicaState.EVICTED] + replicas.counts[ReplicaState.UNPROTECTED]
    healthy = replicas.count(ReplicaState.ON_DELETED_NODE) + leaving
    return any(
        pdb.status.desired_healthy >= floor.pods and pdb.status.current_healthy <= healthy
        for pdb in pdb_bypass.get_binding_pdbs(ctx.view, pod)
    )
