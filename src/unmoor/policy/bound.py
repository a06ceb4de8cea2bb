"""What must this cluster cost at the least, whatever consolidation does?

A bound by the same rules. Nodes stay, and are paid, of which only a person can say that they may
go; what passes by itself (a budget that is spent, a nomination) keeps nobody here. Who stays keeps
its pods. Others are where they may run by themselves (selectors, affinity to nodes, taints,
volumes): on nodes that stay, or on what the Provisioners may buy, at the cheapest offering, less
what DaemonSets take. What is bought costs no more than the nodes that it is bought for, and a spot
node is none of them (R9), unless ``unmoor.spotToSpot``. So no plan that is carried out as planned
ends below it. Machines that somebody buys for pods that found no place are no part of any plan.

Left aside: what other pods say (spreading, affinity among pods, host ports), limits, pods that wait
already. It may all make a cluster dearer, not cheaper.

Must not: decide anything. It says how good what was decided is.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum

import msgspec

from unmoor.engine import liquid, pouring
from unmoor.engine.liquid import Liquid
from unmoor.engine.pouring import Fate
from unmoor.engine.scene import Place, Scene
from unmoor.engine.scenery import scene_of
from unmoor.model import names
from unmoor.model.instance import InstanceType
from unmoor.policy import candidates, stock
from unmoor.policy.consolidation import METHOD, wants
from unmoor.policy.look import Look
from unmoor.policy.simulation import is_moved
from unmoor.policy.verdict import Reason

LASTING = frozenset(
    {
        Reason.NOT_OURS,
        Reason.NO_MACHINE,
        Reason.LABEL_MISSING,
        Reason.PROVISIONER_MISSING,
        Reason.PROVISIONER_INVALID,
        Reason.NOT_CONFIGURED,
        Reason.DO_NOT_CONSOLIDATE,
        Reason.DO_NOT_DISRUPT,
        Reason.DO_NOT_EVICT,
        Reason.TWO_BUDGETS,
        Reason.UNREADABLE_POD,
    }
)
"""What keeps a node until a person changes it."""


class How(StrEnum):
    """How a bound was found."""

    LINEAR_PROGRAM = "linear-program"
    RESOURCES = "resources"
    """From cpu and memory alone: never above the other, often far below it."""


class Bound(msgspec.Struct, frozen=True):
    """The least that a cluster may come to cost. ``why``: why nobody has found a better one.

    ``staying_usd_per_h``: the part of it that is paid for nodes that nothing may remove.
    """

    usd_per_h: float
    staying_usd_per_h: float
    how: How
    why: str = ""


def bound_of(look: Look, how: How | None = None, *, is_buying: bool = True) -> Bound | None:
    """Return it, None while the cloud has not said what it sells.

    ``how`` None: the best that is installed. Raises NoSolver, which says what to install, where the
    linear program is asked for and cannot be had. ``is_buying`` False: what deleting alone would
    come to.
    """
    from unmoor.engine.bulk import flow  # noqa: PLC0415 - numpy takes a tenth of a second

    sold = stock.types_of(look.view)
    if sold is None or sold.result is None:
        return None
    asked = liquid_of(look, sold.result)
    if not is_buying:
        asked = asked.without_offers
    why = ""
    if how is not How.RESOURCES:
        try:
            least = flow.least_usd_per_h(asked)
        except (flow.NoSolver, flow.Unsolved) as error:
            if how is How.LINEAR_PROGRAM:
                raise
            why = str(error)
        else:
            return Bound(least, asked.kept_usd_per_h, How.LINEAR_PROGRAM)
    return Bound(liquid.by_resources(asked), asked.kept_usd_per_h, How.RESOURCES, why)


def liquid_of(look: Look, sold: tuple[InstanceType, ...]) -> Liquid:
    """Return the question that the bound answers. ``sold``: sold out or not, it may come back."""
    scene = scene_of(look.view, sold)
    return pouring.liquid_of(scene, _fates(look, scene, sold), is_moved)


def _fates(look: Look, scene: Scene, sold: Iterable[InstanceType]) -> dict[str, Fate]:
    """What may become of each place, by name."""
    prices = {
        (one.name, each.zone, each.capacity_type): each.price_usd_per_h or 0.0
        for one in sold
        for each in one.offerings
    }
    found = candidates.find(look.view, METHOD, wants, look.moment)
    staying = {
        why.subject.name for one in found.judged for why in one.verdicts if why.reason in LASTING
    }
    return {place.name: _fate(look, place, prices, staying) for place in scene.places}


def _fate(
    look: Look, place: Place, prices: Mapping[tuple[str, str, str], float], staying: Collection[str]
) -> Fate:
    """A place that is no node yet may go when it is one."""
    labels, node = place.labels, look.view.node(place.name)
    sold_as = names.capacity_type_in(labels)
    price = prices.get(
        (labels.get(names.INSTANCE_TYPE, ""), labels.get(names.ZONE, ""), sold_as), 0.0
    )
    is_spot = sold_as == names.SPOT
    return Fate(
        price_usd_per_h=price,
        may_go=not place.is_node or place.name not in staying,
        may_be_replaced=price > 0 and (look.view.settings.spot_to_spot or not is_spot),
        may_be_open=node is not None and bool(node.disruption),
    )
