"""Tests drain tiers, drain deadlines and PDB lookups."""

from datetime import UTC, datetime
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders import (
    at,
    daemon_pod,
    mirror_pod,
    moment,
    node,
    pdb,
    pod,
    replace_fields,
)
from unmoor.drain.deadlines import drain_deadline
from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.evictions import drain_plan
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.pods import StuckPodTimeouts
from unmoor.model import names
from unmoor.model.core.label_selector import LabelSelector, LabelSelectorRequirement
from unmoor.model.core.meta import Condition
from unmoor.model.core.pdb import PodDisruptionBudget, PodDisruptionBudgetSpec
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View


def pod_names(pods: tuple[Pod, ...]) -> list[str]:
    return [member.name for member in pods]


def make_plan(*pods: Pod, left_s: float | None = None, **overrides: Any) -> drain_plan.DrainPlan:
    deadline = DrainDeadline() if left_s is None else DrainDeadline(at(left_s))
    return drain_plan.plan_drain(
        pods, moment(), timeouts=StuckPodTimeouts(60.0), deadline=deadline, **overrides
    )


WEB = pod("web")
CLUSTER_CRITICAL = pod("dns", priority_class=names.SYSTEM_CLUSTER_CRITICAL)
NODE_CRITICAL = pod("cni", priority_class=names.SYSTEM_NODE_CRITICAL)


@pytest.mark.parametrize(
    ("node_pods", "expected"),
    [
        ([WEB, CLUSTER_CRITICAL, NODE_CRITICAL], ["web"]),
        ([pod("web", gone_by=at(20)), CLUSTER_CRITICAL], []),
        ([pod("web", gone_by=at(-100)), CLUSTER_CRITICAL, NODE_CRITICAL], ["dns"]),
        ([NODE_CRITICAL], ["cni"]),
        ([daemon_pod(), mirror_pod(), pod("done", phase="Failed"), NODE_CRITICAL], ["cni"]),
        ([], []),
    ],
    ids=["workloads", "terminating", "stuck", "node-critical", "ignored", "no pods"],
)
def test_pods_are_evicted_in_tiers(node_pods: list[Pod], expected: list[str]) -> None:
    """E08. Covers R19."""
    assert pod_names(make_plan(*node_pods).to_evict) == expected


def test_abandoned_pods_are_not_waited_for() -> None:
    """Covers R1."""
    plan = make_plan(WEB, NODE_CRITICAL, abandoned=frozenset({WEB.uid}))

    assert pod_names(plan.waiting) == ["cni"]
    assert pod_names(plan.to_evict) == ["cni"]


def test_longest_grace_is_evicted_first_with_deadline() -> None:
    """Covers R19."""
    plan = make_plan(pod("c", grace_s=10), pod("b", grace_s=60), pod("a", grace_s=10), left_s=300)

    assert pod_names(plan.to_evict) == ["b", "a", "c"]


def test_pod_whose_grace_exceeds_deadline_is_evicted_early() -> None:
    """Covers E10."""
    slow = pod("slow", grace_s=600, priority_class=names.SYSTEM_NODE_CRITICAL)

    assert pod_names(make_plan(WEB, slow, left_s=300).to_evict) == ["slow", "web"]


def test_grace_beyond_deadline_is_shortened() -> None:
    """Covers E10."""
    plan = make_plan(
        pod("late", gone_by=at(400), grace_s=400), pod("fits", gone_by=at(302)), left_s=300
    )

    assert pod_names(plan.to_shorten) == ["late"]


@pytest.mark.parametrize(
    ("used_s", "left_s", "expected_s"),
    [(0, 39.5, 39), (45, 39.5, 84), (10, 300, 310), (45, 0.5, 1), (45, -9, 1), (-600, 39, 39)],
)
def test_shortened_grace_includes_time_used(used_s: int, left_s: float, expected_s: int) -> None:
    terminating = pod(gone_by=at(3600 - used_s), grace_s=3600)

    assert drain_plan.get_shortened_grace_s(terminating, left_s, at(0)) == expected_s


@pytest.mark.parametrize(
    ("left_s", "granted_s", "expected"),
    [(20, 85, []), (-1, 85, []), (-3, 85, ["web-1"]), (-3, 1, [])],
)
def test_pod_that_outlives_the_deadline_is_shortened_again(
    left_s: float, granted_s: int, expected: list[str]
) -> None:
    shortened = replace_fields(
        pod(gone_by=at(left_s), grace_s=3600), metadata__deletion_grace_period_seconds=granted_s
    )

    assert pod_names(make_plan(shortened, left_s=left_s).to_shorten) == expected


def test_all_pods_are_force_deleted_at_deadline() -> None:
    """Covers E12."""
    plan = make_plan(WEB, NODE_CRITICAL, pod("going", gone_by=at(1)), left_s=0)

    assert pod_names(plan.to_force_delete) == ["web", "cni"]
    assert plan.to_evict == ()


