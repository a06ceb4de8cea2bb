"""Field errors, and the validation rules that several kinds share.

Objects decode leniently, so that one bad object cannot hide the others. Each kind's ``validate``
then collects all errors. A controller skips an invalid object and reports its errors.
"""

import re
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from unmoor.model import duration, names, quantity, resources
from unmoor.model.core import taint
from unmoor.model.core.taint import Taint
from unmoor.model.message import Message
from unmoor.model.requirement import OPERATORS, NodeSelectorRequirement

AT_LEAST_ONE_VALUE = frozenset({"In"})
ONE_INTEGER = frozenset({"Gt", "Lt", "Gte", "Lte"})
BOUND_PATTERN = "0*[0-9]{1,18}"
"""A non-negative integer that still fits 64 bits after adding one."""
BOUND_DESCRIPTION = "one non-negative integer of at most 18 digits"
MAX_LABELS = 100
MAX_TAINTS = 100
"""The limit applies to ``taints`` and to ``startupTaints`` separately."""
MAX_REQUIREMENTS = 100
"""The API server requires these three limits to bound the cost of the CRDs' CEL rules."""
MAX_SHOWN_CHARS = 200
"""How much of a user's value a message repeats; an API object may hold a megabyte."""
type FieldProblem = tuple[str, str, str, str]
"""The field, value, problem and remedy of an error."""
_PASTED_LINES = {
    re.compile(r"^[ \t]*```", re.MULTILINE): " (remove the lines with ```)",
    re.compile(r"^[ \t]*/[/*]", re.MULTILINE): " (remove the comment)",
}


def hint_at_pasted_lines(text: str) -> str:
    """Return the remedy if a text that cannot be parsed has a code fence or a comment, or ""."""
    return next((hint for pattern, hint in _PASTED_LINES.items() if pattern.search(text)), "")


class FieldError(msgspec.Struct, frozen=True, order=True):
    """One validation error: object, field, value, problem and remedy.

    ``object`` is written as ``nodepool/default``; ``field`` is the API field path. ``kept``
    names what stays in use instead of the value, if anything does.
    """

    object: str
    field: str
    value: str
    problem: str
    remedy: str
    kept: str = ""

    @property
    def cause(self) -> str:
        value = f" is {self.value!r}" if self.value else ""
        kept = f", keeping {self.kept}" if self.kept else ""
        return f"{self.field}{value}: {self.problem}{kept}"

    @property
    def message(self) -> str:
        """The error without its object."""
        return str(Message(self.cause, self.remedy))

    def explain(self, consequence: str) -> Message:
        """Return a message that gives the error as the reason for its ``consequence``."""
        value = repr(self.value) if self.value else "wrong"
        cause = f"{self.field} of {self.object} is {value}: {self.problem}"
        return Message(f"{consequence}, because {cause}", self.remedy)

    def __str__(self) -> str:
        return f"{self.object}: {self.message}"


def describe_input_problem(file: str, position: str, subject: str, problem: str) -> str:
    """Return ``file (position), subject: problem``, without the parts that are empty."""
    place = f"{file} ({position})" if file and position else file or position
    place = ", ".join(filter(None, (place, subject)))
    return f"{place}: {problem}" if place else problem


def truncate_text(text: str, max_chars: int = MAX_SHOWN_CHARS) -> str:
    if len(text) <= max_chars:
        return text
    return f"{text[:max_chars]}... ({len(text)} characters)"


