"""Renders a plan as Markdown, for a pull request or a chat.

Every word that is not a plain word or number goes into a code span. Backslashes would not be
enough, because GitHub and chat tools also turn unformatted text into links, mentions and emoji.
"""

import re
from collections.abc import Iterator, Sequence

from unmoor.analysis.plan.schema import PlanDocument
from unmoor.model.formatting import pluralize
from unmoor.reports.render import plan_details, plan_summary
from unmoor.reports.render.plan_wording import Section, escape_unprintable, list_warnings

MAX_LISTED = 10
"""The most names and warnings in a list, unless the output is verbose."""
_WORD = re.compile(r'([("]?)(.+?)([.,:;)"]{0,3})')
_PLAIN = re.compile(r"[A-Za-z]+(['-][A-Za-z]+)*|[0-9][0-9,.:-]*[%a-z]?|USD/h")
_QUOTED_OR_WORD = re.compile(r"'(?:[^'\\]|\\.)*'(?!\w)\S*|(\S+)")
_LIST_MARKER = re.compile(r"^([0-9]+)([.)])(?= |$)")


def render_markdown(plan: PlanDocument, *, is_verbose: bool) -> str:
    """Return the summary, followed by the details if ``is_verbose``."""
    summary = plan_summary.summarize(plan, None if is_verbose else MAX_LISTED)
    header, *rows = plan_summary.COST_HEADERS, *(row.cells for row in summary.costs)
    table = (header, ("---", *("--:" for _ in header[1:])), *rows)
    blocks = [
        f"## {quote(summary.title)}",
        f"**{quote(summary.headline)}** {quote(summary.comparison)}".rstrip(),
        *(f"> **Caution:** {quote(caution)}" for caution in summary.cautions),
        "\n".join(f"| {' | '.join(cells)} |" for cells in table),
        *(block for section in summary.sections for block in _render_section(section)),
        quote(summary.footer),
    ]
    if is_verbose:
        blocks += (
            b for section in plan_details.list_details(plan) for b in _render_section(section)
        )
    elif warnings := [w for w in list_warnings(plan) if w not in summary.cautions]:
        blocks += _render_warnings(warnings)
    return "\n\n".join(blocks)


def _render_warnings(warnings: Sequence[str]) -> Iterator[str]:
    yield "### Warnings"
    yield "\n".join(f"- {quote(warning)}" for warning in warnings[:MAX_LISTED])
    if omitted := warnings[MAX_LISTED:]:
        yield quote(f"Add -v for {pluralize(len(omitted), 'more warning')}.")


def _render_section(section: Section) -> Iterator[str]:
    yield f"### {quote(section.heading)}"
    if section.text:
        yield quote(section.text)
    lines = []
    for number, entry in enumerate(section.entries, 1):
        marker = f"{number}. " if section.is_numbered else "- "
        lines.append(marker + quote(entry.text))
        last_label = ""
        for label, text in entry.rows:
            last_label = label or last_label
            prefix = f"{last_label}: " if last_label else ""
            lines.append(f"{' ' * len(marker)}- {prefix}{quote(text)}")
    if lines:
        yield "\n".join(lines)


def quote(text: str) -> str:
    """Return Markdown for one line that displays ``text`` literally."""
    quoted = " ".join(map(_quote_word, _split_words(escape_unprintable(text))))
    return _LIST_MARKER.sub(r"\1\\\2", quoted)


def _split_words(text: str) -> Iterator[str]:
    """Split at spaces, but keep a quoted value, a JSON value or a command in backticks together."""
    group: list[str] = []
    depth = backticks = 0
    for match in _QUOTED_OR_WORD.finditer(" ".join(text.split())):
        group.append(match[0])
        word = match[1] or ""  # The brackets in a quoted value may be unbalanced.
        depth += sum(map(word.count, "[{")) - sum(map(word.count, "]}"))
        backticks += word.count("`")
        if depth <= 0 and backticks % 2 == 0:
            yield " ".join(group)
            group, depth = [], 0
    yield from group


def _quote_word(word: str) -> str:
    match = _WORD.fullmatch(word)
    assert match is not None
    before, core, after = match.groups()
    if _PLAIN.fullmatch(core):
        return word
    fence = "`" * (1 + max(map(len, re.findall("`+", core)), default=0))
    padding = " " if "`" in core else ""
    return f"{before}{fence}{padding}{core}{padding}{fence}{after}"
