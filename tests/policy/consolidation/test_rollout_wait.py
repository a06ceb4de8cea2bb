"""Consolidation moves no pod shortly before a rollout goes on, unless that is held for long."""

import pytest
from msgspec.structs import replace

from tests.support.app import kubectl_dumps, rollouts, v1_dumps
from tests.support.builders import at, condition, disruption, replace_fields
from tests.support.policy.priced_cluster import (
    SMALL,
    consolidate,
    consolidating_pool,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    pod,
)
from tests.support.policy.rolling_replacement import due_node
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import with_meta
from unmoor.model.core.taint import LESS_PREFERRED, SOFT_TAINT, Toleration
from unmoor.model.disruption import DisruptionPhase, Health, HealthResult, ReplacementSpec
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import Budget, with_disruption
from unmoor.model.kinds import to_core
from unmoor.policy.drift import rollout
from unmoor.steps.verdict import Method, Reason

READY = {"status__conditions": (condition("Ready", "True"),)}


def node_pool(name, budget="100%"):
    pool = replace(to_core(consolidating_pool(name)), origin=Origin.NODE_POOL)
    return with_disruption(pool, budgets=(Budget(nodes=budget),))


def propose(*extra, budget="100%", health=None, annotations=None, bake_s=180.0):
    """The canary of pool ``default`` has just ended. Only its drifted node has room for db-1."""
    pool = node_pool("default", budget)
    canary = replace_fields(
        disruption("canary", method="drift", phase=DisruptionPhase.SUCCEEDED),
        metadata__creation_timestamp=at(-200),
        spec__revisions={"default": rollout.get_revision(make_context(pool).view, pool)},
        spec__replacements=(ReplacementSpec("m-new", "default"),),
        status__finished_at=at(-10),
        status__health={"default": Health(health, "why")} if health else {},
    )
    old, old_claim = due_node("old", Method.DRIFT)
    annotations = old.metadata.annotations | (annotations or {})
    return consolidate(
        (pool, canary, with_meta(old, annotations=annotations), old_claim),
        pod("api-1", "old", "100m"),
        (*node("new", SMALL), replace_fields(pod("web-1", "new", "1800m"), **READY)),
        (node_pool("other"), *node("b", node_pool="other"), pod("db-1", "b")),
        *extra,
        settings=Settings(drift_bake_time_s=bake_s),
    )


def test_pods_of_another_pool_stay_during_the_bake_time():
    proposal = propose()

    assert proposal.command is None
    verdict = get_verdict(proposal, "b")
    assert verdict.reason is Reason.ROLLOUT_WAITING
    assert verdict.message.startswith("its pods could have to move twice, since the rollout of")
    assert "until" in verdict.evidence


def test_an_empty_node_still_goes_during_the_bake_time():
    assert disrupted_nodes(propose(node("empty", node_pool="other"))) == ["empty"]


@pytest.mark.parametrize(
    "hold",
    [
        {"budget": "0"},
        {"health": HealthResult.POD_NOT_READY},
        {"annotations": {names.DO_NOT_DISRUPT: "true"}},
        {"bake_s": 7200.0},
    ],
    ids=["budget of zero", "halt", "protected node", "long bake time"],
)
def test_a_drifted_node_that_stays_for_long_takes_pods(hold):
    proposal = propose(**hold)

    assert disrupted_nodes(proposal) == ["b"]
    assert set(proposal.command.plan.placements.values()) == {"old"}


def test_pods_that_cannot_land_on_drifted_nodes_move_during_the_bake_time():
    selecting = replace_fields(pod("db-2", "c"), spec__node_selector={names.NODE_POOL: "other"})

    assert disrupted_nodes(propose(node("c", node_pool="other"), selecting)) == ["c"]


