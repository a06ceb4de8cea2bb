"""Names what decides where a replacement pod can run, but is missing from the simulation.

Such a pod keeps its node: another scheduler may refuse any node, and a pod with a gap fits nowhere
in the simulation. Once the node's wait is over, its pods are approximated instead. Storage capacity
limits only some CSI drivers, so a new volume is just a risk in plans.

An approximated pod follows kube-scheduler's rules, without its template's scheduling gates and
``nodeName``, and without a local volume. If its resource claim is not simulated, it gets a new node
of the same instance type, or else one with at least as many GPUs and accelerators.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.engine.cluster_state import ClusterState, StateNode
from unmoor.engine.pods import local_volumes, volumes
from unmoor.engine.pods.replacement import (
    PredictedPod,
    describe_pinned_node,
    predict_replacement,
    predict_scheduler,
)
from unmoor.engine.scheduling.nodes import filter_compatible
from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.label_selector import LabelSelector, LabelSelectorRequirement
from unmoor.model.core.node_selector import NodeSelector, NodeSelectorTerm
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import (
    Affinity,
    NodeAffinity,
    PodAffinity,
    PodAffinityTerm,
    PodResourceClaim,
    ResolvedClaim,
)
from unmoor.model.device_resources import PoolDevices
from unmoor.model.karpenter.node_pool import node_requirements
from unmoor.model.message import Message
from unmoor.model.requirement import (
    EXISTS,
    IN,
    NOT_IN,
    NodeSelectorRequirement,
    RequirementError,
    parse_int,
)
from unmoor.model.state.expected_devices import get_pool_devices
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings, reservations

SETTING = "unmoor.equivalentSchedulers"
ANY_SCHEDULER = "*"
SCHEDULER_REMEDY = f"add the scheduler to {SETTING} if it accepts the same nodes as kube-scheduler"
_OTHER_POOL = "move the workload to a pool that is not adopted"
_SOURCE_LABEL = f"{names.UNMOOR_GROUP}/approximated-from"
"""Set only in the simulation, on a pod whose devices are unknown: the name of its node."""
_DEVICE_COUNT_LABELS = tuple(
    f"{names.INSTANCE_LABEL_PREFIX}{kind}-count" for kind in ("gpu", "accelerator")
)


class Gap(NamedTuple):
    """Why the simulation cannot schedule a pod that Karpenter would move."""

    cause: str
    remedy: str


def list_gaps(view: View, pod: Pod) -> list[str]:
    """Return a message for each such cause. A bare pod has no replacement, and so has none."""
    if pod.metadata.controller is None:
        return []
    return [*filter(None, (describe_other_scheduler(view, pod), describe_new_volumes(view, pod)))]


def describe_other_scheduler(view: View, pod: Pod) -> str:
    """Return a message if a scheduler that is not simulated places the replacement, or "".

    A bare pod has no replacement.
    """
    name, accepted = predict_scheduler(view, pod), view.settings.equivalent_schedulers
    is_default = name in ("", names.DEFAULT_SCHEDULER)
    if is_default or name in accepted or ANY_SCHEDULER in accepted or not pod.metadata.controller:
        return ""
    return f'pod {"/".join(pod.key)} has spec.schedulerName "{name}", which is not simulated'


def describe_new_volumes(view: View, pod: Pod) -> str:
    """Return a message if the replacement needs newly provisioned storage, or ""."""
    mounted = predict_replacement(view, pod).spec.volumes
    if not (ephemeral := [volume.name for volume in mounted if volume.ephemeral is not None]):
        return ""
    return (
        f"its ephemeral volume {', '.join(ephemeral)} is provisioned again, and free storage "
        "(CSIStorageCapacity) is not simulated"
    )


def find_gap(view: View, pod: Pod) -> Gap | None:
    if pod.metadata.controller is None or pod.is_daemon_or_static or pod.is_deleting:
        return None
    if cause := describe_pinned_node(view, pod):
        return Gap(cause, "select the node by a label that its replacement has too")
    predicted = _predict(view, pod)
    for claim in predicted.spec.resource_claims:
        if problem := claim.problem:
            cause = f"spec.resourceClaims {claim.name}: {problem.cause}"
            return Gap(cause, f"{problem.remedy}, or {_OTHER_POOL}")
    if predicted.spec.scheduling_gates:
        return Gap("its template has spec.schedulingGates, which are not simulated", _OTHER_POOL)
    for local in _list_ignored_volumes(view, pod):
        cause = f"claim {local.claim.name} has a local volume, which would be lost with its node"
        return Gap(cause, f"annotate its pods with {names.DO_NOT_DISRUPT}, or {_OTHER_POOL}")
    for name in _list_local_ephemeral(view, predicted):
        cause = f"its ephemeral volume {name} is local, and the place of the next one is unknown"
        return Gap(cause, _OTHER_POOL)
    return None


def _list_ignored_volumes(view: View, pod: Pod) -> list[local_volumes.LocalVolume]:
    """Return the pod's local volumes whose hostname Karpenter ignores."""
    return [local for local in local_volumes.list_for_pod(view, pod) if not local.is_pinned]


