"""``python -m tests.swarm`` checks the invariants in random clusters with random faults.

Each seed is one simulation in virtual time, run in a process pool. Output is in seed order and
independent of the host, so two runs can be diffed.
"""

import gc
import hashlib
import multiprocessing
import os
import re
import signal
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import Executor, Future, ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager
from traceback import format_exc
from typing import Any

import click

from tests.invariants.tally import Tally
from tests.swarm import coverage
from tests.swarm.beside.runner import is_beside, run_beside_seed
from tests.swarm.runner import SeedResult, run_seed
from tests.swarm.shutdown.runner import run_shutdown_seed
from unmoor.app.cli.options import CliCommand, FiniteRange, output_option
from unmoor.app.observability.logging import configure_logging
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.errors import Failure
from unmoor.model.formatting import pluralize
from unmoor.reports.render.json_output import print_json

PROGRAM = ".venv/bin/python -m tests.swarm"
MAX_SEEDS = 1_000_000
"""A larger range is almost certainly a typo."""
QUEUED_SEEDS_PER_PROCESS = 4
"""Bounds the results that are buffered for in-order output."""


class SeedRangeParam(click.ParamType[range]):
    """An inclusive range ``A-B``, or a single number."""

    name = "seeds"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> range:
        if isinstance(value, range):
            return value
        match = re.fullmatch(r"([0-9]{1,12})(?:-([0-9]{1,12}))?", value)
        if match is None:
            self.fail(
                f"invalid seed range {value!r}: expected a range such as 1-200, or one seed such "
                "as 48",
                param,
                ctx,
            )
        first, last = int(match[1]), int(match[2] or match[1])
        if last < first:
            self.fail(f"{value!r} is empty: put the smaller seed first", param, ctx)
        if last - first >= MAX_SEEDS:
            self.fail(f"{value!r} has more than {MAX_SEEDS} seeds: use a smaller range", param, ctx)
        return range(first, last + 1)


@click.command(
    cls=CliCommand,
    examples=(
        f"{PROGRAM} --seeds 1-200",
        f"{PROGRAM} --seeds 48 --hours 4",
        f"{PROGRAM} -j 8",
        f"{PROGRAM} --shutdowns --hours 0.5",
    ),
)
@click.option(
    "--seeds",
    type=SeedRangeParam(),
    default="1-20",
    show_default=True,
    metavar="A-B",
    help="Seeds to run.",
)
@click.option(
    "--hours",
    type=FiniteRange(min=0, min_open=True),
    default=2.0,
    show_default=True,
    help="Simulated hours per seed.",
)
@click.option(
    "-j",
    "--jobs",
    type=click.IntRange(min=1),
    default=None,
    metavar="N",
    help="Number of processes. Defaults to the number of CPUs.",
)
@click.option(
    "--coverage",
    is_flag=True,
    help="Report how often each method, phase and fault occurred, and fail if one never did.",
)
@click.option(
    "--shutdowns",
    is_flag=True,
    help="Simulate node shutdowns: power loss, partitions, reboots and attached volumes.",
)
@output_option
def swarm(
    *, seeds: range, hours: float, jobs: int | None, coverage: bool, shutdowns: bool, output: str
) -> None:
    """Simulate random clusters and faults in virtual time, checking every invariant.

    Half of the seeds use karpenter.sh/v1. Half of those run beside a model of Karpenter, where
    pools are adopted and released.

    A seed that violates an invariant prints its trace and the command that replays it. A table
    at the end shows how often each invariant was checked, and how many of those checks were
    excused, for example because a process could not have seen a change yet. It also names each
    invariant's outcome: no workload went down needlessly (availability), every limit held (limits),
    or every wait ended (progress).
    """
    tally = Tally()
    digest = hashlib.sha256()
    failed: list[int] = []
    covered: Counter[str] = Counter()
    for result in _run_seeds(seeds, hours, jobs or os.cpu_count() or 1, shutdowns=shutdowns):
        digest.update(f"{result.seed} {result.trace_hash}\n".encode())
        tally.add(result.tally)
        covered.update(result.coverage)
        if not result.ok:
            failed.append(result.seed)
        if output == "json":
            print_json(_to_json(result, hours, shutdowns=shutdowns))
        else:
            print_seed_result(result, hours, shutdowns=shutdowns)
    summary = (
        f"{pluralize(len(seeds), 'seed')}, {len(failed)} failed, trace {digest.hexdigest()[:16]}"
    )
    if output == "json":
        fields = {"seeds": len(seeds), "failed": failed, "trace_hash": digest.hexdigest()}
        fields["invariants"] = {
            name: {"checked": count.checked, "excused": count.excused}
            for name, count in sorted(tally.items())
        }
        print_json({**fields, "met": dict(sorted(covered.items()))} if coverage else fields)
    else:
        click.echo("\n".join(tally.format_table()))
        if coverage:
            for line in _format_coverage(covered, shutdowns=shutdowns):
                click.echo(line)
        click.echo(summary)
    if failed:
        seed_list = ", ".join(str(seed) for seed in failed)
        raise Failure(
            f"seeds that violated an invariant: {seed_list}; each trace above ends with its replay "
            "command"
        )
    if coverage:
        _require_full_coverage(covered, shutdowns=shutdowns)


