"""Options that select a live cluster or a dump, and the code that reads it.

The reader is imported only when a command runs, and the HTTP client only for a live cluster.
"""

import functools
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple
lazy import asyncio

import click
lazy import structlog

from unmoor.app.bundled import find_example
from unmoor.app.cli.options import cluster_options, karpenter_metrics_option, read_karpenter_prices
from unmoor.errors import Failure
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.formatting import escape_unprintable
lazy from unmoor.analysis.plan.what_if import WhatIfError
lazy from unmoor.app.connect import connect
lazy from unmoor.kube.rest_config import ConfigError
lazy from unmoor.runtime.clock import SystemClock, monotonic_s
lazy from unmoor.snapshot import loader as snapshot_loader
lazy from unmoor.snapshot import overrides
lazy from unmoor.snapshot import types as snapshot_types
lazy from unmoor.snapshot.instance_types import PriceSource
lazy from unmoor.snapshot.overrides import apply_replacements
lazy from unmoor.snapshot.pricing import read_commitments
lazy from unmoor.snapshot.sources import files, live
lazy from unmoor.snapshot.types import ClusterSnapshot, Inventory

TERMINAL_INTERVAL_S = 0.25
LOG_INTERVAL_S = 5.0
NO_PROGRESS_VARIABLE = "UNMOOR_NO_PROGRESS"
SAMPLE_DUMP = "sample-eks.json.gz"


class SourceOptions(NamedTuple):
    """The values of :func:`source_options`; the defaults select a live cluster."""

    paths: tuple[str, ...] = ()
    kubeconfig: str = ""
    context: str = ""
    prices: str = ""
    keep_rest: bool = False
    cloud: str = ""
    cluster_name: str = ""
    namespace: str = NAMESPACE
    settings_name: str = CONFIG_MAP_NAME
    sample: bool = False
    karpenter_metrics: str = ""
    commitments: str = ""
    mode: str = ""


def settings_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that locate the settings ConfigMap."""
    function = click.option(
        "--settings-name",
        default=CONFIG_MAP_NAME,
        show_default=True,
        metavar="NAME",
        help="The name of the settings ConfigMap.",
    )(function)
    return click.option(
        "--namespace",
        default=NAMESPACE,
        help=f"The namespace of the settings. Defaults to the controller's, or else {NAMESPACE}.",
    )(function)


def unused_settings_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Accept the options of :func:`settings_options`, so that a script can always pass them."""
    for flag in ("--settings-name", "--namespace"):
        function = click.option(
            flag,
            metavar="NAME",
            expose_value=False,
            help="Accepted as by the other commands. This one works the same for any value.",
        )(function)
    return function


_DUMP_OPTIONS: tuple[Callable[[Any], Any], ...] = (
    click.option(
        "--sample",
        is_flag=True,
        help="Read the bundled sample, a small EKS cluster.",
    ),
    click.option(
        "--from",
        "paths",
        multiple=True,
        metavar="PATH",
        help=(
            "Read a dump: JSON, YAML, a directory, .gz, .tar.gz, or - for standard input. May be "
            "repeated."
        ),
    ),
)
_LIVE_OPTIONS: tuple[Callable[[Any], Any], ...] = (
    cluster_options,
    click.option(
        "--prices",
        default="",
        metavar="FILE|PERCENT",
        help="Override the catalog prices, as for `unmoor run`.",
    ),
    click.option(
        "--keep-rest",
        is_flag=True,
        help="Keep the catalog prices that the --prices file omits.",
    ),
    click.option(
        "--cloud",
        default="",
        metavar="NAME",
        help="Read instance types and prices from this cloud, such as aws, with your credentials.",
    ),
    click.option(
        "--cluster-name",
        default="",
        metavar="NAME",
        help="As for `unmoor run`. Defaults to the name in the settings, then on NodeClaims.",
    ),
    settings_options,
    karpenter_metrics_option,
)

_commitments_option = click.option(
    "--commitments",
    default="",
    metavar="FILE",
    help=(
        "The cluster's Savings Plans and Reserved Instances, as CSV. Replaces the setting "
        "unmoor.commitments."
    ),
)

_mode_option = click.option(
    "--mode",
    type=click.Choice(["beside", "standalone"]),
    help=(
        "Use the rules of this mode of `unmoor run`. The default is beside if Karpenter v1 "
        "manages the nodes."
    ),
)

set_option = click.option(
    "--set",
    "edits",
    multiple=True,
    metavar="KIND/NAME.PATH=VALUE",
    help=(
        "Simulate setting a field, or settings.KEY, to JSON or text. null removes it. May be "
        "repeated."
    ),
)


def source_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the shared options; the command receives them as one parameter, ``source``."""
    return input_options(_mode_option(function))


def input_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of ``source_options`` except ``--mode``, which only affects decisions."""
    return _add_source(function, (*_DUMP_OPTIONS, *_LIVE_OPTIONS, _commitments_option))


