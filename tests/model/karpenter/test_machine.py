"""Machine properties and wire names."""

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from unmoor.model.karpenter import node_claim
from unmoor.model.karpenter.machine import Machine
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.v1alpha5 import read_claim

THEN = "2026-01-01T00:00:00Z"


def make(*conditions: tuple[str, str], **metadata: Any) -> NodeClaim:
    raw = {
        "metadata": {"name": "m1", **metadata},
        "status": {
            "conditions": [
                {"type": kind, "status": status, "lastTransitionTime": THEN, "severity": "Warning"}
                for kind, status in conditions
            ]
        },
    }
    return read_claim(msgspec.json.decode(msgspec.json.encode(raw), type=Machine))


@pytest.mark.parametrize(
    ("kind", "attribute"),
    [
        ("MachineLaunched", "is_launched"),
        ("MachineRegistered", "is_registered"),
        ("MachineInitialized", "is_initialized"),
        ("MachineEmpty", "is_empty"),
    ],
)
def test_a_condition_holds_only_when_it_is_true(kind: str, attribute: str) -> None:
    assert getattr(make((kind, "True")), attribute)
    assert not getattr(make((kind, "False")), attribute)
    assert not getattr(make((kind, "Unknown")), attribute)
    assert not getattr(make(), attribute)


def test_since_returns_transition_time_of_true_conditions() -> None:
    empty = make(("MachineEmpty", "True"), ("MachineDrifted", "False"))

    assert empty.since(node_claim.CLAIM_EMPTY) == datetime(2026, 1, 1, tzinfo=UTC)
    assert empty.since(node_claim.CLAIM_DRIFTED) is None
    assert empty.since(node_claim.CLAIM_EXPIRED) is None


def test_properties_read_labels_and_annotations() -> None:
    labels = {
        "karpenter.sh/provisioner-name": "default",
        "node.kubernetes.io/instance-type": "m5.large",
        "topology.kubernetes.io/zone": "a",
        "karpenter.sh/capacity-type": "spot",
    }
    obj = make(labels=labels, annotations={"unmoor.dev/managed-by": "prod"})

    assert (obj.node_pool_name, obj.instance_type) == ("default", "m5.large")
    assert (obj.zone, obj.capacity_type, obj.managed_by) == ("a", "spot", "prod")
    assert (make().node_pool_name, make().managed_by, make().zone) == ("", "", "")


def test_wire_names() -> None:
    raw = (
        b'{"spec":{"machineTemplateRef":{"apiVersion":"x/v1","kind":"K","name":"t"},'
        b'"kubelet":{"clusterDNS":["10.0.0.10"],"cpuCFSQuota":true,'
        b'"imageGCHighThresholdPercent":80,"imageGCLowThresholdPercent":70}},'
        b'"status":{"providerID":"aws:///a/i-1","nodeName":"n1","capacity":{"cpu":4,"pods":"110"}}}'
    )
    obj = read_claim(msgspec.json.decode(raw, type=Machine))

    assert (obj.provider_id, obj.node_name) == ("aws:///a/i-1", "n1")
    assert obj.status.capacity == {"cpu": 4, "pods": "110"}
    assert obj.spec.node_class_ref is not None
    assert obj.spec.node_class_ref.api_version == "x/v1"
    assert obj.spec.kubelet is not None
    assert obj.spec.kubelet.cluster_dns == ("10.0.0.10",)
    assert obj.spec.kubelet.cpu_cfs_quota is True
    assert obj.spec.kubelet.image_gc_high_threshold_percent == 80
    assert obj.spec.kubelet.image_gc_low_threshold_percent == 70
