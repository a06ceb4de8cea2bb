"""The bin packer: the reference scheduler's algorithm, scaled to whole clusters.

It has the same queue, node order and NodeClaim narrowing, and no rules of its own. Identical pods
are handled as one class, nodes are filtered as arrays, and an unschedulable class is retried only
after a NodeClaim is added or a relevant count changes.

Failure reasons are computed lazily, by running the reference scheduler on the final state. That
scans every pod, so identical pods share a diagnosis and the total work is capped.
"""

from collections import Counter, deque
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from math import inf
from typing import Protocol

import numpy as np
from msgspec.structs import replace

from unmoor.engine.binpacking import cost_optimizer
from unmoor.engine.binpacking.equivalence_classes import (
    EquivalenceClass,
    EquivalenceClasses,
    collect_resource_names,
)
from unmoor.engine.binpacking.existing_nodes import ExistingNodes
from unmoor.engine.binpacking.first_fit import NO_NODE, FirstFit
from unmoor.engine.binpacking.instance_types import (
    Amounts,
    Flags,
    InstanceTypeCache,
    PriceIndex,
    RequirementGroup,
    RequirementGroups,
    to_array,
)
from unmoor.engine.binpacking.interning import MemoizedPredicate, index_by_name
from unmoor.engine.binpacking.new_node_claims import NewNodeClaims, PackedNodeClaim
from unmoor.engine.binpacking.node_claim_fit import NodeClaimFitter
from unmoor.engine.binpacking.sizing import NodeClaimSizer
from unmoor.engine.binpacking.topology import TopologyTracker
from unmoor.engine.binpacking.topology_filter import TopologyFilter
from unmoor.engine.cluster_state import ClusterState, InFlightNodeClaim, NodeClaimTemplate
from unmoor.engine.limits import get_usage
from unmoor.engine.pods.affinity_terms import AffinityTerm
from unmoor.engine.pods.pod_info import PodInfo
from unmoor.engine.pods.replacement import get_template_resource_names
from unmoor.engine.pods.volumes import count_by_driver, get_claim_names, list_mount_pods
from unmoor.engine.reasons import FilterFailure, FilterFailures
from unmoor.engine.results import NewNodeClaim, SchedulingResult, placeholder_name
from unmoor.engine.scheduling import diagnosis, reference
from unmoor.engine.scheduling.diagnosis import without_type_defaults
from unmoor.engine.scheduling.instance_selection import cheapest_offering
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.engine.scheduling.reference import nominated_pods_in_order
from unmoor.engine.scheduling.topology import collect_watched_terms
from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.requirement import Requirements

MAX_DIAGNOSIS_COST = 500_000
"""Caps the pod, node and type checks (about 7 us each) spent on explaining the unschedulable pods
of one result. The first pod is always explained.
"""
NODE_POOL_DIAGNOSIS_COST = 10
"""The cost of diagnosing one NodePool, excluding its types."""


class Diagnoser:
    """Diagnoses unschedulable pods with the reference scheduler, on the packer's final state."""

    def __init__(self, packer: BinPacker) -> None:
        """Take a packer that has finished and will not run again."""
        self._packer = packer
        self._invalid = dict(packer.invalid)
        self._unplaced = {pod.key: (pod, relaxation) for pod, relaxation in packer.queue}
        self._by_class: dict[int, tuple[FilterFailure, ...]] = {}

    def is_cached(self, key: Key) -> bool:
        return key in self._invalid or self._get_class(key).number in self._by_class

    def estimate_cost(self, key: Key) -> int:
        return _estimate_cost(self._reference, self._get_class(key))

    def diagnose(self, key: Key) -> tuple[FilterFailure, ...]:
        if key in self._invalid:
            return self._invalid[key]
        pod_class = self._get_class(key)
        if pod_class.number not in self._by_class:
            self._by_class[pod_class.number] = self._reference.explain(pod_class.pod_info)
        return self._by_class[pod_class.number]

    def destinations(self, key: Key) -> tuple[list[FilterFailures], list[FilterFailures]]:
        """Return the failures of each node and of each NodePool.

        If the pod is invalid or there are no destinations, the second list holds the pod's own
        failures.
        """
        if key not in self._unplaced:
            return [], [self._invalid[key]]
        nodes, node_pools = self._reference.destinations(self._get_class(key).pod_info)
        if not nodes and not node_pools:
            return [], [self.diagnose(key)]
        return [f for f in nodes if f], [f for f in node_pools if f]

    def _get_class(self, key: Key) -> EquivalenceClass:
        return self._packer.classes.get(*self._unplaced[key])

    @cached_property
    def _reference(self) -> reference.ReferenceScheduler:
        packer = self._packer
        nodes = [packer.existing.get_node(index) for index in range(packer.existing.count)]
        result = reference.ReferenceScheduler(packer.state, nodes)
        result.node_claims = [m.to_pending_node_claim(packer.types) for m in packer.node_claims.all]
        result.remaining |= packer.remaining
        result.watched = packer.watched
        return result


