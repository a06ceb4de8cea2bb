"""Observed commands are recorded once, never run, and block nothing."""

from typing import Any

import msgspec
import pytest

from tests.support.builders import IDENTITY, disruption, instance, replace_fields, with_budgets
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from tests.support.lifecycle.observe_mode import STEPS, cluster_writes
from tests.support.lifecycle.reconcilers import CONDITIONS, DISRUPTION, MACHINE, TERMINATION
from tests.support.lifecycle.replacements import is_uncordoned
from tests.support.policy.priced_cluster import (
    SMALL,
    TYPES,
    consolidating_pool,
    node,
    pod,
)
from tests.support.policy.rolling_replacement import due_node
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import Object
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY
from unmoor.model.kinds import DISRUPTIONS
from unmoor.policy.modes.observe_mode import ASSUMED_DURATION_S, MAX_ACTIVE_OBSERVED
from unmoor.steps.effects import Create, Observe, Publish
from unmoor.steps.verdict import Method

ACTING = (DISRUPTION, TERMINATION, MACHINE, CONDITIONS)
OBSERVE_ONLY = tuple(
    FakeReconciler(reconciler.name, STEPS[reconciler.name], reconciler.keys)
    for reconciler in (DISRUPTION, CONDITIONS)
)
"""The reconcilers of a process with --observe."""


def observed_node_pool(name: str = "default", **overrides: Any) -> Object:
    pool = consolidating_pool(name, **overrides)
    pool.metadata.annotations[names.OBSERVE] = "true"
    return pool


def make_env(
    *objects: Any, settings: Settings = Settings(), is_observing: bool = False
) -> FakeEnvironment:
    flat = [obj for group in objects for obj in (group if isinstance(group, tuple) else (group,))]
    nodes = [obj.name for obj in flat if obj.metadata.uid.startswith("uid-node-")]
    env = FakeEnvironment(*flat, instances=[instance(name) for name in nodes], settings=settings)
    env.types = TYPES
    if is_observing:
        env.view.identity = msgspec.structs.replace(IDENTITY, is_observing=True)
    return env


def commands(env: FakeEnvironment) -> list[Disruption]:
    return env.view.sorted(DISRUPTIONS)


def phases(env: FakeEnvironment) -> list[str]:
    return [cmd.phase for cmd in commands(env)]


BY_NODE_POOL: dict[str, Any] = {"node_pool": observed_node_pool()}
BY_METHOD: dict[str, Any] = {"settings": Settings(observe=("consolidation",))}
BY_PROCESS: dict[str, Any] = {"is_observing": True}
SCOPES = (BY_NODE_POOL, BY_METHOD, BY_PROCESS)


def observing_env(scope: dict[str, Any], *objects: Any) -> FakeEnvironment:
    overrides = dict(scope)
    return make_env(overrides.pop("node_pool", consolidating_pool()), *objects, **overrides)


@pytest.mark.parametrize("scope", SCOPES)
def test_command_is_recorded_once_without_writes(scope: dict[str, Any]) -> None:
    env = observing_env(scope, node("a"), pod("web-1", "a"))
    env.run(DISRUPTION, for_s=120)

    [command] = commands(env)
    assert command.spec.is_observed
    assert command.phase is DisruptionPhase.OBSERVED
    assert command.metadata.labels[names.OBSERVED] == "true"
    assert (names.OBSERVER in command.metadata.labels) is env.view.identity.is_observing
    assert command.spec.action == "replace"
    assert float(command.spec.saving_per_hour) > 0
    assert command.spec.moved == ()
    assert len(env.effects_by_type(Create)) == 1
    assert cluster_writes(env) == []
    assert [event.regarding.name for event in env.events("DeprovisioningObserved")] == ["a"]


def test_nothing_is_observed_by_default() -> None:
    env = make_env(consolidating_pool(), node("a"), pod("web-1", "a"))
    env.settle(DISRUPTION)

    assert [cmd.spec.is_observed for cmd in commands(env)] == [False]
    assert not is_uncordoned(env)


