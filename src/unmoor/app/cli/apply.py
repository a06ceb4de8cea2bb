"""``unmoor apply``: shows what a saved plan will do, asks, and carries it out.

Must not: write before the answer is yes.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from typing import IO, Any

import click
import msgspec

from unmoor.app import stopping
from unmoor.app.applying import plan_file
from unmoor.app.applying.run import Run, State
from unmoor.app.applying.target import Target
from unmoor.app.cli.command import DURATION, Command, Failure, output_option, print_json
from unmoor.app.cli.source import live_options
from unmoor.app.cluster import connected
from unmoor.app.survey import Options
from unmoor.lifecycle.planning.applying import Mode
from unmoor.lifecycle.planning.document import Plan
from unmoor.model.wording import counted
from unmoor.runtime.clock import SystemClock

HEADINGS = {
    Mode.CONTROLLER: "Commands are submitted to the running unmoor.",
    Mode.DIRECT: "Nodes are cordoned, drained and deleted from here, without a running unmoor.",
}


@click.command(
    cls=Command,
    examples=("unmoor apply plan.json --dry-run", "unmoor apply plan.json --context prod --yes"),
)
@click.argument("file", type=click.File("rb"))
@click.option("--dry-run", is_flag=True, help="Check the next command, and change nothing.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask; required without a terminal.")
@click.option(
    "--mode",
    type=click.Choice([one.value for one in Mode]),
    help="Submit to the controller, or drain from here. By default unmoor's Lease decides.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=DURATION,
    default="1h",
    show_default=True,
    help="For each command.",
)
@live_options
@output_option
def apply(file: IO[bytes], *, dry_run: bool, yes: bool, output: str, **given: Any) -> None:
    """Carry out the commands in FILE, written by `unmoor plan -o json`, one after the other.

    Each is checked on fresh state first; the first refusal or failure ends the run. A running
    unmoor gets them as Disruption objects. Without one only deletions are carried out, and no
    machine is terminated. Run it again to go on after an interruption.
    """
    plan = plan_file.read(file.read(), getattr(file, "name", "standard input"))
    if not (dry_run or yes or sys.stdin.isatty()):
        raise click.UsageError("there is no terminal to ask on: give --yes or --dry-run")
    session = _Session(plan, **given)
    run = session.run(is_preview=True)
    is_open = any(one.state is not State.ALREADY_DONE for one in run.results)
    if is_open and not dry_run and not any(one.has_stopped for one in run.results):
        click.echo("\n".join(_lines(plan, run)), err=True)
        if not yes:
            click.confirm("Evict these pods and remove these nodes?", abort=True, err=True)
            session.has_asked = True
        run = session.run(is_preview=False)
    if output == "json":
        results = msgspec.to_builtins(run.results)
        print_json(
            {"mode": run.mode, "dryRun": dry_run, "commands": results, "warnings": run.warnings}
        )
    else:
        click.echo("\n".join(_lines(plan, run)))
    for number, one in enumerate(run.results, 1):
        if one.has_stopped:
            raise Failure(
                f"stopped at command {number} ({one.state}): apply the file again to go on, or "
                "make a new plan"
            )


class _Session:
    """Connects for the preview, and again after the question, which may take any time."""

    def __init__(self, plan: Plan, mode: str | None, timeout_s: float, **given: Any) -> None:
        self._plan, self._timeout_s = plan, timeout_s
        self._mode = Mode(mode) if mode else None
        self._is_mode_given, self.has_asked = bool(mode), False
        self._cluster = (given.pop("kubeconfig"), given.pop("context"))
        self._options = Options(**given)
        self._applying: Run | None = None

    def run(self, *, is_preview: bool) -> Run:
        """Return the run, finished or interrupted."""
        work = stopping.until_stopped(self._run(is_preview=is_preview), at_last=self._cut_short)
        if run := asyncio.run(work) or self._applying:
            return run
        raise Failure("interrupted; nothing was changed")

    async def _run(self, *, is_preview: bool) -> Run:
        clock = SystemClock()

        def show(text: str) -> None:
            click.echo(f"{clock.now().wall:%H:%M:%S} {text}", err=True)

        async with connected(*self._cluster, clock) as api:
            target = Target(api, clock, self._options, show)
            self._mode = self._mode or await target.mode()
            if self.has_asked and not self._is_mode_given:
                await target.check_mode(self._mode)
            run = Run(target, self._plan, self._mode)
            if not is_preview:
                self._applying = run
                await run.apply(self._timeout_s)
            elif self._plan.commands:
                show("reading the cluster")
                await run.preview()
            return run

    def _cut_short(self) -> None:
        if self._applying is not None:
            lines = (*_lines(self._plan, self._applying), "Nodes may still be cordoned.")
            click.echo("\n".join(lines), err=True)


def _lines(plan: Plan, run: Run) -> Iterator[str]:
    yield HEADINGS[run.mode] if plan.commands else "The plan has no commands."
    for number, (one, result) in enumerate(zip(plan.commands, run.results, strict=True), 1):
        yield f"{number}. [{result.state}] {one.method}: {', '.join(one.nodes)}"
        if result.state in {State.READY, State.NOT_STARTED}:
            machines = counted(len(one.replacements), "machine")
            yield f"   moves {counted(len(one.moves), 'pod')}, launches {machines}"
            yield from (f"   risk: {risk.pod}: {risk.message}" for risk in one.risks)
        yield from (f"   {line}" for line in (*result.reasons, *result.notes))
    yield from (f"note: {line}" for line in run.warnings)
