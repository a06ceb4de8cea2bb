"""The exact answer to ``liquid``, by linear programming (the extra ``optimize``).

How much of each node stays, how much is bought of each offer, and how much of each group of pods
flows where. A node with a pod that fits nowhere else stays as a whole. Of offers, those that
another beats at every resource by price, and that takes all whom they take, are left out first.

Few flows are in an optimum, so it is found by column generation: begin with none (all nodes stay),
and add those with a negative reduced cost until there is no such flow.

Must not: be imported where nobody asked for it; numpy and the solver take a quarter of a second.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray

from unmoor.engine.liquid import Home, Liquid, Offer
from unmoor.model.resources import Resources

Amounts: TypeAlias = NDArray[np.float64]
Flags: TypeAlias = NDArray[np.bool_]
Numbers: TypeAlias = NDArray[np.int64]

FLOWS_MAX = 400_000
"""The time to solve grows faster than the flows do."""
ENTERING_MAX = 16
"""So many flows of each group are added in one round."""
REDUCED_COST_TOLERANCE = 1e-9
"""USD per hour and pod; HiGHS itself stops at 1e-7."""
_PRIMAL_SIMPLEX = 4
"""HiGHS's ``simplex_strategy``: with more columns, the last basis is still primal feasible."""
_SCATTER = 2654435761
"""The factor of a multiplicative hash of 32 bits."""
INSTALL = "pip install 'unmoor[optimize]'"


class NoSolver(Exception):
    """The extra ``optimize`` is not installed."""


class Unsolved(Exception):
    """The solver has not found the optimum."""


def least_usd_per_h(asked: Liquid, flows_max: int = FLOWS_MAX) -> float:
    """Return what it costs at the least. Raises NoSolver with the remedy, Unsolved with why.

    ``flows_max``: of groups of pods to places; more are not tried.
    """
    program = _Program(asked, flows_max)
    return asked.kept_usd_per_h + program.solve()


