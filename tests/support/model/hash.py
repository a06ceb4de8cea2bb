"""Shared setup for the karpenter hash tests."""

from typing import Any

KUBELET: dict[str, Any] = {
    "clusterDNS": ["10.0.0.10", "10.0.0.11"],
    "maxPods": 20,
    "kubeReserved": {"cpu": "100m", "memory": "1Gi"},
    "evictionHard": {"memory.available": "5%", "nodefs.available": "1Gi"},
    "evictionSoft": {"memory.available": "200Mi"},
    "evictionSoftGracePeriod": {"memory.available": "1m30s"},
}
FULL: dict[str, Any] = {
    "annotations": {"one": "1", "two": "2"},
    "labels": {"team": "shop", "tier": "front", "kubernetes.io/arch": "arm64"},
    "taints": [
        {"key": "a", "value": "x", "effect": "NoSchedule"},
        {"key": "b", "effect": "NoExecute"},
    ],
    "startupTaints": [
        {"key": "c", "effect": "NoSchedule"},
        {"key": "d", "effect": "NoSchedule"},
    ],
    "kubeletConfiguration": KUBELET,
    "requirements": [{"key": "a", "operator": "In", "values": ["x"]}],
    "providerRef": {"name": "default"},
    "ttlSecondsAfterEmpty": 30,
    "limits": {"resources": {"cpu": "10"}},
    "weight": 5,
}
