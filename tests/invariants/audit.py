"""The audit log: attributes each write on the server to the unmoor process that made it.

It sits between fault injection and the server, so it sees only the writes that arrive, in their
order of arrival. During a call, ``current_write`` lets the server's observers tell unmoor's writes
from all others. Only counts and a hash are kept; two runs with the same ``trace_hash`` made the
same writes.
"""

import hashlib
from collections import Counter
from collections.abc import Callable
from contextvars import ContextVar

import msgspec

from unmoor.model import usage_record
from unmoor.runtime.middleware import ApiCall
from unmoor.runtime.ports import Api
from unmoor.sim.faults.crash_points import ApiGate, CrashPoint

CLOUD_SUFFIX = " in the cloud"
"""Follows a process's name in the writes that the simulated cloud makes for it."""


class AuditedWrite(msgspec.Struct, frozen=True):
    """A write call and the process that made it."""

    writer: str
    call: ApiCall


WriteListener = Callable[[AuditedWrite], None]
"""Called with each write that the server has applied."""


class AuditLog:
    """Records unmoor's writes. ``current_write`` is the one being applied, if any."""

    def __init__(self, time_s: Callable[[], float]) -> None:
        self._time_s = time_s
        self._digest = hashlib.sha256()
        self._listeners: list[WriteListener] = []
        self._current: ContextVar[AuditedWrite | None] = ContextVar("write", default=None)
        self.writes: Counter[str] = Counter()
        """Number of applied writes by verb and kind."""
        self.last_effect_s = 0.0
        """Time of the last write to anything but a Lease, an Event or the daily record."""

    @property
    def current_write(self) -> AuditedWrite | None:
        """The write of this task. Other clients write while an eviction waits for a webhook."""
        return self._current.get()

    @current_write.setter
    def current_write(self, write: AuditedWrite | None) -> None:
        self._current.set(write)

    @property
    def trace_hash(self) -> str:
        """A hash of the time, writer and content of every write so far."""
        return self._digest.hexdigest()

    def add_listener(self, listener: WriteListener) -> None:
        self._listeners.append(listener)

    def audited_api(self, writer: str, api: Api, crash_point: CrashPoint | None = None) -> ApiGate:
        """Return an audited API port for one process."""
        active_point = crash_point or CrashPoint()

        def begin(call: ApiCall) -> None:
            active_point.before(call)
            if call.is_write:
                self.current_write = AuditedWrite(writer, call)

        def end(call: ApiCall) -> None:
            self._on_success(writer, call)
            active_point.after(call)

        def on_error(call: ApiCall) -> None:
            self._on_error(call)
            active_point.after(call)

        return ApiGate(api, before=begin, after=end, on_error=on_error)

    def _on_success(self, writer: str, call: ApiCall) -> None:
        if not call.is_write:
            return
        self.current_write = None
        kind = call.ref.kind
        self.writes[f"{call.subresource or call.verb} {kind}"] += 1
        now = self._time_s()
        if kind not in {"Lease", "Event"} and call.ref.name != usage_record.CONFIG_MAP_NAME:
            self.last_effect_s = now
        record = (now, writer, call.verb, str(call.ref), call.subresource, call.body)
        self._digest.update(msgspec.json.encode(record, order="deterministic"))
        write = AuditedWrite(writer, call)
        for listener in self._listeners:
            listener(write)

    def _on_error(self, call: ApiCall) -> None:
        if call.is_write:
            self.current_write = None
