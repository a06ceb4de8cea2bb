"""Measures reading, explaining and planning a dump. Runs as its own process.

python -m tests.bench.planning --nodes 5000 --pods 100000

Writing the dump is not measured.
"""

import gc
import os
import re
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import msgspec

from tests.bench.cluster import BenchCluster
from tests.bench.harness import ROOT
from tests.bench.instruments import Stopwatch, memory_mb, print_measured
from unmoor.analysis.explain.node import explain_node
from unmoor.analysis.plan.build import draft_plan
from unmoor.analysis.plan.planner import PlanScope
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model import kinds
from unmoor.reports.plan_estimates import complete_plan
from unmoor.sim.clusters import generator
from unmoor.sim.clusters.profile import ClusterProfile
from unmoor.sim.clusters.v1 import translate_cluster
from unmoor.snapshot.loader import from_files, with_rare_gc, without_gc
from unmoor.snapshot.types import ClusterSnapshot

STATUS_NODES = 100
SMALL = 300
DATA = Path(__file__).parent.parent / "data"
DISRUPTION = "nodepool/default.spec.disruption"
RECORDED_ARGS = (
    *("--from", DATA / "karpenter-n100.json.gz", "--prices", DATA / "karpenter-n100-types.json"),
    *("--set", f"{DISRUPTION}.consolidationPolicy=WhenEmptyOrUnderutilized"),
    *("--set", f"{DISRUPTION}.consolidateAfter=0s"),
)
TOPOLOGY_ARGS = ("--from", DATA / "topology-n150.json.gz")
PRICE_AFTER = re.compile(r"After this plan(?: \(unverified\))? +[\d,]+ +([\d,.]+)")
CHUNK_BYTES = 65_536


def write_dump(file: Path, nodes: int, pods: int) -> None:
    """One indented List of a realistic cluster; pods have managed fields, as a server's do."""
    sample = msgspec.json.decode(next(iter(BenchCluster(1, 1).items(kinds.PODS))))
    mix, separator = ClusterProfile(seed=1, nodes=nodes, pods=pods), b""
    with file.open("wb") as out:
        out.write(b'{"apiVersion": "v1", "items": [\n')
        for ref, body in translate_cluster(generator.generate(mix, ec2_types()), mix.cluster):
            if ref.kind == kinds.PODS.kind:
                body["metadata"]["managedFields"] = sample["metadata"]["managedFields"]
            out.write(separator + msgspec.json.format(msgspec.json.encode(body), indent=2))
            separator = b",\n"
        out.write(b'], "kind": "List"}\n')


def measure(nodes: int, pods: int) -> dict[str, float]:
    """Seconds of processor time."""
    with TemporaryDirectory() as directory:
        large = Path(directory, "large.json")
        with ProcessPoolExecutor(1) as writer:
            writer.submit(write_dump, large, nodes, pods).result()
        return _measure_large(large)


def measure_small(nodes: int) -> dict[str, float]:
    """Return the CPU seconds of the whole command, with its child processes, per cluster."""
    with TemporaryDirectory() as directory:
        small = Path(directory, "small.json")
        write_dump(small, min(nodes, SMALL), 0)
        small_s = measure_cli("--from", small).whole_s
        write_dump(small, min(nodes, STATUS_NODES), 0)
        status_s = _measure_status(small)
    recorded = measure_cli(*RECORDED_ARGS)
    return {
        "small_s": small_s,
        "status_s": status_s,
        "recorded_s": recorded.whole_s,
        "first_lines_s": recorded.first_lines_s,
        "topology_s": measure_cli(*TOPOLOGY_ARGS).whole_s,
    }


def _measure_status(file: Path) -> float:
    before_s, unmoor = _get_children_cpu_s(), Path(sys.executable).with_name("unmoor")
    subprocess.run([unmoor, "status", "--from", file], check=True, capture_output=True)
    return _get_children_cpu_s() - before_s


def _measure_large(file: Path) -> dict[str, float]:
    watch, children_s = Stopwatch(), _get_children_cpu_s()
    with without_gc():
        snapshot = from_files([file])
        gc.freeze()
    read_s, found_at = watch.cpu_s, []

    def on_progress(line: str) -> None:
        if line.startswith("planned command "):
            found_at.append(watch.cpu_s)

    with with_rare_gc():
        draft = draft_plan(snapshot.store, snapshot.moment, PlanScope(), on_progress)
        plan = complete_plan(draft, on_progress)
    return {
        "file_mb": file.stat().st_size / 1e6,
        "left_out": len(snapshot.left_out),
        "read_s": read_s,
        "first_s": found_at[0],
        "moving_s": next(
            at for at, command in zip(found_at, plan.commands, strict=True) if command.moves
        ),
        "whole_s": watch.cpu_s + _get_children_cpu_s() - children_s,
        "commands": len(plan.commands),
        "peak_mb": memory_mb(),
    } | _measure_explain(snapshot, plan)


def _measure_explain(snapshot: ClusterSnapshot, plan: PlanDocument) -> dict[str, float]:
    """Time explain for a protected node and for one that needs a simulation."""
    figures = {}
    for key, name in (
        (
            "blocked_s",
            next(blocker for blocker in plan.blockers if blocker.reason == "budget").nodes[0],
        ),
        (
            "simulated_s",
            next(command for command in plan.commands if command.moves).moves[0].source,
        ),
    ):
        with without_gc():
            watch = Stopwatch()
            explain_node(snapshot.store, snapshot.moment, snapshot.store.all(kinds.NODES)["", name])
            figures[key] = watch.cpu_s
    return figures


class CliRun(NamedTuple):
    """A plan's CPU seconds in all and until its first lines, and the monthly price after it."""

    whole_s: float
    first_lines_s: float
    price: float


def measure_cli(*args: str | Path, tree: Path = ROOT) -> CliRun:
    """Run ``unmoor plan`` from the source of a tree, on a terminal, where a draft comes first."""
    before_s = _get_children_cpu_s()
    command = [Path(sys.executable).with_name("unmoor"), "plan", *args]
    env = os.environ | {"PYTHONPATH": str(tree / "src"), "TERM": "dumb", "COLUMNS": "100"}
    reader, terminal = os.openpty()
    with (
        os.fdopen(reader, "rb", buffering=0) as screen,
        subprocess.Popen(command, stdout=terminal, stderr=subprocess.DEVNULL, env=env) as process,
    ):
        os.close(terminal)
        text = screen.read(CHUNK_BYTES)
        first_lines_s = _read_cpu_s(process.pid)
        with suppress(OSError):  # A terminal reports its end as an error.
            while chunk := screen.read(CHUNK_BYTES):
                text += chunk
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)
    price = float(PRICE_AFTER.findall(text.decode())[-1].replace(",", ""))
    return CliRun(_get_children_cpu_s() - before_s, first_lines_s, price)


def _read_cpu_s(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def _get_children_cpu_s() -> float:
    """Return the CPU time of the finished children, and of the processes that they waited for."""
    times = os.times()
    return times.children_user + times.children_system


if __name__ == "__main__":
    print_measured(measure)
