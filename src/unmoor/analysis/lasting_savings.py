"""Computes how much of a pool's savings has lasted, given the nodes that were launched later.

A pool that grows and shrinks all day has the same capacity removed again and again, so the plain
sum of its commands' savings grows without limit. So the price of each new node, other than a
replacement, is subtracted from the savings made before its launch.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.formatting import parse_usd
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import View
from unmoor.policy.cost.savings import NodePricer


class ScaleUpNode(NamedTuple):
    """A node that was not launched as a replacement. An unknown time or price is None."""

    pool: str
    launched_at: datetime | None
    price_usd_per_h: float | None


class CommandSaving(NamedTuple):
    """What one command saved in a pool, and when it ran."""

    started_at: datetime
    finished_at: datetime
    usd_per_h: float
    is_selected: bool = True


def list_scale_up_nodes(view: View) -> list[ScaleUpNode]:
    """Return the scale-up nodes that exist, and those that a recorded command has removed."""
    commands = [
        c for c in view.sorted(DISRUPTIONS) if c.is_running or c.phase is DisruptionPhase.SUCCEEDED
    ]
    replacements = {new.name for command in commands for new in command.replacements}
    pricer, by_uid = NodePricer(view), {}
    for node in view.present_nodes():
        claim, created_at = view.node_claim_for_node(node), node.metadata.creation_timestamp
        if claim is not None and claim.name not in replacements:
            by_uid[node.uid] = ScaleUpNode(node.node_pool_name, created_at, pricer.get_price(node))
    for command in commands:
        by_uid.update(_list_removed(command, replacements))
    return list(by_uid.values())


def _list_removed(command: Disruption, replacements: set[str]) -> Iterator[tuple[str, ScaleUpNode]]:
    actual = command.status.actual
    priced = {node.name: node for node in actual.nodes} if actual else {}
    pools = {name: pool for pool, share in command.spec.node_pools.items() for name in share.nodes}
    for ref in command.nodes:
        if (node := priced.get(ref.name)) and ref.node_claim not in replacements:
            price = parse_usd(node.price_usd_per_hour)
            yield ref.uid, ScaleUpNode(pools.get(ref.name, ""), node.launched_at, price)


def compute_totals(
    savings: Sequence[CommandSaving], nodes: Iterable[ScaleUpNode]
) -> list[tuple[datetime, float]]:
    """Return each time at which the selected commands' lasting saving changed, with its new value.

    A launch undoes the same fraction of every earlier saving, whether it is selected or not.
    """
    changes = [(s.finished_at, False, s.usd_per_h, s.is_selected) for s in savings]
    for _, at, price in nodes:
        if at is not None and price is not None:
            # A node that is launched during a command may be for the pods that it evicts.
            ends = (s.finished_at for s in savings if s.started_at <= at <= s.finished_at)
            changes.append((min(ends, default=at), True, price, False))
    totals, total, selected = [], 0.0, 0.0
    for at, is_launch, amount, is_selected in sorted(changes):
        if not is_launch:
            total += amount
            if is_selected:
                selected += amount
                totals.append((at, selected))
        elif total > 0:
            share, total = selected / total, max(total - amount, 0.0)
            if share:
                selected = share * total
                totals.append((at, selected))
    return totals


def count_unknown(savings: Sequence[CommandSaving], nodes: Iterable[ScaleUpNode]) -> int:
    """Count the nodes that may have undone a saving, but lack a launch time or a price."""
    since = min(saving.started_at for saving in savings if saving.is_selected)
    return sum(at is None or (at >= since and price is None) for _, at, price in nodes)
