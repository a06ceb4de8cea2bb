"""Lets Karpenter choose the instance type of a replacement if no known type fits.

Karpenter asks the cloud for its types, while unmoor has a catalog and what its nodes show. That gap
must not keep a node that has to go. So if a pod fits on no known type, and there is evidence that
its pool has others, the pool is simulated with a placeholder type that is just large enough. All
other constraints apply as usual, and the NodeClaim gets the pods' requirements and requests instead
of a list of types.

The placeholder only justifies a launch. No pod is evicted before validation has found room for all
of them on the real node, whose type is known from then on. The exception is an unhealthy node
whose wait is over, which goes without room once such launches have failed.
"""

from collections.abc import Collection, Iterable, Sequence
from itertools import product
from math import ceil

from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.pods.pod_info import PodInfo, build_required_pod_info
from unmoor.engine.results import NewNodeClaim
from unmoor.engine.scheduling.min_values import check_min_values
from unmoor.engine.scheduling.nodes import (
    filter_available,
    filter_compatible,
    pick_allowed_value,
    type_label,
)
from unmoor.engine.snapshot.daemon_overhead import DaemonSetTracker
from unmoor.engine.snapshot.new_node_overhead import OverheadCalculator, read_agent_labels
from unmoor.model import names, resources
from unmoor.model.cloudprovider.catalog_gaps import (
    UNKNOWN_TYPE,
    CatalogGaps,
    describes_type,
    is_misspelled,
)
from unmoor.model.cloudprovider.pricing import CAPACITY_TYPES
from unmoor.model.cloudprovider.types import InstanceType, Offering
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import CHOSEN_BY_KARPENTER, Disruption, ReplacementSpec
from unmoor.model.failures import FailureCause
from unmoor.model.formatting import format_names
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import NodePool, node_requirements, validate
from unmoor.model.requirement import IN, NOT_IN, Requirement, Requirements
from unmoor.model.resources import Resources
from unmoor.model.state.modes import get_mode
from unmoor.model.state.observations import QueryKind
from unmoor.policy import backoffs
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation

MAX_HALVINGS = 5
"""The pool's types may be too small for all pods together, so each failure halves the placeholder.
This many halvings lead from 64 cores to two."""
REMEDY = (
    "check the pool's requirements for a typo; if the types exist, upgrade unmoor, or add them "
    "with --cloud aws or --prices"
)
_NAME_KEYS = (names.INSTANCE_TYPE, names.INSTANCE_FAMILY, names.INSTANCE_GENERATION)
_PLATFORM_KEYS = (names.ARCH, names.OS, names.REGION, names.WINDOWS_BUILD)


