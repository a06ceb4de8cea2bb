"""Finds what a pause does not stop, and what still holds disruption after a pause has ended."""

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Literal

import msgspec
from msgspec.structs import replace

from unmoor.analysis.explain.node_pool import list_holds
from unmoor.app.pause import Pauser
from unmoor.errors import Failure
from unmoor.model import handover, names
from unmoor.model.core.meta import with_meta
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.formatting import format_names
from unmoor.model.kinds import DISRUPTIONS, NODE_CLAIMS, NODE_POOLS, NODES
from unmoor.model.state import pause
from unmoor.policy.modes import permission
from unmoor.runtime.ports import Clock, PortError
from unmoor.snapshot import loader
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import FORBIDDEN, ClusterSnapshot, Inventory

_RUNNING = "what is running"


class RunningCommand(msgspec.Struct, frozen=True, kw_only=True):
    """A command that was running when the pause was set.

    ``kept`` are the nodes that the pause takes out of it, ``deleted`` those whose deletion has
    begun, and ``not_paused`` those of other pools.
    """

    name: str
    method: str
    phase: str
    outcome: Literal["cancelled", "reduced", "continues"]
    kept: tuple[str, ...]
    deleted: tuple[str, ...]
    not_paused: tuple[str, ...]
    message: str


class RemainingBlocker(msgspec.Struct, frozen=True):
    """Something that keeps nodes of these objects from being disrupted."""

    objects: tuple[str, ...]
    message: str


async def list_running(pauser: Pauser) -> list[Disruption] | None:
    """Call this before the write, since the controller cancels commands within a second."""
    commands = await pauser.try_list(DISRUPTIONS, _RUNNING, is_early=True)
    return None if commands is None else [command for command in commands if command.is_running]


async def report_pause(
    pauser: Pauser, commands: Sequence[Disruption] | None
) -> list[RunningCommand] | None:
    """Return what becomes of the commands, or None if that is unknown. Add the other warnings."""
    await pauser.read_all_pools()
    nodes = await pauser.try_list(NODES, _RUNNING)
    pauser.warnings += _warn_of_karpenter(pauser, nodes or ())
    if not commands:
        return None if commands is None else []
    claims = await pauser.try_list(NODE_CLAIMS, _RUNNING)
    if nodes is None or claims is None:
        listed = format_names([command.name for command in commands])
        pauser.warnings.append(f"these commands were running: {listed}")
        return None
    deleting = {claim.provider_id for claim in claims if claim.is_deleting and claim.provider_id}
    going = {node.uid for node in nodes if node.is_deleting or node.provider_id in deleting}
    by_uid, pools = {node.uid: node for node in nodes}, pauser.request.pool_names
    found = (_predict(command, by_uid, going, pools) for command in commands)
    return [command for command in found if command is not None]


def _predict(
    command: Disruption, nodes: dict[str, Node], going: Collection[str], pools: Collection[str]
) -> RunningCommand | None:
    """Return the effect of a pause of these pools, or of all, unless the command is elsewhere."""
    left = [nodes[node.uid] for node in command.nodes if node.uid in nodes]
    if pools and {*command.spec.node_pools, *(node.node_pool_name for node in left)}.isdisjoint(
        pools
    ):
        return None
    deleted = tuple(node.name for node in left if node.uid in going)
    staying = [node for node in left if node.uid not in going]
    # A partial drain is given up as a whole, whichever of its command's pools is paused.
    keeps_all = not pools or command.is_making_room
    kept = tuple(node.name for node in staying if keeps_all or node.node_pool_name in pools)
    not_paused = tuple(node.name for node in staying if node.name not in kept)
    is_whole = len(kept) == len(command.nodes)
    parts = []
    if kept:
        parts.append(f"it is cancelled{'' if is_whole else ' for some nodes'}")
        parts.append(f"these nodes stay and take pods again: {format_names(kept)}")
        if command.phase is DisruptionPhase.DELETING:
            parts.append("no more pods are evicted there, but evicted ones do not return")
        if is_whole and command.replacements and command.phase is not DisruptionPhase.PENDING:
            parts.append("replacements without pods are deleted")
    if deleted:
        parts.append(f"a deletion cannot be undone, so these nodes go: {format_names(deleted)}")
    if not_paused:
        parts.append(f"it may go on with these nodes of other pools: {format_names(not_paused)}")
    return RunningCommand(
        name=command.name,
        method=command.spec.method,
        phase=str(command.phase),
        outcome="continues" if not kept else "cancelled" if is_whole else "reduced",
        kept=kept,
        deleted=deleted,
        not_paused=not_paused,
        message="; ".join(parts) or "its nodes are gone, and it only waits for the moved pods",
    )


