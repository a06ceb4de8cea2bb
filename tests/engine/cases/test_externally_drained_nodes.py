"""Pods on a deleting node that something else drains still count for topology."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders import NOW, machine, node, provisioner
from tests.support.engine.objects import instance_type, make_view
from tests.support.engine.states import WEB, pod, required, solve, spread, term
from unmoor.engine.cluster_state import ClusterState, Exclusions
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model import names

NODE_ZONE, OTHER_ZONE = "z1", "z2"
SPREAD: dict[str, Any] = {"topologySpreadConstraints": [spread(names.ZONE)]}
ANTI_AFFINITY: dict[str, Any] = {"affinity": {"podAntiAffinity": required(term(names.ZONE))}}
AFFINITY: dict[str, Any] = {"affinity": {"podAffinity": required(term(names.ZONE))}}
UNSCHEDULABLE, NEW_IN_OTHER_ZONE, REMAINING_NODE = (
    "nobody comes",
    "a new machine there",
    "the node that stays",
)


def build_state(*objects: Any, drained: str) -> ClusterState:
    """Two nodes in one zone, one of them deleting with a pod; machines can launch in two zones."""
    existing = (
        node("goes", labels={names.ZONE: NODE_ZONE}, deleted_at=None if objects else NOW),
        node("stays", labels={names.ZONE: NODE_ZONE}),
        pod("old", labels=WEB, node="goes", **ANTI_AFFINITY),
        provisioner(),
        *objects,
    )
    exclusions = Exclusions(externally_drained=frozenset(filter(None, (drained,))))
    return build_cluster_state(make_view(*existing), (instance_type(),), exclusions=exclusions)


def outcome(state: ClusterState, attrs: dict[str, Any]) -> str:
    plan = solve(state, [pod("new", labels=WEB, **attrs)])
    if not plan.placements:
        return UNSCHEDULABLE
    if not plan.machines:
        return {"stays": REMAINING_NODE}[plan.placements["default", "new"]]
    [only] = plan.machines
    assert only.requirements.get(names.ZONE).only_value == OTHER_ZONE
    return NEW_IN_OTHER_ZONE


@pytest.mark.parametrize(
    "objects",
    [
        pytest.param((), id="the node is deleted"),
        pytest.param(
            (machine("m", provider_id="sim:///goes", deleted_at=NOW),), id="its machine is"
        ),
    ],
)
@pytest.mark.parametrize(
    ("attrs", "drained", "expected"),
    [
        pytest.param({}, "goes", NEW_IN_OTHER_ZONE, id="whom it keeps away"),
        pytest.param(SPREAD, "goes", NEW_IN_OTHER_ZONE, id="who is spread"),
        pytest.param(ANTI_AFFINITY, "goes", NEW_IN_OTHER_ZONE, id="who keeps away"),
        pytest.param(AFFINITY, "goes", UNSCHEDULABLE, id="who wants to be near, and is kept away"),
        pytest.param({}, "", REMAINING_NODE, id="its pods are on their way out"),
        pytest.param(SPREAD, "", REMAINING_NODE, id="the same, who is spread"),
        pytest.param(ANTI_AFFINITY, "", REMAINING_NODE, id="the same, who keeps away"),
    ],
)
def test_pods_on_externally_drained_node_count_for_topology(
    objects: tuple[Any, ...], attrs: dict[str, Any], drained: str, expected: str
) -> None:
    assert outcome(build_state(*objects, drained=drained), attrs) == expected


def test_externally_drained_node_takes_no_pods_and_uses_no_limit() -> None:
    state = build_state(drained="goes")
    plan = solve(state, [pod("new", nodeSelector={names.HOSTNAME: "goes"})])
    [existing] = [state_node for state_node in state.nodes if state_node.name == "goes"]

    assert plan.unschedulable
    assert (existing.is_schedulable, existing.capacity) == (False, {})


def test_exclusion_has_no_effect_on_node_that_is_not_deleting() -> None:
    state = build_cluster_state(
        make_view(node("stays")), (), exclusions=Exclusions(externally_drained=frozenset({"stays"}))
    )

    assert [state_node.is_schedulable for state_node in state.nodes] == [True]
