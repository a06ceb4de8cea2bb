"""When a drain may start under a pace, a topology key and the windows of pods."""

import msgspec
import pytest

from tests.support.builders import at, daemon_pod, moment, replace_fields
from tests.support.docs.maintenance import NAMESPACE
from tests.support.policy.priced_cluster import (
    SMALL,
    disrupted_nodes,
    make_context,
    node,
    pod,
)
from tests.support.policy.rollout_controls import (
    BY_ZONE,
    NO_CANARY,
    command,
    drifted,
    namespace,
    pool,
    window,
)
from unmoor.lifecycle.disruption.cleanup import find_prunable
from unmoor.lifecycle.disruption.running_work import pod_window_gauges
from unmoor.model import names
from unmoor.model.core.meta import with_annotations
from unmoor.model.disruption import DisruptionPhase, MovedOwner, Stall, StallReason
from unmoor.model.moment import HOUR, rfc3339
from unmoor.policy import max_wait
from unmoor.policy.budgets import budgets
from unmoor.policy.consolidation.node_sets import filter_within_budgets
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.methods import drift, registry
from unmoor.policy.schedules import annotation_errors, domains, drain_timing, pace, windows
from unmoor.policy.selection import eligibility
from unmoor.steps.verdict import Method, Reason

HOURLY = {names.PACE: "1h"}
PROTECTED = {names.DO_NOT_DISRUPT: "true"}
STALLED = Stall(StallReason.PDB, since=at(-120))


def propose(*objects, only=(Method.DRIFT,), **options):
    return registry.propose(make_context(*objects, settings=NO_CANARY, **options), only)


def get_verdict(proposal, name):
    return next(verdict for verdict in proposal.verdicts if verdict.subject.name == name)


@pytest.mark.parametrize(
    ("text", "reasons"),
    [
        ("90m", windows.REASONS),
        (" 1 hour 30 Min\n", windows.REASONS),
        ('"1.5h"', windows.REASONS),
        ("interval: 90m\nreasons: drifted, expired", ("Drifted", "Expired")),
        ('[{"Interval": "5400s", "reasons": ["empty"]}]', ("Empty",)),
    ],
)
def test_a_pace_has_the_usual_spellings(text, reasons):
    assert pace.parse_paces(pool({names.PACE: text})) == ((pace.Pace(5400.0, reasons),), ())


def test_a_method_stands_for_its_reason():
    paced = pool({names.PACE: "{interval: 1h, reasons: [drift, Expiration]}"})

    [parsed], errors = pace.parse_paces(paced)

    assert (set(parsed.reasons), errors) == ({"Drifted", "Expired"}, ())


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("30", "not a duration"),
        ("", "not a duration"),
        ("2/h", "not a duration"),
        ("1M", "not a duration"),
        ("-5m", "negative"),
        ("[1h", "cannot be parsed"),
        ('[{"reasons": ["Drifted"]}]', "lacks the field interval"),
        ('[{"interval": "1h", "reasons": ["Unhealthy"]}]', "unknown reason"),
    ],
)
def test_an_invalid_pace_is_reported_and_holds_the_pool(text, problem):
    paced = pool({names.PACE: text})

    [error] = annotation_errors.validate_values(paced)
    verdict = get_verdict(propose(paced, drifted("a")), "a")

    assert problem in error.problem
    assert (verdict.reason, str(error.explain("")) in verdict.message) == (Reason.PACE, True)


@pytest.mark.parametrize(
    ("earlier", "is_held"),
    [
        (command(-3599), True),
        (command(-3600), False),
        (command(None), True),
        (command(None, stalled=STALLED), True),
        (command(None, stalled=msgspec.structs.replace(STALLED, since=at(-3600))), False),
        (command(-60, method="expiration"), True),
        (command(-60, method="consolidation"), False),
        (command(-60, method="repair"), False),
        (command(-60, node_pool="other"), False),
        (command(-60, phase=DisruptionPhase.CANCELLED), False),
    ],
)
def test_a_pace_counts_from_the_last_drain_for_its_reasons(earlier, is_held):
    paced = pool({names.PACE: "{interval: 1h, reasons: [Drifted, Expired]}"})

    proposal = propose(paced, earlier, drifted("a"))

    assert (get_verdict(proposal, "a").reason is Reason.PACE) is is_held
    assert (proposal.command is None) is is_held


