"""Evaluates the CEL selectors of resource claims and DeviceClasses, as kube-scheduler does.

The CEL library has neither Kubernetes' types nor ``cel.bind`` and optional fields. Quantities and
versions are therefore passed as maps in a canonical form, so that ``==`` works on them, and the
missing syntax is rewritten before it is compiled.

A selector may use ``device.driver``, ``device.attributes`` and ``device.capacity``, and the
functions for quantities, versions, strings and sets. It is not simulated if it uses another
function, is too expensive, or fails on any published device. kube-scheduler also fails on an
attribute that a device lacks, unless the selector tests for it with ``has()``.
"""

import re
from collections.abc import Callable, Collection, Mapping
from functools import cache, lru_cache
from typing import Any, NamedTuple

import msgspec
lazy from cel import OptionalValue, stdlib

from unmoor.model import cel_library, quantity
from unmoor.model.core.devices import Device
from unmoor.model.validation import truncate_text

MAX_EXPRESSION_CHARS = 10_240
"""The API server's limit."""
MAX_MACROS, MAX_NESTED_LOOPS = 16, 2
MAX_GROWTH, MAX_COST, MAX_ARGUMENT_LENGTH = 1_024, 10**7, 128
"""The library cannot limit the time or the memory of an evaluation, so these limits do."""
_MAX_ATTRIBUTES = 32
"""The API server's limit for one device."""
_NANO = 10**9
_LITERAL_OR_COMMENT = re.compile(
    r"""//[^\n]*|\b[rR](?:"[^"\n]*"|'[^'\n]*')|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'"""
)
_PLACEHOLDER = re.compile(r"'(\d+)'")
_BIND = re.compile(r"\bcel\s*\.\s*bind\s*\(")
_LOOP = re.compile(r"\.\s*(?:all|exists|exists_one|map|filter)\s*\(")
_MAP_CALL = re.compile(r"\.\s*map\s*\(")
_MAPS = r"device\s*\.\s*(attributes|capacity)"
_DOMAIN = rf"{_MAPS}\s*\[\s*(?:'\d+'|device\.driver)\s*\]"
_BOUND_DOMAIN = re.compile(rf"\bcel\.bind\(\s*(?P<name>\w+)\s*,\s*{_DOMAIN}\s*,")
_SEMVER = re.compile(r"((?:(?:0|[1-9]\d*)\.){2}(?:0|[1-9]\d*)(?:-[\w.-]+)?)(?:\+[\w.-]+)?")


class SelectorError(ValueError):
    """A selector is malformed, or has no result for a device."""


class _Program(NamedTuple):
    run: Callable[[dict[str, Any]], Any]
    functions: dict[str, Callable[..., Any]]
    strings: tuple[str, ...]
    words: frozenset[str] | None


def evaluate(expression: str, driver: str, device: Device) -> bool:
    """Return whether a selector accepts a device. Raises SelectorError."""
    result = _evaluate(expression, driver, encode_device(device, _compile(expression).words))
    if isinstance(result, str):
        raise SelectorError(result)
    return result


def find_syntax_error(expression: str) -> str:
    """Return why a selector cannot be compiled, or ""."""
    try:
        _compile(expression)
    except SelectorError as error:
        return str(error)
    return ""


def list_read_names(expression: str) -> frozenset[str] | None:
    """Return the attributes and capacities that a selector may read, or None for all of them."""
    return frozenset() if find_syntax_error(expression) else _compile(expression).words


def encode_device(device: Device, read_names: Collection[str] | None) -> bytes:
    """Return the part of a device that selectors read, as a cache key.

    Without its other attributes, such as a UUID, it is the same for most devices of a cluster.
    """

    def keep(values: Mapping[str, Any]) -> Mapping[str, Any]:
        if read_names is None:
            return values
        return {key: v for key, v in values.items() if key.rpartition("/")[2] in read_names}

    kept = Device(
        attributes=dict(keep(device.attributes)),
        capacity=dict(keep(device.capacity)),
        allow_multiple_allocations=device.allow_multiple_allocations,
    )
    return msgspec.json.encode(kept)


@lru_cache(maxsize=65_536)
def _evaluate(expression: str, driver: str, encoded: bytes) -> bool | str:
    """Return the result, or else the cause of the failure."""
    program, device = _compile(expression), msgspec.json.decode(encoded, type=Device)
    fields: dict[str, Any] = {"driver": driver}
    fields["allowMultipleAllocations"] = device.allow_multiple_allocations
    try:
        attributes = {name: _to_value(value) for name, value in device.attributes.items()}
        capacity = {name: _to_quantity(amount.value) for name, amount in device.capacity.items()}
        for field, values in (("attributes", attributes), ("capacity", capacity)):
            fields[field] = domains = _group_by_domain(values, driver)
            # Looking up a domain that the device lacks gives an empty map, although `in` is false.
            fields[f"{field}OrEmpty"] = {key: {} for key in (driver, *program.strings)} | domains
        result = program.run({"device": fields, **program.functions})
    except KeyError as error:
        return f"no such key: {truncate_text(str(error.args[0]))}"
    except Exception as error:  # noqa: BLE001 - the library has no common base class
        return _shorten(str(error))
    return result if isinstance(result, bool) else "the result is not a boolean"


