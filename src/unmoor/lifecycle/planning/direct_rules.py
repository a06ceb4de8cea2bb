"""What does ``unmoor apply`` record on a Node without a controller, and when may it delete one?

There is no Disruption then, so two annotations hold what a later run must know: whose cordon it
is, and which pods must be ready again (docs/state.md).

Must not: judge a command (``assumptions``).
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

import msgspec

from unmoor.lifecycle.planning.assumptions import Refusal
from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.model.disruption import MovedOwner
from unmoor.model.kinds import NODES
from unmoor.model.machine import Machine
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy import precedence, protection, settling
from unmoor.policy.look import Look

CLAIM = "apply"
"""The value of ``unmoor.dev/cordoned`` on a node that ``unmoor apply`` has cordoned."""


def is_claimed(node: Node) -> bool:
    """True when ``unmoor apply`` has cordoned the node and not deleted it."""
    return node.metadata.annotations.get(names.CORDONED) == CLAIM and not node.is_deleting


def has_workload(pods: Sequence[Pod]) -> bool:
    """True when one of these pods would be killed by the deletion of its Node."""
    return not all(pod.is_of_its_node or pod.is_terminal for pod in pods)


def first_to_drain(look: Look, nodes: Sequence[Node]) -> Node:
    """Return a node whose pods fit elsewhere while the others are cordoned and keep theirs.

    A command is proved for all its nodes gone, but here they go in turns, and a pod cannot follow
    a peer that has not moved yet. A drain that has begun comes first. Raises Refusal for none.
    """
    ordered = sorted(nodes, key=lambda one: names.MOVED not in one.metadata.annotations)
    if len(nodes) == 1 or not has_workload(look.view.pods_on(ordered[0].name)):
        return ordered[0]
    assert look.simulation is not None, "a survey knows the instance types"
    simulation = look.simulation.with_cordoned({one.name for one in nodes})
    for node in ordered:
        outcome = simulation.without([node.name])
        if outcome.is_possible and not outcome.machines:
            return node
    raise Refusal(
        "its pods fit elsewhere only if its nodes are drained together, which takes a running "
        "unmoor; or plan fewer nodes with --node"
    )


def check_order(look: Look, nodes: Sequence[Node]) -> None:
    """Raise Refusal when the pods must be evicted in an order, which only the controller keeps."""
    for one in precedence.of_command(look, [one.name for one in nodes], is_by_size=False)[:1]:
        raise Refusal(
            f"the pods of {one.kind} {one.namespace}/{one.name} must be evicted first, or others "
            "could take their only room; that takes a running unmoor, or evict them and plan again"
        )


def rival_of(view: View, node: Node) -> Node | None:
    """Return another node that a run may be draining: a person's cordon bears no claim.

    Ask after recording on ``node``. Of two runs, at least one then sees the other.
    """
    others = (one for one in view.sorted(NODES) if one.uid != node.uid and not one.is_deleting)
    return next(
        (n for n in others if n.is_cordoned and names.MOVED in n.metadata.annotations), None
    )


def moved_from(node: Node) -> tuple[MovedOwner, ...]:
    """Return the owners that were recorded before its drain. Raises Refusal if unreadable."""
    text = node.metadata.annotations.get(names.MOVED, "[]")
    try:
        return msgspec.json.decode(text, type=tuple[MovedOwner, ...])
    except (msgspec.DecodeError, RecursionError) as error:
        said = f"node {node.name}: annotation {names.MOVED} is {text[:40]!r}: {error}"
        raise Refusal(said, how_to_skip(node)) from None


def how_to_skip(node: Node) -> str:
    """Say how a person ends the wait for the pods that were moved from this node."""
    return f"to go on without waiting: kubectl annotate node {node.name} {names.MOVED}-"


def recording(node: Node, moved: Sequence[MovedOwner]) -> JSON:
    """Return the merge patch that records exactly these owners; {} when they are recorded."""
    text = msgspec.json.encode(moved).decode() if moved else None
    if node.metadata.annotations.get(names.MOVED) == text:
        return {}
    return {"metadata": {"annotations": {names.MOVED: text}}}


def cleanup(view: View, node: Node) -> JSON:
    """Return the merge patch that removes the stale annotations of earlier runs; {} for none.

    ``kubectl uncordon`` leaves the claim, which would make a person's next cordon look like ours.
    """
    if node.is_cordoned or node.is_deleting:
        return {}
    stale = [names.CORDONED] if is_claimed(node) else []
    with suppress(Refusal):  # it is reported when a command has this node
        if (moved := moved_from(node)) and not settling.unsettled(view, moved):
            stale.append(names.MOVED)
    return {"metadata": {"annotations": dict.fromkeys(stale)}} if stale else {}


def why_kept(node: Node, machine: Machine, pods: Sequence[Pod] | None) -> str:
    """Say why a drained node is not deleted, else "". ``pods``: on it; None when unreadable."""
    if not node.is_cordoned:
        return f"somebody has uncordoned node {node.name}"
    if annotation := protection.of_node(node, machine):
        return f"node {node.name} is now protected by {annotation}"
    if pods is None or has_workload(pods):
        return f"node {node.name} is not deleted: a pod came after the drain"
    return ""