def object_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of ``input_options`` except those for prices."""
    return _add_source(function, (*_DUMP_OPTIONS, cluster_options, settings_options))


def _add_source(
    function: Callable[..., Any], options: Sequence[Callable[[Any], Any]]
) -> Callable[..., Any]:
    @functools.wraps(function)
    def command(*args: Any, **kwargs: Any) -> Any:
        kwargs["mode"] = kwargs.get("mode") or ""
        source = SourceOptions(**{n: kwargs.pop(n) for n in SourceOptions._fields if n in kwargs})
        if source.sample and (source.paths or source.kubeconfig or source.context):
            raise click.UsageError(
                "--sample cannot be combined with --from, --kubeconfig or --context"
            )
        if source.paths and (source.kubeconfig or source.context):
            raise click.UsageError("--from cannot be combined with --kubeconfig or --context")
        return function(*args, source=source, **kwargs)

    for option in reversed(options):
        option(command)
    return command


def live_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of ``input_options``, except those for dumps.

    The command receives each one as a separate parameter.
    """
    for option in reversed(_LIVE_OPTIONS):
        option(function)
    return function


def read_prices(source: SourceOptions) -> PriceSource:
    """Read the prices that the options select. Raises Failure and API client errors."""
    book = read_karpenter_prices(
        source.karpenter_metrics, source.kubeconfig, source.context, has_prices=bool(source.prices)
    )
    return PriceSource(
        source.prices,
        keep_rest=source.keep_rest,
        cloud=source.cloud,
        karpenter_book=book,
        commitments=read_commitments(source.commitments) if source.commitments else None,
    )


def read_snapshot(
    source: SourceOptions,
    *,
    keeps_raw: bool = False,
    edits: Sequence[str] = (),
    reads_warnings: bool = False,
) -> ClusterSnapshot:
    """Read the cluster, with progress on stderr. The caller prints the snapshot's warnings.

    ``keeps_raw`` also keeps each object's original JSON, which is needed to export it. ``edits``
    are the ``--set`` arguments. ``reads_warnings`` adds the warning events of a live cluster.
    Raises Failure and API client errors.
    """
    prices = read_prices(source)
    with read_inventory(source, keeps_raw=keeps_raw, reads_warnings=reads_warnings) as objects:
        snapshot = snapshot_loader.assemble(objects, prices, source.cluster_name, source.mode)
    if objects.replaced:
        apply_replacements(snapshot, objects)
    return apply_edits(snapshot, edits)


def apply_edits(snapshot: ClusterSnapshot, edits: Sequence[str]) -> ClusterSnapshot:
    """Apply the ``--set`` arguments. An invalid one is a usage error."""
    if not edits:
        return snapshot
    with reporting_damage(snapshot):
        try:
            return overrides.apply_edits(snapshot, edits)
        except WhatIfError as error:
            raise click.BadParameter(str(error), param_hint="--set") from None


@contextmanager
def reporting_damage(snapshot: ClusterSnapshot) -> Iterator[None]:
    """Add to the error about a flag that the input is damaged, since that may be the cause."""
    try:
        yield
    except click.BadParameter as error:
        if damage := next((gap for gap in snapshot.left_out if not gap.is_safe), None):
            message = f"{error.message}\nThe cause may be that some input was skipped: {damage}"
            raise click.BadParameter(message, param_hint=error.param_hint) from None
        raise


@contextmanager
def read_inventory(
    source: SourceOptions, *, keeps_raw: bool, reads_warnings: bool = False
) -> Iterator[Inventory]:
    """Yield the objects as they were read, before NodePools and node groups are converted.

    Progress is shown until the block ends.
    """
    with status_line() as progress, snapshot_loader.without_gc():
        key = (source.namespace, source.settings_name)
        objects = snapshot_types.Inventory(key, keeps_raw=keeps_raw, progress=progress)
        if source.sample:
            files.read_paths([find_example(SAMPLE_DUMP)], objects)
            objects.source = "the sample cluster"
        elif source.paths:
            files.read_paths(source.paths, objects)
        else:
            asyncio.run(_read_live(source, objects, reads_warnings=reads_warnings))
        yield objects


def log_to_stderr() -> None:
    """By default, a warning of the API client would end up in the report."""
    if not structlog.is_configured():
        structlog.configure(logger_factory=lambda *_: structlog.PrintLogger(sys.stderr))


async def _read_live(source: SourceOptions, objects: Inventory, *, reads_warnings: bool) -> None:
    log_to_stderr()
    objects.source = f"context {source.context}" if source.context else "the live cluster"
    try:
        async with connect(source.kubeconfig, source.context, SystemClock()) as api:
            if reads_warnings:
                await live.read_warnings(api, objects)
            await live.read_cluster(api, api.server_clock, objects)
    except ConfigError as error:
        raise Failure(f"{error}. Without a cluster, use --from FILE or --sample") from None


@contextmanager
def status_line() -> Iterator[Callable[[str], None]]:
    """Yield a rate-limited function that prints progress to stderr; fast work prints none."""
    if os.environ.get(NO_PROGRESS_VARIABLE):
        yield lambda _: None
        return
    is_terminal = sys.stderr.isatty()
    interval_s = TERMINAL_INTERVAL_S if is_terminal else LOG_INTERVAL_S
    next_update_s = monotonic_s() + interval_s

    def progress(text: str) -> None:
        nonlocal next_update_s
        if (now := monotonic_s()) >= next_update_s:
            next_update_s, text = now + interval_s, escape_unprintable(text)
            click.echo(
                f"\r\x1b[K{text[-79:]}" if is_terminal else text, err=True, nl=not is_terminal
            )

    try:
        yield progress
    finally:
        if is_terminal:
            click.echo("\r\x1b[K", err=True, nl=False)
