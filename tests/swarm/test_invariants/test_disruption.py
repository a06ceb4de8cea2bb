"""The disruption invariants: protection, budgets, workload cooldown and cost."""

import json
from collections.abc import Callable

import pytest

from tests.support.sim.commands import (
    create_command,
    create_instance,
    create_ready_node,
    create_replacement,
    delete_as_unmoor,
    initialize_replacement,
)
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import DEFAULT_TYPE, SMALL_TYPE, STALENESS_S
from unmoor.model import names
from unmoor.model.config import commitments
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import DISRUPTIONS, INSTANCES, NODES, PDBS, PODS, PROVISIONERS
from unmoor.runtime.middleware import ApiCall
from unmoor.sim.fixtures import settings_config_map

PROTECTED = "what-is-protected-stays"
BUDGET = "budgets-of-nodes-hold"
COOLDOWN = "a-workload-is-moved-once"
COST = "no-bill-rises"
LONG_S = 10 * STALENESS_S
OWNER: JSON = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "web-uid"}

Case = Callable[[InvariantHarness], None]


def add_pod(
    harness: InvariantHarness, name: str = "p", on: str = "a", **pod_annotations: str
) -> None:
    """Create a ready pod of the workload."""
    harness.pod(name, on=on, app="web")
    meta = {"annotations": pod_annotations, "ownerReferences": [{**OWNER, "controller": True}]}
    ref = PODS.ref(name, "default")
    harness.server.patch(ref, {"metadata": meta})
    ready = {"conditions": [{"type": "Ready", "status": "True"}]}
    harness.server.patch(ref, {"status": ready}, subresource="status")


def add_pdb(harness: InvariantHarness, name: str, allowed: int) -> None:
    """Create a PDB for the workload."""
    spec = {"selector": {"matchLabels": {"app": "web"}}, "maxUnavailable": 1}
    ref = PDBS.ref(name, "default")
    harness.server.create(ref, {"metadata": {"name": name}, "spec": spec})
    status = {"status": {"disruptionsAllowed": allowed}}
    harness.server.patch(ref, status, subresource="status")


def advance_time(harness: InvariantHarness) -> None:
    harness.time_s += LONG_S


# Protection.


def delete_for_command(harness: InvariantHarness) -> None:
    """Delete node a for a validated command."""
    create_command(harness, "Deleting")
    delete_as_unmoor(harness, "Node", "a")


def do_not_evict(harness: InvariantHarness) -> None:
    add_pod(harness, **{names.DO_NOT_EVICT: names.TRUE})
    advance_time(harness)


def exhausted_pdb(harness: InvariantHarness) -> None:
    add_pod(harness)
    add_pdb(harness, "b", 0)
    advance_time(harness)


def two_pdbs(harness: InvariantHarness) -> None:
    add_pod(harness)
    add_pdb(harness, "b", 1)
    add_pdb(harness, "c", 1)
    advance_time(harness)


def do_not_disrupt(harness: InvariantHarness) -> None:
    metadata = {"annotations": {names.DO_NOT_DISRUPT: names.TRUE}}
    harness.server.patch(NODES.ref("a"), {"metadata": metadata})
    advance_time(harness)


PROTECTED_CASES: dict[Case, str] = {
    do_not_evict: f'pod default/p has the annotation "{names.DO_NOT_EVICT}"',
    exhausted_pdb: "PDB b of pod default/p allows no disruptions",
    two_pdbs: "pod default/p is covered by 2 PDBs",
    do_not_disrupt: f'the node has the annotation "{names.DO_NOT_DISRUPT}"',
}


@pytest.mark.parametrize("case", PROTECTED_CASES)
def test_disrupting_a_protected_object_is_reported(case: Case) -> None:
    harness = InvariantHarness()
    create_ready_node(harness)
    case(harness)
    delete_for_command(harness)

    assert harness.messages_for(PROTECTED) == [PROTECTED_CASES[case]]


def pdb_allows_disruption(harness: InvariantHarness) -> None:
    add_pod(harness)
    add_pdb(harness, "b", 1)
    advance_time(harness)


def pdb_just_created(harness: InvariantHarness) -> None:
    add_pod(harness)
    advance_time(harness)
    add_pdb(harness, "b", 0)