class ErrorList:
    """Collects the validation errors of the object ``subject``, in the order of the checks."""

    def __init__(self, subject: str) -> None:
        self._subject = subject
        self._errors: list[FieldError] = []

    @property
    def errors(self) -> tuple[FieldError, ...]:
        return tuple(self._errors)

    def add(self, field: str, value: object, problem: str, remedy: str) -> None:
        """Add an error. ``value`` is the offending value, "" if there is none."""
        self._errors.append(
            FieldError(
                self._subject,
                truncate_text(field),
                truncate_text(str(value)),
                truncate_text(problem),
                remedy,
            )
        )

    def check_key(self, field: str, key: str) -> bool:
        """Check a label, annotation or taint key; True if it is valid."""
        problem = names.check_qualified_name(key) if key else "must not be empty"
        if problem:
            self.add(field, key, f"invalid key {key!r} ({problem})", "rename the key")
        return not problem

    def check_label_value(self, field: str, value: str) -> None:
        problem = names.check_label_value(value)
        if problem:
            self.add(field, value, problem, "change the value")

    def check_min(self, field: str, value: int | None, minimum: int, remedy: str) -> None:
        if value is not None and value < minimum:
            self.add(field, value, f"must be at least {minimum}", remedy)

    def check_max_items(self, field: str, count: int, maximum: int) -> None:
        if count > maximum:
            self.add(field, f"{count} entries", f"must have at most {maximum}", "remove some")

    def check_range(self, field: str, value: int | None, minimum: int, maximum: int) -> None:
        if value is not None and not minimum <= value <= maximum:
            bound = f"at least {minimum}" if value < minimum else f"at most {maximum}"
            self.add(field, value, f"must be {bound}", f"use {minimum} to {maximum}")

    def check_enum(
        self, field: str, value: str | None, allowed: Iterable[str], otherwise: str = ""
    ) -> None:
        choices = tuple(allowed)
        if value is not None and value not in choices:
            suggestion = names.closest_match(value, choices)
            hint = f" (did you mean {suggestion}?)" if suggestion else ""
            remedy = f"use one of {', '.join(choices)}{hint or otherwise}"
            self.add(field, value, "unsupported value", remedy)

    def check_duration(self, field: str, text: str) -> None:
        try:
            duration.parse(text)
        except duration.DurationError:
            self.add(field, text, "invalid duration", "use a value such as 1h30m or 300ms")
            return
        if text.startswith("-"):
            self.add(field, text, "must not be negative", "use zero or more")

    def check_amounts(self, field: str, quantities: resources.Quantities) -> None:
        for name, value in quantities.items():
            self.check_amount(f"{field}.{name}", name, value)

    def check_amount(self, field: str, name: str, value: str | float) -> None:
        try:
            amount = resources.parse_amount(name, value)
        except quantity.QuantityError as error:
            self.add(field, value, "invalid quantity", error.hint)
            return
        if amount < 0:
            self.add(field, value, "must not be negative", "use zero or more")
        elif amount >= resources.MAX_AMOUNT:
            self.add(field, value, "too large", "use a smaller quantity")

    def check_labels(
        self, field: str, labels: Mapping[str, str], *, restricts_domains: bool = True
    ) -> None:
        if restricts_domains:
            self.check_max_items(field, len(labels), MAX_LABELS)
        for key, value in labels.items():
            path = f"{field}[{key}]"
            if key == names.PROVISIONER_NAME and restricts_domains:
                self.add(path, value, "this label is set automatically", "remove it")
                continue
            if self.check_key(path, key) and restricts_domains:
                self._check_restricted(path, key, value)
            self.check_label_value(path, value)

    def _check_restricted(self, field: str, key: str, value: str) -> None:
        problem = names.check_restricted_label(key)
        if problem:
            remedy = "use a label in your own domain, or in node-restriction.kubernetes.io"
            self.add(field, value, f"the label {key} {problem}", remedy)

    def check_taints(self, fields: Mapping[str, tuple[Taint, ...]]) -> None:
        """Check taints by field path; a key and effect may appear only once across all fields."""
        seen: dict[tuple[str, str], str] = {}
        for field, taints in fields.items():
            self.check_max_items(field, len(taints), MAX_TAINTS)
            for index, entry in enumerate(taints):
                path = f"{field}[{index}]"
                self.check_key(f"{path}.key", entry.key)
                self.check_label_value(f"{path}.value", entry.value)
                if entry.effect:
                    self.check_enum(f"{path}.effect", entry.effect, taint.EFFECTS)
                first = seen.setdefault(entry.identity, path)
                if first != path:
                    problem = f"duplicates the key and effect of {first}"
                    self.add(path, entry.identity_text, problem, "remove one of them")

    def check_requirements(
        self,
        field: str,
        requirements: Sequence[NodeSelectorRequirement],
        *,
        operators: tuple[str, ...] = OPERATORS,
        restricts_domains: bool = True,
    ) -> None:
        self.check_max_items(field, len(requirements), MAX_REQUIREMENTS)
        newer = "" if operators == OPERATORS else ", or upgrade unmoor if Karpenter has added it"
        for index, requirement in enumerate(requirements):
            path = f"{field}[{index}]"
            key = names.normalize_label(requirement.key)
            if key == names.PROVISIONER_NAME and restricts_domains:
                self.add(f"{path}.key", key, "this label is set automatically", "remove it")
            elif self.check_key(f"{path}.key", key) and restricts_domains:
                self._check_restricted(f"{path}.key", key, key)
            self.check_enum(f"{path}.operator", requirement.operator, operators, newer)
            for value in requirement.values:
                self.check_label_value(f"{path}.values", value)
            self._check_arity(f"{path}.values", requirement)

    def _check_arity(self, field: str, req: NodeSelectorRequirement) -> None:
        values = ", ".join(req.values)
        if req.operator in AT_LEAST_ONE_VALUE and not req.values:
            self.add(field, values, f"{req.operator} has no values", "specify at least one")
        is_bound = len(req.values) == 1 and re.fullmatch(BOUND_PATTERN, req.values[0]) is not None
        if req.operator in ONE_INTEGER and not is_bound:
            problem = f"{req.operator} requires {BOUND_DESCRIPTION}"
            self.add(field, values, problem, "specify exactly one, e.g. [8]")
