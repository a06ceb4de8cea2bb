"""The judge names the row that allows an eviction, and names none for a faulty one."""

import pytest

from tests.invariants.judge.blocked import BlockedDrainChecker, list_blocked
from tests.invariants.judge.table import Row
from tests.support.sim.judged_cluster import LATENCY_S, READY, JudgedCluster
from unmoor.model import names
from unmoor.model.moment import HOUR, MINUTE
from unmoor.sim.node.pod_start import IMAGE_PULL, STUCK
from unmoor.sim.virtual_time import run

PATIENCE_S = 4 * MINUTE
SELF = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": names.HOSTNAME}
APART = {
    "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [SELF]}}
}
MAY_BE_UNAVAILABLE = {"strategy": {"rollingUpdate": {"maxUnavailable": 1}}}
PINNED = {"nodeSelector": {names.HOSTNAME: "a"}}
SHARED_CLAIM = {"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}


def drain(kind, on, **options):
    cluster = JudgedCluster(kind, on, **options)
    cluster.configure(webhookCordonWait=f"{PATIENCE_S}s")
    cluster.cordon(*set(on))
    cluster.wait(10)
    return cluster


def evict(cluster, count):
    return [cluster.evict(f"p{index}") for index in range(count)]


@pytest.mark.parametrize(
    ("kind", "replicas", "options", "allowed"),
    [
        ("Deployment", 1, {}, 0),
        ("Deployment", 1, {"spec": MAY_BE_UNAVAILABLE}, 0),
        ("Deployment", 3, {}, 0),
        ("Deployment", 8, {}, 2),
        ("Deployment", 3, {"spec": {"strategy": {"type": "Recreate"}}}, 2),
        ("Deployment", 3, {"spec": {"paused": True}}, 1),
        ("Deployment", 3, {"pod_spec": {"tolerations": [{"operator": "Exists"}]}}, 1),
        ("Deployment", 3, {"pod_spec": SHARED_CLAIM}, 3),
        ("StatefulSet", 1, {}, 1),
        ("StatefulSet", 5, {}, 1),
        ("Cluster", 5, {}, 1),
        ("Cluster", 20, {}, 2),
    ],
)
def test_row_spare_spares_what_the_spec_allows(kind, replicas, options, allowed):
    rows = evict(drain(kind, "a" * replicas, **options), replicas)

    assert rows == [Row.SPARE] * allowed + [None] * (replicas - allowed)


def test_row_spare_needs_one_available_successor_for_each_released_pod():
    cluster = drain("Deployment", "aaa")
    cluster.set_ready("p2", "False")
    for name in ("p0", "p1"):
        cluster.release(name)
        cluster.add_pod(f"{name}-new", "new")
    cluster.wait(10)
    cluster.set_ready("p0-new")

    assert evict(cluster, 3) == [Row.SPARE, None, Row.UNPROTECTED]


@pytest.mark.parametrize(("after_s", "row"), [(LATENCY_S, Row.SPARE), (10 * LATENCY_S, None)])
def test_a_pod_that_has_failed_counts_only_while_a_cache_may_be_stale(after_s, row):
    cluster = drain("StatefulSet", "aab")
    cluster.set_ready("p2", "False")
    cluster.wait(after_s)

    assert cluster.evict("p0") == row


def test_row_spare_spares_no_pod_whose_successor_lacks_its_image():
    cluster = drain("Deployment", "a" * 8)
    assert cluster.evict("p0") == Row.SPARE
    cluster.add_pod("p8", "new", waiting=IMAGE_PULL)
    cluster.retry("p1", 2 * HOUR)

    assert cluster.evict("p1") is None


def test_row_spare_spares_no_pod_whose_surge_was_requested():
    cluster = drain("Deployment", "a" * 8)
    cluster.write("Deployment", "web", metadata={"annotations": {names.SURGE: names.TRUE}})
    cluster.wait(10)

    assert cluster.evict("p0") is None


@pytest.mark.parametrize(("pod_spec", "row"), [(APART, Row.SPARE), ({}, None)])
def test_only_a_pod_that_keeps_its_successor_out_gives_up_its_surge_early(pod_spec, row):
    cluster = drain("Deployment", "ab", pod_spec=pod_spec)
    cluster.release("p0")
    cluster.add_pod("p2")

    assert cluster.evict("p0") == row


def test_the_stateful_sets_of_one_controller_move_one_at_a_time():
    cluster = drain("StatefulSet", "aaa")
    parent = cluster.owned_by({"kind": "Cluster", "metadata": {"name": "db", "uid": "db"}})
    cluster.write("StatefulSet", "web", metadata=parent)
    shard = cluster.write("StatefulSet", "shard", metadata=parent, spec={"replicas": 2})
    for name in ("s0", "s1"):
        cluster.add_pod(name, "a", owner=shard)
        cluster.set_ready(name)
    cluster.wait(10)

    assert [cluster.evict("p0"), cluster.evict("s0")] == [Row.SPARE, None]


@pytest.mark.parametrize(("taint", "row"), [(None, Row.PINNED), (names.KARPENTER_DISRUPTED, None)])
def test_row_pinned_applies_only_if_the_node_may_return(taint, row):
    cluster = JudgedCluster("StatefulSet", "aa", pod_spec=PINNED)
    cluster.cordon("a", taint=taint)

    assert evict(cluster, 2) == [Row.SPARE, row]


def test_row_pinned_waits_for_the_member_of_another_node():
    cluster = drain("StatefulSet", "ba", pod_spec=PINNED)

    assert evict(cluster, 2) == [Row.SPARE, None]


@pytest.mark.parametrize(("waits_s", "rows"), [((20,), [None]), ((60, 0), [Row.NO_ROOM, None])])
def test_row_no_room_takes_one_pod_for_each_wait(waits_s, rows):
    cluster = drain("StatefulSet", "aaabbbb")
    cluster.evict("p0")
    cluster.add_pod("p0")

    for index, (wait_s, row) in enumerate(zip(waits_s, rows, strict=True), start=1):
        cluster.retry(f"p{index}", wait_s)
        assert cluster.evict(f"p{index}") == row


@pytest.mark.parametrize(("is_allowed", "row"), [("false", None), ("true", Row.NO_ROOM)])
def test_row_no_room_takes_a_single_replica_only_if_that_is_allowed(is_allowed, row):
    cluster = drain("Deployment", "a", spec=MAY_BE_UNAVAILABLE)
    cluster.configure(allowPending=is_allowed)
    cluster.release("p0")
    cluster.add_pod("p1")
    cluster.retry("p0", HOUR)

    assert cluster.evict("p0") == row


@pytest.mark.parametrize("on", ["aa", "aaa"])
def test_no_patience_takes_a_last_pod_or_a_majority(on):
    cluster = drain("StatefulSet", on)
    cluster.evict("p0")
    cluster.add_pod("p0")
    cluster.retry("p1", 2 * HOUR)

    assert cluster.evict("p1") is None


def hold_second_member(node="new", **options):
    """Return five members, of which the first was evicted and has a successor on this node."""
    cluster = drain("StatefulSet", "aaaaa", **options)
    cluster.evict("p0")
    cluster.add_pod("p0", node)
    return cluster


@pytest.mark.parametrize(
    ("options", "wait_s", "row"),
    [
        ({}, 200, None),
        ({}, 240, Row.IN_THE_WAY),
        ({"start_s": 330}, 300, None),
        ({"start_s": 330}, 340, Row.IN_THE_WAY),
        ({"node": "empty"}, HOUR, None),
    ],
)
def test_row_in_the_way_waits_for_the_patience_the_successor_and_the_new_node(options, wait_s, row):
    cluster = hold_second_member(**options)
    cluster.retry("p1", wait_s)

    assert cluster.evict("p1") == row


def test_no_patience_ends_while_an_evicted_member_is_stopping():
    cluster = drain("StatefulSet", "aaaaa", pod_spec={"terminationGracePeriodSeconds": 600})
    cluster.evict("p0", stops_at_once=False)
    cluster.retry("p1", 500)

    assert cluster.evict("p1") is None


def test_the_patience_restarts_when_a_client_has_been_silent():
    cluster = hold_second_member()
    cluster.wait(21 * MINUTE)

    assert cluster.evict("p1") is None


def test_the_patience_restarts_when_a_new_replica_is_available():
    cluster = hold_second_member()
    cluster.retry("p1", 200)
    cluster.set_ready("p0")
    assert cluster.evict("p1") == Row.SPARE
    cluster.add_pod("p1", "new")
    cluster.retry("p2", 200)

    assert cluster.evict("p2") is None


def test_the_patience_restarts_when_a_pdb_refuses():
    cluster = drain("Deployment", "aaa")
    status = {"disruptionsAllowed": 0, "currentHealthy": 3, "expectedPods": 3}
    spec = {"selector": {"matchLabels": {"app": "web"}}, "maxUnavailable": 0}
    cluster.write("PodDisruptionBudget", "web", spec=spec, status=status)
    cluster.retry("p0", 11 * MINUTE)
    cluster.remove("PodDisruptionBudget", "web")

    assert cluster.evict("p0") is None


@pytest.mark.parametrize(("annotation", "row"), [(None, None), ("best-effort", Row.IN_THE_WAY)])
def test_row_in_the_way_takes_a_single_replica_only_if_its_surge_is_best_effort(annotation, row):
    cluster = drain("Deployment", "a")
    cluster.write("Deployment", "web", metadata={"annotations": {names.SURGE: annotation}})
    cluster.release("p0")
    cluster.add_pod("p1", "new")
    cluster.retry("p0", HOUR)

    assert cluster.evict("p0") == row


@pytest.mark.parametrize(
    ("method", "waited_s", "row"),
    [
        ("drift", 59 * MINUTE, None),
        ("drift", HOUR, Row.IN_THE_WAY),
        ("consolidation", 100 * HOUR, None),
    ],
)
def test_a_member_that_is_sick_for_an_hour_ends_only_a_finite_patience(method, waited_s, row):
    cluster = JudgedCluster("StatefulSet", "aaaab")
    cluster.set_ready("p4", "False")
    cluster.start_command(method)
    cluster.wait(waited_s)

    assert evict(cluster, 2) == [row, None]


@pytest.mark.parametrize(("labels", "row"), [({}, Row.IN_THE_WAY), ({STUCK: IMAGE_PULL}, None)])
def test_max_wait_takes_no_pod_to_a_template_on_which_none_starts(labels, row):
    cluster = JudgedCluster("StatefulSet", "aaaaa")
    cluster.write("NodePool", "", spec={"template": {"metadata": {"labels": labels}}})
    cluster.start_command("drift")
    cluster.evict("p0")
    cluster.add_pod("p0")
    cluster.wait(72 * HOUR)

    assert cluster.evict("p1") == row


@pytest.mark.parametrize(("is_deadlocked", "row"), [("True", Row.IN_THE_WAY), ("False", None)])
def test_a_requested_replacement_is_a_repair_only_if_the_node_matches_a_rule(is_deadlocked, row):
    cluster = JudgedCluster("Cluster", "aaaaa")
    rules = '[{"type": "KernelDeadlock", "status": "True", "for": "1m"}]'
    cluster.write("NodePool", "", metadata={"annotations": {names.REPAIR: rules}})
    status = {"conditions": [READY, {"type": "KernelDeadlock", "status": is_deadlocked}]}
    cluster.write("Node", "a", metadata={"annotations": {names.REPLACE: "true"}}, status=status)
    cluster.start_command("repair")
    cluster.evict("p0")
    cluster.wait(10 * MINUTE)

    assert cluster.evict("p1") == row


def test_an_operator_that_is_down_keeps_its_majority():
    cluster = JudgedCluster("Cluster", "aaaaa")
    cluster.start_command("drift")
    rows = []
    for index in range(4):
        rows.append(cluster.evict(f"p{index}"))
        cluster.wait(72 * HOUR)

    assert rows == [Row.SPARE, Row.IN_THE_WAY, None, None]


def test_an_operator_that_removes_a_pod_has_been_scaled_in():
    cluster = drain("Cluster", "aaaaa")
    cluster.evict("p0")
    cluster.remove("Pod", "p4")
    cluster.wait(10)

    assert cluster.evict("p1") == Row.SPARE


def test_cluster_autoscaler_has_no_hard_end_and_an_endless_patience():
    cluster = hold_second_member()
    cluster.cordon("a", taint=names.TO_BE_DELETED)
    cluster.retry("p1", 2 * HOUR)

    assert cluster.evict("p1") is None


@pytest.mark.parametrize(
    ("taint", "waited_s", "row"),
    [
        (names.KARPENTER_DISRUPTED, 30, None),
        (names.KARPENTER_DISRUPTED, 50, Row.HARD_END),
        (None, 200, None),
    ],
)
def test_a_grace_period_claims_half_of_a_notice_and_a_cordon_is_none(taint, waited_s, row):
    cluster = JudgedCluster("Deployment", "a", pod_spec={"terminationGracePeriodSeconds": 120})
    cluster.write("Node", "a", metadata={"labels": {names.CAPACITY_TYPE: names.SPOT}})
    cluster.cordon("a", taint=taint)
    cluster.retry("p0", waited_s)

    assert cluster.evict("p0") == row


def test_a_wrong_record_of_a_wait_excuses_nothing():
    cluster = JudgedCluster("StatefulSet", "aaa")
    long_ago = {names.WAITING_SINCE: cluster.now(-100 * HOUR)}
    cluster.write("Node", "a", metadata={"annotations": long_ago})
    cluster.start_command("drift", terminationGracePeriod="1h")

    assert evict(cluster, 2) == [Row.SPARE, None]


@pytest.mark.parametrize(
    ("retried_s", "reported", "lacks"),
    [(10 * MINUTE, "", []), (12 * MINUTE, "a", []), (12 * MINUTE, "b", ["no cause", "no alert"])],
)
def test_a_blocked_drain_needs_a_cause_and_an_alert(retried_s, reported, lacks):
    async def read():
        return frozenset(reported)

    cluster = drain("Deployment", "a")
    cluster.retry("p0", retried_s)

    violations = run(BlockedDrainChecker(cluster.judge.timeline, read, read).check())

    assert len(violations) == len(lacks)
    assert all(lack in text for lack, text in zip(lacks, violations, strict=True))


def test_a_drain_is_not_blocked_if_a_replica_has_started_or_its_client_has_gone():
    cluster = hold_second_member()
    cluster.retry("p1", 12 * MINUTE)
    assert [*list_blocked(cluster.judge.timeline)] == ["a"]
    cluster.wait(MINUTE)
    assert not [*list_blocked(cluster.judge.timeline)]

    cluster.retry("p1", 12 * MINUTE)
    cluster.set_ready("p0")
    assert not [*list_blocked(cluster.judge.timeline)]


@pytest.mark.parametrize(("expire_after", "row"), [("1h", Row.HARD_END), ("Never", None)])
def test_karpenter_drains_a_node_from_the_deletion_of_its_node_claim(expire_after, row):
    cluster = JudgedCluster("Deployment", "a")
    cluster.judge.has_webhook = False
    cluster.write("Node", "a", spec={"providerID": "a"})
    cluster.write("NodeClaim", "a", spec={"expireAfter": expire_after}, status={"providerID": "a"})
    cluster.wait(HOUR)
    cluster.write("NodeClaim", "a", metadata={"deletionTimestamp": cluster.now()})

    assert cluster.evict("p0") == row
