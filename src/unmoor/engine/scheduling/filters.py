"""The node filters: whether a pod fits a node and, if not, why.

They check schedulability, taints, node selector and affinity, volume topology, attach limits and
resources. Every failure is returned, not only the first. The bin packer must agree with this
module. Host ports and inter-pod constraints are checked elsewhere.

The engine follows kube-scheduler also where Karpenter 0.30 did not. Any one term of a node affinity
or a volume's topology may match, ``matchFields`` and the zone labels of volumes apply, and
deprecated label names are aliases only on new nodes. A pod waits for its scheduling gates, and for
a claim that is terminating, or is ReadWriteOncePod and in use.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet

import msgspec

from unmoor.engine.cluster_state import InFlightNodeClaim, NodeClaimTemplate, StateNode
from unmoor.engine.pods.pod_info import PodInfo
from unmoor.engine.pods.volumes import VolumeRequirement
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.model import device_resources, resources
from unmoor.model.checkpoints import checkpoint
from unmoor.model.core import taint
from unmoor.model.core.label_selector import SelectorError
from unmoor.model.core.node import Node
from unmoor.model.core.node_selector import FIELD_NAME, NodeSelectorTerm
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Taint, Toleration
from unmoor.model.formatting import join_limited, pluralize
from unmoor.model.resources import Resources

ALL_EFFECTS = (*taint.HARD_EFFECTS, taint.PREFER_NO_SCHEDULE)
"""A PreferNoSchedule taint filters too, until the pod relaxes that preference."""


def filter_daemon_pod(pod: Pod, node: Node) -> tuple[FilterFailure, ...]:
    """Return why a DaemonSet pod cannot run on the node, ignoring capacity as its controller
    does.
    """
    affinity = pod.spec.affinity
    required = affinity.node_affinity.required if affinity and affinity.node_affinity else None
    target = StateNode(
        name=node.name,
        labels=node.metadata.labels,
        taints=node.spec.taints,
        is_cordoned=node.is_cordoned,
    )
    return (
        *_filter_unschedulable(pod.spec.tolerations, target),
        *_filter_node_taints(pod.spec.tolerations, target, taint.HARD_EFFECTS),
        *_filter_node_selector(pod.spec.node_selector, target),
        *_filter_node_affinity(None if required is None else required.node_selector_terms, target),
    )


def filter_node(info: PodInfo, node: StateNode) -> tuple[FilterFailure, ...]:
    """Return the failures that do not depend on the node's pods."""
    checkpoint()
    return tuple(failure for f in NODE_FILTERS for failure in f.check(info, node))


def filter_node_claim_base(
    info: PodInfo, base: NodeClaimTemplate | InFlightNodeClaim
) -> tuple[FilterFailure, ...]:
    """Return the failures on a pending NodeClaim that do not depend on its requirements."""
    return tuple(failure for f in NODE_FILTERS for failure in f.check_node_claim(info, base))


def matches_node_affinity(info: PodInfo, node: StateNode) -> bool:
    """Check the node selector and required node affinity, as topology spread does."""
    return not any(
        (
            *_filter_node_selector(info.pod.spec.node_selector, node),
            *_filter_node_affinity(info.required_terms, node),
        )
    )


def filter_resources(requests: Resources, free: Resources) -> tuple[FilterFailure, ...]:
    """Return a failure for each insufficient resource, sorted by name."""
    return tuple(
        FilterFailure(
            Constraint.RESOURCES,
            device_resources.get_display_name(name),
            f"{resources.humanize(name, shortfall, up=True)} short",
            shortfall,
        )
        for name, shortfall in sorted(resources.shortfall(requests, free).items())
    )


