"""The source of instance types and prices for ``--mode beside``.

Types and NodePools are prepared as for ``unmoor plan``, so the controller and a plan agree. The
cluster's nodes correct the sizes and labels, and add the types of clouds that have no catalog.
"""

from functools import partial
from math import inf
from typing import Any, NamedTuple, NoReturn

import structlog
from msgspec.structs import replace

from unmoor.app import karpenter
from unmoor.cloud.catalog.instance_types import SPOT_NOTE, list_name
from unmoor.model import kinds, names
from unmoor.model.cloudprovider import pricing
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import find_condition, with_annotations
from unmoor.model.formatting import format_price_book
from unmoor.model.karpenter.node_claim import READY
from unmoor.model.karpenter.node_pool import NodePool, WrittenTemplate
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.policy.provisioning import offerings
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Api, Clock, Cloud, CloudError, Executor
from unmoor.snapshot.conversion import karpenter_v1, node_classes
from unmoor.snapshot.instance_types import ClusterCatalog, PriceSource
from unmoor.snapshot.sources.cloud import RegionCatalog
from unmoor.snapshot.types import Inventory

log = structlog.get_logger()


class BesideOptions(NamedTuple):
    """The values of ``--prices``, parsed and as given, and the source of Karpenter's prices.

    ``is_chosen`` is set if ``--karpenter-metrics`` names that source, rather than the default.
    """

    prices: PriceSource
    price_spec: str = ""
    metrics: str = ""
    is_chosen: bool = False

    def describe(self, cloud: str) -> str:
        if self.metrics:
            return karpenter.BOOK_NAME + ("" if self.is_chosen else ", if available")
        if pricing.is_percentage(self.price_spec):
            name, note = (list_name(), SPOT_NOTE) if cloud == "none" else (cloud, "")
            return format_price_book(pricing.adjusted_book(name, self.price_spec, note).full_name)
        return self.price_spec or cloud


class KarpenterCatalog:
    """A cloud port that lists instance types and launches nothing. Call ``attach`` first.

    It takes all prices for real ones, as they are in a simulation. See ``LiveCatalog``.
    """

    scheme = "karpenter"

    def __init__(
        self, api: Api, clock: Clock, options: BesideOptions, cloud: Cloud | None = None
    ) -> None:
        """``cloud`` is only asked for its instance types."""
        self._api, self._clock, self._cloud = api, clock, cloud
        self._prices = options.prices
        self._store: Store
        self._executor: Executor
        self._types: tuple[InstanceType, ...] = ()
        self._fetched_at = -inf
        self._seen: set[tuple[str, ...]] = set()
        self._reported: tuple[str, ...] = ()

    def attach(self, store: Store, executor: Executor) -> None:
        """Serve a new process, which reads the prices again."""
        self._fetched_at, self._seen = -inf, set()
        self._store, self._executor = store, executor
        store.prepare_pool = self._prepare_pool
        store.subscribe(self._on_change)

    async def instance_types(self) -> tuple[InstanceType, ...]:
        await self._fetch_prices()
        catalog, notes = await self._build_catalog()
        self._on_built(catalog)
        gaps = Observation(self._clock.now(), catalog.gaps)
        self._store.record(QueryKind.CATALOG_GAPS, self.scheme, gaps)
        if catalog.types != self._types:  # Caches last as long as the same tuple is returned.
            self._types = catalog.types
        self._store.prepare_pools()
        prices = self._describe_prices(catalog)
        if self._reported != (prices, *notes):
            self._reported = (prices, *notes)
            log.info("instance types loaded", types=len(self._types), prices=prices)
            for note in notes:
                log.warning("prices may be inaccurate", problem=note)
        return self._types

    async def _build_catalog(self) -> tuple[ClusterCatalog, list[str]]:
        while True:
            seen, inventory = len(self._seen), self._take_inventory()
            build = partial(
                self._prices.build_catalog,
                inventory.sorted(kinds.NODES),
                is_managed=False,
                subnets=tuple(node_classes.list_subnets(inventory)),
                classes=inventory.sorted(kinds.NODE_CLASSES),
            )
            built = await self._executor.run(build)
            if seen == len(self._seen):  # Otherwise a new kind of node appeared meanwhile.
                return built

    async def _fetch_prices(self) -> None:
        now = self._clock.now().mono
        is_due = now >= self._fetched_at + self._store.settings.timing.instance_types_ttl_s
        if is_due and self._cloud is not None:
            self._prices.listing = await self._list_cloud()
            self._fetched_at = now

    async def _list_cloud(self) -> RegionCatalog:
        assert self._cloud is not None
        if not (listed := await self._cloud.instance_types()):
            raise CloudError("failed", "--cloud lists no instance types; check the region")
        return RegionCatalog(listed, ())

    def _describe_prices(self, catalog: ClusterCatalog) -> str:
        return format_price_book(catalog.prices)

    def _on_built(self, catalog: ClusterCatalog) -> None:
        """Called just before the types are returned."""

    def _take_inventory(self) -> Inventory:
        inventory = Inventory()
        inventory.objects[kinds.NODES.kind] = dict(self._store.all(kinds.NODES).items())
        classes = dict(self._store.all(kinds.NODE_CLASSES).items())
        inventory.objects[kinds.NODE_CLASSES.kind] = classes
        return inventory

    def _prepare_pool(self, pool: NodePool) -> NodePool:
        """Return the pool as a plan sees it. ``written`` keeps the template for new claims."""
        template = pool.as_written.spec.template
        known = self._store.node_pool(pool.name)
        written = known.written if known is not None and known.uid == pool.uid else None
        if written is None or written.template != template:
            written = WrittenTemplate(template, self._clock.now().mono)
        inventory = self._take_inventory()
        converted = karpenter_v1.convert_node_pool(inventory, pool.as_written, self._types)
        converted = node_classes.annotate(inventory, self._store, converted, self._types)
        imported = {names.NODE_CLASS: converted.metadata.annotations[names.NODE_CLASS]}
        spec = replace(pool.spec, template=converted.spec.template)
        return replace(with_annotations(pool, imported), spec=spec, written=written)

    def _on_change(self, kind: str, _old: Any | None, new: Any | None) -> None:
        """Have the types listed again when a node or node class shows something new."""
        if new is not None and kind == kinds.NODES.kind and new.is_initialized:
            keys = (names.NODE_POOL, names.INSTANCE_TYPE, names.ZONE, names.CAPACITY_TYPE)
            fact = tuple(new.metadata.labels.get(k, "") for k in (*keys, names.INSTANCE_TENANCY))
        elif new is not None and kind == kinds.NODE_CLASSES.kind:
            ready = find_condition(new.status.conditions, READY)
            fact = (
                new.uid,
                str(new.metadata.generation),
                str(ready),
                str(new.status.capacity_reservations),
            )
        else:
            return
        if fact not in self._seen:
            self._seen.add(fact)
            if (listed := offerings.get_observed_types(self._store)) is not None:
                outdated = replace(listed, is_outdated=True)
                self._store.record(QueryKind.INSTANCE_TYPES, self.scheme, outdated)

    async def _refuse(self, *_args: object, **_kwargs: object) -> NoReturn:
        raise CloudError("invalid", "beside Karpenter, unmoor does not manage instances")

    create = get = list = terminate = discover = _refuse
