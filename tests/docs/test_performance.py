"""The benchmarks run on a tiny cluster, and their page reports the results."""

from __future__ import annotations

import json
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
import yaml

from tests.bench import day, feature_cost, head_to_head, interruption, page, trace_head_to_head
from tests.bench.__main__ import format_figure, format_number
from tests.bench.engine import BENCHMARKS
from tests.bench.harness import ROOT, Benchmark, BenchSize, Figure
from unmoor.model import quantity

TINY = BenchSize(
    nodes=12, pods=300, rate=500, seconds=0.5, face_pods=20, placed_pods=100, placed_in_all=100
)
MEASURED = [benchmark for benchmark in BENCHMARKS if benchmark.name != "micro"] + [
    interruption.BENCHMARK
]
"""The "micro" benchmark consists of tests."""
NEED_FULL_SIZE = {name for name in page.KEY_FIGURES["binpacking"] if name[0].isdigit()}


@pytest.mark.slow
@pytest.mark.parametrize("measured", MEASURED, ids=[item.name for item in MEASURED])  # T394
def test_a_benchmark_runs(measured: Benchmark) -> None:
    figures = {figure.name: figure for figure in measured.read(measured.run(TINY))}

    # A constant-time measurement has an exponent near 0, of either sign.
    minimum = {name: -1.0 if name.startswith("exponent") else 0.0 for name in figures}
    assert [name for name, figure in figures.items() if not figure.value >= minimum[name]] == []
    assert set(page.KEY_FIGURES.get(measured.name, ())) - set(figures) <= NEED_FULL_SIZE
    if measured.name == "watch":
        assert figures["event rate"].value > 0
        assert figures["reconcile rate"].value > 0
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
PUBLISHED = json.loads(page.PAGE.with_suffix(".json").read_text())


def make_record(*figures: Figure) -> dict:
    return RUN_INFO | {"figures": [figure._asdict() for figure in figures], "raw": {}}


def test_page_counts_goals_and_explains_misses() -> None:
    text = page.render_page(
        {
            "watch": make_record(Figure("start: longest pause", 68.8, "ms", goal=50.0)),
            "sync": make_record(
                Figure("time to sync", 3.0, "s", goal=6.0), Figure("minor", 1, "s")
            ),
        }
    )

    cause = page.MISS_REASONS["watch", "start: longest pause"]
    assert "| time to sync | 3 s | at most 6 s | met |" in text
    assert f"| start: longest pause | 68.8 ms | at most 50 ms | **missed**: {cause} |" in text
    assert "1 of 2 goals are met" in text
    assert "some, some, some" in text
    assert "| minor |" not in text
    assert "(`planning`" not in text
    assert "`planning`" in text.partition("No run of")[2]


