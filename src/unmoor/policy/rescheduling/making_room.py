"""Simulates the partial drains with which a command makes room, before its other nodes drain.

Their pods are bound while all nodes of the command are closed. The result is a simulation in which
those pods have moved and their nodes are open again, so the rest is an ordinary repack.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cached_property

from msgspec.structs import replace

from unmoor.drain.recovery.displaced_pods import list_present
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.kube_scheduler.schedule_one import MAX_FULLY_SCORED_NODES
from unmoor.engine.pods.replacement import predict_replacement
from unmoor.engine.results import SchedulingResult
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import EvictionPriority
from unmoor.model.kinds import NODES
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation, is_reschedulable
from unmoor.policy.rescheduling.drain_simulation import (
    Drain,
    DrainSimulation,
    as_drained,
    with_expected_nodes,
)
from unmoor.policy.rescheduling.remaining_pods import get_pod_size

_PLACEHOLDER = "evicted pods"
"""The engine moves only the pods of removed nodes, so they are put on a node of this name."""


class RoomSimulation:
    """The removal of some nodes, after the pods in ``moved_first`` have left nodes that stay."""

    def __init__(
        self,
        simulation: SchedulingSimulation,
        node_names: Collection[str],
        moved_first: Sequence[Pod],
    ) -> None:
        self._simulation, self._node_names = simulation, node_names
        self._keys = {pod.key for pod in moved_first}
        self._sources = {pod.node_name for pod in moved_first}
        self.pods = sorted(filter(is_reschedulable, moved_first), key=get_pod_size, reverse=True)
        """The pods that need room, in eviction order. A terminating one is already replaced."""
        self._after: dict[frozenset[tuple[Key, str]], SchedulingSimulation] = {}

    @cached_property
    def _nodes(self) -> list[StateNode]:
        return [
            replace(node, pods=tuple(pod for pod in node.pods if pod.key not in self._keys))
            if node.name in self._sources
            else node
            for node in self._simulation.state.nodes
        ]

    @cached_property
    def while_closed(self) -> SchedulingSimulation:
        """The simulation in which the pods are evicted, and no node of the command takes them."""
        view, closed = self._simulation.state.view, self._sources.union(self._node_names)
        nodes = (as_drained(view, node) if node.name in closed else node for node in self._nodes)
        evicted = StateNode(name=_PLACEHOLDER, labels={}, pods=tuple(self.pods), is_node=False)
        return self._simulation.with_nodes((*nodes, evicted))

    def place_first(self, seed: int = 0) -> SchedulingResult:
        """Place the pods that move first, from the largest down. ``seed`` orders equal ones."""
        plan = self.while_closed.simulate_ordered_removal([_PLACEHOLDER], (), seed)
        # Observe mode also places the pods of the nodes that it assumes to be removed.
        own = {key: to for key, to in plan.placements.items() if key in self._keys}
        return replace(plan, placements=own)

    def after(self, placements: Mapping[Key, str]) -> SchedulingSimulation:
        """Return the simulation once the pods that move first are on these nodes."""
        if (key := frozenset(placements.items())) not in self._after:
            view, incoming = self._simulation.state.view, dict[str, list[Pod]]()
            for pod in (pod for pod in self.pods if pod.key in placements):
                incoming.setdefault(placements[pod.key], []).append(predict_replacement(view, pod))
            self._after[key] = self._simulation.with_nodes(
                replace(n, pods=(*n.pods, *incoming[n.name])) if n.name in incoming else n
                for n in self._nodes
            )
        return self._after[key]

    def run(self, evict_first: Iterable[EvictionPriority], seed: int = 0) -> SchedulingResult:
        """Place all pods in one order, or only those that move first if one of them has no room."""
        if not self._keys:
            return self._simulation.simulate_ordered_removal(self._node_names, evict_first, seed)
        if not (first := self.place_first(seed)).fits_existing_nodes:
            return first
        after = self.after(first.placements)
        rest = after.simulate_ordered_removal(self._node_names, evict_first, seed)
        placements = first.placements | rest.placements
        return replace(rest, placements=placements, relaxed=first.relaxed | rest.relaxed)


def predict_partial_drains(
    ctx: DisruptionContext, request: Drain
) -> tuple[DisruptionContext, Drain, SchedulingResult]:
    """Return the context and the drain that remain after the partial drains, and their result.

    The replacements may have pods by then, so they become nodes of the simulation. Their expected
    types are enough, because a repack lists no smaller ones.
    """
    view, base, plan = ctx.view, ctx.required_simulation, request.plan
    variants = request.variants or with_expected_nodes(base, request).variants
    launched = base.with_nodes((*base.state.nodes, *(nodes[0] for nodes in variants.values())))
    pods = list_present(view, request.partial_drains)
    room, keys = RoomSimulation(launched, request.node_names, pods), {pod.key for pod in pods}
    renamed = dict(zip((claim.name for claim in plan.node_claims), variants, strict=True))
    others = {key: renamed.get(to, to) for key, to in plan.placements.items() if key not in keys}
    rest = replace(request, plan=replace(plan, placements=others, node_claims=()), variants={})
    if view.settings.simulate_drains and len(view.all(NODES)) <= MAX_FULLY_SCORED_NODES:
        closed = room.while_closed.with_cordoned(ctx.assumed_removed)
        first = DrainSimulation(ctx.with_simulation(closed), rest).bind_pending(room.pods)
    else:
        first = room.place_first()
    return ctx.with_simulation(room.after(first.placements)), rest, first
