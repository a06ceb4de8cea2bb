"""From the objects that were read to a store that the methods can decide on.

A cluster that unmoor runs is stored as it is. Any other is converted and adopted, in memory.

Must not: read a clock: the same files give the same survey.
"""

from __future__ import annotations

import gc
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from unmoor.app.survey import adoption, files, gaps, karpenter, node_classes, node_groups
from unmoor.app.survey.inventory import Inventory
from unmoor.app.survey.offerings import Prices
from unmoor.app.survey.result import Controller, Survey
from unmoor.model import kinds, names, settings
from unmoor.model.cluster import AWS_SCHEME, SIMULATED_SCHEME
from unmoor.model.instance import InstanceType
from unmoor.model.moment import Moment, utc
from unmoor.model.observation import Answer, Asked
from unmoor.model.snapshot import Identity
from unmoor.model.wording import joined
from unmoor.policy.ownership import about_our_name, scheme_of
from unmoor.runtime.store import Store

AUTOSCALER = "cluster-autoscaler"
DEFAULT_CLUSTER = "cluster"
UNDATED = datetime(2000, 1, 1, tzinfo=UTC)
"""The moment of an input without any timestamp."""
MONOTONIC_S = 1e6
"""Far from zero, so that nothing looks as if the process had just started."""

RARE_GC = (500_000, 2, 1)
"""Thresholds of the collector's three generations."""


class Options(msgspec.Struct, frozen=True, kw_only=True):
    """As the options of ``unmoor run``. ``keeps_raw``: keep each object's JSON, for ``export``."""

    prices: str = ""
    keep_rest: bool = False
    cloud: str = ""
    cluster_name: str = ""
    namespace: str = settings.NAMESPACE
    settings_name: str = settings.CONFIG_MAP_NAME
    keeps_raw: bool = False

    def inventory(self, progress: Callable[[str], None] = lambda _: None) -> Inventory:
        """Return an empty inventory to read into."""
        key = (self.namespace, self.settings_name)
        return Inventory(key, keeps_raw=self.keeps_raw, progress=progress)

    def read_prices(self) -> Prices:
        """Read ``prices``. Raises Failure."""
        return Prices(self.prices, keeps_rest=self.keep_rest, cloud=self.cloud)


