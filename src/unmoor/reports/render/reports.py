"""Renders explanations and findings as text, with the same content as the JSON."""

import math
import shutil
import textwrap
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from itertools import accumulate, chain, groupby

import msgspec

from unmoor.analysis.check import applications
from unmoor.analysis.check.finding import Finding
from unmoor.analysis.diagnosis.schema import (
    Explanation,
    GateCheck,
    GateResult,
    GateSection,
    UnschedulablePod,
)
from unmoor.analysis.explain.shutdown import ShutdownExplanation
from unmoor.model.core.meta import JSON
from unmoor.model.duration import format_duration
from unmoor.model.formatting import (
    format_names,
    format_price_book,
    join_limited,
    pluralize,
)
from unmoor.model.moment import rfc3339
from unmoor.policy.shutdown.schedule import ScheduledPod, ShutdownSchedule
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
from unmoor.reports.render.plan_wording import RISK_PHRASES
from unmoor.snapshot.types import ClusterSnapshot

MIN_WIDTH = 60
MAX_WIDTH = 100
MAX_FINDINGS_PER_RULE = 5
"""Applies unless ``--all`` is given."""
MIN_BRIEF_LINES = 26
"""Notes on the input leave at least this much of the screen to the explanation of a node."""
MAX_BRIEF_RISKS = 2
"""Without ``-v``, further pods with the same kind of risk are only named."""
_BAR_WIDTH = 30


def print_report(
    snapshot: ClusterSnapshot, output: str, report: object, lines: Iterable[str]
) -> None:
    """Print ``report`` as JSON or ``lines`` as text, followed by notes on the input."""
    source = _describe_source(snapshot, report)
    if output == "json":
        print_json(msgspec.to_builtins(report) | {"input": source})
    else:
        head, foot = _format_source(source)
        terminal.echo_lines(chain(head, lines, *foot))


def _describe_source(snapshot: ClusterSnapshot, report: object) -> JSON:
    prices, warnings = format_price_book(snapshot.prices), snapshot.warnings()
    if isinstance(report, ShutdownExplanation):
        prices, warnings = ("", [w for w in warnings if w not in snapshot.price_notes])
    return snapshot.summary() | {"pricesText": prices, "warnings": warnings}


def print_explanation(
    snapshot: ClusterSnapshot, output: str, explanation: Explanation, *, is_brief: bool = False
) -> None:
    """Print an explanation. The text is rendered from the JSON, so it can hold no other facts."""
    decoded = msgspec.convert(msgspec.to_builtins(explanation), type(explanation))
    now = snapshot.moment.wall
    if output == "json" or not is_brief:
        print_report(snapshot, output, explanation, format_explanation(decoded, now))
        return
    head, foot = _format_source(_describe_source(snapshot, explanation))
    causes, details = [*_list_brief_causes(decoded, now)], [*_list_brief_details(decoded, now)]
    risks = [*_format_risks(decoded, MAX_BRIEF_RISKS)]  # They are never left out.
    height = terminal.HEIGHT - len(head) - len(risks) - 2  # The hint takes two lines.
    room = max(height - sum(map(len, foot)), MIN_BRIEF_LINES - len(risks))
    body = _take_blocks([*causes, *details], room)
    notes = _take_blocks(foot, height - len(body))
    omitted = sum(map(len, (*causes, *details, *foot))) - len(body) - len(notes)
    end_of_causes = sum(map(len, causes))
    body = [*body[:end_of_causes], *risks, *body[end_of_causes:]]
    more = f"{pluralize(omitted, 'more line')} and " if omitted else ""
    terminal.echo_lines((*head, *body, "", f"Add -v to see {more}the checks that passed.", *notes))


def _take_blocks(blocks: Sequence[list[str]], height: int) -> list[str]:
    """Return the lines of the leading blocks that fit, and always those of the first."""
    count = sum(total <= height for total in accumulate(map(len, blocks)))
    return [*chain.from_iterable(blocks[: max(count, 1)])]


def _format_source(source: JSON) -> tuple[list[str], list[list[str]]]:
    """Return the lines before a report, and the paragraphs after it."""
    head = [] if source["isSafe"] else ["The input is incomplete: see the notes at the end.", ""]
    prices = f"; prices: {source['pricesText']}" if source["pricesText"] else ""
    origin = f"As of {source['at']}, from {source['source']}{prices}."
    return head, [["", *wrap("", origin)], *(wrap("Note: ", note) for note in source["warnings"])]


def wrap(prefix: str, text: str) -> list[str]:
    columns = shutil.get_terminal_size((MAX_WIDTH, 0)).columns
    return textwrap.wrap(
        text,
        min(max(columns, MIN_WIDTH), MAX_WIDTH),
        initial_indent=prefix,
        subsequent_indent=" " * len(prefix),
        break_long_words=False,
        break_on_hyphens=False,
    )


