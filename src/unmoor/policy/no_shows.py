"""Tracks offerings that are temporarily unavailable. All state is a cache in the view.

Instance types are refreshed every ``cadence.instanceTypesMemory``. After an insufficient capacity
error, an offering is skipped for ``cadence.stockOutMemory``, doubling with each consecutive error
up to a limit. Its price stays known.

If a machine's node never registers, its provisioner skips that offering with a similar backoff,
since the cause (no route to the API server, an incompatible image) probably persists. Other
provisioners are not affected. The backoff is reset if the provisioner is recreated or its static
fields or template change.
"""

from __future__ import annotations

import msgspec

from unmoor.model import names
from unmoor.model.instance import OfferingName
from unmoor.model.kinds import PROVISIONERS
from unmoor.model.machine import Machine
from unmoor.model.moment import Moment, add_seconds, exponential_delay_s, rfc3339
from unmoor.model.observation import QueryKind
from unmoor.model.provisioner import Provisioner
from unmoor.model.snapshot import View
from unmoor.model.static_hash import provisioner_hash


class RegistrationFailure(msgspec.Struct, frozen=True):
    """A machine that never registered, and the consecutive ``attempts`` for its offering.

    ``subject`` is the cache key. The offering is skipped for ``backoff_s``.
    """

    offering: OfferingName
    subject: str
    attempts: int
    backoff_s: float


def build_registration_failure(
    view: View, machine: Machine, moment: Moment
) -> RegistrationFailure | None:
    """Return the record for a machine that never registered.

    Return None if its offering is unknown or its provisioner has changed. Failures are consecutive
    if the next one occurs soon after the backoff ends.
    """
    labels, provisioner = machine.metadata.labels, view.provisioner(machine.provisioner_name)
    parts = [labels.get(key, "") for key in (names.INSTANCE_TYPE, names.ZONE, names.CAPACITY_TYPE)]
    if (
        not machine.provider_id
        or provisioner is None
        or not all(parts)
        or not _is_launched_by(machine, provisioner)
    ):
        return None
    offering = OfferingName(*parts)
    subject = f"{_get_provisioner_key(provisioner)} {offering}"
    previous, attempts = view.observation(QueryKind.REGISTRATION_FAILURES, subject), 1
    if previous is not None and previous.result is not None:
        retry_window_s = 2 * view.settings.cadence.registration_limit_s
        if moment.mono <= previous.at.after(
            _get_registration_backoff_s(view, previous.result) + retry_window_s
        ):
            attempts = previous.result + 1
    return RegistrationFailure(
        offering, subject, attempts, _get_registration_backoff_s(view, attempts)
    )


def get_avoided_offerings(view: View, moment: Moment) -> dict[str, dict[str, str]]:
    """Return, per provisioner, the offerings in backoff and when it ends (UTC)."""
    by_key: dict[str, dict[str, str]] = {}
    for subject, observation in view.observations(QueryKind.REGISTRATION_FAILURES):
        backoff_s = _get_registration_backoff_s(view, observation.result or 1)
        if moment.mono < observation.at.after(backoff_s):
            key, _, offering = subject.partition(" ")
            until = rfc3339(add_seconds(observation.at.wall, backoff_s))
            by_key.setdefault(key, {})[offering] = until
    if not by_key:
        return {}  # The common case.
    by_name = {
        provisioner.name: by_key.get(_get_provisioner_key(provisioner))
        for provisioner in view.sorted(PROVISIONERS)
    }
    return {name: entries for name, entries in by_name.items() if entries is not None}


def list_avoided_by(view: View, provisioner: str, moment: Moment) -> tuple[OfferingName, ...]:
    """Return the offerings that a provisioner skips now, sorted by name."""
    offering_names = sorted(get_avoided_offerings(view, moment).get(provisioner, ()))
    return tuple(OfferingName(*name.rsplit(" ", 2)) for name in offering_names)


def _get_provisioner_key(provisioner: Provisioner) -> str:
    """Return a key that changes with anything that affects whether machines register."""
    ref = provisioner.spec.provider_ref
    template = f"{ref.kind}/{ref.name}" if ref is not None else ""
    return f"{provisioner.uid}/{provisioner_hash(provisioner)}/{template}"


def _is_launched_by(machine: Machine, provisioner: Provisioner) -> bool:
    """Return False if the machine refers to another provisioner or an earlier version of it."""
    owners = (
        owner for owner in machine.metadata.owner_references if owner.kind == PROVISIONERS.kind
    )
    recorded_hash = machine.metadata.annotations.get(names.PROVISIONER_HASH, "")
    return (
        all(owner.uid == provisioner.uid for owner in owners)
        and recorded_hash in {"", provisioner_hash(provisioner)}
        and machine.spec.machine_template_ref in (None, provisioner.spec.provider_ref)
    )


def _get_registration_backoff_s(view: View, attempts: int) -> float:
    """By default 15 minutes, doubling up to four hours."""
    timing = view.settings.cadence
    return exponential_delay_s(timing.no_show_memory_s, attempts - 1, timing.no_show_memory_most_s)
