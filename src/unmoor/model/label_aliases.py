"""Finds the node labels that repeat the zone, region or capacity type under another key.

CSI drivers and cloud providers set such labels, and volumes and pods select by them. A new node
gets them too, so a requirement on one is a requirement on the label that it repeats.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple, TypeAlias, TypeVar

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.storage import CSINode
from unmoor.model.requirement import DOES_NOT_EXIST, NodeSelectorRequirement

R = TypeVar("R", bound=NodeSelectorRequirement)


class LabelAlias(NamedTuple):
    """A label that repeats ``target``. ``renamed`` maps its values to those that differ there."""

    target: str
    renamed: Mapping[str, str] = {}

    def to_target(self, value: str) -> str:
        return self.renamed.get(value, value)

    def from_target(self, value: str) -> str:
        return next((own for own, other in self.renamed.items() if other == value), value)


LabelAliases: TypeAlias = Mapping[str, LabelAlias]
NO_ALIASES: LabelAliases = {}

_TOPOLOGY_KEY = re.compile(r"topology\.[^/]+/(zone|region)")
"""The usual form of a driver's key. It is recognized even if no CSINode lists it."""
_TOPOLOGY_ALIASES = (
    LabelAlias(names.ZONE),
    LabelAlias(names.ZONE, {"": "0"}),  # Azure's disk driver, on a node that is in no zone.
    LabelAlias(names.REGION),
)
_PRIORITY_KEYS = (f"{names.AKS_GROUP}/scalesetpriority", f"{names.AKS_GROUP}/priority")
_PRIORITY_ALIAS = LabelAlias(names.CAPACITY_TYPE, {"regular": names.ON_DEMAND})


def find_aliases(nodes: Collection[Node], csi_nodes: Iterable[CSINode] = ()) -> LabelAliases:
    """Return the aliases by key, except the fixed ones in ``names.LABEL_ALIASES``."""
    labelled = [node.metadata.labels for node in nodes]
    present = set[str]().union(*labelled) - names.PROVIDER_LABELS - names.LABEL_ALIASES.keys()
    listed = {key for csi in csi_nodes for d in csi.spec.drivers for key in d.topology_keys or ()}
    aliases = {}
    for key in sorted(present):
        if key in listed or key in _PRIORITY_KEYS or _TOPOLOGY_KEY.fullmatch(key):
            options = (_PRIORITY_ALIAS,) if key in _PRIORITY_KEYS else _TOPOLOGY_ALIASES
            if alias := next((a for a in options if _holds(key, a, labelled)), None):
                aliases[key] = alias
    return aliases


def _holds(key: str, alias: LabelAlias, labelled: Iterable[Mapping[str, str]]) -> bool:
    """Check that some node has both labels, and that they agree on every such node."""
    pairs = {
        (own[key], own[alias.target]) for own in labelled if key in own and alias.target in own
    }
    # On Azure, the zone label of a node that is in no zone may also hold its fault domain.
    return bool(pairs) and all(
        alias.to_target(value) == other or (value in alias.renamed and other.isdigit())
        for value, other in pairs
    )


def translate(req: R, aliases: LabelAliases) -> R:
    """Return a requirement on an alias as one on its target, and any other unchanged."""
    alias = aliases.get(req.key)
    if alias is None or req.operator == DOES_NOT_EXIST:
        return req
    return replace(req, key=alias.target, values=tuple(map(alias.to_target, req.values)))


def add_aliases(labels: Mapping[str, str], aliases: LabelAliases) -> dict[str, str]:
    """Return the labels of a new node with the fixed aliases and these."""
    return names.with_aliases(labels) | {
        key: alias.from_target(labels[alias.target])
        for key, alias in aliases.items()
        if alias.target in labels
    }
