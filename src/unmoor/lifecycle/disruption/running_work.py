"""Taints the nodes that wait for their work to finish, and reports malformed restart costs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from unmoor.lifecycle.effects import AnyEffect, Patch, Publish, patch_if_unchanged
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.kinds import object_ref
from unmoor.policy import pods
from unmoor.policy.disruption import running_work
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.methods import waiting
from unmoor.policy.methods.waiting import WaitingNode

MAX_WRITES_PER_PASS = 50


def add_taints(ctx: DisruptionContext, started: Iterable[WaitingNode]) -> Iterator[AnyEffect]:
    for found in [*started][:MAX_WRITES_PER_PASS]:
        node = found.candidate.node
        yield patch_taints(waiting.with_taint(node, ctx.moment), "waiting for its pods to finish")
        message = waiting.describe_start(ctx.view, found, ctx.moment)
        yield Publish(regarding=object_ref(node), reason="WaitingForPods", message=message)


def remove_taints(nodes: Iterable[Node]) -> Iterator[AnyEffect]:
    for node in [*nodes][:MAX_WRITES_PER_PASS]:
        yield patch_taints(waiting.with_taint(node, None), "no longer waiting for its pods")


def patch_taints(node: Node, cause: str) -> Patch:
    body = {"spec": {"taints": msgspec.to_builtins(node.spec.taints) or None}}
    return patch_if_unchanged(node, body, cause=cause)


def report_malformed_costs(
    ctx: DisruptionContext, reported: frozenset[str]
) -> tuple[tuple[Publish, ...], frozenset[str]]:
    """Return one event for each workload and value that is not ``reported``, and the new set."""
    events: dict[str, Publish] = {}
    cache = ctx.candidate_cache
    for node in filter(cache.get_node_claim, cache.nodes):
        for pod in cache.get_work_pods(node.name):
            if problem := running_work.describe_malformed_cost(pod):
                workload = " ".join(pods.get_workload(ctx.view, pod))
                event = Publish(
                    regarding=object_ref(pod),
                    reason="InvalidRestartCost",
                    message=f"{workload}: {problem}; {running_work.RESTART_COST_REMEDY}",
                    is_warning=True,
                )
                events.setdefault(
                    f"{workload} {pod.metadata.annotations[names.RESTART_COST]}", event
                )
    new = [key for key in events if key not in reported][:MAX_WRITES_PER_PASS]
    return tuple(events[key] for key in new), reported.intersection(events).union(new)
