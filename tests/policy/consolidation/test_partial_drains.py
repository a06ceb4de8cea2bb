"""Tests for the verification, prediction and validation of removals that make room first."""

import msgspec
import pytest
from msgspec.structs import replace

from tests.support.builders import moment, owner, pdb
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import consolidating_pool, make_context, node
from tests.support.policy.ready_pods import patch, ready
from unmoor.drain.facts.movable_pods import find_obstacle
from unmoor.engine.results import NewNodeClaim
from unmoor.lifecycle.disruption.cleanup import find_prunable
from unmoor.lifecycle.disruption.record import build_create_effect
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import Disruption, DisruptionPhase, DisruptionStatus
from unmoor.model.moment import HOUR
from unmoor.policy.commands.partial_drains import build_status
from unmoor.policy.commands.validation import validate_command
from unmoor.policy.consolidation import repack_types
from unmoor.policy.consolidation.evaluation import check_drain, get_worth, verify
from unmoor.policy.consolidation.partial_drains import list_movable, to_records
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.cost.balanced import check_balance
from unmoor.policy.cost.horizon import MAX_H, MIN_H
from unmoor.policy.cost.objective import Objective
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.policy.selection.availability import Availability, get_worth_factor
from unmoor.policy.types import Candidate, Command
from unmoor.steps.verdict import Method, Reason

ON = Settings()
FOUR = instance_type("four", cpu=4, memory_gib=16, pods=100, price=0.4)
TWO = instance_type("two", cpu=2, memory_gib=8, pods=100, price=0.1)
OTHER_TWO = instance_type("other-two", cpu=2, memory_gib=8, pods=100, price=0.11)
WEB, BIG = ("shop", "web-1"), ("shop", "big-1")
PHASES = [DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING]


def cluster(*extra, settings=ON, after_s=0.0, **changes):
    """The pod of node a fits on node b once web-1 has moved from there to node c."""
    objects = {name: node(name, FOUR) for name in "abc"} | {
        "big": ready("big-1", "a", "3"),
        "web": ready("web-1", "b"),
        "db": ready("db-1", "b"),
        "sibling": ready("web-2", "c"),
        "cache": ready("cache-1", "c", "2"),
    }
    objects, types = (objects | changes).values(), (FOUR, TWO, OTHER_TWO)
    return make_context(*objects, *extra, types=types, settings=settings, after_s=after_s)


def candidate(ctx, name, *only):
    view, found = ctx.view, ctx.view.node(name)
    pods = tuple(p for p in view.pods_on(name) if not only or p.name in only)
    return Candidate(found, view.node_claim_for_node(found), view.node_pool("default"), pods)


def verify_repack(ctx, nodes, drained, claims):
    return verify(
        ctx, Suggestion(nodes, is_repack=True, replacements=claims, partly_drained=drained)
    )


def make_room(ctx, node_claims=()):
    return verify_repack(ctx, [candidate(ctx, "a")], [candidate(ctx, "b", "web-1")], node_claims)


def small_replacement(ctx):
    requirements = ctx.simulation.get_template("default").requirements
    claim = NewNodeClaim(
        name="",
        node_pool="default",
        requirements=requirements,
        instance_types=("two",),
        requests={},
        pods=(),
    )
    return repack_types.add_pinned(ctx.simulation, (), [claim], Availability(ctx, ["a"]))


def store(ctx, removal, phase, **status):
    nodes = tuple(c.identity for c in removal.nodes)
    command = Command(
        method=Method.CONSOLIDATION, reason="", nodes=nodes, plan=removal.plan, is_repack=True
    )
    stored = msgspec.convert(build_create_effect(ctx.view, command, ctx.moment).body, Disruption)
    spec = replace(stored.spec, partial_drains=to_records(removal))
    return replace(stored, spec=spec, status=DisruptionStatus(phase=phase, **status))


def validate(ctx, command):
    return validate_command(ctx.for_command(command), command, [candidate(ctx, "a")])


def movable(ctx, name="b"):
    return [p.name for p in list_movable(ctx, candidate(ctx, name))]


FILLER = ready("filler-1", "c")


