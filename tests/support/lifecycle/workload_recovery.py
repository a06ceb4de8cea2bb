"""Shared setup for the disruption workload recovery tests."""

from typing import Any

from tests.support import builders
from tests.support.builders import disruption
from tests.support.lifecycle.environment import FakeEnvironment
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.workload import ReplicaSet, WorkloadSpec
from unmoor.model.disruption import DisruptionPhase, MovedOwner


def web(replicas: int) -> ReplicaSet:
    return ReplicaSet(
        metadata=ObjectMeta(
            name="web", namespace="shop", uid="uid-ReplicaSet-web", resource_version="1"
        ),
        spec=WorkloadSpec(replicas=replicas),
    )


def recovering_env(ready: int, *others: Any) -> FakeEnvironment:
    """A command whose nodes are gone; ReplicaSet web had ``ready`` ready pods before it."""
    owner = MovedOwner(
        kind="ReplicaSet", namespace="shop", name="web", uid="uid-ReplicaSet-web", ready=ready
    )
    recorded = disruption(phase=DisruptionPhase.WORKLOAD_RECOVERY, phase_since=builders.NOW)
    recorded = builders.replace_fields(recorded, spec__moved=(owner,))
    return FakeEnvironment(recorded, web(3), *others)
