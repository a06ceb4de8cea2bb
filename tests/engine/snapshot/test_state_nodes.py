"""Which StateNodes exist, and their effective data during startup and deletion."""

from collections.abc import Collection
from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import machine, node, pod, replace_fields
from tests.support.engine.objects import (
    csi_node,
    in_flight,
    instance_type,
    make_requirement,
    make_view,
    uninitialized,
    unregistered,
)
from unmoor.engine.cluster_state import ClusterState, Exclusions, StateNode
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.lifecycle.node_claim.registration import initialization_blocker
from unmoor.model import names
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.taint import SOFT_TAINT, Taint
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.policy.provisioning.unready_nodes import find_overdue_nodes

GPU = "example.org/gpu"
STARTUP = Taint(key="example.org/agent", effect="NoExecute")
CUSTOM = Taint(key="example.org/mine", value="1", effect="NoSchedule")
OTHER = Taint(key="example.org/other", effect="NoSchedule")
EPHEMERAL = tuple(Taint(key=key, effect=effect) for key, effect in names.EPHEMERAL_TAINTS)


def build_state(
    *objects: Any, without: Collection[str] = (), rescheduling: Collection[Key] = ()
) -> ClusterState:
    return build_cluster_state(
        make_view(*objects), (instance_type(),), without=without, rescheduling=rescheduling
    )


def state_nodes(*objects: Any) -> list[StateNode]:
    return list(build_state(*objects).nodes)


def only_node(*objects: Any) -> StateNode:
    (only,) = state_nodes(*objects)
    return only


def node_names(*objects: Any, **extra: Any) -> list[str]:
    return [state_node.name for state_node in build_state(*objects, **extra).nodes]


# Which nodes exist


def test_unlaunched_node_claim_is_in_flight() -> None:
    """Covers T165."""
    state = build_state(machine("m-a", is_new=True))

    assert state.nodes == ()
    assert [entry.name for entry in state.in_flight] == ["m-a"]


def test_launched_node_claim_is_a_state_node_before_its_node_joins() -> None:
    """Covers T166."""
    state_node = only_node(in_flight("m-a"))

    assert (state_node.name, state_node.is_node, state_node.is_initialized) == ("m-a", False, False)
    assert state_node.labels[names.HOSTNAME] == "m-a"
    assert state_node.node_pool == "default"


def test_node_claim_and_its_node_are_one_state_node() -> None:
    assert node_names(node("a"), machine("m-a")) == ["a"]


@pytest.mark.parametrize(
    "objects",
    [
        pytest.param((node("a", deleted_at=builders.NOW),), id="T186"),  # T186
        pytest.param(
            (node("a"), machine("m-a", deleted_at=builders.NOW)),  # T187
            id="T187",
        ),
        pytest.param((node("a", deleted_at=builders.NOW), machine("m-a")), id="node first"),
        pytest.param((in_flight("m-a", deleted_at=builders.NOW),), id="in flight"),
        pytest.param((machine("m-a", is_new=True, deleted_at=builders.NOW),), id="not launched"),
        pytest.param(
            (
                node("a"),
                machine("m-a"),
                machine("m-b", provider_id="sim:///a", deleted_at=builders.NOW),
            ),
            id="one of two machines that claim it",
        ),
    ],
)
def test_deleting_nodes_and_node_claims_are_omitted(objects: tuple[Any, ...]) -> None:
    state = build_state(*objects)

    assert state.nodes == ()
    assert state.in_flight == ()


@pytest.mark.parametrize(
    ("without", "expected"),
    [
        pytest.param({"a"}, ["b", "m-c"], id="a node"),
        pytest.param({"m-a"}, ["b", "m-c"], id="the machine of a node"),
        pytest.param({"m-c"}, ["a", "b"], id="a machine in flight"),
        pytest.param({"nonexistent"}, ["a", "b", "m-c"], id="nonexistent"),
    ],
)
def test_excluded_nodes_and_node_claims_are_omitted(without: set[str], expected: list[str]) -> None:
    objects = (node("a"), machine("m-a"), node("b"), machine("m-b"), in_flight("m-c"))

    assert node_names(*objects, without=without) == expected


