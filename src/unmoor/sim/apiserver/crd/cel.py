"""CEL validation rules of CRDs (``x-kubernetes-validations``).

A rule is compiled once and evaluated on each write. The CEL library does no type checking, so
errors that kube-apiserver finds when a CRD is created (unknown fields, type mismatches, excessive
cost) appear only at evaluation, or not at all. String size is counted in bytes.

A CRD is rejected if it uses ``optionalOldSelf``, optional fields (``.?``), escaped names
(``__namespace__``), or any Kubernetes CEL function other than those for quantities.
"""

import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any

import msgspec

from unmoor.model import cel_library, quantity
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.errors import StatusCause

VALIDATIONS_KEY = "x-kubernetes-validations"
NO_OLD_VALUE: Any = object()
"""Sentinel for a value that has no previous version."""
RULES_SKIPPED = StatusCause(
    "FieldValueInvalid",
    "Invalid value: null: some validation rules were not checked because the object was invalid; "
    "correct the existing errors to complete validation",
    "<nil>",
)
BLOCKING_REASONS = frozenset(
    (
        "FieldValueRequired",
        "FieldValueNotSupported",
        "FieldValueTooLong",
        "FieldValueTooMany",
        "FieldValueTypeInvalid",
    )
)
"""After an error with one of these reasons, CEL rules are skipped."""
REASONS = ("FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired")
MAX_CACHED_PROGRAMS = 4096

_TYPES = frozenset(
    ("bool", "bytes", "double", "duration", "int", "list", "map", "null_type", "string")
) | {"timestamp", "type", "uint"}
_MACRO_VARIABLE = re.compile(r"\.(?:all|exists|exists_one|map|filter)\(\s*([A-Za-z_]\w*)\s*,")
_ESCAPED = re.compile(r"\b__[a-z]+__\b")
_QUANTITY_MESSAGE = (
    "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
)


class CelError(ValueError):
    """A rule failed to compile or evaluate. The message follows kube-apiserver's."""


# CEL environment


def _quantity(text: str) -> str:
    """Represent a quantity as its string, since the library passes only JSON values."""
    if not quantity.is_quantity(text):
        raise ValueError(_QUANTITY_MESSAGE)
    return text


def _compare_quantities(this: str, other: str) -> int:
    left, right = quantity.parse(this), quantity.parse(other)
    return (left > right) - (left < right)


_KUBERNETES_FUNCTIONS: dict[str, Callable[..., Any]] = {
    "quantity": _quantity,
    "isQuantity": quantity.is_quantity,
    "compareTo": _compare_quantities,
    "isGreaterThan": lambda this, other: _compare_quantities(this, other) > 0,
    "isLessThan": lambda this, other: _compare_quantities(this, other) < 0,
}
_STANDARD_FUNCTIONS = frozenset(
    ("bool", "bytes", "contains", "double", "duration", "dyn", "endsWith", "getDate")
) | {
    *("getDayOfMonth", "getDayOfWeek", "getDayOfYear", "getFullYear", "getHours"),
    *("getMilliseconds", "getMinutes", "getMonth", "getSeconds", "int", "matches", "size"),
    *("startsWith", "string", "timestamp", "type", "uint"),
}


class CelProgram(msgspec.Struct, frozen=True):
    """A compiled expression and the extension functions that it calls."""

    run: Callable[[JSON], Any]
    functions: dict[str, Callable[..., Any]]
    uses_old_self: bool

    def __call__(self, value: Any, old: Any) -> Any:
        """Evaluate the expression. Raises CelError."""
        activation: JSON = {"self": value, **self.functions}
        if self.uses_old_self:
            activation["oldSelf"] = old
        try:
            return self.run(activation)
        except Exception as error:  # Any failure is an evaluation error of the rule.
            raise CelError(_format_runtime_error(error)) from error


@lru_cache(maxsize=MAX_CACHED_PROGRAMS)
def compile_expression(expression: str) -> CelProgram:
    """Compile an expression. Raises CelError if it is invalid or unsupported."""
    escaped = _ESCAPED.search(expression)
    if escaped is not None:
        raise CelError(
            f"ERROR: the simulated API server does not support the escaped name {escaped[0]}"
        )
    try:
        parsed = cel_library.compile_program(expression)
    except ValueError as error:
        raise CelError(_format_syntax_error(str(error))) from error
    references = parsed.references()
    bound = {*_TYPES, *_MACRO_VARIABLE.findall(expression), "self", "oldSelf"}
    functions = [name for name in references["functions"] if name[0].isalpha()]
    unknown = [name for name in references["variables"] if name not in bound]
    unknown += [
        f for f in functions if f not in _KUBERNETES_FUNCTIONS and f not in _STANDARD_FUNCTIONS
    ]
    if unknown:
        text = f"ERROR: undeclared reference to '{unknown[0]}'"
        raise CelError(
            f"{text} (the simulated API server supports only standard CEL and Kubernetes "
            "quantities)"
        )
    extensions = {f: _KUBERNETES_FUNCTIONS[f] for f in functions if f in _KUBERNETES_FUNCTIONS}
    return CelProgram(parsed.execute, extensions, "oldSelf" in references["variables"])


def _format_syntax_error(text: str) -> str:
    """Keep the part of the library's message that matches kube-apiserver's."""
    _, marker, detail = text.partition("ERROR: ")
    return f"{marker}{detail}" if marker else f"ERROR: {text}"


def _format_runtime_error(error: Exception) -> str:
    if isinstance(error, KeyError):
        return f"no such key: {error.args[0]}"
    _, marker, detail = str(error).partition("ValueError: ")
    return detail.partition(". Check ")[0] if marker else str(error)


# Rules


