"""The benchmarks run on a tiny cluster, and the docs have the published results."""

import asyncio
import json
import re
import subprocess
import sys
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree as ET

import msgspec
import pytest
import yaml

from tests.bench import (
    broken,
    command_meter,
    day,
    external_drains,
    head_to_head,
    interrupted_cluster,
    mixed,
    page,
    policies,
    registry,
    results,
    rollout,
    rollout_goals,
    tables,
    trace_head_to_head,
    unfinished,
)
from tests.bench.harness import ROOT, Benchmark, BenchSize, Figure
from tests.bench.rollout_replay import FORECAST
from tests.bench.scheduling_meter import SchedulingMeter
from tests.promise.drainers import DRAINERS
from tests.support import builders
from unmoor.model import kinds, names, quantity
from unmoor.model.core.meta import with_meta
from unmoor.runtime.cache.store import Store
from unmoor.sim import karpenter
from unmoor.sim.apiserver import LENIENT_ALL_KINDS, ApiServer
from unmoor.sim.manifests.seed import seed_cluster
from unmoor.sim.replay.rollout import CONSOLIDATION_S
from unmoor.sim.traces import generator

TINY = BenchSize(nodes=60, pods=900, placed_pods=100)
PUBLISHED = json.loads((ROOT / page.DATA).read_text())
ONLY_IN_DATA = {
    "sync": ("peak memory of the client",),
    "binpacking": ("CPU time",),
    "consolidation": ("multi-node search", "one ranking", "ranking, share of a core"),
    "record": ("share of a core", "evictions recorded", "writes"),
    "interruption": ("warning to launch, slowest", "flood: time to handle all"),
}


def read_figures(files: dict[str, str], benchmark: str) -> dict[str, Figure]:
    return page.load_figures(json.loads(files[page.DATA])[benchmark])


def get_section(files: dict[str, str], title: str) -> str:
    return files[page.PAGE].split(f"# {title}\n")[1].partition("\n#")[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["sync", "binpacking", "consolidation", "record", "interruption"]
)  # T394
def test_a_benchmark_runs(name: str) -> None:
    benchmark = registry.BENCHMARKS[name]

    figures = {figure.name: figure for figure in benchmark.read(benchmark.run(TINY))}

    rows = (*tables.SPEED_ROWS.get(name, ()), *ONLY_IN_DATA.get(name, ()))
    assert [row for row in rows if not figures[row].value > 0] == []
    assert [figure for figure in figures.values() if figure.is_error] == []


@pytest.mark.parametrize(
    ("value", "text"),
    [(0.0, "0 ms"), (0.0123, "0.0123 ms"), (99.96, "100 ms"), (1234.4, "1,234 ms")],
)
def test_numbers_are_rounded(value: float, text: str) -> None:
    assert str(Figure("time", value, "ms")) == text


def test_docs_match_published_results() -> None:
    files = page.render_pages(PUBLISHED)

    for name, text in files.items():
        assert (ROOT / name).read_text() == text, f"run `make performance` for {name}"
    assert (ROOT / page.READY_CHART).exists() == (page.READY_CHART in files)


def test_default_requests_cover_the_smallest_measured_cluster() -> None:
    values = yaml.safe_load((ROOT / "charts/unmoor/values.yaml").read_text())
    requests = {
        name: quantity.parse(v) / 1e9 for name, v in values["resources"]["requests"].items()
    }
    figures = page.load_figures(PUBLISHED["sizing"])

    assert requests["cpu"] >= figures["100 nodes: CPU"].value
    assert requests["memory"] >= figures["100 nodes: peak memory"].value * 2**20


def make_totals(spent_usd: float, evictions: int, **others: float) -> dict:
    measured = {"spent_usd": spent_usd, "evictions": evictions, "nodes_before": 46}
    prices = [(0, 20), (900, 20), (1800.1, 2 * spent_usd)]
    return dict.fromkeys(trace_head_to_head.TOTALS, 0) | measured | others | {"prices": prices}


@pytest.fixture
def saved() -> dict:
    """The raw results of the benchmarks that the page requires."""
    worse = {"single_zone_percent": 10, "ranking_writes": 3}
    seeds = {
        "1": {"Karpenter": make_totals(10, 100), "unmoor": make_totals(8, 50, **worse), "load": 1},
        "2": {"Karpenter": make_totals(10, 300), "unmoor": make_totals(9, 180), "load": 1},
    }
    raw = {
        trace_head_to_head.NAME: {"minutes": 30, "seeds": seeds, "failed": []},
        "day": {"hours": 24, "seeds": ["1"], "deployments": 3, "traces": {}},
        "calibration": {
            "trace": {
                seed: {"real": {"spend": 10}, "model": {"spend": usd}}
                for seed, usd in (("1", 7), ("2", 11))
            }
        },
        "sizing": {"7 nodes": {"wall_s": 30, "cpu_s": 3, "peak_mb": 105, "calls": {"get": 4}}},
    }
    return {name: PUBLISHED["day"] | {"raw": measured} for name, measured in raw.items()}


