"""``unmoor apply``: previews a saved plan, asks for confirmation and executes it."""

import asyncio
import sys
from collections.abc import Iterator
from typing import IO, Any

import click
import msgspec

from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.app import signals
from unmoor.app.apply import plan_file
from unmoor.app.apply.cluster import TargetCluster
from unmoor.app.apply.runner import ApplyState, PlanRunner
from unmoor.app.cli.options import DURATION, CliCommand, output_option, read_karpenter_prices
from unmoor.app.cli.source_options import live_options
from unmoor.app.connect import connect
from unmoor.errors import Failure
from unmoor.model.formatting import pluralize
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
from unmoor.reports.render.plan_details import describe_partial_drains
from unmoor.runtime.clock import SystemClock
from unmoor.snapshot.loader import SnapshotOptions

HEADINGS = {
    ApplyMode.CONTROLLER: "Commands are submitted to the running unmoor controller.",
    ApplyMode.DIRECT: (
        "Nodes are cordoned, drained and deleted directly, without an unmoor controller."
    ),
}


@click.command(
    cls=CliCommand,
    examples=("unmoor apply plan.json --dry-run", "unmoor apply plan.json --context prod --yes"),
)
@click.argument("file", type=click.File("rb"))
@click.option(
    "--dry-run", is_flag=True, help="Validate the next command without changing anything."
)
@click.option("-y", "--yes", is_flag=True, help="Skip the prompt; required without a terminal.")
@click.option(
    "--mode",
    type=click.Choice([command.value for command in ApplyMode]),
    help="Submit to the controller, or drain directly. Detected from unmoor's Lease by default.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=DURATION,
    default="1h",
    show_default=True,
    help="Timeout per command.",
)
@live_options
@output_option
def apply(file: IO[bytes], *, dry_run: bool, yes: bool, output: str, **kwargs: Any) -> None:
    """Execute the commands in FILE, written by `unmoor plan -o json`, in order.

    Each command is validated against the current cluster first; the first rejection or failure
    stops the run. If unmoor is running, commands are submitted as Disruption objects. Otherwise
    only deletions are executed, and no instance is terminated. Run it again to resume after an
    interruption.
    """
    plan = plan_file.read_plan_file(file)
    if not (dry_run or yes or sys.stdin.isatty()):
        raise click.UsageError("cannot prompt without a terminal: use --yes or --dry-run")
    session = _ApplySession(plan, **kwargs)
    runner = session.run(is_preview=True)
    has_work = any(result.state is not ApplyState.ALREADY_DONE for result in runner.results)
    if has_work and not dry_run and not any(result.has_stopped for result in runner.results):
        terminal.echo("\n".join(_format_results(plan, runner)), err=True)
        if not yes:
            click.confirm("Evict these pods and remove these nodes?", abort=True, err=True)
            session.has_prompted = True
        runner = session.run(is_preview=False)
    if output == "json":
        results = msgspec.to_builtins(runner.results)
        print_json(
            {
                "mode": runner.mode,
                "dryRun": dry_run,
                "commands": results,
                "warnings": runner.warnings,
            }
        )
    else:
        terminal.echo("\n".join(_format_results(plan, runner)))
    for number, result in enumerate(runner.results, 1):
        if result.has_stopped:
            raise Failure(
                f"stopped at command {number} ({result.state}): apply the file again to resume, or "
                "create a new plan"
            )


class _ApplySession:
    """Runs the preview and then the plan.

    Each gets its own connection, because the prompt between them can take arbitrarily long.
    """

    def __init__(
        self, plan: PlanDocument, mode: str | None, timeout_s: float, **kwargs: Any
    ) -> None:
        self._plan, self._timeout_s = plan, timeout_s
        self._mode = ApplyMode(mode) if mode else None
        self._is_mode_explicit, self.has_prompted = bool(mode), False
        self._cluster = (kwargs.pop("kubeconfig"), kwargs.pop("context"))
        book = read_karpenter_prices(
            kwargs.pop("karpenter_metrics"), *self._cluster, has_prices=bool(kwargs["prices"])
        )
        self._options = SnapshotOptions(**kwargs, karpenter_book=book)
        self._active_runner: PlanRunner | None = None

    def run(self, *, is_preview: bool) -> PlanRunner:
        """Preview or apply the plan; return the runner with its results, even if it is partial."""
        work = signals.run_until_signal(
            self._run(is_preview=is_preview), on_force_exit=self._print_partial_results
        )
        if runner := asyncio.run(work) or self._active_runner:
            return runner
        raise Failure("interrupted; nothing was changed")

    async def _run(self, *, is_preview: bool) -> PlanRunner:
        clock = SystemClock()

        def print_progress(text: str) -> None:
            terminal.echo(f"{clock.now().wall:%H:%M:%S} {text}", err=True)

        async with connect(*self._cluster, clock) as api:
            target = TargetCluster(api, clock, self._options, print_progress)
            self._mode = self._mode or await target.detect_mode()
            if self.has_prompted and not self._is_mode_explicit:
                await target.check_mode(self._mode)
            runner = PlanRunner(target, self._plan, self._mode)
            if not is_preview:
                self._active_runner = runner
                await runner.apply(self._timeout_s)
            elif self._plan.commands:
                print_progress("reading the cluster")
                await runner.preview()
            return runner

    def _print_partial_results(self) -> None:
        if self._active_runner is not None:
            lines = (
                *_format_results(self._plan, self._active_runner),
                "Nodes may still be cordoned.",
            )
            terminal.echo("\n".join(lines), err=True)


def _format_results(plan: PlanDocument, runner: PlanRunner) -> Iterator[str]:
    yield HEADINGS[runner.mode] if plan.commands else "The plan has no commands."
    for number, (command, result) in enumerate(zip(plan.commands, runner.results, strict=True), 1):
        yield f"{number}. [{result.state}] {command.method}: {', '.join(command.nodes)}"
        if result.state in {ApplyState.READY, ApplyState.NOT_STARTED}:
            node_claims = pluralize(len(command.replacements), "replacement")
            yield f"   moves {pluralize(len(command.moves), 'pod')}, launches {node_claims}"
            yield from (f"   {line}" for line in describe_partial_drains(command))
            yield from (f"   risk: {risk.pod}: {risk.message}" for risk in command.risks)
        yield from (f"   {line}" for line in (*result.reasons, *result.notes))
    yield from (f"note: {line}" for line in runner.warnings)
