"""Writes docs/performance.md and the sizing table from the results that ``make bench`` saved.

python -m tests.bench.page
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.bench import day, feature_cost, trace_head_to_head
from tests.bench.__main__ import RESULTS_FILE, format_figure
from tests.bench.consolidation import BENCHMARKS
from tests.bench.harness import ROOT, Figure
from tests.bench.price_chart import render_chart

PAGE = ROOT / "docs/performance.md"
INSTALL_PAGE = ROOT / "docs/install.md"
SIZING_HEADER = "| cluster | CPU | peak memory | API calls | load average of the run |\n"
TEMPLATE = Path(__file__).with_name("page.md.tmpl")
CHART = "price-over-time.svg"
KEY_FIGURES = {
    "sync": ("time to sync", "peak memory of the client"),
    "binpacking": (
        "10,000 pods: rate",
        "10,000 pods: machines",
        "10,000 pods: price / Karpenter's",
        "20,000 pods: rate",
        "backlog of 11,000 pods",
    ),
    "engine-pass": ("one simulation, median", "peak memory, with the cluster"),
    "engine-changed": ("whole update",),
    "engine-growth": ("exponent of a simulation",),
    "agent": ("signal to first kill", "idle memory"),
    "recorded": (
        "price before",
        "bound",
        "price after 20 minutes",
        "evictions",
        "moves per moved pod",
        "unplanned nodes",
    ),
    "head-to-head": ("spend / Karpenter's",),
    "recorded-budget": ("price before", "price after", "evictions", "unplanned nodes"),
    "recorded-quiet": ("price before", "price after", "evictions"),
    "recorded-surge": (
        "with surges: workloads down",
        "with surges: single-replica downtime",
        "with surges: spend",
        "without surges: workloads down",
        "without surges: single-replica downtime",
        "without surges: spend",
    ),
    "churn": ("controller CPU time per later minute",),
    "consolidation": (
        "first pass without a command",
        "pass after 1 % of the pods changed",
        "peak memory, with the cluster",
    ),
    "features": (
        *(
            f"{variant}: {label} / baseline"
            for variant in ("control", "surge", "maintenance")
            for label in feature_cost.PASSES.values()
        ),
        *(f"baseline: {label}" for label in feature_cost.PASSES.values()),
        "maintenance: peak memory",
    ),
    "repack": (
        "300 nodes: price / bound of the settled cluster",
        "1,000 nodes: price before",
        "1,000 nodes: price after",
        "1,000 nodes: price / bound of the settled cluster",
    ),
    "planning": (
        "size of the file",
        "time to the first command",
        "time to the first command that moves pods",
        "time to the whole plan",
        "peak memory",
    ),
    "zone": (
        "over HTTP: until all nodes are tainted",
        "over HTTP: until all pods and volumes are freed",
    ),
    "redfish": (
        "NotReady to taint, one node",
        "the same, while another BMC hangs",
        "until all nodes are tainted",
    ),
    "interruption": ("flood: time to handle all", "warning to launch, median"),
    "aws-terminations": ("TerminateInstances calls",),
    "rollout": ("simulated time, canary included", "moves per moved pod"),
    "catalog": ("open pools: ratio",),
}
"""The figures that the page always shows, by benchmark. It also shows every missed goal."""
_SHARED_CORES = "wall time on shared cores"
_GIL = "provisioning shares the interpreter with the consolidation pass"
_REPACK_BOUND = (
    "the bound ignores constraints between pods, and lets pods of spot nodes move to new nodes, "
    "which needs `unmoor.spotToSpot`"
)
_SURGE_COST = "not traced; a profile at 400 nodes shows little added work"
_REPACK_MOVES = "later commands remove nodes that the first repack left out and filled"
_EVICTION_COST = (
    "the remaining commands are not worth their evictions at the default `unmoor.evictionCost`"
)
MISS_REASONS = {
    ("watch", "event rate"): "one core is saturated",
    ("watch", "longest event loop pause"): "one core is saturated",
    ("watch", "start: longest pause"): _SHARED_CORES,
    (
        "engine-pass",
        "full pass, CPU time",
    ): "nearly every workload is its own pod class, and pods are placed one by one",
    (
        "engine-pass",
        "pass after 1 % of the pods changed",
    ): "few nodes can be ruled out without a simulation",
    (
        "consolidation",
        "first pass without a command",
    ): "it reads every pod, and simulates each of about a thousand candidates",
    (
        "consolidation",
        "pass after 1 % of the pods changed",
    ): "not traced",
    ("consolidation", "multi-node search"): "each subset tried places thousands of pods",
    ("consolidation", "longest event loop pause"): _SHARED_CORES,
    (
        "consolidation",
        "longest pause during a later pass",
    ): f"garbage collection, and {_SHARED_CORES}",
    ("features", "surge: first pass / baseline"): _SURGE_COST,
    ("features", "surge: later pass / baseline"): _SURGE_COST,
    ("repack", "300 nodes: price / bound"): _REPACK_BOUND,
    ("repack", "1,000 nodes: price / bound"): _REPACK_BOUND,
    ("repack", "300 nodes: moves per moved pod"): _REPACK_MOVES,
    ("repack", "1,000 nodes: moves per moved pod"): _REPACK_MOVES,
    (
        "rollout",
        "moves per moved pod",
    ): "the scheduler spreads pods over the new nodes, so a few large ones fit only on old nodes",
    ("planning", "time to the whole plan"): "each command needs a search that places pods singly",
    ("planning", "reading"): "not traced; the run shared two saturated cores",
    ("planning", "explain a protected node, after reading"): (
        "it indexes every pod, to tell whether the node could go without its protection"
    ),
    ("planning", "explain a node that needs a simulation"): "the engine first indexes every pod",
    (
        "small-plans",
        "whole `unmoor plan` at 300 nodes",
    ): "the searches and drain checks place pods one by one, in many simulations",
    (
        "small-plans",
        "whole `unmoor plan` on the recorded cluster",
    ): "the same, and each wave and the estimate of Karpenter need their own searches",
    ("calibration", "static cluster: spend, difference"): (
        "on overloaded cores, real Karpenter needed three minutes for the first removals, which "
        "the model makes in one"
    ),
    ("recorded", "price after 20 minutes"): _EVICTION_COST,
    ("recorded-budget", "price after"): _EVICTION_COST,
    ("head-to-head-trace", "spend / Karpenter's"): (
        "the first waves pay for old and new nodes, and new pods take the planned room"
    ),
    ("head-to-head-trace", "unmoor: unplanned nodes"): (
        "some evicted pods find no room, and it is not known what took it"
    ),
    ("head-to-head", "unmoor: moves per moved pod"): "the cause was not investigated",
    ("head-to-head", "unmoor: unplanned nodes"): "the cause was not investigated",
    ("interruption", "warning to launch, first after startup"): _GIL,
    ("interruption", "warning to launch, median"): _GIL,
    ("interruption", "warning to launch, slowest"): f"{_GIL}, and waits for its own running pass",
}
"""Why a goal is missed, by benchmark and figure. Shown only while it is missed."""
UNKNOWN = "cause unknown"
NO_HEAD_TO_HEAD = "No run has been published."


def load_figures(record: dict[str, Any]) -> dict[str, Figure]:
    """Return a benchmark's saved figures by name."""
    return {entry["name"]: Figure(**entry) for entry in record["figures"]}


