"""Finds the node labels that repeat the zone, region or capacity type under another key.

CSI drivers and cloud providers set such labels, and volumes and pods select by them. A new node
gets them too, so a requirement on one is a requirement on the label that it repeats. Other labels
of a provider are predicted from the existing nodes that are of the same kind as the new one.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.storage import CSINode
from unmoor.model.handover import DEFAULT_REASONS
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.requirement import DOES_NOT_EXIST, IN, NodeSelectorRequirement, Requirement


class LabelAlias(NamedTuple):
    """A label that repeats ``target``. ``renamed`` maps its values to those that differ there.

    ``has_same_domains`` means that, as a ``topologyKey``, it divides the nodes exactly as
    ``target`` does.
    """

    target: str
    renamed: Mapping[str, str] = {}
    has_same_domains: bool = False

    def to_target(self, value: str) -> str:
        return self.renamed.get(value, value)

    def from_target(self, value: str) -> str:
        return next((own for own, other in self.renamed.items() if other == value), value)


class DerivedLabel(NamedTuple):
    """A provider's label whose value follows from the labels ``sources``, as far as nodes show."""

    sources: tuple[str, ...]
    values: Mapping[tuple[str, ...], str]


type LabelAliases = Mapping[str, LabelAlias | DerivedLabel]
NO_ALIASES: LabelAliases = {}

_TOPOLOGY_KEY = re.compile(r"topology\.[^/]+/(zone|region)")
"""The usual form of a driver's key. It is recognized even if no CSINode lists it."""
_TOPOLOGY_ALIASES = (
    LabelAlias(names.ZONE),
    LabelAlias(names.ZONE, {"": "0"}),  # Azure's disk driver, on a node that is in no zone.
    LabelAlias(names.REGION),
)
_FIXED_TOPOLOGY_ALIASES = {
    key: LabelAlias(target)
    for key, target in names.LABEL_ALIASES.items()
    if target in {names.ZONE, names.REGION}
}
_NODE_KIND = (names.NODE_POOL, names.INSTANCE_TYPE, names.CAPACITY_TYPE)
_PRIORITY_KEYS = (f"{names.AKS_GROUP}/scalesetpriority", f"{names.AKS_GROUP}/priority")
_PRIORITY_ALIAS = LabelAlias(names.CAPACITY_TYPE, {"regular": names.ON_DEMAND})
_GPU_PRESENT = DerivedLabel((names.INSTANCE_GPU_MANUFACTURER,), {("nvidia",): names.TRUE})


def find_aliases(
    nodes: Collection[Node], csi_nodes: Iterable[CSINode] = ()
) -> dict[str, LabelAlias]:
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


def learn_labels(
    nodes: Collection[Node],
    csi_nodes: Iterable[CSINode],
    pools: Collection[NodePool],
    claims: Iterable[NodeClaim],
) -> LabelAliases:
    """Return what the nodes show about the labels of a new node, by key."""
    # A CSI driver sets its labels late, so a starting node proves nothing.
    labelled = [n.metadata.labels for n in nodes if n.is_initialized or not n.node_pool_name]
    aliases = find_aliases(nodes, csi_nodes)
    same = {
        key: alias._replace(has_same_domains=True)
        for key, alias in (_FIXED_TOPOLOGY_ALIASES | aliases).items()
        if _has_same_domains(key, alias, labelled)
    }
    defined = {key for pool in pools for key in _list_defined_keys(pool)} | aliases.keys()
    managed = [labels for labels in labelled if names.NODE_POOL in labels]
    keys = filter(_is_unmodelled, sorted(set[str]().union(*managed) - defined))
    derived = {key: _derive(key, managed) for key in keys}
    has_gpu_label = any(
        names.GPU_PRESENT in own and names.INSTANCE_GPU_MANUFACTURER in own for own in managed
    )
    if has_gpu_label and names.GPU_PRESENT not in defined and _is_gpu_label_known(pools, claims):
        derived[names.GPU_PRESENT] = _GPU_PRESENT
    return {**aliases, **same, **derived}


