"""Of all the pods that consolidation moves, who is asked to go now, and who waits for larger ones?

A scheduler spreads: it puts each pod that comes onto the emptiest node, so that soon a little is
free everywhere and nowhere much. A large pod that comes late finds no place then, though all would
have had one. So the large ones are asked first, on all nodes of the command, and smaller ones when
those have a node: sizes by halves, so that there are few turns.

Nobody waits for a pod that a budget holds, that fits nowhere, or that takes long; after a while
nobody waits at all.

What is simulated before a set of nodes is chosen has the same order (``engine.bulk.spreading``).

Must not: ask anybody (``lifecycle.eviction``), or hold a pod that has a deadline.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from unmoor.engine.requests import Requests
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.observation import Asked
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy import methods
from unmoor.policy.binding import size_of
from unmoor.policy.drain import Plan, tier_of

LIMIT_S = 60.0
"""So long after its nodes were let go, a command's pods are asked in any order."""


def in_turn(view: View, node: Node, plan: Plan, moment: Moment) -> Plan:
    """Return the plan of a node's drain without those whose turn has not come in its command."""
    command = view.get(DISRUPTIONS, node.disruption) if node.disruption else None
    if command is None or not plan.turn or not _is_on(view, command, moment):
        return plan
    known = Requests()
    sizes = {pod.uid: size_of(pod, known) for pod in plan.turn}
    least, largest = 0, max(sizes.values())
    for pod in _awaited(view, command):
        least = max(least, size_of(pod, known))
        if least > largest:
            break
    turn = tuple(pod for pod in plan.turn if sizes[pod.uid] >= least or tier_of(pod))
    return msgspec.structs.replace(plan, turn=turn)


def is_queued(view: View, pod: Pod, moment: Moment) -> bool:
    """True while a pod waits for its turn in a command that has found a place for it."""
    node = view.node(pod.node_name)
    command = view.disruption(node.disruption) if node is not None else None
    return command is not None and command.is_running and _is_on(view, command, moment)


def _is_on(view: View, command: Disruption, moment: Moment) -> bool:
    """By the server's clock: one that is wrong only makes them go in any order."""
    row, since = methods.row_of(command), command.status.phase_since
    if row is None or not row.is_for_price:
        return False
    if command.phase is not DisruptionPhase.DELETING or since is None or since > moment.wall:
        return False
    return moment.since_s(since) < view.settings.load_balancer_wait_s + LIMIT_S


def _awaited(view: View, command: Disruption) -> Iterator[Pod]:
    """Those who come before others: without a node yet, or still to be asked."""
    owners = {one.uid: one.ready for one in command.spec.moved}
    for pod in view.pods_without_node():
        if _owner_of(pod) in owners and _is_on_its_way(pod):
            yield pod
    lacks: dict[str, bool] = {}
    for node in view.nodes_in(command.name):
        for pod in view.pods_on(node.name) if node.is_deleting else ():
            if pod.is_of_its_node or pod.is_terminal or tier_of(pod):
                continue
            owner = _owner_of(pod)
            if pod.is_deleting and owner not in lacks:
                lacks[owner] = _has_too_few(view.pods_of(owner), owners.get(owner, 0))
            is_awaited = lacks[owner] if pod.is_deleting else not _is_refused(view, pod)
            if is_awaited:
                yield pod


def _is_on_its_way(pod: Pod) -> bool:
    return not (pod.is_deleting or pod.is_gated or pod.is_unschedulable)


def _has_too_few(pods: Iterable[Pod], wanted: int) -> bool:
    """A pod that comes is not there yet; one that fits nowhere is not waited for."""
    there = sum(
        not pod.is_deleting and (bool(pod.node_name) or pod.is_unschedulable) for pod in pods
    )
    return there < wanted


def _owner_of(pod: Pod) -> str:
    owner = pod.metadata.controller
    return owner.uid if owner is not None else ""


def _is_refused(view: View, pod: Pod) -> bool:
    answer = view.answer(Asked.EVICTION, pod.uid)
    return answer is not None and answer.problem is not None