def test_unexplained_missed_goal_fails(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    results_file = tmp_path / "measured.json"
    record = make_record(Figure("start: CPU time", 9.0, "s", goal=5.0))
    results_file.write_text(json.dumps({"watch": record}))

    assert page.write_page(results_file, tmp_path / "page.md") == 1
    assert "watch: start: CPU time" in capsys.readouterr().err
    assert page.UNKNOWN in (tmp_path / "page.md").read_text()


def test_key_figures_and_explained_misses_are_published() -> None:
    named = [(name, figure) for name, figures in page.KEY_FIGURES.items() for figure in figures]

    assert [
        (name, figure)
        for name, figure in (*named, *page.MISS_REASONS)
        if name in PUBLISHED and figure not in page.load_figures(PUBLISHED[name])
    ] == []


def test_page_matches_published_results() -> None:
    assert {*PUBLISHED, *page.KEY_FIGURES} <= {benchmark.name for benchmark in page.BENCHMARKS}
    assert page.PAGE.read_text() == page.render_page(PUBLISHED), "run `make performance`"
    assert page.UNKNOWN not in page.PAGE.read_text()


def test_sizing_table_matches_published_results() -> None:
    text = page.INSTALL_PAGE.read_text()

    assert text == page.replace_sizing_table(text, PUBLISHED["sizing"]), "run `make performance`"


def test_default_requests_cover_the_smallest_measured_cluster() -> None:
    values = yaml.safe_load((ROOT / "charts/unmoor/values.yaml").read_text())
    requests = {
        name: quantity.parse(v) / 1e9 for name, v in values["resources"]["requests"].items()
    }
    figures = page.load_figures(PUBLISHED["sizing"])

    assert requests["cpu"] >= figures["100 nodes: CPU"].value
    assert requests["memory"] >= figures["100 nodes: peak memory"].value * 2**20


def test_head_to_head_counts_from_the_start_and_has_a_column_for_each_controller() -> None:
    def row(usd_per_h, count, cpu_s):
        counts = ("evictions", "moved_pods", "pending_pod_s", "workloads_down", "unplanned_nodes")
        usage = {
            f"{name} {key}": cpu_s for name in head_to_head.RUNS for key in ("cpu_s", "peak_mb")
        }
        prices = {"usd_per_h": usd_per_h, "spent_usd": usd_per_h / 2}
        return prices | {"nodes": 9, "load": 1} | dict.fromkeys(counts, count) | usage

    raw = {"Karpenter": [row(8, 1, 5), row(6, 4, 7)], "unmoor": [row(8, 1, 1), row(5, 1, 4)]}
    figures = list(head_to_head.read(raw))
    text = page.render_head_to_head(make_record(*figures))

    assert "| price at minute 1 | 6 USD/h | 5 USD/h |" in text
    assert "| spend | 3 USD | 2.5 USD |" in text
    assert "| unplanned nodes | 3 | 0 |" in text
    assert "| CPU time | 2 s | 3 s |" in text
    assert "unmoor: CPU time" in {figure.name for figure in figures if not figure.is_met}


def test_trace_head_to_head_is_published_with_its_spread_and_chart(tmp_path: Path) -> None:
    def totals(spent_usd, evictions):
        measured = {"spent_usd": spent_usd, "evictions": evictions, "nodes_before": 46}
        prices = [(0, 20), (900, 20), (1800.1, 2 * spent_usd)]
        return dict.fromkeys(trace_head_to_head.TOTALS, 0) | measured | {"prices": prices}

    seeds = {
        "1": {"Karpenter": totals(10, 100), "unmoor": totals(8, 50), "load": 1},
        "2": {"Karpenter": totals(10, 300), "unmoor": totals(9, 180), "load": 1},
    }
    raw = {"minutes": 30, "seeds": seeds}
    record = make_record(*trace_head_to_head.read(raw)) | {"raw": raw}
    (tmp_path / "measured.json").write_text(json.dumps({trace_head_to_head.NAME: record}))

    assert page.write_page(tmp_path / "measured.json", tmp_path / "page.md") == 0
    text = (tmp_path / "page.md").read_text()
    assert "| spend | 10 USD | 8.5 USD | 0.85 (0.8 to 0.9) |" in text
    assert "| evictions | 200 | 115 | 0.575 (0.5 to 0.6) |" in text
    lines = ET.parse(tmp_path / page.CHART).findall(".//{*}polyline")  # noqa: S314 - own output
    heights = [[float(p.split(",")[1]) for p in line.get("points").split()] for line in lines]
    assert [last > first for first, _, last in heights] == [False, True, False, True]


@pytest.mark.slow
def test_day_is_continued_trace_by_trace_and_published(tmp_path: Path) -> None:
    size = BenchSize(day_seed=1, day_hours=0.02, day_deployments=3)
    day.run(size._replace(day_traces="openb-packing"), tmp_path)
    record = make_record(*day.read(day.run(size._replace(day_traces="quiet"), tmp_path)))
    (tmp_path / "measured.json").write_text(json.dumps({day.NAME: record}))
    (tmp_path / "page.json").write_text(json.dumps({"sync": PUBLISHED["sync"]}))

    assert page.write_page(tmp_path / "measured.json", tmp_path / "page.md") == 0

    text, figures = (tmp_path / "page.md").read_text(), page.load_figures(record)
    assert figures["openb-packing, unmoor: spend"].value > figures["quiet, unmoor: spend"].value > 0
    assert f"| spend | {format_figure(figures['quiet, Karpenter: spend'])[0]} |" in text
    assert "| `openb` with MostAllocated |" in text
    assert "No run of `services` has been published." in text
    assert "| time to sync |" in text


@pytest.mark.slow
def test_feature_benchmark_has_its_key_figures() -> None:
    raw = feature_cost.run(BenchSize(nodes=60, pods=900))

    assert set(page.KEY_FIGURES["features"]) <= {figure.name for figure in feature_cost.read(raw)}
