"""The reference scheduler: simple, slow, and the specification of the bin packer.

Pods that an earlier plan nominated to a node or NodeClaim go there first, if they still fit. The
rest go largest first: to the first feasible existing node, else to the pending NodeClaim with the
fewest pods, else to a new NodeClaim of the highest-weight NodePool that fits. A pod that does not
fit drops one preference and is requeued. Once every queued pod has failed with no preference left
to drop, and none was placed in between, those pods are unschedulable.

Price does not choose the destination: a NodeClaim takes every pod that fits its largest remaining
type.

The engine does not know a new node's ``status.declaredFeatures``. Until a pool has a node, it knows
neither the labels that agents add nor attach limits other than those of EBS. A pod is spread
without a zone that a later pod of the same plan adds, so its new node may stay unused.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from heapq import heapify, heappop, heapreplace
from itertools import chain

import msgspec

from unmoor.engine.cluster_state import ClusterState, NodeClaimTemplate
from unmoor.engine.limits import RemainingLimits, get_usage
from unmoor.engine.pods.affinity_terms import AffinityTerm
from unmoor.engine.pods.exclusive_resources import find_conflicts
from unmoor.engine.pods.pod_info import PodInfo, build_pod_info, max_relaxation
from unmoor.engine.pods.volumes import count_by_driver
from unmoor.engine.reasons import (
    INSUFFICIENT_CAPACITY,
    Constraint,
    FilterFailure,
    FilterFailures,
    rank_failures,
    rank_limit_failures,
    rank_node_pool_failures,
    with_destination,
)
from unmoor.engine.results import NewNodeClaim, SchedulingResult, placeholder_name
from unmoor.engine.scheduling import diagnosis, filters, topology
from unmoor.engine.scheduling.diagnosis import (
    explain_defaults,
    no_instance_type_failure,
    without_type_defaults,
)
from unmoor.engine.scheduling.instance_selection import MAX_INSTANCE_TYPES, cheapest_first
from unmoor.engine.scheduling.min_values import check_min_values
from unmoor.engine.scheduling.nodes import (
    ExistingNode,
    PendingNodeClaim,
    filter_instance_types,
    possible_label_values,
)
from unmoor.engine.scheduling.nominated import filter_nominated
from unmoor.engine.scheduling.topology import PotentialDomains, SchedulingNode, Topology
from unmoor.engine.scheduling.volume_starts import filter_volume_starts
from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import pluralize
from unmoor.model.requirement import IN, Requirement, Requirements
from unmoor.model.resources import CPU, MEMORY, Resources


def nominated_pods_in_order(queue: Iterable[Key], nominations: Mapping[Key, str]) -> Iterator[Key]:
    """Yield nominated pods, keeping the nomination order per node and the queue order across nodes.

    Each pod is then filtered against the same neighbours as when it was nominated.
    """
    order = {key: index for index, key in enumerate(queue) if key in nominations}
    by_node: dict[str, deque[Key]] = {}
    for key in nominations:
        if key in order:
            by_node.setdefault(nominations[key], deque()).append(key)
    heads = [(order[node_queue[0]], name) for name, node_queue in by_node.items()]
    heapify(heads)
    while heads:
        _, name = heads[0]
        node_queue = by_node[name]
        yield node_queue.popleft()
        if node_queue:
            heapreplace(heads, (order[node_queue[0]], name))
        else:
            heappop(heads)


_NEVER = datetime.max.replace(tzinfo=UTC)
MAX_NOMINATION_ROUNDS = 3
"""How often each nomination is tried, since placing a later pod may unblock an earlier one."""


class NodeClaimFit(msgspec.Struct, frozen=True):
    """A NodeClaim's requirements and types after it takes a pod."""

    requirements: Requirements
    types: tuple[InstanceType, ...]


