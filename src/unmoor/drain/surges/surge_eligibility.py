"""Decides whether a pod surges: its replacement is started before it is evicted.

By default, it does if its Deployment's floor, or a PDB that a surge may pass, can spare no pod. A
pod that cannot surge is evicted as usual. If the obstacle is temporary or a mistake, its node is
kept instead, since the eviction would cause the outage that the surge was meant to prevent. A surge
that finds no room may have a *fallback*: a Deployment of several replicas can have one pod away at
a time.

The pods of any other Deployment may surge too, but only to move sooner; see ``optional_surge``.
"""

from collections.abc import Iterator
from typing import NamedTuple

from unmoor.drain.deadlines import rollout_deadline
from unmoor.drain.facts.floor import get_floor_if_limiting
from unmoor.drain.pdbs import pdb_bypass, pdb_checks
from unmoor.drain.surges import surge, surge_default, surge_refusals, surge_spread
from unmoor.drain.surges.surge_rejections import PERMISSION_REMEDY, describe_rejection, find_denial
from unmoor.drain.workloads import workload_health
from unmoor.drain.workloads.deployments import (
    get_deployment,
    has_stalled_rollout,
    is_rolling_out,
    is_stalled,
    list_other_revisions,
)
from unmoor.engine.pods.pod_info import build_required_pod_info
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds, names, spelling
from unmoor.model.config.parsers import ALL
from unmoor.model.config.settings import ANNOTATED
from unmoor.model.core import taint
from unmoor.model.core.pdb import PodDisruptionBudget, compute_pdb_counts, scale_int_or_percent
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment, ReplicaSet
from unmoor.model.handover import DefaultSurges
from unmoor.model.karpenter.node_pool import NodePool, node_requirements
from unmoor.model.memo import by_identity, memoize
from unmoor.model.requirement import RequirementError
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text

SETTING = "unmoor.surge"
BEST_EFFORT = "best-effort"
"""The annotation value that evicts the old pod even if its surge fails."""
VALUES = (names.TRUE, names.FALSE, BEST_EFFORT)
NOT_PERMITTED = (
    "unmoor lacks the permission for surges, so it evicts pods before their "
    f"replacements start; {PERMISSION_REMEDY}"
)
_KNATIVE_REVISION = "serving.knative.dev/revision"


class SurgeAnnotation(NamedTuple):
    """The value of a surge annotation, which may be invalid, and the object that has it."""

    value: str
    source: str


class SurgeDecision(NamedTuple):
    """The decision on a pod for which a surge is requested."""

    is_annotated: bool
    obstacle: str | None = None
    """Why the pod cannot surge. It is None if the pod surges."""
    keeps_node: bool = False
    """The obstacle keeps the node, instead of letting the pod be evicted without a surge."""
    is_rollout: bool = False
    """The Deployment is rolling out. A drain that has begun waits for that."""
    is_default: bool = False
    """Only the mark of the pod's pool requests the surge."""

    @property
    def is_skipped(self) -> bool:
        """Whether a drain evicts the pod without waiting for the obstacle to end."""
        return self.obstacle is not None and not (self.keeps_node or self.is_rollout)

    @property
    def yields_to_max_wait(self) -> bool:
        """A stuck rollout must not keep a node for ever if no owner has asked for the surge."""
        return self.is_default and self.is_rollout


def is_possible(view: View) -> bool:
    """Return False if no pod can surge. NetworkPolicies are listed only once one may."""
    if view.identity.skips_surge_kinds:
        return False
    # A released pod outlasts a Deployment that is deleted with --cascade=orphan.
    has_candidates = bool(view.all(kinds.DEPLOYMENTS) or view.count_released_pods())
    return view.identity.awaits_surge_kinds or has_candidates


