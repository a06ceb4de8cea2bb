"""Measures the speed and cost of provisioning for pending pods. Runs as its own process.

python -m tests.bench.binpacking --pods 10000

The pods and instance types are those of Karpenter's public scheduling benchmark.
"""

import argparse
import json
from typing import Any

import msgspec

from tests.bench.instruments import Stopwatch, memory_mb
from tests.support.sim import karpenter_benchmark
from unmoor.engine import solver
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.kube.interning import ObjectInterner
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import PODS, PROVISIONERS, to_core
from unmoor.model.state.snapshot import View

WARM_PODS = 100


def build_pods(count: int) -> list[Pod]:
    """Return the pods as a watch would decode them, with equal fields shared."""
    sharing = ObjectInterner(PODS.type)
    pods = []
    for _, body in karpenter_benchmark.diverse_pods(count):
        pod = msgspec.convert(body, Pod, strict=False)
        sharing.intern(pod)
        pods.append(pod)
    return pods


def measure(count: int) -> dict[str, Any]:
    """Warm up, then time scheduling."""
    _, body = karpenter_benchmark.provisioner()
    node_pool = to_core(msgspec.convert(body, PROVISIONERS.type, strict=False))
    assert isinstance(node_pool, NodePool)
    types = karpenter_benchmark.instance_types()
    pods = build_pods(count)
    state = build_cluster_state(View.from_objects(node_pool, *pods), types)
    solver.solve(state, pods[:WARM_PODS])
    watch = Stopwatch()
    plan = solver.solve(state, pods)
    return {
        "wall_s": watch.wall_s,
        "cpu_s": watch.cpu_s,
        "pods": len(pods),
        "machines": len(plan.node_claims),
        "refused": len(plan.unschedulable),
        "usd_per_h": plan.price_usd_per_h,
        "peak_mb": memory_mb(),
    }


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--pods", type=int, required=True)
    args = parser.parse_args()
    print(json.dumps(measure(args.pods)))


if __name__ == "__main__":
    main()
