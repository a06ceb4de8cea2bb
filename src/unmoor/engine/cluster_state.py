"""The cluster as the scheduler sees it: nodes, in-flight NodeClaims and NodeClaim templates.

A ``StateNode`` is a node, or a launched NodeClaim whose node has not joined. An
``InFlightNodeClaim`` exists but is not launched, so its zone and type are still open. A
``NodeClaimTemplate`` describes a NodePool's next NodeClaim.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from operator import is_

import msgspec

from unmoor.engine.limits import get_usage
from unmoor.engine.node_classes import VolumeLimits
from unmoor.engine.pods import mounts
from unmoor.engine.pods.exclusive_resources import ExclusiveResource
from unmoor.engine.pods.replacement import OWNER_KINDS, are_templates_unchanged
from unmoor.model import resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core import taint
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.api import DEFAULT_TERMS, Origin, PoolTerms
from unmoor.model.kinds import (
    ATTACHMENTS,
    DEVICE_CLASSES,
    KINDS,
    NAMESPACES,
    PVCS,
    STORAGE_CLASSES,
    VOLUMES,
)
from unmoor.model.requirement import Requirements
from unmoor.model.resources import Resources
from unmoor.model.state.scoring import get_scoring
from unmoor.model.state.snapshot import View
from unmoor.model.state.versioned_table import TableSnapshot

_WHOLE_KINDS = tuple(
    resource.kind
    for resource in (NAMESPACES, PVCS, VOLUMES, ATTACHMENTS, STORAGE_CLASSES, DEVICE_CLASSES)
)
"""The kinds of which any change can affect a simulation. Of an owner, only the template can."""
VIEW_KINDS = (*_WHOLE_KINDS, *OWNER_KINDS)
"""The kinds that a simulation reads from the view, besides mount pods, aliases and settings.

