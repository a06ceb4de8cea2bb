"""The limit on a pod's terms of each kind."""

from typing import Any

import pytest

from tests.support.engine.states import make_state, make_state_node, pod, solve, spread, term
from unmoor.engine.pods.pod_info import MAX_TERMS
from unmoor.engine.reasons import Constraint
from unmoor.model import names


def node_terms(count: int) -> dict[str, Any]:
    selector_term = {"matchExpressions": [{"key": names.OS, "operator": "DoesNotExist"}]}
    required = {"nodeSelectorTerms": [selector_term] * count}
    return {
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
    }


def pod_terms(kind: str, count: int) -> dict[str, Any]:
    weighted = {"weight": 1, "podAffinityTerm": term(names.HOSTNAME)}
    listed = {"preferredDuringSchedulingIgnoredDuringExecution": [weighted] * count}
    return {"affinity": {kind: listed}}


def spreads(count: int) -> dict[str, Any]:
    return {"topologySpreadConstraints": [spread(names.HOSTNAME)] * count}


@pytest.mark.parametrize(
    ("field", "fields"),
    [
        ("required node affinity terms", node_terms),
        ("pod affinity terms", lambda count: pod_terms("podAffinity", count)),
        ("pod anti-affinity terms", lambda count: pod_terms("podAntiAffinity", count)),
        ("topologySpreadConstraints", spreads),
    ],
)
def test_exceeding_term_limit_is_reported_by_field(field: str, fields: Any) -> None:
    state = make_state(make_state_node("a"))
    allowed, rejected = pod("allowed", **fields(MAX_TERMS)), pod("refused", **fields(MAX_TERMS + 1))

    plan = solve(state, [allowed, rejected])

    assert dict(plan.placements) == {("default", "allowed"): "a"}
    ((reason,),) = plan.unschedulable.values()
    assert (reason.constraint, reason.subject) == (Constraint.INVALID, field)
    assert f"{MAX_TERMS + 1} {field}, more than {MAX_TERMS}" in reason.message
