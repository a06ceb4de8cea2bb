"""When a node is due to expire: jitter, and the last window before Karpenter deletes it."""

from datetime import timedelta

import pytest

from tests.support.builders import (
    IDENTITY,
    NOW,
    at,
    disruption,
    make_view,
    moment,
    node_claim,
    replace_fields,
)
from tests.support.docs.maintenance import JITTER_VALUES, WINDOWS
from tests.support.policy.priced_cluster import (
    consolidating_pool,
    disrupted_nodes,
    make_context,
    node,
    pod,
)
from unmoor.analysis.check.adoption import HandoverFacts
from unmoor.analysis.check.runner import run_checks
from unmoor.lifecycle.node_claim.disruption_conditions import check_expiration
from unmoor.model import names
from unmoor.model.config import settings
from unmoor.model.core.meta import with_meta
from unmoor.model.disruption import DisruptedNode, DisruptionPhase
from unmoor.model.karpenter.node_claim import CLAIM_EXPIRED
from unmoor.model.moment import rfc3339
from unmoor.policy.expiration import expiry
from unmoor.policy.expiration.conditions import with_derived_conditions
from unmoor.policy.holds import held_drains
from unmoor.policy.methods import expiration
from unmoor.reports.dump.anonymize import Pseudonyms
from unmoor.steps.verdict import Method

DAY_S = 24 * 3600
JITTER, _ = settings.read(JITTER_VALUES["settings"])
BESIDE = replace_fields(IDENTITY, is_beside=True)
REPORT = replace_fields(IDENTITY, reports_beside=True)


def pool(days=30, windows=None):
    base = consolidating_pool(ttlSecondsUntilExpired=days * DAY_S)
    return with_meta(base, annotations={names.MAINTENANCE_WINDOWS: windows} if windows else {})


def claim(uid="a"):
    return with_meta(node_claim(), uid=uid, creation_timestamp=NOW)


@pytest.mark.parametrize(("identity", "lead_h"), [(IDENTITY, 0), (BESIDE, 2), (REPORT, 2)])
def test_jitter_spreads_a_cohort_and_never_adds_time(identity, lead_h):
    def list_due(config):
        view = make_view(identity=identity, settings=config)
        return [expiry.get_expiry(view, claim(f"uid-{n}"), pool()).due_at for n in range(100)]

    latest = NOW + timedelta(days=30, hours=-lead_h)
    assert set(list_due(settings.DEFAULTS)) == {latest}
    assert {(latest - due).days for due in list_due(JITTER)} == {0, 1, 2}
    assert len(set(list_due(JITTER))) > 60


@pytest.mark.parametrize(("labels", "count"), [({}, 3), ({names.GANG_LABELS[0]: "train"}, 1)])
def test_jitter_does_not_separate_the_nodes_of_a_gang(labels, count):
    pairs = [node(name) for name in "abc"]
    pods = [pod(f"worker-{name}", name, labels=labels) for name in "abc"]
    view = make_context(*pairs, *pods, settings=JITTER).view

    assert len({expiry.get_expiry(view, own, pool()).due_at for _, own in pairs}) == count


@pytest.mark.parametrize("value", ["0.6", "10%", "-0.1", "nan"])
def test_invalid_jitter_is_rejected(value):
    parsed, [error] = settings.read({"unmoor.expirationJitter": value})

    assert (parsed.expiration_jitter, error.remedy[:25]) == (0, "use a ratio from 0 to 0.5")


@pytest.mark.parametrize("identity", [IDENTITY, BESIDE])
def test_the_condition_is_set_at_the_due_time(identity):
    view = make_view(pool(), identity=identity, settings=JITTER)
    due = expiry.get_expiry(view, claim(), pool())
    due_s = (due.due_at - NOW).total_seconds()

    def is_expired(now):
        if identity.is_beside:
            return with_derived_conditions(view, claim(), now, is_empty=False).has(CLAIM_EXPIRED)
        return check_expiration(view, claim(), pool(), now).condition is not None

    assert due_s < 29 * DAY_S
    assert [is_expired(moment(due_s + offset_s)) for offset_s in (-1, 0)] == [False, True]


@pytest.mark.parametrize(
    ("identity", "days", "due_at"),
    [
        (BESIDE, 30, "2024-05-25T20:00:00Z"),
        (REPORT, 30, "2024-05-25T20:00:00Z"),
        (BESIDE, 2, "2024-05-03T10:00:00Z"),  # No window opens in its lifetime.
        (IDENTITY, 30, "2024-05-31T12:00:00Z"),
    ],
)
def test_beside_karpenter_a_node_is_due_in_the_last_window(identity, days, due_at):
    view = make_view(identity=identity)

    assert rfc3339(expiry.get_expiry(view, claim(), pool(days, WINDOWS)).due_at) == due_at


