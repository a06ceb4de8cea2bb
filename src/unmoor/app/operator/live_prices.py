"""Follows the sources of real prices for ``unmoor run --mode beside``.

They are read in the background, so a slow one delays only the first decision. If one fails, its
last prices stay in use for an hour, and then the bundled catalog applies. Instance types are thus
always available, and only consolidation changes: see ``policy/cost/estimated_prices``.
"""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import datetime
from math import inf
from typing import Any, NoReturn

import structlog
from msgspec.structs import replace

from unmoor.app import karpenter
from unmoor.app.operator.beside import BesideOptions, KarpenterCatalog
from unmoor.cloud.catalog.instance_types import SPOT_NOTE
from unmoor.errors import Failure
from unmoor.kube.client import KubeApi
from unmoor.model import names
from unmoor.model.cloudprovider.price_status import PriceStatus
from unmoor.model.cloudprovider.pricing import PriceBook
from unmoor.model.formatting import format_price_book
from unmoor.model.kinds import LEASES, NODES
from unmoor.model.moment import HOUR, Moment, add_seconds
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.policy.cost import estimated_prices
from unmoor.policy.modes.karpenter_lease import LEASE_NAME, SIMULATED_POD
from unmoor.runtime.ports import Api, Clock, Cloud, PortError
from unmoor.runtime.reconcile.reconciler import SINGLETON_KEY
from unmoor.snapshot.instance_types import ClusterCatalog

MAX_STALE_S = HOUR
"""How long after a source began to fail its last prices stay in use."""
RETRY_S = 60.0
TICK_S = 2.0

log = structlog.get_logger()


class PriceFeed[T]:
    """One source. ``value`` is its last result, or None if it has none that is recent enough."""

    def __init__(self, read: Callable[[], Awaitable[T]], clock: Clock) -> None:
        self._read, self._clock = read, clock
        self._read_at = -inf
        self._failing_since: Moment | None = None
        self.value: T | None = None
        self.problem = ""
        self.valid_until: datetime | None = None

    def get_due_time(self, ttl_s: float) -> float:
        """Return the monotonic time of the next attempt."""
        return self._read_at + (min(ttl_s, RETRY_S) if self.problem else ttl_s)

    async def refresh(self) -> bool:
        """Read the source. Return False if it only failed in the same way again."""
        before = self.problem, self.value is None
        try:
            self.value = await self._read()
        except (Failure, PortError) as error:
            self._record_failure(str(error))
        except Exception as error:  # Otherwise the last prices would never expire.
            log.exception("cannot read real prices")
            self._record_failure(f"unexpected {type(error).__name__}; see the controller's log")
        else:
            self.problem, self._failing_since, self.valid_until = "", None, None
        self._read_at = self._clock.now().mono
        return not self.problem or before != (self.problem, self.value is None)

    def _record_failure(self, problem: str) -> None:
        now = self._clock.now()
        if problem != self.problem:
            log.warning("cannot read real prices", problem=problem)
        self.problem = problem
        if self._failing_since is None:
            self._failing_since = now
            self.valid_until = None if self.value is None else add_seconds(now.wall, MAX_STALE_S)
        if now.mono >= self._failing_since.after(MAX_STALE_S):
            self.value = None


