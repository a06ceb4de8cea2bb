"""Finds the capacity blocks that node classes select, and when Karpenter deletes their nodes.

The instances of an ordinary reservation become on-demand when it ends. Those of a block are
terminated, so Karpenter deletes all their NodeClaims shortly before, without a replacement.
"""

from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import NamedTuple

from unmoor.model import names
from unmoor.model.cloudprovider import capacity_reservations
from unmoor.model.karpenter.node_class import CapacityReservation
from unmoor.model.kinds import NODE_CLASSES
from unmoor.model.moment import MINUTE, add_seconds, rfc3339, to_utc
from unmoor.model.state.snapshot import View

DELETION_LEAD_S = 40 * MINUTE
ULTRASERVER_DELETION_LEAD_S = 70 * MINUTE
"""EC2 terminates instances 30 minutes before the end of their block, and UltraServers 60 minutes
before it. Karpenter begins ten minutes earlier.
"""
NOTICE_S = 10 * MINUTE
"""The time from Karpenter's deletion of a block's NodeClaims to the end of their instances."""
ULTRASERVER_PREFIXES = ("p6e-", "trn2u.")


class CapacityBlock(NamedTuple):
    """A block whose nodes Karpenter deletes at ``deleted_at``. ``offering`` is its name."""

    deleted_at: datetime
    id: str
    offering: str

    def describe(self) -> str:
        deleted_at = rfc3339(self.deleted_at)
        return f"capacity block {self.id}, whose nodes Karpenter deletes at {deleted_at}"


def list_reservations(view: View) -> Iterator[CapacityReservation]:
    for node_class in view.sorted(NODE_CLASSES):
        yield from node_class.status.capacity_reservations or ()


def get_offering(reservation: CapacityReservation) -> str:
    return capacity_reservations.get_name(reservation.instance_type, reservation.availability_zone)


def to_block(reservation: CapacityReservation) -> CapacityBlock | None:
    if reservation.reservation_type != names.CAPACITY_BLOCK or reservation.end_time is None:
        return None
    is_ultraserver = reservation.instance_type.startswith(ULTRASERVER_PREFIXES)
    lead_s = ULTRASERVER_DELETION_LEAD_S if is_ultraserver else DELETION_LEAD_S
    deleted_at = add_seconds(to_utc(reservation.end_time), -lead_s)
    return CapacityBlock(deleted_at, reservation.id, get_offering(reservation))


def find_block(view: View, labels: Mapping[str, str]) -> CapacityBlock | None:
    """Return the block in which a node with these labels runs.

    A node that a plan has launched has no reservation ID. It is taken to be in the reservation of
    its type and zone that lasts longest.
    """
    if not (offering := capacity_reservations.get_node_reservation(labels)):
        return None
    wanted = labels.get(names.RESERVATION_ID)
    found = [
        to_block(reservation)
        for reservation in list_reservations(view)
        if (reservation.id == wanted if wanted else get_offering(reservation) == offering)
    ]
    return max(filter(None, found), default=None) if all(found) else None
