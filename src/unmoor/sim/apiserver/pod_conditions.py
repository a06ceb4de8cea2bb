"""Sets the pod conditions that the API server itself writes."""

from unmoor.model.core.meta import JSON


def set_pod_condition(
    conditions: list[JSON], condition_type: str, now: str, **details: str
) -> list[JSON]:
    """Return ``conditions`` with ``condition_type`` set to True, or the same list if nothing
    changes.
    """
    new: JSON = {
        "type": condition_type,
        "status": "True",
        "lastProbeTime": None,
        "lastTransitionTime": now,
    }
    new |= details
    old = next((c for c in conditions if c.get("type") == condition_type), None)
    if old is None:
        return [*conditions, new]
    if old.get("status") == "True":
        new["lastTransitionTime"] = old.get("lastTransitionTime")
        if {name: value for name, value in new.items() if value is not None} == {
            name: value for name, value in old.items() if value is not None
        }:
            return conditions
    return [new if c is old else c for c in conditions]
