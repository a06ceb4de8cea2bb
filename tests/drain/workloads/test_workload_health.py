"""Start times, successors that would fail, and nodes that cannot start pods."""

import pytest

from tests.support.app.kubectl_dumps import load_snapshot
from tests.support.app.running_work import after, pool
from tests.support.app.v1_dumps import member
from tests.support.app.workloads import DAY_S, owner, replica, unready, with_claim
from unmoor.drain.workloads import workload_health
from unmoor.drain.workloads.workload_health import MAX_START_S
from unmoor.model.config import settings
from unmoor.model.kinds import PODS
from unmoor.sim.apiserver.json_patch import merge

WEB = replica("web-0", "a")
YEAR_S = 365 * DAY_S
NOT_READY = {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}


def load(*items):
    lost, claim = member("lost")
    snapshot = load_snapshot(
        pool(), *member("a"), *member("b"), merge(lost, NOT_READY), claim, *items
    )
    return snapshot.store, snapshot.moment


def find_failure(*items, name="web-0"):
    view, moment = load(*items)
    return workload_health.find_start_failure(view, view.get(PODS, name, "shop"), moment)


def test_the_time_before_a_node_recovered_is_not_part_of_a_start():
    node, claim = member("c")
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": after(seconds=-610)}
    recovered = merge(node, {"status": {"conditions": [ready]}})
    view, _ = load(recovered, claim, replica("web-0", "c", age_s=3600, start_s=3000))

    assert workload_health.get_start_time(view, view.get(PODS, "web-0", "shop")).usual_s == 10


def restarted(body):
    return merge(body, {"status": {"containerStatuses": [{"name": "c", "restartCount": 1}]}})


@pytest.mark.parametrize(
    ("pods", "usual_s", "limit_s"),
    [
        ([replica("web-0", "a", start_s=100), replica("web-1", "b", start_s=480)], 480, 720),
        ([replica("web-0", "a", readinessProbe={"initialDelaySeconds": 480})], 480, 550),
        ([replica("web-0", "a", startupProbe={"failureThreshold": 180})], 5, 1860),
        ([replica("web-0", "a", age_s=9 * DAY_S, start_s=3 * DAY_S)], 0, 0),
        ([restarted(replica("web-0", "a", start_s=900))], 0, 0),
        ([replica("web-0", "a", start_s=-600)], 0, 0),
        ([merge(WEB, {"status": {"conditions": None, "startTime": None}})], 0, 0),
        (
            [replica("web-0", "a", startupProbe={"initialDelaySeconds": YEAR_S})],
            MAX_START_S,
            MAX_START_S,
        ),
        ([replica("web-0", "a", startupProbe={"periodSeconds": -10})], 5, 7.5),
    ],
    ids=[
        "slowest",
        "delay",
        "startup",
        "flapped",
        "restarted",
        "clock",
        "bare",
        "year",
        "negative",
    ],
)
def test_the_start_time_comes_from_running_pods_and_probes_and_is_bounded(pods, usual_s, limit_s):
    view, _ = load(*pods)

    start = workload_health.get_start_time(view, view.get(PODS, "web-0", "shop"))

    assert (start.usual_s, start.limit_s) == (usual_s, limit_s)


@pytest.mark.parametrize(
    ("data", "start_s", "expected_s"),
    [
        ({}, 60, 300),
        ({}, 720, 720),
        ({}, YEAR_S, MAX_START_S),
        ({"unmoor.lastReplicaWait": "2m"}, 720, 120),
        ({"unmoor.lastReplicaWait": "300s"}, 720, 300),
        ({"unmoor.lastReplicaWait": "soon"}, 720, 720),
    ],
)
def test_a_timeout_is_a_minimum_unless_the_user_has_set_it(data, start_s, expected_s):
    view, _ = load()
    view.configure(settings.read(data)[0])

    assert workload_health.get_timeout_s(view, settings.LAST_REPLICA_WAIT, start_s) == expected_s


@pytest.mark.parametrize(
    ("others", "cause"),
    [
        ([unready("web-1", "b", "ImagePullBackOff", age_s=10)], "is in ImagePullBackOff"),
        ([unready("web-1", "b", "CreateContainerConfigError")], "is in CreateContainerConfigError"),
        ([unready("web-1", "b", "CrashLoopBackOff")], "is in CrashLoopBackOff"),
        ([unready("web-1", "b", "ContainerCreating")], "has not become ready within 5m"),
        ([unready("web-1", "b")], "has not become ready within 5m"),
        ([unready("web-1", "b", "ErrImagePull"), replica("web-2", "a", age_s=60)], "ErrImagePull"),
    ],
)
def test_a_newer_sibling_that_fails_shows_that_the_successor_would(others, cause):
    assert cause in find_failure(owner("web", 3), WEB, *others)


@pytest.mark.parametrize(
    "others",
    [
        [unready("web-1", "b", age_s=60)],
        [unready("web-1", "b", age_s=600), replica("web-2", "a", start_s=900)],
        [unready("web-1", "b", "CrashLoopBackOff", age_s=2 * DAY_S)],
        [unready("web-1", "b", "CrashLoopBackOff"), replica("web-2", "a", age_s=60)],
        [unready("web-1", "lost")],
        [unready("web-1", "", "ContainerCreating")],
        [merge(replica("web-1", "b", age_s=3600), {"status": {"conditions": None}})],
        [unready("web-new-0", "b", "ImagePullBackOff")],
        [unready(f"{name}-1", "b", "ContainerCreating") for name in ("web", "api")],
    ],
    ids=["starting", "slow", "older", "one-off", "lost", "unbound", "unknown", "rollout", "node"],
)
def test_other_unready_pods_show_nothing_about_the_successor(others):
    assert find_failure(owner("web", 3), WEB, *others) is None