@pytest.mark.parametrize(
    ("value", "observes"),
    [("false", False), ("False", False), ("", False), ("True", True), ("yes", True), ("1", True)],
)
def test_any_value_but_false_enables_observe_mode(value: str, *, observes: bool) -> None:
    node_pool = consolidating_pool()
    node_pool.metadata.annotations[names.OBSERVE] = value
    env = make_env(node_pool, node("a"), pod("web-1", "a"))
    env.settle(DISRUPTION)

    assert [cmd.spec.is_observed for cmd in commands(env)] == [observes]


def test_unobserved_method_still_acts() -> None:
    env = make_env(
        consolidating_pool(),
        node("a", SMALL),
        settings=Settings(observe=("emptiness", "drift")),
    )
    env.settle(DISRUPTION)

    assert [cmd.spec.is_observed for cmd in commands(env)] == [False]


def test_observed_command_does_not_block_real_ones() -> None:
    """Nodes of another provisioner are deleted both before and after it."""
    real = node("b", SMALL, node_pool="other")
    env = make_env(observed_node_pool(), consolidating_pool("other"), node("a", SMALL), real)
    env.run(*ACTING, for_s=60)

    assert env.names("Node") == ["a"]
    assert is_uncordoned(env)
    assert {cmd.spec.nodes[0].name: cmd.spec.is_observed for cmd in commands(env)} == {
        "a": True,
        "b": False,
    }
    assert sorted(phases(env)) == ["Observed", "Succeeded"]

    second = node("c", SMALL, node_pool="other")
    for obj in second:
        env.put(obj)
    env.cloud[instance("c").provider_id] = instance("c")
    env.run(*ACTING, for_s=60)

    assert env.names("Node") == ["a"]


def test_next_command_assumes_observed_nodes_are_gone() -> None:
    """Only one node's pods fit on the other, so only one may be proposed."""
    full = {"cpu": "1200m"}
    env = observing_env(
        BY_PROCESS,
        node("a", SMALL),
        node("b", SMALL),
        pod("web-1", "a", "300m"),
        pod("api-1", "b", **full),
    )
    env.run(DISRUPTION, for_s=120)

    assert [len(command.spec.nodes) for command in commands(env)] == [1]
    assert phases(env) == ["Observed"]


def test_an_observed_command_consumes_budgets_until_it_would_have_finished() -> None:
    env = make_env(with_budgets(observed_node_pool(), "2"), *(node(name, SMALL) for name in "abc"))
    env.run(DISRUPTION, for_s=120)

    [command] = commands(env)
    assert [candidate.name for candidate in command.spec.nodes] == ["a", "b"]

    env.run(DISRUPTION, for_s=2 * ASSUMED_DURATION_S)

    assert sorted([n.name for n in c.spec.nodes] for c in commands(env)) == [["a", "b"], ["c"]]
    assert phases(env) == ["Observed", "Observed"]
    assert cluster_writes(env) == []


def test_command_is_cancelled_when_no_longer_valid() -> None:
    env = observing_env(BY_PROCESS, node("a", SMALL))
    env.run(DISRUPTION, for_s=30)
    assert phases(env) == ["Observed"]

    env.put(pod("web-1", "a"))
    env.run(DISRUPTION, for_s=30)

    [command] = commands(env)
    assert command.phase is DisruptionPhase.CANCELLED
    assert command.status.message.startswith("observed only: ")
    assert command.status.outcome == "Withdrawn"
    assert command.status.finished_at is not None


def test_command_is_matched_and_not_cancelled_when_its_node_is_gone() -> None:
    env = observing_env(BY_PROCESS, node("a", SMALL))
    env.run(DISRUPTION, for_s=30)
    env.drop(env.view.node("a"))
    env.run(DISRUPTION, for_s=30)

    [command] = commands(env)
    assert command.status.message == "observed only: something else removed a too"
    assert (command.phase, command.status.outcome) == ("Observed", "Matched")
    assert not command.is_active_observation

    env.view.settings = Settings(disruption_history_limit=0)
    env.run(DISRUPTION, for_s=30)
    assert commands(env) == []


