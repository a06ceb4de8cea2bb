"""Tests what consolidation of NodePools is worth, and the waves that follow from it."""

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from tests.support.builders import at, disruption, owner, replace_fields
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import (
    MEDIUM,
    SMALL,
    consolidate,
    consolidating_pool,
    disrupted_nodes,
    get_verdict,
    node,
    pod,
    replacement_types,
)
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import ObjectMeta, with_meta
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.disruption import DisruptionPhase, MovedOwner
from unmoor.model.karpenter.node_pool import Budget, with_disruption
from unmoor.steps.verdict import Reason

POOL = consolidating_pool()
RANKED = Settings(soft_taints=True)
WEB = MovedOwner(kind="ReplicaSet", namespace="shop", name="web", uid="uid-ReplicaSet-web")
MOVE = replace_fields(
    disruption("earlier", phase=DisruptionPhase.SUCCEEDED, finished_at=at(0)),
    metadata__creation_timestamp=at(-60),
    spec__moved=(WEB,),
)


def shrink(*others, created_s=-3600, **settings):
    """A smaller node would save 0.1 USD/h, and the only pod costs 0.2 USD/h."""
    web = replace_fields(pod("web-1", "a"), metadata__creation_timestamp=at(created_s))
    return consolidate(POOL, node("a", MEDIUM), web, *others, settings=Settings(**settings))


@pytest.mark.parametrize(("minutes", "removed"), [(0, ["a"]), (28, ["a"]), (29, [])])
def test_a_saving_must_exceed_the_cost_of_its_evictions_and_overlap(minutes, removed):
    assert disrupted_nodes(shrink(eviction_cost_s=60 * minutes)) == removed


def test_the_verdict_names_the_setting_and_the_saving_that_is_needed():
    verdict = get_verdict(shrink(eviction_cost_s=3600), "a")

    assert verdict.reason is Reason.LOW_SAVINGS_OR_COOLDOWN
    assert "save 0.1 USD/h, but moving 1 pod must save 0.205 USD/h" in verdict.message
    assert verdict.evidence["setting"] == "unmoor.evictionCost"


@pytest.mark.parametrize(
    ("created_s", "settings", "removed"),
    [
        (-3600, {"eviction_cost_s": 1500}, ["a"]),
        (-30, {"eviction_cost_s": 1500}, []),
        (-30, {"eviction_cost_s": 300}, ["a"]),
        (-3600, {"workload_move_cooldown_s": 1800}, []),
    ],
)
def test_a_moved_pod_costs_more_and_a_cooldown_holds_only_if_set(created_s, settings, removed):
    assert disrupted_nodes(shrink(MOVE, created_s=created_s, **settings)) == removed


@pytest.mark.parametrize(("other_created_s", "removed"), [(-3600, ["a"]), (-30, [])])
def test_a_moved_pod_needs_a_larger_saving_while_workloads_scale(other_created_s, removed):
    protected = {names.DO_NOT_DISRUPT: "true"}
    other = pod("api-1", "b", "4", owners=(), annotations=protected)
    other = replace_fields(other, metadata__creation_timestamp=at(other_created_s))

    proposal = shrink(MOVE, node("b", MEDIUM), other, created_s=-30, eviction_cost_s=360)

    assert disrupted_nodes(proposal) == removed


@pytest.mark.parametrize(
    ("pod_node", "limit", "waits"), [("a", None, True), ("c", None, False), ("a", 2, False)]
)
@pytest.mark.parametrize("soft_taints", [None, False])
def test_without_the_ranking_a_wave_waits_for_the_pods_of_the_previous_one(
    soft_taints, pod_node, limit, waits
):
    proposal = consolidate(
        with_disruption(POOL, budgets=(Budget(nodes="100%"),)),
        disruption("first", method="consolidation", phase=DisruptionPhase.DELETING),
        node("a", MEDIUM, disruption="first"),
        node("b", MEDIUM),
        node("c", MEDIUM),
        (pod("web-1", "b"), pod("api-1", pod_node), pod("db-1", "c")),
        settings=Settings(soft_taints=soft_taints, max_concurrent_commands=limit),
    )

    assert (proposal.command is None) == waits
    assert (get_verdict(proposal, "b").reason is Reason.COMMAND_RUNNING) == waits


