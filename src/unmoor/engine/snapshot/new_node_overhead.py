"""The DaemonSet overhead of a node that does not exist yet, by instance type.

DaemonSets are matched against the labels that the node will have in the end: those of its pool,
type and offering, those that registration adds, and those that agents such as Node Feature
Discovery add. Where a label can still have several values, the largest overhead counts.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import product
from math import prod

import msgspec

from unmoor.engine.pods.exclusive_resources import ExclusiveResource
from unmoor.engine.scheduling.nodes import (
    OFFERING_KEYS,
    label_values,
    offering_filter,
    offering_values,
    type_label,
)
from unmoor.engine.snapshot.daemon_overhead import DaemonSetInfo, DaemonSetTracker, compute_overhead
from unmoor.engine.snapshot.state_node import effective_capacity
from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.taint import Taint
from unmoor.model.kinds import NODES
from unmoor.model.requirement import DOES_NOT_EXIST, IN, Requirement, Requirements
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View

MAX_LABEL_COMBINATIONS = 64
"""Above this many combinations of label values, every DaemonSet that matches any is counted."""
_ANY_HOSTNAME = "new-node"
type _LabelValues = dict[str, frozenset[str]]
type _Choices = tuple[tuple[str, frozenset[str]], ...]
"""The possible values of each label; none if the node will not have it."""


def agent_label_keys(daemons: Iterable[DaemonSetInfo]) -> frozenset[str]:
    """Return the labels that DaemonSets select by, except those that the cloud or unmoor set."""
    known = {*names.PROVIDER_LABELS, *names.LIFECYCLE_LABELS, names.HOSTNAME}
    known |= {names.NODE_POOL, names.PROVISIONER_NAME}
    return frozenset(key for daemon in daemons for key in daemon.label_keys) - known


class AgentLabels(msgspec.Struct, frozen=True):
    """The labels that agents such as Node Feature Discovery are expected to add to new nodes.

    A label is expected if at least half of the pool's comparable nodes have it. Those are the nodes
    of the same instance type or, if there are none, the nodes that likewise have or lack
    accelerators, or else all nodes.
    """

    by_type: Mapping[str, _LabelValues] = {}
    by_devices: Mapping[bool, _LabelValues] = {}

    @classmethod
    def from_nodes(
        cls, keys: Collection[str], nodes: Iterable[tuple[Mapping[str, str], Resources]]
    ) -> AgentLabels:
        """Learn from ``nodes``, the labels and capacity of each initialized node of the pool."""
        by_type: dict[str, list[Mapping[str, str]]] = {}
        by_devices: dict[bool, list[Mapping[str, str]]] = {}
        for labels, capacity in nodes:
            by_type.setdefault(labels.get(names.INSTANCE_TYPE, ""), []).append(labels)
            by_devices.setdefault(_has_devices(capacity), []).append(labels)
        usual = {kind: _usual_labels(keys, group) for kind, group in by_devices.items()}
        typed = {name: _usual_labels(keys, group) for name, group in by_type.items()}
        if not any((*usual.values(), *typed.values())):
            return cls()
        # If all types agree, omit the labels by type, so that the result changes less often as
        # nodes come and go.
        is_uniform = all(
            labels == usual[min(usual)] for labels in (*usual.values(), *typed.values())
        )
        return cls({} if is_uniform else typed, usual)

    def for_type(self, instance_type: InstanceType) -> _LabelValues:
        """Return the possible values of each label."""
        if (labels := self.by_type.get(instance_type.name)) is not None:
            return labels
        if not self.by_devices:
            return {}
        has_devices = _has_devices(instance_type.capacity)
        return self.by_devices[has_devices if has_devices in self.by_devices else not has_devices]

    def for_node(self, instance_type: InstanceType) -> dict[str, str]:
        """Return one value of each label."""
        return {key: min(values) for key, values in self.for_type(instance_type).items()}


def read_agent_labels(view: View, node_pool: str) -> AgentLabels:
    """Return one pool's agent labels, without building a cluster state."""
    keys = agent_label_keys(DaemonSetTracker(view).all)
    if not keys:
        return AgentLabels.from_nodes(keys, ())
    nodes = (
        (node.metadata.labels, effective_capacity(node, None))
        for node in view.all(NODES).values()
        if node.node_pool_name == node_pool and node.is_initialized
    )
    return AgentLabels.from_nodes(keys, nodes)


def _has_devices(capacity: Resources) -> bool:
    return any(capacity.get(name) for name in names.DEVICE_RESOURCES)


def _usual_labels(keys: Collection[str], nodes: Sequence[Mapping[str, str]]) -> _LabelValues:
    """Return the values of each label that at least half of the nodes have."""
    values = {key: [labels[key] for labels in nodes if key in labels] for key in sorted(keys)}
    return {key: frozenset(found) for key, found in values.items() if 2 * len(found) >= len(nodes)}


class NewNodeOverhead(msgspec.Struct, frozen=True):
    """The DaemonSet overhead of a pool's new nodes.

    ``common`` applies to every instance type, and ``extra`` is what some need in addition, by type
    name. ``exclusive_resources`` are those used on any type.
    """

    common: Resources
    extra: Mapping[str, Resources]
    exclusive_resources: tuple[ExclusiveResource, ...]


