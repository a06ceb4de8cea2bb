"""Decides whether a pod surges: its replacement is started before it is evicted.

By default, it does if its Deployment's floor is all its replicas. A pod that cannot surge is
evicted as usual. If the obstacle is temporary or a mistake, its node is kept instead, since the
eviction would cause the outage that the surge was meant to prevent. That is not needed where the
surge has a *fallback*: a Deployment of several replicas can have one pod away at a time.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from unmoor.engine.pods.pod_info import build_required_pod_info
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds, names, spelling
from unmoor.model.config.parsers import ALL
from unmoor.model.config.settings import ANNOTATED
from unmoor.model.core import taint
from unmoor.model.core.label_selector import LabelSelector, check_selector
from unmoor.model.core.network import NetworkPolicy
from unmoor.model.core.pdb import PodDisruptionBudget, compute_pdb_counts, scale_int_or_percent
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Volume
from unmoor.model.core.workload import Deployment, ReplicaSet
from unmoor.model.karpenter.node_pool import NodePool, node_requirements
from unmoor.model.memo import by_identity, memoize
from unmoor.model.requirement import RequirementError
from unmoor.model.state.observations import Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy import pods
from unmoor.policy.drain import drain
from unmoor.policy.pod_moves import surge_default, workload_health
from unmoor.policy.pod_moves.floor import get_floor_if_limiting

SETTING = "unmoor.surge"
BEST_EFFORT = "best-effort"
"""The annotation value that evicts the old pod even if its surge fails."""
VALUES = (names.TRUE, names.FALSE, BEST_EFFORT)
PERMISSION_REMEDY = "set the chart value surge.enabled=true, or grant the same permissions"
NOT_PERMITTED = (
    "unmoor lacks the permission for surges, so it evicts pods before their "
    f"replacements start; {PERMISSION_REMEDY}"
)
MAX_REJECTION_CHARS = 400
"""The API server names the pod and the policy first, and the policy's own message last."""
_KNATIVE_REVISION = "serving.knative.dev/revision"
_NOT_READY = "it is not ready"
_REQUESTING_VALUES = frozenset({None, names.TRUE, BEST_EFFORT})
_SHARED_ACCESS_MODES = frozenset({"ReadWriteMany", "ReadOnlyMany"})


class SurgeDecision(NamedTuple):
    """The decision on a pod for which a surge is requested. ``obstacle`` is "" if it surges.

    A drain that has begun waits for an obstacle that ``is_rollout``. With ``is_default``, only the
    mark of the pod's pool asks for the surge.
    """

    is_annotated: bool
    obstacle: str = ""
    keeps_node: bool = False
    is_rollout: bool = False
    is_default: bool = False

    @property
    def yields_to_max_wait(self) -> bool:
        """A stuck rollout must not keep a node for ever if no owner has asked for the surge."""
        return self.is_default and self.is_rollout


def is_possible(view: View) -> bool:
    """Return False if no pod can surge. NetworkPolicies are listed only once one may."""
    if view.identity.skips_surge_kinds:
        return False
    return view.identity.awaits_surge_kinds or bool(view.all(kinds.DEPLOYMENTS))


def get_deployment(view: View, pod: Pod) -> Deployment | None:
    """Return the Deployment of a pod, which may be released."""
    owner = get_owner(view, pod) if not pod.is_released else None
    if owner or pod.is_released:
        for ref in (owner or pod).metadata.owner_references:
            deployment = view.get(kinds.DEPLOYMENTS, ref.name, pod.namespace)
            if deployment is not None and deployment.uid == ref.uid:
                return deployment
    return None


def get_annotation(view: View, pod: Pod) -> tuple[str, str] | None:
    """Return the value of the most specific surge annotation, and the object that has it."""
    # A Deployment's annotations are copied to its ReplicaSet, but never removed from it.
    workload = get_deployment(view, pod) or get_owner(view, pod)
    for obj in (pod, workload, view.get(kinds.NAMESPACES, pod.namespace)):
        if obj is not None and (value := obj.metadata.annotations.get(names.SURGE)) is not None:
            return spelling.normalize_choice(VALUES, value), str(kinds.object_ref(obj))
    return None