def solve(state: ClusterState, pods: Iterable[Pod]) -> SchedulingResult:
    """Place ``pods``. Never raises: an invalid pod is reported with field and value."""
    return ReferenceScheduler(state).solve(pods)


def queue_key(pod: Pod, info: PodInfo) -> tuple[int, int, datetime, Key, str]:
    """Sort largest first, then oldest. ``info`` may be that of an identical pod."""
    created = pod.metadata.creation_timestamp or _NEVER
    requests = info.requests
    return (-requests.get(CPU, 0), -requests.get(MEMORY, 0), created, pod.key, pod.uid)


def filter_existing_node(info: PodInfo, topo: Topology, node: ExistingNode) -> FilterFailures:
    """Return all failures of a pod on an existing node, or () if it fits."""
    return filter_binding(info, topo, node) or filter_volume_starts(info, node)


def filter_binding(info: PodInfo, topo: Topology, node: ExistingNode) -> FilterFailures:
    """Return the failures that keep kube-scheduler from binding the pod to the node."""
    failures = (*filter_ignoring_topology(info, node), *topology.filter_topology(topo, node))
    return failures or filter_nominated(info, node)


def filter_ignoring_topology(info: PodInfo, node: ExistingNode) -> FilterFailures:
    """Return the failures that depend only on this node and the pods that run on it."""
    return (
        *filters.filter_node(info, node.state_node),
        *filters.filter_volume_limits(info.volumes, node.attached, node.state_node.volume_limits),
        *find_conflicts(info.exclusive_resources, node.exclusive_resources, node.state_node.pods),
        *filters.filter_resources(info.requests, node.free),
    )


def fit_node_claim(
    info: PodInfo, topo: Topology, node_claim: PendingNodeClaim
) -> NodeClaimFit | FilterFailures:
    """Return the narrowed NodeClaim if it can take the pod, otherwise the failures."""
    failures = (
        *filters.filter_node_claim_base(info, node_claim.base),
        *find_conflicts(info.exclusive_resources, node_claim.exclusive_resources),
        *topo.claim_conflicts,
    )
    if failures:
        return failures
    first_failures: FilterFailures = info.new_node_failures
    for alternative in info.alternatives:
        fit = _fit_alternative(info, topo, node_claim, alternative)
        if isinstance(fit, NodeClaimFit):
            return fit
        first_failures = first_failures or fit
    return first_failures


def _fit_alternative(
    info: PodInfo, topo: Topology, node_claim: PendingNodeClaim, alternative: Requirements
) -> NodeClaimFit | FilterFailures:
    conflict = node_claim.requirements.first_incompatibility(
        alternative, undefined=names.PROVIDER_LABELS
    )
    if conflict is not None:
        return (FilterFailure(Constraint.REQUIREMENTS, conflict.key, str(conflict)),)
    requests = node_claim.get_requests_with(info)
    requirements = node_claim.requirements.intersection(alternative)
    types = filter_instance_types(node_claim.types, requirements, requests)
    if not types:
        return (no_instance_type_failure(node_claim.types, requirements, requests),)
    if info.volumes:
        limits = node_claim.base.volume_limits
        counts = count_by_driver((*node_claim.volumes, *info.volumes))
        attaching = tuple(it for it in types if limits.allows(it, counts))
        if not attaching:
            return _volume_limit_failures([limits.for_type(it) for it in types], counts)
        types = attaching
    fit: NodeClaimFit | FilterFailures = NodeClaimFit(requirements, types)
    for key in topo.keys:
        if isinstance(fit, NodeClaimFit):
            fit = _narrow_to_domains(topo, node_claim, fit, key, requests)
    minimums = node_claim.base.min_values if isinstance(node_claim.base, NodeClaimTemplate) else ()
    if minimums and isinstance(fit, NodeClaimFit):
        return (failure,) if (failure := check_min_values(minimums, fit.types)) else fit
    return fit


