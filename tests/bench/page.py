"""Writes docs/performance.md from the results that ``make bench`` saved.

python -m tests.bench.page
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.bench.__main__ import RESULTS_FILE, format_figure
from tests.bench.consolidation import BENCHMARKS
from tests.bench.harness import ROOT, Figure

PAGE = ROOT / "docs/performance.md"
PARTS_SHOWN = 10
HEAD = """\
<!-- Written by `make performance` from what `make bench` measured. Do not edit. -->

# Performance

unmoor is designed for 5,000 nodes and 150,000 pods. This page says what that costs, with goals, as
dated below each table; times of different days are of different machines, and do not compare.
`make bench` measures again (about an hour of processor time, 2 GB
of memory), `make bench BENCH="sync watch"` some of it, and `make performance` writes this page from
what was measured last.

The cluster is made up, of pods of about 6 kB with managed fields, start times spread over a month,
in 18,000 workloads. Its server is a process of its own that sends bytes made before, so that it is
the client that is measured; both share the machine. Processor time is that of the client alone: on
a machine with other work it is the figure to look at. A pause is what something that is due every
two milliseconds is late by.
"""
KARPENTER_NOTE = """
The peer is the scheduler of Karpenter (kubernetes-sigs/karpenter, its core as of v1.14), in Go. It
was measured once, on two cores of such a machine, and `make bench` does not measure it again: its
figures are constants in `tests/bench/harness.py`. Its rates are those of its solver on its public
mix, which ours is made after. Its 580 s for the backlog are what its solver took in all, as part of
a whole controller beside a real control plane on these two cores, with 15 types. A round of it
ends after a minute; there were nine, in which some pods were solved more than once. So that is a
worst case: it says what a user waits for, not how two solvers compare.
"""
SUMMARY_FIGURES = (
    ("sync", "until all is known", "all of a big cluster is known"),
    ("watch", "events a second", "pod events followed"),
    ("watch", "longest pause of the event loop", "longest pause meanwhile"),
    ("placing", "10,000 pods: a second", "machines for 10,000 pods"),
    ("placing", "20,000 pods: a second", "machines for 20,000 pods"),
    ("placing", "20,000 pods: machines", "machines for these 20,000"),
    (
        "placing",
        "10,000 pods: price, share of the peer's",
        "their price, 10,000 pods, share of the peer's",
    ),
    ("placing", "a backlog of 11,000 (peer: 580 s)", "a plan for a backlog of 11,000 pods"),
    (
        "engine-pass",
        "a full pass, by processor time",
        "would its pods fit elsewhere, asked of every node",
    ),
    (
        "engine-pass",
        "a pass after 1 % of the pods changed",
        "the same after 1 % of the pods changed",
    ),
    ("engine-pass", "peak memory, the cluster included", "memory for that"),
    ("engine-changed", "both", "a changed cluster becomes rows"),
    ("consolidation", "a look of all methods, nothing to do", "a look of all methods at that"),
    ("consolidation", "candidates looked at, share", "nodes that it looks at"),
    ("consolidation", "the search for several nodes", "which nodes can go together"),
    (
        "consolidation",
        "longest pause of the event loop meanwhile",
        "longest pause of the event loop meanwhile",
    ),
    (
        "living",
        "300 nodes, our way: times the bound after 10",
        "price of 300 nodes after ten minutes, of the bound",
    ),
    (
        "living",
        "1,000 nodes, our way: times the bound after 10",
        "price of 1,000 nodes after ten minutes, of the bound",
    ),
    (
        "living",
        "1,000 nodes, our way: moves per moved pod",
        "moves of a pod that was moved there",
    ),
    (
        "churning",
        "unmoor's processor time for a minute, then",
        "unmoor while ten pods a second come, a minute",
    ),
    ("planning", "until the first command", "the first command of a plan for 5,000 nodes"),
    (
        "engine-growth",
        "exponent of a simulation",
        "growth of one question with the cluster, exponent",
    ),
)
"""The summary rows: benchmark, figure name and label."""
_PASS = (
    "nearly every workload of this cluster is a class of its own, to be met for a first time, and "
    "pods are placed one by one"
)
_SLOWER = (
    "the machine of that day was slower than the one that met it: the program that had followed "
    "20,233/s there, run between this run and the one before it, followed 17,587/s here, with a "
    "pause of 311 ms"
)

_BOUND = (
    "the bound may buy the cheapest spot machine in place of whatever is no spot node, at once. "
    "Here nearly all that may be deleted goes in the first minutes, and its workloads are moved by "
    "no replacement for half an hour (`unmoor.movedWorkloadRespect`). With that switched off, 100 "
    "nodes cost 18.16 USD/h after ten minutes and 13.64 after twenty, by 16 machines, about one in "
    "a minute, for 1.29 moves of each moved pod"
)
_SHARED = (
    "it is by the clock, and what else ran on the two cores took part of it; the longest search "
    "for garbage, in the row below, is what Python itself takes at once"
)
_KARPENTER_MOVES = (
    "what is saved last takes the most moves for a dollar: Karpenter had reached 67 % of what it "
    "could save in its 300 nodes by then and 57 % in its 1,000, and the plain way, which moves "
    "fewer for a dollar too, has saved far less. A node here costs less than there, too (0.39 and "
    "0.37 USD/h against 0.46 and 0.45)"
)
_SHARED_INTERPRETER = (
    "planning the replacement takes a pass over the cluster, which shares the interpreter with the "
    "consolidation pass, and a warning waits for a provisioning pass that is already running"
)
MISS_REASONS = {
    ("interruption", "warning to launch, the first since the start"): _SHARED_INTERPRETER,
    ("interruption", "warning to launch, slowest"): _SHARED_INTERPRETER,
    ("watch", "events a second"): _SLOWER,
    ("watch", "longest pause of the event loop"): _SLOWER,
    ("watch", "start: longest pause"): (
        "pauses are measured by the clock, and the server that sends the first list shares the two "
        "cores; the longest turn by processor time is in the row below"
    ),
    ("engine-pass", "a full pass, by processor time"): _PASS,
    ("engine-pass", "a pass after 1 % of the pods changed"): (
        "rows, classes and what keeps nodes from going are known, but hardly a node of this "
        "cluster is hopeless: of nearly all, the pods are placed anew, one by one"
    ),
    ("engine-pass", "peak memory, the cluster included"): (
        "the cluster, made up in the same process, takes 0.7 GiB before the engine sees it; the "
        "rest are rows, and what is kept of each class and of each answer for the next pass"
    ),
    ("consolidation", "a look of all methods, nothing to do"): (
        "a thousand nodes may go but for what they cost; their pods are placed one by one, and "
        "nearly every workload is met for a first time"
    ),
    ("consolidation", "the same after 1 % of the pods have changed"): (
        "an answer is kept only where its witness proves it unchanged, and pods that move shift "
        "about half of the first-fit placements; every node is also judged by every method"
    ),
    ("consolidation", "the search for several nodes"): (
        "a set of a thousand nodes has thousands of pods, placed one by one for each set tried"
    ),
    ("consolidation", "longest pause of the event loop meanwhile"): _SHARED,
    ("consolidation", "longest pause beside a later look"): _SHARED,
    ("living", "300 nodes, our way: times the bound after 10"): _BOUND,
    ("living", "1,000 nodes, our way: times the bound after 10"): _BOUND,
    ("living", "300 nodes, our way: moves per USD/h saved"): _KARPENTER_MOVES,
    ("living", "1,000 nodes, our way: moves per USD/h saved"): _KARPENTER_MOVES,
    ("living", "Karpenter's cluster, our way: price after 20 minutes"): (
        "the rest of the saving takes replacements that move the same workloads again, which "
        "`unmoor.movedWorkloadRespect` delays by half an hour; its rows show that switched off"
    ),
    ("living", "Karpenter's cluster, our way: unplanned machines"): (
        "the plan fills 99 % of the cpu that stays, so another placement by the scheduler may "
        "leave a pod without room; this machine was not traced"
    ),
    ("planning", "explain a node whose pods are placed"): (
        "the engine first indexes every pod of the cluster, and places the pending ones"
    ),
    ("planning", "all of `unmoor plan` at 300 nodes"): (
        "each command takes a search for several nodes and the scheduler's scores for its pods, "
        "each blocker a plan of its own, and the bound a linear program"
    ),
    ("engine-changed", "both"): (
        "these changes touch every fourth node, and who came and went there is found by comparing "
        "all its pods, twice: for the place and for its row"
    ),
}
"""Why a goal is missed, by benchmark and figure. Shown only while it is missed."""
UNKNOWN = "nobody has found out why"


def load_figures(record: dict[str, Any]) -> dict[str, Figure]:
    """Return a benchmark's saved figures by name."""
    return {entry["name"]: Figure(**entry) for entry in record["figures"]}


