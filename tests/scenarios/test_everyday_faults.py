"""Under the webhook, an everyday fault hangs no drain needlessly, and no outage is silent."""

import pytest

from tests.invariants.ground_truth import has_condition, name_of
from tests.scenarios.test_webhook_remedies import BELOW_FLOOR, ENDING, IDLE, read_remedy, scrape
from tests.support.sim.webhook_cluster import (
    START_S,
    build_review,
    get_refusal,
    with_webhook_cluster,
)
from unmoor.model import kinds, names
from unmoor.model.moment import HOUR, MINUTE
from unmoor.runtime.ports import ApiError, Unreachable
from unmoor.sim import fixtures
from unmoor.sim.apiserver.passive_kinds import PASSIVE_KINDS
from unmoor.sim.node import pod_start

pytestmark = pytest.mark.slow

WEB = kinds.DEPLOYMENTS.ref("web", "default")
ONE_MOVE_S = START_S + 15
STOPS_FIRST = {"strategy": {"rollingUpdate": {"maxUnavailable": 1}}}
PARALLEL = {"podManagementPolicy": "Parallel"}
WEB_BELOW_FLOOR = 'unmoor_workload_evictions_below_floor_total{workload="deployment/default/web"}'


async def start(cluster, ready, *, room=20):
    """The workloads have been created beside the node a. The node b joins once they are ready."""
    await cluster.start("leader")
    await cluster.settle(ready)
    if room:
        cluster.add_nodes("b", pods=room)
        await cluster.run_for(MINUTE)


def deploy(cluster, *workloads):
    cluster.add_nodes("a")
    for app, replicas, options in workloads:
        cluster.deploy(app, replicas, **options)


def set_quota(cluster, pods):
    spec = {"hard": {"pods": str(pods)}}
    cluster.create(fixtures.manifest(PASSIVE_KINDS["ResourceQuota"], "pods", spec, "default"))


def deny_patches(cluster, kind):
    """Let an admission policy deny unmoor's patches of one kind, until the list is cleared."""
    api, denied = cluster.webhook()._api, [kind]
    patch = api.patch

    async def checked(ref, body, **options):
        if ref.kind in denied:
            raise ApiError(403, "Forbidden", "the policy denies this request")
        return await patch(ref, body, **options)

    api.patch = checked
    return denied


def record_fewest_apps(cluster):
    """Return a list whose only item follows the lowest number of apps with a ready pod."""
    fewest = [len(cluster.count_ready())]

    def count(_resource, _record):
        fewest[0] = min(fewest[0], len(cluster.count_ready()))

    cluster.server.observers.append(count)
    return fewest


async def add_replica_on_b(cluster, count, reason):
    """Scale web up while a is cordoned, and let only that one new pod fail."""
    cluster.cordon("a")
    [replica_set] = cluster.server.list(kinds.REPLICA_SETS).items
    owners = (WEB, kinds.REPLICA_SETS.ref(name_of(replica_set), "default"))
    for ref in owners:
        cluster.server.patch(ref, {"metadata": {"annotations": {pod_start.STUCK: reason}}})
    cluster.server.patch(WEB, {"spec": {"replicas": count}})
    await cluster.until(lambda: cluster.pods(on="b"))
    mark = {"metadata": {"annotations": {pod_start.STUCK: reason}}}
    cluster.server.patch(kinds.PODS.ref(name_of(cluster.pods(on="b")[0]), "default"), mark)
    for ref in owners:
        cluster.server.patch(ref, {"metadata": {"annotations": {pod_start.STUCK: None}}})
    await cluster.run_for(10 * MINUTE)
    assert cluster.count_ready()["web"] == count - 1


