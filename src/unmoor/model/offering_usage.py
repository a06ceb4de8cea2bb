"""A pool's node hours and spend by offering, from which a report tells how prices have changed.

A pool may use thousands of offerings, so only some are listed by name. Capacity types are kept
apart, because spot prices move while on-demand prices do not.
"""

from collections.abc import Iterable, Iterator
from typing import Annotated, NamedTuple
from zlib import crc32

import msgspec

OTHER = "other"
"""The name under which the offerings that are not listed are added up."""

Amount = Annotated[float, msgspec.Meta(ge=0, le=1e15)]


class OfferingUsage(NamedTuple):
    """The sums of one offering. Their ratio is its average price."""

    node_hours: Amount
    spend_usd: Amount


UsageByOffering = dict[str, dict[str, OfferingUsage]]
"""By capacity type, and then by ``INSTANCE_TYPE/ZONE`` or OTHER. Unpriced nodes are left out."""
Row = tuple[str, str, OfferingUsage]


def list_rows(offerings: UsageByOffering) -> Iterator[Row]:
    for capacity_type, by_name in offerings.items():
        for name, usage in by_name.items():
            yield capacity_type, name, usage


def sum_rows(rows: Iterable[Row]) -> UsageByOffering:
    result: UsageByOffering = {}
    for capacity_type, name, usage in rows:
        by_name = result.setdefault(capacity_type, {})
        hours, spend = by_name.get(name, (0.0, 0.0))
        by_name[name] = OfferingUsage(hours + usage.node_hours, spend + usage.spend_usd)
    return result


def truncate(offerings: UsageByOffering, limit: int) -> UsageByOffering:
    """List at most ``limit`` offerings of each capacity type, and add the rest to OTHER.

    This is priority sampling. It prefers a large spend, and among similar offerings the hash
    selects the same ones every day, so that their prices can be compared.
    """
    if all(len(by_name) - (OTHER in by_name) <= limit for by_name in offerings.values()):
        return offerings
    rows = list[Row]()
    for capacity_type, by_name in offerings.items():
        ranked = sorted(
            (name == OTHER, -usage.spend_usd / (crc32(name.encode()) + 1), name)
            for name, usage in by_name.items()
        )
        rows += (
            (capacity_type, name if rank < limit else OTHER, by_name[name])
            for rank, (_, _, name) in enumerate(ranked)
        )
    return sum_rows(rows)