def _volume_limit_failures(limits: list[dict[str, int]], counts: dict[str, int]) -> FilterFailures:
    """Report the attach limits that the closest type exceeds. ``limits`` has one entry per type."""

    def excesses(by_driver: dict[str, int]) -> dict[str, int]:
        over = {name: counts.get(name, 0) - limit for name, limit in sorted(by_driver.items())}
        return {name: number for name, number in over.items() if number > 0}

    nearest = min(map(excesses, limits), key=lambda over: (sum(over.values()), [*over.items()]))
    return tuple(
        FilterFailure(
            Constraint.VOLUME_LIMIT,
            driver,
            f"a new node's limit of {pluralize(counts[driver] - over, 'volume')} "
            f"is exceeded by {over}",
            over,
        )
        for driver, over in nearest.items()
    )


def _narrow_to_domains(
    topo: Topology,
    node_claim: PendingNodeClaim,
    current: NodeClaimFit,
    key: str,
    requests: Resources,
) -> NodeClaimFit | FilterFailures:
    """Narrow a NodeClaim to the domains of ``key`` that satisfy the pod's topology."""
    is_host = key == names.HOSTNAME
    requirements, types = current.requirements, current.types
    domains = (
        node_claim.domains(key) if is_host else possible_label_values(key, requirements, types)
    )
    if not domains:
        if not topo.requires_label(key):
            return current
        return (topo.missing_label_failure(key, "a new node has no known value for this label"),)
    ranked = sorted(domains, key=lambda domain: topo.rank(key, domain))
    allowed = [domain for domain in ranked if not topo.filter_domains(key, domain)]
    if not allowed:
        return topo.filter_domains(key, *ranked)
    must_pin = topo.must_pin(key)
    # A new node is its own hostname domain, so there is nothing to narrow for that key.
    if is_host or (len(allowed) == len(domains) and not must_pin):
        return current
    for choice in [(domain,) for domain in allowed] if must_pin else [tuple(allowed)]:
        narrowed = requirements.intersection(_one_of(key, *choice))
        remaining = filter_instance_types(types, narrowed, requests)
        if remaining:
            return NodeClaimFit(narrowed, remaining)
    return (no_instance_type_failure(types, requirements, requests),)


def _one_of(key: str, *values: str) -> Requirements:
    return Requirements.all_of((Requirement.parse(key, IN, values),))