def find_missed_goals(saved: dict[str, Any]) -> Iterator[tuple[str, Figure]]:
    """The goals that are not met, with the benchmark."""
    for benchmark in BENCHMARKS:
        by_name = load_figures(saved[benchmark.name]) if benchmark.name in saved else {}
        yield from ((benchmark.name, figure) for figure in by_name.values() if not figure.is_met)


def render_summary(saved: dict[str, Any]) -> Iterator[str]:
    """Yield the key figures, the number of goals met, and why the others are missed."""
    all_figures = (figure for record in saved.values() for figure in load_figures(record).values())
    goals = [figure for figure in all_figures if figure.goal is not None]
    yield "\n## In short\n"
    yield "| what | goal | measured | |"
    yield "| --- | --- | ---: | --- |"
    for name, figure_name, label in SUMMARY_FIGURES:
        figure = load_figures(saved[name]).get(figure_name) if name in saved else None
        if figure is not None:
            value, goal, verdict = format_figure(figure)
            yield f"| {label} | {goal} | {value} | {verdict} |"
    met = sum(figure.is_met for figure in goals)
    yield f"\nOf all {len(goals)} goals below, {met} are met. Missed, and why:\n"
    titles = {benchmark.name: benchmark.title for benchmark in BENCHMARKS}
    if met == len(goals):
        yield "- None."
    for name, figure in find_missed_goals(saved):
        value, goal, _ = format_figure(figure)
        yield (
            f"- *{titles[name]}*, {figure.name}: {value}, goal {goal}. "
            f"{_get_miss_reason(name, figure)}"
        )
    yield KARPENTER_NOTE.rstrip()


