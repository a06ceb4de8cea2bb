"""Builds a cluster snapshot from an ``Inventory``, the objects as they were read.

A cluster that unmoor manages is stored as it is. In any other, the nodes of its pools or node
groups are marked as managed, in memory only. No clock is read, so the same files give the same
snapshot.
"""

import gc
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from unmoor.analysis.status.setup import list_leaders
from unmoor.errors import Failure
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.pricing import PriceBook
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.cluster import AWS_SCHEME, UNKNOWN_SCHEME, ConfigMap
from unmoor.model.config import commitments, scopes, settings
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.formatting import format_names, join_limited
from unmoor.model.installation import Leader
from unmoor.model.karpenter.api import KarpenterApi, Origin
from unmoor.model.karpenter.ignored_fields import (
    describe_ignored_values,
)
from unmoor.model.moment import Moment, to_utc
from unmoor.model.state import modes
from unmoor.model.state.managed_by import check_cluster_name, get_scheme
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.policy.context import bill
from unmoor.policy.modes import handover_state, permission
from unmoor.policy.modes.karpenter_lease import judge_leases
from unmoor.policy.provisioning import buffers
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Undecodable
from unmoor.snapshot import completeness, cost_notes, revisions
from unmoor.snapshot.conversion import adoption, karpenter_v1, node_classes, node_groups
from unmoor.snapshot.instance_types import ClusterCatalog, PriceSource
from unmoor.snapshot.sources import files
from unmoor.snapshot.types import ClusterSnapshot, Inventory, NodeAutoscaler
lazy from unmoor.analysis.mistakes.config_maps import find_unread

AUTOSCALER = "cluster-autoscaler"
DEFAULT_CLUSTER = "cluster"
FALLBACK_TIME = datetime(2000, 1, 1, tzinfo=UTC)
"""The snapshot time for an input without any timestamp."""
MONOTONIC_S = 1e6
"""The snapshot's monotonic time. It is far from zero, so that delays after startup do not apply."""

RARE_GC_THRESHOLDS = (500_000, 2, 1)


class SnapshotOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options for building a snapshot, named as for ``unmoor run``.

    ``keeps_raw`` keeps each object's original JSON. ``karpenter_book`` has the prices that were
    read for ``--karpenter-metrics``.
    """

    prices: str = ""
    keep_rest: bool = False
    cloud: str = ""
    cluster_name: str = ""
    namespace: str = settings.NAMESPACE
    settings_name: str = settings.CONFIG_MAP_NAME
    keeps_raw: bool = False
    karpenter_book: PriceBook | None = None
    mode: str = ""

    def inventory(self, progress: Callable[[str], None] = lambda _: None) -> Inventory:
        """Return an empty inventory to read into."""
        key = (self.namespace, self.settings_name)
        return Inventory(key, keeps_raw=self.keeps_raw, progress=progress)

    def read_prices(self) -> PriceSource:
        """Parse ``--prices`` and ``--cloud``. Raises Failure for invalid prices."""
        return PriceSource(
            self.prices,
            keep_rest=self.keep_rest,
            cloud=self.cloud,
            karpenter_book=self.karpenter_book,
        )


@contextmanager
def without_gc() -> Iterator[None]:
    """Pause the cycle collector: reading allocates many objects and no garbage."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@contextmanager
def with_rare_gc() -> Iterator[None]:
    """Collect cycles rarely: planning builds large indexes and little garbage."""
    thresholds = gc.get_threshold()
    gc.set_threshold(*RARE_GC_THRESHOLDS)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


def from_files(
    paths: Sequence[str | Path], options: SnapshotOptions = SnapshotOptions()
) -> ClusterSnapshot:
    """Read files, directories and archives. Raises Failure when nothing is usable."""
    prices, inventory = options.read_prices(), options.inventory()
    with without_gc():
        files.read_paths(paths, inventory)
        return assemble(inventory, prices, options.cluster_name, options.mode)