class _PoolGaps:
    """Judges whether a pool has instance types that unmoor does not know."""

    def __init__(self, pool: NodePool, template: NodeClaimTemplate, gaps: CatalogGaps) -> None:
        self.pool, self.template, self.catalog = pool, template, gaps
        self._listed = [t for t in template.resolved.values() if t.name not in gaps.from_nodes]
        # For the simulation, a requirement on a label that the catalog lacks was converted to a
        # list of the types that are known to satisfy it.
        converted, written = node_requirements(pool), node_requirements(pool.as_written)
        self.requirements = Requirements.all_of(
            [
                *(req for req in converted if not describes_type(req.key)),
                *(req for req in written if describes_type(req.key)),
            ]
        )
        is_converted = converted.get(names.INSTANCE_TYPE) != written.get(names.INSTANCE_TYPE)
        dropped = {req.key for req in written} - {req.key for req in converted}
        self._is_narrowed = is_converted and not all(map(names.is_cpu_count_label, dropped))
        described = (r for r in converted if describes_type(r.key) or r.key == names.ARCH)
        self.has_listed_type = bool(filter_compatible(self._listed, Requirements.all_of(described)))

    def describe(self, required: Requirements) -> str:
        """Return the evidence that an unknown type meets the requirements, or ""."""
        if any(req.is_unsatisfiable for req in required):
            return ""
        if priced := self.catalog.list_allowed(required):
            return (
                f"Karpenter prices instance types that unmoor does not know: {format_names(priced)}"
            )
        if self._is_narrowed:
            return "it requires a label that unmoor does not know for every instance type"
        if self.catalog.unknown is not None:
            return ""
        named = [req for req in required if describes_type(req.key) and not req.is_complement]
        for req in named:
            is_name = req.key == names.INSTANCE_TYPE
            known = self.template.resolved.values() if is_name else self._listed
            if missing := req.values - {type_label(it, req.key) for it in known}:
                return f"unmoor's catalog lacks {req.key} {format_names(sorted(missing))}"
        is_closed = any(req.key in {names.INSTANCE_TYPE, names.INSTANCE_FAMILY} for req in named)
        if is_closed or self.has_listed_type:
            return ""
        return "no instance type in unmoor's catalog meets its requirements"

    def names_only_newer_types(self) -> bool:
        named = Requirements.all_of(req for req in self.requirements if req.key in _NAME_KEYS)
        types, known = named.get(names.INSTANCE_TYPE), self.template.resolved
        if not types.is_complement and all(is_misspelled(name, known) for name in types.values):
            return False
        return not filter_compatible(self._listed, named)

    def needs_unknown_type(self, pod: PodInfo) -> bool:
        """Return whether the pod fits on none of the known types, but may fit on another."""
        options = (self.requirements.intersection(option) for option in pod.alternatives)
        return any(map(self.describe, options)) and not self._has_known_type(pod)

    def _has_known_type(self, pod: PodInfo) -> bool:
        template = self.template
        needed = resources.add(template.daemon_overhead, pod.requests)
        roomy = [it for it in template.types if resources.fits(needed, it.allocatable)]
        for option in map(template.requirements.intersection, pod.alternatives):
            fitting = filter_available(filter_compatible(roomy, option), option)
            if fitting and not check_min_values(template.min_values, fitting):
                return True
        return False


def _list_pools(ctx: DisruptionContext) -> dict[str, _PoolGaps]:
    """Return the pools in which Karpenter could launch a node now."""
    view = ctx.view
    observed = view.observation(QueryKind.CATALOG_GAPS, view.identity.scheme)
    gaps: CatalogGaps | None = observed.result if observed else None
    if gaps is None or not get_mode(view.identity).karpenter_launches or ctx.simulation is None:
        return {}
    return {
        pool.name: _PoolGaps(pool, template, gaps)
        for template in ctx.simulation.state.templates
        if (pool := view.node_pool(template.node_pool)) and pool.origin is Origin.NODE_POOL
        if not (pool.is_static or pool.readiness_problem or validate(pool))
        if not node_classes.for_node_pool(view, pool).problem
    }


def describe_gap(ctx: DisruptionContext, pool_name: str) -> str:
    """Return why a pool without a type in the catalog may have one for Karpenter, or ""."""
    gaps = ctx.get_cached(_list_pools).get(pool_name)
    if gaps is None or gaps.has_listed_type or not (cause := gaps.describe(gaps.requirements)):
        return ""
    return f"{cause}, so Karpenter chooses the type that replaces a drifted or expiring node"


def has_priced_types(ctx: DisruptionContext, pool_name: str) -> bool:
    """Return whether Karpenter prices types for such a pool, which rules out a typo."""
    gaps = ctx.get_cached(_list_pools).get(pool_name)
    return bool(gaps and not gaps.has_listed_type and gaps.catalog.list_allowed(gaps.requirements))


def may_have_newer_types(ctx: DisruptionContext, pool_name: str) -> bool:
    """Return whether such a pool has priced types, or names a new type, family or generation."""
    if not describe_gap(ctx, pool_name):
        return False
    gaps = ctx.get_cached(_list_pools)[pool_name]
    return has_priced_types(ctx, pool_name) or gaps.names_only_newer_types()


def may_fit(ctx: DisruptionContext, node_name: str, key: Key) -> bool:
    """Return whether an unknown type may take this pod of the node, without a simulation."""
    pods = (p for p in ctx.required_simulation.get_displaced_pods(node_name) if p.key == key)
    return bool(_find_pools(ctx, [node_name], pods))


