"""Keeps a search that found nothing from being repeated until something relevant changes.

A change is relevant if it edits the rules, or makes the nodes noticeably more worth removing. Until
then, only nodes that have become more promising are tried, each alone. Other changes are picked up
within five minutes. Losing this memory only makes the search run sooner.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from unmoor.model.kinds import CAPACITY_BUFFERS, DISRUPTIONS, NODE_OVERLAYS, NODE_POOLS
from unmoor.model.state.snapshot import View
from unmoor.policy.consolidation.bounds import Bounds
from unmoor.policy.consolidation.node_sets import generate_rounds
from unmoor.policy.consolidation.search import Search
from unmoor.policy.consolidation.target import Target
from unmoor.policy.disruption import cooldown
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.objective import Objective
from unmoor.policy.disruption.removal import Removal, get_billed_price
from unmoor.policy.disruption.types import Candidate, RemovalRejection
from unmoor.policy.disruption.work import SEARCH_BUDGET
from unmoor.policy.observe_mode import is_left_to_observer

MAX_SETTLED_S = 300.0
MIN_WORK = SEARCH_BUDGET / 50
"""A search that took less is simply repeated."""
RELEVANT_SHARE = 0.02
"""A gain of less than this share of the price is not noticeable."""


class _Prospect(NamedTuple):
    """A node's price, the part of it that a removal might gain, and what restricts the removal."""

    usd_per_h: float
    gain_usd_per_h: float
    restrictions: tuple[bool, ...]

    def get_rise(self, earlier: _Prospect | None) -> float:
        if earlier is None or earlier.restrictions != self.restrictions:
            return self.usd_per_h
        return max(self.gain_usd_per_h - earlier.gain_usd_per_h, 0.0)


class _Settled(NamedTuple):
    """The inputs and results of a search that found nothing. ``until`` is a monotonic time."""

    until: float
    rules: object
    prospects: Mapping[str, _Prospect]
    rejections: Mapping[str, RemovalRejection]


def search_if_changed(
    ctx: DisruptionContext, nodes: Sequence[Candidate], target: Target
) -> Removal | Mapping[str, RemovalRejection]:
    """Return the best removal, or else the rejections of single nodes by name."""
    if (known := _recall(ctx, nodes)) is not None:
        search, ctx.work.search = Search(ctx, known), 0.0
        if search.run(generate_rounds(ctx, nodes, target)) is None:
            return search.rejections
        ctx.work.search = SEARCH_BUDGET  # If one node can go, a larger set may be better.
    ctx.settled.pop(ctx.is_observing, None)
    search = Search(ctx, {})
    if removal := search.run(generate_rounds(ctx, nodes, target)):
        return removal
    if SEARCH_BUDGET - ctx.work.search >= MIN_WORK:
        lasting = {name: r for name, r in search.rejections.items() if "until" not in r.evidence}
        ctx.settled[ctx.is_observing] = _Settled(
            ctx.moment.after(MAX_SETTLED_S),
            _get_rules(ctx.view),
            _get_prospects(ctx, nodes),
            lasting,
        )
    return search.rejections


def _recall(
    ctx: DisruptionContext, nodes: Sequence[Candidate]
) -> dict[str, RemovalRejection] | None:
    """Return the rejections that still hold, or None if the cluster is not settled."""
    last = ctx.settled.get(ctx.is_observing)
    if not (
        isinstance(last, _Settled)
        and ctx.moment.mono < last.until
        and last.rules == _get_rules(ctx.view)
    ):
        return None
    now = _get_prospects(ctx, nodes)
    rises = {name: prospect.get_rise(last.prospects.get(name)) for name, prospect in now.items()}
    if sum(rises.values()) >= RELEVANT_SHARE * sum(p.usd_per_h for p in now.values()):
        return None
    return {
        name: rejection
        for name, rejection in last.rejections.items()
        if name in now and rises[name] < RELEVANT_SHARE * now[name].usd_per_h
    }


def _get_prospects(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> dict[str, _Prospect]:
    objective, stranded = ctx.get_cached(Objective), ctx.get_cached(Bounds).stranded
    prospects = {}
    for c in nodes:
        name, price = c.node.name, get_billed_price(ctx, [c]) or 0.0
        pods_usd_per_h = min(ctx.required_simulation.estimate_pod_cost(name), price)
        gain = objective.get_worth([c], price, pods_usd_per_h) / objective.get_horizon_h([c])
        held = (not cooldown.filter_deletable(ctx, [c]), not cooldown.filter_replaceable(ctx, [c]))
        prospects[name] = _Prospect(price, gain, (name in stranded, not c.pods, *held))
    return prospects


def _get_rules(view: View) -> object:
    return (
        view.settings,
        [(p.definition, p.metadata.annotations) for p in view.sorted(NODE_POOLS)],
        [overlay.spec for overlay in view.sorted(NODE_OVERLAYS)],
        [buffer.spec for buffer in view.sorted(CAPACITY_BUFFERS)],
        [(c.uid, c.phase) for c in view.sorted(DISRUPTIONS) if not is_left_to_observer(view, c)],
    )