def test_new_results_are_published(saved: dict) -> None:
    files = page.render_results(saved)

    assert json.loads(files[page.DATA]).keys() == saved.keys()
    assert "| spend | 10 USD | 8.5 USD | -15.0 % (-20.0 to -10.0) |" in files[page.PAGE]
    assert "| spend | -10.0 % |" in get_section(files, "The error of the model")
    assert read_figures(files, "calibration")["trace: spend, model, seed 2"].value == 11
    assert "| Consolidation: spend in 30 min | 10.00 USD | 8.50 USD |" in files["README.md"]
    assert "| 7 nodes | 0.1 cores | 100 MiB | 8/min |" in files["docs/adopt/install.md"]
    lines = ET.fromstring(files[page.CHART]).findall(".//{*}polyline")  # noqa: S314 - own output
    heights = [[float(p.split(",")[1]) for p in line.get("points").split()] for line in lines]
    assert [last > first for first, _, last in heights] == [False, True, False, True]


def test_the_drains_of_others_have_sums_and_their_own_versions(saved: dict) -> None:
    def make_run(duration_s, *fewest):
        workloads = [{"floor": 2, "fewest": count} for count in fewest]
        return {"workloads": workloads, "duration_s": duration_s, "has_finished": True, "load": 1}

    alone, webhook = [make_run(10, 0, 1), make_run(30, 1, 2)], [make_run(50, 2, 3)] * 2
    raw = {drainer: {"alone": alone, "webhook": webhook} for drainer in DRAINERS}
    machine = saved["day"]["machine"] | {"unmoor": "9.0"}
    saved[external_drains.NAME] = saved["day"] | {"raw": raw, "machine": machine}

    files = page.render_results(saved)

    assert "below their floor, of 4 |" in files[page.PAGE]
    assert "| `kubectl drain` | 3 / 0 | 1 / 0 | 20 s / 50 s |" in files[page.PAGE]
    assert "| Drains: workloads down | 4 of 16 | 0 of 16 |" in files["README.md"]
    assert "| Drains: workloads below their floor | 12 of 16 | 0 of 16 |" in files["README.md"]
    assert files["README.md"].count("| --- |") == 1
    assert re.findall("Measured with unmoor (.*?) ", files["README.md"]) == [
        "9.0",
        saved["day"]["machine"]["unmoor"],
    ]


def test_docs_say_where_karpenter_wins(saved: dict) -> None:
    files = page.render_results(saved)

    assert "unmoor spreads replicas less evenly.\n" in files["README.md"]
    assert "---: |\n| replicated workloads in one zone | 1 of 1 |\n\n" in files[page.PAGE]


def test_simulated_comparisons_have_the_mean_and_range_of_their_seeds(saved: dict) -> None:
    keys = (
        *day.MEASURES,
        *day.ERRORS,
        "nodesBefore",
        "pricePerHourBefore",
        "cpuSeconds",
        "peakGib",
    )

    def make_runs(*seeds):
        measures = ("spent", "evictions", "singleZonePercent")
        return [dict.fromkeys(keys, 0) | dict(zip(measures, s, strict=True)) for s in seeds]

    theirs = make_runs((100, 0, 10), (200, 3, 10), (300, 3, 10))
    ours = make_runs((80, 1, 5), (190, 1, 10), (270, 1, 30))
    traces = {"quiet": {"Karpenter": theirs, "unmoor": ours}}
    saved["day"]["raw"] |= {"hours": 6, "seeds": ["1", "2", "3"], "traces": traces}

    files = page.render_results(saved)

    assert "Each of the 3 seeds" in files[page.PAGE]
    assert "| 6 h of `quiet` | -10.0 % (-20.0 to -5.0) |" in files[page.PAGE]
    [quiet] = tables.list_days(read_figures(files, day.NAME))
    assert "| 10 % | 15 % | +5.0 points (-5.0 to +20.0) |" in quiet.render()
    assert "180 USD" not in files["README.md"]


def test_every_comparison_on_a_trace_has_three_seeds_by_default() -> None:
    size = BenchSize()

    assert (
        min(len(s.split(",")) for s in (size.day_seeds, size.trace_seeds, size.broken_seeds)) >= 3
    )


