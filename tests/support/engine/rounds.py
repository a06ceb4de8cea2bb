"""Simulates successive scheduling rounds: placed pods are bound, and new machines become nodes.

A machine becomes an uninitialized node with its cheapest offering. A label with several allowed
values gets the first.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from tests.support.engine.states import WEB, make_pods, make_state, solve
from unmoor.engine.cluster_state import ClusterState, NodeClaimTemplate, StateNode
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.engine.scheduling.instance_selection import cheapest_first
from unmoor.model import names
from unmoor.model.core.meta import Object
from unmoor.model.core.pod import Pod


class Rounds:
    """A cluster state to which each plan is applied."""

    def __init__(
        self, *parts: StateNode | NodeClaimTemplate, objects: Iterable[Object] = ()
    ) -> None:
        """Start with nodes and templates; ``objects`` are namespaces and storage."""
        self.state = make_state(*parts, objects=objects)
        self.number = 0

    def schedule(self, *pods: Pod) -> SchedulingResult:
        """Schedule these pods and bind the placed ones."""
        plan = solve(self.state, pods)
        self.state = _apply_plan(self.state, plan, pods, f"round-{self.number}")
        self.number += 1
        return plan

    def add(self, count: int, **attrs: Any) -> SchedulingResult:
        """Schedule ``count`` identical pods, named after this round."""
        return self.schedule(*make_pods(count, f"pod-{self.number}", **attrs))

    def set_templates(self, *templates: NodeClaimTemplate) -> None:
        """Replace the templates."""
        ordered = tuple(sorted(templates, key=lambda template: template.sort_key))
        self.state = msgspec.structs.replace(self.state, templates=ordered)

    def by_domain(self, key: str = names.ZONE, labels: Mapping[str, str] = WEB) -> dict[str, int]:
        """Count the pods with these labels by domain, omitting empty domains."""
        counts: Counter[str] = Counter()
        for node in self.state.nodes:
            if key in node.labels:
                counts[node.labels[key]] += sum(
                    labels.items() <= pod.metadata.labels.items() for pod in node.pods
                )
        return {domain: count for domain, count in counts.items() if count}

    def counts(self, key: str = names.ZONE, labels: Mapping[str, str] = WEB) -> list[int]:
        """Return the sorted counts of ``by_domain``."""
        return sorted(self.by_domain(key, labels).values())

    @property
    def nodes(self) -> list[str]:
        """The instance type of each launched node."""
        types = (node.labels.get(names.INSTANCE_TYPE) for node in self.state.nodes)
        return sorted(type_name for type_name in types if type_name is not None)


def _apply_plan(
    state: ClusterState, plan: SchedulingResult, pods: Iterable[Pod], prefix: str
) -> ClusterState:
    bound: dict[str, list[Pod]] = {}
    for pod in pods:
        target = plan.placements.get(pod.key)
        if target is not None:
            bound.setdefault(target, []).append(pod)
    existing = [
        msgspec.structs.replace(
            node, pods=(*node.pods, *_running(bound.get(node.name, ()), node.name))
        )
        for node in state.nodes
    ]
    joined = [
        _to_node(state, node_claim, f"{prefix}-{node_claim.name}", bound.get(node_claim.name, ()))
        for node_claim in plan.node_claims
    ]
    nodes = tuple(sorted((*existing, *joined), key=lambda node: node.sort_key))
    return msgspec.structs.replace(state, nodes=nodes)


def _to_node(
    state: ClusterState, machine: NewNodeClaim, name: str, pods: Iterable[Pod]
) -> StateNode:
    template = next(
        candidate for candidate in state.templates if candidate.node_pool == machine.node_pool
    )
    cheapest = cheapest_first(template.types, machine.requirements, machine.requests)[0]
    first = {
        requirement.key: min(requirement.values)
        for requirement in machine.requirements
        if requirement.values and not requirement.is_complement
    }
    labels = {
        **first,
        **cheapest.type.labels,
        names.ARCH: cheapest.type.arch,
        names.INSTANCE_TYPE: cheapest.type.name,
        names.ZONE: cheapest.offering.zone,
        names.CAPACITY_TYPE: cheapest.offering.capacity_type,
        names.HOSTNAME: name,
    }
    return StateNode(
        name=name,
        labels=labels,
        taints=template.taints,
        allocatable=cheapest.type.allocatable,
        daemon_reserved=template.daemon_overhead,
        pods=_running(pods, name),
        is_initialized=False,
        node_pool=template.node_pool,
    )


def _running(pods: Iterable[Pod], node_name: str) -> tuple[Pod, ...]:
    return tuple(
        msgspec.structs.replace(
            pod,
            spec=msgspec.structs.replace(pod.spec, node_name=node_name),
            status=msgspec.structs.replace(pod.status, phase="Running"),
        )
        for pod in pods
    )