def test_managed_soft_taint_is_ignored() -> None:
    foreign = replace_fields(SOFT_TAINT, value="by-hand")

    assert only_node(node("a", taints=(SOFT_TAINT, EPHEMERAL[2]))).taints == ()
    assert only_node(node("a", taints=(foreign,))).taints == (foreign,)


def test_in_flight_node_claim_can_be_excluded() -> None:
    assert build_state(machine("m-a", is_new=True), without=["m-a"]).in_flight == ()


def test_node_and_node_claim_with_same_name_are_distinct() -> None:
    """Covers T176."""
    other = in_flight("a", provider_id="sim:///other")

    assert node_names(node("a"), other) == ["a", "machine/a"]
    assert [state_node.is_node for state_node in state_nodes(node("a"), other)] == [True, False]
    assert node_names(other) == ["a"]
    assert node_names() == []


def test_node_with_late_provider_id_is_never_counted_twice() -> None:
    """Covers T189."""
    early = unregistered("a", provider_id="", taints=(EPHEMERAL[2],))
    labelled = node("a", provider_id="")

    assert node_names(early, in_flight("m-a")) == ["m-a"]
    assert node_names(labelled, in_flight("m-a")) == ["m-a"]
    assert node_names(unregistered("a"), in_flight("m-a")) == ["a"]


def test_unmanaged_node_is_included() -> None:
    plain = unregistered("plain", provider_id="")
    state_node = only_node(plain)

    assert (state_node.name, state_node.node_pool, state_node.is_initialized) == (
        "plain",
        "",
        True,
    )


def test_node_claim_that_lost_its_node_is_omitted() -> None:
    """The lifecycle controller deletes it, or the kubelet registers the node again."""
    assert node_names(machine("m-a")) == []


def test_instance_claimed_by_two_node_claims_is_counted_once() -> None:
    assert node_names(in_flight("m-a"), in_flight("m-b", provider_id="sim:///a")) == ["m-a"]


def test_initialized_nodes_sort_first_then_by_name() -> None:
    objects = (uninitialized("a"), machine("m-a"), node("c"), node("b"), in_flight("m-d"))

    assert node_names(*objects) == ["b", "c", "a", "m-d"]


def test_replacements_sort_last_by_age() -> None:
    marked = {names.REPLACEMENT: names.TRUE}
    node_claims = (
        machine(f"m-{name}", node_name=name, annotations=marked, created_at=builders.at(-age_s))
        for name, age_s in (("a", 60), ("b", 120))
    )

    assert node_names(*node_claims, node("a"), node("b"), node("c")) == ["c", "b", "a"]


def test_cordon_and_readiness_are_recorded() -> None:
    state_node = only_node(node("a", is_cordoned=True, is_ready=False))

    assert (state_node.is_cordoned, state_node.is_ready) == (True, False)


# Resources


def test_launched_node_claim_has_allocatable_of_its_type() -> None:
    """The machine's status holds the type's resources as of the launch. Covers T162."""
    state_node = only_node(in_flight("m-a"))

    assert state_node.allocatable == {"cpu": 4000, "memory": 8 * 2**30, "pods": 110}


def test_launched_node_claim_allocatable_ignores_type_changes() -> None:
    """Covers T163."""
    view = make_view(in_flight("m-a"))
    before = build_cluster_state(view, (instance_type(cpu=4),))
    after = build_cluster_state(view, (instance_type(cpu=64),))

    assert before.nodes == after.nodes


def test_unreported_resources_come_from_node_claim() -> None:
    """Covers T164."""
    partly = uninitialized("a", allocatable={"cpu": "3"})
    state_node = only_node(partly, machine("m-a"))

    assert state_node.allocatable == {"cpu": 3000, "memory": 8 * 2**30, "pods": 110}


def test_launched_node_claim_uses_status_allocatable() -> None:
    """Covers T167."""
    odd = replace_fields(in_flight("m-a"), status__allocatable={"cpu": "1500m", GPU: 2})

    assert only_node(odd).allocatable == {"cpu": 1500, GPU: 2}