@memoize(key=by_identity)
def decide(view: View, pod: Pod) -> SurgeDecision | None:
    """Return the decision on a pod that is about to be evicted, or None if it need not surge."""
    if not is_possible(view) or pod.is_released or pod.is_deleting or pod.is_daemon_or_static:
        return None
    value, source = get_annotation(view, pod) or (None, "")
    if not _is_requested(view, pod, value):
        return _decide_by_default(view, pod) if value is None else None
    is_annotated = value is not None
    if refusal := find_refusal(view, pod):
        return SurgeDecision(is_annotated, refusal)
    if value not in _REQUESTING_VALUES:
        blocker = (
            f'annotation {names.SURGE} of {source} is "{truncate_text(value or "")}": use "true", '
            f'"false" or "{BEST_EFFORT}"'
        )
        return SurgeDecision(is_annotated, blocker, keeps_node=True)
    blocker = _find_blocker(view, pod)
    keeps_node = bool(blocker) and value != BEST_EFFORT
    return SurgeDecision(is_annotated, blocker, keeps_node, _is_rolling_out(view, pod))


def _decide_by_default(view: View, pod: Pod) -> SurgeDecision | None:
    if not surge_default.applies_to(view, pod.node_name, _get_default_mark(view, pod)):
        return None
    if not suits_default(view, pod) or find_refusal(view, pod):
        return None
    if problem := _find_denial(view, pod):
        denial = f"its patch is denied {describe_rejection(problem)}"
        return SurgeDecision(is_annotated=False, obstacle=denial, is_default=True)
    blocker, may_fall_back = _find_blocker(view, pod), has_fallback(view, pod)
    return SurgeDecision(
        is_annotated=False,
        obstacle=blocker or (_find_lack_of_room(view, pod) if may_fall_back else ""),
        keeps_node=bool(blocker) and not may_fall_back,
        is_rollout=bool(blocker) and _is_rolling_out(view, pod),
        is_default=True,
    )


def _get_default_mark(view: View, pod: Pod) -> str:
    return names.SURGE_SINGLE_REPLICAS if _is_single_replica(view, pod) else names.SURGE_BY_DEFAULT


def has_fallback(view: View, pod: Pod) -> bool:
    """Return whether the pod's Deployment may have one pod away if its surge is prevented."""
    deployment = get_deployment(view, pod)
    if deployment is None or (replicas := deployment.spec.desired) <= 1:
        return False
    pdbs = drain.get_pdbs(view, pod)
    allows_eviction = all(_allows_eviction(pdb, replicas) for pdb in pdbs)
    return allows_eviction and get_annotation(view, pod) is None


def _allows_eviction(pdb: PodDisruptionBudget, replicas: int) -> bool:
    """Judge by the spec, since the pods that a PDB expects change with each eviction and surge."""
    expected = max(pdb.status.expected_pods, replicas)
    _, allowed = compute_pdb_counts(pdb.spec, expected, healthy=expected)
    return allowed > 0 and pdb.spec.min_available != replicas


def depends_on_surge(view: View, pod: Pod) -> bool:
    return will_surge(view, pod) and not has_fallback(view, pod)


def _find_lack_of_room(view: View, pod: Pod) -> str:
    """A pod whose surge was undone keeps its marks, and its Deployment as an owner, in a drain."""
    deployment = get_deployment(view, pod)
    marked = view.pods_owned_by(deployment.uid) if deployment else ()
    if any(other.has_surge_marks and not other.is_released for other in marked):
        return "a quota, a topology constraint or the nodes had no room for an extra pod"
    # The extra pod could take the quota that an evicted pod has freed for its own successor.
    for waiting in view.replica_sets_over_quota(pod.namespace):
        if any(other.is_deleting for other in view.pods_owned_by(waiting.uid)):
            return f"ReplicaSet {waiting.name} waits for a full quota"
    return ""


