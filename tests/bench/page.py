"""Publishes what ``make bench`` saved: the performance page, the README's headline and the sizing.

make performance

A saved result replaces the published one of that benchmark, so the benchmarks can run in several
parts. The page names the date, the commit and the machine of each.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.bench import broken, day, mixed, registry, results, tables, trace_head_to_head
from tests.bench.harness import ROOT, Figure
from tests.bench.price_chart import render_chart
from unmoor.sim.traces import generator

TEMPLATE = Path(__file__).with_name("page.md.tmpl")
PAGE, DATA, CHART = (
    "docs/evaluate/performance.md",
    "docs/evaluate/performance.json",
    "docs/evaluate/price-over-time.svg",
)
WITH_NODE_POOLS = ("consolidation", "record", "interruption", "planning", "small-plans")
"""These had Provisioners if their record lacks ``node_pools``."""
BEGIN, END = "<!-- `make performance` writes this block. -->", "<!-- End of the block. -->"


def load_figures(record: dict[str, Any]) -> dict[str, Figure]:
    """Return a benchmark's published figures by name."""
    return {entry["name"]: Figure(**entry) for entry in record["figures"]}


def render_runs(published: dict[str, Any]) -> str:
    """Return a list of when and where the benchmarks ran."""
    runs: dict[str, list[str]] = {}
    for name, record in published.items():
        machine = "{processor}, {memory}, {system}, {python}".format(**record["machine"])
        run = f"on {record['when'][:10]} at commit `{record['commit']}` ({machine})"
        runs.setdefault(run, []).append(name)
    return "\n".join(f'- `BENCH="{" ".join(names)}"` ran {run}.' for run, names in runs.items())


def replace_block(file: Path, content: str) -> str:
    """Return the text of the file, with new content between its two markers."""
    before, _, rest = file.read_text().partition(BEGIN)
    if END not in rest:
        sys.exit(f"{file} has no place for the figures: add the lines {BEGIN} and {END}")
    return f"{before}{BEGIN}\n\n{content}\n\n{END}{rest.partition(END)[2]}"


def list_warnings(published: dict[str, Any]) -> Iterator[str]:
    for name, record in published.items():
        for figure in load_figures(record).values():
            if figure.counts_errors and figure.value:
                found = f"{figure.name}: {figure}"
                yield f"- **`BENCH={name}` had errors, so its figures may be wrong** ({found})."
    untraced = {benchmark.name for benchmark in registry.SPEED}
    older = (name for name, record in published.items() if record["traces"] != generator.VERSION)
    if names := " ".join(name for name in older if name not in untraced):
        yield f'- **The traces have changed** since `BENCH="{names}"` ran, so new results differ.'


def describe_pools(published: dict[str, Any]) -> str:
    older = (n for n in WITH_NODE_POOLS if n in published and "node_pools" not in published[n])
    if not (names := " ".join(older)):
        return "The generated clusters and the one with topology rules have NodePools."
    return (
        "The generated clusters and the one with topology rules have NodePools, but **had "
        f'Provisioners** when\n`BENCH="{names}"` ran. So those figures do not show the speed of '
        "the search for\nNodePools, except in the plan of the recorded nodes."
    )


def render_pages(published: dict[str, Any]) -> dict[str, str]:
    """Return the text of each file that has measured figures."""
    figures = {name: load_figures(record) for name, record in published.items()}
    days, traced = list(tables.list_days(figures[day.NAME])), figures[trace_head_to_head.NAME]
    real = tables.Comparison(f"{traced['duration']} on a real control plane", tables.REAL, traced)
    main = list(tables.list_days(figures.get(mixed.NAME, {})))
    static = []
    if found := figures.get("head-to-head"):
        title = f"{found['duration']} of a static cluster of {found['nodes before']} nodes"
        static.append(tables.Comparison(title, real.baseline, found))
    page = TEMPLATE.read_text().format(
        runs=render_runs(published),
        warnings="\n".join(list_warnings(published)),
        summary=tables.render_summary((real, *main, *days)),
        losses=tables.render_losses((*main, *days, real, *static)),
        mixed=tables.render_mixed(figures[mixed.NAME]) if main else "",
        day=figures[day.NAME],
        day_tables="\n\n".join(comparison.render() for comparison in days),
        broken=tables.render_broken(figures[broken.NAME]) if broken.NAME in published else "",
        real=traced,
        real_size=published[trace_head_to_head.NAME]["size"],
        real_table=real.render(),
        record=tables.describe_record(traced),
        static_table="".join(comparison.render() for comparison in static),
        calibration=tables.render_calibration(figures["calibration"]),
        rollouts=tables.render_rollouts(figures),
        pools=describe_pools(published),
        speed=tables.render_speed(figures),
    )
    blocks = {
        "README.md": tables.render_headline(figures, real),
        "docs/adopt/install.md": tables.render_sizing(figures["sizing"]),
    }
    pages = {name: replace_block(ROOT / name, content) for name, content in blocks.items()}
    return pages | {PAGE: re.sub(r"\n{3,}", "\n\n", page)}


def render_results(saved: dict[str, Any], earlier: dict[str, Any] | None = None) -> dict[str, str]:
    """Return the pages, the chart and the data file for raw results and published ones."""
    published = (earlier or {}) | {
        name: {key: value for key, value in saved[name].items() if key != "raw"}
        | {"figures": [figure._asdict() for figure in benchmark.read(saved[name]["raw"])]}
        for name, benchmark in registry.BENCHMARKS.items()
        if name in saved
    }
    rows = (f"{json.dumps(name)}: {json.dumps(record)}" for name, record in published.items())
    files = render_pages(published) | {DATA: "{\n" + ",\n".join(rows) + "\n}\n"}
    if traced := saved.get(trace_head_to_head.NAME):
        files[CHART] = render_chart(traced["raw"]["seeds"])
    return files


def main() -> None:
    """Write nothing unless every file can be rendered."""
    argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    ).parse_args()
    saved, published = results.load_results(), json.loads((ROOT / DATA).read_text())
    for name, text in render_results(saved, published).items():
        (ROOT / name).write_text(text)
        print(f"performance: wrote {name}")
    for benchmark in registry.DEFAULT:
        if benchmark.name not in saved | published:
            print(f"performance: {benchmark.name} has no result, so its rows are left out")


if __name__ == "__main__":
    main()
