"""This cluster's share of Savings Plans and Reserved Instances, and how it covers usage.

A commitment is paid for whether or not it is used, and covers some on-demand usage, measured at
list prices. The narrowest commitment applies first: zonal Reserved Instances, regional ones, EC2
Instance Savings Plans, and then Compute Savings Plans. Spot capacity is never covered.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from typing import NamedTuple, TypeAlias

import msgspec

from unmoor.model import names
from unmoor.model.moment import rfc3339

SETTING = "unmoor.commitments"
HEADER = "kind,instance type,zone,count,USD per hour,discount,until"
FIXED_SIZE_FAMILIES = frozenset({"g4ad", "g4dn", "g5", "g5g", "inf1", "inf2"})
"""A regional Reserved Instance of these families covers no other size."""
MIN_USD_PER_H = 1e-9
"""A smaller amount is a rounding error."""

Scope: TypeAlias = tuple[str, str]
"""What a commitment covers: an instance type or a family, and a zone. "" means any."""
ANY_SCOPE: Scope = ("", "")


class CommitmentKind(StrEnum):
    """Reserved Instances, or one of the two kinds of Savings Plan."""

    RESERVED = "reserved"
    EC2_INSTANCE = "ec2-instance"
    COMPUTE = "compute"


def get_family(instance_type: str) -> str:
    return instance_type.partition(".")[0]


class Commitment(msgspec.Struct, frozen=True, kw_only=True):
    """One Savings Plan, or ``count`` Reserved Instances.

    ``instance_type`` is a family for an EC2 Instance Savings Plan. ``usd_per_h`` is what the whole
    commitment costs. Reserved Instances have either that or a ``discount``.
    """

    kind: CommitmentKind
    instance_type: str = ""
    zone: str = ""
    count: float | None = None
    usd_per_h: float | None = None
    discount: float | None = None
    until: datetime | None = None

    @property
    def scope(self) -> Scope:
        family = get_family(self.instance_type)
        is_exact = self.kind is CommitmentKind.RESERVED and family in FIXED_SIZE_FAMILIES
        return (self.instance_type if self.zone or is_exact else family), self.zone

    @property
    def display_name(self) -> str:
        if self.kind is CommitmentKind.RESERVED:
            where = f" in {self.zone}" if self.zone else ""
            return f"the reservation of {self.count:g} {self.instance_type}{where}"
        plan = f"{self.instance_type} Instance" if self.instance_type else "Compute"
        return f"the {plan} Savings Plan of {self.usd_per_h:g} USD/h"

    def is_active(self, at: datetime) -> bool:
        return self.until is None or at < self.until

    def __str__(self) -> str:
        amounts = (self.count, self.usd_per_h, self.discount)
        numbers = ("" if amount is None else f"{amount:.12g}" for amount in amounts)
        until = rfc3339(self.until) if self.until else ""
        return ",".join((self.kind, self.instance_type, self.zone, *numbers, until))


class Commitments(msgspec.Struct, frozen=True):
    """The value of the setting. ``problem`` is set if no valid value has been read."""

    entries: tuple[Commitment, ...] = ()
    problem: str = ""

    def __bool__(self) -> bool:
        return bool(self.entries or self.problem)

    def __str__(self) -> str:
        return "\n".join((HEADER, *map(str, self.entries))) if self.entries else ""


class Charge(NamedTuple):
    """One instance, with its list price."""

    instance_type: str
    zone: str
    capacity_type: str
    usd_per_h: float

    @classmethod
    def from_labels(cls, labels: Mapping[str, str], usd_per_h: float | None) -> Charge:
        instance_type, zone = labels.get(names.INSTANCE_TYPE, ""), labels.get(names.ZONE, "")
        return cls(instance_type, zone, names.get_capacity_type(labels), usd_per_h or 0.0)


class Coverage:
    """Applies commitments to instances as they are added and removed.

    ``limits`` is the list price that the commitments of each scope cover. Usage beyond the limit
    of a scope passes on to the next wider one.
    """

    def __init__(self, limits: Mapping[Scope, float]) -> None:
        self._limits = limits
        self._usage = dict.fromkeys(limits, 0.0)

    def copy(self) -> Coverage:
        copy = Coverage({})
        copy._limits, copy._usage = self._limits, dict(self._usage)
        return copy

    def get_unused(self, scope: Scope) -> float:
        """Return the list price that the commitments of this scope could still cover."""
        return max(self._limits[scope] - self._usage[scope], 0.0)

    @property
    def unused(self) -> tuple[float, ...]:
        """The unused amount of every scope, which determines what any instance would cost."""
        return tuple(round(self.get_unused(scope), 9) for scope in self._limits)

    def get_cost(self, charge: Charge) -> float:
        """Return what adding the instance would add to the bill."""
        cost = charge.usd_per_h - sum(map(self.get_unused, self._list_scopes(charge)))
        return cost if cost > MIN_USD_PER_H else 0.0

    def add(self, charge: Charge) -> float:
        """Add the instance, and return what that adds to the bill."""
        return self._change(charge, charge.usd_per_h)

    def remove(self, charge: Charge) -> float:
        """Remove an instance that was added, and return what that saves on the bill."""
        return abs(self._change(charge, -charge.usd_per_h))

    def _change(self, charge: Charge, change: float) -> float:
        for scope in self._list_scopes(charge):
            before, limit = self._usage[scope], self._limits[scope]
            self._usage[scope] += change
            change = max(before + change, limit) - max(before, limit)
        return change if abs(change) > MIN_USD_PER_H else 0.0

    def _list_scopes(self, charge: Charge) -> list[Scope]:
        if charge.capacity_type != names.ON_DEMAND:
            return []
        name = charge.instance_type
        scopes = dict.fromkeys(((name, charge.zone), (name, ""), (get_family(name), ""), ANY_SCOPE))
        return [scope for scope in scopes if scope in self._limits]
