"""The Eviction API.

Pending, terminal and terminating pods are deleted without a PDB check. Evicting another pod
normally uses up one of its PDB's allowed disruptions, and the PDB's status is written before the
pod is deleted. A pod that matches several PDBs gets a 500. The rest of the PDB status is computed
by the simulated PDB controller.
"""

import msgspec

from unmoor.model.core.label_selector import LabelSelector, SelectorError
from unmoor.model.core.meta import JSON, Key
from unmoor.model.core.pdb import MAX_DISRUPTED_PODS
from unmoor.runtime.ports import ApiError, DeleteOptions
from unmoor.sim.apiserver import delete, errors
from unmoor.sim.apiserver.errors import StatusCause
from unmoor.sim.apiserver.pod_conditions import set_pod_condition
from unmoor.sim.apiserver.storage import ApiStorage, ResourceTable

RETRY_AFTER_S = 10
"""Retry-After while a PDB's status lags behind its spec."""

_PDB_VIOLATION_MESSAGE = "Cannot evict pod as it would violate the pod's disruption budget."
_MULTIPLE_PDBS_MESSAGE = (
    "This pod has more than one PodDisruptionBudget, which the eviction subresource does not "
    "support."
)


def evict(store: ApiStorage, key: Key, body: JSON, *, dry_run: bool = False) -> JSON:
    if (body.get("metadata") or {}).get("name") != key[1]:
        raise errors.bad_request("name in URL does not match name in Eviction object")
    pods = store.tables["Pod"]
    pod = pods.objects.get(key)
    if pod is None:
        raise errors.not_found(pods.resource, key[1])
    options = delete.parse_delete_options(body.get("deleteOptions"))
    if dry_run and not options.dry_run:
        options = msgspec.structs.replace(options, dry_run=True)
    if not _can_ignore_pdbs(pod):
        pdbs = find_matching_pdbs(store.tables["PodDisruptionBudget"], pod)
        if len(pdbs) > 1:
            raise errors.new_error(500, "", _MULTIPLE_PDBS_MESSAGE)
        if pdbs and not _can_evict_unhealthy(pod, pdbs[0]):
            _check_and_decrement(store, pdbs[0], pod, options)
    _delete_pod(store, key, options)
    return errors.success(201)


def find_matching_pdbs(table: ResourceTable, pod: JSON) -> list[JSON]:
    """Return the PDBs that select the pod, sorted by name. A PDB without a selector matches
    nothing.
    """
    meta = pod["metadata"]
    labels = meta.get("labels") or {}
    matching = []
    for key, pdb in table.objects.items():
        if key[0] == meta["namespace"]:
            selector = (pdb.get("spec") or {}).get("selector")
            if selector is not None and selector_matches(selector, labels):
                matching.append(pdb)
    return sorted(matching, key=lambda match: str(match["metadata"]["name"]))


def selector_matches(selector: JSON, labels: dict[str, str]) -> bool:
    if "matchExpressions" not in selector:
        match_labels = selector.get("matchLabels") or {}
        return all(labels.get(key) == value for key, value in match_labels.items())
    try:
        return msgspec.convert(selector, LabelSelector).matches(labels)
    except msgspec.ValidationError, SelectorError:
        return False


def _can_ignore_pdbs(pod: JSON) -> bool:
    phase = (pod.get("status") or {}).get("phase")
    return phase in {"Pending", *delete.TERMINAL_PHASES} or "deletionTimestamp" in pod["metadata"]


def _is_ready(pod: JSON) -> bool:
    conditions = (pod.get("status") or {}).get("conditions") or ()
    return any(c.get("type") == "Ready" and c.get("status") == "True" for c in conditions)


def _can_evict_unhealthy(pod: JSON, pdb: JSON) -> bool:
    """Allow evicting an unready pod under AlwaysAllow, or if the PDB is met without it."""
    if _is_ready(pod):
        return False
    if (pdb.get("spec") or {}).get("unhealthyPodEvictionPolicy") == "AlwaysAllow":
        return True
    pdb_status = pdb.get("status") or {}
    desired = pdb_status.get("desiredHealthy", 0)
    return bool(desired > 0 and pdb_status.get("currentHealthy", 0) >= desired)


