"""The places where pods can be scheduled: existing nodes and pending NodeClaims.

An existing node is in one topology domain per label. A pending NodeClaim may end up in any of
several until its requirements are narrowed, so its pods count as possibly in each of them and
certainly in none.
"""

from collections.abc import Callable, Iterable
from functools import cache, cached_property, lru_cache
from operator import attrgetter
from typing import Self

from unmoor.engine.cluster_state import InFlightNodeClaim, NodeClaimTemplate, StateNode
from unmoor.engine.pods import mounts, volumes
from unmoor.engine.pods.exclusive_resources import ExclusiveResource, get_exclusive_resources
from unmoor.engine.pods.pod_info import PodInfo, build_required_pod_info
from unmoor.engine.pods.requests import RequestsCache
from unmoor.engine.pods.scoring_requests import bound_pod_requests, incoming_pod_requests
from unmoor.engine.scheduling.pod_signatures import PodSignatures
from unmoor.model import names, resources
from unmoor.model.checkpoints import checkpoint
from unmoor.model.cloudprovider.types import InstanceType, Offering
from unmoor.model.core.meta import Object
from unmoor.model.core.mount_pods import Mount
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NAMESPACES
from unmoor.model.label_aliases import LabelAliases
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import Requirement, Requirements
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View

ZONE_AND_CAPACITY_TYPE = (names.ZONE, names.CAPACITY_TYPE)
"""The NodeClaim labels that the instance type does not determine."""
OFFERING_KEYS = (*ZONE_AND_CAPACITY_TYPE, names.ZONE_ID)
"""Every label that follows from the offering, in the order of :func:`offering_values`."""
NON_TYPE_LABELS = frozenset((names.PROVISIONER_NAME, names.NODE_POOL, names.HOSTNAME))
"""Labels that do not depend on the instance type, so they never exclude one."""
_USAGE_INPUTS = attrgetter("pods", "allocatable", "daemon_reserved", "exclusive_resources")


class NodeUsage:
    """A node's used and free resources, including those reserved for DaemonSet pods."""

    def __init__(self, state_node: StateNode, used: Iterable[Resources]) -> None:
        """Sum ``used``, which has one entry per pod."""
        self.state_node = state_node
        self.used: Resources = resources.exact_total([state_node.daemon_reserved, *used])
        self.free: Resources = resources.subtract(
            state_node.allocatable, resources.clamp(self.used)
        )
        self.used_with_defaults: Resources | None = None

    @cached_property
    def exclusive_resources(self) -> tuple[ExclusiveResource, ...]:
        """The exclusive resources in use; computed lazily, since they are rarely needed."""
        return (
            *self.state_node.exclusive_resources,
            *[res for pod in self.state_node.pods for res in get_exclusive_resources(pod)],
        )

    @cached_property
    def mounted(self) -> frozenset[Mount]:
        return mounts.list_mounted(self.state_node.pods)


def has_same_usage(old: StateNode, new: StateNode) -> bool:
    return old is new or _USAGE_INPUTS(old) == _USAGE_INPUTS(new)