@pytest.mark.parametrize("age", [0, 1])
def test_the_page_says_if_the_traces_have_changed(saved: dict, age: int) -> None:
    for record in saved.values():
        record["traces"] = generator.VERSION - age

    assert ("before the traces changed" in page.render_results(saved)[page.PAGE]) == bool(age)


@pytest.mark.parametrize("age", [0, 1])
def test_the_page_says_if_the_model_has_changed(saved: dict, age: int) -> None:
    for record in saved.values():
        record["model"] = karpenter.VERSION - age

    files = page.render_results(saved)

    named = re.findall(f"^- (.*) ran with {page.EARLIER_MODEL}", files[page.PAGE], re.MULTILINE)
    assert sorted(re.findall("`BENCH=(.*?)`", "".join(named))) == ["calibration", "day"] * age


def test_each_policy_is_compared_with_itself(saved: dict) -> None:
    for seed in saved[trace_head_to_head.NAME]["raw"]["seeds"].values():
        seed["Balanced"] = make_totals(11, 100, nodes=47)
        seed["unmoor-Balanced"] = make_totals(9.9, 90, nodes=63)
        for name, later in zip(policies.RUNS, (40, 10, 20, 15), strict=True):
            seed[name]["evictionTotals"] = [(0, 0), (60, 30), (360, 30), (1800, 30 + later)]

    files = page.render_results(saved)

    default, _, balanced = files[page.PAGE].partition("control plane with `Balanced` under both")
    assert "| evictions | 200 | 115 | -42.5 % (-50.0 to -40.0) |" in default
    assert "| evictions after the cleanup | 40 | 10 | -75.0 % (-75.0 to -75.0) |" in default
    assert "| spend | 11 USD | 9.9 USD | -10.0 % (-10.0 to -10.0) |" in balanced
    assert "| evictions after the cleanup | 20 | 15 | -25.0 % (-25.0 to -25.0) |" in balanced
    assert "| nodes at the end | 47 | 63 | +34.0 % |" in balanced
    assert "| nodes at the end | 1 of 2 |" in balanced
    assert "the better of" not in files[page.PAGE]
    assert "USD (11.00 with `Balanced`) | 8.50 USD (9.90 with `Balanced`) |" in files["README.md"]
    assert "unmoor runs more nodes or" in files["README.md"]
    assert files[page.CHART].count("<polyline") == 8


def test_a_result_in_which_only_karpenter_had_balanced_keeps_the_better_policy() -> None:
    evictions = {"Karpenter": 200, "Balanced": 100, "unmoor": 115}
    figures = [Figure(f"{name}: evictions", count, "") for name, count in evictions.items()]
    record = PUBLISHED["day"] | {"figures": [figure._asdict() for figure in figures]}

    table = tables.Comparison("trace", "Karpenter", page.load_figures(record)).render()

    assert "| evictions | 200 | 100 | 115 | +15.0 % |" in table
    assert "the better of" in " ".join(page.list_caveats(trace_head_to_head.NAME, record))


@pytest.mark.parametrize(("recorded_usd", "is_wrong"), [(11.1, False), (11.3, True)])
def test_a_record_that_differs_from_the_real_run_is_an_error(saved, recorded_usd, is_wrong) -> None:
    saved[trace_head_to_head.NAME]["raw"]["seeds"]["1"]["unmoor"]["record_writes"] = [
        {"spend": (1, 0), "evictions": (5, 4)},
        {"spend": (recorded_usd, 10), "evictions": (51, 50)},
    ]

    figures = trace_head_to_head.read(saved[trace_head_to_head.NAME]["raw"])

    errors = [figure.name for figure in figures if figure.is_error]
    assert errors == ["runs with wrong spend in the record"] * is_wrong


@pytest.mark.parametrize("status", [{}, {"status_s": 2}])
def test_the_speed_of_status_has_a_row_once_it_is_measured(saved, status) -> None:
    plans = dict.fromkeys(("small_s", "recorded_s", "first_lines_s", "topology_s"), 1)
    saved["small-plans"] = saved["day"] | {"raw": plans | status}

    assert ("| `unmoor status` of 100" in page.render_results(saved)[page.PAGE]) == bool(status)


def test_a_run_with_errors_is_not_published(saved: dict) -> None:
    saved[trace_head_to_head.NAME]["raw"]["failed"] = ["seed 3 timed out"]

    with pytest.raises(SystemExit, match=r"\(seeds that failed: 1\): fix their cause"):
        page.render_results(saved)


