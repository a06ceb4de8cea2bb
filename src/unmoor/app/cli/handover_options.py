"""The arguments and the output that ``unmoor adopt`` and ``unmoor release`` share.

``release`` warns of a pause and of a halted or failing rollout, and in a terminal it asks whether
to go on. With ``--yes``, ``-o json`` or redirected input or output, it only warns. ``adopt`` warns
of a halt that has not ended.
"""

import json
import sys
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple
lazy import asyncio
lazy from difflib import ndiff

import click
lazy import msgspec
lazy from msgspec.structs import replace

from unmoor.app.cli.options import cluster_options, output_option, print_yaml
from unmoor.app.cli.source_options import status_line
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.formatting import MAX_LISTED_NAMES, format_names
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.analysis.check.adoption import CLUSTER_RULES, Difference
lazy from unmoor.app import handover
lazy from unmoor.app.adoption_check import AdoptionReport, check_pools, check_writes
lazy from unmoor.app.connect import connect
lazy from unmoor.app.handover import Action, PoolChange
lazy from unmoor.app.release_check import ReleaseCheck
lazy from unmoor.model.core.meta import JSON
lazy from unmoor.reports.render.reports import format_application_findings
lazy from unmoor.runtime.clock import SystemClock
lazy from unmoor.runtime.ports import Api, Clock
lazy from unmoor.snapshot.loader import without_gc
lazy from unmoor.snapshot.types import Inventory

_REFUSED = {"adopt": "is not adopted", "release": "is not released"}
_UNCHANGED = {"adopt": "is already adopted", "release": "is not adopted"}
_SURGE_RISKS = (
    "A surge starts the new pod before it evicts the old one. That has these risks:\n"
    "  Each Deployment must tolerate an extra pod, as in a rolling update.\n"
    "  A HorizontalPodAutoscaler on memory may add replicas and keep them.\n"
    "  A single replica whose rollout is stuck may keep its node.\n"
    "  A pod with a required spread over zones may have to change zone, or stay.\n"
    "  Without the chart's permission for surges, the pods are evicted as usual.\n"
    f"To decline, annotate a Deployment with {names.SURGE}=false, or adopt with --no-surge. For a "
    f"pool that is adopted, remove its annotation {names.SURGE_BY_DEFAULT}."
)


class _UnconfirmedError(Exception):
    """Nothing was changed, because the user must confirm the release first."""


class HandoverOptions(NamedTuple):
    """The values of :func:`handover_options`, and of the options that only one command has."""

    pools: tuple[str, ...]
    all_pools: bool
    dry_run: bool
    print_patch: bool
    kubeconfig: str
    context: str
    output: str
    force: bool = False
    no_surge: bool = False
    yes: bool = False
    namespace: str = NAMESPACE
    settings_name: str = CONFIG_MAP_NAME


def handover_options[F: Callable[..., Any]](function: F) -> F:
    """Add the parameters that ``HandoverOptions`` lists."""
    function = cluster_options(output_option(function))
    for option in (
        click.option(
            "--print-patch",
            is_flag=True,
            help="Change nothing; print the merge patch, for a repository that owns the pool.",
        ),
        click.option(
            "--dry-run", is_flag=True, help="Show the change and let the API server validate it."
        ),
        click.option("--all", "all_pools", is_flag=True, help="Select every NodePool."),
        click.argument("pools", nargs=-1, metavar="[nodepool/NAME]..."),
    ):
        function = option(function)
    return function


def run_handover(action: Action, options: HandoverOptions) -> None:
    """Change the pools and print the changes, including those that were made before an error."""
    if bool(options.pools) == options.all_pools:
        raise click.UsageError("specify either nodepool/NAME or --all")
    pool_names = [parse_pool_name(value) for value in options.pools]
    try:
        asyncio.run(_run(action, pool_names, options))
    except _UnconfirmedError:  # Inside the event loop, Ctrl-C would not end the prompt.
        click.confirm("Hand these nodes to Karpenter anyway?", abort=True, err=True)
        asyncio.run(_run(action, pool_names, options, is_confirmed=True))