@contextmanager
def without_gc() -> Iterator[None]:
    """Pause the cycle collector: reading makes many objects and no garbage."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@contextmanager
def with_rare_gc() -> Iterator[None]:
    """Collect cycles seldom: planning builds large indexes, of which few become garbage."""
    thresholds = gc.get_threshold()
    gc.set_threshold(*RARE_GC)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


def from_files(paths: Sequence[str | Path], options: Options = Options()) -> Survey:
    """Read files, directories and archives. Raises Failure when nothing is usable."""
    prices, found = options.read_prices(), options.inventory()
    with without_gc():
        files.read(paths, found)
        return assemble(found, prices, options.cluster_name)


def assemble(found: Inventory, prices: Prices, cluster_name: str = "") -> Survey:
    """Build the survey; the inventory is left as it was. ``cluster_name``: as for ``run``."""
    found.progress(f"indexing {len(found):,} objects")
    reported = len(found.left_out)
    moment = Moment(utc(found.taken_at or found.newest or UNDATED), MONOTONIC_S)
    gaps.report_inconsistencies(found)
    controller, store = _controller(found), _store(found, cluster_name)
    is_ours = controller is Controller.UNMOOR
    has_pools = bool(found.objects["NodePool"] or found.objects["Provisioner"])
    if not is_ours and not has_pools:
        for node in store.sorted(kinds.NODES):
            adoption.put(store, node_groups.with_standard_labels(node))
    offer, about_prices = prices.offer(
        store.sorted(kinds.NODES),
        is_ours=is_ours,
        subnets=tuple(node_classes.subnets_in(found)),
        progress=found.progress,
    )
    store.record(Asked.INSTANCE_TYPES, store.identity.scheme, Answer(moment, offer.types))
    if is_ours:
        notes = [about_our_name(store)]
        for pool in store.sorted(kinds.PROVISIONERS) if store.identity.scheme == AWS_SCHEME else ():
            adoption.put(store, node_classes.annotate_unread(found, pool))
        if found.objects["NodePool"]:
            notes.append("unmoor runs this cluster, and leaves the nodes of its NodePools alone")
    else:
        notes = [] if controller is Controller.NONE else [controller_note(controller)]
        notes += _convert(found, store, offer.types, has_pools=has_pools)
        for pool in store.sorted(kinds.PROVISIONERS):
            adoption.put(store, node_classes.annotate(found, store, pool, offer.types))
        adoption.set_conditions(store, moment)
    notes += node_classes.notes_on_unusable(store)
    if found.ignored:
        ignored = joined(f"{count:,} {kind}" for kind, count in sorted(found.ignored.items()))
        notes.append(f"ignored, as plans do not depend on them: {ignored}")
    left_out = tuple(found.left_out)
    del found.left_out[reported:]
    about_namespaces = gaps.about_namespaces(found)
    return Survey(
        store=store,
        moment=moment,
        source=found.source,
        controller=controller,
        types=offer.types,
        prices=offer.prices,
        substitute_price_region=offer.substitute_region,
        left_out=left_out,
        unread=gaps.unread(found),
        notes=tuple(filter(None, (about_namespaces, *notes, *about_prices))),
        price_notes=tuple(about_prices),
        raw=found.raw,
        unconverted=found if found.objects["NodePool"] and not is_ours else None,
        is_one_namespace=bool(about_namespaces),
    )


def controller_note(controller: Controller) -> str:
    """Return the note for a cluster that another controller runs."""
    return f"this predicts unmoor, not {controller}, which runs this cluster"


def consolidation_hint(pool: str) -> str:
    """Return the note for a NodePool whose consolidation is off."""
    return (
        f"NodePool {pool} does not consolidate underutilized nodes; to see what that would "
        "save, add to plan, explain or sim replay: "
        f"--set nodepool/{pool}.spec.disruption.consolidateAfter=0s "
        f"--set nodepool/{pool}.spec.disruption.consolidationPolicy=WhenEmptyOrUnderutilized"
    )


def _convert(
    found: Inventory, store: Store, types: Sequence[InstanceType], *, has_pools: bool
) -> list[str]:
    if not has_pools:
        for machine in store.sorted(kinds.MACHINES):
            store.drop(kinds.MACHINES, machine)
        return [node_groups.convert(found, store)]
    karpenter.convert(found, store, types)
    static = {
        one.uid for one in found.objects["NodePool"].values() if one.spec.replicas is not None
    }
    return [
        consolidation_hint(one.name)
        for one in store.sorted(kinds.PROVISIONERS)
        if one.converted_from
        and not one.is_consolidation_enabled
        and one.ttl_after_empty_s is None
        and one.uid not in static
    ]


def _controller(found: Inventory) -> Controller:
    objects = found.objects
    nodes = objects["Node"].values()
    if any(one.managed_by for one in objects["Machine"].values()):
        return Controller.UNMOOR
    is_labelled = any(
        names.NODE_POOL in one.metadata.labels or one.provisioner_name for one in nodes
    )
    if is_labelled or objects["NodePool"] or objects["Provisioner"]:
        return Controller.KARPENTER
    signs = (
        (AUTOSCALER in name for kind in ("Deployment", "Pod") for _, name in objects[kind]),
        (key.startswith(AUTOSCALER) for one in nodes for key in one.metadata.annotations),
        (taint.key.endswith("ClusterAutoscaler") for one in nodes for taint in one.spec.taints),
    )
    return Controller.CLUSTER_AUTOSCALER if any(map(any, signs)) else Controller.NONE


def _commonest(values: Iterable[str]) -> str:
    counts = Counter(filter(None, values))
    return max(sorted(counts), key=counts.__getitem__, default="")


def _store(found: Inventory, cluster_name: str) -> Store:
    objects, (namespace, name) = found.objects, found.settings_key
    read = settings.DEFAULTS
    if (config := objects["ConfigMap"].get(found.settings_key)) is not None:
        read, errors = settings.read(config.data, name=name)
        for error in errors:
            found.report(config, str(error).removeprefix(f"{error.object}: "))
    machines = list(objects["Machine"].values())
    owner = _commonest(one.managed_by for one in machines)
    cluster = cluster_name or read.aws.cluster_name or owner or DEFAULT_CLUSTER
    ours = [one for one in machines if one.managed_by == cluster]
    claims = ours or [*machines, *objects["NodeClaim"].values()]
    scheme = (
        _commonest(scheme_of(one.status.provider_id) for one in claims)
        or _commonest(scheme_of(one.provider_id) for one in objects["Node"].values())
        or SIMULATED_SCHEME
    )
    store = Store(read, Identity(cluster, scheme, namespace=namespace, settings_name=name))
    for kind, resource in kinds.KINDS.items():
        for obj in found.sorted(resource) if kind in objects else ():
            store.put(resource, obj)
    for broken in found.broken:
        if broken.ref.kind in kinds.KINDS:
            store.mark_broken(kinds.KINDS[broken.ref.kind], broken)
    return store