class LiveCatalog(KarpenterCatalog):
    """The catalog of a controller in a real process. It lists types only while ``run`` runs."""

    def __init__(
        self, api: Api, clock: Clock, options: BesideOptions, cloud: Cloud | None = None
    ) -> None:
        super().__init__(api, clock, options, cloud)
        self._options = options
        self._listing = PriceFeed(self._list_cloud, clock)
        self._book = PriceFeed(self._read_metrics, clock)
        self._without_spot: PriceBook | None = None
        """The latest metrics if they lack spot prices. They apply once ``_book`` has expired."""
        self._has_tried = asyncio.Event()
        self._status: PriceStatus | None = None

    async def run(self) -> NoReturn:
        """Call this once the store is synced."""
        while True:
            try:
                await self.refresh()
            except Exception:  # Like a reconcile that crashes, it must not end the process.
                log.exception("cannot refresh the instance types")
                self._has_tried.set()
                await self._clock.sleep(RETRY_S)
            await self._clock.sleep(TICK_S)

    async def refresh(self) -> None:
        """Read the sources that are due, and put what has changed into the view."""
        now_s, ttl_s = self._clock.now().mono, self._store.settings.timing.instance_types_ttl_s
        due = [feed for feed in self._list_feeds() if now_s >= feed.get_due_time(ttl_s)]
        has_changed = any(await asyncio.gather(*(feed.refresh() for feed in due)))
        if due:
            book = self._book.value
            book = (_as_stale(book) if book and self._book.problem else book) or self._without_spot
            has_changed = has_changed or book != self._prices.karpenter_book
            self._prices.listing, self._prices.karpenter_book = self._listing.value, book
        self._has_tried.set()
        # A new leader starts without observations.
        if has_changed or estimated_prices.get_status(self._store) is None:
            types = await self.instance_types()
            listed = Observation(self._clock.now(), types)
            self._store.record(QueryKind.INSTANCE_TYPES, self.scheme, listed)

    def get_lease_annotations(self) -> dict[str, str]:
        """Return what tells ``unmoor adopt`` and ``unmoor status`` which prices are in use."""
        return self._status.lease_annotations if self._status else {}

    def _list_feeds(self) -> list[PriceFeed[Any]]:
        is_read = self._options.is_chosen or not self._is_simulated()
        feeds: list[PriceFeed[Any]] = [self._book] if self._options.metrics and is_read else []
        return feeds if self._cloud is None else [*feeds, self._listing]

    def _is_simulated(self) -> bool:
        """In the cluster of ``unmoor sim up``, the catalog's spot prices are the real ones."""
        leases = (lease for lease in self._store.all(LEASES).values() if lease.name == LEASE_NAME)
        holders = (lease.spec.holder_identity or "" for lease in leases)
        return {holder.partition("_")[0] for holder in holders} == {SIMULATED_POD}

    async def _read_metrics(self) -> PriceBook:
        self._without_spot = None
        book = await self._fetch_metrics()
        # Such a book would make every offering in use unavailable, and so stop drift.
        labels = (node.metadata.labels for node in self._store.all(NODES).values())
        in_use = {
            (own.get(names.INSTANCE_TYPE, "").lower(), own.get(names.ZONE, "").lower())
            for own in labels
            if names.NODE_POOL in own
        }
        if in_use and in_use.isdisjoint(key[:2] for key in book.listed):
            kind, zone = min(in_use)
            raise Failure(
                f"the metrics price none of Karpenter's nodes, such as {kind} in {zone}: check "
                "that they are those of this cluster's Karpenter"
            )
        if karpenter.PLACEHOLDER_SPOT_PRICES in book.warnings:
            self._without_spot = replace(book, warnings=())
            raise Failure(karpenter.PLACEHOLDER_SPOT_PRICES)
        return book

    async def _fetch_metrics(self) -> PriceBook:
        options = self._options
        if options.metrics != karpenter.LEADER:
            return await karpenter.read_url_prices(options.metrics)
        assert isinstance(self._api, KubeApi), "only a real API server has Karpenter's pod"
        return await karpenter.read_leader_prices(
            self._api, self._clock, may_proxy=options.is_chosen
        )

    async def _fetch_prices(self) -> None:
        await self._has_tried.wait()

    def _describe_prices(self, catalog: ClusterCatalog) -> str:
        note = "spot real in this simulated cluster" if self._is_simulated() else SPOT_NOTE
        return format_price_book(catalog.prices.replace(SPOT_NOTE, note))

    def _on_built(self, catalog: ClusterCatalog) -> None:
        failing = next((feed for feed in self._list_feeds() if feed.problem), None)
        has_estimates = any(o.is_estimate for it in catalog.types for o in it.offerings)
        lacks_spot = self._book.value is None and self._without_spot is not None
        # Before the first pool exists there are no types, so no offering is marked as an estimate.
        has_estimates |= not catalog.types and failing is not None and failing.value is None
        self._status = PriceStatus(
            source=catalog.prices,
            has_estimates=(has_estimates or lacks_spot) and not self._is_simulated(),
            problem=failing.problem if failing else "",
            valid_until=failing.valid_until if failing else None,
        )
        self._store.record(
            QueryKind.PRICES, SINGLETON_KEY, Observation(self._clock.now(), self._status)
        )


def _as_stale(book: PriceBook) -> PriceBook:
    """Mark every priced offering as available, so that a past shortage does not hold up drift."""
    priced = frozenset(key for key in book.listed if key[2] != names.RESERVED)
    return book if book.available is None else replace(book, available=priced)
