"""Drain simulation."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine.places import NodeSources, build_state_node
from unmoor.engine.plan import NewMachine, SchedulingResult
from unmoor.engine.pricing import predict_launch
from unmoor.engine.scene import StateNode
from unmoor.engine.scheduler.floor import Cache, SchedulerPodCache
from unmoor.engine.sites import ExistingNode, pick_label_value
from unmoor.model import kinds, names, taint
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy import drain
from unmoor.policy.binding import PodBinder, make_batch_key
from unmoor.policy.look import DisruptionContext
from unmoor.policy.simulation import SchedulingSimulation


class PlannedNodes(NamedTuple):
    """The nodes that a plan adds to a view.

    ``launched`` are nodes in the view without DaemonSet pods yet. ``variants`` holds each empty
    replacement by name, as every type that the cloud may pick, the expected one first.
    """

    launched: Container[str] = ()
    variants: Mapping[str, Sequence[StateNode]] = MappingProxyType({})


class DrainSimulation:
    """The drain of some nodes, which can be run repeatedly in different orders."""

    def __init__(
        self,
        ctx: DisruptionContext,
        node_names: Sequence[str],
        tainted: Container[str],
        usage: SchedulerPodCache,
        additions: PlannedNodes = PlannedNodes(),
        *,
        largest_first: bool,
    ) -> None:
        """``tainted`` are the nodes with the soft taint during the drain.

        With ``largest_first``, the largest pods are evicted first unless a deadline is near.
        """
        assert ctx.simulation is not None, "without a simulation nothing is rehearsed"
        self.view, self.node_names = ctx.view, node_names
        self.is_deadline_near = any(_is_deadline_near(ctx, name) for name in node_names)
        """A drain deadline leaves no time for pods to wait for each other."""
        self.largest_first = largest_first and not self.is_deadline_near
        self.run_count = 0
        self._usage, self._variants = usage, additions.variants
        nodes = (state_node for state_node in ctx.simulation.state.nodes if state_node.is_node)
        # Ties go to the first node, and must not depend on the names of replacements.
        ordered = sorted(nodes, key=lambda state_node: state_node.name in additions.launched)
        state_nodes = [
            _as_seen_by_scheduler(ctx.view, state_node, additions.launched)
            for state_node in ordered
        ]
        state_nodes += [variants[0] for variants in additions.variants.values()]
        self._after = [
            state_node for state_node in state_nodes if state_node.name not in node_names
        ]
        self._during = [
            _as_during_drain(ctx.view, state_node, node_names, tainted)
            for state_node in state_nodes
        ]

    def run(
        self, waves: list[list[Pod]], *, is_reversed: bool = False, is_strict: bool = False
    ) -> SimulationResult:
        """Bind the pods in this order. With ``is_reversed``, the last node wins a tie.

        ``is_strict`` is passed to :class:`PodBinder`.
        """
        self.run_count += 1
        view, step = self.view, -1 if is_reversed else 1
        empty = {
            name: [ExistingNode(state_node, view) for state_node in variants]
            for name, variants in self._variants.items()
        }
        after = Cache.from_nodes(view, self._after[::step], self._usage)
        during = Cache.from_nodes(view, self._during, self._usage)
        binder = PodBinder(after, during, empty, is_strict=is_strict)
        return SimulationResult(
            binder,
            waves,
            binder.bind_all(
                waves, make_batch_key(self.node_names, largest_first=self.largest_first)
            ),
        )


class SimulationResult(NamedTuple):
    """The bindings for pods evicted in ``waves``, and the pods that stay Pending."""

    binder: PodBinder
    waves: list[list[Pod]]
    unschedulable: list[Pod]


def build_planned_nodes(
    simulation: SchedulingSimulation, plan: SchedulingResult, *, check_all_types: bool = False
) -> PlannedNodes:
    """Return a plan's machines as the expected offering, and optionally as every type."""

    def variants(machine: NewMachine) -> list[StateNode]:
        types = machine.instance_types if check_all_types else ()
        per_type = (replace(machine, instance_types=(name,)) for name in types)
        return [build_expected_node(simulation, option) for option in (machine, *per_type)]

    return PlannedNodes(
        variants={get_expected_name(machine): variants(machine) for machine in plan.machines}
    )


