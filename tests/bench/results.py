"""Saves raw results. Each benchmark has its own file, so several can run at the same time.

A comparison takes hours, so each of its runs is saved too. The same command continues after the
last finished run, unless ``src/`` has changed. Delete ``.benchmarks/runs`` to measure them again,
as is necessary after a change to what a benchmark measures.
"""

import json
import os
import platform
import subprocess
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime
from importlib import metadata
from pathlib import Path
from typing import Any

from tests.bench.harness import ROOT, Benchmark, BenchSize, run_client
from tests.support.e2e.karpenter import get_pinned_version
from unmoor.sim import karpenter
from unmoor.sim.traces import generator

DIRECTORY = ROOT / ".benchmarks" / "results"
RUNS = ROOT / ".benchmarks" / "runs"
MODIFIED = "-modified"


def describe_machine() -> dict[str, str]:
    """Describe the hardware and software versions."""
    model_line = Path("/proc/cpuinfo").read_text().partition("model name")[2].partition("\n")[0]
    model = model_line.partition(":")[2].strip()
    memory_kb = int(Path("/proc/meminfo").read_text().split()[1])
    return {
        "processor": f"{os.cpu_count()} x {model}",
        "memory": f"{memory_kb / 2**20:.0f} GiB",
        "system": f"{platform.system()} {platform.release()}",
        "python": f"{platform.python_implementation()} {platform.python_version()}",
    } | {name: metadata.version(name) for name in ("unmoor", "aiohttp", "msgspec")}


def get_revision(name: str = "HEAD") -> str:
    """Return the hash of a Git object, with a suffix if ``src/`` has uncommitted changes."""

    def git(*args: str) -> str:
        process = subprocess.run(
            ["git", *args], cwd=ROOT, capture_output=True, text=True, check=False
        )
        return process.stdout.strip()

    suffix = MODIFIED if git("status", "--porcelain", "src") else ""
    return (git("rev-parse", "--short=8", name) or "unknown") + suffix


def write_json(file: Path, value: Any) -> None:
    """Replace the file atomically, since another process may be reading it."""
    file.parent.mkdir(parents=True, exist_ok=True)
    temporary = file.with_suffix(f".{os.getpid()}.tmp")
    temporary.write_text(json.dumps(value))
    temporary.replace(file)


def get_run_directory() -> Path:
    """Return where the runs of this source are saved. Uncommitted source shares none of them."""
    revision = get_revision("HEAD:src")
    is_committed = not revision.endswith((MODIFIED, "unknown"))
    return RUNS / (revision if is_committed else f"{revision}-{time.time_ns()}")


def get_baseline_directory(runs: Path, name: str) -> Path:
    """Return where Karpenter's replays are saved. With a name, they outlast changes to ``src/``."""
    version = f"v{generator.VERSION}.{karpenter.VERSION}"
    return runs.with_name(f"baselines-{name}-{version}") if name else runs


def run_once(
    directory: Path,
    *arguments: str,
    limit_s: float,
    has_errors: Callable[[dict[str, Any]], bool] = lambda _: False,
    tree: Path = ROOT,
) -> dict[str, Any]:
    """Return the saved result of a client process. Run it if there is none without errors."""
    file = directory / f"{'-'.join(arguments)}.json"
    if not file.exists() or has_errors(json.loads(file.read_text())):
        print(f"{file.stem}: started", file=sys.stderr)
        write_json(file, run_client(*arguments, limit_s=limit_s, tree=tree))
    print(f"{file.stem}: saved in {directory}", file=sys.stderr)
    return json.loads(file.read_text())


def run_and_save(benchmark: Benchmark, size: BenchSize, directory: Path) -> dict[str, Any]:
    """Return the raw measurements, which are saved before anything interprets them."""
    record = {
        "when": f"{datetime.now(UTC):%Y-%m-%d %H:%M} UTC",
        "commit": get_revision(),
        "machine": describe_machine(),
        "traces": generator.VERSION,
        "model": karpenter.VERSION,
        "karpenter": get_pinned_version(),
        "size": size._asdict(),
    }
    raw = benchmark.run(size)
    write_json(directory / f"{benchmark.name}.json", record | {"raw": raw})
    return raw


def load_results(directory: Path = DIRECTORY) -> dict[str, Any]:
    """Return the latest result of each benchmark."""
    return {file.stem: json.loads(file.read_text()) for file in sorted(directory.glob("*.json"))}