def test_the_losses_of_the_readme_are_measures_of_the_benchmarks() -> None:
    measures = (*day.MEASURES.values(), *rollout.MEASURES["good"].values())
    measured = {label.removesuffix(", on average") for label, _ in measures}

    assert set().union(*tables.NOTICEABLE_LOSSES.values()) <= measured


def test_a_result_replaces_only_its_own_benchmark_and_names_its_run(saved: dict) -> None:
    machine = saved["sizing"]["machine"] | {"processor": "8 x other", "unmoor": "9.0"}
    new = saved["sizing"] | {"machine": machine, "commit": "abc"}

    files = page.render_results({"sizing": new}, PUBLISHED)

    assert 'unmoor 9.0 at commit `abc`:\n\n```sh\nmake bench BENCH="sizing"\n' in files[page.PAGE]
    assert "\n`BENCH=sizing` ran on 8 x other," in files[page.PAGE]
    assert "| 7 nodes | 0.1 cores |" in files["docs/adopt/install.md"]
    assert json.loads(files[page.DATA])["day"] == PUBLISHED["day"]


def test_the_command_of_a_result_has_its_own_changed_options(saved: dict) -> None:
    size = BenchSize(trace_minutes=30, day_hours=24.0)._asdict()
    for record in saved.values():
        record["size"] = size

    text = page.render_results(saved)[page.PAGE]

    assert 'BENCH="head-to-head-trace --trace-minutes 30"' in text
    assert 'BENCH="day --day-hours 24.0"' in text
    assert re.search(r'BENCH="[a-z ]*sizing[a-z ]*"', text)
    static = {"size": size | {"real_nodes": 7}}
    assert list(page.list_options("head-to-head", static)) == ["--real-nodes 7"]
    assert list(page.list_options(rollout.REAL, static)) == []


@pytest.mark.parametrize(("spent", "outcome"), [(92, "8.0 %"), (105, "-5.0 %")])
def test_the_page_says_what_broken_workloads_cost(saved, spent, outcome) -> None:
    def pair(unmoor_usd):
        totals = dict.fromkeys((*day.ERRORS, *day.MEASURES, "cpuSeconds"), 0)
        theirs = {"spent": 100, "nodeHours": 7, "multiReplicaDowntimeSeconds": 70}
        return {"Karpenter": totals | theirs, "unmoor": totals | {"spent": unmoor_usd}}

    seeds = {"1": {"services": pair(90), "broken": pair(spent)}}
    saved[broken.NAME] = saved["day"] | {"raw": {"hours": 4, "deployments": 60, "seeds": seeds}}

    files = page.render_results(saved)

    assert f"saves {outcome} instead of 10.0 %" in files[page.PAGE]
    assert "down for 0 s instead of 70 s" in files[page.PAGE]


def test_the_readme_has_the_real_rollout_and_the_page_has_each_policy(saved) -> None:
    def make_result(seconds):
        others = {"nodesBefore": 9, "isFinished": True, "secondsPerNode": {"evictions": 7}}
        return dict.fromkeys(rollout.MEASURES["good"], 0) | others | {"rolloutSeconds": seconds}

    for name, seconds in ((rollout.SIMULATED, 700), (rollout.REAL, 900)):
        times = {"Karpenter": 650, "unmoor": seconds, "Balanced": 600, "unmoor-Balanced": 800}
        seeds = {"1": {controller: make_result(s) for controller, s in times.items()}}
        saved[name] = saved["day"] | {
            "size": BenchSize(rollout_minutes=50)._asdict(),
            "raw": {"cases": {"good": seeds}, "failed": [], "bake_s": 180, "limit_s": 3000},
        }

    files = page.render_results(saved)

    assert "time to replace the pool | 11 min | 15 min |" in files["README.md"]
    assert "runs stopped" not in files["README.md"]
    real, _, simulated = files[page.PAGE].partition("| model of Karpenter / unmoor ")
    default, _, balanced = real.partition("with `Balanced` under both")
    assert "| time until done | 650 s / 900 s |" in default
    assert "| time until done | 600 s / 800 s |" in balanced
    assert "| unmoor's difference in time | +33.3 % (+33.3 to +33.3) |" in balanced
    assert "9 nodes, 1 seed | 0 / 0 | 0 / 0 | 0 / 0 | 650 s / 700 s |" in simulated
    assert "| the same with `Balanced` | 0 / 0 | 0 / 0 | 0 / 0 | 600 s / 800 s |" in simulated
    assert "| nodes ten minutes later | 0 / 0 |" in default
    assert "| evictions | 0 / 0 |" in files[page.PAGE]
    assert "rollout: time until done." in get_section(files, "Where Karpenter wins")
    figures = read_figures(files, rollout.SIMULATED)
    assert figures["good, Balanced: time without the bake time"].value == 600
    assert figures["good, unmoor: time without the bake time"].value == 520
    assert figures["good, unmoor: a node waits for evictions"].value == 7
    seeds["1"]["Karpenter"] |= {"driftedNodesAfter": 2, "isFinished": False}
    readme = page.render_results(saved)["README.md"]
    assert "| 50 min | 15 min |" in readme
    assert "runs stopped after 50 min | 1 of 1 | 0 of 1 |" in readme


