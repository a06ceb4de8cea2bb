"""Shared CLI building blocks: help examples, ``-o text|json`` and one-line errors.

Exit codes are 0 for success, 1 for failure and 2 for a usage error. An expected error (a bad file,
an unreachable server) prints the object, the value and the remedy to stderr; a traceback is always
a bug. No adapter is imported before a command runs.
"""

import errno
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from math import isfinite
from pathlib import Path
from typing import Any
lazy import asyncio

import click
lazy import yaml

from unmoor.errors import Failure
lazy from unmoor.app.karpenter import read_prices
lazy from unmoor.app.redfish.config import RedfishConfig, RedfishError
lazy from unmoor.app.redfish.fencing import RedfishFencing
lazy from unmoor.cloud import fencing
lazy from unmoor.model import duration
lazy from unmoor.model.cloudprovider.pricing import PriceBook
lazy from unmoor.runtime.clock import SystemClock

EXIT_CODES = "Exit codes: 0 success, 1 failure, 2 usage error."

PLUGIN_NAME = "kubectl unmoor"
"""The program name in help and usage errors when kubectl runs unmoor as a plug-in."""

DISK_ERRNOS = {errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO}
"""Errors from writing the output to a full or broken disk."""

MAX_FLAG_COLUMNS = 21
"""In grouped help, a longer flag has its description on the next line."""

MAX_UNGROUPED_OPTIONS = 12
SHARED_OPTION_GROUPS = {
    "Input": ("--sample", "--from"),
    "Cluster": ("--context", "--kubeconfig", "--cluster-name", "--namespace", "--settings-name"),
    "Prices": ("--cloud", "--karpenter-metrics", "--prices", "--keep-rest", "--commitments"),
    "Prometheus": (
        "--prometheus-url",
        "--prometheus-token-file",
        "--prometheus-header",
        "--prometheus-headers-file",
    ),
    "Graceful shutdown": (
        "--config",
        "--config-dir",
        "--shutdown-grace-period",
        "--shutdown-grace-period-critical-pods",
        "--shutdown-grace-period-by-pod-priority",
        "--feature-gates",
        "--inhibit-delay-max",
    ),
    "Ports": ("--address", "--metrics-port", "--health-port", "--ui-port"),
    "Logs": ("--log-level", "--log-format"),
}
"""The headings of the flags that several commands have, unless a command lists them itself."""

MAX_SHORT_HELP_EXAMPLES = 3
_SHORT_HELP_KEY = "unmoor.short_help"
_UNBREAKABLE_HYPHEN = "\N{NON-BREAKING HYPHEN}"

EXAMPLE_COLUMNS = 80
_SHELL_WORD = re.compile(r"""(?:--[\w-]+ (?!-))?(?:'[^']*'|"[^"]*"|\S)+""")
"""A word of a command line, or a flag with its value."""


class _HelpFormatter(click.HelpFormatter):
    """Breaks lines only at spaces, so that a flag or an annotation can be copied in one piece."""

    def write(self, string: str) -> None:
        super().write(string.replace(_UNBREAKABLE_HYPHEN, "-"))

    def write_text(self, text: str) -> None:
        super().write_text(text.replace("-", _UNBREAKABLE_HYPHEN))

    def write_dl(
        self, rows: Iterable[tuple[str, str]], col_max: int = 30, col_spacing: int = 2
    ) -> None:
        rows = [(term, text.replace("-", _UNBREAKABLE_HYPHEN)) for term, text in rows]
        super().write_dl(rows, col_max, col_spacing)


class _Context(click.Context):
    formatter_class: type[click.HelpFormatter] = _HelpFormatter


