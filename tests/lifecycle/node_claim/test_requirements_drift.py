"""Drift from a provisioner's requirements (R11)."""

from typing import Any

import pytest

from tests.support.builders import node_claim
from tests.support.lifecycle.drift_condition import (
    INITIALIZED,
    LABELS,
    drift_condition,
    drift_reason,
    hashed_node_pool,
    make_env,
    selection_with_image,
)
from tests.support.lifecycle.scenarios import get_node_claim
from unmoor.model import names
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED


def requirement(key: str, operator: str, *values: str) -> dict[str, Any]:
    return {"key": key, "operator": operator, "values": list(values)}


REQUIREMENTS: dict[str, tuple[dict[str, Any], bool]] = {
    "T096 spot only": (requirement(names.CAPACITY_TYPE, "In", "spot"), True),
    "T097 missing label": (requirement("team", "In", "shop"), True),
    "T098 windows only": (requirement(names.OS, "In", "windows"), True),
    "T099 additional value": (requirement(names.CAPACITY_TYPE, "In", "on-demand", "spot"), False),
    "T099 additional OS": (requirement(names.OS, "In", "linux", "windows"), False),
    "T100 exists": (requirement(names.OS, "Exists"), False),
    "T101 does not exist": (requirement(names.OS, "DoesNotExist"), True),
    "T102 Gt the current value": (requirement(names.INSTANCE_TYPE, "Gt", "5"), True),
    "T103 Lt the current value": (requirement(names.INSTANCE_TYPE, "Lt", "5"), True),
    "Gt a lower value": (requirement(names.INSTANCE_TYPE, "Gt", "4"), False),
    "R11 absent label, NotIn": (requirement("team", "NotIn", "shop"), False),
    "R11 absent label, DoesNotExist": (requirement("team", "DoesNotExist"), False),
    "R11 absent label, Exists": (requirement("team", "Exists"), True),
}


# T097
# T098
# T099
# T100
# T101
# T102
# T103
@pytest.mark.parametrize(("term", "is_drift"), REQUIREMENTS.values(), ids=list(REQUIREMENTS))
def test_changed_requirements_decide_drift(term: dict[str, Any], *, is_drift: bool) -> None:
    """Covers T096 to T103."""
    reason, _ = drift_reason(make_env(now=hashed_node_pool(requirements=[term])))

    assert reason == ("RequirementsDrifted" if is_drift else "")


def test_requirements_drift_precedes_cloud_drift() -> None:
    """Covers T089."""
    requirements = [requirement(names.OS, "In", "windows")]

    assert drift_reason(
        make_env(
            now=hashed_node_pool(requirements=requirements),
            selection=selection_with_image("ami-3"),
        )
    )[0] == ("RequirementsDrifted")


def test_only_the_incompatible_node_claim_drifts() -> None:
    """Covers T104."""
    other = node_claim(
        "m-b",
        node_name="b",
        conditions=INITIALIZED,
        labels=LABELS | {names.OS: "windows"},
        annotations={names.LAUNCH_ATTEMPT: "1"},
    )
    env = make_env(other, now=hashed_node_pool(requirements=[requirement(names.OS, "In", "linux")]))

    assert drift_condition(env) is None
    assert get_node_claim(env, "m-b").has(CLAIM_DRIFTED)