def assemble(
    found: Inventory, prices: PriceSource, cluster_name: str = "", mode: str = ""
) -> ClusterSnapshot:
    """Build the snapshot without changing ``found``. Raises Failure if ``mode`` does not fit."""
    skipped_before = len(found.skipped)
    moment = _begin_assembly(found)
    controller = _detect_autoscaler(found)
    store = _build_store(found, cluster_name, prices.commitments)
    _add_events(found, store)
    _set_mode(found, store, mode, moment)
    is_managed = controller is NodeAutoscaler.UNMOOR
    has_pools = bool(found.objects["NodePool"] or found.objects["Provisioner"])
    if has_groups := not (is_managed or has_pools):
        _add_standard_labels(store)
    catalog, price_notes = prices.build_catalog(
        store.sorted(kinds.NODES),
        is_managed=is_managed,
        subnets=tuple(node_classes.list_subnets(found)),
        classes=found.sorted(kinds.NODE_CLASSES),
        progress=found.progress,
    )
    _record_catalog(store, catalog, moment)
    if is_managed:
        notes, converted = _prepare_managed(found, store), []
    else:
        notes = [_describe_handover(found) or controller_note(controller)]
        converted = _convert(found, store, catalog.types, has_pools=has_pools)
        _finish_conversion(found, store, catalog.types, moment)
    _report_ignored_values(found, store, is_managed=is_managed)
    unserved = _describe_unserved(found) if store.identity.reports_beside else ()
    notes += (*converted, *unserved, *_list_notes(found, store, catalog.types, moment))
    skipped, found.skipped[skipped_before:] = tuple(found.skipped), []
    namespace_warning = completeness.single_namespace_warning(found)
    return ClusterSnapshot(
        store=store,
        moment=moment,
        source=found.source,
        controller=controller,
        types=catalog.types,
        prices=catalog.prices,
        substitute_price_region=catalog.substitute_region,
        left_out=skipped,
        unread=completeness.find_missing_kinds(found),
        notes=tuple(filter(None, (namespace_warning, *found.notes, *notes, *price_notes))),
        price_notes=tuple(price_notes),
        unserved_notes=unserved,
        group_notes=tuple(converted) if has_groups else (),
        raw=found.raw,
        installation=found.installation,
        has_controller=_has_controller(found, moment),
        record_problem=found.record_problem,
        chart_forbids_surge=found.chart_forbids_surge,
        unconverted=found if found.objects["NodePool"] and not is_managed else None,
        is_old_dump=found.known_kinds.isdisjoint(kinds.WEBHOOK_KINDS),
        unchecked=completeness.list_unchecked(found),
        is_one_namespace=bool(namespace_warning),
        is_manifests=completeness.has_only_manifests(found),
    )


def assemble_without_prices(found: Inventory) -> ClusterSnapshot:
    """Build a snapshot for predicting drains, with the nodes and pools as they were read.

    It has no instance types, and no devices, whose selectors would need the CEL library.
    """
    moment = _begin_assembly(found)
    store = _build_store(found, "", None, has_devices=False)
    for obj in (*found.sorted(kinds.NODE_POOLS), *found.sorted(kinds.NODE_CLAIMS)):
        adoption.overwrite(store, obj)
    store.identity = msgspec.structs.replace(
        store.identity, is_surge_forbidden=found.chart_forbids_surge
    )
    namespace_warning = completeness.single_namespace_warning(found)
    missing = completeness.find_missing_kinds(found)
    return ClusterSnapshot(
        store=store,
        moment=moment,
        source=found.source,
        controller=_detect_autoscaler(found),
        prices="",
        left_out=tuple(found.skipped),
        unread=tuple(gap for gap in missing if gap.kind in completeness.DRAIN_KINDS),
        notes=tuple(filter(None, (namespace_warning, *found.notes))),
        installation=found.installation,
        is_one_namespace=bool(namespace_warning),
    )


def _begin_assembly(found: Inventory) -> Moment:
    """Report what is inconsistent in the input, and return its time."""
    found.progress(f"indexing {len(found):,} objects")
    completeness.report_inconsistencies(found)
    return Moment(to_utc(found.taken_at or found.newest or FALLBACK_TIME), MONOTONIC_S)


def _add_standard_labels(store: Store) -> None:
    for node in store.sorted(kinds.NODES):
        adoption.overwrite(store, node_groups.with_standard_labels(node))


def _add_events(found: Inventory, store: Store) -> None:
    for event in found.events:
        store.put(kinds.EVENTS, event)


