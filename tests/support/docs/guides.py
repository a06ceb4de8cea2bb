"""Finds the shell blocks of the README and the guides, and how a test runs each of them."""

import re
import textwrap
from typing import NamedTuple

from tests.tidy import tree

BLOCK = re.compile(
    r"(?:^ *<!-- (?P<note>[^\n]*) -->\n)?^ *```(?:sh|bash|console)\n(?P<commands>.*?)^ *```$",
    re.MULTILINE | re.DOTALL,
)
TOUR = "docs/tour.md"
TUTORIALS = ("docs/adopt/rehearse.md", TOUR)
"""These pages start a simulated cluster, and hack/docs/tutorial.py runs them."""
EXITS_WITH_1 = "test: exits with 1"
INSTALLS = "test: installs from the package index"
DRAINS = "test: drains the simulated cluster"
SIGNS = "test: needs a cluster that signs certificates"
BARE_METAL = "test: needs nodes with BMCs"
ON_NODE = "test: runs as root on a node"
IMAGES = "test: needs a cloud with images"
NOT_RUN = "not run: "


class ShellBlock(NamedTuple):
    note: str
    """The comment on the line before the block, or an empty string."""
    commands: str


def list_pages():
    """Return the README and the guides. The commands in performance.md are benchmarks."""
    pages = (tree.ROOT / "README.md", *sorted(tree.ROOT.glob("docs/**/*.md")))
    return [tree.relative(page) for page in pages if page.name != "performance.md"]


def parse_blocks(text):
    return [
        ShellBlock(match["note"] or "", textwrap.dedent(match["commands"]))
        for match in BLOCK.finditer(text)
    ]


def find_blocks(page, *notes):
    """Return the page's blocks that have one of these comments and are not part of a tutorial."""
    text = "" if page in TUTORIALS else (tree.ROOT / page).read_text()
    return [block for block in parse_blocks(text) if block.note in notes]