def format_explanation(explanation: Explanation, now: datetime) -> Iterator[str]:
    yield from wrap("", explanation.answer)
    if isinstance(explanation, ShutdownExplanation) and explanation.schedule is not None:
        yield from ("", *_format_shutdown_timeline(explanation.schedule))
    yield from chain.from_iterable(_format_reasons("Why", explanation.because, now))
    yield from _format_risks(explanation, None)
    for pod in explanation.unplaced:
        yield from _format_unschedulable(pod)
    yield from _format_facts(explanation)
    width = max((len(g.name) for s in explanation.sections for g in s.gates), default=0)
    for section in (section for section in explanation.sections if section.gates):
        yield from _format_section(section, width, now)
    yield from _format_moves(explanation)


def _list_brief_causes(explanation: Explanation, now: datetime) -> Iterator[list[str]]:
    """Yield the answer and its reasons, the most important first and each message once."""
    yield wrap("", explanation.answer)
    reasons = {(gate.message, gate.remedy): gate for gate in reversed(explanation.because)}
    distinct = [gate for gate in explanation.because if reasons[gate.message, gate.remedy] is gate]
    yield from _format_reasons("Why", sorted(distinct, key=lambda g: g.status == "n/a"), now)


def _list_brief_details(explanation: Explanation, now: datetime) -> Iterator[list[str]]:
    """Yield the rest, except for the risks and the checks that passed."""
    shown = {gate.message for gate in explanation.because}
    others = {
        gate.message: _name_after_method(section, gate)
        for section in explanation.sections
        for gate in section.gates
        if gate.status in {"BLOCKED", GateResult.INFO} and gate.message not in shown
    }
    yield from _format_reasons("Also", others.values(), now)
    yield from ([*_format_unschedulable(pod)] for pod in explanation.unplaced)
    yield [*_format_facts(explanation)]
    yield [*_format_moves(explanation)]


def _name_after_method(section: GateSection, gate: GateCheck) -> GateCheck:
    """Without its method, a failure would seem to contradict an answer about another one."""
    is_failure = section.method and gate.status == "BLOCKED"
    return msgspec.structs.replace(gate, name=section.method) if is_failure else gate


def _format_risks(explanation: Explanation, limit: int | None) -> Iterator[str]:
    """Name every risk and its pod, and give the details of the first ``limit`` of each kind."""
    if explanation.risks:
        yield from ("", "Risks if it is removed")
    for kind, phrase in RISK_PHRASES.items():
        risks = [risk for risk in explanation.risks if risk.kind == kind]
        for risk in (detailed := risks[:limit]):
            yield from wrap("  ! ", f"{phrase} ({risk.pod}): {risk.message}")
        if others := risks[len(detailed) :]:
            yield from wrap("  ! ", f"{phrase} (also {', '.join(risk.pod for risk in others)})")


def _format_reasons(title: str, gates: Iterable[GateCheck], now: datetime) -> Iterator[list[str]]:
    for index, gate in enumerate(gates):
        lines = _format_gate("  - ", f"[{gate.name}] {gate.message}", gate, now)
        yield [*lines] if index else ["", title, *lines]


def _format_facts(explanation: Explanation) -> Iterator[str]:
    yield from ("", f"About {explanation.object}") if explanation.facts else ()
    for name, text in explanation.facts.items():
        yield from wrap(f"  {name:<13} ", text)


def _format_moves(explanation: Explanation) -> Iterator[str]:
    if explanation.moves:
        yield from ("", "Planned pod destinations")
    for dest in sorted(set(explanation.moves.values())):
        yield from wrap("  ", dest)
        yield from wrap(
            "    ", join_limited(pod for pod, target in explanation.moves.items() if target == dest)
        )


def _format_section(section: GateSection, width: int, now: datetime) -> Iterator[str]:
    yield from ("", section.title)
    for result, gates in groupby(section.gates, key=lambda gate: gate.result):
        if result is GateResult.SKIP:
            yield from wrap(
                "  -       ", f"not evaluated: {join_limited(gate.name for gate in gates)}"
            )
        else:
            for gate in gates:
                yield from _format_gate(
                    f"  {gate.status:<8}{gate.name:<{width}}  ", gate.message, gate, now
                )


def _format_gate(prefix: str, text: str, gate: GateCheck, now: datetime) -> Iterator[str]:
    yield from wrap(prefix, text)
    indent = " " * len(prefix)
    for label, at in (("Since", gate.since), ("Until", gate.until)):
        if at is not None:
            days, rest_s = divmod(round(abs((at - now).total_seconds())), 86_400)
            span = f"{days}d{rest_s // 3600}h" if days else format_duration(rest_s)
            yield f"{indent}{label}: {rfc3339(at)} ({f'in {span}' if at > now else f'{span} ago'})"
    yield from wrap(f"{indent}Fix: ", gate.remedy)


