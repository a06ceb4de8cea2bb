"""Runs a test under NodePools, under Provisioners, or under both.

The builders make NodePools, NodeClaims and their nodes. A cluster serves one version of Karpenter's
API, so ``make_view``, ``make_context`` and ``FakeEnvironment`` convert all of its objects to
v1alpha5 if the test asks for Provisioners. It does so with a mark from this module, or by passing a
Provisioner or a Machine. A mark on a function takes precedence over its module's ``pytestmark``.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.karpenter import v1alpha5
from unmoor.model.karpenter.api import KarpenterApi, Origin
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import to_core

BOTH_KINDS = pytest.mark.pool_kinds(Origin.NODE_POOL, Origin.PROVISIONER)
NODE_POOL_ONLY = pytest.mark.pool_kinds(Origin.NODE_POOL)
PROVISIONER_ONLY = pytest.mark.pool_kinds(Origin.PROVISIONER)

_selected = [Origin.NODE_POOL]


@contextmanager
def select(kind: Origin) -> Iterator[None]:
    """Build clusters of this kind within the block. ``conftest.py`` calls this."""
    _selected.append(kind)
    try:
        yield
    finally:
        _selected.pop()


def choose_api(objects: Sequence[Any]) -> KarpenterApi:
    """Return the version of a cluster with these objects. Its pools decide, or else its claims."""
    stored = [to_core(obj) for obj in objects]
    pools = [obj for obj in stored if isinstance(obj, NodePool)]
    claims = [obj for obj in stored if isinstance(obj, NodeClaim)]
    versions = {obj.api for obj in pools or claims}
    is_old = _selected[-1] is Origin.PROVISIONER or versions == {KarpenterApi.V1ALPHA5}
    return KarpenterApi.V1ALPHA5 if is_old else KarpenterApi.V1


def convert(obj: Any, api: KarpenterApi) -> Any:
    """Return a built object as a cluster of this version has it."""
    return obj if api is KarpenterApi.V1 else to_v1alpha5(obj)


def to_v1alpha5(obj: Any) -> Any:
    """Return a NodePool as a Provisioner, a NodeClaim as a Machine, or a node with their label."""
    match obj:
        case NodePool(api=KarpenterApi.V1):
            return _to_provisioner(obj)
        case NodeClaim(api=KarpenterApi.V1):
            return replace(_relabel(obj), api=KarpenterApi.V1ALPHA5, origin=Origin.PROVISIONER)
        case Node():
            return _relabel(obj)
    return obj


def to_node_pool(provisioner: NodePool) -> NodePool:
    """Return the NodePool with the same spec. Two of a Provisioner's annotations are its fields."""
    annotations = _without(provisioner.metadata.annotations, names.BUDGETS, names.CONSOLIDATE_AFTER)
    metadata = replace(provisioner.metadata, annotations=annotations)
    return NodePool(metadata=metadata, spec=provisioner.spec, status=provisioner.status)


def _to_provisioner(pool: NodePool) -> NodePool:
    annotations, disruption = dict(pool.metadata.annotations), pool.spec.disruption
    if disruption.budgets:
        annotations[names.BUDGETS] = msgspec.json.encode(disruption.budgets).decode()
    if pool.is_consolidation_enabled and pool.consolidate_after_s:
        annotations[names.CONSOLIDATE_AFTER] = disruption.consolidate_after
    annotated = replace(pool, metadata=replace(pool.metadata, annotations=annotations))
    provisioner = v1alpha5.read_pool(v1alpha5.write_pool(annotated))
    assert provisioner.spec == pool.spec, "no Provisioner has this spec; use NODE_POOL_ONLY"
    return provisioner


def _relabel(obj: Any) -> Any:
    labels = obj.metadata.labels
    if names.NODE_POOL not in labels:
        return obj
    renamed = {names.PROVISIONER_NAME: labels[names.NODE_POOL]} | _without(labels, names.NODE_POOL)
    return replace(obj, metadata=replace(obj.metadata, labels=renamed))


def _without(mapping: Mapping[str, str], *keys: str) -> dict[str, str]:
    return {key: value for key, value in mapping.items() if key not in keys}
