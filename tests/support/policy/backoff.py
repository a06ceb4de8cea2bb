"""Shared setup for the disruption backoff tests."""

from typing import Any

from tests.support import builders
from tests.support.builders import at
from unmoor.model.disruption import DisruptedNode, Disruption, DisruptionPhase


def cancelled_command(
    nodes: str, name: str = "consolidation-1", ended_s: float = 0.0, **overrides: Any
) -> Disruption:
    """Return a command for these one-letter nodes that was cancelled while Pending."""
    base = builders.disruption(
        name,
        phase=overrides.pop("phase", DisruptionPhase.CANCELLED),
        finished_at=at(ended_s),
        excluded=overrides.pop("excluded", {}),
        method=overrides.pop("method", "consolidation"),
    )
    refs = tuple(DisruptedNode(name=letter, uid=f"uid-node-{letter}") for letter in nodes)
    spec = builders.replace_fields(base.spec, nodes=refs, **overrides)
    status = builders.replace_fields(base.status, message="its pods would need 1 new node")
    return builders.replace_fields(base, spec=spec, status=status)
