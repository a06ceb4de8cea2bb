"""``unmoor rollout``: shows and waits for the replacement of drifted nodes, and ends a halt."""

from collections.abc import Sequence
from functools import partial
lazy import asyncio

import click
lazy import msgspec
lazy from msgspec.structs import replace

from unmoor.app.cli.handover_options import parse_pool_name
from unmoor.app.cli.options import DURATION, EXIT_CODES, CliCommand, cluster_options, output_option
from unmoor.app.cli.source_options import (
    SourceOptions,
    input_options,
    log_to_stderr,
    read_prices,
    read_snapshot,
    settings_options,
)
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.analysis.rollout.schema import RolloutReport, RolloutState
lazy from unmoor.app import rollout as rollouts
lazy from unmoor.app.connect import connect
lazy from unmoor.app.rollout import ResumeResult, RolloutWaiter, StatusRequest, with_server_version
lazy from unmoor.reports.render import reports, rollout_text
lazy from unmoor.runtime.clock import SystemClock
lazy from unmoor.runtime.ports import Api, Clock
lazy from unmoor.snapshot import loader
lazy from unmoor.snapshot.instance_types import PriceSource
lazy from unmoor.snapshot.sources import live
lazy from unmoor.snapshot.types import ClusterSnapshot, Inventory

EXIT_HALTED = 3
EXIT_TIMEOUT = 4
EXIT_BLOCKED = 5


@click.group(epilog=EXIT_CODES)
def rollout() -> None:
    """Follow the replacement of drifted nodes, or resume it after a halt.

    Example: unmoor rollout status nodepool/default --wait
    """


@rollout.command(
    cls=CliCommand,
    examples=(
        "unmoor rollout status --sample",
        "unmoor rollout status nodepool/default -o json",
        "unmoor rollout status nodepool/default --wait --timeout 6h",
        "unmoor rollout status nodepool/default --wait --image ami-0abc",
        "unmoor rollout status nodepool/system nodepool/apps --wait --fail-if-blocked",
    ),
    more_exit_codes=(
        f"With --wait: {EXIT_HALTED} halted, {EXIT_TIMEOUT} timed out, {EXIT_BLOCKED} blocked."
    ),
)
@click.argument("pools", nargs=-1, metavar="[nodepool/NAME]...")
@click.option(
    "--wait",
    is_flag=True,
    help="Show progress on stderr until the rollout is complete or halts. Needs a live cluster.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=DURATION,
    metavar="DURATION",
    help="Stop waiting after this long. The rollout goes on. The default, like 0, is no limit.",
)
@click.option(
    "--fail-if-blocked",
    is_flag=True,
    help="Stop waiting as soon as only blocked nodes remain in the pools.",
)
@click.option(
    "--image",
    metavar="ID",
    help=(
        "The rollout is not complete before the pool's node class selects this image. Use it if "
        "a selector finds the image without an edit."
    ),
)
@input_options
@output_option
def status(
    pools: tuple[str, ...],
    *,
    timeout_s: float | None,
    image: str | None,
    source: SourceOptions,
    output: str,
    **flags: bool,
) -> None:
    """Show which nodes are done, running, waiting and blocked, and when the rollout should end.

    Without a pool, it covers all of them, including those that Karpenter still disrupts. It only
    reads. Without --wait, it exits with 0 whatever the state of the rollout.
    """
    wait, fail_if_blocked = flags["wait"], flags["fail_if_blocked"]
    if wait and (source.paths or source.sample):
        raise click.UsageError("--wait needs a live cluster, since a dump does not change")
    if (timeout_s is not None or fail_if_blocked) and not wait:
        raise click.UsageError(
            f"{'--fail-if-blocked' if fail_if_blocked else '--timeout'} needs --wait"
        )
    # An unset variable in a pipeline must not turn the check off.
    if image is not None and not (image.strip() and pools):
        raise click.UsageError("--image needs the ID of an image, and nodepool/NAME")
    request = rollouts.StatusRequest(_parse_names(pools), (image or "").strip(), fail_if_blocked)
    if wait:
        snapshot, report = asyncio.run(_wait(source, read_prices(source), request, timeout_s))
    else:
        snapshot = read_snapshot(source)
        if not (source.paths or source.sample):
            snapshot = asyncio.run(_add_live_facts(source, snapshot))
        report = rollouts.read_status(snapshot, request)
    lines = rollout_text.format_report(report, snapshot.moment.wall)
    # The other notes are about savings, and about what unmoor would do in Karpenter's place.
    notes = (
        *snapshot.unserved_notes,
        *rollouts.list_ignored_controls(snapshot, report),
        *rollouts.list_selector_warnings(snapshot, request, report),
    )
    reports.print_report(replace(snapshot, notes=notes), output, report, lines)
    if wait and report.state is not RolloutState.COMPLETE:
        code, message = _describe_ending(report)
        terminal.echo(f"unmoor: {message}", err=True)
        raise click.exceptions.Exit(code)


