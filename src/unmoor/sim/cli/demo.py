"""``unmoor demo``: runs unmoor in a simulated cluster, optionally on the user's manifests."""

import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import click
lazy from msgspec import to_builtins
lazy from rich.console import Console
lazy from rich.text import Text

from unmoor.app.bundled import find_example
from unmoor.app.cli.options import CliCommand, FiniteRange, output_option, price_options
from unmoor.errors import Failure
from unmoor.model.formatting import pluralize
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.app.observability.logging import configure_logging
lazy from unmoor.sim import virtual_time
lazy from unmoor.sim.cli import timeline_format
lazy from unmoor.sim.cli.timeline_format import print_wrapped
lazy from unmoor.sim.demo.beside import BesideDemo, BesideDemoResult
lazy from unmoor.sim.demo.runner import Demo, DemoCheck, DemoResult
lazy from unmoor.sim.demo.shutdown import ShutdownDemo, ShutdownDemoResult
lazy from unmoor.sim.demo.timeline import TimelineEntry
lazy from unmoor.sim.demo.webhook import WebhookDemo, WebhookDemoResult
lazy from unmoor.sim.manifests.reader import ManifestReport, read_manifests
lazy from unmoor.snapshot import pricing

DEFAULT_PACE = 150.0
VERBOSE_PACE = 25.0
"""Simulated seconds per real second, on a terminal."""

INTRODUCTION = """\
This demo touches no cluster of yours. Its clusters, its clock and its Karpenter
are simulated, and it also plays the part of "you"."""
BASELINE_LABEL = "before any node was removed"
"""Describes the point in time that the final cost is compared with."""


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor demo",
        "unmoor demo -v",
        "unmoor demo ./manifests --pace 10",
        "unmoor demo --only beside",
        "unmoor demo --only webhook",
        "unmoor demo --only shutdown",
        "unmoor demo --prices +10%",
        "unmoor demo -o json | jq .checks",
    ),
)
@click.argument("folder", required=False, type=click.Path(path_type=Path))
@click.option("--seed", default=1, show_default=True, help="Seed for the simulated delays.")
@click.option(
    "--pace",
    type=FiniteRange(min=0),
    default=None,
    help=(
        f"Simulated seconds per real second; 0 for full speed.  [default: {DEFAULT_PACE:g} on a "
        f"terminal, {VERBOSE_PACE:g} with -v; else 0]"
    ),
)
@click.option(
    "--only",
    type=click.Choice(["beside", "webhook", "deprovisioning", "shutdown"]),
    help="Run one part only: beside Karpenter, the webhook, standalone mode, or the shutdowns.",
)
@click.option("-v", "--verbose", is_flag=True, help="Print the whole timeline and every check.")
@price_options
@output_option
def demo(folder: Path | None, seed: int, only: str | None, output: str, **options: Any) -> None:
    """Watch unmoor remove nodes from simulated clusters.

    The first part runs beside a model of Karpenter: unmoor adopts a NodePool, moves a single
    replica with a surge, halts a bad node image, and releases the pool. In the second, the
    eviction webhook protects a single replica in a kubectl drain. FOLDER and --prices skip both,
    and apply to the third part, in which unmoor runs without Karpenter.

    FOLDER contains NodePools, an EC2NodeClass, workloads, PDBs and optionally NodeClaims, as YAML,
    or their v1alpha5 equivalents. The default is a small example shop. Kinds that the simulated
    cluster does not serve are skipped with a warning.

    Nodes are launched for pending pods. Then one node is deleted and drained within its PDBs,
    and empty nodes are removed after their TTL. Deployments annotated with
    sim.unmoor.dev/evening-replicas are scaled to that value, and consolidation reduces the cost. If
    a node class has sim.unmoor.dev/evening-image, that image is published and the drifted nodes
    are replaced. A Deployment with sim.unmoor.dev/evening-spot-interruption is scaled to that
    value, and its spot node is interrupted. One with sim.unmoor.dev/evening-expiration is scaled
    too, and its do-not-evict pods keep their expired node for a minute.

    Without FOLDER, a last cluster shows a graceful reboot and a power loss. The exit code is 1 if
    any check fails.
    """
    is_customized = bool(folder or options["prices"] or options["keep_rest"])
    if only in {"beside", "webhook", "shutdown"} and is_customized:
        raise click.UsageError(
            f"--only {only} uses its own cluster: omit FOLDER and the price options"
        )
    console = Console(highlight=False, quiet=output == "json")
    printer = _DemoPrinter(console, options["pace"], is_verbose=options["verbose"])
    console.print(INTRODUCTION)
    beside = webhook = result = shutdowns = None
    if only in {None, "beside"} and not is_customized:
        beside = _run_beside_demo(printer, seed)
    if only in {None, "webhook"} and not is_customized:
        webhook = _run_webhook_demo(printer, seed)
    if only in {None, "deprovisioning"}:
        result = _run_deprovisioning_demo(printer, folder, seed, options)
        if printer.is_verbose or not beside:
            _print_summary(printer, result)
        printer.print_checks(result.checks)
    if only in {None, "shutdown"} and not folder:
        shutdowns = _run_shutdown_demo(printer, seed)
    parts = (beside, webhook, result, shutdowns)
    checks = [check for part in parts if part for check in part.checks]
    failed = "; ".join(check.description for check in checks if not check.passed)
    if output == "json":
        body: dict[str, Any] = to_builtins(result) or {}
        cost = body.pop("cost", {})
        body |= to_builtins({k: v for k, v in (("beside", beside), ("webhook", webhook)) if v})
        print_json({**body, **cost, "shutdowns": to_builtins(shutdowns), "held": not failed})
    if failed:
        raise Failure(f"failed checks: {failed}")
    console.print(
        f"\nAll {len(checks)} checks passed. To take such steps yourself, follow docs/tour.md."
    )