def pod_just_bound(harness: InvariantHarness) -> None:
    add_pod(harness, **{names.DO_NOT_EVICT: names.TRUE})


def unready_pod_with_exhausted_pdb(harness: InvariantHarness) -> None:
    exhausted_pdb(harness)
    ready = {"conditions": [{"type": "Ready", "status": "False"}]}
    ref = PODS.ref("p", "default")
    harness.server.patch(ref, {"status": ready}, subresource="status")


def annotation_is_not_true(harness: InvariantHarness) -> None:
    add_pod(harness, **{names.DO_NOT_EVICT: "no"})
    advance_time(harness)


def watch_is_stalled(harness: InvariantHarness) -> None:
    exhausted_pdb(harness)
    harness.checker.watch_stall_s = lambda writer: 2 * LONG_S if writer == "unmoor-a" else 0.0


UNPROTECTED_CASES = [
    pdb_allows_disruption,
    pdb_just_created,
    pod_just_bound,
    unready_pod_with_exhausted_pdb,
    annotation_is_not_true,
    watch_is_stalled,
]


@pytest.mark.parametrize("case", UNPROTECTED_CASES)
def test_disrupting_an_unprotected_object_is_not_reported(case: Case) -> None:
    harness = InvariantHarness()
    create_ready_node(harness)
    case(harness)
    delete_for_command(harness)

    assert harness.messages_for(PROTECTED) == []


@pytest.mark.parametrize(
    ("moved_app", "phase", "is_reported"),
    [("web", "Settling", False), ("web", "Succeeded", True), ("other", "Settling", True)],
)
def test_only_a_running_command_that_uses_a_pdb_excuses_it(moved_app, phase, is_reported):
    harness = InvariantHarness()
    for name in "ab":
        create_ready_node(harness, name)
    exhausted_pdb(harness)
    harness.pod("moved", on="b", app=moved_app)
    ref = DISRUPTIONS.ref("earlier")
    node = harness.server.patch(
        NODES.ref("b"), {"metadata": {"annotations": {names.DISRUPTION: ref.name}}}
    )
    spec = {"method": "drift", "nodes": [{"name": "b", "uid": node["metadata"]["uid"]}]}
    harness.server.create(ref, {"metadata": {"name": ref.name}, "spec": spec})
    harness.server.delete(PODS.ref("moved", "default"))
    harness.server.patch(ref, {"status": {"phase": phase}}, subresource="status")
    advance_time(harness)

    delete_for_command(harness)

    assert bool(harness.messages_for(PROTECTED)) == is_reported


def test_user_deletion_is_not_checked() -> None:
    harness = InvariantHarness()
    create_ready_node(harness)
    do_not_evict(harness)
    harness.server.delete(NODES.ref("a"))

    assert harness.messages_for(PROTECTED) == []


# Disruption budgets.


def set_budgets(harness: InvariantHarness, *budgets: JSON) -> None:
    harness.node_pool()
    metadata = {"annotations": {names.BUDGETS: json.dumps(budgets)}}
    harness.server.patch(PROVISIONERS.ref("default"), {"metadata": metadata})
    for name in "abcd":
        create_ready_node(harness, name)


def disrupt(harness: InvariantHarness, *nodes: str, method: str = "emptiness") -> None:
    """Create a command for these nodes."""
    advance_time(harness)
    uids = {node["metadata"]["name"]: node["metadata"]["uid"] for node in harness.truth.all("Node")}
    candidates = [{"name": name, "uid": uids[name]} for name in nodes]
    ref = DISRUPTIONS.ref("c")
    body = {"metadata": {"name": "c"}, "spec": {"method": method, "nodes": candidates}}
    harness.write_as(
        "unmoor-a", ApiCall("create", ref, body=body), lambda: harness.server.create(ref, body)
    )


def annotate_for_other_command(harness: InvariantHarness, name: str) -> None:
    metadata = {"annotations": {names.DISRUPTION: "another"}}
    harness.server.patch(NODES.ref(name), {"metadata": metadata})


HALF_AN_HOUR: JSON = {"nodes": "0", "schedule": "0 * * * *", "duration": "30m"}