def test_a_pace_says_when_the_next_command_starts():
    verdict = get_verdict(propose(pool(HOURLY), command(-600), drifted("a")), "a")

    assert verdict.evidence == {"disruption": "drift-1", "until": rfc3339(at(3000))}


def test_no_control_delays_a_repair():
    broken = node("a", SMALL, annotations={names.REPLACE: "true"})
    objects = (broken, pod("web-1", "a", annotations=window("01:00", "02:00")), command(None, "2"))

    proposal = propose(pool(HOURLY | BY_ZONE), *objects, only=(Method.REPAIR,))

    assert disrupted_nodes(proposal) == ["a"]


def test_pruning_keeps_the_last_paced_drain_of_each_method_and_the_last_domain():
    history = (
        command(-9000, name="old"),
        command(-8500, name="paced-drift"),
        command(-8000, name="domain", node_pool="other"),
        command(-7000, method="expiration", name="older"),
        command(-6000, method="expiration", name="paced"),
    )
    settings = msgspec.structs.replace(NO_CANARY, disruption_history_limit=0)
    view = make_context(pool(HOURLY | BY_ZONE), *history, settings=settings).view

    assert [found.name for found in find_prunable(view, moment())] == ["old", "older"]


@pytest.mark.parametrize(
    "text", ["zone", " Zone\n", "AZ", "failure-domain.beta.kubernetes.io/zone", names.ZONE.upper()]
)
def test_a_topology_key_has_the_usual_spellings(text):
    keyed = pool({names.ROLLOUT_TOPOLOGY_KEY: text})

    assert (domains.get_key(keyed), domains.validate_key(keyed)) == (names.ZONE, ())


@pytest.mark.parametrize("text", ["", "zone, region", "a/b/c"])
def test_a_topology_key_that_is_no_label_key_is_reported(text):
    [error] = annotation_errors.validate_values(pool({names.ROLLOUT_TOPOLOGY_KEY: text}))

    assert error.field == domains.FIELD


@pytest.mark.parametrize(
    ("key", "expected"), [(None, "abc"), (names.ZONE, "ac"), ("example.org/rack", "a")]
)
def test_a_command_drains_one_domain_and_an_unlabeled_node_alone(key, expected):
    keyed = pool({names.ROLLOUT_TOPOLOGY_KEY: key} if key else {}, "3")

    proposal = propose(keyed, drifted("a", "1"), drifted("b", "2"), drifted("c", "1"))

    assert disrupted_nodes(proposal) == list(expected)


@pytest.mark.parametrize(
    ("earlier", "expected"),
    [
        (command(None, "2"), ["b"]),
        (command(None, "2", node_pool="other"), ["b"]),
        (command(None, "3"), []),
        (command(None, "3", phase=DisruptionPhase.WORKLOAD_RECOVERY), []),
        (command(None, "3", stalled=STALLED), ["a"]),
        (command(None, "3", method="repair"), ["a"]),
        (command(-60, "2"), ["b"]),
        (command(-60, "3"), ["a"]),
    ],
)
def test_a_rollout_goes_on_in_the_domain_of_its_last_command(earlier, expected):
    proposal = propose(pool(BY_ZONE), earlier, drifted("a", "1"), drifted("b", "2"))

    assert disrupted_nodes(proposal) == expected


@pytest.mark.parametrize("annotations", [PROTECTED, window("01:00", "02:00")])
def test_a_blocked_node_does_not_hold_up_the_other_domains(annotations):
    nodes = (drifted("a", "1"), drifted("b", "2", annotations=annotations))

    assert disrupted_nodes(propose(pool(BY_ZONE), command(-60, "2"), *nodes)) == ["a"]


def test_a_pool_waits_while_another_with_the_same_key_has_not_finished_the_domain():
    pools = (pool(BY_ZONE), pool(BY_ZONE | HOURLY, name="other"))
    nodes = (drifted("a", "1"), drifted("b", "2", node_pool="other"))

    verdict = get_verdict(propose(*pools, command(-1800, "2", node_pool="other"), *nodes), "a")

    assert verdict.reason is Reason.OTHER_DOMAIN
    assert verdict.evidence == {"domain": "test-zone-2", "until": rfc3339(at(1800))}


