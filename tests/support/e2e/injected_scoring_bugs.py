"""Simulates scoring bugs by altering the cluster that the scorer sees."""

from tests.support.e2e.scoring_clusters import SOFT, Objects
from unmoor.model.core.meta import JSON


def ignores_owners(objects: Objects) -> Objects:
    """Default spreading by owner is lost."""
    return [_without(body, "ownerReferences") for body in objects]


def counts_terminating_pods(objects: Objects) -> Objects:
    """Terminating pods count for spreading."""
    return [_without(body, "deletionTimestamp") for body in objects]


def ignores_existing_affinity(objects: Objects) -> Objects:
    """Only the incoming pod's affinity is scored."""
    return [_patch_bound_pod(body, affinity=None) for body in objects]


def ignores_pod_level_resources(objects: Objects) -> Objects:
    """A bound pod counts only its containers' requests."""
    return [_patch_bound_pod(body, resources=None) for body in objects]


def ignores_soft_taints(objects: Objects) -> Objects:
    """PreferNoSchedule taints do not affect the score."""
    return [_untainted(body) if body["kind"] == "Node" else body for body in objects]


def ignores_default_requests(objects: Objects) -> Objects:
    """A missing request counts as zero."""
    return [_with_zero_requests(body) if body["kind"] == "Pod" else body for body in objects]


def _without(body: JSON, field: str) -> JSON:
    if body["kind"] != "Pod":
        return body
    kept = {key: value for key, value in body["metadata"].items() if key != field}
    return {**body, "metadata": kept}


def _patch_bound_pod(body: JSON, **spec: object) -> JSON:
    if body["kind"] != "Pod" or not body["spec"].get("nodeName"):
        return body
    return {**body, "spec": {**body["spec"], **spec}}


def _untainted(node: JSON) -> JSON:
    taints = [taint for taint in node["spec"].get("taints", ()) if taint["key"] not in SOFT]
    return {**node, "spec": {**node["spec"], "taints": taints}}


def _with_zero_requests(pod: JSON) -> JSON:
    containers = []
    for container in pod["spec"]["containers"]:
        declared = container.get("resources", {})
        limits, requests = declared.get("limits", {}), declared.get("requests", {})
        explicit = {"cpu": "0", "memory": "0", **limits, **requests}
        containers.append({**container, "resources": {"limits": limits, "requests": explicit}})
    return {**pod, "spec": {**pod["spec"], "containers": containers}}
