"""Checks that a result is feasible by replaying it, in order, through the reference filters."""

from collections.abc import Iterable

from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling import reference
from unmoor.engine.scheduling.nodes import ExistingNode, PendingNodeClaim
from unmoor.engine.scheduling.reference import NodeClaimFit, ReferenceScheduler
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod


def find_violations(state: ClusterState, plan: SchedulingResult, pods: Iterable[Pod]) -> list[str]:
    """Return the violations in a result; [] if every placement is valid."""
    scheduler, by_key = ReferenceScheduler(state), {pod.key: pod for pod in pods}
    scheduler.watch(by_key.values())
    existing = {node.name: node for node in scheduler.existing}
    pending = {node.name: node for node in scheduler.node_claims}
    planned = {new_node_claim.name: new_node_claim for new_node_claim in plan.node_claims}
    templates = {template.node_pool: template for template in state.templates}
    violations = []
    for key, target in plan.placements.items():
        if target in planned and target not in pending:
            node_claim = scheduler.next_node_claim(templates[planned[target].node_pool])
            pending[target] = node_claim
            node_claim.name = target
        node = existing.get(target) or pending[target]
        violations += _replay_placement(
            scheduler, by_key[key], node, key, len(plan.relaxed.get(key, ()))
        )
        if isinstance(node, PendingNodeClaim) and node not in scheduler.node_claims:
            scheduler.node_claims.append(node)
    for name, base in templates.items():
        count = sum(node_claim.node_pool == name for node_claim in plan.node_claims)
        if base.max_node_claims is not None and count > base.max_node_claims:
            violations.append(f"{count} machines of {name}, not {base.max_node_claims} at most")
    for name, new_node_claim in planned.items():
        remaining = {kind.name for kind in pending[name].types}
        if not set(new_node_claim.instance_types) <= remaining:
            violations.append(
                f"{name} lists {new_node_claim.instance_types}, of which only {remaining} fit"
            )
        if new_node_claim.requirements != pending[name].requirements:
            violations.append(
                f"{name} requires {new_node_claim.requirements}, not {pending[name].requirements}"
            )
    return violations


def _replay_placement(
    scheduler: ReferenceScheduler,
    pod: Pod,
    node: ExistingNode | PendingNodeClaim,
    key: Key,
    relaxation: int,
) -> list[str]:
    pod_info = scheduler.get_pod_info(pod, relaxation)
    topology = scheduler.get_topology(pod_info)
    if isinstance(node, ExistingNode):
        failures = reference.filter_existing_node(pod_info, topology, node)
        node.add_pod(pod_info)
        return [f"{key} on {node.name}: {failure}" for failure in failures]
    fit = reference.fit_node_claim(pod_info, topology, node)
    if not isinstance(fit, NodeClaimFit):
        return [f"{key} on {node.name}: {failure}" for failure in fit]
    node.add_pod(pod_info, fit.requirements, fit.types)
    return []
