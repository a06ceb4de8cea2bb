"""``unmoor plan``: shows the nodes to remove, their order, the savings and the blockers."""

import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any, NamedTuple

import click
import msgspec

from unmoor.analysis import surge_advice
from unmoor.analysis.mistakes.objects import describe_mistakes
from unmoor.analysis.plan import what_if
from unmoor.analysis.plan.build import draft_plan
from unmoor.analysis.plan.planner import DEFAULT_WAIT_S, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanDocument, PlanIgnoredInput, with_digest
from unmoor.analysis.rollout.failures import correct_plan
from unmoor.app.cli.options import DURATION, CliCommand
from unmoor.app.cli.source_options import (
    SourceOptions,
    read_snapshot,
    reporting_damage,
    set_option,
    source_options,
    status_line,
)
from unmoor.drain.surges import surge_default
from unmoor.model import kinds
from unmoor.model.duration import format_duration
from unmoor.model.formatting import escape_json
from unmoor.model.state import scoring
from unmoor.policy.context import bill
from unmoor.policy.methods.registry import METHODS
from unmoor.policy.modes.permission import is_handed_over
from unmoor.reports.plan_estimates import complete_plan
from unmoor.snapshot import overrides
from unmoor.snapshot.loader import consolidation_hint, controller_note, with_rare_gc, without_gc
from unmoor.snapshot.types import ClusterSnapshot
lazy from unmoor.reports.render import page, plan_markdown, plan_text


class _PlanOptions(NamedTuple):
    steps: int | None
    methods: tuple[str, ...]
    node_pools: tuple[str, ...]
    nodes: tuple[str, ...]
    wait_s: float
    all_blockers: bool
    consolidate: bool
    edits: tuple[str, ...]
    deletions: tuple[str, ...]
    images: tuple[str, ...]
    at: str


def _repeatable_option[F: Callable[..., Any]](
    flag: str, name: str, metavar: str, description: str
) -> Callable[[F], F]:
    return click.option(
        flag, name, multiple=True, metavar=metavar, help=f"{description} May be repeated."
    )


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor plan",
        "unmoor plan --cloud aws -v -o markdown > plan.md",
        "unmoor plan --sample -o html > plan.html",
        "unmoor plan --from dump.json --image ami-new --method drift",
        "unmoor plan --set nodepool/default.spec.template.spec.expireAfter=24h --at +2d",
    ),
    option_groups={
        "Usual options": ("--sample", "--from", "--context", "--verbose", "--output"),
        "What if": ("--set", "--delete", "--image", "--consolidate", "--at"),
        "Scope": ("--nodepool", "--node", "--method", "--steps", "--wait", "--all-blockers"),
    },
)
@source_options
@click.option(
    "--steps",
    type=click.IntRange(min=1),
    metavar="N",
    help="Stop after N commands. The default is 50,000 divided by the node count, or at least 10.",
)
@click.option(
    "--method",
    "methods",
    type=click.Choice([str(spec.method) for spec in METHODS]),
    multiple=True,
    help="Plan this method only. May be repeated.",
)
@click.option(
    "--nodepool",
    "--provisioner",
    "node_pools",
    multiple=True,
    metavar="NAME",
    help="Remove nodes of this pool only. May be repeated.",
)
@_repeatable_option("--node", "nodes", "NAME", "Remove this node only.")
@click.option(
    "--wait",
    "wait_s",
    type=DURATION,
    default=format_duration(DEFAULT_WAIT_S),
    show_default=True,
    help="Plan through waits up to this long.",
)
@click.option(
    "--all-blockers",
    is_flag=True,
    help="Compute each blocker's exact saving, which is slower.",
)
@click.option(
    "--consolidate", is_flag=True, help="Simulate turning consolidation on in every pool."
)
@set_option
@_repeatable_option(
    "--delete", "deletions", "KIND/NAME", "Simulate deleting node/X, pod/NS/X or pdb/NS/X."
)
@_repeatable_option("--image", "images", "[TEMPLATE=]IMAGE", "Simulate the rollout of a new image.")
@click.option(
    "--at", default="", metavar="TIME", help="Plan at a later time: RFC 3339, +36h or +2d."
)
@click.option(
    "-v",
    "--verbose",
    is_flag=True,
    help="Also list every command, blocker and node.",
)
@click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "markdown", "json", "html"]),
    default="text",
    show_default=True,
    help="Output format.",
)
def plan(source: SourceOptions, output: str, *, verbose: bool, **kwargs: Any) -> None:
    """Show which nodes would be removed, the savings, and what blocks more.

    Reads a live cluster or a dump, and changes nothing.
    """
    with without_gc():
        snapshot = read_snapshot(source)
        gc.freeze()  # The snapshot lives until exit, so the garbage collector can skip it.
    with with_rare_gc(), reporting_damage(snapshot):
        result = _build_plan(
            snapshot,
            _PlanOptions(**kwargs),
            shows_draft=output == "text" and sys.stdout.isatty(),
            shows_bound=verbose or output in {"json", "html"},
        )
        gc.freeze()  # This avoids a full garbage collection just before exit.
    if output == "json":
        click.echo(escape_json(msgspec.json.encode(with_digest(result))))
    elif output == "html":
        click.echo(page.render_page(result).encode())
    elif output == "markdown":
        click.echo(plan_markdown.render_markdown(result, is_verbose=verbose).encode())
    else:
        plan_text.print_plan(result, is_verbose=verbose)


