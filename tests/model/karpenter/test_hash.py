"""The Provisioner hash changes exactly when the meaning of a static field changes."""

from typing import Any

import msgspec
import pytest

from tests.support.model.hash import FULL, KUBELET
from unmoor.model.karpenter.hash import VERSION, node_pool_hash
from unmoor.model.karpenter.provisioner import Provisioner
from unmoor.model.karpenter.v1alpha5 import read_pool

STATIC: dict[str, dict[str, Any]] = {
    "annotations": {"annotations": {"one": "1"}},
    "an annotation's value": {"annotations": {"one": "2", "two": "2"}},
    "labels": {"labels": {**FULL["labels"], "tier": "back"}},
    "a label under its deprecated name": {
        "labels": {"team": "shop", "tier": "front", "beta.kubernetes.io/arch": "amd64"}
    },
    "a label that conflicts with its deprecated name": {
        "labels": {**FULL["labels"], "beta.kubernetes.io/arch": "amd64"}
    },
    "a taint's value": {"taints": [{"key": "a", "effect": "NoSchedule"}, FULL["taints"][1]]},
    "a taint's effect": {
        "taints": [{"key": "a", "value": "x", "effect": "NoExecute"}, FULL["taints"][1]]
    },
    "one taint less": {"taints": FULL["taints"][:1]},
    "startup taints": {"startupTaints": FULL["startupTaints"][:1]},
    "taints moved to startupTaints": {
        "taints": FULL["startupTaints"],
        "startupTaints": FULL["taints"],
    },
    "no kubelet configuration": {"kubeletConfiguration": None},
    "the kubelet's DNS": {"kubeletConfiguration": {**KUBELET, "clusterDNS": ["10.0.0.10"]}},
    "the kubelet's pods": {"kubeletConfiguration": {**KUBELET, "maxPods": 21}},
    "maxPods 0": {"kubeletConfiguration": {**KUBELET, "maxPods": 0}},
    "a flag set to false": {"kubeletConfiguration": {**KUBELET, "cpuCFSQuota": False}},
    "a threshold": {
        "kubeletConfiguration": {**KUBELET, "evictionHard": {"memory.available": "6%"}}
    },
    "a threshold as a quantity": {
        "kubeletConfiguration": {
            **KUBELET,
            "evictionHard": {**KUBELET["evictionHard"], "nodefs.available": "2Gi"},
        }
    },
    "a soft threshold's grace period": {
        "kubeletConfiguration": {
            **KUBELET,
            "evictionSoftGracePeriod": {"memory.available": "2m"},
        }
    },
    "a reserved amount (R12)": {
        "kubeletConfiguration": {**KUBELET, "kubeReserved": {"cpu": "100m", "memory": "2Gi"}}
    },
    "kubeReserved versus systemReserved": {
        "kubeletConfiguration": {
            **KUBELET,
            "kubeReserved": {},
            "systemReserved": KUBELET["kubeReserved"],
        }
    },
}
BEHAVIOUR: dict[str, dict[str, Any]] = {
    "requirements": {"requirements": []},
    "provider reference": {"providerRef": {"name": "other"}},
    "provider": {"providerRef": None, "provider": {"amiFamily": "AL2"}},
    "emptiness": {"ttlSecondsAfterEmpty": 31},
    "expiration": {"ttlSecondsUntilExpired": 31},
    "limits": {"limits": None},
    "weight": {"weight": None},
    "consolidation": {"consolidation": {"enabled": True}},
}
EQUIVALENT: dict[str, dict[str, Any]] = {
    "annotations in another order": {"annotations": {"two": "2", "one": "1"}},
    "labels in another order": {
        "labels": {"kubernetes.io/arch": "arm64", "tier": "front", "team": "shop"}
    },
    "a deprecated label name": {
        "labels": {"team": "shop", "tier": "front", "beta.kubernetes.io/arch": "arm64"}
    },
    "both names of a label": {
        "labels": {
            "team": "shop",
            "tier": "front",
            "beta.kubernetes.io/arch": "arm64",
            "kubernetes.io/arch": "arm64",
        }
    },
    "taints in another order": {"taints": FULL["taints"][::-1]},
    "startup taints in another order": {"startupTaints": FULL["startupTaints"][::-1]},
    "DNS servers in another order": {
        "kubeletConfiguration": {**KUBELET, "clusterDNS": KUBELET["clusterDNS"][::-1]}
    },
    "amounts in other units": {
        "kubeletConfiguration": {**KUBELET, "kubeReserved": {"memory": "1024Mi", "cpu": "0.1"}}
    },
    "thresholds in other notation": {
        "kubeletConfiguration": {
            **KUBELET,
            "evictionHard": {"nodefs.available": "1024Mi", "memory.available": "5.0%"},
            "evictionSoft": {"memory.available": "209715200"},
            "evictionSoftGracePeriod": {"memory.available": "90s"},
        }
    },
    "empty fields": {
        "kubeletConfiguration": {**KUBELET, "systemReserved": {}, "containerRuntime": ""}
    },
    "when a taint was added": {
        "taints": [{**taint, "timeAdded": "2026-01-01T00:00:00Z"} for taint in FULL["taints"]]
    },
}


def hashed(name: str = "default", **spec: Any) -> str:
    raw = {"metadata": {"name": name, "generation": len(spec)}, "spec": spec}
    return node_pool_hash(read_pool(msgspec.convert(raw, Provisioner)))


@pytest.mark.parametrize("changed", STATIC.values(), ids=STATIC)
def test_static_field_changes_the_hash(changed: dict[str, Any]) -> None:
    """Covers T372."""
    assert hashed(**{**FULL, **changed}) != hashed(**FULL)


def test_static_changes_have_distinct_hashes() -> None:
    """Covers T372."""
    assert len({hashed(**{**FULL, **changed}) for changed in STATIC.values()}) == len(STATIC)


@pytest.mark.parametrize("changed", BEHAVIOUR.values(), ids=BEHAVIOUR)
def test_behavioural_fields_and_requirements_keep_the_hash(changed: dict[str, Any]) -> None:
    """Covers T372."""
    assert hashed(**{**FULL, **changed}) == hashed(**FULL)


@pytest.mark.parametrize("changed", EQUIVALENT.values(), ids=EQUIVALENT)
def test_equivalent_spec_keeps_the_hash(changed: dict[str, Any]) -> None:
    """Covers T372."""
    assert hashed(**{**FULL, **changed}) == hashed(**FULL)


def test_equal_specifications_have_equal_hashes() -> None:
    """Covers T372."""
    assert hashed("one", **FULL) == hashed("other", **FULL)


@pytest.mark.parametrize("field", ["annotations", "labels", "taints", "startupTaints"])
def test_empty_field_hashes_like_unset(field: str) -> None:
    empty: Any = {} if field in {"annotations", "labels"} else []

    assert hashed(**{field: empty}) == hashed()
    assert hashed(kubeletConfiguration={}) == hashed()


def test_hash_is_pinned() -> None:
    """If this value changes, increment the version, or every node would drift."""
    assert hashed(**FULL) == f"{VERSION}46cc79f35bd9d9a4"


@pytest.mark.parametrize("value", ["many", "1e30", "-5", 10**18, "9" * 500])
def test_any_reserved_value_can_be_hashed(value: Any) -> None:
    actual = hashed(kubeletConfiguration={"kubeReserved": {"cpu": value}})

    assert actual.startswith(VERSION)
    assert actual != hashed()
