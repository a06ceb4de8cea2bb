"""Plans obey minValues, limits.nodes and the minimum sizes of node groups."""

import pytest

from tests.app.survey.dumps import (
    SHAPE,
    claimed,
    going,
    inventory,
    listed,
    node,
    obj,
    pod,
    pool,
    surveyed,
)
from unmoor.app.survey import Survey, assemble, dumping
from unmoor.app.survey.offerings import Prices
from unmoor.lifecycle.planning.report import plan_of
from unmoor.model import names

TYPES = {
    "key": names.INSTANCE_TYPE,
    "operator": "In",
    "values": ["m5.large", "m5.xlarge", "m5.2xlarge"],
}
ON_DEMAND = {"key": names.CAPACITY_TYPE, "operator": "In", "values": ["on-demand"]}
TEXT = "NodeGroups:\n  Name:   {}\n  Health: Healthy (cloudProviderTarget=4 (minSize=2, maxSize=7))"
YAML = "nodeGroups:\n- name: {}\n  health:\n    minSize: 2\n    maxSize: 7"
UUID = "0ac5d9a1-1b2c-3d4e-5f60-0123456789ab"


def remedies(survey: Survey) -> list[str]:
    return [
        one.remedy for one in plan_of(survey.store, survey.moment).blockers if one.saving_per_hour
    ]


@pytest.mark.parametrize(
    ("least", "condition", "expected"),
    [
        (2, "Ready", "consolidation/replace a"),
        (3, "Ready", ""),
        (3, "Drifted", "drift/replace a"),
        (4, "Drifted", ""),
    ],
)
def test_min_values(least: int, condition: str, expected: str) -> None:
    flexible = pool({"requirements": [TYPES | {"minValues": least}, ON_DEMAND]})
    survey = surveyed(flexible, *claimed("a", condition), pod("p", "a"))
    assert going(survey) == expected
    assert remedies(survey) == ([] if expected else ["relax its minValues"])


def test_min_values_of_an_unknown_label_is_reported() -> None:
    wanted = {"key": "acme.io/rack", "operator": "Exists", "minValues": 2}
    assert "minValues of acme.io/rack" in str(surveyed(pool({"requirements": [wanted]})).left_out)


@pytest.mark.parametrize(("most", "goes"), [("2", True), ("1k", True), (1, False), ("some", False)])
def test_a_limit_on_nodes(most: object, *, goes: bool) -> None:
    limited = pool({"requirements": [TYPES]})
    limited["spec"]["limits"] = {"nodes": most}
    pods = pod("p", "a"), pod("q", "b", cpu="7500m")
    survey = surveyed(limited, *claimed("a", "Drifted"), *claimed("b"), *pods)
    assert going(survey) == ("drift/replace a" if goes else "")


@pytest.mark.parametrize(
    ("status", "left"),
    [
        (TEXT.format("web"), 2),
        (TEXT.format("web.k8s.example.com"), 2),
        (TEXT.format("aks-web-17816125-vmss"), 2),
        (TEXT.format("eksctl-prod-nodegroup-web-NodeGroup-1AB"), 2),
        (YAML.format(f"eks-web-{UUID}"), 2),
        (YAML.format("https://example.com/instanceGroups/gke-prod-w-12ab-grp"), 2),
        (YAML.format(f"eks-web-large-{UUID}"), 0),
        ("name: web", 0),
    ],
)
def test_a_group_keeps_its_minimum_size_under_pseudonyms_too(status: str, left: int) -> None:
    nodes = (node(f"gke-prod-w-12ab-{one}", SHAPE | {"agentpool": "web"}) for one in "abcd")
    found = inventory(
        listed(*nodes, obj("ConfigMap", "cluster-autoscaler-status", data={"status": status}))
    )
    for one in (found, inventory(dumping.text_of(found, dumping.anonymiser_for(found)))):
        survey = assemble(one, Prices())
        assert plan_of(survey.store, survey.moment).after.nodes == left
        assert ("no minimum size is known" in str(survey.notes)) == (not left)