@pytest.mark.parametrize(
    ("draining_s", "balancer_s", "waits"), [(60, 0, True), (120, 0, False), (120, 60, True)]
)
def test_a_slow_drain_does_not_hold_the_next_wave(draining_s, balancer_s, waits):
    first = disruption("first", method="consolidation", phase=DisruptionPhase.DELETING)
    proposal = consolidate(
        with_disruption(POOL, budgets=(Budget(nodes="100%"),)),
        replace_fields(first, status__phase_since=at(-draining_s)),
        (*node("a", MEDIUM, disruption="first"), *node("b", MEDIUM), *node("c", MEDIUM)),
        (pod("web-1", "b"), pod("api-1", "a"), pod("db-1", "c")),
        settings=Settings(load_balancer_wait_s=balancer_s),
    )

    assert (proposal.command is None) == waits


def in_pool(name):
    return {"nodeSelector": {names.NODE_POOL: name}}


@pytest.mark.parametrize(
    ("moving", "own", "removed"),
    [
        (in_pool("default"), in_pool("data"), ["b"]),
        ({}, in_pool("data"), []),
        (in_pool("default"), {}, []),
    ],
)
def test_a_wave_holds_another_pool_only_if_their_pods_can_share_a_node(moving, own, removed):
    proposal = consolidate(
        (POOL, consolidating_pool("data")),
        disruption("first", method="consolidation", phase=DisruptionPhase.DELETING),
        (*node("a", MEDIUM, disruption="first"), pod("api-1", "a", spec=moving)),
        (*node("b", MEDIUM, node_pool="data"), pod("web-1", "b", spec=own)),
    )

    assert disrupted_nodes(proposal) == removed


@pytest.mark.parametrize(
    ("old_pod_ready", "state", "removed"),
    [
        ("True", {}, ["b"]),
        ("False", {}, []),
        ("True", {"waiting": {"reason": "ImagePullBackOff"}}, []),
    ],
)
def test_a_surge_holds_the_next_wave_only_if_one_of_its_pods_fails(old_pod_ready, state, removed):
    first = disruption("first", method="consolidation", phase=DisruptionPhase.DELETING)
    owners = (owner("Deployment", "web"),)
    status = {"conditions": [{"type": "Ready", "status": old_pod_ready}]}
    proposal = consolidate(
        replace_fields(first, spec__moved=(replace(WEB, ready=1),)),
        node("a", MEDIUM, disruption="first"),
        ReplicaSet(
            metadata=ObjectMeta(name="web", namespace="shop", uid=WEB.uid, owner_references=owners)
        ),
        pod(
            "web-1", "a", labels={names.SURGING: "true"}, owners=to_builtins(owners), status=status
        ),
        (*node("b", MEDIUM), pod("api-1", "b")),
        (
            *node("c", SMALL),
            pod("web-2", "c", status={"containerStatuses": [{"name": "main", "state": state}]}),
        ),
    )

    assert disrupted_nodes(proposal) == removed


def test_a_workload_that_found_no_room_is_left_alone():
    stranded = replace_fields(MOVE, status__unschedulable={WEB.uid: "shop/web-7"})

    assert "was unschedulable" in get_verdict(shrink(stranded), "a").message


def test_a_prepaid_node_stays_although_it_has_fewer_pods():
    prepaid = instance_type("prepaid", cpu=4, memory_gib=16, pods=100, price=0.002)
    pods = (pod("web-1", "p"), pod("api-1", "s"), pod("api-2", "s"))

    proposal = consolidate(
        POOL, node("p", prepaid), node("s", MEDIUM), *pods, types=(prepaid, MEDIUM)
    )

    assert (disrupted_nodes(proposal), replacement_types(proposal)) == (["s"], [])


def test_a_node_is_replaced_by_nodes_of_two_weighted_pools():
    def pool(name, weight, *types):
        only = {"key": names.INSTANCE_TYPE, "operator": "In", "values": list(types)}
        return consolidating_pool(name, weight=weight, requirements=[only])

    pools = (pool("small", 10, "small"), pool("default", 1, "medium", "large"))
    pods = (pod("web-1", "a", "1500m"), pod("db-1", "a", "3"))

    proposal = consolidate(*pools, node("a"), *pods)

    assert disrupted_nodes(proposal) == ["a"]
    assert sorted(types[0] for types in replacement_types(proposal)) == ["medium", "small"]


def test_a_wave_fits_the_budget_and_moves_pods_only_to_nodes_that_stay():
    limited = with_disruption(POOL, budgets=(Budget(nodes="2"),))
    nodes = [node(name, SMALL) for name in "abcdefgh"]
    pods = [pod(f"{name}-1", name, "300m") for name in "abcdefgh"]

    command = consolidate(limited, *nodes, *pods, settings=RANKED).command

    assert len(command.nodes) == 2
    assert len(command.next_nodes) >= 3
    assert set(command.plan.placements.values()).isdisjoint(command.next_nodes)


