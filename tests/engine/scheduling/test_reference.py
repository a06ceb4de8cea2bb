"""The reference scheduler, with a case for each constraint."""

from typing import Any

import pytest

from tests.support.engine.states import (
    TYPES,
    WEB,
    ZONES,
    as_object,
    counts,
    instance_type,
    make_pods,
    make_state,
    make_state_node,
    pod,
    preferred,
    reasons,
    required,
    solve,
    spread,
    template,
    term,
)
from unmoor.engine.reasons import Constraint
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import PersistentVolume, PersistentVolumeClaim, StorageClass
from unmoor.model.core.taint import Taint

DEDICATED = Taint(key="dedicated", value="db", effect="NoSchedule")
SOFT_TAINT = Taint(key="old", effect="PreferNoSchedule")


def node_affinity(*expressions: tuple[str, ...], preferred: bool = False) -> Any:
    listed = [
        {"key": key, "operator": op, "values": list(values)} for key, op, *values in expressions
    ]
    if preferred:
        terms = [{"weight": 1, "preference": {"matchExpressions": listed}}]
        return {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}
    return {
        "nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": {
                "nodeSelectorTerms": [{"matchExpressions": listed}]
            }
        }
    }


CLASS = as_object(
    StorageClass,
    {
        "metadata": {"name": "fast"},
        "provisioner": "disks.example.com",
        "volumeBindingMode": "WaitForFirstConsumer",
        "allowedTopologies": [
            {"matchLabelExpressions": [{"key": names.ZONE, "values": [ZONES[1]]}]}
        ],
    },
)
IMMEDIATE = as_object(
    StorageClass, {"metadata": {"name": "at-once"}, "provisioner": "disks.example.com"}
)
SSD = {"labels": {"disk": "ssd"}}
FOUR_CORES = {"labels": {"cores": "4"}}
VOLUME = as_object(
    PersistentVolume,
    {
        "metadata": {"name": "v"},
        "spec": {
            "csi": {"driver": "disks.example.com", "volumeHandle": "h"},
            "nodeAffinity": {
                "required": {
                    "nodeSelectorTerms": [
                        {
                            "matchExpressions": [
                                {"key": names.ZONE, "operator": "In", "values": [ZONES[1]]}
                            ]
                        }
                    ]
                }
            },
        },
    },
)


def claim(name: str, **spec: Any) -> Any:
    bound = {"annotations": {names.BIND_COMPLETED: "yes"}} if "volumeName" in spec else {}
    meta = {"name": name, "namespace": "default", **bound}
    return as_object(PersistentVolumeClaim, {"metadata": meta, "spec": spec})


STORAGE = (
    CLASS,
    IMMEDIATE,
    VOLUME,
    claim("bound", volumeName="v"),
    claim("waiting", storageClassName="fast"),
    as_object(
        PersistentVolumeClaim,
        {
            "metadata": {
                "name": "half-bound",
                "namespace": "default",
                "annotations": {names.SELECTED_NODE: "a"},
            },
            "spec": {"volumeName": "v", "storageClassName": "fast"},
        },
    ),
    claim("hurried", storageClassName="at-once"),
    claim("lost", volumeName="gone"),
    claim("classless"),
    *(claim(f"data-{number}", storageClassName="fast") for number in range(3)),
)


def using(*claims: str) -> Any:
    return [
        {"name": f"v{index}", "persistentVolumeClaim": {"claimName": claim_name}}
        for index, claim_name in enumerate(claims)
    ]