def _shorten(message: str) -> str:
    """Leave out the library's advice, which is meant for programmers."""
    return re.split(r"\n|\. [A-Z]|; | expecting ", message)[0][:200]


def _group_by_domain(values: Mapping[str, Any], driver: str) -> dict[str, dict[str, Any]]:
    domains: dict[str, dict[str, Any]] = {}
    for key, value in values.items():
        domain, _, name = key.rpartition("/")
        domains.setdefault(domain or driver, {})[name] = value
    return domains


def _to_value(attribute: Mapping[str, Any]) -> Any:
    for kind, value in attribute.items():
        if kind == "versions":
            return [*map(_to_semver, value)]
        return _to_semver(value) if kind == "version" else value
    raise ValueError("an attribute has no value")


def _compile(expression: str) -> _Program:
    program = _try_compile(expression)
    if isinstance(program, str):
        raise SelectorError(program)
    return program


@lru_cache(maxsize=1024)
def _try_compile(expression: str) -> _Program | str:
    if len(expression) > MAX_EXPRESSION_CHARS:
        return f"it is longer than {MAX_EXPRESSION_CHARS} characters"
    literals: list[str] = []

    def hide(match: re.Match[str]) -> str:
        literals.append(match[0])
        return " " if match[0].startswith("//") else f"'{len(literals) - 1}'"

    code = _LITERAL_OR_COMMENT.sub(hide, expression)
    try:
        _check_cost(code, len(expression))
        text = _PLACEHOLDER.sub(lambda match: literals[int(match[1])], _rewrite(code))
        program = cel_library.compile_program(text)
    except (ValueError, IndexError) as error:
        if "Recursion limit" in str(error):
            return "it is nested too deeply"
        return _shorten(re.sub(r"(?s).*?ERROR: <input>:\S+ ", "", str(error), count=1))
    strings = tuple(literal.lstrip("rR")[1:-1] for literal in literals)
    is_fixed = "\\" not in expression and _has_only_fixed_lookups(code)
    words = frozenset((*re.findall(r"\w+", code), *strings)) if is_fixed else None
    called = set(program.functions())
    functions = {name: f for name, f in _get_functions().items() if name.split(".")[-1] in called}
    return _Program(program.execute, functions, strings, words)


def _has_only_fixed_lookups(code: str) -> bool:
    """Check that the code names each attribute that it reads, unlike a loop over all of them."""
    bound = [rf"\b{match['name']}\b" for match in _BOUND_DOMAIN.finditer(code)]
    domain = f"(?:{'|'.join((_DOMAIN, *bound))})"
    lookups = (
        rf"{domain}\s*(?:\.\??\w+\b(?!\s*\()|\[\??\s*'\d+'\s*\])",
        rf"(?:^|[(&|,])\s*'\d+'\s+in\s+{domain}",
    )
    rest = re.sub("|".join(lookups), " ", _BOUND_DOMAIN.sub("(", code))
    return not re.search("|".join((r"\bdevice\b(?!\.driver\b)", *bound)), rest)


def _split_call(code: str, start: int) -> tuple[list[str], int]:
    """Return the arguments that begin at ``start``, and the position after the last bracket."""
    arguments, depth = [], 0
    for index in range(start, len(code)):
        depth += (code[index] in "([{") - (code[index] in ")]}")
        if depth < 0 or (depth == 0 and code[index] == ","):
            arguments.append(code[start:index])
            start = index + 1
        if depth < 0:
            return arguments, start
    raise SelectorError("Syntax error: a bracket is not closed")


def _check_cost(code: str, length: int) -> None:
    starts = [match.end() for match in _LOOP.finditer(code)]
    if len(starts) + len(_BIND.findall(code)) > MAX_MACROS:
        raise SelectorError(f"it has more than {MAX_MACROS} loops and bindings")
    loops = [range(start, _split_call(code, start)[1]) for start in starts]
    depth = max((sum(start in loop for loop in loops) for start in starts), default=0)
    if depth > MAX_NESTED_LOOPS:
        raise SelectorError(f"it nests more than {MAX_NESTED_LOOPS} loops")
    growth = _estimate_growth(code)
    items = max(code.count(",") + 1, _MAX_ATTRIBUTES) * growth
    # Each map() may also copy a value once for each item.
    cost = length * growth * items ** (depth + len(_MAP_CALL.findall(code)))
    if growth > MAX_GROWTH or cost > MAX_COST:
        raise SelectorError("it may take too much time or memory to evaluate")


