"""The README and the manual stay short, and their first pages need few of unmoor's own terms."""

import re

import pytest

from tests.tidy import tree

README = (tree.ROOT / "README.md").read_text()
WEBHOOK_PAGES = ("evaluate/impact.md", "disruption/webhook.md", "disruption/workloads.md")
"""These are all that a user of only the webhook needs."""
LINK_TARGET = re.compile(r"\]\([^)]*\)")


def find_terms(text, *stems):
    return re.findall(rf"\b(?:{'|'.join(stems)})\w*", LINK_TARGET.sub("]", text), re.IGNORECASE)


def list_headings(text):
    return re.findall(r"^## (\d\. .*)", text, re.MULTILINE)


def test_the_readme_has_at_most_700_words():
    assert len(README.split()) <= 700


def test_the_manual_is_shorter_than_that_of_0_9_0():
    files = (*tree.ROOT.glob("*.md"), *tree.ROOT.glob("docs/**/*.md"))

    assert sum(len(file.read_text().split()) for file in files) < 63_600


def test_the_readme_and_the_manual_have_the_same_three_steps():
    steps = list_headings(README)

    assert len(steps) == 3
    assert list_headings((tree.ROOT / "docs/README.md").read_text()) == steps


def test_the_readme_needs_no_term_but_the_floor_before_its_table():
    before, _ = README.split("| --- |")
    stems = ("adopt", "bake", "beside", "canar", "command", "halt", "hold", "patience", "surg")

    assert find_terms(before, *stems, "breaker", "held", "repack", "standalone") == []


@pytest.mark.parametrize("page", WEBHOOK_PAGES)
def test_the_pages_of_the_webhook_leave_out_what_only_pools_need(page):
    text = (tree.ROOT / "docs" / page).read_text()

    assert find_terms(text, "pool", "nodepool", "command", "budget", "adopt") == []
