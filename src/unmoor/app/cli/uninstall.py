"""``unmoor uninstall``: shows what a stopped controller leaves behind, and cleans it up."""

import asyncio
import sys
from typing import Any, NamedTuple

import click
import msgspec

from unmoor.app.cli.handover_options import print_warnings
from unmoor.app.cli.options import CliCommand, cluster_options, output_option
from unmoor.app.cli.source_options import settings_options, status_line
from unmoor.errors import Failure
from unmoor.model.formatting import pluralize
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.app import signals
lazy from unmoor.app.connect import connect
lazy from unmoor.app.handover import list_rollout_warnings, require_released
lazy from unmoor.app.release_check import ReleaseCheck
lazy from unmoor.app.uninstall.runner import UninstallEntry, Uninstaller
lazy from unmoor.model.core.meta import JSON
lazy from unmoor.model.handover import is_adopted
lazy from unmoor.runtime.clock import SystemClock
lazy from unmoor.snapshot.types import Inventory


class _UninstallOptions(NamedTuple):
    keep_finalizers: bool
    kubeconfig: str
    context: str
    namespace: str
    settings_name: str


class _Result(NamedTuple):
    entries: list[UninstallEntry]
    notes: list[str]
    warnings: list[str]
    pools: list[JSON]
    """The NodePools before any change."""

    @property
    def changed(self) -> int:
        return sum(bool(entry.changes) for entry in self.entries)


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor uninstall --dry-run",
        "unmoor uninstall",
        "unmoor uninstall --keep-finalizers --yes -o json",
    ),
)
@click.option("--dry-run", is_flag=True, help="Show the leftovers without changing anything.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--keep-finalizers",
    is_flag=True,
    help="Keep finalizers and owner references, for Karpenter or a later unmoor to use.",
)
@cluster_options
@settings_options
@output_option
def uninstall(*, dry_run: bool, yes: bool, output: str, **kwargs: Any) -> None:
    """Remove unmoor's finalizers, taints and cordons, and hand NodePools back to Karpenter.

    Stop the controller first. Running commands are cancelled. Only unmoor's Leases and its eviction
    webhook are deleted, and no instance is terminated. Your own cordons stay, and so do nodes that
    are already being deleted. Run it again to resume after an interruption.

    It warns of halts, pauses and drifted nodes, since Karpenter goes on to replace such nodes. It
    lists the pauses, deadlines and other settings of yours that a later installation would obey.
    """
    if not (dry_run or yes or sys.stdin.isatty()):
        raise click.UsageError("cannot prompt without a terminal: use --yes or --dry-run")
    options, result = _UninstallOptions(**kwargs), _Result([], [], [], [])
    if not (dry_run or yes):
        preview = _Result([], [], [], [])
        _run(options, preview, dry_run=True, refuses=True)
        if preview.changed:
            terminal.echo_wrapped(_format(preview, dry_run=True), err=True)
            print_warnings(preview.warnings)
            click.confirm("Make these changes?", abort=True, err=True)
        else:
            _print(preview, output, dry_run=False)
            require_released(preview.pools)
            return
    try:
        _run(options, result, dry_run=dry_run, refuses=not dry_run)
    except BaseException:
        if result.entries:
            _print(result, output, dry_run=dry_run)
        raise
    _print(result, output, dry_run=dry_run)
    require_released(result.pools)


def _run(options: _UninstallOptions, result: _Result, *, dry_run: bool, refuses: bool) -> None:
    """Add to ``result`` as the work proceeds. ``refuses`` makes a running controller an error."""

    async def work() -> bool:
        async with connect(options.kubeconfig, options.context, clock) as api:
            uninstaller = Uninstaller(api, clock, progress)
            if controller := await uninstaller.find_controller(watches=not dry_run):
                if refuses:
                    raise Failure(controller)
                result.notes.append(controller)
            result.pools.extend(await uninstaller.list_pools())
            adopted = [*filter(is_adopted, result.pools)]
            inventory = Inventory((options.namespace, options.settings_name), progress=progress)
            check = ReleaseCheck(api, clock, inventory)
            await check.run(adopted)
            drifted = await list_rollout_warnings(api, adopted, dry_run=dry_run)
            result.warnings.extend((*check.unchecked, *drifted, *check.holds))
            keeps = options.keep_finalizers
            async for entry in uninstaller.run(dry_run=dry_run, keeps_finalizers=keeps):
                result.entries.append(entry)
            async for entry in uninstaller.list_configuration(options.settings_name):
                result.entries.append(entry)
            result.notes.extend(uninstaller.notes)
        return True

    clock = SystemClock()
    with status_line() as progress:
        if asyncio.run(signals.run_until_signal(work())) is None:
            raise Failure("interrupted: run `unmoor uninstall` again to finish")


def _print(result: _Result, output: str, *, dry_run: bool) -> None:
    if output == "json":
        objects = msgspec.to_builtins(result.entries)
        print_json(
            {
                "dry_run": dry_run,
                "objects": objects,
                "notes": result.notes,
                "warnings": result.warnings,
            }
        )
    else:
        terminal.echo_wrapped(_format(result, dry_run=dry_run))
    print_warnings(result.warnings)


def _format(result: _Result, *, dry_run: bool) -> str:
    lines = [f"{e.object}: {', '.join(e.changes)}" for e in result.entries if e.changes]
    if stays := [f"  {e.object} {text}" for e in result.entries for text in e.stays]:
        lines += ["Left for you:", *stays]
    lines += [f"Note: {note}" for note in result.notes]
    verb = "Would change" if dry_run else "Changed"
    total = f"{verb} {pluralize(result.changed, 'object')}." if result.changed else "No changes."
    if result.warnings:
        lines.append(f"{total} unmoor deletes no node, but Karpenter may.")
    else:
        lines.append(f"{total} No node is deleted, and every instance keeps running.")
    return "\n".join(lines)