def test_command_over_budget_is_reported() -> None:
    harness = InvariantHarness()
    set_budgets(harness, {"nodes": "1"})
    disrupt(harness, "a", "b")

    assert harness.messages_for(BUDGET) == [
        (
            "the command disrupts 2 nodes of default for Empty with 0 already disrupting, but the "
            "budget allows 1"
        ),
    ]


def test_disrupting_nodes_count_against_the_budget() -> None:
    harness = InvariantHarness()
    set_budgets(harness, {"nodes": "50%"})
    annotate_for_other_command(harness, "b")
    harness.start_node_deletion("c")
    disrupt(harness, "a", method="consolidation")

    assert harness.messages_for(BUDGET) == [
        (
            "the command disrupts 1 nodes of default for Empty with 2 already disrupting, but the "
            "budget allows 2"
        ),
    ]


def test_active_scheduled_budget_applies() -> None:
    harness = InvariantHarness()
    set_budgets(harness, HALF_AN_HOUR)
    disrupt(harness, "a")

    assert harness.messages_for(BUDGET) == [
        (
            "the command disrupts 1 nodes of default for Empty with 0 already disrupting, but the "
            "budget allows 0"
        ),
    ]


@pytest.mark.parametrize(
    "budget",
    [
        {"nodes": "1"},
        {"nodes": "1%"},
        {"nodes": "0", "reasons": ["Underutilized"]},
        {**HALF_AN_HOUR, "schedule": "20 * * * *"},
        {**HALF_AN_HOUR, "duration": "2m"},
    ],
)
def test_command_within_budget_is_not_reported(budget: JSON) -> None:
    harness = InvariantHarness()
    set_budgets(harness, budget)
    disrupt(harness, "a")

    assert harness.messages_for(BUDGET) == []


def test_disruption_unknown_to_the_process_does_not_count() -> None:
    harness = InvariantHarness()
    set_budgets(harness, {"nodes": "1"})
    advance_time(harness)
    harness.time_s -= LONG_S - 1.0
    annotate_for_other_command(harness, "b")
    harness.time_s -= LONG_S
    disrupt(harness, "a")

    assert harness.messages_for(BUDGET) == []


@pytest.mark.parametrize(
    ("nodes", "ago_s", "is_reported"),
    [
        pytest.param("ab", 1.0, False, id="pod just arrived"),
        pytest.param("ab", LONG_S, False, id="pod arrived long ago"),
        pytest.param("", LONG_S, True, id="no pod"),
    ],
)
def test_budget_reason_is_ambiguous_when_a_pod_just_arrived(
    nodes: str, ago_s: float, *, is_reported: bool
) -> None:
    harness = InvariantHarness()
    set_budgets(harness, {"nodes": "1", "reasons": ["Empty"]})
    for name in nodes:
        add_pod(harness, f"on-{name}", on=name)
    harness.time_s -= LONG_S - ago_s
    disrupt(harness, "a", "b", method="consolidation")

    expected = [
        (
            "the command disrupts 2 nodes of default for Empty with 0 already disrupting, but the "
            "budget allows 1"
        )
    ]
    assert harness.messages_for(BUDGET) == expected * is_reported


# Workload cooldown.


def evict_workload_pod(
    harness: InvariantHarness, method: str, phase: str = "Deleting", stranded: JSON | None = None
) -> None:
    """Evict a pod of the workload from node b, for an earlier command in this phase."""
    create_ready_node(harness, "b")
    add_pod(harness, "q", on="b")
    node = harness.truth.get("Node", "b")
    assert node is not None
    candidates = [{"name": "b", "uid": node["metadata"]["uid"]}]
    spec = {"method": method, "nodes": candidates}
    harness.server.create(DISRUPTIONS.ref("b"), {"metadata": {"name": "b"}, "spec": spec})
    harness.server.patch(NODES.ref("b"), {"metadata": {"annotations": {names.DISRUPTION: "b"}}})
    patch = {"status": {"phase": phase}}
    harness.server.patch(DISRUPTIONS.ref("b"), patch, subresource="status")
    ref = PODS.ref("q", "default")
    call = ApiCall("create", ref, "eviction")
    harness.write_as("unmoor-a", call, lambda: harness.server.delete(ref))
    done = {"status": {"phase": "Succeeded", "homeless": stranded or {}}}
    harness.server.patch(DISRUPTIONS.ref("b"), done, subresource="status")


