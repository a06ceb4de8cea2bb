"""The repository's files, each parsed once, for the tidy rules.

The tree is walked without git, so the rules also cover unpacked archives and untracked files.
"""

import ast
import functools
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).parents[2]
INCLUDED_DOT_DIRS = {".ci", ".github"}
BUILD_DIRS = {"__pycache__", "build", "dist", "node_modules"}

Function = ast.FunctionDef | ast.AsyncFunctionDef


@dataclass(frozen=True)
class Source:
    """One Python file."""

    path: str
    text: str

    @functools.cached_property
    def module(self) -> ast.Module:
        return ast.parse(self.text)

    @functools.cached_property
    def functions(self) -> tuple[tuple[str, Function], ...]:
        """Every function with its key in exceptions.toml, `src/x.py::Class.method`."""
        return tuple(_functions(self.module, f"{self.path}::"))


def _functions(parent: ast.AST, prefix: str) -> Iterator[tuple[str, Function]]:
    """Skip expressions, which contain no definitions and make up most of the tree."""
    for child in ast.iter_child_nodes(parent):
        match child:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                yield prefix + name, child
                yield from _functions(child, f"{prefix}{name}.")
            case ast.ClassDef(name=name):
                yield from _functions(child, f"{prefix}{name}.")
            case ast.stmt() | ast.excepthandler() | ast.match_case():
                yield from _functions(child, prefix)
            case _:
                pass


@functools.cache
def files() -> tuple[Path, ...]:
    """Every source or lock file of the repository."""
    paths = []
    for directory, names, leaves in os.walk(ROOT):
        names[:] = sorted(name for name in names if _is_source_dir(name))
        paths += [Path(directory, leaf) for leaf in sorted(leaves) if leaf != ".git"]
    paths = [path for path in paths if path.suffix != ".log"]  # The tutorial writes these.
    return tuple(path for path in paths if path.is_file() and not path.is_symlink())


def _is_source_dir(directory: str) -> bool:
    return directory not in BUILD_DIRS and (
        directory in INCLUDED_DOT_DIRS or not directory.startswith(".")
    )


@functools.cache
def sources() -> tuple[Source, ...]:
    """Every Python file."""
    return tuple(
        Source(relative(path), path.read_text()) for path in files() if path.suffix == ".py"
    )


@functools.cache
def texts() -> tuple[tuple[str, str], ...]:
    """Every file that is text, with its content."""
    contents = []
    for path in files():
        try:
            contents.append((relative(path), path.read_text()))
        except UnicodeDecodeError:
            continue
    return tuple(contents)


def relative(path: Path) -> str:
    """Path as it is written in exceptions.toml."""
    return path.relative_to(ROOT).as_posix()
