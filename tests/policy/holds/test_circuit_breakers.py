"""Tests the circuit breakers that stop all disruption methods."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import at, condition, make_view, moment, node, pod
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import (
    DisruptionPhase,
    MovedOwner,
)
from unmoor.policy.holds.find import find_open_breakers

pytestmark = BOTH_KINDS

UNSCHEDULABLE = (
    builders.replace_fields(condition("PodScheduled", "False"), reason="Unschedulable"),
)


def open_breakers(
    *objects: Any, since: float = 0.0, settings: Settings = Settings()
) -> tuple[str, ...]:
    view = make_view(*objects, settings=settings)
    breakers = find_open_breakers(view, moment(), since)
    return tuple(breaker.message for breaker in breakers if breaker)


def make_nodes(ready: int, not_ready: int, **overrides: Any) -> list[Any]:
    up = [node(f"up-{number}") for number in range(ready)]
    return up + [node(f"unready-{n}", is_ready=False, **overrides) for n in range(not_ready)]


@pytest.mark.parametrize(
    ("ready", "not_ready", "max_ratio", "is_open"),
    [
        (0, 3, 0.45, False),  # below the absolute minimum
        (0, 4, 0.45, True),
        (11, 9, 0.45, False),  # exactly at the limit
        (10, 9, 0.45, True),
        (100, 4, 0.0, True),
        (0, 9, 1.0, False),
    ],
)
def test_breaker_opens_when_many_nodes_are_not_ready(
    ready: int, not_ready: int, max_ratio: float, *, is_open: bool
) -> None:
    messages = open_breakers(
        *make_nodes(ready, not_ready), settings=Settings(max_not_ready_ratio=max_ratio)
    )

    assert bool(messages) is is_open
    if messages:
        assert f"{not_ready} of {ready + not_ready} nodes are NotReady (unready-0" in messages[0]


@pytest.mark.parametrize("overrides", [{"deleted_at": at(0)}, {"is_joined": False}])
def test_deleted_and_uninitialized_nodes_are_ignored(overrides: dict[str, Any]) -> None:
    assert open_breakers(*make_nodes(1, 9, **overrides)) == ()


@pytest.mark.parametrize(("after_s", "is_open"), [(0, True), (59, True), (60, False)])
def test_breaker_is_open_during_startup_delay(after_s: float, *, is_open: bool) -> None:
    since = moment().mono - after_s

    expected = ("disruption is on hold for 1m after controller startup (unmoor.startupDelay)",)
    messages = open_breakers(since=since, settings=Settings(startup_delay_s=60))
    assert messages == (expected if is_open else ())


def command_with_moved_pods(ended_s: float) -> Any:
    owners = tuple(
        MovedOwner(kind="Rollout", namespace="shop", name=name, uid=f"uid-Rollout-{name}", ready=1)
        for name in ("web", "api")
    )
    command = builders.disruption(
        "consolidation-1", phase=DisruptionPhase.SUCCEEDED, finished_at=at(ended_s)
    )
    return builders.replace_fields(
        command,
        metadata=builders.replace_fields(command.metadata, creation_timestamp=at(-900)),
        spec=builders.replace_fields(command.spec, moved=owners),
    )


@pytest.mark.parametrize(
    ("ended_s", "conditions", "is_open"),
    [
        (0, UNSCHEDULABLE, True),
        (-599, UNSCHEDULABLE, True),
        (-600, UNSCHEDULABLE, False),
        (599, UNSCHEDULABLE, True),  # clock skew
        (600, UNSCHEDULABLE, False),
        (0, (), False),
    ],
)
def test_breaker_opens_while_moved_pods_of_two_workloads_are_unschedulable(
    ended_s: float, conditions: tuple[Any, ...], *, is_open: bool
) -> None:
    pending = pending_pods(conditions)

    messages = open_breakers(command_with_moved_pods(ended_s), *pending)

    assert not open_breakers(command_with_moved_pods(ended_s), pending[0])
    assert bool(messages) is is_open
    if messages:
        assert messages[0].startswith("pod shop/web-1, moved by consolidation-1, is unschedulable")


def pending_pods(conditions: tuple[Any, ...] = UNSCHEDULABLE) -> list[Any]:
    return [
        pod(
            f"{name}-1",
            on="",
            phase="Pending",
            conditions=conditions,
            owners=(builders.owner("Rollout", name),),
            created_at=at(-20),
        )
        for name in ("web", "api")
    ]


def test_a_pod_from_after_the_recovery_is_not_blamed_on_the_command() -> None:
    command = command_with_moved_pods(-480)
    status = builders.replace_fields(command.status, drained_at=at(-500))

    assert not open_breakers(builders.replace_fields(command, status=status), *pending_pods())


def test_a_moved_pod_that_waits_for_a_new_node_opens_no_breaker() -> None:
    claim = builders.node_claim("new")
    metadata = builders.replace_fields(claim.metadata, creation_timestamp=at(-10))
    launched = builders.replace_fields(claim, metadata=metadata)

    assert not open_breakers(command_with_moved_pods(0), *pending_pods(), launched)
