"""The reported failure is the actionable one."""

from typing import Any

import pytest

from tests.support.engine.states import (
    WEB,
    instance_type,
    make_state,
    make_state_node,
    pod,
    required,
    solve,
    spread,
    template,
    term,
)
from unmoor.engine.reasons import Constraint
from unmoor.model import names
from unmoor.model.core.taint import Taint

LARGE_AND_SMALL = (instance_type("large", cpu=8), instance_type("small", cpu=2))


@pytest.mark.parametrize(
    ("pod_spec", "constraint", "expected"),
    [
        pytest.param(
            {"cpu": "64"},
            Constraint.INSTANCE_TYPE,
            "no instance type is large enough for cpu 64",
            id="size",
        ),
        pytest.param(
            {"nodeSelector": {names.ZONE: "elsewhere"}},
            Constraint.INSTANCE_TYPE,
            f"no offering matches {names.ZONE} In [elsewhere]; options: ",
            id="zone",
        ),
        pytest.param(
            {"cpu": "4"},
            Constraint.LIMITS,
            "provisioner default is limited to 2 (spec.limits.resources), 0 in use, this node "
            "needs 8",
            id="limit",
        ),
    ],
)
def test_other_failures_are_reported_before_limits(
    pod_spec: Any, constraint: Constraint, expected: str
) -> None:
    for remaining in (0, 2000):
        state = make_state(template(types=LARGE_AND_SMALL, remaining={"cpu": remaining}))
        plan = solve(state, [pod("p", **{"cpu": "1", **pod_spec})])

        ((reason,),) = plan.unschedulable.values()
        assert reason.constraint is constraint
        if remaining or constraint is not Constraint.LIMITS:
            assert reason.message.startswith(expected)


def test_only_selected_node_pool_is_reported() -> None:
    state = make_state(
        template("tiny", types=LARGE_AND_SMALL, remaining={"cpu": 1000}),
        template("gpus", types=LARGE_AND_SMALL, remaining={"cpu": 0}),
    )

    plan = solve(state, [pod("p", cpu="1", nodeSelector={names.PROVISIONER_NAME: "tiny"})])

    ((reason,),) = plan.unschedulable.values()
    assert (reason.destination, reason.constraint) == ("tiny", Constraint.LIMITS)


def test_missing_topology_label_is_reported_as_affinity_failure() -> None:
    state = make_state(template(types=LARGE_AND_SMALL))
    pod_affinity = {"podAffinity": required(term("rack"))}

    plan = solve(state, [pod("p", labels=WEB, affinity=pod_affinity)])

    ((reason,),) = plan.unschedulable.values()
    assert str(reason) == "pod affinity rack (a new node has no known value for this label)"


@pytest.mark.parametrize(
    ("pod_spec", "expected"),
    [
        pytest.param(
            {"affinity": {kind: required(term(""))}},
            "invalid spec.affinity (a pod affinity term has no topologyKey: set it to a node "
            "label)",
            id=kind,
        )
        for kind in ("podAffinity", "podAntiAffinity")
    ]
    + [
        pytest.param(
            {"topologySpreadConstraints": [spread("")]},
            "invalid spec.topologySpreadConstraints[0].topologyKey (must be set to a node label)",
            id="spreading",
        ),
        pytest.param(
            {"topologySpreadConstraints": [spread("rack", maxSkew=0)]},
            "invalid spec.topologySpreadConstraints[0].maxSkew (must be at least 1, got 0)",
            id="skew",
        ),
    ],
)
def test_invalid_topology_fields_are_named(pod_spec: Any, expected: str) -> None:
    plan = solve(make_state(template(types=LARGE_AND_SMALL)), [pod("p", labels=WEB, **pod_spec)])

    ((reason,),) = plan.unschedulable.values()
    assert str(reason) == expected


def test_node_pool_failing_only_on_taint_is_reported_first() -> None:
    gpu = instance_type("g5.large", extra={"example.com/gpu": 1})
    taint = Taint(key="example.com/gpu", effect="NoSchedule")
    state = make_state(
        template("general", types=LARGE_AND_SMALL, weight=10),
        template("gpus", types=(gpu,), taints=(taint,)),
    )

    plan = solve(state, [pod("p", cpu="1", requests={"example.com/gpu": "1"})])

    (reasons,) = plan.unschedulable.values()
    assert [(failure.destination, failure.constraint) for failure in reasons] == [
        ("gpus", Constraint.TAINT),
        ("general", Constraint.INSTANCE_TYPE),
    ]


