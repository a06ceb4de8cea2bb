"""Tracks offerings that are temporarily unavailable. All state is a cache in the view.

Instance types are refreshed every ``timing.instanceTypesTTL``. After an insufficient capacity
error, an offering is skipped for ``timing.unavailableOfferingTTL``, doubling with each consecutive
error up to a limit. Its price stays known.

If a NodeClaim's node never registers, its NodePool skips that offering with a similar backoff,
since the cause (no route to the API server, an incompatible image) probably persists. Other
NodePools are not affected. The backoff is reset if the NodePool is recreated or its static
fields or template change.

A broken image therefore costs one instance of each offering, until its registration times out.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from math import inf

import msgspec

from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType, OfferingName
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS, stored_kind
from unmoor.model.memo import memoize_object
from unmoor.model.moment import Moment, add_seconds, exponential_delay_s, rfc3339
from unmoor.model.state.observations import Observation, Problem, QueryKind
from unmoor.model.state.snapshot import View


class RegistrationFailure(msgspec.Struct, frozen=True):
    """An offering whose NodeClaim never registered, after ``attempts`` such failures in a row.

    ``subject`` is the key under which the view caches the count. The offering is skipped for
    ``backoff_s``.
    """

    offering: OfferingName
    subject: str
    attempts: int
    backoff_s: float


def get_launched_offering(node_claim: NodeClaim, node_pool: NodePool) -> OfferingName | None:
    """Return a NodeClaim's offering, or None if it is unknown or the NodePool has changed since."""
    labels = node_claim.metadata.labels
    parts = [labels.get(key, "") for key in (names.INSTANCE_TYPE, names.ZONE, names.CAPACITY_TYPE)]
    is_known = node_claim.provider_id and all(parts) and _is_launched_by(node_claim, node_pool)
    return OfferingName(*parts) if is_known else None


def build_registration_failure(
    view: View, node_claim: NodeClaim, moment: Moment
) -> RegistrationFailure | None:
    """Return the failure count and backoff for the offering of a NodeClaim that never registered.

    Return None if its offering is unknown or its NodePool has changed. Failures are consecutive
    if the next one occurs soon after the backoff ends.
    """
    node_pool = view.node_pool(node_claim.node_pool_name)
    if node_pool is None or (offering := get_launched_offering(node_claim, node_pool)) is None:
        return None
    subject = f"{get_node_pool_key(node_pool)} {offering}"
    previous, count = view.observation(QueryKind.REGISTRATION_FAILURES, subject), 1
    if previous is not None and previous.result is not None:
        # A retry takes one registration timeout to fail, and gets as long again to be launched.
        retry_window_s = 2 * view.settings.timing.registration_timeout_s
        if moment.mono <= previous.at.after(
            _get_registration_backoff_s(view, previous.result) + retry_window_s
        ):
            count = previous.result + 1
    return RegistrationFailure(offering, subject, count, _get_registration_backoff_s(view, count))


def get_avoided_offerings(view: View, moment: Moment) -> dict[str, dict[str, str]]:
    """Return, per NodePool, the offerings that it skips after registration failures, and until
    when (UTC).
    """
    by_key: dict[str, dict[str, str]] = {}
    for subject, observation in view.observations(QueryKind.REGISTRATION_FAILURES):
        backoff_s = _get_registration_backoff_s(view, observation.result or 1)
        if moment.mono < observation.at.after(backoff_s):
            key, _, offering = subject.partition(" ")
            until = rfc3339(add_seconds(observation.at.wall, backoff_s))
            by_key.setdefault(key, {})[offering] = until
    if not by_key:
        return {}  # The common case.
    by_name = {p.name: by_key.get(get_node_pool_key(p)) for p in view.sorted(NODE_POOLS)}
    return {name: entries for name, entries in by_name.items() if entries is not None}


def list_avoided_by(view: View, node_pool: str, moment: Moment) -> tuple[OfferingName, ...]:
    offering_names = sorted(get_avoided_offerings(view, moment).get(node_pool, ()))
    return tuple(OfferingName(*name.rsplit(" ", 2)) for name in offering_names)


def get_node_pool_key(node_pool: NodePool) -> str:
    """Return a key that changes with anything that affects whether NodeClaims register."""
    ref = node_pool.node_class_ref
    template = f"{ref.kind}/{ref.name}" if ref is not None else ""
    return f"{node_pool.uid}/{node_pool_hash(node_pool)}/{template}"


def _is_launched_by(node_claim: NodeClaim, node_pool: NodePool) -> bool:
    """Return False if the NodeClaim refers to another NodePool or an earlier version of it."""
    owners = (
        ref
        for ref in node_claim.metadata.owner_references
        if stored_kind(ref.kind) == NODE_POOLS.kind
    )
    recorded_hash = node_claim.metadata.annotations.get(node_pool.terms.pool_hash, "")
    return (
        all(owner.uid == node_pool.uid for owner in owners)
        and recorded_hash in {"", node_pool_hash(node_pool)}
        and node_claim.spec.node_class_ref in (None, node_pool.node_class_ref)
    )