@pytest.mark.parametrize(("ended_s", "is_held"), [(-60, True), (-72 * HOUR, False)])
def test_moved_pods_that_are_not_ready_hold_their_domain_until_the_deadline(ended_s, is_held):
    owner = MovedOwner("StatefulSet.example.org", "shop", "db", "uid-db", ready=1)
    earlier = command(ended_s, "2", moved=(owner,), message="stopped waiting")

    verdict = get_verdict(propose(pool(BY_ZONE), earlier, drifted("a", "1")), "a")

    assert (verdict.reason is Reason.DOMAIN_NOT_RECOVERED) is is_held
    assert bool(verdict.event) is is_held


@pytest.mark.parametrize(
    ("own", "other", "waits"),
    [
        ({"stalled": STALLED}, command(None, "2"), True),
        ({"stalled": STALLED}, command(None, "2", phase=DisruptionPhase.WORKLOAD_RECOVERY), True),
        ({"stalled": STALLED}, command(None, "2", phase=DisruptionPhase.LAUNCHING), False),
        ({"stalled": STALLED}, command(None, "2", stalled=STALLED), False),
        ({"stalled": STALLED}, command(None, "1"), False),
        ({"stalled": STALLED, "method": "repair"}, command(None, "2"), False),
        ({"name": "drift-0"}, command(None, "2"), True),
        ({}, command(None, "2"), False),
    ],
)
def test_a_stalled_or_older_drain_waits_while_another_domain_is_drained(own, other, waits):
    draining = command(None, "1", **{"name": "drift-2"} | own)
    view = make_context(pool(BY_ZONE), draining, other, drifted("a", "1")).view

    assert bool(drain_timing.describe_domain_wait(view, draining, view.node("a"), at(0))) is waits


def test_of_two_commands_in_different_domains_only_the_later_one_fails_validation():
    def launching(name, zone, created_s):
        built = command(None, zone, name=name, phase=DisruptionPhase.LAUNCHING)
        return replace_fields(built, metadata__creation_timestamp=at(created_s))

    first, second = launching("first", "1", -20), launching("second", "2", -10)
    objects = (pool(BY_ZONE), first, second, drifted("a", "1"), drifted("b", "2"))
    view = make_context(*objects, settings=NO_CANARY).view

    results = (
        registry.revalidate_nodes(view, own, [view.node(name)], moment())[0]
        for own, name in ((first, "a"), (second, "b"))
    )

    assert [result.verdict.reason for result in results] == [Reason.DRIFTED, Reason.OTHER_DOMAIN]


@pytest.mark.parametrize(
    ("of_namespace", "of_pod", "opens_s"),
    [
        (window("11:00", "13:00"), {}, 0),
        (window("14:00", "15:00"), {}, 2 * HOUR),
        ({}, window("14:00", "15:00"), 2 * HOUR),
        (window("14:00", "15:00"), window("11:00", "13:00"), 0),
        (window("14:00", "15:00"), {names.MAINTENANCE_WINDOWS: "[]"}, 0),
        (window("14:00", "15:00", reasons=["Underutilized"]), {}, 0),
        (window("12:00", "13:00", days=["tue"]), {}, 144 * HOUR),
        (NAMESPACE["metadata"]["annotations"], {}, 18 * HOUR),
    ],
)
def test_a_node_waits_for_the_window_of_its_pod_without_a_deadline(of_namespace, of_pod, opens_s):
    proposal = propose(pool({}), namespace(of_namespace), drifted("a", annotations=of_pod))

    evidence = get_verdict(proposal, "a").evidence
    assert disrupted_nodes(proposal) == ([] if opens_s else ["a"])
    assert evidence.get("until") == (rfc3339(at(opens_s)) if opens_s else None)
    assert max_wait.LIMITED_BY not in evidence


def test_a_node_waits_until_its_pool_and_all_its_pods_allow_it():
    other = pod("api-1", "a", cpu="100m", annotations=window("16:00", "20:00"))
    objects = (pool(window("17:00", "23:00")), drifted("a", annotations=window("11:00", "18:00")))

    assert get_verdict(propose(*objects, other), "a").evidence["until"] == rfc3339(at(5 * HOUR))


