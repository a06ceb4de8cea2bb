"""The declaration of a reconciler: its name, watches and step function."""

from collections.abc import Callable, Hashable, Iterable
from enum import Enum
from typing import Any

import msgspec

from unmoor.model.core.meta import Object
from unmoor.model.moment import Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.step import Step

type Key = Hashable
"""What is reconciled, such as a node's name, a NodeClaim's name or :data:`SINGLETON_KEY`."""

type StepFunction = Callable[[View, Any, Any, Moment], Step[Any]]
"""A reconciler's logic: ``step(view, key, memory, moment) -> Step``.

``memory`` is the state that the key's previous step returned. It is None the first time, and
whenever that state was lost.
"""

SINGLETON_KEY = "the cluster"
"""The only key of a singleton reconciler."""


class ExecutionMode(Enum):
    """Where a step runs."""

    LOOP = "loop"
    """The step runs on the event loop against the live view, and must take under 5 ms."""
    WORKER = "worker"
    """The step runs on a worker thread against a frozen view, so it may take long."""
    URGENT_WORKER = "urgent worker"
    """Like WORKER, but on a second thread, so that the step never waits for a slow WORKER step."""
    SEARCH_WORKER = "search worker"
    """Like WORKER, but on a third thread, so that no other step waits for this one."""


class WatchSpec(msgspec.Struct, frozen=True):
    """Maps a change of an object of ``kind`` to the keys to enqueue.

    ``map_fn`` gets the View, the old object (None if created) and the new one (None if deleted).
    ``kind`` is the one in the view: "NodeClaim" also matches Machines.
    """

    kind: str
    map_fn: Callable[[View, Any | None, Any | None], Iterable[Key]]
    at_start: bool = True
    """False if another watch already yields all these keys, so full scans can skip this kind."""


class Reconciler(msgspec.Struct, frozen=True, kw_only=True):
    """One controller. ``resync_s`` is the period at which all keys are requeued; None: never."""

    name: str
    step: StepFunction
    watches: tuple[WatchSpec, ...] = ()
    triggered_by: QueryKind | None = None
    """Whenever a query of this kind stores a result, the query's subject is enqueued as a key."""
    resync_s: Callable[[View], float] | None = None
    is_singleton: bool = False
    """Its only key is SINGLETON_KEY, which is enqueued at start."""
    mode: ExecutionMode = ExecutionMode.LOOP
    is_urgent: bool = False
    """Its API requests go first, and other reconcilers wait while it has a backlog."""
    calls_fencing: bool = False
    """As many keys run at once as the fencing plug-in takes calls, so that none waits for it."""
    keep_between_terms: Callable[[Any], Any] | None = None
    """Returns the memory to keep when the process regains its Lease. By default, none is kept."""
    observations_expire: bool = False
    """Whether query results go stale quickly.

    If so, a key returns to the front of the queue after a query, without backoff. The step must
    then limit how often it queries.
    """


def new_or_old(old: Object | None, new: Object | None) -> Any:
    return new if new is not None else old
