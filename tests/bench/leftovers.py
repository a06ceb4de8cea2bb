"""Finds what unmoor has left behind in a cluster, once its commands have had time to end."""

from collections.abc import Collection, Iterator

from unmoor.app.uninstall.findings import OWN_TAINTS
from unmoor.model import kinds, names
from unmoor.model.core.node import Node
from unmoor.model.core.taint import is_soft_taint
from unmoor.model.moment import MINUTE
from unmoor.model.state.snapshot import View
from unmoor.runtime.ports import Api, Clock

POLL_S, LIMIT_S = 2, 15 * MINUTE


def find_unscheduled_pods(view: View) -> set[str]:
    """Return the UIDs of pods without a node, such as a DaemonSet pod whose node is full."""
    return {pod.uid for pod in view.sorted(kinds.PODS) if not pod.node_name}


async def wait_for_cleanup(
    view: View, api: Api, clock: Clock, pool: str, unscheduled_before: Collection[str]
) -> list[str]:
    """Turn consolidation off so that no command starts, and return what outlasts the wait."""
    patch = {"spec": {"disruption": {"consolidateAfter": "Never"}}}
    await api.patch(kinds.NODE_POOLS.ref(pool), patch)
    end_s = clock.now().mono + LIMIT_S
    while any(find_leftovers(view, unscheduled_before)) and clock.now().mono < end_s:
        await clock.sleep(POLL_S)
    return list(find_leftovers(view, unscheduled_before))


def find_leftovers(view: View, unscheduled_before: Collection[str]) -> Iterator[str]:
    for command in view.sorted(kinds.DISRUPTIONS):
        if command.is_running:
            yield f"Disruption {command.name} is still in phase {command.phase}"
    for node in view.sorted(kinds.NODES):
        yield from (f"Node {node.name} {mark}" for mark in _list_marks(node))
    for claim in view.sorted(kinds.NODE_CLAIMS):
        if names.REPLACEMENT_FOR in claim.metadata.annotations:
            yield f"NodeClaim {claim.name} is still marked as a replacement"
        if claim.is_deleting or not claim.is_initialized:
            yield f"NodeClaim {claim.name} is being deleted, or was never initialized"
    pods = (p for p in view.sorted(kinds.PODS) if p.node_name or p.uid not in unscheduled_before)
    for pod in pods:
        if pod.is_released:
            yield f"Pod {pod.name} is still released for a surge"
        elif not (pod.is_ready or pod.is_terminal):
            yield f"Pod {pod.name} is not ready"


def _list_marks(node: Node) -> Iterator[str]:
    for taint in node.spec.taints:
        if taint.key in {*OWN_TAINTS, names.TO_BE_DELETED} and not is_soft_taint(taint):
            yield f"has the taint {taint.key}"
    if node.spec.unschedulable:
        yield "is cordoned"
    if node.disruption:
        yield f"has the annotation {names.DISRUPTION}"
    if names.EXCLUDE_FROM_LOAD_BALANCERS in node.metadata.labels:
        yield "is excluded from load balancers"