def suits_default(view: View, pod: Pod) -> bool:
    """Return whether the floor of the pod's Deployment is all its replicas.

    While a Deployment is unavailable, Knative takes any earlier restart of its pod for a crash.
    """
    if not _is_single_replica(view, pod):
        floor = get_floor_if_limiting(view, pod)
        if floor is None or floor.pods < floor.replicas or get_deployment(view, pod) is None:
            return False
    has_restarted = any(status.restart_count for status in pod.status.container_statuses)
    deployment = get_deployment(view, pod)
    return not (
        (deployment and deployment.spec.max_unavailable)
        or (has_restarted and _KNATIVE_REVISION in pod.metadata.labels)
        or workload_health.is_opted_out(view, pod)
    )


def describe_rejection(problem: Problem) -> str:
    """Quote the API server, which names the policy or webhook, and add the remedy."""
    message = problem.message
    if not is_denial(problem):
        remedy = "check the admission webhooks for pods"
    elif is_missing_permission(problem):
        remedy = PERMISSION_REMEDY
    elif names.SURGE_SINCE in message and names.SURGE_DELETION_COST not in message:
        # The chart's policy lists the annotations that it allows, and an older one lacks the last.
        remedy = "upgrade the chart, whose admission policy is older than the controller"
    elif "unmoor may" in message or "pod updates may not change" in message:
        # These come from the chart's own policy and from the API server's validation.
        remedy = (
            "a mutating webhook probably changes the pod because it is older than the webhook's "
            "rule, so restart the Deployment"
        )
    else:
        remedy = "exempt unmoor from that policy, or restart the Deployment if its pods violate it"
    return f"({truncate_text(message, MAX_REJECTION_CHARS)}); {remedy}"


def _find_denial(view: View, pod: Pod) -> Problem | None:
    """Return a denial of the latest dry runs, or of a patch that was sent after them."""
    queries = (QueryKind.RELEASE_DRY_RUN, QueryKind.RESTORE_DRY_RUN)
    results = [result for query in queries if (result := view.observation(query, pod.uid))]
    write = view.observation(QueryKind.WRITE, pod.uid)
    if write and all(write.at.mono >= result.at.mono for result in results):
        results.append(write)
    return next((r.problem for r in results if r.problem and is_denial(r.problem)), None)


def is_denial(problem: Problem) -> bool:
    return problem.kind in {ProblemKind.FORBIDDEN, ProblemKind.INVALID}


def is_missing_permission(denial: Problem) -> bool:
    return "cannot patch" in denial.message or "cannot set an ownerRef" in denial.message


def is_denied_default(view: View, pod: Pod) -> bool:
    """Return whether the pod would surge by default, but is evicted because a patch is denied."""
    decision = decide(view, pod)
    return bool(decision and decision.is_default and _find_denial(view, pod))


def list_surging_by_default(view: View, pool_name: str) -> Iterator[Pod]:
    """Yield the pods that surge only because of this pool's mark, and that a PDB can let go.

    The mark outlasts this moment, so pods count that are not ready or not bound yet.
    """
    pool = view.node_pool(pool_name)
    if pool is None or view.identity.is_surge_forbidden:
        return
    if not surge_default.is_wanted(view, pool):
        return
    deployments = (d for d in view.all(kinds.DEPLOYMENTS).values() if not d.spec.max_unavailable)
    for replica_set in (rs for d in deployments for rs in view.replica_sets_owned_by(d.uid)):
        for pod in view.pods_owned_by(replica_set.uid):
            if not surge_default.is_wanted(view, pool, _get_default_mark(view, pod)):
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
    return not (
        pod.is_terminal
        or get_annotation(view, pod)
        or _is_requested(view, pod, None)
        or not suits_default(view, pod)
        or any(refusal not in {"", _NOT_READY} for refusal in _list_refusals(view, pod))
        or any(
            pdb.needs_all_pods and not _may_pass(view, pod, pdb)
            for pdb in drain.get_pdbs(view, pod)
        )
    )


def may_keep_node(view: View, pod: Pod) -> bool:
    """Return whether ``decide`` may keep a node. Only the pod's owners and annotation matter."""
    value, _ = get_annotation(view, pod) or (None, "")
    may_be_default = value is None and view.settings.surge != ANNOTATED
    is_replica = isinstance(get_owner(view, pod), ReplicaSet)
    if not (is_replica if may_be_default else _is_requested(view, pod, value)):
        return False
    return value not in _REQUESTING_VALUES or bool(_find_blocker(view, pod))