All other input is in ``ClusterState``.
"""


_NODE_CLAIM_PREFIX = "machine/"


def to_state_name(name: str, *, has_name_conflict: bool) -> str:
    """Return the name under which ``ClusterState`` lists a NodeClaim that has no node.

    If a node has the same name, the NodeClaim's gets a prefix that no object name can have.
    """
    return f"{_NODE_CLAIM_PREFIX}{name}" if has_name_conflict else name


def to_node_claim_name(name: str) -> str:
    return name.removeprefix(_NODE_CLAIM_PREFIX)


class NodePoolHold(msgspec.Struct, frozen=True):
    """The reason a NodePool launches no NodeClaims for now.

    With ``allows_probe`` it launches one, to test whether the problem persists.
    """

    message: str
    allows_probe: bool = False


STATIC_HOLD = NodePoolHold("it is static, so spec.replicas sets its size, not pending pods")


class Exclusions(msgspec.Struct, frozen=True):
    """Nodes, offerings and NodePools that a simulation must not rely on.

    ``overdue_taint_nodes`` are nodes whose ephemeral taints have stayed too long to be ignored.
    ``externally_drained`` are deleting nodes that something else drains, so their pods stay on them
    in the simulation. ``avoided`` maps each NodePool to the offering names that it must not launch,
    and until when. ``unavailable`` tells until when an offering has no capacity, and is used only
    in messages. ``holds`` tells why a NodePool launches nothing now. Nothing is launched in
    ``shifted_zones``, which are in a zonal shift, or in ``down_zones``, which have an outage.
    """

    overdue_taint_nodes: frozenset[str] = frozenset()
    externally_drained: frozenset[str] = frozenset()
    avoided: Mapping[str, Mapping[str, str]] = frozendict()
    unavailable: Mapping[str, str] = frozendict()
    holds: Mapping[str, NodePoolHold] = frozendict()
    shifted_zones: frozenset[str] = frozenset()
    down_zones: frozenset[str] = frozenset()


class StateNode(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """A node, or a launched NodeClaim without one, with its pods.

    ``name`` is the node's, or else the NodeClaim's (:func:`to_state_name`). ``allocatable`` is in
    the units of ``model.resources``. ``pods`` are bound and not terminal, and exclude those that
    are being rescheduled. ``nominated`` are the pending pods whose ``status.nominatedNodeName`` is
    this node. ``daemon_reserved`` and ``exclusive_resources`` are set aside for DaemonSet pods that
    do not exist yet. ``volume_limits`` has the attach limit by CSI driver. ``capacity`` is what
    counts against the NodePool's limits. With ``is_marked_for_deletion``, the node accepts no pods.
    """

    name: str
    labels: dict[str, str]
    taints: tuple[Taint, ...] = ()
    is_cordoned: bool = False
    is_marked_for_deletion: bool = False
    allocatable: Resources = {}
    daemon_reserved: Resources = {}
    exclusive_resources: tuple[ExclusiveResource, ...] = ()
    pods: tuple[Pod, ...] = ()
    nominated: tuple[Pod, ...] = ()
    volume_limits: dict[str, int] = {}
    is_initialized: bool = True
    is_ready: bool = True
    is_node: bool = True
    node_pool: str = ""
    capacity: Resources = {}
    replacement_since: float = 0.0
    """The creation time of a replacement NodeClaim; see ``NodeClaim.replacement_since``."""

    @property
    def is_up(self) -> bool:
        """Whether a pod could start here immediately."""
        return self.is_node and self.is_initialized and self.is_ready

    @property
    def is_schedulable(self) -> bool:
        """Whether the node accepts pods, ignoring taints."""
        return not (self.is_cordoned or self.is_marked_for_deletion)

    @property
    def sort_key(self) -> tuple[bool, float, str]:
        """Initialized nodes first, then by name; replacements last, by age."""
        return (not self.is_initialized, self.replacement_since, self.name)


class NodeClaimTemplate(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the NodeClaims that a NodePool can launch.

    ``requirements`` combine the NodePool's requirements, labels and name. ``types`` are the
    compatible, available instance types. ``daemon_overhead`` and ``exclusive_resources`` are what
    DaemonSet pods will use on every type. ``extra_overhead`` is what they use beyond that, by type
    name, and it is already subtracted from the allocatable of ``types`` and ``excluded_types``.
    ``limits`` are the NodePool's limits, and ``remaining`` is what is left of them. ``problem``
    tells why the NodePool is unusable, or is "". ``is_config_valid`` means that the problem is not
    caused by the NodePool's spec. ``hold`` tells why the NodePool launches nothing for now.
    ``defaults`` are the label keys whose requirements come from defaults. ``excluded_types`` are
    the types that only those defaults exclude.
    """

    node_pool: str
    weight: int = 0
    requirements: Requirements
    taints: tuple[Taint, ...] = ()
    types: tuple[InstanceType, ...] = ()
    daemon_overhead: Resources = {}
    extra_overhead: Mapping[str, Resources] = {}
    exclusive_resources: tuple[ExclusiveResource, ...] = ()
    limits: Resources = {}
    remaining: Resources = {}
    defaults: frozenset[str] = frozenset()
    excluded_types: tuple[InstanceType, ...] = ()
    problem: str = ""
    is_config_valid: bool = False
    hold: NodePoolHold | None = None
    cause: str = ""
    """``problem`` without the NodePool's name or the remedy, or "" for a validation error."""
    remedy: str = ""
    """How to fix the problem; set only when the problem is in the node class."""
    retry_at: str = ""
    """If all offerings are excluded, the earliest time at which one is retried (RFC 3339)."""
    terms: PoolTerms = DEFAULT_TERMS
    resolved: Mapping[str, InstanceType] = {}
    """Every type by name, adjusted for the node class, regardless of the requirements."""
    volume_limits: VolumeLimits = VolumeLimits()
    min_values: tuple[tuple[str, int], ...] = ()
    """A NodeClaim takes a pod only if its types then still have this many values of each label."""
    counts_removed: bool = False
    """The nodes that a simulation removes still count against the limits."""

    def add_extra_overhead(self, requests: Resources, types: Iterable[str]) -> Resources:
        """Add to ``requests`` the extra overhead that all of these types have."""
        if not self.extra_overhead:
            return requests
        extras = (self.extra_overhead.get(name, {}) for name in types)
        return resources.add(requests, resources.min_resources(*extras))

    def release(self, capacities: Iterable[Resources]) -> dict[str, int]:
        """Return the remaining limits after NodeClaims with these capacities are removed."""
        freed = {} if self.counts_removed else resources.total(map(get_usage, capacities))
        return {name: amount + freed.get(name, 0) for name, amount in self.remaining.items()}

    @property
    def max_node_claims(self) -> int | None:
        """The most NodeClaims that one plan may have from this template; None is unlimited."""
        if self.problem:
            return 0
        return None if self.hold is None else int(self.hold.allows_probe)

    @property
    def sort_key(self) -> tuple[int, bool, tuple[int, ...]]:
        """Highest weight first. Then NodePools by descending name, and other pools by ascending.

        Karpenter introduced its descending order after it had dropped Provisioners.
        """
        is_descending = self.terms.kind == Origin.NODE_POOL
        # The final 0 decides between a name and a longer one that starts with it.
        codes = (*self.node_pool.encode(), 0)
        return (-self.weight, is_descending, tuple(-c for c in codes) if is_descending else codes)