class ReferenceScheduler:
    """The state of one simulation."""

    def __init__(self, state: ClusterState, existing: list[ExistingNode] | None = None) -> None:
        """Start from ``state``, or with ``existing`` in place of its nodes."""
        self.state = state
        self.existing = existing or [ExistingNode(node, state.view) for node in state.nodes]
        self.node_claims = [PendingNodeClaim(m.name, m, m.types) for m in state.in_flight]
        self.remaining = {template.node_pool: template.remaining for template in state.templates}
        self.has_soft_taints = state.has_soft_taints
        self.watched: tuple[AffinityTerm, ...] = ()
        self.placements: dict[Key, str] = {}
        self.relaxed: dict[Key, tuple[str, ...]] = {}

    def solve(self, pods: Iterable[Pod]) -> SchedulingResult:
        unschedulable: dict[Key, FilterFailures] = {}
        initial = {pod.key: self.get_pod_info(pod, 0) for pod in pods}
        for key, info in initial.items():
            if failures := filters.prefilter_pod(info):
                unschedulable[key] = failures
        valid = (info for key, info in initial.items() if key not in unschedulable)
        queue = deque(sorted(valid, key=lambda info: queue_key(info.pod, info)))
        self.watched = topology.collect_watched_terms(queue)
        self._place_nominated(queue)
        failed = 0
        # A pod that fails is queued again, because a later pod may satisfy its affinity or even out
        # its spread. The loop ends once every queued pod has failed with no progress in between.
        while queue and failed < len(queue):
            info = queue.popleft()
            if self._place(info):
                failed = 0
            elif info.relaxation < max_relaxation(info.pod, has_soft_taints=self.has_soft_taints):
                queue.append(self.get_pod_info(info.pod, info.relaxation + 1))
                failed = 0
            else:
                queue.append(info)
                failed += 1
        unschedulable |= {info.pod.key: self.explain(info) for info in queue}
        return SchedulingResult(
            placements=self.placements,
            node_claims=tuple(self._build_new_node_claims()),
            unschedulable=unschedulable,
            relaxed=self.relaxed,
        )

    def _place_nominated(self, queue: deque[PodInfo]) -> None:
        """Place nominated pods where they still fit, repeatedly, since one pod may unblock
        another.
        """
        for _ in range(MAX_NOMINATION_ROUNDS):
            infos = {info.pod.key: info for info in queue}
            waiting = [infos[key] for key in nominated_pods_in_order(infos, self.state.nominations)]
            placed = {info.pod.key for info in waiting if self._try_nomination(info)}
            remaining = [info for info in queue if info.pod.key not in placed]
            queue.clear()
            queue.extend(remaining)

    def _try_nomination(self, info: PodInfo) -> bool:
        """Place the pod where it is nominated, dropping preferences rather than launching a
        NodeClaim.
        """
        name = self.state.nominations[info.pod.key]
        nodes: Iterator[ExistingNode | PendingNodeClaim] = chain(self.existing, self.node_claims)
        node = next((candidate for candidate in nodes if candidate.name == name), None)
        levels = range(max_relaxation(info.pod, has_soft_taints=self.has_soft_taints) + 1)
        infos = (self.get_pod_info(info.pod, relaxation) for relaxation in levels)
        return node is not None and any(
            self._try_add(info, self.get_topology(info), node) for info in infos
        )

    def watch(self, pods: Iterable[Pod]) -> None:
        """Record the spread selectors of these pods, ignoring invalid pods."""
        infos = (self.get_pod_info(pod, 0) for pod in pods)
        valid = (info for info in infos if not filters.prefilter_pod(info))
        ordered = sorted(valid, key=lambda info: queue_key(info.pod, info))
        self.watched = topology.collect_watched_terms(ordered)

    def get_pod_info(self, pod: Pod, relaxation: int) -> PodInfo:
        return build_pod_info(
            pod, self.state.view, relaxation, has_soft_taints=self.has_soft_taints
        )

    @property
    def nodes(self) -> list[SchedulingNode]:
        return [*self.existing, *self.node_claims]

    def get_topology(self, info: PodInfo) -> Topology:
        """Count the pod's topology constraints on the current placements."""
        potential = self._find_potential_domains(info)
        return topology.build_topology(info, self.state.view, self.nodes, potential, self.watched)

    def _find_potential_domains(self, info: PodInfo) -> PotentialDomains:
        """Return the domains where a NodeClaim for this pod could be launched, by spread key."""
        keys = {spread.key for spread in info.spreads}
        by_key: dict[str, frozenset[str]] = {}
        if not keys:
            return by_key
        for template in self.state.templates:
            if not self._can_launch_for(template, info):
                continue
            for alt in info.strict_alternatives:
                if not template.requirements.is_compatible(alt, undefined=names.PROVIDER_LABELS):
                    continue
                requirements = template.requirements.intersection(alt)
                requests = resources.add(template.daemon_overhead, info.requests)
                types = filter_instance_types(template.types, requirements, requests)
                if not types:
                    continue
                for key in sorted(keys):
                    new = frozenset((topology.NEW_HOST,))
                    values = (
                        new
                        if key == names.HOSTNAME
                        else possible_label_values(key, requirements, types)
                    )
                    by_key[key] = by_key.get(key, frozenset()) | values
        return by_key

    def _can_launch_for(self, template: NodeClaimTemplate, info: PodInfo) -> bool:
        failures = find_conflicts(
            info.exclusive_resources, template.exclusive_resources
        ) or filters.filter_node_claim_base(info, template)
        return template.max_node_claims != 0 and not failures

    def can_add_node_claim(self, template: NodeClaimTemplate) -> bool:
        """Check the template's ``max_node_claims``, ignoring resource limits."""
        max_node_claims = template.max_node_claims
        new_node_claims = (m for m in self.node_claims if not m.is_in_flight)
        return (
            max_node_claims is None
            or sum(m.node_pool == template.node_pool for m in new_node_claims) < max_node_claims
        )

    def _place(self, info: PodInfo) -> bool:
        topo = self.get_topology(info)
        order = sorted(
            range(len(self.node_claims)), key=lambda i: (len(self.node_claims[i].pods), i)
        )
        node_claims = (self.node_claims[index] for index in order)
        nodes: Iterator[ExistingNode | PendingNodeClaim] = chain(self.existing, node_claims)
        if any(self._try_add(info, topo, node) for node in nodes):
            return True
        for template in filter(self.can_add_node_claim, self.state.templates):
            node_claim = self.next_node_claim(template)
            fit = fit_node_claim(info, topo, node_claim)
            if isinstance(fit, NodeClaimFit):
                node_claim.add_pod(info, fit.requirements, fit.types)
                self.node_claims.append(node_claim)
                self._subtract_limits(template, fit.types)
                return self._record_placement(info, node_claim.name)
        return False

    def _try_add(
        self, info: PodInfo, topo: Topology, node: ExistingNode | PendingNodeClaim
    ) -> bool:
        if isinstance(node, ExistingNode):
            if filter_existing_node(info, topo, node):
                return False
            node.add_pod(info)
            return self._record_placement(info, node.name)
        fit = fit_node_claim(info, topo, node)
        if not isinstance(fit, NodeClaimFit):
            return False
        node.add_pod(info, fit.requirements, fit.types)
        return self._record_placement(info, node.name)

    def _record_placement(self, info: PodInfo, destination: str) -> bool:
        self.placements[info.pod.key] = destination
        if info.relaxed:
            self.relaxed[info.pod.key] = info.relaxed
        return True

    def next_node_claim(self, template: NodeClaimTemplate) -> PendingNodeClaim:
        remaining = self.remaining[template.node_pool]
        types = (
            instance_type
            for instance_type in template.types
            if not (remaining and resources.exceeds(get_usage(instance_type.capacity), remaining))
        )
        return PendingNodeClaim(self._next_name(), template, tuple(types))

    def _next_name(self) -> str:
        return placeholder_name(sum(not node_claim.is_in_flight for node_claim in self.node_claims))

    def _subtract_limits(self, template: NodeClaimTemplate, types: Iterable[InstanceType]) -> None:
        """Charge the NodeClaim's largest possible capacity against the limits."""
        largest = resources.max_resources(*(instance_type.capacity for instance_type in types))
        limits = self.remaining[template.node_pool]
        spent = {name: get_usage(largest).get(name, 0) for name in limits}
        self.remaining[template.node_pool] = resources.subtract(limits, spent)

    def explain(self, info: PodInfo) -> FilterFailures:
        """Return why the pod is unschedulable: each NodePool's failures, closest to fitting
        first.

        Those of a node or NodeClaim come first if it comes closer than any NodePool.
        """
        by_node, by_node_pool = self.destinations(info)
        nearest = min(by_node, key=rank_failures, default=None)
        if nearest is not None and (
            not by_node_pool or rank_failures(nearest) < min(map(rank_failures, by_node_pool))
        ):
            by_node_pool.insert(0, nearest)
        if not by_node_pool:
            message = "no nodes, and no pool to launch one"
            return (FilterFailure(Constraint.NODE_POOL, "", message),)
        return tuple(chain.from_iterable(by_node_pool))

    def destinations(self, info: PodInfo) -> tuple[list[FilterFailures], list[FilterFailures]]:
        """Return the failures of each node or NodeClaim, and those of each NodePool.

        The NodePool that comes closest to fitting the pod is first.
        """
        topo = self.get_topology(info)
        by_node_pool = sorted(self._node_pool_failures(info, topo), key=rank_node_pool_failures)
        return list(self._node_failures(info, topo)), by_node_pool

    def _node_pool_failures(self, info: PodInfo, topo: Topology) -> list[FilterFailures]:
        """Return the failures of each NodePool that the pod does not exclude by name."""
        node_pools = [template.node_pool for template in self.state.templates]
        if node_pools:
            terms = self.state.templates[0].terms
            if unknown := diagnosis.check_node_pool_exists(info, node_pools, terms):
                return [(unknown,)]
        return [
            with_destination(template.node_pool, self._template_failures(info, topo, template))
            for template in diagnosis.filter_selected_templates(info, self.state.templates)
        ]

    def _node_failures(self, info: PodInfo, topo: Topology) -> Iterator[FilterFailures]:
        for node_claim in self.node_claims:
            fit = fit_node_claim(info, topo, node_claim)
            if not isinstance(
                fit, NodeClaimFit
            ):  # The cost optimizer may have freed capacity on it.
                yield with_destination(node_claim.name, fit)
        for node in self.existing:
            yield with_destination(node.name, filter_existing_node(info, topo, node))

    def _template_failures(
        self, info: PodInfo, topo: Topology, template: NodeClaimTemplate
    ) -> FilterFailures:
        if template.problem:
            subject = INSUFFICIENT_CAPACITY if template.is_config_valid else template.node_pool
            return (FilterFailure(Constraint.NODE_POOL, subject, template.problem),)
        # Report other failures before limits, since raising a limit would not fix them.
        node_claim = PendingNodeClaim(self._next_name(), template, template.types)
        fit = fit_node_claim(info, topo, node_claim)
        if not isinstance(fit, NodeClaimFit):
            if any(failure.constraint is Constraint.TAINT for failure in fit):
                # A toleration helps only if nothing else fails, so report the rest too.
                untainted = msgspec.structs.replace(template, taints=())
                more = self._template_failures(info, topo, untainted)
                return tuple(dict.fromkeys((*fit, *more)))
            wider = without_type_defaults(template)
            residual = () if wider is None else self._template_failures(info, topo, wider)
            return explain_defaults(fit, template, info, residual)
        if template.hold is not None and not self.can_add_node_claim(template):
            return (FilterFailure(Constraint.ON_HOLD, template.node_pool, template.hold.message),)
        limits = RemainingLimits(
            node_pool=template.node_pool,
            amounts=self.remaining[template.node_pool],
            limits=template.limits,
            terms=template.terms,
            has_in_flight=any(m.node_pool == template.node_pool for m in self.node_claims),
        )
        failures = (limits.check(get_usage(it.capacity)) for it in fit.types)
        return min(failures, key=rank_limit_failures)

    def _build_new_node_claims(self) -> Iterator[NewNodeClaim]:
        for node_claim in self.node_claims:
            if not isinstance(node_claim.base, NodeClaimTemplate):
                continue
            ranked = cheapest_first(node_claim.types, node_claim.requirements, limit=None)
            compatible = tuple(choice.type.name for choice in ranked)
            type_names = compatible[:MAX_INSTANCE_TYPES]
            yield NewNodeClaim(
                name=node_claim.name,
                node_pool=node_claim.node_pool,
                requirements=node_claim.requirements,
                instance_types=type_names,
                requests=node_claim.base.add_extra_overhead(node_claim.requests, type_names),
                pods=tuple(pod.key for pod in node_claim.pods),
                price_usd_per_h=ranked[0].offering.price_usd_per_h,
                price_book=ranked[0].price_book,
                overflow_types=compatible[MAX_INSTANCE_TYPES:],
            )