def will_surge(view: View, pod: Pod) -> bool:
    decision = decide(view, pod)
    return decision is not None and not decision.obstacle


def is_marked_best_effort(view: View, pod: Pod) -> bool:
    value, _ = get_annotation(view, pod) or (None, "")
    return value == BEST_EFFORT


def is_misspelled(view: View, pod: Pod) -> bool:
    annotation = get_annotation(view, pod)
    return annotation is not None and annotation[0] not in VALUES


def must_surge(view: View, pod: Pod) -> bool:
    """Return whether the pod surges, and keeps its node if that fails."""
    return depends_on_surge(view, pod) and (
        not is_marked_best_effort(view, pod)
        or drain.is_blocked_by_pdbs(pod, drain.get_pdbs(view, pod))
    )


def passes_pdb(view: View, pod: Pod, pdb: PodDisruptionBudget) -> bool:
    """Return whether the pod's surge makes an exhausted PDB allow its eviction."""
    decision = decide(view, pod)
    if decision is None or decision.obstacle or not is_one_pod_short(pdb, pod):
        return False
    return decision.is_annotated or _may_pass(view, pod, pdb)


def _may_pass(view: View, pod: Pod, pdb: PodDisruptionBudget) -> bool:
    deployment = get_deployment(view, pod)
    is_enabled = surge_default.applies_to(view, pod.node_name, names.SURGE_PASSES_PDBS)
    return is_enabled and requires_only_availability(
        pdb, deployment.spec.desired if deployment else 1
    )


def requires_only_availability(pdb: PodDisruptionBudget, replicas: int) -> bool:
    """Owners use ``maxUnavailable: 0`` or ``minAvailable: 100%`` to forbid evictions altogether."""
    minimum, whole = pdb.spec.min_available, 100
    return (
        scale_int_or_percent(minimum, whole) < whole
        if isinstance(minimum, str)
        else minimum == replicas
    )


def is_one_pod_short(pdb: PodDisruptionBudget, pod: Pod) -> bool:
    """Return whether one more ready pod would make the PDB allow an eviction."""
    is_known = not (pdb.is_stale or drain.get_sync_error(pdb, [pod]))
    return is_known and pdb.status.current_healthy >= pdb.status.desired_healthy


def _is_requested(view: View, pod: Pod, annotation: str | None) -> bool:
    if annotation is not None:
        deployment = get_deployment(view, pod)
        return annotation != names.FALSE and (deployment is None or deployment.spec.desired > 0)
    return view.settings.surge == ALL and _is_single_replica(view, pod)


def _is_single_replica(view: View, pod: Pod) -> bool:
    if not isinstance(owner := get_owner(view, pod), ReplicaSet):
        return False
    return (get_deployment(view, pod) or owner).spec.desired == 1


def find_refusal(view: View, pod: Pod) -> str:
    """Return why the pod cannot surge, whether or not it is asked to, or ""."""
    return next(filter(None, _list_refusals(view, pod)), "")


def _list_refusals(view: View, pod: Pod) -> Iterator[str]:
    kind, name = pods.get_workload(view, pod)
    if kind != kinds.DEPLOYMENTS.kind:
        owner = "no controller" if pod.is_unmanaged else f"{kind} {name}"
        yield f"only the pods of a Deployment can surge, and it belongs to {owner}"
    if names.POD_TEMPLATE_HASH not in pod.metadata.labels:
        yield f"it lacks the label {names.POD_TEMPLATE_HASH}, by which a surge releases it"
    if not pod.is_ready:
        yield _NOT_READY
    if pods.tolerates_cordon(pod):
        yield "it tolerates the cordon, so its replacement may start on the same node"
    yield from (_explain_volume(view, pod, volume) for volume in pod.spec.volumes)
    for claim in filter(None, (c.resource_claim_name for c in pod.spec.resource_claims)):
        yield f"its replacement could not use ResourceClaim {claim} on another node"
    if not view.identity.awaits_surge_kinds:
        yield from _list_deployment_refusals(view, pod, name)


