"""What does one command take, risk and save? A command as a plan describes it.

Must not: choose a command.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Sequence
from functools import partial
from math import ceil

from unmoor.engine.volumes import claims_of
from unmoor.lifecycle.planning import document
from unmoor.lifecycle.planning.document import BudgetUse, Move, Risk, RiskKind
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model import kinds, names, resources
from unmoor.model.base import Key, key_of
from unmoor.model.duration import format_duration
from unmoor.model.money import HOURS_PER_MONTH
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.requirement import Requirements
from unmoor.model.resources import Resources
from unmoor.policy import allowance, disruption_cost, drain, methods, pods, stalls
from unmoor.policy.command import Candidate, Command
from unmoor.policy.costs import total
from unmoor.policy.look import Look
from unmoor.policy.saving import saving_usd_per_h
from unmoor.policy.verdict import Method

LAUNCH_S = 60
"""Assumed from the order of a machine until its node is initialized."""
START_S = 10
"""Assumed from the end of a pod until its successor is ready."""
END_S = 2
"""Assumed from the end of a drain until its node is gone."""
LONG_GRACE_S = 300
MONEY_DIGITS = 6


def per_hour(usd: float | None) -> float | None:
    """Round an hourly amount, so that the order of adding does not show."""
    return None if usd is None else round(usd, MONEY_DIGITS) + 0.0


def per_month(usd_per_h: float | None) -> float | None:
    """Return what an hourly amount comes to in a month, to the cent."""
    return None if usd_per_h is None else round(usd_per_h * HOURS_PER_MONTH, 2) + 0.0


def carried_out(
    world: Projection, command: Command, start_s: float, *, is_estimate: bool
) -> document.Command:
    """Carry a command out on ``world``, and describe it. ``start_s``: since the plan began."""
    nodes = [*filter(None, (world.node(one.name) for one in command.nodes))]
    patience = pods.patience_of(world)
    on = {one.name: pods.evicted(world.pods_on(one.name), world.moment, patience) for one in nodes}
    evicted = {pod.key: pod for some in on.values() for pod in some}
    going = [
        Candidate(node, machine, provisioner, on[node.name])
        for node in nodes
        if (machine := world.machine_of(node))
        and (provisioner := world.provisioner(node.provisioner_name))
    ]
    budgets = (*_node_budgets(world, command, going), *_pod_budgets(world, evicted.values()))
    risks = tuple(
        Risk(kind, "/".join(pod.key), message)
        for node in nodes
        for pod in on[node.name]
        for kind, message in _risks(world, command, node, pod)
    )
    cost = sum(disruption_cost.cost(one, world.moment) for one in going)
    grace_s = [_grace_s(world, node, pod) for node in nodes for pod in on[node.name]]
    duration_s = _duration_s(world, command, grace_s, budgets)
    at_dearest = saving_usd_per_h(world, command)
    come = world.carry_out(command, duration_s)
    old, new = (total(map(world.price_of, some)) for some in (nodes, come.values()))
    saving = None if old is None or new is None else old - new
    return document.Command(
        method=str(command.method),
        reason=command.reason.partition(", saves ")[0],
        nodes=tuple(on),
        node_refs=command.nodes,
        replacements=tuple(
            described(world, come[one.name], one.instance_types, one.requirements, one.requests)
            for one in command.replacements
        ),
        moves=tuple(
            Move("/".join(key), come[to].name if to in come else to, evicted[key].node_name)
            for key, to in command.plan.placements.items()
            if key in evicted  # the others wait for a node, and had been given room on these
        ),
        saving_per_hour=per_hour(saving),
        saving_per_month=per_month(saving),
        saving_at_dearest_per_hour=per_hour(at_dearest),
        disruption_cost=round(cost, 3),
        budgets=budgets,
        risks=risks,
        is_estimate=is_estimate,
        start_seconds=round(start_s),
        duration_seconds=duration_s,
    )


def stranded_risks(command: document.Command, stranded: Container[Key]) -> Iterator[Risk]:
    """Yield a risk for each moved pod that has a node when packed, and none by the scores."""
    for move in command.moves:
        if key_of(move.pod) in stranded:
            message = (
                f"it fits on {move.to} if all pods move as listed, but kube-scheduler may "
                "place the others so that no node takes it"
            )
            yield Risk(RiskKind.MAY_STAY_PENDING, move.pod, message)


def described(
    world: Projection, node: Node, types: Iterable[str], wanted: Requirements, requests: Resources
) -> document.Replacement:
    """Describe a node that was launched. ``types``: what else the cloud might have picked."""
    labels = node.metadata.labels
    return document.Replacement(
        name=node.name,
        provisioner=node.provisioner_name,
        instance_types=tuple(dict.fromkeys((labels[names.INSTANCE_TYPE], *types))),
        zone=labels[names.ZONE],
        capacity_type=labels[names.CAPACITY_TYPE],
        price_per_hour=world.price_of(node),
        requirements=wanted.to_api(),
        requests=resources.render(requests),
    )


def _node_budgets(
    world: Projection, command: Command, going: Sequence[Candidate]
) -> Iterator[BudgetUse]:
    called = {one.provisioner.name: one.provisioner.converted_from for one in going}
    for row in methods.rows({command.method}):
        used = Counter(one.provisioner.name for one in going)
        left = allowance.left(Look(world, world.moment), going, row.budget)
        for name, allowed in sorted(left.items()):
            yield BudgetUse(called[name] or kinds.PROVISIONERS.kind, name, used[name], allowed)


def _pod_budgets(world: Projection, evicted: Iterable[Pod]) -> Iterator[BudgetUse]:
    used = Counter(one.key for pod in evicted for one in drain.budgets_over(world, pod))
    for key, times in sorted(used.items()):
        allowed = world.all(kinds.BUDGETS)[key].status.disruptions_allowed
        yield BudgetUse(kinds.BUDGETS.kind, "/".join(key), times, allowed)


def _duration_s(
    world: Projection, command: Command, grace_s: Sequence[float], budgets: Iterable[BudgetUse]
) -> int:
    """Pods take all of their grace; each further turn of a budget takes a pod's start."""
    quiet_s = sum(row.quiet_s(world.settings.cadence) for row in methods.rows({command.method}))
    turns = max((ceil(one.used / max(one.allowed, 1)) for one in budgets), default=1)
    drain_s = max(grace_s) + turns * START_S if grace_s else 0
    drain_s = max(drain_s, world.settings.cadence.cordon_quiet_s) + END_S
    launch_s = LAUNCH_S if command.replacements else 0
    return ceil(quiet_s + launch_s + world.settings.load_balancer_wait_s + drain_s)