def replace_node(harness: InvariantHarness) -> None:
    """Replace node a, which has a pod of the workload."""
    create_ready_node(harness)
    add_pod(harness)
    advance_time(harness)
    delete_for_command(harness)


def test_replacement_within_cooldown_is_reported() -> None:
    harness = InvariantHarness()
    evict_workload_pod(harness, "emptiness")
    replace_node(harness)

    assert harness.messages_for(COOLDOWN) == ["the workload of pod p was already moved at t=0s"]


def test_eviction_after_user_deletion_starts_no_cooldown() -> None:
    harness = InvariantHarness()
    evict_workload_pod(harness, "consolidation", phase="Launching")
    replace_node(harness)

    assert harness.messages_for(COOLDOWN) == []


def test_workload_may_move_again_after_the_cooldown() -> None:
    harness = InvariantHarness()
    evict_workload_pod(harness, "consolidation")
    harness.time_s += 1800.0
    replace_node(harness)

    assert harness.messages_for(COOLDOWN) == []


def test_deleting_the_disruption_clears_its_cooldown() -> None:
    harness = InvariantHarness()
    evict_workload_pod(harness, "consolidation")
    harness.server.delete(DISRUPTIONS.ref("b"))
    replace_node(harness)

    assert harness.messages_for(COOLDOWN) == []


@pytest.mark.parametrize(("later_s", "count"), [(LONG_S, 1), (1800.0, 0)])
def test_moving_a_workload_that_found_no_room_is_reported(later_s: float, count: int) -> None:
    harness = InvariantHarness()
    evict_workload_pod(
        harness, "consolidation", phase="Deleting", stranded={"web-uid": "default/r"}
    )
    harness.time_s += later_s
    replace_node(harness)

    assert len(harness.messages_for("consolidation-does-not-oscillate")) == count


# Cost.


def replace_type(harness: InvariantHarness, old_type: str, new_type: str) -> None:
    """Replace a node of one type with another, up to validation."""
    create_ready_node(harness, instance_type=old_type)
    create_command(harness)
    create_replacement(harness)
    harness.launched("m", cpu="4")
    create_instance(harness, "m")
    spec = {"instanceType": new_type, "zone": "test-zone-1", "capacityType": "on-demand"}
    harness.server.patch(INSTANCES.ref("m"), {"spec": spec})
    initialize_replacement(harness)
    ref = DISRUPTIONS.ref("c")
    phase = {"status": {"phase": "Deleting"}}
    harness.write_as(
        "unmoor-a",
        ApiCall("patch", ref, "status"),
        lambda: harness.server.patch(ref, phase, subresource="status"),
    )


def test_cheaper_replacement_is_not_reported() -> None:
    harness = InvariantHarness()
    replace_type(harness, DEFAULT_TYPE, SMALL_TYPE)

    assert harness.messages_for(COST) == []


@pytest.mark.parametrize("instance_type", [SMALL_TYPE, DEFAULT_TYPE])
def test_replacement_that_is_not_cheaper_is_reported(instance_type: str) -> None:
    harness = InvariantHarness()
    replace_type(harness, SMALL_TYPE, instance_type)

    [message] = harness.messages_for(COST)
    assert message.startswith("the nodes add ")


@pytest.mark.parametrize(("usd_per_h", "count"), [(0.0001, 0), (100, 1)])
def test_replacing_a_prepaid_node_is_reported(usd_per_h: float, count: int) -> None:
    harness = InvariantHarness()
    data = {commitments.SETTING: f"{commitments.HEADER}\ncompute,,,,{usd_per_h},0.3,"}
    harness.server.create(*settings_config_map("settings", "default", data))
    replace_type(harness, DEFAULT_TYPE, SMALL_TYPE)

    assert len(harness.messages_for("no-committed-bill-rises")) == count


def test_unknown_price_is_reported() -> None:
    harness = InvariantHarness()
    replace_type(harness, DEFAULT_TYPE, "no-such-type")

    assert harness.messages_for(COST) == ["the price of a node or replacement is unknown"]
