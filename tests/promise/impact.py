"""Checks the predictions of `unmoor impact` against drains with and without the webhook.

Each workload of tests.promise.webhook is predicted once. kubectl then drains its nodes one by one,
and the workload recovers in between, as the prediction assumes. The exit code is 1 if a workload
goes down that was called safe, or if under 95 % of the predicted outages and blocks happen.
"""

import argparse
import asyncio
import json
import shutil
import sys
import tempfile
from asyncio.subprocess import PIPE
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

import msgspec

from tests.promise import manifests, real, simulated
from tests.promise.drainers import (
    ELASTIC,
    KUBECTL_DRAIN,
    DrainerRun,
    RealDrainerRun,
    generate,
)
from tests.promise.runs import Run
from tests.promise.webhook import DRAWN, get_kubectl, run_webhook
from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import NAMESPACE, NO_LEADER_ELECTION, karpenter_cluster
from tests.support.scenarios import objects
from tests.support.sim.drain_clients import WAITS
from unmoor.analysis.impact.predict import predict
from unmoor.analysis.impact.schema import Scope
from unmoor.app.observability.logging import configure_logging
from unmoor.model import kinds, names
from unmoor.sim import virtual_time
from unmoor.snapshot import loader
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import Inventory

PROGRAM = ".venv/bin/python -m tests.promise.impact"
COLUMNS = {"alone": "withoutUnmoor", "webhook": "withUnmoor"}
MIN_CONFIRMED = 0.95
MAX_TIME_ERROR = 0.25
REAL_DRAWN = (1, 12)
REAL_SETTINGS = {"unmoor.webhookCordonWait": "40s"}
REAL_PATIENCE_S = 100
"""With that shorter wait, a real drain is blocked if no pod has changed for this long."""
REGISTRATION_S = 180
"""The webhook may wait this long for a new node to join a load balancer."""
LEGEND = """\
Each pair is predicted/measured. READY is the fewest ready pods, and SECONDS is the time of all
drains, or - if one is blocked.
"""
ROW = "{:>4}  {:<29}  {:<7}  {:<7}  {:<5}  {:<9}  {}"


class Result(NamedTuple):
    """What was predicted or measured. ``seconds`` is None if a drain is blocked."""

    fewest_ready: int
    is_down: bool
    seconds: float | None


class Comparison(NamedTuple):
    predicted: Result
    measured: Result

    @property
    def is_unsafe(self):
        return self.measured.is_down and not self.predicted.is_down

    @property
    def is_missed_block(self):
        return self.measured.seconds is None and self.predicted.seconds is not None

    @property
    def warnings(self):
        """For each predicted outage or block, whether it happened."""
        down = [self.measured.is_down] if self.predicted.is_down else []
        return down + ([self.measured.seconds is None] if self.predicted.seconds is None else [])

    @property
    def time_error(self):
        if self.predicted.seconds is None or not self.measured.seconds:
            return None
        return abs(self.predicted.seconds - self.measured.seconds) / self.measured.seconds


def generate_cases(seed, drawn_per_drainer, drawn_hard):
    """`impact` predicts a kubectl that waits, so every workload gets that drainer."""
    client = {"habit": WAITS, "is_parallel": False, "replica_set_delay_s": 0}
    drawn = generate(seed, drawn_per_drainer, drawn_hard)
    return list(dict.fromkeys(replace(case, method=KUBECTL_DRAIN, **client) for case in drawn))


