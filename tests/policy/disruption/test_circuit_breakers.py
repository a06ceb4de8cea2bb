"""Tests the circuit breakers that stop all disruption methods."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import IDENTITY, at, condition, moment, node, pod
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import (
    DisruptionPhase,
    ExclusionReason,
    MovedOwner,
    NodeExclusion,
    ReplacementSpec,
)
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption import circuit_breakers

UNSCHEDULABLE = (
    builders.replace_fields(condition("PodScheduled", "False"), reason="Unschedulable"),
)


def open_breakers(
    *objects: Any, since: float = 0.0, settings: Settings = Settings()
) -> tuple[str, ...]:
    view = View.from_objects(*objects, settings=settings, identity=IDENTITY)
    return circuit_breakers.list_open_breakers(view, since, moment())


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


def finished_command(number: int, *, failed: bool) -> Any:
    command = builders.disruption(
        f"consolidation-{number}",
        phase=DisruptionPhase.CANCELLED if failed else DisruptionPhase.SUCCEEDED,
        finished_at=at(number),
    )
    exclusion = NodeExclusion(reason=ExclusionReason.REPLACEMENT_FAILED, message="no capacity")
    return builders.replace_fields(
        command,
        spec__replacements=(ReplacementSpec(name=f"new-{number}"),),
        status=builders.replace_fields(
            command.status, message="no capacity", excluded={"a": exclusion} if failed else {}
        ),
    )


@pytest.mark.parametrize(
    ("failed", "max_failures", "is_open"),
    [
        ("fffff", 5, True),
        ("sfffff", 5, True),
        ("fffffs", 5, False),
        ("ffff", 5, False),
        ("f", 1, True),
        ("fffff", 0, False),
        ("", 1, False),
    ],
)
def test_breaker_opens_after_consecutive_failures(
    failed: str, max_failures: int, *, is_open: bool
) -> None:
    commands = [
        finished_command(number, failed=letter == "f") for number, letter in enumerate(failed)
    ]

    messages = open_breakers(
        *reversed(commands), settings=Settings(max_consecutive_failures=max_failures)
    )

    assert bool(messages) is is_open
    if messages:
        last = f"consolidation-{len(failed) - 1}"
        assert (
            f"most recently {last}: no capacity; fix the cause, then run kubectl delete"
            in messages[0]
        )


@pytest.mark.parametrize(("max_failures", "is_open"), [(2, True), (3, False)])
def test_limit_cancellation_neither_counts_nor_resets_failures(
    max_failures: int, *, is_open: bool
) -> None:
    first, second, third = (finished_command(number, failed=True) for number in range(3))
    second = builders.replace_fields(
        second, status__excluded={"a": NodeExclusion(ExclusionReason.LIMIT_EXCEEDED)}
    )

    assert (
        bool(
            open_breakers(
                first, second, third, settings=Settings(max_consecutive_failures=max_failures)
            )
        )
        is is_open
    )


def cancelled_command(number: int, *reasons: ExclusionReason, has_launched: bool = True) -> Any:
    return builders.replace_fields(
        finished_command(number, failed=True),
        status__excluded=dict(zip("a", map(NodeExclusion, reasons), strict=False)),
        status__launched={f"new-{number}": "uid"} if has_launched else {},
    )


@pytest.mark.parametrize("reasons", [(), *((reason,) for reason in ExclusionReason)], ids=str)
def test_cancellation_after_a_launch_counts_whatever_the_cause(reasons: Any) -> None:
    commands = [cancelled_command(number, *reasons) for number in range(5)]

    assert "the last 5 replacements failed" in open_breakers(*commands)[0]
    assert not open_breakers(*commands[1:])
    assert not open_breakers(*commands, finished_command(5, failed=False))


def test_commands_that_launch_nothing_neither_count_nor_reset_failures() -> None:
    wasted = [cancelled_command(3 * n) for n in range(5)]
    early = [cancelled_command(3 * n + 1, has_launched=False) for n in range(5)]
    deletions = [
        builders.replace_fields(finished_command(3 * n + 2, failed=False), spec__replacements=())
        for n in range(5)
    ]

    assert open_breakers(*wasted, *early, *deletions)
    assert not open_breakers(*wasted[1:], *early, *deletions)


def test_commands_are_ordered_by_creation_not_finish_time() -> None:
    """The clock was skewed when the failed commands finished."""
    failed = [finished_command(9_999 + number, failed=True) for number in range(5)]
    succeeded = builders.replace_fields(
        finished_command(0, failed=False), metadata__creation_timestamp=at(1)
    )

    assert not open_breakers(*failed, succeeded, settings=Settings(max_consecutive_failures=5))


def test_observed_commands_do_not_affect_failure_count() -> None:
    failed = [finished_command(number, failed=True) for number in range(5)]
    observed = finished_command(9, failed=False)
    observed = builders.replace_fields(
        observed, spec=builders.replace_fields(observed.spec, is_observed=True)
    )

    assert open_breakers(*failed, observed, settings=Settings(max_consecutive_failures=5))


def command_with_moved_pods(ended_s: float) -> Any:
    owner = MovedOwner(kind="Rollout", namespace="shop", name="web", uid="uid-Rollout-web", ready=1)
    command = builders.disruption(
        "consolidation-1", phase=DisruptionPhase.SUCCEEDED, finished_at=at(ended_s)
    )
    return builders.replace_fields(
        command, spec=builders.replace_fields(command.spec, moved=(owner,))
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
def test_breaker_opens_while_moved_pod_is_unschedulable(
    ended_s: float, conditions: tuple[Any, ...], *, is_open: bool
) -> None:
    owners = (builders.owner("Rollout", "web"),)
    unschedulable = pod(
        on="", phase="Pending", conditions=conditions, owners=owners, created_at=builders.at(0)
    )

    messages = open_breakers(command_with_moved_pods(ended_s), unschedulable)

    assert bool(messages) is is_open
    if messages:
        assert messages[0].startswith("pod shop/web-1, moved by consolidation-1, is unschedulable")