@pytest.mark.parametrize("simulate_drains", [True, False])
def test_a_small_pod_makes_room_for_a_large_one(simulate_drains):
    ctx = cluster(settings=replace(ON, simulate_drains=simulate_drains))
    removal = make_room(ctx)
    [record] = to_records(removal)

    assert verify_repack(ctx, removal.nodes, (), ()).reason is Reason.PODS_UNSCHEDULABLE
    assert [*removal.plan.placements.items()] == [(WEB, "c"), (BIG, "b")]
    assert (removal.is_repack, removal.saving_usd_per_h) == (True, 0.4)
    assert (record.node.name, *record.pods, *record.room_for) == ("b", "shop/web-1", "shop/big-1")
    assert check_drain(ctx, removal) is None


def test_the_evicted_pod_cannot_use_a_node_of_the_command():
    assert make_room(cluster(FILLER)).message.startswith("pod shop/web-1 would no longer fit")
    assert "web-1 would stay Pending" in check_drain(cluster(FILLER), make_room(cluster())).message


def test_a_pod_with_a_required_spread_makes_no_room():
    spread = {
        "maxSkew": 1,
        "topologyKey": names.ZONE,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }
    web = patch(ready("web-1", "b"), spec={"topologySpreadConstraints": [spread]})
    ctx = cluster(web=web, c=node("c", FOUR, labels={names.ZONE: "test-zone-2"}))

    assert "it has a required pod affinity or topology spread" in make_room(ctx).message


def test_the_evicted_pod_may_move_to_a_replacement_with_a_choice_of_types():
    ctx = cluster(FILLER)
    removal = make_room(ctx, small_replacement(ctx))
    [claim] = removal.plan.node_claims
    drain = Drain(["a"], removal.plan, is_repack=True, partial_drains=to_records(removal))
    placed = predict_drain(ctx, drain).placed

    assert (claim.pods, claim.instance_types) == ((WEB,), ("two", "other-two"))
    assert check_drain(ctx, removal) is None
    assert ([*placed.placements], placed.node_claims) == ([WEB, BIG], (claim,))
    assert validate(cluster(FILLER), store(ctx, removal, DisruptionPhase.PENDING)) is None


def test_a_partial_drain_whose_node_receives_nothing_is_dropped():
    extra = (node("d", FOUR), ready("api-1", "d", "500m"))
    ctx = cluster(*extra, db=ready("db-1", "b", "3"), web=ready("web-1", "b", "100m"))
    removal = make_room(ctx)

    assert (removal.partly_drained, removal.plan.placements) == ((), {BIG: "d"})
    assert validate(ctx, store(ctx, removal, DisruptionPhase.PENDING)) is None


def test_a_spot_node_is_removed_but_not_replaced():
    ctx = cluster(a=node("a", FOUR, kind=names.SPOT))

    assert "spotToSpot is off" in make_room(ctx, small_replacement(ctx)).message
    assert validate(ctx, store(ctx, make_room(ctx), DisruptionPhase.PENDING)) is None


def test_the_saving_must_also_repay_the_evictions_that_make_room():
    ctx = cluster(settings=replace(ON, repack_min_saving_per_pod=0.15))
    costly = cluster(settings=replace(ON, repack_min_saving_per_pod=0.25))
    removal = make_room(ctx)

    assert get_worth_factor(ctx, removal) == pytest.approx(0.95), "both replicas end on node c"
    assert get_worth(ctx, removal) == pytest.approx((0.4 - 2 * 0.15) * MAX_H * 0.95)
    assert make_room(costly).reason is Reason.LOW_SAVINGS_OR_COOLDOWN


def test_the_balance_counts_the_evictions_that_make_room():
    ctx = cluster(settings=replace(ON, balanced_factor=1.0))

    assert not check_balance(ctx, [candidate(ctx, "a")], 0.4)
    assert "disrupt 40.0% of its pods" in make_room(ctx).message


def test_pods_that_may_each_leave_may_not_always_leave_together():
    budget = pdb("web", namespace="shop", allowed=1, selector={"app": "web"})
    for extra, cause in ((), "no serving replica"), ((budget, ready("web-3", "a")), "PDB shop/web"):
        ctx = cluster(extra)
        both = [candidate(ctx, "b", "web-1"), candidate(ctx, "c", "web-2")]

        assert movable(ctx, "b") + movable(ctx, "c") == ["web-1", "web-2"]
        assert cause in verify_repack(ctx, [candidate(ctx, "a")], both, ()).message