def _format_coverage(covered: Mapping[str, int], *, shutdowns: bool) -> Iterator[str]:
    yield from coverage.format_coverage(covered, shutdowns=shutdowns)


def _require_full_coverage(covered: Mapping[str, int], *, shutdowns: bool) -> None:
    if missing := coverage.uncovered_points(covered, shutdowns=shutdowns):
        file = "tests/swarm/shutdown/scenario.py" if shutdowns else "tests/swarm/scenario.py"
        remedy = f"run more seeds, or raise the probability in {file}"
        raise Failure(f"no seed covered {', '.join(missing)}: {remedy}")


def _run_seeds(seeds: range, hours: float, jobs: int, *, shutdowns: bool) -> Iterator[SeedResult]:
    """Yield the results in seed order."""
    processes = min(jobs, len(seeds))
    if processes == 1:
        yield from (_simulate_seed(seed, hours, shutdowns=shutdowns) for seed in seeds)
        return
    with _process_pool(processes) as pool:
        pending: list[Future[SeedResult]] = []
        for seed in seeds:
            pending.append(pool.submit(_simulate_seed, seed, hours, shutdowns=shutdowns))
            if len(pending) >= processes * QUEUED_SEEDS_PER_PROCESS:
                yield pending.pop(0).result()
        yield from (future.result() for future in pending)


def _simulate_seed(seed: int, hours: float, *, shutdowns: bool) -> SeedResult:
    """Simulate one seed, usually in a worker process. A crash is returned as a failed result."""
    # The controller's warnings are already in the trace.
    configure_logging(level="error", log_format="text")
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    try:
        with _without_gc():
            if is_beside(seed) and not shutdowns:
                return run_beside_seed(seed, hours, cloud=SimulatedCloud, types=types)
            simulate = run_shutdown_seed if shutdowns else run_seed
            return simulate(seed, hours, cloud=SimulatedCloud, types=types)
    except Exception as error:  # noqa: BLE001  # report this seed and continue with the others
        summary = f"seed={seed} crashed: {type(error).__name__}: {error}"
        return SeedResult(seed, ok=False, summary=summary, trace_hash="", trace=format_exc())


@contextmanager
def _without_gc() -> Iterator[None]:
    """Defer garbage collection to the end of the simulation, which saves about 10%."""
    gc.freeze()  # Exclude long-lived objects from the collection after each simulation.
    gc.disable()
    try:
        yield
    finally:
        gc.collect()
        gc.unfreeze()
        gc.enable()


@contextmanager
def _process_pool(processes: int) -> Iterator[Executor]:
    """Yield a pool that cancels its pending work on exit."""
    # A fork server would import the command line again, and print a traceback on an early Ctrl-C.
    context = multiprocessing.get_context("fork")
    pool = ProcessPoolExecutor(processes, context, initializer=_ignore_sigint)
    try:
        yield pool
    except BrokenProcessPool:
        raise Failure("a worker process was killed, possibly out of memory: try -j 1") from None
    finally:
        pool.shutdown(cancel_futures=True)


def _ignore_sigint() -> None:
    """Ignore Ctrl-C in a worker: it reaches the whole process group, and the parent handles it."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)


def print_seed_result(result: SeedResult, hours: float, *, shutdowns: bool = False) -> None:
    """Print one seed's result; for a failure, also its trace and replay command."""
    click.echo(result.summary)
    if not result.ok:
        for line in _format_failure(result, hours, shutdowns=shutdowns):
            click.echo(line)


def _format_failure(result: SeedResult, hours: float, *, shutdowns: bool) -> Iterable[str]:
    yield from result.trace.splitlines()
    yield f"replay: {_replay_command(result, hours, shutdowns=shutdowns)}"


def _replay_command(result: SeedResult, hours: float, *, shutdowns: bool) -> str:
    flag = " --shutdowns" if shutdowns else ""
    return f"{PROGRAM}{flag} --seeds {result.seed} --hours {hours:g}"


def _to_json(result: SeedResult, hours: float, *, shutdowns: bool) -> dict[str, object]:
    fields: dict[str, object] = {
        "seed": result.seed,
        "ok": result.ok,
        "summary": result.summary,
        "trace_hash": result.trace_hash,
    }
    if not result.ok:
        fields |= {
            "story": result.trace,
            "replay": _replay_command(result, hours, shutdowns=shutdowns),
        }
    return fields
