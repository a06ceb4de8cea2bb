"""``unmoor check``: a linter for what makes node life cycles go wrong.

Must not: write to a cluster, or contain a rule (``lifecycle.checking``).
"""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import TYPE_CHECKING

import click

from unmoor.app.cli.command import Command, Failure, output_option
from unmoor.app.cli.shutdown_options import override_options
from unmoor.app.cli.source import Source, read_survey, source_options, status_line

if TYPE_CHECKING:
    from unmoor.lifecycle.shutdown.preview import Overrides

_LEVELS = ("never", "error", "warning", "info")


@click.command(
    cls=Command,
    examples=(
        "unmoor check",
        "unmoor check --from cluster.json.gz --fail-on warning -o json",
        "unmoor check --ignore 'pod-without-owner:pod/ci/*'",
    ),
)
@click.option(
    "--fail-on",
    type=click.Choice(_LEVELS),
    default="error",
    show_default=True,
    help="Exit with 1 on a finding of this severity or a graver one.",
)
@click.option(
    "--ignore",
    multiple=True,
    metavar="RULE[:OBJECT]",
    help="Leave out a rule, or its findings for some objects (* matches). May be repeated.",
)
@click.option("--all", "shows_all", is_flag=True, help="Print every finding, not five per rule.")
@source_options
@override_options
@output_option
def check(
    *,
    fail_on: str,
    ignore: tuple[str, ...],
    shows_all: bool,
    source: Source,
    overrides: Overrides,
    output: str,
) -> None:
    """Find budgets, pods and provisioners that will block or harm the removal of nodes.

    Each finding names the object, why it is a problem, what it costs and how to fix it. An input
    that is incomplete fails like an error. Changes nothing.

    Shutdowns are checked by what each node's agent reports, or on all nodes by --config and the
    shutdown flags.
    """
    from unmoor.app import report_text  # noqa: PLC0415 - heavy
    from unmoor.app.survey.assembly import without_gc  # noqa: PLC0415
    from unmoor.lifecycle.checking import finding, rules  # noqa: PLC0415
    from unmoor.lifecycle.explaining.vocabulary import translated  # noqa: PLC0415

    for rule in (one.partition(":")[0] for one in ignore):
        if rule not in finding.RULES:
            raise click.UsageError(f"--ignore: no rule {rule!r}; use {', '.join(finding.RULES)}")
    with without_gc(), status_line() as progress:
        survey = read_survey(source)
        every = rules.findings(survey.store, survey.moment, ignore, progress, overrides)
    found = [
        one
        for one in translated(survey.store, every)
        if not any(fnmatchcase(f"{one.rule}:{one.object}", pattern) for pattern in ignore)
    ]
    is_failing = any(_LEVELS.index(one.severity) <= _LEVELS.index(fail_on) for one in found)
    is_incomplete = not survey.is_safe and fail_on != "never"
    counts = {level: sum(one.severity == level for one in found) for level in _LEVELS[1:]}
    report = {"findings": found, "counts": counts, "passed": not (is_failing or is_incomplete)}
    report_text.show(survey, output, report, report_text.of_findings(found, shows_all=shows_all))
    if is_failing:
        raise click.exceptions.Exit(1)
    if is_incomplete:
        raise Failure("the input is incomplete, so the check cannot pass; use unmoor dump")
