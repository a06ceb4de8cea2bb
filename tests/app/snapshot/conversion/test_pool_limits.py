"""Plans obey minValues, limits.nodes and the minimum sizes of node groups."""

import pytest

from tests.support.app.kubectl_dumps import (
    NODE_LABELS,
    encode_list,
    first_command,
    load_snapshot,
    node,
    node_with_claim,
    obj,
    pod,
    pool,
    read_inventory,
)
from unmoor.analysis.plan.build import build_plan
from unmoor.app.dump.writer import build_anonymizer, encode_dump
from unmoor.app.snapshot.instance_types import PriceSource
from unmoor.app.snapshot.loader import assemble
from unmoor.app.snapshot.types import ClusterSnapshot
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


def remedies(snapshot: ClusterSnapshot) -> list[str]:
    return [
        blocker.remedy
        for blocker in build_plan(snapshot.store, snapshot.moment).blockers
        if blocker.saving_per_hour
    ]


@pytest.mark.parametrize(
    ("min_values", "condition", "expected"),
    [
        (2, "Ready", "consolidation/replace a"),
        (3, "Ready", ""),
        (3, "Drifted", "drift/replace a"),
        (4, "Drifted", ""),
    ],
)
def test_min_values(min_values: int, condition: str, expected: str) -> None:
    flexible = pool({"requirements": [TYPES | {"minValues": min_values}, ON_DEMAND]})
    snapshot = load_snapshot(flexible, *node_with_claim("a", condition), pod("p", "a"))
    assert first_command(snapshot) == expected
    assert remedies(snapshot) == ([] if expected else ["relax its minValues"])


def test_min_values_of_an_unknown_label_is_reported() -> None:
    requirement = {"key": "acme.io/rack", "operator": "Exists", "minValues": 2}
    assert "minValues of acme.io/rack" in str(
        load_snapshot(pool({"requirements": [requirement]})).left_out
    )


@pytest.mark.parametrize(
    ("limit", "is_replaced"), [("2", True), ("1k", True), (1, False), ("some", False)]
)
def test_node_count_limit(limit: object, *, is_replaced: bool) -> None:
    limited = pool({"requirements": [TYPES]})
    limited["spec"]["limits"] = {"nodes": limit}
    pods = pod("p", "a"), pod("q", "b", cpu="7500m")
    snapshot = load_snapshot(
        limited, *node_with_claim("a", "Drifted"), *node_with_claim("b"), *pods
    )
    assert first_command(snapshot) == ("drift/replace a" if is_replaced else "")


@pytest.mark.parametrize(
    ("status", "remaining"),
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
def test_group_minimum_size_is_kept_and_survives_anonymization(status: str, remaining: int) -> None:
    nodes = (
        node(f"gke-prod-w-12ab-{suffix}", NODE_LABELS | {"agentpool": "web"}) for suffix in "abcd"
    )
    original = read_inventory(
        encode_list(*nodes, obj("ConfigMap", "cluster-autoscaler-status", data={"status": status}))
    )
    for objects in (
        original,
        read_inventory(encode_dump(original, build_anonymizer(original))),
    ):
        snapshot = assemble(objects, PriceSource())
        assert build_plan(snapshot.store, snapshot.moment).after.nodes == remaining
        assert ("no minimum size is known" in str(snapshot.notes)) == (not remaining)