def test_a_plain_make_bench_runs_only_what_a_page_shows() -> None:
    def render_figures(published):
        files = page.render_pages(published)
        return files | {page.PAGE: files[page.PAGE].partition("# Versions and commands")[0]}

    def is_shown(name):
        changed = [f | {"value": f["value"] + 9} for f in PUBLISHED[name]["figures"]]
        record = PUBLISHED[name] | {"figures": changed}
        return render_figures(PUBLISHED | {name: record}) != render_figures(PUBLISHED)

    assert [b.name for b in registry.DEFAULT if not is_shown(b.name)] == []
    assert [name for name in registry.ONLY_IN_DATA if is_shown(name)] == []


def test_the_time_limit_of_a_rollout_outlasts_the_pdbs_of_its_seeds() -> None:
    size = BenchSize()
    seeds = map(int, size.rollout_seeds.split(","))
    scenarios = (rollout.build_scenario("good", s, size.rollout_deployments, 1) for s in seeds)
    workloads = (w for scenario in scenarios for w in scenario.generate_trace().workloads)

    slowest_s = max(w.replicas * w.start_s for w in workloads if w.has_pdb)

    # Consolidation may move a pod again, and the nodes take their time too.
    assert size.rollout_minutes * 60 >= 1.5 * slowest_s + CONSOLIDATION_S


@pytest.mark.parametrize(
    ("case", "nodes", "pdbs", "cause"),
    [
        ("good", 3, {"a": ["shop/web"]}, "3 old nodes left (1 blocked by a PDB)"),
        ("good", 3, {}, "3 old nodes left"),
        ("bad", 1, None, "1 bad node left"),
        ("bad", 0, {}, "workloads still down"),
        ("good", 0, {}, "consolidation cut short"),
    ],
)
def test_an_unfinished_run_has_its_total_and_its_cause(saved, case, nodes, pdbs, cause) -> None:
    result = make_rollouts(case, 5, 6)
    first, second = (seed["Karpenter"] for seed in result["raw"]["cases"][case].values())
    first |= {"isFinished": False, "driftedNodesAfter": nodes}
    if pdbs is not None:  # Older results lack them.
        for seed in result["raw"]["cases"][case].values():
            seed["unmoor"][unfinished.BLOCKING_PDBS] = {}
        first[unfinished.BLOCKING_PDBS], second[unfinished.BLOCKING_PDBS] = pdbs, {}

    files = page.render_results(saved | {rollout.REAL: result})

    assert "| runs that did not finish | 1 of 2 / 0 of 2 |" in files[page.PAGE]
    assert f"| {cause} / - |" in files[page.PAGE]
    simulated = page.render_results(saved | {rollout.SIMULATED: result})[page.PAGE]
    assert "| unfinished: 1 of 2 / 0 of 2 |" in simulated
    assert "| 1 of 2 | 0 of 2 |" in files["README.md"]


def make_rollouts(case: str, *workloads_down: int) -> dict:
    """A saved result with a seed for each of Karpenter's counts."""

    def make_run(down):
        others = {"nodesBefore": 9, "isFinished": True, "secondsPerNode": {}, "rolloutSeconds": 60}
        counts = {"workloads": 20, "workloadsDown": down, "workloadsBelowFloor": 2 * down}
        pods = [(0, 50, 50), (90, 50 - down, 50), (1000, 50, 50)]
        series = {"readyPods": pods, "templateChangeSeconds": [2, 900]}
        return (
            dict.fromkeys(rollout.MEASURES[rollout.CASES[case].template], 0)
            | others
            | counts
            | series
        )

    seeds = {n: {"Karpenter": make_run(n), "unmoor": make_run(0)} for n in workloads_down}
    raw = {"cases": {case: seeds}, "failed": [], "bake_s": 180, "limit_s": 3000}
    machine = PUBLISHED["day"]["machine"] | {"unmoor": "9.0"}
    return PUBLISHED["day"] | {"raw": raw, "machine": machine, "karpenter": "2.1"}


