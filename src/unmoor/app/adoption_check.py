"""Reads what the checks of a handover need, as far as the user's permissions allow."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from unmoor.analysis.check.adoption import (
    Difference,
    HandoverFacts,
    list_differences,
    make_difference,
)
from unmoor.analysis.check.applications import check_applications
from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.analysis.check.surges import list_passed_pdbs, list_skewed_workloads
from unmoor.analysis.mistakes.objects import describe_mistakes
from unmoor.app import karpenter
from unmoor.app.adoption_dry_runs import WriteCheck
from unmoor.drain.surges.surge_eligibility import list_surging_by_default
from unmoor.errors import Failure
from unmoor.model import handover, names
from unmoor.model.cluster import Lease
from unmoor.model.core.meta import JSON, with_meta
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import LEASES, NODE_CLAIMS, NODE_POOLS, NODES
from unmoor.policy.drift.rollout import find_halt
from unmoor.policy.modes.karpenter_lease import judge_leases
from unmoor.runtime.leader_election import LEASE_NAME, OBSERVER_LEASE_NAME
from unmoor.runtime.ports import Api, ApiError, Clock, PortError, Query
from unmoor.snapshot import loader
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import ClusterSnapshot, InputLocation, Inventory, TypeMeta

_NEEDED_FOR = {
    "Node": "the pods, limits, prices and settings",
    "NodeClaim": "which nodes are protected",
    "Pod": "the pods and limits",
    "ConfigMap": "the settings",
    "Deployment": "which Deployments surge",
    **dict.fromkeys(("PersistentVolumeClaim", "PersistentVolume"), "local volumes"),
    **dict.fromkeys(("ReplicaSet", "StatefulSet", "Job"), "pod templates"),
}
"""The kinds that the checks read, with what cannot be checked without each."""


class AdoptionReport(NamedTuple):
    """The differences by NodePool, and a message for each thing that could not be checked.

    ``surging`` has, by NodePool and Deployment, the pods that surge by default. ``halts`` has a
    message for each pool whose rollout is halted, since a halt outlasts a release. ``passed_pdbs``
    has, by NodePool, the PDBs that only those surges pass. ``findings`` is what no drain can fix.
    """

    differences: Mapping[str, tuple[Difference, ...]] = {}
    unchecked: tuple[str, ...] = ()
    mistakes: tuple[str, ...] = ()
    surging: Mapping[str, Mapping[str, Sequence[Pod]]] = {}
    halts: tuple[str, ...] = ()
    passed_pdbs: Mapping[str, tuple[str, ...]] = {}
    findings: tuple[Finding, ...] = ()
    skewed: Mapping[str, tuple[str, ...]] = {}
    """By NodePool, the Deployments whose topology spreads count the old pod of such a surge."""

    def list_warnings(self, rules: Collection[str]) -> list[str]:
        """Return what was not checked, mistakes, halts, and each difference of these rules once."""
        found = (d for own in self.differences.values() for d in own if d.rule in rules)
        messages = (f"[{d.rule}] {d.cause}: {d.remedy}" for d in found)
        return [*self.unchecked, *self.mistakes, *self.halts, *dict.fromkeys(messages)]


async def check_pools(
    api: Api, clock: Clock, inventory: Inventory, pools: Iterable[JSON], *, surge: bool = True
) -> AdoptionReport:
    """Read the cluster into the empty ``inventory``, and list the differences for these pools."""
    try:
        await live.read_cluster(api, clock, inventory)
    except Failure as error:
        inventory.list_errors[NODES.kind] = str(error)
        inventory.taken_at = clock.now().wall
    checked = {pool["metadata"]["name"]: pool for pool in pools}
    type_meta = TypeMeta(NODE_POOLS.api_version, NODE_POOLS.kind)
    for pool in checked.values():
        inventory.add(msgspec.Raw(msgspec.json.encode(pool)), InputLocation(""), type_meta)
    _drop_managed_by(inventory)
    snapshot = loader.assemble(inventory, PriceSource())
    store = snapshot.store
    store.identity = replace(store.identity, assumes_adoption=surge)
    facts = replace(await read_facts(api, clock, snapshot), adopting=frozenset(checked))
    cluster = CheckContext(snapshot.store, snapshot.moment, inventory.progress)
    differences = {name: tuple(list_differences(cluster, facts, name)) for name in checked}
    for broken in inventory.broken:
        if broken.ref.kind == NODE_POOLS.kind:
            cause, remedy = f"unmoor cannot read it: {broken.problem}", "upgrade unmoor"
            differences[broken.ref.name] = (
                make_difference("adopt-pool-unsupported", cause, remedy),
            )
    unchecked = (*_list_unchecked(inventory, facts), *snapshot.unchecked)
    singles = {name: list(list_surging_by_default(store, name)) for name in checked if surge}
    surging = {name: cluster.group_by_workload(pods) for name, pods in singles.items()}
    passed = {name: list_passed_pdbs(cluster, name, pods) for name, pods in singles.items()}
    skewed = {name: list_skewed_workloads(cluster, pods) for name, pods in singles.items()}
    adoptable = (name for name, pool in checked.items() if not handover.why_unsupported(pool))
    pods = [pod for name in adoptable for c in cluster.managed.get(name, ()) for pod in c.pods]
    findings = tuple(check_applications(cluster, pods, is_old_dump=False))
    halts = tuple(
        f"{halt.cause}. Until the halt ends, unmoor does not replace or consolidate the pool's "
        f"nodes that have pods; {halt.remedy}"
        for pool in filter(None, map(store.node_pool, checked))
        if (halt := find_halt(store, pool, snapshot.moment))
    )
    return AdoptionReport(
        differences, unchecked, describe_mistakes(store), surging, halts, passed, findings, skewed
    )


async def check_writes(
    api: Api, inventory: Inventory, pools: Iterable[JSON], report: AdoptionReport
) -> AdoptionReport:
    """Add the results of dry runs to the report of ``check_pools``, which filled the inventory."""
    check, differences = WriteCheck(api, inventory.sorted(NODES)), dict(report.differences)
    for manifest in pools:
        pool = inventory.objects[NODE_POOLS.kind].get(("", manifest["metadata"]["name"]))
        if pool and not handover.why_unsupported(manifest):
            denials = await check.find_denials(pool, manifest)
            differences[pool.name] = (*denials, *differences[pool.name])
    unchecked = (*report.unchecked, *check.unchecked.values())
    return report._replace(differences=differences, unchecked=unchecked)


def _drop_managed_by(inventory: Inventory) -> None:
    """Remove the annotation, since even one makes the snapshot skip all of Karpenter's nodes."""
    for objects in (inventory.objects[NODES.kind], inventory.objects[NODE_CLAIMS.kind]):
        for key, obj in objects.items():
            if names.MANAGED_BY in (annotations := obj.metadata.annotations):
                kept = {k: v for k, v in annotations.items() if k != names.MANAGED_BY}
                objects[key] = with_meta(obj, annotations=kept)


