"""Parses the annotations that hold a list of flat objects: windows, repair rules and budgets.

The list may be JSON or YAML, and a single object stands for a list of one. Every YAML scalar is
read as text, because YAML 1.1 would make a number of ``22:00`` and a boolean of ``False``.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

import msgspec
from msgspec.structs import FieldInfo
lazy import yaml

from unmoor.model import spelling
from unmoor.model.validation import FieldProblem, hint_at_pasted_lines, truncate_text

MAX_ITEMS = 50
MAX_YAML_CHARS = 16_000
MAX_YAML_DEPTH = 3
"""A list of objects, whose fields may be lists."""


class ListError(ValueError):
    """A list that cannot be read. The message is the cause."""


@dataclass(frozen=True)
class ListFormat[T: msgspec.Struct]:
    """The items of one annotation. ``spellings`` normalizes the values of fields, by name."""

    item: type[T]
    example: str
    spellings: Mapping[str, Callable[[str], str]]

    def parse(
        self, text: str, validate: Callable[[T], Iterable[FieldProblem]]
    ) -> tuple[tuple[T, ...], tuple[FieldProblem, ...]]:
        """Return the items, or else their problems."""
        try:
            items = self.read(text)
        except ListError as error:
            remedy = f"use a list in JSON or YAML, such as {self.example}"
            return (), (("", text, f"it cannot be parsed, because {error}", remedy),)
        if len(items) > MAX_ITEMS:
            return (), (("", str(len(items)), "there are too many", f"use at most {MAX_ITEMS}"),)
        problems = tuple(
            (f"[{index}].{field}", value, problem, remedy)
            for index, item in enumerate(items)
            for field, value, problem, remedy in validate(item)
        )
        return () if problems else items, problems

    def read(self, text: str) -> tuple[T, ...]:
        """Return the items without validating their values. Raises ListError."""
        fields = {field.encode_name: field for field in msgspec.structs.fields(self.item)}
        numbered = enumerate(load_items(text), start=1)
        return tuple(self._read_item(f"item {number}", item, fields) for number, item in numbered)

    def _read_item(self, subject: str, item: object, fields: Mapping[str, FieldInfo]) -> T:
        if not isinstance(item, dict):
            raise ListError(f"{subject} has no fields")
        values: dict[str, object] = {}
        for key, value in item.items():
            if (field := fields.get(spelling.normalize_choice(fields, key))) is None:
                unknown = f"the unknown field {truncate_text(key)!r}"
                raise ListError(f"{subject} has {unknown} (the fields are {', '.join(fields)})")
            if field.name in values:
                raise ListError(f"{subject} has the field {field.encode_name} twice")
            values[field.name] = self._read_value(subject, field, value)
        for name, field in fields.items():
            if field.required and field.name not in values:
                raise ListError(f"{subject} lacks the field {name}")
        return self.item(**values)

    def _read_value(self, subject: str, field: FieldInfo, value: object) -> object:
        if (value is None or isinstance(value, int)) and _accepts(field, value):
            return value
        is_list = _accepts(field, [])
        parts = value if is_list and isinstance(value, list) else [value]
        if not all(isinstance(part, str | int | float) for part in parts):
            expected = "a list of words" if is_list else "a single value"
            raise ListError(f"the field {field.encode_name} of {subject} is not {expected}")
        normalize = self.spellings.get(field.encode_name, str)
        if not is_list:
            return normalize(str(value).strip())
        # A normalized word may be a list again, as "Mon-Wed" becomes "Mon,Tue,Wed".
        return _split_words(map(normalize, _split_words(parts)))


def _accepts(field: FieldInfo, value: object) -> bool:
    try:
        msgspec.convert(value, field.type)
    except msgspec.ValidationError:
        return False
    return True


def _split_words(parts: Iterable[object]) -> tuple[str, ...]:
    return tuple(word.strip() for part in parts for word in str(part).split(","))


def load_items(text: str) -> list[Any]:
    """Return the items as they are written. Raises ListError."""
    try:
        value = msgspec.json.decode(text)
    except msgspec.MsgspecError, UnicodeError, RecursionError:
        value = _load_yaml(text)
    if isinstance(value, dict) and value:
        return [value]
    if not isinstance(value, list):
        raise ListError("it is not a list" if text.strip() else "it is empty")
    return value


def _load_yaml(text: str) -> object:
    if len(text) > MAX_YAML_CHARS:
        raise ListError(f"it is not valid JSON, and YAML may have {MAX_YAML_CHARS:,} characters")
    stack: list[list[Any]] = [[]]
    try:
        for event in yaml.parse(text, getattr(yaml, "CSafeLoader", yaml.SafeLoader)):
            if isinstance(event, yaml.ScalarEvent):
                stack[-1].append(event.value)
            elif isinstance(event, yaml.AliasEvent):
                raise ListError("it has a YAML alias")
            elif isinstance(event, yaml.CollectionStartEvent):
                if len(stack) > MAX_YAML_DEPTH:
                    raise ListError("it is nested too deeply")
                stack.append([])
            elif isinstance(event, yaml.CollectionEndEvent):
                parts, is_mapping = stack.pop(), isinstance(event, yaml.MappingEndEvent)
                stack[-1].append(_to_mapping(parts) if is_mapping else parts)
    except (yaml.YAMLError, UnicodeError) as error:
        raise ListError(_describe_syntax_error(error, text)) from None
    first, *others = stack[0] or [None]
    if any(others):
        raise ListError("it has several YAML documents")
    return first


def _describe_syntax_error(error: Exception, text: str) -> str:
    mark, last_line = getattr(error, "problem_mark", None), text.rstrip().count("\n")
    line = f" in line {min(mark.line, last_line) + 1}" if mark else ""
    hint = hint_at_pasted_lines(text) or " (check its brackets, quotes and indentation)"
    if "\t" in text or "\xa0" in text:
        hint = " (replace tabs and no-break spaces with spaces)"
    return f"it has a syntax error{line}{hint}"


def _to_mapping(parts: list[Any]) -> dict[str, object]:
    """Reject a repeated key, since a forgotten dash would otherwise drop an item silently."""
    mapping = {}
    for key, value in zip(map(str, parts[::2]), parts[1::2], strict=True):
        if key in mapping:
            raise ListError(f"an item has the field {truncate_text(key)!r} twice")
        mapping[key] = value
    return mapping
