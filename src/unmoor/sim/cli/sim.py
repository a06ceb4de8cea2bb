"""``unmoor sim``: simulated clusters, nodes and instances."""

import asyncio

import click

from unmoor.app.cli.options import (
    EXIT_CODES,
    CliCommand,
    FiniteRange,
    cluster_options,
    output_option,
)
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
from unmoor.sim.cli.sim_cluster import cluster
from unmoor.sim.cli.sim_replay import replay
from unmoor.sim.cli.sim_up import up
lazy from unmoor.app import signals
lazy from unmoor.app.observability.logging import configure_logging
lazy from unmoor.sim.sandbox import hollow_nodes
lazy from unmoor.sim.sandbox.hollow_nodes import HollowNodeEvent


@click.group(epilog=EXIT_CODES)
def sim() -> None:
    """Simulate clusters, nodes and instances.

    Example: unmoor sim up --mode beside
    """


sim.add_command(up)
sim.add_command(cluster)
sim.add_command(replay)


@sim.command(
    cls=CliCommand,
    short_help="Run hollow kubelets and simulated cloud instances.",
    examples=(
        "unmoor sim nodes --kubeconfig ~/.kube/config",
        "unmoor sim nodes --context kind --speed 10",
    ),
)
@cluster_options
@click.option(
    "--speed",
    type=FiniteRange(min=0, min_open=True),
    default=1.0,
    show_default=True,
    help="Speed-up factor: at 10, machines boot and pods start in a tenth of the time.",
)
@click.option("--seed", type=int, default=0, show_default=True, help="Seed for all delays.")
@output_option
def nodes(kubeconfig: str, context: str, speed: float, seed: int, output: str) -> None:
    """Run hollow kubelets and simulated cloud instances until SIGTERM or SIGINT.

    Each Instance that `unmoor run --mode standalone --cloud simulated` creates becomes a node
    whose pods start, run and stop without containers. Nodes labelled sim.unmoor.dev/hollow=true
    also get a hollow kubelet. The cluster's own scheduler and controllers are used.
    """
    configure_logging(level="warning", log_format="text")
    options = hollow_nodes.HollowNodeOptions(
        kubeconfig=kubeconfig, context=context, speed=speed, seed=seed
    )

    def print_event(event: HollowNodeEvent) -> None:
        if output == "json":
            print_json(
                {
                    "time": event.at.isoformat(),
                    "subject": event.subject,
                    "state": event.state,
                    "about": event.detail,
                }
            )
        else:
            suffix = f"  ({event.detail})" if event.detail else ""
            terminal.echo(f"{event.at:%H:%M:%S} {event.subject} {event.state}{suffix}")

    asyncio.run(signals.run_until_signal(hollow_nodes.run_hollow_nodes(options, print_event)))