@pytest.mark.parametrize("reason", [pod_start.CRASH_LOOP, pod_start.IMAGE_PULL, pod_start.UNREADY])
@pytest.mark.parametrize(("replicas", "spec"), [(2, {}), (2, STOPS_FIRST), (4, {})])
@with_webhook_cluster
async def test_a_pod_surges_although_its_sibling_fails(cluster, reason, replicas, spec):
    deploy(cluster, ("web", replicas - 1, {"spec": spec}))
    await start(cluster, replicas - 1)
    await add_replica_on_b(cluster, replicas, reason)

    assert await cluster.time(cluster.drain("a")) <= (replicas - 1) * ONE_MOVE_S

    assert cluster.fewest == {"web": replicas - 1}


@with_webhook_cluster
async def test_a_surge_beside_a_failing_sibling_waits_for_room(cluster):
    deploy(cluster, ("web", 1, {"spec": STOPS_FIRST}))
    await start(cluster, 1, room=1)
    await add_replica_on_b(cluster, 2, pod_start.CRASH_LOOP)
    client = cluster.drain("a")
    await cluster.run_for(15 * MINUTE)

    cluster.add_nodes("c")

    assert await cluster.time(client) <= MINUTE
    assert cluster.fewest == {"web": 1}


@with_webhook_cluster
async def test_a_single_replica_surges_although_it_may_be_unavailable(cluster):
    deploy(cluster, ("web", 1, {"spec": STOPS_FIRST}))
    await start(cluster, 1)

    assert await cluster.time(cluster.drain("a")) <= ONE_MOVE_S

    assert cluster.fewest == {"web": 1}


@with_webhook_cluster
async def test_such_a_replica_gives_way_if_it_holds_a_lock(cluster):
    cluster.add_nodes("a", "b")
    cluster.cordon("b")
    pod = fixtures.pod_template("web", {pod_start.LOCK: pod_start.UNREADY})
    cluster.create(fixtures.workload(kinds.DEPLOYMENTS, "web", "default", pod, **STOPS_FIRST))
    await start(cluster, 1, room=0)
    cluster.cordon("b", is_cordoned=False)
    cluster.deploy("other", nodeSelector={names.HOSTNAME: "b"})
    await cluster.settle(2)

    assert await cluster.time(cluster.drain("a")) == pytest.approx(5 * MINUTE, abs=15)

    await cluster.until(lambda: cluster.count_ready()["web"] == 1, MINUTE)
    assert "may be in the way" in cluster.events("EvictionNotHeld")[0]


@pytest.mark.parametrize("spec", [{}, STOPS_FIRST])
@with_webhook_cluster
async def test_a_single_replica_waits_for_room(cluster, spec):
    deploy(cluster, ("web", 1, {"spec": spec}))
    await start(cluster, 1, room=0)
    client = cluster.drain("a")
    await cluster.run_for(30)
    for remedy in ("add or uncordon a node", "--allow-pending", "unmoor.allowPending"):
        assert remedy in cluster.refusals[-1]
    await cluster.run_for(HOUR)
    assert ENDING not in await scrape(cluster)
    assert (await read_remedy(cluster, "web")).startswith("add or uncordon a node")

    cluster.add_nodes("b")

    assert await cluster.time(client) <= MINUTE
    assert cluster.fewest == {"web": 1}


@with_webhook_cluster
async def test_with_allow_pending_it_leaves_last(cluster):
    cluster.allow_pending()
    deploy(cluster, ("web", 1, {}), ("api", 1, {}), ("db", 1, {"kind": kinds.STATEFUL_SETS}))
    pdb_ref, pdb = fixtures.pdb("db", "default", "db", maxUnavailable=0)
    cluster.create((pdb_ref, pdb))
    await start(cluster, 3, room=0)
    client = cluster.drain("a")
    await cluster.run_for(20 * MINUTE)
    assert cluster.fewest == {"web": 1, "api": 1, "db": 1}
    assert any("leaves after pod default/db-0" in text for text in cluster.refusals)

    cluster.server.patch(pdb_ref, {"spec": {"maxUnavailable": 1}})

    assert await cluster.time(client) <= 30
    assert (await scrape(cluster))[WEB_BELOW_FLOOR] == 1