@pytest.mark.parametrize(
    ("part", "fields", "cause"),
    [
        ("spec", {"volumes": [{"name": "v", "configMap": {"name": "web"}}]}, ""),
        ("spec", {"volumes": [{"persistentVolumeClaim": {"claimName": "v"}}]}, "volume"),
        ("spec", {"volumes": [{"emptyDir": {}}]}, "volume"),
        ("spec", {"tolerations": [{"operator": "Exists"}]}, "tolerations"),
        ("spec", {"tolerations": [{"key": names.MAKING_ROOM, "operator": "Exists"}]}, "return"),
        ("spec", {"priorityClassName": "system-cluster-critical"}, "critical"),
        ("spec", {"terminationGracePeriodSeconds": 600}, "to terminate"),
        ("metadata", {"ownerReferences": []}, "no ReplicaSet"),
        (
            "metadata",
            {"ownerReferences": [msgspec.to_builtins(owner("StatefulSet", "web"))]},
            "no ReplicaSet",
        ),
        ("metadata", {"labels": {names.COSCHEDULING_GROUP: "web"}}, "gang"),
        ("status", {"conditions": []}, "not ready"),
    ],
)
def test_only_a_stateless_replica_is_movable(part, fields, cause):
    web = patch(ready("web-1", "b"), **{part: fields})
    ctx = cluster(web=web)

    obstacle = find_obstacle(ctx.view, web, ctx.moment)
    assert cause in obstacle if cause else obstacle is None
    assert movable(ctx) == ([] if cause else ["web-1"])


@pytest.mark.parametrize(
    "changes",
    [
        {"sibling": ()},
        {"sibling": ready("web-2", "b")},
        {"budget": pdb("web", namespace="shop", allowed=0, selector={"app": "web"})},
        {"settings": replace(ON, consolidation_order="fewest-pods")},
        {"settings": replace(ON, repack=False)},
    ],
)
def test_the_workload_and_the_settings_can_keep_a_pod(changes):
    ctx = cluster(**changes)

    assert movable(ctx) == []
    assert make_room(ctx).reason is Reason.VALIDATION_FAILED


def test_a_command_that_removed_no_node_is_not_repeated_during_the_backoff():
    ctx, settings = cluster(), replace(ON, disruption_history_limit=0)
    early = store(ctx, make_room(ctx), DisruptionPhase.CANCELLED, finished_at=moment().wall)
    begun = build_status(ctx.view, early, ctx.moment)
    failed = replace(early, status=replace(early.status, partial_drain=begun))
    during, later, after = (
        cluster(failed, ready("db-2", "c", "0"), settings=settings, after_s=after_s)
        for after_s in (HOUR - 1, 6 * HOUR - 1, 6 * HOUR + 1)
    )

    assert movable(cluster(early)) == ["web-1"]
    assert (movable(during, "b"), movable(during, "c")) == ([], ["db-2"])
    assert "web-1" in movable(later)
    assert make_room(later).reason is Reason.VALIDATION_BACKOFF
    assert not find_prunable(later.view, later.moment)
    assert make_room(after).partly_drained
    assert find_prunable(after.view, after.moment)


@pytest.mark.parametrize("phase", PHASES)
def test_validation_counts_the_listed_pods_that_are_still_on_their_node(phase):
    ctx, successor = cluster(), ready("web-3", "c")
    command = store(ctx, make_room(ctx), phase)
    stopping = patch(ready("web-1", "b"), metadata={"deletionTimestamp": moment(30).wall})

    assert validate(cluster(), command) is None
    assert validate(cluster(successor, web=stopping), command) is None
    assert validate(cluster(web=successor), command) is None
    assert validate(cluster(FILLER), command)
    assert validate(cluster(ready("new-1", "b"), web=successor), command)
    assert "no longer have to move" in validate(cluster(big=ready("new-1", "a")), command).message


@pytest.mark.parametrize(
    ("policy", "hours"), [("Balanced", MIN_H), ("WhenEmptyOrUnderutilized", MAX_H)]
)
def test_a_balanced_pool_pays_the_busy_price_for_a_move(policy, hours):
    pool = consolidating_pool()
    disruption = replace(pool.spec.disruption, consolidation_policy=policy)
    pool = replace(pool, spec=replace(pool.spec, disruption=disruption))
    ctx = cluster(pool)
    objective, source = Objective(ctx), candidate(ctx, "b")
    costs = {p.name: objective.get_pod_move_cost(source, p) for p in source.pods}

    assert costs["db-1"] == costs["web-1"] > 0
    assert sum(costs.values()) == pytest.approx(objective.get_move_cost([source], is_repack=True))
    assert objective.get_horizon_h([source]) == pytest.approx(hours)
