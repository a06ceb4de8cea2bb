"""A settable clock and object builders for the embedded API server's tests."""

from datetime import UTC, datetime
from typing import Any

from tests.support.builders import node_manifest, pod_manifest
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import NODES, PODS
from unmoor.sim.apiserver import ApiServer

START = datetime(2026, 1, 1, tzinfo=UTC)
CONTAINER: JSON = {"name": "main", "image": "img:1"}


class FakeWallClock:
    """A wall clock that a test sets."""

    def __init__(self) -> None:
        self.wall = START

    def __call__(self) -> datetime:
        return self.wall


def add_node(server: ApiServer, name: str, **parts: Any) -> Ref:
    server.create(NODES.ref(name), node_manifest(name) | parts)
    return NODES.ref(name)


def add_pod(server: ApiServer, name: str, node: str = "") -> Ref:
    ref = PODS.ref(name, "default")
    server.create(ref, pod_manifest(name, on=node))
    return ref


def set_label(server: ApiServer, ref: Ref, value: str) -> JSON:
    return server.patch(ref, {"metadata": {"labels": {"l": value}}})