@with_webhook_cluster
async def test_a_pinned_pod_leaves_after_the_others(cluster):
    deploy(cluster, ("registry", 1, {"nodeSelector": {names.HOSTNAME: "a"}}), ("web", 1, {}))
    await start(cluster, 2)
    client = cluster.drain("a")
    await cluster.run_for(START_S - 5)
    assert cluster.fewest == {"registry": 1, "web": 1}

    assert await cluster.time(client) <= 25


@with_webhook_cluster
async def test_a_client_that_evicts_one_pod_at_a_time_gets_a_pinned_pod(cluster):
    deploy(cluster, ("registry", 1, {"nodeSelector": {names.HOSTNAME: "a"}}), ("web", 1, {}))
    await start(cluster, 2)
    cluster.cordon("a")
    registry = min(cluster.pods(), key=name_of)

    assert [await cluster.evict(registry) for _ in range(2)] == [False, True]


@pytest.mark.parametrize(
    ("event", "wait_s"), [("NotTriggerScaleUp", 50), ("TriggeredScaleUp", 240)]
)
@with_webhook_cluster
async def test_the_wait_for_room_is_short_unless_an_autoscaler_reacts(cluster, event, wait_s):
    cluster.add_nodes("a", "b", "c", pods=1)
    cluster.deploy("web", 3)
    await start(cluster, 3, room=0)
    await cluster.run_for(MINUTE)
    client = cluster.drain("a")
    await cluster.run_for(10)
    [new] = (pod for pod in cluster.pods() if not has_condition(pod, "Ready"))
    subject = {"kind": "Pod"} | {key: new["metadata"][key] for key in ("name", "namespace", "uid")}
    ref, body = fixtures.manifest(kinds.EVENTS, "reaction", {}, "default")
    del body["spec"]
    cluster.create((ref, body | {"involvedObject": subject, "reason": event}))

    assert 10 + await cluster.time(client) == pytest.approx(wait_s, abs=10)

    assert cluster.fewest == {"web": 2}


@with_webhook_cluster
async def test_without_a_leader_only_what_needs_no_count_is_admitted(cluster):
    deploy(cluster, ("web", 3, {}), ("scratch", 1, {}))
    opt_out = {"metadata": {"annotations": {names.WORKLOAD_PROTECTION: "false"}}}
    cluster.server.patch(kinds.DEPLOYMENTS.ref("scratch", "default"), opt_out)
    await cluster.start()
    await cluster.settle(4)
    cluster.add_nodes("b")
    leader = cluster.replicas.pop("leader")
    client = cluster.drain("a")
    await cluster.run_for(20 * MINUTE)
    assert cluster.fewest == {"web": 3, "scratch": 0}
    assert all("no leader" in refusal for refusal in cluster.refusals)

    cluster.replicas["leader"] = leader

    assert await cluster.time(client) <= 3 * ONE_MOVE_S
    assert (await scrape(cluster))['unmoor_webhook_refusals_without_leader_total{node_name="a"}']


@pytest.mark.parametrize(
    "request_fields",
    [
        {"user": "system:serviceaccount:kube-system:vpa-updater"},
        {"eviction": {"metadata": {"annotations": {"requested-by": "sigs.k8s.io/descheduler"}}}},
    ],
    ids=["vpa", "descheduler"],
)
@with_webhook_cluster
async def test_no_client_is_exempt_on_a_drained_node(cluster, request_fields):
    deploy(cluster, ("web", 1, {}))
    await start(cluster, 1)
    review = build_review(name_of(cluster.pods()[0]), **request_fields)
    assert not get_refusal(await cluster.webhook().review(review))
    cluster.cordon("a")

    assert get_refusal(await cluster.webhook().review(review))

    await cluster.until(lambda: not cluster.pods(on="a"), 2 * MINUTE)
    assert cluster.fewest == {"web": 1}


@pytest.mark.parametrize("spare", [1, 3, 4])
@with_webhook_cluster
async def test_a_quota_that_a_neighbour_fills_for_a_while_costs_no_floor(cluster, spare):
    deploy(cluster, ("api", 12, {}), ("web", 1, {}))
    await start(cluster, 13)
    set_quota(cluster, 13 + spare)

    await cluster.time(cluster.drain("a"))

    assert cluster.fewest == {"api": 9, "web": 1}


