"""Measures the CPU time of the whole `unmoor impact` on dumps of 100 and 1,000 nodes.

make bench BENCH=impact-speed

The clusters have no Karpenter, so that the room of every pod is checked, and each ReplicaSet has a
Deployment, so that its pods may surge.
"""

import resource
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from tests.bench.harness import Benchmark, BenchSize, Figure
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.clusters import generator
from unmoor.sim.clusters.profile import ClusterProfile

NODES = (100, 1000)
PODS_PER_NODE = 15
"""The pods of DaemonSets come on top."""


def generate_objects(nodes: int) -> Iterator[JSON]:
    profile = ClusterProfile(seed=1, nodes=nodes, pods=nodes * PODS_PER_NODE)
    for ref, body in generator.generate(profile, ec2_types()):
        meta = body["metadata"]
        owners = [owner["kind"] for owner in meta.get("ownerReferences", ())]
        if ref.kind == "Node":
            meta["labels"].pop(names.PROVISIONER_NAME, None)
        if "ReplicaSet" in (ref.kind, *owners):
            meta["labels"] = meta.get("labels", {}) | {names.POD_TEMPLATE_HASH: "v1"}
        if ref.kind == "ReplicaSet":
            parent = {"apiVersion": "apps/v1", "kind": "Deployment"}
            own = {"name": meta["name"], "uid": f"{meta['uid']}-parent"}
            yield body | parent | {"metadata": meta | own}
            meta["ownerReferences"] = [parent | own | {"controller": True}]
            selector = body["spec"]["selector"] | {"matchLabels": meta["labels"]}
            body["spec"] = body["spec"] | {"selector": selector}
        if not body["apiVersion"].startswith("karpenter"):
            yield body


def write_dump(file: Path, nodes: int) -> None:
    items = [*generate_objects(nodes)]
    file.write_bytes(msgspec.json.encode({"apiVersion": "v1", "kind": "List", "items": items}))


def measure_cpu_s(file: Path) -> float:
    command = [Path(sys.executable).with_name("unmoor"), "impact", "--from", file]
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, check=True, capture_output=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def run(_size: BenchSize) -> dict[str, float]:
    results = {}
    with TemporaryDirectory() as directory:
        for nodes in NODES:
            write_dump(file := Path(directory, "cluster.json"), nodes)
            results[f"{nodes:,} nodes"] = measure_cpu_s(file)
    return results


def read(raw: dict[str, float]) -> Iterator[Figure]:
    return (Figure(f"`unmoor impact` of {size}", cpu_s, "s") for size, cpu_s in raw.items())


BENCHMARK = Benchmark("impact-speed", run, read)