def test_node_claim_fills_in_resources_until_initialized() -> None:
    """Covers T168."""
    launched = replace_fields(machine("m-a"), status__allocatable={"cpu": "4", GPU: 2})
    reported: dict[str, str | int | float] = {"cpu": "3"}

    def offered(target: Node) -> dict[str, int]:
        return dict(only_node(target, launched).allocatable)

    assert offered(unregistered("a", allocatable=reported)) == {"cpu": 3000, GPU: 2}
    assert offered(uninitialized("a", allocatable=reported)) == {"cpu": 3000, GPU: 2}
    assert offered(node("a", allocatable=reported)) == {"cpu": 3000}


def test_zero_device_count_comes_from_node_claim() -> None:
    """Covers T173."""
    launched = replace_fields(machine("m-a"), status__allocatable={"cpu": "4", GPU: 2})
    zero: dict[str, str | int | float] = {"cpu": "4", GPU: "0"}

    assert only_node(uninitialized("a", allocatable=zero), launched).allocatable[GPU] == 2
    assert only_node(node("a", allocatable=zero), launched).allocatable[GPU] == 0


@pytest.mark.parametrize(
    "allocatable",
    [
        pytest.param({"cpu": "four", "pods": "110"}, id="invalid quantity"),
        pytest.param({}, id="absent"),
    ],
)
@pytest.mark.parametrize("is_node", [True, False])
def test_invalid_or_missing_allocatable_gives_no_capacity(
    allocatable: dict[str, str | int | float], *, is_node: bool
) -> None:
    obj = node("a", allocatable=allocatable) if is_node else in_flight("m-a")
    if isinstance(obj, NodeClaim):
        obj = replace_fields(obj, status__allocatable=allocatable)

    assert only_node(obj).allocatable == {}


def test_invalid_node_claim_allocatable_does_not_affect_node() -> None:
    odd = replace_fields(machine("m-a"), status__allocatable={"cpu": "four"})

    assert only_node(uninitialized("a", allocatable={"cpu": "3"}), odd).allocatable == {"cpu": 3000}


def test_huge_and_negative_amounts_are_clamped() -> None:
    state_node = only_node(node("a", allocatable={"cpu": "9E", "memory": "-5Gi"}))

    assert state_node.allocatable == {"cpu": 2**62 - 1, "memory": -5 * 2**30}


# ------------------------------------------------------------------------------- labels and taints


def test_node_claim_labels_apply_until_registration() -> None:
    labelled = machine("m-a", labels={"team": "red"})

    early = only_node(unregistered("a", labels={"team": "blue", "own": "yes"}), labelled)
    late = only_node(node("a", labels={"team": "blue"}), labelled)

    assert (early.labels["team"], early.labels["own"]) == ("red", "yes")
    assert early.labels[names.HOSTNAME] == "a"
    assert early.node_pool == "default"
    assert late.labels["team"] == "blue"


def test_single_valued_requirement_becomes_label() -> None:
    desired = (
        make_requirement("failure-domain.beta.kubernetes.io/zone", "In", "z9"),
        make_requirement("team", "In", "red"),
        make_requirement("tier", "In", "a", "b"),
        make_requirement("odd", "Sounds", "good"),
        make_requirement(names.HOSTNAME, "In", "elsewhere"),
    )
    state_node = only_node(in_flight("m-a", requirements=desired))

    assert state_node.labels["team"] == "red"
    assert state_node.labels[names.ZONE] == "z1"  # The launched value wins.
    assert state_node.labels[names.HOSTNAME] == "m-a"
    assert {"tier", "odd"}.isdisjoint(state_node.labels)


def test_missing_hostname_label_is_not_added() -> None:
    """For kube-scheduler such a node is in no hostname domain."""
    bare = replace_fields(node("a"), metadata__labels={})

    assert only_node(bare).labels == {}


def test_startup_taint_is_ignored_until_initialized() -> None:
    """Covers T169."""
    up = uninitialized("a", taints=(STARTUP, CUSTOM))

    assert only_node(up, machine("m-a", startup_taints=(STARTUP,))).taints == (CUSTOM,)


