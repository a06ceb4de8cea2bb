"""The options by which a command is told which cluster to read, and the reading itself.

    @source_options
    def plan(source: Source, ...) -> None:
        survey = read_survey(source)

Must not: import the reader before a command runs, or an HTTP client for files.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from unmoor.app.cli.command import Failure, cluster_options
from unmoor.model.settings import CONFIG_MAP_NAME, NAMESPACE

if TYPE_CHECKING:
    from unmoor.app.survey import Survey
    from unmoor.app.survey.inventory import Inventory

TERMINAL_INTERVAL_S = 0.25
LOG_INTERVAL_S = 5.0


class Source(NamedTuple):
    """The values of :func:`source_options`; without ``paths`` a live cluster is meant."""

    paths: tuple[str, ...] = ()
    kubeconfig: str = ""
    context: str = ""
    prices: str = ""
    keep_rest: bool = False
    cloud: str = ""
    cluster_name: str = ""
    namespace: str = NAMESPACE
    settings_name: str = CONFIG_MAP_NAME


_OPTIONS: tuple[Callable[[Any], Any], ...] = (
    click.option(
        "--from",
        "paths",
        multiple=True,
        metavar="PATH",
        help="Read a dump, not a live cluster: JSON or YAML, a directory, .gz, .tar.gz, or - for "
        "standard input. May be repeated.",
    ),
    cluster_options,
    click.option(
        "--prices",
        default="",
        metavar="FILE|PERCENT",
        help="In place of the catalogue's prices: a percentage or price book as for `unmoor run`, "
        "or a JSON list of instance types with their offerings.",
    ),
    click.option(
        "--keep-rest", is_flag=True, help="Use the catalogue for what the price file does not name."
    ),
    click.option(
        "--cloud",
        default="",
        metavar="NAME",
        help="In place of the catalogue: read the instance types and prices of the cluster's "
        "region from this cloud provider, such as aws, with your credentials. Changes nothing.",
    ),
    click.option(
        "--cluster-name",
        default="",
        metavar="NAME",
        help="As given to `unmoor run`; by default from the settings, then from the Machines.",
    ),
    click.option(
        "--namespace", default=NAMESPACE, show_default=True, help="The namespace of the settings."
    ),
    click.option(
        "--settings-name",
        default=CONFIG_MAP_NAME,
        show_default=True,
        metavar="NAME",
        help="The name of the settings ConfigMap.",
    ),
)


set_option = click.option(
    "--set",
    "edits",
    multiple=True,
    metavar="KIND/NAME.PATH=VALUE",
    help="What if this field had this value (JSON or text; null removes it)? Also "
    "settings.KEY=VALUE. May be repeated.",
)


def source_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the shared options; the command receives them as one parameter, ``source``."""

    @functools.wraps(function)
    def command(*args: Any, **given: Any) -> Any:
        source = Source(*(given.pop(name) for name in Source._fields))
        if source.paths and (source.kubeconfig or source.context):
            raise click.UsageError("give either --from or --kubeconfig and --context, not both")
        return function(*args, source=source, **given)

    for option in reversed(_OPTIONS):
        option(command)
    return command


def live_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the same options without ``--from``, each as a parameter of its own."""
    for option in reversed(_OPTIONS[1:]):
        option(function)
    return function


def read_survey(source: Source, *, keeps_raw: bool = False, edits: Sequence[str] = ()) -> Survey:
    """Read the cluster, with progress on stderr. The caller prints ``Survey.warnings()``.

    ``keeps_raw``: for ``survey.export``. ``edits``: the values of ``set_option``. Raises Failure,
    and the client's errors.
    """
    from unmoor.app.survey import assembly, offerings  # noqa: PLC0415 - heavy

    prices = offerings.Prices(source.prices, keeps_rest=source.keep_rest, cloud=source.cloud)
    with reading(source, keeps_raw=keeps_raw) as found:
        survey = assembly.assemble(found, prices, source.cluster_name)
    if not edits:
        return survey
    from unmoor.app.survey import pool_edits  # noqa: PLC0415
    from unmoor.lifecycle.planning.what_if import WhatIfError  # noqa: PLC0415

    try:
        return pool_edits.edited(survey, edits)
    except WhatIfError as error:
        raise click.BadParameter(str(error), param_hint="--set") from None


@contextmanager
def reading(source: Source, *, keeps_raw: bool) -> Iterator[Inventory]:
    """Yield the unconverted objects; their ``progress`` is shown until the block ends."""
    from unmoor.app.survey import assembly, files, inventory  # noqa: PLC0415 - heavy

    with status_line() as show, assembly.without_gc():
        key = (source.namespace, source.settings_name)
        found = inventory.Inventory(key, keeps_raw=keeps_raw, progress=show)
        if source.paths:
            files.read(source.paths, found)
        else:
            import asyncio  # noqa: PLC0415 - for a live cluster only

            asyncio.run(_read_live(source, found))
        yield found


async def _read_live(source: Source, into: Inventory) -> None:
    from unmoor.app.cluster import connected  # noqa: PLC0415 - imports aiohttp
    from unmoor.app.survey import live  # noqa: PLC0415
    from unmoor.kube.access import ConfigError  # noqa: PLC0415
    from unmoor.runtime.clock import SystemClock  # noqa: PLC0415

    clock = SystemClock()
    into.source = f"context {source.context}" if source.context else "the live cluster"
    try:
        async with connected(source.kubeconfig, source.context, clock) as api:
            await live.read(api, clock, into)
    except ConfigError as error:
        raise Failure(f"{error}; or read a dump with --from FILE") from None


@contextmanager
def status_line() -> Iterator[Callable[[str], None]]:
    """Yield a function that shows progress on stderr; quick work shows none."""
    from unmoor.runtime.clock import monotonic_s  # noqa: PLC0415 - imports asyncio

    is_terminal = sys.stderr.isatty()
    interval_s = TERMINAL_INTERVAL_S if is_terminal else LOG_INTERVAL_S
    due = monotonic_s() + interval_s

    def show(text: str) -> None:
        nonlocal due
        if (now := monotonic_s()) >= due:
            due = now + interval_s
            click.echo(
                f"\r\x1b[K{text[-79:]}" if is_terminal else text, err=True, nl=not is_terminal
            )

    try:
        yield show
    finally:
        if is_terminal:
            click.echo("\r\x1b[K", err=True, nl=False)
