"""Replacements are launched into the pool that Karpenter would choose."""

import pytest

from tests.support.app.kubectl_dumps import pod
from tests.support.app.v1_dumps import SIZES, member, node_pool, plan, read_report, requirement
from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.model import names
from unmoor.model.karpenter.api import Origin
from unmoor.model.requirement import Requirements


@pytest.mark.parametrize(
    ("origin", "expected"),
    [
        (Origin.NODE_POOL, ["heavy", "spot-arm", "spot", "on-demand"]),
        (Origin.PROVISIONER, ["heavy", "on-demand", "spot", "spot-arm"]),
        (Origin.NODE_GROUP, ["heavy", "on-demand", "spot", "spot-arm"]),
    ],
)
def test_pools_are_ordered_by_weight_and_then_by_name(origin, expected):
    templates = [
        NodeClaimTemplate(
            node_pool=name, weight=weight, requirements=Requirements({}), terms=origin.terms
        )
        for name, weight in {"spot": 0, "on-demand": 0, "heavy": 1, "spot-arm": 0}.items()
    ]

    assert [t.node_pool for t in sorted(templates, key=lambda t: t.sort_key)] == expected


@pytest.mark.parametrize(("weight", "expected"), [(None, "spot"), (1, "on-demand")])
def test_a_drifted_spot_node_stays_on_spot_unless_the_other_pool_is_heavier(weight, expected):
    spot = node_pool("spot", (requirement(names.CAPACITY_TYPE, names.SPOT), SIZES))
    drifted = member("a", "Drifted", pool_name="spot", labels={names.CAPACITY_TYPE: names.SPOT})

    result = plan([node_pool("on-demand", weight=weight), spot, *drifted, pod("web", "a")])

    assert [new["capacityType"] for new in result["commands"][0]["replacements"]] == [expected]


def test_check_says_which_of_two_equal_pools_is_tried_first():
    report = read_report([node_pool("blue"), node_pool("green")], "check")

    assert "NodePool green has the same weight" in report
