"""Explanations, findings and the ledger as plain text: the answer first, details below.

Must not: say anything that the JSON does not.
"""

from __future__ import annotations

import textwrap
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from itertools import groupby

import click
import msgspec

from unmoor.app import shutdown_timeline
from unmoor.app.cli.command import print_json
from unmoor.app.survey import Survey
from unmoor.lifecycle.checking.finding import Finding
from unmoor.lifecycle.explaining.document import Explanation, Gate, Result, Section, Unplaced
from unmoor.lifecycle.explaining.history import Entry, Totals
from unmoor.lifecycle.explaining.shutdown import ShutdownExplanation
from unmoor.lifecycle.explaining.vocabulary import money
from unmoor.model.duration import format_duration
from unmoor.model.moment import rfc3339
from unmoor.model.money import usd
from unmoor.model.wording import counted, joined, named
from unmoor.policy.verdict import Reason

WIDTH = 100
FINDINGS_SHOWN = 5
"""Of one rule, unless all are asked for."""
_NOT_TRIGGERED = {Reason.NOT_CONFIGURED, Reason.NOT_EXPIRED, Reason.NOT_DRIFTED, Reason.NOT_EMPTY}


def show(survey: Survey, output: str, report: object, lines: Iterable[str]) -> None:
    """Print ``report`` as JSON or ``lines`` as text, with what is known about the input."""
    if output == "json":
        print_json(msgspec.to_builtins(report) | {"input": survey.summary()})
        return
    head = [] if survey.is_safe else ["The input is incomplete: see the notes at the end.", ""]
    prices, warnings = f"; prices: {survey.prices}", survey.warnings()
    if isinstance(report, ShutdownExplanation):
        prices, warnings = "", [one for one in warnings if one not in survey.price_notes]
    source = f"As of {rfc3339(survey.moment.wall)}, from {survey.source}{prices}."
    notes = [line for one in warnings for line in _wrapped("Note: ", one)]
    for line in (*head, *lines, "", source, *notes):
        click.echo("".join(char if char.isprintable() else "?" for char in line))


def _wrapped(head: str, text: str) -> list[str]:
    return textwrap.wrap(
        text,
        WIDTH,
        initial_indent=head,
        subsequent_indent=" " * len(head),
        break_long_words=False,
        break_on_hyphens=False,
    )


def of_explanation(found: Explanation, now: datetime) -> Iterator[str]:
    """Yield the lines of an explanation."""
    yield from _wrapped("", found.answer)
    if isinstance(found, ShutdownExplanation) and found.schedule is not None:
        yield from ("", *shutdown_timeline.lines(found.schedule))
    if found.because:
        yield from ("", "Why")
    for gate in found.because:
        yield from _gate("  - ", f"{gate.name}: {gate.message}", gate, now)
    for pod in found.unplaced:
        yield from _unplaced(pod)
    yield from ("", f"About {found.object}") if found.facts else ()
    for name, text in found.facts.items():
        yield from _wrapped(f"  {name:<13} ", text)
    width = max((len(gate.name) for one in found.sections for gate in one.gates), default=0)
    for section in (one for one in found.sections if one.gates):
        yield from _section(section, width, now)
    if found.moves:
        yield from ("", "Where the pods would go")
    for to in sorted(set(found.moves.values())):
        yield f"  {to}"
        yield from _wrapped("    ", joined(pod for pod, at in found.moves.items() if at == to))


def _section(section: Section, width: int, now: datetime) -> Iterator[str]:
    yield from ("", section.title)
    for result, gates in groupby(section.gates, key=lambda one: one.result):
        if result is Result.SKIP:
            yield from _wrapped("  -       ", f"not reached: {joined(one.name for one in gates)}")
        else:
            for gate in gates:
                word = result.upper() if result is Result.REFUSE else str(result)
                word = "no" if gate.reason in _NOT_TRIGGERED else word
                yield from _gate(f"  {word:<8}{gate.name:<{width}}  ", gate.message, gate, now)


