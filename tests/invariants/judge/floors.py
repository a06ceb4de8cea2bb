"""The floor for one eviction: that of the spec, or a lower one where the spec allows no more."""

from collections.abc import Iterator
from typing import NamedTuple

from tests.invariants.ground_truth import (
    get_annotations,
    get_status,
    is_unschedulable,
    owner_uid,
    pdb_selects,
    pool_name,
    uid_of,
)
from tests.invariants.judge import workloads
from tests.invariants.judge.drainers import Drainer
from tests.invariants.judge.facts import BEST_EFFORT, EvictionFacts
from tests.invariants.judge.objects import get_namespace, is_released
from tests.invariants.judge.timeline import get_creation_error
from unmoor.model import handover, names
from unmoor.model.config.parsers import ALL
from unmoor.model.config.settings import ANNOTATED
from unmoor.model.core.meta import JSON

KEPT_OUT = "the old pod keeps its successor out"
QUOTA_WAIT_S = 60.0
"""A quota's refusal counts only after this long."""
_SHARED_ACCESS_MODES = {"ReadWriteMany", "ReadOnlyMany"}


class Floor(NamedTuple):
    """``cause`` says why it is lower than the workload's rolling update keeps, if it is."""

    pods: int
    cause: str = ""


def get_floor(facts: EvictionFacts) -> Floor:
    """A single replica that can surge does so, whatever its ``maxUnavailable``."""
    own = max(facts.size.floor, int(facts.workload.is_deployment))
    return min(Floor(own), *_list_floors(facts))


def _list_floors(facts: EvictionFacts) -> Iterator[Floor]:
    pod, objects, replicas = facts.pod, facts.objects, facts.size.replicas
    last_pod = int(replicas > 1)
    yield Floor(replicas)
    if facts.workload.is_quorum:
        for pdb in (b for b in objects.list_recent("PodDisruptionBudget") if pdb_selects(b, pod)):
            kept = max(workloads.count_kept_by_pdb(pdb, replicas), facts.majority, last_pod)
            yield Floor(kept, "the PDB of a StatefulSet")
    if facts.workload.is_deployment and (obstacle := find_surge_obstacle(facts)):
        yield Floor(replicas - 1, obstacle)
    if any(status.get("restartCount") for status in get_status(pod).get("containerStatuses") or ()):
        yield Floor(replicas - 1, "it keeps crashing")
    if not all(settings.checks_workload_health for settings in objects.list_settings()):
        yield Floor(last_pod, "a setting")
    if _moves_with_others(facts):
        yield Floor(0, "a shared volume or a gang")
    if _has_returned(facts):
        # A pod that becomes ready on the same node again is no progress, and restarts nothing.
        has_stalled = facts.latest_s - facts.drain.since_s >= facts.patience_s
        may_stall = not (facts.drain.may_return or has_stalled)
        yield Floor(facts.majority if may_stall else 0, "its pods return to the node")


def _moves_with_others(facts: EvictionFacts) -> bool:
    """The pods that have gone ahead may not exist, so a Deployment's template decides."""
    claims, gangs = _list_exclusive_claims(facts), workloads.list_gangs(facts.pod)
    if claims and not facts.workload.is_quorum:
        return True
    if gangs and not facts.others:
        return True
    return any(
        claims & workloads.list_claim_names(other) or gangs & workloads.list_gangs(other)
        for other in facts.others
    ) or bool(claims and _has_claim_in_template(facts))


def _has_claim_in_template(facts: EvictionFacts) -> bool:
    templates = (owner["spec"].get("template") for owner in facts.workload.owners[:1])
    is_one_owner = facts.workload.kind == "StatefulSet"
    return is_one_owner and any(map(workloads.list_claim_names, filter(None, templates)))


def _list_exclusive_claims(facts: EvictionFacts) -> set[str]:
    def is_shared(name: str) -> bool:
        claim = facts.objects.get("PersistentVolumeClaim", name, get_namespace(facts.pod))
        return bool(claim and _SHARED_ACCESS_MODES & {*claim["spec"].get("accessModes", ())})

    return {name for name in workloads.list_claim_names(facts.pod) if not is_shared(name)}


def _has_returned(facts: EvictionFacts) -> bool:
    """Return whether kube-scheduler has put a pod of the workload back on the drained node."""
    node = facts.timeline.nodes[facts.node_name]
    since_s = min(node.cordoned_at, node.announced_at)
    bound_at = facts.past.bound_at.get(facts.node_name)
    return workloads.tolerates_cordon(facts.pod) and bound_at is not None and bound_at >= since_s


