"""docs/cases.md: upstream test cases, documented behaviour and bug reports, each with its test."""

import tomllib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from hack.markup import code, plain, table

ROOT = Path(__file__).resolve().parents[1]
LISTED = (
    ("sentences", "sentence", "What the pages say", ("line", "what it says")),
    ("reports", "failure", "What fails", ("spec", "what fails", "what becomes of it")),
    ("reports", "report", "Bug reports", ("#", "report", "what is right")),
)


def lines() -> Iterator[str]:
    """Test cases of Karpenter v0.30 (T), of today's (V) and of Kubernetes' node shutdown (ids with
    a hyphen), in our words: a test here, or left out with a code and a reason.
    R-numbers are [rulings](rulings.md).
    """
    cases = tomllib.loads((ROOT / "tests/cases.toml").read_text())["case"]
    status = [one["status"].partition(" ")[0].partition(":") for one in cases]
    left_out = [name for kind, _, name in status if kind == "excluded"]
    run = len(cases) - len(left_out)
    yield from ("", f"**{run} of {len(cases)} run: {100 * run / max(len(cases), 1):.0f} %.**")
    yield from (f"- {count} {code(name)}" for name, count in sorted(Counter(left_out).items()))
    yield from table(
        ("case", "what it says", "here"),
        ((one["id"], plain(one["summary"]), where(one["status"])) for one in cases),
    )
    for file, kind, title, head in LISTED:
        listed = tomllib.loads((ROOT / f"tests/{file}.toml").read_text())[kind]
        yield from ("", f"## {title}")
        rows = [tuple(one.values()) for one in listed]
        yield from table((*head, "here"), ((*map(plain, row[:-1]), where(row[-1])) for row in rows))


def where(status: str) -> str:
    if not status.startswith("test:"):
        name, _, why = status.removeprefix("excluded:").partition(" ")
        return f"left out, {code(name)}" + (f": {plain(why)}" if why else "")
    path, _, test = status.removeprefix("test:").partition("::")
    return f"[`{test}`](../{path})"
