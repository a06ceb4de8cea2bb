"""Validation of the kubelet configuration (T370)."""

from typing import Any

import msgspec
import pytest

from tests.support.model.provisioner_cases import KUBELET_ACCEPTED, KUBELET_REJECTED
from unmoor.model.karpenter import kubelet
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.validation import ErrorList


def errors_by_field(**fields: Any) -> dict[str, str]:
    decoded = msgspec.json.decode(msgspec.json.encode(fields), type=KubeletConfiguration)
    errs = ErrorList("provisioner/default")
    kubelet.check(errs, "spec.kubeletConfiguration", decoded)
    return {
        error.field.removeprefix("spec.kubeletConfiguration."): str(error) for error in errs.errors
    }


@pytest.mark.parametrize("fields", KUBELET_ACCEPTED.values(), ids=KUBELET_ACCEPTED)
def test_valid_fields_are_accepted(fields: dict[str, Any]) -> None:
    """Covers T370."""
    assert errors_by_field(**fields) == {}


@pytest.mark.parametrize(("fields", "field"), KUBELET_REJECTED.values(), ids=KUBELET_REJECTED)
def test_invalid_fields_are_rejected(fields: dict[str, Any], field: str) -> None:
    """Covers T370."""
    errors = errors_by_field(**fields)

    assert field in errors
    assert errors[field].startswith(f"provisioner/default: spec.kubeletConfiguration.{field}")


def test_soft_eviction_and_grace_period_are_validated_together() -> None:
    errors = errors_by_field(
        evictionSoft={"memory.available": "5%"}, evictionSoftGracePeriod={"pid.available": "1m"}
    )

    assert sorted(errors) == [
        "evictionSoft.memory.available",
        "evictionSoftGracePeriod.pid.available",
    ]
