"""Publishes what ``make bench`` saved: the performance page, the README's headline and the sizing.

make performance

A saved result replaces the published one of that benchmark, so the benchmarks can run in several
parts. The page ends with the commands, the versions that they measured and their caveats.
"""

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
    external_drains,
    headline,
    mixed,
    policies,
    ready_chart,
    registry,
    results,
    rollout,
    tables,
    trace_head_to_head,
)
from tests.bench.harness import ROOT, BenchSize
from tests.bench.price_chart import render_chart
from tests.bench.records import (
    EARLIER,
    describe_karpenter,
    keep_other_cases,
    list_records,
    load_figures,
)
from unmoor.sim import karpenter
from unmoor.sim.traces import generator

TEMPLATE = Path(__file__).with_name("page.md.tmpl")
PAGE, DATA, CHART = (
    "docs/evaluate/performance.md",
    "docs/evaluate/performance.json",
    "docs/evaluate/price-over-time.svg",
)
INSTALL, READY_CHART = "docs/adopt/install.md", "docs/images/ready-pods.svg"
BEGIN, END = "<!-- `make performance` writes this block. -->", "<!-- End of the block. -->"
SIMULATED = (mixed.NAME, day.NAME, broken.NAME, rollout.SIMULATED, calibration.NAME)
"""The benchmarks in which Karpenter is a model."""
EARLIER_MODEL = "an earlier model of Karpenter"


def describe_machines(published: dict[str, Any]) -> str:
    machines: dict[str, list[str]] = {}
    for name in (name for name in published if name not in registry.ONLY_IN_DATA):
        machine = "{processor}, {memory}, {python}".format(**published[name]["machine"])
        machines.setdefault(machine, []).append(f"`BENCH={name}`")
    usual = max(machines, key=lambda machine: len(machines[machine]))
    others = [f"{_join(names)} ran on {m}." for m, names in machines.items() if m != usual]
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
    """Yield the ends of sentences that begin with the names of benchmarks."""
    if has_earlier_model(name, record):
        yield f"ran with {EARLIER_MODEL}, so new results differ."
    if _lacks_balanced_pair(record):
        yield (
            "ran unmoor with only the default policy, so each difference is from the better of "
            "Karpenter's two."
        )
    has_trace = registry.BENCHMARKS[name] not in (*registry.SPEED, external_drains.BENCHMARK)
    if has_trace and record["traces"] != generator.VERSION:
        yield "ran before the traces changed, so new results differ."


def describe_runs(published: dict[str, Any]) -> str:
    """Return the commands that measured the page, by version, and then each caveat once."""
    # An option applies to the whole command, so only benchmarks with the same options share one.
    commands: dict[str, dict[tuple[str, ...], list[str]]] = {}
    caveats: dict[str, dict[str, None]] = {}
    shown = (name for name in published if name not in registry.ONLY_IN_DATA)
    # `head-to-head-trace` comes first, because `calibration` reads its results.
    for name in sorted(shown, key=lambda name: name != trace_head_to_head.NAME):
        for record in list_records(published, name):
            version = f"unmoor {record['machine']['unmoor']} at commit `{record['commit']}`"
            options = tuple(list_options(name, record))
            commands.setdefault(version, {}).setdefault(options, []).append(name)
            for caveat in list_caveats(name, record):
                caveats.setdefault(caveat, {})[f"`BENCH={name}`"] = None
    parts = []
    for version, runs in commands.items():
        lines = (f'make bench BENCH="{" ".join((*n, *options))}"' for options, n in runs.items())
        parts += [f"These commands measured {version}:", "\n".join(("```sh", *lines, "```"))]
    if caveats:
        parts.append("\n".join(f"- {_join([*names])} {text}" for text, names in caveats.items()))
    return "\n\n".join(parts)


def _join(names: list[str]) -> str:
    return " and ".join(filter(None, (", ".join(names[:-1]), names[-1])))


def render_readme(published: dict[str, Any], comparisons: Iterable[tables.Comparison]) -> str:
    parts = [headline.render_headline(published)]
    if losses := tables.describe_noticeable_losses(comparisons):
        parts.append(f"**Where Karpenter wins.** {losses}")
    return replace_block(ROOT / "README.md", "\n\n".join(parts))