def _run_beside_demo(printer: _DemoPrinter, seed: int) -> BesideDemoResult:
    async def run_demo() -> BesideDemoResult:
        objects = read_manifests(find_example("beside"))
        return await BesideDemo(seed, printer.print_entry, printer.print_title).run(objects)

    configure_logging(level="error", log_format="text")
    result = virtual_time.run(run_demo(), on_jump=printer.make_pacer())
    printer.print_checks(result.checks)
    return result


def _run_webhook_demo(printer: _DemoPrinter, seed: int) -> WebhookDemoResult:
    async def run_demo() -> WebhookDemoResult:
        return await WebhookDemo(seed, printer.print_entry, printer.print_title).run()

    configure_logging(level="error", log_format="text")
    result = virtual_time.run(run_demo(), on_jump=printer.make_pacer())
    printer.print_checks(result.checks)
    return result


def _run_deprovisioning_demo(
    printer: _DemoPrinter, folder: Path | None, seed: int, options: dict[str, Any]
) -> DemoResult:
    report = ManifestReport()
    objects = read_manifests(folder or find_example("shop"), report=report)
    catalog, price_warning = pricing.load_catalog(options["prices"], keep_rest=options["keep_rest"])
    for warning in filter(None, (report.warning, price_warning)):
        terminal.echo(f"unmoor: {warning}", err=True)

    async def run_demo() -> DemoResult:
        return await Demo(
            objects,
            catalog=catalog,
            seed=seed,
            manifest_report=report,
            on_entry=printer.print_entry,
            on_stage=printer.print_title,
        ).run()

    return virtual_time.run(run_demo(), on_jump=printer.make_pacer())


def _run_shutdown_demo(printer: _DemoPrinter, seed: int) -> ShutdownDemoResult:
    async def run_demo() -> ShutdownDemoResult:
        return await ShutdownDemo(seed, printer.print_entry, printer.print_title).run()

    result = virtual_time.run(run_demo(), on_jump=printer.make_pacer())
    printer.print_checks(result.checks)
    return result


class _DemoPrinter:
    """Prints the timeline: all of it, or only its highlights and warnings."""

    def __init__(self, console: Console, pace: float | None, *, is_verbose: bool) -> None:
        self.console, self.is_verbose = console, is_verbose
        terminal_pace = VERBOSE_PACE if is_verbose else DEFAULT_PACE
        self._pace = pace if pace is not None else terminal_pace if console.is_terminal else 0.0

    def print_title(self, title: str) -> None:
        self.console.print(f"\n[bold]{title}[/bold]")

    def print_entry(self, entry: TimelineEntry) -> None:
        if self.is_verbose or entry.is_highlight or entry.is_warning:
            timeline_format.print_entry(self.console, entry)

    def print_checks(self, checks: list[DemoCheck]) -> None:
        """Print the checks that failed, or all of them with ``--verbose``."""
        if shown := [check for check in checks if self.is_verbose or not check.passed]:
            self.console.print()
        for check in shown:
            status = Text.assemble(("PASS", "green") if check.passed else ("FAIL", "red"), "  ")
            detail = f" ({check.detail})" if check.detail else ""
            print_wrapped(self.console, status, check.description + detail)

    def make_pacer(self) -> Callable[[float], object] | None:
        """Return a callback that sleeps in proportion to simulated time, or None for full speed."""
        if self._pace <= 0:
            return None
        never_set = threading.Event()
        return lambda seconds: never_set.wait(min(seconds / self._pace, threading.TIMEOUT_MAX))


def _print_summary(printer: _DemoPrinter, result: DemoResult) -> None:
    printer.print_title("Summary")
    console = printer.console
    echo = partial(console.print, soft_wrap=not console.is_terminal)
    minutes, seconds = divmod(result.duration_s, 60)
    removed = result.nodes_removed
    echo(
        f"{pluralize(len(removed), 'node')} removed"
        + (f": {', '.join(removed)}" if removed and printer.is_verbose else "")
    )
    echo(
        f"{pluralize(result.evictions, 'eviction')} succeeded, {result.blocked_evictions} blocked "
        "by a PDB and retried"
    )
    for line in result.cost.format_lines(
        BASELINE_LABEL, f"spent in {minutes:.0f} min {seconds:.0f} s:"
    ):
        echo(line)
    if result.consolidation.commands:
        echo(str(result.consolidation))
    for summary in result.other_methods:
        echo(str(summary))
    if result.unused_node_claims:
        echo(f"launched but never used: {', '.join(result.unused_node_claims)}")
