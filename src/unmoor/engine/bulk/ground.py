"""Standing nodes as rows: what is free, who is there, and which of them a kind of pod may use.

Must not: know machines that are not there yet.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import TypeAlias

import numpy as np

from unmoor.engine import judge
from unmoor.engine.bulk.crowd import Ask, Crowd
from unmoor.engine.bulk.numbering import Domains, Numbering
from unmoor.engine.bulk.shapes import Amounts, Flags, amounts
from unmoor.engine.bulk.tallies import Counts
from unmoor.engine.held import collisions
from unmoor.engine.persons import Person
from unmoor.engine.scene import Place
from unmoor.engine.sites import Occupancy, Standing, Tenants
from unmoor.engine.volumes import claims_of
from unmoor.engine.wish import Wish
from unmoor.model import taint
from unmoor.model.node_selector import FIELD_NAME
from unmoor.model.resources import Resources
from unmoor.model.taint import Taint

Listed: TypeAlias = tuple[Person, Counts, Counts]
"""A person, the rows where it is, and how many of it are there."""


class Ground:
    """The standing nodes, in the order in which they are tried."""

    def __init__(
        self, there: Sequence[Occupancy], columns: Sequence[str], crowd: Crowd, known: Tenants
    ) -> None:
        """Look at each node once. ``known``: what was found out about pods."""
        self.places = [one.place for one in there]
        self.count = len(there)
        self.sites: dict[int, Standing] = {}
        """The nodes whose host ports or volumes were asked about, by row: mostly a few."""
        self._known = known
        self.gone: dict[int, tuple[tuple[Person, int], ...]] = {}
        """Rows that are not there in this simulation, and who was on them."""
        self._before: dict[int, Amounts] = {}
        """What was free, by row, where pods have been placed."""
        self._emptier: dict[int, Standing] = {}
        self._to_come: dict[int, list[Wish]] = {}
        """Pods placed on a node that nobody has looked at since."""
        self._claims: dict[tuple[str, str], set[int]] | None = None
        self._crowd = crowd
        self._columns = columns
        self.free = np.asfortranarray(amounts([one.free for one in there], columns))
        """Column by column: all rows are asked about one after the other."""
        self._free_at_first = self.free.copy(order="F")
        """The same before anybody is placed."""
        overdrawn = [_is_overdrawn(one.free) for one in there]
        self._is_overdrawn: Flags = np.array(overdrawn, dtype=bool).reshape(self.count)
        self.is_open: Flags = ~self._is_overdrawn
        self._on: dict[int, tuple[tuple[Person, int], ...]] = {}
        self._codes: dict[str, Counts] = {}
        self._labels: dict[str, Counts] = {}
        self._kinds: dict[int, Flags] = {}
        self._wanted: dict[bytes, Flags] = {}
        self._groups: dict[tuple[frozenset[str], bool], tuple[Counts, Counts]] = {}
        self.people = _people(self.places, crowd)
        self._grounds = _numbers([*map(judge.shown_by, self.places)])

    def renew(self, sites: Mapping[int, Standing], *, have_other_volumes: bool) -> None:
        """Have these in their rows from now on: the same nodes with other pods.

        ``have_other_volumes``: pods with volumes are among those who have come or gone.
        """
        rows = np.array(list(sites), dtype=np.int64)
        for at, site in sites.items():
            self.sites[at], self.places[at] = site, site.place
            self._on.pop(at, None)
        free = amounts([site.free for site in sites.values()], self._columns)
        self.free[rows] = self._free_at_first[rows] = free
        self._is_overdrawn[rows] = [_is_overdrawn(site.free) for site in sites.values()]
        self.is_open[rows] = ~self._is_overdrawn[rows]
        if have_other_volumes:
            self._claims = None

    def list_anew(self, person: Person, rows: Mapping[int, int]) -> None:
        """Have so many more of a person in these rows than before, or fewer."""
        where: dict[int, int] = {}
        if person.number in self.people:
            _, at_first, times = self.people[person.number]
            where = dict(zip(at_first.tolist(), times.tolist(), strict=True))
        for at, more in rows.items():
            where[at] = where.get(at, 0) + more
        left = {at: count for at, count in where.items() if count}
        self.people[person.number] = _listed(person, left)

    def codes(self, domains: Domains) -> Counts:
        """Return the domain of each node, -1 where it has no such label."""
        found = self._codes.get(domains.key)
        if found is None:
            values = [place.labels.get(domains.key) for place in self.places]
            listed = [-1 if value is None else domains.of(value) for value in values]
            found = self._codes[domains.key] = np.array(listed, dtype=np.int64)
        return found

    def may_use(self, ask: Ask) -> Flags:
        """Return which nodes the pod may use, however full they are and whoever is there."""
        found = self._kinds.get(ask.kind)
        if found is None:
            firsts, group = self._alike(ask.wish, with_taints=True)
            answers = [not judge.node_refusals(ask.wish, place) for place in firsts]
            found = self._kinds[ask.kind] = np.array(answers, dtype=bool)[group]
        return found

    def is_wanted(self, wish: Wish, content: bytes) -> Flags:
        """Return which nodes the pod asks for, preferences and taints aside."""
        found = self._wanted.get(content)
        if found is None:
            firsts, group = self._alike(wish, with_taints=False)
            answers = [judge.is_wanted(wish, place) for place in firsts]
            found = self._wanted[content] = np.array(answers, dtype=bool)[group]
        return found

    def _alike(self, wish: Wish, *, with_taints: bool) -> tuple[list[Place], Counts]:
        """Group the nodes by what the wish looks at: one node of each group, each row's group."""
        keys = frozenset(judge.labels_looked_at(wish))
        if FIELD_NAME in keys:
            return self.places, np.arange(self.count)
        if (keys, with_taints) not in self._groups:
            code = self._grounds if with_taints else np.zeros(self.count, dtype=np.int64)
            for values in map(self._values, sorted(keys)):
                _, code = np.unique(code * self.count + values, return_inverse=True)
            self._groups[keys, with_taints] = (np.unique(code, return_index=True)[1], code)
        firsts, group = self._groups[keys, with_taints]
        return [self.places[at] for at in firsts.tolist()], group

    def _values(self, key: str) -> Counts:
        found = self._labels.get(key)
        if found is None:
            found = _numbers([place.labels.get(key) for place in self.places])
            self._labels[key] = found
        return found

    def candidates(self, ask: Ask, start: int) -> Counts:
        """Return which rows from ``start`` on may take the pod, as labels, taints and room go."""
        found = self.may_use(ask)[start:] & self.is_open[start:]
        for column, amount in ask.asked:
            found &= self.free[start:, column] >= amount
        return found.nonzero()[0] + start

    def had_room(self, ask: Ask) -> Flags:
        """Return the same as it was before the simulation: it has become no more since."""
        found: Flags = self.may_use(ask) & ~self._is_overdrawn
        for column, amount in ask.asked:
            found &= self._free_at_first[:, column] >= amount
        return found

    def kept_room(self, rows: Sequence[int], asked: Amounts) -> Flags:
        """Return for each of these rows whether what is asked of it fitted before the simulation.

        ``asked``: row by row; which nodes may be used has to be known.
        """
        at = np.array(rows, dtype=np.int64)
        fits = (self._free_at_first[at] >= asked) | (asked <= 0)
        return np.asarray(fits.all(axis=1) & ~self._is_overdrawn[at])

    def takes(self, at: int, ask: Ask) -> bool:
        """Return whether one row is open and has room now."""
        if not self.is_open[at]:
            return False
        for column, amount in ask.asked:  # noqa: SIM110 - a generator doubles the time
            if self.free.item(at, column) < amount:
                return False
        return True

    def is_free(self, at: int, ask: Ask) -> bool:
        """True when nobody on the node holds what the pod would hold."""
        return not ask.wish.held or not collisions(ask.wish.held, self.site(at).held)

    def has_volume_room(self, at: int, ask: Ask) -> bool:
        """True when the node can attach what the pod needs."""
        needs, room = ask.wish.needs, self.places[at].volume_room
        if not needs or not room or not any(need.driver for need in needs):
            return True
        site = self.site(at)
        return not judge.attach_refusals(needs, site.attached, site.place.volume_room)

    def take_away(self, rows: Iterable[int]) -> None:
        """Simulate without these nodes and their pods, until ``undo``."""
        for at in rows:
            self.is_open[at] = False
            self.gone[at] = self._people_on(at)

    def _people_on(self, at: int) -> tuple[tuple[Person, int], ...]:
        found = self._on.get(at)
        if found is None:
            people = Counter(self._crowd.numbers_on(self.places[at]))
            known = self._crowd.persons.all
            found = tuple((known[number], times) for number, times in people.items())
            self._on[at] = found
        return found

    def undo(self) -> None:
        """Be as before the simulation."""
        for at, free in self._before.items():
            self.free[at] = free
        self.sites |= self._emptier
        for at in self.gone:
            self.is_open[at] = not self._is_overdrawn[at]
        self._before, self._emptier, self._to_come, self.gone = {}, {}, {}, {}

    def is_claimed(self, namespace: str, claim: str) -> bool:
        """True when a pod on a standing node uses this claim."""
        if self._claims is None:
            self._claims = {}
            for at, place in enumerate(self.places):
                for pod in place.pods:
                    for one in claims_of(pod) if pod.spec.volumes else ():
                        self._claims.setdefault((pod.namespace, one), set()).add(at)
        if any(at not in self.gone for at in self._claims.get((namespace, claim), ())):
            return True
        return any(
            pod.namespace == namespace and claim in claims_of(pod)
            for at in self._before
            for pod in self.site(at).pods
        )

    def put(self, at: int, ask: Ask) -> None:
        """Promise room on a node."""
        if at not in self._before:
            self._before[at] = self.free[at].copy()
        self._to_come.setdefault(at, []).append(ask.wish)
        self.free[at] -= ask.row

    def site(self, at: int) -> Standing:
        """Return a node with all that has been promised away on it."""
        if at not in self.sites:
            self.sites[at] = Standing(self.places[at], self._crowd.view, self._known)
        to_come = self._to_come.pop(at, ())
        if to_come and at not in self._emptier:
            self._emptier[at] = self.sites[at]
            self.sites[at] = self.sites[at].copy()
        for wish in to_come:
            self.sites[at].put(wish)
        return self.sites[at]