class InFlightNodeClaim(msgspec.Struct, frozen=True, kw_only=True):
    """A NodeClaim that exists and is not launched yet.

    ``types`` are the allowed, available instance types. If none is available, they are all allowed
    types, since the launch has not been tried. ``capacity`` is the largest capacity that the
    NodeClaim can get. ``name`` comes from :func:`to_state_name`. The pods that the NodeClaim was
    created for are still pending and are scheduled like any other.
    """

    name: str
    node_pool: str
    requirements: Requirements
    taints: tuple[Taint, ...] = ()
    types: tuple[InstanceType, ...] = ()
    daemon_overhead: Resources = {}
    exclusive_resources: tuple[ExclusiveResource, ...] = ()
    capacity: Resources = {}
    volume_limits: VolumeLimits = VolumeLimits()


class ClusterState(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that a simulation reads. ``view`` provides namespaces and storage.

    ``nodes`` and ``templates`` are ordered by their ``sort_key``, ``in_flight`` by name.
    ``nominations`` maps a pod key to the node or in-flight NodeClaim that an earlier plan chose.
    Nominated pods that still fit are placed first, in this order.
    """

    view: View
    nodes: tuple[StateNode, ...] = ()
    in_flight: tuple[InFlightNodeClaim, ...] = ()
    templates: tuple[NodeClaimTemplate, ...] = ()
    nominations: Mapping[Key, str] = frozendict()

    def iter_soft_tainted(self) -> Iterator[StateNode | InFlightNodeClaim | NodeClaimTemplate]:
        """Yield the nodes, NodeClaims and templates that have a PreferNoSchedule taint."""
        collections: tuple[Iterable[StateNode | InFlightNodeClaim | NodeClaimTemplate], ...]
        collections = (self.nodes, self.in_flight, self.templates)
        yield from (t for targets in collections for t in targets if _has_soft_taint(t))

    @property
    def has_soft_taints(self) -> bool:
        return any(True for _ in self.iter_soft_tainted())

    def without(self, removed: Collection[str]) -> ClusterState:
        """Return the state without these nodes and in-flight NodeClaims, and without their pods.

        Their capacity is returned to the NodePools' limits.
        """
        freed: dict[str, list[Resources]] = {}
        holders: list[StateNode | InFlightNodeClaim] = [*self.nodes, *self.in_flight]
        for holder in holders:
            if holder.name in removed:
                freed.setdefault(holder.node_pool, []).append(holder.capacity)
        return msgspec.structs.replace(
            self,
            nodes=tuple(node for node in self.nodes if node.name not in removed),
            in_flight=tuple(
                node_claim for node_claim in self.in_flight if node_claim.name not in removed
            ),
            templates=tuple(
                msgspec.structs.replace(t, remaining=t.release(freed.get(t.node_pool, ())))
                for t in self.templates
            ),
        )


def is_same_state(current: ClusterState, previous: ClusterState) -> bool:
    """Check that a simulation would give the same result for both states."""
    return (
        current.nodes == previous.nodes
        and current.in_flight == previous.in_flight
        and current.templates == previous.templates
        and current.nominations == previous.nominations
        and is_view_unchanged(current.view, previous.view)
    )


def is_view_unchanged(current: View, previous: View) -> bool:
    return current is previous or (
        all(_is_unchanged(current, previous, kind) for kind in _WHOLE_KINDS)
        and are_templates_unchanged(current, previous)
        and mounts.get_sizes(current) == mounts.get_sizes(previous)
        and current.label_aliases == previous.label_aliases
        and current.settings.ignores_preferences == previous.settings.ignores_preferences
        and get_scoring(current) == get_scoring(previous)
    )


def _is_unchanged(current: View, previous: View, kind: str) -> bool:
    changed = current.changed_since(previous, KINDS[kind])
    if changed is not None:
        return not changed
    # The views come from different stores. A live view does not retain its earlier content.
    before = previous.all(KINDS[kind])
    return isinstance(before, TableSnapshot) and before == current.all(KINDS[kind])


def trim_common_pods(
    before: tuple[Pod, ...], after: tuple[Pod, ...]
) -> tuple[tuple[Pod, ...], tuple[Pod, ...]]:
    """Return both tuples without their common prefix and suffix, compared by identity."""
    mismatch = bytes(map(is_, before, after, strict=False)).find(0)
    start = min(len(before), len(after)) if mismatch < 0 else mismatch
    before, after = before[start:], after[start:]
    mismatch = bytes(map(is_, reversed(before), reversed(after), strict=False)).find(0)
    end = min(len(before), len(after)) if mismatch < 0 else mismatch
    return before[: len(before) - end], after[: len(after) - end]


def _has_soft_taint(target: StateNode | InFlightNodeClaim | NodeClaimTemplate) -> bool:
    return any(node_taint.effect == taint.PREFER_NO_SCHEDULE for node_taint in target.taints)
