"""Keeps moved pods and replacements out of the capacity blocks that end soon.

A block looks free, so consolidation would otherwise fill it just before it ends, and would move
back the pods that expiration has moved out.
"""

from collections.abc import Iterator
from datetime import datetime

from unmoor.drain.deadlines import capacity_blocks
from unmoor.drain.deadlines.capacity_blocks import CapacityBlock
from unmoor.engine.node_classes import find_template
from unmoor.model import names
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_CLAIMS, NODE_POOLS, NODES
from unmoor.model.moment import HOUR, MIN_TIME, add_seconds, rfc3339
from unmoor.model.requirement import NOT_IN, Requirement, Requirements
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.expiration.expiry import get_expiry
from unmoor.policy.schedules import windows

MIN_STAY_S = 2 * HOUR
"""A pod moves into a block only if it can stay this long before it has to leave again."""


class EndingBlocks:
    """The blocks whose nodes are due for replacement, or will be within ``MIN_STAY_S``."""

    def __init__(self, view: View, now: datetime) -> None:
        self._view = view
        self._blocks = {block.id: block for block in _list_ending(view, now)}

    def list_nodes(self) -> list[str]:
        nodes = self._view.sorted(NODES) if self._blocks else ()
        found = ((n, capacity_blocks.find_block(self._view, n.metadata.labels)) for n in nodes)
        return [node.name for node, block in found if block and block.id in self._blocks]

    def get_offerings(self) -> dict[str, str]:
        """Return the offerings that have no other reservation, each with the end of its block."""
        ending = {block.offering: rfc3339(block.deleted_at) for block in self._blocks.values()}
        for reservation in capacity_blocks.list_reservations(self._view):
            if reservation.is_active and reservation.id not in self._blocks:
                ending.pop(capacity_blocks.get_offering(reservation), None)
        return ending

    def exclude(self, pool: NodePool, requirements: Requirements) -> Requirements:
        """Return requirements with which Karpenter launches a NodeClaim in none of the blocks."""
        selected = _list_selected(self._view, pool)
        if not (ending := sorted(selected & self._blocks.keys())):
            return requirements
        excluded = Requirement.parse(names.CAPACITY_TYPE, NOT_IN, [names.RESERVED])
        if selected - self._blocks.keys():
            excluded = Requirement.parse(names.RESERVATION_ID, NOT_IN, ending)
        return Requirements.all_of([*requirements, excluded])


def _list_selected(view: View, pool: NodePool) -> set[str]:
    node_class = find_template(view, pool)
    listed = node_class.status.capacity_reservations if node_class else None
    return {reservation.id for reservation in listed or ()}


def _list_ending(view: View, now: datetime) -> Iterator[CapacityBlock]:
    blocks = [*filter(None, map(capacity_blocks.to_block, capacity_blocks.list_reservations(view)))]
    if not blocks:
        return
    yield from (b for b in blocks if _get_due_time(view, b) <= add_seconds(now, MIN_STAY_S))
    # The limits of a pool and the windows of pods can make single nodes due earlier.
    for claim in view.all(NODE_CLAIMS).values():
        if names.is_reserved(claim.metadata.labels):
            pool = view.node_pool(claim.node_pool_name)
            due = get_expiry(view, claim, pool, now) if pool else None
            if due and due.block and due.due_at <= now:
                yield due.block


def _get_due_time(view: View, block: CapacityBlock) -> datetime:
    """Return when the lead time begins, or else the last window before it."""
    latest = add_seconds(block.deleted_at, -(view.settings.expiration_lead_time_s or 0.0))
    pools = (pool for pool in view.sorted(NODE_POOLS) if block.id in _list_selected(view, pool))
    starts = (windows.find_last_open_time(p, budgets.EXPIRED, MIN_TIME, latest) for p in pools)
    return min(filter(None, starts), default=latest)