def render_ready_chart(published: dict[str, Any]) -> tuple[str, dict[str, str]]:
    """Return the Markdown and the file of the picture, if a real run has recorded its series."""
    bad = headline.find_rollouts(published).get("bad")
    if not (series := bad and bad.record.get("series", {}).get("bad")):
        return "", {}
    theirs, ours = (ready_chart.describe_lowest(series, n) for n in policies.DEFAULT_PAIR.runs)
    text = f"Ready pods fall to {theirs} under Karpenter, and to {ours} with unmoor"
    caption = "The chart shows the first real run with a bad image. A line ends when its run does."
    markdown = f"![{text}](../images/{Path(READY_CHART).name})\n\n{caption}"
    return markdown, {READY_CHART: ready_chart.render_chart(series)}


def render_pages(published: dict[str, Any]) -> dict[str, str]:
    """Return the text of each file that has measured figures."""
    figures = {name: load_figures(record) for name, record in published.items()}
    days, traced = list(tables.list_days(figures[day.NAME])), figures[trace_head_to_head.NAME]
    baseline = describe_karpenter(published[trace_head_to_head.NAME])
    real = tables.Comparison(f"{traced['duration']} on a real control plane", baseline, traced)
    main = list(tables.list_days(figures.get(mixed.NAME, {})))
    static = []
    if found := figures.get("head-to-head"):
        title = f"{found['duration']} of a static cluster of {found['nodes before']} nodes"
        static.append(
            tables.Comparison(title, describe_karpenter(published["head-to-head"]), found)
        )
    rollouts = [comparison for _, _, comparison in tables.list_rollouts(published)]

    def render_optional(name: str, render: Callable[[tables.Figures], str]) -> str:
        return render(figures[name]) if name in published else ""

    picture, files = render_ready_chart(published)
    page = TEMPLATE.read_text().format(
        ready_chart=picture,
        drains=render_optional(external_drains.NAME, tables.render_drains),
        drains_load=render_optional(external_drains.NAME, tables.describe_load),
        mixed=render_optional(mixed.NAME, tables.render_mixed),
        real=traced,
        real_size=published[trace_head_to_head.NAME]["size"],
        real_table=real.render(tables.REAL_ROWS),
        static=render_optional("head-to-head", lambda _: static[0].render()),
        day=figures[day.NAME],
        summary=tables.render_summary(days),
        broken=render_optional(broken.NAME, tables.render_broken),
        limit_minutes=BenchSize().rollout_minutes,
        rollouts=tables.render_rollouts(published),
        losses=tables.render_losses((*main, real, *static, *days)),
        rollout_losses=tables.describe_rollout_losses(rollouts),
        speed=tables.render_speed(figures),
        runs=describe_runs(published),
        machines=describe_machines(published),
        calibration=tables.render_calibration(figures["calibration"]),
    )
    install = replace_block(ROOT / INSTALL, tables.render_sizing(figures["sizing"]))
    plain_days = tables.list_days(figures[day.NAME], generator.PROFILES)
    readme = render_readme(published, (real, *main, *plain_days, *rollouts))
    return files | {"README.md": readme, INSTALL: install, PAGE: re.sub(r"\n{3,}", "\n\n", page)}


def build_record(name: str, result: dict[str, Any], earlier: dict[str, Any]) -> dict[str, Any]:
    """Return what is published of a saved result."""
    record = {key: value for key, value in result.items() if key != "raw"}
    raw = result["raw"]
    record["figures"] = [figure._asdict() for figure in registry.BENCHMARKS[name].read(raw)]
    if name not in {rollout.REAL, rollout.SIMULATED}:
        return record
    bad = raw["cases"].get("bad") if name == rollout.REAL else None
    if bad and (series := ready_chart.select_series(bad)):
        record["series"] = {"bad": series}
    # A case can take hours, so a run of some cases leaves the others published.
    if kept := list(keep_other_cases(list_records(earlier, name), set(raw["cases"]))):
        record[EARLIER] = kept
    return record


def render_results(saved: dict[str, Any], earlier: dict[str, Any] | None = None) -> dict[str, str]:
    """Return the pages, the charts and the data file for raw results and published ones."""
    earlier = earlier or {}
    names = [name for name in registry.BENCHMARKS if name in saved]
    published = earlier | {name: build_record(name, saved[name], earlier) for name in names}
    for name in names:
        if errors := describe_errors(published[name]):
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
