"""The benchmarks run on a tiny cluster, and their page reports the results."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.bench import interruption, page
from tests.bench.__main__ import format_figure, format_number
from tests.bench.engine import BENCHMARKS
from tests.bench.harness import Benchmark, BenchSize, Figure

TINY = BenchSize(
    nodes=12, pods=300, rate=500, seconds=0.5, face_pods=20, placed_pods=100, placed_in_all=100
)
MEASURED = [benchmark for benchmark in BENCHMARKS if benchmark.name != "parts"] + [
    interruption.BENCHMARK
]
"""The "parts" benchmark consists of tests."""


@pytest.mark.slow
@pytest.mark.parametrize("measured", MEASURED, ids=[item.name for item in MEASURED])  # T394
def test_a_benchmark_runs(measured: Benchmark) -> None:
    figures = {figure.name: figure for figure in measured.read(measured.run(TINY))}

    # A constant-time measurement has an exponent near 0, of either sign.
    minimum = {name: -1.0 if name.startswith("exponent") else 0.0 for name in figures}
    assert [name for name, figure in figures.items() if not figure.value >= minimum[name]] == []
    if measured.name == "watch":
        assert figures["events a second"].value > 0
        assert figures["steps a second meanwhile"].value > 0
        assert figures["steps that crashed"].value == 0


@pytest.mark.parametrize(
    ("figure", "expected"),
    [
        (Figure("memory", 0.2471, "GiB", goal=0.6), ("0.247 GiB", "at most 0.6 GiB", "met")),
        (Figure("time", 6.514, "s", goal=6.0), ("6.51 s", "at most 6 s", "MISSED")),
        (
            Figure("events", 19_999.0, "/s", goal=20_000.0, is_most=False),
            ("19,999/s", "at least 20,000/s", "MISSED"),
        ),
        (Figure("steps", 1234.5, "/s"), ("1,234/s", "", "")),
    ],
)
def test_figure_is_compared_with_goal(figure: Figure, expected: tuple[str, str, str]) -> None:
    assert format_figure(figure) == expected


@pytest.mark.parametrize(
    ("value", "text"), [(0.0, "0 ms"), (0.0123, "0.0123 ms"), (99.96, "100 ms"), (100.4, "100 ms")]
)
def test_numbers_have_three_significant_digits(value: float, text: str) -> None:
    assert format_number(value, "ms") == text


RUN_INFO = {
    "when": "2026-01-05 08:00 UTC",
    "load": 0.1,
    "machine": dict.fromkeys(("processor", "memory", "system", "python"), "some")
    | {"unmoor": "0.1", "aiohttp": "3", "msgspec": "0"},
}
STORED = {"watch": {"figures": [Figure("start: longest pause", 68.8, "ms", goal=50.0)._asdict()]}}


def test_summary_counts_goals_and_explains_misses() -> None:
    extra = {"sync": {"figures": [Figure("until all is known", 3.0, "s", goal=6.0)._asdict()]}}
    text = "\n".join(page.render_summary(STORED | extra))

    assert "| all of a big cluster is known | at most 6 s | 3 s | met |" in text
    assert "Of all 2 goals below, 1 are met." in text
    explanation = page.MISS_REASONS["watch", "start: longest pause"]
    assert (
        "start: longest pause: 68.8 ms, goal at most 50 ms. "
        f"{explanation[0].upper()}{explanation[1:]}." in text
    )


def test_unexplained_missed_goal_fails(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    results_file = tmp_path / "measured.json"
    missed = Figure("start: processor time", 9.0, "s", goal=5.0)._asdict()
    results_file.write_text(json.dumps({"watch": {"figures": [missed], "raw": {}} | RUN_INFO}))

    assert page.write_page(results_file, tmp_path / "page.md") == 1
    assert "watch: start: processor time" in capsys.readouterr().err
    assert page.UNKNOWN.capitalize() in (tmp_path / "page.md").read_text()


def test_summary_figures_are_on_page() -> None:
    rows = page.PAGE.read_text()
    named = [name for _, name, _ in page.SUMMARY_FIGURES] + [name for _, name in page.MISS_REASONS]

    assert [name for name in named if f"| {name} |" not in rows] == []


def test_page_renders_stored_results() -> None:
    record = RUN_INFO | {
        "figures": [Figure("until all is known", 7.0, "s", goal=6.0)._asdict()],
        "raw": {"wall_s": 7.0, "weight pod.spec": 16.8, "weight key": 3.0},
    }
    text = "\n".join(page.render_sections({"sync": record}))

    assert "| until all is known | 7 s | at most 6 s | MISSED |" in text
    assert "20 MB in all: pod.spec 17 MB, key 3 MB." in text
    assert "2026-01-05 08:00 UTC" in text
    assert "face" not in text
