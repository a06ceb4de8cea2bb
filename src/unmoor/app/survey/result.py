"""The cluster snapshot."""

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

MAX_SKIPPED_SHOWN = 10


class NodeAutoscaler(StrEnum):
    """The controller that manages the cluster's nodes."""

    UNMOOR = "unmoor"
    KARPENTER = "karpenter"
    CLUSTER_AUTOSCALER = "cluster-autoscaler"
    NONE = "none"


class SkippedInput(msgspec.Struct, frozen=True, rename="camel"):
    """A part of the input that was not used.

    ``position`` is like ``items[3]`` or ``line 7, column 2``, and ``object`` like
    ``pod/shop/cart-0``; either may be "". ``is_safe`` means that skipping it makes no node look
    easier to remove.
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


class MissingKind(msgspec.Struct, frozen=True, rename="camel"):
    """A kind that was not read, ``why``, and what it ``hides``. See SkippedInput.is_safe."""

    kind: str
    why: str
    hides: str
    is_safe: bool

    def __str__(self) -> str:
        """Describe the missing kind in one sentence."""
        return f"no {self.kind} was read ({self.why}), which hides {self.hides}"


class ClusterSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster at one point in time, ready for the disruption methods.

    ``source``: the files or the server.
    ``types``: the instance types, as recorded in the store.
    ``prices``: the name of the price book, or "unknown".
    ``notes``: the assumptions made; ``price_notes`` are those about prices.
    ``substitute_price_region``: the region of the prices, if the cluster is in another.
    ``raw``: the JSON of each object by kind and key, if requested.
    ``is_one_namespace``: the pods appear to have been listed without ``-A``.
    ``unconverted``: the inventory, if NodePools were converted from it.
    """

    store: Store
    moment: Moment
    source: str = ""
    controller: NodeAutoscaler = NodeAutoscaler.UNMOOR
    types: tuple[InstanceType, ...] = ()
    prices: str = "unknown"
    substitute_price_region: str = ""
    left_out: tuple[SkippedInput, ...] = ()
    unread: tuple[MissingKind, ...] = ()
    notes: tuple[str, ...] = ()
    price_notes: tuple[str, ...] = ()
    raw: Mapping[tuple[str, Key], msgspec.Raw] = {}
    is_one_namespace: bool = False
    unconverted: Inventory | None = None

    @property
    def is_safe(self) -> bool:
        """Whether the savings are reliable: nothing that could block a command is missing."""
        if self.is_one_namespace:
            return False
        return all(gap.is_safe for gap in self.unread) and all(gap.is_safe for gap in self.left_out)

    def warnings(self) -> list[str]:
        """Return the lines to print with any result, worst first."""
        lines = [] if self.is_safe else ["the input is incomplete: no saving can be called safe"]
        lines += map(str, self.unread)
        worst_first = sorted(self.left_out, key=lambda gap: gap.is_safe)
        lines += [f"left out: {gap}" for gap in worst_first[:MAX_SKIPPED_SHOWN]]
        if omitted := worst_first[MAX_SKIPPED_SHOWN:]:
            lines.append(f"left out: {len(omitted):,} more; -o json lists them")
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