def _get_registration_backoff_s(view: View, attempts: int) -> float:
    """Return how long to skip an offering after failed registrations: by default 15 minutes,
    doubling up to four hours.
    """
    timing = view.settings.timing
    return exponential_delay_s(
        timing.failed_offering_ttl_s, attempts - 1, timing.max_failed_offering_ttl_s
    )


type ObservedInstanceTypes = Observation[tuple[InstanceType, ...]]
"""The cloud's last response with its instance types."""


def get_observed_types(view: View) -> ObservedInstanceTypes | None:
    """Return the last instance type response, or None before the first request."""
    return view.observation(QueryKind.INSTANCE_TYPES, view.identity.scheme)


def get_types_by_name(view: View) -> dict[str, InstanceType]:
    """Return the last known instance types by name, or {} before the first response."""
    observation = get_observed_types(view)
    return _get_index(observation.result if observation is not None else None)


def _index_by_name(types: Iterable[InstanceType] | None) -> dict[str, InstanceType]:
    return {instance_type.name: instance_type for instance_type in types or ()}


_get_index = memoize_object(_index_by_name, max_objects=2)  # Outdated lists are large.


def get_refresh_time(view: View, observation: ObservedInstanceTypes) -> float:
    """Return when to refresh the instance types (monotonic), sooner after an error."""
    timing = view.settings.timing
    is_known = observation.problem is None
    return observation.retry_at(
        timing.instance_types_ttl_s if is_known else timing.pending_pod_retry_interval_s
    )


def mark_unavailable(
    types: tuple[InstanceType, ...], unavailable: Mapping[str, str]
) -> tuple[InstanceType, ...]:
    """Return the instance types with the ``unavailable`` offerings marked.

    Unaffected types keep their identity, and so does the tuple if nothing is unavailable.
    """
    if not unavailable:
        return types
    prefixes = {prefix for name in unavailable for prefix in _list_prefixes(name)}
    return tuple(it.without(unavailable) if it.name in prefixes else it for it in types)


def get_unavailable_offerings(view: View, moment: Moment) -> dict[str, str]:
    """Return the offerings with a recent capacity error, and when each is retried."""

    @cache  # One failed launch marks hundreds of offerings at the same moment.
    def get_retry_time(failed_at: Moment, attempts: int) -> str:
        backoff_s = _get_capacity_backoff_s(view, attempts)
        is_skipped = moment.mono < failed_at.after(backoff_s)
        return rfc3339(add_seconds(failed_at.wall, backoff_s)) if is_skipped else ""

    return {
        name: retry_time
        for name, observation in view.observations(QueryKind.UNAVAILABLE_OFFERING)
        if (retry_time := get_retry_time(observation.at, observation.result or 1))
    }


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
    window_s = backoff_s + view.settings.timing.unavailable_offering_ttl_s
    return attempts + 1 if moment.mono < previous.at.after(window_s) else 1


def sort_by_last_capacity_error(view: View, capacity_types: Sequence[str]) -> list[str]:
    """Put the capacity types without an error first, and the one with the latest error last."""
    failed_at = dict.fromkeys(capacity_types, -inf)
    for name, observation in view.observations(QueryKind.UNAVAILABLE_OFFERING):
        capacity_type = name.rpartition(" ")[2]
        failed_at[capacity_type] = max(observation.at.mono, failed_at.get(capacity_type, -inf))
    return sorted(capacity_types, key=failed_at.__getitem__)


def get_unavailable_duration_s(view: View, offering: str) -> float:
    """Return how long an offering is skipped after its last capacity error, or 0."""
    observation = view.observation(QueryKind.UNAVAILABLE_OFFERING, offering)
    return 0.0 if observation is None else _get_capacity_backoff_s(view, observation.result or 1)


def get_recent_capacity_error(view: View, node_pool: NodePool, moment: Moment) -> Problem | None:
    """Return the capacity error of a NodePool's last launch.

    Return None if there is none, or if it is older than the longest backoff.
    """
    observation = view.observation(QueryKind.CAPACITY, node_pool.uid)
    timing = view.settings.timing
    longest_s = timing.max_unavailable_offering_ttl_s + timing.unavailable_offering_ttl_s
    is_recent = observation is not None and moment.mono < observation.at.after(longest_s)
    return observation.problem if observation is not None and is_recent else None


def _get_capacity_backoff_s(view: View, attempts: int) -> float:
    """Return how long to skip an offering after capacity errors: by default 3 minutes, doubling up
    to 15.
    """
    timing = view.settings.timing
    return exponential_delay_s(
        timing.unavailable_offering_ttl_s, attempts - 1, timing.max_unavailable_offering_ttl_s
    )


def _list_prefixes(name: str) -> Iterator[str]:
    """Yield the prefixes of an offering name that end at a space. One is the instance type."""
    index = name.find(" ")
    while index >= 0:
        yield name[:index]
        index = name.find(" ", index + 1)