async def read_facts(api: Api, clock: Clock, snapshot: ClusterSnapshot) -> HandoverFacts:
    """Read the facts that only a live cluster has. One that cannot be read is left out."""
    facts = HandoverFacts(pools=snapshot.karpenter_pools)
    with suppress(PortError):
        page = await api.list(LEASES, Query(fields=f"metadata.name={LEASE_NAME}"))
        is_held = judge_leases(page.items, clock.now().wall).state == "alive"
        facts = replace(facts, has_controller=is_held)
        facts = replace(facts, karpenter=await karpenter.read_status(api, clock))
        query = Query(fields=f"metadata.name={OBSERVER_LEASE_NAME}")
        observers = () if is_held else (await api.list(LEASES, query)).items
        facts = replace(facts, spot_prices=_find_spot_prices((*page.items, *observers)))
    with suppress(PortError):
        pools = (await api.list(NODE_POOLS.raw())).items
        facts = replace(facts, metadata={p["metadata"]["name"]: p["metadata"] for p in pools})
    with suppress(PortError):
        facts = replace(facts, serves_v1beta1=await _is_v1beta1_served(api))
    return facts


def _find_spot_prices(leases: Iterable[Lease]) -> str:
    """Return the annotation of the Lease that was renewed last. Its holder may have stopped."""
    renewed = {lease.spec.renew_time: lease for lease in leases if lease.spec.renew_time}
    return renewed[max(renewed)].metadata.annotations.get(names.SPOT_PRICES, "") if renewed else ""


async def _is_v1beta1_served(api: Api) -> bool:
    """List the pools in that version, which needs no permission to read CRDs."""
    try:
        await api.list(replace(NODE_POOLS.raw(), version="v1beta1"), limit=1)
    except ApiError as error:
        if error.code == HTTPStatus.NOT_FOUND:
            return False
        if "conversion webhook" not in error.message:  # Only a served version is converted.
            raise
    return True


def _list_unchecked(inventory: Inventory, facts: HandoverFacts) -> list[str]:
    errors = inventory.list_errors
    causes = {
        what: errors[kind] if kind == NODES.kind else f"cannot list kind {kind} ({errors[kind]})"
        for kind, what in _NEEDED_FOR.items()
        if kind in errors
    }
    if facts.karpenter is None:
        causes["whether unmoor and Karpenter run"] = "cannot list leases in all namespaces"
    if facts.serves_v1beta1 is None:
        causes["Karpenter's version"] = "the request for NodePools of version v1beta1 failed"
    return [f"could not check {what}: {cause}" for what, cause in causes.items()]
