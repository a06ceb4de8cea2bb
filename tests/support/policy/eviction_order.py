"""Shared setup for the orchestration eviction order tests."""

from typing import Any

from tests.support import builders
from tests.support.builders import at
from unmoor.model.disruption import Disruption, DisruptionPhase, MovedOwner

TIMEOUT_S = 60.0


def command(method: str = "consolidation", **status: Any) -> Disruption:
    """Return a command that deletes both nodes and moves two owners."""
    overrides: dict[str, Any] = {"phase": DisruptionPhase.DELETING, "phase_since": at(0)} | status
    base = builders.disruption(name="one", nodes=("a", "b"), method=method, **overrides)
    moved = tuple(
        MovedOwner(
            kind="ReplicaSet", namespace="shop", name=name, uid=f"uid-ReplicaSet-{name}", ready=1
        )
        for name in ("big", "small")
    )
    return builders.replace_fields(base, spec__moved=moved)