@pytest.mark.parametrize("is_repair_first", [False, True])
def test_a_node_that_waits_for_a_window_has_a_gauge_even_if_drift_does_not_run(is_repair_first):
    broken = node("b", SMALL, annotations={names.REPLACE: "true"}) if is_repair_first else ()
    held = drifted("a", annotations=window("14:00", "15:00"))
    ctx = make_context(pool({}), held, broken, drifted("c"), settings=NO_CANARY)
    proposal = registry.propose(ctx)

    _, gauge = pod_window_gauges(ctx, proposal)

    assert (Method.DRIFT not in proposal.eligible) is is_repair_first
    assert (gauge.labels["node"], gauge.value) == ("a", 60.0)


def test_the_window_of_a_daemon_set_keeps_no_node():
    closed = namespace(window("14:00", "15:00"), "kube-system")

    assert disrupted_nodes(propose(pool({}), closed, drifted("a"), daemon_pod())) == ["a"]


@pytest.mark.parametrize("own", [window("14:00", "15:00"), {names.MAINTENANCE_WINDOWS: "nightly"}])
@pytest.mark.parametrize(("waited_s", "expected"), [(71 * HOUR, ["b"]), (72 * HOUR, ["a", "b"])])
def test_a_window_without_an_opening_holds_only_its_node_until_the_deadline(
    own, waited_s, expected
):
    held, *rest = drifted("a", annotations=own)
    held = with_annotations(held, {names.WAITING_SINCE: rfc3339(at(-waited_s))})

    proposal = propose(pool(window("11:00", "13:00")), held, *rest, drifted("b"))

    assert disrupted_nodes(proposal) == expected
    assert "a" in expected or max_wait.LIMITED_BY in get_verdict(proposal, "a").evidence


def test_the_rules_of_karpenter_follow_none_of_the_controls():
    controls = HOURLY | BY_ZONE | window("01:00", "02:00")
    nodes = (drifted("a", "1", annotations=window("03:00", "04:00")), drifted("b", "2"))
    view = make_context(pool(controls), command(-60), *nodes, settings=NO_CANARY).view
    ctx = DisruptionContext(view, moment(), follows_karpenter=True)
    candidates = eligibility.scan_pass(ctx, Method.DRIFT, drift.should_disrupt).candidates

    assert len(filter_within_budgets(ctx, candidates, budgets.DRIFTED)) == 2


def test_a_budget_of_zero_is_not_mistaken_for_windows_that_never_overlap():
    proposal = propose(pool({}, "0"), drifted("a", annotations=window("14:00", "15:00")))

    assert get_verdict(proposal, "a").reason is Reason.BUDGET_EXHAUSTED


@pytest.mark.parametrize("is_on_pool", [False, True])
def test_a_saving_does_not_use_up_the_pace_before_the_window_of_a_drifted_node(is_on_pool):
    soon = window("12:30", "14:30", reasons=["Drifted"])
    paced = pool({names.PACE: "4h"} | (soon if is_on_pool else {}))
    due = drifted("a", annotations={} if is_on_pool else soon)

    proposal = propose(paced, due, node("empty", SMALL), only=())

    assert proposal.command is None
    held = next(v for v in proposal.verdicts if v.reason is Reason.PACE)
    assert "node a in its window" in held.message
    assert held.evidence["until"] == rfc3339(at(HOUR / 2))


@pytest.mark.parametrize(
    ("text", "annotations"),
    [
        pytest.param("20m", window("12:30", "14:30"), id="the interval ends first"),
        pytest.param("{interval: 4h, reasons: Empty}", window("12:30", "14:30"), id="own pace"),
        pytest.param("48h", window("11:00", "13:00") | PROTECTED, id="blocked in its window"),
    ],
)
def test_a_saving_goes_ahead_if_it_delays_no_drifted_node(text, annotations):
    objects = pool({names.PACE: text}), drifted("a", annotations=annotations), node("empty", SMALL)

    assert [removed.name for removed in propose(*objects, only=()).command.nodes] == ["empty"]