class ImpactRun(DrainerRun):
    """``actor`` is a key of ``COLUMNS``. It returns the measurement with two ``comparisons``.

    The first is for the defaults, and the second for ``--stop-time`` with the true value.
    """

    async def perform(self):
        result = await super().perform()
        is_quorum = not self.case.is_deployment and self.case.replicas >= 3
        needed = self.case.replicas // 2 + 1 if is_quorum else 1
        seconds = self._drains_s if result.has_finished else None
        measured = Result(result.fewest_ready, result.fewest_ready < needed, seconds)
        result.comparisons = [Comparison(predicted, measured) for predicted in self._predicted]
        return result

    async def _run(self):
        if self.case.room != ELASTIC:
            await self.api.patch(self.pool, {"spec": {"limits": {"cpu": "0"}}})
        self._nodes = sorted(self.history.nodes)
        reports = await self._read_impact((None, self.case.stop_s))
        self._predicted = [*map(self._select, reports)]
        return await super()._run()

    def _select(self, report):
        column = COLUMNS[self.actor]
        [outcome] = (w[column] for w in report["workloads"] if w["namespace"] == self.name)
        times = [n[column]["seconds"] for n in report["nodes"] if n["name"] in self._nodes]
        is_down = any(problem["harm"] == "down" for problem in outcome["problems"])
        seconds = None if None in times else sum(times)
        return Result(outcome["fewestReady"], is_down, seconds)

    async def _read_impact(self, stop_times_s):
        inventory = Inventory((self.cluster.settings_namespace, "karpenter-global-settings"))
        await live.read_cluster(self.api, self.cluster.clock, inventory)
        snapshot = loader.assemble_without_prices(inventory)
        scopes = (Scope(tuple(self._nodes), stop_s=stop_s) for stop_s in stop_times_s)
        return [msgspec.to_builtins(predict(snapshot.store, snapshot.moment, s)) for s in scopes]

    async def _move_pods(self):
        self._drains_s = 0.0
        for node in self._nodes:
            started_at = self.now()
            await self._remove(node)
            self._drains_s += self.now() - started_at
            await self._until(lambda: self._is_available() and not self._has_released_pod())
        return True


class RealImpactRun(ImpactRun, RealDrainerRun):
    """All runs share one cluster, in which a namespace's label turns the webhook off."""

    def __init__(self, cluster, case, actor, name, kubectl, read_impact):
        super().__init__(cluster, case, actor, name, kubectl)
        self._read_impact = read_impact

    async def _create_workloads(self):
        if self.actor == "alone":
            opt_out = {"metadata": {"labels": {names.WEBHOOK: names.FALSE}}}
            await self.api.patch(kinds.NAMESPACES.ref(self.name), opt_out)
        await super()._create_workloads()

    async def _attempt(self, coroutine, patience_s):
        """Only the drains get the short patience. No pod changes while a node is registered."""
        if self.started_at:
            patience_s = REAL_PATIENCE_S + (REGISTRATION_S if self.case.service == "Local" else 0)
        return await Run._attempt(self, coroutine, patience_s)


class SharedPrediction:
    """Runs the real command for the whole cluster, when all runs have set up their workloads."""

    def __init__(self, kubeconfig, runs):
        self._command = (UNMOOR, "impact", f"--kubeconfig={kubeconfig}", f"--namespace={NAMESPACE}")
        self._barrier = asyncio.Barrier(runs)
        self._reports = {}

    async def read(self, stop_times_s):
        self._reports |= dict.fromkeys(stop_times_s)
        if await self._barrier.wait() == 0:
            for stop_s in self._reports:
                command = (*self._command, "-ojson", *([f"--stop-time={stop_s}"] if stop_s else []))
                process = await asyncio.create_subprocess_exec(*command, stdout=PIPE)
                self._reports[stop_s] = json.loads((await process.communicate())[0])
        await self._barrier.wait()
        return [self._reports[stop_s] for stop_s in stop_times_s]


def run_simulated(cases):
    for number, case in cases.items():
        for actor in COLUMNS:
            yield (
                number,
                actor,
                virtual_time.run(simulated.perform(case, actor, ImpactRun)).comparisons,
            )


def run_real(cases):
    directory = Path(tempfile.mkdtemp(prefix="unmoor-promise-"))
    print(f"The logs are in {directory}, which is kept after an error.", flush=True)
    results = []
    options = {"type_names": manifests.TYPES, "feature_gates": real.FEATURE_GATES}
    with karpenter_cluster(directory, args=(NO_LEADER_ELECTION,), **options) as karpenter:
        plane = karpenter.plane
        prediction = SharedPrediction(plane.kubeconfig, len(cases) * len(COLUMNS))
        build_run = partial(RealImpactRun, kubectl=get_kubectl(plane), read_impact=prediction.read)

        async def perform(cluster, number, case, _report):
            runs = [build_run(cluster, case, actor, f"case-{number}-{actor}") for actor in COLUMNS]
            measurements = await asyncio.gather(*(run.perform() for run in runs))
            results.extend(
                zip([number] * 2, COLUMNS, (m.comparisons for m in measurements), strict=True)
            )

        # The first list of a new kind can get a 429, which kubectl retries.
        plane.get("disruptions")
        plane.create(objects.settings(NAMESPACE, **REAL_SETTINGS)[1])
        with run_webhook(plane):
            asyncio.run(real.run_all(karpenter, cases, None, perform))
    shutil.rmtree(directory)
    return sorted(results)


