"""The files and limits that CONTRIBUTING.md names are real."""

import re
from itertools import chain

import pytest

from tests.tidy import rules, tree
from unmoor.policy.methods.registry import METHODS
from unmoor.policy.verdict import Method

PAGE = tree.ROOT / "CONTRIBUTING.md"
MAX_LINES = 100
PATH = re.compile(r"`([\w.<>/-]+/[\w.<>/-]*|[\w<>-]+\.(?:py|toml|md))`")
EXAMPLES = {"<method>": "emptiness", "<actor>": "pdb"}
"""An existing example for each placeholder."""
METHOD_CHECKLIST = "## A new disruption method touches"


def find_paths(text: str) -> list[str]:
    return PATH.findall(text)


def section(title: str) -> str:
    return PAGE.read_text().partition(title)[2].partition("\n## ")[0]


def resolve_placeholders(path: str, **overrides: str) -> str:
    for placeholder, example in EXAMPLES.items():
        path = path.replace(placeholder, overrides.get(placeholder.strip("<>"), example))
    return path


@pytest.mark.parametrize("path", find_paths(PAGE.read_text()))
def test_each_named_file_exists(path: str) -> None:
    candidates = [
        tree.ROOT / resolve_placeholders(path),
        tree.ROOT / "src/unmoor" / resolve_placeholders(path),
    ]

    assert [candidate for candidate in candidates if candidate.exists()] != [], (
        f"{path} is not there"
    )


def test_each_placeholder_has_an_example_that_is_used() -> None:
    used = set(
        chain.from_iterable(re.findall("<[^>]*>", path) for path in find_paths(PAGE.read_text()))
    )

    assert used == set(EXAMPLES), "name in EXAMPLES what each placeholder may stand for"


@pytest.mark.parametrize("method", [spec.method for spec in METHODS])
def test_checklist_covers_every_module_that_names_a_method(method: Method) -> None:
    module = str(method).replace("-", "_")
    listed = {
        f"src/unmoor/{resolve_placeholders(path, method=module)}"
        for path in find_paths(section(METHOD_CHECKLIST))
    }
    # As a dict key or table field, the same word means the Provisioner's field.
    word = rf"(?<!PROVISIONER, )\"{method}\"(?!: {{)"
    pattern = re.compile(rf"\bMethod\.{method.name}\b|{word}|\bimport .*\b{module}\b")
    mentioning = {
        source.path
        for source in tree.sources()
        if source.path.startswith("src/") and pattern.search(source.text)
    }

    assert {
        f"src/unmoor/policy/methods/{module}.py",
        "src/unmoor/policy/methods/registry.py",
    } <= mentioning
    assert mentioning - listed == set(), "a new method would have to touch them, too"


def test_documented_limits_match_enforced_limits() -> None:
    numbers = [int(word) for word in re.findall(r"\d+", section("## House rules"))]
    text = section("## House rules")

    assert numbers == [rules.MAX_FUNCTION_LINES], "see tests/tidy/rules.py"
    assert rules.MAX_PARAMETERS == 6
    assert "six parameters" in text


def test_page_stays_short() -> None:
    lines = PAGE.read_text().count("\n")

    assert lines <= MAX_LINES, f"at most {MAX_LINES} lines: say it shorter, or elsewhere"
