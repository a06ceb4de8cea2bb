"""Runs the benchmarks and saves the results (``make bench``, ``make performance``).

    python -m tests.bench              all benchmarks, several hours
    python -m tests.bench sync watch   selected benchmarks

A missed goal is reported but does not fail the run, since results depend on the machine.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
from datetime import UTC, datetime
from importlib import metadata
from pathlib import Path
from typing import Any

from tests.bench.consolidation import BENCHMARKS
from tests.bench.harness import ROOT, BenchSize, Figure

RESULTS_FILE = ROOT / ".benchmarks" / "measured.json"
"""The latest results, by benchmark."""
STATED_SIZES = (
    "day_deployments",
    "day_hours",
    "day_seed",
    "day_traces",
    "real_nodes",
    "real_minutes",
    "sizing_nodes",
    "trace_deployments",
    "trace_seeds",
    "trace_minutes",
    "trace_jobs",
)
"""Results state these, so any value is saved. Other sizes must have their defaults."""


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


def format_figure(figure: Figure) -> tuple[str, str, str]:
    """Return the formatted value, goal and verdict."""
    if figure.goal is None:
        return format_number(figure.value, figure.unit), "", ""
    bound = "at most" if figure.is_most else "at least"
    goal = f"{bound} {format_number(figure.goal, figure.unit)}"
    return format_number(figure.value, figure.unit), goal, "met" if figure.is_met else "MISSED"


def format_number(value: float, unit: str) -> str:
    """Format a value with three significant digits and its unit."""
    text = f"{value:,.0f}" if abs(value) >= 100 or value == int(value) else f"{value:.3g}"
    return f"{text} {unit}".replace(" /", "/").strip()


def save_result(name: str, record: dict[str, Any]) -> None:
    """Save one benchmark's result without discarding the others."""
    RESULTS_FILE.parent.mkdir(exist_ok=True)
    saved = json.loads(RESULTS_FILE.read_text()) if RESULTS_FILE.exists() else {}
    RESULTS_FILE.write_text(json.dumps(saved | {name: record}, indent=1) + "\n")


def main() -> None:
    """Run the selected benchmarks."""
    parser = argparse.ArgumentParser(description="Run benchmarks.")
    names = [benchmark.name for benchmark in BENCHMARKS]
    parser.add_argument("names", nargs="*", choices=[*names, []], metavar="|".join(names))
    for field, value in BenchSize()._asdict().items():
        parser.add_argument(f"--{field.replace('_', '-')}", type=type(value), default=value)
    args = vars(parser.parse_args())
    selected = args.pop("names") or names
    size = BenchSize(**args)
    for benchmark in BENCHMARKS:
        if benchmark.name not in selected:
            continue
        print(f"\n{benchmark.title} ({benchmark.name})", flush=True)
        load = os.getloadavg()[0]
        raw = benchmark.run(size)
        figures = list(benchmark.read(raw))
        for figure in figures:
            value, goal, verdict = format_figure(figure)
            print(f"  {figure.name:48} {value:>14}  {goal:18} {verdict}", flush=True)
        record = {
            "when": f"{datetime.now(UTC):%Y-%m-%d %H:%M} UTC",
            "load": load,
            "machine": describe_machine(),
            "size": size._asdict(),
            "figures": [figure._asdict() for figure in figures],
            "raw": raw,
        }
        if size == BenchSize(**{field: args[field] for field in STATED_SIZES}):
            save_result(benchmark.name, record)


if __name__ == "__main__":
    main()
