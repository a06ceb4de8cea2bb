"""Expiration starts early enough for a pool's limits, or the reports say what Karpenter deletes.

A plan takes its commands from the controller's methods, and skips the time between them.
"""

from collections import Counter

import pytest

from tests.support.builders import IDENTITY, NOW, at, moment, pdb, replace_fields, with_budgets
from tests.support.policy.priced_cluster import SMALL, consolidating_pool, make_context, node, pod
from tests.support.policy.ready_pods import patch, ready
from tests.support.policy.rollout_controls import BY_ZONE, command, namespace, window
from unmoor.analysis.check.runner import run_checks
from unmoor.analysis.plan.build import build_plan
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import Deletion
from unmoor.analysis.status.report import build_status
from unmoor.analysis.status.schema import ControllerState, ControllerStatus
from unmoor.analysis.status.setup import Setup
from unmoor.model import kinds, names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import with_meta
from unmoor.model.moment import HOUR
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.expiration.conditions import with_derived_conditions
from unmoor.policy.expiration.expiry import get_expiry
from unmoor.policy.expiration.expiry_schedule import get_schedule
from unmoor.policy.forecast.estimate import estimate_rounds
from unmoor.policy.holds.expiry_forecast import find_missed
from unmoor.policy.types import Candidate
from unmoor.reports.render.page import render_page

HOURLY = {names.PACE: '[{"interval": "1h", "reasons": ["Drifted", "Expired"]}]'}
OFFICE_HOURS = {"nodes": "0", "schedule": "0 9 * * mon-fri", "duration": "8h"}
SCOPE = PlanScope(methods=frozenset({"expiration"}), wait_s=720 * HOUR)


def cohort(count, left_h, *budgets, annotations=None, ttl_h=720, **pod_fields):
    """Return a pool and its full nodes in three zones, which were launched seconds apart."""
    name = pod_fields.pop("name", "default")
    pool = consolidating_pool(name, ttlSecondsUntilExpired=int(ttl_h * HOUR))
    objects = [with_budgets(with_meta(pool, annotations=annotations or {}), *budgets)]
    for index in range(count):
        own, labels = f"{name}{index:03}", {names.ZONE: f"test-zone-{index % 3 + 1}"}
        created_at = at((left_h - ttl_h) * HOUR + index)
        pair = node(own, SMALL, labels=labels, node_pool=name)
        objects += (with_meta(obj, creation_timestamp=created_at) for obj in pair)
        objects.append(pod(f"{own}-1", own, cpu="1500m", **pod_fields))
    return tuple(objects)


def beside(*objects, **settings):
    view = make_context(*objects, types=(SMALL,), settings=Settings(**settings)).view
    view.identity = replace_fields(IDENTITY, reports_beside=True)
    return view


def list_expiries(view, now=None):
    claims = view.sorted(kinds.NODE_CLAIMS)
    return [get_expiry(view, claim, view.node_pool(claim.node_pool_name), now) for claim in claims]


def list_leads_h(view, now=None):
    return [(e.expires_at - e.due_at).total_seconds() / HOUR for e in list_expiries(view, now)]


def plan(view):
    return list(Planner(Projection(view, moment()), SCOPE, is_scored=False))


def assert_replaced_in_time(view):
    commands = plan(view)

    assert {planned.method for planned in commands} == {"expiration"}
    assert sum(len(planned.nodes) for planned in commands) == len(view.all(kinds.NODES))
    end = at(commands[-1].start_seconds + commands[-1].duration_seconds)
    assert end < min(expiry.expires_at for expiry in list_expiries(view))
    assert not list(find_missed(view, moment()))