BIG = pod("big", cpu="40")
SINGLE_NODE_CASES: list[tuple[str, dict[str, Any], dict[str, Any], Constraint | None]] = [
    ("an unconstrained node accepts any pod", {}, {}, None),
    ("a cordon", {}, {"is_cordoned": True}, Constraint.UNSCHEDULABLE),
    ("a deletion", {}, {"is_marked_for_deletion": True}, Constraint.UNSCHEDULABLE),
    ("a taint", {}, {"taints": (DEDICATED,)}, Constraint.TAINT),
    (
        "a taint that it tolerates",
        {"tolerations": [{"key": "dedicated", "operator": "Exists"}]},
        {"taints": (DEDICATED,)},
        None,
    ),
    ("a soft taint is relaxed", {}, {"taints": (SOFT_TAINT,)}, None),
    ("a selector", {"nodeSelector": {"disk": "ssd"}}, {}, Constraint.NODE_SELECTOR),
    (
        "a matching selector",
        {"nodeSelector": {"disk": "ssd"}},
        {"labels": {"disk": "ssd"}},
        None,
    ),
    ("Exists", {"affinity": node_affinity(("disk", "Exists"))}, {}, Constraint.NODE_AFFINITY),
    ("DoesNotExist", {"affinity": node_affinity(("disk", "DoesNotExist"))}, {}, None),
    ("NotIn an absent label", {"affinity": node_affinity(("disk", "NotIn", "ssd"))}, {}, None),
    ("Gt", {"affinity": node_affinity(("cores", "Gt", "3"))}, FOUR_CORES, None),
    (
        "Lt",
        {"affinity": node_affinity(("cores", "Lt", "4"))},
        {"labels": {"cores": "4"}},
        Constraint.NODE_AFFINITY,
    ),
    (
        "a preference is relaxed",
        {"affinity": node_affinity(("disk", "Exists"), preferred=True)},
        {},
        None,
    ),
    ("room", {"cpu": "33"}, {}, Constraint.RESOURCES),
    (
        "capacity reserved for DaemonSet pods",
        {"cpu": "32"},
        {"daemon_reserved": {"cpu": 1}},
        Constraint.RESOURCES,
    ),
    ("a resource that it does not have", {"requests": {"fpga": "1"}}, {}, Constraint.RESOURCES),
    ("a zero request for it", {"requests": {"fpga": "0"}}, {}, None),
    ("a gate", {"schedulingGates": [{"name": "wait"}]}, {}, Constraint.GATE),
    ("nonsense", {"cpu": "many"}, {}, Constraint.INVALID),
    ("a volume here", {"volumes": using("bound")}, {"zone": ZONES[1]}, None),
    ("a volume elsewhere", {"volumes": using("bound")}, {}, Constraint.VOLUME),
    (
        "a class that provisions in this zone",
        {"volumes": using("waiting")},
        {"zone": ZONES[1]},
        None,
    ),
    (
        "a class that provisions in another zone",
        {"volumes": using("waiting")},
        {},
        Constraint.VOLUME,
    ),
    ("a claim that is not bound yet", {"volumes": using("hurried")}, {}, Constraint.VOLUME),
    ("no such claim", {"volumes": using("none")}, {}, Constraint.VOLUME),
    ("a partially bound claim", {"volumes": using("half-bound")}, {}, Constraint.VOLUME),
    ("no such volume", {"volumes": using("lost")}, {}, Constraint.VOLUME),
    ("no default class", {"volumes": using("classless")}, {}, Constraint.VOLUME),
    (
        "too many volumes",
        {"volumes": using("data-0", "data-1", "data-2")},
        {"zone": ZONES[1], "volume_limits": {"disks.example.com": 2}},
        Constraint.VOLUME_LIMIT,
    ),
    (
        "volumes of a driver without a limit",
        {"volumes": using("data-0", "data-1", "data-2")},
        {"zone": ZONES[1]},
        None,
    ),
    (
        "spreading over a label that the node does not have",
        {"labels": WEB, "topologySpreadConstraints": [spread("rack")]},
        {},
        Constraint.SPREAD,
    ),
    (
        "pod affinity without a matching pod",
        {"affinity": {"podAffinity": required(term())}},
        {},
        Constraint.POD_AFFINITY,
    ),
    (
        "first pod with self-affinity",
        {"labels": WEB, "affinity": {"podAffinity": required(term())}},
        {},
        None,
    ),
    (
        "preferred pod affinity is relaxed",
        {"affinity": {"podAffinity": preferred(term())}},
        {},
        None,
    ),
]


