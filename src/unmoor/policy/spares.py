"""Does a roll need more machines than a packing of its pods says? (001:20, ADR 0026)

Where kube-scheduler is expected to leave a pod Pending in every order of eviction, provisioning
would order a machine for it after the eviction. That machine is launched beforehand instead.

Must not: know any method, or hold a command back (``stranding``).
"""

from __future__ import annotations

from collections.abc import Container, Sequence

from msgspec.structs import replace

from unmoor.engine.plan import NewMachine, Plan, name_of
from unmoor.engine.sites import OF_OFFERINGS, offerings_of
from unmoor.model import resources
from unmoor.model.base import Key
from unmoor.model.kinds import PODS
from unmoor.model.requirement import Requirements
from unmoor.policy import on_order, precedence, rehearsal
from unmoor.policy.look import Look
from unmoor.policy.rehearsal import Played
from unmoor.policy.simulation import Outcome

ROUNDS = 2
"""So often machines are added: an empty one attracts pods, which may strand others."""


def added(look: Look, going: Sequence[str], outcome: Outcome, tainted: Container[str]) -> Outcome:
    """Return the outcome with a machine for each pod that would otherwise wait for one.

    It is returned as it is where no machine helps, or a limit allows none. ``tainted``: the nodes
    that will bear the steering taint.
    """
    plan = outcome.plan
    played = precedence.of_plan(look, going, plan, tainted, is_of_each_type=True)
    for _ in range(ROUNDS):
        if (
            played is None
            or not played.left
            or (more := _widened(look, going, plan, played)) is None
        ):
            break
        plan, played = more, precedence.of_plan(look, going, more, tainted, is_of_each_type=True)
        if played is not None and not played.left:
            return Outcome(_placed(look, plan, played))
    return outcome


def _widened(look: Look, going: Sequence[str], plan: Plan, played: Played) -> Plan | None:
    """With what provisioning would order once the other pods are bound."""
    simulation = look.simulation
    assert simulation is not None, "it was rehearsed"
    rest = rehearsal.once_bound(simulation, plan, played.binding).without(going)
    more = (replace(m, name=name_of(at)) for at, m in enumerate(rest.machines, len(plan.machines)))
    machines = (*plan.machines, *more)
    if not (rest.is_possible and rest.machines) or on_order.over_limits(look.view, going, machines):
        return None
    return replace(plan, machines=machines)


def _placed(look: Look, plan: Plan, played: Played) -> Plan:
    """With the pods where they were bound, and without a machine that got none."""
    planned = {rehearsal.expected_name(one): one.name for one in plan.machines}
    placements = {pod: planned.get(to, to) for pod, to in played.binding.placements.items()}
    machines = (
        _for_pods(look, one, pods)
        for one in plan.machines
        if (pods := tuple(pod for pod, to in placements.items() if to == one.name))
    )
    return Plan(placements=placements, machines=tuple(machines), given_up=played.binding.given_up)


def _for_pods(look: Look, machine: NewMachine, pods: tuple[Key, ...]) -> NewMachine:
    """The rehearsal holds only for the zone and the capacity type that it assumed."""
    simulation = look.simulation
    assert simulation is not None, "it was rehearsed"
    labels = rehearsal.expected(simulation, machine).labels
    pinned = Requirements.from_labels({key: labels[key] for key in OF_OFFERINGS})
    wanted = machine.requirements.intersection(pinned)
    old, new = (
        resources.total(simulation.needs_of(look.view.all(PODS)[key]) for key in keys)
        for keys in (machine.pods, pods)
    )
    types = simulation.types_for(machine.provisioner)
    sold = {one: offerings_of(types[one], wanted) for one in machine.instance_types}
    prices = [each.price_usd_per_h for some in sold.values() for each in some]
    return replace(
        machine,
        pods=pods,
        requirements=wanted,
        instance_types=tuple(one for one in sold if sold[one]),
        price_usd_per_h=min(filter(None, prices), default=None),
        requests=resources.add(resources.subtract(machine.requests, old), new),
    )
