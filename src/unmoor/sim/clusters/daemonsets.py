"""DaemonSets of a generated cluster.

Three variants alternate: one tolerates every taint, one has only the controller's default
tolerations, and one selects a subset of nodes.
"""

from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.model.core.node_selector import FIELD_NAME
from unmoor.sim.clusters import objects
from unmoor.sim.clusters.constraints import REQUIRED
from unmoor.sim.clusters.profile import ClusterProfile
from unmoor.sim.fixtures import Manifest

NAMESPACE = "kube-system"


def build_daemon_sets(profile: ClusterProfile) -> list[Manifest]:
    return [_build_daemon_set(index) for index in range(profile.daemon_sets)]


def _build_daemon_set(index: int) -> Manifest:
    name = f"agent-{index}"
    labels = {"app": name}
    spec: JSON = {
        "containers": [objects.container("agent", cpu_milli=50 + 25 * index, memory_mib=64)]
    }
    match index % 3:
        case 0:
            spec["tolerations"] = [{"operator": "Exists"}]
            spec |= {"priorityClassName": names.SYSTEM_NODE_CRITICAL}
        case 2:
            spec["nodeSelector"] = {names.CAPACITY_TYPE: names.ON_DEMAND}
        case _:
            pass
    template = {"metadata": {"labels": labels}, "spec": spec}
    body = {"selector": objects.selector(labels), "template": template}
    return objects.stored_object(kinds.DAEMON_SETS, name, body, NAMESPACE)


def pod_spec_for_node(daemon_set: JSON, node: str) -> JSON:
    spec = daemon_set["spec"]["template"]["spec"]
    term = {"matchFields": [objects.expression(FIELD_NAME, "In", node)]}
    spec = {
        **spec,
        "affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}},
        "tolerations": [*spec.get("tolerations", ()), *objects.DAEMON_TOLERATIONS],
    }
    return spec | {"priority": 2_000_001_000} if "priorityClassName" in spec else spec


def build_pod(daemon_set: JSON, node: str) -> Manifest:
    name = f"{daemon_set['metadata']['name']}-{node}"
    labels = daemon_set["spec"]["template"]["metadata"]["labels"]
    return objects.pod(
        name,
        NAMESPACE,
        pod_spec_for_node(daemon_set, node),
        node=node,
        labels=labels,
        ownerReferences=[objects.owner_reference(daemon_set)],
    )


def with_status(daemon_set: JSON, pods: int) -> JSON:
    """Return the DaemonSet with the status that its controller writes for ``pods`` pods."""
    counts = ("currentNumberScheduled", "desiredNumberScheduled", "numberReady")
    status = {**dict.fromkeys(counts, pods), "numberMisscheduled": 0, "observedGeneration": 1}
    return {**daemon_set, "status": status}
