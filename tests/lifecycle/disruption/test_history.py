"""Finished commands are kept while a cooldown, backoff or circuit breaker needs them."""

import pytest

from tests.support import builders
from tests.support.builders import disruption
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION
from tests.support.policy.priced_cluster import consolidating_pool, pod
from unmoor.lifecycle.disruption.cleanup import find_prunable
from unmoor.model import names
from unmoor.model.config.settings import Settings, read
from unmoor.model.config.timing import Timing
from unmoor.model.core.meta import with_meta
from unmoor.model.core.workload import Deployment
from unmoor.model.disruption import (
    NOT_RECOVERED,
    RECOVERED_LATE,
    DisruptionPhase,
    ExclusionReason,
    Health,
    HealthResult,
    MovedOwner,
    NodeExclusion,
    ReplacementSpec,
)
from unmoor.model.moment import HOUR, MINUTE
from unmoor.policy.health.pool_breaker import find_backoffs

MOVED = (MovedOwner("ReplicaSet", "shop", "web", "uid-rs"),)
UNCORDONED = {"n": NodeExclusion(ExclusionReason.UNCORDONED)}
FAILED = {"n": NodeExclusion(ExclusionReason.REPLACEMENT_FAILED)}


@pytest.mark.parametrize(
    ("phase", "left_out", "moved", "stays_s"),
    [
        (DisruptionPhase.SUCCEEDED, {}, (), 0),
        (DisruptionPhase.CANCELLED, UNCORDONED, (), 15 * 60),  # Uncordoned by a user.
        (DisruptionPhase.CANCELLED, FAILED, (), 60 * 60),
        (DisruptionPhase.CANCELLED, {}, MOVED, 60 * 60),  # Failed validation.
        (DisruptionPhase.SUCCEEDED, {}, MOVED, 30 * 60),  # Workload move cooldown.
    ],
)
def test_commands_in_cooldown_are_kept_despite_history_limit(
    phase: DisruptionPhase,
    left_out: dict[str, NodeExclusion],
    moved: tuple[MovedOwner, ...],
    stays_s: int,
) -> None:
    old = disruption("old", phase=phase, nodes=("n",), finished_at=builders.NOW, excluded=left_out)
    settings = Settings(disruption_history_limit=0, max_consecutive_failures=0)
    env = FakeEnvironment(builders.replace_fields(old, spec__moved=moved), settings=settings)
    env.run(DISRUPTION, for_s=max(stays_s - 10, 0), tick_s=10)
    assert env.names("Disruption") == (["old"] if stays_s else [])

    env.run(DISRUPTION, for_s=20, tick_s=10)
    assert env.names("Disruption") == []


@pytest.mark.parametrize(("data", "pruned"), [({}, 1), ({"unmoor.keptDisruptions": "500"}, 0)])
def test_nothing_is_pruned_while_a_setting_is_unknown(data, pruned):
    settings, _ = read(data | {"unmoor.disruptionHistoryLimit": "0"})
    view = builders.make_view(finished(), settings=settings)

    assert len(find_prunable(view, builders.moment(24 * HOUR))) == pruned


def test_command_is_kept_for_a_workload_that_arrived_after_its_creation():
    old = disruption("old", phase=DisruptionPhase.SUCCEEDED, nodes=("n",), finished_at=builders.NOW)
    settings = Settings(disruption_history_limit=0)
    env = FakeEnvironment(builders.replace_fields(old, status__moved=MOVED), settings=settings)
    env.run(DISRUPTION, for_s=30 * 60 - 10, tick_s=10)
    assert env.names("Disruption") == ["old"]

    env.run(DISRUPTION, for_s=20, tick_s=10)
    assert env.names("Disruption") == []


def replacement(name, phase, ended_s=0):
    excluded = FAILED if phase is DisruptionPhase.CANCELLED else {}
    command = disruption(
        name, phase=phase, nodes=("n",), finished_at=builders.at(ended_s), excluded=excluded
    )
    return builders.replace_fields(command, spec__replacements=(ReplacementSpec("new", "default"),))


def test_failures_counted_by_circuit_breaker_are_kept() -> None:
    commands = [replacement(f"old-{n}", DisruptionPhase.CANCELLED, n - 10_000) for n in range(9)]
    settings = Settings(disruption_history_limit=0, max_consecutive_failures=8)
    env = FakeEnvironment(consolidating_pool(), *commands, settings=settings)
    env.settle(DISRUPTION)

    assert env.names("Disruption") == [command.name for command in commands[1:]]


def test_success_between_failures_is_kept_as_long_as_the_older_failures():
    first, last = (replacement(name, DisruptionPhase.CANCELLED) for name in "ac")
    success = replacement("b", DisruptionPhase.SUCCEEDED)
    settings = Settings(disruption_history_limit=0, max_consecutive_failures=2)
    env = FakeEnvironment(consolidating_pool(), first, success, last, settings=settings)

    env.settle(DISRUPTION)
    assert env.names("Disruption") == ["a", "b", "c"]

    env.run(DISRUPTION, for_s=3_700, tick_s=100)
    assert env.names("Disruption") == ["c"]


def list_pruned(*objects, after_s, **settings):
    view = builders.make_view(*objects, settings=Settings(disruption_history_limit=0, **settings))
    return [command.name for command in find_prunable(view, builders.moment(after_s))]


def excluding(name, reason, owners=(), **status):
    """A command that finished without node n."""
    status |= {"finished_at": builders.NOW, "excluded": {"n": NodeExclusion(reason, "", owners)}}
    return disruption(name, phase=DisruptionPhase.SUCCEEDED, nodes=("n", "other"), **status)


