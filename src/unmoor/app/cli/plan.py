"""``unmoor plan``: what would be removed, in which order, what it saves, and why not more.

Must not: write to a cluster, or decide anything (``lifecycle.planning``).
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

import click
import msgspec

from unmoor.app.cli.command import DURATION, Command, F
from unmoor.app.cli.source import Source, read_survey, set_option, source_options, status_line
from unmoor.app.survey import Survey, pool_edits
from unmoor.app.survey.assembly import controller_note, with_rare_gc, without_gc
from unmoor.lifecycle.planning import document, report, what_if
from unmoor.lifecycle.planning.digest import with_digest
from unmoor.lifecycle.planning.projection import Projection
from unmoor.lifecycle.planning.sequence import WAIT_S, Scope
from unmoor.model import kinds
from unmoor.model.duration import format_duration
from unmoor.policy.methods import METHODS


class _Asked(NamedTuple):
    """The options that say what to plan."""

    steps: int | None
    methods: tuple[str, ...]
    provisioners: tuple[str, ...]
    nodes: tuple[str, ...]
    wait_s: float
    all_blockers: bool
    edits: tuple[str, ...]
    deletions: tuple[str, ...]
    images: tuple[str, ...]
    at: str


def _repeated(flag: str, name: str, metavar: str, words: str) -> Callable[[F], F]:
    return click.option(
        flag, name, multiple=True, metavar=metavar, help=f"{words} May be repeated."
    )


@click.command(
    cls=Command,
    examples=(
        "unmoor plan",
        "unmoor plan --cloud aws",
        "unmoor plan --from examples/sample-cluster.json.gz -o html > plan.html",
        "unmoor plan --from dump.json --image ami-new --method drift",
        "unmoor plan --set provisioner/default.spec.ttlSecondsUntilExpired=86400 --at +2d",
        "unmoor plan --set nodepool/default.spec.disruption.consolidateAfter=5m",
    ),
)
@source_options
@click.option(
    "--steps",
    type=click.IntRange(min=1),
    metavar="N",
    help="Stop after N commands. By default 50,000 divided by the nodes, and at least 10.",
)
@click.option(
    "--method",
    "methods",
    type=click.Choice([str(row.method) for row in METHODS]),
    multiple=True,
    help="Plan this method only. May be repeated.",
)
@_repeated(
    "--provisioner", "provisioners", "NAME", "Remove nodes of this Provisioner or pool only."
)
@_repeated("--node", "nodes", "NAME", "Remove this node only.")
@click.option(
    "--wait",
    "wait_s",
    type=DURATION,
    default=format_duration(WAIT_S),
    show_default=True,
    help="Plan on through idle times up to this: an empty node's TTL, consolidateAfter, or the "
    "half hour in which moved workloads are left alone.",
)
@click.option(
    "--all-blockers",
    is_flag=True,
    help="Plan again without each blocker, for the exact saving that its what-if shows. Slower.",
)
@set_option
@_repeated(
    "--delete", "deletions", "KIND/NAME", "What if node/X, pod/NS/X or pdb/NS/X were deleted?"
)
@_repeated("--image", "images", "[TEMPLATE=]IMAGE", "What would roll for this new image?")
@click.option(
    "--at", default="", metavar="TIME", help="What if it were later? RFC 3339, +36h or +2d."
)
@click.option("-v", "--verbose", is_flag=True, help="List every command, move, risk and node.")
@click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "json", "html"]),
    default="text",
    show_default=True,
    help="How to print the plan; html is one page that needs no network.",
)
def plan(source: Source, output: str, *, verbose: bool, **given: Any) -> None:
    """Say which nodes would go, what that saves, and why not more.

    It reads a live cluster or a dump and changes nothing. The first command is what `unmoor run`
    would do now. Later ones are estimates, since the cluster's scheduler places the moved pods.
    """
    with without_gc():
        survey = read_survey(source)
        gc.freeze()  # what was read stays until the end: no collection need go through it
    with with_rare_gc():
        found = _planned(survey, _Asked(**given))
    if output == "json":
        click.echo(msgspec.json.encode(with_digest(found)))
    elif output == "html":
        from unmoor.app.plan_view import page  # noqa: PLC0415 - only for this output

        click.echo(page.render(found).encode())
    else:
        from unmoor.app.plan_view import terminal  # noqa: PLC0415 - rich is slow to import

        terminal.show(found, is_verbose=verbose)


@contextmanager
def _option(flag: str) -> Iterator[None]:
    try:
        yield
    except what_if.WhatIfError as error:
        raise click.BadParameter(str(error), param_hint=flag) from None


def _planned(survey: Survey, asked: _Asked) -> document.Plan:
    world = Projection(survey.store, survey.moment)
    with _option("--set"):
        pool_edits.set_fields(world, survey, asked.edits)
    with _option("--image"):
        warnings = [line for one in asked.images for line in what_if.set_image(world, one)]
    scope = _scope(world, asked)
    if asked.at:
        with _option("--at"):
            what_if.go_to(world, asked.at)
    with status_line() as show:
        found = report.plan_of(world, world.moment, scope, show, _unedited(survey, asked))
    notes = pool_edits.notes_after(survey, world)
    needless = controller_note(survey.controller)  # the plan has a field for that
    kept = tuple(line for line in notes if line != needless)
    about_input = msgspec.structs.replace(survey, notes=kept).warnings()
    edits = {
        "set": asked.edits,
        "delete": asked.deletions,
        "image": asked.images,
        "at": (asked.at,),
    }
    return msgspec.structs.replace(
        found,
        what_if=tuple(f"--{flag} {one}" for flag, some in edits.items() for one in some if one),
        source=survey.source,
        controller=str(survey.controller),
        prices=survey.prices,
        substitute_price_region=survey.substitute_price_region or msgspec.UNSET,
        is_safe=survey.is_safe,
        warnings=(*about_input, *warnings, *found.warnings),
        left_out=tuple(
            document.LeftOut(one.file, one.position, one.object, one.problem)
            for one in survey.left_out
        ),
    )


def _unedited(survey: Survey, asked: _Asked) -> Projection | None:
    if not (asked.edits or asked.deletions or asked.images):
        return None
    world = Projection(survey.store, survey.moment)
    if asked.at:
        what_if.go_to(world, asked.at)
    return world


def _scope(world: Projection, asked: _Asked) -> Scope:
    def named(resource: kinds.Resource[Any], given: tuple[str, ...]) -> frozenset[str]:
        what, known = resource.kind.lower(), {name for _, name in world.all(resource)}
        with _option(f"--{what}"):
            return frozenset(what_if.one_of(what, one.rpartition("/")[2], known) for one in given)

    with _option("--delete"):
        deleted = what_if.delete(world, asked.deletions)
    return Scope(
        steps=asked.steps,
        methods=frozenset(asked.methods),
        provisioners=named(kinds.PROVISIONERS, asked.provisioners),
        nodes=named(kinds.NODES, asked.nodes),
        wait_s=asked.wait_s,
        deleted=deleted,
        prices_all=asked.all_blockers,
    )
