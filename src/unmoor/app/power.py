"""Queries a fencing plug-in for the nodes of a cluster, for ``unmoor power``."""

import asyncio
from typing import NamedTuple

from unmoor.app.connect import connect
from unmoor.errors import Failure
from unmoor.model.core.node import Node
from unmoor.model.fencing import PowerState, build_fencing_target
from unmoor.model.kinds import NODES
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.errors import to_problem
from unmoor.runtime.paging import list_pages
from unmoor.runtime.ports import Fencing, PortError
from unmoor.runtime.reconcile.interpreter import MAX_CONCURRENT_REQUESTS, NODE_PAGE_SIZE


class NodePower(NamedTuple):
    """What the plug-in reports for one node. ``problem`` is "" if that can be relied on."""

    node: str
    power: PowerState
    problem: str = ""


async def read_power_states(
    kubeconfig: str, context: str, fencing: Fencing, selected: set[str]
) -> list[NodePower]:
    """Query the selected nodes, or all if none is selected. Raises Failure."""
    nodes: dict[str, Node] = {}
    async with connect(kubeconfig, context, SystemClock()) as api:
        async for page in list_pages(api, NODES, limit=NODE_PAGE_SIZE):
            nodes |= {node.name: node for node in page.items}
    if missing := selected - nodes.keys():
        raise Failure(f"node/{min(missing)} does not exist: check the name and --context")
    if not nodes:
        raise Failure("the cluster has no nodes: check --context")
    calls = asyncio.Semaphore(MAX_CONCURRENT_REQUESTS)
    return await asyncio.gather(
        *(_query(fencing, nodes[name], calls) for name in sorted(selected or nodes))
    )


async def _query(fencing: Fencing, node: Node, calls: asyncio.Semaphore) -> NodePower:
    try:
        async with calls:
            state = await fencing.power_state(build_fencing_target(node))
    except PortError as error:
        return NodePower(node.name, PowerState.UNKNOWN, to_problem(error).message)
    problem = ""
    if state is PowerState.UNKNOWN:
        problem = "the plug-in gives no cause; check that it knows this node"
    elif state is PowerState.OFF and node.is_ready:
        problem = "the node is Ready; unless it has just gone down, this is another machine"
    return NodePower(node.name, state, problem)
