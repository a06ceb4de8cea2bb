"""The record that each moved pod leaves: in the log, in its event and in its Disruption."""

from collections.abc import Iterable
from datetime import datetime
from enum import StrEnum

import msgspec
from msgspec.structs import replace

from unmoor.model.core.meta import Struct
from unmoor.model.duration import format_duration
from unmoor.model.moment import MIN_TIME

MAX_STORED_BYTES = 384 * 1024
"""The space for one Disruption's records, about a thousand. etcd allows an object 1.5 MiB."""
ORDINARY_SHARE = 0.75
"""The rest of the space is kept for the moves that overrode a protection."""


class MoveKind(StrEnum):
    """How a pod left its node."""

    EVICTED = "Evicted"
    SURGED = "Surged"
    """It was evicted after a surge had started its replacement."""
    DELETED = "Deleted"
    LEFT_TO_KARPENTER = "LeftToKarpenter"
    """unmoor deleted the NodeClaim of a forced drain, so that Karpenter removes the pod."""


class MoveRecord(Struct, kw_only=True):
    """The move of one pod. ``moved_at`` is set once the API server has accepted the request.

    ``workload`` is ``Kind/name``, or "" for a bare pod. ``action`` is a ``MoveKind``, but is read
    as text, so that the records of a later release open. ``command`` names the Disruption, if the
    drain has one. ``overridden`` lists the protections that gave way to ``overridden_by``.
    Only the eviction webhook sets ``client``, a user name, and ``held_seconds``.
    """

    moved_at: datetime = MIN_TIME
    namespace: str = ""
    pod: str = ""
    uid: str = ""
    workload: str = ""
    workload_uid: str = msgspec.field(default="", name="workloadUID")
    node: str = ""
    action: str = ""
    method: str = ""
    cause: str = ""
    command: str = ""
    overridden: tuple[str, ...] = ()
    overridden_by: str = ""
    client: str = ""
    held_seconds: int = 0

    def to_fields(self) -> dict[str, object]:
        """Return the fields for the log and for reports, including the empty ones."""
        values = (msgspec.to_builtins(value) for value in msgspec.structs.astuple(self))
        return dict(zip(self.__struct_encode_fields__, values, strict=True))

    def describe_request(self) -> str:
        """Say which client requested the eviction, and for how long the webhook held it."""
        hold = f"held for {format_duration(self.held_seconds)}" if self.held_seconds > 0 else ""
        return f"requested by {self.client}, and {hold or 'not held'}" if self.client else hold

    def describe_overrides(self) -> str:
        if not self.overridden:
            return ""
        return f"{self.overridden_by} overrode {', '.join(self.overridden)}"


class StoredMoves(Struct):
    """The moves of one command, oldest first. ``omitted`` counts those that did not fit.

    ``last_uid`` is that of the last pod that was stored or counted. It shows where to continue
    after a write whose outcome is unknown.
    """

    records: tuple[MoveRecord, ...] = ()
    omitted: int = 0
    last_uid: str = msgspec.field(default="", name="lastUID")

    def extend(self, new: Iterable[MoveRecord], max_bytes: int = MAX_STORED_BYTES) -> StoredMoves:
        """Add the records that fit into ``max_bytes``, and count the others."""
        records, omitted, last_uid = list(self.records), self.omitted, self.last_uid
        stored_uids = {record.uid for record in records}
        used = len(msgspec.json.encode(records))
        for record in new:
            last_uid = record.uid
            if record.uid in stored_uids:
                continue
            size = len(msgspec.json.encode(record)) + 1
            if used + size <= max_bytes * (1 if record.overridden else ORDINARY_SHARE):
                records.append(record)
                used += size
            else:
                omitted += 1
        return replace(self, records=tuple(records), omitted=omitted, last_uid=last_uid)
