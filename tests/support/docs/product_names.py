"""Finds the metrics, settings, keys, flags and reasons in a page that the product does not have."""

import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from functools import cache

import click
import yaml

from tests.tidy import markdown, tree
from unmoor.app.cli import main
from unmoor.app.observability.metric_definitions import METRICS_BY_PREFIX, MetricType
from unmoor.model import keys, names
from unmoor.model.config.settings import BY_KEY

CHART = tree.ROOT / "charts/unmoor"
METRIC = re.compile(rf"(?<![\w/.-])((?:{'|'.join(METRICS_BY_PREFIX)})_[a-z0-9_*]+)(\{{[^}}]*\}})?")
METRIC_LABEL = re.compile(r"(\w+) *(?:=~?|![=~])")
SETTING = re.compile(r"(?<![\w/.@-])(?:unmoor|timing|aws|featureGates)\.[a-z][\w*]*+(?![/-]|\.\w)")
FILE = re.compile(r"unmoor\.(?:yaml|json|log|service|dev)")
KEY = re.compile(r"(?<![\w/.-])(?:(?:\w+\.)*unmoor\.dev|karpenter\.sh)/(?!v[0-9])[a-zA-Z][\w*-]*")
FLAG = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]*")
CALL = re.compile(r"(?:^|[|&;(] *|\$ |kubectl )unmoor ([^|&;>#)\n]+)", re.MULTILINE)
REASON = re.compile(r"[a-z]+(?:-[a-z]+)+|(?:[A-Z][a-z0-9]+){2,}")
"""The forms of a verdict's reason or a check's rule, and of an event's reason or an alert."""
SERIES_SUFFIXES = {
    MetricType.HISTOGRAM: ("", "_bucket", "_sum", "_count"),
    MetricType.SUMMARY: ("", "_sum", "_count"),
}


def find_unknown_names(text: str) -> set[str]:
    spans = [span.strip("`") for span in markdown.CODE.findall(markdown.FENCE.sub("", text))]
    blocks = [block[0].replace("\\\n", " ") for block in markdown.FENCE.finditer(text)]
    code = "\n".join(spans + blocks)
    return {
        *_find_unknown_metrics(text),
        *(name for name in SETTING.findall(code) if not _is_setting(name)),
        *(name for name in KEY.findall(text) if not _is_key(name)),
        *_find_unknown_flags(spans, code),
        *(span for span in spans if REASON.fullmatch(span) and span not in _list_words()),
    }


def _matches(pattern: str, known: set[str]) -> bool:
    return pattern in known or any(fnmatchcase(name, pattern) for name in known)


def _is_setting(name: str) -> bool:
    return FILE.fullmatch(name) is not None or _matches(name, _list_settings())


def _is_key(name: str) -> bool:
    """A final dash marks a prefix, or tells kubectl to remove the key."""
    known = _list_keys()
    return _matches(name.removesuffix("-"), known) or _matches(re.sub("-$", "-*", name), known)


def _find_unknown_metrics(text: str) -> Iterator[str]:
    series = _list_series()
    for name, selector in METRIC.findall(text):
        if name in series:
            unknown = set(METRIC_LABEL.findall(selector)) - series[name]
            yield from (f"{name}{{{label}}}" for label in unknown)
        elif not _matches(re.sub("_$", "_*", name), set(series)):
            yield name


def _find_unknown_flags(spans: list[str], code: str) -> Iterator[str]:
    """A flag in a call must belong to that command, and a flag on its own to any command."""
    flags = _list_flags()
    for call in CALL.findall(code):
        words = ("unmoor", *call.split())
        path = max((path for path in flags if words[: len(path)] == path), key=len)
        unknown = set(FLAG.findall(call)) - flags[path]
        yield from (" ".join((*path, flag)) for flag in unknown)
    everywhere = set().union(*flags.values())
    for span in spans:
        if span.startswith("--"):
            yield from set(FLAG.findall(span)) - everywhere


@cache
def _list_series() -> dict[str, set[str]]:
    """Return the labels of each series, with those that Prometheus adds."""
    return {
        f"{prefix}_{metric.name}{suffix}": {*metric.labels, "job", "namespace", "le", "quantile"}
        for prefix, metrics in METRICS_BY_PREFIX.items()
        for metric in metrics
        for suffix in SERIES_SUFFIXES.get(metric.kind, ("",))
    }


@cache
def _list_settings() -> set[str]:
    """Return the settings, and the chart values, packages and entry points of the same form."""
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    return {
        *BY_KEY,
        *(f"aws.{key}" for key in values["aws"]),
        *(f"unmoor.{path.stem}" for path in (tree.ROOT / "src/unmoor").iterdir()),
        "unmoor.clouds",
        "unmoor.fencing",
    }


@cache
def _list_keys() -> set[str]:
    return {*keys.BY_KEY, *(value for value in vars(names).values() if isinstance(value, str))}


@cache
def _list_flags() -> dict[tuple[str, ...], set[str]]:
    return dict(_walk_commands(main, ("unmoor",)))


def _walk_commands(
    command: click.Command, path: tuple[str, ...]
) -> Iterator[tuple[tuple[str, ...], set[str]]]:
    context = click.Context(command)
    parameters = command.get_params(context)
    yield path, {flag for option in parameters for flag in (*option.opts, *option.secondary_opts)}
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            yield from _walk_commands(command.get_command(context, name), (*path, name))


@cache
def _list_words() -> set[str]:
    """Return the words in the product's strings, class names and manifests.

    Events, conditions and the values of labels have no registry, and a page does not say which of
    them a word is. Comments and docstrings do not count, since they can be as wrong as a page.
    """
    token = re.compile(r'""".*?"""|#[^\n]*|"((?:[^"\\\n]|\\.)*)"|\nclass (\w+)', re.DOTALL)
    texts = [
        string or name
        for path in (tree.ROOT / "src/unmoor").rglob("*.py")
        for string, name in token.findall(path.read_text())
    ]
    for directory in (CHART, tree.ROOT / "deploy", tree.ROOT / "examples"):
        texts += (re.sub("#.*", "", path.read_text()) for path in directory.rglob("*.yaml"))
    return set(re.findall(r"[\w-]+", " ".join(texts)))