class PodUsageCache:
    """Caches the usage of pods and nodes. It keeps the spec of every queried pod alive."""

    def __init__(self) -> None:
        self.requests = RequestsCache()
        self._by_node: dict[str, NodeUsage] = {}
        self._scored: dict[int, Resources] = {}
        self._node_pod_count = 0
        self._signatures = PodSignatures()
        self._signature_inputs: tuple[tuple[Object, ...], LabelAliases] = ((), {})

    @property
    def count(self) -> int:
        """A lower bound on the number of pods kept alive."""
        return max(len(self._signatures.pods), self.requests.count, self._node_pod_count)

    def get_signatures(self, view: View) -> PodSignatures:
        """Return the signature cache.

        It is reset when Namespaces or label aliases change, since anti-affinity terms use both.
        """
        inputs = (tuple(view.all(NAMESPACES).values()), view.label_aliases)
        if inputs != self._signature_inputs:
            self._signatures, self._signature_inputs = PodSignatures(), inputs
        return self._signatures

    def for_pod(self, pod: Pod) -> Resources:
        """Return the pod's usage; a pod with unparsable requests uses only a pod slot."""
        try:
            return self.requests.get_usage(pod)
        except QuantityError:
            return {resources.PODS: 1}

    def for_node(self, node: StateNode) -> NodeUsage:
        """Return a node's usage, cached until the node of that name has other pods or resources."""
        checkpoint()
        cached = self._by_node.get(node.name)
        if cached is None or not has_same_usage(cached.state_node, node):
            self._node_pod_count += len(node.pods) - (len(cached.state_node.pods) if cached else 0)
            cached = self._by_node[node.name] = NodeUsage(node, map(self.for_pod, node.pods))
        return cached

    def scoring_requests(self, pod: Pod) -> Resources:
        """Return a bound pod's requests as LeastAllocated counts them."""
        try:
            key = id(self.requests.get(pod))  # Cached, and shared only by pods of one size.
            if key not in self._scored:
                self._scored[key] = bound_pod_requests(pod)
        except QuantityError:
            return {resources.PODS: 1}
        return self._scored[key]

    def incoming_requests(self, pod: Pod) -> Resources:
        """Return an incoming pod's requests as LeastAllocated counts them."""
        is_same = pod.spec.resources is None  # They differ only in pod-level resources.
        return self.scoring_requests(pod) if is_same else incoming_pod_requests(pod)

    def get_scoring_inputs(self, node: StateNode) -> tuple[Resources, Resources, Resources]:
        """Return what is requested on a node, the same with defaults, and its allocatable."""
        usage = self.for_node(node)
        if usage.used_with_defaults is None:
            requests = map(self.scoring_requests, node.pods)
            usage.used_with_defaults = resources.add(node.daemon_reserved, *requests)
        return usage.used, usage.used_with_defaults, node.allocatable


class ExistingNode:
    """An existing node with the pods placed on it during a solve."""

    def __init__(
        self, state_node: StateNode, view: View, usage_cache: PodUsageCache | None = None
    ) -> None:
        """Start with the bound pods. ``attached`` has their volume handles by driver."""
        usage = (usage_cache or PodUsageCache()).for_node(state_node)
        self.state_node = state_node
        self.name = state_node.name
        self.pods: list[Pod] = list(state_node.pods)
        self.free = usage.free
        self.exclusive_resources = list(usage.exclusive_resources)
        self.attached = (
            volumes.get_attached_volumes(state_node.name, state_node.pods, view)
            if state_node.volume_limits
            else {}
        )
        self.mounted = usage.mounted
        self.nominated = [build_required_pod_info(pod, view) for pod in state_node.nominated]

    def domains(self, key: str) -> frozenset[str]:
        """Return the node's value of the label ``key`` as a set, empty if it has none."""
        value = self.state_node.labels.get(key)
        return frozenset() if value is None else frozenset((value,))

    def copy(self) -> Self:
        """Return a copy that can take pods independently."""
        clone = object.__new__(type(self))
        clone.__dict__.update(self.__dict__)
        clone.pods, clone.exclusive_resources = list(self.pods), list(self.exclusive_resources)
        clone.attached = {driver: set(handles) for driver, handles in self.attached.items()}
        return clone

    def get_added_requests(self, pod_info: PodInfo) -> Resources:
        """Return the requests of the pod, and of the mount pods that it would bring here."""
        return volumes.add_mount_requests(pod_info.requests, pod_info.volumes, self.mounted)

    def add_pod(self, pod_info: PodInfo) -> None:
        self.pods.append(pod_info.pod)
        self.free = resources.subtract(self.free, self.get_added_requests(pod_info))
        self.mounted |= volumes.get_mounts(pod_info.volumes)
        self.exclusive_resources += pod_info.exclusive_resources
        for volume in pod_info.volumes:
            if volume.driver in self.state_node.volume_limits:
                handles = self.attached.setdefault(volume.driver, set())
                handles.add(volume.handle)
                handles.discard(volumes.orphaned_handle(volume.handle))


