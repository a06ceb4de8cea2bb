"""What the swarm draws and how it reports a violation. `make ci-swarm` runs the seeds."""

import pytest

from tests.invariants import methods
from tests.support.sim import planted_bugs
from tests.swarm import bad_days
from tests.swarm.beside.runner import is_beside
from tests.swarm.chaos import CHAOS_HANDLERS
from tests.swarm.provisioning_scenario import (
    BOOT_TIMES_S,
    GREEN,
    LOGS,
    POD_SPEC_MUTATORS,
    SHORTAGE_PATTERNS,
    ProvisioningScenario,
)
from tests.swarm.scenario import (
    API_FAULTS,
    CHAOS_EVENTS,
    CLOUD_FAULTS,
    CONSISTENCY_FAULTS,
    MIN_FAULTS,
    USER_ACTIONS,
    generate_scenario,
)
from tests.swarm.user_actions import ACTION_HANDLERS
from tests.swarm.versions import draw_api
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.policy.methods.registry import METHODS


def test_different_seeds_give_different_scenarios() -> None:
    scenarios = [
        generate_scenario(seed, sorted(planted_bugs.TYPES_BY_NAME)) for seed in range(1, 201)
    ]

    assert len({tuple(list(scenario.describe())[1:]) for scenario in scenarios}) == len(scenarios)


def test_every_scenario_has_the_documented_size_and_fault_count() -> None:
    for seed in range(1, 201):
        scenario = generate_scenario(seed, sorted(planted_bugs.TYPES_BY_NAME))

        in_repack_pool = sum(pool == "repack" for _, pool in scenario.node_claims)
        assert 5 <= len(scenario.node_claims) - in_repack_pool <= 9
        assert in_repack_pool in {0, 3, 4, 5}
        assert scenario.foreign_nodes >= 1
        assert len(scenario.faults) >= MIN_FAULTS


def test_every_fault_and_user_action_is_drawn_by_some_seed() -> None:
    scenarios = [
        generate_scenario(seed, sorted(planted_bugs.TYPES_BY_NAME)) for seed in range(1, 201)
    ]

    faults = {fault for scenario in scenarios for fault in scenario.faults}
    actions = {action for scenario in scenarios for action, _ in scenario.action_weights}

    assert faults == {
        *(f"api {name}" for name in API_FAULTS),
        *(f"cloud {name}" for name in CLOUD_FAULTS),
        *CONSISTENCY_FAULTS,
        *CHAOS_EVENTS,
    }
    assert actions == set(USER_ACTIONS)


def test_a_third_of_seeds_cover_every_provisioning_variant() -> None:
    scenarios = [
        generate_scenario(seed, sorted(planted_bugs.TYPES_BY_NAME)) for seed in range(1, 201)
    ]

    provisioning = [
        scenario for scenario in scenarios if scenario.provisioning != ProvisioningScenario()
    ]
    constraints = {
        constraint
        for scenario in provisioning
        for app_constraints in scenario.provisioning.constraints.values()
        for constraint in app_constraints
    }
    patterns = {
        shortage.pattern
        for scenario in provisioning
        for shortage in scenario.provisioning.shortages
    }
    apps = {ref.name for scenario in provisioning for ref, _ in scenario.apps}
    owners = {ref.name for scenario in provisioning for ref, _ in scenario.node_pools}

    assert 50 <= len(provisioning) <= 85
    assert constraints == set(POD_SPEC_MUTATORS)
    assert patterns == set(SHORTAGE_PATTERNS)
    assert {scenario.provisioning.boot_s for scenario in provisioning} == set(BOOT_TIMES_S)
    assert LOGS in apps
    assert GREEN in owners


def test_half_of_the_seeds_on_v1_run_beside_karpenter() -> None:
    on_v1 = {seed for seed in range(2000) if draw_api(seed) is KarpenterApi.V1}
    beside = set(filter(is_beside, range(2000)))

    assert beside < on_v1
    assert len(beside) / len(on_v1) == pytest.approx(0.5, abs=0.05)


@pytest.mark.parametrize("mode_is_beside", [False, True])
def test_every_bad_day_is_drawn_in_both_modes(*, mode_is_beside: bool) -> None:
    seeds = (seed for seed in range(1, 201) if is_beside(seed) == mode_is_beside)

    assert {fault for seed in seeds for fault in bad_days.draw_faults(seed)} == {*bad_days.FAULTS}


def test_every_action_and_chaos_event_has_a_handler() -> None:
    assert set(ACTION_HANDLERS) == set(USER_ACTIONS)
    assert set(CHAOS_HANDLERS) == set(CHAOS_EVENTS)


def test_every_method_has_a_contract() -> None:
    method_names = [spec.method for spec in METHODS]

    assert sorted(methods.METHODS) == sorted(method_names), (
        "each method needs an entry in tests/invariants/methods.py"
    )


@pytest.mark.parametrize("method", [spec.method for spec in METHODS])
def test_every_method_is_drawn(method: str) -> None:
    """`make swarm-fresh` also requires that each one acts."""
    scenarios = (generate_scenario(n, sorted(planted_bugs.TYPES_BY_NAME)) for n in range(1, 49))
    pools = (body for scenario in scenarios for _, body in scenario.node_pools)

    assert any(map(methods.METHODS[method].is_enabled, pools)), (
        f"tests/swarm/scenario.py draws no Provisioner that enables {method}"
    )


def test_unknown_method_is_a_violation() -> None:
    result = planted_bugs.run_swarm_seed(1, 1.0, planted_bugs.MethodRenamed())

    assert result.invariant == "a-command-is-asked-for"
    assert "tests/invariants/methods.py" in result.summary


def test_violation_includes_a_trace() -> None:
    result = planted_bugs.run_swarm_seed(1, 0.2, planted_bugs.FinalizerRemovedFirst())

    assert not result.ok
    assert "the-finalizer-holds" in result.summary
    assert "--- unmoor-a" in result.trace
    assert "termination" in result.trace
    assert "faults:" in result.trace
