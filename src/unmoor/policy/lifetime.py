"""Machine lifetime."""

from __future__ import annotations

from datetime import datetime

from unmoor.model import duration, names
from unmoor.model.machine import Machine
from unmoor.model.provisioner import Provisioner
from unmoor.model.snapshot import View


def get_ttl_s(machine: Machine, provisioner: Provisioner) -> int | None:
    """Return the machine's lifetime in seconds, None when it never expires."""
    override = machine.metadata.annotations.get(names.EXPIRE_AFTER)
    if override is None:
        return provisioner.spec.ttl_seconds_until_expired
    try:
        return round(duration.parse(override))
    except duration.DurationError:
        return None


def get_creation_time(view: View, machine: Machine) -> datetime | None:
    """Return the earlier creation time of the Machine and its Node, if it has exactly one."""
    nodes = view.nodes_by_provider_id(machine.provider_id)
    objects = (machine, *nodes) if len(nodes) == 1 else (machine,)
    times = [obj.metadata.creation_timestamp for obj in objects]
    return min((time for time in times if time is not None), default=None)
