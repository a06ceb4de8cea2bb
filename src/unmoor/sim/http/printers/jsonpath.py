"""The JSONPath subset for CRD printer columns.

Supports names, indices, ``[*]`` and ``[?(@.type=="Ready")]``. Missing fields never raise.
"""

import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Any

import msgspec

from unmoor.sim.apiserver.json_patch import get_nested


class FieldStep(msgspec.Struct, frozen=True):
    """Selects a field, as in ``.name``."""

    name: str


class IndexStep(msgspec.Struct, frozen=True):
    """Selects one list item, as in ``[3]``."""

    index: int


class WildcardStep(msgspec.Struct, frozen=True):
    """Selects every item of a list or value of a map, as in ``[*]``."""


class FilterStep(msgspec.Struct, frozen=True):
    """Selects the list items in which a field has a given value, as in ``[?(@.path=="value")]``."""

    path: tuple[str, ...]
    value: str


type JsonPathStep = FieldStep | IndexStep | WildcardStep | FilterStep

_STEP = re.compile(
    r"""
      \.(?P<name>(?:\\.|[^.\[\]\\])+)
    | \[(?P<index>-?\d+)\]
    | (?P<every>\[\*\]|\.\*)
    | \['(?P<quoted>[^']+)'\]
    | \[\?\(\s*@\.(?P<path>[\w.]+)\s*==\s*["'](?P<value>[^"']*)["']\s*\)\]
    """,
    re.VERBOSE,
)


@lru_cache(maxsize=512)
def parse(path: str) -> tuple[JsonPathStep, ...] | None:
    """Parse a path into steps. Return None for unsupported syntax."""
    steps: list[JsonPathStep] = []
    position = 0
    while position < len(path):
        match = _STEP.match(path, position)
        if match is None:
            return None
        position = match.end()
        parts = match.groupdict()
        if parts["every"] or parts["name"] == "*":
            steps.append(WildcardStep())
        elif parts["index"] is not None:
            steps.append(IndexStep(int(parts["index"])))
        elif parts["path"] is not None:
            steps.append(FilterStep(tuple(parts["path"].split(".")), parts["value"]))
        else:
            name = parts["quoted"] or parts["name"]
            steps.append(FieldStep(re.sub(r"\\(.)", r"\1", name)))
    return tuple(steps)


def evaluate(path: str, obj: Any) -> list[Any]:
    steps = parse(path)
    if steps is None:
        return []
    values: Iterable[Any] = [obj]
    for step in steps:
        values = [child for value in values for child in _apply_step(step, value)]
    return list(values)


def _apply_step(step: JsonPathStep, value: Any) -> Iterator[Any]:
    match step:
        case FieldStep() if isinstance(value, dict) and step.name in value:
            yield value[step.name]
        case IndexStep() if isinstance(value, list) and -len(value) <= step.index < len(value):
            yield value[step.index]
        case WildcardStep() if isinstance(value, list):
            yield from value
        case WildcardStep() if isinstance(value, dict):
            yield from value.values()
        case FieldStep() | IndexStep() | WildcardStep():
            return
        case FilterStep():
            if isinstance(value, list):
                for item in value:
                    if get_nested(item, step.path) == step.value:
                        yield item