@pytest.mark.parametrize(
    ("selector", "command"), [({}, ""), ({names.NODE_POOL: "other"}, "consolidation/replace c")]
)
def test_a_running_rollout_holds_only_pods_that_could_land_in_its_pool(selector, command):
    running = rollouts.drift_command("drift-1", phase="Deleting")
    running["spec"]["concurrent"] = True
    snapshot = kubectl_dumps.load_snapshot(
        *(v1_dumps.node_pool(), running, *rollouts.busy_node("a")),
        *(v1_dumps.node_pool("other"), *v1_dumps.member("c", pool_name="other")),
        kubectl_dumps.pod("db", "c", nodeSelector=selector),
    )

    assert kubectl_dumps.first_command(snapshot) == command


@pytest.mark.parametrize(
    ("budget", "has_deadline", "has_other_room", "is_kept"),
    [
        ("1", False, False, True),
        ("1", True, True, True),
        ("1", False, True, False),
        ("0", False, False, False),
    ],
)
def test_pods_do_not_return_to_a_drifted_node_of_their_pool(
    budget, has_deadline, has_other_room, is_kept
):
    pool = with_disruption(
        node_pool("default"), budgets=(Budget(nodes=budget, reasons=("Drifted",)),)
    )
    protected = {names.DO_NOT_DISRUPT: "true"}
    waiting = {names.WAITING_SINCE: at(-60).isoformat()} if has_deadline else {}
    old, claim = due_node("old", Method.DRIFT)
    other, other_claim = node("other", SMALL)
    proposal = consolidate(
        (pool, with_meta(old, annotations=old.metadata.annotations | waiting), claim),
        (with_meta(other, annotations=other.metadata.annotations | protected), other_claim),
        replace_fields(pod("api-1", "old", "100m"), spec__scheduler_name="custom"),
        pod("db-1", "other", "500m" if has_other_room else "1800m"),
        (*node("new", SMALL), pod("web-1", "new", "1")),
    )

    assert (proposal.command is None) is is_kept
    assert (get_verdict(proposal, "new").reason is Reason.DRIFTED_TARGET) is is_kept


@pytest.mark.parametrize(
    ("other_cpus", "tolerations", "is_kept"),
    [
        (("500m", "500m"), (), False),
        (("1800m", "1800m"), (), True),
        (("500m",), (), True),
        (("500m", "500m"), (Toleration(operator="Exists", effect="PreferNoSchedule"),), True),
    ],
    ids=["other room", "no other room", "taint would be lifted", "tolerated taint"],
)
def test_a_soft_taint_keeps_pods_off_a_drifted_node_with_a_deadline(
    other_cpus, tolerations, is_kept
):
    protected = {names.DO_NOT_DISRUPT: "true"}
    others = [
        (*node(f"other-{i}", SMALL, annotations=protected), pod(f"db-{i}", f"other-{i}", cpu))
        for i, cpu in enumerate(other_cpus)
    ]
    old, claim = due_node("old", Method.DRIFT, taints=(LESS_PREFERRED, SOFT_TAINT))
    waiting = {names.WAITING_SINCE: at(-60).isoformat()}
    proposal = consolidate(
        (node_pool("default"), with_meta(old, annotations=old.metadata.annotations | waiting)),
        claim,
        replace_fields(pod("api-1", "old", "100m"), spec__scheduler_name="custom"),
        *others,
        node("new", SMALL),
        replace_fields(pod("web-1", "new", "1"), spec__tolerations=tolerations),
    )

    assert disrupted_nodes(proposal) == ([] if is_kept else ["new"])
    assert (get_verdict(proposal, "new").reason is Reason.DRIFTED_TARGET) is is_kept
    assert is_kept or "old" not in proposal.command.plan.placements.values()


def test_no_saving_depends_on_a_drifted_node_that_is_protected():
    old, claim = due_node("old", Method.DRIFT)
    annotations = old.metadata.annotations | {names.DO_NOT_DISRUPT: "true"}

    proposal = consolidate(
        (node_pool("default"), with_meta(old, annotations=annotations), claim),
        (*node("new", SMALL), pod("web-1", "new", "1")),
    )

    assert proposal.command is None
    assert get_verdict(proposal, "new").reason is Reason.DRIFTED_TARGET