def test_nodes_that_a_match_leaves_are_proposed_again() -> None:
    env = observing_env(BY_PROCESS, node("a", SMALL), node("b", SMALL))
    env.run(DISRUPTION, for_s=30)
    env.drop(env.view.node("a"))
    env.run(DISRUPTION, for_s=30)

    first, second = sorted(commands(env), key=lambda cmd: cmd.sort_key)
    assert (first.status.outcome, first.status.matched_nodes) == ("PartlyMatched", ("a",))
    assert second.is_active_observation
    assert second.spec.node_pools["default"].nodes == ("b",)


def test_first_command_waits_for_prices_even_if_it_needs_no_simulation() -> None:
    pool = consolidating_pool(consolidation=None, ttlSecondsAfterEmpty=0)
    env = make_env(pool, node("a", SMALL), **BY_PROCESS)
    env.run(*OBSERVE_ONLY, for_s=30)

    [command] = commands(env)
    assert float(command.spec.saving_per_hour) > 0


def test_restart_creates_no_duplicate() -> None:
    env = observing_env(BY_PROCESS, node("a", SMALL))
    for _ in range(5):
        env.step(DISRUPTION, "all")
        env.restart()
    env.run(DISRUPTION, for_s=30)

    assert phases(env) == ["Observed"]
    assert len(env.effects_by_type(Create)) == 1


def test_observer_does_not_run_a_real_command() -> None:
    env = make_env(consolidating_pool(), node("a"), pod("web-1", "a"))
    env.settle(DISRUPTION)
    before = len(env.effects)
    env.view.identity = msgspec.structs.replace(IDENTITY, is_observing=True)
    env.run(DISRUPTION, for_s=120)

    assert all(isinstance(effect, Observe | Publish) for effect in env.effects[before:])
    assert [cmd.spec.is_observed for cmd in commands(env)] == [False]


def test_enabling_observe_mode_cancels_running_command() -> None:
    env = make_env(consolidating_pool(), node("a"), pod("web-1", "a"))
    env.settle(DISRUPTION)
    env.put(observed_node_pool())
    env.run(*ACTING, for_s=60)

    assert is_uncordoned(env)
    assert sorted((cmd.phase, cmd.spec.is_observed) for cmd in commands(env)) == [
        ("Cancelled", False),
        ("Observed", True),
    ]


def test_observer_keeps_conditions_in_memory() -> None:
    """The emptiness TTL runs although no condition is written."""
    env = make_env(
        consolidating_pool(consolidation=None, ttlSecondsAfterEmpty=30),
        node("a", SMALL),
        **BY_PROCESS,
    )
    env.run(*OBSERVE_ONLY, for_s=25)
    assert commands(env) == []

    env.run(*OBSERVE_ONLY, for_s=20)

    [command] = commands(env)
    assert (command.spec.method, command.spec.is_observed) == ("emptiness", True)
    node_claim = env.view.node_claim("m-a")
    assert node_claim is not None
    assert not node_claim.has(CLAIM_EMPTY)
    assert cluster_writes(env) == []


def test_history_limit_applies_to_observed_commands() -> None:
    env = observing_env(BY_PROCESS, node("a", SMALL))
    env.view.settings = Settings(disruption_history_limit=1)
    for number in range(3):
        env.run(DISRUPTION, for_s=30)
        env.put(pod(f"web-{number}", "a"))
        env.run(DISRUPTION, for_s=30)
        env.drop(env.view.pods_on("a")[0])

    assert phases(env).count("Cancelled") == 1


def observed_gauges(env: FakeEnvironment) -> dict[str, float]:
    """The observed gauges of consolidation, by metric suffix."""
    prefix = "deprovisioning_observed_"
    step = env.step(DISRUPTION, "all")
    return {
        sample.name.removeprefix(prefix): sample.value or 0.0
        for sample in step.metrics
        if sample.name.startswith(prefix) and sample.labels == {"deprovisioner": "consolidation"}
    }


