"""The bundled catalog: the EC2 instance types of us-east-1, with on-demand list prices.

``hack/data/catalogue.py`` generates ``data/ec2-types.json``, which credits its sources. Spot prices
are not market data: they are an assumed share of the on-demand price in each zone. The file is read
on first use.
"""

from collections.abc import Mapping
from functools import cache
from importlib import resources

import msgspec

from unmoor.cloud.catalog.ec2_specs import InstanceTypeSpec
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType, Offering

SPOT_NOTE = "spot assumed"
"""Appended to the name of the price source to show that its spot prices are estimates."""
SIMULATED_FAMILIES = frozenset(
    (
        *("c6a", "c6g", "c6i", "c7a", "c7g", "c7i", "c7i-flex", "c8g", "c8i"),
        *("m5", "m6a", "m6g", "m6i", "m7a", "m7g", "m7i", "m7i-flex", "m8g", "m8i"),
        *("r6a", "r6g", "r6i", "r7a", "r7g", "r7i", "r8g", "r8i"),
        *("t3", "t3a", "t4g"),
        *("g4dn", "g5", "g5g", "g6", "g6e", "p4d", "p5"),
        *("inf1", "inf2", "trn1"),
    )
)
"""The families that the simulated cloud offers. The list is fixed so that a seed produces the same
cluster when the catalog gains families.
"""


class BundledCatalog(msgspec.Struct, frozen=True):
    """The content of the data file. Each type comes with its on-demand price in USD per hour."""

    region: str
    as_of: str
    spot_share: dict[str, float] = msgspec.field(name="spot_share_of_on_demand_assumed")
    types: tuple[tuple[float | None, InstanceTypeSpec], ...]

    def instance_type(
        self, spec: InstanceTypeSpec, on_demand_usd_per_h: float | None
    ) -> InstanceType:
        """Return the type with an offering for each zone and capacity type that it supports."""
        offerings = tuple(
            Offering(
                zone=zone,
                capacity_type=capacity_type,
                price_usd_per_h=round(on_demand_usd_per_h * share, 5)
                if capacity_type == names.SPOT and on_demand_usd_per_h
                else on_demand_usd_per_h,
                is_estimate=capacity_type == names.SPOT and bool(on_demand_usd_per_h),
            )
            for zone, share in self.spot_share.items()
            for capacity_type in spec.capacity_types
        )
        book = f"catalogue {self.region} {self.as_of}"
        return spec.instance_type(
            self.region, offerings, price_book=book, spot_price_book=f"{book}, {SPOT_NOTE}"
        )


@cache
def load() -> BundledCatalog:
    text = resources.files("unmoor.cloud").joinpath("data/ec2-types.json").read_bytes()
    return msgspec.json.decode(text, type=BundledCatalog)


def list_name() -> str:
    bundled = load()
    return f"catalogue {bundled.region} {bundled.as_of}"


@cache
def all_ec2_types() -> tuple[InstanceType, ...]:
    """Return every type, sorted by name. Plans for real clusters choose from these."""
    bundled = load()
    return tuple(bundled.instance_type(spec, price) for price, spec in bundled.types)


@cache
def ec2_types() -> tuple[InstanceType, ...]:
    """Return the types that the simulated cloud offers, sorted by name."""
    bundled = load()
    return tuple(
        bundled.instance_type(spec, price)
        for price, spec in bundled.types
        if spec.family in SIMULATED_FAMILIES
    )


@cache
def on_demand_prices() -> Mapping[str, float]:
    """Return USD per hour by type name, for the types that have a price."""
    return {spec.name: price for price, spec in load().types if price}


@cache
def branch_interfaces() -> Mapping[str, int]:
    """Return the number of pod ENIs by type name, which no EC2 API reports."""
    return {spec.name: spec.branch_interfaces for _, spec in load().types}