def get_expected_name(machine: NewMachine) -> str:
    """Return a distinct node name, since a later simulation numbers its machines from 0."""
    return f"expected {machine.name}"


def build_expected_node(simulation: SchedulingSimulation, machine: NewMachine) -> StateNode:
    """Return the empty replacement, as the offering that the cloud would pick."""
    template = next(
        template
        for template in simulation.state.templates
        if template.provisioner == machine.provisioner
    )
    types = {
        **simulation.get_instance_types(machine.provisioner),
        **{instance_type.name: instance_type for instance_type in template.types},
    }
    choice = predict_launch(
        (types[type_name] for type_name in machine.instance_types), machine.requirements
    )
    name = get_expected_name(machine)
    labels = {
        **{req.key: value for req in machine.requirements if (value := pick_label_value(req))},
        **machine.requirements.labels(),
        **choice.node_labels(name),
    }
    return StateNode(
        name=name,
        labels=names.with_aliases(labels),
        taints=template.taints,
        allocatable=choice.type.allocatable,
        daemon_reserved=template.daemon_overhead,
        exclusive_resources=template.exclusive_resources,
        volume_limits=template.volume_limits.for_type(choice.type),
    )


def apply_bindings(
    simulation: SchedulingSimulation, plan: SchedulingResult, binder: PodBinder
) -> SchedulingSimulation:
    """Return the simulation with the plan's machines ready and the pods bound."""
    view, placed = simulation.state.view, binder.placements
    state_nodes = (
        *simulation.state.nodes,
        *(build_expected_node(simulation, machine) for machine in plan.machines),
    )
    incoming: dict[str, list[Pod]] = {}
    for key, to in placed.items():
        incoming.setdefault(to, []).append(view.all(kinds.PODS)[key])
    return simulation.with_nodes(
        replace(
            state_node,
            pods=(
                *(pod for pod in state_node.pods if pod.key not in placed),
                *incoming.get(state_node.name, ()),
            ),
        )
        for state_node in state_nodes
    )


def with_cordon(state_node: StateNode) -> StateNode:
    """Return the node as kube-scheduler sees it after a cordon."""
    return replace(state_node, is_cordoned=True, taints=(*state_node.taints, taint.CORDON))


def _is_deadline_near(ctx: DisruptionContext, name: str) -> bool:
    view, node = ctx.view, ctx.view.node(name)
    if node is None:
        return False
    return drain.is_deadline_near(
        view, view.pods_on(name), drain.get_allowed_duration_s(view, node, ctx.moment)
    )


def is_down(node: Node) -> bool:
    """Return whether a node is NotReady and not deleted. Pods bound to it never start."""
    return not (node.is_ready or node.is_deleting)


def _as_during_drain(
    view: View, state_node: StateNode, node_names: Container[str], tainted: Container[str]
) -> StateNode:
    if (
        (node := view.node(state_node.name)) is not None
        and is_down(node)
        and node.name not in node_names
    ):
        state_node = replace(state_node, is_marked_for_deletion=False, taints=node.spec.taints)
    if not state_node.is_up and any(not pod.node_name for pod in state_node.pods):
        # Capacity reserved for pending pods does not count for spread or affinity yet.
        state_node = replace(
            state_node, pods=tuple(pod for pod in state_node.pods if pod.node_name)
        )
    if state_node.name in node_names:
        return with_cordon(state_node)
    is_tainted = state_node.name in tainted
    return (
        replace(state_node, taints=(*state_node.taints, taint.SOFT_TAINT))
        if is_tainted
        else state_node
    )


def _as_seen_by_scheduler(view: View, state_node: StateNode, launched: Container[str]) -> StateNode:
    """Return the node as kube-scheduler sees it.

    A Ready node accepts pods before it is initialized, and nothing is reserved for missing
    DaemonSet pods.
    """
    node = view.node(state_node.name)
    if node is None or state_node.name in launched:
        return state_node
    if not state_node.is_initialized and node.is_ready and not node.is_deleting:
        actual = build_state_node(NodeSources(node, None, ()), ()).state_node
        state_node = replace(
            state_node,
            is_marked_for_deletion=False,
            labels=actual.labels,
            allocatable=actual.allocatable if state_node.allocatable else {},
            taints=node.spec.taints,
        )
    return replace(state_node, daemon_reserved={}) if state_node.daemon_reserved else state_node