@pytest.mark.parametrize(
    ("text", "default_s", "expected"),
    [
        ("", None, None),
        ("", 300.0, at(300)),
        ("10m", None, at(600)),
        ("10m", 300.0, at(300)),
        ("1m", 300.0, at(60)),
        ("2024-05-01T12:02:00Z", None, datetime(2024, 5, 1, 12, 2, tzinfo=UTC)),
    ],
)
def test_deadline_from_setting_and_annotation(
    text: str, default_s: float | None, expected: datetime | None
) -> None:
    annotations = {names.DRAIN_DEADLINE: text} if text else {}
    deadline = drain_deadline.get_deadline(
        node(annotations=annotations, deleted_at=at(0)), default_s
    )

    assert deadline.at == expected
    assert deadline.length_s == (None if expected is None else (expected - at(0)).total_seconds())


@pytest.mark.parametrize(
    ("deadline", "seen_s_ago", "left_s"),
    [
        (DrainDeadline(at(200), length_s=600), 0, 300),
        (DrainDeadline(at(-3600), length_s=600), 0, 300),
        (DrainDeadline(at(-3600), length_s=600), 200, 100),
        (DrainDeadline(at(-3600), length_s=600), 900, -600),
        (DrainDeadline(at(-3600), length_s=60), 0, 60),
        (DrainDeadline(at(-3600), length_s=-60), 0, -60),
        (DrainDeadline(at(900), length_s=600), 0, 900),
        (DrainDeadline(at(-3600)), 0, -3600),
    ],
    ids=[
        "clock ahead",
        "clock far ahead",
        "seen earlier",
        "long expired",
        "short deadline",
        "negative length",
        "clock behind",
        "absolute time",
    ],
)
def test_clock_skew_does_not_expire_deadline_early(
    deadline: DrainDeadline, seen_s_ago: float, left_s: float
) -> None:
    now = moment()
    bounded = deadline.with_min_duration(300.0, now.mono - seen_s_ago, now)

    assert bounded.get_remaining_s(now.wall) == left_s


def test_returning_pods_do_not_delay_later_tiers() -> None:
    """Covers R1."""
    critical = pod("dns", priority_class=names.SYSTEM_CLUSTER_CRITICAL)
    returning = pod("stubborn")
    blocked = drain_plan.plan_drain(
        [critical, returning], moment(), timeouts=StuckPodTimeouts(60.0)
    )
    assert pod_names(blocked.to_evict) == ["stubborn"]

    plan = drain_plan.plan_drain(
        [critical, returning],
        moment(),
        timeouts=StuckPodTimeouts(60.0),
        returning=frozenset({returning.uid}),
    )
    assert pod_names(plan.to_evict) == ["dns", "stubborn"]
    assert pod_names(plan.waiting) == ["dns", "stubborn"]


@pytest.mark.parametrize("text", ["soon", "-5m", "2024-05-01T12:02:00"])
def test_invalid_deadline_is_ignored_and_reported(text: str) -> None:
    annotated = node(annotations={names.DRAIN_DEADLINE: text}, deleted_at=at(0))
    deadline = drain_deadline.get_deadline(annotated, None)

    assert deadline.at is None
    assert f'"{text}"' in deadline.problem


def test_extreme_deadline_does_not_overflow() -> None:
    for text in ("9999-12-31T23:59:59-14:00", "0001-01-01T00:00:00+14:00"):
        annotated = node(annotations={names.DRAIN_DEADLINE: text}, deleted_at=at(0))
        deadline = drain_deadline.get_deadline(annotated, 1e12)
        plan = drain_plan.plan_drain(
            [pod("web", gone_by=at(400))],
            moment(),
            timeouts=StuckPodTimeouts(1e12),
            deadline=deadline,
        )

        assert deadline.problem == ""
        assert pod_names(plan.waiting) == ["web"]


def test_pdb_selection() -> None:
    expressions = (LabelSelectorRequirement(key="app", operator="Like"),)
    broken = pdb("broken")
    view = View.from_objects(
        pdb("one"),
        pdb("all", selector={}),
        pdb("other", selector={"app": "other"}),
        pdb("elsewhere", namespace="far"),
    )
    assert [pdb.name for pdb in pdb_checks.get_pdbs(view, pod())] == ["all", "one"]

    view._put(
        type(broken)(
            metadata=broken.metadata,
            spec=type(broken.spec)(selector=LabelSelector(match_expressions=expressions)),
        )
    )
    assert "broken" in [pdb.name for pdb in pdb_checks.get_pdbs(view, pod())]


