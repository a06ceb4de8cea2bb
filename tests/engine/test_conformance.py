"""The engine matches kube-scheduler's conformance cases, except where it is known to be
stricter.
"""

import pytest

from tests.conformance.kube_scheduler.known_differences import AGREED, DIFFERENCES
from tests.conformance.kube_scheduler.registry import CASES
from tests.support.conformance import decoding
from tests.support.engine.conformance import case_view, feasible_nodes
from unmoor.engine import solver
from unmoor.engine.snapshot.builder import build_cluster_state


@pytest.mark.parametrize("name", AGREED)
def test_reference_matches_case(name: str) -> None:
    case = CASES[name]()

    assert feasible_nodes(case) == case.feasible


@pytest.mark.parametrize("name", DIFFERENCES)
def test_known_differences_are_stricter(name: str) -> None:
    case, (_, fits) = CASES[name](), DIFFERENCES[name]

    assert feasible_nodes(case) == set(fits.split())
    assert feasible_nodes(case) < case.feasible


@pytest.mark.parametrize("name", CASES)
def test_bin_packer_picks_a_feasible_node(name: str) -> None:
    case = CASES[name]()
    pod = decoding.read_pod(case.pod)

    plan = solver.solve(build_cluster_state(case_view(case), ()), [pod])

    assert set(plan.placements.values()) <= feasible_nodes(case)
    assert (pod.key in plan.unschedulable) == (not feasible_nodes(case))
