"""``unmoor replace``: asks the controller to replace a node."""

from http import HTTPStatus
from typing import Any, NamedTuple
lazy import asyncio

import click

from unmoor.app.cli.options import CliCommand, cluster_options, output_option, parse_node_name
from unmoor.app.cli.source_options import unused_settings_options
from unmoor.errors import Failure
from unmoor.model import names
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.app.connect import connect
lazy from unmoor.model import handover
lazy from unmoor.model.core.node import Node
lazy from unmoor.model.kinds import NODE_POOLS, NODES, object_ref
lazy from unmoor.runtime.clock import SystemClock
lazy from unmoor.runtime.ports import Api, ApiError, Query

_MESSAGES = {
    "requested": "node/{0} is marked for replacement; follow it with unmoor explain node/{0}",
    "already-requested": "node/{0} is already marked for replacement; see unmoor explain node/{0}",
    "cancelled": "node/{0} is no longer marked for replacement",
    "not-requested": "node/{0} is not marked for replacement",
}
_DRY_RUN_MESSAGES = _MESSAGES | {
    "requested": "node/{0} would be marked for replacement (dry run)",
    "cancelled": "node/{0} would no longer be marked for replacement (dry run)",
}


class ReplaceOptions(NamedTuple):
    """The command-line options of ``unmoor replace``."""

    node: str
    cancel: bool
    dry_run: bool
    kubeconfig: str
    context: str
    output: str


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor replace node/worker-1",
        "unmoor replace node/worker-1 --dry-run -o json",
        "unmoor replace node/worker-1 --cancel",
    ),
)
@click.argument("node", metavar="node/NAME")
@click.option("--cancel", is_flag=True, help="Withdraw the request, if the drain has not begun.")
@click.option("--dry-run", is_flag=True, help="Run the checks without changing anything.")
@cluster_options
@unused_settings_options
@output_option
def replace(node: str, **kwargs: Any) -> None:
    """Ask the controller to replace a node, with every protection.

    Sets the annotation unmoor.dev/replace=true and returns. The controller launches the capacity
    that the node's pods need, drains the node and deletes it, one node per pool at a time.
    Budgets, do-not-disrupt annotations and the PDBs of ready pods apply, but the alert query does
    not. The pool needs no repair rules.
    """
    options = ReplaceOptions(node=parse_node_name(node), **kwargs)
    result, warnings = asyncio.run(_run(options))
    for warning in warnings:
        terminal.echo(f"warning: {warning}", err=True)
    if options.output == "json":
        summary = {"node": options.node, "result": result, "dry_run": options.dry_run}
        print_json({**summary, "warnings": warnings})
    else:
        messages = _DRY_RUN_MESSAGES if options.dry_run else _MESSAGES
        terminal.echo(messages[result].format(options.node))


async def _run(options: ReplaceOptions) -> tuple[str, list[str]]:
    async with connect(options.kubeconfig, options.context, SystemClock()) as api:
        return await annotate_node(api, options)


async def annotate_node(api: Api, options: ReplaceOptions) -> tuple[str, list[str]]:
    """Set or remove the annotation. Return a key of ``_MESSAGES``, and the warnings."""
    subject = f"node/{options.node}"
    try:
        page = await api.list(NODES, Query(fields=f"metadata.name={options.node}"))
        if (node := next((n for n in page.items if n.name == options.node), None)) is None:
            raise Failure(f"{subject} does not exist: check the name and --context")
        warnings = _check_cancel(node) if options.cancel else await _check_request(api, node)
        value = None if options.cancel else names.TRUE
        if node.metadata.annotations.get(names.REPLACE) == value:
            return "not-requested" if options.cancel else "already-requested", warnings
        body = {"metadata": {"uid": node.uid, "annotations": {names.REPLACE: value}}}
        await api.patch(object_ref(node), body, dry_run=options.dry_run)
    except ApiError as error:
        remedy = ": you need list and patch on nodes" if error.code == HTTPStatus.FORBIDDEN else ""
        raise Failure(f"cannot annotate {subject} ({error.message}){remedy}") from None
    return "cancelled" if options.cancel else "requested", warnings


def _check_cancel(node: Node) -> list[str]:
    if not (node.disruption or node.is_deleting):
        return []
    return [f"a drain that has begun continues: see unmoor explain node/{node.name}"]


async def _check_request(api: Api, node: Node) -> list[str]:
    """Refuse a node that no controller would replace, and return the warnings for another."""
    if node.is_deleting and not node.disruption:  # A command's drain may still wait for a window.
        raise Failure(f"node/{node.name} is already being deleted")
    if not (pool_name := node.node_pool_name):
        raise Failure(
            f"node/{node.name} has no label {names.NODE_POOL}, so unmoor cannot replace it: use "
            f"unmoor drain node/{node.name}"
        )
    warnings = [
        f'it stays while its annotation "{key}" protects it'
        for key in (names.DO_NOT_DISRUPT, names.DO_NOT_REPAIR)
        if node.metadata.annotations.get(key) == names.TRUE
    ]
    if names.MANAGED_BY not in node.metadata.annotations:
        try:
            pool = await api.get(NODE_POOLS.ref(pool_name))
        except ApiError as error:
            return [*warnings, f"cannot check that unmoor manages its pool ({error.message})"]
        if names.ADOPTED not in handover.get_annotations(pool):
            warnings.append(f"it stays until you run unmoor adopt nodepool/{pool_name}")
    return warnings
