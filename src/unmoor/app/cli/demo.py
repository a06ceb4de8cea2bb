"""``unmoor demo``: see it work, on your own manifests if you like, without any cluster.

Must not: know what happens; ``app.rehearsal`` plays, this shows.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from unmoor.app.cli.command import (
    Command,
    Failure,
    FiniteRange,
    output_option,
    price_options,
    print_json,
)
from unmoor.model.wording import counted

if TYPE_CHECKING:
    from rich.console import Console

    from unmoor.app.rehearsal import Check, Ending
    from unmoor.app.shutdown_demo import Shutdowns

PACE = 25.0
"""Simulated seconds in a second, when a person looks on."""

BEFORE = "before any node went"
"""When the fleet cost what it is compared with."""


@click.command(
    cls=Command,
    examples=(
        "unmoor demo",
        "unmoor demo ./manifests --pace 10",
        "unmoor demo --only shutdown",
        "unmoor demo --prices +10%",
        "unmoor demo -o json | jq .checks",
    ),
)
@click.argument("folder", required=False, type=click.Path(path_type=Path))
@click.option("--seed", default=1, show_default=True, help="Draws the delays of the simulation.")
@click.option(
    "--pace",
    type=FiniteRange(min=0),
    default=None,
    help="Simulated seconds in a second, 0 for as fast as it goes.  "
    f"[default: {PACE:g} at a terminal, else 0]",
)
@click.option(
    "--only",
    type=click.Choice(["deprovisioning", "shutdown"]),
    help="Play one part: the nodes that are removed, or the reboot and the power cut.",
)
@price_options
@output_option
def demo(
    folder: Path | None, seed: int, pace: float | None, only: str | None, output: str, **priced: Any
) -> None:
    """Bring a folder's manifests up in a simulated cluster and take nodes out of it.

    FOLDER holds Provisioners, workloads and budgets, and perhaps Machines, as YAML; without it, a
    small shop is played. Machines are ordered for the pods that wait. Kinds that a simulated
    cluster does not serve are left out, which is said. A node is deleted and drained while its
    budgets hold, and empty nodes go when their time is up. Deployments with the annotation
    sim.unmoor.dev/evening-replicas shrink to that, and consolidation makes the bill fall.
    Where a node template has sim.unmoor.dev/evening-image, that image comes last and the fleet is
    rolled. A Deployment with sim.unmoor.dev/evening-spot-interruption is then scaled to that, and
    its spot node is interrupted. Then comes what was saved and what it cost. Without FOLDER, a
    second cluster shows a graceful reboot and a power cut. The exit code is 1 if anything did not
    hold.
    """
    from msgspec import to_builtins  # noqa: PLC0415 - `unmoor --help` must not import these
    from rich.console import Console  # noqa: PLC0415

    if only == "shutdown" and (folder or any(priced.values())):
        raise click.UsageError("--only shutdown has its own cluster: leave out FOLDER and prices")
    console = Console(highlight=False, quiet=output == "json")
    if pace is None:
        pace = PACE if console.is_terminal else 0.0
    ending = None if only == "shutdown" else _play_folder(console, folder, seed, pace, priced)
    shutdowns = None if folder or only == "deprovisioning" else _play_shutdowns(console, seed, pace)
    checks = [check for part in (ending, shutdowns) if part for check in part.checks]
    broken = "; ".join(check.what for check in checks if not check.held)
    if output == "json":
        body: dict[str, Any] = to_builtins(ending) or {}
        cost = body.pop("cost", {})
        print_json({**body, **cost, "shutdowns": to_builtins(shutdowns), "held": not broken})
    if broken:
        raise Failure(f"this did not hold: {broken}")


def _play_folder(
    console: Console, folder: Path | None, seed: int, pace: float, priced: dict[str, Any]
) -> Ending:
    from unmoor.app import manifests, price_books  # noqa: PLC0415 - heavy
    from unmoor.app.cli import lines  # noqa: PLC0415
    from unmoor.app.rehearsal import Rehearsal  # noqa: PLC0415
    from unmoor.sim import virtual  # noqa: PLC0415

    notes = manifests.Notes()
    objects = manifests.read(folder or manifests.shipped("shop"), notes=notes)
    offer, about_prices = price_books.offer(priced["prices"], keeps_rest=priced["keep_rest"])
    for told in filter(None, (notes.told, about_prices)):
        click.echo(f"unmoor: {told}", err=True)

    async def play() -> Ending:
        return await Rehearsal(
            objects,
            offer=offer,
            seed=seed,
            notes=notes,
            say=lambda line: lines.show(console, line),
            chapter=partial(_show_title, console),
        ).play()

    ending = virtual.run(play(), passing=_waits(pace))
    _show_ending(console, ending)
    return ending


def _play_shutdowns(console: Console, seed: int, pace: float) -> Shutdowns:
    from unmoor.app.cli import lines  # noqa: PLC0415 - heavy
    from unmoor.app.shutdown_demo import ShutdownDemo  # noqa: PLC0415
    from unmoor.sim import virtual  # noqa: PLC0415

    async def play() -> Shutdowns:
        say, chapter = partial(lines.show, console), partial(_show_title, console)
        return await ShutdownDemo(seed, say, chapter).play()

    played = virtual.run(play(), passing=_waits(pace))
    _show_checks(console, played.checks)
    return played


def _show_title(console: Console, title: str) -> None:
    console.print(f"\n[bold]{title}[/bold]\n")


def _waits(pace: float) -> Callable[[float], object] | None:
    """What to do while simulated time passes: nothing, or wait its share of real time."""
    if pace <= 0:
        return None
    never = threading.Event()
    return lambda seconds: never.wait(min(seconds / pace, threading.TIMEOUT_MAX))


def _show_ending(console: Console, ending: Ending) -> None:
    say = partial(console.print, soft_wrap=True)
    minutes, seconds = divmod(ending.lasted_s, 60)
    removed = ending.nodes_removed
    say(f"{counted(len(removed), 'node')} removed" + (f": {', '.join(removed)}" if removed else ""))
    say(
        f"{counted(ending.evictions, 'eviction')} admitted, {ending.refusals} refused by a budget "
        "and retried"
    )
    for line in ending.cost.lines(BEFORE, f"these {minutes:.0f} min {seconds:.0f} s cost"):
        say(line)
    if ending.saved.commands:
        say(str(ending.saved))
    for done in ending.done:
        say(str(done))
    if ending.unused:
        say(f"no pod ever came to {', '.join(ending.unused)}")
    _show_checks(console, ending.checks)


def _show_checks(console: Console, checks: list[Check]) -> None:
    say = partial(console.print, soft_wrap=True)
    say()
    for check in checks:
        mark = "[green]held[/green]  " if check.held else "[red]broken[/red]"
        say(f"{mark}  {check.what}" + (f" ({check.detail})" if check.detail else ""))