def get_annotation(view: View, pod: Pod) -> SurgeAnnotation | None:
    """Return the surge annotation of the pod, or else of its workload, or else of its namespace."""
    # A Deployment's annotations are copied to its ReplicaSet, but never removed from it.
    workload = get_deployment(view, pod) or get_owner(view, pod)
    for obj in (pod, workload, view.get(kinds.NAMESPACES, pod.namespace)):
        if obj is not None and (text := obj.metadata.annotations.get(names.SURGE)) is not None:
            value = spelling.normalize_choice(VALUES, text)
            return SurgeAnnotation(value, source=str(kinds.object_ref(obj)))
    return None


@memoize(key=by_identity)
def decide(view: View, pod: Pod) -> SurgeDecision | None:
    """Return the decision on a pod that is about to be evicted, or None if it need not surge."""
    if not is_possible(view):
        return None
    if pod.is_released or pod.is_deleting or pod.is_daemon_or_static:
        return None
    annotation = get_annotation(view, pod)
    if _is_requested(view, pod, annotation):
        return _decide_on_request(view, pod, annotation)
    return _decide_by_default(view, pod) if annotation is None else None


def _decide_on_request(view: View, pod: Pod, annotation: SurgeAnnotation | None) -> SurgeDecision:
    """Decide on a surge that an annotation or ``unmoor.surge: all`` requests."""
    is_annotated = annotation is not None
    if refusal := surge_refusals.find_refusal(view, pod):
        return SurgeDecision(is_annotated, refusal)
    if annotation and annotation.value not in VALUES:
        mistake = (
            f"annotation {names.SURGE} of {annotation.source} is "
            f'"{truncate_text(annotation.value)}": use "true", "false" or "{BEST_EFFORT}"'
        )
        return SurgeDecision(is_annotated, mistake, keeps_node=True)
    blocker = _find_blocker(view, pod)
    if blocker is None and may_fall_back(view, pod):
        # Otherwise a surge that was undone for lack of room would start again at once.
        return SurgeDecision(is_annotated, find_lack_of_room(view, pod))
    is_best_effort = annotation is not None and annotation.value == BEST_EFFORT
    return SurgeDecision(
        is_annotated,
        obstacle=blocker,
        keeps_node=blocker is not None and not is_best_effort,
        is_rollout=is_rolling_out(view, pod),
    )


def _decide_by_default(view: View, pod: Pod) -> SurgeDecision | None:
    if not _is_covered(view, pod, surge_default.get_for_node(view, pod.node_name)):
        return None
    if not suits_default(view, pod) or surge_refusals.find_refusal(view, pod):
        return None
    surges = SurgeDecision(is_annotated=False, is_default=True)
    if problem := find_denial(view, pod):
        return surges._replace(obstacle=f"its patch is denied {describe_rejection(problem)}")
    if blocker := _find_blocker(view, pod):
        # A fallback is no way out, since a pod that is evicted during a bad deploy may not return.
        is_rollout = is_rolling_out(view, pod)
        return surges._replace(obstacle=blocker, keeps_node=True, is_rollout=is_rollout)
    if may_fall_back(view, pod):
        return surges._replace(obstacle=find_lack_of_room(view, pod))
    return surges


@memoize(key=by_identity)
def may_surge_optionally(view: View, pod: Pod) -> bool:
    """Return whether a pod that need not surge may do so instead of waiting for its turn.

    A required spread that counts the released pod would end less even, which no time is worth.
    """
    deployment = get_deployment(view, pod)
    if deployment is None or pod.is_released or not _can_spare_pod(deployment):
        return False
    pdbs = pdb_checks.get_pdbs(view, pod)
    if len(pdbs) > 1 or not all(_allows_eviction(pdb, deployment.spec.desired) for pdb in pdbs):
        return False
    if not is_possible(view) or view.identity.awaits_surge_kinds:
        return False
    return (
        get_annotation(view, pod) is None
        and surge_default.get_for_node(view, pod.node_name).max_replicas >= deployment.spec.desired
        and get_floor_if_limiting(view, pod) is not None
        and not (list_other_revisions(view, pod) or _is_unsuited(view, pod))
        and not any(s.is_hard for s in surge_spread.list_spreads_counting_released(pod))
        and not (find_denial(view, pod) or surge_refusals.find_refusal(view, pod))
    )


