"""Injected engine bugs are detected within the regular number of examples.

The reference scheduler detects bin packer bugs. Conformance cases and capacity sums detect bugs in
the reference.
"""

from pathlib import Path

import pytest
from hypothesis import HealthCheck, Phase, given, seed, settings

from tests.conformance.kube_scheduler.known_differences import AGREED
from tests.conformance.kube_scheduler.registry import CASES
from tests.support.engine import capacity_check, mutants
from tests.support.engine.conformance import feasible_nodes
from tests.support.engine.matches_reference import EXAMPLES, assert_matches_reference
from tests.support.engine.mutants import (
    ANTI_AFFINITY,
    BIN_PACKER_MUTATIONS,
    DAEMONS,
    LIMIT,
    PORT,
    SPREAD,
    VOLUMES,
    Engine,
)
from tests.support.engine.random_states import BYTES, ByteChooser, random_pods, random_state

AT_RANDOM = settings(
    max_examples=EXAMPLES,
    deadline=None,
    phases=(Phase.generate,),
    suppress_health_check=list(HealthCheck),
    report_multiple_bugs=False,
    database=None,
)
SEED = 0
"""Only about 1 in 70 states reveals the volume limit bug, so some seeds miss it."""


@pytest.mark.parametrize("bug", BIN_PACKER_MUTATIONS)
def test_bin_packer_bug_is_detected_by_reference(bug: str, tmp_path: Path) -> None:
    with mutants.mutated_bin_packer(bug, tmp_path) as engine:
        solve = engine("binpacking.scheduler").solve

        @seed(SEED)
        @AT_RANDOM
        @given(BYTES)
        def check(data: bytes) -> None:
            assert_matches_reference(solve, data)

        with pytest.raises(AssertionError):
            check()


@pytest.mark.parametrize("bug", [SPREAD, ANTI_AFFINITY, PORT, VOLUMES])
def test_reference_bug_is_detected_by_conformance_cases(bug: str, tmp_path: Path) -> None:
    with mutants.mutated_reference(bug, tmp_path) as engine:
        wrong = [
            name
            for name in AGREED
            if feasible_nodes(CASES[name](), engine) != CASES[name]().feasible
        ]

    assert wrong


@pytest.mark.parametrize("bug", [DAEMONS, LIMIT])
def test_reference_bug_is_detected_by_capacity_check(bug: str, tmp_path: Path) -> None:
    with mutants.mutated_reference(bug, tmp_path) as engine, pytest.raises(AssertionError):
        check_capacity(engine)


def test_reference_passes_capacity_check() -> None:
    check_capacity(mutants.unmodified)


def check_capacity(engine: Engine) -> None:
    solve = engine("scheduling.reference").solve

    @AT_RANDOM
    @given(BYTES)
    def check(data: bytes) -> None:
        rng = ByteChooser(data)
        state, pods = random_state(rng), random_pods(rng)

        assert capacity_check.find_overcommit(state, solve(state, pods), pods) == []

    check()
