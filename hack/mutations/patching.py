"""Replaces the code of functions that are already imported, so that tests are collected once."""

import ast
import functools
import gc
import importlib
import operator
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from types import CodeType, FunctionType

from hack.mutations.operators import Mutation, Trigger

PROBES = "__mutation_probes__"
"""The global name under which an instrumented module finds its ``Probes``."""
ORDERINGS = {"Lt": operator.lt, "LtE": operator.le, "Gt": operator.gt, "GtE": operator.ge}

Rewrite = Callable[[ast.AST], ast.AST]


class Probes:
    """Notes the indexes of triggered mutations. Each method is named after a ``Trigger``."""

    def __init__(self) -> None:
        self.triggered: set[int] = set()

    def reached(self, index: int, value: object) -> object:
        self.triggered.add(index)
        return value

    def truthy(self, index: int, value: object) -> object:
        return self.reached(index, value) if value else value

    def falsy(self, index: int, value: object) -> object:
        return value or self.reached(index, value)

    def not_true(self, index: int, value: object) -> object:
        return value if value is True else self.reached(index, value)

    def not_false(self, index: int, value: object) -> object:
        return value if value is False else self.reached(index, value)

    def equal_sides(self, index: int, left: object, ordering: str, right: object) -> object:
        if left == right:
            self.triggered.add(index)
        return ORDERINGS[ordering](left, right)


class LoadedCode:
    """The functions of some source files. Patch only in a forked process, as there is no undo."""

    def __init__(self, paths: Iterable[Path], root: Path) -> None:
        self._functions: dict[str, list[FunctionType]] = {}
        by_file = {}
        for path in paths:
            name = ".".join(path.relative_to(root).with_suffix("").parts)
            module = importlib.import_module(name.removesuffix(".__init__"))
            if not path.samefile(module.__file__):
                raise ImportError(f"{name} is imported from {module.__file__}, not from {path}")
            by_file[module.__file__] = self._functions[str(path)] = []
        self._caches = []
        cache_type = type(functools.cache(len))
        for found in gc.get_objects():
            if type(found) is FunctionType and found.__code__.co_filename in by_file:
                by_file[found.__code__.co_filename].append(found)
            elif type(found) is cache_type:
                code = getattr(found.__wrapped__, "__code__", None)
                if code and code.co_filename in by_file:
                    self._caches.append(found)

    def clear_caches(self) -> None:
        """A cached result would hide both a probe and a mutation."""
        for cache in self._caches:
            cache.cache_clear()

    def mutate(self, mutation: Mutation) -> None:
        edit = mutation.edit
        self._patch(mutation, {edit.node: [lambda _: edit.replacement]})

    def instrument(self, mutations: Sequence[Mutation]) -> Probes:
        probes = Probes()
        rewrites: dict[ast.AST, list[Rewrite]] = defaultdict(list)
        for index, mutation in enumerate(mutations):
            edit = mutation.edit
            wrappers = rewrites[edit.part or edit.node]
            # This probe takes the comparison apart, so it must be the innermost one.
            position = 0 if edit.trigger is Trigger.EQUAL_SIDES else len(wrappers)
            wrappers.insert(position, functools.partial(_add_probe, index, edit.trigger))
        for path, mutation in {mutation.id.path: mutation for mutation in mutations}.items():
            for function in self._functions[path]:
                function.__globals__[PROBES] = probes
            self._patch(mutation, rewrites)
        return probes

    def _patch(self, mutation: Mutation, rewrites: dict[ast.AST, list[Rewrite]]) -> None:
        tree = ast.fix_missing_locations(_Rewriter(rewrites).visit(mutation.tree))
        module = compile(tree, mutation.id.path, "exec")
        codes = {_identify(code): code for code in _list_codes(module)}
        for function in self._functions[mutation.id.path]:
            if function.__name__ != "<lambda>":  # Two of them can share a line.
                function.__code__ = codes.get(_identify(function.__code__), function.__code__)


class _Rewriter(ast.NodeTransformer):
    def __init__(self, rewrites: dict[ast.AST, list[Rewrite]]) -> None:
        self._rewrites = rewrites

    def visit(self, node: ast.AST) -> ast.AST:
        result = self.generic_visit(node)
        for rewrite in self._rewrites.get(node, ()):
            result = ast.copy_location(rewrite(result), node)
        return result


def _add_probe(index: int, trigger: Trigger, node: ast.AST) -> ast.AST:
    method = ast.Attribute(ast.Name(PROBES, ast.Load()), trigger.name.lower(), ast.Load())

    def call(*arguments: ast.AST) -> ast.Call:
        return ast.Call(method, [ast.Constant(index), *arguments], [])

    if isinstance(node, ast.stmt):
        return ast.If(call(ast.Constant(value=True)), [node], [])
    if trigger is Trigger.EQUAL_SIDES:
        return call(node.left, ast.Constant(type(node.ops[0]).__name__), node.comparators[0])
    return call(node)


def _list_codes(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _list_codes(constant)


def _identify(code: CodeType) -> tuple[object, ...]:
    return code.co_qualname, code.co_firstlineno, code.co_freevars
