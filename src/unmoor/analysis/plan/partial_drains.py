"""Tells a plan which pods a command evicts from nodes that stay, to make room for other pods."""

from __future__ import annotations

from unmoor.analysis.plan.schema import PlanPartialDrain
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.types import Command


def list_pods(view: View, command: Command) -> dict[str, tuple[Pod, ...]]:
    """Return the pods that make room, by the name of their node."""
    return {
        partial.node.name: tuple(
            pod for pod in view.pods_on(partial.node.name) if "/".join(pod.key) in partial.pods
        )
        for partial in command.partial_drains
    }


def describe(command: Command) -> tuple[PlanPartialDrain, ...]:
    return tuple(
        PlanPartialDrain(partial.node.name, partial.node, tuple(partial.pods), partial.room_for)
        for partial in command.partial_drains
    )