def print_warnings(warnings: Iterable[str]) -> None:
    for warning in warnings:
        terminal.echo_wrapped(f"warning: {warning}", err=True)


def _may_ask(options: HandoverOptions) -> bool:
    """A script must not wait for an answer, even if it has inherited a terminal as its input."""
    if options.yes or options.dry_run or options.print_patch or options.output == "json":
        return False
    return all(stream and stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))


async def _check_release(
    api: Api, clock: Clock, pools: list[JSON], options: HandoverOptions
) -> list[str]:
    """Print and return the warnings about halts and pauses. Raises _UnconfirmedError."""
    with status_line() as progress:
        inventory = Inventory((options.namespace, options.settings_name), progress=progress)
        check = ReleaseCheck(api, clock, inventory)
        await check.run(pools)
    warnings = [*check.unchecked, *check.holds]
    print_warnings(warnings)
    if check.holds and _may_ask(options):
        raise _UnconfirmedError
    return warnings


def parse_pool_name(value: str, kinds: tuple[str, ...] = ("nodepool",)) -> str:
    kind, slash, name = value.rpartition("/")
    if not name or (
        slash and kind.lower().removesuffix(".karpenter.sh").removesuffix("s") not in kinds
    ):
        raise click.UsageError(f"{value!r} is not a NodePool: expected nodepool/NAME or NAME")
    return name


async def _run(
    action: Action, pool_names: list[str], options: HandoverOptions, *, is_confirmed: bool = False
) -> None:
    changes: list[PoolChange] = []
    is_dry, clock = options.dry_run or options.print_patch, SystemClock()
    how = handover.ChangeOptions(
        send="no" if options.print_patch else "dry-run" if is_dry else "yes",
        force=options.force,
        surge=not options.no_surge,
    )
    async with connect(options.kubeconfig, options.context, clock) as api:
        pools = await handover.select_pools(api, action, pool_names)
        report = await _check_pools(api, clock, pools if action == "adopt" else [], options)
        warnings = report.list_warnings(("adopt-no-controller",))
        if action == "release" and not is_confirmed:
            warnings += await _check_release(api, clock, pools, options)
        summary = {"action": action, "dry_run": is_dry, "warnings": warnings}
        if report.findings:
            summary["findings"] = msgspec.to_builtins(report.findings)
        print_warnings(report.list_warnings(CLUSTER_RULES))
        try:
            async for made in handover.change_pools(api, action, pools, report.differences, how):
                change = _with_surges(made, report) if made.result == "adopted" else made
                changes.append(change)
                if options.output == "text":
                    _print_change(action, change, options)
                    own = [d for d in change.differences if d.rule not in CLUSTER_RULES]
                    _print_differences(change.name, own, err=options.print_patch)
                    _print_surging(change, err=options.print_patch)
            if options.output == "text" and action == "adopt":
                _print_risks(changes, report, err=options.print_patch)
            # This comes last, so that no pool's release waits for it.
            released = [p for p, c in zip(pools, changes, strict=True) if c.result == "released"]
            drifted = await handover.list_rollout_warnings(api, released, dry_run=is_dry)
            warnings += drifted
            print_warnings(drifted)
            if action == "release":
                handover.require_released(pools)
        finally:
            if options.output == "json" and changes:
                print_json({**summary, "nodepools": msgspec.to_builtins(changes)})
    if not changes and options.output == "json":
        print_json({**summary, "nodepools": []})
    elif not changes:
        terminal.echo_wrapped("the cluster has no NodePools", err=True)


def _with_surges(change: PoolChange, report: AdoptionReport) -> PoolChange:
    surging = tuple(sorted(report.surging.get(change.name, ())))
    passed = report.passed_pdbs.get(change.name, ())
    skewed = report.skewed.get(change.name, ())
    return replace(
        change, surging_deployments=surging, passed_pdbs=passed, skewed_deployments=skewed
    )