class LazyFailures(Mapping[Key, tuple[FilterFailure, ...]]):
    """The failures of each unschedulable pod, computed on access and cached.

    Once ``max_cost`` is spent, further pods get (). Such a pod can be diagnosed in a later result,
    if it is looked up earlier there.
    """

    def __init__(
        self,
        keys: Iterable[Key],
        get_diagnoser: Callable[[], Diagnoser],
        max_cost: int = MAX_DIAGNOSIS_COST,
    ) -> None:
        """Take the unschedulable pods' keys; ``get_diagnoser`` is called on access."""
        self._keys = dict.fromkeys(keys)
        self._get_diagnoser = get_diagnoser
        self._cache: dict[Key, tuple[FilterFailure, ...]] = {}
        self._spent, self._max_cost = 0, max_cost

    def __getitem__(self, key: Key) -> tuple[FilterFailure, ...]:
        if key not in self._keys:
            raise KeyError(key)
        if key not in self._cache:
            diagnoser = self._get_diagnoser()
            if not diagnoser.is_cached(key):
                # An estimate reads every node, so none is made once the budget is exceeded.
                if (spent := self._spent) <= self._max_cost:
                    self._spent += diagnoser.estimate_cost(key)
                if spent and self._spent > self._max_cost:
                    return ()
            self._cache[key] = diagnoser.diagnose(key)
        return self._cache[key]

    def destinations(self, key: Key) -> tuple[list[FilterFailures], list[FilterFailures]]:
        """Return :meth:`Diagnoser.destinations`, even if ``max_cost`` is spent."""
        return self._get_diagnoser().destinations(key)

    def reset_budget(self) -> None:
        self._spent = 0

    def __iter__(self) -> Iterator[Key]:
        """Iterate over invalid pods first, then those that did not fit."""
        return iter(self._keys)

    def __len__(self) -> int:
        return len(self._keys)


def reuse_result(result: SchedulingResult) -> SchedulingResult:
    if isinstance(result.unschedulable, LazyFailures):
        result.unschedulable.reset_budget()
    return result


def _estimate_cost(scheduler: reference.ReferenceScheduler, pod_class: EquivalenceClass) -> int:
    """Estimate how many checks it takes to diagnose the class.

    Every pod is checked once per constraint, and every instance type once per requirement set.
    """
    info = pod_class.pod_info
    constraints = (
        1 + len(info.spreads) + sum(map(len, info.pod_affinity)) + len(info.pod_anti_affinity)
    )
    constraints += sum(term.pod_selector.matches_pod(info.pod) for term in scheduler.watched)
    cost = constraints * sum(1 + len(node.pods) for node in scheduler.nodes)
    templates = diagnosis.filter_selected_templates(info, scheduler.state.templates)
    return cost + sum(_estimate_template_cost(template, info) for template in templates)


def _estimate_template_cost(template: NodeClaimTemplate, pod_info: PodInfo) -> int:
    """Estimate the checks for one pool, including types that a Provisioner's defaults exclude."""
    wider = without_type_defaults(template) or template
    undefined = names.PROVIDER_LABELS
    alternatives = sum(
        wider.requirements.is_compatible(alt, undefined=undefined) for alt in pod_info.alternatives
    )
    return NODE_POOL_DIAGNOSIS_COST + alternatives * len(wider.types)