def test_the_readme_has_counts_with_totals_and_the_page_draws_the_first_seed(saved) -> None:
    files = page.render_results(saved | {rollout.REAL: make_rollouts("bad", 5, 6)})

    assert "| Bad image: workloads down | 11 of 40 | 0 of 40 |" in files["README.md"]
    assert "New image" not in files["README.md"]
    assert "![Ready pods fall to 45 of 50 under Karpenter, and to 50 of 50 " in files[page.PAGE]
    chart = ET.fromstring(files[page.READY_CHART])  # noqa: S314 - own output
    lines = {path.get("class"): path.get("d") for path in chart.findall("{*}path")}
    heights = {name: set(re.findall(r"V([\d.]+)", lines[name])) for name in ("karpenter", "unmoor")}
    assert heights == {"karpenter": {"112.0", "128.6"}, "unmoor": {"112.0"}}


def test_a_simulated_rollout_gives_the_readme_no_row_and_no_picture(saved) -> None:
    files = page.render_results(saved | {rollout.SIMULATED: make_rollouts("bad", 5)})

    assert page.READY_CHART not in files
    assert "Bad image" not in files["README.md"]


def test_a_real_case_that_is_not_repeated_stays_with_its_versions(saved) -> None:
    def publish(result, earlier):
        files = page.render_results(saved | {rollout.REAL: result}, earlier)
        return files, json.loads(files[page.DATA])

    _, published = publish(make_rollouts("bad", 5) | {"karpenter": "2.0"}, {})
    files, published = publish(make_rollouts("good", 7), published)

    assert "unmoor 9.0 and Karpenter 2.0: bad image (1 run)." in files["README.md"]
    assert "unmoor 9.0 and Karpenter 2.1: new image (1 run)." in files["README.md"]
    assert "| Karpenter 2.0 / unmoor 9.0 | a bad image" in files[page.PAGE]
    assert page.READY_CHART in files

    files, _ = publish(make_rollouts("bad", 3), published)

    assert "Karpenter 2.0" not in files["README.md"] + files[page.PAGE]
    assert "down | 3 of 20 |" in files["README.md"]
    assert "down | 7 of 20 |" in files["README.md"]


def make_both_budgets() -> dict:
    """Karpenter is faster with the default budget, and unmoor with the large one."""
    result = make_rollouts("good", 5, 6)
    cases = result["raw"]["cases"]
    cases |= make_rollouts("good-100", 5, 6)["raw"]["cases"]
    for case, seconds in (("good", (1000, 900)), ("good-100", (1200, 500))):
        for runs in cases[case].values():
            runs["Karpenter"]["rolloutSeconds"], runs["unmoor"]["rolloutSeconds"] = seconds
    return result


def test_the_readme_has_the_time_under_both_budgets(saved) -> None:
    readme = page.render_results(saved | {rollout.REAL: make_both_budgets()})["README.md"]

    assert "| New image: time to replace the pool | 17 min | 15 min |" in readme
    assert "| New image, 100% budget: time to replace the pool | 20 min | 8 min |" in readme


@pytest.mark.parametrize(
    ("name", "cells"),
    [
        (rollout.REAL, "| time until done | 1,000 s / 900 s | 1,200 s / 500 s |"),
        (rollout.SIMULATED, "budget 100 %, 2 seeds | 11 / 0 | 5.5 / 0 | 0 / 0 | 1,200 s / 500 s |"),
    ],
)
def test_the_page_has_both_budgets_beside_the_cases_of_an_older_version(saved, name, cells) -> None:
    older = make_rollouts("stateful", 5)
    older["machine"] |= {"unmoor": "8.0"}
    published = json.loads(page.render_results(saved | {name: older})[page.DATA])

    text = page.render_results({name: make_both_budgets()}, published)[page.PAGE]

    new, _, old = text.partition(" / unmoor 9.0 |")[2].partition(" / unmoor 8.0 |")
    assert "a good image on 9 nodes, 2 seeds |" in new
    assert "a good image on 9 nodes, budget 100 %, 2 seeds |" in new
    assert "1,000 s / 900 s" in new
    assert cells in new
    assert "a good image with StatefulSets on 9 nodes, 1 seed |" in old


def test_the_summary_of_a_rollout_compares_sums_and_judges_the_forecast() -> None:
    raw = make_both_budgets()["raw"]
    seeds = raw["cases"]["good-100"].values()
    for runs, forecast_s, evictions in zip(seeds, (550, 350), (10, 30), strict=True):
        earlier = runs["unmoor"] | {"evictions": evictions}
        runs["unmoor"] |= {"evictions": 22, FORECAST: forecast_s, rollout_goals.EARLIER: earlier}

    figures = {f.name: f.value for f in rollout.read(raw)}

    expected = {
        "workloads below their floor": 0,
        "time / Karpenter's": 500 / 1200,
        "time / Karpenter's with its better budget": 0.5,
        "evictions / the earlier commit's": 1.1,
        "error of the forecast, mean size": 20,
        "error of the forecast, lowest": -30,
    }
    assert {key: figures[f"good-100, summary: {key}"] for key in expected} == pytest.approx(
        expected
    )


