"""``unmoor check``: a read-only linter for configuration that harms node disruption."""

from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import Any
lazy import asyncio

import click
from msgspec.structs import replace

from unmoor.app.cli.options import CliCommand, output_option
from unmoor.app.cli.shutdown_options import override_options
from unmoor.app.cli.source_options import (
    SourceOptions,
    read_snapshot,
    set_option,
    source_options,
    status_line,
)
from unmoor.errors import Failure
lazy from unmoor.analysis.check.adoption import HandoverFacts
lazy from unmoor.analysis.check.finding import Finding
lazy from unmoor.analysis.check.rules import RULES
lazy from unmoor.analysis.check.runner import run_checks
lazy from unmoor.analysis.shutdown_preview import ShutdownOverrides
lazy from unmoor.analysis.status.webhook import is_protecting
lazy from unmoor.app.adoption_check import read_facts
lazy from unmoor.app.connect import connect
lazy from unmoor.reports.render import reports
lazy from unmoor.runtime.clock import SystemClock, wall_time
lazy from unmoor.snapshot.loader import consolidation_hint, controller_note, without_gc
lazy from unmoor.snapshot.types import ClusterSnapshot

_LEVELS = ("never", "error", "warning", "info")
_MANIFESTS_NOTE = (
    "the input has only manifests, so nodes, pods and their PDBs were not checked; to check them "
    "too, put --from with a dump before the manifests"
)


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor check",
        "unmoor check --from cluster.json.gz --fail-on warning -o json",
        "unmoor check --from nodepools/ --from values.yaml",
        "unmoor check --ignore 'pod-without-owner:pod/default/*'",
    ),
)
@click.option(
    "--fail-on",
    type=click.Choice(_LEVELS),
    default="error",
    show_default=True,
    help="Exit with 1 on a finding of this severity or higher.",
)
@click.option(
    "--ignore",
    multiple=True,
    metavar="RULE[:OBJECT]",
    help="Skip a rule, or its findings for matching objects (* is a wildcard). May be repeated.",
)
@click.option("--all", "shows_all", is_flag=True, help="Print every finding and every workload.")
@source_options
@set_option
@override_options
@output_option
def check(
    source: SourceOptions, output: str, fail_on: str, ignore: tuple[str, ...], **kwargs: Any
) -> None:
    """Find PDBs, pods and NodePools that block or harm node disruption.

    Each finding names the object, why it is a problem, its impact and how to fix it. Incomplete
    input counts as an error. Read-only.

    Given only manifests of NodePools and node classes, or the chart's values file, it checks those,
    as a step in CI.

    For Karpenter's NodePools, the rules that begin with adopt- list what `unmoor adopt` would.

    Shutdown checks use the configuration that each node's agent reports, or --config and the
    shutdown flags for all nodes.
    """
    for rule in (pattern.partition(":")[0] for pattern in ignore):
        if rule not in RULES:
            raise click.UsageError(f"--ignore: unknown rule {rule!r}; use {', '.join(RULES)}")
    with without_gc(), status_line() as progress:
        snapshot = read_snapshot(source, edits=kwargs["edits"])
        if snapshot.is_manifests:
            snapshot = _without_cluster(snapshot)
        overrides: ShutdownOverrides = kwargs["overrides"]
        view, facts = snapshot.store.freeze(), _read_handover_facts(source, snapshot)
        facts = replace(
            facts,
            is_old_dump=snapshot.is_old_dump,
            has_webhook=is_protecting(snapshot.installation, snapshot.moment.wall),
            has_price_list=bool(source.prices),
            chart_forbids_surge=snapshot.chart_forbids_surge,
        )
        all_findings = run_checks(view, snapshot.moment, ignore, progress, overrides, facts)
    findings = [
        f
        for f in all_findings
        if not any(fnmatchcase(f"{f.rule}:{f.object}", pattern) for pattern in ignore)
    ]
    is_failing = any(_LEVELS.index(f.severity) <= _LEVELS.index(fail_on) for f in findings)
    is_incomplete = not snapshot.is_safe and fail_on != "never"
    counts = {level: sum(f.severity == level for f in findings) for level in _LEVELS[1:]}
    report = {"findings": findings, "counts": counts, "passed": not (is_failing or is_incomplete)}
    lines = list(reports.format_findings(findings, show_all=kwargs["shows_all"]))
    if is_incomplete and not findings:
        lines = ["The check fails: the input has no findings, but is incomplete."]
    snapshot = replace(snapshot, notes=(*snapshot.unchecked, *snapshot.notes))
    reports.print_report(_without_repeats(snapshot, all_findings), output, report, lines)
    if is_failing:
        raise click.exceptions.Exit(1)
    if is_incomplete:
        raise Failure("the input is incomplete, so the check cannot pass; use unmoor dump")


def _without_repeats(snapshot: ClusterSnapshot, findings: Sequence[Finding]) -> ClusterSnapshot:
    """Return the snapshot without the warnings about its input that are also findings."""
    found = {(f.object, text) for f in findings for text in (f.why, f"{f.why}; {f.fix}")}
    others = (s for s in snapshot.left_out if not s.is_safe or (s.object, s.problem) not in found)
    notes = tuple(note for note in snapshot.notes if note not in snapshot.unserved_notes)
    return replace(snapshot, left_out=tuple(others), notes=notes)


def _without_cluster(snapshot: ClusterSnapshot) -> ClusterSnapshot:
    """Return the snapshot of manifests as of now, without the notes on a cluster that it lacks."""
    hints = map(consolidation_hint, snapshot.karpenter_pools)
    irrelevant = {controller_note(snapshot.controller), *hints}
    notes = (_MANIFESTS_NOTE, *(note for note in snapshot.notes if note not in irrelevant))
    moment = replace(snapshot.moment, wall=wall_time())
    return replace(snapshot, moment=moment, unread=(), notes=notes)


def _read_handover_facts(source: SourceOptions, snapshot: ClusterSnapshot) -> HandoverFacts:
    if source.paths or source.sample or snapshot.unconverted is None:
        return HandoverFacts(pools=snapshot.karpenter_pools, is_manifests=snapshot.is_manifests)

    async def read() -> HandoverFacts:
        async with connect(source.kubeconfig, source.context, SystemClock()) as api:
            return await read_facts(api, api.server_clock, snapshot)

    return asyncio.run(read())