@with_webhook_cluster
async def test_single_replicas_under_a_full_quota_go_down_in_turn(cluster):
    deploy(cluster, *((app, 1, {}) for app in ("api", "cart", "web")))
    await start(cluster, 3)
    await cluster.run_for(2 * MINUTE)
    set_quota(cluster, 3)
    fewest = record_fewest_apps(cluster)

    assert MINUTE <= await cluster.time(cluster.drain("a")) <= MINUTE + 3 * ONE_MOVE_S

    await cluster.until(lambda: len(cluster.count_ready()) == 3, MINUTE)
    assert fewest == [2]
    assert (await scrape(cluster))[BELOW_FLOOR] == 3


@with_webhook_cluster
async def test_a_brief_denial_of_a_surge_costs_no_floor(cluster):
    deploy(cluster, ("web", 1, {}))
    await start(cluster, 1)
    denied = deny_patches(cluster, "Pod")
    client = cluster.drain("a")
    await cluster.run_for(40)

    denied.clear()

    assert await cluster.time(client) <= MINUTE
    assert cluster.fewest == {"web": 1}


@with_webhook_cluster
async def test_a_lasting_denial_is_reported(cluster):
    deploy(cluster, ("web", 1, {}))
    await start(cluster, 1)
    deny_patches(cluster, "Pod")

    assert await cluster.time(cluster.drain("a")) == pytest.approx(MINUTE, abs=10)

    assert "the policy denies" in cluster.events("EvictionNotHeld")[0]
    assert (await scrape(cluster))[WEB_BELOW_FLOOR] == 1


@pytest.mark.parametrize("pause_s", [5 * MINUTE, 11 * MINUTE, 20 * MINUTE])
@with_webhook_cluster
async def test_a_wait_survives_a_pause_of_its_client(cluster, pause_s):
    cluster.add_nodes("a", "b", pods=1)
    cluster.deploy("web", 2)
    await start(cluster, 2, room=0)
    cluster.cordon("a")
    [pod] = cluster.pods(on="a")
    assert not await cluster.evict(pod)

    await cluster.run_for(pause_s)

    assert (await scrape(cluster))[IDLE] == pytest.approx(pause_s, abs=5)
    assert await cluster.evict(pod)


@with_webhook_cluster
async def test_a_node_that_may_not_be_annotated_is_drained(cluster):
    deploy(cluster, ("web", 3, {}))
    await start(cluster, 3)
    deny_patches(cluster, "Node")
    client = cluster.drain("a")
    await cluster.run_for(20)
    assert IDLE in await scrape(cluster)
    assert f"label --overwrite namespace default {names.WEBHOOK}=false" in cluster.refusals[-1]

    assert await cluster.time(client) <= 3 * ONE_MOVE_S

    assert cluster.fewest == {"web": 3}
    assert "the policy denies" in cluster.events("WaitNotStored")[0]


def deploy_mongodb(cluster, instance="shop"):
    cluster.add_nodes("a")
    for app, own in (("members", "shop"), ("arbiter", instance)):
        cluster.deploy(app, 1, kinds.STATEFUL_SETS, spec=PARALLEL)
        labels = dict(zip(names.APPLICATION_LABELS, ("mongodb", own), strict=True))
        cluster.server.patch(
            kinds.STATEFUL_SETS.ref(app, "default"), {"metadata": {"labels": labels}}
        )


@pytest.mark.parametrize(("instance", "expected"), [("shop", 1), ("other", 0), (None, 0)])
@with_webhook_cluster
async def test_the_stateful_sets_of_one_application_move_in_turn(cluster, instance, expected):
    deploy_mongodb(cluster, instance)
    await start(cluster, 2)
    fewest = record_fewest_apps(cluster)

    assert await cluster.time(cluster.drain("a")) <= ONE_MOVE_S

    assert fewest == [expected]


