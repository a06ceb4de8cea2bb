"""Instance types and insufficient capacity errors."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TypeAlias

from unmoor.model.instance import InstanceType
from unmoor.model.moment import Moment, add_seconds, exponential_delay_s, rfc3339
from unmoor.model.observation import Observation, Problem, QueryKind
from unmoor.model.provisioner import Provisioner
from unmoor.model.snapshot import View

ObservedInstanceTypes: TypeAlias = Observation[tuple[InstanceType, ...]]
"""The cloud's last response with its instance types."""


def get_observed_types(view: View) -> ObservedInstanceTypes | None:
    """Return the last instance type response, or None before the first request."""
    return view.observation(QueryKind.INSTANCE_TYPES, view.identity.scheme)


def get_types_by_name(view: View) -> dict[str, InstanceType]:
    """Return the last known instance types by name, or {} before the first response."""
    observation = get_observed_types(view)
    types = observation.result if observation is not None else None
    return {instance_type.name: instance_type for instance_type in types or ()}


def get_refresh_time(view: View, observation: ObservedInstanceTypes) -> float:
    """Return when to refresh the instance types (monotonic), sooner after an error."""
    timing = view.settings.cadence
    is_known = observation.problem is None
    return observation.retry_at(
        timing.instance_types_memory_s if is_known else timing.pending_pod_retry_s
    )


def mark_unavailable(
    types: tuple[InstanceType, ...], unavailable: Mapping[str, str]
) -> tuple[InstanceType, ...]:
    """Return the instance types with the ``unavailable`` offerings marked.

    Unaffected types keep their identity, and so does the tuple if nothing is unavailable.
    """
    prefixes = {prefix for name in unavailable for prefix in _list_prefixes(name)}
    return (
        tuple(
            instance_type.without(unavailable) if instance_type.name in prefixes else instance_type
            for instance_type in types
        )
        if unavailable
        else types
    )


def get_unavailable_offerings(view: View, moment: Moment) -> dict[str, str]:
    """Return the offerings with a recent capacity error, and when each is retried."""
    unavailable = {}
    for name, observation in view.observations(QueryKind.UNAVAILABLE_OFFERING):
        backoff_s = _get_capacity_backoff_s(view, observation.result or 1)
        if moment.mono < observation.at.after(backoff_s):
            unavailable[name] = rfc3339(add_seconds(observation.at.wall, backoff_s))
    return unavailable


def count_capacity_errors(view: View, offering: str, moment: Moment) -> int:
    """Return the number of consecutive capacity errors for an offering, including a new one.

    An error during the backoff comes from a launch that began earlier and does not count. An error
    soon after the backoff is consecutive.
    """
    previous = view.observation(QueryKind.UNAVAILABLE_OFFERING, offering)
    if previous is None:
        return 1
    attempts = previous.result or 1
    backoff_s = _get_capacity_backoff_s(view, attempts)
    if moment.mono < previous.at.after(backoff_s):
        return attempts
    window_s = backoff_s + view.settings.cadence.stock_out_memory_s
    return attempts + 1 if moment.mono < previous.at.after(window_s) else 1


def get_unavailable_duration_s(view: View, offering: str) -> float:
    """Return how long an offering is skipped after its last capacity error, or 0."""
    observation = view.observation(QueryKind.UNAVAILABLE_OFFERING, offering)
    return 0.0 if observation is None else _get_capacity_backoff_s(view, observation.result or 1)


def get_recent_capacity_error(
    view: View, provisioner: Provisioner, moment: Moment
) -> Problem | None:
    """Return the capacity error of a provisioner's last launch.

    Return None if there is none, or if it is older than the longest backoff.
    """
    observation = view.observation(QueryKind.CAPACITY, provisioner.uid)
    timing = view.settings.cadence
    longest_s = timing.stock_out_memory_most_s + timing.stock_out_memory_s
    is_recent = observation is not None and moment.mono < observation.at.after(longest_s)
    return observation.problem if observation is not None and is_recent else None


def _get_capacity_backoff_s(view: View, attempts: int) -> float:
    """By default 3 minutes, doubling up to 15."""
    timing = view.settings.cadence
    return exponential_delay_s(
        timing.stock_out_memory_s, attempts - 1, timing.stock_out_memory_most_s
    )


def _list_prefixes(name: str) -> Iterator[str]:
    """Yield the prefixes of an offering name that end at a space. One is the instance type."""
    index = name.find(" ")
    while index >= 0:
        yield name[:index]
        index = name.find(" ", index + 1)
