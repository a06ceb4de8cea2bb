"""Exclusive resources."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Protocol

from unmoor.engine.disks import get_inline_disks
from unmoor.engine.ports import get_host_ports
from unmoor.engine.refusal import Constraint, FilterFailure
from unmoor.model.pod import Pod


class ExclusiveResource(Protocol):
    """A resource that a pod uses exclusively on its node. ``str`` gives its display name."""

    @property
    def constraint(self) -> Constraint:
        """The constraint that a conflict violates."""

    def conflicts_with(self, other: object) -> bool:
        """Check whether the two cannot share a node; false for different kinds."""


RESOURCE_GETTERS: tuple[Callable[[Pod], tuple[ExclusiveResource, ...]], ...] = (
    get_host_ports,
    get_inline_disks,
)
"""One function per kind of exclusive resource."""


def get_exclusive_resources(pod: Pod) -> tuple[ExclusiveResource, ...]:
    """Return all exclusive resources of a pod."""
    exclusive: tuple[ExclusiveResource, ...] = ()
    for getter in RESOURCE_GETTERS:
        exclusive += getter(pod)
    return exclusive


def find_conflicts(
    requested: Iterable[ExclusiveResource], in_use: Iterable[ExclusiveResource]
) -> tuple[FilterFailure, ...]:
    """Return a failure for the first conflict of each kind."""
    used = tuple(in_use)
    failures: dict[Constraint, FilterFailure] = {}
    for resource in requested:
        if resource.constraint not in failures and any(
            resource.conflicts_with(other) for other in used
        ):
            failure = FilterFailure(resource.constraint, str(resource), "another pod has it")
            failures[resource.constraint] = failure
    return tuple(failures.values())
