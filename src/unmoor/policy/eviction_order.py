"""Of all the pods that a command moves, who is asked to go now, and who waits for others?

A scheduler spreads: it puts each pod that comes onto the emptiest node, so that soon a little is
free everywhere and nowhere much. A large pod that comes late finds no place then, though all would
have had one. So a consolidation asks the large ones first, on all of its nodes, and smaller ones
when those have a node: sizes by halves, so that there are few turns. Nobody waits for a larger pod
that a budget holds, that fits nowhere, or that takes long; after a while nobody waits at all.
In a small command equal pods are asked node by node, as it was rehearsed (``binding.waves_of``).

Before them, in any method, come the owners with precedence (``precedence``). Their pods are waited
for even while a budget holds them, but not once one of them fits nowhere.

What is simulated before a set of nodes is chosen has the same order (``engine.bulk.spreading``).

Must not: ask anybody (``lifecycle.eviction``).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from math import inf

import msgspec

from unmoor.engine.requests import Requests
from unmoor.model.disruption import Disruption, DisruptionPhase, MovedOwner, Precedence
from unmoor.model.kinds import STATEFUL_SETS
from unmoor.model.moment import FIRST, Moment
from unmoor.model.node import Node
from unmoor.model.observation import Asked, ProblemKind
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy import drain, methods, reclaim, settling
from unmoor.policy.binding import NODES_IN_ORDER_MAX, has_new_claim, size_of, turns_of
from unmoor.policy.drain import Plan, tier_of
from unmoor.policy.pods import may_return

LIMIT_S = 60.0
"""So long after its nodes were let go, a command's pods are asked in any order, unless some
have precedence: then it is as long as moved pods are waited for."""


def in_turn(view: View, node: Node, plan: Plan, moment: Moment, left_s: float | None) -> Plan:
    """Return the plan of a node's drain without those whose turn has not come in its command.

    ``left_s``: until the drain's deadline; when that is near, nobody waits.
    """
    command = view.disruption(node.disruption)
    if command is None or not plan.turn or not _is_on(view, command, moment):
        return plan
    if drain.is_hurried(view, view.pods_on(node.name), left_s):
        return plan
    ahead, turn_of = _ahead(view, command, moment), turns_of(command.status.evict_first)
    now = inf if ahead is None else ahead.turn
    due = [pod for pod in plan.turn if turn_of(pod) <= now]
    behind = ahead if len(due) < len(plan.turn) else None
    if _is_by_size(command) and (workloads := [pod for pod in due if not tier_of(pod)]):
        awaited = (pod for pod in _awaited(view, command, moment) if turn_of(pod) <= now)
        before = (pod for pod in _on_earlier_nodes(view, node) if turn_of(pod) <= now)
        largest = _largest(workloads, awaited, before)
        early = {pod.uid for pod in _not_overtaking(view, command, largest, now, moment)}
        due = [pod for pod in due if pod.uid in early or tier_of(pod)]
    # R19, over all nodes of the command.
    elsewhere = (pod.node_name != node.name for pod in _awaited(view, command, moment))
    if any(map(tier_of, due)) and any(elsewhere):
        due = [pod for pod in due if not tier_of(pod)]
    return msgspec.structs.replace(plan, turn=tuple(due), behind=behind)


def _largest(due: list[Pod], awaited: Iterable[Pod], before: Iterable[Pod]) -> list[Pod]:
    """Those that are no smaller than any ``awaited`` pod, and not as large as one ``before``."""
    known = Requests()
    sizes = {pod.uid: size_of(pod, known) for pod in due}
    least, largest = 0, max(sizes.values())
    for pod in awaited:
        least = max(least, size_of(pod, known))
        if least > largest:
            return []
    taken = {size_of(pod, known) for pod in before}
    return [pod for pod in due if sizes[pod.uid] >= least and sizes[pod.uid] not in taken]


def _not_overtaking(
    view: View, command: Disruption, due: list[Pod], turn: float, moment: Moment
) -> list[Pod]:
    """Without those that are smaller than a StatefulSet's pod that is about to be made.

    Its size is that of a sibling; without one, it is taken to be the largest.
    """
    since_s = moment.since_s(command.status.phase_since) - view.settings.load_balancer_wait_s
    if not due or since_s >= LIMIT_S:
        return due
    turns, known = {one.uid: one.turn for one in command.status.evict_first}, Requests()
    sizes = (
        max((size_of(pod, known) for pod in view.pods_of(one.uid)), default=inf)
        for one in command.moved
        if turns.get(one.uid, inf) <= turn and _is_between_pods(view, one)
    )
    least = max(sizes, default=0)
    return [pod for pod in due if size_of(pod, known) >= least]


def neighbours(view: View, name: str) -> tuple[list[str], list[str]]:
    """Return the deleted nodes whose equal pods are asked before this node's, and those after."""
    node = view.node(name)
    command = view.disruption(node.disruption) if node is not None else None
    if command is None or len(command.nodes) > NODES_IN_ORDER_MAX or not _is_by_size(command):
        return [], []
    going = {one.name for one in view.nodes_in(command.name) if one.is_deleting}
    order = [one.name for one in command.nodes if one.name in going]
    if name not in order:
        return [], []
    return order[: order.index(name)], order[order.index(name) + 1 :]


