"""The events and the metric for workloads that keep a node which is due."""

import pytest
from msgspec.structs import replace

from tests.support.builders import at, pdb, replace_fields
from tests.support.policy.priced_cluster import make_context, pod
from tests.support.policy.priced_cluster import node as current_node
from tests.support.policy.rollout_controls import (
    NO_CANARY,
    command,
    drifted,
    namespace,
    pool,
    window,
)
from unmoor.lifecycle.disruption import blockers, forecast
from unmoor.model import names
from unmoor.model.disruption import DisruptedNode
from unmoor.model.moment import MINUTE, rfc3339
from unmoor.policy.methods import drift

PROTECTED = {names.DO_NOT_DISRUPT: "true"}
KEPT = drifted("db", annotations=PROTECTED)
BATCH = pod("batch-1", "a", cpu="1m", owners=[], spec={"restartPolicy": "Never"})


def report(*objects, sent=None, after_s=0, settings=NO_CANARY):
    ctx = make_context(pool({}), *objects, settings=settings, after_s=after_s)
    return forecast.report(ctx, drift.propose(ctx).verdicts, sent or {})


def get_messages(step):
    assert all(e.is_warning and e.reason == "BlocksNodeReplacement" for e in step.effects)
    return {str(event.regarding): event.message for event in step.effects}


def get_counts(step):
    first, *samples = (sample for sample in step.metrics if sample.name == blockers.METRIC)
    assert (first.labels, first.value) == ({}, None)
    return {sample.labels["workload_namespace"]: sample.value for sample in samples}


def test_the_pod_and_its_workload_get_the_cause_and_the_remedy():
    messages = get_messages(report(KEPT, drifted("free")))

    assert messages.keys() == {"pod/shop/db-1", "replicaset/shop/db"}
    assert messages["pod/shop/db-1"].startswith(
        "node db is due for replacement (drift), but pod shop/db-1 has the annotation "
        '"karpenter.sh/do-not-disrupt"; no deadline ends this wait; '
    )
    assert "remove" in messages["pod/shop/db-1"]


def test_a_node_that_is_not_due_has_no_blockers():
    step = report(current_node("a"), pod("db-1", "a", annotations=PROTECTED))

    assert (step.effects, get_counts(step)) == ((), {})


def test_an_observed_pool_warns_no_workload():
    assert not report(KEPT, settings=replace(NO_CANARY, observe=frozenset({"drift"}))).effects


def test_a_pdb_names_only_the_pods_that_it_selects():
    objects = (drifted("a", labels={"app": "other"}), pod("web-1", "a", cpu="1m"), pdb())

    assert get_messages(report(*objects)).keys() == {"pod/shop/web-1", "replicaset/shop/web"}


def test_a_closed_window_says_when_it_opens():
    messages = get_messages(report(drifted("a"), namespace(window("14:00", "15:00"))))

    assert f"unmoor waits until {rfc3339(at(7200))}, and then" in messages["pod/shop/a-1"]


def test_running_work_has_the_end_of_max_wait():
    node, *rest = drifted("a")
    waiting = replace_fields(node, metadata__annotations={names.WAITING_SINCE: rfc3339(at(0))})

    [message] = get_messages(report(waiting, *rest, BATCH)).values()

    end = rfc3339(at(72 * 3600))
    assert f"the wait ends by {end} (unmoor.maxWait); unmoor then moves the pod" in message


def test_a_forced_drain_says_when_it_deletes_the_pod():
    node, claim, protected = KEPT
    node = replace_fields(node, metadata__annotations={names.DISRUPTION: "drift-1"})
    claim = replace_fields(claim, spec__termination_grace_period="1h")
    draining = replace_fields(
        command(None),
        spec__nodes=(DisruptedNode(name="db", uid=node.uid),),
        status__phase_since=at(0),
    )

    message = get_messages(report(node, claim, protected, draining))["pod/shop/db-1"]

    assert f"the wait ends by {rfc3339(at(3600 - 30))} (terminationGracePeriod)" in message


def test_a_pod_that_fits_nowhere_else_is_told():
    pinned = pod("pinned-1", "a", cpu="1m", spec={"nodeSelector": {names.HOSTNAME: "a"}})

    assert "pod/shop/pinned-1" in get_messages(report(drifted("a"), pinned))