def _find_pools(
    ctx: DisruptionContext, node_names: Sequence[str], pods: Iterable[Pod]
) -> list[_PoolGaps]:
    """A pool other than the pods' own counts only if the catalog says nothing about it.

    Otherwise a general pool that allows some new family would seem to suit every pod.
    """
    own = {node.node_pool_name for node in filter(None, map(ctx.view.node, node_names))}
    pools = [p for n, p in ctx.get_cached(_list_pools).items() if n in own or not p.has_listed_type]
    infos = [build_required_pod_info(pod, ctx.view) for pod in pods] if pools else []
    return [pool for pool in pools if any(map(pool.needs_unknown_type, infos))]


def with_placeholders(ctx: DisruptionContext, node_names: Sequence[str]) -> DisruptionContext:
    """Return a context with the placeholders that these nodes need, or ``ctx`` if none helps."""
    if ctx.simulation is None or not get_mode(ctx.view.identity).karpenter_launches:
        return ctx
    restored = _restore_overdue_pods(ctx, node_names)
    for simulation in filter(None, (restored, ctx.simulation)):
        if extended := _add_placeholders(ctx, simulation, node_names):
            return ctx.with_simulation(extended)
    return ctx


def _restore_overdue_pods(
    ctx: DisruptionContext, node_names: Sequence[str]
) -> SchedulingSimulation | None:
    """Return a simulation with the left-out pods that an unknown type may take, if any."""
    overdue = ctx.overdue_nodes.intersection(node_names)
    keys = {key for name in overdue for key in ctx.find_unschedulable(name)}
    if not (keys and _may_retry(ctx, node_names)) or not (full := ctx.build_simulation(keys)):
        return None
    pods = (pod for name in overdue for pod in full.get_displaced_pods(name) if pod.key in keys)
    kept = [pod.key for pod in pods if _find_pools(ctx, node_names, [pod])]
    return ctx.build_simulation(kept) if kept else None


def _add_placeholders(
    ctx: DisruptionContext, simulation: SchedulingSimulation, node_names: Sequence[str]
) -> SchedulingSimulation | None:
    if not (stranded := set(simulation.simulate_removal(node_names).unschedulable)):
        return None
    by_node = [
        [*simulation.get_displaced_pods(name), *simulation.virtual_pods.get(name, ())]
        for name in node_names
    ]
    pods = [pod for own in by_node for pod in own if pod.key in stranded]
    if not (pools := _find_pools(ctx, node_names, pods)):
        return None
    infos = [[build_required_pod_info(pod, ctx.view) for pod in own] for own in by_node]
    parts = 2 ** min(len(_list_failures(ctx, node_names)), MAX_HALVINGS)
    size = resources.max_resources(*(_get_size(own, parts) for own in infos))
    ordered = sorted((i for own in infos for i in own), key=lambda i: i.pod.key not in stranded)
    for pool in pools:
        if template := _build_template(ctx, pool, ordered, size):
            simulation = simulation.with_template(template)
    return simulation if simulation.simulate_removal(node_names).is_feasible else None


def for_replacements(
    ctx: DisruptionContext,
    node_names: Sequence[str],
    replacements: Iterable[NewNodeClaim | ReplacementSpec],
) -> DisruptionContext:
    """Return the context in which these replacements were planned."""
    has_unknown = any(replacement.has_unknown_type for replacement in replacements)
    return with_placeholders(ctx, node_names) if has_unknown else ctx


def _list_failures(ctx: DisruptionContext, node_names: Sequence[str]) -> list[Disruption]:
    return [
        command
        for cause in (FailureCause.REPLACEMENT, FailureCause.VALIDATION)
        for command in backoffs.list_recent(ctx.view, cause, None, ctx.moment)
        if any(replacement.has_unknown_type for replacement in command.spec.replacements)
        if any(node.name in node_names for node in command.spec.nodes)
    ]


