"""Helpers for generating and decoding test clusters."""

from collections.abc import Iterable
from typing import Any

import msgspec

from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.kube.codec import get_codec
from unmoor.model import kinds
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import Resource, to_core
from unmoor.sim.clusters import generator
from unmoor.sim.clusters.profile import ClusterProfile
from unmoor.sim.fixtures import Manifest


def generate(profile: ClusterProfile) -> tuple[Manifest, ...]:
    """Generate a cluster from the simulated cloud's instance types."""
    return generator.generate(profile, ec2_types())


def without_server_fields(body: JSON) -> JSON:
    """Strip the metadata that the server assigns."""
    meta = {
        key: value
        for key, value in body["metadata"].items()
        if key not in {"uid", "creationTimestamp", "ownerReferences"}
    }
    return {**body, "metadata": meta}


def raw_objects(objects: Iterable[Manifest], kind: str) -> list[JSON]:
    return [body for ref, body in objects if ref.kind == kind]


def decode_objects[T](objects: Iterable[Manifest], resource: Resource[T]) -> list[T]:
    """Decode one kind as the client would; every object must decode."""
    text = msgspec.json.encode({"metadata": {}, "items": raw_objects(objects, resource.kind)})
    page = get_codec(resource).decode_page(text)
    assert page.undecodable == ()
    return list(map(to_core, page.items))


def pods_by_node(objects: Iterable[Manifest]) -> dict[str, list[Pod]]:
    by_node: dict[str, list[Pod]] = {}
    for pod in decode_objects(objects, kinds.PODS):
        if pod.node_name:
            by_node.setdefault(pod.node_name, []).append(pod)
    return by_node


def leaves(value: Any, path: tuple[Any, ...] = ()) -> dict[tuple[Any, ...], Any]:
    """Return every scalar value by its path."""
    if isinstance(value, dict):
        children: Iterable[tuple[Any, Any]] = value.items()
    elif isinstance(value, list | tuple):
        children = enumerate(value)
    else:
        return {path: value}
    values: dict[tuple[Any, ...], Any] = {}
    for key, child in children:
        values |= leaves(child, (*path, key))
    return values
