"""The whole plan: its commands, the cluster before and after, the bound, and what is in the way.

Must not: know where the view came from.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from math import ceil
from statistics import mean

from msgspec import UNSET
from msgspec.structs import replace

from unmoor.engine.sites import Tenants
from unmoor.lifecycle.explaining.vocabulary import translated
from unmoor.lifecycle.planning import blockers, document
from unmoor.lifecycle.planning.commands import MONEY_DIGITS, per_hour, per_month
from unmoor.lifecycle.planning.projection import Projection
from unmoor.lifecycle.planning.sequence import Scope, Sequence
from unmoor.model import names, resources
from unmoor.model.duration import format_duration
from unmoor.model.kinds import NODES
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.quantity import QuantityError
from unmoor.model.snapshot import View
from unmoor.model.wording import counted, named
from unmoor.policy import methods, provisionable
from unmoor.policy.bound import bound_of
from unmoor.policy.look import Look
from unmoor.policy.verdict import Reason


def plan_of(
    view: View,
    moment: Moment,
    scope: Scope = Scope(),
    progress: Callable[[str], None] = lambda _: None,
    unedited: Projection | None = None,
) -> document.Plan:
    """Return what unmoor would do from ``moment`` on. ``progress`` is told a line at each stage.

    The view needs the cloud's answer on instance types, and is not changed. ``unedited``: for a
    what-if, the cluster without it.
    """
    first = Projection(view, moment)
    sequence = Sequence(Projection(first, moment), scope)
    commands: list[document.Command] = []
    progress("looking for the first command")
    for one in sequence:
        commands.append(one)
        progress(f"command {len(commands)}: {one.method} of {counted(len(one.nodes), 'node')}")
    baseline = None
    if unedited is not None and sequence.is_complete:
        progress("planning without the what-if")
        baseline = _baseline(unedited, sequence, commands)
    progress("finding the lower bound")
    before = _totals(first)
    return document.Plan(
        at=moment.wall,
        commands=tuple(replace(one, reason=translated(first, one.reason)) for one in commands),
        before=before,
        after=_totals(sequence.world),
        bound=_bound(first, commands) if before.price_per_hour else None,
        blockers=blockers.ranked(first, sequence, progress),
        nodes=tuple(_nodes(first, sequence, commands)),
        is_complete=sequence.is_complete,
        end=sequence.end + _rest_of_roll(sequence, commands),
        arrivals=tuple(sequence.arrivals.seen),
        baseline=baseline or UNSET,
        warnings=tuple(_warnings(first, commands)),
    )


def _baseline(
    unedited: Projection, edited: Sequence, commands: list[document.Command]
) -> document.Baseline | None:
    plain = Sequence(unedited, replace(edited.scope, deleted=()))
    more = _without_node(edited, commands) - _without_node(plain, list(plain))
    if not plain.is_complete:
        return None
    return document.Baseline(_totals(plain.world), more, plain.is_final and edited.is_final)


def _without_node(ended: Sequence, commands: list[document.Command]) -> int:
    """The pods that are still pending, and those that were evicted with nowhere to go."""
    lost = sum(risk.kind is document.RiskKind.NO_PLACE for one in commands for risk in one.risks)
    return lost + len(provisionable.find(ended.world, ended.world.moment).pending)


def _totals(world: Projection) -> document.Totals:
    prices = [world.price_of(node) for node in world.sorted(NODES)]
    known = sum(filter(None, prices)) if any(prices) or not prices else None
    return document.Totals(len(prices), prices.count(None), per_hour(known), per_month(known))


def _is_for_price(command: document.Command) -> bool:
    return any(row.is_for_price for row in methods.rows({command.method}))


def _bound(world: Projection, commands: list[document.Command]) -> document.Bound | None:
    found = bound_of(Look(world, world.moment))
    if found is None:
        return None
    notes = [found.why] if found.why else []
    if not all(map(_is_for_price, commands)):
        notes.append("it bounds consolidation alone: other methods may end below it")
    return document.Bound(round(found.usd_per_h, MONEY_DIGITS), str(found.how), "; ".join(notes))


def _rest_of_roll(sequence: Sequence, commands: list[document.Command]) -> str:
    """A roll that the plan cuts short goes on node by node, so its length can be told."""
    if sequence.is_complete or not commands or _is_for_price(commands[-1]):
        return ""
    method = commands[-1].method
    left = sum(one.method == method and not one.is_refusal for one in sequence.verdicts)
    each_s = mean(one.duration_seconds for one in commands if one.method == method)
    words = f"{method} wants {counted(left, 'more node')}"
    minutes = ceil(left * each_s / 60)
    return f" ({words}, roughly {format_duration(minutes * 60)})" if left else ""


def _nodes(
    first: Projection, sequence: Sequence, commands: list[document.Command]
) -> Iterator[document.Node]:
    removed = {name: at for at, one in enumerate(commands) for name in one.nodes}
    added = {new.name: at for at, one in enumerate(commands) for new in one.replacements}
    stays: dict[str, list[document.Stay]] = {}
    for one in sequence.verdicts:
        stay = document.Stay(str(one.method), str(one.reason), translated(first, one.message))
        if not one.is_refusal:
            message = "it is a candidate, but the plan ends before its turn"
            stay = replace(stay, reason=str(Reason.NEXT_COMMAND), message=message)
        stays.setdefault(one.subject.name, []).append(stay)
    arrivals = sequence.arrivals.seen
    arrives = {new.name: one.before_command for one in arrivals for new in one.launched}
    guests: dict[str, list[Pod]] = {}
    pending = {"/".join(pod.key): pod for pod in first.pods_without_node()}
    for binding in (each for one in arrivals for each in one.bound):
        guests.setdefault(binding.to, []).append(pending[binding.pod])
    for node in (*first.sorted(NODES), *sequence.world.launched.values()):
        there = (*first.pods_on(node.name), *guests.get(node.name, ()))
        yield replace(
            _node(first, node, there, sequence.caches.usage),
            arrives_before=arrives.get(node.name),
            added_by=added.get(node.name),
            removed_by=removed.get(node.name),
            stays=tuple(stays.get(node.name, ())),
        )


def _node(first: Projection, node: Node, pods: Iterable[Pod], tenants: Tenants) -> document.Node:
    labels, cpu, memory = node.metadata.labels, resources.CPU, resources.MEMORY
    try:
        room = resources.parse_resources(node.status.allocatable)
    except QuantityError:
        room = {}
    there = ((pod, tenants.of(pod).used) for pod in pods if not pod.is_terminal)
    return document.Node(
        name=node.name,
        provisioner=node.provisioner_name,
        instance_type=labels.get(names.INSTANCE_TYPE, ""),
        zone=labels.get(names.ZONE, ""),
        capacity_type=names.capacity_type_in(labels),
        price_per_hour=first.price_of(node),
        cpu=room.get(cpu, 0),
        memory=room.get(memory, 0),
        pods=tuple(
            document.Pod("/".join(pod.key), has.get(cpu, 0), has.get(memory, 0), pod.is_of_its_node)
            for pod, has in there
        ),
    )


def _warnings(first: Projection, commands: list[document.Command]) -> Iterator[str]:
    if going := tuple(node.name for node in first.sorted(NODES) if node.is_deleting):
        yield (
            f"going already, and counted both before and after: {named(going)}; "
            "room is kept for the pods there"
        )
    if pending := provisionable.find(first, first.moment).pending:
        yield (
            f"pending: {counted(len(pending), 'pod')}; they get room before any moved pod, and "
            "new nodes where a Provisioner can make them"
        )
    for one in commands:
        closed = tuple(budget.name for budget in one.budgets if budget.allowed <= 0)
        if closed and not methods.rows({one.method}):
            yield f"the drain of {named(one.nodes)} waits until {named(closed)} allows an eviction"
