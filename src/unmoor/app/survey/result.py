"""What reading a cluster yields: a store to decide on, and what is missing from it.

Must not: read anything.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import TYPE_CHECKING

import msgspec

from unmoor.model.base import JSON, Key
from unmoor.model.instance import InstanceType
from unmoor.model.moment import Moment, rfc3339
from unmoor.runtime.store import Store

if TYPE_CHECKING:
    from unmoor.app.survey.inventory import Inventory

LEFT_OUT_SHOWN = 10


class Controller(StrEnum):
    """What manages the cluster's nodes."""

    UNMOOR = "unmoor"
    KARPENTER = "karpenter"
    CLUSTER_AUTOSCALER = "cluster-autoscaler"
    NONE = "none"


class LeftOut(msgspec.Struct, frozen=True, rename="camel"):
    """A part of the input that was not used.

    ``position``: as in ``items[3]`` or ``line 7, column 2``. ``object``: as in ``pod/shop/cart-0``.
    Either may be "". ``is_safe``: without it no node looks easier to remove than it is.
    """

    file: str
    position: str
    object: str
    problem: str
    is_safe: bool = True

    def __str__(self) -> str:
        """``file: position: object: problem``, without control characters."""
        text = ": ".join(filter(None, (self.file, self.position, self.object, self.problem)))
        return "".join(char if char.isprintable() else "?" for char in text)


class Unread(msgspec.Struct, frozen=True, rename="camel"):
    """A kind that was not read, ``why`` not, and what that ``hides``; ``is_safe`` as in LeftOut."""

    kind: str
    why: str
    hides: str
    is_safe: bool

    def __str__(self) -> str:
        """One sentence."""
        return f"no {self.kind} was read ({self.why}), which hides {self.hides}"


class Survey(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster at one moment: ``Look(store.freeze(), moment)`` is ready for the methods.

    ``source``: the files or the server. ``types``: what is on sale, as recorded in the store.
    ``prices``: the name of the price book, or "unknown". ``notes``: assumptions that were made.
    ``price_notes``: those of the notes that are about prices.
    ``substitute_price_region``: the region that the prices are from, if the cluster is in another.
    ``raw``: the JSON of each object by kind and key, if it was asked for.
    ``is_one_namespace``: the pods look as if they were listed without ``-A``.
    ``unconverted``: what was read, if NodePools were converted from it.
    """

    store: Store
    moment: Moment
    source: str = ""
    controller: Controller = Controller.UNMOOR
    types: tuple[InstanceType, ...] = ()
    prices: str = "unknown"
    substitute_price_region: str = ""
    left_out: tuple[LeftOut, ...] = ()
    unread: tuple[Unread, ...] = ()
    notes: tuple[str, ...] = ()
    price_notes: tuple[str, ...] = ()
    raw: Mapping[tuple[str, Key], msgspec.Raw] = {}
    is_one_namespace: bool = False
    unconverted: Inventory | None = None

    @property
    def is_safe(self) -> bool:
        """True when nothing is missing that could forbid a command, so savings may be relied on."""
        if self.is_one_namespace:
            return False
        return all(one.is_safe for one in self.unread) and all(one.is_safe for one in self.left_out)

    def warnings(self) -> list[str]:
        """Return the lines to print with any result, the gravest first."""
        lines = [] if self.is_safe else ["the input is incomplete: no saving can be called safe"]
        lines += map(str, self.unread)
        gravest = sorted(self.left_out, key=lambda one: one.is_safe)
        lines += [f"left out: {one}" for one in gravest[:LEFT_OUT_SHOWN]]
        if more := gravest[LEFT_OUT_SHOWN:]:
            lines.append(f"left out: {len(more):,} more; -o json lists them")
        return [*lines, *self.notes]

    def summary(self) -> JSON:
        """Return everything but the objects, for ``-o json``."""
        return {
            "source": self.source,
            "at": rfc3339(self.moment.wall),
            "controller": str(self.controller),
            "prices": self.prices,
            "isSafe": self.is_safe,
            "leftOut": msgspec.to_builtins(list(self.left_out)),
            "unread": msgspec.to_builtins(list(self.unread)),
            "notes": list(self.notes),
        }