def _set_mode(found: Inventory, store: Store, mode: str, moment: Moment) -> None:
    reports_beside = _is_beside(found, mode)
    leaders = list_leaders(found.installation, moment.wall)
    store.identity = msgspec.structs.replace(
        store.identity,
        reports_beside=reports_beside,
        assumes_adoption=reports_beside,
        is_surge_forbidden=found.chart_forbids_surge,
        modes=(mode,) if mode else _find_modes(found, leaders, reports_beside=reports_beside),
        controller_version=(leaders[0].report.version or scopes.UNVERSIONED) if leaders else "",
    )
    if store.identity.reports_beside and found.karpenter_options:
        store.configure(msgspec.structs.replace(store.settings, karpenter=found.karpenter_options))


def _find_modes(
    inventory: Inventory, leaders: Sequence[Leader], *, reports_beside: bool
) -> tuple[str, ...]:
    """Values of the chart describe the next installation, so they precede the running one."""
    charted = (inventory.chart_values or {}).get("mode")
    if charted in scopes.ALL_MODES:
        return (charted,)
    # A controller that is restarting still counts beside a process in rescue or webhook mode.
    acting = (x for x in inventory.installation.leaders or () if x.name == names.CONTROLLER_LEASE)
    if running := {leader.mode for leader in (*leaders, *acting)}.intersection(scopes.ALL_MODES):
        return tuple(sorted(running))
    if _find_managed_api(inventory):
        return (scopes.STANDALONE,)
    return (scopes.BESIDE,) if reports_beside or inventory.chart_values is not None else ()


def _has_controller(inventory: Inventory, moment: Moment) -> bool | None:
    if inventory.installation.leaders is None:
        return None
    leases = inventory.installation.list_leases(names.CONTROLLER_LEASE)
    return judge_leases(leases, moment.wall).state == "alive"


def _record_catalog(store: Store, catalog: ClusterCatalog, moment: Moment) -> None:
    scheme = store.identity.scheme
    store.record(QueryKind.INSTANCE_TYPES, scheme, Observation(moment, catalog.types))
    store.record(QueryKind.CATALOG_GAPS, scheme, Observation(moment, catalog.gaps))


def _prepare_managed(inventory: Inventory, store: Store) -> list[str]:
    """Prepare the pools of a cluster that a standalone unmoor manages, and return the notes."""
    notes = [check_cluster_name(store)]
    if store.identity.scheme == AWS_SCHEME:
        for pool in store.sorted(kinds.NODE_POOLS):
            adoption.overwrite(store, node_classes.annotate_unread(inventory, pool))
    if inventory.objects["NodePool"] and store.identity.api is KarpenterApi.V1ALPHA5:
        notes.append("unmoor manages this cluster and ignores the nodes of its NodePools")
    return notes


def has_adopted_pool(inventory: Inventory) -> bool:
    return any(map(permission.is_handed_over, inventory.sorted(kinds.NODE_POOLS)))


def _is_beside(inventory: Inventory, mode: str) -> bool:
    """Return whether beside mode applies. Without ``--mode``, it does wherever it could run."""
    if _find_managed_api(inventory):
        obstacle = "a standalone unmoor manages this cluster"
    elif not inventory.objects["NodePool"]:
        obstacle = "the input has no NodePools"
    elif inventory.objects["Provisioner"] and not (mode or has_adopted_pool(inventory)):
        return False  # Provisioners belong to a Karpenter that is too old for beside mode.
    else:
        return mode != modes.STANDALONE.name
    if mode == modes.BESIDE.name:
        raise Failure(
            f"--mode beside needs a cluster that Karpenter v1 manages, but {obstacle}: omit --mode"
        )
    return False


def _list_notes(
    inventory: Inventory, store: Store, types: Sequence[InstanceType], moment: Moment
) -> Iterator[str]:
    """Yield the notes that apply whichever autoscaler manages the cluster."""
    yield from node_classes.describe_assumed_zones(inventory)
    yield from node_classes.describe_unusable_pools(store)
    yield from _describe_followed(store.settings)
    yield from _check_buffers(inventory, store)
    yield from cost_notes.describe(store, types)
    yield from bill.describe_ignored(store, moment.wall)
    if counts := sorted(inventory.ignored.items()):
        ignored = join_limited(f"{count:,} {kind}" for kind, count in counts)
        yield f"ignored kinds that planning does not use: {ignored}"