def is_optional(view: View, released: Pod) -> bool:
    """Return whether the pod's surge only saves time. A PDB may have come to hold it since."""
    deployment = get_deployment(view, released)
    if deployment is None or not _can_spare_pod(deployment):
        return False
    if (
        released.has_surge_target
        or is_requested(view, released)
        or _has_pdb_to_pass(view, released)
    ):
        return False
    own = surge.find_adopter(view, released)
    revisions = view.replica_sets_owned_by(deployment.uid)
    others = [rs for rs in revisions if rs.spec.desired and rs is not own]
    return not (others and is_stalled(view, deployment, others))


def _can_spare_pod(deployment: Deployment) -> bool:
    return deployment.spec.desired > 1 and deployment.spec.max_unavailable > 0


def is_ruled_out(view: View, released: Pod) -> bool:
    """Return whether an annotation, a strategy or a selector now rules out a running surge."""
    deployment = get_deployment(view, released)
    if deployment is None or not deployment.spec.desired:
        return False
    annotation = get_annotation(view, released)
    if annotation is not None and annotation.value == names.FALSE:
        return True
    return any(surge_refusals.list_conflicts(view, released, deployment))


def find_forbidding_pdb(view: View, pod: Pod) -> PodDisruptionBudget | None:
    """Return a PDB that would let the pod go only because of a surge that may not pass it."""
    deployment = get_deployment(view, pod)
    annotation = get_annotation(view, pod)
    is_annotated = annotation is not None and annotation.value != names.FALSE
    if deployment is None or not deployment.spec.desired or is_annotated:
        return None
    pdbs = (pdb for pdb in pdb_checks.get_pdbs(view, pod) if not _may_pass(view, pod, pdb))
    return next((pdb for pdb in pdbs if _needs_all_pods(view, pod, deployment, pdb)), None)


def _needs_all_pods(view: View, pod: Pod, deployment: Deployment, pdb: PodDisruptionBudget) -> bool:
    """Return whether the PDB would allow no eviction without the extra pods of the surge."""
    if pdb.spec.needs_scale:
        return not _allows_eviction(pdb, deployment.spec.desired)
    if isinstance(minimum := pdb.spec.min_available, int) and minimum < deployment.spec.desired:
        return False
    # Such a PDB counts pods, so the extra ones are known only once the successor is among them.
    if not (pod.is_released and surge.is_replaced(view, pod)):
        return False
    marked = surge.count_marked(view, deployment)
    extra = marked.released + marked.terminating
    status = pdb.status
    return status.disruptions_allowed > 0 and status.desired_healthy >= status.expected_pods - extra


def _is_covered(view: View, pod: Pod, surges: DefaultSurges) -> bool:
    return surges.max_replicas > 1 or (surges.is_on and _is_single_replica(view, pod))


def has_fallback(view: View, pod: Pod) -> bool:
    """Return whether the pod's Deployment may have one pod away if its surge is prevented."""
    return get_annotation(view, pod) is None and may_fall_back(view, pod, min_replicas=2)


def may_fall_back(view: View, pod: Pod, min_replicas: int = 1) -> bool:
    """Return whether the pod may be evicted instead if it keeps its own successor out."""
    deployment = get_deployment(view, pod)
    if deployment is None or (replicas := deployment.spec.desired) < min_replicas:
        return False
    pdbs = pdb_bypass.get_binding_pdbs(view, pod)
    allows_eviction = all(_allows_eviction(pdb, replicas) for pdb in pdbs)
    annotation = get_annotation(view, pod)
    return allows_eviction and (annotation is None or annotation.value == BEST_EFFORT)


def _allows_eviction(pdb: PodDisruptionBudget, replicas: int) -> bool:
    """Judge by the spec, since the pods that a PDB expects change with each eviction and surge."""
    expected = max(pdb.status.expected_pods, replicas)
    _, allowed = compute_pdb_counts(pdb.spec, expected, healthy=expected)
    return allowed > 0 and pdb.spec.min_available != replicas