def _pdb_violation_error(message: str, retry_after_s: int = 0) -> ApiError:
    return errors.too_many_requests(
        _PDB_VIOLATION_MESSAGE, StatusCause("DisruptionBudget", message), retry_after_s
    )


def _check_and_decrement(store: ApiStorage, pdb: JSON, pod: JSON, options: DeleteOptions) -> None:
    name = pdb["metadata"]["name"]
    pdb_status = pdb.get("status") or {}
    if pdb_status.get("observedGeneration", 0) < pdb["metadata"].get("generation", 0):
        text = f"The disruption budget {name} is still being processed by the server."
        raise _pdb_violation_error(text, RETRY_AFTER_S)
    table = store.tables["PodDisruptionBudget"]
    allowed = pdb_status.get("disruptionsAllowed", 0)
    if allowed < 0:
        raise errors.forbidden(table.resource, name, "pdb disruptions allowed is negative")
    if len(pdb_status.get("disruptedPods") or ()) > MAX_DISRUPTED_PODS:
        text = "DisruptedPods map too big - too many evictions not confirmed by PDB controller"
        raise errors.forbidden(table.resource, name, text)
    if allowed == 0:
        raise _pdb_violation_error(_format_exhausted_message(name, pdb_status))
    if options.dry_run:
        return
    now = store.now()
    disrupted = {**(pdb_status.get("disruptedPods") or {}), pod["metadata"]["name"]: now}
    new_status = {**pdb_status, "disruptionsAllowed": allowed - 1, "disruptedPods": disrupted}
    if allowed == 1:
        new_status["conditions"] = _set_disruption_disallowed(
            pdb, pdb_status.get("conditions") or [], now
        )
    meta = dict(pdb["metadata"])
    store.put(table, (meta["namespace"], name), {**pdb, "metadata": meta, "status": new_status})


def _format_exhausted_message(name: str, pdb_status: JSON) -> str:
    conditions = {c.get("type"): c for c in pdb_status.get("conditions") or ()}
    condition = conditions.get("DisruptionAllowed", {})
    detail = condition.get("message") if condition.get("status") == "False" else ""
    text = f"The disruption budget {name} does not allow evicting pods currently"
    if detail and condition.get("reason") == "SyncFailed":
        return f"{text} because it failed sync: {detail}"
    desired, current = pdb_status.get("desiredHealthy", 0), pdb_status.get("currentHealthy", 0)
    if current <= desired:
        return (
            f"The disruption budget {name} needs {desired} healthy pods and has {current} currently"
        )
    return f"{text} ({condition.get('reason')}): {detail}" if detail else text


def _set_disruption_disallowed(pdb: JSON, conditions: list[JSON], now: str) -> list[JSON]:
    old = next((c for c in conditions if c.get("type") == "DisruptionAllowed"), {})
    transition_time = now if old.get("status") != "False" else old.get("lastTransitionTime", now)
    new = {
        "type": "DisruptionAllowed",
        "status": "False",
        "observedGeneration": pdb["metadata"].get("generation", 0),
        "lastTransitionTime": transition_time,
        "reason": "InsufficientPods",
        "message": "",
    }
    if not old:
        return [*conditions, new]
    return [new if c is old else c for c in conditions]


def _delete_pod(store: ApiStorage, key: Key, options: DeleteOptions) -> None:
    pods = store.tables["Pod"]
    pod = pods.objects[key]
    delete.check_preconditions(pods, pod, options)
    if not options.dry_run:
        _add_disruption_target_condition(store, pods, key, pod)
        options = msgspec.structs.replace(options, resource_version="")
    delete.delete(store, pods, key, options)


def _add_disruption_target_condition(
    store: ApiStorage, pods: ResourceTable, key: Key, pod: JSON
) -> None:
    pod_status = pod.get("status") or {}
    old_conditions = pod_status.get("conditions") or []
    detail = {"reason": "EvictionByEvictionAPI", "message": "Eviction API: evicting"}
    conditions = set_pod_condition(old_conditions, "DisruptionTarget", store.now(), **detail)
    if conditions is not old_conditions:
        new_status = {**pod_status, "conditions": conditions}
        store.put(pods, key, {**pod, "metadata": dict(pod["metadata"]), "status": new_status})
