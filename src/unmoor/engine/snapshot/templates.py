"""Builds the in-flight NodeClaims and the NodeClaim template of each NodePool.

A NodeClaim with invalid requirements is omitted, since it will never launch. An unusable NodePool
gets a template with a ``problem``.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from itertools import takewhile
from typing import NamedTuple

import msgspec

from unmoor.engine import node_classes
from unmoor.engine.cluster_state import (
    STATIC_HOLD,
    Exclusions,
    InFlightNodeClaim,
    NodeClaimTemplate,
    StateNode,
    to_state_name,
)
from unmoor.engine.limits import compute_remaining
from unmoor.engine.node_classes import ResolvedNodeClass, VolumeLimits
from unmoor.engine.pods.exclusive_resources import ExclusiveResource
from unmoor.engine.scheduling import diagnosis
from unmoor.engine.scheduling.nodes import (
    ZONE_AND_CAPACITY_TYPE,
    available_offerings,
    filter_available,
    filter_compatible,
)
from unmoor.engine.snapshot.daemon_overhead import DaemonSetInfo, with_final_labels
from unmoor.engine.snapshot.new_node_overhead import AgentLabels, OverheadCalculator
from unmoor.engine.snapshot.node_cache import ReportedLimits
from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import InstanceType, Offering, OfferingName
from unmoor.model.device_resources import PoolDevices, only_devices
from unmoor.model.formatting import format_names
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import (
    INSTANCE_TYPE_KEYS,
    NodePool,
    node_requirements,
    validate,
)
from unmoor.model.kinds import NODE_POOLS, NODES
from unmoor.model.label_aliases import add_aliases
from unmoor.model.requirement import NOT_IN, Requirement, RequirementError, Requirements
from unmoor.model.resources import Resources
from unmoor.model.state.expected_devices import get_pool_devices
from unmoor.model.state.snapshot import View

_NO_POOL_LIMITS = VolumeLimits()

_NO_RESERVATION = (
    "it launches only reserved capacity, and no reservation is known to have room for one "
    "more node; allow on-demand in its requirements, or enlarge a reservation and pass "
    "--karpenter-metrics, which shows that it has room"
)


class _ExcludedOfferings(NamedTuple):
    """Offerings that a NodePool avoids or that have no capacity, with formatted end times."""

    avoided: Mapping[str, str]
    unavailable: Mapping[str, str]
    shifted_zones: frozenset[str]
    down_zones: frozenset[str]


class _LaunchOptions(msgspec.Struct, frozen=True):
    """What an unlaunched NodeClaim can become; shared by equal NodeClaims."""

    requirements: Requirements
    types: tuple[InstanceType, ...]
    daemon_overhead: Resources
    exclusive_resources: tuple[ExclusiveResource, ...]
    capacity: Resources


class _Pool:
    """A node class with its types. It compares by identity, so it can be a cache key."""

    def __init__(
        self,
        resolved_class: ResolvedNodeClass,
        base: tuple[InstanceType, ...],
        overhead: OverheadCalculator,
    ) -> None:
        self.resolved_class = resolved_class
        self.base = base
        self.overhead = overhead
        self.types = resolved_class.resolve(base)
        self.by_name = {it.name: it for it in self.types}
        self._as_available: dict[str, InstanceType] = {}

    def is_built_from(self, resolved_class: ResolvedNodeClass, agent_labels: AgentLabels) -> bool:
        return (self.resolved_class, self.overhead.agent_labels) == (resolved_class, agent_labels)

    def get_as_available(self, name: str) -> InstanceType:
        """Return the type with all offerings available, as one object that NodeClaims share."""
        if name not in self._as_available:
            self._as_available[name] = _mark_available(self.by_name[name])
        return self._as_available[name]


class _TemplateInputs(NamedTuple):
    """All that a template depends on, apart from its limits and its hold."""

    definition: object
    excluded: _ExcludedOfferings
    pool: _Pool


class _CachedTemplate(NamedTuple):
    """A template, which is valid for as long as its inputs are equal."""

    inputs: _TemplateInputs
    template: NodeClaimTemplate


class _StartingInputs(NamedTuple):
    """An uninitialized node, and what it is expected to have once it is initialized."""

    node: StateNode
    expected_labels: Mapping[str, str]
    aliased_labels: Mapping[str, str]
    volume_limits: Mapping[str, int]
    devices: Resources | None
    daemons: tuple[DaemonSetInfo, ...]


class _CachedStartingNode(NamedTuple):
    """A completed node, which is valid for as long as its inputs are equal."""

    inputs: _StartingInputs
    completed: StateNode


class _LaunchKey(NamedTuple):
    """Equal for NodeClaims with the same launch options.

    ``own_kubelet`` is set only if the NodeClaim does not share the node class of its pool.
    """

    requirements: object
    taints: object
    labels: tuple[tuple[str, str], ...]
    pool: _Pool | None
    own_kubelet: bytes | None


class TemplateBuilder:
    """Builds templates and in-flight NodeClaims, cached while their inputs are unchanged.

    Each call keeps only the cache entries that it has used, so deleted objects are forgotten.
    """

    def __init__(self) -> None:
        self._types: tuple[InstanceType, ...] = ()
        self._daemons: tuple[DaemonSetInfo, ...] = ()
        self._pools: dict[str, _Pool] = {}
        self._volume_limits: dict[str, VolumeLimits] = {}
        self._launch_options: dict[_LaunchKey, _LaunchOptions | None] = {}
        self._templates: dict[str, _CachedTemplate] = {}
        self._starting: dict[str, _CachedStartingNode] = {}

    def update(
        self,
        view: View,
        types: Sequence[InstanceType],
        daemons: tuple[DaemonSetInfo, ...],
        reported: ReportedLimits,
        agent_labels: Mapping[str, AgentLabels],
    ) -> None:
        offered = tuple(types)
        if offered != self._types or daemons != self._daemons:
            self._types = offered
            self._daemons = daemons
            self._pools = {}
            self._launch_options = {}
            self._templates = {}
        pools: dict[str, _Pool] = {}
        volume_limits: dict[str, VolumeLimits] = {}
        for node_pool in view.all(NODE_POOLS).values():
            name = node_pool.name
            resolved_class = node_classes.for_node_pool(view, node_pool)
            pools[name] = self._get_pool(
                name, resolved_class, agent_labels.get(name, AgentLabels())
            )
            limits = node_classes.volume_limits(resolved_class.node_class, reported.get(name, {}))
            limits = limits.simplify(pools[name].by_name)
            # Equal limits stay the same object, which makes later comparisons quick.
            is_unchanged = self._volume_limits.get(name) == limits
            volume_limits[name] = self._volume_limits[name] if is_unchanged else limits
        self._pools = pools
        self._volume_limits = volume_limits

    def _get_pool(self, name: str, resolved_class: ResolvedNodeClass, labels: AgentLabels) -> _Pool:
        cached = self._pools.get(name)
        if cached is not None and cached.is_built_from(resolved_class, labels):
            return cached
        return _Pool(resolved_class, self._types, OverheadCalculator(self._daemons, labels))

    def complete_starting(self, view: View, nodes: tuple[StateNode, ...]) -> tuple[StateNode, ...]:
        """Update uninitialized nodes with the labels, DaemonSet reservations, volume limits and
        devices that they will have.

        Such nodes are at the end of ``nodes``.
        """
        cached_before = self._starting
        self._starting = {}
        starting = list(takewhile(lambda node: not node.is_initialized, reversed(nodes)))
        if not starting:
            return nodes
        completed = []
        for node in starting:
            inputs = self._get_starting_inputs(view, node)
            cached = cached_before.get(node.name)
            if cached is None or cached.inputs != inputs:
                cached = _CachedStartingNode(inputs, _complete_node(inputs))
            self._starting[node.name] = cached
            completed.append(cached.completed)
        return (*nodes[: -len(starting)], *reversed(completed))

    def _get_starting_inputs(self, view: View, node: StateNode) -> _StartingInputs:
        type_name = node.labels.get(names.INSTANCE_TYPE, "")
        expected_labels = dict(names.LIFECYCLE_LABELS)
        volume_limits = node.volume_limits
        pool = self._pools.get(node.node_pool)
        if pool and (it := pool.by_name.get(type_name)):
            expected_labels = pool.overhead.agent_labels.for_node(it) | it.labels | expected_labels
            volume_limits = volume_limits or self._volume_limits[node.node_pool].for_type(it)
            devices: Resources | None = only_devices(it.allocatable)
        else:
            pool_devices = get_pool_devices(view).get(node.node_pool, PoolDevices())
            devices = pool_devices.by_type.get(type_name)
        aliased_labels = add_aliases(node.labels, view.label_aliases) | node.labels
        return _StartingInputs(
            node, expected_labels, aliased_labels, volume_limits, devices, self._daemons
        )

    def build_in_flight(
        self, view: View, node_claims: Iterable[NodeClaim]
    ) -> list[InFlightNodeClaim]:
        """Return the in-flight state of these NodeClaims.

        A NodeClaim keeps the types that are unavailable. Its launch may have succeeded already, or
        may still use them as a last resort, and dropping one would provision a second NodeClaim
        for the pods that need it.
        """
        cached_before = self._launch_options
        self._launch_options = {}
        in_flight = []
        for node_claim in node_claims:
            options = self._get_launch_options(view, node_claim, cached_before)
            if options is None:
                continue
            entry = InFlightNodeClaim(
                name=to_state_name(
                    node_claim.name, has_name_conflict=node_claim.key in view.all(NODES)
                ),
                node_pool=node_claim.node_pool_name,
                requirements=options.requirements,
                taints=node_claim.spec.taints,
                types=options.types,
                daemon_overhead=options.daemon_overhead,
                exclusive_resources=options.exclusive_resources,
                capacity=options.capacity,
                volume_limits=self._volume_limits.get(node_claim.node_pool_name, _NO_POOL_LIMITS),
            )
            in_flight.append(entry)
        return in_flight

    def _get_launch_options(
        self,
        view: View,
        node_claim: NodeClaim,
        cached_before: Mapping[_LaunchKey, _LaunchOptions | None],
    ) -> _LaunchOptions | None:
        spec = node_claim.spec
        pool = self._pools.get(node_claim.node_pool_name)
        pool_class = pool.resolved_class if pool else None
        resolved_class = node_classes.for_node_claim(view, node_claim, pool_class)
        is_shared = resolved_class is pool_class
        key = _LaunchKey(
            spec.requirements,
            spec.taints,
            tuple(node_claim.metadata.labels.items()),
            pool,
            None if is_shared else msgspec.json.encode((spec.kubelet, view.settings.aws)),
        )
        if key in self._launch_options:
            return self._launch_options[key]
        if key in cached_before:
            options = cached_before[key]
        elif pool and is_shared:
            options = _build_launch_options(node_claim, pool)
        else:
            overhead = pool.overhead if pool else OverheadCalculator(self._daemons, AgentLabels())
            own_pool = _Pool(resolved_class, self._types, overhead)
            options = _build_launch_options(node_claim, own_pool)
        self._launch_options[key] = options
        return options

    def build_templates(
        self,
        node_pools: Iterable[NodePool],
        used: Mapping[str, Resources],
        exclusions: Exclusions,
    ) -> list[NodeClaimTemplate]:
        """Return each NodePool's template. Never raises; errors go into ``problem``.

        ``used`` is the capacity that counts against each NodePool's limits.
        """
        cached_before = self._templates
        self._templates = {}
        templates = []
        for node_pool in node_pools:
            name = node_pool.name
            excluded = _ExcludedOfferings(
                exclusions.avoided.get(name, {}),
                exclusions.unavailable,
                exclusions.shifted_zones,
                exclusions.down_zones,
            )
            inputs = _TemplateInputs(node_pool.definition, excluded, self._pools[name])
            cached = cached_before.get(name)
            if cached is None or cached.inputs != inputs:
                cached = _CachedTemplate(inputs, _build_template(node_pool, inputs.pool, excluded))
            self._templates[name] = cached
            template = self._with_limits(cached.template, node_pool, used.get(name, {}))
            templates.append(_with_hold(template, node_pool, exclusions))
        return templates

    def _with_limits(
        self, template: NodeClaimTemplate, node_pool: NodePool, used: Resources
    ) -> NodeClaimTemplate:
        """Add the volume limits of the pool's nodes, and what remains of the pool's own limits."""
        volume_limits = self._volume_limits[node_pool.name]
        if template.volume_limits != volume_limits:
            template = msgspec.structs.replace(template, volume_limits=volume_limits)
        if node_pool.limits and template.requirements:  # An invalid NodePool has none.
            remaining = compute_remaining(node_pool, used)
            template = msgspec.structs.replace(
                template, limits=remaining.limits, remaining=remaining.amounts
            )
        return template


def _complete_node(inputs: _StartingInputs) -> StateNode:
    """Return the node as it will be, or the same object if it lacks nothing."""
    node = inputs.node
    completed = msgspec.structs.replace(
        node, labels=inputs.aliased_labels, volume_limits=inputs.volume_limits
    )
    if inputs.devices and node.allocatable:
        allocatable = {**inputs.devices, **node.allocatable}
        completed = msgspec.structs.replace(completed, allocatable=allocatable)
    completed = with_final_labels(completed, inputs.daemons, inputs.expected_labels)
    return node if completed == node else completed


def _with_hold(
    template: NodeClaimTemplate, pool: NodePool, exclusions: Exclusions
) -> NodeClaimTemplate:
    """Add what keeps a valid pool from launching: its Ready condition, or a hold."""
    if not template.problem and (cause := pool.readiness_problem):
        remedy = "see its conditions"
        problem = f"{pool.display_ref}: {cause}; {remedy}"
        template = msgspec.structs.replace(
            template, types=(), problem=problem, cause=cause, remedy=remedy, is_config_valid=False
        )
    hold = exclusions.holds.get(pool.name)
    if pool.is_static and (hold is None or hold.allows_probe):
        hold = STATIC_HOLD
    return msgspec.structs.replace(template, hold=hold) if hold else template


def _build_launch_options(node_claim: NodeClaim, pool: _Pool) -> _LaunchOptions | None:
    """Return what an unlaunched NodeClaim can become, or None if its requirements are invalid.

    The NodeClaim's labels override its requirements, since they record what the cloud launched. An
    instance type label that names an unknown type is ignored.
    """
    try:
        declared = Requirements.from_api(node_claim.spec.requirements)
    except RequirementError:
        return None
    labels = dict(node_claim.metadata.labels)
    by_name = pool.by_name
    if labels.get(names.INSTANCE_TYPE, "") not in by_name:
        labels.pop(names.INSTANCE_TYPE, None)
    from_labels = Requirements.from_labels(labels)
    requirements = from_labels.intersection(
        Requirements.all_of(req for req in declared if req.key not in from_labels)
    )
    type_req = requirements.get(names.INSTANCE_TYPE)
    type_names = by_name if type_req.is_complement else sorted(type_req.values & by_name.keys())
    compatible = _with_reported_offering(
        _compatible_types((by_name[name] for name in type_names), requirements), from_labels
    )
    available = {it.name for it in filter_available(compatible, requirements)}
    kept = (it if it.name in available else pool.get_as_available(it.name) for it in compatible)
    types = filter_available(kept, requirements) or compatible
    overhead = pool.overhead.compute(requirements, node_claim.spec.taints, types)
    return _LaunchOptions(
        requirements=requirements,
        types=pool.overhead.reduce(types, overhead),
        daemon_overhead=overhead.common,
        exclusive_resources=overhead.exclusive_resources,
        capacity=resources.max_resources(*(it.capacity for it in compatible)),
    )


def _with_reported_offering(
    types: tuple[InstanceType, ...], labels: Requirements
) -> tuple[InstanceType, ...]:
    """Give the types the NodeClaim's reported zone and capacity type if none offers it."""
    zone, capacity_type = (labels.get(key).only_value for key in ZONE_AND_CAPACITY_TYPE)
    if zone is None or capacity_type is None:
        return types
    zone_id = labels.get(names.ZONE_ID).only_value or ""
    if any(
        (offering.zone, offering.capacity_type) == (zone, capacity_type)
        and zone_id in {"", offering.zone_id}
        for it in types
        for offering in it.offerings
    ):
        return types
    reported = (Offering(zone=zone, capacity_type=capacity_type, zone_id=zone_id),)
    return tuple(msgspec.structs.replace(it, offerings=reported) for it in types)


