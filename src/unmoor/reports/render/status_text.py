"""Renders the status as one screen of text. The live page uses the same wording."""

import textwrap
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from itertools import chain
from typing import NamedTuple

import msgspec

from unmoor.analysis.diagnosis.gates import get_display_name
from unmoor.analysis.status.progress import INTERFERENCE
from unmoor.analysis.status.schema import (
    CommandStatus,
    HeldDrainStatus,
    HoldGroup,
    PoolStatus,
    ProblemKind,
    StatusReport,
)
from unmoor.analysis.status.setup import KARPENTER, UNMOOR
from unmoor.model.duration import format_rounded
from unmoor.model.formatting import escape_unprintable, format_names, pluralize
from unmoor.model.message import mentions
from unmoor.model.moment import rfc3339
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
from unmoor.snapshot.types import ClusterSnapshot
from unmoor.steps.verdict import Ends, Reason, Scope

WIDTH = 80
MAX_PARAGRAPH_LINES = 5
MAX_ORDINARY_WAIT_S = 15 * 60
"""A node's hold that ends by itself within this time needs no attention."""
PROBLEMS = "Problems"
MAX_NAME_CHARS = 24
_ENDS: dict[str, str] = {
    Ends.SOON: "ends soon",
    Ends.AT_TIME: "ends by itself",
    Ends.WITH_CAUSE: "ends with its cause",
    Ends.BY_USER: "until you act",
}


class Item(NamedTuple):
    """A problem, a command or a group of holds, as plain text."""

    heading: str
    text: str = ""
    remedy: str = ""


def print_status(
    snapshot: ClusterSnapshot, output: str, report: StatusReport, *, shows_all: bool
) -> None:
    if output == "json":
        print_json(msgspec.to_builtins(report) | {"input": snapshot.summary()})
    else:
        now = snapshot.moment.wall
        terminal.echo_lines(format_status(report, now, snapshot.source, shows_all=shows_all))


def format_status(
    report: StatusReport, now: datetime, source: str, *, shows_all: bool = False
) -> list[str]:
    limit = None if shows_all else MAX_PARAGRAPH_LINES
    controller, since = report.controller, report.controller.leader_since
    uptime = f", for {_format_span(since, now)}" if since else ""
    head = _wrap("", report.answer, limit)
    facts = ["", *_wrap("Controller: ", controller.message + uptime, limit and 2)]
    if report.webhook:
        facts += _wrap("Webhook:    ", report.webhook.message, limit)
    if controller.mode != "webhook":
        facts += _wrap("Prices:     ", controller.prices or "not reported by a controller", limit)
    as_of = f"As of {rfc3339(now.replace(microsecond=0))}, from {source}."
    waits = "" if shows_all else describe_waits(report, now)
    foot = ["", f"{waits}; --all shows it."] if waits else []
    foot += (*facts, *_wrap("", as_of, limit))
    holds = describe_holds(report, now, shows_all=shows_all)
    header, *rows = _format_pools(report.pools, None if shows_all else MAX_NAME_CHARS)
    commands = (_describe_command(command, now) for command in report.commands)
    drains = report.webhook.drains if report.webhook else ()
    sections = {
        PROBLEMS: [_format_item(item, limit) for item in describe_problems(report)],
        "Held drains": [_format_item(i, limit) for d in drains for i in _describe_drain(d, now)],
        header: [[row] for row in rows],
        "Running commands": [_format_item(item, limit) for item in commands],
        get_holds_title(report): [_format_item(i, limit) for i in holds],
    }
    sections = {title: blocks for title, blocks in sections.items() if blocks}
    counts = {title: len(blocks) for title, blocks in sections.items()}
    if not shows_all:
        wide = sum(g.scope == Scope.CLUSTER and not _is_ordinary(g, now) for g in report.holds)
        least = {get_holds_title(report): wide}
        counts = _fit(sections, least, terminal.HEIGHT - len(head) - len(foot))
    return [*head, *_format_sections(sections, counts), *foot]


def _is_ordinary(group: HoldGroup, now: datetime) -> bool:
    is_special = group.reason in {Reason.PAUSED, Reason.REPLACEMENT_FAILED, *INTERFERENCE}
    if group.ends != Ends.AT_TIME or group.scope != Scope.NODE or is_special:
        return group.ends == Ends.SOON
    return group.until is not None and (group.until - now).total_seconds() <= MAX_ORDINARY_WAIT_S


def describe_waits(report: StatusReport, now: datetime) -> str:
    """Sum up the holds that ``describe_holds`` leaves out, or return "" if there are none."""
    count = len({node for g in report.holds if _is_ordinary(g, now) for node in g.nodes})
    subject = f"{pluralize(count, 'node')} {'has' if count == 1 else 'have'}"
    return f"{subject} an ordinary wait that needs no action" if count else ""