class PendingNodeClaim:
    """A new or in-flight NodeClaim during a solve: its remaining options and its pods."""

    def __init__(
        self,
        name: str,
        base: NodeClaimTemplate | InFlightNodeClaim,
        types: tuple[InstanceType, ...],
    ) -> None:
        self.name = name
        self.base = base
        self.node_pool = base.node_pool
        self.requirements = base.requirements
        self.types = types
        self.requests = base.daemon_overhead
        self.is_in_flight = isinstance(base, InFlightNodeClaim)
        self.pods: list[Pod] = []
        self.exclusive_resources: list[ExclusiveResource] = list(base.exclusive_resources)
        self.volumes: tuple[volumes.VolumeRequirement, ...] = ()

    def domains(self, key: str) -> frozenset[str]:
        if key == names.HOSTNAME:
            return frozenset((self.name,))
        return possible_label_values(key, self.requirements, self.types)

    def get_requests_with(self, pod_info: PodInfo) -> Resources:
        """Return the requests once the pod and its mount pods are added."""
        requests = resources.add(self.requests, pod_info.requests)
        mounted = volumes.get_mounts(self.volumes) if pod_info.volumes else ()
        return volumes.add_mount_requests(requests, pod_info.volumes, mounted)

    def add_pod(
        self, pod_info: PodInfo, narrowed: Requirements, types: tuple[InstanceType, ...]
    ) -> None:
        """Add a pod, and narrow the NodeClaim's requirements and types."""
        self.pods.append(pod_info.pod)
        self.exclusive_resources += pod_info.exclusive_resources
        self.requests = self.get_requests_with(pod_info)
        self.volumes += pod_info.volumes
        self.requirements = narrowed
        self.types = types


def possible_label_values(
    key: str, requirements: Requirements, types: Iterable[InstanceType]
) -> frozenset[str]:
    """Return the values that the label ``key`` can have on a NodeClaim of these types.

    For a label that the types lack, the values come from the requirements.
    """
    requirement = requirements.get(key)
    if key in OFFERING_KEYS:
        offerings = (o for it in types for o in available_offerings(it, requirements))
        return label_values(key, offerings)
    type_values = {label for it in types if (label := type_label(it, key)) is not None}
    if type_values:
        return frozenset(value for value in type_values if requirement.allows(value))
    return custom_label_values(requirement)


def custom_label_values(requirement: Requirement) -> frozenset[str]:
    """Return the possible values of a label that no instance type has."""
    if not requirement.is_complement:
        return requirement.values
    value = pick_label_value(requirement)
    return frozenset((value,)) if value else frozenset()


def pick_label_value(requirement: Requirement) -> str:
    """Return the first allowed value of a custom label, or "" if the label may be absent."""
    is_custom = requirement.key not in names.PROVIDER_LABELS
    if not is_custom or requirement.may_be_absent or names.check_restricted_label(requirement.key):
        return ""
    return pick_allowed_value(requirement)


def pick_allowed_value(requirement: Requirement) -> str:
    """Return the first value that the requirement allows, or "" if there is none."""
    if not requirement.is_complement:
        return min(requirement.values, default="")
    numbers = map(str, range(*_bounds(requirement)))
    return next((number for number in numbers if requirement.allows(number)), "")


def _bounds(requirement: Requirement) -> tuple[int, int]:
    start = max(0 if requirement.greater_than is None else requirement.greater_than + 1, 0)
    stop = start + len(requirement.values) + 1
    return start, stop if requirement.less_than is None else min(stop, requirement.less_than)


