"""What earlier commands show about the pods that a node's removal would evict."""

import pytest

from tests.support.app.kubectl_dumps import NOW, load_snapshot, obj
from tests.support.app.running_work import after, pool
from tests.support.app.v1_dumps import member
from tests.support.app.workloads import owner, replica, unready
from unmoor.lifecycle.disruption.cleanup import find_prunable
from unmoor.model.config.settings import Settings
from unmoor.policy.consolidation.method import METHOD, should_disrupt
from unmoor.policy.selection import eligibility
from unmoor.policy.verdict import Reason


def command(minutes_ago, kind="ReplicaSet", ready=2, **status):
    moved = {"kind": kind, "namespace": "shop", "name": "web", "uid": f"{kind}-web", "ready": ready}
    spec = {"method": "consolidation", "nodes": [{"name": "a", "uid": "Node-a"}], "moved": [moved]}
    ended = dict.fromkeys(("phaseSince", "finishedAt"), after(minutes=-minutes_ago))
    meta = {"creationTimestamp": after(minutes=-minutes_ago - 1)}
    status = {"phase": "Succeeded", **ended, **status}
    return obj("Disruption", f"consolidation-{minutes_ago}", meta, spec=spec, status=status)


def load_cluster(*items):
    now = obj("Namespace", "new", {"creationTimestamp": NOW})
    return load_snapshot(pool(), *member("a"), *member("b"), now, *items)


def list_blockers(*items):
    snapshot = load_cluster(*items)
    scan = eligibility.scan_nodes(snapshot.store, METHOD, should_disrupt, snapshot.moment)
    return [verdict.reason for verdict in scan.results[0].verdicts if verdict.is_blocking]


@pytest.mark.parametrize(
    ("minutes_ago", "age_s", "expected"),
    [(30, 9000, [Reason.LAST_REPLICA]), (30, 1800, []), (300, 90_000, [])],
    ids=["not replaced", "replaced and scaled in", "long ago"],
)
def test_the_last_pod_of_a_custom_owner_stays_after_a_lost_one(minutes_ago, age_s, expected):
    last = replica("web-0", "a", kind="CloneSet", age_s=age_s)

    assert list_blockers(last, command(minutes_ago, "CloneSet")) == expected


@pytest.mark.parametrize(("age_s", "expected"), [(150, [Reason.PODS_CANNOT_START]), (30, [])])
def test_a_pod_that_was_moved_unready_is_not_taken_for_a_starting_one(age_s, expected):
    pods = [replica("web-0", "a"), replica("web-1", "b"), unready("web-2", "b", age_s=age_s)]

    assert list_blockers(owner("web", 3), *pods, command(2)) == expected


@pytest.mark.parametrize(
    ("minutes_ago", "expected"),
    [
        ([5], []),
        ([30, 5], [Reason.REPLICAS_LOST]),
        ([40, 20], []),
        ([60, 40, 20], [Reason.REPLICAS_LOST]),
    ],
)
def test_a_drain_that_keeps_being_cancelled_for_its_pods_backs_off(minutes_ago, expected):
    left_out = {"a": {"reason": "Unfit", "message": "no other replica became ready"}}
    status = {"phase": "Cancelled", "outcome": "RecoveredLate", "leftOut": left_out}
    commands = [command(minutes, **status) for minutes in minutes_ago]

    assert (
        list_blockers(owner("web", 2), replica("web-0", "a"), replica("web-1", "a"), *commands)
        == expected
    )


@pytest.mark.parametrize(
    ("items", "is_kept"),
    [
        ([command(239, "CloneSet"), replica("web-0", "a", kind="CloneSet", age_s=90_000)], True),
        ([command(241, "CloneSet"), replica("web-0", "a", kind="CloneSet", age_s=90_000)], False),
        ([command(60, "CloneSet"), replica("web-0", "a", kind="CloneSet", age_s=3630)], False),
        ([command(60), owner("web", 1), replica("web-0", "a", age_s=90_000)], False),
        ([command(60), owner("web", 3), unready("web-2", "b", age_s=3630)], True),
        ([command(60), owner("web", 3), unready("web-2", "b", age_s=30)], False),
    ],
    ids=["not replaced", "long ago", "replaced", "scaled in", "moved unready", "scaled up"],
)
def test_a_command_is_not_pruned_while_it_is_evidence_about_a_successor(items, is_kept):
    snapshot = load_cluster(*items)
    snapshot.store.configure(Settings(disruption_history_limit=0))

    assert len(find_prunable(snapshot.store, snapshot.moment)) == (0 if is_kept else 1)