def filter_volume_limits(
    volumes: Iterable[VolumeRequirement],
    attached: Mapping[str, AbstractSet[str]],
    limits: Mapping[str, int],
) -> tuple[FilterFailure, ...]:
    """Return a failure for each driver whose attach limit is exceeded; a volume counts once."""
    requested: dict[str, set[str]] = {}
    for volume in volumes:
        if volume.driver in limits:
            requested.setdefault(volume.driver, set()).add(volume.handle)
    failures = []
    for driver, handles in sorted(requested.items()):
        in_use = attached.get(driver, set())
        # Kubernetes checks the limit only if there is a new volume to attach.
        over = len(in_use | handles) - limits[driver]
        if over > 0 and handles - in_use:
            message = f"limit of {pluralize(limits[driver], 'volume')} exceeded by {over}"
            failures.append(FilterFailure(Constraint.VOLUME_LIMIT, driver, message, over))
    return tuple(failures)


def prefilter_pod(info: PodInfo) -> tuple[FilterFailure, ...]:
    """Return the failures that make the pod unschedulable on every node."""
    broken = tuple(
        FilterFailure(Constraint.VOLUME, volume.claim, volume.problem)
        for volume in info.volumes
        if volume.problem
    )
    return (*info.problems, *broken)


def filter_taints(
    tolerations: tuple[Toleration, ...],
    taints: Iterable[Taint],
    effects: tuple[str, ...] = ALL_EFFECTS,
) -> tuple[FilterFailure, ...]:
    return tuple(
        FilterFailure(Constraint.TAINT, node_taint.identity_text, f"no toleration for {node_taint}")
        for node_taint in taints
        if not taint.tolerates_all(tolerations, (node_taint,), effects=effects)
    )


def _filter_unschedulable(
    tolerations: tuple[Toleration, ...], node: StateNode
) -> Iterable[FilterFailure]:
    if node.is_marked_for_deletion:
        message = (
            "the node is being deleted, unhealthy or reserved for other pods"
            if node.is_up
            else "the node is not initialized or not Ready"
        )
        yield FilterFailure(Constraint.UNSCHEDULABLE, node.name, message)
    elif node.is_cordoned and not taint.tolerates_all(tolerations, (taint.CORDON,)):
        yield FilterFailure(Constraint.UNSCHEDULABLE, node.name, "the node is cordoned")


def _filter_node_taints(
    tolerations: tuple[Toleration, ...], node: StateNode, effects: tuple[str, ...]
) -> tuple[FilterFailure, ...]:
    """Return the untolerated taints, except the cordon taint, since a cordon is reported
    separately.
    """
    counted = [t for t in node.taints if not (node.is_cordoned and taint.is_same(t, taint.CORDON))]
    return filter_taints(tolerations, counted, effects)


def _filter_node_selector(selector: Mapping[str, str], node: StateNode) -> Iterable[FilterFailure]:
    for key, value in sorted(selector.items()):
        actual = node.labels.get(key)
        if actual != value:
            detail = "label is missing" if actual is None else f"node has {actual}"
            yield FilterFailure(Constraint.NODE_SELECTOR, key, f"requires {value}, {detail}")


def _filter_node_affinity(
    terms: tuple[NodeSelectorTerm, ...] | None, node: StateNode
) -> Iterable[FilterFailure]:
    """Yield a failure if no term matches the node. An invalid term matches no node."""
    if terms is None:
        return
    missing = _describe_mismatch(terms, node)
    if missing is not None:
        message = f"requires {missing or 'at least one term'}"
        yield FilterFailure(Constraint.NODE_AFFINITY, node.name, message)


def _filter_volume_topology(
    volumes: Iterable[VolumeRequirement], node: StateNode
) -> Iterable[FilterFailure]:
    for volume in volumes:
        for terms in volume.topologies:
            expected = _describe_mismatch(terms, node)
            if expected is not None:
                yield FilterFailure(Constraint.VOLUME, volume.claim, f"volume requires {expected}")


def _describe_mismatch(terms: tuple[NodeSelectorTerm, ...], node: StateNode) -> str | None:
    """Describe the terms if none matches the node, or return None if one does."""
    problem = ""
    for term in terms:
        try:
            if term.matches(node.labels, node.name):
                return None
        except SelectorError as error:
            problem = problem or str(error)
    descriptions = (
        join_limited(str(e) for e in (*term.match_expressions, *term.match_fields))
        for term in terms
    )
    return problem or join_limited(descriptions, " or ")