@pytest.mark.parametrize(
    ("pod_spec", "node_fields", "expected"),
    [
        pytest.param(pod_spec, existing, expected, id=name)
        for name, pod_spec, existing, expected in SINGLE_NODE_CASES
    ],
)
def test_one_pod_and_one_node(
    pod_spec: dict[str, Any], node_fields: dict[str, Any], expected: Constraint | None
) -> None:
    zone = node_fields.get("zone", ZONES[0])
    state = make_state(
        make_state_node(
            "a", zone, **{key: value for key, value in node_fields.items() if key != "zone"}
        ),
        objects=STORAGE,
    )

    plan = solve(state, [pod("p", **pod_spec)])

    assert reasons(plan) == ({expected} if expected else set())
    assert plan.placements == ({} if expected else {("default", "p"): "a"})


@pytest.mark.parametrize(
    ("operator", "is_placed"), [("NotIn", True), ("In", False), ("Exists", False)]
)
def test_new_node_matches_only_not_in_on_name(operator: str, *, is_placed: bool) -> None:
    field = {"key": "metadata.name", "operator": operator, "values": ["node-a"]}
    listed = {"nodeSelectorTerms": [{"matchFields": [field]}]}
    pending = pod(
        "one", affinity={"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": listed}}
    )
    plan = solve(make_state(make_state_node("node-a", is_cordoned=True), template()), [pending])

    assert [node_claim.pods for node_claim in plan.node_claims] == (
        [(pending.key,)] if is_placed else []
    )


def test_node_claim_is_filled_before_next_is_added() -> None:
    plan = solve(make_state(template()), make_pods(8, cpu="1"))

    assert [len(node_claim.pods) for node_claim in plan.node_claims] == [5, 3]
    assert not plan.unschedulable


def test_node_claim_lists_remaining_types_cheapest_first() -> None:
    (node_claim,) = solve(make_state(template()), [pod("p", cpu="3")]).node_claims

    assert node_claim.instance_types == (
        "default-instance-type",
        "single-pod-instance-type",
        "gpu-vendor-a",
        "gpu-vendor-b",
        "arm-instance-type",
    )
    assert node_claim.price_usd_per_h == pytest.approx(0.8294967296)


def test_zone_spread_pins_each_node_claim_to_one_zone() -> None:
    state = make_state(template())

    plan = solve(state, make_pods(4, labels=WEB, topologySpreadConstraints=[spread()]))

    assert counts(plan, state) == [1, 1, 2]


def test_limits_count_largest_possible_type() -> None:
    anti_affinity = {"podAntiAffinity": required(term())}

    plan = solve(
        make_state(template(remaining={"cpu": 3000})),
        make_pods(2, cpu="1500m", labels=WEB, affinity=anti_affinity),
    )

    assert len(plan.node_claims) == 1
    assert reasons(plan) == {Constraint.LIMITS}
    ((reason,),) = plan.unschedulable.values()
    assert "in use or in flight (an unlaunched node " in reason.message


def test_limit_failure_reports_smallest_shortfall() -> None:
    offered = (instance_type("large", cpu=8), instance_type("small", cpu=2))
    plan = solve(
        make_state(template(types=offered, remaining={"cpu": 1500, "pods": 500})), [pod("p")]
    )

    ((reason,),) = plan.unschedulable.values()
    assert (reason.constraint, reason.subject, reason.shortfall) == (Constraint.LIMITS, "cpu", 500)
    assert reason.message == (
        "provisioner default is limited to 1.5 (spec.limits.resources), 0 in use, this node needs 2"
    )


def test_highest_weight_node_pool_is_tried_first() -> None:
    plan = solve(make_state(template("light"), template("heavy", weight=10)), [pod("p")])

    assert [node_claim.node_pool for node_claim in plan.node_claims] == ["heavy"]


