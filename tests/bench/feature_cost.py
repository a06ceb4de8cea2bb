"""Measures what optional features add to a disruption pass. Runs as its own process.

python -m tests.bench.feature_cost --nodes 5000 --pods 100000

The cluster has adopted NodePools, since only a pass beside Karpenter computes jitter. Each variant
runs in a fork of it, and all take turns on one core, so that other load slows them equally. The
control has no feature, so its ratio shows the minimum noise: a variant with features starts
its passes a few seconds later, when the load may have changed.
"""

from __future__ import annotations

import gc
import json
import multiprocessing
import os
from collections.abc import Callable, Iterable, Iterator
from datetime import timedelta
from functools import cache, partial
from typing import Any

import msgspec
from msgspec.structs import replace

from tests.bench.disruption_pass import measure_pass
from tests.bench.harness import GIB, Benchmark, BenchSize, Figure, run_client
from tests.bench.incremental_update import change_pods
from tests.bench.instruments import Stopwatch, memory_mb, print_measured
from tests.bench.projected_cluster import MOMENT, ProjectedCluster
from tests.support import builders, devices
from tests.support.sim.beside import HASHES
from unmoor.model import handover, kinds, names
from unmoor.model.config import settings
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.policy.disruption.candidates import expiry
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.limits import alerts, windows
from unmoor.policy.disruption.types import Proposal
from unmoor.policy.methods import registry
from unmoor.policy.termination import surge_eligibility
from unmoor.policy.verdict import Reason
from unmoor.runtime.cache.store import Store
from unmoor.sim.clusters import objects, v1
from unmoor.sim.clusters.profile import ClusterProfile
from unmoor.sim.fixtures import Manifest

LIMIT_S = 3600
MAX_RATIO, MAX_GIB = 1.1, 1.5
PASSES = {"first": "first pass", "changed": "later pass", "wave": "pass that finds a wave"}
IDENTITY = OperatorIdentity(
    "sim", builders.SCHEME, api=KarpenterApi.V1, is_beside=True, has_prometheus=True
)
SETTINGS = {"unmoor.requireKarpenterLease": "false"}
QUERY = 'ALERTS{severity="critical"}'
POOL_ANNOTATIONS = {
    names.MAINTENANCE_WINDOWS: json.dumps(
        [{"days": ["sat"], "start": "22:00", "end": "04:00", "timeZone": "Europe/Berlin"}]
    ),
    names.REPAIR: json.dumps([{"type": "Ready", "status": "Unknown", "for": "30m"}]),
}
"""The window covers every reason, and is open at the moment of the pass."""
NODES_PER_GPU_NODE = 20


def _adopt(generated: Iterable[Manifest]) -> Iterator[Manifest]:
    """Yield a cluster of adopted NodePools, with nodes of up to 14 days that expire after 30."""
    for index, manifest in enumerate(generated):
        ref, body = v1.translate_cluster([manifest], IDENTITY.cluster)[-1]
        meta = body["metadata"]
        if ref.kind == kinds.NODE_POOLS.kind:
            meta["annotations"] = HASHES | {names.ADOPTED: names.TRUE}
            disruption = body["spec"]["disruption"]
            disruption["budgets"].append(handover.ZERO_BUDGET)
            if disruption["consolidationPolicy"] == "WhenEmpty":
                disruption["consolidateAfter"] = "Never"  # Emptiness would end the pass.
            body["status"] = {"conditions": [{"type": "Ready", "status": "True"}]}
        elif ref.kind == kinds.NODE_CLAIMS.kind:
            meta.get("annotations", {}).pop(names.MANAGED_BY, None)
            body["spec"]["expireAfter"] = "720h"
        elif ref.kind == kinds.REPLICA_SETS.kind:
            name = ref.name.rpartition("-")[0]
            _, owner = objects.stored_object(kinds.DEPLOYMENTS, name, namespace=ref.namespace)
            meta["ownerReferences"] = [objects.owner_reference(owner)]
        if ref.kind in {kinds.NODES.kind, kinds.NODE_CLAIMS.kind}:
            # An older node that is still starting would be repaired, which ends the pass.
            is_starting = ref.kind == kinds.NODES.kind and names.INITIALIZED not in meta["labels"]
            age = timedelta(minutes=1 if is_starting else 60 + index * 97 % 20_000)
            meta["creationTimestamp"] = MOMENT.wall - age
        yield ref, body