@pytest.mark.parametrize(
    ("identity", "is_karpenters", "days", "age_days", "is_reported"),
    [
        (REPORT, True, 30, 28, True),
        (REPORT, True, 30, 26, False),
        (REPORT, True, 7, 0, False),
        (REPORT, True, 2, 0, True),
        (IDENTITY, True, 30, 28, True),
        (IDENTITY, True, 30, 26, False),
        (IDENTITY, False, 30, 28, False),
    ],
)
def test_check_warns_if_karpenter_expires_a_node_first(
    identity, is_karpenters, days, age_days, is_reported
):
    objects = (with_meta(obj, creation_timestamp=at(-age_days * DAY_S)) for obj in node("a"))
    view = make_view(pool(days, WINDOWS), *objects, identity=identity)
    facts = HandoverFacts(pools={"default": pool(days, WINDOWS)} if is_karpenters else {})

    rules = {finding.rule for finding in run_checks(view, moment(), facts=facts)}

    assert ("window-misses-expiry" in rules) is is_reported


def test_pseudonyms_keep_the_jitter_and_the_order():
    pseudonyms, uids = Pseudonyms(), [f"uid-{n}" for n in range(10)]
    for uid in uids:
        pseudonyms.uid(uid)
    pseudonyms.assign(set(uids))

    replaced = list(map(pseudonyms.uid, uids))

    assert list(map(expiry.get_slot, replaced)) == list(map(expiry.get_slot, uids))
    assert replaced == sorted(set(replaced) - set(uids))


def test_jitter_has_no_effect_in_a_report_if_karpenter_expires_the_nodes():
    config = replace_fields(JITTER, expiration_lead_time_s=None)
    view = make_view(identity=REPORT, settings=config)

    assert not expiry.get_expiry(view, claim(), pool()).is_early


@pytest.mark.parametrize(
    ("identity", "config", "windows"),
    [(IDENTITY, JITTER, None), (BESIDE, JITTER, None), (BESIDE, settings.DEFAULTS, WINDOWS)],
)
def test_early_nodes_share_a_cause_so_that_one_command_can_take_them(identity, config, windows):
    view, own = make_view(identity=identity, settings=config), pool(30, windows)
    cohort = (with_meta(claim(f"uid-{n}"), creation_timestamp=at(60 * n)) for n in range(5))

    causes = {expiry.describe_early(view, own, expiry.get_expiry(view, c, own)) for c in cohort}

    assert len(causes) == 1


@pytest.mark.parametrize(
    ("left_s", "is_protected", "removed"),
    [(3600, False, ["a"]), (3600, True, []), (0, True, ["a"])],
)
def test_jitter_starts_no_forced_drain(left_s, is_protected, removed):
    """The drain would wait for the protected pod for days, and use the budget meanwhile."""
    obj, own = (with_meta(o, creation_timestamp=at(left_s - 30 * DAY_S)) for o in node("a"))
    own = replace_fields(own, spec__termination_grace_period="1h")
    view = make_view(settings=JITTER)
    expired = check_expiration(view, own, pool(), moment()).condition
    expired = replace_fields(expired, last_transition_time=NOW)
    own = replace_fields(own, status__conditions=(*own.status.conditions, expired))
    web = pod("web-1", "a", annotations={names.DO_NOT_DISRUPT: str(is_protected).lower()})

    proposal = expiration.propose(make_context(pool(), obj, own, web, settings=JITTER))

    assert disrupted_nodes(proposal) == removed


@pytest.mark.parametrize(("left_s", "can_cancel"), [(3600, True), (0, False)])
def test_a_drain_that_only_jitter_has_made_due_can_be_cancelled(left_s, can_cancel):
    obj, own = (with_meta(o, creation_timestamp=at(left_s - 30 * DAY_S)) for o in node("a"))
    obj = with_meta(obj, annotations=obj.metadata.annotations | {names.DISRUPTION: "expire"})
    own = replace_fields(own, spec__termination_grace_period="1h")
    command = replace_fields(
        disruption("expire", phase=DisruptionPhase.DELETING),
        spec__method=Method.EXPIRATION,
        spec__nodes=(DisruptedNode(obj.name, obj.uid),),
        status__phase_since=NOW,
    )
    web = pod("web-1", "a")
    view = make_view(pool(), obj, own, web, command, settings=JITTER)

    assert held_drains.can_cancel(view, command, obj, moment()) is can_cancel
