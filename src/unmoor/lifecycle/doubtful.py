"""Finds the nodes, offerings and provisioners that a solve must not rely on.

These are nodes that have long been NotReady or are drained by others, offerings with insufficient
capacity or registration failures, and provisioners that cannot launch for now.
"""

from __future__ import annotations

from collections.abc import Mapping

from unmoor.engine.limits import compute_remaining
from unmoor.engine.scene import Exclusions, ProvisionerHold
from unmoor.lifecycle import refusals
from unmoor.lifecycle.launch import truncate_message
from unmoor.lifecycle.refusals import CreateBackoff
from unmoor.model import resources
from unmoor.model.kinds import PROVISIONERS
from unmoor.model.moment import Moment
from unmoor.model.provisioner import Provisioner
from unmoor.model.quantity import QuantityError
from unmoor.model.snapshot import View
from unmoor.policy import no_shows, provisionable, readiness, stock


def find_exclusions(
    view: View, backoffs: Mapping[str, CreateBackoff], moment: Moment
) -> Exclusions:
    """Return the current exclusions. ``backoffs``: create errors by provisioner."""
    unready_nodes, unavailable = (
        readiness.find_overdue_nodes(view, moment),
        stock.get_unavailable_offerings(view, moment),
    )
    holds = _provisioner_holds(view, backoffs, unready_nodes, moment)
    return Exclusions(
        overdue_taint_nodes=unready_nodes,
        externally_drained=provisionable.get_unmanaged_deleted_nodes(view),
        avoided=no_shows.get_avoided_offerings(view, moment),
        unavailable=unavailable,
        holds=holds,
    )


def _provisioner_holds(
    view: View, backoffs: Mapping[str, CreateBackoff], unready_nodes: frozenset[str], moment: Moment
) -> dict[str, ProvisionerHold]:
    """Return the provisioners that cannot launch now, so that pods use other ones.

    An exceeded limit or unready nodes stop all launches. After insufficient capacity, one machine
    at a time is tried, since the failed offerings are excluded anyway.
    """
    holds = {}
    for provisioner in view.sorted(PROVISIONERS):
        if shortage := stock.get_recent_capacity_error(view, provisioner, moment):
            error = truncate_message(shortage.message)
            message = f"the cloud had no capacity for its last machine: {error}"
            holds[provisioner.name] = ProvisionerHold(
                f"{message}; one is tried at a time", allows_probe=True
            )
    for name, backoff in backoffs.items():
        holds[name] = ProvisionerHold(
            refusals.describe_rejection(backoff), allows_probe=moment.mono >= backoff.until
        )
    for provisioner in view.sorted(PROVISIONERS):
        if message := _describe_exceeded_limits(provisioner):
            holds[provisioner.name] = ProvisionerHold(message)
    for name, pause in readiness.get_provisioner_backoffs(view, unready_nodes, moment).items():
        holds[name] = ProvisionerHold(f"it pauses: {pause}")
    return holds


def _describe_exceeded_limits(provisioner: Provisioner) -> str:
    """Check the limits against the status, which may count machines that the solve does not."""
    if not provisioner.limits:
        return ""
    try:
        used = resources.parse_resources(provisioner.status.resources)
    except QuantityError:
        return ""
    return "; ".join(map(str, compute_remaining(provisioner, used).check({})))