class CliCommand(click.Command):
    """A command whose help ends with examples and the exit codes.

    If the command has ``option_groups``, ``-h`` shows only the first group, and ``--help`` all.
    """

    context_class: type[click.Context] = _Context

    def __init__(
        self,
        *args: Any,
        examples: tuple[str, ...],
        more_exit_codes: str = "",
        option_groups: Mapping[str, tuple[str, ...]] | None = None,
        **kwargs: Any,
    ) -> None:
        """``examples`` are command lines without a prompt.

        ``option_groups`` lists the flags under the first headings of a long help. Without it, the
        flags that have no shared heading come first.
        """
        super().__init__(*args, **kwargs)
        self.examples, self.more_exit_codes = examples, more_exit_codes
        self.option_groups = option_groups
        for kind in (param.type for param in self.params):
            # Without case, click's help would show a choice such as NoExecute in lower case.
            if isinstance(kind, click.Choice) and all(str(c).islower() for c in kind.choices):
                kind.case_sensitive = False

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments; suggest ``--from`` for a stray one, which is most likely a dump."""
        ctx.meta[_SHORT_HELP_KEY] = "-h" in args and "--help" not in args
        if not any("--from" in param.opts for param in self.params):
            return super().parse_args(ctx, args)
        ctx.allow_extra_args = True
        if (stray := super().parse_args(ctx, args)) and not ctx.resilient_parsing:
            ctx.fail(f"unexpected argument {stray[0]!r}; to read a dump, use --from {stray[0]}")
        return stray

    def get_help_option_names(self, ctx: click.Context) -> list[str]:
        """Return both flags in any context, because click caches those of the first one."""
        del ctx
        return ["-h", "--help"]

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Print the whole help, or one screen of it for ``-h``."""
        if not (self.option_groups and ctx.meta.get(_SHORT_HELP_KEY)):
            super().format_help(ctx, formatter)
            return
        self.format_usage(ctx, formatter)
        formatter.write_paragraph()
        with formatter.indentation():
            formatter.write_text(" ".join((self.help or "").partition("\n\n")[0].split()))
        rows = self._describe_options(ctx)
        heading, group = next(iter(self._group_options([*rows]).items()))
        with formatter.section(heading):
            formatter.write_dl([rows[param] for param in group], col_max=MAX_FLAG_COLUMNS)
        _write_examples(ctx, formatter, self.examples[:MAX_SHORT_HELP_EXAMPLES])
        formatter.write_paragraph()
        formatter.write_text(f"Run `{ctx.command_path} --help` for all options and examples.")

    def _describe_options(self, ctx: click.Context) -> dict[click.Parameter, tuple[str, str]]:
        options = (param for param in self.get_params(ctx) if isinstance(param, click.Option))
        return {option: row for option in options if (row := option.get_help_record(ctx))}

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Print the options, in groups if there are many."""
        rows = self._describe_options(ctx)
        if len(rows) <= MAX_UNGROUPED_OPTIONS:
            super().format_options(ctx, formatter)
            return
        for heading, group in self._group_options([*rows]).items():
            with formatter.section(heading):
                formatter.write_dl([rows[param] for param in group], col_max=MAX_FLAG_COLUMNS)

    def _group_options(self, params: list[click.Parameter]) -> dict[str, list[click.Parameter]]:
        by_flag = {flag: param for param in params for flag in param.opts}
        own = self.option_groups or {}
        groups = {heading: [by_flag[flag] for flag in flags] for heading, flags in own.items()}
        rest = [p for p in params if not any(p in group for group in groups.values())]
        for heading, flags in SHARED_OPTION_GROUPS.items():
            if shared := [by_flag[flag] for flag in flags if by_flag.get(flag) in rest]:
                groups.setdefault(heading, []).extend(shared)
                rest = [param for param in rest if param not in shared]
        return groups | {"Other options": rest} if own else {"Usual options": rest} | groups

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Print the examples, then the exit codes."""
        _write_examples(ctx, formatter, self.examples)
        formatter.write_paragraph()
        formatter.write_text(f"{EXIT_CODES} {self.more_exit_codes}".strip())


def _write_examples(
    ctx: click.Context, formatter: click.HelpFormatter, examples: Iterable[str]
) -> None:
    prefix = "kubectl " if ctx.find_root().info_name == PLUGIN_NAME else ""
    with formatter.section("Examples"):
        for example in examples:
            line = example.replace("unmoor ", f"{prefix}unmoor ", 1)
            formatter.write(f"{_wrap_example(line, formatter.current_indent)}\n")