def _configure(store: Store, data: dict[str, str]) -> None:
    parsed, errors = settings.read(SETTINGS | data)
    assert not errors, errors
    store.configure(parsed)


def _add_surges(store: Store) -> None:
    """The controller lists Deployments only if a pod may surge, so the baseline has none."""
    _configure(store, {"unmoor.surge": "all"})
    for replica_set in store.sorted(kinds.REPLICA_SETS):
        name, spec = replica_set.metadata.owner_references[0].name, replica_set.spec
        body = {"replicas": spec.desired, "template": msgspec.to_builtins(spec.template)}
        ref, body = objects.stored_object(kinds.DEPLOYMENTS, name, body, replica_set.namespace)
        store.ingest(ref.kind, body)


def _check_surges(ctx: DisruptionContext, _: Proposal) -> None:
    pods = (pod for c in ctx.candidate_cache.candidates.values() for pod in c.pods)
    assert any(surge_eligibility.will_surge(ctx.view, pod) for pod in pods)


def _add_maintenance(store: Store) -> None:
    """Add windows, an alert query, jitter, repair rules, commitments and claims."""
    commitments = f"kind,USD per hour,discount\ncompute,{len(store.all(kinds.NODES)) / 10},30%"
    data = {"alertQuery": QUERY, "expirationJitter": "0.1", "commitments": commitments}
    _configure(store, {f"unmoor.{key}": value for key, value in data.items()})
    store.record(QueryKind.ALERTS, QUERY, Observation(MOMENT, ()))
    for pool in store.sorted(kinds.NODE_POOLS):
        annotations = pool.metadata.annotations | POOL_ANNOTATIONS
        meta = replace(pool.metadata, annotations=annotations, resource_version="2")
        store.put(kinds.NODE_POOLS, replace(pool, metadata=meta))
    store.ingest("DeviceClass", devices.device_class())
    for node in store.sorted(kinds.NODES)[::NODES_PER_GPU_NODE]:
        store.ingest("ResourceSlice", devices.resource_slice(node.name))
        for pod in [pod for pod in store.pods_on(node.name) if not pod.is_daemon_or_static][:1]:
            body, claim = devices.pod_with_claim(pod.name, node.name)
            for owner in claim["metadata"]["ownerReferences"] + claim["status"]["reservedFor"]:
                owner["uid"] = pod.uid
            for obj in (devices.claim_template(), claim):
                obj["metadata"]["namespace"] = pod.namespace
                store.ingest(obj["kind"], obj)
            like = msgspec.convert(body | {"metadata": {}}, kinds.PODS.type)
            fields = {
                "metadata__resource_version": "2",
                "spec__resource_claims": like.spec.resource_claims,
                "status__resource_claim_statuses": like.status.resource_claim_statuses,
            }
            store.put(kinds.PODS, builders.replace_fields(pod, **fields))


def _check_maintenance(ctx: DisruptionContext, proposal: Proposal) -> None:
    view, candidates = ctx.view, ctx.candidate_cache.candidates.values()
    assert all(windows.select_windows(c.node_pool, "Underutilized") for c in candidates)
    assert alerts.get_status(view, ctx.moment) == alerts.AlertStatus(QUERY)
    due = filter(None, (expiry.get_expiry(view, c.node_claim, c.node_pool) for c in candidates))
    assert any(times.due_at < times.latest_due_at for times in due)
    assert any(verdict.reason is Reason.HEALTHY for verdict in proposal.verdicts)
    assert ctx.bill is not None
    assert any(ctx.bill.get_saving([c.node]) for c in candidates)
    claims = [claim for c in candidates for pod in c.pods for claim in pod.spec.resource_claims]
    assert any(claim.devices and not claim.problem for claim in claims)