@pytest.mark.parametrize(
    ("requested", "hint"),
    [("genral", "did you mean general?"), ("other", "options: general, special")],
)
def test_unknown_node_pool_name_is_reported(requested: str, hint: str) -> None:
    state = make_state(template("general"), template("special"))

    plan = solve(state, [pod("p", nodeSelector={names.PROVISIONER_NAME: requested})])

    ((reason,),) = plan.unschedulable.values()
    assert reason.message == f"provisioner {requested} not found; {hint}"


def test_nearer_node_is_reported_before_node_pool() -> None:
    state = make_state(
        make_state_node("full", cpu="0"), template(taints=(Taint(key="own", effect="NoSchedule"),))
    )

    plan = solve(state, [pod("p", cpu="1")])

    (reasons,) = plan.unschedulable.values()
    assert [(failure.destination, failure.constraint) for failure in reasons] == [
        ("full", Constraint.RESOURCES),
        ("default", Constraint.TAINT),
    ]


@pytest.mark.parametrize(
    ("pod_spec", "zones", "expected"),
    [
        ({}, 2, "z1 has 1, the minimum is 0: one more pod exceeds maxSkew 1 by 1"),
        (
            {"minDomains": 3},
            1,
            (
                "z1 has 1, the minimum counts as 0 with 1 domain of minDomains 3: "
                "one more pod exceeds maxSkew 1 by 1"
            ),
        ),
        (
            {"minDomains": 4},
            2,
            (
                "z1 has 1, the minimum counts as 0 with 2 domains of minDomains 4: "
                "one more pod exceeds maxSkew 1 by 1"
            ),
        ),
        ({"minDomains": 2}, 2, "z1 has 1, the minimum is 0: one more pod exceeds maxSkew 1 by 1"),
    ],
)
def test_spread_failure_explains_global_minimum(pod_spec: Any, zones: int, expected: str) -> None:
    existing = make_state_node("a", "z1", pod("w", node="a", labels=WEB), cpu="8")
    others = [make_state_node(f"x{index}", f"z{index}", cpu="0") for index in range(2, zones + 1)]
    constraints = [spread(names.ZONE, **pod_spec)]

    pending = pod("p", labels=WEB, cpu="1", topologySpreadConstraints=constraints)
    plan = solve(make_state(existing, *others), [pending])

    (reasons,) = plan.unschedulable.values()
    assert expected in [
        failure.message for failure in reasons if failure.constraint is Constraint.SPREAD
    ]


OWN = Taint(key="own", effect="NoSchedule")


@pytest.mark.parametrize(
    ("pod_spec", "others"),
    [
        ({"cpu": "64"}, [Constraint.INSTANCE_TYPE]),
        ({"cpu": "1", "nodeSelector": {"team": "web"}}, [Constraint.REQUIREMENTS]),
        ({"cpu": "4"}, [Constraint.LIMITS]),
        ({"cpu": "1"}, []),
    ],
)
def test_taint_failure_includes_remaining_failures(pod_spec: Any, others: list[Constraint]) -> None:
    tainted = template("special", types=LARGE_AND_SMALL, taints=(OWN,), remaining={"cpu": 2000})

    plan = solve(make_state(tainted), [pod("p", **pod_spec)])

    (reasons,) = plan.unschedulable.values()
    assert [failure.constraint for failure in reasons] == [Constraint.TAINT, *others]


def test_tainted_node_pool_with_other_failures_is_not_first() -> None:
    state = make_state(
        template("special", types=LARGE_AND_SMALL, taints=(OWN,), weight=9),
        template("general", types=LARGE_AND_SMALL),
    )

    plan = solve(state, [pod("p", cpu="64")])

    (reasons,) = plan.unschedulable.values()
    assert [(failure.destination, failure.constraint) for failure in reasons] == [
        ("general", Constraint.INSTANCE_TYPE),
        ("special", Constraint.TAINT),
        ("special", Constraint.INSTANCE_TYPE),
    ]


def test_unselected_node_pools_are_not_reported() -> None:
    state = make_state(
        template("broken", problem="provisioner/broken: spec: invalid"),
        template("tainted", types=LARGE_AND_SMALL, taints=(OWN,)),
        template("chosen", types=LARGE_AND_SMALL),
    )

    plan = solve(state, [pod("p", cpu="64", nodeSelector={names.PROVISIONER_NAME: "chosen"})])

    (reasons,) = plan.unschedulable.values()
    assert [failure.destination for failure in reasons] == ["chosen"]
