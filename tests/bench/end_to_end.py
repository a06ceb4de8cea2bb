"""Measures consolidation over several minutes of a simulated cluster. Runs as its own process.

python -m tests.bench.end_to_end --nodes 300 --way ours
python -m tests.bench.end_to_end --recorded --way ours

The whole controller runs: machines boot, pods restart, and the scheduler spreads pods like
kube-scheduler. ``--way`` selects unmoor's defaults, no soft taint, or the baseline (binary search
and single nodes, regardless of the saving). Generating the cluster is not timed.
"""

from __future__ import annotations

import argparse
import asyncio
import json
from collections.abc import Awaitable, Callable
from datetime import datetime
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import msgspec

from tests.bench.convergence import baseline_strategy, build_mix, compute_bounds
from tests.bench.instruments import Stopwatch
from tests.bench.projected_cluster import ProjectedCluster, get_node_price
from tests.support import karpenter_dump
from unmoor.app.manifests import seed
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.lifecycle.effects import Create, Evict, MetricSample
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.cluster import InstanceSpec
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.core.node import Node
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.types import Proposal
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.verdict import Method
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.trace import StepRecord
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import LENIENT_ALL_KINDS
from unmoor.sim.clusters import generator
from unmoor.sim.clusters.profile import ClusterProfile
from unmoor.sim.environment import ControllerProcess, Environment, SimDelays
from unmoor.sim.fixtures import settings_config_map
from unmoor.sim.node.instances import InstanceDelays
from unmoor.sim.node.kubelet import KubeletDelays

WATCHED = (kinds.NODES, kinds.PODS)
WARMUP_S = 60.0
NO_DELAYS = SimDelays(
    kubelet=KubeletDelays(
        boot_s=(0.0, 0.0), ready_s=(0.0, 0.0), start_s=(0.0, 1.0), stop_s=(0.0, 1.0)
    ),
    machine=InstanceDelays(launch_s=(0.0, 0.0), shut_down_s=(0.0, 0.0)),
)
"""Machines and pods start instantly, as in the Karpenter measurement."""
STRATEGY_SETTINGS: dict[str, dict[str, str]] = {
    "ours": {},
    "unsteered": {"unmoor.softTaints": "false"},
    "plain": {
        "unmoor.softTaints": "false",
        "unmoor.minSavingsRatio": "0",
        "unmoor.workloadMoveCooldown": "0s",
    },
}


class StepObserver:
    """Records what unmoor does in each reconcile."""

    def __init__(self) -> None:
        self.evicted: dict[str, None] = {}
        self.commands = 0
        self.planned_node_claims = 0
        self.unplanned_node_claims = 0
        self.taints = 0
        self.placements: dict[str, float] = {}
        self.crashes: list[str] = []
        self.steps: list[str] = []

    def __call__(self, record: StepRecord) -> None:
        if record.crash:
            self.crashes.append(record.crash)
        for outcome in record.outcomes:
            if outcome.problem is None:
                self._record_effect(record, outcome.effect)
        for sample in record.step.metrics:
            self._record_metric(sample)

    def _record_effect(self, record: StepRecord, effect: Any) -> None:
        match effect:
            case Evict():
                self.evicted[effect.ref.uid] = None
            case Create() if effect.ref.kind == kinds.DISRUPTIONS.kind:
                self.commands += 1
                self.steps.append(f"{record.moment.mono:.0f} s: {effect.cause}")
            case Create() if effect.ref.kind in {kinds.MACHINES.kind, kinds.NODE_CLAIMS.kind}:
                if record.reconciler == "deprovisioning":
                    self.planned_node_claims += 1
                else:
                    self.unplanned_node_claims += 1
            case _ if record.reconciler == "steering":
                self.taints += 1

    def _record_metric(self, sample: MetricSample) -> None:
        if sample.name == "moved_pods_landed_total":
            placement = sample.labels["where"]
            self.placements[placement] = self.placements.get(placement, 0.0) + (sample.value or 0.0)