def _may_retry(ctx: DisruptionContext, node_names: Sequence[str]) -> bool:
    """Return whether an overdue node gets a launch, instead of going without room for its pods.

    Capacity may return, or exist in a smaller type. But the node's wait must end, so the attempts
    stop after the longest backoff. Their first failure is still on record by then.
    """
    limit_s = ctx.view.settings.timing.max_replacement_backoff_s
    failures = [command.status for command in _list_failures(ctx, node_names)]
    return len(failures) <= MAX_HALVINGS and all(
        status.insufficient_capacity and ctx.moment.is_recent(status.finished_at, limit_s)
        for status in failures
    )


def _get_size(pods: Sequence[PodInfo], parts: int) -> Resources:
    """Return one of so many parts of the pods' requests, but at least room for each pod alone."""
    requests = [pod.requests for pod in pods]
    share = {name: ceil(amount / parts) for name, amount in resources.total(requests).items()}
    return resources.max_resources(share, *requests)


def _build_template(
    ctx: DisruptionContext, gaps: _PoolGaps, pods: Sequence[PodInfo], size: Resources
) -> NodeClaimTemplate | None:
    template, avoided = gaps.template, {*ctx.outages, *ctx.exclusions.shifted_zones}
    own = [Requirement.parse(names.ZONE, NOT_IN, avoided)] if avoided else []
    listed = gaps.requirements.get(names.INSTANCE_TYPE)
    if not listed.is_complement and (unknown := listed.values - template.resolved.keys()):
        # A failed launch marks the listed types as unavailable, which the known ones are not.
        own += [] if template.min_values else [Requirement.parse(listed.key, IN, unknown)]
    wanted = requirements = Requirements.all_of([*gaps.requirements, *own])
    for pod in pods:
        options = (_select_type_requirements(option) for option in pod.alternatives)
        wanted = wanted.intersection(next(filter(wanted.has_intersection, options), wanted))
    known = template.resolved or ctx.required_simulation.types
    placeholder = build_placeholder(wanted, size, known.values())
    if not filter_available(filter_compatible([placeholder], requirements), requirements):
        return None
    daemons, labels = DaemonSetTracker(ctx.view).all, read_agent_labels(ctx.view, gaps.pool.name)
    overhead = OverheadCalculator(daemons, labels).compute(
        requirements, template.taints, [placeholder]
    )
    total = resources.add(size, overhead.common)
    placeholder = replace(placeholder, capacity=total, allocatable=total)
    return replace(
        template,
        requirements=requirements,
        types=(placeholder,),
        resolved={**template.resolved, placeholder.name: placeholder},
        daemon_overhead=overhead.common,
        extra_overhead={},
        exclusive_resources=overhead.exclusive_resources,
        min_values=(),
        problem="",
        cause="",
    )


def _select_type_requirements(requirements: Requirements) -> Requirements:
    return Requirements.all_of(
        req for req in requirements if describes_type(req.key) or req.key in _PLATFORM_KEYS
    )


def build_placeholder(
    requirements: Requirements, size: Resources, known: Collection[InstanceType]
) -> InstanceType:
    """Return a type that meets the requirements.

    The ``known`` types of its pool show the operating system, the region and the zones.
    """
    zones = {offering.zone: offering.zone_id for it in known for offering in it.offerings}
    example = next((it.labels for it in known), {})
    labels = {key: example[key] for key in _PLATFORM_KEYS if key in example}
    labels |= {names.ARCH: "amd64", names.INSTANCE_TYPE: UNKNOWN_TYPE}
    for req in requirements:
        if req.key == names.ARCH and not req.allows(labels[req.key]):
            labels[req.key] = "arm64"
        elif describes_type(req.key) and not req.allows(labels.get(req.key)):
            labels[req.key] = pick_allowed_value(req)
    return InstanceType(
        name=labels[names.INSTANCE_TYPE],
        arch=labels[names.ARCH],
        capacity=size,
        allocatable=size,
        offerings=tuple(
            Offering(zone=zone, zone_id=zones[zone], capacity_type=capacity_type)
            for zone, capacity_type in product(zones, CAPACITY_TYPES)
        ),
        labels=labels,
        price_book=CHOSEN_BY_KARPENTER,
    )
