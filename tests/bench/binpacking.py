"""Measures the speed and cost of provisioning for pending pods. Runs as its own process.

python -m tests.bench.binpacking --mix diverse --pods 10000 --in-all 10000

``diverse`` and ``preferring`` are the mixes of Karpenter's public benchmark. ``backlog`` is a whole
cluster's workloads at once: deployments of 2 to 19 pods with 0.125 to 8 CPUs each, 15% with zonal
spread, 10% with anti-affinity, and half on-demand only.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Iterator
from random import Random
from typing import Any

import msgspec

from tests.bench.instruments import Stopwatch, memory_mb
from tests.support.sim import karpenter_benchmark
from unmoor.engine import solver
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.kube.interning import ObjectInterner
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType, Offering
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import PODS, PROVISIONERS, to_core
from unmoor.model.state.snapshot import View

GIB = 2**30
WARM_PODS = 100
ZONES = ("a", "b", "c", "d")
SPREAD_SHARE, ANTI_AFFINITY_SHARE, ON_DEMAND_SHARE = 0.15, 0.10, 0.5


def backlog(count: int, seed: int = 13) -> Iterator[dict[str, Any]]:
    """``count`` pods or a few more, of whole deployments."""
    rng, created, number = Random(seed), 0, 0
    while created < count:
        number += 1
        spec, labels = _deployment(rng, number)
        for index in range(rng.randint(2, 19)):
            created += 1
            name = f"app-{number}-{index}"
            yield {
                "metadata": {"name": name, "namespace": "x", "uid": name, "labels": labels},
                "spec": spec,
            }


def _deployment(rng: Random, number: int) -> tuple[dict[str, Any], dict[str, str]]:
    cpu_milli = min(max(int(rng.lognormvariate(6.7, 0.9)), 100), 8000)
    memory_mib = min(max(cpu_milli * rng.choice((1, 2, 4, 8)) * 1024 // 1000, 128), 32768)
    requests = {"cpu": f"{cpu_milli}m", "memory": f"{memory_mib}Mi"}
    labels = {"app": f"app-{number}"}
    term = {"labelSelector": {"matchLabels": labels}}
    spec: dict[str, Any] = {"containers": [{"name": "m", "resources": {"requests": requests}}]}
    share = rng.random()
    if share < SPREAD_SHARE:
        spread = {"topologyKey": names.ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
        spec["topologySpreadConstraints"] = [{**term, **spread}]
    elif share < SPREAD_SHARE + ANTI_AFFINITY_SHARE:
        terms = [{**term, "topologyKey": names.HOSTNAME}]
        required = {"requiredDuringSchedulingIgnoredDuringExecution": terms}
        spec["affinity"] = {"podAntiAffinity": required}
    if rng.random() < ON_DEMAND_SHARE:
        spec["nodeSelector"] = {names.CAPACITY_TYPE: names.ON_DEMAND}
    return spec, labels


def backlog_types() -> tuple[InstanceType, ...]:
    """Fifteen types of 1 to 16 cpu in four zones, spot at 70 %."""
    types = []
    for cpus in (1, 2, 4, 8, 16):
        for family, ratio in (("c", 2), ("m", 4), ("s", 8)):
            capacity = {"cpu": cpus * 1000, "memory": cpus * ratio * GIB, "pods": 110}
            price = 0.025 * cpus + 0.001 * cpus * ratio
            offerings = tuple(
                Offering(zone=zone, capacity_type=kind, price_usd_per_h=price * share)
                for zone in ZONES
                for kind, share in ((names.SPOT, 0.7), (names.ON_DEMAND, 1.0))
            )
            types.append(
                InstanceType(
                    name=f"{family}-{cpus}x",
                    arch="amd64",
                    capacity=capacity,
                    allocatable=capacity,
                    offerings=offerings,
                    labels={names.OS: "linux"},
                )
            )
    return tuple(types)


def build_pods(mix: str, count: int) -> list[Pod]:
    """Return the pods as a watch would decode them, with equal fields shared."""
    if mix == "backlog":
        bodies = list(backlog(count))
    elif mix == "preferring":
        bodies = [body for _, body in karpenter_benchmark.preference_pods(count)]
    else:
        bodies = [body for _, body in karpenter_benchmark.diverse_pods(count)]
    sharing = ObjectInterner(PODS.type)
    pods = []
    for body in bodies:
        pod = msgspec.convert(body, Pod, strict=False)
        sharing.intern(pod)
        pods.append(pod)
    return pods


def measure(mix: str, count: int, total: int) -> dict[str, Any]:
    """Warm up, then time scheduling. Small batches repeat up to ``total`` pods."""
    _, body = karpenter_benchmark.provisioner()
    node_pool = to_core(msgspec.convert(body, PROVISIONERS.type, strict=False))
    assert isinstance(node_pool, NodePool)
    types = backlog_types() if mix == "backlog" else karpenter_benchmark.instance_types()
    pods = build_pods(mix, count)
    state = build_cluster_state(View.from_objects(node_pool, *pods), types)
    solver.solve(state, pods[:WARM_PODS])
    rounds = max(total // len(pods), 1)
    watch = Stopwatch()
    plan, *_ = (solver.solve(state, pods) for _ in range(rounds))
    return {
        "wall_s": watch.wall_s / rounds,
        "cpu_s": watch.cpu_s / rounds,
        "pods": len(pods),
        "machines": len(plan.node_claims),
        "refused": len(plan.unschedulable),
        "usd_per_h": plan.price_usd_per_h,
        "peak_mb": memory_mb(),
    }


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--mix", choices=("diverse", "preferring", "backlog"), required=True)
    parser.add_argument("--pods", type=int, required=True)
    parser.add_argument("--in-all", type=int, required=True)
    args = parser.parse_args()
    print(json.dumps(measure(args.mix, args.pods, args.in_all)))


if __name__ == "__main__":
    main()