class CelRule:
    """One compiled validation rule."""

    __slots__ = ("_message", "_message_program", "_program", "is_transition", "path", "reason")

    def __init__(self, rule: JSON) -> None:
        self._program = compile_expression(rule["rule"])
        self._message_program = (
            compile_expression(rule["messageExpression"]) if rule.get("messageExpression") else None
        )
        self._message: str = rule.get("message") or f"failed rule: {rule['rule']}"
        self.reason: str = rule.get("reason") or "FieldValueInvalid"
        self.path: str = rule.get("fieldPath") or ""
        self.is_transition = self._program.uses_old_self

    def validate(
        self, value: Any, old: Any, field_path: str, schema_type: str
    ) -> Iterator[StatusCause]:
        try:
            result = self._program(value, old)
        except CelError as error:
            text = f'Invalid value: "{schema_type}": {error} evaluating rule: {self._message}'
            yield StatusCause("FieldValueInvalid", text, field_path)
            return
        if result is not True:
            yield StatusCause(self.reason, self._format_failure(value, old), field_path + self.path)

    def _format_failure(self, value: Any, old: Any) -> str:
        formatted = "" if isinstance(value, (dict, list)) else f" {errors.format_value(value)}"
        message = self._evaluate_message(value, old)
        match self.reason:
            case "FieldValueForbidden":
                return f"Forbidden: {message}"
            case "FieldValueRequired":
                return f"Required value: {message}"
            case "FieldValueDuplicate":
                return f"Duplicate value:{formatted}"
            case _:
                return f"Invalid value:{formatted and formatted + ':'} {message}"

    def _evaluate_message(self, value: Any, old: Any) -> str:
        if self._message_program is None:
            return self._message
        try:
            text = self._message_program(value, old)
        except CelError:
            return self._message
        is_usable = isinstance(text, str) and text.strip() and "\n" not in text
        return text if is_usable else self._message


def compile_rules(schema: JSON) -> tuple[CelRule, ...]:
    """Compile a schema node's rules. An invalid rule raises CelError, but a CRD that passed
    validation has none.
    """
    return tuple(CelRule(rule) for rule in _list_rules(schema))


def _list_rules(schema: JSON) -> list[JSON]:
    """Without the library, the server enforces no rule, and ``unmoor sim up`` says so."""
    return (schema.get(VALIDATIONS_KEY) or []) if cel_library.is_installed() else []


# Validation of the rules in a CRD


def validate_rule_definitions(
    schema: JSON, field_path: str, uncorrelatable_path: str
) -> Iterator[StatusCause]:
    """Yield the errors in the CEL rules that a schema node defines.

    ``uncorrelatable_path`` is the path of an enclosing list without map keys, or empty if there is
    none. The items of such a list cannot be matched to their old values, so rules inside it may not
    use ``oldSelf``.
    """
    for index, rule in enumerate(_list_rules(schema)):
        rule_path = f"{field_path}.{VALIDATIONS_KEY}[{index}]"
        if not (rule.get("rule") or "").strip():
            yield errors.required(f"{rule_path}.rule", "rule is not specified")
            continue
        yield from _validate_expressions(rule, rule_path, uncorrelatable_path)
        if rule.get("reason") and rule["reason"] not in REASONS:
            yield errors.unsupported_value(f"{rule_path}.reason", rule["reason"], REASONS)
        if "\n" in (rule.get("message") or ""):
            text = "must not contain line breaks"
            yield errors.invalid_value(f"{rule_path}.message", rule["message"], text)
        if rule.get("fieldPath") and not _is_valid_field_path(schema, rule["fieldPath"]):
            yield errors.invalid_value(
                f"{rule_path}.fieldPath", rule["fieldPath"], "must be a valid path"
            )
        if rule.get("optionalOldSelf"):
            text = "not supported by the simulated API server"
            yield errors.forbidden_field(f"{rule_path}.optionalOldSelf", text)


def _validate_expressions(
    rule: JSON, rule_path: str, uncorrelatable_path: str
) -> Iterator[StatusCause]:
    try:
        uses_old_self = compile_expression(rule["rule"]).uses_old_self
    except CelError as error:
        text = f"Invalid value: {_format_go_rule(rule)}: compilation failed: {error}"
        yield StatusCause("FieldValueInvalid", text, f"{rule_path}.rule")
    else:
        if uses_old_self and uncorrelatable_path:
            text = (
                "oldSelf cannot be used on the uncorrelatable portion of the schema within "
                f"{uncorrelatable_path}"
            )
            yield errors.invalid_value(f"{rule_path}.rule", rule["rule"], text)
    try:
        compile_expression(rule.get("messageExpression") or "''")
    except CelError as error:
        detail = f"messageExpression compilation failed: {error}"
        text = f"Invalid value: {_format_go_rule(rule)}: {detail}"
        yield StatusCause("FieldValueInvalid", text, f"{rule_path}.messageExpression")


def _format_go_rule(rule: JSON) -> str:
    fields = {
        "Rule": rule.get("rule", ""),
        "Message": rule.get("message", ""),
        "MessageExpression": rule.get("messageExpression", ""),
        "Reason": rule.get("reason"),
        "FieldPath": rule.get("fieldPath", ""),
        "OptionalOldSelf": rule.get("optionalOldSelf"),
    }
    text = msgspec.json.encode(fields).decode()
    return text.replace("&", r"\u0026").replace("<", r"\u003c").replace(">", r"\u003e")


def _is_valid_field_path(schema: JSON, path: str) -> bool:
    """Check that the path has the form ``.a.b`` and names properties of the schema."""
    first, *names = path.split(".")
    node: Any = schema
    for name in names:
        node = (node.get("properties") or {}).get(name)
        if node is None:
            return False
    return not first and bool(names)