VARIANTS: dict[str, tuple[Callable[..., None], Callable[..., None]] | None] = {
    "baseline": None,
    "control": None,
    "surge": (_add_surges, _check_surges),
    "maintenance": (_add_maintenance, _check_maintenance),
}
"""How to add each variant's features, and how to assert that they took part in a pass."""


@cache
def _build_cluster(nodes: int, pods: int) -> ProjectedCluster:
    profile = ClusterProfile(seed=1, nodes=nodes, pods=pods)
    return ProjectedCluster(profile, settings.read(SETTINGS)[0], IDENTITY, _adopt)


def _measure_variant(nodes: int, pods: int, name: str) -> dict[str, Any]:
    cluster, hooks = _build_cluster(nodes, pods), VARIANTS[name]
    if hooks:
        hooks[0](cluster.store)
    gc.freeze()
    # A repack has its own simulations, which the passes without a command could not reject.
    configured = cluster.store.settings
    cluster.store.configure(replace(configured, repack=False))
    figures = {"first": measure_pass(cluster)}
    change_pods(cluster.store, [node.name for node in cluster.store.sorted(kinds.NODES)], 0)
    figures["changed"] = measure_pass(cluster)
    cluster.store.configure(configured)
    cluster.clear_caches()
    gc.collect()
    # Only a pass with a command checks drains and prices the result. Empty nodes would end it.
    watch, ctx = Stopwatch(), cluster.new_context()
    ctx.candidate_cache.restrict(lambda node: bool(ctx.candidate_cache.get_counted_pods(node.name)))
    proposal = registry.propose(ctx)
    assert proposal.command is not None
    figures["wave"] = {"s": watch.cpu_s, "moved": len(proposal.command.plan.placements)}
    if hooks:
        hooks[1](ctx, proposal)
    return figures | {"peak_mb": memory_mb()}


def measure(nodes: int, pods: int) -> dict[str, Any]:
    """Return the CPU seconds of each pass and the peak memory, by variant."""
    _build_cluster(nodes, pods)  # The forks inherit the cached cluster.
    gc.collect()
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    with multiprocessing.get_context("fork").Pool(len(VARIANTS), maxtasksperchild=1) as pool:
        results = pool.map(partial(_measure_variant, nodes, pods), VARIANTS, chunksize=1)
    return dict(zip(VARIANTS, results, strict=True))


def run(size: BenchSize) -> dict[str, Any]:
    """Measure a cluster with two thirds of the pods."""
    sizes = ("--nodes", str(size.nodes), "--pods", str(size.pods * 2 // 3))
    return run_client("tests.bench.feature_cost", *sizes, limit_s=LIMIT_S)


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the baseline's times, and each variant's relative to them."""
    for name, hooks in VARIANTS.items():
        for key, label in PASSES.items():
            cpu_s, baseline_s = raw[name][key]["s"], raw["baseline"][key]["s"]
            if name == "baseline":
                yield Figure(f"{name}: {label}", cpu_s, "s")
            else:
                goal = MAX_RATIO if hooks else None
                yield Figure(f"{name}: {label} / baseline", cpu_s / baseline_s, "", goal)
        yield Figure(f"{name}: pods in the wave", raw[name]["wave"]["moved"], "")
        goal = MAX_GIB if name == "maintenance" else None
        yield Figure(f"{name}: peak memory", raw[name]["peak_mb"] / GIB, "GiB", goal)


BENCHMARK = Benchmark(
    "features",
    "Cost of optional features",
    "That cluster with NodePools, beside Karpenter. *Surge* has `unmoor.surge: all`. *Maintenance* "
    "has a window, an alert query, jitter, a repair rule, a commitment, and a DRA claim on one "
    "node in 20. *Control* repeats the baseline, so its ratio shows the minimum noise. All take "
    "turns on one core. CPU time.",
    run,
    read,
)

if __name__ == "__main__":
    print_measured(measure)