def _wrap_example(example: str, indent: int) -> str:
    """Continue a long command line with backslashes, so that it can still be pasted."""
    if indent + len(example) <= EXAMPLE_COLUMNS:
        return " " * indent + example
    continuation = " \\"
    first, *words = _SHELL_WORD.findall(example)
    lines = [" " * indent + first]
    for word in words:
        if len(f"{lines[-1]} {word}{continuation}") <= EXAMPLE_COLUMNS:
            lines[-1] += f" {word}"
        else:
            lines.append(" " * (indent + 2) + word)
    return f"{continuation}\n".join(lines)


def output_option[F: Callable[..., Any]](function: F) -> F:
    """Add ``-o text|json`` as the parameter ``output``."""
    return click.option(
        "-o",
        "--output",
        type=click.Choice(["text", "json"]),
        default="text",
        show_default=True,
        help="Output format.",
    )(function)


def price_options[F: Callable[..., Any]](function: F) -> F:
    """Add ``--prices`` and ``--keep-rest``, which override instance prices."""
    function = click.option(
        "--keep-rest",
        is_flag=True,
        help="Keep the catalog prices of offerings that the --prices file omits.",
    )(function)
    return click.option(
        "--prices",
        default="",
        metavar="FILE|PERCENT",
        help=(
            "Override the catalog prices with a percentage, such as +10%, or a file. JSON format: "
            '{type: {zone or "*": {capacity type: USD per hour}}}. CSV columns: type, zone, '
            "capacity type, USD per hour. Offerings that the file omits have no price: they are "
            "launched last and excluded from totals."
        ),
    )(function)


def karpenter_metrics_option[F: Callable[..., Any]](function: F) -> F:
    """Add ``--karpenter-metrics``, whose value goes to :func:`read_karpenter_prices`."""
    return click.option(
        "--karpenter-metrics",
        default="",
        metavar="leader|URL",
        help=(
            "Use the prices of Karpenter on AWS. leader is the default of `unmoor run --mode "
            "beside` without --prices and --cloud."
        ),
    )(function)


def read_karpenter_prices(
    source: str, kubeconfig: str, context: str, *, has_prices: bool
) -> PriceBook | None:
    """Return the prices of ``--karpenter-metrics``, or None without that option."""
    if not source:
        return None
    if has_prices:
        raise click.UsageError("--karpenter-metrics cannot be combined with --prices")
    return asyncio.run(read_prices(source, kubeconfig, context))


def cluster_options[F: Callable[..., Any]](function: F) -> F:
    function = click.option(
        "--context",
        default="",
        metavar="NAME",
        help="The kubeconfig context. Defaults to the current one.",
    )(function)
    return click.option(
        "--kubeconfig",
        default="",
        metavar="FILE",
        help=(
            "The kubeconfig. Defaults to $KUBECONFIG, then in-cluster config, then ~/.kube/config."
        ),
    )(function)


def log_options[F: Callable[..., Any]](function: F) -> F:
    function = click.option(
        "--log-format",
        type=click.Choice(["auto", "json", "text", "terminal"]),
        default="auto",
        show_default=True,
        help=(
            "json and text write one line per entry, and terminal is laid out for reading. auto "
            "chooses terminal if stderr is one, and json otherwise."
        ),
    )(function)
    levels = click.Choice(["debug", "info", "warning", "error"])
    return click.option(
        "--log-level",
        type=levels,
        default="info",
        show_default=True,
        help="The lowest level that is logged.",
    )(function)


def fencing_option[F: Callable[..., Any]](function: F) -> F:
    """Add ``--fencing``; the parameter is the loaded plug-in, or None."""
    function = click.option(
        "--redfish-config",
        metavar="FILE",
        is_eager=True,
        expose_value=False,
        callback=lambda context, _, path: context.meta.update(redfish_config=path),
        help="For --fencing redfish: the YAML file with each node's BMC and credentials.",
    )(function)
    return click.option(
        "--fencing",
        metavar="PLUGIN",
        callback=_load_fencing,
        help=(
            "A plug-in that reports whether a machine is powered off: redfish, an entry point in "
            "the group unmoor.fencing, module:factory, or exec:PROGRAM (called with the node name "
            "and provider ID; prints off, on or unknown)."
        ),
    )(function)


