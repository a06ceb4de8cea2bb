"""Inter-pod constraints: host ports, affinity, anti-affinity and topology spread."""

from typing import Any

import msgspec
import pytest

from tests.support.engine.states import (
    WEB,
    ZONES,
    as_object,
    instance_type,
    make_state,
    make_state_node,
    pod,
    preferred,
    required,
    solve,
    spread,
    template,
    term,
)
from unmoor.engine.cluster_state import InFlightNodeClaim
from unmoor.engine.reasons import Constraint
from unmoor.model import names
from unmoor.model.cluster import Namespace


def with_port(**port: Any) -> Any:
    return [{"name": "main", "ports": [port]}]


PORT_80 = {"containers": with_port(hostPort=80)}

OTHER_PODS: list[tuple[str, dict[str, Any], dict[str, Any], str | None]] = [
    # (id, the pod on node a in zone 1, the new pod, expected node); node b is empty, in zone 2
    (
        "host port in use",
        {"containers": with_port(hostPort=80)},
        {"containers": with_port(hostPort=80)},
        "b",
    ),
    (
        "another address",
        {"containers": with_port(hostPort=80, hostIP="10.0.0.1")},
        {"containers": with_port(hostPort=80, hostIP="10.0.0.2")},
        "a",
    ),
    (
        "every address",
        {"containers": with_port(hostPort=80, hostIP="10.0.0.1")},
        {"containers": with_port(hostPort=80)},
        "b",
    ),
    (
        "another protocol",
        {"containers": with_port(hostPort=53)},
        {"containers": with_port(hostPort=53, protocol="UDP")},
        "a",
    ),
    ("pod affinity", {"labels": WEB}, {"affinity": {"podAffinity": required(term())}}, "a"),
    (
        "pod anti-affinity",
        {"labels": WEB},
        {"affinity": {"podAntiAffinity": required(term())}},
        "b",
    ),
    (
        "inverse anti-affinity",
        {"affinity": {"podAntiAffinity": required(term())}},
        {"labels": WEB},
        "b",
    ),
    (
        "preferred anti-affinity",
        {"affinity": {"podAntiAffinity": preferred(term())}},
        {"labels": WEB},
        "a",
    ),
    (
        "in another namespace",
        {"labels": WEB, "namespace": "other"},
        {"affinity": {"podAntiAffinity": required(term())}},
        "a",
    ),
    (
        "in a listed namespace",
        {"labels": WEB, "namespace": "other"},
        {"affinity": {"podAntiAffinity": required(term(namespaces=["other"]))}},
        "b",
    ),
    (
        "in a selected namespace",
        {"labels": WEB, "namespace": "other"},
        {
            "affinity": {
                "podAntiAffinity": required(
                    term(namespaceSelector={"matchLabels": {"team": "blue"}})
                )
            }
        },
        "b",
    ),
    (
        "in any namespace",
        {"labels": WEB, "namespace": "other"},
        {"affinity": {"podAntiAffinity": required(term(namespaceSelector={}))}},
        "b",
    ),
    (
        "only of the same version",
        {"labels": {**WEB, "v": "1"}},
        {
            "labels": {**WEB, "v": "2"},
            "affinity": {"podAntiAffinity": required(term(matchLabelKeys=["v"]))},
        },
        "a",
    ),
    (
        "of any other version",
        {"labels": {**WEB, "v": "1"}},
        {
            "labels": {**WEB, "v": "2"},
            "affinity": {"podAntiAffinity": required(term(mismatchLabelKeys=["v"]))},
        },
        "b",
    ),
    (
        "spread over zones",
        {"labels": WEB},
        {"labels": WEB, "topologySpreadConstraints": [spread()]},
        "b",
    ),
    (
        "spread with maxSkew 2",
        {"labels": WEB},
        {"labels": WEB, "topologySpreadConstraints": [spread(skew=2)]},
        "a",
    ),
    (
        "spread over hosts",
        {"labels": WEB},
        {"labels": WEB, "topologySpreadConstraints": [spread(names.HOSTNAME)]},
        "b",
    ),
    (
        "spread over the nodes that it may use",
        {"labels": WEB},
        {
            "labels": WEB,
            "nodeSelector": {names.ZONE: ZONES[0]},
            "topologySpreadConstraints": [spread()],
        },
        "a",
    ),
    (
        "spread over all nodes, but it may use one",
        {"labels": WEB},
        {
            "labels": WEB,
            "nodeSelector": {names.ZONE: ZONES[0]},
            "topologySpreadConstraints": [spread(nodeAffinityPolicy="Ignore")],
        },
        None,
    ),
    (
        "minDomains 3 with two domains",
        {"labels": WEB},
        {"labels": WEB, "topologySpreadConstraints": [spread(minDomains=3)]},
        "b",
    ),
]