CASES = {
    "budget closes soon": cohort(1, 2.33, "10%", OFFICE_HOURS | {"schedule": "10 12 * * *"}),
    "office hours": cohort(4, 27, "1", OFFICE_HOURS),
    "budget spans days": cohort(3, 110, OFFICE_HOURS | {"schedule": "@weekly", "duration": "72h"}),
    "pace": cohort(6, 12, "1", annotations=HOURLY),
    "pace needs most of the lifetime": cohort(12, 9, "2", annotations=HOURLY, ttl_h=9),
    "pace and zones": cohort(12, 9, "2", annotations=HOURLY | BY_ZONE, ttl_h=9),
    "long pace, zones and office hours": cohort(
        6, 72, "2", OFFICE_HOURS, annotations={names.PACE: "5h"} | BY_ZONE, ttl_h=72
    ),
    "full window": cohort(4, 72, "2", annotations=HOURLY | window("18:00", "20:00"), ttl_h=72),
    "several windows": cohort(5, 200, "1", annotations=HOURLY | window("01:00", "03:00")),
    "early window": cohort(2, 168, annotations=window("01:00", "03:00", days=["sat"]), ttl_h=168),
    "pod windows": (*cohort(5, 200, "1", annotations=HOURLY), namespace(window("01:00", "03:00"))),
    "shared key": (
        *cohort(5, 48, "1", annotations=HOURLY | BY_ZONE),
        *cohort(5, 48, "1", annotations=HOURLY | BY_ZONE, name="other"),
    ),
    "slow pods": tuple(
        replace_fields(o, spec__termination_grace_period_seconds=3000) if "-1" in o.name else o
        for o in cohort(5, 24, "1")
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_every_node_is_replaced_before_it_expires(case):
    assert_replaced_in_time(beside(CASES[case]))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("budgets", "annotations"), [(("10%", OFFICE_HOURS), {}), (("2",), HOURLY | BY_ZONE)]
)
def test_none_of_100_nodes_that_were_launched_together_expires(budgets, annotations):
    assert_replaced_in_time(beside(cohort(100, 720, *budgets, annotations=annotations)))


@pytest.mark.parametrize(
    ("lead_s", "count"), [(2 * HOUR, 6), (120, 1), (48 * HOUR, 20), (None, 20)]
)
def test_a_lead_time_that_is_enough_or_off_applies_as_it_is(lead_s, count):
    view = beside(cohort(count, 100, "1"), expiration_lead_time_s=lead_s)

    assert set(list_leads_h(view)) == {(lead_s or 0) / HOUR}


def test_without_karpenter_no_node_is_due_early():
    assert set(list_leads_h(make_context(CASES["pace"]).view)) == {0}


@pytest.mark.parametrize(("ttl_h", "max_lead_h"), [(8, 6), (1, 0.5), (0.5, 0.125)])
def test_a_pool_that_cannot_keep_up_keeps_its_new_nodes(ttl_h, max_lead_h):
    view = beside(cohort(20, ttl_h, "1", annotations=HOURLY, ttl_h=ttl_h))

    assert max_lead_h - 0.01 < max(list_leads_h(view)) <= max_lead_h


def test_the_later_nodes_keep_their_times_when_the_first_is_gone():
    objects = CASES["pace"]

    assert list_leads_h(beside(objects[0], objects[4:])) == list_leads_h(beside(objects))[1:]


@pytest.mark.parametrize("case", ["pace", "office hours", "several windows", "pod windows"])
@pytest.mark.parametrize("jitter", [0, 0.1])
def test_the_controller_derives_the_condition_at_the_due_time(case, jitter):
    view = beside(CASES[case], expiration_jitter=jitter)

    for claim, due in zip(view.sorted(kinds.NODE_CLAIMS), list_expiries(view), strict=True):
        times = (moment((due.due_at - NOW).total_seconds() + offset_s) for offset_s in (-1, 0))
        derived = (with_derived_conditions(view, claim, now, is_empty=False) for now in times)
        assert [own.has("Expired") for own in derived] == [False, True]


def test_pools_that_share_a_limit_of_the_cluster_start_earlier():
    pools = (cohort(6, 24, "1"), cohort(6, 24, "1", name="other"))

    assert max(list_leads_h(beside(*pools, max_disrupted_nodes=1))) > 2
    assert max(list_leads_h(beside(*pools))) == 2


@pytest.mark.parametrize("setting", ["max_disrupted_nodes", "max_concurrent_commands"])
def test_a_limit_of_the_cluster_shortens_lives_only_as_far_as_it_binds(setting):
    weekly = window("01:00", "03:00", days=["sat"])
    pools = [cohort(10, 720, "1", annotations=weekly, name=name) for name in "abcdefgh"]

    leads_h = {n: list_leads_h(beside(*pools, **{setting: n})) for n in (1, 2, 8, 1000, None)}

    assert leads_h[8] == leads_h[1000] == leads_h[None]
    assert max(leads_h[1]) > max(leads_h[2]) > max(leads_h[None])


@pytest.mark.parametrize(
    "limit",
    [{"max_disrupted_nodes": 3}, {"max_disrupted_nodes": 6}, {"max_concurrent_commands": 2}],
)
def test_pools_that_share_a_limit_are_replaced_in_time(limit):
    short = window("01:00", "01:05")
    pools = [cohort(4, 200, "2", annotations=short, name=name) for name in "abc"]

    assert_replaced_in_time(beside(*pools, **limit))


@pytest.mark.parametrize("limit", [3, 4, 5])
def test_no_more_nodes_are_due_in_one_short_window_than_the_cluster_allows(limit):
    short = window("01:00", "01:01")
    pools = [cohort(4, 200, "2", annotations=short, name=name) for name in "abc"]

    expiries = list_expiries(beside(*pools, max_disrupted_nodes=limit))

    assert max(Counter(expiry.due_at.date() for expiry in expiries).values()) == limit


def test_the_nodes_of_a_gang_are_due_together():
    view = beside(cohort(4, 8, "1", annotations=HOURLY, labels={names.GANG_LABELS[0]: "train"}))

    [due_at] = {expiry.due_at for expiry in list_expiries(view, NOW)}

    assert due_at <= NOW


@pytest.mark.parametrize(
    ("budget", "annotations"),
    [
        ("0", {}),
        ("many", {}),
        ({"nodes": "0", "schedule": "@hourly", "duration": "1h"}, {}),
        ("1", {names.PACE: "soon"}),
        ("1", {names.MAINTENANCE_WINDOWS: "["}),
    ],
)
def test_a_pool_that_never_allows_a_node_is_reported_two_weeks_ahead(budget, annotations):
    view = beside(cohort(2, 15 * 24, budget, annotations=annotations))

    assert list_leads_h(view) == [2, 2]
    assert not list(find_missed(view, moment()))
    assert [len(missed.nodes) for missed in find_missed(view, moment(48 * HOUR))] == [2]


def paused(value):
    return cohort(4, 24, "1", annotations={names.PAUSED: value})


@pytest.mark.parametrize(
    ("objects", "settings", "cause"),
    [
        (cohort(4, 24, "1"), {"max_disrupted_nodes": 0}, "unmoor.maxDisruptedNodes allows"),
        (cohort(4, 24, "1"), {"max_disrupted_nodes_per_provisioner": 0}, "PerProvisioner allows"),
        (cohort(4, 24, "1", OFFICE_HOURS), {"max_disrupted_nodes": 0}, "the settings that limit"),
        (paused("true"), {}, "default is paused"),
        (paused("until=2024-05-03T00:00:00Z"), {}, "default is paused"),
    ],
)
def test_check_and_status_warn_of_the_deletions_that_a_hold_causes(objects, settings, cause):
    view = beside(objects, **settings)
    setup = Setup(ControllerStatus(ControllerState.RUNNING, ""), "unmoor")

    [finding] = (f for f in run_checks(view, moment()) if f.rule == "expires-unreplaced")

    deleted = tuple(n for c in plan(view) if c.deletion is Deletion.EXPIRY for n in c.nodes)
    assert finding.nodes == deleted
    assert cause in finding.why
    assert any(
        "will delete 4 nodes" in p.cause for p in build_status(view, moment(), setup).problems
    )


def test_a_pause_that_ends_in_time_causes_no_warning():
    assert_replaced_in_time(beside(paused("until=2024-05-02T11:00:00Z")))


def test_the_pause_of_a_node_concerns_only_that_node():
    pool, first, *others = cohort(3, 24, "1")
    view = beside(pool, with_meta(first, annotations={names.PAUSED: "true"}), *others)

    assert [missed.nodes for missed in find_missed(view, moment())] == [(first.name,)]


@pytest.mark.parametrize(("on_pool", "is_missed"), [(False, False), (True, True)])
def test_only_the_window_of_a_pod_gives_way_before_the_expiry(on_pool, is_missed):
    closed = window("02:00", "04:00")
    view = beside(cohort(1, 3, "1", annotations=closed if on_pool else None), namespace(closed))

    assert bool(list(find_missed(view, moment()))) is is_missed


def test_the_forecast_counts_the_interval_after_the_last_drain():
    objects = cohort(1, 0.5, "1", annotations=HOURLY)

    assert not list(find_missed(beside(objects), moment()))
    assert list(find_missed(beside(objects, command(-60)), moment()))


@pytest.mark.parametrize(
    ("lead_s", "ttl_h", "remedies"),
    [
        (1800, 720, ["raise unmoor.expirationLeadTime above 51m12s"]),
        (7200, 2, ["raise expireAfter above 3h24m48s"]),
        (3072, 720, []),
    ],
)
def test_a_round_that_outlasts_the_lead_time_is_reported(lead_s, ttl_h, remedies):
    *objects, web = cohort(1, 2, "1", ttl_h=ttl_h)
    slow = replace_fields(web, spec__termination_grace_period_seconds=3000)

    found = list(find_missed(beside(*objects, slow, expiration_lead_time_s=lead_s), moment()))

    assert [missed.remedy for missed in found] == remedies
    assert all(m.cause.endswith("may take 51m12s, but the lead time is only 30m") for m in found)


def test_check_and_the_plan_name_the_nodes_that_karpenter_deletes():
    view = beside(cohort(4, 1.5, "1", annotations=HOURLY))

    document = build_plan(view, moment(), SCOPE)
    [finding] = (f for f in run_checks(view, moment()) if f.rule == "expires-unreplaced")

    deletions = [c for c in document.commands if c.deletion is Deletion.EXPIRY]
    assert tuple(n for c in deletions for n in c.nodes) == finding.nodes
    assert finding.nodes == ("default002", "default003")
    assert deletions[0].start_seconds == 1.5 * HOUR + 2
    assert "at 2024-05-01T13:30:02Z, because its budgets and its pace of 1h" in finding.why
    page = render_page(document)
    assert "Karpenter deletes default002" in page
    assert "This plan removes 4 nodes" in page


@pytest.mark.parametrize(("owner", "count"), [("unmoor", 1), ("karpenter", 0)])
def test_status_warns_days_ahead_about_unmoors_pools(owner, count):
    view = beside(cohort(9, 100, "1", annotations={names.PACE: "24h"}))
    setup = Setup(ControllerStatus(ControllerState.RUNNING, ""), owner)

    problems = build_status(view, moment(), setup).problems

    assert sum("Karpenter will delete 4 nodes" in problem.cause for problem in problems) == count


def test_a_protected_pod_holds_up_the_drain_after_karpenters_deletion():
    pool, own, claim, web = cohort(1, 1, "1")
    view = beside(pool, own, claim, with_meta(web, annotations={names.DO_NOT_DISRUPT: "true"}))
    planner = Planner(Projection(view, moment()), SCOPE)

    assert list(planner) == []
    assert planner.projection.node(own.name).is_deleting


def with_replicas(count, budget, replicas):
    """Return a cohort whose first nodes run a workload that needs five minutes to start."""
    objects = [obj for obj in cohort(count, 100, budget) if "-1" not in obj.name]
    slow = {"containers": [{"name": "main", "readinessProbe": {"initialDelaySeconds": 300}}]}
    pods = (ready(f"web-{n}", f"default{n % count:03}") for n in range(replicas))
    return (*objects, *(patch(replica, spec=slow) for replica in pods))


@pytest.mark.parametrize(
    ("count", "budget", "replicas", "has_pdb", "starts"),
    [
        (2, "1", 8, False, 1),
        (2, "1", 8, True, 4),
        (1, "1", 2, False, 2),
        (20, "50%", 20, True, 10),
        (20, "50%", 3, True, 3),
    ],
    ids=["no wait", "pdb", "last replica", "more nodes than the sample", "small workload"],
)
def test_a_round_is_as_long_as_in_the_estimate(count, budget, replicas, has_pdb, starts):
    pdbs = [pdb(allowed=1, healthy=replicas)] * has_pdb
    view = beside(with_replicas(count, budget, replicas), *pdbs)
    pool = view.node_pool("default")
    nodes = [
        Candidate(own, view.node_claim_for_node(own), pool, tuple(view.pods_on(own.name)))
        for own in view.sorted(kinds.NODES)
    ]

    [scheduled] = get_schedule(view, pool).pools
    estimate = estimate_rounds(DisruptionContext(view, moment()), nodes, "Expired")["default"]

    assert scheduled.round_s // 300 == starts
    assert estimate.ends_at == at(scheduled.round_s * (2 if replicas > 3 else 1))
