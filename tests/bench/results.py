"""Saves raw results. Each benchmark has its own file, so several can run at the same time."""

from __future__ import annotations

import json
import os
import platform
import subprocess
from datetime import UTC, datetime
from importlib import metadata
from pathlib import Path
from typing import Any

from tests.bench.harness import ROOT, Benchmark, BenchSize
from unmoor.sim.traces import generator

DIRECTORY = ROOT / ".benchmarks" / "results"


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

    suffix = "-modified" if git("status", "--porcelain", "src") else ""
    return (git("rev-parse", "--short=8", name) or "unknown") + suffix


def write_json(file: Path, value: Any) -> None:
    """Replace the file atomically, since another process may be reading it."""
    file.parent.mkdir(parents=True, exist_ok=True)
    temporary = file.with_suffix(f".{os.getpid()}.tmp")
    temporary.write_text(json.dumps(value))
    temporary.replace(file)


def run_and_save(benchmark: Benchmark, size: BenchSize, directory: Path) -> dict[str, Any]:
    """Return the raw measurements, which are saved before anything interprets them."""
    record = {
        "when": f"{datetime.now(UTC):%Y-%m-%d %H:%M} UTC",
        "commit": get_revision(),
        "machine": describe_machine(),
        "traces": generator.VERSION,
        "node_pools": True,
        "size": size._asdict(),
    }
    raw = benchmark.run(size)
    write_json(directory / f"{benchmark.name}.json", record | {"raw": raw})
    return raw


def load_results(directory: Path = DIRECTORY) -> dict[str, Any]:
    """Return the latest result of each benchmark."""
    return {file.stem: json.loads(file.read_text()) for file in sorted(directory.glob("*.json"))}