@pytest.mark.parametrize(
    ("existing", "pod_spec", "expected"),
    [
        pytest.param(existing, pod_spec, expected, id=name)
        for name, existing, pod_spec, expected in OTHER_PODS
    ],
)
def test_placement_next_to_existing_pod(
    existing: dict[str, Any], pod_spec: dict[str, Any], expected: str | None
) -> None:
    namespaces = [
        as_object(Namespace, {"metadata": {"name": "default"}}),
        as_object(Namespace, {"metadata": {"name": "other", "labels": {"team": "blue"}}}),
    ]
    state = make_state(
        make_state_node("a", ZONES[0], pod("there", node="a", **existing)),
        make_state_node("b", ZONES[1]),
        objects=namespaces,
    )

    plan = solve(state, [pod("p", **pod_spec)])

    assert plan.placements.get(("default", "p")) == expected
    assert bool(plan.unschedulable) == (expected is None)


@pytest.mark.parametrize("policy", ["Honor", "Ignore"])
def test_in_flight_node_claim_is_not_counted_in_excluded_zone(policy: str) -> None:
    """The machine may end up in the zone that the pod excludes, which is not a domain to fill."""
    base = template()
    in_flight_node_claim = InFlightNodeClaim(
        name="new",
        node_pool="default",
        requirements=base.requirements,
        types=base.types,
    )
    zone = {"key": names.ZONE, "operator": "NotIn", "values": [ZONES[0]]}
    terms = {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}
    state = make_state(
        make_state_node(
            "b", ZONES[1], *(pod(f"b{index}", labels=WEB, node="b") for index in range(2))
        ),
        make_state_node(
            "c", ZONES[2], pod("c0", labels=WEB, node="c"), pod("c1", labels=WEB, node="c")
        ),
    )

    plan = solve(
        msgspec.structs.replace(state, in_flight=(in_flight_node_claim,)),
        [
            pod(
                "p",
                cpu="20",  # more than the machine will have
                labels=WEB,
                affinity={
                    "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}
                },
                topologySpreadConstraints=[spread(nodeAffinityPolicy=policy)],
            )
        ],
    )

    assert plan.placements.get(("default", "p")) == ("b" if policy == "Honor" else None)


def test_node_selected_by_deprecated_zone_label_counts_in_its_zone() -> None:
    older = {"failure-domain.beta.kubernetes.io/zone": "old"}
    web: dict[str, Any] = {"labels": WEB, "cpu": "1"}
    state = make_state(
        make_state_node("a", ZONES[0], pod("a0", node="a", **web), labels=older),
        make_state_node("b", ZONES[1], pod("b0", node="b", **web), labels=older),
    )

    plan = solve(state, [pod("p", nodeSelector=older, topologySpreadConstraints=[spread()], **web)])

    assert plan.placements == {("default", "p"): "a"}


def test_zone_added_by_later_node_claim_counts_from_next_plan() -> None:
    """A pod on an existing node is already running by then."""
    existing = [
        make_state_node("a", ZONES[0], pod("a", node="a", labels=WEB), cpu="4"),
        make_state_node("b", ZONES[1], pod("b", node="b", labels=WEB), cpu="0"),
    ]
    small = template(types=(instance_type("small", cpu=2),))
    spread_out = pod("large", labels=WEB, cpu="2", topologySpreadConstraints=[spread()])
    anti_affine = pod(
        "small", labels=WEB, cpu="1", affinity={"podAntiAffinity": required(term(names.HOSTNAME))}
    )

    plan = solve(make_state(*existing, small), [spread_out, anti_affine])
    assert plan.placements == {spread_out.key: "a", anti_affine.key: "machine#0"}
    assert plan.node_claims[0].requirements.get(names.ZONE).only_value == ZONES[2]

    empty_node = make_state_node("c", ZONES[2], cpu="1")
    refused = solve(make_state(*existing, empty_node), [spread_out]).unschedulable
    assert [failure.constraint for failure in refused[spread_out.key]] == [Constraint.SPREAD]
    in_use = make_state_node("c", ZONES[2], pod("small", node="c", labels=WEB), cpu="1")
    assert solve(make_state(*existing, in_use), [spread_out]).placements == {spread_out.key: "a"}


def test_nodes_without_soft_spread_label_count_for_hard_spread() -> None:
    """As in kube-scheduler, only hard constraints decide which nodes are eligible."""
    bare = make_state_node(
        "bare", ZONES[0], *(pod(f"there-{index}", labels=WEB, node="bare") for index in range(2))
    )
    first = make_state_node("first", ZONES[0], labels={"rack": "r1"})
    second = make_state_node("second", ZONES[1], labels={"rack": "r1"})
    soft = {**spread("rack"), "whenUnsatisfiable": "ScheduleAnyway"}
    even = pod("even", labels=WEB, topologySpreadConstraints=[spread(names.ZONE), soft])

    assert solve(make_state(bare, first, second), [even]).placements["default", "even"] == "second"
