"""Publishes what ``make bench`` saved: the performance page, the README's headline and the sizing.

make performance

A saved result replaces the published one of that benchmark, so the benchmarks can run in several
parts. Below each table, the page names the version that was measured and the caveats of that run.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from tests.bench import (
    broken,
    calibration,
    day,
    mixed,
    policies,
    registry,
    results,
    rollout,
    tables,
    trace_head_to_head,
)
from tests.bench.harness import ROOT, BenchSize, Figure
from tests.bench.price_chart import render_chart
from unmoor.sim import karpenter
from unmoor.sim.traces import generator

TEMPLATE = Path(__file__).with_name("page.md.tmpl")
PAGE, DATA, CHART = (
    "docs/evaluate/performance.md",
    "docs/evaluate/performance.json",
    "docs/evaluate/price-over-time.svg",
)
BEGIN, END = "<!-- `make performance` writes this block. -->", "<!-- End of the block. -->"
CAVEATS = {
    ("calibration", "1dcaa0cf"): (
        "That model searched again where Karpenter rests, and it provisioned its own starting "
        "cluster. It caused more evictions and downtime than real Karpenter, which favours unmoor "
        "in the simulated consolidation that was measured with it."
    ),
    (rollout.REAL, "1dcaa0cf"): (
        "The two real cases of each seed ran at the same time. With the largest cluster, they kept "
        "both cores busy for 13 minutes, which may have delayed every controller."
    ),
}
"""What the figures of a run do not show, by benchmark and commit. A new run drops its caveat."""
SIMULATED = (mixed.NAME, day.NAME, broken.NAME, rollout.SIMULATED, calibration.NAME)
"""The benchmarks in which Karpenter is a model."""
EARLIER_MODEL = "an earlier model of Karpenter"


def load_figures(record: dict[str, Any]) -> dict[str, Figure]:
    """Return a benchmark's published figures by name."""
    return {entry["name"]: Figure(**entry) for entry in record["figures"]}


def describe_machines(published: dict[str, Any]) -> str:
    machines: dict[str, list[str]] = {}
    for name, record in published.items():
        machine = "{processor}, {memory}, {system}, {python}".format(**record["machine"])
        machines.setdefault(machine, []).append(f"`BENCH={name}`")
    usual = max(machines, key=lambda machine: len(machines[machine]))
    others = [f"{', '.join(names)} ran on {m}." for m, names in machines.items() if m != usual]
    return "\n".join((*others, f"All {'other ' if others else ''}benchmarks ran on {usual}."))


def replace_block(file: Path, content: str) -> str:
    """Return the text of the file, with new content between its two markers."""
    before, _, rest = file.read_text().partition(BEGIN)
    if END not in rest:
        sys.exit(f"{file} has no place for the figures: add the lines {BEGIN} and {END}")
    return f"{before}{BEGIN}\n\n{content}\n\n{END}{rest.partition(END)[2]}"


def describe_errors(record: dict[str, Any]) -> str:
    return "; ".join(f"{f.name}: {f}" for f in load_figures(record).values() if f.is_error)


def list_options(name: str, record: dict[str, Any]) -> Iterator[str]:
    """Yield the options that repeat a run. Most start with a word of their benchmark's name."""
    prefixes = {"head-to-head": ["real"], rollout.REAL: ["rollout"]}.get(name, name.split("-"))
    for key, default in BenchSize()._asdict().items():
        value = record["size"].get(key, default)
        if value != default and key.partition("_")[0] in prefixes:
            yield f"--{key.replace('_', '-')} {value}"


def has_earlier_model(name: str, record: dict[str, Any]) -> bool:
    return name in SIMULATED and record.get("model") != karpenter.VERSION


def _lacks_balanced_pair(record: dict[str, Any]) -> bool:
    """Return whether Karpenter ran with Balanced, and unmoor did not."""
    names = {name.rpartition(", ")[2] for name in load_figures(record)}
    theirs, ours = (f"{run}: evictions" in names for run in policies.BALANCED_PAIR.runs)
    return theirs and not ours


def list_caveats(name: str, record: dict[str, Any]) -> Iterator[str]:
    if has_earlier_model(name, record):
        yield f"`BENCH={name}` ran with {EARLIER_MODEL}, so new results differ."
    if _lacks_balanced_pair(record):
        yield (
            f"`BENCH={name}` did not run unmoor with each policy, so it takes the better of "
            "Karpenter's two in each measure."
        )
    if record["traces"] != generator.VERSION and registry.BENCHMARKS[name] not in registry.SPEED:
        yield f"The traces have changed since `BENCH={name}` ran, so new results differ."
    if caveat := CAVEATS.get((name, record["commit"])):
        yield caveat


def describe_runs(published: dict[str, Any], names: Iterable[str]) -> str:
    """Return the command, the version and the caveats of those benchmarks that have results."""
    records = {name: published[name] for name in names if name in published}
    # An option applies to the whole command, so only benchmarks with the same options share one.
    runs: dict[tuple[str, ...], list[str]] = {}
    for name, record in records.items():
        version = f"unmoor {record['machine']['unmoor']} at commit `{record['commit']}`"
        runs.setdefault((version, *list_options(name, record)), []).append(name)
    lines = [
        f'`make bench BENCH="{" ".join((*benchmarks, *options))}"` measured {version}.'
        for (version, *options), benchmarks in runs.items()
    ]
    lines += [line for name, record in records.items() for line in list_caveats(name, record)]
    return "\n".join(lines)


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
    rollouts = [comparison for _, comparison in tables.list_rollouts(figures)]

    def render_optional(name: str, render: Callable[[tables.Figures], str]) -> str:
        if name not in published:
            return ""
        return f"{render(figures[name])}\n\n{describe_runs(published, [name])}"

    page = TEMPLATE.read_text().format(
        mixed=render_optional(mixed.NAME, tables.render_mixed),
        real=traced,
        real_size=published[trace_head_to_head.NAME]["size"],
        real_table=real.render(tables.REAL_ROWS),
        real_source=describe_runs(published, [trace_head_to_head.NAME]),
        static=render_optional("head-to-head", lambda _: static[0].render()),
        day=figures[day.NAME],
        summary=tables.render_summary(days),
        day_source=describe_runs(published, [day.NAME]),
        broken=render_optional(broken.NAME, tables.render_broken),
        rollouts=tables.render_rollouts(figures),
        rollout_source=describe_runs(published, [rollout.SIMULATED, rollout.REAL]),
        losses=tables.render_losses((*main, real, *static, *days)),
        rollout_losses=tables.describe_rollout_losses(rollouts),
        speed=tables.render_speed(figures),
        speed_source=describe_runs(published, (benchmark.name for benchmark in registry.SPEED)),
        machines=describe_machines(published),
        calibration=tables.render_calibration(figures["calibration"]),
        calibration_source=describe_runs(published, ["calibration"]),
    )
    headline = tables.render_headline(figures, real)
    if any(has_earlier_model(n, published[n]) for n in (mixed.NAME, day.NAME) if n in published):
        headline += (
            f"\n\nThe rows against a model were measured with {EARLIER_MODEL}, whose "
            f"[error]({PAGE}#the-error-of-the-model) may favour unmoor."
        )
    blocks = {
        "README.md": headline,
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
    for name in saved:
        if name in published and (errors := describe_errors(published[name])):
            sys.exit(f"`BENCH={name}` had errors ({errors}): fix their cause, and repeat it")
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