def _build_template(
    node_pool: NodePool, pool: _Pool, excluded: _ExcludedOfferings
) -> NodeClaimTemplate:
    """Build the template, without limits."""
    build = partial(
        NodeClaimTemplate,
        node_pool=node_pool.name,
        weight=node_pool.weight,
        terms=node_pool.terms,
    )
    if errors := validate(node_pool):
        more = f" (and {len(errors) - 1} more)" if len(errors) > 1 else ""
        return build(requirements=Requirements({}), problem=f"{errors[0]}{more}")
    requirements = node_requirements(node_pool)
    types = pool.types
    if unusable := pool.resolved_class.explain_unusable(types, pool.base):
        cause, remedy = unusable
        return build(
            requirements=requirements,
            taints=node_pool.spec.template.spec.taints,
            problem=f"{node_pool.display_ref}: {cause}; {remedy}",
            cause=cause,
            remedy=remedy,
        )
    compatible = _compatible_types(types, requirements)
    not_avoided = (
        tuple(it.without(excluded.avoided) for it in compatible) if excluded.avoided else compatible
    )
    available = filter_available(not_avoided, requirements)
    config_error = cause = retry_at = ""
    if available and (excluded.shifted_zones or excluded.down_zones):
        requirements, available, cause = _avoid_zones(requirements, available, excluded)
    elif not available and _is_reserved_only(requirements, types):
        cause = _NO_RESERVATION
    elif not available:
        config_error = _explain_invalid_requirements(node_pool, requirements, types, compatible)
        if config_error:
            cause = config_error
        else:
            cause, retry_at = _explain_unavailable(requirements, compatible, excluded)
        cause = f"{node_pool.terms.requirements}: {cause}"
    others = _excluded_by_defaults(node_pool, requirements, types, available)
    overhead = pool.overhead.compute(
        requirements, node_pool.spec.template.spec.taints, available, others
    )
    return build(
        requirements=requirements,
        taints=node_pool.spec.template.spec.taints,
        types=pool.overhead.reduce(available, overhead),
        daemon_overhead=overhead.common,
        extra_overhead=overhead.extra,
        exclusive_resources=overhead.exclusive_resources,
        defaults=node_pool.defaulted_keys,
        excluded_types=pool.overhead.reduce(others, overhead),
        problem=cause and f"{node_pool.display_ref}: {cause}",
        cause=cause,
        retry_at=retry_at,
        is_config_valid=not config_error,
        resolved=pool.by_name,
    )


