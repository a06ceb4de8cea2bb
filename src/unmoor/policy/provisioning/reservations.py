"""Adjusts provisioning's cluster state for running disruption commands.

Capacity on a command's replacements is reserved for the pods that will move there. Provisioning
launches nothing for those pods and places other pods elsewhere.

Replacements count against limits from the moment their command is recorded, because provisioning
and commands create machines concurrently from separate views (R41).

Nodes that are cordoned but not yet validated are treated as schedulable. A pod that fits there is
nominated to the node, and the command continues without it (R30).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

import msgspec
from msgspec.structs import replace

from unmoor.engine.cluster_state import ClusterState, MachineTemplate, StateNode, to_machine_name
from unmoor.engine.results import NewMachine
from unmoor.engine.scheduling.limits import RemainingLimits
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model import names, resources
from unmoor.model.core.meta import Key, parse_key
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase, ReplacementSpec
from unmoor.model.kinds import DISRUPTIONS, MACHINES, NODES, PODS
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings

MACHINE_PREFIX = f"{MACHINES.kind.lower()}/"
ACTIVE_PHASES = frozenset((DisruptionPhase.LAUNCHING, DisruptionPhase.DELETING))


class ReservedPod(msgspec.Struct, frozen=True):
    """A pod that a command will move, and the name of its replacement machine."""

    pod: Pod
    machine: str


def find_reserved_pods(view: View) -> tuple[ReservedPod, ...]:
    """Return the pods that running commands launch replacements for, sorted by key."""
    by_key: dict[Key, ReservedPod] = {}
    for command in view.sorted(DISRUPTIONS):
        if command.is_running and command.phase in ACTIVE_PHASES:
            by_key |= {
                reserved_pod.pod.key: reserved_pod
                for reserved_pod in _list_reserved_pods(view, command)
            }
    return tuple(by_key[key] for key in sorted(by_key))


def _list_reserved_pods(view: View, command: Disruption) -> Iterable[ReservedPod]:
    nodes = {ref.name: ref.uid for ref in command.nodes}
    for replacement in command.spec.replacements:
        for pod_name in command.spec.moves.get(f"{MACHINE_PREFIX}{replacement.name}", ()):
            pod = view.all(PODS).get(parse_key(pod_name))
            # Pods on a node that is already deleted count as displaced instead.
            if pod is not None and _is_on_command_node(view, pod, nodes):
                yield ReservedPod(pod, replacement.name)


def _is_on_command_node(view: View, pod: Pod, nodes: dict[str, str]) -> bool:
    node = view.node(pod.node_name) if pod.node_name in nodes else None
    is_same_node = node is not None and node.uid == nodes[node.name] and not node.is_deleting
    return is_same_node and not (pod.is_deleting or pod.is_terminal)


def close_source_nodes(state: ClusterState, reserved_pods: Iterable[ReservedPod]) -> ClusterState:
    """Return the state with no allocatable capacity on the nodes that these pods will leave.

    The pods stay there until their replacements are ready. A cordon does not keep out tolerating
    pods, and a nomination would block the node's removal.
    """
    sources = {reserved_pod.pod.node_name for reserved_pod in reserved_pods}
    state_nodes = tuple(
        msgspec.structs.replace(state_node, allocatable={})
        if state_node.is_node and state_node.name in sources
        else state_node
        for state_node in state.nodes
    )
    return msgspec.structs.replace(state, nodes=state_nodes) if sources else state


def get_reserved_nominations(
    view: View, state: ClusterState, reserved_pods: Iterable[ReservedPod]
) -> dict[Key, str]:
    """Map each pod to its replacement's name in the state, if the machine exists yet."""
    targets = {to_machine_name(machine.name): machine.name for machine in state.in_flight}
    targets |= {
        to_machine_name(state_node.name): state_node.name
        for state_node in state.nodes
        if not state_node.is_node
    }
    nodes = {state_node.name for state_node in state.nodes if state_node.is_node}
    nominations = {}
    for reserved_pod in reserved_pods:
        target = _get_node_name(view, reserved_pod.machine, nodes) or targets.get(
            reserved_pod.machine
        )
        if target is not None:
            nominations[reserved_pod.pod.key] = target
    return nominations


