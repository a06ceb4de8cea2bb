"""Checks the docs: generated pages are fresh, and commands and cited rulings exist."""

import fnmatch
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from hack.docs import generate, reasons, settings
from hack.docs.generate import Page
from tests.support.docs.docs import FENCE
from tests.tidy import tree
from unmoor.app.cli import COMMANDS
from unmoor.model.config.scopes import SETTING_MODES
from unmoor.model.config.settings import BY_KEY
from unmoor.steps.verdict import Reason

INLINE = re.compile(r"`([^`\n]+)`")
SHELL = {"sh", "bash", "console"}
TARGET = re.compile(r"^([a-z0-9.-]+):", re.MULTILINE)
RULING = re.compile(r"\bR[0-9]{1,2}\b")
REPORT = re.compile(r"\b[CENT][0-9]{2}\b")


def hand_written() -> list[Path]:
    generated = {page.path for page in generate.PAGES}
    return [f for f in tree.files() if f.suffix == ".md" and tree.relative(f) not in generated]


def extract_commands(page: Path) -> Iterator[str]:
    """Yield the lines of shell blocks and all inline code."""
    text = page.read_text()
    for language, block in FENCE.findall(text):
        if language in SHELL:
            yield from (line.strip().removeprefix("$ ") for line in block.splitlines())
    yield from INLINE.findall(FENCE.sub("", text))


def find_calls(program: str) -> list[tuple[str, str]]:
    """Return (page, subcommand) for each call of the program in hand-written pages."""
    calls = []
    for page in hand_written():
        for line in extract_commands(page):
            match = re.search(rf"(?:^|[|&;] *){program} +([a-z][\w.-]*)", line)
            if match:
                calls.append((tree.relative(page), match[1]))
    return calls


def test_stale_page_is_detected() -> None:
    page = Page("docs/no-such-page.md", lambda: "text\n")

    assert [stale_page for stale_page, _, _ in generate.find_stale_pages([page])] == [page]


def test_every_generated_page_has_a_generator() -> None:
    pages = [f for f in tree.files() if f.suffix == ".md"]
    on_disk = {tree.relative(f) for f in pages if f.read_text().startswith("<!-- Generated")}

    generated = {page.path for page in generate.PAGES if page.path.endswith(".md")}
    assert on_disk == generated, (
        "no generator writes it: delete it, or add a Page to hack/docs/generate.py"
    )


def test_every_reason_has_a_row_and_a_meaning() -> None:
    rows = [row for _, rows in reasons.list_sections() for row in rows]

    assert [row.reason for row in rows] == [reason.value for reason in Reason]
    assert [row.reason for row in rows if not row.meaning] == [], "add a docstring to the Reason"


def test_every_setting_has_a_row_and_every_mode_pattern_matches_one() -> None:
    text = "\n".join((*settings.render_settings(), *settings.render_timings()))
    patterns = [pattern for group in SETTING_MODES.values() for pattern in group]

    assert [key for key in BY_KEY if f"\n| `{key}` |" not in text] == []
    assert [pattern for pattern in patterns if not fnmatch.filter(BY_KEY, pattern)] == []


def test_every_setting_has_exactly_one_topic() -> None:
    patterns = [pattern for group in settings.TOPICS.values() for pattern in group]
    listed = [key for pattern in patterns for key in fnmatch.filter(BY_KEY, pattern)]

    assert sorted(listed) == sorted(key for key in BY_KEY if not key.startswith("timing."))
    assert [pattern for pattern in patterns if not fnmatch.filter(BY_KEY, pattern)] == []


def test_make_targets_exist() -> None:
    targets = set(TARGET.findall((tree.ROOT / "Makefile").read_text()))

    missing = [call for call in find_calls("make") if call[1] not in targets]
    assert missing == [], "the Makefile has no such target"


def test_commands_exist() -> None:
    missing = [call for call in find_calls("unmoor") if call[1] not in COMMANDS]
    assert missing == [], "unmoor has no such command"


def test_calls_are_found() -> None:
    assert ("CONTRIBUTING.md", "check") in find_calls("make")
    assert ("README.md", "plan") in find_calls("unmoor")


@pytest.mark.parametrize("pattern", [RULING, REPORT], ids=["rulings", "bug reports"])
def test_cited_numbers_are_documented(pattern: re.Pattern[str]) -> None:
    pages = [(tree.ROOT / name).read_text() for name in ("tests/rulings.md", "tests/cases.md")]
    listed = set(re.findall(r"^\| ([A-Z][0-9]{1,2}) \|", "\n".join(pages), re.MULTILINE))
    cited = {
        number: source.path for source in tree.sources() for number in pattern.findall(source.text)
    }

    missing = {number: path for number, path in cited.items() if number not in listed}
    assert missing == {}, (
        "tests/rulings.md and tests/reports.toml have no such row: add it, or cite another"
    )
