"""Lists the one-line mutations in the functions of a source file."""

import ast
import copy
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

OPPOSITE_CALLS = {"min": "max", "max": "min", "any": "all", "all": "any"}
OPPOSITE_ARITHMETIC = {ast.Add: ast.Sub, ast.Sub: ast.Add, ast.Mult: ast.Div, ast.Div: ast.Mult}
OPPOSITE_COMPARISONS = {
    ast.Eq: ast.NotEq,
    ast.NotEq: ast.Eq,
    ast.Is: ast.IsNot,
    ast.IsNot: ast.Is,
    ast.In: ast.NotIn,
    ast.NotIn: ast.In,
    ast.Lt: ast.GtE,
    ast.GtE: ast.Lt,
    ast.Gt: ast.LtE,
    ast.LtE: ast.Gt,
}
OTHER_BOUNDARIES = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}


class Trigger(Enum):
    """What a test must do with a piece of code, or else the mutation changes nothing for it."""

    REACHED = auto()
    TRUTHY = auto()
    FALSY = auto()
    NOT_TRUE = auto()
    NOT_FALSE = auto()
    EQUAL_SIDES = auto()


class Edit(NamedTuple):
    """Replaces ``node``. The trigger applies to ``part`` of it, or else to the whole node."""

    node: ast.AST
    replacement: ast.AST
    trigger: Trigger = Trigger.REACHED
    part: ast.AST | None = None


class MutationId(NamedTuple):
    """Identifies a mutation without a line number, so that it outlasts edits to other lines."""

    path: str
    function: str
    change: str
    occurrence: int


@dataclass(frozen=True, eq=False)
class Mutation:
    """An edit to the syntax tree of a file."""

    id: MutationId
    tree: ast.Module
    edit: Edit

    def __str__(self) -> str:
        line = (self.edit.part or self.edit.node).lineno
        return f"{self.id.path}:{line}: {self.id.change}"


def list_mutations(path: Path) -> list[Mutation]:
    tree = ast.parse(path.read_text())
    mutations = []
    for name, function in _list_functions(tree):
        occurrences = Counter[str]()
        for node in _walk(function):
            for edit in _list_edits(node):
                change = _describe(edit)
                identity = MutationId(str(path), name, change, occurrences[change])
                occurrences[change] += 1
                mutations.append(Mutation(identity, tree, edit))
    return mutations


def _list_functions(parent: ast.Module | ast.ClassDef) -> Iterator[tuple[str, ast.AST]]:
    for node in parent.body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node.name, node
        elif isinstance(node, ast.ClassDef):
            yield from ((f"{node.name}.{name}", method) for name, method in _list_functions(node))


def _walk(node: ast.AST) -> Iterator[ast.AST]:
    """Yield what runs in a call of the function, which leaves out signatures and assertions."""
    is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    for child in node.body if is_function else ast.iter_child_nodes(node):
        if not isinstance(child, ast.Assert | ast.pattern):
            yield child
            yield from _walk(child)


def _list_edits(node: ast.AST) -> Iterator[Edit]:
    yield from _fix_conditions(node)
    yield from _invert(node)
    if isinstance(node, ast.BoolOp):
        yield from _drop_operands(node)
    elif isinstance(node, ast.Compare) and len(node.ops) == 1:
        yield from _change_comparison(node)
    elif _has_only_side_effects(node):
        # A function stays a generator even if this was its only `yield`.
        yield Edit(node, ast.If(ast.Constant(value=False), [node], []))


def _fix_conditions(node: ast.AST) -> Iterator[Edit]:
    """Never take a branch, or let everything pass a filter."""
    match node:
        case ast.If(test=test):
            yield _fix_condition(test, outcome=False)
        case ast.IfExp(test=test):
            yield _fix_condition(test, outcome=False)
            yield _fix_condition(test, outcome=True)
        case ast.comprehension(ifs=tests):
            yield from (_fix_condition(test, outcome=True) for test in tests)


def _fix_condition(test: ast.expr, *, outcome: bool) -> Edit:
    replacement: ast.expr = ast.Constant(outcome)
    if _assigns(test):
        replacement = ast.BoolOp(ast.Or() if outcome else ast.And(), [test, replacement])
    return Edit(test, replacement, Trigger.FALSY if outcome else Trigger.TRUTHY)


def _invert(node: ast.AST) -> Iterator[Edit]:
    match node:
        case ast.UnaryOp(op=ast.Not(), operand=operand):
            yield Edit(node, operand)
        case ast.Constant(value=bool(value)):
            yield Edit(node, ast.Constant(not value))
        case ast.Call(func=ast.Name(id=name)) if name in OPPOSITE_CALLS:
            yield Edit(node, _replace(node, func=ast.Name(OPPOSITE_CALLS[name], ast.Load())))
        case ast.BinOp(op=op) if type(op) in OPPOSITE_ARITHMETIC:
            yield Edit(node, _replace(node, op=OPPOSITE_ARITHMETIC[type(op)]()))


def _drop_operands(node: ast.BoolOp) -> Iterator[Edit]:
    is_and = isinstance(node.op, ast.And)
    for operand in node.values:
        if _assigns(operand):
            continue  # Any test would fail on the undefined name.
        if operand is node.values[-1]:  # It is the result, as in `pods or ()`.
            trigger = Trigger.NOT_TRUE if is_and else Trigger.NOT_FALSE
        else:
            trigger = Trigger.FALSY if is_and else Trigger.TRUTHY
        others = [other for other in node.values if other is not operand]
        replacement = _replace(node, values=others) if others[1:] else others[0]
        yield Edit(node, replacement, trigger, operand)


def _change_comparison(node: ast.Compare) -> Iterator[Edit]:
    operator = type(node.ops[0])
    yield Edit(node, _replace(node, ops=[OPPOSITE_COMPARISONS[operator]()]))
    if operator in OTHER_BOUNDARIES:
        yield Edit(node, _replace(node, ops=[OTHER_BOUNDARIES[operator]()]), Trigger.EQUAL_SIDES)
    members = node.comparators[0]
    if operator in {ast.In, ast.NotIn} and isinstance(members, ast.Tuple | ast.Set):
        trigger = Trigger.TRUTHY if operator is ast.In else Trigger.FALSY
        for member in members.elts:
            others = _replace(members, elts=[m for m in members.elts if m is not member])
            yield Edit(node, _replace(node, comparators=[others]), trigger)


def _has_only_side_effects(node: ast.AST) -> bool:
    match node:
        case ast.Expr(value=value):
            return not isinstance(value, ast.Constant)
        case ast.AugAssign() | ast.Assign(targets=[ast.Attribute() | ast.Subscript()]):
            return True
        case _:
            return False


def _assigns(node: ast.expr) -> bool:
    return any(isinstance(child, ast.NamedExpr) for child in ast.walk(node))


def _replace(node: ast.AST, **fields: object) -> ast.AST:
    changed = copy.copy(node)
    vars(changed).update(fields)
    return changed


def _describe(edit: Edit) -> str:
    if edit.part or isinstance(edit.node, ast.stmt):
        return f"without `{ast.unparse(edit.part or edit.node)}`"
    return f"`{ast.unparse(edit.node)}` becomes `{ast.unparse(edit.replacement)}`"
