"""Fetches on-demand and spot prices, and falls back to the bundled catalog without them.

On-demand prices are Linux list prices. They come from the catalog with ``aws.isolatedVPC``, in
GovCloud or China, or without ``pricing:GetProducts``. Spot prices are estimated in China, or
without ``ec2:DescribeSpotPriceHistory``.
"""

from collections.abc import Mapping
from datetime import datetime

import msgspec

from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.catalog import instance_types
from unmoor.model import names
from unmoor.model.cloudprovider.types import Offering

GET_PRODUCTS = "pricing:GetProducts"
SPOT_PRICE_HISTORY = "ec2:DescribeSpotPriceHistory"

type OnDemandPrices = Mapping[str, float]
"""USD per hour by instance type."""
type SpotPrices = Mapping[tuple[str, str], float]
"""USD per hour by instance type and zone."""

_OTHER_CURRENCY = ("cn-", "eusc-")
_NO_PRICE_LIST = (*_OTHER_CURRENCY, "us-gov-", "us-iso", "eu-isoe-")
_PRICE_LIST_REGIONS = {"eu": "eu-central-1", "ap": "ap-south-1"}
_LINUX = {
    "operatingSystem": "Linux",
    "preInstalledSw": "NA",
    "capacitystatus": "Used",
    "marketoption": "OnDemand",
}
_PRODUCT_FAMILIES = (
    {"tenancy": "Shared", "productFamily": "Compute Instance"},
    {"tenancy": "Dedicated", "productFamily": "Compute Instance (bare metal)"},
)


class _Attributes(msgspec.Struct, rename="camel"):
    instance_type: str


class _Product(msgspec.Struct):
    attributes: _Attributes


class _Dimension(msgspec.Struct, rename="camel"):
    price_per_unit: dict[str, str]


class _Term(msgspec.Struct, rename="camel"):
    price_dimensions: dict[str, _Dimension]


class _Terms(msgspec.Struct, rename="pascal"):
    on_demand: dict[str, _Term]


class _PriceListItem(msgspec.Struct):
    product: _Product
    terms: _Terms


class RegionPrices(msgspec.Struct, frozen=True):
    """The prices of a region. Until a table is fetched, its prices come from a fallback.

    On-demand prices fall back to the bundled catalog, and spot prices to a fraction of on-demand.
    """

    region: str
    on_demand: OnDemandPrices
    spot: SpotPrices

    @property
    def price_book(self) -> str:
        return f"AWS {self.region}" if self.on_demand else instance_types.list_name()

    @property
    def spot_price_book(self) -> str:
        """Where the spot prices come from."""
        if not self.spot:
            return f"{self.price_book}, {instance_types.SPOT_NOTE}"
        source = "spot market" if self.on_demand else f"spot market {self.region}"
        return f"{self.price_book}, {source}"

    def offering(self, instance_type: str, zone: str, capacity_type: str) -> Offering:
        """Price an offering. A spot pool that the market does not list is unavailable."""
        price = (self.on_demand or instance_types.on_demand_prices()).get(instance_type)
        is_available = True
        if capacity_type == names.SPOT and self.spot:
            price = self.spot.get((instance_type, zone))
            is_available = price is not None
        elif capacity_type == names.SPOT and price:
            # Assume the same discount in every zone, so that a guessed price difference never
            # causes a node to be replaced.
            price = round(price * max(instance_types.load().spot_share.values()), 5)
        return Offering(
            zone=zone,
            capacity_type=capacity_type,
            price_usd_per_h=price,
            is_available=is_available,
            is_estimate=capacity_type == names.SPOT and not self.spot and bool(price),
        )


def has_price_list(region: str) -> bool:
    return not region.startswith(_NO_PRICE_LIST)


def has_usd_spot_prices(region: str) -> bool:
    """Decide by region, because the spot price history does not name its currency."""
    return not region.startswith(_OTHER_CURRENCY)


async def fetch_on_demand(client: AwsClient) -> OnDemandPrices:
    """Return the Linux list prices of the client's region. Unreadable items are skipped."""
    prices: dict[str, float] = {}
    for family in _PRODUCT_FAMILIES:
        items = await client.paginate(
            GET_PRODUCTS,
            "PriceList",
            region=_PRICE_LIST_REGIONS.get(client.region.partition("-")[0], "us-east-1"),
            ServiceCode="AmazonEC2",
            MaxResults=100,
            Filters=[
                {"Type": "TERM_MATCH", "Field": field, "Value": value}
                for field, value in ({"regionCode": client.region} | _LINUX | family).items()
            ],
        )
        for text in items:
            prices |= _parse_item(text)
    return prices


async def fetch_spot(client: AwsClient, now: datetime) -> SpotPrices:
    records = await client.paginate(
        SPOT_PRICE_HISTORY,
        "SpotPriceHistory",
        ProductDescriptions=["Linux/UNIX", "Linux/UNIX (Amazon VPC)"],
        StartTime=now,
        MaxResults=1000,
    )
    return {
        (record.get("InstanceType", ""), record.get("AvailabilityZone", "")): price
        for record in sorted(records, key=lambda record: record.get("Timestamp", now))
        if (price := _parse_price(record.get("SpotPrice", "")))
    }


def _parse_item(text: str) -> dict[str, float]:
    try:
        item = msgspec.json.decode(text, type=_PriceListItem)
    except msgspec.DecodeError:
        return {}
    for term in item.terms.on_demand.values():
        for dimension in term.price_dimensions.values():
            if price := _parse_price(dimension.price_per_unit.get("USD", "")):
                return {item.product.attributes.instance_type: price}
    return {}


def _parse_price(text: str) -> float | None:
    """AWS writes zero where it has no price."""
    try:
        price = float(text)
    except ValueError:
        return None
    return price if price > 0 else None