def _is_overdrawn(free: Resources) -> bool:
    return min(free.values(), default=0) < 0


def taints_tolerated(ground: Ground, wish: Wish) -> Flags:
    """Return the nodes with no taint that keeps the pod out, for a spread that honours taints."""
    known: dict[tuple[Taint, ...], bool] = {}
    found = np.ones(ground.count, dtype=bool)
    for at, place in enumerate(ground.places):
        taints = place.taints
        if taints:
            if taints not in known:
                known[taints] = taint.tolerates_all(wish.tolerations, taints)
            found[at] = known[taints]
    return found


def _numbers(values: Sequence[object]) -> Counts:
    numbering: Numbering[object] = Numbering()
    return np.array([numbering.of(one) for one in values], dtype=np.int64)


def _people(places: Sequence[Place], crowd: Crowd) -> dict[int, Listed]:
    """Everybody by number."""
    known = crowd.persons.all
    numbers = [number for place in places for number in crowd.numbers_on(place)]
    if not numbers:
        return {}
    count = len(places)
    rows = np.repeat(np.arange(count), [len(place.pods) for place in places])
    pairs, times = np.unique(np.array(numbers) * count + rows, return_counts=True)
    people, rows = np.divmod(pairs, count)
    starts = np.flatnonzero(np.diff(people, prepend=-1))
    ends = [*starts[1:].tolist(), len(people)]
    return {
        number: (known[number], rows[start:end], times[start:end])
        for number, start, end in zip(people[starts].tolist(), starts.tolist(), ends, strict=True)
    }


def _listed(person: Person, where: Mapping[int, int]) -> Listed:
    rows, times = list(where), list(where.values())
    return person, np.array(rows, dtype=np.int64), np.array(times, dtype=np.int64)