class _Program:
    """Columns, rows and entries, which are gathered part by part."""

    def __init__(self, asked: Liquid, flows_max: int) -> None:
        self._asked = asked
        self._flows_left = flows_max
        names = sorted({name for one in asked.groups for name in one.requests})
        requests = _amounts((one.requests for one in asked.groups), names)
        scale = np.maximum(requests.max(axis=0, initial=0.0), 1.0)
        self._requests = requests / scale
        self._names, self._scale = names, scale
        self._sites = max((one.site for one in asked.homes), default=-1) + 1
        self._going = [one for one in asked.homes if one.may_go]
        self._costs: list[Amounts] = []
        self._lower: list[Amounts] = []
        self._upper: list[Amounts] = []
        self._entries: list[tuple[Numbers, Numbers, Amounts]] = []
        self._flows: list[tuple[Numbers, Numbers]] = []
        """The columns that are flows, and the group of each."""
        self._columns = 0
        self._lower_of_rows: list[Amounts] = []
        self._upper_of_rows: list[Amounts] = []
        self._rows = 0
        self._build()

    def _build(self) -> None:
        count = self._counts()
        of_groups = self._new_rows(count.sum(axis=1), np.inf)  # Everybody is somewhere.
        stuck = self._stuck(count)
        homes = self._new_columns(_prices(self._going), least=stuck.astype(np.float64), most=1.0)
        group, home = count.nonzero()
        self._put(of_groups[group], homes[home], count[group, home])
        self._put_sites(of_groups, homes)
        self._put_offers(of_groups, homes)

    def _counts(self) -> Amounts:
        found = np.zeros((len(self._asked.groups), len(self._going)))
        for at, home in enumerate(self._going):
            for group, count in home.pods.items():
                found[group, at] = count
        return found

    def _stuck(self, count: Amounts) -> Flags:
        """Nodes with a pod that would fit nowhere else, as they are: none of them goes in part."""
        every = self._asked.homes
        fitting = self._fitting(
            self._allowed("sites", self._sites)[:, _sites(every)],
            self._scaled(one.free for one in every),
        )
        places = fitting.sum(axis=1)
        if any(one.may_be_replaced for one in self._going):
            room = self._scaled(one.room for one in self._asked.offers)
            places += self._fitting(self._allowed("offers", len(room)), room).sum(axis=1)
        goes = np.array([one.may_go for one in every], dtype=bool)
        elsewhere = places[:, None] - fitting[:, goes]
        return np.asarray(((count > 0) & (elsewhere == 0)).any(axis=0), dtype=bool)

    def _put_sites(self, of_groups: Numbers, homes: Numbers) -> None:
        """What flows to the nodes of a site finds room on those that stay."""
        every, count = self._asked.homes, self._sites
        free = np.maximum(self._scaled(one.free for one in every), 0.0)
        site = _sites(every)
        goes = np.array([one.may_go for one in every], dtype=bool)
        there = np.zeros((count, len(self._names)))
        np.add.at(there, site[~goes], free[~goes])
        largest = np.zeros((count, len(self._names)))
        np.maximum.at(largest, site, free)
        rows = self._room_rows(there)
        at, what = free[goes].nonzero()
        self._put(rows[site[goes][at], what], homes[at], -free[goes][at, what])
        self._flow(of_groups, rows, self._fitting(self._allowed("sites", count), largest))

    def _put_offers(self, of_groups: Numbers, homes: Numbers) -> None:
        """What flows to what is bought finds room there; that costs no more than what goes."""
        every = self._asked.offers
        room = self._scaled(one.room for one in every)
        fitting = self._fitting(self._allowed("offers", len(every)), room)
        price = _prices(every)
        left = _useful(room, price, fitting)
        room, price, fitting = room[left], price[left], fitting[:, left]
        bought = self._new_columns(price, most=np.inf)
        rows = self._room_rows(np.zeros_like(room))
        at, what = room.nonzero()
        self._put(rows[at, what], bought[at], -room[at, what])
        self._flow(of_groups, rows, fitting)
        replaced = np.array([one.may_be_replaced for one in self._going], dtype=bool)
        paid = _prices(self._going)[replaced]
        [purse] = self._new_rows(np.array([-np.inf]), float(paid.sum()))
        self._put(np.full(len(left), purse), bought, price)
        self._put(np.full(len(paid), purse), homes[replaced], paid)

    def _allowed(self, which: str, count: int) -> Flags:
        """Who may be where, by group."""
        of_kind = np.zeros((len(self._asked.kinds), count), dtype=bool)
        for at, kind in enumerate(self._asked.kinds):
            of_kind[at, sorted(kind.sites if which == "sites" else kind.offers)] = True
        kinds: Numbers = np.array([one.kind for one in self._asked.groups], dtype=np.int64)
        found: Flags = of_kind[kinds]
        return found

    def _fitting(self, allowed: Flags, room: Amounts) -> Flags:
        """Of these, who finds room when nobody else is there."""
        found = allowed.copy()
        for what in range(len(self._names)):
            found &= self._requests[:, what, None] <= room[None, :, what]
        return found

    def _flow(self, of_groups: Numbers, rows: Numbers, fitting: Flags) -> None:
        """So much of a group goes there, and takes its room."""
        group, place = fitting.nonzero()
        self._flows_left -= len(group)
        if self._flows_left < 0:
            raise Unsolved("there are too many kinds of pods and nodes for a linear program")
        flows = self._new_columns(np.zeros(len(group)), most=np.inf)
        self._flows.append((flows, group))
        self._put(of_groups[group], flows, np.ones(len(group)))
        taken = self._requests[group]
        at, what = taken.nonzero()
        self._put(rows[place[at], what], flows[at], taken[at, what])

    def _room_rows(self, there: Amounts) -> Numbers:
        """One for each place and resource."""
        return self._new_rows(np.full(there.size, -np.inf), there.ravel()).reshape(there.shape)

    def _scaled(self, parts: Iterable[Resources]) -> Amounts:
        found: Amounts = _amounts(parts, self._names) / self._scale
        return found

    def _new_columns(self, costs: Amounts, *, most: float, least: Amounts | float = 0.0) -> Numbers:
        first, self._columns = self._columns, self._columns + len(costs)
        self._costs.append(costs)
        self._lower.append(np.broadcast_to(least, costs.shape))
        self._upper.append(np.full(len(costs), most))
        return np.arange(first, self._columns)

    def _new_rows(self, lower: Amounts, upper: Amounts | float) -> Numbers:
        first, self._rows = self._rows, self._rows + len(lower)
        self._lower_of_rows.append(lower)
        self._upper_of_rows.append(np.broadcast_to(upper, lower.shape))
        return np.arange(first, self._rows)

    def _put(self, rows: Numbers, columns: Numbers, values: Amounts) -> None:
        self._entries.append((rows, columns, values))

    def solve(self) -> float:
        """Return the least cost of what may go and what is bought."""
        if not self._columns:
            return 0.0
        try:
            import highspy  # noqa: PLC0415 - an extra
            from highspy._core import _Highs  # noqa: PLC0415 - its own class prints who it is
        except ImportError as error:
            raise NoSolver(f"highspy is not installed: {INSTALL}") from error
        rows, columns, values = (np.concatenate(part) for part in zip(*self._entries, strict=True))
        order = np.lexsort((rows, columns))
        rows, columns, values = rows[order], columns[order], values[order]
        costs, lower, upper = map(np.concatenate, (self._costs, self._lower, self._upper))
        flows, groups = (np.concatenate(part) for part in zip(*self._flows, strict=True))
        program = highspy.HighsLp()
        program.num_row_ = self._rows
        program.row_lower_ = np.concatenate(self._lower_of_rows)
        program.row_upper_ = np.concatenate(self._upper_of_rows)
        solver = _Highs()
        solver.setOptionValue("output_flag", False)
        solver.setOptionValue("threads", 1)
        solver.setOptionValue("solver", "simplex")
        solver.setOptionValue("simplex_strategy", _PRIMAL_SIMPLEX)
        solver.passModel(program)
        new = np.setdiff1d(np.arange(self._columns), flows, assume_unique=True)
        while len(new):
            at = np.flatnonzero(np.isin(columns, new, kind="table"))
            starts = np.searchsorted(columns[at], new).astype(np.int32)
            matrix = (len(at), starts, rows[at].astype(np.int32), values[at])
            added = solver.addCols(len(new), costs[new], lower[new], upper[new], *matrix)
            if added == highspy.HighsStatus.kError:
                raise Unsolved("an amount or a price is too large for the solver")
            solver.run()
            status = solver.getModelStatus()
            if status != highspy.HighsModelStatus.kOptimal:
                raise Unsolved(f"the solver ended with {solver.modelStatusToString(status)}")
            duals = np.array(solver.getSolution().row_dual)
            reduced = costs - np.bincount(columns, duals[rows] * values, self._columns)
            enters = _entering(reduced[flows], groups)
            new, flows, groups = flows[enters], flows[~enters], groups[~enters]
        return float(solver.getInfo().objective_function_value)