@pytest.mark.parametrize(
    ("command", "hours"),
    [
        (excluding("old", ExclusionReason.REPLACEMENT_FAILED), 1),
        (excluding("old", ExclusionReason.SURGE_FAILED, ("uid-rs",)), 4),
        (excluding("old", ExclusionReason.INELIGIBLE, outcome=NOT_RECOVERED), 4),
    ],
)
def test_a_failure_outlasts_its_longest_backoff(command, hours):
    assert list_pruned(command, after_s=hours * HOUR - 1) == []
    assert list_pruned(command, after_s=hours * HOUR) == ["old"]


@pytest.mark.parametrize(
    ("reason", "pruned"),
    [(ExclusionReason.SURGE_FAILED, ["a", "b"]), (ExclusionReason.INELIGIBLE, ["a"])],
)
def test_a_node_keeps_enough_failures_to_reach_the_longest_backoff(reason, pruned):
    commands = [excluding(name, reason, outcome=NOT_RECOVERED) for name in "abcdefg"]

    assert list_pruned(builders.node("n"), *commands, after_s=24 * HOUR) == pruned


def test_pruning_does_not_revive_the_backoff_of_a_pool_without_a_breaker():
    commands = [replacement(name, DisruptionPhase.CANCELLED) for name in "ab"]
    commands.append(replacement("c", DisruptionPhase.SUCCEEDED))

    assert list_pruned(consolidating_pool(), *commands, after_s=0, max_consecutive_failures=0) == []


@pytest.mark.parametrize(
    ("first_s", "threshold", "kept"), [(60, 5, 7), (60, 1, 7), (1, 5, 13), (1800, 5, 5)]
)
def test_pruning_does_not_shorten_the_delay_of_a_breaker(first_s, threshold, kept):
    pool, timing = consolidating_pool(), Timing(replacement_backoff_s=first_s)
    settings = {"timing": timing, "max_consecutive_failures": threshold}
    commands = [replacement(f"old-{n}", DisruptionPhase.CANCELLED, -n * HOUR) for n in range(20)]

    pruned = list_pruned(pool, *commands, after_s=0, **settings)

    left = [command for command in commands if command.name not in pruned]
    view = builders.make_view(pool, *left, settings=Settings(**settings))
    assert find_backoffs(view, builders.moment())["default"].retry_at == builders.at(1800)
    assert left == commands[:kept]


def finished(name="old", method="consolidation", phase=DisruptionPhase.SUCCEEDED, **fields):
    command = disruption(name, method=method, phase=phase, nodes=("n",), finished_at=builders.NOW)
    return builders.replace_fields(command, **fields)


NEW = (ReplacementSpec("m-new", "default"),)
SLOW = (MovedOwner("ReplicaSet", "shop", "web", "uid-rs", start_seconds=3600),)


@pytest.mark.parametrize(
    ("command", "kept_s"),
    [
        pytest.param(finished(spec__moved=SLOW), HOUR, id="pods that start slowly"),
        pytest.param(finished(method="repair"), 7 * HOUR, id="a repair"),
        pytest.param(finished(method="drift", spec__replacements=NEW), 30 * MINUTE, id="drift"),
    ],
)
def test_a_command_is_kept_while_its_result_may_start_a_hold(command, kept_s):
    claim = builders.node_claim("m-new")

    assert list_pruned(command, claim, after_s=kept_s - 1) == []
    assert list_pruned(command, claim, after_s=kept_s) == ["old"]


@pytest.mark.parametrize(("min_ready_s", "kept_s"), [(2700, 2700), (7200, HOUR)])
def test_a_command_is_kept_until_its_moved_pods_are_available(min_ready_s, kept_s):
    named = with_meta(Deployment(), name="web", namespace="shop")
    deployment = builders.replace_fields(named, spec__min_ready_seconds=min_ready_s)
    command = finished(spec__moved=MOVED)

    assert list_pruned(command, deployment, after_s=kept_s - 1) == []
    assert list_pruned(command, deployment, after_s=kept_s) == ["old"]


SUBJECTS = {
    "a node of a failed template": (
        finished(
            spec__replacements=NEW, status__health={"default": Health(HealthResult.POD_NOT_READY)}
        ),
        builders.node_claim("m-new"),
    ),
    "a workload whose surge failed": (
        excluding("old", ExclusionReason.SURGE_FAILED, ("uid-ReplicaSet-web",)),
        pod("web-1", "elsewhere"),
    ),
    "a node whose replacement was cancelled": (
        finished(phase=DisruptionPhase.CANCELLED, spec__replacements=NEW),
        builders.node("n"),
    ),
    "a node that still terminates": (
        finished(),
        with_meta(
            builders.node("n"),
            annotations={names.DISRUPTION: "old"},
            deletion_timestamp=builders.NOW,
        ),
    ),
}


@pytest.mark.parametrize(("command", "subject"), SUBJECTS.values(), ids=SUBJECTS)
def test_a_command_is_kept_at_any_age_while_its_subject_exists(command, subject):
    assert list_pruned(command, subject, after_s=100 * HOUR) == []
    assert list_pruned(command, after_s=100 * HOUR) == ["old"]


@pytest.mark.parametrize(
    ("outcome", "pruned"), [(NOT_RECOVERED, ["b"]), (RECOVERED_LATE, ["a", "b", "c"])]
)
def test_the_breaker_keeps_a_workload_without_pods_and_the_last_success(outcome, pruned):
    failed = finished("a", spec__moved=MOVED, status__message="timed out", status__outcome=outcome)
    other = (MovedOwner("ReplicaSet", "shop", "api", "uid-api"),)
    successes = [finished(name, spec__moved=other) for name in "bc"]

    assert list_pruned(failed, *successes, after_s=100 * HOUR) == pruned
