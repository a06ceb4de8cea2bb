"""Keeps a search that found nothing from being repeated until something relevant changes.

A change is relevant if it edits the rules, or makes the nodes noticeably more worth removing. Until
then, only nodes that have become more promising are tried, each alone. Other changes are picked up
within five minutes. Losing this memory only makes the search run sooner.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import inf
from typing import NamedTuple

from unmoor.model.kinds import CAPACITY_BUFFERS, DISRUPTIONS, NODE_OVERLAYS, NODE_POOLS
from unmoor.model.moment import rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.consolidation.bounds import Bounds
from unmoor.policy.consolidation.search import DEFERRED, Search
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.consolidation.verdicts import find_causes
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import cooldown
from unmoor.policy.cost.objective import Objective
from unmoor.policy.cost.removal import Removal, get_billed_price
from unmoor.policy.modes.observe_mode import is_left_to_observer
from unmoor.policy.types import Candidate, RemovalRejection

MAX_SETTLED_S = 300.0
MIN_PODS = 200
"""With fewer pods to move, a search is quick and is simply repeated."""
RELEVANT_SHARE = 0.03
"""A gain of less than this share of the price is not noticeable."""


class _Prospect(NamedTuple):
    """A node's price, the part of it that a removal might gain, and what restricts the removal."""

    usd_per_h: float
    gain_usd_per_h: float
    restrictions: int

    def get_rise(self, earlier: _Prospect | None) -> float:
        if earlier is None or self.restrictions < earlier.restrictions:
            return self.usd_per_h
        return max(self.gain_usd_per_h - earlier.gain_usd_per_h, 0.0)


class _Settled(NamedTuple):
    """A search that found nothing. ``until`` is a monotonic time.

    ``causes`` says why each node stays, and has its prospect at the time when it was last tried.
    """

    until: float
    rules: object
    prospects: Mapping[str, _Prospect]
    causes: dict[str, tuple[_Prospect, RemovalRejection]]


class SearchMemory:
    """What this pass knows from the last search, if that found nothing.

    The next pass knows it too only after ``keep`` or ``record``.
    """

    def __init__(self, ctx: DisruptionContext, nodes: Sequence[Candidate]) -> None:
        self._ctx, self._nodes = ctx, nodes
        last = ctx.settled.pop(ctx.is_observing, None)
        self._last = last if isinstance(last, _Settled) else _Settled(-inf, None, {}, {})
        self._prospects = _get_if_settled(ctx, self._last, nodes)

    @property
    def is_settled(self) -> bool:
        """Whether nothing relevant has changed since that search."""
        return bool(self._prospects)

    def try_changed_nodes(self) -> Removal | None:
        """Try the nodes that are deferred or more promising, and update why they stay."""
        ctx, now, causes = self._ctx, self._prospects, self._last.causes
        wall = rfc3339(ctx.moment.wall)
        unchanged = {
            name
            for name, (earlier, cause) in causes.items()
            if name in now and now[name].get_rise(earlier) <= RELEVANT_SHARE * earlier.usd_per_h
            if cause is not DEFERRED
            if "until" not in cause.evidence or cause.evidence["until"] > wall
        }
        search, changed = Search(ctx), [c for c in self._nodes if c.node.name not in unchanged]
        if removal := search.run([Suggestion([candidate])] for candidate in changed):
            return removal
        for name, cause in find_causes(ctx, changed, search).items():
            causes[name] = now[name], cause
        return None

    def keep(self) -> dict[str, RemovalRejection]:
        """Keep the last search for the next pass, and return why each node stays, by name."""
        self._ctx.settled[self._ctx.is_observing] = self._last
        return {name: cause for name, (_, cause) in self._last.causes.items()}

    def record(self, causes: Mapping[str, RemovalRejection]) -> None:
        """Remember a new search that found nothing, if it tried every node and took long."""
        ctx, nodes = self._ctx, self._nodes
        if len(causes) != len(nodes) or sum(len(c.pods) for c in nodes) < MIN_PODS:
            return
        now, until = _get_prospects(ctx, nodes), ctx.moment.after(MAX_SETTLED_S)
        # A node that is briefly blocked is not new when it becomes a candidate again.
        known = {name: p for name, p in self._last.prospects.items() if ctx.view.node(name)}
        tried = {name: (now[name], cause) for name, cause in causes.items()}
        ctx.settled[ctx.is_observing] = _Settled(until, get_rules(ctx.view), known | now, tried)


def _get_if_settled(
    ctx: DisruptionContext, last: _Settled, nodes: Sequence[Candidate]
) -> dict[str, _Prospect]:
    """Return the prospects of the nodes, or none if something relevant has changed."""
    if ctx.moment.mono >= last.until or last.rules != get_rules(ctx.view):
        return {}
    now = _get_prospects(ctx, nodes)
    rise = sum(prospect.get_rise(last.prospects.get(name)) for name, prospect in now.items())
    return now if rise < RELEVANT_SHARE * sum(p.usd_per_h for p in now.values()) else {}


def _get_prospects(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> dict[str, _Prospect]:
    objective, stranded = ctx.get_cached(Objective), ctx.get_cached(Bounds).stranded
    prospects = {}
    for c in nodes:
        name, price = c.node.name, get_billed_price(ctx, [c]) or 0.0
        pods_usd_per_h = min(ctx.required_simulation.estimate_pod_cost(name), price)
        gain = objective.get_worth([c], price, pods_usd_per_h, 1) / objective.get_horizon_h([c])
        held = (not cooldown.filter_deletable(ctx, [c]), not cooldown.filter_replaceable(ctx, [c]))
        prospects[name] = _Prospect(price, gain, sum((name in stranded, bool(c.pods), *held)))
    return prospects


def get_rules(view: View) -> object:
    """Return the configuration and the commands. Any change to them calls for a new search."""
    commands = (c for c in view.sorted(DISRUPTIONS) if not is_left_to_observer(view, c))
    return get_configuration(view), [(command.uid, command.phase) for command in commands]


def get_configuration(view: View) -> object:
    return (
        view.settings,
        [(p.definition, p.metadata.annotations) for p in view.sorted(NODE_POOLS)],
        [overlay.spec for overlay in view.sorted(NODE_OVERLAYS)],
        [buffer.spec for buffer in view.sorted(CAPACITY_BUFFERS)],
    )
