"""This cluster's share of Savings Plans and Reserved Instances, and how it covers usage.

A commitment is paid for whether or not it is used, and covers some on-demand usage, measured at
list prices. The narrowest commitment applies first: zonal Reserved Instances, regional ones, EC2
Instance Savings Plans, and then Compute Savings Plans. Spot capacity is never covered. A Reserved
Instance covers only its own platform and tenancy, while a Savings Plan covers all of them.
"""

import re
from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from typing import NamedTuple

import msgspec

from unmoor.model import names
from unmoor.model.moment import rfc3339

SETTING = "unmoor.commitments"
HEADER = "kind,instance type,zone,count,USD per hour,discount,until"
MIN_USD_PER_H = 1e-9
"""A smaller amount is a rounding error."""

_SPECIALIZED_FAMILY = re.compile(r"(dl|f|gr?|hpc|inf|p|trn|u-?|vt)[0-9].*")
"""Accelerated, HPC and high-memory families. AWS gives most new ones no size flexibility."""
_FLEXIBLE_SPECIALIZED_FAMILIES = frozenset({"f1", "f2", "g2", "g3", "p2", "p3", "trn1", "vt1"})

type Scope = tuple[str, str, str]
"""What a commitment covers: an instance type or a family, a zone, and a platform. "" means any."""
ANY_SCOPE: Scope = ("", "", "")
DEFAULT_PLATFORM = "Linux"


class CommitmentKind(StrEnum):
    """Reserved Instances, or one of the two kinds of Savings Plan."""

    RESERVED = "reserved"
    EC2_INSTANCE = "ec2-instance"
    COMPUTE = "compute"


def get_family(instance_type: str) -> str:
    return instance_type.partition(".")[0]


def get_platform(*, is_windows: bool, is_dedicated: bool) -> str:
    """Name an operating system together with a tenancy, as in "dedicated Windows"."""
    system = "Windows" if is_windows else DEFAULT_PLATFORM
    return f"dedicated {system}" if is_dedicated else system


def get_node_platform(labels: Mapping[str, str]) -> str:
    return get_platform(
        is_windows=labels.get(names.OS) == names.WINDOWS,
        is_dedicated=labels.get(names.INSTANCE_TENANCY) == names.DEDICATED_TENANCY,
    )


class Commitment(msgspec.Struct, frozen=True, kw_only=True):
    """One Savings Plan, or ``count`` Reserved Instances.

    ``instance_type`` is a family for an EC2 Instance Savings Plan. ``usd_per_h`` is what the whole
    commitment costs. Reserved Instances have either that or a ``discount``. An empty ``region``
    means that of the cluster.
    """

    kind: CommitmentKind
    instance_type: str = ""
    zone: str = ""
    count: float | None = None
    usd_per_h: float | None = None
    discount: float | None = None
    until: datetime | None = None
    start: datetime | None = None
    region: str = ""
    is_windows: bool = False
    is_dedicated: bool = False

    @property
    def platform(self) -> str:
        return get_platform(is_windows=self.is_windows, is_dedicated=self.is_dedicated)

    @property
    def scope(self) -> Scope:
        if self.kind is not CommitmentKind.RESERVED:
            return self.instance_type, "", ""
        family = get_family(self.instance_type)
        is_flexible = (
            not self.zone
            and self.platform == DEFAULT_PLATFORM
            and (family in _FLEXIBLE_SPECIALIZED_FAMILIES or not _SPECIALIZED_FAMILY.match(family))
        )
        return (family if is_flexible else self.instance_type), self.zone, self.platform

    @property
    def display_name(self) -> str:
        if self.kind is CommitmentKind.RESERVED:
            where = f" in {self.zone}" if self.zone else ""
            return f"the reservation of {self.count:g} {self.instance_type}{where}"
        plan = f"{self.instance_type} Instance" if self.instance_type else "Compute"
        return f"the {plan} Savings Plan of {self.usd_per_h:g} USD/h"

    def is_active(self, at: datetime) -> bool:
        return (self.start is None or self.start <= at) and (self.until is None or at < self.until)

    def format_cells(self) -> dict[str, str]:
        """Return its row of a commitments file, by column."""
        amounts = (self.count, self.usd_per_h, self.discount)
        numbers = ("" if amount is None else f"{amount:.12g}" for amount in amounts)
        until, start = (rfc3339(time) if time else "" for time in (self.until, self.start))
        cells = (self.kind, self.instance_type, self.zone, *numbers, until)
        return dict(zip(HEADER.split(","), cells, strict=True)) | {
            "start": start,
            "region": self.region,
            "platform": names.WINDOWS if self.is_windows else "",
            "tenancy": names.DEDICATED_TENANCY if self.is_dedicated else "",
        }


class Commitments(msgspec.Struct, frozen=True):
    """The value of the setting. ``problem`` is set if no valid value has been read.

    ``skipped`` has a message and a remedy for each row that can cover no node in any cluster.
    ``notes`` say what else of the file was not read, or was read with an assumption.
    """

    entries: tuple[Commitment, ...] = ()
    problem: str = ""
    skipped: tuple[tuple[str, str], ...] = ()
    notes: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.entries or self.problem)

    def __str__(self) -> str:
        rows = [entry.format_cells() for entry in self.entries]
        used = [column for row in rows for column, cell in row.items() if cell]
        columns = dict.fromkeys((*HEADER.split(","), *used))
        lines = (",".join(row[column] for column in columns) for row in rows)
        return "\n".join((",".join(columns), *lines)) if rows else ""


class Charge(NamedTuple):
    """One instance, with its list price."""

    instance_type: str
    zone: str
    capacity_type: str
    usd_per_h: float
    platform: str = DEFAULT_PLATFORM

    @classmethod
    def from_labels(cls, labels: Mapping[str, str], usd_per_h: float | None) -> Charge:
        instance_type, zone = labels.get(names.INSTANCE_TYPE, ""), labels.get(names.ZONE, "")
        capacity_type, platform = names.get_capacity_type(labels), get_node_platform(labels)
        return cls(instance_type, zone, capacity_type, usd_per_h or 0.0, platform)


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
        name, platform = charge.instance_type, charge.platform
        family = get_family(name)
        reserved = ((name, charge.zone, platform), (name, "", platform), (family, "", platform))
        scopes = dict.fromkeys((*reserved, (family, "", ""), ANY_SCOPE))
        return [scope for scope in scopes if scope in self._limits]
