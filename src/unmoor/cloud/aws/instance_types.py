"""Lists the instance types of a region with their offerings and prices.

Types, zones, on-demand prices and spot prices are four separate calls. Each keeps its last good
result, so the failure of one does not hold back the others.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import structlog

from unmoor.cloud.aws import pricing
from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.catalog import instance_types
from unmoor.cloud.catalog.ec2_specs import ARCHITECTURES, InstanceTypeSpec, parse_description
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.config.settings import Settings
from unmoor.model.moment import HOUR, MINUTE
from unmoor.runtime.ports import Clock, CloudError, PortError

DESCRIBE_TYPES = "ec2:DescribeInstanceTypes"
DESCRIBE_OFFERINGS = "ec2:DescribeInstanceTypeOfferings"
TYPES_REFRESH_S = 12 * HOUR
RETRY_S = 5 * MINUTE

log = structlog.get_logger()


class _Table[K, V]:
    """The last good result of one AWS call, and the error of the last attempt."""

    def __init__(self, action: str, fetch: Callable[[], Awaitable[Mapping[K, V]]]) -> None:
        self.action = action
        self.rows: Mapping[K, V] = {}
        self.error: PortError | None = None
        self.logged = ""
        self._fetch = fetch
        self._attempted_at: float | None = None

    def is_due(self, now_s: float, interval_s: float) -> bool:
        wait_s = min(interval_s, RETRY_S) if self.error else interval_s
        return self._attempted_at is None or now_s - self._attempted_at >= wait_s

    async def refresh(self, clock: Clock) -> bool:
        """Fetch the rows, and return whether they changed."""
        previous = self.rows
        try:
            rows = await self._fetch()
        except PortError as error:
            self.error = error
        else:
            message = f"{self.action} returned nothing; check the region and the endpoint URL"
            self.rows = rows or previous
            self.error = None if rows else CloudError("failed", message)
        self._attempted_at = clock.now().mono
        return self.rows != previous


class InstanceTypeProvider:
    """A cache of the region's instance types that refreshes itself when it is read."""

    def __init__(self, client: AwsClient, settings: Callable[[], Settings], clock: Clock) -> None:
        self._client = client
        self._settings = settings
        self._clock = clock
        self._specs = _Table(DESCRIBE_TYPES, self._fetch_specs)
        self._zones = _Table(DESCRIBE_OFFERINGS, self._fetch_zones)
        self._on_demand = _Table(pricing.GET_PRODUCTS, lambda: pricing.fetch_on_demand(client))
        self._spot = _Table(
            pricing.SPOT_PRICE_HISTORY, lambda: pricing.fetch_spot(client, clock.now().wall)
        )
        self._types: tuple[InstanceType, ...] = ()
        self._refreshing: asyncio.Task[None] | None = None

    async def list(self) -> tuple[InstanceType, ...]:
        """Return the types, sorted by name. The same tuple is returned until something changes.

        Until a fetch has succeeded, this waits for one and may raise CloudError or Unreachable.
        Later refreshes run in the background.
        """
        if self._types:
            self._start_refresh()
            return self._types
        await self.refresh()
        if not self._types:
            message = f"{DESCRIBE_OFFERINGS} lists no usable type in {self._client.region}"
            raise self._specs.error or self._zones.error or CloudError("failed", message)
        return self._types

    async def refresh(self) -> None:
        """Fetch what is due and wait for it. Cancelling one caller leaves the fetch running."""
        if task := self._start_refresh():
            await asyncio.shield(task)

    async def aclose(self) -> None:
        """Stop a running refresh; call this before the client is closed."""
        if self._refreshing is not None:
            self._refreshing.cancel()
            await asyncio.wait([self._refreshing])

    def _start_refresh(self) -> asyncio.Task[None] | None:
        if self._refreshing is None or self._refreshing.done():
            due = self._due_tables()
            self._refreshing = asyncio.create_task(self._refresh(due)) if due else None
        return self._refreshing

    def _due_tables(self) -> tuple[_Table[Any, Any], ...]:
        settings, region = self._settings(), self._client.region
        intervals: dict[_Table[Any, Any], float] = {}
        # Nothing can launch until the types are known, so until then retry without a delay.
        intervals[self._specs] = intervals[self._zones] = TYPES_REFRESH_S if self._types else 0
        if pricing.has_price_list(region) and not settings.aws.isolated_vpc:
            intervals[self._on_demand] = settings.timing.pricing_refresh_interval_s
        if pricing.has_usd_spot_prices(region):
            intervals[self._spot] = settings.timing.pricing_refresh_interval_s
        now_s = self._clock.now().mono
        return tuple(
            table
            for table, interval_s in intervals.items()
            if table.is_due(now_s, interval_s) or (table.error and not self._types)
        )

    async def _refresh(self, tables: tuple[_Table[Any, Any], ...]) -> None:
        if any(await asyncio.gather(*(table.refresh(self._clock) for table in tables))):
            types = self._build()
            if types and types != self._types:
                self._types = types
        if self._types:  # Otherwise list() raises the error.
            for table in tables:
                self._log_failure(table)

    def _log_failure(self, table: _Table[Any, Any]) -> None:
        message = str(table.error or "")
        if message and message != table.logged:
            if table.rows:
                consequence = "keeping the last good list"
            elif table is self._spot:
                consequence = "assuming spot prices from on-demand prices"
            else:
                consequence = f"using the on-demand prices of {instance_types.list_name()}"
            if table is self._on_demand and not isinstance(table.error, CloudError):
                message += "; set aws.isolatedVPC if the Price List API cannot be reached"
            message += f"; {consequence}"
            log.warning(message)
        table.logged = str(table.error or "")

    def _build(self) -> tuple[InstanceType, ...]:
        region = self._client.region
        prices = pricing.RegionPrices(region, self._on_demand.rows, self._spot.rows)
        price_book, spot_price_book = prices.price_book, prices.spot_price_book
        types = []
        for name, spec in sorted(self._specs.rows.items()):
            offerings = tuple(
                prices.offering(name, zone, capacity_type)
                for zone in sorted(self._zones.rows.get(name, ()))
                for capacity_type in spec.capacity_types
            )
            if offerings:
                types.append(
                    spec.instance_type(
                        region, offerings, price_book=price_book, spot_price_book=spot_price_book
                    )
                )
        return tuple(types)

    async def _fetch_specs(self) -> Mapping[str, InstanceTypeSpec]:
        descriptions = await self._client.paginate(
            DESCRIBE_TYPES,
            "InstanceTypes",
            MaxResults=100,
            Filters=[
                {"Name": "supported-virtualization-type", "Values": ["hvm"]},
                {"Name": "processor-info.supported-architecture", "Values": [*ARCHITECTURES]},
            ],
        )
        branch_interfaces = instance_types.branch_interfaces()
        return {
            spec.name: spec
            for info in descriptions
            if (spec := parse_description(info, branch_interfaces.get(info.get("InstanceType"), 0)))
        }

    async def _fetch_zones(self) -> Mapping[str, set[str]]:
        offerings = await self._client.paginate(
            DESCRIBE_OFFERINGS,
            "InstanceTypeOfferings",
            LocationType="availability-zone",
            MaxResults=1000,
        )
        zones: dict[str, set[str]] = {}
        for offering in offerings:
            if offering.get("Location"):
                zones.setdefault(offering.get("InstanceType", ""), set()).add(offering["Location"])
        return zones