def _estimate_growth(code: str) -> int:
    """Return by what factor a value can grow, since each use of a variable may copy it."""
    growth = 1
    for macro in (*_BIND.finditer(code), *_MAP_CALL.finditer(code)):
        if not _BOUND_DOMAIN.match(code, macro.start()):
            name, *rest = _split_call(code, macro.end())[0]
            growth *= max(re.findall(r"\w+", " ".join(rest)).count(name.strip()), 1)
    return growth


def _rewrite(code: str) -> str:
    """Express Kubernetes' syntax in the library's. ``code`` has placeholders for its strings."""
    while match := _BIND.search(code):
        arguments, end = _split_call(code, match.end())
        if len(arguments) != len(("name", "value", "body")):
            raise SelectorError("cel.bind takes three arguments")
        name, value, body = arguments
        code = f"{code[: match.start()]}[{value}].map({name}, {body})[0]{code[end:]}"
    code = re.sub(rf"{_MAPS}(?=\s*\[)", r"device.\1OrEmpty", code)
    code = re.sub(r"\.\?(\w+)", r'.optionalField("\1")', code)
    return re.sub(r"\[\?\s*('\d+')\s*\]", r".optionalField(\1)", code)


# Kubernetes' functions


def _to_quantity(text: str | float) -> dict[str, str]:
    return {"quantity": str(quantity.parse(text))}


def _get_nano(value: Any) -> int:
    return value * _NANO if isinstance(value, int) else int(value["quantity"])


def _to_semver(text: str, normalize: bool = False) -> dict[str, str]:  # noqa: FBT001, FBT002
    if normalize and (short := re.fullmatch(r"v?(\d+(?:\.\d+){0,2})([-+].*)?", text)):
        numbers = [*map(int, short[1].split(".")), 0, 0][:3]
        text = ".".join(map(str, numbers)) + (short[2] or "")
    if (match := _SEMVER.fullmatch(text)) is None:
        raise ValueError(f"{text!r} is not a semantic version")
    return {"semver": match[1]}


def _is_semver(*arguments: Any) -> bool:
    try:
        return bool(_to_semver(*arguments))
    except ValueError:
        return False


def _get_precedence(version: Mapping[str, str]) -> tuple[Any, ...]:
    """Return the major, minor and patch number, followed by what orders pre-releases."""
    numbers, _, tag = version["semver"].partition("-")
    parts = [(0, int(part), "") if part.isdigit() else (1, 0, part) for part in tag.split(".")]
    return (*map(int, numbers.split(".")), not tag, parts)


def _compare(this: Any, other: Any) -> int:
    if not (isinstance(this, dict) and isinstance(other, dict) and this.keys() == other.keys()):
        raise TypeError("only two quantities or two versions can be compared")
    get_key: Callable[[Any], Any] = _get_nano if "quantity" in this else _get_precedence
    return int(get_key(this) > get_key(other)) - int(get_key(this) < get_key(other))


def _to_integer(value: Any) -> int:
    whole, fraction = divmod(_get_nano(value), _NANO)
    if fraction:
        raise ValueError("the quantity is not an integer")
    return whole


def _limit_arguments(function: Callable[..., Any]) -> Callable[..., Any]:
    """Guard a function whose result can be much larger than its arguments."""

    def call(*arguments: Any) -> Any:
        if any(isinstance(a, str | list) and len(a) > MAX_ARGUMENT_LENGTH for a in arguments):
            raise ValueError(f"an argument is longer than {MAX_ARGUMENT_LENGTH}")
        return function(*arguments)

    return call


@cache
def _get_functions() -> dict[str, Callable[..., Any]]:
    strings = stdlib.EXTENSIONS["strings"]
    return {
        **stdlib.EXTENSIONS["core"],
        **strings,
        **{name: _limit_arguments(strings[name]) for name in ("join", "replace", "split")},
        **stdlib.EXTENSIONS["sets"],
        "optionalField": lambda values, name: (
            OptionalValue.of(values[name]) if name in values else OptionalValue.none()
        ),
        "includes": lambda this, item: item in this if isinstance(this, list) else item == this,
        "compareTo": _compare,
        "isGreaterThan": lambda this, other: _compare(this, other) > 0,
        "isLessThan": lambda this, other: _compare(this, other) < 0,
        "quantity": _to_quantity,
        "isQuantity": quantity.is_quantity,
        "isInteger": lambda this: _get_nano(this) % _NANO == 0,
        "asInteger": _to_integer,
        "asApproximateFloat": lambda this: _get_nano(this) / _NANO,
        "sign": lambda this: _compare(this, _to_quantity(0)),
        "add": lambda this, other: {"quantity": str(_get_nano(this) + _get_nano(other))},
        "sub": lambda this, other: {"quantity": str(_get_nano(this) - _get_nano(other))},
        "semver": _to_semver,
        "isSemver": _is_semver,
        "major": lambda this: _get_precedence(this)[0],
        "minor": lambda this: _get_precedence(this)[1],
        "patch": lambda this: _get_precedence(this)[2],
    }
