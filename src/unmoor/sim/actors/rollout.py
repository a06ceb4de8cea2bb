"""Rolling update arithmetic."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from unmoor.model.base import JSON
from unmoor.model.disruption_budget import scale_int_or_percent

DEFAULT_ROLLING_BOUND = "25%"
"""The default of both maxSurge and maxUnavailable."""


class RolloutBounds(NamedTuple):
    """maxSurge and maxUnavailable, in pods."""

    surge: int
    unavailable: int
    is_recreate: bool = False
    """All old pods must be gone before the first new one is created."""


class ReplicaSetState(NamedTuple):
    """A ReplicaSet's desired size and its number of available pods."""

    name: str
    size: int
    available: int


def resolve_bounds(strategy: JSON, desired: int) -> RolloutBounds:
    """Resolve a Deployment's ``spec.strategy`` for a replica count."""
    if strategy.get("type") == "Recreate":
        return RolloutBounds(0, desired, is_recreate=True)
    rolling = strategy.get("rollingUpdate") or {}
    surge = _resolve_bound(rolling.get("maxSurge"), desired, round_up=True)
    unavailable = _resolve_bound(rolling.get("maxUnavailable"), desired, round_up=False)
    if not surge and not unavailable:
        unavailable = 1  # otherwise the rollout cannot progress
    return RolloutBounds(surge, min(unavailable, desired))


def new_replica_set_size(
    desired: int, limits: RolloutBounds, size: int, old_sets: Sequence[ReplicaSetState]
) -> int:
    """Return the next size of the new ReplicaSet; ``size`` is 0 if it does not exist."""
    if size >= desired:
        return desired
    headroom = desired + limits.surge - size - sum(old.size for old in old_sets)
    return size + min(desired - size, max(headroom, 0))


def old_replica_set_sizes(
    desired: int,
    limits: RolloutBounds,
    newest: ReplicaSetState,
    old_sets: Sequence[ReplicaSetState],
) -> dict[str, int]:
    """Return the next sizes of the old ReplicaSets that change; pass them oldest first."""
    min_available = desired - limits.unavailable
    total = newest.size + sum(old.size for old in old_sets)
    removable = total - min_available - (newest.size - newest.available)
    sizes = {old.name: old.size for old in old_sets}
    for old in old_sets:
        unavailable = min(old.size - old.available, max(removable, 0))
        sizes[old.name] -= unavailable
        removable -= unavailable
    removable = min(
        removable, newest.available + sum(old.available for old in old_sets) - min_available
    )
    for old in old_sets:
        removed = min(sizes[old.name], max(removable, 0))
        sizes[old.name] -= removed
        removable -= removed
    return {old.name: sizes[old.name] for old in old_sets if sizes[old.name] != old.size}


def _resolve_bound(value: Any, desired: int, *, round_up: bool) -> int:
    """Percentages round up for maxSurge and down for maxUnavailable."""
    value = DEFAULT_ROLLING_BOUND if value is None else value
    if round_up or isinstance(value, int):
        return max(scale_int_or_percent(value, desired), 0)
    return scale_int_or_percent(value, 100 * desired) // 100
