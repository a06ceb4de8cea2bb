"""Existing and in-flight nodes are used before new ones (T310-T323, T334, T365)."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import condition, machine, node, provisioner
from tests.support.engine.objects import (
    affinity,
    daemon_pod,
    daemon_set,
    in_flight,
    instance_type,
    make_pod_spec,
    make_requirement,
    make_view,
    uninitialized,
    unregistered,
    with_requests,
    with_spec,
)
from tests.support.engine.rounds import Rounds
from tests.support.engine.states import (
    WEB,
    ZONES,
    as_object,
    make_pods,
    make_state_node,
    solve,
    spread,
    template,
    term,
)
from tests.support.engine.states import instance_type as type_of
from tests.support.engine.states import pod as pending
from unmoor.engine.cluster_state import ClusterState, Exclusions
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED

GPU = "example.org/gpu"
NOT_READY = Taint(key=names.NOT_READY, effect="NoSchedule")
STARTUP = Taint(key="example.org/agent", effect="NoExecute")
UNKNOWN = Taint(key="example.org/mine", effect="NoSchedule")
FOUR = {"cpu": "4", "memory": "8Gi", "pods": "110"}
REUSED, NEW = "reused", "new"


def build_state(*objects: Any) -> ClusterState:
    """A state with one provisioner of 4-cpu machines in two zones."""
    return build_cluster_state(make_view(provisioner(), *objects), (instance_type(),))


def outcome(*objects: Any, **pod_spec: Any) -> str:
    """Return whether a pod reuses capacity or needs a new machine."""
    plan = solve(build_state(*objects), [pending("p", **pod_spec)])
    assert not plan.unschedulable
    return NEW if plan.node_claims else REUSED


def launched(**overrides: Any) -> Any:
    """A machine in flight, in zone z1."""
    return in_flight(capacity=FOUR, **overrides)


def registered(taints: tuple[Taint, ...] = (), **overrides: Any) -> Node:
    """Its node, registered and not initialized."""
    return uninitialized("a", taints=taints, allocatable={**FOUR, GPU: "0"}, **overrides)


def running(name: str, cpu: str) -> Pod:
    return with_requests(builders.pod(name, on="a"), cpu=cpu)


MACHINE = machine("m-a", startup_taints=(STARTUP,))
CLAIMED = (MACHINE, registered())
WITH_DEVICE = builders.replace_fields(machine("m-a"), status__allocatable={**FOUR, GPU: "1"})
ROWS: list[tuple[str, tuple[Any, ...], dict[str, Any], str]] = [
    ("T310 it fits", (launched(),), {"cpu": "1"}, REUSED),  # T310
    ("T310 selected", (launched(),), {"nodeSelector": {names.ZONE: "z1"}}, REUSED),
    ("T310 in another zone", (launched(),), {"nodeSelector": {names.ZONE: "z2"}}, NEW),
    ("T311 full", (*CLAIMED, running("large", "3")), {"cpu": "2"}, NEW),  # T311
    ("T311 incompatible", CLAIMED, {"nodeSelector": {names.ZONE: "z2"}}, NEW),
    ("T311 being deleted", (launched(deleted_at=builders.LONG_AGO),), {}, NEW),
    ("T313 an ephemeral taint", (MACHINE, registered((NOT_READY,))), {}, REUSED),  # T313
    ("T313 an undeclared taint", (MACHINE, registered((UNKNOWN,))), {}, NEW),
    ("T313 a startup taint", (MACHINE, registered((STARTUP,))), {}, REUSED),
    ("T313 an overdue startup taint", (MACHINE, node("a", taints=(STARTUP,))), {}, NEW),
    ("T313 not ready for a while", (MACHINE, node("a", taints=(NOT_READY,))), {}, REUSED),
    (
        "T314 a DaemonSet pod is there",  # T314
        (*CLAIMED, daemon_set(), daemon_pod("agent-1")),
        {"cpu": "2500m"},
        REUSED,
    ),
    (
        "T314 an unexpected DaemonSet pod",
        (*CLAIMED, daemon_pod("other-1", owner="other", cpu="2")),
        {"cpu": "2500m"},
        NEW,
    ),
    (
        "T322",  # T322
        (WITH_DEVICE, registered(), node("b", labels={names.ZONE: "z2"})),
        {"requests": {GPU: "1"}},
        REUSED,
    ),
]


@pytest.mark.parametrize(
    ("objects", "pod_spec", "expected"), [pytest.param(*fields, id=name) for name, *fields in ROWS]
)
def test_reused_or_new(objects: tuple[Any, ...], pod_spec: dict[str, Any], expected: str) -> None:
    assert outcome(*objects, **pod_spec) == expected


@pytest.mark.parametrize(
    "target",
    [
        pytest.param(node("a", taints=(NOT_READY,)), id="initialized"),
        pytest.param(registered((NOT_READY, STARTUP)), id="not initialized"),
        pytest.param(unregistered("a", taints=(NOT_READY,), allocatable=FOUR), id="unknown"),
    ],
)
def test_node_with_overdue_not_ready_taint_is_not_reused(target: Node) -> None:
    """Startup taints are still ignored; only ephemeral taints become overdue."""
    view = make_view(provisioner(), MACHINE, target)
    pods = [pending("p")]
    overdue = solve(
        build_cluster_state(view, (instance_type(),), exclusions=Exclusions(frozenset({"a"}))), pods
    )
    in_time = solve(
        build_cluster_state(view, (instance_type(),), exclusions=Exclusions(frozenset({"b"}))), pods
    )

    assert (len(overdue.node_claims), len(in_time.node_claims)) == (1, 0)
    [only] = [
        state_node
        for state_node in build_cluster_state(
            view, (), exclusions=Exclusions(frozenset({"a"}))
        ).nodes
        if state_node.is_node
    ]
    assert only.taints == (NOT_READY,)


def test_in_flight_nodes_count_for_spread() -> None:
    """Covers T312."""
    sim = Rounds(template())
    result = []
    for key in (names.ZONE, names.HOSTNAME):
        labels = {"over": key}
        for count in (4, 5):
            constraint = spread(key, labels=labels)
            sim.add(count, labels=labels, topologySpreadConstraints=[constraint], cpu="1100m")
            result.append(sim.counts(key, labels))

    assert result == [[1, 1, 2], [3, 3, 3], [1] * 4, [1] * 9]


def test_in_flight_nodes_are_filled_before_launching_more() -> None:
    """Covers T315."""
    sim = Rounds(template(types=[type_of("t", pods=110)]))
    for count in (2, 5, 1, 7, 4, 9):
        sim.add(count, cpu="1")
        not_full = [state_node for state_node in sim.state.nodes if len(state_node.pods) < 3]

        assert len(not_full) <= 1

    assert len(sim.nodes) == 10


STAGES = {
    "created": [
        machine("m-a", is_new=True, requirements=(make_requirement(names.ZONE, "In", "z1"),))
    ],
    "launched": [in_flight("m-a")],
    "joined": [
        machine("m-a", node_name="", conditions=(condition(CLAIM_LAUNCHED),)),
        unregistered("a"),
    ],
    "registered": [machine("m-a"), uninitialized("a")],
    "ready": [machine("m-a"), node("a")],
}
"""The stages of one machine, with no pod bound yet."""


@pytest.mark.parametrize("objects", STAGES.values(), ids=STAGES.keys())
def test_pending_pod_gets_no_second_node_claim(objects: list[Any]) -> None:
    """Covers T316."""
    plan = solve(build_state(*objects), [pending("p", cpu="1")])

    assert not plan.node_claims
    assert list(plan.placements) == [("default", "p")]


@pytest.mark.parametrize("objects", STAGES.values(), ids=STAGES.keys())
def test_second_pod_shares_in_flight_node_claim(objects: list[Any]) -> None:
    """Covers T321."""
    both = solve(build_state(*objects), make_pods(2, cpu="1500m"))
    too_large = solve(build_state(*objects), make_pods(2, cpu="2500m"))

    assert (len(both.node_claims), len(too_large.node_claims)) == (0, 1)


@pytest.mark.parametrize("objects", STAGES.values(), ids=STAGES.keys())
def test_self_affinity_needs_no_second_node(objects: list[Any]) -> None:
    """Covers T323."""
    self_affinity = {
        "podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term(names.ZONE)]}
    }

    plan = solve(build_state(*objects), make_pods(2, labels=WEB, affinity=self_affinity))

    assert not plan.node_claims
    assert len(set(plan.placements.values())) == 1


def test_initialized_nodes_are_preferred() -> None:
    """Covers T317."""
    state = build_state(
        node("z-ready", provider_id="sim:///z-ready"),
        machine("m-a"),
        uninitialized("a"),
        in_flight("m-b"),
    )

    plan = solve(state, make_pods(3, cpu="1"))

    assert set(plan.placements.values()) == {"z-ready"}


@pytest.mark.parametrize("count", [1, 100])
def test_unmanaged_node_is_used(count: int) -> None:
    """Covers T318."""
    unmanaged = as_object(
        Node,
        {
            "metadata": {"name": "mine", "labels": {names.ZONE: "z1"}},
            "status": {"allocatable": {"cpu": "10", "memory": "10Gi", "pods": "110"}},
        },
    )

    plan = solve(build_state(unmanaged), make_pods(count, cpu="10m"))

    assert not plan.node_claims
    assert set(plan.placements.values()) == {"mine"}


def test_pod_that_fits_no_node_waits_for_node_pool() -> None:
    """Covers T319."""
    sim = Rounds(make_state_node("a", ZONES[0], labels={names.ARCH: "amd64"}))
    selective = pending("picky", nodeSelector={names.ARCH: "arm64"})

    without = sim.schedule(selective)
    sim.set_templates(template())
    with_one = sim.schedule(selective)

    assert list(without.unschedulable) == [selective.key]
    assert [new_node_claim.pods for new_node_claim in with_one.node_claims] == [(selective.key,)]


@pytest.mark.parametrize(
    ("tier", "expected"), [("agents", NEW), ("others", REUSED)], ids=["matches", "does not"]
)
def test_daemon_sets_count_on_nodes_that_they_match(tier: str, expected: str) -> None:
    """Covers T320."""
    selective = daemon_set("picky", make_pod_spec({"cpu": "1"}, node_selector={"tier": "agents"}))

    # Most nodes lack the label, so it is not expected on a new one.
    others = [node(name, is_cordoned=True) for name in "bc"]

    result = outcome(
        machine("m-a"), node("a", labels={"tier": tier}), *others, selective, cpu="3500m"
    )

    assert result == expected


def test_daemon_sets_do_not_count_on_nodes_that_lack_the_label() -> None:
    """Covers T320."""
    selective = daemon_set(
        "picky",
        make_pod_spec({"cpu": "1"}, affinity=affinity((make_requirement("tier", "Exists"),))),
    )

    assert outcome(machine("m-a"), node("a"), selective, cpu="3500m") == REUSED


@pytest.mark.parametrize(
    ("key", "domains", "expected"),
    [
        pytest.param(names.ZONE, ("z1", "z2", "z3"), [1, 2, 2], id="T334"),
        pytest.param(names.CAPACITY_TYPE, (names.SPOT, names.ON_DEMAND), [2, 3], id="T339"),
    ],
)
def test_spread_counts_only_running_matching_pods_in_namespace(
    key: str, domains: tuple[str, ...], expected: list[int]
) -> None:
    """One existing pod counts in each of the first two domains. Covers T334."""

    def bound_pod(name: str, **overrides: Any) -> Pod:
        return builders.pod(name, **{"namespace": "default", "on": domains[0], **overrides})

    bare = builders.replace_fields(node("bare"), metadata__labels={names.HOSTNAME: "bare"})
    state = build_cluster_state(
        make_view(
            *(node(domain, labels={key: domain}) for domain in domains),
            bare,
            bound_pod("unlabelled", labels={}),
            bound_pod("elsewhere", namespace="other"),
            bound_pod("on a node without the label", on="bare"),
            bound_pod("nowhere", on="", phase="Pending"),
            bound_pod("ending", gone_by=builders.LONG_AGO),
            bound_pod("failed", phase="Failed"),
            bound_pod("done", phase="Succeeded"),
            bound_pod("counted-1"),
            bound_pod("counted-2", on=domains[1]),
        ),
        (),
    )

    plan = solve(state, make_pods(3, labels=WEB, topologySpreadConstraints=[spread(key)]))

    counts = {domain: int(domain in domains[:2]) for domain in domains}
    for target in plan.placements.values():
        counts[target] += 1
    assert sorted(counts.values()) == expected


def test_a_startup_taint_needs_no_toleration() -> None:
    """Covers T365."""
    starting = with_spec(provisioner(), startup_taints=(STARTUP,))

    plan = solve(build_cluster_state(make_view(starting), (instance_type(),)), [pending("p")])

    assert len(plan.node_claims) == 1
