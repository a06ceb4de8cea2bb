"""Keeps the results of pure functions for as long as their inputs stay the same.

| decorator | the function may read | a result is kept |
|---|---|---|
| ``memoize(PODS, ...)`` | the view's objects of these kinds | until one of them is written |
| ``memoize()`` | anything in the view | in one frozen view, or for one step on a live one |
| ``memoize_object`` | its only argument, which is immutable | for the latest arguments |
| ``functools.cached_property`` | its object | as long as that object |

Callers share a result, so they must not modify it.

A view has one table of results for each function. A frozen view shares the tables of the first row
with the live view, which drops a table on a write instead of clearing it. So a pass on another
thread only adds to tables of the state that it sees, and no lock is needed.

A result goes stale if the function reads more than its kinds and its key cover. The swarm finds
that with ``recomputing``.
"""

import functools
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Protocol, cast

MAX_RESULTS = 20_000
"""A full table is emptied, since keys such as a pod's labels come and go without a write to it."""
RECOMPUTED_FIRST = 100
RECOMPUTED_EVERY = 11
"""After a function's first reuses, one in this many is recomputed."""

type _Function = Callable[..., Any]
type _Table = dict[Hashable, tuple[Any, object]]
"""Each result, with the objects that must stay alive because its key has their IDs."""
type _Check = Callable[[_Function, tuple[Any, ...], object], None]

_SHARED: list[_Function] = []
_READERS = defaultdict[str, list[_Function]](list)
_CHECK = ContextVar[_Check | None]("memo check", default=None)


class _HasKind(Protocol):
    @property
    def kind(self) -> str: ...


class Memos:
    """The memoized results of one view."""

    def __init__(self, *, is_frozen: bool = False) -> None:
        self.is_frozen = is_frozen
        self.view_tables = defaultdict[_Function, _Table](dict) if is_frozen else None
        """The results that depend on the whole view. It is None while the view may change."""
        self.tables = defaultdict[_Function, _Table](dict)

    def freeze(self) -> Memos:
        frozen = Memos(is_frozen=True)
        frozen.tables.update({function: self.tables[function] for function in _SHARED})
        return frozen

    @contextmanager
    def unchanged(self) -> Iterator[None]:
        """Let a live view keep results like a frozen one, for a block that does not write to it."""
        earlier, self.view_tables = self.view_tables, defaultdict(dict)
        try:
            yield
        finally:
            self.view_tables = earlier

    def invalidate(self, kind: str) -> None:
        if self.tables:
            for function in _READERS.get(kind, ()):
                self.tables.pop(function, None)


def by_identity(*args: object) -> Hashable:
    """Return a key for immutable arguments that cannot be hashed, such as API objects."""
    return tuple(map(id, args))


def memoize[F: _Function](
    *reads: _HasKind, key: Callable[..., Hashable] | None = None
) -> Callable[[F], F]:
    """Memoize a function of a view and further positional arguments.

    Calls share a result if those arguments are equal, or if ``key`` returns the same for them.
    """

    def decorate(function: F) -> F:
        for resource in reads:
            _READERS[resource.kind].append(function)
        if reads:
            _SHARED.append(function)

        @functools.wraps(function)
        def memoized(view: Any, *args: Any) -> Any:
            if (tables := view.memos.tables if reads else view.memos.view_tables) is None:
                return function(view, *args)
            table, index = tables[function], key(*args) if key else args
            if (entry := table.get(index)) is None:
                if len(table) >= MAX_RESULTS:
                    table.clear()
                entry = table[index] = function(view, *args), args if key is by_identity else None
            elif check := _CHECK.get():
                check(function, (view, *args), entry[0])
            return entry[0]

        return cast("F", memoized)

    return decorate


def memoize_object[F: _Function](function: F, max_objects: int = 256) -> F:
    """Memoize a function of one immutable object of which there are few, such as a NodePool."""
    table: _Table = {}

    @functools.wraps(function)
    def memoized(obj: object) -> Any:
        if (entry := table.get(id(obj))) is None:
            if len(table) >= max_objects:
                table.clear()
            entry = table[id(obj)] = function(obj), obj
        elif check := _CHECK.get():
            check(function, (obj,), entry[0])
        return entry[0]

    return cast("F", memoized)


@contextmanager
def recomputing(report: Callable[[str], None]) -> Iterator[None]:
    """Recompute a sample of each function's reused results, and report those that differ.

    This also applies to the tasks that are created in the block.
    """
    reuses = Counter[_Function]()

    def check(function: _Function, args: tuple[Any, ...], kept: object) -> None:
        count = reuses[function] = reuses[function] + 1
        is_due = count <= RECOMPUTED_FIRST or count % RECOMPUTED_EVERY == 0
        if is_due and (current := function(*args)) != kept:
            report(
                f"the memo of {function.__module__}.{function.__qualname__} has {kept!r:.200}, but "
                f"the result is {current!r:.200}: add what it reads to its kinds or its key"
            )

    token = _CHECK.set(check)
    try:
        yield
    finally:
        _CHECK.reset(token)
