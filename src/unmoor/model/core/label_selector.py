"""Label selectors, as structs and as text, and field selectors.

Selectors decode leniently, so that one bad operator cannot hide the rest of the cluster. Evaluating
an invalid selector raises :class:`SelectorError`, which the caller reports on the owning object.
"""

import re
from collections.abc import Mapping

import msgspec

from unmoor.model.core.meta import Struct

IN = "In"
NOT_IN = "NotIn"
EXISTS = "Exists"
DOES_NOT_EXIST = "DoesNotExist"
OPERATORS = (IN, NOT_IN, EXISTS, DOES_NOT_EXIST)

_TOKEN = re.compile(r"\s*(?:(?P<word>[A-Za-z0-9._/-]+)|(?P<mark>==|!=|[=!(),]))\s*")
_FIELD = re.compile(r"(?P<path>(?:[^\\=!,]|\\.)+?)(?P<mark>==|!=|=)(?P<value>(?:[^\\=,]|\\.)*)")
_FIELD_SEPARATOR = re.compile(r"((?:[^\\,]|\\.)*)(?:,|$)")
_ESCAPED = re.compile(r"\\(.)")


class SelectorError(ValueError):
    """An invalid selector; the message names the offending part."""


class LabelSelectorRequirement(Struct):
    """One expression (API reference: metav1.LabelSelectorRequirement)."""

    key: str = ""
    operator: str = ""
    values: tuple[str, ...] = ()

    def __str__(self) -> str:
        listed = ",".join(sorted(self.values))
        match self.operator:
            case "In":
                return f"{self.key} in ({listed})"
            case "NotIn" if len(self.values) == 1:
                return f"{self.key}!={listed}"
            case "NotIn":
                return f"{self.key} notin ({listed})"
            case "Exists":
                return self.key
            case "DoesNotExist":
                return f"!{self.key}"
            case _:
                return f"{self.key} {self.operator} ({listed})"


