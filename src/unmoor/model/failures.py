"""The failures that a Disruption records, by cause and subject. ``View.failures`` looks them up."""

from collections.abc import Iterator
from enum import StrEnum, auto

from unmoor.model.disruption import (
    NO_SWITCHOVER,
    NOT_RECOVERED,
    RECOVERED_LATE,
    Disruption,
    DisruptionPhase,
    ExclusionReason,
)


class FailureCause(StrEnum):
    """What went wrong in a command. The subject is a node's UID, unless another is named."""

    VALIDATION = auto()
    """The whole command failed validation."""
    EXCLUSION = auto()
    """A user uncordoned the node, or the API server rejected an update to it."""
    REPLACEMENT = auto()
    """The node's replacement failed, or would have exceeded a limit."""
    LAUNCH = auto()
    """A replacement failed or went unused, not for lack of capacity. The subject is its pool."""
    BREAKER = auto()
    """The same, unless the pool's limits prevented the launch. The circuit breaker counts these."""
    SURGE = auto()
    """The node stayed because the surge of one of its pods failed."""
    WORKLOAD_SURGE = auto()
    """The same, by the UID of the pod's ReplicaSet."""
    RECOVERY = auto()
    """The node stayed because the pods that the command had evicted did not recover."""
    SWITCHOVER = auto()
    """The node stayed because a leader on it did not switch over."""
    MAKING_ROOM = auto()
    """Partial drains were to make room for the node's pods, but no node was removed."""
    PARTIAL_DRAIN = auto()
    """The same, by the UIDs of the partly drained nodes and of the evicted pods' owners."""


_CAUSES = {
    ExclusionReason.UNCORDONED: FailureCause.EXCLUSION,
    ExclusionReason.WRITE_REFUSED: FailureCause.EXCLUSION,
    ExclusionReason.REPLACEMENT_FAILED: FailureCause.REPLACEMENT,
    ExclusionReason.LIMIT_EXCEEDED: FailureCause.REPLACEMENT,
    ExclusionReason.SURGE_FAILED: FailureCause.SURGE,
}


def index_failures(command: Disruption) -> list[tuple[FailureCause, str | None]]:
    """Return each cause with each of its subjects, and with None, which stands for any."""
    return [(cause, key) for cause, subject in _list_failures(command) for key in (subject, None)]


def _list_failures(command: Disruption) -> Iterator[tuple[FailureCause, str]]:
    spec, status = command.spec, command.status
    surges = (e for e in status.excluded.values() if e.reason is ExclusionReason.SURGE_FAILED)
    yield from ((FailureCause.WORKLOAD_SURGE, uid) for e in surges for uid in e.owners)
    lacks_switchover = status.cause == NO_SWITCHOVER
    excluded = [node for node in spec.nodes if node.name in status.excluded]
    yield from ((FailureCause.SWITCHOVER, node.uid) for node in excluded if lacks_switchover)
    for node in excluded:
        if cause := _CAUSES.get(status.excluded[node.name].reason):
            yield cause, node.uid
        elif status.outcome in {NOT_RECOVERED, RECOVERED_LATE}:
            yield FailureCause.RECOVERY, node.uid
    if command.failed_validation:
        yield from ((FailureCause.VALIDATION, node.uid) for node in command.nodes)
    is_cancelled = command.phase is DisruptionPhase.CANCELLED
    # A database that does not switch over says nothing about the pool, so it opens no breaker.
    is_unused = is_cancelled and status.launched and not lacks_switchover
    has_failed_launch = command.has_failed or is_unused
    if has_failed_launch and not (spec.is_observed or status.insufficient_capacity):
        for pool in sorted(command.replacement_pools):
            yield FailureCause.LAUNCH, pool
            if status.launched or not command.exceeded_limits:
                yield FailureCause.BREAKER, pool
    # A command that was cancelled before its partial drains began has evicted nothing.
    if status.partial_drain.started_at and (is_cancelled or not command.nodes):
        yield from ((FailureCause.MAKING_ROOM, node.uid) for node in spec.nodes)
        yield from ((FailureCause.PARTIAL_DRAIN, drain.node.uid) for drain in spec.partial_drains)
        yield from ((FailureCause.PARTIAL_DRAIN, o.uid) for o in status.partial_drain.owners)
