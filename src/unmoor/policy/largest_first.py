"""Of all the pods that a command moves, who is asked to go now, and who waits for others?

A scheduler spreads: it puts each pod that comes onto the emptiest node, so that soon a little is
free everywhere and nowhere much. A large pod that comes late finds no place then, though all would
have had one. So a consolidation asks the large ones first, on all of its nodes, and smaller ones
when those have a node: sizes by halves, so that there are few turns. Nobody waits for a larger pod
that a budget holds, that fits nowhere, or that takes long; after a while nobody waits at all.

Before them, in any method, come the owners with precedence (``precedence``). Their pods are waited
for even while a budget holds them, but not once one of them fits nowhere.

What is simulated before a set of nodes is chosen has the same order (``engine.bulk.spreading``).

Must not: ask anybody (``lifecycle.eviction``), or be asked when a deadline is near.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from math import inf

import msgspec

from unmoor.engine.requests import Requests
from unmoor.model.disruption import Disruption, DisruptionPhase, Precedence
from unmoor.model.kinds import STATEFUL_SETS
from unmoor.model.moment import FIRST, Moment
from unmoor.model.node import Node
from unmoor.model.observation import Asked
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy import methods, settling
from unmoor.policy.binding import size_of, turns_of
from unmoor.policy.drain import Plan, tier_of

LIMIT_S = 60.0
"""So long after its nodes were let go, a command's pods are asked in any order, unless some
have precedence: then it is as long as moved pods are waited for."""


def in_turn(view: View, node: Node, plan: Plan, moment: Moment) -> Plan:
    """Return the plan of a node's drain without those whose turn has not come in its command."""
    command = view.disruption(node.disruption)
    if command is None or not plan.turn or not _is_on(view, command, moment):
        return plan
    ahead, turn_of = _ahead(view, command, moment), turns_of(command.status.evict_first)
    now = inf if ahead is None else ahead.turn
    due = [pod for pod in plan.turn if turn_of(pod) <= now]
    behind = ahead if len(due) < len(plan.turn) else None
    if _is_by_size(command) and (workloads := [pod for pod in due if not tier_of(pod)]):
        awaited = (pod for pod in _awaited(view, command) if turn_of(pod) <= now)
        early = {pod.uid for pod in _largest(workloads, awaited)}
        due = [pod for pod in due if pod.uid in early or tier_of(pod)]
    # R19, over all nodes of the command.
    if any(map(tier_of, due)) and any(p.node_name != node.name for p in _awaited(view, command)):
        due = [pod for pod in due if not tier_of(pod)]
    return msgspec.structs.replace(plan, turn=tuple(due), behind=behind)


def _largest(due: list[Pod], awaited: Iterable[Pod]) -> list[Pod]:
    known = Requests()
    sizes = {pod.uid: size_of(pod, known) for pod in due}
    least, largest = 0, max(sizes.values())
    for pod in awaited:
        least = max(least, size_of(pod, known))
        if least > largest:
            break
    return [pod for pod in due if sizes[pod.uid] >= least]


def is_queued(view: View, pod: Pod, moment: Moment) -> bool:
    """True while a pod waits for its turn in a command that has found a place for it."""
    node = view.node(pod.node_name)
    command = view.disruption(node.disruption) if node is not None else None
    return command is not None and command.is_running and _is_on(view, command, moment)


def _is_by_size(command: Disruption) -> bool:
    row = methods.row_of(command)
    return row is not None and row.is_for_price


def _is_on(view: View, command: Disruption, moment: Moment) -> bool:
    """By the server's clock: one that is wrong only makes them go in any order."""
    since, first = command.status.phase_since, command.status.evict_first
    if not (first or _is_by_size(command)):
        return False
    if command.phase is not DisruptionPhase.DELETING or since is None or since > moment.wall:
        return False
    limit_s = max(view.settings.cadence.moved_pods_limit_s, LIMIT_S) if first else LIMIT_S
    return moment.since_s(since) < view.settings.load_balancer_wait_s + limit_s


def _ahead(view: View, command: Disruption, moment: Moment) -> Precedence | None:
    """The foremost owner with precedence that has not got all of its pods onto other nodes yet."""
    first = sorted(command.status.evict_first, key=lambda one: one.turn)
    return next((one for one in first if _is_moving(view, command, one, moment)), None)


def _is_moving(view: View, command: Disruption, owner: Precedence, moment: Moment) -> bool:
    began, going = command.metadata.creation_timestamp, {one.name for one in command.nodes}
    pods = [pod for pod in view.pods_of(owner.uid) if not (pod.is_deleting or pod.is_terminal)]
    coming = [
        pod
        for pod in pods
        if not (pod.node_name or pod.is_gated)
        and (pod.metadata.creation_timestamp or FIRST) >= (began or FIRST)
    ]
    # A new pod is refused for a moment while its claim is made, or its predecessor terminates.
    retry_s = view.settings.cadence.scheduler_retry_s
    refused = (pod.metadata.creation_timestamp for pod in coming if pod.is_unschedulable)
    if not all(moment.is_recent(born, retry_s) for born in refused):
        return False
    is_there = any(pod.node_name in going for pod in pods)
    return bool(coming) or is_there or _lacks_successor(view, command, owner)


def _lacks_successor(view: View, command: Disruption, owner: Precedence) -> bool:
    """A StatefulSet makes it once the old pod is gone; others while that terminates, or never."""
    going, pods = {one.name for one in command.nodes}, view.pods_of(owner.uid)
    is_leaving = any(pod.is_deleting and pod.node_name in going for pod in pods)
    wanted = (settling.wanted_by(view, one) for one in command.moved if one.uid == owner.uid)
    is_short = sum(not pod.is_deleting for pod in pods) < max(wanted, default=0)
    return is_short and (is_leaving or owner.kind == STATEFUL_SETS.kind)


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