@with_webhook_cluster
async def test_single_stateful_sets_without_room_do_not_hold_each_other(cluster):
    deploy_mongodb(cluster)
    await start(cluster, 2, room=0)

    assert await cluster.time(cluster.drain("a")) <= 20


@with_webhook_cluster
async def test_a_stateful_set_that_has_long_been_unready_holds_no_other(cluster):
    deploy_mongodb(cluster)
    await start(cluster, 2)
    cluster.cordon("a")
    stuck = {"metadata": {"annotations": {pod_start.STUCK: pod_start.UNREADY}}}
    cluster.server.patch(kinds.STATEFUL_SETS.ref("arbiter", "default"), stuck)
    await cluster.env.api.delete(kinds.PODS.ref("arbiter-0", "default"))
    await cluster.run_for(9 * MINUTE)
    [member] = cluster.pods(on="a")
    assert not await cluster.evict(member)

    await cluster.run_for(90)

    assert await cluster.evict(member)


@with_webhook_cluster
async def test_critical_pods_surge_from_the_first_refusal_of_a_spot_warning(cluster):
    critical = {"priorityClassName": names.SYSTEM_CLUSTER_CRITICAL}
    deploy(cluster, ("dns", 1, critical), ("web", 1, {}))
    await start(cluster, 2)
    taint = {"key": "aws-node-termination-handler/spot-itn", "effect": "NoSchedule"}
    cluster.server.patch(kinds.NODES.ref("a"), {"spec": {"taints": [taint], "unschedulable": True}})
    dns, web = sorted(cluster.pods(), key=name_of)
    assert not await cluster.evict(web)

    await cluster.run_for(ONE_MOVE_S)

    assert await cluster.evict(dns)
    assert cluster.fewest == {"dns": 1, "web": 1}


@with_webhook_cluster
async def test_an_eviction_that_bypasses_the_webhook_is_reported(cluster):
    deploy(cluster, ("web", 3, {}), ("api", 8, {}))
    await start(cluster, 11)

    async def time_out(_body):
        raise Unreachable("context deadline exceeded")

    cluster.webhook().review = time_out
    cluster.cordon("a")
    api, *_, web = sorted(cluster.pods(), key=name_of)
    assert [await cluster.evict(pod) for pod in (api, web)] == [True, True]
    await cluster.run_for(5)

    [event] = cluster.events("EvictionNotHeld")
    assert "left Deployment default/web below its floor of 3, with 2 ready" in event
    samples = await scrape(cluster)
    assert (samples[BELOW_FLOOR], samples[WEB_BELOW_FLOOR]) == (1, 1)


@with_webhook_cluster
async def test_an_outage_that_its_own_update_has_too_gets_an_event_but_no_alert(cluster):
    deploy(cluster, ("db", 1, {"kind": kinds.STATEFUL_SETS}))
    await start(cluster, 1)

    await cluster.time(cluster.drain("a"))

    [event] = cluster.events("EvictionNotHeld")
    assert event.startswith("StatefulSet default/db is down until")
    assert (await scrape(cluster))[BELOW_FLOOR] == 0


@with_webhook_cluster
async def test_an_invalid_annotation_keeps_its_pods_under_a_cordon(cluster):
    deploy(cluster, ("web", 2, {}))
    await start(cluster, 2)
    cluster.server.patch(WEB, {"metadata": {"annotations": {names.SURGE: "yes"}}})
    cluster.drain("a")

    await cluster.run_for(30 * MINUTE)

    assert cluster.fewest == {"web": 2}
    assert "to true, false or best-effort" in cluster.refusals[-1]


