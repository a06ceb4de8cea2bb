"""Checks a result against node capacity and provisioner limits by plain summation.

It shares only the request calculation with the reference scheduler, so it can find bugs there too.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from unmoor.engine.cluster_state import ClusterState, StateNode
from unmoor.engine.pods.requests import pod_requests
from unmoor.engine.results import NewMachine, SchedulingResult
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
    for machine in plan.machines:
        problems += _check_machine(state, machine, placed[machine.name])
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


def _check_machine(state: ClusterState, machine: NewMachine, placed: list[Pod]) -> Iterator[str]:
    (template,) = (
        candidate for candidate in state.templates if candidate.provisioner == machine.provisioner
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
                max(capacity[kind].get(name, 0) for kind in machine.instance_types)
                for machine in plan.machines
                if machine.provisioner == template.provisioner
            ]
            if largest and sum(largest) > remaining:
                yield f"{template.provisioner} may use {remaining} of {name}, uses {sum(largest)}"


def _requests(pod: Pod) -> dict[str, int]:
    """Unparsable requests count as zero."""
    try:
        return dict(pod_requests(pod))
    except QuantityError:
        return {}
