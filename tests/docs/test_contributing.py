"""The files and limits that CONTRIBUTING.md and docs/contribute name are real."""

import ast
import re
from itertools import chain
from pathlib import Path

import pytest

from tests.tidy import rules, tree
from unmoor.policy.methods.registry import METHODS
from unmoor.steps.verdict import Method

PAGE = tree.ROOT / "CONTRIBUTING.md"
INTERNALS = sorted((tree.ROOT / "docs/contribute").glob("*.md"))
TESTS_PAGE = tree.ROOT / "tests/README.md"
PATH = re.compile(r"`([\w.<>/-]+/[\w.<>/-]*|[\w<>-]+\.(?:py|toml|md))`")
EXAMPLES = {"<method>": "emptiness", "<controller>": "pdb"}
"""An existing example for each placeholder."""
METHOD_CHECKLIST = "## Adding a disruption method"


def find_paths(text: str) -> list[str]:
    return PATH.findall(text)


def section(title: str) -> str:
    return PAGE.read_text().partition(title)[2].partition("\n## ")[0]


def resolve_placeholders(path: str) -> str:
    for placeholder, example in EXAMPLES.items():
        path = path.replace(placeholder, example)
    return path


@pytest.mark.parametrize("page", [PAGE, TESTS_PAGE, *INTERNALS], ids=lambda page: page.name)
def test_each_named_file_exists(page: Path) -> None:
    paths = [resolve_placeholders(path) for path in find_paths(page.read_text())]
    if page in INTERNALS:  # Annotation keys and object names also contain a slash.
        paths = [path for path in paths if path.endswith((".py", "/")) and ".dev/" not in path]

    roots = (tree.ROOT, tree.ROOT / "src/unmoor")
    assert [path for path in paths if not any((root / path).exists() for root in roots)] == []


def test_pages_and_paths_are_found() -> None:
    assert "steps/step.py" in find_paths(INTERNALS[0].read_text())


def test_each_placeholder_has_an_example_that_is_used() -> None:
    used = set(
        chain.from_iterable(re.findall("<[^>]*>", path) for path in find_paths(PAGE.read_text()))
    )

    assert used == set(EXAMPLES), "name in EXAMPLES what each placeholder may stand for"


def refers_to(node: ast.AST, method: Method) -> bool:
    match node:
        case ast.Attribute(value=ast.Name(id="Method") | ast.Attribute(attr="Method")):
            return node.attr == method.name
        case ast.Constant():
            return node.value == method.value
        case ast.ImportFrom():
            imported = {node.module, *(f"{node.module}.{alias.name}" for alias in node.names)}
            return f"unmoor.policy.methods.{method}" in imported
    return False


@pytest.mark.slow
@pytest.mark.parametrize("method", [spec.method for spec in METHODS])
def test_documented_search_finds_every_module_that_refers_to_a_method(method: Method) -> None:
    [example] = re.findall(r"`git grep -nE '(.+)' src`", section(METHOD_CHECKLIST))
    pattern = re.compile(example.replace("DRIFT", method.name).replace("drift", method))
    referring = [
        source
        for source in tree.sources()
        if source.path.startswith("src/") and method in source.text.lower()
        if any(refers_to(node, method) for node in ast.walk(source.module))
    ]

    assert "src/unmoor/policy/methods/registry.py" in {source.path for source in referring}
    assert [source.path for source in referring if not pattern.search(source.text)] == []


def test_documented_limits_match_enforced_limits() -> None:
    numbers = [int(word) for word in re.findall(r"\d+", section("## House rules"))]
    text = section("## House rules")

    assert numbers == [rules.MAX_FUNCTION_LINES], "see tests/tidy/rules.py"
    assert rules.MAX_PARAMETERS == 6
    assert "six parameters" in text