def _gate(head: str, text: str, gate: Gate, now: datetime) -> Iterator[str]:
    yield from _wrapped(head, text)
    indent = " " * len(head)
    for label, at in (("Since", gate.since), ("Lapses", gate.until)):
        if at is not None:
            span = format_duration(round(abs((at - now).total_seconds())))
            yield f"{indent}{label}: {rfc3339(at)} ({f'in {span}' if at > now else f'{span} ago'})"
    yield from _wrapped(f"{indent}To lift it: ", gate.remedy)


def _unplaced(pod: Unplaced) -> Iterator[str]:
    if not pod.destinations:
        yield f"  Closest destinations: unmoor explain pod/{pod.pod}"
        return
    yield from ("", f"Closest destinations for {pod.pod}, and what is missing there")
    for one in pod.destinations:
        yield f"  {one.destination}"
        for missing in one.missing:
            yield from _wrapped("    - ", missing.message)
    counts = (f"{count:,} by {name}" for name, count in pod.nodes_refusing.items())
    yield from _wrapped("  Nodes ruled out: ", joined(counts))


def of_findings(found: Sequence[Finding], *, shows_all: bool) -> Iterator[str]:
    """Yield a summary, then the findings, which are in the order of their rules."""
    severities = Counter(one.severity for one in found)
    said = joined(counted(count, str(severity)) for severity, count in severities.items())
    yield f"Found {said}." if found else "No problems found."
    groups = [list(some) for _, some in groupby(found, key=lambda one: one.rule)]
    yield from (f"  {len(some):>5}  {some[0].severity:<8} {some[0].rule}" for some in groups)
    for some in groups:
        shown = some if shows_all else some[:FINDINGS_SHOWN]
        for one in shown:
            yield from ("", f"{one.severity.upper()} {one.object} [{one.rule}]")
            parts = {"Why:": one.why, "Cost:": one.cost, "Nodes:": named(one.nodes)}
            for label, text in (parts | {"Fix:": one.fix}).items():
                yield from _wrapped(f"  {label:<7}", text)
        if more := len(some) - len(shown):
            yield from ("", f"... and {more:,} more of {some[0].rule}; --all lists them.")


def of_history(entries: Sequence[Entry], totals: Totals) -> Iterator[str]:
    """Yield the totals, then a table of the commands."""
    if not entries:
        yield "No commands are recorded. A running unmoor keeps each as a Disruption object."
        return
    yield (
        f"{totals.succeeded} of {counted(len(entries), 'command')} succeeded: "
        f"{counted(totals.nodes_removed, 'node')} removed, "
        f"{counted(totals.pods_moved, 'pod')} moved."
    )
    if totals.without_real_saving < totals.succeeded:
        yield f"Real saving: {money(totals.real_saving_per_hour)}."
    if totals.without_real_saving:
        yield f"No real saving is recorded for {counted(totals.without_real_saving, 'command')}."
    if totals.compared:
        yield (
            f"Where a saving was predicted ({counted(totals.compared, 'command')}): "
            f"{usd(totals.compared_predicted_per_hour)} USD/h predicted, "
            f"{usd(totals.compared_real_per_hour)} USD/h real."
        )
    head = ("STARTED", "NAME", "PHASE", "TOOK", "NODES", "PODS", "PREDICTED", "REAL")
    rows = [head, *map(_row, entries)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    yield ""
    yield from ("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows)
    yield "PODS: moved (predicted). Savings in USD/h. More: unmoor explain disruption/NAME"
    for one in entries:
        yield from _wrapped(f"{one.name}: ", one.message)
        if one.unplaced_pods:
            words = f"a node launched for {named(one.unplaced_pods)} would not be counted in REAL"
            yield from _wrapped(f"{one.name}: ", words)


def _row(one: Entry) -> tuple[str, ...]:
    savings = (one.predicted_saving_per_hour, one.real_saving_per_hour)
    nodes = len(one.nodes)
    return (
        rfc3339(one.started_at) if one.started_at else "-",
        one.name,
        one.phase,
        "-" if one.duration_seconds is None else format_duration(round(one.duration_seconds)),
        f"{nodes - len(one.left_out)} of {nodes}" if one.left_out else str(nodes),
        f"{'-' if one.pods_moved is None else one.pods_moved} ({one.predicted_pods_moved})",
        *("-" if amount is None else usd(amount) for amount in savings),
    )