def _list_local_ephemeral(view: View, pod: Pod) -> list[str]:
    ephemeral = [volume.name for volume in pod.spec.volumes if volume.ephemeral is not None]
    local = volumes.list_local_claims(pod, view) if ephemeral else []
    return [name for name in ephemeral if f"{pod.name}-{name}" in local]


def _predict(view: View, pod: Pod) -> Pod:
    """Return the pod's replacement, with a problem if the devices of new nodes are unknown."""
    predicted = predict_replacement(view, pod)
    claims = predicted.spec.resource_claims
    if not (claims and (problem := _explain_unknown_devices(view, predicted))):
        return predicted
    unknown = (
        c
        if c.problem
        else ResolvedClaim(name=c.name, why_not_simulated=problem, served=c.extended_resources)
        for c in claims
    )
    return replace(predicted, spec=replace(predicted.spec, resource_claims=tuple(unknown)))


def _explain_unknown_devices(view: View, pod: Pod) -> Message | None:
    """Return a message if the pool has changed to types that are not known to have the devices."""
    node = view.node(pod.node_name)
    pool = view.node_pool(node.node_pool_name) if node else None
    needed = resources.total(dict(claim.devices) for claim in pod.spec.resource_claims)
    if node is None or pool is None or needed.keys() <= set(view.device_index.gpu_resources):
        return None
    try:
        allowed = node_requirements(pool)
    except RequirementError:
        return None
    own = node.metadata.labels.get(names.INSTANCE_TYPE, "")
    known = get_pool_devices(view).get(pool.name, PoolDevices()).by_type
    suitable = [own, *(name for name, amounts in known.items() if resources.fits(needed, amounts))]
    types = offerings.get_types_by_name(view)
    resolved = node_classes.for_node_pool(view, pool).resolve(
        filter(None, map(types.get, suitable))
    )
    if not types or any(filter_compatible(resolved, allowed)):
        return None
    return Message(
        f"{pool.display_name} no longer allows {own}, and the devices of its other instance types "
        "are unknown",
        "start one node of such a type",
    )


def find_first_gap(view: View, pods: Iterable[Pod]) -> Gap | None:
    return next(filter(None, (find_gap(view, pod) for pod in pods)), None)


def approximate_pods(state: ClusterState, node_names: Collection[str]) -> ClusterState:
    """Return the state in which the pods of these nodes have no gaps."""

    def approximate(node: StateNode) -> StateNode:
        if node.name not in node_names or not find_first_gap(state.view, node.pods):
            return node
        pods = (_approximate(state, node, p) if find_gap(state.view, p) else p for p in node.pods)
        # The devices that these pods hold now look free, so the node must take no other pod.
        return replace(node, pods=tuple(pods), is_marked_for_deletion=True)

    return replace(state, nodes=tuple(map(approximate, state.nodes))) if node_names else state


def _approximate(state: ClusterState, node: StateNode, pod: Pod) -> Pod:
    view = state.view
    predicted = _predict(view, pod)
    spec, meta, ignored = predicted.spec, pod.metadata, _list_ignored_volumes(view, pod)
    claims, ephemeral = {v.claim.name for v in ignored}, _list_local_ephemeral(view, predicted)
    spec = replace(
        spec,
        affinity=pod.spec.affinity if describe_pinned_node(view, pod) else spec.affinity,
        scheduling_gates=(),
        volumes=tuple(
            volume
            for volume in spec.volumes
            if not ((source := volume.persistent_volume_claim) and source.claim_name in claims)
            if volume.name not in ephemeral
        ),
        resource_claims=tuple(_approximate_claim(state, node, c) for c in spec.resource_claims),
    )
    for terms in (local.list_terms_without_host() for local in ignored):
        if all(term.match_expressions for term in terms):
            spec = replace(spec, affinity=_require_nodes(spec.affinity, terms))
    if spec.resource_claims != predicted.spec.resource_claims:
        spec = replace(spec, affinity=_require_similar_node(state, node, spec.affinity))
        meta = replace(meta, labels=meta.labels | {_SOURCE_LABEL: node.name})
    return PredictedPod(metadata=meta, spec=spec, status=pod.status)