def _grace_s(world: Projection, node: Node, pod: Pod) -> float:
    """The pod's grace, or what the deadline of a drain that begins now leaves of it."""
    deadline_s = drain.allowed_s(world, node, world.moment)
    return pod.grace_s if deadline_s is None else min(pod.grace_s, max(deadline_s, 0))


def _risks(
    world: Projection, command: Command, node: Node, pod: Pod
) -> Iterator[tuple[RiskKind, str]]:
    owner = pod.metadata.controller
    if owner is None:
        message = "it has no owner: it is evicted, and nobody makes another"
        yield RiskKind.NAKED_POD, "; ".join((message, *_stalls(world, command, pod)))
    elif pod.key not in command.plan.placements:
        yield RiskKind.NO_PLACE, "no node or machine takes it: its successor stays Pending"
    elif not _has_sibling(world, pod, owner.uid):
        message = f"the only ready pod of {owner.kind} {owner.name}: that is down while it moves"
        yield RiskKind.SINGLE_REPLICA, message
    if (grace_s := _grace_s(world, node, pod)) < pod.grace_s:
        asked, left = format_duration(pod.grace_s), format_duration(grace_s)
        message = f"it asks for {asked} to stop; the drain deadline leaves {left}"
        yield RiskKind.CUT_OFF, message
    elif grace_s >= LONG_GRACE_S:
        yield (
            RiskKind.LONG_GRACE,
            f"it may take {format_duration(pod.grace_s)} to stop, and the drain waits",
        )
    if owner is not None and (claims := claims_of(pod)):
        yield RiskKind.VOLUME_MOVES, f"it starts only when claim {', '.join(claims)} has followed"
    if pods.may_return(pod):
        message = "it tolerates the cordon: its successors may land here, and be evicted again"
        yield RiskKind.MAY_RETURN, message
    for wish in command.plan.given_up.get(pod.key, ()):
        yield RiskKind.PREFERENCE_GIVEN_UP, f"it gives up {wish}"


def _stalls(world: Projection, command: Command, naked: Pod) -> Iterator[str]:
    """No method begins such a drain (R69); a person may."""
    over = partial(drain.budgets_over, world)
    if command.method is Method.TERMINATION:
        there = (pod for node in command.nodes for pod in world.pods_on(node.name))
        stalling = stalls.stalling([pod for pod in there if not pod.is_of_its_node], over)
        yield from (stalls.about(one) for one in stalling if one in over(naked))


def _has_sibling(world: Projection, pod: Pod, owner: str) -> bool:
    others = (one for one in world.pods_of(owner) if one is not pod)
    return not pod.is_ready or any(one.is_ready and not one.is_deleting for one in others)
