"""Repository rules that no off-the-shelf linter checks.

Each rule is a function from one source to findings, so it can be tested on bad input.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import NamedTuple

from tests.tidy.tree import Function, Source

MAX_FUNCTION_LINES = 60
MAX_PARAMETERS = 6

VAGUE_NAMES = {"common", "helper", "helpers", "manager", "misc", "util", "utils"}
"""These names do not describe what a package or module does."""

CODE = re.compile(r"\b(R\d{1,2}|[TV]\d{3}|[CDEFINSTW]\d{2})\b")
CODE_IN_NAME = re.compile(r"test_(r\d|[cdefinrstvw]\d{2,3})_")

MESSAGE_FIELDS = {"cause", "detail", "full_cause", "message", "problem", "remedy", "summary"}
TEXT_METHODS = {
    "endswith",
    "partition",
    "removeprefix",
    "removesuffix",
    "rpartition",
    "rsplit",
    "split",
    "startswith",
}

MOCKS = {"mock", "pytest_mock", "unittest.mock"}

# Built from pieces, so that the rule does not find itself.
WORKPLACE = ("/wo" + "rk/", "../sha" + "red")
REGISTRIES = tuple(
    f"{name}.{top}"
    for name, top in (
        ("anaconda", "org"),
        ("crates", "io"),
        ("npmjs", "com"),
        ("npmjs", "org"),
        ("proxy.golang", "org"),
        ("pypi", "org"),
        ("pythonhosted", "org"),
        ("rubygems", "org"),
        ("sum.golang", "org"),
    )
)


class Measure(NamedTuple):
    """A size, with its key in exceptions.toml."""

    key: str
    size: int


def function_lines(source: Source) -> Iterator[Measure]:
    """Lines from `def` to the end; decorators (a table of cases) are not counted."""
    for key, function in source.functions:
        yield Measure(key, (function.end_lineno or function.lineno) - function.lineno + 1)


def parameters(source: Source) -> Iterator[Measure]:
    for key, function in source.functions:
        yield Measure(key, len(_parameters(function)))


def _parameters(function: Function) -> list[str]:
    spec = function.args
    named = [spec.vararg, spec.kwarg, *spec.posonlyargs, *spec.args, *spec.kwonlyargs]
    return [arg.arg for arg in named if arg is not None and arg.arg not in {"self", "cls"}]


def sleeps(source: Source) -> Iterator[str]:
    """Functions that sleep for a fixed real time.

    A ``clock`` is the simulator's, on which sleeping costs nothing, unless the module also names
    the system's clock.
    """
    if "sleep" not in source.text:
        return
    is_virtual = "SystemClock" not in source.text
    for key, function in source.functions:
        for node in ast.walk(function):
            match node:
                case ast.Call(
                    func=ast.Attribute(value=ast.Attribute(attr="clock") | ast.Name(id="clock"))
                ) if is_virtual:
                    pass
                case ast.Call(
                    func=ast.Attribute(attr="sleep") | ast.Name(id="sleep"),
                    args=[ast.Constant(value=int() | float() as delay_s), *_],
                ) if delay_s:
                    yield key
                    break
                case _:
                    pass


def codes(path: str, text: str) -> Iterator[str]:
    """Lines that cite the number of a difference from upstream, a test case or a bug report."""
    for number, line in enumerate(text.splitlines(), start=1):
        if CODE.search(line.partition("# noqa")[0]):
            yield f"{path}:{number}: {line.strip()}"


def mocks(source: Source) -> Iterator[str]:
    """Imports of a mock library, and monkeypatch.setattr, which is the same by another name."""
    if "mock" not in source.text and "monkeypatch" not in source.text:
        return
    for node in ast.walk(source.module):
        match node:
            case ast.Import(names=names) if any(alias.name in MOCKS for alias in names):
                yield _at(source, node)
            case ast.ImportFrom(module=str(module), names=names) if module in MOCKS or any(
                f"{module}.{alias.name}" in MOCKS for alias in names
            ):
                yield _at(source, node)
            case ast.Attribute(value=ast.Name(id="monkeypatch"), attr="setattr" | "setitem"):
                yield _at(source, node)
            case ast.arg(arg="mocker"):
                yield _at(source, node)
            case _:
                pass


def hidden_conditions(source: Source) -> Iterator[str]:
    """Loops over `() if ... else ...`, and products with a truth value. Both stand for an `if`."""
    for node in ast.walk(source.module):
        if isinstance(node, ast.For | ast.AsyncFor | ast.comprehension):
            if _has_empty_branch(node.iter):
                yield _at(source, node.iter)
        elif isinstance(node, ast.BinOp) and isinstance(node.op, ast.Mult):
            yield from (_at(source, n) for n in (node.left, node.right) if _is_truth_value(n))


def parsed_messages(source: Source) -> Iterator[str]:
    """Places that cut a text between its clauses, or that cut or search a field of a message.

    A message that is first copied to a variable is found only if it is cut between its clauses.
    """
    for node in ast.walk(source.module):
        match node:
            case ast.Call(func=ast.Attribute(value=text, attr=method), args=[first, *_]):
                if method in TEXT_METHODS and (_is_message(text) or _is_clause_break(first)):
                    yield _at(source, node)
            case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=[text]) if _is_message(text):
                yield _at(source, node)
            case _:
                pass


def _is_message(node: ast.expr) -> bool:
    return isinstance(node, ast.Attribute) and node.attr in MESSAGE_FIELDS


def _is_clause_break(node: ast.expr) -> bool:
    match node:
        case ast.Constant(value=str(text)) | ast.JoinedStr(values=[ast.Constant(value=text), *_]):
            return text.startswith(("; ", ". "))
        case _:
            return False


def _has_empty_branch(node: ast.expr) -> bool:
    match node:
        case ast.IfExp(body=body, orelse=orelse):
            return any(isinstance(n, ast.Tuple | ast.List) and not n.elts for n in (body, orelse))
        case ast.Call(func=ast.Name(id="enumerate" | "filter" | "map" | "sorted"), args=args):
            return any(map(_has_empty_branch, args))
        case _:
            return False


def _is_truth_value(node: ast.expr) -> bool:
    match node:
        case ast.Compare() | ast.UnaryOp(op=ast.Not()) | ast.Call(func=ast.Name(id="bool")):
            return True
        case ast.Call(func=function):
            return _is_truth_value(function)
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return name.startswith(("is_", "has_", "can_"))
        case _:
            return False


def _at(source: Source, node: ast.stmt | ast.expr | ast.arg) -> str:
    return f"{source.path}:{node.lineno}"


def vague_names(path: str) -> Iterator[str]:
    """Yield the path if a part of it is a vague name."""
    for part in PurePosixPath(path).parts:
        if part.partition(".")[0].lower() in VAGUE_NAMES:
            yield path


def mentions(path: str, text: str, needles: tuple[str, ...]) -> Iterator[str]:
    """Lines that hold one of these words."""
    if any(word in text for word in needles):
        for number, line in enumerate(text.splitlines(), start=1):
            if any(word in line for word in needles):
                yield f"{path}:{number}: {line.strip()}"