def _describe_followed(applied: settings.Settings) -> Iterator[str]:
    if applied.allows_spot_to_spot and applied.spot_to_spot is None:
        yield "spot nodes may be replaced, as Karpenter's feature gate SpotToSpotConsolidation says"
    if applied.ignores_preferences and applied.preference_policy is None:
        yield "the preferences of pods are ignored, as Karpenter's preference policy says"


def _report_ignored_values(inventory: Inventory, store: Store, *, is_managed: bool) -> None:
    """Report those of unread settings, of overlays, and of the pools that were not converted."""
    for unread, mistake in find_unread(store):
        inventory.report(unread, f"{mistake.cause}; {mistake.remedy}")
    pools = inventory.sorted(kinds.NODE_POOLS) if is_managed else []
    for obj in (*pools, *inventory.sorted(kinds.NODE_OVERLAYS)):
        for problem in describe_ignored_values(obj):
            inventory.report(obj, problem)


def controller_note(controller: NodeAutoscaler) -> str:
    """Return the note that another autoscaler manages the cluster, or ""."""
    if controller in {NodeAutoscaler.NONE, NodeAutoscaler.UNMOOR}:
        return ""
    name = "Karpenter" if controller is NodeAutoscaler.KARPENTER else controller
    return f"{name} manages this cluster; the output shows what unmoor would do"


def _describe_handover(inventory: Inventory) -> str:
    """Return which NodePools are handed over and which are not, or "" if none is."""
    pools = inventory.sorted(kinds.NODE_POOLS)
    if not (adopted := [pool.name for pool in pools if permission.is_handed_over(pool)]):
        return ""
    note = f"NodePools handed over to `unmoor run --mode beside`: {format_names(adopted)}"
    if others := [pool.name for pool in pools if not permission.is_handed_over(pool)]:
        note += f"; still left to Karpenter in the actual cluster: {format_names(others)}"
    return note


def _describe_unserved(inventory: Inventory) -> tuple[str, ...]:
    found = filter(None, map(handover_state.describe_unserved, inventory.sorted(kinds.NODE_POOLS)))
    return tuple(f"{cause}, whatever this output shows: {remedy}" for cause, remedy in found)


def consolidation_hint(pool: str) -> str:
    """Return the note for a NodePool whose consolidation is off."""
    return (
        f"NodePool {pool} does not consolidate underutilized nodes; to see what that would "
        "save, add to plan, explain or sim replay: "
        f"--set nodepool/{pool}.spec.disruption.consolidateAfter=0s "
        f"--set nodepool/{pool}.spec.disruption.consolidationPolicy=WhenEmptyOrUnderutilized"
    )


def _check_buffers(inventory: Inventory, store: Store) -> tuple[str, ...]:
    """Mark the buffers as unreadable if listing them failed, and return all their problems."""
    if problem := inventory.list_errors.get(kinds.CAPACITY_BUFFERS.kind):
        store.mark_undecodable(kinds.CAPACITY_BUFFERS, Undecodable(kinds.ALL_BUFFERS, "", problem))
    return buffers.read_buffers(store).problems


def _convert(
    inventory: Inventory, store: Store, types: Sequence[InstanceType], *, has_pools: bool
) -> list[str]:
    if not has_pools:
        for node_claim in store.sorted(kinds.NODE_CLAIMS):
            store.drop(kinds.NODE_CLAIMS, node_claim)
        return [node_groups.convert(inventory, store)]
    if not inventory.objects["Provisioner"]:
        store.identity = msgspec.structs.replace(store.identity, api=KarpenterApi.V1)
    karpenter_v1.convert(inventory, store, types)
    return [
        consolidation_hint(p.name)
        for p in store.sorted(kinds.NODE_POOLS)
        if p.origin is Origin.NODE_POOL
        and not p.is_consolidation_enabled
        and p.ttl_after_empty_s is None
        and not p.is_static
    ]


def _finish_conversion(
    inventory: Inventory, store: Store, types: Sequence[InstanceType], moment: Moment
) -> None:
    for pool in store.sorted(kinds.NODE_POOLS):
        adoption.overwrite(store, node_classes.annotate(inventory, store, pool, types))
    adoption.set_conditions(store, moment)
    revisions.update_converted(inventory, store)