def _format_unschedulable(pod: UnschedulablePod) -> Iterator[str]:
    if not pod.destinations:
        yield from wrap("  ", f"Closest destinations: unmoor explain pod/{pod.pod}")
        return
    yield from ("", *wrap("", f"Closest destinations for {pod.pod}, and why each does not fit"))
    for option in pod.destinations:
        yield from wrap("  ", option.destination)
        for missing in option.missing:
            yield from wrap("    - ", missing.message)
    counts = (f"{count:,} by {name}" for name, count in pod.nodes_refusing.items())
    yield from wrap("  Nodes filtered out: ", join_limited(counts))


def _format_shutdown_timeline(schedule: ShutdownSchedule) -> Iterator[str]:
    """Yield a chart with one bar per pod, for the case that every phase takes its whole period."""
    yield "Worst-case timeline (# grace period, x beyond logind's limit)"
    yield f"  0s{f'{schedule.total_s}s':>{_BAR_WIDTH}}"
    for number, phase in enumerate(schedule.phases, start=1):
        title = f"phase {number}, " + (
            "lowest priorities" if number == 1 else f"priority {phase.priority} and up"
        )
        if not phase.pods:
            yield f"  |{'':{_BAR_WIDTH}}|  {title}: no pods, skipped"
            continue
        start_s = phase.starts_by_s
        span = f"{start_s}s to {start_s + phase.period_s}s"
        yield f"  |{_draw_bar(schedule, start_s, phase.period_s, '-')}|  {title}: {span}"
        for pod in phase.pods:
            bar = _draw_bar(schedule, start_s, pod.grace_s, "#")
            yield f"  |{bar}|    {_format_bar_label(pod)}"


def _draw_bar(schedule: ShutdownSchedule, start_s: int, length_s: int, char: str) -> str:
    def column(seconds: float) -> float:
        return seconds * _BAR_WIDTH / max(schedule.total_s, 1)

    end_s, limit_s = start_s + length_s, schedule.limit_s
    limit_column = int(column(limit_s)) if limit_s is not None and limit_s < end_s else _BAR_WIDTH
    filled = range(int(column(start_s)), math.ceil(column(end_s)) if length_s else 0)
    return "".join(
        (char if cell < limit_column else "x") if cell in filled else " "
        for cell in range(_BAR_WIDTH)
    )


def _format_bar_label(pod: ScheduledPod) -> str:
    requested = f" of {pod.requested_grace_s}s" if pod.is_shortened else ""
    warning = ", CUT OFF" if pod.is_shortened or pod.is_cut_off else ""
    return f"{pod.namespace}/{pod.name}: {pod.grace_s}s{requested}{warning}"


def format_findings(findings: Sequence[Finding], *, show_all: bool) -> Iterator[str]:
    """Yield a summary, then the findings, which must be grouped by rule."""
    severities = Counter(finding.severity for finding in findings)
    summary = join_limited(pluralize(n, str(severity)) for severity, n in severities.items())
    yield f"Found {summary}." if findings else "No problems found."
    brief = [f for f in findings if f.rule in applications.TEXTS and not show_all]
    detailed = (finding for finding in findings if finding not in brief)
    groups = [list(group) for _, group in groupby(detailed, key=lambda finding: finding.rule)]
    yield from (f"  {len(group):>5}  {group[0].severity:<8} {group[0].rule}" for group in groups)
    for group in groups:
        shown = group if show_all else group[:MAX_FINDINGS_PER_RULE]
        for finding in shown:
            yield from ("", f"{finding.severity.upper()} {finding.object} [{finding.rule}]")
            parts = {
                "Why:": finding.why,
                "Impact:": finding.cost,
                "Nodes:": format_names(finding.nodes),
                "All:": ", ".join(finding.workloads or ()) if show_all else "",
            }
            for label, text in (parts | {"Fix:": finding.fix}).items():
                yield from wrap(f"  {label:<8}", text)
        if omitted := len(group) - len(shown):
            yield from ("", f"... and {omitted:,} more of {group[0].rule}; --all lists them.")
    if brief:
        yield ""
    for line in format_application_findings(brief):
        text = line.lstrip()
        yield from wrap(line.removesuffix(text), text)


def format_application_findings(findings: Sequence[Finding]) -> Iterator[str]:
    """Yield two unwrapped lines for each rule, however many workloads it has found."""
    if findings:
        yield "A drain cannot fix these (`unmoor check --all` names every workload):"
    for finding in findings:
        (cause, fix), (first, *others) = (
            applications.TEXTS[finding.rule],
            finding.workloads or ("",),
        )
        subject = f"{first} and {len(others):,} more" if others else first
        yield f"{finding.severity.upper()} {subject} [{finding.rule}]"
        yield f"  {cause[0].upper()}{cause[1:]}: {finding.cost}. Fix: {fix}."
