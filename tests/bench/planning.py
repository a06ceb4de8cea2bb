"""How long does it take to read, explain and plan a dump? (a process of its own)

python -m tests.bench.planning --nodes 5000 --pods 100000

Must not: count the time or memory that writing the dump takes.
"""

from __future__ import annotations

import gc
import os
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from tests.bench.cluster import Cluster
from tests.bench.gauges import Stopwatch, memory_mb, print_measured
from unmoor.app.survey import Survey, from_files
from unmoor.app.survey.assembly import with_rare_gc, without_gc
from unmoor.cloud.catalogue import ec2_types
from unmoor.lifecycle.explaining.node import explain
from unmoor.lifecycle.planning.document import Plan
from unmoor.lifecycle.planning.report import plan_of
from unmoor.model import kinds
from unmoor.sim.clusters import generator
from unmoor.sim.clusters.mix import Mix

SMALL = 300


def write(file: Path, nodes: int, pods: int) -> None:
    """One indented List of a realistic cluster; pods have managed fields, as a server's do."""
    sample = msgspec.json.decode(next(iter(Cluster(1, 1).items(kinds.PODS))))
    separator = b""
    with file.open("wb") as out:
        out.write(b'{"apiVersion": "v1", "items": [\n')
        for ref, body in generator.generate(Mix(seed=1, nodes=nodes, pods=pods), ec2_types()):
            if ref.kind == kinds.PODS.kind:
                body["metadata"]["managedFields"] = sample["metadata"]["managedFields"]
            out.write(separator + msgspec.json.format(msgspec.json.encode(body), indent=2))
            separator = b",\n"
        out.write(b'], "kind": "List"}\n')


def measured(nodes: int, pods: int) -> dict[str, float]:
    """Seconds of processor time."""
    with TemporaryDirectory() as directory:
        large, small = Path(directory, "large.json"), Path(directory, "small.json")
        with ProcessPoolExecutor(1) as writer:
            writer.submit(write, large, nodes, pods).result()
            writer.submit(write, small, min(nodes, SMALL), 0).result()
        return _large(large) | {"small_s": _whole_command_s(small)}


def _large(file: Path) -> dict[str, float]:
    watch = Stopwatch()
    with without_gc():
        survey = from_files([file])
        gc.freeze()
    read_s, found_at = watch.cpu_s, []

    def heard(line: str) -> None:
        if line.startswith("command "):
            found_at.append(watch.cpu_s)

    with with_rare_gc():
        plan = plan_of(survey.store, survey.moment, progress=heard)
    return {
        "file_mb": file.stat().st_size / 1e6,
        "left_out": len(survey.left_out),
        "read_s": read_s,
        "first_s": found_at[0],
        "moving_s": next(at for at, one in zip(found_at, plan.commands, strict=True) if one.moves),
        "whole_s": watch.cpu_s,
        "commands": len(plan.commands),
        "peak_mb": memory_mb(),
    } | _explained(survey, plan)


def _explained(survey: Survey, plan: Plan) -> dict[str, float]:
    """A node that something protects, and one whose pods have to be placed."""
    found = {}
    for what, name in (
        ("blocked_s", next(one for one in plan.blockers if one.reason == "budget").nodes[0]),
        ("simulated_s", next(one for one in plan.commands if one.moves).moves[0].source),
    ):
        with without_gc():
            watch = Stopwatch()
            explain(survey.store, survey.moment, survey.store.all(kinds.NODES)["", name])
            found[what] = watch.cpu_s
    return found


def _whole_command_s(file: Path) -> float:
    before = os.times()
    program = Path(sys.executable).with_name("unmoor")
    subprocess.run([program, "plan", "--from", file], check=True, capture_output=True)
    after = os.times()
    return (
        after.children_user + after.children_system - before.children_user - before.children_system
    )


if __name__ == "__main__":
    print_measured(measured)