def test_unusable_node_pool_is_skipped_and_reported() -> None:
    broken = template("broken", problem="spec.weight is 200", weight=10)

    assert solve(make_state(broken, template()), [pod("p")]).node_claims[0].node_pool == "default"
    (failure,) = solve(make_state(broken), [pod("p")]).unschedulable[("default", "p")]
    assert (failure.constraint, failure.destination, failure.message) == (
        Constraint.NODE_POOL,
        "broken",
        "spec.weight is 200",
    )


def test_pod_is_retried_after_its_affinity_target_is_placed() -> None:
    """The follower is larger, so it is tried first."""
    leader = pod("leader", cpu="1", labels=WEB)
    follower = pod("follower", cpu="2", affinity={"podAffinity": required(term())})

    plan = solve(make_state(template()), [leader, follower])

    assert plan.placements[("default", "leader")] == plan.placements[("default", "follower")]


def test_preference_is_relaxed_only_when_needed() -> None:
    anti_affinity = {"podAntiAffinity": preferred(term())}
    pods = make_pods(2, labels=WEB, affinity=anti_affinity)

    kept = solve(make_state(make_state_node("a"), make_state_node("b")), pods)
    relaxed = solve(make_state(make_state_node("a")), pods)

    assert sorted(kept.placements.values()) == ["a", "b"]
    assert not kept.relaxed
    assert set(relaxed.placements.values()) == {"a"}
    assert relaxed.relaxed == {
        ("default", "web-01"): ("preferred pod anti-affinity on kubernetes.io/hostname",)
    }


def test_volume_limit_counts_shared_volume_once() -> None:
    limits = {"disks.example.com": 1}
    state = make_state(make_state_node("a", ZONES[1], volume_limits=limits), objects=STORAGE)

    plan = solve(state, [pod("one", volumes=using("bound")), pod("two", volumes=using("bound"))])

    assert len(plan.placements) == 2


def test_no_pods_give_empty_result() -> None:
    assert solve(make_state(), []) == solve(make_state(template()), [])


def test_no_nodes_and_no_node_pools_is_reported() -> None:
    plan = solve(make_state(), [pod("p")])

    assert reasons(plan) == {Constraint.NODE_POOL}


def test_every_pod_is_placed_or_unschedulable() -> None:
    pods: list[Pod] = [*make_pods(3, cpu="1"), BIG, pod("bad", cpu="many")]

    plan = solve(make_state(template(types=TYPES)), pods)

    assert {*plan.placements, *plan.unschedulable} == {pending.key for pending in pods}
    assert not set(plan.placements) & set(plan.unschedulable)


def test_placeholder_name_never_collides_with_node() -> None:
    anti_affinity: dict[str, Any] = {
        "labels": WEB,
        "affinity": {"podAntiAffinity": required(term())},
    }
    existing = pod("there", node="machine-0", **anti_affinity)
    state = make_state(make_state_node("machine-0", ZONES[0], existing, cpu="1"), template())
    plan = solve(state, [pod("large", cpu="3", **anti_affinity)])

    [node_claim] = plan.node_claims
    assert plan.placements["default", "large"] == node_claim.name
    assert node_claim.name not in {node.name for node in state.nodes}


def test_custom_label_added_for_one_pod_unblocks_another() -> None:
    """Every other change to a machine makes it fit fewer pods."""
    not_in = {"key": "rack", "operator": "NotIn", "values": ["a"]}
    terms = {"nodeSelectorTerms": [{"matchExpressions": [not_in]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    pods = [
        pod("first", cpu="3"),
        pod("second", cpu="2", nodeSelector={"rack": "b"}),
        pod("third", cpu="1", affinity=affinity),
    ]

    plan = solve(make_state(template(types=(instance_type("t", cpu=8),))), pods)

    assert set(plan.placements.values()) == {"machine#0"}
    assert len(plan.placements) == 3
