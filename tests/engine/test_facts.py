"""The engine matches kube-scheduler's conformance cases, except where it is known to be
stricter.
"""

from __future__ import annotations

import pytest

from tests.engine import planted
from tests.engine.planted import Engine
from tests.facts import reading
from tests.facts.exceptions import AGREED, DIFFERENCES
from tests.facts.fact import ConformanceCase
from tests.facts.table import CASES
from unmoor.engine import solving
from unmoor.engine.scenery import build_cluster_state
from unmoor.model.snapshot import View


def case_view(case: ConformanceCase) -> View:
    return reading.build_view(case.cluster, incoming=[case.pod])


def feasible_nodes(case: ConformanceCase, engine: Engine = planted.unmodified) -> set[str]:
    """Return the nodes that the reference filters of ``engine`` accept, ignoring preferences."""
    pod_infos, filters, reference = engine("wish"), engine("judge"), engine("oracle")
    view = case_view(case)
    pod = reading.read_pod(case.pod)
    relaxation = pod_infos.max_relaxation(pod, has_soft_taints=True)
    pod_info = pod_infos.get_pod_info(pod, view, relaxation, has_soft_taints=True)
    nodes = engine("scenery").build(view, ()).nodes
    node_infos = [engine("sites").ExistingNode(state_node, view) for state_node in nodes]
    topology = engine("company").build_topology(pod_info, view, node_infos, {})
    return {
        node_info.name
        for node_info in node_infos
        if not filters.prefilter_pod(pod_info)
        and not reference.filter_existing_node(pod_info, topology, node_info)
    }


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
    pod = reading.read_pod(case.pod)

    plan = solving.solve(build_cluster_state(case_view(case), ()), [pod])

    assert set(plan.placements.values()) <= feasible_nodes(case)
    assert (pod.key in plan.unschedulable) == (not feasible_nodes(case))