def build_result(
    packer: BinPacker, prices: PriceIndex, get_diagnoser: Callable[[], Diagnoser]
) -> SchedulingResult:
    """Build the result of a finished run. ``get_diagnoser`` is called when a failure is read."""
    unplaced = {pod.key: None for pod, _ in packer.queue}
    invalid = [key for key in packer.invalid if key not in unplaced]
    return SchedulingResult(
        placements=packer.placements,
        node_claims=tuple(
            _to_new_node_claim(m, packer.columns, prices)
            for m in packer.node_claims.all
            if not m.is_in_flight
        ),
        unschedulable=LazyFailures([*invalid, *unplaced], get_diagnoser),
        relaxed=packer.relaxed,
    )


def _to_new_node_claim(
    node_claim: PackedNodeClaim, columns: Sequence[str], prices: PriceIndex
) -> NewNodeClaim:
    _, cheapest = prices.rank(node_claim.req_group)
    indices, overflow_types = prices.select_for_launch(node_claim.req_group, node_claim.flags)
    chosen = indices.tolist()
    price = float(cheapest[chosen[0]])
    requested = set(node_claim.base.daemon_overhead)
    for pod_class in node_claim.pod_classes:
        requested |= pod_class.pod_info.requests.keys()
    requested.update(
        name for pod in list_mount_pods(node_claim.volumes) for name, _ in pod.requests
    )
    amounts = dict(zip(columns, node_claim.requests.tolist(), strict=True))
    requests = {name: amounts[name] for name in columns if name in requested}
    type_names = tuple(prices.names[index] for index in chosen)
    assert isinstance(node_claim.base, NodeClaimTemplate), node_claim.name
    return NewNodeClaim(
        name=node_claim.name,
        node_pool=node_claim.base.node_pool,
        requirements=node_claim.req_group.requirements,
        instance_types=type_names,
        requests=node_claim.base.add_extra_overhead(requests, type_names),
        pods=tuple(pod.key for pod in node_claim.pods),
        price_usd_per_h=None if price == inf else price,
        price_book=_find_price_book(prices.types.all[chosen[0]], node_claim.req_group.requirements),
        overflow_types=overflow_types,
    )


def _find_price_book(instance_type: InstanceType, requirements: Requirements) -> str:
    """Return the price source of the type's cheapest offering."""
    return (
        cheapest_offering(instance_type, requirements).price_book
        if instance_type.spot_price_book
        else instance_type.price_book
    )


PotentialDomainIds = tuple[tuple[str, tuple[int, ...]], ...]
"""By label, the sorted domains in which new NodeClaims could be launched."""


def solve(state: ClusterState, pods: Iterable[Pod], *, optimize: bool = False) -> SchedulingResult:
    """Place ``pods`` as the reference scheduler does, then ``optimize`` the cost if set.

    Never raises for an invalid pod.
    """
    pending = list(pods)
    packer = BinPacker(state, pending)
    prices = pack(packer, pending, optimize=optimize)
    diagnoser = Diagnoser(packer)
    return build_result(packer, prices, lambda: diagnoser)


def pack(packer: BinPacker, pods: list[Pod], *, optimize: bool) -> PriceIndex:
    """Run the packer on ``pods``, and return the prices that its result needs."""
    packer.begin(pods)
    packer.run()
    prices = PriceIndex(packer.types)
    if optimize:
        packer.placements = cost_optimizer.optimize_costs(
            packer.node_claims, prices, packer.placements
        )
    return prices


class Scorer(Protocol):
    """Takes the place of the reference scheduler's queue order and first fit."""

    def queue_key(self, pod: Pod, pod_info: PodInfo) -> tuple[object, ...]: ...
    def choose(self, pod_class: EquivalenceClass, pod: Pod, topology: TopologyFilter) -> int: ...


def _list_columns(
    state: ClusterState, pods: Iterable[Pod], usage: PodUsageCache
) -> tuple[str, ...]:
    for node in state.nodes:
        usage.for_node(node)  # Records the resources that its pods request.
    return collect_resource_names(state, pods, usage.requests)


