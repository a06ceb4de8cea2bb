"""What earlier commands mean for the pods that a node's removal would evict."""

import pytest

from tests.support.app.kubectl_dumps import NOW, load_snapshot, obj
from tests.support.app.running_work import after, pool
from tests.support.app.v1_dumps import member
from tests.support.app.workloads import owner, replica, unready
from unmoor.lifecycle.disruption.cleanup import find_prunable
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import NOT_RECOVERED, RECOVERED_LATE
from unmoor.policy.consolidation.method import METHOD, should_disrupt
from unmoor.policy.selection import eligibility
from unmoor.steps.verdict import Reason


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
    ("minutes_ago", "outcome", "expected"),
    [
        (30, NOT_RECOVERED, [Reason.LAST_REPLICA]),
        (300, NOT_RECOVERED, [Reason.LAST_REPLICA]),
        (30, RECOVERED_LATE, []),
    ],
    ids=["not replaced", "long ago", "replaced and scaled in"],
)
def test_the_last_pod_of_a_custom_owner_stays_after_a_lost_one(minutes_ago, outcome, expected):
    last = replica("web-0", "a", kind="CloneSet", age_s=90_000)

    assert list_blockers(last, command(minutes_ago, "CloneSet", outcome=outcome)) == expected


@pytest.mark.parametrize("age_s", [150, 30])
def test_an_earlier_command_does_not_decide_whether_a_pod_is_starting(age_s):
    pods = [replica("web-0", "a"), replica("web-1", "b"), unready("web-2", "b", age_s=age_s)]

    assert (
        list_blockers(owner("web", 3), *pods, command(2))
        == list_blockers(owner("web", 3), *pods)
        == []
    )


@pytest.mark.parametrize(
    ("outcome", "pods", "is_kept"),
    [(NOT_RECOVERED, 1, True), (RECOVERED_LATE, 2, False), (RECOVERED_LATE, 1, False)],
    ids=["not replaced", "replaced later", "scaled in"],
)
def test_a_command_is_not_pruned_while_it_holds_the_count_of_an_owner(outcome, pods, is_kept):
    replicas = [replica(f"web-{i}", "a", kind="CloneSet", age_s=90_000) for i in range(pods)]
    snapshot = load_cluster(command(300, "CloneSet", outcome=outcome), *replicas)
    snapshot.store.configure(Settings(disruption_history_limit=0))

    assert len(find_prunable(snapshot.store, snapshot.moment)) == (0 if is_kept else 1)
