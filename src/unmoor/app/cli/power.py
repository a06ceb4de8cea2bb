"""``unmoor power``: tests a fencing plug-in before a node depends on it."""

lazy import asyncio

import click

from unmoor.app.cli.options import (
    CliCommand,
    cluster_options,
    fencing_option,
    output_option,
    parse_node_name,
)
from unmoor.errors import Failure
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.app.power import read_power_states
lazy from unmoor.runtime.ports import Fencing


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor power --fencing redfish --redfish-config redfish.yaml",
        "unmoor power node/worker-1 --fencing exec:/usr/local/bin/power-state -o json",
    ),
)
@click.argument("nodes", metavar="[node/NAME]...", nargs=-1)
@fencing_option
@cluster_options
@output_option
def power(
    nodes: tuple[str, ...], fencing: Fencing | None, kubeconfig: str, context: str, output: str
) -> None:
    """Show the power state that a fencing plug-in reports for these nodes, or for all.

    The controller queries only nodes that are down, so use this to find a wrong address or password
    in advance. It changes nothing. It fails if a state is unknown, or if a Ready node reads as off.
    """
    if fencing is None:
        raise click.UsageError("name the plug-in to test with --fencing")
    selected = set(map(parse_node_name, nodes))
    rows = asyncio.run(read_power_states(kubeconfig, context, fencing, selected))
    if output == "json":
        print_json({"nodes": [row._asdict() for row in rows]})
    else:
        for row in rows:
            state = "has an unknown power state" if row.power == "unknown" else f"is {row.power}"
            terminal.echo(f"node/{row.node} {state}")
            if row.problem:
                terminal.echo(f"  {row.problem}")
    if failed := sum(bool(row.problem) for row in rows):
        raise Failure(f"the power state of {failed} of {len(rows)} nodes cannot be relied on")