def test_a_refusal_counts_while_the_replica_set_lacks_pods():
    gone = merge(replica("web-1", "b"), {"metadata": {"deletionTimestamp": after(seconds=20)}})

    assert "ReplicaFailure: denied" in find_failure(owner("web", 2, refusal="denied"), WEB)
    assert "exceeded quota" in find_failure(owner("web", 2, refusal="exceeded quota"), WEB)
    assert find_failure(owner("web", 2, refusal="exceeded quota"), WEB, gone) is None
    assert find_failure(owner("web", 1, refusal="denied"), WEB) is None


@pytest.mark.parametrize(("host", "reason"), [("b", "CrashLoopBackOff"), ("lost", ""), ("", "")])
@pytest.mark.parametrize(("policy", "is_kept"), [("OrderedReady", True), ("Parallel", False)])
def test_a_stateful_set_creates_no_pod_behind_one_that_fails(policy, is_kept, host, reason):
    items = [
        owner("db", 2, "StatefulSet", podManagementPolicy=policy),
        unready("db-0", host, reason, age_s=2 * DAY_S, kind="StatefulSet"),
        replica("db-1", "a", kind="StatefulSet"),
    ]

    assert bool(find_failure(*items, name="db-1")) is is_kept


@pytest.mark.parametrize(
    ("seen", "age_s", "is_kept"), [(1, DAY_S, True), (2, DAY_S, False), (1, 60, False)]
)
def test_a_stateful_set_that_stays_short_of_pods_is_being_refused(seen, age_s, is_kept):
    status = {"status": {"replicas": seen, "readyReplicas": seen}}
    items = [
        owner("db", 2, "StatefulSet") | status,
        replica("db-0", "a", kind="StatefulSet", age_s=age_s),
    ]

    assert bool(find_failure(*items, name="db-0")) is is_kept


def stuck(*names, reason="ContainerCreating", **more):
    return [unready(name, "b", reason, **more) for name in names]


@pytest.mark.parametrize(
    ("pods", "is_stuck"),
    [
        (stuck("x-0", "y-0"), True),
        ([*stuck("x-0", "y-0"), replica("old-0", "b")], True),
        (stuck("x-0", "x-1"), False),
        (stuck("x-0", "y-0", age_s=60), False),
        (stuck("x-0", "y-0", reason="ImagePullBackOff"), False),
        ([*stuck("x-0", "y-0"), replica("new-0", "b", age_s=60)], False),
    ],
)
def test_a_node_is_blamed_if_the_newest_pods_of_several_workloads_are_stuck(pods, is_stuck):
    assert [*workload_health.StuckNodes(*load(*pods)).find_all()] == (["b"] if is_stuck else [])


@pytest.mark.parametrize(("slow", "usual_s"), [(1, 15), (4, 15), (5, 6000)])
def test_a_few_late_changes_of_readiness_do_not_set_the_start_time(slow, usual_s):
    view, _ = load(*(replica(f"web-{n}", "a", start_s=6000 if n < slow else 15) for n in range(12)))

    assert workload_health.get_start_time(view, view.get(PODS, "web-0", "shop")).usual_s == usual_s


@pytest.mark.parametrize(("kind", "is_excused"), [("DaemonSet", True), ("ReplicaSet", False)])
def test_a_crash_is_put_down_to_the_node_only_if_a_daemon_set_fails_there_too(kind, is_excused):
    other = [replica("x-0", "a", kind=kind), *stuck("x-1", reason="CrashLoopBackOff", kind=kind)]

    failure = find_failure(owner("web", 2), WEB, *stuck("web-1", reason="CrashLoopBackOff"), *other)

    assert (failure is None) is is_excused


def failed_member(reason="CrashLoopBackOff", name="db-3", **container):
    return with_claim(unready(name, "b", reason, kind="StatefulSet", **container))


NEW_REVISION = {"metadata": {"labels": {"controller-revision-hash": "new"}}}
FAILED_MEMBERS = {
    "crash": ([failed_member()], False),
    "never-ready": ([failed_member("")], False),
    "two": ([failed_member(), failed_member(name="db-4")], True),
    "pull": ([failed_member("ImagePullBackOff")], True),
    "configuration": ([failed_member("CreateContainerConfigError")], True),
    "mount": ([failed_member("ContainerCreating")], True),
    "revision": ([merge(failed_member(), NEW_REVISION)], True),
    "image": ([failed_member(image="db:2")], True),
    "shared-volume": ([with_claim(failed_member(), "data-db-1")], True),
    "no-volume": ([merge(failed_member(), {"spec": {"volumes": None}})], True),
}


@pytest.mark.parametrize(("failed", "is_kept"), FAILED_MEMBERS.values(), ids=FAILED_MEMBERS)
def test_one_member_that_may_fail_because_of_its_volume_keeps_no_other(failed, is_kept):
    database = owner("db", 3 + len(failed), "StatefulSet", podManagementPolicy="Parallel")
    working = [with_claim(replica(f"db-{n}", "a", kind="StatefulSet")) for n in range(3)]

    assert bool(find_failure(database, *working, *failed, name="db-0")) is is_kept