def _list_deployment_refusals(view: View, pod: Pod, name: str) -> Iterator[str]:
    if (deployment := get_deployment(view, pod)) is None:
        yield f"Deployment {name} was not found"
        return
    if deployment.spec.paused:
        yield f"Deployment {name} is paused"
    if not deployment.spec.desired:
        yield f"Deployment {name} is scaled to zero"
    if not deployment.spec.max_surge:
        yield f"Deployment {name} forbids a second pod with the strategy Recreate or maxSurge: 0"
    for subject in _list_selecting_hash(view, pod):
        yield f"{subject} selects it by {names.POD_TEMPLATE_HASH}, which a surge removes"
    labels = _get_released_labels(pod) | {names.SURGING: names.SURGED_BY_COMMAND}
    for other in view.owners_without_template_hash(pod.namespace):
        if other is not get_owner(view, pod) and _selects(other.spec.selector, labels):
            yield (
                f"{type(other).__name__} {'/'.join(other.key)} selects it too, and would adopt and "
                "delete it once it is released; narrow that selector"
            )


def _get_released_labels(pod: Pod) -> dict[str, str]:
    return {k: v for k, v in pod.metadata.labels.items() if k != names.POD_TEMPLATE_HASH}


def _selects(selector: LabelSelector | None, labels: dict[str, str]) -> bool:
    return selector is not None and not check_selector(selector) and selector.matches(labels)


def _explain_volume(view: View, pod: Pod, volume: Volume) -> str:
    if (source := volume.persistent_volume_claim) is not None:
        claim = view.get(kinds.PVCS, source.claim_name, pod.namespace)
        if claim is None or _SHARED_ACCESS_MODES.isdisjoint(claim.spec.access_modes):
            return f"PersistentVolumeClaim {source.claim_name} cannot be used on two nodes at once"
    disks = (volume.aws_elastic_block_store, volume.gce_persistent_disk, volume.azure_disk)
    has_disk = any((*disks, volume.cinder, volume.portworx_volume, volume.iscsi, volume.rbd))
    return f"its volume {volume.name} cannot be used on two nodes at once" if has_disk else ""


def _list_selecting_hash(view: View, pod: Pod) -> Iterator[str]:
    """Yield the objects whose selectors treat the pod differently without its hash label."""
    released = _get_released_labels(pod)

    def differs(selector: LabelSelector | None) -> bool:
        return _selects(selector, pod.metadata.labels) != _selects(selector, released)

    for pdb in _list_pdbs_using_hash(view, pod.namespace):
        if differs(pdb.spec.selector):
            yield f"PDB {'/'.join(pdb.key)}"
    for obj in view.selecting_by_template_hash():
        # The peers of a NetworkPolicy may be in any namespace.
        is_in_scope = obj.namespace == pod.namespace or isinstance(obj, NetworkPolicy)
        if is_in_scope and any(map(differs, obj.selectors)):
            yield f"{type(obj).__name__} {'/'.join(obj.key)}"


@memoize(kinds.PDBS)
def _list_pdbs_using_hash(view: View, namespace: str) -> list[PodDisruptionBudget]:
    return [
        pdb
        for pdb in view.pdbs_in(namespace)
        if pdb.spec.selector and pdb.spec.selector.uses(names.POD_TEMPLATE_HASH)
    ]


def _find_blocker(view: View, pod: Pod) -> str:
    if (deployment := get_deployment(view, pod)) is None or view.identity.awaits_surge_kinds:
        return (
            f"unmoor has not listed Deployments, Services and NetworkPolicies; {PERMISSION_REMEDY}"
        )
    if _is_rolling_out(view, pod):
        return f"Deployment {'/'.join(deployment.key)} is rolling out; finish or undo the rollout"
    return ""


def list_other_revisions(view: View, pod: Pod) -> list[ReplicaSet]:
    """Return the ReplicaSets of the pod's Deployment that want pods, apart from its own."""
    deployment, own = get_deployment(view, pod), get_owner(view, pod)
    revisions = view.replica_sets_owned_by(deployment.uid) if deployment else ()
    return [rs for rs in revisions if rs.spec.desired and rs is not own]


def _is_rolling_out(view: View, pod: Pod) -> bool:
    return bool(list_other_revisions(view, pod))


def describe_obstacle(pod: Pod, obstacle: str) -> str:
    return f"pod {'/'.join(pod.key)} cannot surge, because {obstacle}"
