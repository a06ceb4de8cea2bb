"""The arguments and the output that ``unmoor pause`` and ``unmoor resume`` share."""

from collections.abc import Callable
from datetime import datetime
from typing import Any, NamedTuple
lazy import asyncio

import click
lazy import msgspec

from unmoor.app.cli.handover_options import parse_pool_name
from unmoor.app.cli.options import cluster_options, output_option
from unmoor.app.cli.source_options import settings_options, status_line
from unmoor.model.formatting import escape_unprintable, format_names
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.app import pause_report
lazy from unmoor.app.connect import connect
lazy from unmoor.app.pause import CLUSTER, PauseChange, Pauser, PauseRequest
lazy from unmoor.model.duration import format_rounded
lazy from unmoor.model.kinds import CONFIG_MAPS
lazy from unmoor.model.state.pause import Pause
lazy from unmoor.runtime.clock import SystemClock
lazy from unmoor.runtime.ports import Clock

_NOT_STOPPED = (
    "A pause does not stop interruptions, deletions by hand, or Karpenter's own expiration and "
    "repair. It does hold unmoor's repairs and its failover of powered-off nodes."
)


class PauseOptions(NamedTuple):
    """The values of :func:`pause_options`, and of the option that only ``pause`` has."""

    pools: tuple[str, ...]
    all_pools: bool
    dry_run: bool
    namespace: str
    settings_name: str
    kubeconfig: str
    context: str
    output: str
    force: bool = False


def pause_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the parameters that ``PauseOptions`` lists."""
    for option in (
        output_option,
        cluster_options,
        settings_options,
        click.option(
            "--dry-run", is_flag=True, help="Show the change and let the API server validate it."
        ),
        click.option("--all", "all_pools", is_flag=True, help="Select the whole cluster."),
        click.argument("pools", nargs=-1, metavar="[nodepool/NAME]..."),
    ):
        function = option(function)
    return function


def run_pause(wanted: Pause | None, options: PauseOptions) -> None:
    """Set this pause, or remove the pause if it is None. Print what was done before any error."""
    if bool(options.pools) == options.all_pools:
        raise click.UsageError("specify either nodepool/NAME or --all")
    kinds = ("nodepool", "provisioner")
    asyncio.run(_run(wanted, [parse_pool_name(value, kinds) for value in options.pools], options))


async def _run(wanted: Pause | None, pool_names: list[str], options: PauseOptions) -> None:
    settings, clock = CONFIG_MAPS.ref(options.settings_name, options.namespace), SystemClock()
    request = PauseRequest(wanted, pool_names, settings, options.dry_run, options.force)
    async with connect(options.kubeconfig, options.context, clock) as api:
        pauser = Pauser(api, clock, request)
        report: dict[str, Any] = {
            "action": "pause" if wanted else "resume",
            "dry_run": options.dry_run,
            "changes": [],
            "commands" if wanted else "holds": None,
            "warnings": pauser.warnings,
        }
        try:
            await _change_and_report(
                pauser, api.server_clock, report, is_text=options.output == "text"
            )
        finally:
            if report["changes"]:
                for warning in pauser.warnings:
                    _print_wrapped([f"warning: {warning}"], err=True)
                if options.output == "json":
                    print_json(msgspec.to_builtins(report))


async def _change_and_report(
    pauser: Pauser, server_clock: Clock, report: dict[str, Any], *, is_text: bool
) -> None:
    request = pauser.request
    running = await pause_report.list_running(pauser) if request.pause else None
    async for change in pauser.change():
        report["changes"].append(change)
        if is_text:
            now = pauser.clock.now().wall
            _print_wrapped(_format_change(change, now, is_dry_run=request.dry_run))
    if request.pause:
        commands = report["commands"] = await pause_report.report_pause(pauser, running)
        found = [
            f"disruption/{c.name} ({c.method}, {c.phase}): {c.message}" for c in commands or ()
        ]
        title = "Running commands, if you pause now:" if request.dry_run else "Running commands:"
        lines = _format_list(title, found, "No command was running.")
        lines = [_NOT_STOPPED] if commands is None else [*lines, _NOT_STOPPED]
    else:
        with status_line() as progress:
            holds = report["holds"] = await pause_report.find_holds(pauser, server_clock, progress)
        found = [f"{format_names(hold.objects)}: {hold.message}" for hold in holds or ()]
        lines = _format_list("Still held:", found, "No other hold on a whole pool was found.")
        lines = [] if holds is None else lines
    if request.dry_run:
        lines.append("This was a dry run, so nothing was changed.")
    if is_text and lines:
        _print_wrapped(lines)


def _print_wrapped(lines: list[str], *, err: bool = False) -> None:
    terminal.echo_wrapped("\n".join(map(escape_unprintable, lines)), err=err)


def _format_list(title: str, items: list[str], empty: str) -> list[str]:
    return [title, *(f"  {item}" for item in items)] if items else [empty]


def _format_change(change: PauseChange, now: datetime, *, is_dry_run: bool) -> list[str]:
    """A pool is never called resumed, since the cluster's pause may still hold it."""
    subject = "the cluster" if change.target == CLUSTER else change.target
    is_unchanged = change.result == "unchanged"
    is_pending = is_dry_run and not is_unchanged
    be, last, end = (
        ("would be", "would last", "would end") if is_pending else ("is", "lasts", "ends")
    )
    if change.pause is None:
        removed = f"the pause of {subject} {be} removed"
        lines = [f"{subject} has no pause of its own" if is_unchanged else removed]
    else:
        lines = [f"{subject} {be} {'already ' if is_unchanged else ''}{change.pause}"]
        if change.pause.until is None:
            target = "--all" if change.target == CLUSTER else change.target
            lines.append(f"  The pause {last} until you run `unmoor resume {target}`.")
        else:
            left_s = max((change.pause.until - now).total_seconds(), 0)
            lines.append(f"  The pause {end} in {format_rounded(left_s)}.")
    if change.previous and not is_unchanged:
        lines.append(f"  It {'is now' if is_dry_run else 'was'} {change.previous}")
    return lines