def _find_managed_api(inventory: Inventory) -> KarpenterApi | None:
    """Return the API version of the claims that unmoor manages, or None if it manages none.

    A few claims of a standalone unmoor do not hide that the cluster's pools are adopted.
    """
    for api in (KarpenterApi.V1ALPHA5, KarpenterApi.V1):
        claims = inventory.objects[kinds.served_as("NodeClaim", api).kind].values()
        managed = sum(bool(claim.metadata.annotations.get(names.MANAGED_BY)) for claim in claims)
        is_stray = 2 * managed < len(claims) and has_adopted_pool(inventory)
        if managed and not is_stray:
            return api
    return None


def _detect_autoscaler(inventory: Inventory) -> NodeAutoscaler:
    objects = inventory.objects
    nodes = objects["Node"].values()
    if _find_managed_api(inventory):
        return NodeAutoscaler.UNMOOR
    is_labelled = any(node.node_pool_name for node in nodes)
    if is_labelled or objects["NodePool"] or objects["Provisioner"]:
        return NodeAutoscaler.KARPENTER
    signs = (
        (AUTOSCALER in name for kind in ("Deployment", "Pod") for _, name in objects[kind]),
        (key.startswith(AUTOSCALER) for node in nodes for key in node.metadata.annotations),
        (taint.key.endswith("ClusterAutoscaler") for node in nodes for taint in node.spec.taints),
    )
    return NodeAutoscaler.CLUSTER_AUTOSCALER if any(map(any, signs)) else NodeAutoscaler.NONE


def _most_common(values: Iterable[str]) -> str:
    counts = Counter(filter(None, values))
    return max(sorted(counts), key=counts.__getitem__, default="")


def _with_commitments(inventory: Inventory, text: str) -> ConfigMap:
    namespace, name = inventory.settings_key
    empty = ConfigMap(metadata=ObjectMeta(name=name, namespace=namespace))
    config: ConfigMap = inventory.objects["ConfigMap"].get(inventory.settings_key, empty)
    return msgspec.structs.replace(config, data=config.data | {commitments.SETTING: text})


def _build_store(
    inventory: Inventory, cluster_name: str, override: str | None, *, has_devices: bool = True
) -> Store:
    objects, (namespace, name) = inventory.objects, inventory.settings_key
    parsed = settings.DEFAULTS
    config = objects["ConfigMap"].get(inventory.settings_key)
    if override is not None:
        config = _with_commitments(inventory, override)
    if config is not None:
        parsed, errors = settings.read(config.data, name=name)
        for error in errors:
            inventory.report(config, error.message)
    # The v1 objects of a cluster that unmoor does not manage are added later.
    api = _find_managed_api(inventory) or KarpenterApi.V1ALPHA5
    node_claims = list(map(kinds.to_core, objects[kinds.served_as("NodeClaim", api).kind].values()))
    owner = _most_common(node_claim.managed_by for node_claim in node_claims)
    cluster = cluster_name or parsed.aws.cluster_name or owner or DEFAULT_CLUSTER
    managed = [node_claim for node_claim in node_claims if node_claim.managed_by == cluster]
    claims = managed or [*node_claims, *objects["NodeClaim"].values()]
    scheme = (
        _most_common(get_scheme(node_claim.status.provider_id) for node_claim in claims)
        or _most_common(get_scheme(node.provider_id) for node in objects["Node"].values())
        or UNKNOWN_SCHEME
    )
    store = Store(
        parsed, OperatorIdentity(cluster, scheme, namespace=namespace, settings_name=name, api=api)
    )
    stored = kinds.for_api(api) | kinds.REPORT_KINDS
    if not has_devices or (objects["Provisioner"] and api is KarpenterApi.V1ALPHA5):
        # A controller on v1alpha5 does not watch devices, so its plan must not count them.
        stored = {kind: r for kind, r in stored.items() if r not in kinds.DEVICE_RESOURCES}
    present = [resource for kind, resource in stored.items() if kind in objects]
    for resource in present:
        for obj in inventory.sorted(resource):
            store.put(resource, obj)
    if config is not None and override is not None:
        adoption.overwrite(store, config)
    for broken in inventory.broken:
        if broken.ref.kind in stored:
            store.mark_undecodable(stored[broken.ref.kind], broken)
    return store
