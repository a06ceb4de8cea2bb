"""Simulates node removal: the state is converted to arrays once and queried many times.

Each query removes the nodes and their pods from the arrays, reschedules the pods with the bin
packer, and undoes the changes. The result equals the reference scheduler's on
``ClusterState.without``. The arrays are discarded after an exception.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine.binpacking import scheduler
from unmoor.engine.binpacking.approximate_scoring import (
    ApproximateScorer,
    BatchScorer,
    OwnerPodCounts,
    count_pods_by_owner,
)
from unmoor.engine.binpacking.efficiency import PodPricer
from unmoor.engine.binpacking.instance_types import InstanceTypeCache, PriceIndex
from unmoor.engine.binpacking.scheduler import (
    BinPacker,
    Diagnoser,
    LazyFailures,
    build_result,
    reuse_result,
)
from unmoor.engine.binpacking.sizing import NodeClaimSizer, PricedPod
from unmoor.engine.cluster_state import ClusterState, InFlightNodeClaim, StateNode
from unmoor.engine.pods.pod_info import build_required_pod_info
from unmoor.engine.reasons import FilterFailures
from unmoor.engine.removal import result_cache
from unmoor.engine.removal.refusals import Refusals, find_refusals
from unmoor.engine.removal.result_cache import (
    ResultCache,
    StateDelta,
    build_cache_entry,
    get_free_resources,
)
from unmoor.engine.removal.unremovable import BlockingPod, UnremovableNodes
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.engine.scheduling.reference import ReferenceScheduler
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod

MAX_RETAINED_PODS_PER_NODE = 20
"""The caches keep deleted and pending pods in memory, and are rebuilt above this many per node."""
MAX_CACHED_RESULTS = 20_000
"""The most results that are cached, at about 3 kB each; enough for several per node."""
MAX_CACHED_SCORED_RESULTS = 200
"""Simulations with scoring remove many nodes at once, so fewer of their results are cached."""


class _Compiled(NamedTuple):
    """The packer and the caches that depend on its ids."""

    packer: BinPacker
    prices: PriceIndex
    unremovable: UnremovableNodes
    results: ResultCache
    pricer: PodPricer
    launch_failures: dict[int, FilterFailures]


def needs_rescheduling(pod: Pod) -> bool:
    return not (pod.is_daemon_or_static or pod.is_terminal)


class RemovalSimulator:
    """Answers repeated removal queries on one state. It is not thread-safe."""

    def __init__(
        self,
        state: ClusterState,
        is_reschedulable: Callable[[Pod], bool] = needs_rescheduling,
        max_results: int = MAX_CACHED_RESULTS,
        usage_cache: PodUsageCache | None = None,
    ) -> None:
        """``is_reschedulable`` selects the pods that leave a removed node."""
        self._is_reschedulable = is_reschedulable
        self.usage_cache = usage_cache or PodUsageCache()
        self._type_cache = InstanceTypeCache()
        self._max_results = max_results
        self._compiled: _Compiled | None = None
        self.simulation_count = 0
        """The number of ``simulate_removal`` calls that missed the caches."""
        self._reset(state)

    def _set_state(self, state: ClusterState) -> None:
        """Switch states; earlier results survive only in the result cache."""
        self.state = state
        self._results: dict[frozenset[str], SchedulingResult] = {}
        self._scored_results: dict[frozenset[str], SchedulingResult] = {}
        self._blocking: dict[str, BlockingPod | None] = {}
        self._refusals: dict[tuple[frozenset[str], Key], Refusals | None] = {}
        self._owner_counts: OwnerPodCounts | None = None
        self._pods_by_index: dict[int, list[Pod]] = {}
        # Dropped because it references the old view.
        self._diagnoser: tuple[list[Pod], Diagnoser] | None = None

    def _reset(self, state: ClusterState) -> None:
        self._set_state(state)
        if self.usage_cache.count > 2 * sum(len(node.pods) for node in state.nodes):
            self.usage_cache = PodUsageCache()  # Most cached pods no longer exist.
        self._removed_pods: list[Pod] = []
        self._pending_pods: dict[int, Pod] = {}
        # A starting NodeClaim may have the same name as another NodeClaim's node.
        self._indices: dict[str, list[int]] = {}
        for index, node in enumerate(state.nodes):
            self._indices.setdefault(node.name, []).append(index)
        self._in_flight = {node_claim.name: node_claim for node_claim in state.in_flight}
        # A template has no name, so it is never removed.
        self._soft_tainted = {getattr(target, "name", "") for target in state.iter_soft_tainted()}

    def update(self, state: ClusterState) -> None:
        """Switch to a new state.

        If only pods changed, their nodes are updated now. Otherwise the next query rebuilds
        everything.
        """
        before, compiled, self._compiled = self.state, self._compiled, None
        indices = result_cache.find_changed_nodes(before, state) if compiled is not None else None
        if compiled is None or indices is None:
            self._reset(state)
            return
        # The caches are keyed by identity, so equal templates and NodeClaims keep their old
        # objects, and removed pods must stay alive.
        self._set_state(replace(state, in_flight=before.in_flight, templates=before.templates))
        deltas = result_cache.diff_pods(before, state, indices)
        self._removed_pods += [pod for delta in deltas for pod in delta.removed]
        added = [pod for delta in deltas for pod in delta.added if self._is_reschedulable(pod)]
        retained = len(self._removed_pods) + len(self._pending_pods)
        is_small = retained <= MAX_RETAINED_PODS_PER_NODE * len(state.nodes)
        if is_small and result_cache.has_columns_for(compiled.packer, added):
            relevant = result_cache.filter_relevant_changes(
                compiled.packer, state, indices, self._is_reschedulable
            )
            free = get_free_resources(compiled.packer.existing, relevant)
            changed_groups = result_cache.apply_deltas(compiled.packer, self.state, deltas)
            compiled.results.advance(StateDelta(compiled.packer, relevant, free, changed_groups))
            compiled.unremovable.update(compiled.packer, indices, changed_groups)
            self._compiled = compiled
        else:
            self._removed_pods, self._pending_pods, self.usage_cache = [], {}, PodUsageCache()

    @property
    def is_ready(self) -> bool:
        """Whether the next query can run without a rebuild."""
        return self._compiled is not None

    def pods_to_reschedule(self, removed: Collection[str]) -> list[Pod]:
        indices = self._get_indices(removed)
        for index in indices:
            if index not in self._pods_by_index:
                self._pods_by_index[index] = [
                    *filter(self._is_reschedulable, self.state.nodes[index].pods)
                ]
        return [pod for index in indices for pod in self._pods_by_index[index]]

    def simulate_removal(self, removed: Collection[str]) -> SchedulingResult:
        """Remove these nodes and in-flight NodeClaims, and reschedule their pods.

        Unknown names are ignored. Never raises for the content of an API object. The same query
        returns the same result object.
        """
        key = self._filter_known(removed)
        result = self._results.get(key)
        if result is not None:
            return reuse_result(result)
        while len(self._results) >= self._max_results:
            del self._results[next(iter(self._results))]
        result = self._results[key] = self._compute_result(key)
        return result

    def place_pending(self, pods: Sequence[Pod]) -> Mapping[Key, str]:
        """Return the placements of unbound pods, with no node removed.

        On existing nodes they equal those of ``solve``; the cost optimizer does not run.
        """
        with self._checkout(pods) as (packer, *_):
            self._pending_pods |= {id(pod): pod for pod in pods}  # Cached by identity.
            packer.begin(pods)
            packer.run()
            placements = packer.placements
            packer.undo()
        return placements

    def simulate_removal_with_scoring(self, removed: Collection[str]) -> SchedulingResult:
        """Like ``simulate_removal``, but choose nodes by default scoring, largest pods first."""
        key = self._filter_known(removed)
        if self._removes_all_soft_taints(key):
            return self.simulate_removal(removed)
        if key in self._scored_results:
            return reuse_result(self._scored_results[key])
        if len(self._scored_results) >= MAX_CACHED_SCORED_RESULTS:
            self._scored_results.clear()
        if self._owner_counts is None:
            self._owner_counts = count_pods_by_owner(self.state.nodes)
        with self._checkout() as (packer, prices, *_):
            existing, first_fit = packer.existing, packer.first_fit
            scorer = ApproximateScorer(existing, first_fit, packer.columns, self._owner_counts)
            self._scored_results[key] = self._run(
                packer, prices, key, self.pods_to_reschedule(key), (scorer, None)
            )
            packer.undo()
        return self._scored_results[key]

    def simulate_ordered_removal(
        self, removed: Collection[str], batches: Mapping[str, int], seed: int
    ) -> SchedulingResult:
        """Like ``simulate_removal_with_scoring``, but place pods by the ``batches`` of their owners
        and limit new NodeClaims to efficient types.

        ``seed`` orders equal pods. The result is not cached.
        """
        key = self._filter_known(removed)
        pods = self.pods_to_reschedule(key)
        if self._owner_counts is None:
            self._owner_counts = count_pods_by_owner(self.state.nodes)
        pricer = self.pricer
        with self._checkout() as (packer, prices, *_):
            existing, first_fit = packer.existing, packer.first_fit
            scorer = BatchScorer(existing, first_fit, packer.columns, self._owner_counts)
            scorer.set_order(batches, seed)
            priced = {
                pod.key: PricedPod(packer.classes.get(pod, 0).requests, pricer.get_core_price(pod))
                for pod in pods
            }
            sizer = NodeClaimSizer(packer.types, prices, priced)
            result = self._run(packer, prices, key, pods, (scorer, sizer))
            packer.undo()
        return result

    @property
    def pricer(self) -> PodPricer:
        """Prices the pods of the current state."""
        with self._checkout() as compiled:
            return compiled.pricer

    def _filter_known(self, names: Collection[str]) -> frozenset[str]:
        return frozenset(name for name in names if name in self._indices or name in self._in_flight)

    def find_unremovable(self, names: Iterable[str]) -> dict[str, BlockingPod]:
        """Return the nodes that certainly cannot be removed on their own, with a blocking pod.

        The check runs on all nodes at once and is cached. It finds only failures that are
        independent of placement order, so it may miss some nodes.
        """
        requested = list(names)
        new = {
            name: self._indices[name][0]
            for name in requested
            if name not in self._blocking and self._is_single_node(name)
        }
        if new:
            with self._checkout() as (packer, _, unremovable, *_):
                for name, index in new.items():
                    if not unremovable.is_tracked(index):
                        unremovable.add(packer, index, self.pods_to_reschedule((name,)))
                blocking = unremovable.evaluate(packer, new.values())
            self._blocking |= {name: blocking.get(index) for name, index in new.items()}
        cached = ((name, self._blocking.get(name)) for name in requested)
        return {name: blocking for name, blocking in cached if blocking is not None}

    def find_refusals(self, removed: Collection[str], pod: Pod) -> Refusals | None:
        """Return why no other node takes this pod of a removed node, or None if that is unknown.

        The pod is tried alone first, then after the other pods that have to move.
        """
        key = self._filter_known(removed)
        if (key, pod.key) not in self._refusals:
            # A pod goes to a new node rather than drop a preference.
            plan = self.simulate_removal(key)
            relaxed = plan.relaxed.get(pod.key, ()) if pod.key in plan.placements else None
            refusals = self._find_refusals_after(key, pod, relaxed, [])
            if refusals is None:
                others = [other for other in self.pods_to_reschedule(key) if other is not pod]
                refusals = self._find_refusals_after(key, pod, relaxed, others)
                refusals = refusals and replace(refusals, is_after_moves=True)
            self._refusals[key, pod.key] = refusals
        return self._refusals[key, pod.key]

    def explain_launch(self, pod: Pod) -> FilterFailures:
        """Return why the closest NodePool has no node for the pod, whatever else is running."""
        with self._checkout() as (packer, *_, cache):
            number = packer.classes.get_id(pod)
            if number not in cache and self.state.templates:
                empty = ReferenceScheduler(replace(self.state, nodes=(), in_flight=()))
                failures = empty.explain(build_required_pod_info(pod, self.state.view))
                cache[number] = tuple(
                    f for f in failures if f.destination == failures[0].destination
                )
        return cache.get(number, ())

    def _find_refusals_after(
        self, removed: frozenset[str], pod: Pod, relaxed: tuple[str, ...] | None, moved: list[Pod]
    ) -> Refusals | None:
        with self._checkout() as (packer, prices, *_):
            self._run(packer, prices, removed, moved)
            refusals = find_refusals(packer, pod, relaxed)
            packer.undo()
        return refusals

    def _get_indices(self, removed: Iterable[str]) -> list[int]:
        return sorted(index for name in set(removed) for index in self._indices.get(name, ()))

    def _is_single_node(self, name: str) -> bool:
        return len(self._indices.get(name, ())) == 1 and name not in self._in_flight

    def _compute_result(self, removed: frozenset[str]) -> SchedulingResult:
        pods = self.pods_to_reschedule(removed)
        if self._removes_all_soft_taints(removed):
            return scheduler.solve(self.state.without(removed), pods)
        with self._checkout() as (packer, prices, _, results, *_):
            entry = None if self.state.nominations else results.lookup(removed)
            if entry is None:
                self.simulation_count += 1
                entry = build_cache_entry(packer, self._run(packer, prices, removed, pods))
                packer.undo()
            else:  # Failure messages contain amounts, so they are recomputed on the current state.
                get_diagnoser = partial(self._get_diagnoser, self.state, removed, pods)
                result = replace(
                    entry.result,
                    unschedulable=LazyFailures(entry.result.unschedulable, get_diagnoser),
                )
                entry = entry._replace(result=result)
            if not self.state.nominations and len(results.current) < self._max_results:
                results.current[removed] = entry
        return entry.result

    @contextmanager
    def _checkout(self, pods: Sequence[Pod] = ()) -> Iterator[_Compiled]:
        """Lend out the packer, building it if needed. It is discarded if the block raises.

        ``pods`` are unbound pods that will be scheduled.
        """
        compiled, self._compiled = self._compiled, None
        if compiled is None or (pods and not result_cache.has_columns_for(compiled.packer, pods)):
            packer = BinPacker(self.state, list(pods), self._type_cache, self.usage_cache)
            prices = PriceIndex(packer.types)
            compiled = _Compiled(
                packer, prices, UnremovableNodes(), ResultCache(), PodPricer(packer, prices), {}
            )
        yield compiled
        self._compiled = compiled

    def _removes_all_soft_taints(self, removed: frozenset[str]) -> bool:
        """Check whether no PreferNoSchedule taint would remain.

        Pods then have one preference fewer to drop, so the cached pod classes do not apply.
        """
        return bool(self._soft_tainted) and removed.issuperset(self._soft_tainted)

    def _run(
        self,
        packer: BinPacker,
        prices: PriceIndex,
        removed: frozenset[str],
        pods: list[Pod],
        strategy: tuple[ApproximateScorer | None, NodeClaimSizer | None] = (None, None),
    ) -> SchedulingResult:
        """Run one simulation, which the caller has to undo."""
        indices = self._get_indices(removed)
        packer.existing.remove(indices)
        packer.begin(pods, removed, *strategy)
        gone: list[StateNode | InFlightNodeClaim] = [self.state.nodes[index] for index in indices]
        gone += [self._in_flight[name] for name in sorted(removed & self._in_flight.keys())]
        for template in (template for template in packer.templates if template.remaining):
            freed = (node.capacity for node in gone if node.node_pool == template.node_pool)
            packer.remaining[template.node_pool] = template.release(freed)
        packer.run()
        return build_result(packer, prices, partial(self._get_diagnoser, self.state, removed, pods))

    def _get_diagnoser(
        self, state: ClusterState, removed: frozenset[str], pods: list[Pod]
    ) -> Diagnoser:
        """Return a diagnoser with its own simulation, cached until the next query."""
        cached = self._diagnoser
        if cached is None or cached[0] is not pods:
            usage_cache = self.usage_cache if state is self.state else None
            packer = BinPacker(state.without(removed), pods, self._type_cache, usage_cache)
            packer.begin(pods)
            packer.run()
            cached = self._diagnoser = (pods, Diagnoser(packer))
        return cached[1]
