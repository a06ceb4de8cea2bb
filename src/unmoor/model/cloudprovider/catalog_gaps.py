"""Tells whether Karpenter may know instance types that unmoor's catalog lacks."""

from __future__ import annotations

import re

import msgspec

from unmoor.model import names
from unmoor.model.requirement import Requirements

UNKNOWN_TYPE = "unknown"
"""The planned type of a replacement that is left to Karpenter, unless its pool names one."""
_CATEGORY_AND_GENERATION = re.compile(r"([a-z]+)(?:-[0-9]+tb)?([0-9]+)")


class CatalogGaps(msgspec.Struct, frozen=True):
    """What is known about the types that the catalog lacks.

    ``from_nodes`` are those that nodes have shown. ``unknown`` names all the others, or is None if
    there is no complete list to compare with, such as Karpenter's metrics.
    """

    from_nodes: frozenset[str] = frozenset()
    unknown: tuple[str, ...] | None = None

    def list_allowed(self, requirements: Requirements) -> list[str]:
        """Return the unknown types that the requirements allow, as far as their names tell."""
        return [
            name
            for name in self.unknown or ()
            if all(requirements.get(key).allows(v) for key, v in parse_type_name(name).items())
        ]


def parse_type_name(name: str) -> dict[str, str]:
    """Return the labels that follow from the name of an EC2 instance type."""
    family, _, size = name.partition(".")
    labels = {names.INSTANCE_TYPE: name, names.INSTANCE_FAMILY: family, names.INSTANCE_SIZE: size}
    if match := _CATEGORY_AND_GENERATION.match(family):
        labels[names.INSTANCE_CATEGORY], labels[names.INSTANCE_GENERATION] = match.groups()
    return labels


def describes_type(key: str) -> bool:
    """Return whether a label is the same on all nodes of a type. Tenancy is chosen at launch."""
    is_described = key == names.INSTANCE_TYPE or names.is_instance_type_label(key)
    return is_described and key != names.INSTANCE_TENANCY
