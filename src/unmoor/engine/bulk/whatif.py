"""What if these nodes were gone? One scene, turned into rows once and asked thousands of times.

For each question the nodes and their pods are taken out of the rows and the tallies, the pods are
placed by the fast engine, and everything is put back as it was. The answer is that of the oracle on
``Scene.without``.

Must not: decide who is to go, or keep anything that an exception has left half done.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine.bulk import greedy, renewal
from unmoor.engine.bulk.answers import Explainer, Reasons, answer, once_more
from unmoor.engine.bulk.greedy import Greedy
from unmoor.engine.bulk.hopeful import Lookout, Stuck
from unmoor.engine.bulk.prices import Prices
from unmoor.engine.bulk.shapes import Market
from unmoor.engine.bulk.spreading import Owned, Spreading, owned_by
from unmoor.engine.bulk.witnesses import Change, Witnesses, room_in, witness_of
from unmoor.engine.plan import Plan
from unmoor.engine.scene import Scene, freed_by
from unmoor.engine.sites import Tenants
from unmoor.model.base import Key
from unmoor.model.pod import Pod

PODS_DEPARTED = 20
"""So many pods for each place may have gone before all rows are made anew: that forgets them."""
ANSWERS_MAX = 20_000
"""So many answers are remembered, the latest, about 3 kB each: several for each node."""
SPREAD_ANSWERS_MAX = 200
"""Likewise of a scheduler that spreads, which is asked about large sets."""


class _Compiled(NamedTuple):
    """The rows, and what was found out with them: it goes by their numbers, and goes with them."""

    greedy: Greedy
    prices: Prices
    lookout: Lookout
    witnesses: Witnesses


def is_moved(pod: Pod) -> bool:
    """True when a pod needs another place once its node is gone."""
    return not (pod.is_of_its_node or pod.is_terminal)


class WhatIf:
    """A scene that is asked again and again. Not to be shared between threads."""

    def __init__(
        self,
        scene: Scene,
        moves: Callable[[Pod], bool] = is_moved,
        answers_max: int = ANSWERS_MAX,
        tenants: Tenants | None = None,
    ) -> None:
        """``moves``: which pods of a node that is gone look for another place.

        ``tenants``: what is known of pods already.
        """
        self._moves = moves
        self.tenants = tenants or Tenants()
        self._market = Market()
        self._answers_max = answers_max
        self._compiled: _Compiled | None = None
        self.simulated = 0
        """How many answers of ``without`` took a simulation."""
        self._look(scene)

    def _show(self, scene: Scene) -> None:
        """Ask of this scene; what was answered before holds only by its witness."""
        self.scene = scene
        self._answers: dict[frozenset[str], Plan] = {}
        self._spread: dict[frozenset[str], Plan] = {}
        self._stuck: dict[str, Stuck | None] = {}
        self._owned: Owned | None = None
        self._movers: dict[int, list[Pod]] = {}
        self._explaining: tuple[list[Pod], Explainer] | None = None  # it holds an old view

    def _look(self, scene: Scene) -> None:
        """Know what there is in a scene of which nothing is known yet."""
        self._show(scene)
        if self.tenants.count > 2 * sum(len(one.pods) for one in scene.places):
            self.tenants = Tenants()  # most of whom it keeps are gone
        self._departed: list[Pod] = []
        self._guests: dict[int, Pod] = {}
        # A machine that is coming up may have the name of a node that is another's.
        self._rows: dict[str, list[int]] = {}
        for at, place in enumerate(scene.places):
            self._rows.setdefault(place.name, []).append(at)
        self._started = {one.name: one for one in scene.started}
        # A template cannot go: it has no name that anybody asks about.
        self._soft = {getattr(one, "name", "") for one in scene.soft_grounds()}

    def follow(self, scene: Scene) -> None:
        """Ask of this scene from now on.

        Where nothing has changed since the last but which pods are on which nodes, only the rows of
        those nodes are made anew; else all of them, when the next question comes.
        """
        before, found, self._compiled = self.scene, self._compiled, None
        rows = renewal.rows_with_other_pods(before, scene) if found is not None else None
        if found is None or rows is None:
            self._look(scene)
            return
        # What is equal stays the same object: what was found out about it is kept by identity. So
        # is what was found out about pods, which therefore have to stay alive.
        self._show(replace(scene, started=before.started, templates=before.templates))
        news = renewal.news_of(before, scene, rows)
        self._departed += [pod for one in news for pod in one.gone]
        come = [pod for one in news for pod in one.come if self._moves(pod)]
        held = len(self._departed) + len(self._guests)
        is_small = held <= PODS_DEPARTED * len(scene.places)
        if is_small and renewal.covers(found.greedy, come):
            other = renewal.rows_that_differ(found.greedy, scene, rows, self._moves)
            room = room_in(found.greedy.ground, other)
            counts = renewal.renew(found.greedy, self.scene, news)
            found.witnesses.follow(Change(found.greedy, other, room, counts))
            found.lookout.follow(found.greedy, rows, counts)
            self._compiled = found
        else:
            self._departed, self._guests, self.tenants = [], {}, Tenants()

    @property
    def is_ready(self) -> bool:
        """True when the next question needs no rows to be made first."""
        return self._compiled is not None

    def moved(self, gone: Collection[str]) -> list[Pod]:
        """Return the pods that look for a place when these are gone."""
        rows = self._rows_of(gone)
        for at in rows:
            if at not in self._movers:
                self._movers[at] = [*filter(self._moves, self.scene.places[at].pods)]
        return [pod for at in rows for pod in self._movers[at]]

    def without(self, gone: Collection[str]) -> Plan:
        """Return where the pods of these places go when they are gone.

        ``gone``: names of places and started machines; others change nothing. Never raises for
        what an API object says. The same question gets the very same answer.
        """
        asked = self._known(gone)
        plan = self._answers.get(asked)
        if plan is not None:
            return once_more(plan)
        while len(self._answers) >= self._answers_max:
            del self._answers[next(iter(self._answers))]
        plan = self._answers[asked] = self._answer(asked)
        return plan

    def placed(self, pods: Sequence[Pod]) -> Mapping[Key, str]:
        """Return where these pods go, which are on none of the places, with nobody gone.

        What ``solve`` says of standing places; machines to come are not made cheaper for it.
        """
        with self._in_use(pods) as (compiled, *_):
            self._guests |= {id(pod): pod for pod in pods}  # what is known of them goes by identity
            compiled.begin(pods)
            compiled.run()
            placements = compiled.placements
            compiled.undo()
        return placements

    def spread_without(self, gone: Collection[str]) -> Plan:
        """Return where they go when a scheduler places them that spreads, the largest first."""
        asked = self._known(gone)
        if self._are_last_soft(asked):
            return self.without(gone)
        if asked in self._spread:
            return once_more(self._spread[asked])
        if len(self._spread) >= SPREAD_ANSWERS_MAX:
            self._spread.clear()
        if self._owned is None:
            self._owned = owned_by(self.scene.places)
        with self._in_use() as (compiled, prices, *_):
            ground, finder = compiled.ground, compiled.finder
            spreading = Spreading(ground, finder, compiled.columns, self._owned)
            self._spread[asked] = self._asked(compiled, prices, asked, self.moved(asked), spreading)
            compiled.undo()
        return self._spread[asked]

    def _known(self, names: Collection[str]) -> frozenset[str]:
        return frozenset(name for name in names if name in self._rows or name in self._started)

    def hopeless(self, names: Iterable[str]) -> dict[str, Stuck]:
        """Return which of these places certainly cannot go, each by itself, and what keeps it.

        Found for all of them at once, and remembered: where ``without`` would leave a pod without
        a place, for reasons that no order of placing changes. Not every such place is found.
        """
        named = list(names)
        new = {
            name: self._rows[name][0]
            for name in named
            if name not in self._stuck and self._is_one_place(name)
        }
        if new:
            with self._in_use() as (compiled, _, lookout, _):
                for name, at in new.items():
                    if not lookout.knows(at):
                        lookout.add(compiled, at, self.moved((name,)))
                stuck = lookout.look(compiled, new.values())
            self._stuck |= {name: stuck.get(at) for name, at in new.items()}
        kept = ((name, self._stuck.get(name)) for name in named)
        return {name: stuck for name, stuck in kept if stuck is not None}

    def _rows_of(self, gone: Iterable[str]) -> list[int]:
        return sorted(at for name in set(gone) for at in self._rows.get(name, ()))

    def _is_one_place(self, name: str) -> bool:
        return len(self._rows.get(name, ())) == 1 and name not in self._started

    def _answer(self, gone: frozenset[str]) -> Plan:
        pods = self.moved(gone)
        if self._are_last_soft(gone):
            return greedy.solve(self.scene.without(gone), pods)
        with self._in_use() as (compiled, prices, _, witnesses):
            witness = None if self.scene.promised else witnesses.recall(gone)
            if witness is None:
                self.simulated += 1
                witness = witness_of(compiled, self._asked(compiled, prices, gone, pods))
                compiled.undo()
            else:  # Reasons have numbers in them, so they are of the scene as it is now.
                why = partial(self._explained, self.scene, gone, pods)
                plan = replace(witness.plan, refused=Reasons(witness.plan.refused, why))
                witness = witness._replace(plan=plan)
            if not self.scene.promised and len(witnesses.current) < self._answers_max:
                witnesses.current[gone] = witness
        return witness.plan

    @contextmanager
    def _in_use(self, pods: Sequence[Pod] = ()) -> Iterator[_Compiled]:
        """The rows, made if need be; what an exception leaves half done is not used again.

        ``pods``: others than those on the places that are asked about.
        """
        found, self._compiled = self._compiled, None
        if found is None or (pods and not renewal.covers(found.greedy, pods)):
            compiled = Greedy(self.scene, list(pods), self._market, self.tenants)
            found = _Compiled(compiled, Prices(compiled.types), Lookout(), Witnesses())
        yield found
        self._compiled = found

    def _are_last_soft(self, gone: frozenset[str]) -> bool:
        """With them goes the reason for which a pod may give up its dislike of soft taints."""
        return bool(self._soft) and gone.issuperset(self._soft)

    def _asked(
        self,
        compiled: Greedy,
        prices: Prices,
        gone: frozenset[str],
        pods: list[Pod],
        spreading: Spreading | None = None,
    ) -> Plan:
        """Run one simulation, which the caller has to undo."""
        rows = self._rows_of(gone)
        compiled.ground.take_away(rows)
        compiled.begin(pods, gone, spreading)
        for place in (self.scene.places[at] for at in rows):
            self._free(compiled, place.provisioner, place.capacity)
        for name in sorted(gone & self._started.keys()):
            self._free(compiled, self._started[name].provisioner, self._started[name].capacity)
        compiled.run()
        return answer(compiled, prices, partial(self._explained, self.scene, gone, pods))

    def _explained(self, scene: Scene, gone: frozenset[str], pods: list[Pod]) -> Explainer:
        """Who knows the reasons for one question: a simulation of its own, kept till the next."""
        known = self._explaining
        if known is None or known[0] is not pods:
            tenants = self.tenants if scene is self.scene else None
            compiled = Greedy(scene.without(gone), pods, self._market, tenants)
            compiled.begin(pods)
            compiled.run()
            known = self._explaining = (pods, Explainer(compiled))
        return known[1]

    def _free(self, compiled: Greedy, provisioner: str, capacity: Mapping[str, int]) -> None:
        left = compiled.remaining.get(provisioner)
        if left:
            compiled.remaining[provisioner] = freed_by(left, [capacity])
