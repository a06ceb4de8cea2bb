"""The tables and examples in the pages on drift match the code."""

import re

import msgspec
import pytest

from tests.tidy import tree
from unmoor.model.config import settings
from unmoor.model.karpenter.drift_fields import (
    FIELDS,
    NODE_TEMPLATE,
    PROVISIONER,
    DriftClass,
    DriftReason,
)
from unmoor.model.karpenter.hash import DIGITS, MAX_SHOWN_CHARS, node_class_fields, node_pool_fields
from unmoor.model.kinds import KINDS, to_core

GUIDE = (tree.ROOT / "docs/disruption/drift.md").read_text()
STANDALONE = (tree.ROOT / "docs/without-karpenter/standalone.md").read_text()
DETECTION = STANDALONE.partition("## Drift detection")[2].partition("\n## ")[0]
TEXT = GUIDE + DETECTION
FIELD_TABLE = GUIDE.partition("## Which edits cause drift")[2].partition("\n## ")[0]


def read_fields(kind: str) -> dict[DriftClass, set[str]]:
    """Return the fields in each cell of the kind's row."""
    [row] = [line for line in FIELD_TABLE.splitlines() if line.startswith(f"| {kind} |")]
    cells = row.split("|")[2:-1]
    return {
        drift_class: set(re.findall(r"`(\w+)`", cell))
        for drift_class, cell in zip(DriftClass, cells, strict=True)
    }


@pytest.mark.parametrize("kind", [PROVISIONER, NODE_TEMPLATE])
def test_field_table_matches_the_classification(kind: str) -> None:
    assert read_fields(kind) == {
        drift_class: {f.name for f in FIELDS if (f.kind, f.drift_class) == (kind, drift_class)}
        for drift_class in DriftClass
    }


def test_only_the_static_fields_of_a_node_pool_are_hashed() -> None:
    taints = [{"key": "team", "effect": "NoSchedule"}]
    template = {
        "metadata": {"labels": {"team": "shop"}, "annotations": {"team": "shop"}},
        "spec": {
            "nodeClassRef": {"group": "karpenter.k8s.aws", "kind": "EC2NodeClass", "name": "a"},
            "requirements": [{"key": "team", "operator": "Exists"}],
            "taints": taints,
            "startupTaints": taints,
            "expireAfter": "100h",
            "terminationGracePeriod": "1h",
        },
    }
    spec = {"template": template, "weight": 1, "limits": {"cpu": "1"}, "disruption": {}}

    hashed = node_pool_fields(decode("NodePool", spec))

    assert set(hashed) == read_fields("NodePool")[DriftClass.STATIC]


def test_only_the_static_fields_of_a_node_class_are_hashed() -> None:
    spec = {
        "amiFamily": "AL2023",
        "amiSelectorTerms": [{"id": "ami-1"}],
        "subnetSelectorTerms": [{"id": "subnet-1"}],
        "securityGroupSelectorTerms": [{"id": "sg-1"}],
        "role": "node",
        "instanceProfile": "node",
        "userData": "true",
        "context": "shop",
        "tags": {"team": "shop"},
        "blockDeviceMappings": [{"deviceName": "/dev/xvda"}],
        "detailedMonitoring": True,
        "kubelet": {"maxPods": 20},
        "instanceStorePolicy": "RAID0",
        "associatePublicIPAddress": True,
    }
    listed = [read_fields(kind)[DriftClass.STATIC] for kind in (NODE_TEMPLATE, "EC2NodeClass")]

    assert set(node_class_fields(decode("EC2NodeClass", spec))) == set().union(*listed)


def decode(kind: str, spec: dict):
    return to_core(msgspec.convert({"metadata": {"name": "a"}, "spec": spec}, KINDS[kind].type))


def test_reason_table_is_complete_and_ordered() -> None:
    rows = re.findall(r"^\| `(\w+)` \|", DETECTION, re.MULTILINE)

    assert rows == [str(reason) for reason in DriftReason]


def test_documented_truncation_limits_match_code() -> None:
    assert f"more than {MAX_SHOWN_CHARS} characters" in " ".join(TEXT.split())
    assert f"`#` and {DIGITS} digits" in " ".join(TEXT.split())


def test_example_setting_is_valid() -> None:
    read, errors = settings.read(dict(re.findall(r'`(unmoor\.\w+): "([\w.]+)"`', GUIDE)))

    assert (read.max_drifted_ratio, errors) == (0.5, ())