def test_pdb_index_applies_full_selector() -> None:
    bad = (LabelSelectorRequirement(key="tier", operator="Like"),)
    web = (LabelSelectorRequirement(key="tier", operator="In", values=("web",)),)
    selectors = {
        "both": LabelSelector(match_labels={"app": "web", "tier": "web"}),
        "other-tier": LabelSelector(match_labels={"app": "web", "tier": "db"}),
        "by-expression": LabelSelector(match_expressions=web),
        "by-both": LabelSelector(match_labels={"app": "web"}, match_expressions=web),
        "bad-for-others": LabelSelector(match_labels={"app": "db"}, match_expressions=bad),
        "nobody": None,
    }
    view = View.from_objects(
        *(
            PodDisruptionBudget(
                metadata=pdb(name).metadata, spec=PodDisruptionBudgetSpec(selector=selector)
            )
            for name, selector in selectors.items()
        )
    )
    both = pod(labels={"app": "web", "tier": "web"})
    assert [pdb.name for pdb in pdb_checks.get_pdbs(view, both)] == [
        "bad-for-others",
        "both",
        "by-both",
        "by-expression",
    ]
    assert [pdb.name for pdb in pdb_checks.get_pdbs(view, pod(labels={}))] == ["bad-for-others"]

    narrowed = PodDisruptionBudgetSpec(selector=LabelSelector(match_labels={"app": "db"}))
    view._put(PodDisruptionBudget(metadata=pdb("both").metadata, spec=narrowed))
    assert "both" not in [pdb.name for pdb in pdb_checks.get_pdbs(view, both)]
    db_pod = pod(labels={"app": "db"})
    assert [pdb.name for pdb in pdb_checks.get_pdbs(view, db_pod)] == ["bad-for-others", "both"]


@pytest.mark.parametrize(
    ("pdb", "is_ready", "is_exhausted"),
    [
        (pdb(), True, True),
        (pdb(allowed=1), True, False),
        (pdb(policy="AlwaysAllow"), True, True),
        (pdb(policy="AlwaysAllow"), False, False),
        (pdb(), False, False),
        (pdb(healthy=0), False, True),
    ],
)
def test_pdb_exhaustion(pdb: Any, *, is_ready: bool, is_exhausted: bool) -> None:
    """A PDB that allows no disruption holds ready pods, and unready ones by its policy.

    Covers C01.
    """
    assert pdb_checks.is_pdb_exhausted(pdb, pod(is_ready=is_ready)) == is_exhausted


def test_pdb_message_includes_status() -> None:
    single = pdb_checks.describe_pdb_block(View(), pod(), (pdb(healthy=3, needed=3),))
    multiple = pdb_checks.describe_pdb_block(View(), pod(), (pdb("one"), pdb("two")))

    assert "shop/web: 0 disruptions allowed (3 of 3 pods healthy, 3 needed)" in single
    assert "(shop/one, shop/two)" in multiple


@pytest.mark.parametrize(
    ("healthy", "needed", "ending"),
    [
        (6, 5, "shop/web: waiting for its status to reflect a recent eviction"),
        (5, 5, "(5 of 6 pods healthy, 5 needed); wait for more ready pods"),
        (6, 6, "(6 of 6 pods healthy, 6 needed); add ready pods or relax the PDB"),
    ],
)
def test_pdb_message_advises_a_change_only_if_waiting_cannot_help(
    healthy: int, needed: int, ending: str
) -> None:
    budget = pdb(healthy=healthy, needed=needed)
    budget = replace(budget, status=replace(budget.status, expected_pods=6))

    assert pdb_checks.describe_pdb_block(View(), pod(), (budget,)).endswith(ending)


def test_deadline_is_converted_to_utc() -> None:
    annotated = node(annotations={names.DRAIN_DEADLINE: "2024-05-01T14:02:00+02:00"})
    assert f"{drain_deadline.get_deadline(annotated, None).at:%H:%M}" == "12:02"


@pytest.mark.parametrize("phase", ["Pending", "Running"])
def test_pod_without_conditions_may_be_ready(phase: str) -> None:
    assert pdb_checks.is_blocked_by_pdbs(pod(phase=phase, conditions=()), (pdb(),))


def test_pdb_message_names_the_cause() -> None:
    stale = replace_fields(pdb(allowed=1), metadata__generation=2, status__observed_generation=1)
    failure = Condition(type="DisruptionAllowed", status="False", reason="SyncFailed", message="x")
    failed = replace_fields(stale, status__conditions=(failure,))

    assert "observedGeneration is 1, behind generation 2" in pdb_checks.describe_pdb_block(
        View(), pod(), (stale,)
    )
    assert "cannot be computed (x); use an integer" in pdb_checks.describe_pdb_block(
        View(), pod(), (failed,)
    )
    assert "AlwaysAllow" in pdb_checks.describe_pdb_block(
        View(), pod(is_ready=False), (pdb(healthy=0),)
    )
    assert "AlwaysAllow" not in pdb_checks.describe_pdb_block(View(), pod(), (pdb(healthy=0),))