def _on_earlier_nodes(view: View, node: Node) -> Iterator[Pod]:
    """The pods that could be evicted now from the nodes that come before this one."""
    for pod in (pod for name in neighbours(view, node.name)[0] for pod in view.pods_on(name)):
        if _is_workload(pod) and not (
            pod.is_deleting or may_return(pod) or _stays_refused(view, pod)
        ):
            yield pod


def is_queued(view: View, pod: Pod, moment: Moment) -> bool:
    """True while a pod waits for its turn in a command that has found a place for it."""
    node = view.node(pod.node_name)
    if node is None or reclaim.reclaim_at(view, node) is not None:
        return False
    command = view.disruption(node.disruption)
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
    going = {one.name for one in command.nodes}
    pods = [pod for pod in view.pods_of(owner.uid) if not (pod.is_deleting or pod.is_terminal)]
    coming = [pod for pod in pods if not (pod.node_name or pod.is_gated) and _is_new(pod, command)]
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


def _awaited(view: View, command: Disruption, moment: Moment) -> Iterator[Pod]:
    """Those who come before others: without a node yet, or still to be asked."""
    owners = {one.uid: one for one in command.spec.moved}
    for pod in view.pods_without_node():
        if _owner_of(pod) in owners and _is_on_its_way(view, pod, moment):
            yield pod
    lacks: dict[str, bool] = {}
    for node in view.nodes_in(command.name):
        for pod in filter(_is_workload, view.pods_on(node.name)) if node.is_deleting else ():
            if _is_new(pod, command) and may_return(pod):
                continue  # R1: it has come back, and may do so until the node is gone.
            owner = _owner_of(pod)
            if pod.is_deleting and owner not in lacks:
                lacks[owner] = owner in owners and _is_to_come(view, command, owners[owner])
            is_awaited = lacks[owner] if pod.is_deleting else not _is_refused(view, pod)
            if is_awaited:
                yield pod


def _is_workload(pod: Pod) -> bool:
    """It is not critical, and gets a successor."""
    return not (pod.is_of_its_node or pod.is_terminal or pod.is_naked or tier_of(pod))


def _is_on_its_way(view: View, pod: Pod, moment: Moment) -> bool:
    if pod.is_deleting or pod.is_gated:
        return False
    if not pod.is_unschedulable:
        return True
    # The scheduler refuses it until its claim is made.
    retry_s = view.settings.cadence.scheduler_retry_s
    return has_new_claim(pod) and moment.is_recent(pod.metadata.creation_timestamp, retry_s)


def _is_to_come(view: View, command: Disruption, owner: MovedOwner) -> bool:
    """The successor of a terminating pod is not made yet. One that fits nowhere counts as made."""
    if owner.kind == STATEFUL_SETS.kind:
        return settling.wanted_by(view, owner) > 0
    pods = (pod for pod in view.pods_of(owner.uid) if not pod.is_deleting)
    there = (pod.node_name or (pod.is_unschedulable and _is_new(pod, command)) for pod in pods)
    return sum(map(bool, there)) < owner.ready


def _is_between_pods(view: View, owner: MovedOwner) -> bool:
    """A StatefulSet's pod is gone, and nothing keeps it from making the next."""
    if owner.kind != STATEFUL_SETS.kind:
        return False
    pods = view.pods_of(owner.uid)
    is_short = len(pods) < settling.wanted_by(view, owner)
    return is_short and all(pod.is_ready and not pod.is_deleting for pod in pods)


def _is_new(pod: Pod, command: Disruption) -> bool:
    born, began = (one.metadata.creation_timestamp or FIRST for one in (pod, command))
    return born >= began


def _owner_of(pod: Pod) -> str:
    owner = pod.metadata.controller
    return owner.uid if owner is not None else ""


def _is_refused(view: View, pod: Pod) -> bool:
    answer = view.answer(Asked.EVICTION, pod.uid)
    return answer is not None and answer.problem is not None


def _stays_refused(view: View, pod: Pod) -> bool:
    """It was refused, and not by a budget that would let it go by now.

    Only equal pods wait for one whose budget has recovered: they may be under the same budget.
    """
    answer = view.answer(Asked.EVICTION, pod.uid)
    if answer is None or answer.problem is None:
        return False
    budgets = drain.budgets_over(view, pod)
    is_by_budget = bool(budgets) and answer.problem.kind is ProblemKind.TOO_MANY_REQUESTS
    return not is_by_budget or drain.is_held(pod, budgets)
