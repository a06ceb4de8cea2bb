"""Counts devices in raw objects, so that the true state has them as an ordinary resource.

It shares no code with the resolution of claims. The swarm's selectors accept all its devices, and
every node of an instance type publishes the same number of them.
"""

import json
from collections import Counter

from msgspec.structs import replace

from tests.invariants.ground_truth import (
    DeviceCounts,
    GroundTruth,
    get_annotations,
    get_pool_and_type,
    name_of,
)
from unmoor.engine.cluster_state import ClusterState, InFlightNodeClaim, StateNode
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import ResolvedClaim

RESOURCE = "swarm.unmoor.dev/devices"
NOT_SIMULATED = "swarm.unmoor.dev/unsimulated-claim"
"""A resource that no node has."""


def count_requested(truth: GroundTruth, pod: Pod) -> int | None:
    """Return how many devices a pod needs, or None if one of its claims is not simulated."""
    requests = _list_requests(truth, pod)
    is_simulated = all(request and not request.get("constraints") for request in requests)
    return _count(requests) if is_simulated else None


def with_requests(truth: GroundTruth, pod: Pod, *, is_placed: bool = False) -> Pod:
    """Return the pod with its devices as a request.

    A pod whose claims are not simulated holds devices where it is, but fits nowhere else.
    """
    if not pod.spec.resource_claims:
        return pod
    counts = {RESOURCE: _count(_list_requests(truth, pod))}
    if not is_placed and count_requested(truth, pod) is None:
        counts = {NOT_SIMULATED: 1}
    first, *others = (
        ResolvedClaim(name=c.name, resource_claim_template_name=c.resource_claim_template_name)
        for c in pod.spec.resource_claims
    )
    first = replace(first, counts=tuple(counts.items()))
    return replace(pod, spec=replace(pod.spec, resource_claims=(first, *others)))


def _list_requests(truth: GroundTruth, pod: Pod) -> list[JSON]:
    """Return ``spec.devices`` of each of the pod's claims, or {} if it has no template."""
    templates = (
        truth.get("ResourceClaimTemplate", claim.resource_claim_template_name, pod.namespace)
        for claim in pod.spec.resource_claims
    )
    return [template["spec"]["spec"]["devices"] if template else {} for template in templates]


def _count(claims: list[JSON]) -> int:
    return sum(r["exactly"].get("count", 1) for claim in claims for r in claim.get("requests", ()))


def find_published(truth: GroundTruth) -> dict[tuple[str, str], int]:
    """Return the devices of the existing nodes, by pool and instance type."""
    nodes = ((truth.get("Node", name), count) for name, count in count_by_node(truth).items())
    return {get_pool_and_type(node): count for node, count in nodes if node is not None}


def find_recorded(truth: GroundTruth) -> dict[tuple[str, str], int]:
    """Return the devices in the NodePools' annotations, by pool and instance type."""
    return {
        (name_of(pool), type_name): sum(group["count"] for group in node["devices"])
        for pool in truth.all("NodePool")
        if (record := get_annotations(pool).get(names.DEVICES))
        for type_name, node in json.loads(record)["nodes"].items()
    }


def find_known(truth: GroundTruth) -> DeviceCounts:
    """Return the devices of new nodes that even a process that has just started must know."""
    return find_published(truth) | find_recorded(truth)


def count_by_node(truth: GroundTruth) -> Counter[str]:
    counts: Counter[str] = Counter()
    for item in truth.all("ResourceSlice"):
        counts[item["spec"]["nodeName"]] += len(item["spec"]["devices"])
    return counts


def with_allocatable(
    truth: GroundTruth, state: ClusterState, expected: DeviceCounts
) -> ClusterState:
    """Give each node the devices that it has published, or ``expected`` ones while it starts."""
    published = count_by_node(truth)

    def complete_node(node: StateNode) -> StateNode:
        key = (names.get_pool_name(node.labels), node.labels.get(names.INSTANCE_TYPE, ""))
        count = published[node.name] or (0 if node.is_initialized else expected.get(key, 0))
        return replace(node, allocatable={**node.allocatable, RESOURCE: count})

    def complete_claim(claim: InFlightNodeClaim) -> InFlightNodeClaim:
        counts = (expected.get((claim.node_pool, it.name), 0) for it in claim.types)
        types = (
            replace(it, allocatable={**it.allocatable, RESOURCE: count})
            for it, count in zip(claim.types, counts, strict=True)
        )
        return replace(claim, types=tuple(types))

    nodes, in_flight = map(complete_node, state.nodes), map(complete_claim, state.in_flight)
    return replace(state, nodes=tuple(nodes), in_flight=tuple(in_flight))