def _entering(reduced: Amounts, groups: Numbers) -> Flags:
    """Return which flows to add: of each group, those with the lowest negative reduced cost."""
    at = np.flatnonzero(reduced < -REDUCED_COST_TOLERANCE)
    # Ties are scattered, or all groups would compete for the same few places.
    at = at[np.lexsort((at * _SCATTER % 2**32, reduced[at], groups[at]))]
    rank = np.arange(len(at)) - np.searchsorted(groups[at], groups[at])
    found = np.zeros(len(reduced), dtype=bool)
    found[at[rank < ENTERING_MAX]] = True
    return found


def _useful(room: Amounts, price: Amounts, fitting: Flags) -> list[int]:
    """Return the offers that no other makes superfluous."""
    per_usd = room / price[:, None]
    takes = np.packbits(fitting.T, axis=1)
    left = np.lexsort((np.arange(len(price)), -fitting.sum(axis=0), -per_usd.sum(axis=1)))
    left, kept = left[takes[left].any(axis=1)], []
    while len(left):
        best, left = int(left[0]), left[1:]
        kept.append(best)
        worse = np.flatnonzero((per_usd[best] >= per_usd[left]).all(axis=1))
        left = np.delete(left, worse[~(takes[left[worse]] & ~takes[best]).any(axis=1)])
    return sorted(kept)


def _amounts(parts: Iterable[Resources], names: Sequence[str]) -> Amounts:
    listed = [[one.get(name, 0) for name in names] for one in parts]
    return np.array(listed, dtype=np.float64).reshape(len(listed), len(names))


def _sites(homes: Sequence[Home]) -> Numbers:
    return np.array([one.site for one in homes], dtype=np.int64)


def _prices(parts: Sequence[Home | Offer]) -> Amounts:
    return np.array([one.price_usd_per_h for one in parts], dtype=np.float64)
