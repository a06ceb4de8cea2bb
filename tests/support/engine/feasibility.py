"""Checks that a result is feasible by replaying it, in order, through the reference filters."""

from __future__ import annotations

from collections.abc import Iterable

from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling import reference
from unmoor.engine.scheduling.nodes import ExistingNode, PendingMachine
from unmoor.engine.scheduling.reference import MachineFit, ReferenceScheduler
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod


def find_violations(state: ClusterState, plan: SchedulingResult, pods: Iterable[Pod]) -> list[str]:
    """Return the violations in a result; [] if every placement is valid."""
    scheduler, by_key = ReferenceScheduler(state), {pod.key: pod for pod in pods}
    scheduler.watch(by_key.values())
    existing = {node.name: node for node in scheduler.existing}
    pending = {node.name: node for node in scheduler.machines}
    planned = {new_machine.name: new_machine for new_machine in plan.machines}
    templates = {template.provisioner: template for template in state.templates}
    violations = []
    for key, target in plan.placements.items():
        if target in planned and target not in pending:
            machine = scheduler.next_machine(templates[planned[target].provisioner])
            pending[target] = machine
            machine.name = target
        node = existing.get(target) or pending[target]
        violations += _replay_placement(
            scheduler, by_key[key], node, key, len(plan.relaxed.get(key, ()))
        )
        if isinstance(node, PendingMachine) and node not in scheduler.machines:
            scheduler.machines.append(node)
    for name, base in templates.items():
        count = sum(machine.provisioner == name for machine in plan.machines)
        if base.max_machines is not None and count > base.max_machines:
            violations.append(f"{count} machines of {name}, not {base.max_machines} at most")
    for name, new_machine in planned.items():
        remaining = {kind.name for kind in pending[name].types}
        if not set(new_machine.instance_types) <= remaining:
            violations.append(
                f"{name} lists {new_machine.instance_types}, of which only {remaining} fit"
            )
        if new_machine.requirements != pending[name].requirements:
            violations.append(
                f"{name} requires {new_machine.requirements}, not {pending[name].requirements}"
            )
    return violations


def _replay_placement(
    scheduler: ReferenceScheduler,
    pod: Pod,
    node: ExistingNode | PendingMachine,
    key: Key,
    relaxation: int,
) -> list[str]:
    pod_info = scheduler.get_pod_info(pod, relaxation)
    topology = scheduler.get_topology(pod_info)
    if isinstance(node, ExistingNode):
        failures = reference.filter_existing_node(pod_info, topology, node)
        node.add_pod(pod_info)
        return [f"{key} on {node.name}: {failure}" for failure in failures]
    fit = reference.fit_machine(pod_info, topology, node)
    if not isinstance(fit, MachineFit):
        return [f"{key} on {node.name}: {failure}" for failure in fit]
    node.add_pod(pod_info, fit.requirements, fit.types)
    return []