def depends_on_surge(view: View, pod: Pod) -> bool:
    return will_surge(view, pod) and not has_fallback(view, pod)


def find_lack_of_room(view: View, pod: Pod) -> str | None:
    if surge.count_marked(view, get_deployment(view, pod)).kept_out:
        return "a quota or a topology constraint had no room for an extra pod"
    return None


def suits_default(view: View, pod: Pod) -> bool:
    """Return whether only a surge can move the pod, because of its floor or its PDB."""
    needs_surge = _floor_keeps_all_pods(view, pod) or _has_pdb_to_pass(view, pod)
    return needs_surge and not _is_unsuited(view, pod)


def _floor_keeps_all_pods(view: View, pod: Pod) -> bool:
    if has_stalled_rollout(view, pod):
        return True  # It has taken away all the pods that the Deployment can spare.
    deployment = get_deployment(view, pod)
    if _is_single_replica(view, pod):
        return True  # Charts often set maxUnavailable: 1 for any number of replicas.
    if deployment and deployment.spec.max_unavailable:
        return False
    floor = get_floor_if_limiting(view, pod)
    return deployment is not None and floor is not None and floor.pods >= floor.replicas


def _has_pdb_to_pass(view: View, pod: Pod) -> bool:
    """Return whether the pod's only PDB allows no eviction, but a surge may pass it."""
    pdbs, deployment = pdb_checks.get_pdbs(view, pod), get_deployment(view, pod)
    if len(pdbs) != 1 or deployment is None or not deployment.spec.desired:
        return False
    return not _allows_eviction(pdbs[0], deployment.spec.desired) and _may_pass(view, pod, pdbs[0])


def _is_unsuited(view: View, pod: Pod) -> bool:
    return _is_restarted_knative_pod(pod) or workload_health.is_opted_out(view, pod)


def _is_restarted_knative_pod(pod: Pod) -> bool:
    """While a Deployment is unavailable, Knative takes any earlier restart for a crash."""
    has_restarted = any(status.restart_count for status in pod.status.container_statuses)
    return has_restarted and _KNATIVE_REVISION in pod.metadata.labels


def is_denied_default(view: View, pod: Pod) -> bool:
    """Return whether the pod would surge by default, but is evicted because a patch is denied."""
    decision = decide(view, pod)
    return bool(decision and decision.is_default and find_denial(view, pod))


def list_surging_by_default(view: View, pool_name: str) -> Iterator[Pod]:
    """Yield the pods that surge only because of this pool's mark, and that a PDB can let go.

    The mark outlasts this moment, so pods count that are not ready or not bound yet.
    """
    pool = view.node_pool(pool_name)
    if pool is None or view.identity.is_surge_forbidden:
        return
    if not (surges := surge_default.get_for_pool(view, pool)).is_on:
        return
    deployments = (
        deployment
        for deployment in view.all(kinds.DEPLOYMENTS).values()
        if not _can_spare_pod(deployment) or view.pdbs_in(deployment.namespace)
    )
    for replica_set in (rs for d in deployments for rs in view.replica_sets_owned_by(d.uid)):
        for pod in view.pods_owned_by(replica_set.uid):
            if not _is_covered(view, pod, surges):
                continue
            if _may_run_in(view, pod, pool) and _surges_by_default_once_ready(view, pod):
                yield pod


def _may_run_in(view: View, pod: Pod, pool: NodePool) -> bool:
    if (node := view.node(pod.node_name)) is not None:
        return node.node_pool_name == pool.name
    try:
        offered = node_requirements(pool)
    except RequirementError:
        return False
    info = build_required_pod_info(pod, view)
    return taint.tolerates_all(info.tolerations, pool.spec.template.spec.taints) and any(
        offered.is_compatible(required, undefined=names.PROVIDER_LABELS)
        for required in info.alternatives
    )