@pytest.mark.slow
@pytest.mark.parametrize("argument", ["typo", "--trace=typo", "--day-traces=quiet,typo"])
def test_a_misspelt_name_is_refused_before_anything_runs(argument):
    command = [sys.executable, "-m", "tests.bench", "binpacking", argument, "--placed-pods=1"]

    process = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    assert (process.returncode, process.stdout) == (1, "")
    assert "has 'typo': choose from" in process.stderr


def test_overlapping_runs_save_results_that_cannot_be_formatted(tmp_path: Path) -> None:
    inner = Benchmark("inner", lambda _: {"unexpected": 1}, day.read)
    outer = Benchmark("outer", lambda size: results.run_and_save(inner, size, tmp_path), day.read)

    results.run_and_save(outer, TINY, tmp_path)

    raw = {name: record["raw"] for name, record in results.load_results(tmp_path).items()}
    assert raw == {"inner": {"unexpected": 1}, "outer": {"unexpected": 1}}


def test_static_head_to_head_counts_from_the_start(saved: dict) -> None:
    def row(usd_per_h, count, cpu_s):
        counts = ("evictions", "moved_pods", "pending_pod_s", "workloads_down", "unplanned_nodes")
        usage = {
            f"{name} {key}": cpu_s for name in head_to_head.RUNS for key in ("cpu_s", "peak_mb")
        }
        prices = {"usd_per_h": usd_per_h, "spent_usd": usd_per_h / 2}
        return prices | {"nodes": 9, "load": 1} | dict.fromkeys(counts, count) | usage

    raw = {"Karpenter": [row(8, 1, 5), row(6, 4, 7)], "unmoor": [row(8, 1, 1), row(5, 1, 4)]}
    saved["head-to-head"] = saved["day"] | {"raw": raw}

    text = page.render_results(saved)[page.PAGE]

    assert "| price at the end | 6 USD/h | 5 USD/h |" in text
    assert "| unplanned nodes | 3 | 0 |" in text
    assert "| CPU time | 2 s | 3 s |" in text
    assert "| CPU time | 1 of 1 |" in text


@pytest.mark.slow
def test_day_is_continued_trace_by_trace(saved: dict, tmp_path: Path) -> None:
    size = BenchSize(day_seeds="1", day_hours=0.02, day_deployments=3)
    day.run(size._replace(day_traces="openb-packing"), tmp_path)
    written = {file: file.stat().st_mtime_ns for file in tmp_path.iterdir()}
    size = size._replace(day_traces="openb-packing,quiet,quiet-ranking")
    saved["day"]["raw"] = day.run(size, tmp_path)

    text = page.render_results(saved)[page.PAGE]

    assert "| 0.02 h of `openb` (with MostAllocated) |" in text
    assert "| 0.02 h of `quiet` |" in text
    assert "| 0.02 h of `quiet` (with the ranking) |" in text
    assert " of `services` |" not in text
    assert [file.stat().st_mtime_ns == at for file, at in written.items()] == [True] * 4


@pytest.mark.slow
def test_a_saved_run_is_repeated_only_if_it_had_errors(tmp_path: Path) -> None:
    arguments = (day.__name__, "quiet", "Karpenter", "1", "0.01", "2")
    file = tmp_path / f"{'-'.join(arguments)}.json"

    for crashes in (0, 1):
        results.write_json(file, {"crashes": crashes})
        run = results.run_once(tmp_path, *arguments, limit_s=600, has_errors=lambda r: r["crashes"])

        assert ("spent" in run) == bool(crashes)


@pytest.mark.slow
def test_balanced_under_both_controllers_reuses_a_named_baseline(saved, tmp_path) -> None:
    size = BenchSize(day_seeds="1", day_hours=0.02, day_deployments=3, day_jobs=1)
    size = size._replace(day_traces="quiet-balanced", day_baselines="tuning")
    day.run(size, tmp_path / "source")
    [file] = tmp_path.glob("baselines-tuning-*/*")
    results.write_json(file, json.loads(file.read_text()) | {"pendingSeconds": 777})

    saved["day"]["raw"] = day.run(size, tmp_path / "changed-source")

    [quiet] = tables.list_days(read_figures(page.render_results(saved), day.NAME))
    text = quiet.render()
    assert "`quiet` with `Balanced` under both | model of Karpenter | with unmoor |" in text
    assert "Pending without a node | 777 s |" in text