def get_recorded_placements(view: View, command: Disruption) -> dict[Key, str]:
    """Return each pod's planned node from a command, where that node exists."""
    nodes, placements = {name for _, name in view.all(NODES)}, dict[Key, str]()
    for target, pods in command.spec.moves.items():
        name = target.partition("/")[2]
        node = _get_node_name(view, name, nodes) if target.startswith(MACHINE_PREFIX) else name
        if node in nodes:
            placements |= dict.fromkeys(map(parse_key, pods), node)
    return placements


def _get_node_name(view: View, machine: str, nodes: Collection[str]) -> str:
    existing = view.machine(machine)
    machine_nodes = view.nodes_by_provider_id(existing.provider_id) if existing is not None else ()
    return next((node.name for node in machine_nodes if node.name in nodes), "")


def reserve_limits(view: View, state: ClusterState) -> ClusterState:
    """Return the state with not yet created replacements counted against the limits."""
    replacements = [
        replacement
        for command in view.sorted(DISRUPTIONS)
        if command.is_running
        for replacement in command.spec.replacements
        if replacement.name not in command.status.launched
        and view.machine(replacement.name) is None
    ]
    if not replacements:
        return state
    templates = tuple(
        replace(
            template,
            remaining=resources.subtract(
                template.remaining, _get_max_capacity(view, template, replacements)
            ),
        )
        for template in state.templates
    )
    return replace(state, templates=templates)


def find_over_limits(
    view: View, node_names: Sequence[str], replacements: Sequence[ReplacementSpec | NewMachine]
) -> dict[str, str]:
    """Return a message, by name, for each replacement that would now exceed a limit."""
    provisioners = (view.provisioner(replacement.provisioner) for replacement in replacements)
    if not any(provisioner is not None and provisioner.limits for provisioner in provisioners):
        return {}
    messages: dict[str, str] = {}
    for template in build_cluster_state(
        view, tuple(offerings.get_types_by_name(view).values()), without=node_names
    ).templates:
        remaining = RemainingLimits(
            provisioner=template.provisioner, amounts=template.remaining, limits=template.limits
        )
        if failures := remaining.check(_get_max_capacity(view, template, replacements)):
            messages |= {
                replacement.name: str(failures[0])
                for replacement in replacements
                if replacement.provisioner == template.provisioner
            }
    return messages


def _get_max_capacity(
    view: View, template: MachineTemplate, replacements: Iterable[ReplacementSpec | NewMachine]
) -> Resources:
    """Return the most that one provisioner's replacements can use of its limited resources."""
    instance_types = template.resolved or offerings.get_types_by_name(view)
    total = resources.total(
        resources.max_resources(
            *(
                instance_types[name].capacity
                for name in replacement.instance_types
                if name in instance_types
            )
        )
        for replacement in replacements
        if replacement.provisioner == template.provisioner
    )
    return {name: total.get(name, 0) for name in template.remaining}


def find_recallable_nodes(view: View) -> frozenset[str]:
    """Return the names of nodes that a command has cordoned but not yet validated."""
    pending_commands = (
        command
        for command in view.sorted(DISRUPTIONS)
        if command.is_running and command.phase is DisruptionPhase.PENDING
    )
    annotated = (node for command in pending_commands for node in view.nodes_in(command.name))
    return frozenset(
        node.name for node in annotated if node.has_managed_cordon and not node.is_deleting
    )


def uncordon_recallable(view: View, state: ClusterState) -> ClusterState:
    """Return the state with the recallable nodes uncordoned."""
    node_names = find_recallable_nodes(view)
    if not node_names:
        return state
    state_nodes = tuple(
        _uncordon(state_node) if state_node.name in node_names else state_node
        for state_node in state.nodes
    )
    return msgspec.structs.replace(state, nodes=state_nodes)


def _uncordon(state_node: StateNode) -> StateNode:
    taints = tuple(taint for taint in state_node.taints if taint.key != names.UNSCHEDULABLE)
    return msgspec.structs.replace(state_node, is_cordoned=False, taints=taints)
