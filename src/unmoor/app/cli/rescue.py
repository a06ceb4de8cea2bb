"""``unmoor rescue``: frees the pods and volumes of a powered-off node."""

import asyncio
import sys
from typing import Any

import click
import msgspec

from unmoor.app.cli.options import (
    DURATION,
    CliCommand,
    cluster_options,
    fencing_option,
    output_option,
    parse_node_name,
)
from unmoor.errors import Failure
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.app import signals
lazy from unmoor.app.connect import connect
lazy from unmoor.app.observability.logging import configure_logging
lazy from unmoor.app.rescue import RescuePorts, RescueRunner
lazy from unmoor.cloud.simulated.provider import SimulatedCloud
lazy from unmoor.lifecycle.shutdown.rescue import RescueCheck, RescueRequest
lazy from unmoor.runtime.clock import SystemClock
lazy from unmoor.runtime.ports import Fencing

_FINAL_MESSAGES = {
    "tainting": "node/{0} would be tainted; nothing was changed",
    "moving": "node/{0} is tainted, and not all of its pods have moved; nothing was changed",
    "moved": "the pods have moved; when the node is back: unmoor rescue node/{0} --remove-taint",
    "recovered": "the taint can be removed: unmoor rescue node/{0} --remove-taint",
    "untainting": "the taint on node/{0} would be removed; nothing was changed",
    "untainted": "node/{0} is not out of service",
}


class RescueOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The command-line options of ``unmoor rescue``."""

    node: str
    kubeconfig: str
    context: str
    cloud: str
    fencing: Fencing | None
    effect: str
    remove_taint: bool
    timeout_s: float
    dry_run: bool
    output: str


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor rescue node/worker-1 --fencing redfish --redfish-config redfish.yaml",
        "unmoor rescue node/worker-1 --fencing exec:/usr/local/bin/power-state",
        "unmoor rescue node/worker-1 --cloud simulated --dry-run",
        "unmoor rescue node/worker-1 --cloud simulated -o json",
        "unmoor rescue node/worker-1 --remove-taint",
    ),
)
@click.argument("node", metavar="node/NAME")
@click.option(
    "--cloud",
    type=click.Choice(["none", "simulated"]),
    default="none",
    show_default=True,
    help="The cloud provider to query for the machine's power state.",
)
@fencing_option
@click.option(
    "--effect",
    type=click.Choice(["NoExecute", "NoSchedule"]),
    default="NoExecute",
    show_default=True,
    help="The taint's effect. NoSchedule evicts no pods; it only frees terminating ones.",
)
@click.option(
    "--remove-taint",
    is_flag=True,
    help="Remove the taint, if the pods have moved and the node's kubelet is back.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=DURATION,
    default="10m",
    show_default=True,
    metavar="DURATION",
    help="Stop waiting after this long, leaving the taint in place; 0 waits indefinitely.",
)
@click.option("--dry-run", is_flag=True, help="Run the checks without changing anything.")
@cluster_options
@output_option
def rescue(node: str, **kwargs: Any) -> None:
    """Fail over the pods and volumes of a powered-off node with the out-of-service taint.

    Checks that the node is not Ready, that its kubelet has stopped sending heartbeats, and that the
    cloud or a fencing plug-in reports the machine as powered off. Refuses while the machine is
    running, restarting or in an unknown state, since the taint could then corrupt data. Otherwise
    it sets the taint and waits until the pods are gone, the volumes are detached and the workloads
    are ready.

    There is no --force. If no provider can confirm the power state but you have verified it
    yourself, run `kubectl taint node NAME
    node.kubernetes.io/out-of-service=nodeshutdown:NoExecute`.

    Run it again at any time to resume. Once the node has recovered, it offers to remove the taint.
    """
    configure_logging(level="error", log_format="text")
    options = RescueOptions(node=parse_node_name(node), **kwargs)
    can_prompt = options.output == "text" and not options.dry_run and sys.stdin.isatty()
    if _run_once(options) == "recovered" and can_prompt and click.confirm("Remove it now?"):
        _run_once(msgspec.structs.replace(options, remove_taint=True))


def _run_once(options: RescueOptions) -> str:
    runner = asyncio.run(signals.run_until_signal(_run(options)))
    if runner is None:
        raise Failure("interrupted: any taint that was set remains; run the same command to resume")
    if runner.state == "refused":
        reason = next(check.detail for check in runner.checks.values() if check.result == "failed")
        raise Failure(f"node/{options.node}: refused: {reason}")
    if options.output == "text":
        terminal.echo_wrapped(_FINAL_MESSAGES[runner.state].format(options.node))
    return runner.state


async def _run(options: RescueOptions) -> RescueRunner:
    def print_progress(update: RescueCheck | str) -> None:
        if isinstance(update, str):
            line = f"{'note':<8} {update}"
        elif update.result == "failed":  # The error that follows has the details.
            line = f"{update.result:<8} {update.name}"
        else:
            line = f"{update.result:<8} {update.name:<17} {update.detail}"
        terminal.echo_wrapped(line, err=options.output == "json")

    clock = SystemClock()
    async with connect(options.kubeconfig, options.context, clock) as api:
        cloud = SimulatedCloud(api) if options.cloud == "simulated" else None
        runner = RescueRunner(
            RescuePorts(api, clock, cloud, options.fencing), options.node, print_progress
        )
        request = RescueRequest(effect=options.effect, removes_taint=options.remove_taint)
        try:
            async with asyncio.timeout(options.timeout_s or None):
                await runner.run(request, dry_run=options.dry_run)
        except TimeoutError:
            waits = [
                f"{c.name}: {c.detail}" for c in runner.checks.values() if c.result == "waiting"
            ]
            raise Failure(
                f"node/{options.node}: still {runner.state} after {options.timeout_s:g} s",
                (*waits, *runner.notes, "run the same command to resume"),
            ) from None
        finally:
            if options.output == "json" and runner.checks:
                checks = msgspec.to_builtins(list(runner.checks.values()))
                summary = {"node": runner.node, "state": runner.state, "dry_run": options.dry_run}
                print_json({**summary, "checks": checks, "notes": runner.notes})
    return runner
