"""Tests which nodes are consolidated, their replacements, and the verdicts for others."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support import builders
from tests.support.builders import at, pdb
from tests.support.engine.states import instance_type
from tests.support.lifecycle.pending_pods import ANTI_AFFINITY, pending_pod
from tests.support.policy.priced_cluster import (
    EXHAUSTED_PDB,
    LARGE,
    MEDIUM,
    SMALL,
    consolidate,
    consolidate_two_nodes,
    consolidating_pool,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    pod,
    replacement_types,
)
from tests.support.pool_kinds import BOTH_KINDS, NODE_POOL_ONLY
from unmoor.model import names
from unmoor.model.config.settings import LEAST_COST, Settings
from unmoor.model.disruption import DisruptionPhase, MovedOwner
from unmoor.model.karpenter.node_claim import NodeClaimRequirement
from unmoor.model.karpenter.node_pool import with_claim_spec
from unmoor.policy.consolidation import karpenter_rules, validation, verdicts
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.selection import eligibility
from unmoor.steps.verdict import Method, Reason

pytestmark = BOTH_KINDS

# Replacement.


def test_expensive_node_is_replaced_by_cheaper_one() -> None:
    """Covers T007."""
    proposal = consolidate(node("a"), pod("web-1", "a"))

    assert disrupted_nodes(proposal) == ["a"]
    assert replacement_types(proposal) == [("small", "medium")]
    assert proposal.command is not None
    assert proposal.command.action == "consolidation/replace"
    assert proposal.command.saving_usd_per_h == pytest.approx(1.5)


def test_node_pool_without_types_does_not_block_replacement() -> None:
    """Covers T008."""
    other = consolidating_pool("other", requirements=[{"key": "x.y/z", "operator": "Exists"}])

    assert disrupted_nodes(
        consolidate(consolidating_pool(), other, node("a"), pod("web-1", "a"))
    ) == ["a"]


def test_exhausted_pdb_blocks_node(
    pool_kind,
) -> None:
    """Covers T009."""
    proposal = consolidate(node("a"), *(pod(f"web-{i}", "a") for i in range(3)), EXHAUSTED_PDB)

    assert disrupted_nodes(proposal) == []
    verdict = get_verdict(proposal, "a")
    assert (verdict.reason, verdict.event) == (Reason.PDB_BLOCKED, "Unconsolidatable")  # R10
    assert verdict.message == "pdb shop/held prevents pod evictions"
    assert [ref.kind for ref in verdict.also_publish_on] == [pool_kind.terms.claim_kind]


def test_pdb_in_other_namespace_does_not_block() -> None:
    """Covers T011."""
    elsewhere = pdb("held", namespace="other", allowed=0, selector={"app": "web"})

    assert disrupted_nodes(consolidate(node("a"), pod("web-1", "a"), elsewhere)) == ["a"]


def test_do_not_consolidate_node_receives_pods() -> None:
    """Covers T012."""
    protected = node("b", annotations={names.DO_NOT_CONSOLIDATE: "true"})

    proposal = consolidate(node("a"), protected, pod("web-1", "a"), pod("api-1", "b"))

    assert disrupted_nodes(proposal) == ["a"]
    assert replacement_types(proposal) == []
    verdict = get_verdict(proposal, "b")
    assert (verdict.reason, verdict.event) == (Reason.DO_NOT_CONSOLIDATE, "Unconsolidatable")


def spot_by_zone(name: str, *prices: float, on_demand: float | None = None) -> Any:
    base = instance_type(name, cpu=32, memory_gib=128, pods=100)
    zones = [("test-zone-1", "spot"), ("test-zone-2", "spot"), ("test-zone-3", "spot")]
    prices_by_offering = [(*key, price) for key, price in zip(zones, prices, strict=False)]
    if on_demand is not None:
        prices_by_offering += [("test-zone-1", "on-demand", on_demand)]
    offerings = tuple(
        builders.replace_fields(
            base.offerings[0], zone=zone, capacity_type=kind, price_usd_per_h=price
        )
        for zone, kind, price in prices_by_offering
    )
    return builders.replace_fields(base, offerings=offerings)


def test_most_expensive_spot_offering_sets_price() -> None:
    """Only a repack can choose the zone of a replacement. Covers T013."""
    current = builders.replace_fields(spot_by_zone("current", on_demand=0.5))
    other = spot_by_zone("other", 1.0, 0.2, 0.4)

    proposal = consolidate(
        node("a", current),
        pod("web-1", "a"),
        types=(current, other),
        settings=Settings(repack=False),
    )

    assert disrupted_nodes(proposal) == []
    verdict = get_verdict(proposal, "a")
    assert (verdict.reason, verdict.event) == (Reason.NOT_CHEAPER, "Unconsolidatable")
    assert verdict.message == (
        "can't replace with a cheaper node; there is no other node for pod shop/web-1"
    )


@NODE_POOL_ONLY
def test_a_spot_replacement_is_limited_to_a_zone_in_which_it_is_cheaper() -> None:
    current, other = spot_by_zone("current", on_demand=0.5), spot_by_zone("other", 1.0, 0.2, 0.4)

    proposal = consolidate(node("a", current), pod("web-1", "a"), types=(current, other))

    assert proposal.command is not None
    [claim] = proposal.command.replacements
    assert claim.requirements.labels()[names.ZONE] == "test-zone-2"


def test_disallowed_offering_is_not_cheaper() -> None:
    """Covers T014."""
    current = spot_by_zone("current", on_demand=0.5)
    other = spot_by_zone("other", 0.2, on_demand=0.6)
    on_demand_only = [{"key": names.CAPACITY_TYPE, "operator": "In", "values": ["on-demand"]}]

    proposal = consolidate(
        consolidating_pool(requirements=on_demand_only),
        node("a", current),
        pod("web-1", "a"),
        types=(current, other),
    )

    assert disrupted_nodes(proposal) == []


# Deletion. The nodes are of the cheapest type, so none is replaced.


def test_node_with_fewest_pods_is_deleted() -> None:
    """Covers T016."""
    proposal = consolidate_two_nodes()

    assert disrupted_nodes(proposal) == ["node2"]
    assert replacement_types(proposal) == []
    assert proposal.command is not None
    assert proposal.command.saving_usd_per_h == pytest.approx(0.1)


def test_pods_can_move_to_unmanaged_node() -> None:
    """Covers T018."""
    unmanaged = builders.node("other", labels={names.NODE_POOL: ""}, is_ours=False)

    proposal = consolidate(
        node("a", SMALL), *(pod(f"web-{i}", "a", "100m") for i in range(3)), unmanaged
    )

    assert disrupted_nodes(proposal) == ["a"]


def test_node_not_blocked_by_pdb_is_deleted() -> None:
    """Covers T019."""
    held = pdb("held", namespace="shop", allowed=0, selector={"app": "api"})

    assert disrupted_nodes(consolidate_two_nodes(held, of_last={"labels": {"app": "api"}})) == [
        "node1"
    ]


def test_do_not_evict_pod_blocks_its_node() -> None:
    """Covers T020."""
    protected = {"annotations": {names.DO_NOT_EVICT: "true"}}

    assert disrupted_nodes(consolidate_two_nodes(of_last=protected)) == ["node1"]


def test_pods_do_not_move_to_uninitialized_node() -> None:
    """Covers T022."""
    uninitialized = node("node1", SMALL, labels={names.INITIALIZED: ""})

    proposal = consolidate_two_nodes(first=uninitialized)

    assert disrupted_nodes(proposal) == []
    verdict = get_verdict(proposal, "node2")
    assert verdict.event == "Unconsolidatable"
    cause = (
        "can't replace with a cheaper node; pod shop/api-3 fits on no other node (node1: "
        "unschedulable (the node is not initialized or not Ready)"
    )
    assert verdict.message == f"{cause}); {verdicts.UNINITIALIZED_HINT}"
    full = consolidate_two_nodes(pod("web-9", "node1", cpu="1800m"), first=uninitialized)
    assert get_verdict(full, "node2").message == f"{cause}, insufficient cpu)"


def test_unschedulable_pending_pod_does_not_block() -> None:
    """C18. Covers T024."""
    assert disrupted_nodes(consolidate_two_nodes(pending_pod("huge", cpu="1000"))) == ["node2"]


def test_pods_pinned_by_selector_block_their_nodes() -> None:
    """Covers T025."""
    proposal = consolidate(
        node("a", SMALL, labels={"example.com/foo": "1"}),
        node("b", SMALL, labels={"example.com/foo": "2"}),
        pod("web-1", "a", spec={"nodeSelector": {"example.com/foo": "1"}}),
        pod("api-1", "b", spec={"nodeSelector": {"example.com/foo": "2"}}),
    )

    assert disrupted_nodes(proposal) == []
    assert "pod shop/web-1" in get_verdict(proposal, "a").message


def test_least_cost_order_prefers_node_expiring_soon() -> None:
    """Covers T026."""
    old = node("node1", SMALL, created_at=at(-2.5))
    new = node("node2", SMALL, created_at=at(-0.5))
    expiring = consolidating_pool(ttlSecondsUntilExpired=3)

    by_cost = consolidate_two_nodes(
        expiring, first=old, second=new, settings=Settings(consolidation_order=LEAST_COST)
    )

    assert disrupted_nodes(by_cost) == ["node1"]
    assert disrupted_nodes(consolidate_two_nodes(expiring, first=old, second=new)) == [
        "node2"
    ]  # R8


def test_anti_affinity_blocks_consolidation() -> None:
    """Covers T028."""
    nodes = [node(name, SMALL) for name in "abc"]
    pods = [pod(f"web-{name}", name, "100m", spec={"affinity": ANTI_AFFINITY}) for name in "abc"]

    assert disrupted_nodes(consolidate(*nodes, *pods)) == []


def test_no_command_or_event_before_instance_types_are_known() -> None:
    ctx = make_context(node("a"), pod("web-1", "a"))
    ctx.view._observations.clear()

    proposal = consolidation_method.propose(ctx)

    assert disrupted_nodes(proposal) == []
    assert (get_verdict(proposal, "a").reason, get_verdict(proposal, "a").event) == (
        Reason.TYPES_UNKNOWN,
        "",
    )


# Multi-node.


def test_three_expensive_nodes_become_one_cheaper() -> None:
    """Covers T037."""
    proposal = consolidate(*(node(n) for n in "abc"), *(pod(f"web{n}-1", n) for n in "abc"))

    assert disrupted_nodes(proposal) == ["a", "b", "c"]
    assert replacement_types(proposal) == [("medium",)]


def test_two_cheapest_nodes_are_not_replaced_by_same_type() -> None:
    """Covers T038."""
    proposal = consolidate_two_nodes()

    assert disrupted_nodes(proposal) == ["node2"]
    assert replacement_types(proposal) == []


def test_subset_is_found_when_no_prefix_is_removable() -> None:
    """The first candidate has a pod that fits nowhere else."""
    stuck = node("a", LARGE, labels={"example.com/disk": "fast"})
    pinned = pod("db-1", "a", spec={"nodeSelector": {"example.com/disk": "fast"}})
    others = [node(name, LARGE) for name in "bcd"]
    pods = [pod(f"{app}{name}-1", name) for name in "bcd" for app in ("web", "api")]

    proposal = consolidate(stuck, pinned, *others, *pods)

    assert disrupted_nodes(proposal) == ["b", "c", "d"]
    assert replacement_types(proposal) == []


# Extensions beyond Karpenter (R6, R9, R16, minimum savings).


def test_disabled_consolidation_does_nothing() -> None:
    """Covers R6."""
    proposal = consolidate(consolidating_pool(consolidation={"enabled": False}), node("a"))

    assert disrupted_nodes(proposal) == []
    assert get_verdict(proposal, "a").reason is Reason.NOT_CONFIGURED
    assert get_verdict(proposal, "a").event == ""  # R10


# T055
def test_empty_nodes_are_deleted_together_and_first() -> None:
    proposal = consolidate(node("a"), node("b"), node("c"), pod("web-1", "c"))

    assert disrupted_nodes(proposal) == ["a", "b"]
    assert proposal.command is not None
    assert proposal.command.reason == "empty"
    assert proposal.command.saving_usd_per_h == pytest.approx(3.2)


def test_spot_node_is_not_replaced() -> None:
    """Covers R9."""
    proposal = consolidate(node("a", kind="spot"), pod("web-1", "a"))

    assert disrupted_nodes(proposal) == []
    assert get_verdict(proposal, "a").reason is Reason.SPOT_TO_SPOT


def test_spot_node_is_deleted_when_pods_fit_elsewhere() -> None:
    """Covers R9."""
    proposal = consolidate(
        node("a", kind="spot"), node("b"), pod("web-1", "a"), pod("api-1", "b", "8")
    )

    assert "a" in disrupted_nodes(proposal)


@pytest.mark.parametrize(("cheaper", "is_disrupted"), [(15, True), (14, False)])
def test_spot_to_spot_needs_fifteen_cheaper_types(cheaper: int, *, is_disrupted: bool) -> None:
    """Covers C06."""
    many = [
        instance_type(f"t{i:02}", cpu=2, memory_gib=8, pods=100, price=0.1) for i in range(cheaper)
    ]
    allowed = Settings(spot_to_spot=True)

    proposal = consolidate(
        node("a", kind="spot"), pod("web-1", "a"), types=(*many, LARGE), settings=allowed
    )

    assert disrupted_nodes(proposal) == (["a"] if is_disrupted else [])
    if not is_disrupted:
        assert "requires 15 cheaper instance types" in get_verdict(proposal, "a").message
        assert "found 14" in get_verdict(proposal, "a").message


def small_types(prefix: str, count: int, **more: Any) -> list[Any]:
    """Return types whose price falls as their number rises."""
    return [
        instance_type(f"{prefix}{i:02}", cpu=2, memory_gib=8, pods=100, price=0.5 - i / 100, **more)
        for i in range(count)
    ]


def consolidate_spot(*types: Any, objects: tuple[Any, ...] = ()) -> Any:
    spot_node = (node("a", kind="spot"), pod("web-1", "a"), *objects)
    return consolidate(*spot_node, types=(*types, LARGE), settings=Settings(spot_to_spot=True))


@pytest.mark.parametrize("spot", [0, 1, 14])
def test_spot_to_spot_does_not_count_on_demand_types(spot: int) -> None:
    on_demand = small_types("o", 20, capacity_types=("on-demand",))
    proposal = consolidate_spot(*on_demand, *small_types("s", spot))

    assert disrupted_nodes(proposal) == []
    assert f"found {spot};" in get_verdict(proposal, "a").message


@pytest.mark.parametrize(("kind", "merged"), [(names.SPOT, ["a", "b"]), (names.ON_DEMAND, [])])
def test_one_cheaper_spot_type_is_enough_to_merge_spot_nodes(kind: str, merged: list[str]) -> None:
    double = instance_type("double", cpu=64, memory_gib=128, price=2.4, capacity_types=(kind,))
    nodes = [(*node(name, kind="spot"), pod(f"{name}-1", name, "20")) for name in "ab"]
    ctx = make_context(*nodes, types=(double, LARGE), settings=Settings(spot_to_spot=True))

    assert sorted(disrupted_nodes(consolidation_method.propose(ctx))) == merged
    as_karpenter = DisruptionContext(ctx.view, ctx.moment, follows_karpenter=True)
    found = karpenter_rules.find_prefix(as_karpenter, [*ctx.candidate_cache.candidates.values()])
    assert sorted(c.node.name for c in (found.nodes if found else ())) == merged


def test_spot_to_spot_counts_types_beyond_the_launch_limit() -> None:
    on_demand = [
        instance_type(f"o{i}", cpu=2, memory_gib=8, price=0.01, capacity_types=("on-demand",))
        for i in range(60)
    ]
    proposal = consolidate_spot(*on_demand, *small_types("s", 15))

    assert replacement_types(proposal) == [tuple(f"s{14 - i:02}" for i in range(15))]


def test_spot_node_is_not_replaced_from_an_on_demand_pool() -> None:
    on_demand = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.ON_DEMAND]}
    pool = consolidating_pool(requirements=[on_demand])
    proposal = consolidate_spot(*small_types("s", 20), objects=(pool,))

    assert disrupted_nodes(proposal) == []
    assert get_verdict(proposal, "a").reason is Reason.SPOT_TO_SPOT


@NODE_POOL_ONLY
@pytest.mark.parametrize(("min_values", "count"), [(2, 15), (17, 17)])
def test_spot_to_spot_launches_from_the_cheapest_types(min_values: int, count: int) -> None:
    flexible = NodeClaimRequirement(names.INSTANCE_TYPE, "Exists", min_values=min_values)
    pool = with_claim_spec(consolidating_pool(), requirements=(flexible,))
    on_demand = small_types("o", 25, capacity_types=("on-demand",))
    proposal = consolidate_spot(*on_demand, *small_types("s", 20), objects=(pool,))

    assert replacement_types(proposal) == [tuple(f"s{19 - i:02}" for i in range(count))]


@pytest.mark.parametrize(("share", "is_disrupted"), [(0.5, True), (0.51, False), (0.0, True)])
def test_replacement_must_reach_min_savings_ratio(share: float, *, is_disrupted: bool) -> None:
    proposal = consolidate(
        node("a", MEDIUM), pod("web-1", "a"), settings=Settings(min_savings_ratio=share)
    )

    assert disrupted_nodes(proposal) == (["a"] if is_disrupted else [])
    if not is_disrupted:
        assert "unmoor.minSavingsRatio (0.51)" in get_verdict(proposal, "a").message


@pytest.mark.parametrize(
    ("after_s", "is_disrupted"),
    [(1_799.0, False), (1_800.0, True), (-1_799.0, False), (-1_800.0, True)],
)
def test_replacement_respects_workload_cooldown(
    pool_kind, after_s: float, *, is_disrupted: bool
) -> None:
    """A Provisioner has this cooldown by default, and a NodePool only if it is set."""
    settings = Settings(
        workload_move_cooldown_s=None if pool_kind.defaults.has_thresholds else 1800
    )
    moved = MovedOwner(kind="ReplicaSet", namespace="shop", name="web", uid="uid-ReplicaSet-web")
    before = builders.disruption(
        "consolidation-1", phase=DisruptionPhase.SUCCEEDED, finished_at=at(0)
    )
    before = builders.replace_fields(
        before, spec=builders.replace_fields(before.spec, moved=(moved,))
    )

    proposal = consolidate(node("a"), pod("web-1", "a"), before, after_s=after_s, settings=settings)

    assert disrupted_nodes(proposal) == (["a"] if is_disrupted else [])
    if not is_disrupted:
        assert (
            "ReplicaSet shop/web was moved by consolidation-1" in get_verdict(proposal, "a").message
        )


@pytest.mark.parametrize("price", [None, 0.0])
def test_node_without_price_is_not_replaced(price: float | None) -> None:
    unknown = instance_type("odd", cpu=32, memory_gib=128, pods=100, price=price)

    proposal = consolidate(node("a", unknown), pod("web-1", "a"), types=(SMALL, unknown))

    assert disrupted_nodes(proposal) == []
    assert get_verdict(proposal, "a").reason is Reason.PRICE_UNKNOWN


@pytest.mark.parametrize("price", [None, 0.0])
def test_type_without_price_is_not_a_replacement(price: float | None) -> None:
    unknown = instance_type("odd", cpu=2, memory_gib=8, pods=100, price=price)

    proposal = consolidate(node("a"), pod("web-1", "a"), types=(unknown, LARGE))

    assert disrupted_nodes(proposal) == []
    assert get_verdict(proposal, "a").reason is Reason.NOT_CHEAPER


def test_validation_fails_after_new_pods_arrive() -> None:
    nodes = (node("a", SMALL), node("b", SMALL))
    before = make_context(*nodes, pod("web-1", "a"), pod("api-1", "b", "100m"))
    assert disrupted_nodes(consolidation_method.propose(before)) == ["a"]

    after = make_context(*nodes, pod("web-1", "a"), pod("api-1", "b", "1800m"))
    scan = eligibility.scan_nodes(
        after.view, Method.CONSOLIDATION, consolidation_method.should_disrupt, after.moment
    )
    selected = [candidate for candidate in scan.candidates if candidate.node.name == "a"]

    command = replace(builders.disruption(), spec=replace(builders.disruption().spec, moved_pods=1))

    verdict = validation.validate(after, command, selected)

    assert verdict is not None
    assert verdict.reason is Reason.PODS_UNSCHEDULABLE
    assert validation.validate(before, command, selected) is None


# Preferences and replacement count.


def test_preferred_anti_affinity_blocks_consolidation() -> None:
    """Consolidation does not relax preferences that the scheduler would."""
    anti_affinity = {
        "podAntiAffinity": {
            "preferredDuringSchedulingIgnoredDuringExecution": [
                {
                    "weight": 1,
                    "podAffinityTerm": {
                        "topologyKey": names.HOSTNAME,
                        "labelSelector": {"matchLabels": {"app": "web"}},
                    },
                }
            ]
        }
    }
    nodes = (node("a", SMALL), node("b", SMALL))
    pods = [pod(f"web-{name}", name, "100m", spec={"affinity": anti_affinity}) for name in "ab"]

    assert disrupted_nodes(consolidate(*nodes, *pods)) == []
    assert disrupted_nodes(
        consolidate(*nodes, *(pod(f"web-{name}", name, "100m") for name in "ab"))
    ) == ["a"]


def test_multiple_replacements_are_rejected() -> None:
    """Several replacements are a repack, which is on by default only for NodePools."""
    pods = [pod(f"web-{number}", "a", spec={"affinity": ANTI_AFFINITY}) for number in range(3)]

    proposal = consolidate(node("a"), *pods, settings=Settings(repack=False))

    assert disrupted_nodes(proposal) == []
    verdict = get_verdict(proposal, "a")
    assert (verdict.reason, verdict.message) == (
        Reason.TOO_MANY_REPLACEMENTS,
        (
            "can't remove without creating 3 nodes; there is no other node for pod shop/web-0, "
            "and 2 more pods cannot move either"
        ),
    )
