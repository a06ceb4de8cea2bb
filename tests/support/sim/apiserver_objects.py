"""A settable clock and object builders for the embedded API server's tests."""

from datetime import UTC, datetime
from typing import Any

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
    server.create(NODES.ref(name), {"metadata": {"name": name}, **parts})
    return NODES.ref(name)


def add_pod(server: ApiServer, name: str, node: str = "") -> Ref:
    ref = PODS.ref(name, "default")
    spec: JSON = {"containers": [CONTAINER]}
    if node:
        spec["nodeName"] = node
    server.create(ref, {"metadata": {"name": name}, "spec": spec})
    return ref


def set_label(server: ApiServer, ref: Ref, value: str) -> JSON:
    return server.patch(ref, {"metadata": {"labels": {"l": value}}})
