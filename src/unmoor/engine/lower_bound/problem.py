"""Builds the bin packing relaxation from a cluster state.

Pods are grouped by node constraints and size. Nodes are grouped by the pods that they accept and by
their free memory-to-cpu ratio; otherwise one fractional pod could use the memory of one node and
the cpu of another. Inter-pod constraints are ignored.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from math import log2

import msgspec

from unmoor.engine.cluster_state import (
    ClusterState,
    InFlightNodeClaim,
    NodeClaimTemplate,
    StateNode,
)
from unmoor.engine.lower_bound.relaxation import (
    AllowedDestinations,
    Relaxation,
    RelaxedNode,
    RelaxedOffering,
    RelaxedPodGroup,
)
from unmoor.engine.pods.affinity_terms import content_key
from unmoor.engine.pods.pod_info import PodInfo, build_base_info
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.nodes import PodUsageCache, available_offerings, filter_compatible
from unmoor.model import names, resources
from unmoor.model.core.node_selector import FIELD_NAME
from unmoor.model.core.pod import Pod, PodSpec
from unmoor.model.core.pod_spec import Affinity, NodeAffinity
from unmoor.model.quantity import QuantityError
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View

RATIO_STEPS = 2
"""Nodes are grouped by their free memory-to-cpu ratio, in this many steps per doubling."""
NO_CAPACITY = -1
"""Stands in for the ratio of a node that has no free cpu or no free memory."""


class NodeOptions(msgspec.Struct, frozen=True):
    """What may happen to a node. ``price_usd_per_h`` is 0 if unknown."""

    price_usd_per_h: float
    is_removable: bool = True
    is_replaceable: bool = True
    can_uncordon: bool = False
    """The node is cordoned, but may be uncordoned."""
    may_drain_partly: bool = False


def build_relaxation(
    state: ClusterState, options: Mapping[str, NodeOptions], is_reschedulable: Callable[[Pod], bool]
) -> Relaxation:
    """Build the relaxed bin packing problem. ``options`` is keyed by node name."""
    pod_groups = _PodGroups(state.view)
    nodes = [
        _relax_node(node, options[node.name], pod_groups, is_reschedulable) for node in state.nodes
    ]
    node_groups = _NodeGroups(pod_groups.pod_infos)
    grouped = [
        msgspec.structs.replace(
            node, node_group=node_groups.get_id(_apply_uncordon(state_node, options), node.free)
        )
        for node, state_node in zip(nodes, state.nodes, strict=True)
    ]
    emptied = {
        index: _relax_emptied(node, _apply_uncordon(state_node, options), pod_groups, node_groups)
        for index, (node, state_node) in enumerate(zip(nodes, state.nodes, strict=True))
        if node.pods and options[state_node.name].may_drain_partly
    }
    grouped += [_relax_in_flight(node_claim, node_groups) for node_claim in state.in_flight]
    offerings, allowed = _build_offerings(state.templates, pod_groups.pod_infos)
    return Relaxation(
        constraints=tuple(
            AllowedDestinations(node_groups.allowed_groups(index), offered)
            for index, offered in enumerate(allowed)
        ),
        groups=tuple(pod_groups.groups),
        nodes=tuple(grouped),
        offerings=offerings,
        emptied=emptied,
    )


def _apply_uncordon(state_node: StateNode, options: Mapping[str, NodeOptions]) -> StateNode:
    is_cordoned = state_node.is_cordoned and not options[state_node.name].can_uncordon
    return msgspec.structs.replace(state_node, is_cordoned=is_cordoned)


def _relax_node(
    state_node: StateNode,
    node_options: NodeOptions,
    pod_groups: _PodGroups,
    is_reschedulable: Callable[[Pod], bool],
) -> RelaxedNode:
    """Convert a node for the relaxed problem. Terminating pods do not use up its capacity."""
    moving: dict[int, int] = {}
    used = [state_node.daemon_reserved]
    for pod in state_node.pods:
        if not pod.is_deleting:
            used.append(pod_groups.usage.for_pod(pod))
        if node_options.is_removable and is_reschedulable(pod):
            group = pod_groups.get_group_id(pod)
            moving[group] = moving.get(group, 0) + 1
    free = resources.subtract(state_node.allocatable, resources.total(used))
    return RelaxedNode(
        price_usd_per_h=node_options.price_usd_per_h,
        node_group=0,
        free={} if min(free.values(), default=0) < 0 else free,
        pods=moving,
        is_removable=node_options.is_removable,
        is_replaceable=node_options.is_removable and node_options.is_replaceable,
    )


def _relax_emptied(
    node: RelaxedNode, state_node: StateNode, pod_groups: _PodGroups, node_groups: _NodeGroups
) -> RelaxedNode:
    own = (pod_groups.groups[group].requests for group in Counter(node.pods).elements())
    free = resources.total((node.free, *own))
    return RelaxedNode(
        price_usd_per_h=node.price_usd_per_h,
        node_group=node_groups.get_id(state_node, free),
        free=free,
        is_replaceable=False,
    )


def _relax_in_flight(node_claim: InFlightNodeClaim, node_groups: _NodeGroups) -> RelaxedNode:
    """Model an in-flight NodeClaim optimistically: largest size, lowest price, open to all pods."""
    capacities = [
        resources.subtract(it.allocatable, node_claim.daemon_overhead) for it in node_claim.types
    ]
    offered = (
        offering
        for it in node_claim.types
        for offering in available_offerings(it, node_claim.requirements)
    )
    prices = (offering.price_usd_per_h or 0.0 for offering in offered)
    capacity = resources.max_resources(*capacities) if capacities else {}
    return RelaxedNode(
        price_usd_per_h=min(prices, default=0.0),
        node_group=node_groups.get_unrestricted_id(capacity),
        free=capacity,
    )


class _PodGroups:
    def __init__(self, view: View) -> None:
        self._view = view
        self.usage = PodUsageCache()
        self._constraint_ids: dict[bytes, int] = {}
        self._groups: dict[tuple[int, tuple[tuple[str, int], ...]], int] = {}
        self._by_spec: dict[bytes, int] = {}
        self.pod_infos: list[PodInfo] = []
        self.groups: list[RelaxedPodGroup] = []

    def get_group_id(self, pod: Pod) -> int:
        """Return the pod's group id. Unparsable requests count as zero."""
        constraint_id = self._get_constraint_id(pod)
        try:
            requests = self.usage.requests.get(pod)
        except QuantityError:
            requests = {}
        size = tuple(sorted((name, amount) for name, amount in requests.items() if amount > 0))
        group_id = self._groups.setdefault((constraint_id, size), len(self.groups))
        if group_id == len(self.groups):
            self.groups.append(RelaxedPodGroup(constraint_id, dict(size)))
        return group_id

    def _get_constraint_id(self, pod: Pod) -> int:
        stripped = _strip_to_node_constraints(pod)
        spec = stripped.spec
        cache_key = content_key((spec.node_selector, spec.affinity, spec.tolerations))
        if spec.volumes:  # Volume topology differs per pod.
            return self._intern_constraints(stripped)
        if cache_key not in self._by_spec:
            self._by_spec[cache_key] = self._intern_constraints(stripped)
        return self._by_spec[cache_key]

    def _intern_constraints(self, stripped: Pod) -> int:
        # With one preference dropped, the stripped pod tolerates PreferNoSchedule taints.
        info = build_base_info(stripped, self._view, 1, has_soft_taints=True)
        can_run = not filters.prefilter_pod(info)
        content = content_key((can_run, filters.pod_filter_inputs(info)))
        constraint_id = self._constraint_ids.setdefault(content, len(self.pod_infos))
        if constraint_id == len(self.pod_infos):
            self.pod_infos.append(info)
        return constraint_id