def print_row(number, case, actor, comparison):
    ready = "/".join(str(result.fewest_ready) for result in comparison)
    seconds = "/".join("-" if r.seconds is None else f"{r.seconds:.0f}" for r in comparison)
    remarks = {
        "UNSAFE": comparison.is_unsafe,
        "false alarm": not all(comparison.warnings),
        "missed block": comparison.is_missed_block,
    }
    remark = ", ".join(text for text, applies in remarks.items() if applies)
    workload = f"{case.kind} of {case.replicas}"
    print(
        ROW.format(number, workload, case.room, actor, ready, seconds, remark).rstrip(), flush=True
    )
    if remark:
        print(f"{'':6}{case.describe()}", flush=True)


def print_times(title, comparisons):
    if not (timed := [c for c in comparisons if c.time_error is not None]):
        return
    errors = [comparison.time_error for comparison in timed]
    predicted, measured = (sum(r.seconds for r in side) for side in zip(*timed, strict=True))
    print(
        f"Error of the time {title} (goal {MAX_TIME_ERROR:.0%}): median {median(errors):.0%}; "
        f"{sum(error <= MAX_TIME_ERROR for error in errors)} of {len(errors)} runs meet it; "
        f"{predicted:,.0f} s predicted in all, and {measured:,.0f} s measured"
    )


def summarize(rows):
    """Print the figures, and return whether the goals for outages and blocks are met."""
    comparisons = [comparison for _, (comparison, _) in rows]
    unsafe = sum(comparison.is_unsafe for comparison in comparisons)
    safe = sum(not comparison.predicted.is_down for comparison in comparisons)
    warnings = [happened for comparison in comparisons for happened in comparison.warnings]
    same = sum(c.predicted.fewest_ready == c.measured.fewest_ready for c in comparisons)
    print(f"\nCalled safe, and went down (goal 0): {unsafe} of {safe} runs")
    print(f"Said to go down or block, and did (goal 95%): {sum(warnings)} of {len(warnings)}")
    print(f"Blocked without a warning: {sum(c.is_missed_block for c in comparisons)}")
    print(f"The fewest ready pods were right in {same} of {len(comparisons)} runs")
    for actor, title in (("alone", "without the webhook"), ("webhook", "with the webhook")):
        print_times(title, [c for own, (c, _) in rows if own == actor])
    print_times("with --stop-time", [comparison for _, (_, comparison) in rows])
    return not unsafe and sum(warnings) >= MIN_CONFIRMED * len(warnings)


def main(argv=None):
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="selects the cases (default: 1)")
    parser.add_argument("--case", type=int, nargs="+", metavar="N", help="run only these cases")
    parser.add_argument("--real", action="store_true", help="use a real control plane and kubectl")
    args = parser.parse_args(argv)
    generated = generate_cases(args.seed, *(REAL_DRAWN if args.real else DRAWN["simulated"]))
    cases = dict(enumerate((c for c in generated if not (args.real and c.is_slow)), start=1))
    if unknown := [number for number in args.case or () if number not in cases]:
        parser.error(f"seed {args.seed} has no case {unknown[0]}: use 1 to {len(cases)}")
    cases = {number: cases[number] for number in args.case or cases}

    form = "real" if args.real else "simulated"
    print(f"Seed {args.seed} checks `unmoor impact` on a {form} cluster.", LEGEND, sep="\n")
    outcomes = run_real(cases) if args.real else run_simulated(cases)
    print(ROW.format("CASE", "WORKLOAD", "ROOM", "DRAIN", "READY", "SECONDS", "").rstrip())
    rows = []
    for number, actor, comparisons in outcomes:
        print_row(number, cases[number], actor, comparisons[0])
        rows.append((actor, comparisons))
    return 0 if summarize(rows) else 1


if __name__ == "__main__":
    configure_logging(level="error", log_format="text")
    sys.exit(main())
