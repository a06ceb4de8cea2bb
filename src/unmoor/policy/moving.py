"""Adjusts provisioning's cluster state for running disruption commands.

Capacity on a command's replacements is reserved for the pods that will move there. Provisioning
launches nothing for those pods and places other pods elsewhere.

Replacements count against limits from the moment their command is recorded, because provisioning
and commands create machines concurrently from separate views (R41).

Nodes that are cordoned but not yet validated are treated as schedulable. A pod that fits there is
nominated to the node, and the command continues without it (R30).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

import msgspec

from unmoor.engine.scene import ClusterState, to_machine_name
from unmoor.model.base import Key, parse_key
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS, MACHINES, NODES, PODS
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View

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
