"""Watches: replay of a kind's history from a resourceVersion, filtered by selector.

A watch is a cursor that is read on demand, so the cost of a write does not depend on the number of
watches. As in kube-apiserver, an object that leaves the selection is reported as DELETED and one
that enters it as ADDED. Watches never block; use ``when_ready`` to wait.
"""

from collections.abc import Callable, Iterable

from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import ApiError
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.selection import SelectionPredicate
from unmoor.sim.apiserver.storage import ChangeType, ResourceTable, WriteRecord

RawWatchEvent = tuple[ChangeType, JSON]


class ServerWatch:
    """One watcher's cursor in the history of one kind."""

    __slots__ = (
        "_bookmark_due",
        "_error",
        "_initial",
        "_position",
        "_predicate",
        "_table",
        "is_open",
        "last_version",
    )

    def __init__(
        self,
        table: ResourceTable,
        predicate: SelectionPredicate,
        since: int,
        initial: Iterable[JSON] = (),
    ) -> None:
        """Start after ``since``. ``initial`` objects are delivered first, as ADDED."""
        if since < table.compacted_version:
            raise errors.expired(f"too old resource version: {since} ({table.compacted_version})")
        self._table = table
        self._predicate = predicate
        self._position = table.position_after(since)
        self._initial = list(initial)[::-1]
        self._bookmark_due = False
        self._error: ApiError | None = None
        self.is_open = True
        self.last_version = since
        """All events up to this resourceVersion have been delivered."""

    @property
    def kind(self) -> str:
        return self._table.resource.kind

    def next(self) -> RawWatchEvent | None:
        """Return the next event, or None if there is none. If the watch was closed with an error,
        raise that error.
        """
        if self._initial:
            return "ADDED", self._initial.pop()
        if not self.is_open:
            if self._error is not None:
                raise self._error
            return None
        table = self._table
        offset = self._position - table.trimmed
        # The unread events were dropped from the history. kube-apiserver also closes such a slow
        # watch.
        if offset < 0:
            self.is_open = False
            return None
        history = table.history
        while offset < len(history):
            entry = history[offset]
            offset += 1
            self._position += 1
            self.last_version = entry.version
            event = (
                (entry.type, entry.obj)
                if self._predicate.matches_all
                else self._filter_entry(entry)
            )
            if event is not None:
                return event
        return None

    def _filter_entry(self, entry: WriteRecord) -> RawWatchEvent | None:
        matches = self._predicate.matches
        matched_before = entry.old is not None and matches(entry.old)
        if entry.type == "DELETED":
            return ("DELETED", entry.obj) if matched_before else None
        if matches(entry.obj):
            return ("MODIFIED" if matched_before else "ADDED"), entry.obj
        if not matched_before or entry.old is None:
            return None
        meta = {**entry.old["metadata"], "resourceVersion": str(entry.version)}
        return "DELETED", {**entry.old, "metadata": meta}

    def take_bookmark(self) -> bool:
        """Return whether a bookmark is due, and clear the request. The bookmark's resourceVersion
        is ``last_version``.
        """
        due, self._bookmark_due = self._bookmark_due, False
        return due

    def request_bookmark(self, version: int) -> None:
        """Queue a bookmark, advancing to ``version`` if the watcher has caught up."""
        if self.is_open and self._position == self._table.trimmed + len(self._table.history):
            self.last_version = version
        self._bookmark_due = True

    def when_ready(self, callback: Callable[[], None]) -> None:
        """Run ``callback`` once, on the next write to this kind, bookmark or close."""
        self._table.waiters.append(callback)

    def close(self, error: ApiError | None = None) -> None:
        self.is_open = False
        self._error = error
        self._table.notify_waiters()