def test_startup_taint_counts_after_initialization() -> None:
    """Covers T170."""
    up = node("a", taints=(STARTUP, CUSTOM))

    assert only_node(up, machine("m-a", startup_taints=(STARTUP,))).taints == (STARTUP, CUSTOM)


def test_startup_taints_come_from_node_claim_not_node_pool() -> None:
    """Covers T171."""
    node_pool = replace_fields(builders.provisioner(), spec__startup_taints=(OTHER,))
    up = uninitialized("a", taints=(STARTUP, OTHER))

    state_node = only_node(up, machine("m-a", startup_taints=(STARTUP,)), node_pool)

    assert state_node.taints == (OTHER,)


@pytest.mark.parametrize("make", [node, uninitialized, unregistered])
def test_ephemeral_taints_are_ignored(make: Any) -> None:
    """Covers T172."""
    marked = tuple(replace_fields(taint, value="true") for taint in EPHEMERAL)
    state_node = only_node(make("a", taints=(*marked, CUSTOM)), machine("m-a", taints=(CUSTOM,)))

    assert state_node.taints == (CUSTOM,)


@pytest.mark.parametrize(
    "starting",
    [
        Taint(key=names.NOT_READY, effect="NoExecute"),
        Taint(key=names.UNREACHABLE, effect="NoExecute"),
        Taint(key=names.NETWORK_UNAVAILABLE, effect="NoSchedule"),
    ],
    ids=str,
)
def test_condition_taint_is_ignored_only_while_a_node_starts(starting: Taint) -> None:
    new, overdue = uninitialized("a", taints=(starting,)), Exclusions(frozenset("a"))

    assert only_node(new, machine("m-a")).taints == ()
    assert build_cluster_state(make_view(new, machine("m-a")), (), exclusions=overdue).nodes[
        0
    ].taints == (starting,)
    assert only_node(node("a", taints=(starting,)), machine("m-a")).taints == (starting,)
    assert find_overdue_nodes(make_view(new), builders.moment()) == {"a"}
    assert starting.key in str(initialization_blocker(make_view(), machine("m-a"), new))


def test_node_claim_taints_apply_until_registration() -> None:
    tainted = machine("m-a", taints=(CUSTOM,), startup_taints=(STARTUP,))

    assert only_node(unregistered("a", taints=(OTHER,)), tainted).taints == (CUSTOM,)
    assert only_node(uninitialized("a", taints=(OTHER,)), tainted).taints == (OTHER,)
    assert only_node(in_flight("m-a", taints=(CUSTOM,), startup_taints=(STARTUP,))).taints == (
        CUSTOM,
    )


# ------------------------------------------------------------------------------- pods and volumes


def test_bound_non_terminal_pods_are_included() -> None:
    running = pod("there")
    terminating = pod("ending", gone_by=builders.NOW)
    others = (pod("done", phase="Succeeded"), pod("failed", phase="Failed"), pod("new", on=""))

    assert only_node(node("a"), running, terminating, *others).pods == (terminating, running)


def test_rescheduled_pods_count_on_no_node() -> None:
    stays, moves = pod("stays"), pod("moves")
    state = build_state(
        node("a"), node("b"), stays, moves, pod("other", on="b"), rescheduling={moves.key}
    )

    assert [[bound.name for bound in state_node.pods] for state_node in state.nodes] == [
        ["stays"],
        ["other"],
    ]


def test_rescheduling_unknown_pod_changes_nothing() -> None:
    assert build_state(node("a"), pod("p"), rescheduling={("shop", "nonexistent")}).nodes[
        0
    ].pods == (pod("p"),)


def test_volume_limits_come_from_csi_node() -> None:
    limits = csi_node("a", **{"ebs.csi.aws.com": 25, "nfs.csi.k8s.io": None})

    assert only_node(node("a"), limits).volume_limits == {"ebs.csi.aws.com": 25}
    assert only_node(node("a")).volume_limits == {}