def _strip_to_node_constraints(pod: Pod) -> Pod:
    """Return the pod with only its required node constraints."""
    spec = pod.spec
    node = spec.affinity.node_affinity if spec.affinity is not None else None
    required = node.required if node is not None else None
    affinity = None if required is None else Affinity(node_affinity=NodeAffinity(required=required))
    kept = PodSpec(
        node_name=spec.node_name if any(volume.ephemeral for volume in spec.volumes) else "",
        node_selector=spec.node_selector,
        affinity=affinity,
        tolerations=spec.tolerations,
        volumes=tuple(v for v in spec.volumes if v.persistent_volume_claim or v.ephemeral),
    )
    return msgspec.structs.replace(pod, spec=kept)


class _NodeGroups:
    """Groups nodes that accept the same pods and have a similar free memory-to-cpu ratio."""

    def __init__(self, pod_infos: list[PodInfo]) -> None:
        self._pod_infos = pod_infos
        self._keys = sorted({key for info in pod_infos for key in filters.filter_label_keys(info)})
        self._accepted: dict[tuple[object, ...], tuple[bool, ...]] = {}
        self._ids: dict[tuple[tuple[bool, ...], int], int] = {}

    def get_id(self, state_node: StateNode, free: Resources) -> int:
        return self._intern((self._filter_pods(state_node), _ratio_bucket(free)))

    def get_unrestricted_id(self, free: Resources) -> int:
        """Return the id of a group that accepts all pods."""
        return self._intern(((True,) * len(self._pod_infos), _ratio_bucket(free)))

    def _intern(self, key: tuple[tuple[bool, ...], int]) -> int:
        return self._ids.setdefault(key, len(self._ids))

    def allowed_groups(self, constraint_id: int) -> frozenset[int]:
        return frozenset(
            index for (accepts, _), index in self._ids.items() if accepts[constraint_id]
        )

    def _filter_pods(self, node: StateNode) -> tuple[bool, ...]:
        labels = (_label(node, key) for key in self._keys)
        cache_key = (filters.node_filter_inputs(node), *labels)
        if cache_key not in self._accepted:
            self._accepted[cache_key] = tuple(
                not filters.prefilter_pod(info) and not filters.filter_node(info, node)
                for info in self._pod_infos
            )
        return self._accepted[cache_key]