class OverheadCalculator:
    """Computes the overhead of one pool's new nodes."""

    def __init__(self, daemons: tuple[DaemonSetInfo, ...], agent_labels: AgentLabels) -> None:
        self.agent_labels = agent_labels
        self._daemons = daemons
        self._keys = sorted({key for daemon in daemons for key in daemon.label_keys})
        self._reduced: dict[object, InstanceType] = {}
        self._type_requirements = [
            requirement
            for daemon in daemons
            for alternative in daemon.alternatives
            if (requirement := alternative.by_key.get(names.INSTANCE_TYPE)) is not None
        ]
        self._equivalent_types: dict[tuple[bool, ...], str] = {}

    def compute(
        self,
        requirements: Requirements,
        taints: tuple[Taint, ...],
        types: Sequence[InstanceType],
        others: Sequence[InstanceType] = (),
    ) -> NewNodeOverhead:
        """Compute the overhead on nodes of these ``types``.

        The types in ``others`` also get an ``extra`` entry, but affect neither ``common`` nor the
        exclusive resources.
        """
        if not (types and self._keys):
            common, exclusive = compute_overhead(self._daemons, requirements, taints)
            return NewNodeOverhead(common, {}, exclusive)
        choices = {it.name: self._list_choices(it, requirements) for it in (*types, *others)}
        results = {
            choice: self._compute_largest(choice, requirements, taints)
            for choice in dict.fromkeys(choices.values())
        }
        own = [results[choice] for choice in dict.fromkeys(choices[it.name] for it in types)]
        common = resources.min_resources(*(requests for requests, _ in own))
        extra = {
            choice: {k: v for k, v in resources.subtract(requests, common).items() if v > 0}
            for choice, (requests, _) in results.items()
        }
        return NewNodeOverhead(
            common,
            {name: extra[choice] for name, choice in choices.items() if extra[choice]},
            tuple(dict.fromkeys(resource for _, exclusive in own for resource in exclusive)),
        )

    def reduce(
        self, types: tuple[InstanceType, ...], overhead: NewNodeOverhead
    ) -> tuple[InstanceType, ...]:
        """Return the types with their ``extra`` overhead subtracted from allocatable.

        Equal results share one object, since the bin packer adds a table row per object.
        """

        def reduce_one(it: InstanceType) -> InstanceType:
            if not (extra := overhead.extra.get(it.name)):
                return it
            allocatable = resources.subtract(it.allocatable, extra)
            key = (it.name, *allocatable.items())
            reduced = msgspec.structs.replace(it, allocatable=allocatable)
            if self._reduced.get(key) != reduced:
                self._reduced[key] = reduced
            return self._reduced[key]

        return tuple(map(reduce_one, types)) if overhead.extra else types

    def _list_choices(self, instance_type: InstanceType, requirements: Requirements) -> _Choices:
        """Return the possible values of the labels that DaemonSets select by, on this type.

        A label whose values cannot be listed is omitted, and ``requirements`` decide for it.
        """
        agent_labels, choices = self.agent_labels.for_type(instance_type), []
        for key in self._keys:
            requirement, values = requirements.by_key.get(key), None
            if key in OFFERING_KEYS:
                allows = offering_filter(requirements)
                offerings = (o for o in instance_type.offerings if allows(*offering_values(o)))
                values = label_values(key, offerings) or None
            elif (value := _fixed_label(instance_type, key)) is not None:
                if key == names.INSTANCE_TYPE:  # One name stands for all that are selected alike.
                    matches = tuple(r.allows(value) for r in self._type_requirements)
                    value = self._equivalent_types.setdefault(matches, value)
                values = frozenset((value,))
            elif requirement is not None:
                values = None if requirement.is_complement else requirement.values
            elif key in agent_labels:
                values = agent_labels[key]
            elif _is_certainly_absent(instance_type, key):
                values = frozenset()
            if values is not None:
                choices.append((key, values))
        return tuple(choices)

    def _compute_largest(
        self, choices: _Choices, requirements: Requirements, taints: tuple[Taint, ...]
    ) -> tuple[Resources, tuple[ExclusiveResource, ...]]:
        # DaemonSets for different label values never share a node, so the largest sum over the
        # combinations is exact. With too many combinations, all of them are counted together, which
        # can only overestimate.
        is_split = prod(len(values) or 1 for _, values in choices) <= MAX_LABEL_COMBINATIONS
        options = [
            [Requirement.parse(key, IN, (value,)) for value in sorted(values)]
            if is_split and values
            else [Requirement.parse(key, IN if values else DOES_NOT_EXIST, tuple(sorted(values)))]
            for key, values in choices
        ]
        chosen = {key for key, _ in choices}
        others = [requirement for requirement in requirements if requirement.key not in chosen]
        results = [
            compute_overhead(self._daemons, Requirements.all_of((*others, *labels)), taints)
            for labels in product(*options)
        ]
        return (
            resources.max_resources(*(requests for requests, _ in results)),
            tuple(resource for _, exclusive in results for resource in exclusive),
        )


def _fixed_label(instance_type: InstanceType, key: str) -> str | None:
    if key == names.HOSTNAME:
        return _ANY_HOSTNAME
    return names.LIFECYCLE_LABELS.get(key) or type_label(instance_type, key)


def _is_certainly_absent(instance_type: InstanceType, key: str) -> bool:
    """Check whether nodes of this type will not have a label that the type lacks.

    That holds for instance labels such as the GPU name, but the OS or region may just be unknown.
    """
    if key == names.WINDOWS_BUILD:
        return instance_type.labels.get(names.OS, names.WINDOWS) != names.WINDOWS
    return names.is_instance_type_label(key)