def find_missed_goals(saved: dict[str, Any]) -> Iterator[tuple[str, Figure]]:
    """Yield each missed goal with the name of its benchmark."""
    for name, record in saved.items():
        yield from ((name, figure) for figure in load_figures(record).values() if not figure.is_met)


def render_rows(saved: dict[str, Any]) -> Iterator[str]:
    """Yield the key figures and missed goals, under a row with each benchmark's method."""
    for benchmark in BENCHMARKS:
        name = benchmark.name
        figures = load_figures(saved[name]).values() if name in saved else ()
        shown = [f for f in figures if f.name in KEY_FIGURES.get(name, ()) or not f.is_met]
        if shown:
            run = f"`{name}`, {saved[name]['when'][:10]}, load {saved[name]['load']:.0f}"
            yield f"| **{benchmark.title}** ({run}). {benchmark.description} | | | |"
        for figure in shown:
            value, goal, result = format_figure(figure)
            if not figure.is_met:
                result = f"**missed**: {MISS_REASONS.get((name, figure.name), UNKNOWN)}"
            yield f"| {figure.name} | {value} | {goal} | {result} |"


def render_head_to_head(record: dict[str, Any]) -> str:
    """Return the head-to-head as a sentence and a table with a column for each controller."""
    figures = load_figures(record)
    text = {name: format_figure(figure)[0] for name, figure in figures.items()}
    minutes = int(figures["duration"].value)
    shown = {0, 1, 2, 5, 10, 15, minutes}
    hidden = {f"price at minute {minute}" for minute in range(minutes) if minute not in shown}
    labels = (name.removeprefix("unmoor: ") for name in figures if name.startswith("unmoor: "))
    lines = (
        (
            f"One run of {minutes} minutes from {text['nodes before']} nodes, at a mean load of "
            f"{text['mean load']}:\n"
        ),
        "| | Karpenter 1.14 | unmoor beside it |\n| --- | ---: | ---: |",
        *(
            f"| {label} | {text[f'Karpenter: {label}']} | {text[f'unmoor: {label}']} |"
            for label in labels
            if label not in hidden
        ),
        f"\nBeside unmoor, Karpenter used another {text['CPU time of Karpenter beside unmoor']}.",
    )
    return "\n".join(lines)


