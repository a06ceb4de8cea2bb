"""Pods on a deleting node that something else drains still count for topology."""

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
    "unschedulable",
    "new machine in the other zone",
    "remaining node",
)


def build_state(*objects: Any, drained: str) -> ClusterState:
    """Two nodes in one zone, one of them deleting with a pod; machines can launch in two zones."""
    existing = (
        node("draining", labels={names.ZONE: NODE_ZONE}, deleted_at=None if objects else NOW),
        node("remaining", labels={names.ZONE: NODE_ZONE}),
        pod("old", labels=WEB, node="draining", **ANTI_AFFINITY),
        provisioner(),
        *objects,
    )
    exclusions = Exclusions(externally_drained=frozenset(filter(None, (drained,))))
    return build_cluster_state(make_view(*existing), (instance_type(),), exclusions=exclusions)


def outcome(state: ClusterState, attrs: dict[str, Any]) -> str:
    plan = solve(state, [pod("new", labels=WEB, **attrs)])
    if not plan.placements:
        return UNSCHEDULABLE
    if not plan.node_claims:
        return {"remaining": REMAINING_NODE}[plan.placements["default", "new"]]
    [only] = plan.node_claims
    assert only.requirements.get(names.ZONE).only_value == OTHER_ZONE
    return NEW_IN_OTHER_ZONE


@pytest.mark.parametrize(
    "objects",
    [
        pytest.param((), id="the node is deleted"),
        pytest.param(
            (machine("m", provider_id="sim:///draining", deleted_at=NOW),),
            id="the machine is deleted",
        ),
    ],
)
@pytest.mark.parametrize(
    ("attrs", "drained", "expected"),
    [
        pytest.param({}, "draining", NEW_IN_OTHER_ZONE, id="inverse anti-affinity"),
        pytest.param(SPREAD, "draining", NEW_IN_OTHER_ZONE, id="topology spread"),
        pytest.param(ANTI_AFFINITY, "draining", NEW_IN_OTHER_ZONE, id="anti-affinity"),
        pytest.param(AFFINITY, "draining", UNSCHEDULABLE, id="affinity and anti-affinity"),
        pytest.param({}, "", REMAINING_NODE, id="terminating pods"),
        pytest.param(SPREAD, "", REMAINING_NODE, id="terminating pods, topology spread"),
        pytest.param(ANTI_AFFINITY, "", REMAINING_NODE, id="terminating pods, anti-affinity"),
    ],
)
def test_pods_on_externally_drained_node_count_for_topology(
    objects: tuple[Any, ...], attrs: dict[str, Any], drained: str, expected: str
) -> None:
    assert outcome(build_state(*objects, drained=drained), attrs) == expected


def test_externally_drained_node_takes_no_pods_and_uses_no_limit() -> None:
    state = build_state(drained="draining")
    plan = solve(state, [pod("new", nodeSelector={names.HOSTNAME: "draining"})])
    [existing] = [state_node for state_node in state.nodes if state_node.name == "draining"]

    assert plan.unschedulable
    assert (existing.is_schedulable, existing.capacity) == (False, {})


def test_exclusion_has_no_effect_on_node_that_is_not_deleting() -> None:
    state = build_cluster_state(
        make_view(node("remaining")),
        (),
        exclusions=Exclusions(externally_drained=frozenset({"remaining"})),
    )

    assert [state_node.is_schedulable for state_node in state.nodes] == [True]
