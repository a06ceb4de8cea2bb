"""Repository hygiene: sizes, names, bans and links. Every exception is justified and needed."""

import ast
import tomllib
from collections.abc import Callable, Iterator
from enum import StrEnum
from pathlib import Path

import pytest

from tests.tidy import markdown, rules, tree
from tests.tidy.rules import Measure
from tests.tidy.tree import Source
from unmoor.model.disruption import DisruptionPhase
from unmoor.steps.verdict import Reason

LIST = "tests/tidy/exceptions.toml"
EXCEPTIONS = tomllib.loads((tree.ROOT / LIST).read_text())
REASON_WORDS = 3

Rule = Callable[[Source], Iterator[Measure]]

LIMITS: dict[str, tuple[Rule, int]] = {
    "function_lines": (rules.function_lines, rules.MAX_FUNCTION_LINES),
    "parameters": (rules.parameters, rules.MAX_PARAMETERS),
}


def find_oversized(rule: str) -> dict[str, int]:
    """Everything over the limit, in the whole tree."""
    measure, limit = LIMITS[rule]
    return {key: size for source in tree.sources() for key, size in measure(source) if size > limit}


def find_sleeping_tests() -> set[str]:
    return {
        key
        for source in tree.sources()
        if source.path.startswith("tests/")
        for key in rules.sleeps(source)
    }


# The repository


@pytest.mark.parametrize("rule", LIMITS)
def test_size_limits_hold_except_where_listed(rule: str) -> None:
    allowed = {key: entry["at_most"] for key, entry in EXCEPTIONS[rule].items()}

    over = {k: size for k, size in find_oversized(rule).items() if size > allowed.get(k, 0)}
    assert over == {}, f"at most {LIMITS[rule][1]}: split it, or add a line with a reason to {LIST}"


@pytest.mark.parametrize("rule", LIMITS)
def test_every_exception_is_still_needed(rule: str) -> None:
    unneeded = sorted(EXCEPTIONS[rule].keys() - find_oversized(rule).keys())
    assert unneeded == [], f"not over {LIMITS[rule][1]} any more: remove them from {LIST}"


def test_every_exception_has_a_reason() -> None:
    entries = [(key, entry) for rule in EXCEPTIONS.values() for key, entry in rule.items()]

    missing = [key for key, entry in entries if len(entry.get("reason", "").split()) < REASON_WORDS]
    assert missing == [], f"say why, in {REASON_WORDS} words or more, in {LIST}"


def test_exceptions_name_known_rules() -> None:
    assert sorted(EXCEPTIONS) == sorted([*LIMITS, "sleeps", "parsed_messages"]), (
        f"{LIST} has other sections"
    )


def test_no_test_sleeps_without_a_reason() -> None:
    listed = EXCEPTIONS["sleeps"].keys()
    remedy = "wait for what happens, or run in virtual time; else give a reason in"
    assert sorted(find_sleeping_tests() - listed) == [], f"no fixed sleeps: {remedy} {LIST}"
    assert sorted(listed - find_sleeping_tests()) == [], (
        f"they do not sleep: remove them from {LIST}"
    )


def test_no_path_has_a_vague_name() -> None:
    violations = [path for f in tree.files() for path in rules.vague_names(tree.relative(f))]
    assert violations == [], "name it after the question that it answers"


def test_every_source_module_has_a_docstring() -> None:
    missing = [
        source.path
        for source in tree.sources()
        if source.path.startswith("src/") and not ast.get_docstring(source.module)
    ]

    assert missing == [], "begin with a docstring: what it answers, and what it must not do"


@pytest.mark.parametrize(
    ("module", "values"),
    [("steps/verdict.py", Reason), ("model/disruption.py", DisruptionPhase)],
)
def test_every_enum_member_is_used(module: str, values: type[StrEnum]) -> None:
    text = "\n".join(
        source.text
        for source in tree.sources()
        if source.path.startswith("src/") and not source.path.endswith(module)
    )

    unused = [member.name for member in values if f"{values.__name__}.{member.name}" not in text]
    assert unused == [], f"unused values: use them, or remove them from {module}"


def test_source_gives_reasons_and_not_codes() -> None:
    cited = [
        line
        for source in tree.sources()
        if source.path.startswith("src/")
        for line in rules.codes(source.path, source.text)
    ]

    assert cited == [], "state the reason that the code stands for"


def test_source_writes_conditions_with_if() -> None:
    hidden = [
        location
        for source in tree.sources()
        if source.path.startswith("src/")
        for location in rules.hidden_conditions(source)
    ]

    assert hidden == [], "write an `if`, not a loop over nothing or a product with a truth value"


def test_source_parses_only_the_messages_of_other_programs() -> None:
    listed = EXCEPTIONS["parsed_messages"].keys()
    sources = (source for source in tree.sources() if source.path.startswith("src/"))
    found = {source.path: [*rules.parsed_messages(source)] for source in sources}

    unlisted = [place for path in found.keys() - listed for place in found[path]]
    assert sorted(unlisted) == [], f"use a field, or name the text's author in {LIST}"
    assert [path for path in listed if not found.get(path)] == [], f"remove them from {LIST}"


def test_no_test_is_named_after_a_code() -> None:
    named = [
        key
        for source in tree.sources()
        for key, function in source.functions
        if rules.CODE_IN_NAME.match(function.name)
    ]

    assert named == [], "cite the code in the docstring"


def test_nothing_is_mocked() -> None:
    violations = [location for source in tree.sources() for location in rules.mocks(source)]
    assert violations == [], "a double is a server, or a class that fulfils the port"