def render_trace_head_to_head(record: dict[str, Any]) -> str:
    """Return the head-to-head on the trace as a sentence, a table and the chart."""
    text = {name: format_figure(figure)[0] for name, figure in load_figures(record).items()}
    rows = []
    for label, _, _ in trace_head_to_head.TOTALS.values():
        name, ratio = f"{label} / Karpenter's", ""
        if name in text:
            ratio = f"{text[name]} ({text[f'{name}, lowest']} to {text[f'{name}, highest']})"
        values = f"{text[f'Karpenter: {label}']} | {text[f'unmoor: {label}']}"
        rows.append(f"| {label} | {values} | {ratio} |")
    lines = (
        (
            f"These are the means of {text['seeds']} seeds of {text['duration']}, from "
            f"{text['nodes before']} nodes, at a mean load of {text['mean load']}:\n"
        ),
        "| | Karpenter 1.15 | unmoor beside it | ratio (range over the seeds) |",
        "| --- | ---: | ---: | ---: |",
        *rows,
        f"\n![The hourly price over time, with Karpenter and with unmoor]({CHART})",
    )
    return "\n".join(lines)


def render_day(record: dict[str, Any]) -> str:
    """Return the comparison over a day as a sentence and a table for each trace."""
    text = {name: format_figure(figure)[0] for name, figure in load_figures(record).items()}
    run = f"{text['duration']} of {text['Deployments']} Deployments, with seed {text['seed']}"
    lines = [f"The run of {record['when'][:10]} covers {run}:"]
    for trace in day.RUNS:
        if f"{trace}: cautions" not in text:
            if trace in day.PROFILES:
                lines.append(f"\nNo run of `{trace}` has been published.")
            continue
        title = f"`{trace}`".replace(f"{day.PACKING}`", "` with MostAllocated")
        lines.append(f"\n| {title} | model of Karpenter | unmoor beside it | ratio |")
        lines.append("| --- | ---: | ---: | ---: |")
        for label, _ in day.MEASURES.values():
            if f"{trace}, unmoor: {label}" not in text:
                continue  # The run is older than this measure.
            values = " | ".join(text[f"{trace}, {name}: {label}"] for name in day.MODES)
            ratio = text.get(f"{trace}: {label} / Karpenter's", "")
            lines.append(f"| {label} | {values} | {ratio} |")
    return "\n".join(lines)


