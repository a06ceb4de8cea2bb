"""Checks a result against node capacity and provisioner limits by plain summation.

It shares only the request calculation with the reference scheduler, so it can find bugs there too.
"""

from collections.abc import Iterable, Iterator

from unmoor.engine.cluster_state import ClusterState, StateNode
from unmoor.engine.pods.requests import pod_requests
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.model.core.pod import Pod
from unmoor.model.quantity import QuantityError


def find_overcommit(state: ClusterState, plan: SchedulingResult, pods: Iterable[Pod]) -> list[str]:
    """Return every sum that exceeds its capacity or limit."""
    by_key = {pod.key: pod for pod in pods}
    placed: dict[str, list[Pod]] = {}
    for key, target in plan.placements.items():
        placed.setdefault(target, []).append(by_key[key])
    problems: list[str] = []
    for state_node in state.nodes:
        problems += _check_node(state_node, placed.get(state_node.name, []))
    for node_claim in plan.node_claims:
        problems += _check_node_claim(state, node_claim, placed[node_claim.name])
    return [*problems, *_check_limits(state, plan)]


def _check_node(state_node: StateNode, placed: list[Pod]) -> Iterator[str]:
    usages = [dict(state_node.daemon_reserved), *map(_requests, (*state_node.pods, *placed))]
    for name in sorted({name for pod in placed for name in _requests(pod)}):
        total, available = (
            sum(amounts.get(name, 0) for amounts in usages),
            state_node.allocatable.get(name, 0),
        )
        if total > available and any(_requests(pod).get(name, 0) for pod in placed):
            yield f"{state_node.name} has {available} of {name}, {total} is requested"


def _check_node_claim(
    state: ClusterState, machine: NewNodeClaim, placed: list[Pod]
) -> Iterator[str]:
    (template,) = (
        candidate for candidate in state.templates if candidate.node_pool == machine.node_pool
    )
    requested = [dict(template.daemon_overhead), *map(_requests, placed)]
    for kind in template.types:
        for name in sorted({name for amounts in requested for name in amounts}):
            total, available = (
                sum(amounts.get(name, 0) for amounts in requested),
                kind.allocatable.get(name, 0),
            )
            if kind.name in machine.instance_types and total > available:
                yield (
                    f"{machine.name} as {kind.name} has {available} of {name}, {total} is requested"
                )


def _check_limits(state: ClusterState, plan: SchedulingResult) -> Iterator[str]:
    """Each machine counts as its largest type."""
    for template in state.templates:
        capacity = {kind.name: kind.capacity for kind in template.types}
        for name, remaining in template.remaining.items():
            largest = [
                max(capacity[kind].get(name, 0) for kind in node_claim.instance_types)
                for node_claim in plan.node_claims
                if node_claim.node_pool == template.node_pool
            ]
            if largest and sum(largest) > remaining:
                yield f"{template.node_pool} may use {remaining} of {name}, uses {sum(largest)}"


def _requests(pod: Pod) -> dict[str, int]:
    """Unparsable requests count as zero."""
    try:
        return dict(pod_requests(pod))
    except QuantityError:
        return {}