def _get_miss_reason(name: str, figure: Figure) -> str:
    message = MISS_REASONS.get((name, figure.name), UNKNOWN)
    return f"{message[0].upper()}{message[1:]}."


def render_sections(saved: dict[str, Any]) -> Iterator[str]:
    """Yield one section per benchmark."""
    for benchmark in BENCHMARKS:
        record = saved.get(benchmark.name)
        if record is None:
            continue
        yield f"\n## {benchmark.title}\n"
        yield f"{benchmark.description}\n"
        yield "| what | measured | goal | |"
        yield "| --- | ---: | --- | --- |"
        for figure in load_figures(record).values():
            yield f"| {' | '.join((figure.name, *format_figure(figure)))} |"
        yield from render_memory(record["raw"])
        yield f"\n{render_environment(record)}"


def render_memory(raw: dict[str, Any]) -> Iterator[str]:
    """Yield the memory use by pod field."""
    weights = {name[7:]: mb for name, mb in raw.items() if name.startswith("weight ")}
    if weights:
        largest = list(weights.items())[:PARTS_SHOWN]
        listed = ", ".join(f"{name} {mb:.0f} MB" for name, mb in largest)
        total = sum(weights.values())
        yield f"\nWhat takes the memory of the pods, {total:.0f} MB in all: {listed}."


def render_environment(record: dict[str, Any]) -> str:
    """Describe the machine, time and versions of a run."""
    machine = record["machine"]
    hardware = f"{machine['processor']}, {machine['memory']}, {machine['system']}"
    software = f"{machine['python']}, aiohttp {machine['aiohttp']}, msgspec {machine['msgspec']}"
    load = f"load average {record['load']:.1f} at the start"
    return f"{record['when']}; {hardware}; {software}, unmoor {machine['unmoor']}; {load}."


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
    """Write the page, or report what is missing."""
    if not measured.exists():
        print("performance: nothing was measured yet, run `make bench`", file=sys.stderr)
        return 1
    saved = _merge_published(json.loads(measured.read_text()), to.with_suffix(".json"))
    to.write_text(HEAD + "\n".join((*render_summary(saved), *render_sections(saved))) + "\n")
    print(f"performance: wrote {to}")
    unknown = [
        f"{name}: {figure.name}"
        for name, figure in find_missed_goals(saved)
        if (name, figure.name) not in MISS_REASONS
    ]
    for label in unknown:
        print(
            f"performance: missed, and WHY in {__file__} does not say why: {label}", file=sys.stderr
        )
    return 1 if unknown else 0


if __name__ == "__main__":
    sys.exit(write_page(RESULTS_FILE, PAGE))