def find_surge_obstacle(facts: EvictionFacts) -> str:
    """Return why a Deployment's pod cannot surge, or ""."""
    pod = facts.pod
    if any(map(_forbids_extra_pod, facts.objects.list_versions(facts.workload.owners[0]))):
        return "its strategy forbids a surge"
    if workloads.tolerates_cordon(pod):
        return "it tolerates the cordon"
    has_device = any("resourceClaimName" in c for c in pod["spec"].get("resourceClaims") or ())
    if has_device or _list_exclusive_claims(facts):
        return "two nodes cannot share its volume or device"
    if _is_kept_out(facts):
        return KEPT_OUT
    return "" if is_released(pod) else _find_refusal(facts)


def _find_refusal(facts: EvictionFacts) -> str:
    if names.FALSE in facts.surge_requests or ("" in facts.surge_requests and _is_off(facts)):
        return "its surge is turned off"
    return "its surge may have been refused" if facts.objects.tolerances.may_refuse_surges else ""


def is_surge_requested(facts: EvictionFacts) -> bool:
    is_annotated = facts.surge_requests <= {names.TRUE, BEST_EFFORT}
    can_surge = facts.workload.is_deployment and not find_surge_obstacle(facts)
    return is_annotated and can_surge and not (facts.is_pinned and facts.drain.may_return)


def _forbids_extra_pod(deployment: JSON) -> bool:
    strategy = deployment["spec"].get("strategy") or {}
    max_surge = (strategy.get("rollingUpdate") or {}).get("maxSurge")
    is_paused = bool(deployment["spec"].get("paused"))
    return is_paused or strategy.get("type") == "Recreate" or max_surge in {0, "0%"}


def _is_kept_out(facts: EvictionFacts) -> bool:
    """Return whether a quota or a topology constraint has stopped a surge in this drain."""
    past, spec = facts.past, facts.pod["spec"]
    since_s = min(facts.drain.since_s, facts.timeline.nodes[facts.node_name].cordoned_at)
    replica_sets = facts.objects.all("ReplicaSet")
    neighbours = (r for r in replica_sets if get_namespace(r) == get_namespace(facts.pod))
    errors = map(get_creation_error, neighbours)
    if past.over_quota_at >= since_s or any("exceeded quota" in error for error in errors):
        return facts.latest_s >= since_s + QUOTA_WAIT_S
    anti_affinity = (spec.get("affinity") or {}).get("podAntiAffinity") or {}
    is_constrained = "requiredDuringSchedulingIgnoredDuringExecution" in anti_affinity or any(
        spread["whenUnsatisfiable"] == "DoNotSchedule"
        for spread in spec.get("topologySpreadConstraints") or ()
    )
    is_pending = uid_of(facts.pod) in past.surging and any(map(is_unschedulable, facts.others))
    return is_constrained and (is_pending or past.kept_out_at >= since_s)


def _is_off(facts: EvictionFacts) -> bool:
    """A command surges only in a marked pool, and other drains unless the pool declines."""
    objects, is_single = facts.objects, facts.size.replicas == 1
    scopes = {settings.surge for settings in objects.list_settings()}
    if facts.drain.drainer is Drainer.MANUAL or (is_single and scopes == {ALL}):
        return False
    pools = objects.list_versions(objects.get("NodePool", pool_name(facts.drain.node)))
    default = {} if facts.drain.command else {names.SURGE_BY_DEFAULT: names.TRUE}
    marks = [default | get_annotations(pool) for pool in pools] or [default]
    max_replicas = min(handover.read_default_surges(mark).max_replicas for mark in marks)
    return ANNOTATED in scopes or max_replicas < (1 if is_single else 2)


def takes_revision_down(facts: EvictionFacts) -> bool:
    """Each revision of an Argo Rollout may serve other clients, so it keeps one of several pods."""
    own = facts.objects.get_controller(facts.pod)
    if facts.workload.kind != "Rollout" or own is None:
        return False
    has_several = min(map(workloads.get_replicas, facts.objects.list_versions(own))) > 1
    elsewhere = {uid_of(pod) for pod in facts.others if owner_uid(pod) != uid_of(own)}
    return has_several and facts.available <= elsewhere


def is_sibling_moving(facts: EvictionFacts) -> bool:
    """Return whether a drain is moving a pod of a related StatefulSet."""
    if facts.workload.kind != "StatefulSet":
        return False
    own = facts.workload.owners[0]
    siblings = workloads.list_siblings(facts.objects, own)
    application = workloads.list_same_application(facts.objects, own)
    if any(workloads.get_replicas(other) > 1 for other in application):
        siblings += application
    else:
        siblings += (other for other in application if not _lacks_room(facts, other))
    others = (uid for uid in map(uid_of, siblings) if uid != facts.workload.uid)
    pasts = (facts.timeline.workloads[uid] for uid in others)
    return any(past.vacancies or past.successors for past in pasts)


def _lacks_room(facts: EvictionFacts, stateful_set: JSON) -> bool:
    return any(map(is_unschedulable, facts.objects.list_owned(uid_of(stateful_set), "Pod")))