@pytest.mark.parametrize("scope", SCOPES)
def test_gauges_count_active_observed_commands(scope: dict[str, Any]) -> None:
    nodes = [node("a"), pod("web-1", "a"), node("b", SMALL), node("c", SMALL)]
    env = observing_env(scope, *nodes)
    env.run(DISRUPTION, for_s=120)

    gauges = observed_gauges(env)
    active = [cmd for cmd in commands(env) if cmd.is_active_observation]
    assert gauges["commands"] == len(active) == 2
    assert gauges["machines"] == sum(len(cmd.nodes) for cmd in active) == 3
    saved = sum(float(cmd.spec.saving_per_hour) for cmd in active)
    assert gauges["saving_usd_per_hour"] == pytest.approx(saved)


def test_gauges_are_zero_without_observed_commands() -> None:
    assert observed_gauges(make_env(consolidating_pool(), node("a"))) == {
        "commands": 0,
        "machines": 0,
        "saving_usd_per_hour": 0,
    }


@pytest.mark.parametrize("value", ["", "much", "inf", "nan"])
def test_malformed_savings_count_as_zero(value: str) -> None:
    recorded = disruption("x", method="consolidation", phase=DisruptionPhase.OBSERVED)
    spec = msgspec.structs.replace(recorded.spec, is_observed=True, saving_per_hour=value)

    gauges = observed_gauges(
        make_env(observed_node_pool(), node("a"), msgspec.structs.replace(recorded, spec=spec))
    )

    assert (gauges["commands"], gauges["saving_usd_per_hour"]) == (1, 0.0)


# Many active observed commands


def drifted_env(count: int) -> FakeEnvironment:
    """Drifted nodes that are full, so that each needs its own replacement."""
    objects: list[Any] = []
    for index in range(count):
        name = f"n{index}"
        objects += [
            due_node(name, Method.DRIFT),
            *(pod(f"w{index}-{n}", name, cpu="15") for n in range(2)),
        ]
    return make_env(
        consolidating_pool(consolidation=None),
        *objects,
        settings=Settings(observe=("drift",)),
    )


def run_passes(env: FakeEnvironment, passes: int) -> None:
    """Run passes, truncating creation times to seconds as the API server does."""
    for _ in range(passes):
        env.step(DISRUPTION, "all")
        for cmd in commands(env):
            created_at = cmd.metadata.creation_timestamp
            assert created_at is not None
            truncated = created_at.replace(microsecond=0)
            if created_at != truncated:
                env.change(cmd, metadata__creation_timestamp=truncated)
        env.wait(0.1)


def test_commands_created_in_one_second_do_not_cancel_each_other() -> None:
    """An ambiguous order made them invalidate each other in an endless loop."""
    env = drifted_env(6)
    run_passes(env, 30)

    assert phases(env) == [DisruptionPhase.OBSERVED] * 6
    assert len(env.effects_by_type(Create)) == 6
    assert {len(cmd.spec.replacements) for cmd in commands(env)} == {1}


def test_cancelling_one_command_keeps_the_others() -> None:
    env = drifted_env(6)
    run_passes(env, 30)
    first = min(commands(env), key=lambda cmd: (cmd.sort_key[0], str(cmd.status.started_at)))
    paused = env.view.node(first.nodes[0].name)
    assert paused is not None
    env.change(paused, metadata__annotations={names.PAUSED: "true"})
    run_passes(env, 30)

    assert sorted(phases(env)) == ["Cancelled", *["Observed"] * 5]
    assert len(env.effects_by_type(Create)) == 6


def test_search_stops_at_the_observed_command_limit() -> None:
    active = [
        replace_fields(
            disruption(f"o-{at}", phase=DisruptionPhase.OBSERVED), spec__is_observed=True
        )
        for at in range(MAX_ACTIVE_OBSERVED)
    ]
    env = make_env(observed_node_pool(), node("b"), *active)
    env.step(DISRUPTION, "all")
    assert (
        env.effects_by_type(Create) == []
    )  # Some are cancelled in this step, as their node is gone.

    for _ in range(2):  # The first step requests the instance types.
        env.step(DISRUPTION, "all")
    assert len(env.effects_by_type(Create)) == 1