def _fit(
    sections: dict[str, list[list[str]]], least: dict[str, int], height: int
) -> dict[str, int]:
    """Return how many blocks of each section fit. Those that ``least`` counts are always shown.

    Problems may fill half of the height first. Then the shortest section gets the next block.
    """
    counts, growing = {title: least.get(title, 0) for title in sections}, [*sections]
    while growing:
        used = {title: sum(map(len, sections[title][: counts[title]])) for title in growing}
        is_reserved = PROBLEMS in used and used[PROBLEMS] < height // 2
        title = PROBLEMS if is_reserved else min(used, key=used.__getitem__)
        more = counts | {title: counts[title] + 1}
        if more[title] > len(sections[title]) or len([*_format_sections(sections, more)]) > height:
            growing.remove(title)
        else:
            counts = more
    return counts


def _format_sections(sections: dict[str, list[list[str]]], counts: dict[str, int]) -> Iterator[str]:
    for title, blocks in sections.items():
        yield from ("", title, *chain.from_iterable(blocks[: counts[title]]))
        if omitted := len(blocks) - counts[title]:
            yield f"... and {omitted:,} more; --all lists them."


def get_holds_title(report: StatusReport) -> str:
    is_acting = any(pool.owner == UNMOOR for pool in report.pools)
    return "Holds" if is_acting else "Holds that would apply under unmoor"


def describe_problems(report: StatusReport) -> list[Item]:
    return [Item(problem.cause, remedy=problem.remedy) for problem in report.problems]


def describe_holds(report: StatusReport, now: datetime, *, shows_all: bool = False) -> list[Item]:
    """A long remedy, and the cause of a halt, are not repeated if a problem already has them."""
    given = {problem.remedy for problem in report.problems if len(problem.remedy) > WIDTH}
    has_halt = any(problem.kind == ProblemKind.ROLLOUT for problem in report.problems)
    items = []
    groups = (group for group in report.holds if shows_all or not _is_ordinary(group, now))
    for group in sorted(groups, key=lambda group: group.scope != Scope.CLUSTER):
        item = _describe_hold(group, now)
        if has_halt and group.reason == Reason.ROLLOUT_HALTED:
            item = Item(item.heading, remedy=f"see {PROBLEMS}")
        items.append(item._replace(remedy=f"see {PROBLEMS}") if item.remedy in given else item)
    return items


def _describe_hold(group: HoldGroup, now: datetime) -> Item:
    subject = f"{pluralize(len(group.nodes), 'node')} of " if group.nodes else ""
    subject += format_names(group.pools) if group.scope != "cluster" else "the cluster"
    methods = f" ({', '.join(group.methods)})" if group.nodes else ""
    end = _ENDS[group.ends]
    if group.until:
        at = f"{group.until.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
        latest = "" if group.ends == Ends.AT_TIME else " at the latest"
        end = f"ends in {_format_span(now, group.until)}{latest} ({at})"
    needs_place = group.scope == "node" and not mentions(group.cause, f"node {group.nodes[0]}")
    place = f"on {group.nodes[0]}, " if needs_place else ""
    example = "for example, " if group.is_example else ""
    heading = f"{get_display_name(group.rule)}: {subject}{methods}, {end}"
    return Item(heading, f"{example}{place}{group.cause}", group.remedy)


def _describe_command(command: CommandStatus, now: datetime) -> Item:
    age = f", for {_format_span(command.started_at, now)}" if command.started_at else ""
    heading = f"{command.name}: {command.action} of {format_names(command.nodes) or 'no node'}{age}"
    remedy = f"see unmoor explain disruption/{command.name}" if command.is_stalled else ""
    return Item(heading, command.message, remedy)


def _describe_drain(drain: HeldDrainStatus, now: datetime) -> list[Item]:
    end = f", and at most {_format_span(now, drain.until)} more" if drain.until else ""
    heading = f"{drain.message}: held for {_format_span(drain.since, now)}{end}"
    return [Item(heading, found.cause, found.remedy) for found in drain.causes]


def describe_owner(pool: PoolStatus) -> str:
    owner = "Karpenter" if pool.owner == KARPENTER else pool.owner
    return f"{owner}, observed" if pool.is_observed else owner


def _format_pools(pools: Sequence[PoolStatus], max_chars: int | None) -> list[str]:
    rows = [("POOL", "OWNER", "NODES", "DUE", "HELD", "LEAVING")]
    for pool in pools:
        name = escape_unprintable(pool.name)
        if max_chars and len(name) > max_chars:
            # Generated names tend to differ at their ends.
            name = f"{name[: max_chars // 2 - 3]}...{name[-(max_chars // 2) :]}"
        counts = (pool.nodes, pool.due, pool.held, pool.leaving)
        nodes, due, held, leaving = ("-" if count is None else str(count) for count in counts)
        rows.append((name, describe_owner(pool), nodes, due, held, leaving))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in rows]


def _format_item(item: Item, limit: int | None) -> list[str]:
    parts = zip(("- ", "  ", "  Fix: "), item, strict=True)
    return [line for prefix, text in parts for line in _wrap(prefix, text, limit)]


def _format_span(start: datetime, end: datetime) -> str:
    return format_rounded(max((end - start).total_seconds(), 0))


def _wrap(prefix: str, text: str, max_lines: int | None) -> list[str]:
    return textwrap.wrap(
        escape_unprintable(text),
        WIDTH,
        initial_indent=prefix,
        subsequent_indent=" " * len(prefix),
        break_on_hyphens=False,
        max_lines=max_lines,
    )
