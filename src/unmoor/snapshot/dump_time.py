"""Infers when a dump was taken from the timestamps of its objects.

A clock that is too late makes every pod look old, and so every saving look lasting. A pod therefore
does not set the clock if the rest of the dump contradicts it.
"""

from contextlib import suppress
from datetime import datetime, timedelta

import msgspec

from unmoor.model.core.meta import Key, Object
from unmoor.model.core.pod import Pod

PLAUSIBLE_YEARS = range(2000, 2200)
"""A timestamp outside these years is a placeholder, and is not used to infer a dump's time."""
MAX_HEARTBEAT_AGE = timedelta(hours=1)
"""Kubelets report their status every five minutes. The rest allows for a slow dump."""
MAX_POD_LEAD = timedelta(days=1)
"""Without heartbeats, a single pod may be this much newer than every other object."""


class _Condition(msgspec.Struct, rename="camel"):
    type: str = ""
    last_heartbeat_time: datetime | None = None


class _Status(msgspec.Struct):
    conditions: tuple[_Condition, ...]


class _Node(msgspec.Struct):
    status: _Status


class DumpTime:
    """Collects the timestamps of a dump, in any order."""

    def __init__(self) -> None:
        self._pods: dict[Key, datetime] = {}
        self._others: set[datetime] = set()
        self._heartbeats: set[datetime] = set()

    def add(self, obj: Object, newest: datetime) -> None:
        if newest.year not in PLAUSIBLE_YEARS:
            return
        if isinstance(obj, Pod):
            self._pods[obj.key] = max(newest, self._pods.get(obj.key, newest))
        else:
            self._others.add(newest)

    def add_heartbeat(self, ready_node: bytes) -> None:
        """Read the heartbeat from a node's JSON, since the model leaves it out."""
        with suppress(msgspec.DecodeError):
            for condition in msgspec.json.decode(ready_node, type=_Node).status.conditions:
                at = condition.last_heartbeat_time
                if condition.type == "Ready" and at and at.tzinfo and at.year in PLAUSIBLE_YEARS:
                    self._heartbeats.add(at)

    def infer(self) -> datetime | None:
        pods = sorted(self._pods.values())
        if self._heartbeats:
            limit = max(self._heartbeats | self._others) + MAX_HEARTBEAT_AGE
        elif rest := [*self._others, *pods[:-1]]:
            limit = max(rest) + MAX_POD_LEAD
        else:
            return max(pods, default=None)
        return max((*self._others, *(at for at in pods if at <= limit)), default=None)