def annotate(annotations):
    return lambda pool: with_meta(pool, annotations=annotations)


def next_nodes_beside(change, *, is_recent=False, node_annotations=None):
    """Return the next nodes of a wave, in the pool "other", which ``change`` has modified."""
    limited = with_disruption(POOL, budgets=(Budget(nodes="2"),))
    other = consolidating_pool("other")
    other = with_disruption(other, budgets=(Budget(nodes="1"),))
    if is_recent:
        other = with_disruption(other, consolidate_after="24h1m")
    nodes = [node(name, SMALL) for name in "abcdefgh"]
    nodes += [node(n, SMALL, node_pool="other", annotations=node_annotations or {}) for n in "stuv"]
    pods = [pod(f"{name}-1", name, "300m") for name in "abcdefghstuv"]

    proposal = consolidate(limited, change(other), *nodes, *pods, settings=RANKED)
    return set(proposal.command.next_nodes) & set("stuv")


@pytest.mark.parametrize(
    ("change", "is_recent"),
    [
        (annotate({names.OBSERVE: "true"}), False),
        (annotate({names.OBSERVE: "true"}), True),
        (annotate({names.PAUSED: "true"}), True),
        (annotate({names.SOFT_TAINTS: "auto"}), False),
        (annotate({names.MAINTENANCE_WINDOWS: '[{"start": "03:17", "end": "03:18"}]'}), False),
        (lambda pool: with_disruption(pool, budgets=(Budget(nodes="0"),)), False),
    ],
)
def test_a_wave_does_not_expect_nodes_to_follow_from_a_pool_on_hold(change, is_recent):
    assert next_nodes_beside(annotate({}), is_recent=is_recent)
    assert not next_nodes_beside(change, is_recent=is_recent)


def test_a_wave_does_not_expect_a_protected_node_to_follow():
    protected = {names.DO_NOT_DISRUPT: "true"}

    assert not next_nodes_beside(annotate({}), is_recent=True, node_annotations=protected)


def test_the_last_wave_keeps_a_node_instead_of_launching_the_same_type():
    nodes = [node(name, SMALL) for name in "abcdefgh"]
    pods = [pod(f"{name}-1", name, "300m") for name in "abcdefgh"]

    proposal = consolidate(POOL, *nodes, *pods, settings=Settings(node_cost_usd_per_h=0.0))

    assert (len(disrupted_nodes(proposal)), replacement_types(proposal)) == (6, [])


def test_with_the_default_node_cost_no_wave_launches_a_type_that_it_removes():
    nodes = [node(name, SMALL) for name in "abcdefgh"]
    pods = [pod(f"{name}-1", name, "300m") for name in "abcdefgh"]

    proposal = consolidate(POOL, *nodes, *pods)

    assert len(disrupted_nodes(proposal)) >= 6
    assert not any(SMALL.name in types for types in replacement_types(proposal))


def test_a_single_replacement_is_not_pinned_to_the_cheapest_zone():
    """One zone would leave the cloud few spot pools to choose from."""
    offerings = tuple(
        replace(o, price_usd_per_h=0.03 if o.zone == "test-zone-1" else 0.05)
        if o.capacity_type == names.SPOT
        else o
        for o in SMALL.offerings
    )
    types = (replace(SMALL, offerings=offerings), MEDIUM)

    command = consolidate(POOL, node("a", MEDIUM), pod("web-1", "a"), types=types).command

    [replacement] = command.replacements
    assert replacement.requirements.labels()[names.CAPACITY_TYPE] == names.SPOT
    assert replacement.requirements.get(names.ZONE).allows("test-zone-2")


@pytest.mark.parametrize(
    ("used", "empty", "removed"), [(SMALL, MEDIUM, []), (MEDIUM, SMALL, ["a"])]
)
def test_pods_move_to_a_waiting_empty_node_only_if_it_is_the_cheaper_one(used, empty, removed):
    other = consolidating_pool("other")
    waiting = (
        with_disruption(other, consolidate_after="9000h"),
        *node("e", empty, node_pool="other"),
    )

    proposal = consolidate(POOL, waiting, node("a", used), pod("web-1", "a"))

    assert disrupted_nodes(proposal) == removed
