"""Reads instance types and prices from a cloud account, for ``--cloud``."""

import asyncio
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import Future, wait

import click
import msgspec
from structlog.testing import capture_logs

from unmoor.cloud import plugins
from unmoor.cloud.fencing import PluginError
from unmoor.errors import Failure
from unmoor.model import names
from unmoor.model.cloudprovider import pricing
from unmoor.model.cloudprovider.pricing import PriceBook
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.node import Node
from unmoor.runtime.clock import SystemClock, monotonic_s
from unmoor.runtime.ports import PortError

PROGRESS_INTERVAL_S = 0.25


class RegionCatalog(msgspec.Struct, frozen=True):
    """The types of one region, and the warnings that the provider logged while listing them."""

    types: tuple[InstanceType, ...]
    warnings: tuple[str, ...]

    @property
    def book(self) -> PriceBook:
        """The provider's own prices, under the provider's name for them."""
        name, spot_name = self.types[0].price_book, self.types[0].spot_price_book
        return pricing.identity_book(name, spot_name.removeprefix(name).removeprefix(", "))


class CloudCatalogReader:
    """Lists a region's instance types once, with the user's credentials and default settings.

    The cluster's own settings are not used, so that a dump cannot choose which IAM role is assumed.
    """

    def __init__(self, name: str) -> None:
        """Load the provider. Raises a usage error if it is not installed."""
        self._name = name
        self._by_region: dict[str, RegionCatalog] = {}
        try:
            self._connect = plugins.load(name)
        except PluginError as error:
            raise click.BadParameter(str(error), param_hint="--cloud") from None

    def read(self, nodes: Sequence[Node], progress: Callable[[str], None]) -> RegionCatalog:
        """Return the catalog of the nodes' most common region, or of the provider's default region.

        Raises Failure.
        """
        regions = Counter(filter(None, (node.metadata.labels.get(names.REGION) for node in nodes)))
        region = max(regions, key=regions.__getitem__, default="")
        if region not in self._by_region:
            self._by_region[region] = self._fetch(region, progress)
        return self._by_region[region]

    def _fetch(self, region: str, progress: Callable[[str], None]) -> RegionCatalog:
        result: Future[tuple[InstanceType, ...]] = Future()

        def run() -> None:
            try:
                result.set_result(asyncio.run(self._list(region)))
            except BaseException as error:  # noqa: BLE001 - raised again by result()
                result.set_exception(error)

        subject = f"instance types and prices of {region or 'the default region'}"
        started_s = monotonic_s()
        with capture_logs() as lines:
            # Use a thread, because `unmoor apply` already runs an event loop. It is a daemon thread
            # so that Ctrl-C does not wait for it.
            threading.Thread(target=run, daemon=True).start()
            while not wait([result], PROGRESS_INTERVAL_S).done:
                progress(f"reading {subject} from {self._name}: {monotonic_s() - started_s:.0f}s")
        try:
            types = result.result()
        except PortError as error:
            raise Failure(
                f"--cloud {self._name}: cannot read the {subject}: {error}. This command uses "
                "the credentials of your shell; without --cloud it needs none"
            ) from None
        if not types:
            raise Failure(f"--cloud {self._name}: there are no {subject}; check the region")
        warnings = (line["event"] for line in lines if line["log_level"] in {"warning", "error"})
        return RegionCatalog(types, tuple(warnings))

    async def _list(self, region: str) -> tuple[InstanceType, ...]:
        context = plugins.CloudContext(clock=SystemClock(), region=region)
        async with self._connect(context) as cloud:
            return await cloud.instance_types()