@rollout.command(
    cls=CliCommand,
    examples=(
        "unmoor rollout resume nodepool/default",
        "unmoor rollout resume --all --dry-run -o json",
    ),
)
@click.argument("pools", nargs=-1, metavar="[nodepool/NAME]...")
@click.option("--all", "all_pools", is_flag=True, help="Select every pool.")
@click.option("--dry-run", is_flag=True, help="Show the change and let the API server validate it.")
@settings_options
@cluster_options
@output_option
def resume(
    pools: tuple[str, ...], *, all_pools: bool, dry_run: bool, output: str, **location: str
) -> None:
    """End the halt of a rollout, which then starts again with a new canary.

    Use it if the cause was not the template, since a fixed template ends the halt by itself. It
    also frees a pool from the halts of others that change to the same image. Any other pool stays
    as it is. To end a pause, use `unmoor resume`.
    """
    if bool(pools) == all_pools:
        raise click.UsageError("specify either nodepool/NAME or --all")
    source = SourceOptions(
        kubeconfig=location["kubeconfig"],
        context=location["context"],
        namespace=location["namespace"],
        settings_name=location["settings_name"],
    )
    asyncio.run(_resume(source, _parse_names(pools), output, dry_run=dry_run))


def _parse_names(pools: Sequence[str]) -> list[str]:
    return [parse_pool_name(value, ("nodepool", "provisioner")) for value in pools]


def _describe_ending(report: RolloutReport) -> tuple[int, str]:
    if report.state is RolloutState.HALTED:
        return EXIT_HALTED, "a rollout is halted"
    if not report.timed_out:
        return EXIT_BLOCKED, "only blocked nodes remain"
    if any(pool.lacks_controller for pool in report.pools):
        return EXIT_TIMEOUT, "timed out; no controller was found to continue the rollout"
    if any(pool.is_blocked for pool in report.pools):
        return EXIT_TIMEOUT, "timed out; a rollout is blocked"
    return EXIT_TIMEOUT, "timed out; the rollout continues"


async def _add_live_facts(source: SourceOptions, snapshot: ClusterSnapshot) -> ClusterSnapshot:
    clock = SystemClock()
    async with connect(source.kubeconfig, source.context, clock) as api:
        return await with_server_version(api, snapshot)


async def _read(
    api: Api, clock: Clock, source: SourceOptions, prices: PriceSource
) -> ClusterSnapshot:
    inventory = Inventory((source.namespace, source.settings_name))
    inventory.source = f"context {source.context}" if source.context else "the live cluster"
    await live.read_cluster(api, clock, inventory)
    return loader.assemble(inventory, prices, source.cluster_name)


async def _wait(
    source: SourceOptions, prices: PriceSource, request: StatusRequest, timeout_s: float | None
) -> tuple[ClusterSnapshot, RolloutReport]:
    log_to_stderr()
    async with connect(source.kubeconfig, source.context, SystemClock()) as api:
        clock = api.server_clock

        async def read() -> ClusterSnapshot:
            return await with_server_version(api, await _read(api, clock, source, prices))

        waiter = RolloutWaiter(read, clock, request, partial(terminal.echo_lines, err=True))
        return await waiter.wait(timeout_s or None)


async def _resume(
    source: SourceOptions, pool_names: list[str], output: str, *, dry_run: bool
) -> None:
    """Print what was done before any error."""
    clock, results = SystemClock(), []
    log_to_stderr()
    async with connect(source.kubeconfig, source.context, clock) as api:
        snapshot = await _read(api, clock, source, read_prices(source))
        try:
            for pool in rollouts.select_pools(snapshot, pool_names):
                result = await rollouts.resume(api, snapshot, pool, dry_run=dry_run)
                results.append(result)
        finally:
            if results and output == "json":
                print_json({"dryRun": dry_run, "pools": msgspec.to_builtins(results)})
            elif results:
                terminal.echo_lines(_format_result(result, dry_run=dry_run) for result in results)


def _format_result(result: ResumeResult, *, dry_run: bool) -> str:
    if result.result == "unchanged":
        return f"The rollout of {result.object} is not halted, so nothing was changed."
    resumed = "would be resumed" if dry_run else "is resumed"
    return f"The rollout of {result.object} {resumed}. The halt was: {result.halt}."