@with_webhook_cluster
async def test_the_first_remedy_for_a_standby_that_is_never_ready_works(cluster):
    cluster.add_nodes("a")
    pod = fixtures.pod_template("web", {pod_start.LOCK: pod_start.UNREADY})
    cluster.create(fixtures.workload(kinds.DEPLOYMENTS, "web", "default", pod, replicas=1))
    await start(cluster, 1)
    cluster.cordon("a")
    cluster.server.patch(WEB, {"spec": {"replicas": 2}})
    await cluster.run_for(HOUR)
    client = cluster.drain("a")
    await cluster.run_for(70)
    assert "is running on node b, but is not ready" in cluster.refusals[-1]
    assert f"{names.WORKLOAD_PROTECTION}=false" in cluster.refusals[-1]

    cluster.server.patch(WEB, {"metadata": {"annotations": {names.WORKLOAD_PROTECTION: "false"}}})

    assert await cluster.time(client) <= MINUTE


@with_webhook_cluster
async def test_a_scale_up_during_a_surge_costs_no_floor(cluster):
    deploy(cluster, ("web", 2, {}))
    await start(cluster, 2)
    client = cluster.drain("a")
    await cluster.run_for(START_S - 10)
    cluster.server.patch(WEB, {"spec": {"replicas": 3}})
    await cluster.until(lambda: cluster.count_ready()["web"] == 3)
    cluster.fewest = {"web": 3}

    await cluster.time(client)

    assert cluster.fewest == {"web": 3}


@with_webhook_cluster
async def test_raising_a_quota_frees_a_drain_within_a_minute(cluster):
    deploy(cluster, ("web", 1, {}))
    cluster.create(fixtures.pdb("web", "default", "web", minAvailable=1))
    await start(cluster, 1)
    set_quota(cluster, 1)
    client = cluster.drain("a")
    await cluster.run_for(25 * MINUTE)
    assert any("raise the ResourceQuota" in refusal for refusal in cluster.refusals[-3:])

    quota = PASSIVE_KINDS["ResourceQuota"].ref("pods", "default")
    cluster.server.patch(quota, {"spec": {"hard": {"pods": "2"}}})

    assert await cluster.time(client) <= MINUTE + START_S
    assert cluster.fewest == {"web": 1}


@with_webhook_cluster
async def test_a_pinned_pod_does_not_wait_for_a_surge_that_no_client_has_started(cluster):
    deploy(cluster, ("registry", 1, {"nodeSelector": {names.HOSTNAME: "a"}}), ("web", 1, {}))
    cluster.create(fixtures.pdb("web", "default", "web", minAvailable=1))
    await start(cluster, 2)
    cluster.cordon("a")
    registry = min(cluster.pods(), key=name_of)

    assert [await cluster.evict(registry) for _ in range(2)] == [False, True]


@with_webhook_cluster
async def test_a_member_without_room_keeps_its_partner_in_the_next_drain(cluster):
    cluster.add_nodes("a", "b", "c", pods=1)
    labels = {"metadata": {"labels": dict.fromkeys(names.APPLICATION_LABELS, "mongodb")}}
    for app, replicas in (("members", 2), ("arbiter", 1)):
        cluster.deploy(app, replicas, kinds.STATEFUL_SETS, spec=PARALLEL)
        cluster.server.patch(kinds.STATEFUL_SETS.ref(app, "default"), labels)
    await start(cluster, 3, room=0)
    await cluster.run_for(HOUR)
    arbiter, member, _ = (pod["spec"]["nodeName"] for pod in sorted(cluster.pods(), key=name_of))
    await cluster.time(cluster.drain(member))
    await cluster.run_for(20 * MINUTE)

    cluster.drain(arbiter)

    await cluster.run_for(HOUR)
    assert cluster.fewest == {"members": 1, "arbiter": 1}
    assert "add or uncordon a node" in cluster.refusals[-1]


@with_webhook_cluster
async def test_without_a_leader_a_notice_still_ends(cluster):
    deploy(cluster, ("web", 1, {}))
    await cluster.start()
    await cluster.settle(1)
    del cluster.replicas["leader"]
    taint = {"key": "aws-node-termination-handler/spot-itn", "effect": "NoSchedule"}
    cluster.server.patch(kinds.NODES.ref("a"), {"spec": {"taints": [taint]}})

    assert MINUTE < await cluster.time(cluster.drain("a")) < 2 * MINUTE