def _surges_by_default_once_ready(view: View, pod: Pod) -> bool:
    if pod.is_terminal or get_annotation(view, pod) or _is_requested(view, pod, annotation=None):
        return False
    if not suits_default(view, pod):
        return False
    if any(
        refusal != surge_refusals.NOT_READY for refusal in surge_refusals.list_refusals(view, pod)
    ):
        return False
    closed_pdbs = (pdb for pdb in pdb_checks.get_pdbs(view, pod) if pdb.needs_all_pods)
    return all(_may_pass(view, pod, pdb) for pdb in closed_pdbs)


def may_keep_node(view: View, pod: Pod) -> bool:
    """Return whether ``decide`` may keep a node. Only the pod's owners and annotation matter."""
    annotation = get_annotation(view, pod)
    if annotation is None and view.settings.surge != ANNOTATED:
        may_surge = isinstance(get_owner(view, pod), ReplicaSet)
    else:
        may_surge = _is_requested(view, pod, annotation)
    if not may_surge:
        return False
    is_invalid = annotation is not None and annotation.value not in VALUES
    # Whether a rollout has stalled depends on its pods, so any rollout counts.
    return is_invalid or bool(list_other_revisions(view, pod) or _find_blocker(view, pod))


def will_surge(view: View, pod: Pod) -> bool:
    decision = decide(view, pod)
    return decision is not None and not decision.obstacle


def is_marked_best_effort(view: View, pod: Pod) -> bool:
    annotation = get_annotation(view, pod)
    return annotation is not None and annotation.value == BEST_EFFORT


def accepts_downtime(view: View, pod: Pod) -> bool:
    """Return whether it is a single replica that surges although its update may take it down."""
    spec = deployment.spec if (deployment := get_deployment(view, pod)) else None
    if spec is None or spec.desired != 1 or not spec.max_unavailable or not pod.is_released:
        return False
    return get_annotation(view, pod) is None


def is_misspelled(view: View, pod: Pod) -> bool:
    annotation = get_annotation(view, pod)
    return annotation is not None and annotation.value not in VALUES


def must_surge(view: View, pod: Pod) -> bool:
    """Return whether the pod surges, and keeps its node if that fails."""
    if not depends_on_surge(view, pod):
        return False
    if is_marked_best_effort(view, pod):
        return pdb_checks.is_eviction_blocked(view, pod)
    return True


def passes_pdb(view: View, pod: Pod, pdb: PodDisruptionBudget) -> bool:
    """Return whether the pod's surge makes an exhausted PDB allow its eviction."""
    decision = decide(view, pod)
    if decision is None or decision.obstacle or not is_one_pod_short(pdb, pod):
        return False
    return decision.is_annotated or _may_pass(view, pod, pdb)


def makes_up_for_sibling(view: View, pod: Pod, pdb: PodDisruptionBudget) -> bool:
    """Return whether only an unready replica exhausts the PDB, so that one more pod is enough."""
    deployment = get_deployment(view, pod)
    if deployment is None or not surge_default.get_for_node(view, pod.node_name).passes_pdbs:
        return False
    return is_one_pod_short(pdb, pod) and _allows_eviction(pdb, deployment.spec.desired)


def passes_pdb_in_command(view: View, pod: Pod, pdb: PodDisruptionBudget) -> bool:
    """The webhook's defaults for a cordoned node end once a command drains it."""
    return passes_pdb(view, pod, pdb) and (
        get_annotation(view, pod) is not None
        or rollout_deadline.overrides_pdb(view, pod, pdb)
        or surge_default.get_for_commands(view, pod.node_name).passes_pdbs
    )


def find_strict_pdb(view: View, pod: Pod) -> PodDisruptionBudget | None:
    """Return the only PDB of a Deployment's pod, if its surge may pass that only at a deadline."""
    pdbs, deployment = pdb_checks.get_pdbs(view, pod), get_deployment(view, pod)
    if len(pdbs) != 1 or deployment is None or not deployment.spec.desired:
        return None
    annotation = get_annotation(view, pod)
    if (annotation and annotation.value != names.FALSE) or _may_pass_by_default(view, pod, pdbs[0]):
        return None
    return None if _allows_eviction(pdbs[0], deployment.spec.desired) else pdbs[0]