def _print_risks(changes: list[PoolChange], report: AdoptionReport, *, err: bool) -> None:
    if any(change.surging_deployments for change in changes):
        terminal.echo_wrapped(_SURGE_RISKS, err=err)
    for line in format_application_findings(report.findings):
        terminal.echo_wrapped(line, err=err)


async def _check_pools(
    api: Api, clock: Clock, pools: list[JSON], options: HandoverOptions
) -> AdoptionReport:
    if not pools:
        return AdoptionReport()
    with status_line() as progress, without_gc():
        inventory = Inventory((options.namespace, options.settings_name), progress=progress)
        report = await check_pools(api, clock, inventory, pools, surge=not options.no_surge)
        return await check_writes(api, inventory, pools, report)


def _print_differences(name: str, differences: list[Difference], *, err: bool) -> None:
    if differences:
        terminal.echo_wrapped(f"nodepool/{name} behaves differently under unmoor:", err=err)
    counts = Counter[str]()
    for found in differences:
        counts[found.rule] += 1
        if counts[found.rule] > MAX_LISTED_NAMES:
            continue
        nodes = f" (nodes: {format_names(found.nodes)})" if found.nodes else ""
        mark = "UNSAFE " if found.unsafe else ""
        terminal.echo_wrapped(
            f"  {mark}[{found.rule}] {found.cause}{nodes}\n    Fix: {found.remedy}", err=err
        )
    for rule, count in counts.items():
        if (omitted := count - MAX_LISTED_NAMES) > 0:
            terminal.echo_wrapped(
                f"  ... and {omitted:,} more of {rule}; -o json lists them", err=err
            )


def _print_surging(change: PoolChange, *, err: bool) -> None:
    lists = {
        f"In nodepool/{change.name}, these Deployments will surge": change.surging_deployments,
        "These PDBs will no longer keep a node, unless the pool has "
        f"{names.SURGE_PASSES_PDBS}=false": change.passed_pdbs,
        "These may move a pod twice to keep their topology spread, unless you add "
        f"matchLabelKeys: [{names.POD_TEMPLATE_HASH}] to it": change.skewed_deployments,
    }
    for heading, listed in lists.items():
        if listed:
            hint = " (see -o json)" if len(listed) > MAX_LISTED_NAMES else ""
            terminal.echo_wrapped(f"{heading}:\n  {format_names(listed)}{hint}", err=err)


def _print_change(action: Action, change: PoolChange, options: HandoverOptions) -> None:
    subject = f"nodepool/{change.name}"
    if change.result == "skipped":
        terminal.echo_wrapped(f"{subject} skipped: {change.note}", err=options.print_patch)
        return
    if change.result == "refused":
        terminal.echo_wrapped(f"{subject} {_REFUSED[action]}", err=options.print_patch)
    elif change.patch is None:
        terminal.echo_wrapped(f"{subject} {_UNCHANGED[action]}", err=options.print_patch)
    elif options.print_patch:
        kind = {"apiVersion": "karpenter.sh/v1", "kind": "NodePool"}
        metadata = {"name": change.name, **change.patch["metadata"]}
        print_yaml([kind | change.patch | {"metadata": metadata}])
    else:
        terminal.echo_wrapped(f"{subject} {change.result}{' (dry run)' if options.dry_run else ''}")
        for key, value in change.patch["metadata"]["annotations"].items():
            terminal.echo_wrapped(
                f"  + annotation {key}: {value}" if value else f"  - annotation {key}"
            )
        _print_budgets(change)
    if change.note:
        terminal.echo_wrapped(f"{subject}: {change.note}", err=True)


def _print_budgets(change: PoolChange) -> None:
    before, after = (
        [f"budget {json.dumps(budget, sort_keys=True)}" for budget in budgets]
        for budgets in (change.budgets_before, change.budgets_after)
    )
    for line in ndiff(before, after):
        terminal.echo_wrapped(f"  {line}")