def _avoid_zones(
    requirements: Requirements, types: tuple[InstanceType, ...], excluded: _ExcludedOfferings
) -> tuple[Requirements, tuple[InstanceType, ...], str]:
    """Return the requirements and types without the avoided zones, and the cause if none is left.

    A requirement, unlike an unavailable offering, also binds whatever launches the NodeClaim.
    """
    zones = sorted(excluded.shifted_zones | excluded.down_zones)
    elsewhere = Requirements.all_of([*requirements, Requirement.parse(names.ZONE, NOT_IN, zones)])
    available = filter_available(types, elsewhere)
    event = "zone outage" if excluded.down_zones else "zonal shift"
    cause = f"it can launch only in {format_names(zones)}; wait for the {event} to end"
    return elsewhere, available, "" if available else cause


def _is_reserved_only(requirements: Requirements, types: tuple[InstanceType, ...]) -> bool:
    """Check that reserved capacity is allowed, and that no other offered capacity type is."""
    req = requirements.get(names.CAPACITY_TYPE)
    offered = {o.capacity_type for it in types for o in it.offerings} - {names.RESERVED}
    return bool(types) and req.allows(names.RESERVED) and not any(map(req.allows, offered))


def _excluded_by_defaults(
    node_pool: NodePool,
    requirements: Requirements,
    types: tuple[InstanceType, ...],
    available: tuple[InstanceType, ...],
) -> tuple[InstanceType, ...]:
    """Return the types that only a Provisioner's defaults exclude."""
    chosen = node_pool.defaulted_keys & INSTANCE_TYPE_KEYS
    if not chosen:
        return ()
    others = Requirements.all_of(req for req in requirements if req.key not in chosen)
    included = {it.name for it in available}
    compatible = filter_available(_compatible_types(types, others), others)
    return tuple(it for it in compatible if it.name not in included)


