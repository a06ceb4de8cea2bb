"""Prepares a snapshot's objects for a replay.

Missing owners and fields are filled in, so that the simulated controllers do not delete or change
the objects.
"""

from collections.abc import Mapping

from unmoor.drain.workloads.workload_health import resolve_controller
from unmoor.model import kinds, names
from unmoor.model.config import settings
from unmoor.model.core.meta import JSON, OwnerReference, Ref
from unmoor.model.karpenter.drift_fields import DriftReason
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.state.scoring import get_scoring
from unmoor.model.state.snapshot import View
from unmoor.sim import pod_behavior
from unmoor.sim.apiserver.create_defaults import SYSTEM_PRIORITY_CLASSES
from unmoor.sim.fixtures import settings_config_map
from unmoor.sim.manifests import export, seed
from unmoor.sim.manifests.reader import ManifestList
from unmoor.sim.node.kubelet import HOLLOW_LABEL
from unmoor.snapshot.types import ClusterSnapshot

PLACEHOLDER_LABEL = f"{names.SIM_GROUP}/stand-in"
"""Marks an owner that was generated because the dump lacks it."""
_WORKLOADS = ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job")
_DRIFTED_SPECS: dict[str, JSON] = {
    DriftReason.IMAGE: {"image": "ami-outdated"},
    DriftReason.SUBNET: {"subnet": "subnet-outdated"},
    DriftReason.SECURITY_GROUPS: {"securityGroups": ["sg-outdated"]},
}


def prepare_objects(snapshot: ClusterSnapshot, overrides: Mapping[str, str]) -> ManifestList:
    """Return the objects to load. ``overrides`` replace entries of the settings ConfigMap."""
    view, identity = snapshot.store, snapshot.store.identity
    objects = dict(export.export_objects(snapshot))
    for ref, body in list(objects.items()):
        meta = body["metadata"]
        # The controllers that would remove other finalizers do not run here.
        if finalizers := meta.get("finalizers"):
            meta["finalizers"] = [f for f in finalizers if f == names.TERMINATION_FINALIZER]
        for owner in meta.get("ownerReferences", ()):
            resource = kinds.KINDS.get(owner.setdefault("kind", ""))
            owner.setdefault("apiVersion", resource.api_version if resource else "")
        if ref.kind == "DaemonSet" and "template" not in body.get("spec", ()):
            body["spec"] = _build_placeholder_owner(view, ref, meta["uid"])["spec"]
        elif ref.kind == "Pod":
            body.setdefault("spec", {})
            _complete_owners(view, ref, objects)
        elif ref.kind == "ReplicaSet":
            _complete_owners(view, ref, objects)
        elif ref.kind == "Node" and kinds.INSTANCES.ref(ref.name) not in objects:
            meta["labels"] = {**meta.get("labels", {}), HOLLOW_LABEL: names.TRUE}
        elif ref.kind == "Instance":
            node_claim = view.get(kinds.NODE_CLAIMS, body.get("spec", {}).get("machine", ""))
            if node_claim and (drift := node_claim.condition(CLAIM_DRIFTED)) and drift.is_true:
                body["spec"] |= _DRIFTED_SPECS.get(drift.reason, {})
    _add_priority_classes(objects)
    pod_behavior.annotate(objects, snapshot.moment.wall)
    config = view.get(kinds.CONFIG_MAPS, identity.settings_name, identity.namespace)
    data = merge_settings(view, {**overrides, "aws.clusterName": identity.cluster})
    ref, body = settings_config_map(identity.settings_name, identity.namespace, data)
    # The replay has no Prometheus, so it keeps the result of the alert query that is recorded here.
    body["metadata"]["annotations"] = dict(config.metadata.annotations) if config else {}
    objects[ref] = body
    return [*seed.missing_namespaces(list(objects.items())), *objects.items()]


def merge_settings(view: View, overrides: Mapping[str, str]) -> dict[str, str]:
    """Return the entries of the settings ConfigMap, with these overrides."""
    config = view.get(kinds.CONFIG_MAPS, view.identity.settings_name, view.identity.namespace)
    return {**(config.data if config else {}), **overrides}


def get_replay_scoring(view: View, overrides: Mapping[str, str]) -> str:
    """Return the strategy of the simulated scheduler: the one that unmoor starts by assuming."""
    view = view.freeze()
    view.settings, _ = settings.read(merge_settings(view, overrides))
    return get_scoring(view)


def _add_priority_classes(objects: dict[Ref, JSON]) -> None:
    """Add the PriorityClasses that the dump lacks, without which no pod that names one is admitted.

    Each takes its value from a pod that carries it. Pods come first, since templates have none.
    """
    pods = [body["spec"] for ref, body in objects.items() if ref.kind == "Pod"]
    daemons = (body for ref, body in objects.items() if ref.kind == "DaemonSet")
    for spec in (*pods, *(body["spec"]["template"].get("spec", {}) for body in daemons)):
        ref = kinds.PRIORITY_CLASSES.ref(spec.get("priorityClassName", ""))
        if ref.name and ref.name not in SYSTEM_PRIORITY_CLASSES and ref not in objects:
            objects[ref] = {
                "apiVersion": kinds.PRIORITY_CLASSES.api_version,
                "kind": ref.kind,
                "metadata": {"name": ref.name},
                "value": spec.get("priority", 0),
                "preemptionPolicy": spec.get("preemptionPolicy", "PreemptLowerPriority"),
            }


def _complete_owners(view: View, ref: Ref, objects: dict[Ref, JSON]) -> None:
    """Keep custom owners, generate missing workloads, and drop other owners that are missing."""
    meta, owners = objects[ref]["metadata"], []
    for owner in meta.pop("ownerReferences", ()):
        resource = kinds.KINDS.get(owner.get("kind"))
        if resource is None or resource in kinds.CUSTOM_OWNER_RESOURCES or _is_namesake(owner):
            owners.append(owner)
            continue
        owner_ref = resource.ref(
            owner.get("name", ""), ref.namespace if resource.is_namespaced else ""
        )
        if owner_ref not in objects and resource.kind in _WORKLOADS:
            objects[owner_ref] = _build_placeholder_owner(view, owner_ref, owner.get("uid", ""))
        if owner_ref in objects:
            owners.append(owner | {"uid": objects[owner_ref]["metadata"]["uid"]})
    if owners:
        meta["ownerReferences"] = owners


def _is_namesake(owner: JSON) -> bool:
    """Return whether a reference is to a custom kind that is named like a built-in one."""
    ref = OwnerReference(
        kind=owner["kind"], name="", uid="", api_version=owner.get("apiVersion", "")
    )
    return ref.qualified_kind != ref.kind


def _build_placeholder_owner(view: View, ref: Ref, uid: str) -> JSON:
    """Build an owner with as many replicas as it has pods.

    A DaemonSet's template fits no node. Other templates add nothing to the pods that are copied.
    """
    labels = {PLACEHOLDER_LABEL: names.TRUE}
    size = sum(not (pod.is_terminal or pod.is_deleting) for pod in view.pods_owned_by(uid))
    if revisions := view.replica_sets_owned_by(uid):
        size += resolve_controller(view, revisions[0]).desired
    pod: JSON = {"containers": [{"name": "unknown", "image": "unknown"}]}
    if ref.kind == "DaemonSet":
        pod["nodeSelector"] = labels
    return {
        "apiVersion": kinds.KINDS[ref.kind].api_version,
        "kind": ref.kind,
        "metadata": {"name": ref.name, "namespace": ref.namespace, "uid": uid, "labels": labels},
        "spec": {
            "parallelism" if ref.kind == "Job" else "replicas": size,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
        },
    }