def test_every_workload_of_a_node_is_told_and_each_namespace_counts_the_node_once():
    places = [("shop", "cart"), ("shop", "pay"), ("shop", "web"), ("ads", "bid"), ("ads", "log")]
    kept = [
        replace_fields(
            pod(f"{name}-1", "db", cpu="1m", annotations=PROTECTED), metadata__namespace=ns
        )
        for ns, name in places
    ]

    step = report(KEPT, drifted("other", annotations=PROTECTED), *kept)

    assert {f"pod/{ns}/{name}-1" for ns, name in places} <= get_messages(step).keys()
    assert get_counts(step) == {"ads": 1, "shop": 2}


def test_the_events_of_a_large_workload_are_limited():
    kept = [pod(f"web-{n}", "a", cpu="1m", annotations=PROTECTED) for n in range(50)]

    messages = get_messages(report(drifted("a"), *kept))

    assert len(messages) == blockers.MAX_PODS_PER_WORKLOAD + 1
    assert messages["replicaset/shop/web"].endswith("this workload has 49 more blocking pods")


def test_workloads_beyond_the_limit_of_a_pass_follow_in_the_next():
    kept = [pod(f"w{n}-1", "a", cpu="1m", annotations=PROTECTED) for n in range(150)]

    first = report(drifted("a"), *kept)
    second = report(drifted("a"), *kept, sent=first.memory, after_s=MINUTE)

    assert len(first.effects) == blockers.MAX_EVENTS_PER_PASS
    assert len(get_messages(first) | get_messages(second)) == 300


def test_a_warning_is_repeated_before_its_event_expires_and_sooner_if_it_changes():
    sent, more = report(KEPT).memory, pod("db-2", "db", cpu="1m", annotations=PROTECTED)

    assert not report(KEPT, sent=sent, after_s=29 * MINUTE).effects
    assert report(KEPT, sent=sent, after_s=30 * MINUTE).effects
    assert not report(KEPT, more, sent=sent, after_s=4 * MINUTE).effects
    assert report(KEPT, more, sent=sent, after_s=5 * MINUTE).effects


def test_an_owner_of_an_unknown_kind_is_told_too():
    custom = {"apiVersion": "db.example/v1", "kind": "Cluster", "name": "db", "uid": "u"}
    kept = drifted("db", annotations=PROTECTED, owners=[custom | {"controller": True}])

    assert get_messages(report(kept)).keys() == {"pod/shop/db-1", "cluster/shop/db"}


def report_with_deadline(deadline_s, *objects, **annotations):
    annotated = pool({names.ROLLOUT_DEADLINE: rfc3339(at(deadline_s))} | annotations)
    ctx = make_context(annotated, *objects, settings=NO_CANARY)
    return forecast.report(ctx, (), report(*objects).memory)


def test_a_new_deadline_is_announced_at_once():
    message = get_messages(report_with_deadline(7200, KEPT))["pod/shop/db-1"]

    assert message.startswith(f"node db is due for replacement by {rfc3339(at(7200))} (drift), ")
    assert f"({names.ROLLOUT_DEADLINE}); unmoor then moves the pod; remove" in message


def test_a_workload_is_warned_although_its_protection_has_already_given_way():
    node, *rest = KEPT
    enforced = replace_fields(
        node, metadata__annotations={names.ENFORCED_DEADLINE: rfc3339(at(60))}
    )

    step = report_with_deadline(60, enforced, *rest)

    assert "so the protection of pod shop/db-1 has ended" in get_messages(step)["pod/shop/db-1"]
    assert get_counts(step) == {}


@pytest.mark.parametrize(("pace", "late"), [("10m", 0), ("3h", 2)])
def test_the_gauges_count_the_nodes_that_will_miss_the_deadline(pace, late):
    nodes = (drifted("a"), drifted("b"), drifted("c"), KEPT)

    step = report_with_deadline(7200, *nodes, **{names.PACE: pace})

    assert {s.name: s.value for s in step.metrics if s.labels == {"provisioner": "default"}} == {
        forecast.DEADLINE_METRIC: at(7200).timestamp(),
        forecast.LATE_METRIC: late,
    }