def _approximate_claim(
    state: ClusterState, node: StateNode, claim: PodResourceClaim
) -> PodResourceClaim:
    """Drop the claim's problem. Its devices count only if a new node is known to get them.

    The command can then wait until the replacement has published them.
    """
    if not claim.problem:
        return claim
    own = node.labels.get(names.INSTANCE_TYPE)
    sizes = (it.allocatable for it in _list_offered(state, node) if it.name == own)
    is_known = any(resources.fits(dict(claim.devices), size) for size in sizes)
    counts = claim.devices if is_known else ()
    return ResolvedClaim(name=claim.name, counts=counts, served=claim.extended_resources)


def _list_offered(state: ClusterState, node: StateNode) -> list[InstanceType]:
    return [it for t in state.templates if t.node_pool == node.node_pool for it in t.types]


def _require_similar_node(
    state: ClusterState, node: StateNode, affinity: Affinity | None
) -> Affinity:
    """Require a new node like this one, which is the only place known to have free devices.

    The pod may share it with the other pods of its node, but not with such pods of other nodes.
    """
    launched = _list_replacements(state.view, node.name)
    types = _list_similar_types(state, node)
    types |= {n.labels.get(names.INSTANCE_TYPE, "") for n in state.nodes if n.name in launched}
    hosts = {
        other.labels.get(names.HOSTNAME, other.name)
        for other in state.nodes
        if other.labels.get(names.INSTANCE_TYPE) in types and other.name not in launched
    }
    similar = (
        NodeSelectorRequirement(key=names.INSTANCE_TYPE, operator=IN, values=tuple(sorted(types))),
        NodeSelectorRequirement(key=names.HOSTNAME, operator=NOT_IN, values=tuple(sorted(hosts))),
    )
    from_other_nodes = (
        LabelSelectorRequirement(key=_SOURCE_LABEL, operator=EXISTS),
        LabelSelectorRequirement(key=_SOURCE_LABEL, operator=NOT_IN, values=(node.name,)),
    )
    apart = PodAffinityTerm(
        topology_key=names.HOSTNAME,
        label_selector=LabelSelector(match_expressions=from_other_nodes),
        namespace_selector=LabelSelector(),
    )
    affinity = _require_nodes(affinity, [NodeSelectorTerm(match_expressions=similar)])
    repelled = affinity.pod_anti_affinity or PodAffinity()
    return replace(
        affinity, pod_anti_affinity=replace(repelled, required=(*repelled.required, apart))
    )


def _require_nodes(affinity: Affinity | None, alternatives: Sequence[NodeSelectorTerm]) -> Affinity:
    """Return the affinity that also requires the expressions of one of these terms."""
    affinity = affinity or Affinity()
    nodes = affinity.node_affinity or NodeAffinity()
    own = nodes.required.node_selector_terms if nodes.required else (NodeSelectorTerm(),)
    terms = tuple(
        replace(term, match_expressions=term.match_expressions + added.match_expressions)
        for term in own
        for added in alternatives
    )
    required = NodeSelector(node_selector_terms=terms)
    return replace(affinity, node_affinity=replace(nodes, required=required))


def _list_replacements(view: View, node_name: str) -> set[str]:
    """Name the nodes that the command which removes this one has launched."""
    command = view.disruption(node.disruption) if (node := view.node(node_name)) else None
    return set(reservations.list_replacement_nodes(view, command) if command else ())


def _list_similar_types(state: ClusterState, node: StateNode) -> set[str]:
    """Return the node's type. If its pool no longer offers that, add those with as many devices."""
    own = node.labels.get(names.INSTANCE_TYPE, "")
    offered = _list_offered(state, node)
    if any(it.name == own for it in offered):
        return {own}
    needed = {key: parse_int(node.labels.get(key, "")) or 0 for key in _DEVICE_COUNT_LABELS}
    return {own} | {
        it.name
        for it in offered
        if all((parse_int(it.labels.get(key, "")) or 0) >= count for key, count in needed.items())
    }