def _is_gpu_label_known(pools: Iterable[NodePool], claims: Iterable[NodeClaim]) -> bool:
    """Return whether Karpenter gives ``GPU_PRESENT`` to NVIDIA types, as it does since 1.16.

    No object records its version, and a Node may have the label from the GPU Operator. The signs
    are the reasons that 1.16 writes into budgets, and the label on a NodeClaim.
    """
    budgets = (budget for pool in pools for budget in pool.spec.disruption.budgets)
    if any(budget.reasons == DEFAULT_REASONS for budget in budgets):
        return True
    return any(names.GPU_PRESENT in claim.metadata.labels for claim in claims)


def _has_same_domains(key: str, alias: LabelAlias, labelled: Sequence[Mapping[str, str]]) -> bool:
    return any(key in own for own in labelled) and all(
        (alias.to_target(own[key]) if key in own else None) == own.get(alias.target)
        for own in labelled
    )


def _list_defined_keys(pool: NodePool) -> tuple[str, ...]:
    return (*pool.template_labels, *(req.key for req in pool.spec.template.spec.requirements))


def _is_unmodelled(key: str) -> bool:
    is_known = key in names.PROVIDER_LABELS or key == names.HOSTNAME
    is_karpenters = names.label_domain(key) == names.KARPENTER_GROUP
    return names.is_set_by_cloud(key) and not (is_known or is_karpenters)


def _derive(key: str, labelled: Iterable[Mapping[str, str]]) -> DerivedLabel:
    """Keep the kinds of node on all of which the label has the same value."""
    sources = (names.INSTANCE_TYPE,) if names.is_instance_type_label(key) else _NODE_KIND
    seen: dict[tuple[str, ...], str | None] = {}
    for own in labelled:
        kind, value = _get_kind(own, sources), own.get(key)
        seen[kind] = value if seen.get(kind, value) == value else None
    return DerivedLabel(sources, {k: v for k, v in seen.items() if v is not None and all(k)})


def _get_kind(labels: Mapping[str, str], sources: Iterable[str]) -> tuple[str, ...]:
    return tuple(labels.get(source, "") for source in sources)


def translate[R: NodeSelectorRequirement](req: R, aliases: LabelAliases) -> R:
    """Return a requirement on an alias as one on its target, and any other unchanged."""
    alias = aliases.get(req.key)
    if not isinstance(alias, LabelAlias) or req.operator == DOES_NOT_EXIST:
        return req
    return replace(req, key=alias.target, values=tuple(map(alias.to_target, req.values)))


def expand(req: Requirement, aliases: LabelAliases) -> list[Requirement]:
    """Return a requirement on a derived label as requirements on the kinds of node that meet it."""
    derived = aliases.get(req.key)
    if not isinstance(derived, DerivedLabel) or req.may_be_absent:
        return [req]
    kinds = [kind for kind, value in derived.values.items() if req.allows(value)]
    if not kinds:
        return [req]
    columns = zip(derived.sources, zip(*kinds, strict=True), strict=True)
    return [Requirement.parse(source, IN, values) for source, values in columns]


def translate_topology_key(key: str, aliases: LabelAliases) -> str:
    """Return the label that has the same domains as ``key`` and is known for a new node."""
    alias = aliases.get(key)
    return alias.target if isinstance(alias, LabelAlias) and alias.has_same_domains else key


def add_aliases(labels: Mapping[str, str], aliases: LabelAliases) -> dict[str, str]:
    """Return the labels of a new node with the fixed aliases and these."""
    result = names.with_aliases(labels)
    for key, alias in aliases.items():
        if isinstance(alias, DerivedLabel):
            if (value := alias.values.get(_get_kind(labels, alias.sources))) is not None:
                result.setdefault(key, value)
        elif alias.target in labels:
            result[key] = alias.from_target(labels[alias.target])
    return result