# Filters that depend only on the node


def _nothing(*inputs: object) -> tuple[()]:
    del inputs
    return ()


class NodeFilter(msgspec.Struct, frozen=True, kw_only=True):
    """A filter that does not depend on the node's pods, with a description of its inputs.

    Equal inputs give equal results, so the bin packer runs ``check`` once per group.

    ``pod_inputs`` is what it reads of the pod. ``node_inputs`` is what it reads of the node, except
    labels and name. ``label_keys`` are the node labels that it reads, where FIELD_NAME stands for
    the name. ``check_node_claim`` is the same filter for a pending NodeClaim, beyond its
    requirements.
    """

    check: Callable[[PodInfo, StateNode], Iterable[FilterFailure]]
    pod_inputs: Callable[[PodInfo], object]
    node_inputs: Callable[[StateNode], Hashable] = _nothing
    label_keys: Callable[[PodInfo], Iterable[str]] = _nothing
    check_node_claim: Callable[
        [PodInfo, NodeClaimTemplate | InFlightNodeClaim], Iterable[FilterFailure]
    ] = _nothing


def _affinity_terms(info: PodInfo) -> tuple[tuple[NodeSelectorTerm, ...], ...]:
    """Return the required terms and the preferred term, each as a list of alternatives."""
    terms = () if info.required_terms is None else (info.required_terms,)
    return terms if info.preferred_term is None else (*terms, (info.preferred_term,))


def _term_keys(terms: Iterable[tuple[NodeSelectorTerm, ...]]) -> Iterator[str]:
    for term in (term for alternatives in terms for term in alternatives):
        yield from (expression.key for expression in term.match_expressions)
        if term.match_fields:
            yield FIELD_NAME


NODE_FILTERS: tuple[NodeFilter, ...] = (
    NodeFilter(
        check=lambda info, node: _filter_unschedulable(info.tolerations, node),
        pod_inputs=lambda info: info.tolerations,
        node_inputs=lambda node: (node.is_cordoned, node.is_marked_for_deletion),
    ),
    NodeFilter(
        check=lambda info, node: _filter_node_taints(info.tolerations, node, ALL_EFFECTS),
        pod_inputs=lambda info: info.tolerations,
        node_inputs=lambda node: node.taints,
        check_node_claim=lambda info, base: filter_taints(info.tolerations, base.taints),
    ),
    NodeFilter(
        check=lambda info, node: _filter_node_selector(info.pod.spec.node_selector, node),
        pod_inputs=lambda info: info.pod.spec.node_selector,
        label_keys=lambda info: info.pod.spec.node_selector,
    ),
    NodeFilter(
        check=lambda info, node: (
            failure
            for terms in _affinity_terms(info)
            for failure in _filter_node_affinity(terms, node)
        ),
        pod_inputs=lambda info: (info.required_terms, info.preferred_term),
        label_keys=lambda info: _term_keys(_affinity_terms(info)),
    ),
    NodeFilter(
        check=lambda info, node: _filter_volume_topology(info.volumes, node),
        pod_inputs=lambda info: [volume.topologies for volume in info.volumes],
        label_keys=lambda info: _term_keys(
            terms for volume in info.volumes for terms in volume.topologies
        ),
    ),
)
"""The filters, in the order in which their failures are reported."""


def pod_filter_inputs(info: PodInfo) -> list[object]:
    """Return everything that the node filters read of a pod."""
    return [f.pod_inputs(info) for f in NODE_FILTERS]


def filter_label_keys(info: PodInfo) -> set[str]:
    """Return the node labels that the filters read for a pod; FIELD_NAME for the name."""
    return {key for f in NODE_FILTERS for key in f.label_keys(info)}


def node_filter_inputs(node: StateNode) -> Hashable:
    """Return everything that the filters read of a node, except labels and name."""
    return tuple(f.node_inputs(node) for f in NODE_FILTERS)