def _warn_of_karpenter(pauser: Pauser, nodes: Sequence[Node]) -> Iterator[str]:
    """Name the pools that Karpenter disrupts. A standalone unmoor has annotated its nodes."""
    own = {node.node_pool_name for node in nodes if names.MANAGED_BY in node.metadata.annotations}
    pools = [] if own or pauser.pool_kind is not NODE_POOLS else pauser.pools
    if others := [
        f"nodepool/{pool['metadata']['name']}"
        for pool in pools
        if not handover.is_handed_over(handover.get_annotations(pool), handover.get_budgets(pool))
    ]:
        yield (
            f"Karpenter ignores the pause, and still disrupts what is not adopted: "
            f'{format_names(others)}; to stop it, add the budget {{"nodes": "0"}} to the pool'
        )


async def find_holds(
    pauser: Pauser, clock: Clock, progress: Callable[[str], None]
) -> list[RemainingBlocker] | None:
    """Return what holds the resumed pools as a whole, and their paused nodes. None is unknown."""
    settings = pauser.request.settings
    inventory = Inventory((settings.namespace, settings.name), progress=progress)
    try:
        await live.read_cluster(pauser.api, clock, inventory)
        snapshot = loader.assemble(inventory, PriceSource())
    except (Failure, PortError) as error:
        pauser.warnings.append(f"could not check what still holds disruption: {error}")
        return None
    if unread := [kind for kind, error in inventory.planning_errors.items() if error == FORBIDDEN]:
        pauser.warnings.append(f"a hold may be missing: you may not list {format_names(unread)}")
    objects: dict[str, list[str]] = {}
    for subject, message in list_remaining_holds(snapshot, pauser.request.pool_names):
        objects.setdefault(message, []).append(subject)
    return [
        RemainingBlocker(tuple(dict.fromkeys(found)), message) for message, found in objects.items()
    ]


def list_remaining_holds(
    snapshot: ClusterSnapshot, selected: Collection[str]
) -> Iterator[tuple[str, str]]:
    view, moment = snapshot.store, snapshot.moment
    # After a dry run, the pause that was to be removed is still there.
    if not selected:
        view.settings = replace(view.settings, paused="")
    for pool in view.sorted(NODE_POOLS):
        if selected and pool.name not in selected:
            continue
        original = snapshot.karpenter_pools.get(pool.name)
        if original is not None and not permission.is_handed_over(original):
            yield (
                pool.display_ref,
                "it is not adopted, so Karpenter disrupts it, and unmoor does not",
            )
            continue
        annotations = pool.metadata.annotations | ({names.PAUSED: ""} if selected else {})
        for gate in list_holds(view, moment, with_meta(pool, annotations=annotations)):
            yield pool.display_ref, "; ".join(filter(None, (gate.message, gate.remedy)))
    for node in view.present_nodes():
        is_selected = not selected or node.node_pool_name in selected
        if is_selected and (paused := pause.get_annotated_pause(node, moment)):
            yield f"node/{node.name}", f"{paused}; remove the annotation {names.PAUSED}"
