"""Finds the moves that would achieve nothing, whatever the workload's floor allows.

Another client removes the node whatever becomes of its other pods, so few of these apply to it.
"""

from datetime import datetime
from itertools import chain

from unmoor.drain.context import MoveContext, Template
from unmoor.drain.facts import availability, batches, movable_pods
from unmoor.drain.facts.floor import get_floor
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import full_quotas, surge, surge_eligibility
from unmoor.drain.workloads import deployments, pod_constraints, workload_health
from unmoor.drain.workloads.workload_health import Workload
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import DEPLOYMENTS, PODS, REPLICA_SETS
from unmoor.model.memo import memoize
from unmoor.model.moment import MIN_TIME, Moment
from unmoor.model.state.snapshot import View

UPDATE_DELAY_S = 5.0
"""By then, a Deployment has reacted to a pod that has become available."""


def find_shared_claim(ctx: MoveContext, pod: Pod) -> str | None:
    """Replicas with one ReadWriteOnce volume cannot start elsewhere while a PDB keeps one here."""
    view, drain = ctx.view, ctx.drain
    if drain.is_external or drain.repairs_unhealthy_node or ctx.is_leaving:
        return None
    floor, pdbs = get_floor(view, pod), pdb_checks.get_pdbs(view, pod)
    if floor is None or not pdbs:
        return None
    if not (claim := workload_health.find_claim_of_all_replicas(view, pod, floor.workload)):
        return None
    allowed = max(pdbs[0].status.disruptions_allowed, 1)
    return claim if floor.workload.count_serving(view) > allowed else None


def awaits_update_step(ctx: MoveContext, pod: Pod) -> bool:
    """An update deletes an old pod as soon as a new one is available, so that pod is not spare."""
    view = ctx.view
    floor = get_floor(view, pod)
    if floor is None or not deployments.has_several_revisions(view, pod):
        return False
    return _has_newly_available_pod(view, floor.workload, ctx.moment)


@memoize()
def _has_newly_available_pod(view: View, workload: Workload, moment: Moment) -> bool:
    times = (pod.ready_changed_at for pod in workload.list_pods(view) if pod.is_ready)
    ages_s = (moment.since_s(time) - workload.min_ready_s for time in times if time)
    return any(0 <= age_s < UPDATE_DELAY_S for age_s in ages_s)


def list_awaited_surges(ctx: MoveContext, pod: Pod) -> tuple[Pod, ...]:
    """A failed surge keeps the node, which makes the moves of its other pods pointless."""
    view = ctx.view
    if not (ctx.retried_surges or ctx.open_surges) or workload_health.is_opted_out(view, pod):
        return ()
    # A surge may need this pod to move first if a topology constraint links the two.
    surging = _list_surges_that_go_first(ctx, pod)
    return tuple(other for other in surging if not pod_constraints.are_linked(view, pod, other))


def _list_surges_that_go_first(ctx: MoveContext, pod: Pod) -> list[Pod]:
    """Every pod waits for a surge that has failed before, and one that goes down waits for any."""
    view = ctx.view
    if retried := ctx.retried_surges:
        # Its own surge costs nothing, and may be the only evidence that the template works.
        if surge_eligibility.will_surge(view, pod) and ctx.rollout.template is not Template.PASSED:
            return []
        # The pods of one ReplicaSet take turns within maxSurge, so they cannot wait for each other.
        replica_sets = {surge.get_replica_set_uid(view, other) for other in retried}
        return [] if surge.get_replica_set_uid(view, pod) in replica_sets else retried
    if batches.goes_down(view, pod) and pod not in ctx.open_surges:
        return [other for other in ctx.open_surges if not _follows_success(ctx, other)]
    return []


def _follows_success(ctx: MoveContext, surging: Pod) -> bool:
    """Return whether this drain has already shown that the pod's ReplicaSet can start new pods."""
    view = ctx.view
    if ctx.drain.started is None or not surge_eligibility.has_fallback(view, surging):
        return False
    newest = _get_newest_ready(view, surge.get_replica_set_uid(view, surging))
    return newest >= ctx.drain.started.replace(microsecond=0)


@memoize(PODS)
def _get_newest_ready(view: View, owner_uid: str) -> datetime:
    """Return when the owner's newest ready pod was created."""
    ready = (pod for pod in view.pods_owned_by(owner_uid) if pod.is_ready and not pod.is_deleting)
    return max((pod.created_at for pod in ready), default=MIN_TIME)


def find_uncreated_surge(ctx: MoveContext, pod: Pod) -> Pod | None:
    """The successor of a surge could take the quota that an evicted pod frees for its own."""
    view = ctx.view
    if ctx.drain.is_external or surge_eligibility.will_surge(view, pod):
        return None
    if workload_health.is_opted_out(view, pod):
        return None
    neighbours = (other for other in ctx.releasing if other.namespace == pod.namespace)
    releasing = (other for other in neighbours if surge_eligibility.will_surge(view, other))
    released = _list_without_successor(view, ctx.drain.node.name, pod.namespace)
    timeout_s = view.settings.timing.surge_timeout_s
    needed = (p for p in released if not surge_eligibility.is_optional(view, p))
    waiting = (p for p in needed if ctx.moment.is_recent(surge.get_since(p), timeout_s))
    return next(chain(releasing, waiting), None)


@memoize(PODS, REPLICA_SETS, DEPLOYMENTS)
def _list_without_successor(view: View, node_name: str, namespace: str) -> list[Pod]:
    """Return the namespace's released pods whose successors do not exist yet.

    On other nodes, only those count whose ReplicaSets a quota has refused.
    """
    refused = view.replica_sets_over_quota(namespace)
    parents = (ref.uid for rs in refused for ref in rs.metadata.owner_references)
    candidates = chain(view.pods_on(node_name), *map(view.pods_owned_by, parents))
    released = (p for p in candidates if p.is_released and not p.is_deleting)
    latest = {
        surge.get_replica_set_uid(view, pod): pod
        for pod in sorted(released, key=surge.get_since)
        if pod.namespace == namespace
    }
    return [pod for pod in latest.values() if not surge.has_replacement(view, pod)]


def find_pod_going_down(ctx: MoveContext, pod: Pod) -> Pod | None:
    """Return the pod for which a single replica waits after a quota has ruled out its surge.

    Such replicas go down in turn: the next waits until the last has stopped, and its successor has
    had its time to start.
    """
    view, moment = ctx.view, ctx.moment
    if not _was_kept_out(pod) or surge.get_desired(view, pod) != 1:
        return None
    for other in full_quotas.list_pods(view, pod.namespace):
        if other.uid == pod.uid or not movable_pods.is_single_replica(view, other):
            continue
        if other.is_deleting:
            is_moving = _was_kept_out(other) and moment.since_s(other.stops_by) <= 0
        elif _was_kept_out(other):
            is_moving = other in ctx.evicting or availability.is_being_evicted(view, other, moment)
        else:
            is_moving = workload_health.is_starting(view, other, moment)
        if is_moving:
            return other
    return None


def _was_kept_out(pod: Pod) -> bool:
    return names.SURGE_KEPT_OUT in pod.metadata.annotations