async def build_environment(
    mix: ClusterProfile,
    overrides: dict[str, str],
    delays: SimDelays,
    epoch: datetime = virtual_time.EPOCH,
) -> Environment:
    """Return an environment with a generated cluster and these settings."""
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    offers = tuple(types.values())
    env = Environment(
        1,
        cloud=lambda api: SimulatedCloud(api, offers),
        types=types,
        features=LENIENT_ALL_KINDS,
        delays=delays,
        epoch=epoch,
    )
    objects = [*generator.generate(mix, offers)]
    objects += [
        build_instance(body, mix.cluster)
        for ref, body in objects
        if _get_node_claim_name(ref, body)
    ]
    data = overrides | {"aws.clusterName": mix.cluster}
    objects.append(settings_config_map(CONFIG_MAP_NAME, NAMESPACE, data))
    await seed.seed_cluster(env.server, objects, cluster=mix.cluster)
    return env


class ClusterRun:
    """A cluster with unmoor in virtual time, sampled once a second."""

    def __init__(
        self, make_env: Callable[[], Awaitable[Environment]], types: tuple[InstanceType, ...]
    ) -> None:
        self._make_env = make_env
        self._types = {instance_type.name: instance_type for instance_type in types}
        self.observer = StepObserver()
        self.store = Store()
        self.prices: dict[str, float] = {}
        self.nodes: dict[str, int] = {}
        self.moves: dict[str, int] = {}
        self.max_pending = 0
        self.pending_pod_s = 0
        self.initial_pods: frozenset[str] = frozenset()

    async def run(self, minutes: int) -> None:
        """Run from the controller's first pass."""
        env = await self._make_env()
        async with env:
            informer = Informer(env.api, self.store, env.clock, jitter=Random(0).random)
            informer_task = asyncio.create_task(informer.run(WATCHED))
            # Let pending pods be scheduled and the kubelets register.
            await env.clock.sleep(WARMUP_S)
            self.initial_pods = frozenset(pod.uid for pod in self.store.sorted(kinds.PODS))
            unmoor = ControllerProcess(
                env, OperatorOptions(namespace=NAMESPACE, lease=None), observers=[self.observer]
            )
            await unmoor.start()
            self._record_minute(0)
            for second in range(1, minutes * 60 + 1):
                await env.clock.sleep(1.0)
                unmoor.raise_if_crashed()
                self._sample()
                if second % 60 == 0:
                    self._record_minute(second // 60)
            await unmoor.stop()
            informer_task.cancel()
            await asyncio.gather(informer_task, return_exceptions=True)

    def price_usd_per_h(self) -> float:
        """Return the total price of all nodes."""
        return sum(self._get_price(node) for node in self.store.sorted(kinds.NODES))

    def _get_price(self, node: Node) -> float:
        return get_node_price(self._types, node) or 0.0

    def _record_minute(self, minute: int) -> None:
        key = str(minute)
        self.prices[key] = self.price_usd_per_h()
        self.nodes[key] = len(self.store.all(kinds.NODES))
        self.moves[key] = len(self.observer.evicted)

    def _sample(self) -> None:
        pods = self.store.all(kinds.PODS).values()
        waiting = sum(pod.is_unschedulable and not pod.node_name for pod in pods)
        self.max_pending = max(self.max_pending, waiting)
        self.pending_pod_s += waiting


def _get_node_claim_name(ref: Ref, body: JSON) -> str:
    """Return the name of a Node's Machine, or "" for other objects or if it has none."""
    owners = body["metadata"].get("ownerReferences", ())
    node_claims = (owner["name"] for owner in owners if owner["kind"] == kinds.MACHINES.kind)
    return next(node_claims, "") if ref.kind == kinds.NODES.kind else ""


def build_instance(node: JSON, cluster: str) -> tuple[Ref, JSON]:
    """Return the cloud Instance for a node."""
    meta = node["metadata"]
    labels = meta["labels"]
    node_claim = _get_node_claim_name(kinds.NODES.ref(meta["name"]), node)
    spec = InstanceSpec(
        cluster=cluster,
        token=node_claim,
        node_claim=node_claim,
        instance_type=labels[names.INSTANCE_TYPE],
        zone=labels[names.ZONE],
        capacity_type=labels[names.CAPACITY_TYPE],
    )
    body = {
        "metadata": {
            "name": meta["name"],
            "uid": f"instance-{meta['name']}",
            "creationTimestamp": meta["creationTimestamp"],
        },
        "spec": msgspec.to_builtins(spec),
        "status": {"phase": "Running", "nodeName": meta["name"]},
    }
    body |= {"apiVersion": kinds.INSTANCES.api_version, "kind": kinds.INSTANCES.kind}
    return kinds.INSTANCES.ref(meta["name"]), body


def run_generated(
    mix: ClusterProfile, strategy: str, minutes: int, delays: SimDelays
) -> dict[str, Any]:
    """Run a generated cluster. The lower bound is computed before any pod moves."""
    cluster_run = ClusterRun(
        partial(build_environment, mix, STRATEGY_SETTINGS[strategy], delays), ec2_types()
    )
    return compute_bounds(ProjectedCluster(mix).new_context()) | _run_and_collect(
        cluster_run, strategy, minutes
    )


def run_recorded(
    strategy: str, minutes: int, delays: SimDelays, dump: Path, prices: str
) -> dict[str, Any]:
    """Run a dump with one NodePool, by default the one that Karpenter was measured on."""
    snapshot = karpenter_dump.load_with_consolidation(dump, prices)
    cluster_run = ClusterRun(
        partial(karpenter_dump.restore_env, snapshot, STRATEGY_SETTINGS[strategy], delays),
        snapshot.types,
    )
    return compute_bounds(
        DisruptionContext(snapshot.store.freeze(), snapshot.moment)
    ) | _run_and_collect(cluster_run, strategy, minutes)


def _run_and_collect(cluster_run: ClusterRun, strategy: str, minutes: int) -> dict[str, Any]:
    watch = Stopwatch()
    original = methods_registry.METHODS
    if strategy == "plain":
        methods_registry.METHODS = tuple(map(_with_baseline_strategy, original))
    try:
        virtual_time.run(cluster_run.run(minutes))
    finally:
        methods_registry.METHODS = original
    observer = cluster_run.observer
    return {
        "prices": cluster_run.prices,
        "nodes": cluster_run.nodes,
        "evictions": cluster_run.moves,
        "moves": len(observer.evicted),
        "moved_pods": sum(uid in cluster_run.initial_pods for uid in observer.evicted),
        "commands": observer.commands,
        "steps": observer.steps,
        "planned_machines": observer.planned_node_claims,
        "unplanned_machines": observer.unplanned_node_claims,
        "taints": observer.taints,
        "landed": observer.placements,
        "pending_most": cluster_run.max_pending,
        "pending_pod_s": cluster_run.pending_pod_s,
        "crashes": observer.crashes[:3],
        "cpu_s": watch.cpu_s,
    }


def _with_baseline_strategy(spec: methods_registry.MethodSpec) -> methods_registry.MethodSpec:
    if spec.method is not Method.CONSOLIDATION:
        return spec
    return msgspec.structs.replace(spec, propose=_propose_baseline)


def _propose_baseline(ctx: DisruptionContext) -> Proposal:
    return Proposal(command=baseline_strategy(ctx))


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser()
    cluster = parser.add_mutually_exclusive_group(required=True)
    cluster.add_argument("--nodes", type=int)
    cluster.add_argument("--recorded", action="store_true")
    parser.add_argument("--minutes", type=int, default=20)
    parser.add_argument("--way", choices=[*STRATEGY_SETTINGS], required=True)
    parser.add_argument("--at-once", action="store_true")
    parser.add_argument("--dump", type=Path, default=karpenter_dump.DUMP)
    parser.add_argument("--prices", default=str(karpenter_dump.TYPES))
    args = parser.parse_args()
    delays = NO_DELAYS if args.at_once else SimDelays()
    if args.recorded:
        print(json.dumps(run_recorded(args.way, args.minutes, delays, args.dump, args.prices)))
        return
    print(json.dumps(run_generated(build_mix(args.nodes, 0), args.way, args.minutes, delays)))


if __name__ == "__main__":
    main()