def _load_fencing(context: click.Context, _option: click.Parameter, value: str | None) -> object:
    # Without the file, the name may still refer to a plug-in that the user has installed.
    if path := context.meta.get("redfish_config"):
        if value != "redfish":
            raise click.UsageError("--redfish-config needs --fencing redfish")
        return _load_redfish(path)
    if not value:
        return None
    try:
        return fencing.load(value)
    except fencing.PluginError as error:
        raise click.BadParameter(str(error)) from None


def _load_redfish(path: str) -> object:
    try:
        return RedfishFencing(RedfishConfig(Path(path)), SystemClock())
    except RedfishError as error:
        raise click.BadParameter(str(error), param_hint="'--redfish-config'") from None


def parse_node_name(value: str) -> str:
    """Return NAME of ``node/NAME`` or ``NAME``. Raises UsageError."""
    kind, slash, name = value.rpartition("/")
    if slash and kind not in {"node", "nodes", "no"}:
        raise click.UsageError(f"{value!r} is not a node: expected node/NAME or NAME")
    if not name:
        raise click.UsageError(f"{value!r} has no name: expected node/NAME or NAME")
    return name


def print_yaml(documents: Iterable[object]) -> None:
    """Print YAML documents without anchors or aliases."""
    base: Any = getattr(yaml, "CSafeDumper", yaml.SafeDumper)

    class NoAliasDumper(base):  # type: ignore[misc]  # the base class depends on libyaml
        def ignore_aliases(self, data: object) -> bool:
            del data
            return True

    text = yaml.dump_all(documents, Dumper=NoAliasDumper, sort_keys=False, explicit_start=True)
    click.echo(text, nl=False)


class DurationParam(click.ParamType[float]):
    """A duration such as 1h30m, 2d or 30 min, or a whole number; the value is in seconds."""

    name = "duration"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        if isinstance(value, int | float):
            return float(value)
        try:
            is_bare_number = value.isascii() and value.isdecimal()
            seconds = duration.parse_lenient(f"{value}s" if is_bare_number else value)
        except duration.DurationError as error:
            self.fail(f"{error}; a bare integer means seconds", param, ctx)
        if seconds < 0:
            self.fail(f"{value!r} is negative: use zero or more", param, ctx)
        return seconds


DURATION = DurationParam()


class FiniteRange(click.FloatRange):
    """A float range that also rejects ``nan`` and ``inf``."""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        number = float(super().convert(value, param, ctx))
        if not isfinite(number):
            self.fail(f"{value!r} is not a finite number", param, ctx)
        return number


@contextmanager
def handle_expected_errors() -> Iterator[None]:
    try:
        yield
    except click.ClickException, click.exceptions.Exit, click.Abort:
        raise
    except ExceptionGroup as group:
        leaves = list(_flatten(group))
        if all(isinstance(leaf, BrokenPipeError) for leaf in leaves):
            raise leaves[0] from None  # click exits quietly on a closed pipe.
        if not all(_is_expected(leaf) for leaf in leaves):
            raise
        raise _to_failure(leaves[0]) from None
    except Exception as error:
        if not _is_expected(error):
            raise
        raise _to_failure(error) from None


def _to_failure(error: Exception) -> Failure:
    if isinstance(error, OSError):
        return Failure(f"cannot write the output: {error.strerror}")
    return Failure(str(error))


def _flatten(error: Exception) -> Iterator[Exception]:
    if isinstance(error, ExceptionGroup):
        for inner in error.exceptions:
            yield from _flatten(inner)
    else:
        yield error


def _is_expected(error: Exception) -> bool:
    if isinstance(error, OSError) and error.errno in DISK_ERRNOS:
        return True
    # Look only in modules that are already loaded: no other can have raised the error, and
    # importing these would slow down `--help`.
    names = (
        ("unmoor.kube.errors", "ConfigError"),
        ("unmoor.kube.auth.types", "AuthError"),
        ("unmoor.model.cel_library", "MissingCelError"),
        ("unmoor.runtime.ports", "PortError"),
        ("unmoor.runtime.leader_election", "SecondControllerError"),
    )
    error_types = tuple(
        getattr(sys.modules[module], name) for module, name in names if module in sys.modules
    )
    return isinstance(error, (*error_types, click.ClickException))
