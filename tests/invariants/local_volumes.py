"""Reads from the server's true state whether a local volume may keep a node past a deadline.

The simulated provisioner ties a volume to a node only by its hostname, so no other key is read.
"""

from collections.abc import Iterator

from tests.invariants.ground_truth import (
    GroundTruth,
    controller_ref,
    is_deleting,
    is_serving,
    is_workload,
    name_of,
    owner_uid,
)
from unmoor.model import names
from unmoor.model.core.meta import JSON


def has_no_deadline(truth: GroundTruth, node: JSON, *, is_limit_set: bool) -> bool:
    """No default applies to a local volume, and no limit to one that Karpenter would keep."""
    return any(
        not is_limit_set or (users and not {"local", "hostPath"} & volume["spec"].keys())
        for volume, users in _list_volumes(truth, node)
    )


def awaits_replica(truth: GroundTruth, node: JSON) -> bool:
    """Return whether a workload with data on the node lacks a replica, or is about to lose one."""
    for owner in {owner_uid(pod) for _, users in _list_volumes(truth, node) for pod in users}:
        pods = truth.pods_of(owner)
        if any(len(pods) < obj["spec"].get("replicas", 1) for obj in truth.revisions_of(owner)):
            return True
        for pod in (pod for pod in pods if pod["spec"].get("nodeName") != name_of(node)):
            host = truth.get("Node", pod["spec"].get("nodeName", ""))
            if host is None or not is_serving(pod) or truth.is_leaving(host):
                return True
    return False


def _list_volumes(truth: GroundTruth, node: JSON) -> Iterator[tuple[JSON, list[JSON]]]:
    """Yield the node's local volumes that have a lasting claim, each with the pods that use it."""
    host = node["metadata"].get("labels", {}).get(names.HOSTNAME)
    for claim in truth.all("PersistentVolumeClaim"):
        volume = truth.get("PersistentVolume", claim["spec"].get("volumeName", ""))
        if volume is None or is_deleting(claim) or controller_ref(claim).get("kind") == "Pod":
            continue
        required = volume["spec"].get("nodeAffinity", {}).get("required", {})
        hosts = [_list_hosts(term) for term in required.get("nodeSelectorTerms", ())]
        if all(hosts) and any(host in listed for listed in hosts):
            yield volume, [pod for pod in truth.pods_on(name_of(node)) if _uses(pod, claim)]


def _list_hosts(term: JSON) -> list[str]:
    named = (r for r in term.get("matchExpressions", ()) if r["key"] == names.HOSTNAME)
    return [value for r in named if r["operator"] == "In" for value in r["values"]]


def _uses(pod: JSON, claim: JSON) -> bool:
    sources = (volume.get("persistentVolumeClaim", {}) for volume in pod["spec"].get("volumes", ()))
    return (
        is_workload(pod)
        and pod["metadata"]["namespace"] == claim["metadata"]["namespace"]
        and any(source.get("claimName") == name_of(claim) for source in sources)
    )