class LabelSelector(Struct):
    """A conjunction of labels and expressions (metav1.LabelSelector).

    An empty selector selects everything; a missing one (None) selects nothing.
    """

    match_labels: dict[str, str] = msgspec.field(default_factory=dict)
    match_expressions: tuple[LabelSelectorRequirement, ...] = ()

    @property
    def is_empty(self) -> bool:
        return not self.match_labels and not self.match_expressions

    def uses(self, key: str) -> bool:
        return key in self.match_labels or any(term.key == key for term in self.match_expressions)

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether ``labels`` satisfy every part.

        Raises SelectorError for an invalid part.
        """
        # Plain loops for speed: a drain evaluates this for every pod and PDB.
        is_match = True
        for expression in self.match_expressions:
            # No short circuit, so that an invalid expression always raises.
            is_match = _matches_expression(expression, labels) and is_match
        for key, value in self.match_labels.items():
            if labels.get(key) != value:
                return False
        return is_match


def matches(selector: LabelSelector | None, labels: Mapping[str, str]) -> bool:
    """Match ``labels``. A selector of None matches nothing; an invalid one raises SelectorError."""
    return selector is not None and selector.matches(labels)


def check_selector(selector: LabelSelector | None) -> str:
    """Return why the selector is invalid, "" if it is valid."""
    if selector is None:
        return ""
    try:
        selector.matches({})
    except SelectorError as error:
        return str(error)
    return ""


def _matches_expression(expr: LabelSelectorRequirement, labels: Mapping[str, str]) -> bool:
    key, values = expr.key, expr.values
    if expr.operator in (IN, NOT_IN):
        if not values:
            raise SelectorError(
                f"operator {expr.operator} on {key!r} has no values: specify at least one"
            )
        is_in = key in labels and labels[key] in values
        return is_in if expr.operator == IN else not is_in
    if expr.operator in (EXISTS, DOES_NOT_EXIST):
        if values:
            raise SelectorError(f"operator {expr.operator} on {key!r} has values: remove them")
        return (key in labels) == (expr.operator == EXISTS)
    raise SelectorError(
        f"invalid operator {expr.operator!r} on {key!r}: use one of {', '.join(OPERATORS)}"
    )


def parse(text: str) -> LabelSelector:
    """Parse ``a=b,c!=d,e in (x,y),f notin (z),!g,h``; "" selects everything.

    Raises SelectorError naming the text and the position.
    """
    tokens = _tokenize(text)
    labels: dict[str, str] = {}
    expressions: list[LabelSelectorRequirement] = []
    while tokens[-1]:
        expr = _parse_expression(tokens, text)
        # a=b,a=c is legal and selects nothing; the second term cannot go into match_labels.
        if expr.operator == "=" and expr.key not in labels:
            labels[expr.key] = expr.values[0]
        else:
            operator = IN if expr.operator == "=" else expr.operator
            expressions.append(
                LabelSelectorRequirement(key=expr.key, operator=operator, values=expr.values)
            )
        if tokens[-1]:
            _expect(tokens, ",", text)
            if not tokens[-1]:
                raise SelectorError(f"invalid label selector {text!r}: trailing ','")
    return LabelSelector(match_labels=labels, match_expressions=tuple(expressions))


def _tokenize(text: str) -> list[str]:
    """Return the tokens in reverse, so that pop() takes the next; "" marks the end."""
    tokens, position = [], 0
    while position < len(text.rstrip()):
        match = _TOKEN.match(text, position)
        if match is None:
            raise SelectorError(f"invalid label selector {text!r}: unexpected {text[position:]!r}")
        tokens.append(match.group("word") or match.group("mark"))
        position = match.end()
    return ["", *reversed(tokens)]


def _is_word(token: str) -> bool:
    return bool(token) and (token[0].isalnum() or token[0] in "._/-")


def _expect(tokens: list[str], expected: str, text: str) -> None:
    token = tokens[-1]
    if token != expected:
        got = repr(token) if token else "the end"
        raise SelectorError(f"invalid label selector {text!r}: expected {expected!r}, found {got}")
    tokens.pop()


def _parse_key(tokens: list[str], text: str) -> str:
    if not _is_word(tokens[-1]):
        actual = repr(tokens[-1]) if tokens[-1] else "the end"
        raise SelectorError(f"invalid label selector {text!r}: expected a key, found {actual}")
    return tokens.pop()


def _parse_value(tokens: list[str]) -> str:
    """Consume and return a value, which may be empty, as in ``a=`` and ``a in (,b)``."""
    return tokens.pop() if _is_word(tokens[-1]) else ""


def _parse_expression(tokens: list[str], text: str) -> LabelSelectorRequirement:
    if tokens[-1] == "!":
        tokens.pop()
        return LabelSelectorRequirement(key=_parse_key(tokens, text), operator=DOES_NOT_EXIST)
    key = _parse_key(tokens, text)
    match tokens[-1]:
        case "=" | "==":
            tokens.pop()
            return LabelSelectorRequirement(key=key, operator="=", values=(_parse_value(tokens),))
        case "!=":
            tokens.pop()
            return LabelSelectorRequirement(
                key=key, operator=NOT_IN, values=(_parse_value(tokens),)
            )
        case "in" | "notin":
            operator = IN if tokens.pop() == "in" else NOT_IN
            values = _parse_values(tokens, text)
            return LabelSelectorRequirement(key=key, operator=operator, values=values)
        case _:
            return LabelSelectorRequirement(key=key, operator=EXISTS)


def _parse_values(tokens: list[str], text: str) -> tuple[str, ...]:
    _expect(tokens, "(", text)
    values = [_parse_value(tokens)]
    while tokens[-1] == ",":
        tokens.pop()
        values.append(_parse_value(tokens))
    _expect(tokens, ")", text)
    return tuple(values)


class FieldRequirement(Struct):
    """One term of a field selector: ``path=value`` or ``path!=value``."""

    path: str
    value: str
    is_equal: bool = True

    def __str__(self) -> str:
        value = re.sub(r"([\\,=])", r"\\\1", self.value)
        return f"{self.path}{'=' if self.is_equal else '!='}{value}"


def parse_fields(text: str) -> tuple[FieldRequirement, ...]:
    """Parse ``metadata.name=x,spec.nodeName!=y``; "" selects everything.

    In values, a backslash escapes a comma, an equals sign or a backslash. Raises SelectorError
    naming the invalid term. Paths are not validated here.
    """
    requirements = []
    for part in _FIELD_SEPARATOR.findall(text):
        if not part.strip():
            continue
        match = _FIELD.fullmatch(part.strip())
        if match is None:
            raise SelectorError(f"invalid field selector {part!r}: use path=value or path!=value")
        requirements.append(
            FieldRequirement(
                path=match.group("path").strip(),
                value=_ESCAPED.sub(r"\1", match.group("value")),
                is_equal=match.group("mark") != "!=",
            )
        )
    return tuple(requirements)
