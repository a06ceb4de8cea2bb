"""Shared setup for the removal simulator tests."""

import msgspec

from tests.support.engine.random_states import ByteChooser, random_pods, random_state
from unmoor.engine.cluster_state import ClusterState, StateNode
from unmoor.model.core.pod import Pod


def move_all(pod: Pod) -> bool:
    """Random pods have no owners, so all are rescheduled."""
    del pod
    return True


def random_full_state(rng: ByteChooser) -> ClusterState:
    """Return a random state with the pending pods bound to its nodes."""
    state, pods = random_state(rng), random_pods(rng)
    state_nodes: list[StateNode] = []
    for index, node in enumerate(state.nodes):
        extra = [
            msgspec.structs.replace(
                pod, spec=msgspec.structs.replace(pod.spec, node_name=node.name)
            )
            for pod in pods[index :: len(state.nodes)]
        ]
        capacity = {"cpu": 1000 * (1 + rng.number(3)), "pods": 5}
        state_nodes.append(
            msgspec.structs.replace(
                node,
                pods=(*node.pods, *extra),
                node_pool=rng.choice(("p0", "", "p1")),
                capacity=capacity,
            )
        )
    return msgspec.structs.replace(state, nodes=tuple(state_nodes))


def with_other_pods(state: ClusterState, rng: ByteChooser) -> ClusterState:
    """Return the state after some pods were moved, added and removed."""
    state_nodes = list(state.nodes)
    for _ in range(1 + rng.number(2)):
        source, target = rng.number(len(state_nodes) - 1), rng.number(len(state_nodes) - 1)
        outgoing = state_nodes[source].pods[: 1 + rng.number(1)]
        incoming = [
            _bind_to(pod, state_nodes[target].name) for pod in (*outgoing, *random_pods(rng)[:2])
        ]
        state_nodes[source] = msgspec.structs.replace(
            state_nodes[source],
            pods=tuple(pod for pod in state_nodes[source].pods if pod not in outgoing),
        )
        taken = {pod.key for state_node in state_nodes for pod in state_node.pods}
        by_key = {pod.key: pod for pod in incoming if pod.key not in taken}
        incoming = list(by_key.values())
        state_nodes[target] = msgspec.structs.replace(
            state_nodes[target], pods=(*state_nodes[target].pods, *incoming)
        )
    return msgspec.structs.replace(state, nodes=tuple(state_nodes))


def _bind_to(original: Pod, node_name: str) -> Pod:
    return msgspec.structs.replace(
        original, spec=msgspec.structs.replace(original.spec, node_name=node_name)
    )
