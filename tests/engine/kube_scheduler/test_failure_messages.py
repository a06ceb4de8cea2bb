"""Filter failures are reported with kube-scheduler's messages and precedence."""

import pytest

from unmoor.engine.kube_scheduler import schedule_one
from unmoor.engine.reasons import Constraint, FilterFailure

CASES: dict[str, tuple[set[Constraint], str]] = {
    "a cordon before a taint": ({Constraint.TAINT, Constraint.UNSCHEDULABLE}, "unschedulable"),
    "a taint before a selector": ({Constraint.NODE_SELECTOR, Constraint.TAINT}, "taint"),
    "a selector before a port": ({Constraint.HOST_PORT, Constraint.NODE_SELECTOR}, "selector"),
    "affinity before resources": ({Constraint.RESOURCES, Constraint.NODE_AFFINITY}, "affinity"),
    "a cordon before resources": (
        {Constraint.RESOURCES, Constraint.UNSCHEDULABLE},
        "unschedulable",
    ),
    "a taint before resources": ({Constraint.RESOURCES, Constraint.TAINT}, "taint"),
    "a port before resources": ({Constraint.RESOURCES, Constraint.HOST_PORT}, "free ports"),
    "resources before a disk": ({Constraint.DISK, Constraint.RESOURCES}, "Insufficient"),
    "resources before a volume": ({Constraint.VOLUME, Constraint.RESOURCES}, "Insufficient"),
    "a disk before a limit": ({Constraint.VOLUME_LIMIT, Constraint.DISK}, "available disk"),
    "a limit before a volume": ({Constraint.VOLUME, Constraint.VOLUME_LIMIT}, "max volume"),
    "a volume before topology spread": ({Constraint.SPREAD, Constraint.VOLUME}, "PersistentVolume"),
    "topology spread before affinity": ({Constraint.POD_AFFINITY, Constraint.SPREAD}, "spread"),
    "affinity before anti-affinity": (
        {Constraint.POD_ANTI_AFFINITY, Constraint.POD_AFFINITY},
        "pod affinity",
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_node_is_counted_under_the_first_failing_filter(name: str) -> None:
    constraints, fragment = CASES[name]
    for order in (sorted(constraints), sorted(constraints, reverse=True)):
        (message,) = schedule_one.scheduler_messages(
            [FilterFailure(constraint, "x", "") for constraint in order]
        )
        assert fragment in message


def test_every_node_constraint_has_a_filter() -> None:
    node_constraints = {
        constraint
        for constraint in Constraint
        if constraint.scheduler_message or constraint is Constraint.RESOURCES
    }

    assert node_constraints == set(schedule_one.FILTER_ORDER)


def test_every_insufficient_resource_is_listed() -> None:
    failures = [
        FilterFailure(Constraint.RESOURCES, name, "", 1) for name in ("cpu", "memory", "pods")
    ]

    messages = list(schedule_one.scheduler_messages(failures))

    assert messages == ["Insufficient cpu", "Insufficient memory", "Too many pods"]
    summary = str(schedule_one.FitError(3, {"Insufficient cpu": 2, "Insufficient memory": 1}))
    assert summary == "0/3 nodes are available: 1 Insufficient memory, 2 Insufficient cpu."
