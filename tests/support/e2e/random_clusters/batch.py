"""Runs cases that share their control planes, and keeps the files of each in a directory."""

import asyncio
import json
import re
from functools import partial
from math import ceil
from pathlib import Path

import msgspec

from tests.support.e2e.beside import Beside, list_spot_prices
from tests.support.e2e.random_clusters import comparison, real_runs
from tests.support.e2e.random_clusters.comparison import Difference, Runs
from tests.support.e2e.random_clusters.generator import CLOSED, Case, draw_case
from tests.support.e2e.random_clusters.outcome import Outcome

DUMP, PRICES = "dump.json", "prices.json"
MAX_BATCH_SCALE = 20
"""A batch has about as many pods as this number of small cases."""


def split_into_batches(seeds) -> list[list[int]]:
    """Group the seeds by Karpenter's feature gates, which apply to a whole control plane."""
    # In the order of size, the large cases are divided evenly among the batches.
    batches, cases = [], sorted(map(draw_case, seeds), key=lambda case: case.scale)
    for spot_to_spot in (False, True):
        group = [case for case in cases if case.spot_to_spot is spot_to_spot]
        count = ceil(sum(case.scale for case in group) / MAX_BATCH_SCALE)
        batches += [[case.seed for case in group[index::count]] for index in range(count)]
    return batches


def run_batch(seeds, directory: Path, *, surges: bool = True) -> dict[int, list[Difference]]:
    """Return the differences by seed. The seeds must agree in ``spot_to_spot``."""
    cases = [draw_case(seed) for seed in seeds]
    run_alone(cases, directory)
    run_beside(cases, directory, surges=surges)
    return {case.seed: compare(case, directory / str(case.seed), surges=surges) for case in cases}


def run_alone(cases, directory: Path) -> None:
    """Provision the cases, save their dumps and the database, and run Karpenter on them."""
    logs = directory / f"batch-{cases[0].seed}"
    with real_runs.run_cluster(logs / "karpenter", cases) as karpenter:
        _save(directory, "start", asyncio.run(real_runs.provision(karpenter, cases)))
        dump = json.loads(real_runs.dump(karpenter))
        _save(directory, "dump", {case.seed: select_case(dump, case) for case in cases})
        _save(directory, "prices", dict.fromkeys((c.seed for c in cases), list_spot_prices()))
        real_runs.copy_database(karpenter, logs / "database")
        _save(directory, "karpenter", asyncio.run(real_runs.run_karpenter(karpenter, cases)))


def run_beside(cases, directory: Path, *, surges: bool) -> None:
    """Adopt the pools in a copy of the database, and run unmoor on them.

    Karpenter gets back the cases in which unmoor costs more, to show whether a move was missed.
    """
    logs = directory / f"batch-{cases[0].seed}"
    with real_runs.run_cluster(logs / "unmoor", cases, logs / "database") as karpenter:
        beside = Beside(karpenter)
        beside.configure({"unmoor.requireKarpenterLease": "false"})
        found = real_runs.adopt(beside, surges=surges)
        named = {case.seed: [d for pool in case.pools for d in found[pool]] for case in cases}
        _save(directory, "adopt", named)
        beside.start("--no-leader-election")
        try:
            # A cluster would otherwise seem to be at rest while the controller is starting.
            beside.until(
                "the first read", lambda: "read the cluster" in beside.log_file.read_text()
            )
            own = asyncio.run(real_runs.run_unmoor(beside, cases))
        finally:
            beside.kill()
        _save(directory, "unmoor", own)
        released = dict.fromkeys(own)
        if costly := [c for c in cases if _costs_more(own[c.seed], directory / str(c.seed))]:
            beside.cli("release", *(f"nodepool/{pool}" for case in costly for pool in case.pools))
            released |= asyncio.run(real_runs.run_karpenter(karpenter, costly))
        _save(directory, "released", released)
    assert "Traceback" not in beside.log_file.read_text(), beside.log_tail()


def _costs_more(own: Outcome, directory: Path) -> bool:
    real = msgspec.json.decode((directory / "karpenter.json").read_bytes(), type=Outcome)
    return comparison.costs_more(own, real)


def _save(directory: Path, name: str, by_seed) -> None:
    for seed, value in by_seed.items():
        (directory / str(seed)).mkdir(exist_ok=True)
        (directory / str(seed) / f"{name}.json").write_bytes(msgspec.json.encode(value))


def select_case(dump, case: Case):
    """Return the dump without the objects of other cases, and with open budgets."""
    items = []
    for item in dump["items"]:
        owners = set(re.findall(r"case-\d+", json.dumps(item)))
        if owners <= {case.name} and item["metadata"].get("namespace") != "kube-node-lease":
            items.append(item)
    for pool in (item for item in items if item["kind"] == "NodePool"):
        pool["spec"]["disruption"]["budgets"].remove(CLOSED)
    return dump | {"items": items}


def load_runs(directory: Path) -> Runs:
    files = {name: directory / f"{name}.json" for name in Runs.__struct_fields__}
    return msgspec.convert({name: json.loads(f.read_text()) for name, f in files.items()}, Runs)


def compare(case: Case, directory: Path, *, surges: bool) -> list[Difference]:
    runs = load_runs(directory)
    plan = partial(comparison.run_plan, directory / DUMP, directory / PRICES, surges=surges)
    return [
        *comparison.compare_unmoor(runs, plan),
        *comparison.compare_model(case, directory / DUMP, runs.karpenter),
    ]


def describe(seed: int, found: Difference, directory: Path) -> str:
    verdict = f"named by {found.named_by}" if found.named_by else "FAILED"
    return f"seed {seed}: {found.kind}: {found.detail} ({verdict}); {directory / str(seed) / DUMP}"
