"""Measures the CPU time of a step while the replicas of one large Deployment surge.

python -m tests.bench.surge --replicas 2000

The Deployment has ``maxUnavailable: 0``, and one command drains its six nodes beside Karpenter.
``maxSurge`` has its default, so a quarter of the replicas are released at a time.
"""

import argparse
import json
from collections import Counter
from collections.abc import Iterator
from functools import partial
from typing import Any

import msgspec

from tests.bench.harness import Benchmark, BenchSize, Figure, run_client
from tests.bench.instruments import Stopwatch
from tests.support import builders
from tests.support.policy import tables
from unmoor.drain.evictions.eviction import Memory
from unmoor.lifecycle.beside import drain
from unmoor.lifecycle.disruption import controller
from unmoor.model import handover, names
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.state.snapshot import View

NODES = tuple(f"old-{index}" for index in range(6))
SIZES = (500, 1_000, 2_000)
STAGES = {
    "releasing": None,
    "unscheduled": partial(tables.pending, age_s=20),
    "starting": partial(tables.unready, age_s=20),
    "starting slowly": partial(tables.unready, age_s=90),
    "replaced": partial(tables.replica, age_s=20),
    "cancelled": partial(tables.unready, age_s=20),
}
"""The stages of the surge, each with the builder of its new pods."""


def build_node(name: str, *, is_draining: bool) -> Node:
    if not is_draining:
        return builders.node(name)
    labels = {names.EXCLUDE_FROM_LOAD_BALANCERS: names.DRAIN_SIGNAL_VALUE}
    taints = (taint.Taint(key=names.DISRUPTED, effect=taint.NO_SCHEDULE), taint.DRAIN_SIGNAL)
    return builders.node(name, disruption="now", labels=labels, taints=taints)


def build_view(replicas: int, stage: str) -> View:
    build_new_pod, is_draining = STAGES[stage], stage != "cancelled"
    released = replicas // 4 if build_new_pod else 0
    pods = [build_new_pod(f"web-new{index}") for index in range(released)]
    for index in range(replicas):
        build = tables.released if index < released else tables.replica
        pods.append(build(f"web-{index}", on=NODES[index * len(NODES) // replicas]))
    pool = tables.pool(dict.fromkeys(names.KARPENTER_POOL_HASHES, "1"), {"nodes": "100%"})
    adoption = handover.adopt_patch(json.loads(msgspec.json.encode(pool)))
    adoption["metadata"]["annotations"] |= pool.metadata.annotations
    objects = [
        tables.edit(pool, **adoption),
        [build_node(name, is_draining=is_draining) for name in NODES],
        [builders.node_claim(f"m-{name}", node_name=name, is_ours=False) for name in NODES],
        tables.deployment(replicas, strategy={"rollingUpdate": {"maxUnavailable": 0}}),
        pods,
        [tables.command(age_s=90, nodes=NODES)] if is_draining else [],
    ]
    settings = {"unmoor.requireKarpenterLease": "false"}
    return tables.build_view(objects, {"identity": {"is_beside": True}, "settings": settings})


def measure_stage(view: View) -> dict[str, Any]:
    """Time each node's drain step on the live view, and the command's step on a frozen one."""
    moment, times_s, effects = builders.moment(), [], Counter[str]()
    for name in NODES:
        memory = Memory(node_uid=view.node(name).uid, cordoned_at=0.0, started_at=moment.mono - 90)
        watch = Stopwatch()
        with view.memos.unchanged():
            step = drain.reconcile(view, name, memory, moment)
        times_s.append(watch.cpu_s)
        effects.update(type(effect).__name__ for effect in step.effects)
    watch = Stopwatch()
    controller.reconcile(view.freeze(), "", None, moment)
    return {"drain_s": max(times_s), "command_s": watch.cpu_s, "effects": effects}


def run(_size: BenchSize) -> dict[str, Any]:
    return {str(size): run_client("tests.bench.surge", f"--replicas={size}") for size in SIZES}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    for size, stages in raw.items():
        for step in ("drain", "command"):
            slowest_s = max(stage[f"{step}_s"] for stage in stages.values())
            yield Figure(f"slowest {step} step with {size} replicas", slowest_s, "s")


BENCHMARK = Benchmark("surge", run, read)


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--replicas", type=int, required=True)
    replicas = parser.parse_args().replicas
    print(json.dumps({stage: measure_stage(build_view(replicas, stage)) for stage in STAGES}))


if __name__ == "__main__":
    main()