def _get_launch_inputs(state: ClusterState) -> object:
    return state.in_flight, [replace(template, remaining={}) for template in state.templates]


class BinPacker:
    """Runs one simulation at a time on a cluster state."""

    def __init__(
        self,
        state: ClusterState,
        pods: list[Pod],
        type_cache: InstanceTypeCache | None = None,
        usage_cache: PodUsageCache | None = None,
        classes: EquivalenceClasses | None = None,
    ) -> None:
        """Convert the state to arrays. ``pods`` are the unbound pods that may be scheduled.

        ``classes`` are reused if possible. Their view must be equivalent (``is_view_unchanged``).
        """
        usage = self.usage_cache = usage_cache or PodUsageCache()
        usage.requests.names |= get_template_resource_names(state.view)
        self.columns, is_soft = _list_columns(state, pods, usage), state.has_soft_taints
        if classes is None or (classes.columns, classes.has_soft_taints) != (self.columns, is_soft):
            classes = EquivalenceClasses(state.view, self.columns, usage, has_soft_taints=is_soft)
        self.classes = classes
        bases: list[NodeClaimTemplate | InFlightNodeClaim] = [*state.templates, *state.in_flight]
        self.types = (type_cache or InstanceTypeCache()).get_table(bases, self.columns)
        self.req_groups = RequirementGroups(self.types)
        self.node_claims = NewNodeClaims(self.types, len(self.columns))
        self.tracker = TopologyTracker(self.req_groups, self.node_claims)
        self.fitter = NodeClaimFitter(self.req_groups, self.tracker)
        self.set_state(state, ExistingNodes(state.nodes, classes, usage))
        self.templates = [template for template in state.templates if template.max_node_claims != 0]
        self.flags = {id(base): self.types.flags(base.types) for base in bases}
        self.daemon_overhead = {
            id(base): to_array([base.daemon_overhead], self.columns)[0] for base in bases
        }
        self._filters_by_profile: dict[Hashable, tuple[int, TopologyFilter]] = {}
        self._potential_domains: dict[int, PotentialDomainIds] = {}
        self._launch_options: dict[tuple[int, object], list[tuple[RequirementGroup, Flags]]] = {}
        self._compatibility: dict[int, MemoizedPredicate] = {}
        self._capacity: dict[str, Amounts] = {}
        self._spread_terms: dict[int, tuple[tuple[Hashable, AffinityTerm], ...]] = {}
        for node_claim in state.in_flight:
            self.node_claims.add(self._new_node_claim(node_claim, node_claim.name))

    def supports(self, state: ClusterState, pods: Iterable[Pod] = ()) -> bool:
        """Check that the packer can switch to a state with an equivalent view, and place ``pods``.

        Nodes, pods, nominations and the remaining limits may differ.
        """
        if state.view is not self.state.view:
            self.usage_cache.requests.names |= get_template_resource_names(state.view)
        return (
            _get_launch_inputs(state) == _get_launch_inputs(self.state)
            and state.has_soft_taints == self.classes.has_soft_taints
            and _list_columns(state, pods, self.usage_cache) == self.columns
        )

    def set_state(self, state: ClusterState, existing: ExistingNodes) -> None:
        """Switch to a supported state and its nodes, between simulations."""
        self.state, self.existing, self.first_fit = state, existing, FirstFit(existing)
        self.tracker.set_nodes(existing)

    def begin(
        self,
        pods: Iterable[Pod],
        removed: Collection[str] = (),
        scorer: Scorer | None = None,
        sizer: NodeClaimSizer | None = None,
    ) -> None:
        """Start a simulation without the ``removed`` in-flight NodeClaims.

        ``scorer`` picks nodes, and ``sizer`` limits the types of new NodeClaims.
        """
        self.scorer, self._sizer = scorer, sizer
        self.node_claims.remove(removed)
        self.invalid: dict[Key, tuple[FilterFailure, ...]] = {}
        ordered = self._sort_valid(pods)
        self.queue = deque((pod, 0) for pod, _ in ordered)
        self.watched = self._collect_watched(pod_class for _, pod_class in ordered)
        self.tracker.begin(self.watched)
        self.remaining = {t.node_pool: dict(t.remaining) for t in self.state.templates}
        self._node_claim_counts: Counter[str] = Counter()
        self._label_additions = 0
        self.placements: dict[Key, str] = {}
        self.relaxed: dict[Key, tuple[str, ...]] = {}
        self._active_filters: dict[int, tuple[int, TopologyFilter]] = {}
        self._node_claim_filters: dict[int, tuple[TopologyFilter, TopologyFilter]] = {}

    def undo(self) -> None:
        self.tracker.undo()
        self.first_fit.undo()
        self.node_claims.undo()
        self.existing.undo()

    def run(self) -> None:
        """Process the queue; the pods left in it are unschedulable."""
        if self.state.nominations:
            self._place_nominated()
        queue, failed = self.queue, 0
        failed_at: dict[int, tuple[int, int, int]] = {}
        while queue and failed < len(queue):
            pod, relaxation = queue.popleft()
            pod_class = self.classes.get(pod, relaxation)
            last_key = failed_at.get(pod_class.number)
            is_unchanged = last_key is not None and last_key == self._retry_key(pod_class)
            if not is_unchanged and self._place(pod_class, pod):
                failed = 0
                continue
            failed_at[pod_class.number] = self._retry_key(pod_class)
            if relaxation < pod_class.max_relaxation:
                queue.append((pod, relaxation + 1))
                failed = 0
            else:
                queue.append((pod, relaxation))
                failed += 1

    def _place_nominated(self) -> None:
        """Place nominated pods where they still fit, repeatedly, since one pod may unblock
        another.
        """
        nominations = self.state.nominations
        node_indices = index_by_name(state_node.name for state_node in self.existing.state_nodes)
        node_claim_indices = index_by_name(node_claim.name for node_claim in self.node_claims.all)
        pods = {pod.key: pod for pod, _ in self.queue}
        waiting = [pods[key] for key in nominated_pods_in_order(pods, nominations)]
        for _ in range(reference.MAX_NOMINATION_ROUNDS):
            targets = ((pod, nominations[pod.key]) for pod in waiting)
            waiting = [
                pod
                for pod, name in targets
                if not self._try_nomination(
                    pod, node_indices.get(name), node_claim_indices.get(name)
                )
            ]
        self.queue = deque(entry for entry in self.queue if entry[0].key not in self.placements)

    def _try_nomination(
        self, pod: Pod, node_index: int | None, node_claim_index: int | None
    ) -> bool:
        """Place the pod where it is nominated, dropping as few preferences as possible.

        If a node and a NodeClaim both have the nominated name, the node is used.
        """
        if node_index is None and node_claim_index is None:
            return False
        for relaxation in range(self.classes.get(pod, 0).max_relaxation + 1):
            pod_class = self.classes.get(pod, relaxation)
            if pod_class.is_too_large or self._is_claim_in_use(pod_class):
                continue
            topology = self.get_topology(pod_class)
            if node_index is not None:
                if self.first_fit.fits(node_index, pod_class, topology):
                    return self._add_to_node(node_index, pod_class, pod)
            elif node_claim_index is not None and self._try_node_claim(
                node_claim_index, pod_class, pod, self._with_watched(pod_class, topology)
            ):
                return True
        return False

    def _sort_valid(self, pods: Iterable[Pod]) -> list[tuple[Pod, EquivalenceClass]]:
        """Return the valid pods, largest first, and record the invalid ones."""
        entries = []
        sort_key = self.scorer.queue_key if self.scorer else reference.queue_key
        for pod in pods:
            pod_class = self.classes.get(pod, 0)
            if pod_class.failures:
                self.invalid[pod.key] = pod_class.failures
            else:
                entries.append((sort_key(pod, pod_class.pod_info), pod, pod_class))
        return [(pod, pod_class) for _, pod, pod_class in sorted(entries, key=lambda e: e[0])]

    def _collect_watched(self, pod_classes: Iterable[EquivalenceClass]) -> tuple[AffinityTerm, ...]:
        """Equivalent to ``collect_watched_terms``, evaluated once per profile."""
        by_content: dict[Hashable, AffinityTerm] = {}
        for pod_class in pod_classes:
            if (terms := self._spread_terms.get(pod_class.profile_id)) is None:
                terms = tuple(
                    (term.content, term) for term in collect_watched_terms((pod_class.pod_info,))
                )
                self._spread_terms[pod_class.profile_id] = terms
            for content, term in terms:
                by_content.setdefault(content, term)
        return tuple(by_content.values())

    def _retry_key(self, pod_class: EquivalenceClass) -> tuple[int, int, int]:
        """Return a value that must change before a class that did not fit is worth retrying."""
        return (
            len(self.node_claims) + self._label_additions,
            self.tracker.anti_affinity_count,
            self.get_topology(pod_class).version,
        )

    def get_topology(self, pod_class: EquivalenceClass) -> TopologyFilter:
        """Return the class's topology filter, whose counts are kept current from now on."""
        active = self._active_filters.get(pod_class.number)
        if active is None or active[0] != self.tracker.anti_affinity_count:
            self.tracker.register(pod_class.signature)
            term_count = self.tracker.anti_affinity_count
            potential = self.get_potential_domains(pod_class)
            cache_key = (pod_class.profile_id, potential)
            cached = self._filters_by_profile.get(cache_key)
            if cached is None or cached[0] != term_count:
                topology = self.tracker.build_filter(pod_class, dict(potential))
                cached = self._filters_by_profile[cache_key] = (term_count, topology)
            self.tracker.activate(cached[1])
            active = self._active_filters[pod_class.number] = (term_count, cached[1])
        return active[1]

    def _with_watched(
        self, pod_class: EquivalenceClass, topology: TopologyFilter
    ) -> TopologyFilter:
        """Extend the filter with the pending pods' spread selectors that match this class.

        A pending NodeClaim that takes such a pod is pinned to one domain, so that the pod can be
        counted.
        """
        cached = self._node_claim_filters.get(id(topology))
        if cached is None or cached[0] is not topology:
            extended = self.tracker.with_watched(topology, pod_class.pod_info.pod)
            self.tracker.activate(extended)
            cached = self._node_claim_filters[id(topology)] = (topology, extended)
        return cached[1]

    def get_potential_domains(self, pod_class: EquivalenceClass) -> PotentialDomainIds:
        """Return the domains where a NodeClaim for this class could be launched, by spread key."""
        if (cached := self._potential_domains.get(pod_class.number)) is not None:
            return cached
        keys = sorted({spread.key for spread in pod_class.pod_info.spreads})
        by_key: dict[str, set[int]] = {}
        if keys:
            for req_group, flags in self.launch_options(pod_class):
                for key in keys:
                    by_key.setdefault(key, set()).update(
                        self.fitter.possible_domains(key, req_group, flags)
                    )
        potential = tuple((key, tuple(sorted(numbers))) for key, numbers in sorted(by_key.items()))
        self._potential_domains[pod_class.number] = potential
        return potential

    def launch_options(self, pod_class: EquivalenceClass) -> list[tuple[RequirementGroup, Flags]]:
        """Return the requirements and types of each possible new NodeClaim, ignoring limits."""
        size = (pod_class.nonzero_requests, pod_class.pod_info.exclusive_resources)
        if (key := (pod_class.node_filter_id, size)) not in self._launch_options:
            self._launch_options[key] = [*self._find_launch_options(pod_class)]
        return self._launch_options[key]

    def _find_launch_options(
        self, pod_class: EquivalenceClass
    ) -> Iterator[tuple[RequirementGroup, Flags]]:
        if pod_class.is_too_large:
            return
        for template in self.templates:
            base = self.req_groups.intern(template.requirements)
            requests = self.daemon_overhead[id(template)] + pod_class.requests
            if not self.fitter.passes_base_filters(pod_class, template):
                continue
            for alt in pod_class.pod_info.strict_alternatives:
                req_group = self.req_groups.intersect(
                    base, self.req_groups.intern_alternative(alt), alt
                )
                if req_group is not None:
                    flags = self.flags[id(template)] & req_group.types & self.types.fit(requests)
                    if flags.any():
                        yield req_group, flags

    def _place(self, pod_class: EquivalenceClass, pod: Pod) -> bool:
        if pod_class.is_too_large or self._is_claim_in_use(pod_class):
            return False
        topology = self.get_topology(pod_class)
        if self.scorer is not None:
            index = self.scorer.choose(pod_class, pod, topology)
        else:
            index = self.first_fit.find_first(pod_class, topology)
        if index != NO_NODE:
            return self._add_to_node(index, pod_class, pod)
        topology = self._with_watched(pod_class, topology)
        return self._place_on_pending(pod_class, pod, topology) or (
            self._place_on_new(pod_class, pod, topology)
        )

    def _is_claim_in_use(self, pod_class: EquivalenceClass) -> bool:
        """Check whether any pod already uses one of the class's ReadWriteOncePod claims."""
        if not pod_class.pod_info.volumes:
            return False
        claims = [need.claim for need in pod_class.pod_info.volumes if need.is_exclusive]
        namespace = pod_class.pod_info.pod.namespace
        return any(
            self.existing.is_claimed(namespace, claim)
            or any(
                pod.namespace == namespace and claim in get_claim_names(pod)
                for node_claim in self.node_claims.all
                for pod in node_claim.pods
            )
            for claim in claims
        )

    def _add_to_node(self, index: int, pod_class: EquivalenceClass, pod: Pod) -> bool:
        self.existing.add_pod(index, pod_class, pod)
        self.tracker.record_on_node(index, pod_class.signature)
        return self._record_placement(pod_class, pod, self.existing.state_nodes[index].name)

    def _place_on_pending(
        self, pod_class: EquivalenceClass, pod: Pod, topology: TopologyFilter
    ) -> bool:
        count = len(self.node_claims)
        if not count:
            return False
        mask = self.node_claims.may_fit(pod_class)
        if not self.fitter.is_unconstrained(pod_class):
            mask &= self._compatible_node_claims(pod_class)
        for domains in topology.domains:
            allowed = topology.allowed(domains)
            if domains.key == names.HOSTNAME:
                mask &= allowed[self.node_claims.host_ids[:count]]
                continue
            or_unlabeled = not topology.requires_label(domains.key)
            mask &= self.node_claims.match_domains(domains, allowed, or_unlabeled=or_unlabeled)
        return any(
            self._try_node_claim(index, pod_class, pod, topology)
            for index in self.node_claims.emptiest_first(mask)
        )

    def _try_node_claim(
        self, index: int, pod_class: EquivalenceClass, pod: Pod, topology: TopologyFilter
    ) -> bool:
        fit = self.fitter.fit(pod_class, topology, self.node_claims.all[index])
        if fit is None:
            return False
        node_claim = self.node_claims.get_mutable(index)
        self._add_to_node_claim(index, node_claim, pod_class, pod, fit)
        return self._record_placement(pod_class, pod, node_claim.name)

    def _compatible_node_claims(self, pod_class: EquivalenceClass) -> Flags:
        predicate = self._compatibility.get(pod_class.node_filter_id)
        if predicate is None:
            req_groups, fitter = self.req_groups, self.fitter  # Capturing self would form a cycle.

            def is_compatible(number: int) -> bool:
                req_group = req_groups.all[number]
                alternatives = fitter.get_alternatives(pod_class)
                return any(
                    req_groups.intersect(req_group, index, alt) is not None
                    for index, alt in alternatives
                )

            predicate = self._compatibility[pod_class.node_filter_id] = MemoizedPredicate(
                is_compatible
            )
        return predicate.test_all(self.node_claims.req_group_ids[: len(self.node_claims)])

    def _place_on_new(
        self, pod_class: EquivalenceClass, pod: Pod, topology: TopologyFilter
    ) -> bool:
        """Place the pod on a new NodeClaim of the first pool that fits."""
        for template in self.templates:
            is_at_max = self._node_claim_counts[template.node_pool] == template.max_node_claims
            if is_at_max or not self.fitter.tolerates(pod_class, template):
                continue
            node_claim = self._new_node_claim(
                template, placeholder_name(self.node_claims.new_count)
            )
            fit = self.fitter.fit(pod_class, topology, node_claim)
            if fit is not None:
                break
        else:
            return False
        if self._sizer is not None:
            waiting = (other for other, _ in self.queue)
            fit = (
                fit[0],
                self._sizer.restrict(node_claim, fit, pod, waiting, self._filter_without_room),
            )
        self._add_to_node_claim(self.node_claims.add(node_claim), node_claim, pod_class, pod, fit)
        self._subtract_limits(node_claim.base.node_pool, node_claim.flags)
        self._node_claim_counts[node_claim.base.node_pool] += 1
        return self._record_placement(pod_class, pod, node_claim.name)

    def _filter_without_room(self, pods: Sequence[Pod]) -> list[Pod]:
        """Estimate by first fit which of these pods the existing nodes will not take."""
        free, left = self.existing.free.copy(), []
        for pod in pods:
            pod_class = self.classes.get(pod, 0)
            indices = self.first_fit.find_all(pod_class, self.get_topology(pod_class))
            if len(fitting := indices[(free[indices] >= pod_class.requests).all(axis=1)]):
                free[fitting[0]] -= pod_class.requests
            else:
                left.append(pod)
        return left

    def _new_node_claim(
        self, base: NodeClaimTemplate | InFlightNodeClaim, name: str
    ) -> PackedNodeClaim:
        flags = self.flags[id(base)].copy()
        if isinstance(base, NodeClaimTemplate):
            for resource, remaining in self.remaining[base.node_pool].items():
                flags &= self._get_capacities(resource) <= remaining
        req_group = self.req_groups.intern(base.requirements)
        node_claim = PackedNodeClaim(name, base, req_group, flags, self.daemon_overhead[id(base)])
        node_claim.host_id = self.tracker.domains(names.HOSTNAME).intern(name)
        return node_claim

    def _get_capacities(self, resource: str) -> Amounts:
        if (cached := self._capacity.get(resource)) is None:
            capacities = [get_usage(it.capacity).get(resource, 0) for it in self.types.all]
            cached = self._capacity[resource] = np.array(capacities, dtype=np.int64)
        return cached

    def _subtract_limits(self, node_pool: str, flags: Flags) -> None:
        limits = self.remaining[node_pool]
        for name in limits:
            largest = int(self._get_capacities(name)[flags].max())
            limits[name] = resources.subtract({name: limits[name]}, {name: largest})[name]

    def _add_to_node_claim(
        self,
        index: int,
        node_claim: PackedNodeClaim,
        pod_class: EquivalenceClass,
        pod: Pod,
        fit: tuple[RequirementGroup, Flags],
    ) -> None:
        is_changed = fit[0] is not node_claim.req_group
        self._label_additions += is_changed and fit[0].adds_custom_labels(node_claim.req_group)
        node_claim.req_group, node_claim.flags = fit
        # Limits are charged for the types that remain after the first pod.
        if not node_claim.pods and self.remaining.get(node_claim.base.node_pool):
            node_claim.allowed_types = node_claim.flags
        node_claim.requests = node_claim.get_requests_with(pod_class)
        if pod_class.pod_info.volumes:
            node_claim.volumes += pod_class.pod_info.volumes
            limits, counts = node_claim.base.volume_limits, count_by_driver(node_claim.volumes)
            node_claim.allowed_types = node_claim.allowed_types & self.types.can_attach(
                limits, counts
            )
        node_claim.pod_classes.append(pod_class)
        node_claim.pods.append(pod)
        node_claim.exclusive_resources += pod_class.pod_info.exclusive_resources
        narrowed = self.node_claims.refresh(index)
        self.tracker.record_on_node_claim(
            node_claim, pod_class.signature, narrowed, requirements_changed=is_changed
        )

    def _record_placement(self, pod_class: EquivalenceClass, pod: Pod, destination: str) -> bool:
        self.placements[pod.key] = destination
        if pod_class.pod_info.relaxed:
            self.relaxed[pod.key] = pod_class.pod_info.relaxed
        return True
