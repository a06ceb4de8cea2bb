"""Prepares loaded objects for the simulated Karpenter, which takes over from the real one."""

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any

from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.model.moment import rfc3339, rfc3339_micro
from unmoor.policy.modes import karpenter_lease
from unmoor.runtime import leader_election
from unmoor.sim.manifests.reader import ManifestList

_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z")
PAST_FIELDS = frozenset(
    ("creationTimestamp", "lastTransitionTime", "lastHeartbeatTime", "lastPodEventTime")
)
"""The newest value of these fields is taken as the time of the dump."""
LEADER_LEASES = (karpenter_lease.LEASE_NAME, leader_election.LEASE_NAME)
"""The processes that held these Leases do not run in the simulated cluster."""


def prepare(objects: ManifestList, now: datetime) -> ManifestList:
    """Return the objects as if Karpenter managed all of them and they had been dumped at ``now``.

    Every object keeps its age. Otherwise all the nodes of an old dump would expire at the start.
    """
    dumped = [body for _, body in objects if body["metadata"].get("uid")]
    taken_at = max((at for at in _find_past_times(dumped) if at <= now), default=now)
    offset = timedelta(seconds=int((now - taken_at).total_seconds()))
    return [
        (ref, _without_managed_by(_shift(body, offset) if body["metadata"].get("uid") else body))
        for ref, body in objects
        if not (ref.kind == kinds.LEASES.kind and ref.name in LEADER_LEASES)
    ]


def _without_managed_by(body: JSON) -> JSON:
    annotations = dict(body["metadata"].get("annotations") or {})
    if annotations.pop(names.MANAGED_BY, None) is None:
        return body
    return body | {"metadata": body["metadata"] | {"annotations": annotations}}


def _find_past_times(value: Any, field: str = "") -> Iterator[datetime]:
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from _find_past_times(inner, key)
    elif isinstance(value, list):
        for inner in value:
            yield from _find_past_times(inner)
    elif field in PAST_FIELDS and (at := _parse_time(value)):
        yield at


def _shift(value: Any, offset: timedelta) -> Any:
    if isinstance(value, dict):
        return {key: _shift(inner, offset) for key, inner in value.items()}
    if isinstance(value, list):
        return [_shift(inner, offset) for inner in value]
    if at := _parse_time(value):
        with suppress(OverflowError):
            return (rfc3339_micro if "." in value else rfc3339)(at + offset)
    return value


def _parse_time(value: Any) -> datetime | None:
    if isinstance(value, str) and _TIMESTAMP.fullmatch(value):
        with suppress(ValueError):
            return datetime.fromisoformat(value)
    return None