@pytest.mark.slow
def test_mixed_reports_the_first_hour_apart_and_the_cancelled_commands(saved, tmp_path) -> None:
    raw = mixed.run(BenchSize(mixed_seeds="1", mixed_hours=0.01, mixed_deployments=4), tmp_path)
    for name, spent in zip(policies.RUNS, (30, 28, 40, 34), strict=True):
        [totals] = raw["traces"]["mixed"][name]
        totals[day.SPEND_TOTALS] = [(0, 0), (3600, 10), (10_800, spent)]
        totals |= {command_meter.FINISHED: 8, command_meter.CANCELLED: 1}
    saved[mixed.NAME] = saved["day"] | {"raw": raw}

    files = page.render_results(saved)

    text = files[page.PAGE]
    assert text.index("# On a real control plane") < text.index("# On a mixed cluster")
    assert "| spend in the first hour | 10 USD | 10 USD | +0.0 %" in text
    assert "| spend after the first hour | 20 USD | 18 USD | -10.0 %" in text
    assert "| spend after the first hour | 30 USD | 24 USD | -20.0 %" in text
    assert "| node hours |" in get_section(files, "On a mixed cluster")
    assert "unmoor cancelled 12.5 % of its commands." in text


def test_pending_time_and_broken_preferences_are_measured() -> None:
    own = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": names.HOSTNAME}
    terms = [{"weight": 1, "podAffinityTerm": own}]
    affinity = {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}
    spread = own | {"topologyKey": names.ZONE, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
    store, moment = Store(), SimpleNamespace(mono=0)
    for name in "ab":
        store.put(kinds.NODES, with_meta(builders.node(name), labels={names.ZONE: name}))
    for index, node in enumerate([*"aaab", ""]):
        spec = {"nodeName": node, "affinity": affinity, "topologySpreadConstraints": [spread]}
        meta = {"name": str(index), "uid": str(index), "labels": {"app": "web"}}
        store.put(kinds.PODS, msgspec.convert({"metadata": meta, "spec": spec}, kinds.PODS.type))
    meter = SchedulingMeter(store, SimpleNamespace(now=lambda: moment))

    moment.mono = 90

    expected = {"pendingSeconds": 90, "antiAffinityPercent": 75, "zoneSkewPercent": 100}
    assert meter.get_totals() == pytest.approx(expected)


@pytest.mark.parametrize(("removed", "wasted"), [("stays", 1), ("gone", 0)])
def test_an_eviction_is_wasted_if_its_command_removes_no_node(removed, wasted) -> None:
    store, server = Store(), SimpleNamespace(observers=[])
    meter = command_meter.CommandMeter(
        SimpleNamespace(ctx=SimpleNamespace(store=store), server=server)
    )
    store.put(kinds.NODES, with_meta(builders.node("stays"), annotations={names.DISRUPTION: "c"}))
    target = {"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}
    pod = {
        "metadata": {"name": "p"},
        "spec": {"nodeName": "stays"},
        "status": {"conditions": [target]},
    }
    store.put(kinds.PODS, msgspec.convert(pod, kinds.PODS.type))
    running = {"metadata": {"name": "c"}, "spec": {"nodes": [{"name": removed}]}}
    phase = "Cancelled" if wasted else "Succeeded"
    finished = running | {"status": {"phase": phase, "finishedAt": "2030-01-01T00:00:00Z"}}

    server.observers[0](kinds.DISRUPTIONS, SimpleNamespace(old=running, obj=finished))

    assert meter.get_totals() == {
        command_meter.KEY: wasted,
        command_meter.FINISHED: 1,
        command_meter.CANCELLED: wasted,
    }


def test_a_warned_pod_that_is_evicted_before_its_launch_gets_a_successor() -> None:
    server = ApiServer(lambda: datetime(2030, 1, 1, tzinfo=UTC), seed=1, features=LENIENT_ALL_KINDS)
    ref, body = interrupted_cluster.build_warned_pod(3, "node")

    async def evict():
        await seed_cluster(server, [(ref, body)], cluster="test")
        server.observers.append(partial(interrupted_cluster.recreate_evicted_pod, server))
        server.delete(ref)
        await asyncio.sleep(0)

    asyncio.run(evict())

    pod = msgspec.convert(server.get(kinds.PODS.ref("successor-3", "default")), kinds.PODS.type)
    assert (pod.is_unschedulable, pod.node_name) == (True, "")
    assert pod.spec.node_selector == body["spec"]["nodeSelector"]
