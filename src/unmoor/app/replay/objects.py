"""What must be added to a survey's objects, so that they stay as they are in a living cluster?

Must not: store anything.
"""

from __future__ import annotations

from collections.abc import Mapping

from unmoor.app import loading
from unmoor.app.manifests import Objects
from unmoor.app.survey import Survey, export
from unmoor.model import kinds, names
from unmoor.model.base import JSON, Ref
from unmoor.model.drift_fields import Reason
from unmoor.model.machine import MACHINE_DRIFTED
from unmoor.model.snapshot import View
from unmoor.sim.actors.kubelet import HOLLOW, READY
from unmoor.sim.manifests import settings

STAND_IN = f"{names.SIM_GROUP}/stand-in"
"""Label of an owner that the dump lacks."""
_WORKLOADS = ("ReplicaSet", "StatefulSet", "DaemonSet", "Job")
_OUTDATED: dict[str, JSON] = {
    Reason.IMAGE: {"image": "ami-outdated"},
    Reason.SUBNET: {"subnet": "subnet-outdated"},
    Reason.SECURITY_GROUPS: {"securityGroups": ["sg-outdated"]},
}


def restorable(survey: Survey, overrides: Mapping[str, str]) -> Objects:
    """Return all that the API server is to hold. ``overrides``: keys of the settings ConfigMap."""
    view, who = survey.store, survey.store.identity
    objects = dict(export.objects_of(survey))
    for ref, body in list(objects.items()):
        meta = body["metadata"]
        # Nobody is here to release the finalizers of other controllers.
        if finalizers := meta.get("finalizers"):
            meta["finalizers"] = [one for one in finalizers if one == names.TERMINATION_FINALIZER]
        for owner in meta.get("ownerReferences", ()):
            known = kinds.KINDS.get(owner.setdefault("kind", ""))
            owner.setdefault("apiVersion", known.api_version if known else "")
        if ref.kind == "DaemonSet" and "template" not in body.get("spec", ()):
            body["spec"] = _stand_in(view, ref, meta["uid"])["spec"]
        elif ref.kind == "Pod":
            body.setdefault("spec", {})
            _complete_pod(view, ref, objects)
        elif ref.kind == "Node" and kinds.INSTANCES.ref(ref.name) not in objects:
            meta["labels"] = {**meta.get("labels", {}), HOLLOW: names.TRUE}
        elif ref.kind == "Instance":
            machine = view.get(kinds.MACHINES, body.get("spec", {}).get("machine", ""))
            if machine and (drift := machine.condition(MACHINE_DRIFTED)) and drift.is_true:
                body["spec"] |= _OUTDATED.get(drift.reason, {})
    config = view.get(kinds.CONFIG_MAPS, who.settings_name, who.namespace)
    data = {**(config.data if config else {}), **overrides, "aws.clusterName": who.cluster}
    objects.update([settings(who.settings_name, who.namespace, data)])
    return [*loading.namespaces_of(list(objects.items())), *objects.items()]


def _complete_pod(view: View, ref: Ref, objects: dict[Ref, JSON]) -> None:
    pod, meta = view.all(kinds.PODS)[ref.key], objects[ref]["metadata"]
    node = view.node(pod.node_name)
    if pod.status.phase == "Running" and not pod.is_ready and node and node.is_ready:
        meta["annotations"] = {**meta.get("annotations", {}), READY: names.FALSE}
    owners = []
    for owner in meta.pop("ownerReferences", ()):
        resource = kinds.KINDS.get(owner.get("kind"))
        if resource is None:
            owners.append(owner)
            continue
        where = resource.ref(owner.get("name", ""), ref.namespace if resource.is_namespaced else "")
        if where not in objects and resource.kind in _WORKLOADS:
            objects[where] = _stand_in(view, where, owner.get("uid", ""))
        if where in objects:
            owners.append(owner | {"uid": objects[where]["metadata"]["uid"]})
    if owners:
        meta["ownerReferences"] = owners


def _stand_in(view: View, ref: Ref, uid: str) -> JSON:
    """An owner that wants the pods it has, and whose template fits no node."""
    mark = {STAND_IN: names.TRUE}
    size = sum(not (pod.is_terminal or pod.is_deleting) for pod in view.pods_of(uid))
    pod = {"nodeSelector": mark, "containers": [{"name": "unknown", "image": "unknown"}]}
    return {
        "apiVersion": kinds.KINDS[ref.kind].api_version,
        "kind": ref.kind,
        "metadata": {"name": ref.name, "namespace": ref.namespace, "uid": uid, "labels": mark},
        "spec": {
            "parallelism" if ref.kind == "Job" else "replicas": size,
            "selector": {"matchLabels": mark},
            "template": {"metadata": {"labels": mark}, "spec": pod},
        },
    }