def render_calibration(record: dict[str, Any]) -> str:
    """Return the model's figures beside real Karpenter's."""
    figures = load_figures(record)
    lines = ["| | real Karpenter | the model | difference |", "| --- | ---: | ---: | ---: |"]
    for name in (name.removesuffix(", real") for name in figures if name.endswith(", real")):
        real, model = figures[f"{name}, real"], figures[f"{name}, model"]
        values = " | ".join(format_figure(figure)[0] for figure in (real, model))
        lines.append(f"| {name} | {values} | {100 * (model.value / real.value - 1):+.1f} % |")
    return "\n".join(lines)


def render_page(saved: dict[str, Any]) -> str:
    """Fill the template with the results."""
    figures = [figure for record in saved.values() for figure in load_figures(record).values()]
    goals = [figure for figure in figures if figure.goal is not None]
    machines = {"{processor}, {memory}, {python}".format(**r["machine"]) for r in saved.values()}
    compared, traced = saved.get("head-to-head"), saved.get(trace_head_to_head.NAME)
    calibrated = saved.get("calibration")
    missing = ", ".join(f"`{b.name}`" for b in BENCHMARKS if b.name not in saved)
    return TEMPLATE.read_text().format(
        hardware="; ".join(sorted(machines)),
        met=sum(figure.is_met for figure in goals),
        goals=len(goals),
        rows="\n".join(render_rows(saved)),
        unpublished=f" No run of {missing} has been published." if missing else "",
        day=render_day(saved[day.NAME]) if day.NAME in saved else NO_HEAD_TO_HEAD,
        calibration=render_calibration(calibrated) if calibrated else NO_HEAD_TO_HEAD,
        trace_head_to_head=render_trace_head_to_head(traced) if traced else NO_HEAD_TO_HEAD,
        head_to_head=render_head_to_head(compared) if compared else NO_HEAD_TO_HEAD,
    )


def replace_sizing_table(text: str, record: dict[str, Any]) -> str:
    """Return the text of docs/install.md with the measured rows under ``SIZING_HEADER``."""
    rows: dict[str, str] = {}
    for name, figure in load_figures(record).items():
        cluster = name.partition(":")[0]
        rows[cluster] = f"{rows.get(cluster, f'| {cluster} |')} {format_figure(figure)[0]} |"
    before, after = text.split(SIZING_HEADER)
    table = "\n".join(("|---|--:|--:|--:|--:|", *rows.values()))
    return "".join((before, SIZING_HEADER, table, *after.partition("\n\n")[1:]))


def _merge_published(measured: dict[str, Any], file: Path) -> dict[str, Any]:
    """Merge into the published results, keeping benchmarks that were not run again."""
    saved: dict[str, Any] = json.loads(file.read_text()) if file.exists() else {}
    for name, record in measured.items():
        weights = {
            key: size_mb for key, size_mb in record["raw"].items() if key.startswith("weight ")
        }
        saved[name] = record | {"raw": weights}
    rows = (f"{json.dumps(name)}: {json.dumps(record)}" for name, record in sorted(saved.items()))
    file.write_text("{\n" + ",\n".join(rows) + "\n}\n")
    return saved


def write_page(measured: Path, to: Path) -> int:
    """Publish any new results and write the page. Return 1 if a missed goal has no cause."""
    results = json.loads(measured.read_text()) if measured.exists() else {}
    saved = _merge_published(results, to.with_suffix(".json"))
    to.write_text(render_page(saved))
    if traced := results.get(trace_head_to_head.NAME):
        to.with_name(CHART).write_text(render_chart(traced["raw"]["seeds"]))
    if "sizing" in saved:
        install = to.with_name(INSTALL_PAGE.name)
        install.write_text(replace_sizing_table(install.read_text(), saved["sizing"]))
    print(f"performance: wrote {to}")
    unknown = [
        f"{name}: {figure.name}"
        for name, figure in find_missed_goals(saved)
        if (name, figure.name) not in MISS_REASONS
    ]
    for label in unknown:
        print(
            f"performance: missed goal without an entry in MISS_REASONS: {label}", file=sys.stderr
        )
    return 1 if unknown else 0


if __name__ == "__main__":
    sys.exit(write_page(RESULTS_FILE, PAGE))