@pytest.mark.parametrize(
    "needles", [rules.WORKPLACE, rules.REGISTRIES], ids=["workplace", "registry"]
)
def test_no_references_to_workspace_or_registries(needles: tuple[str, ...]) -> None:
    violations = [line for text in tree.texts() for line in rules.mentions(*text, needles)]
    assert violations == [], "the project speaks of itself alone: remove these words"


def test_links_resolve() -> None:
    broken = [
        f"{tree.relative(page)}: {target}"
        for page in tree.files()
        if page.suffix == ".md"
        for target in markdown.broken_links(page, tree.ROOT)
    ]

    assert broken == [], "neither a file of this repository nor a heading in one"


# The rules detect violations


def source(text: str) -> Source:
    return Source("tests/bad.py", text)


def test_sizes_are_measured() -> None:
    body = "    pass\n" * rules.MAX_FUNCTION_LINES
    bad = source(f"class A:\n  def f(self, a, /, b, *c, d, e, f, **g):\n{body}")

    assert list(rules.function_lines(bad)) == [Measure("tests/bad.py::A.f", 61)]
    assert list(rules.parameters(bad)) == [Measure("tests/bad.py::A.f", 7)]


@pytest.mark.parametrize(
    ("call", "is_found"),
    [
        ("time.sleep(1)", True),
        ("asyncio.sleep(0.1)", True),
        ("sleep(2, None)", True),
        ("SystemClock().sleep(3)", True),
        ("clock = SystemClock(); clock.sleep(3)", True),
        ("env.clock.sleep(60)", False),
        ("asyncio.sleep(0)", False),
        ("asyncio.sleep(until - now)", False),
    ],
)
def test_fixed_sleeps_are_found(call: str, *, is_found: bool) -> None:
    bad = source(f"async def f():\n    {call}\n")

    assert list(rules.sleeps(bad)) == (["tests/bad.py::f"] if is_found else [])


@pytest.mark.parametrize(
    "line",
    [
        "from unittest import mock",
        "from unittest.mock import patch",
        "import unittest.mock",
        "import mock",
        "def test(mocker): ...",
        "monkeypatch.setattr(time, 'time', lambda: 0)",
    ],
)
def test_mocks_are_found(line: str) -> None:
    assert list(rules.mocks(source(line))) == ["tests/bad.py:1"]


@pytest.mark.parametrize(
    ("path", "is_found"),
    [
        ("src/unmoor/utils/a.py", True),
        ("tests/helpers.py", True),
        ("deploy/Manager.yaml", True),
        ("src/unmoor/model/commonality.py", False),
    ],
)
def test_vague_names_are_found(path: str, *, is_found: bool) -> None:
    assert list(rules.vague_names(path)) == ([path] if is_found else [])


@pytest.mark.parametrize(
    ("line", "is_found"),
    [
        ("return blocked  # R30", True),
        ("Registers a node (T131-T137).", True),
        ("It matches nothing (N15).", True),
        ("KarpenterApi.V1 on EC2, at 2026-01-05T08:00", False),
        ("except Exception:  # noqa: S110", False),
    ],
)
def test_codes_are_found(line: str, *, is_found: bool) -> None:
    assert list(rules.codes("a", line)) == ([f"a:1: {line}"] if is_found else [])


@pytest.mark.parametrize(
    ("line", "is_found"),
    [
        ("for a in () if b else c: ...", True),
        ("[a for a in (b if c else [])]", True),
        ("for a in enumerate(b if c else ()): ...", True),
        ("'s' * bool(a)", True),
        ("(not a) * [b]", True),
        ("f'{a * (b > 1)}'", True),
        ("', cordoned' * node.is_cordoned", True),
        ("for a in b if c else d: ...", False),
        ("' ' * len(a)", False),
    ],
)
def test_hidden_conditions_are_found(line: str, *, is_found: bool) -> None:
    assert list(rules.hidden_conditions(source(line))) == (["tests/bad.py:1"] if is_found else [])


@pytest.mark.parametrize(
    ("line", "is_found"),
    [
        ('text.partition("; ")', True),
        ('text.removesuffix(f"; {remedy}")', True),
        ('hold.remedy.removeprefix("fix it, or ")', True),
        ("setting in verdict.message", True),
        ('key.partition("/")', False),
        ('"; ".join(clauses)', False),
        ("gate.message in shown", False),
    ],
)
def test_parsed_messages_are_found(line: str, *, is_found: bool) -> None:
    assert list(rules.parsed_messages(source(line))) == (["tests/bad.py:1"] if is_found else [])


def test_mentions_are_found_with_their_line() -> None:
    word = rules.REGISTRIES[0]

    assert list(rules.mentions("a", f"x\nsee {word}\n", rules.REGISTRIES)) == [f"a:2: see {word}"]


def test_broken_links_are_found(tmp_path: Path) -> None:
    (tmp_path / "there.md").write_text("# A `b`, c\n\n# Twice\n\n# Twice\n")
    page = tmp_path / "page.md"
    page.write_text(
        "[a](there.md) [b](there.md#a-b-c) [c](there.md#twice-1) [d](#here) "
        "[e](https://example.org)\n[f](gone.md) [g](there.md#gone) ![h](gone.png) `[i](code.md)` "
        "[j](../outside.md)\n# Here\n```\n[k](fenced.md)\n```\n[l]: gone.txt\n"
    )

    assert sorted(markdown.broken_links(page, tmp_path)) == [
        "../outside.md",
        "gone.md",
        "gone.png",
        "gone.txt",
        "there.md#gone",
    ]
