"""``unmoor sim replay``: a dump, run by unmoor in virtual time.

Must not: simulate anything itself (``app.replay``).
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import click
import msgspec

from unmoor.app.cli.command import Command, Failure, FiniteRange, output_option, print_json
from unmoor.app.cli.source import Source, read_survey, set_option, source_options, status_line
from unmoor.model import settings
from unmoor.model.money import usd, usd_per_h
from unmoor.model.wording import counted, named

if TYPE_CHECKING:
    from unmoor.app.replay.run import Report

EXAMPLES_SHOWN = 3


def _settings(_context: object, _option: object, given: tuple[str, ...]) -> dict[str, str]:
    if wrong := [one for one in given if "=" not in one]:
        raise click.BadParameter(f"{wrong[0]!r} is not KEY=VALUE")
    found = dict(one.split("=", 1) for one in given)
    if errors := settings.read(found)[1]:
        raise click.BadParameter(str(errors[0]))
    return found


@click.command(
    cls=Command,
    short_help="Run unmoor on a copy of a cluster, in virtual time.",
    examples=(
        "unmoor sim replay --from cluster.json.gz --hours 2",
        "unmoor sim replay --from cluster.json.gz --churn 0 --expect expect.yaml",
    ),
)
@source_options
@click.option(
    "--hours",
    type=FiniteRange(min=0, max=8760, min_open=True),
    default=1.0,
    show_default=True,
    help="Simulated time.",
)
@click.option(
    "--churn",
    type=FiniteRange(min=0, max=100),
    default=0.1,
    show_default=True,
    help="The share of ReplicaSet pods that is added or removed per hour.",
)
@click.option("--seed", type=int, default=1, show_default=True, help="Of churn and all delays.")
@click.option(
    "--setting",
    "settings",
    multiple=True,
    metavar="KEY=VALUE",
    callback=_settings,
    help="Override a key of the settings ConfigMap. May be repeated.",
)
@set_option
@click.option(
    "--expect", default="", metavar="FILE", help="Fail unless the result meets this YAML file."
)
@output_option
def replay(
    source: Source, edits: tuple[str, ...], expect: str, output: str, **scenario: Any
) -> None:
    """Bring a cluster up in memory, let unmoor run it, and report cost, moves and violated wishes.

    The same dump, options and seed give the same report. A live cluster is only read.
    """
    from unmoor.app.replay import expectations, run  # noqa: PLC0415 - heavy
    from unmoor.sim import virtual  # noqa: PLC0415

    expected = expectations.read(expect) if expect else expectations.Expectations()
    survey = read_survey(source, keeps_raw=True, edits=edits)
    with status_line() as show:
        report = virtual.run(run.replay(survey, run.Scenario(**scenario), show))
    unmet = list(expectations.unmet(expected, report, survey.store))
    if output == "json":
        print_json(msgspec.to_builtins(report) | {"input": survey.summary(), "unmet": unmet})
    else:
        click.echo("\n".join(_lines(report, survey.prices)))
    if report.crashes:
        raise Failure("this is a bug of unmoor, please report it:", report.crashes[0].splitlines())
    if unmet:
        raise Failure(f"{counted(len(unmet), 'expectation')} of {expect} failed:", unmet)


def _lines(report: Report, prices: str) -> Iterator[str]:
    for one in report.commands:
        at = timedelta(seconds=one.at_seconds)
        yield f"{at}  {one.action} {named(one.nodes)}: {one.reason} ({one.phase})"
    got = report.figures
    before, after = usd_per_h(got.price_per_hour_before), usd_per_h(got.price_per_hour_after)
    spent = "unknown" if got.spent is None else f"{usd(got.spent)} USD"
    yield f"\nAfter {report.scenario.hours:g} h with {counted(got.churn_events, 'churn event')}:"
    yield f"  nodes         {got.nodes_before:,} -> {got.nodes_after:,}"
    yield f"  price         {before} -> {after}"
    yield f"  spent         {spent} (prices: {prices})"
    yield f"  evictions     {got.evictions:,}, at most {got.most_evictions_of_one_pod} of one pod"
    yield f"  pending pods  {got.pending_pods_before:,} -> {got.pending_pods_after:,}"
    yield f"\nViolated wishes: {len(report.violations) or 'none'}"
    for wish in report.wishes:
        if those := [each for each in report.violations if each.wish is wish]:
            yield f"  {wish}: {len(those):,}"
            for each in those[:EXAMPLES_SHOWN]:
                yield f"    {timedelta(seconds=each.at_seconds)}  {each.pod}: {each.message}"
    yield from (f"note: {line}" for line in report.warnings)