def _explain_invalid_requirements(
    node_pool: NodePool,
    requirements: Requirements,
    types: tuple[InstanceType, ...],
    compatible: tuple[InstanceType, ...],
) -> str:
    """Return what is wrong with the requirements, or "" if some offering satisfies them."""
    # No type has a custom label, so the types alone would not show a contradiction on one.
    if contradiction := diagnosis.find_contradiction(requirements):
        return contradiction
    if cause := diagnosis.explain_requirements(requirements, types, node_pool.defaulted_keys, 1):
        return cause
    return "" if compatible else "no instance type satisfies them; relax them"


def _explain_unavailable(
    requirements: Requirements, compatible: tuple[InstanceType, ...], excluded: _ExcludedOfferings
) -> tuple[str, str]:
    """Return why no offering is available, and when the first is tried again."""
    avoided = [
        name
        for it in compatible
        for offering in available_offerings(it, requirements)
        if (name := str(OfferingName(it.name, offering.zone, offering.capacity_type)))
        in excluded.avoided
    ]
    if avoided:
        until = min(excluded.avoided[name] for name in avoided)
        return (
            f"matching offerings {format_names(avoided)} are avoided because nodes "
            f"failed to start there; the first is tried again at {until}: investigate the "
            "failures, or relax the requirements"
        ), until
    type_names = {it.name for it in compatible}
    end_times = [
        end for name, end in excluded.unavailable.items() if name.rsplit(" ", 2)[0] in type_names
    ]
    retry_note = f"; the first is tried again at {min(end_times)}" if end_times else ""
    return (
        f"insufficient capacity for "
        f"{format_names([it.name for it in compatible])} in the allowed "
        f"zones and capacity types{retry_note}; wait, or relax the requirements"
    ), min(end_times, default="")


def _compatible_types(
    types: Iterable[InstanceType], requirements: Requirements
) -> tuple[InstanceType, ...]:
    """Return the compatible types, available or not."""
    if any(req.is_unsatisfiable for req in requirements):
        return ()
    return filter_compatible(types, requirements)


def _mark_available(instance_type: InstanceType) -> InstanceType:
    offerings = (msgspec.structs.replace(o, is_available=True) for o in instance_type.offerings)
    return msgspec.structs.replace(instance_type, offerings=tuple(offerings))