def surges_at_deadline(view: View, pod: Pod) -> bool:
    """Return whether a surge gets the pod past its PDB once a rollout's deadline overrides that."""
    pdbs = pdb_checks.get_pdbs(view, pod)
    if len(pdbs) != 1 or not is_one_pod_short(pdbs[0], pod):
        return False
    if pod.is_released or decide(view, pod) is not None:
        return pod.is_released or will_surge(view, pod)
    if not (is_possible(view) and find_strict_pdb(view, pod)) or get_annotation(view, pod):
        return False
    is_wanted = _is_covered(view, pod, surge_default.get_for_node(view, pod.node_name))
    return is_wanted and not (_is_unsuited(view, pod) or surge_refusals.find_refusal(view, pod))


def _may_pass(view: View, pod: Pod, pdb: PodDisruptionBudget) -> bool:
    return rollout_deadline.overrides_pdb(view, pod, pdb) or _may_pass_by_default(view, pod, pdb)


def _may_pass_by_default(view: View, pod: Pod, pdb: PodDisruptionBudget) -> bool:
    deployment = get_deployment(view, pod)
    # The drain that has led to such a surge was on another node, or has ended.
    if pod.has_surge_target or surge.outlasts_drain(view, pod):
        surges = surge_default.get_unless_turned_off(view, pod.node_name)
    else:
        surges = surge_default.get_for_node(view, pod.node_name)
    return surges.passes_pdbs and requires_only_availability(
        pdb, deployment.spec.desired if deployment else 1
    )


def requires_only_availability(pdb: PodDisruptionBudget, replicas: int) -> bool:
    """Return whether the PDB is meant to keep pods available, and not to forbid evictions.

    For one replica, that is so with ``minAvailable: 1`` or ``minAvailable: 50%``. Owners use
    ``maxUnavailable: 0`` or ``minAvailable: 100%`` to forbid evictions altogether.
    """
    minimum = pdb.spec.min_available
    if isinstance(minimum, str):
        all_pods = 100
        return scale_int_or_percent(minimum, all_pods) < all_pods
    return minimum == replicas


def is_one_pod_short(pdb: PodDisruptionBudget, pod: Pod) -> bool:
    """Return whether one more ready pod would make the PDB allow an eviction."""
    is_known = not (pdb.is_stale or pdb_checks.get_sync_error(pdb, [pod]))
    return is_known and pdb.status.current_healthy >= pdb.status.desired_healthy


def is_requested(view: View, pod: Pod) -> bool:
    """Return whether the pod surges even if its floor does not need that."""
    return _is_requested(view, pod, get_annotation(view, pod))


def _is_requested(view: View, pod: Pod, annotation: SurgeAnnotation | None) -> bool:
    """An invalid annotation counts as a request, so that it is reported."""
    if annotation is None:
        return view.settings.surge == ALL and _is_single_replica(view, pod)
    if annotation.value == names.FALSE:
        return False
    deployment = get_deployment(view, pod)
    return deployment is None or deployment.spec.desired > 0


def _is_single_replica(view: View, pod: Pod) -> bool:
    if not isinstance(owner := get_owner(view, pod), ReplicaSet):
        return False
    return (get_deployment(view, pod) or owner).spec.desired == 1


def _find_blocker(view: View, pod: Pod) -> str | None:
    """Return a temporary obstacle. Unlike a refusal, it can keep the node."""
    if (deployment := get_deployment(view, pod)) is None or view.identity.awaits_surge_kinds:
        return (
            f"unmoor has not listed Deployments, Services and NetworkPolicies; {PERMISSION_REMEDY}"
        )
    if is_rolling_out(view, pod):
        return f"Deployment {'/'.join(deployment.key)} is rolling out; finish or undo the rollout"
    return None


def describe_obstacle(pod: Pod, obstacle: str) -> str:
    return f"pod {'/'.join(pod.key)} cannot surge, because {obstacle}"
