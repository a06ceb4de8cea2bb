"""``unmoor rescue``: free the pods and volumes of a node that is powered off.

Must not: make a check itself (``lifecycle.shutdown.rescue``).
"""

from __future__ import annotations

import asyncio
import sys
from typing import TYPE_CHECKING, Any

import click
import msgspec

from unmoor.app.cli.command import (
    DURATION,
    Command,
    Failure,
    cluster_options,
    fencing_option,
    node_name,
    output_option,
    print_json,
)

if TYPE_CHECKING:
    from unmoor.app.rescuing import Rescue
    from unmoor.lifecycle.shutdown.rescue import Check
    from unmoor.runtime.ports import Fencing

_ENDINGS = {
    "tainting": "node/{0} would be tainted; nothing was written",
    "moving": "node/{0} is tainted, and its pods have not all moved; nothing was written",
    "moved": "the pods have moved; when the node is back: unmoor rescue node/{0} --remove-taint",
    "recovered": "the taint may be removed: unmoor rescue node/{0} --remove-taint",
    "untainting": "the taint of node/{0} would be removed; nothing was written",
    "untainted": "node/{0} is not out of service",
}


class Choice(msgspec.Struct, frozen=True, kw_only=True):
    """What a person chose."""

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
    cls=Command,
    examples=(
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
    help="The cloud that is asked whether the machine is powered off.",
)
@fencing_option
@click.option(
    "--effect",
    type=click.Choice(["NoExecute", "NoSchedule"]),
    default="NoExecute",
    show_default=True,
    help="The taint's effect. NoSchedule deletes no pod: it frees those that are terminating.",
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
    help="Stop waiting after this long; 0: never. The taint stays.",
)
@click.option("--dry-run", is_flag=True, help="Make the checks. Nothing is written.")
@cluster_options
@output_option
def rescue(node: str, **chosen: Any) -> None:
    """Free the pods and volumes of a node that is powered off, with the out-of-service taint.

    Checks that the node is not Ready, that its kubelet is silent, and that the cloud or a fencing
    plug-in reports its machine as powered off. Refuses while the machine is running, restarting or
    unknown: the taint could then corrupt data. Otherwise it sets the taint, and waits until the
    pods are gone, the volumes detached and the workloads ready.

    There is no --force. If you have no source of proof but have seen that the machine is off, run
    `kubectl taint node NAME node.kubernetes.io/out-of-service=nodeshutdown:NoExecute`.

    Run it again at any time to go on. Once the node has recovered, it offers to remove the taint.
    """
    from unmoor.app import logs  # noqa: PLC0415 - heavy

    logs.configure(level="error", form="text")
    choice = Choice(node=node_name(node), **chosen)
    may_ask = choice.output == "text" and not choice.dry_run and sys.stdin.isatty()
    if _once(choice) == "recovered" and may_ask and click.confirm("Remove it now?"):
        _once(msgspec.structs.replace(choice, remove_taint=True))


def _once(choice: Choice) -> str:
    from unmoor.app import stopping  # noqa: PLC0415

    done = asyncio.run(stopping.until_stopped(_run(choice)))
    if done is None:
        raise Failure("interrupted: a taint that was set stays; run the same command to go on")
    if done.state == "refused":
        why = next(one.detail for one in done.checks.values() if one.result == "failed")
        raise Failure(f"node/{choice.node}: refused: {why}")
    if choice.output == "text":
        click.echo(_ENDINGS[done.state].format(choice.node))
    return done.state


async def _run(choice: Choice) -> Rescue:
    from unmoor.app.cluster import connected  # noqa: PLC0415
    from unmoor.app.rescuing import Ports, Rescue  # noqa: PLC0415
    from unmoor.cloud.simulated import SimulatedCloud  # noqa: PLC0415
    from unmoor.lifecycle.shutdown.rescue import Request  # noqa: PLC0415
    from unmoor.runtime.clock import SystemClock  # noqa: PLC0415

    def show(news: Check | str) -> None:
        if isinstance(news, str):
            line = f"{'note':<8} {news}"
        elif news.result == "failed":  # the error that follows says why
            line = f"{news.result:<8} {news.name}"
        else:
            line = f"{news.result:<8} {news.name:<17} {news.detail}"
        click.echo(line, err=choice.output == "json")

    clock = SystemClock()
    async with connected(choice.kubeconfig, choice.context, clock) as api:
        cloud = SimulatedCloud(api) if choice.cloud == "simulated" else None
        run = Rescue(Ports(api, clock, cloud, choice.fencing), choice.node, show)
        request = Request(effect=choice.effect, removes_taint=choice.remove_taint)
        try:
            async with asyncio.timeout(choice.timeout_s or None):
                await run.run(request, dry_run=choice.dry_run)
        except TimeoutError:
            waits = [f"{c.name}: {c.detail}" for c in run.checks.values() if c.result == "waiting"]
            raise Failure(
                f"node/{choice.node}: still {run.state} after {choice.timeout_s:g} s",
                (*waits, *run.notes, "run the same command to go on"),
            ) from None
        finally:
            if choice.output == "json" and run.checks:
                checks = msgspec.to_builtins(list(run.checks.values()))
                summary = {"node": run.node, "state": run.state, "dry_run": choice.dry_run}
                print_json({**summary, "checks": checks, "notes": run.notes})
    return run