def _label(state_node: StateNode, key: str) -> str | None:
    return state_node.name if key == FIELD_NAME else state_node.labels.get(key)


def _ratio_bucket(free: Resources) -> int:
    """Return the free memory per core, rounded on a logarithmic scale."""
    cpu, memory = free.get(resources.CPU, 0), free.get(resources.MEMORY, 0)
    if cpu <= 0 or memory <= 0:
        return NO_CAPACITY
    return max(round(log2(memory / cpu) * RATIO_STEPS), 0)


def _build_offerings(
    templates: Iterable[NodeClaimTemplate], pod_infos: list[PodInfo]
) -> tuple[tuple[RelaxedOffering, ...], list[frozenset[int]]]:
    """Return the launchable offerings, and those allowed for each set of pod constraints."""
    offerings: list[RelaxedOffering] = []
    allowed: list[set[int]] = [set() for _ in pod_infos]
    for template in templates:
        if template.problem:
            continue
        numbers: dict[tuple[str, str, str], int] = {}
        for it in template.types:
            capacity = resources.subtract(it.allocatable, template.daemon_overhead)
            if min(capacity.values(), default=-1) < 0:
                continue
            for offering in available_offerings(it, template.requirements):
                # An offering with an unknown price is never launched.
                if offering.price_usd_per_h:
                    numbers[it.name, offering.zone, offering.capacity_type] = len(offerings)
                    offerings.append(RelaxedOffering(offering.price_usd_per_h, capacity))
        for info, offering_ids in zip(pod_infos, allowed, strict=True):
            offering_ids.update(_allowed_offerings(template, info, numbers))
    return tuple(offerings), [frozenset(offering_ids) for offering_ids in allowed]


def _allowed_offerings(
    template: NodeClaimTemplate, info: PodInfo, numbers: Mapping[tuple[str, str, str], int]
) -> Iterator[int]:
    if filters.prefilter_pod(info) or filters.filter_node_claim_base(info, template):
        return
    for alternative in info.strict_alternatives:
        if not template.requirements.is_compatible(alternative, undefined=names.PROVIDER_LABELS):
            continue
        requirements = template.requirements.intersection(alternative)
        for instance_type in filter_compatible(template.types, requirements):
            for offering in available_offerings(instance_type, requirements):
                number = numbers.get((instance_type.name, offering.zone, offering.capacity_type))
                if number is not None:
                    yield number
