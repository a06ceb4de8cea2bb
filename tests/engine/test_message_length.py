"""Failure messages stay short for arbitrarily large pod specs."""

from typing import Any

import pytest

from tests.support.engine.states import (
    ZONES,
    instance_type,
    make_state,
    make_state_node,
    pod,
    solve,
    template,
)
from unmoor.model import names
from unmoor.model.formatting import MAX_JOINED_CHARS

MANY = [f"value-{number:05}" for number in range(10_000)]
TYPES = (instance_type("t", cpu=4),)


def required(*terms: Any) -> Any:
    must = "requiredDuringSchedulingIgnoredDuringExecution"
    return {"nodeAffinity": {must: {"nodeSelectorTerms": list(terms)}}}


def expressions(*items: tuple[str, str, list[str]]) -> Any:
    return {
        "matchExpressions": [
            {"key": key, "operator": operator, "values": values} for key, operator, values in items
        ]
    }


HUGE: dict[str, Any] = {
    "values": {"affinity": required(expressions(("rack", "In", MANY)))},
    "zones": {"affinity": required(expressions((names.ZONE, "In", MANY)))},
    "a bound": {"affinity": required(expressions(("rack", "Gt", MANY)))},
    "expressions": {
        "affinity": required(expressions(*((value, "In", MANY[:20]) for value in MANY[:200])))
    },
    "terms": {"affinity": required(*(expressions(("rack", "In", [value])) for value in MANY[:60]))},
    "one value": {"affinity": required(expressions((names.ZONE, "In", ["x" * 1_000_000])))},
    "resources": {"requests": {f"example.com/{value}": "1" for value in MANY[:2000]}},
    "a claim": {
        "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "x" * 1_000_000}}]
    },
}


@pytest.mark.parametrize("case", HUGE)
def test_failure_message_is_truncated(case: str) -> None:
    pods = [pod("p", **HUGE[case])]

    for state in (make_state(template(types=TYPES)), make_state(make_state_node("n", ZONES[0]))):
        (failures,) = solve(state, pods).unschedulable.values()
        longest = max(len(str(failure)) for failure in failures)

        assert longest <= 3 * MAX_JOINED_CHARS
