"""Tells whether Karpenter may know instance types that unmoor's catalog lacks."""

import re
from collections.abc import Collection
from difflib import get_close_matches

import msgspec

from unmoor.model import names
from unmoor.model.requirement import Requirements

UNKNOWN_TYPE = "unknown"
"""The planned type of a replacement that is left to Karpenter, unless its pool names one."""
_CATEGORY_AND_GENERATION = re.compile(r"([a-z]+)(?:-[0-9]+tb)?([0-9]+)")
_MIN_SIMILARITY = 0.8
_TYPE_NAME = re.compile(r"[a-z][a-z0-9-]*\.(nano|micro|small|medium|([0-9]*x)?large|metal(-\w+)?)")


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


def is_misspelled(name: str, known: Collection[str]) -> bool:
    """Return whether the name resembles a known one, but lacks the form of an EC2 type's name.

    Resemblance alone says nothing, since a new generation differs from the last in one digit.
    """
    return not _TYPE_NAME.fullmatch(name) and any(
        map(_TYPE_NAME.fullmatch, get_close_matches(name, known, n=1, cutoff=_MIN_SIMILARITY))
    )


def describes_type(key: str) -> bool:
    """Return whether a label is the same on all nodes of a type. Tenancy is chosen at launch."""
    is_described = key == names.INSTANCE_TYPE or names.is_instance_type_label(key)
    return is_described and key != names.INSTANCE_TENANCY
