"""Where would pods go, and what is missing at the best destinations of one that fits nowhere?

Must not: judge a destination; the engine has.
"""

from __future__ import annotations

from collections import Counter

from unmoor.engine.plan import NewMachine, Plan
from unmoor.engine.refusal import Refusals, distance, excess
from unmoor.lifecycle.explaining.document import Destination, Missing, Unplaced
from unmoor.model.base import Key
from unmoor.model.money import usd_per_h

DESTINATIONS_MAX = 3
"""So many nodes, and as many provisioners, are shown for a pod."""


def about_machine(machine: NewMachine) -> str:
    """Describe a planned machine by its cheapest instance type."""
    price = usd_per_h(machine.price_usd_per_h)
    return f"a new {machine.instance_types[0]} ({price}) of provisioner {machine.provisioner}"


def moves(plan: Plan) -> dict[str, str]:
    """Return ``namespace/name`` of each placed pod, and its destination in words."""
    new = {one.name: about_machine(one) for one in plan.machines}
    return {"/".join(key): new.get(to, to) for key, to in sorted(plan.placements.items())}


def unplaced(plan: Plan, key: Key) -> Unplaced:
    """Return the closest destinations of a pod in ``plan.refused``, the other pods being placed."""
    from unmoor.engine.bulk.answers import Reasons  # noqa: PLC0415 - imports numpy

    assert isinstance(plan.refused, Reasons), "plans of the controller come from the fast engine"
    nodes, offers = plan.refused.destinations(key)
    closest = sorted(nodes, key=lambda one: (distance(one), excess(one)))
    destinations = (
        *(_destination("node", one) for one in closest[:DESTINATIONS_MAX]),
        *(_destination("a new node of provisioner", one) for one in offers[:DESTINATIONS_MAX]),
    )
    refusing = Counter(
        name for there in nodes for name in sorted({str(one.constraint) for one in there})
    )
    return Unplaced("/".join(key), destinations, dict(refusing.most_common()))


def _destination(kind: str, refusals: Refusals) -> Destination:
    where = refusals[0].where
    missing = (Missing(str(one.constraint), one.subject, str(one), one.short) for one in refusals)
    return Destination(f"{kind} {where}" if where else "any node", tuple(missing))
