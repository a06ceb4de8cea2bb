"""Accepts the record of each moved pod exactly once, when its request is known to have succeeded.

An accepted record is published as events, and stored under ``QueryKind.MOVE``, from where it is
logged and written to its Disruption. A request that timed out counts once its object is seen
terminating. A repeated eviction of the same pod adds nothing.
"""

from collections.abc import Awaitable, Callable
from itertools import takewhile
from math import inf
from typing import Any, NamedTuple

from msgspec.structs import replace

from unmoor.lifecycle.moves.events import build_events
from unmoor.model.moment import MINUTE
from unmoor.model.move_record import MoveRecord
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Clock
from unmoor.steps.effects import Delete, Evict, Publish

TTL_S = 10 * MINUTE
"""How long the view keeps a record. Only a later move removes it, so an outage removes none."""
UNKNOWN_OUTCOME_S = 2 * MINUTE
"""The API server gives up a request after a minute, so a later deletion is someone else's."""


class _Request(NamedTuple):
    """A request whose outcome is unknown. It may take effect until ``expires_at`` (monotonic)."""

    moves: tuple[MoveRecord, ...]
    expires_at: float


class MoveTracker:
    """Follows the evictions and deletions of one process."""

    def __init__(self, store: Store, clock: Clock, publish: Callable[[Publish], object]) -> None:
        self._store, self._clock, self._publish = store, clock, publish
        self._in_flight: set[str] = set()
        self._unknown: dict[str, _Request] = {}
        store.subscribe(self._on_change)

    async def track(
        self, effect: Evict | Delete, request: Awaitable[Problem | None]
    ) -> Problem | None:
        """Await the effect's request, and return its problem."""
        if not effect.moves:
            return await request
        uid = effect.ref.uid
        self._in_flight.add(uid)
        try:
            problem = await request
        finally:
            self._in_flight.discard(uid)
        is_unknown = problem is not None and problem.kind is ProblemKind.UNKNOWN
        if is_unknown:
            self._unknown[uid] = _Request(effect.moves, self._clock.now().after(UNKNOWN_OUTCOME_S))
            current = self._store.get_by_ref(effect.ref)
            if current is None or current.is_deleting:
                self._resolve(uid)
        elif problem is None:
            self._accept(effect.moves)
        return problem

    def accept_external(self, move: MoveRecord) -> None:
        """Accept the move of a pod that was seen evicted, unless this process may have done it."""
        if move.uid not in self._in_flight:
            self._accept((move,))

    def _on_change(self, _kind: str, old: Any | None, new: Any | None) -> None:
        if (
            self._unknown
            and old is not None
            and (new is None or new.is_deleting or new.uid != old.uid)
        ):
            self._resolve(old.uid)

    def _resolve(self, uid: str) -> None:
        request = self._unknown.pop(uid, _Request((), -inf))
        if self._clock.now().mono < request.expires_at:
            self._accept(request.moves)

    def _accept(self, moves: tuple[MoveRecord, ...]) -> None:
        store, now = self._store, self._clock.now()
        for move in moves:
            if store.observation(QueryKind.MOVE, move.uid) is None:
                accepted = replace(move, moved_at=now.wall.replace(microsecond=0))
                store.record(QueryKind.MOVE, move.uid, Observation(now, accepted))
                for event in build_events(accepted):
                    self._publish(event)
        kept = store.observations(QueryKind.MOVE)
        for uid, _ in list(takewhile(lambda entry: entry[1].at.after(TTL_S) < now.mono, kept)):
            store.forget_observation(QueryKind.MOVE, uid)


def subscribe_moves(store: Store, listener: Callable[[MoveRecord], None]) -> None:
    """Call ``listener`` with each record as soon as it is accepted."""

    def on_observation(kind: QueryKind, uid: str) -> None:
        observation = store.observation(kind, uid) if kind is QueryKind.MOVE else None
        if observation is not None and observation.result is not None:
            listener(observation.result)

    store.subscribe_observations(on_observation)