@contextmanager
def _as_bad_parameter(flag: str) -> Iterator[None]:
    try:
        yield
    except what_if.WhatIfError as error:
        raise click.BadParameter(str(error), param_hint=flag) from None


def _build_plan(
    snapshot: ClusterSnapshot, options: _PlanOptions, *, shows_draft: bool, shows_bound: bool
) -> PlanDocument:
    projection = Projection(snapshot.store, snapshot.moment)
    with _as_bad_parameter("--set"):
        overrides.set_fields(projection, snapshot, options.edits)
    if options.consolidate:
        what_if.enable_consolidation(projection)
    with _as_bad_parameter("--image"):
        warnings = [
            line for image in options.images for line in what_if.set_image(projection, image)
        ]
    scope = _build_scope(projection, options)
    if options.at:
        with _as_bad_parameter("--at"):
            what_if.advance_to(projection, options.at)
    with status_line() as progress:
        draft = correct_plan(draft_plan(projection, projection.moment, scope, progress))
    gc.freeze()  # A collection in a forked process would copy every page that it visits.
    with ExitStack() as screen, status_line() as progress:
        if shows_draft:
            described = _describe_input(draft.document, snapshot, projection, warnings)
            screen.enter_context(plan_text.showing_draft(described))
        original = _baseline_projection(snapshot, options)
        result = complete_plan(draft, progress, original, with_bound=shows_bound)
    result = _describe_input(result, snapshot, projection, warnings)
    return msgspec.structs.replace(result, what_if=_list_what_if_flags(options))


def _describe_input(
    result: PlanDocument, snapshot: ClusterSnapshot, projection: Projection, warnings: list[str]
) -> PlanDocument:
    """Return the plan with its source, its prices and the warnings about its input."""
    cautions = (
        *describe_mistakes(projection),
        *snapshot.unserved_notes,
        *bill.describe_ignored(projection, projection.moment.wall),
    )
    pools = snapshot.karpenter_pools.values()
    # The plan has fields of its own for these notes.
    redundant = {controller_note(snapshot.controller), *snapshot.unserved_notes}
    redundant.update(bill.describe_ignored(snapshot.store, snapshot.moment.wall))
    if result.with_consolidation:
        redundant.update(map(consolidation_hint, result.with_consolidation.node_pools))
    notes = (*overrides.remaining_notes(snapshot, projection), *scoring.list_notes(projection))
    kept = tuple(line for line in notes if line not in redundant)
    removed = (name for command in result.commands for name in command.nodes)
    if surge_default.list_pools(projection):  # An edit may have turned default surges off.
        kept += tuple(surge_advice.describe_assumption(snapshot.store, removed))
    input_warnings = msgspec.structs.replace(snapshot, notes=kept).warnings(with_skipped=False)
    return msgspec.structs.replace(
        result,
        source=snapshot.source,
        controller=str(snapshot.controller),
        is_adopted=True if pools and all(map(is_handed_over, pools)) else msgspec.UNSET,
        prices=snapshot.prices,
        substitute_price_region=snapshot.substitute_price_region or msgspec.UNSET,
        is_safe=snapshot.is_safe,
        unsafe_cause=snapshot.unsafe_cause,
        warnings=(*input_warnings, *cautions, *warnings, *result.warnings),
        cautions=(*cautions, *(result.cautions or ())) or msgspec.UNSET,
        left_out=tuple(
            PlanIgnoredInput(skipped.file, skipped.position, skipped.object, skipped.problem)
            for skipped in snapshot.left_out
        ),
    )


def _list_what_if_flags(options: _PlanOptions) -> tuple[str, ...]:
    edits = {
        "set": options.edits,
        "delete": options.deletions,
        "image": options.images,
        "at": (options.at,),
    }
    flags = [f"--{flag} {value}" for flag, values in edits.items() for value in values if value]
    return (*flags, "--consolidate") if options.consolidate else tuple(flags)


def _baseline_projection(snapshot: ClusterSnapshot, options: _PlanOptions) -> Projection | None:
    if not (options.edits or options.deletions or options.images or options.consolidate):
        return None
    projection = Projection(snapshot.store, snapshot.moment)
    if options.at:
        what_if.advance_to(projection, options.at)
    return projection


def _build_scope(projection: Projection, options: _PlanOptions) -> PlanScope:
    def resolve_names(resource: kinds.Resource[Any], args: tuple[str, ...]) -> frozenset[str]:
        kind, existing = resource.kind.lower(), {name for _, name in projection.all(resource)}
        with _as_bad_parameter(f"--{kind}"):
            return frozenset(
                what_if.require_choice(kind, arg.rpartition("/")[2], existing) for arg in args
            )

    with _as_bad_parameter("--delete"):
        deleted = what_if.delete_objects(projection, options.deletions)
    return PlanScope(
        steps=options.steps,
        methods=frozenset(options.methods),
        node_pools=resolve_names(kinds.NODE_POOLS, options.node_pools),
        nodes=resolve_names(kinds.NODES, options.nodes),
        wait_s=options.wait_s,
        deleted=deleted,
        price_all_blockers=options.all_blockers,
    )
