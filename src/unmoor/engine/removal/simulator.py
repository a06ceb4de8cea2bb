"""Simulates node removal: the state is converted to arrays once and queried many times.

Each query removes the nodes and their pods from the arrays, reschedules the pods with the bin
packer, and undoes the changes. The result equals the reference scheduler's on
``ClusterState.without``. The arrays are discarded after an exception.

One packer, with its pod classes, prices and topology groups, serves successive states and their
variants. Each state has only its own node arrays, which reuse the rows of unchanged nodes.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import copy
from functools import partial

from msgspec.structs import replace

from unmoor.engine.binpacking import scheduler
from unmoor.engine.binpacking.best_score import BestScore
from unmoor.engine.binpacking.efficiency import PodPricer
from unmoor.engine.binpacking.equivalence_classes import EquivalenceClasses
from unmoor.engine.binpacking.existing_nodes import ExistingNodes
from unmoor.engine.binpacking.instance_types import InstanceTypeCache, PriceIndex
from unmoor.engine.binpacking.scheduler import (
    BinPacker,
    Diagnoser,
    build_result,
    reuse_result,
)
from unmoor.engine.binpacking.sizing import NodeClaimSizer, PricedPod
from unmoor.engine.cluster_state import (
    ClusterState,
    InFlightNodeClaim,
    StateNode,
    is_view_unchanged,
)
from unmoor.engine.pods.pod_info import build_required_pod_info
from unmoor.engine.reasons import FilterFailures
from unmoor.engine.removal.refusals import Refusals, find_refusals
from unmoor.engine.removal.single_nodes import BlockingPod, SingleNodeRemovals, Stranded
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.engine.scheduling.reference import ReferenceScheduler
from unmoor.engine.trials.builder import build_problem
from unmoor.engine.trials.problem import Removable, TrialProblem
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod

MAX_RETAINED_PODS_PER_NODE = 20
"""The caches keep old pods in memory, and are dropped at twice the bound pods plus this margin."""
MAX_CACHED_RESULTS = 20_000
"""The most results that are cached, at about 3 kB each; enough for several per node."""


class _Compiled:
    """The packer and the caches that depend on its ids."""

    def __init__(self, packer: BinPacker) -> None:
        self.packer = packer
        self.prices = PriceIndex(packer.types)
        self.pricer = PodPricer(packer, self.prices)
        self.scorer = BestScore(packer)
        self.single_nodes = SingleNodeRemovals(packer, self.prices)
        self.launch_failures: dict[int, FilterFailures] = {}
        self.is_idle = True
        """False during a query. It stays False if the query raises, so the packer is rebuilt."""


class _Diagnosers:
    """Diagnoses the results of one state.

    A cached result that referred to its simulator would form a cycle, which only a full garbage
    collection frees.
    """

    def __init__(self, state: ClusterState, types: InstanceTypeCache, usage: PodUsageCache) -> None:
        self._state, self._types = state, types
        self._usage: PodUsageCache | None = usage
        self._last: tuple[list[Pod], Diagnoser] | None = None

    def release(self) -> None:
        """Drop the caches, because the simulator has moved on to a later state."""
        self._usage = self._last = None

    def get(self, removed: frozenset[str], pods: list[Pod]) -> Diagnoser:
        """Return a diagnoser with its own simulation, cached until the next query."""
        if self._last is None or self._last[0] is not pods:
            packer = BinPacker(self._state.without(removed), pods, self._types, self._usage)
            packer.begin(pods)
            packer.run()
            self._last = pods, Diagnoser(packer)
        return self._last[1]


class RemovalSimulator:
    """Answers repeated removal queries on one state. It is not thread-safe."""

    def __init__(
        self,
        state: ClusterState,
        is_reschedulable: Callable[[Pod], bool],
        max_results: int = MAX_CACHED_RESULTS,
        usage_cache: PodUsageCache | None = None,
    ) -> None:
        """``is_reschedulable`` selects the pods that leave a removed node."""
        self._is_reschedulable = is_reschedulable
        self.usage_cache = usage_cache or PodUsageCache()
        self._type_cache = InstanceTypeCache()
        self._max_results = max_results
        self._compiled: _Compiled | None = None
        self._classes: EquivalenceClasses | None = None
        self._existing: ExistingNodes | None = None
        self._pods_by_node: dict[str, tuple[tuple[Pod, ...], list[Pod]]] = {}
        self.simulation_count = 0
        """The number of ``simulate_removal`` calls that missed the caches."""
        self._set_state(state)

    def _set_state(self, state: ClusterState) -> None:
        self.state = state
        self._results: dict[frozenset[str], SchedulingResult] = {}
        self._stranded: dict[str, Stranded | None] = {}
        self._skewed: dict[str, list[BlockingPod]] = {}
        self._refusals: dict[tuple[frozenset[str], Key], Refusals | None] = {}
        self._diagnosers = _Diagnosers(state, self._type_cache, self.usage_cache)
        # A starting NodeClaim may have the same name as another NodeClaim's node.
        self._indices: dict[str, list[int]] = {}
        for index, node in enumerate(state.nodes):
            self._indices.setdefault(node.name, []).append(index)
        self._in_flight = {node_claim.name: node_claim for node_claim in state.in_flight}
        # A template has no name, so it is never removed.
        self._soft_tainted = {getattr(target, "name", "") for target in state.iter_soft_tainted()}

    def update(self, state: ClusterState) -> None:
        """Switch to a later state, and keep what is still valid for it."""
        self._diagnosers.release()
        retained = max(self.usage_cache.count, len(self._classes.pods) if self._classes else 0)
        if retained > sum(2 * len(node.pods) + MAX_RETAINED_PODS_PER_NODE for node in state.nodes):
            self.usage_cache, self._classes = PodUsageCache(), None
        self._switch_to(state)
        self._pods_by_node = {n: e for n, e in self._pods_by_node.items() if n in self._indices}

    def with_state(self, state: ClusterState) -> RemovalSimulator:
        """Return a simulator for a variant of the state, which shares this one's caches."""
        variant = copy(self)
        variant._switch_to(state)  # noqa: SLF001 - a copy of this object
        return variant

    def _switch_to(self, state: ClusterState) -> None:
        before = self.state
        compiled, classes, existing = self._compiled, self._classes, self._existing
        self._compiled = self._classes = self._existing = None
        self._set_state(state)
        if classes is None or not is_view_unchanged(state.view, before.view):
            return
        classes.set_view(state.view)
        self._classes = classes
        if compiled is not None and compiled.is_idle and compiled.packer.supports(state):
            self._existing = ExistingNodes(state.nodes, classes, self.usage_cache, existing)
            compiled.packer.set_state(state, self._existing)
            if state.templates != before.templates:  # The messages state the remaining limits.
                compiled.launch_failures.clear()
            self._compiled = compiled

    @property
    def is_ready(self) -> bool:
        """Whether the next query can run without a rebuild."""
        return self._compiled is not None and self._compiled.is_idle

    def pods_to_reschedule(self, removed: Collection[str]) -> list[Pod]:
        return [pod for index in self._get_indices(removed) for pod in self._get_pods(index)]

    def _get_pods(self, index: int) -> list[Pod]:
        node = self.state.nodes[index]
        cached = self._pods_by_node.get(node.name)
        if cached is None or cached[0] is not node.pods:
            pods = [*filter(self._is_reschedulable, node.pods)]
            cached = self._pods_by_node[node.name] = node.pods, pods
        return cached[1]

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
        with self._checkout(pods) as compiled:
            packer = compiled.packer
            packer.begin(pods)
            packer.run()
            placements = packer.placements
            packer.undo()
        return placements

    def simulate_removal_with_scoring(self, removed: Collection[str]) -> SchedulingResult:
        """Like ``simulate_removal``, but choose nodes by scoring, largest pods first."""
        key = self._filter_known(removed)
        pods = self.pods_to_reschedule(key)
        with self._checkout() as compiled:
            self._begin(compiled.packer, key, pods, compiled.scorer.begin({})).run()
            return self._finish(compiled, key, pods)

    def simulate_ordered_removal(
        self, removed: Collection[str], batches: Mapping[str, int], seed: int
    ) -> SchedulingResult:
        """Like ``simulate_removal_with_scoring``, but place pods by the ``batches`` of their owners
        and limit new NodeClaims to efficient types.

        ``seed`` orders equal pods.
        """
        key = self._filter_known(removed)
        pods = self.pods_to_reschedule(key)
        with self._checkout() as compiled:
            packer, pricer = compiled.packer, compiled.pricer
            priced = {
                pod.key: PricedPod(packer.classes.get(pod, 0).requests, pricer.get_core_price(pod))
                for pod in pods
            }
            sizer = NodeClaimSizer(packer.types, compiled.prices, priced)
            self._begin(packer, key, pods, compiled.scorer.begin(batches, seed, pods), sizer).run()
            return self._finish(compiled, key, pods)

    @property
    def pricer(self) -> PodPricer:
        """Prices the pods of the current state."""
        with self._checkout() as compiled:
            return compiled.pricer

    def build_trial_problem(
        self, removable: Sequence[Removable], avoided_zones: Collection[str], node_cost: float
    ) -> TrialProblem:
        with self._checkout() as compiled:
            return build_problem(compiled.packer, removable, avoided_zones, node_cost)

    def _filter_known(self, names: Collection[str]) -> frozenset[str]:
        return frozenset(name for name in names if name in self._indices or name in self._in_flight)

    def find_stranded(self, names: Collection[str]) -> dict[str, Stranded]:
        """Return the nodes that certainly cannot be deleted on their own; there may be others."""
        if nodes := self._select_single(name for name in names if name not in self._stranded):
            with self._checkout() as compiled:
                found = compiled.single_nodes.find_stranded(nodes)
            self._stranded |= {self.state.nodes[index].name: found.get(index) for index in nodes}
        return {name: stranded for name in names if (stranded := self._stranded.get(name))}

    def find_unremovable(
        self, names: Collection[str], may_simulate: Callable[[int], bool] = lambda _: True
    ) -> dict[str, BlockingPod]:
        """Return the nodes that certainly cannot even be replaced on their own, with the cause.

        ``may_simulate`` is asked before each simulation, with the number of its pods.
        """
        found = {n: s.blocking for n, s in self.find_stranded(names).items() if s.blocking}
        others = [name for name in names if name not in found]
        if nodes := self._select_single(name for name in others if name not in self._skewed):
            with self._checkout() as compiled:
                skewed = compiled.single_nodes.find_skewed(nodes)
            self._skewed |= {self.state.nodes[i].name: skewed.get(i, []) for i in nodes}
        for name in filter(self._skewed.get, others):
            if may_simulate(len(self.pods_to_reschedule([name]))):
                placed = self.simulate_removal([name]).placements
                if blocking := [s for s in self._skewed[name] if s.pod not in placed]:
                    found[name] = min(blocking)
        return found

    def _select_single(self, names: Iterable[str]) -> dict[int, list[Pod]]:
        """Return the pods to move by node index. The matrix does not cover in-flight NodeClaims."""
        matches = () if self._in_flight else (self._indices.get(name, ()) for name in names)
        return {found[0]: self._get_pods(found[0]) for found in matches if len(found) == 1}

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
        with self._checkout() as compiled:
            number, cache = compiled.packer.classes.get_id(pod), compiled.launch_failures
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
        with self._checkout() as compiled:
            self._begin(compiled.packer, removed, moved).run()
            refusals = find_refusals(compiled.packer, pod, relaxed)
            compiled.packer.undo()
        return refusals

    def _get_indices(self, removed: Iterable[str]) -> list[int]:
        return sorted(index for name in set(removed) for index in self._indices.get(name, ()))

    def _compute_result(self, removed: frozenset[str]) -> SchedulingResult:
        pods = self.pods_to_reschedule(removed)
        if self._removes_all_soft_taints(removed):
            return scheduler.solve(self.state.without(removed), pods)
        self.simulation_count += 1
        with self._checkout() as compiled:
            self._begin(compiled.packer, removed, pods).run()
            return self._finish(compiled, removed, pods)

    @contextmanager
    def _checkout(self, pods: Sequence[Pod] = ()) -> Iterator[_Compiled]:
        """Lend out the packer, building it if needed. It is discarded if the block raises.

        ``pods`` are unbound pods that will be scheduled.
        """
        compiled, state = self._compiled if self.is_ready else None, self.state
        if self._classes is not None:
            self._classes.set_view(state.view)
        if compiled is None or (pods and not compiled.packer.supports(state, pods)):
            packer = BinPacker(state, list(pods), self._type_cache, self.usage_cache, self._classes)
            compiled = self._compiled = _Compiled(packer)
            self._classes, self._existing = packer.classes, packer.existing
        compiled.is_idle = False
        if self._existing is not None and compiled.packer.existing is not self._existing:
            compiled.packer.set_state(state, self._existing)
        yield compiled
        compiled.is_idle = True

    def _removes_all_soft_taints(self, removed: frozenset[str]) -> bool:
        """Check whether no PreferNoSchedule taint would remain.

        Pods then have one preference fewer to drop, so the cached pod classes do not apply.
        """
        return bool(self._soft_tainted) and removed.issuperset(self._soft_tainted)

    def _begin(
        self,
        packer: BinPacker,
        removed: frozenset[str],
        pods: list[Pod],
        scorer: BestScore | None = None,
        sizer: NodeClaimSizer | None = None,
    ) -> BinPacker:
        """Set up one simulation, which the caller has to run and undo."""
        indices = self._get_indices(removed)
        packer.existing.remove(indices)
        packer.begin(pods, removed, scorer, sizer)
        gone: list[StateNode | InFlightNodeClaim] = [self.state.nodes[index] for index in indices]
        gone += [self._in_flight[name] for name in sorted(removed & self._in_flight.keys())]
        for template in (template for template in self.state.templates if template.remaining):
            freed = (node.capacity for node in gone if node.node_pool == template.node_pool)
            packer.remaining[template.node_pool] = template.release(freed)
        return packer

    def _finish(
        self, compiled: _Compiled, removed: frozenset[str], pods: list[Pod]
    ) -> SchedulingResult:
        get_diagnoser = partial(self._diagnosers.get, removed, pods)
        result = build_result(compiled.packer, compiled.prices, get_diagnoser)
        compiled.packer.undo()
        return result