def type_label(instance_type: InstanceType, key: str) -> str | None:
    """Return the label's value on every NodeClaim of this type, or None."""
    if key == names.INSTANCE_TYPE:
        return instance_type.name
    return instance_type.arch if key == names.ARCH else instance_type.labels.get(key)


def available_offerings(
    instance_type: InstanceType, requirements: Requirements
) -> tuple[Offering, ...]:
    allows = offering_filter(requirements)
    return tuple(
        o
        for o in instance_type.offerings
        if o.is_available and allows(o.zone, o.capacity_type, o.zone_id)
    )


def offering_values(offering: Offering) -> tuple[str, str, str]:
    """Return the values of OFFERING_KEYS; an unknown zone id is ""."""
    return (offering.zone, offering.capacity_type, offering.zone_id)


def label_values(key: str, offerings: Iterable[Offering]) -> frozenset[str]:
    """Return the known values that one of OFFERING_KEYS has among these offerings."""
    index = OFFERING_KEYS.index(key)
    return frozenset(offering_values(offering)[index] for offering in offerings) - {""}


def offering_filter(requirements: Requirements) -> Callable[[str, str, str], bool]:
    """Return a predicate on :func:`offering_values`. An unknown zone id fails any requirement."""
    return _build_offering_filter(*map(requirements.by_key.get, OFFERING_KEYS))


@lru_cache(maxsize=256)
def _build_offering_filter(
    zones: Requirement | None, capacity_types: Requirement | None, zone_ids: Requirement | None
) -> Callable[[str, str, str], bool]:
    @cache
    def allows(zone: str, capacity_type: str, zone_id: str) -> bool:
        return (
            (zones is None or zones.allows(zone))
            and (capacity_types is None or capacity_types.allows(capacity_type))
            and (zone_ids is None or (bool(zone_id) and zone_ids.allows(zone_id)))
        )

    return allows


def is_compatible(instance_type: InstanceType, requirements: Requirements) -> bool:
    """Check whether a type can satisfy the requirements, ignoring offerings.

    A well-known label that the type lacks is absent on the NodeClaim too.
    """
    return all(_type_satisfies(instance_type, requirement) for requirement in requirements)


def filter_compatible(
    types: Iterable[InstanceType], requirements: Requirements
) -> tuple[InstanceType, ...]:
    """Return the types for which :func:`is_compatible` holds, checking each label value once."""
    remaining = tuple(types)
    for req in requirements:
        if req.key not in OFFERING_KEYS and req.key not in NON_TYPE_LABELS:
            labels = [type_label(it, req.key) for it in remaining]
            matches = {label: _label_satisfies(req, label) for label in dict.fromkeys(labels)}
            remaining = tuple(
                it for it, label in zip(remaining, labels, strict=True) if matches[label]
            )
    return remaining


def filter_available(
    types: Iterable[InstanceType], requirements: Requirements
) -> tuple[InstanceType, ...]:
    """Return the types with :func:`available_offerings`, checking each offering key once."""
    allows = cache(offering_filter(requirements))
    return tuple(
        it
        for it in types
        if any(o.is_available and allows(o.zone, o.capacity_type, o.zone_id) for o in it.offerings)
    )


def _type_satisfies(instance_type: InstanceType, requirement: Requirement) -> bool:
    key = requirement.key
    if key in OFFERING_KEYS or key in NON_TYPE_LABELS:
        return True
    return _label_satisfies(requirement, type_label(instance_type, key))


def _label_satisfies(req: Requirement, label: str | None) -> bool:
    return (label is None and req.key not in names.PROVIDER_LABELS) or req.allows(label)


def filter_instance_types(
    types: Iterable[InstanceType], requirements: Requirements, requests: Resources
) -> tuple[InstanceType, ...]:
    """Return the types that are compatible, fit ``requests`` and are available."""
    compatible = filter_compatible(types, requirements)
    return filter_available(
        (it for it in compatible if resources.fits(requests, it.allocatable)), requirements
    )
