"""The eviction webhook keeps the floors in the drains of other clients, and lets them finish."""

import asyncio
import re

import pytest

from tests.invariants.ground_truth import name_of
from tests.support.sim.webhook_cluster import (
    START_S,
    build_review,
    get_refusal,
    with_webhook_cluster,
)
from unmoor.drain.clients import waits
from unmoor.drain.facts.coming_room import REACTION_S
from unmoor.model import kinds, names
from unmoor.model.config import settings as config
from unmoor.runtime.operator import RESCUE_MODE_KINDS
from unmoor.sim import fixtures
from unmoor.sim.kubectl_drain import RETRY_S
from unmoor.sim.node import pod_start
from unmoor.steps.effects import Evict

CORDON_WAIT_S = 240
SURGE_TIMEOUT_S = 600
ONE_MOVE_S = START_S + 3 * RETRY_S
RESCUE_MODE = {"is_webhook_only": False, "is_rescue_only": True, "watched": RESCUE_MODE_KINDS}
PARALLEL = {"podManagementPolicy": "Parallel"}


async def start_on_a(cluster, replicas=1, mode=None, **deployment):
    """Run ``web`` on the node a, with the empty node b beside it."""
    cluster.add_nodes("a")
    cluster.deploy("web", replicas, **deployment)
    await cluster.start(**mode or {})
    await cluster.settle(replicas)
    cluster.add_nodes("b")


def read_wait(cluster):
    [wait] = waits.decode(cluster.get_annotations("a")[names.WAITING_FOR]).values()
    return wait


def break_new_pods(cluster, kind=kinds.DEPLOYMENTS):
    stuck = {"metadata": {"annotations": {pod_start.STUCK: pod_start.CRASH_LOOP}}}
    cluster.server.patch(kind.ref("web", "default"), stuck)


@with_webhook_cluster
async def test_a_drain_keeps_the_floor_of_each_workload(cluster):
    cluster.add_nodes("a")
    for app, replicas in {"single": 1, "guarded": 1, "pair": 2, "eight": 8}.items():
        cluster.deploy(app, replicas)
    cluster.deploy("quorum", 3, kinds.STATEFUL_SETS, spec=PARALLEL)
    cluster.create(fixtures.pdb("guarded", "default", "guarded", minAvailable=1))
    await cluster.start()
    await cluster.settle(15)
    cluster.add_nodes("b")

    assert await cluster.time(cluster.drain("a")) < 4 * ONE_MOVE_S

    assert cluster.fewest == {"single": 1, "guarded": 1, "pair": 2, "eight": 6, "quorum": 2}
    assert not cluster.pods(on="a")
    assert cluster.events("EvictionHeld")
    assert not cluster.events("EvictionNotHeld")


@with_webhook_cluster
async def test_a_cordon_alone_releases_no_pod(cluster):
    await start_on_a(cluster)

    cluster.cordon("a")
    await cluster.run_for(60)

    assert len(cluster.pods()) == 1
    assert names.WAITING_FOR not in cluster.get_annotations("a")


@with_webhook_cluster
async def test_a_slow_client_removes_the_replaced_pod_itself(cluster):
    """Cluster API retries every 20 seconds."""
    await start_on_a(cluster)
    cluster.cordon("a")
    [pod] = cluster.pods()

    accepted = []
    for _ in range(3):
        accepted.append(await cluster.evict(pod))
        await cluster.run_for(20)

    assert accepted == [False, False, True]
    effects = (effect for record in cluster.records for effect in record.step.effects)
    assert not any(isinstance(effect, Evict) for effect in effects)
    assert cluster.fewest == {"web": 1}


@pytest.mark.parametrize(("boot_s", "fewest"), [(40, 1), (60, 0)])
@with_webhook_cluster
async def test_a_warned_spot_node_is_held_only_within_its_notice(cluster, boot_s, fewest):
    """The pod needs 30 of the 120 seconds to stop."""
    cluster.add_nodes("a")
    cluster.deploy(terminationGracePeriodSeconds=30)
    await cluster.start()
    await cluster.settle(1)
    warning = {"key": "aws-node-termination-handler/spot-itn", "effect": "NoSchedule"}
    cluster.server.patch(kinds.NODES.ref("a"), {"spec": {"taints": [warning]}})

    client = cluster.drain("a")
    await cluster.run_for(boot_s)
    cluster.add_nodes("b")

    assert boot_s + await cluster.time(client) <= 90
    assert cluster.fewest == {"web": fewest}


@pytest.mark.parametrize("identity", ["leader", "standby"])
@with_webhook_cluster
async def test_the_termination_handler_is_known_by_its_user_and_gets_two_minutes(cluster, identity):
    """It only cordons the on-demand node, and its time includes the pod's 30 seconds to stop."""
    cluster.add_nodes("a")
    cluster.deploy(terminationGracePeriodSeconds=30)
    await cluster.start()
    await cluster.settle(1)
    cluster.cordon("a")
    user = "system:serviceaccount:kube-system:aws-node-termination-handler"
    review = build_review(name_of(*cluster.pods()), user=user)

    refused = []
    for _ in range(5):
        refused.append(bool(get_refusal(await cluster.webhook(identity).review(review))))
        await cluster.run_for(21)

    assert refused == [True, True, True, True, False]


# The client gives up, uncordons, or is run again.


@with_webhook_cluster
async def test_a_stale_command_annotation_prevents_neither_a_surge_nor_its_undo(cluster):
    await start_on_a(cluster)
    stale = {"metadata": {"annotations": {names.DISRUPTION: "gone"}}}
    cluster.server.patch(kinds.NODES.ref("a"), stale)
    client = cluster.drain("a")
    await cluster.until(lambda: len(cluster.pods()) == 2, 20)

    client.cancel()
    cluster.cordon("a", is_cordoned=False)
    await cluster.until(lambda: not cluster.list_marked(), 120)

    assert cluster.fewest == {"web": 1}


@with_webhook_cluster
async def test_unmoor_finishes_the_surge_of_a_client_that_gives_up(cluster):
    await start_on_a(cluster)
    client = cluster.drain("a")
    await cluster.until(cluster.list_marked)

    client.cancel()
    await cluster.until(lambda: not cluster.pods(on="a"), 60)

    assert cluster.fewest == {"web": 1}


@with_webhook_cluster
async def test_unmoor_undoes_the_failed_surge_of_a_client_that_gives_up(cluster):
    await start_on_a(cluster)
    [old] = map(name_of, cluster.pods())
    break_new_pods(cluster)
    client = cluster.drain("a")
    await cluster.until(cluster.list_marked)

    client.cancel()
    await cluster.until(lambda: not cluster.list_marked(), waits.SILENCE_S + 30)
    await cluster.run_for(5)

    assert [*map(name_of, cluster.pods())] == [old]
    assert cluster.fewest == {"web": 1}


def list_safe_to_evict(cluster):
    annotations = {name_of(pod): pod["metadata"].get("annotations", {}) for pod in cluster.pods()}
    return [name for name, keys in annotations.items() if names.SAFE_TO_EVICT in keys]


@pytest.mark.parametrize("mode", [None, RESCUE_MODE], ids=["webhook", "rescue"])
@with_webhook_cluster
async def test_an_uncordon_restores_the_pod_and_clears_the_wait(cluster, mode):
    await start_on_a(cluster, mode=mode)
    [old] = map(name_of, cluster.pods())
    client = cluster.drain("a")
    await cluster.until(lambda: len(cluster.pods()) == 2)
    assert names.WAITING_FOR in cluster.get_annotations("a")
    assert list_safe_to_evict(cluster) == [old]

    client.cancel()
    cluster.cordon("a", is_cordoned=False)
    await cluster.run_for(15)

    assert [*map(name_of, cluster.pods())] == [old]
    assert list_safe_to_evict(cluster) == []
    assert not cluster.list_marked()
    assert names.WAITING_FOR not in cluster.get_annotations("a")


@pytest.mark.parametrize("uncordoned_s", [0, 1, 2 * SURGE_TIMEOUT_S])
@with_webhook_cluster
async def test_a_drain_that_is_run_again_keeps_the_floor(cluster, uncordoned_s):
    await start_on_a(cluster, 2)
    first = cluster.drain("a")
    await cluster.run_for(12)
    first.cancel()
    if uncordoned_s:
        cluster.cordon("a", is_cordoned=False)
        await cluster.run_for(uncordoned_s)

    assert await cluster.time(cluster.drain("a")) < 2 * ONE_MOVE_S

    assert cluster.fewest == {"web": 2}
    assert not cluster.list_marked()


@with_webhook_cluster
async def test_the_annotation_ends_the_wait_at_once(cluster):
    await start_on_a(cluster)
    client = cluster.drain("a")
    await cluster.until(cluster.list_marked)
    assert f"kubectl annotate --overwrite node a {names.WEBHOOK}=false" in cluster.refusals[0]

    cluster.server.patch(
        kinds.NODES.ref("a"), {"metadata": {"annotations": {names.WEBHOOK: "false"}}}
    )

    assert await cluster.time(client) <= RETRY_S
    await cluster.until(lambda: cluster.count_ready() == {"web": 1} and len(cluster.pods()) == 1)


# The leader's node is drained, or unmoor dies in a surge.


@pytest.mark.parametrize("ending", ["stop", "kill"])
@with_webhook_cluster
async def test_the_standby_continues_the_drain_of_the_leader(cluster, ending):
    await start_on_a(cluster, 2)
    client = cluster.drain("a")
    await cluster.until(cluster.list_marked)
    since = read_wait(cluster).since

    await getattr(cluster.replicas.pop("leader"), ending)()
    await cluster.time(client)

    assert cluster.fewest == {"web": 2}
    assert not cluster.list_marked()
    assert read_wait(cluster).since == since


@with_webhook_cluster
async def test_a_surge_is_ended_after_a_crash_although_its_client_is_gone(cluster):
    await start_on_a(cluster)
    client = cluster.drain("a")
    await cluster.until(cluster.list_marked)
    client.cancel()
    for identity in [*cluster.replicas]:
        await cluster.replicas.pop(identity).kill()
    await cluster.run_for(120)

    await cluster.start("restarted")
    await cluster.until(lambda: not cluster.list_marked(), 60)

    assert cluster.fewest == {"web": 1}


# The new pod has no room, or fails.


@with_webhook_cluster
async def test_without_room_a_drain_ends_after_four_minutes_despite_a_restart(cluster):
    """One of two replicas is no majority, so the wait is not cut short."""
    cluster.add_nodes("a", "b", pods=1)
    cluster.deploy(replicas=2)
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=1))
    await cluster.start()
    await cluster.settle(2)
    client = cluster.drain("a")
    await cluster.run_for(CORDON_WAIT_S / 2)
    await cluster.replicas.pop("leader").stop()
    assert cluster.fewest == {"web": 2}

    assert await cluster.time(client) == pytest.approx(CORDON_WAIT_S / 2, abs=2 * RETRY_S)

    assert len(cluster.pods()) == 2
    assert not cluster.list_marked()
    assert "its wait has ended" in cluster.events("EvictionNotHeld")[0]


@with_webhook_cluster
async def test_without_room_for_an_extra_pod_replicas_move_one_at_a_time(cluster):
    """Each of three nodes may run one of three replicas, so only the drained one has room."""
    term = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
    apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    cluster.add_nodes("a", "b", "c")
    cluster.deploy("web", 3, affinity=apart)
    await cluster.start()
    await cluster.settle(3)

    for node in "abc":
        assert await cluster.time(cluster.drain(node)) <= START_S + REACTION_S + RETRY_S
        cluster.cordon(node, is_cordoned=False)

    assert cluster.fewest == {"web": 2}
    assert not cluster.list_marked()


@with_webhook_cluster
async def test_a_full_quota_does_not_keep_a_pdb_closed_after_the_wait(cluster):
    await start_on_a(cluster)
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=1))
    [replica_set] = cluster.server.list(kinds.REPLICA_SETS).items
    quota = {"metadata": {"annotations": {"sim.unmoor.dev/pod-quota": "1"}}}
    cluster.server.patch(kinds.REPLICA_SETS.ref(name_of(replica_set), "default"), quota)
    await cluster.run_for(5)

    assert await cluster.time(cluster.drain("a")) < CORDON_WAIT_S + 30

    assert not cluster.list_marked()


@pytest.mark.slow
@with_webhook_cluster
async def test_new_pods_that_fail_do_not_lower_the_floor(cluster):
    await start_on_a(cluster, 8)
    break_new_pods(cluster)
    client = cluster.drain("a")
    await cluster.run_for(CORDON_WAIT_S / 2)
    await cluster.replicas.pop("leader").stop()

    await cluster.run_for(2 * CORDON_WAIT_S)

    assert cluster.fewest == {"web": 6}
    assert not client.done()
    assert "no pod has become ready on the new pod's node" in cluster.refusals[-1]


# Karpenter drains the node.


async def start_broken(cluster, replicas, kind):
    """Run all replicas on the node a. One of them crashes, as every new pod will."""
    cluster.add_nodes("a")
    cluster.deploy("web", replicas, kind, spec=PARALLEL if kind is kinds.STATEFUL_SETS else None)
    await cluster.until(lambda: cluster.count_ready().total() == replicas)
    break_new_pods(cluster, kind)
    cluster.server.delete(kinds.PODS.ref(name_of(cluster.pods()[0]), "default"))
    await cluster.run_for(400)
    await cluster.start("leader")
    await cluster.settle(replicas - 1)
    cluster.add_nodes("b")


def drain_as_karpenter(cluster, node="a"):
    taint = {"key": names.KARPENTER_DISRUPTED, "effect": "NoSchedule"}
    patch = {"metadata": {"finalizers": [names.TERMINATION_FINALIZER]}, "spec": {"taints": [taint]}}
    cluster.server.patch(kinds.NODES.ref(node), patch)
    cluster.server.delete(kinds.NODES.ref(node))
    cluster.keep_evicting(node)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "replicas"),
    [(kinds.DEPLOYMENTS, 3), (kinds.DEPLOYMENTS, 5), (kinds.STATEFUL_SETS, 5)],
)
@with_webhook_cluster
async def test_a_pod_that_was_broken_before_the_drain_lowers_no_floor(cluster, kind, replicas):
    await start_broken(cluster, replicas, kind)
    drain_as_karpenter(cluster)

    await cluster.run_for(900)

    assert cluster.fewest == {"web": replicas - 1}


@pytest.mark.slow
@with_webhook_cluster
async def test_a_workload_that_breaks_in_karpenter_s_drain_keeps_its_floor(cluster):
    await start_on_a(cluster, 4)
    break_new_pods(cluster)
    drain_as_karpenter(cluster)

    await cluster.run_for(1500)

    assert cluster.fewest == {"web": 3}


@with_webhook_cluster
async def test_the_setting_last_replica_wait_lets_only_one_pod_go_below_the_floor(cluster):
    settings = {
        "metadata": {"name": config.CONFIG_MAP_NAME},
        "data": {config.LAST_REPLICA_WAIT: "2m"},
    }
    cluster.create((kinds.CONFIG_MAPS.ref(config.CONFIG_MAP_NAME, config.NAMESPACE), settings))
    await start_on_a(cluster, 4)
    cluster.server.delete(kinds.NODES.ref("b"))
    drain_as_karpenter(cluster)

    seen = []
    for _ in range(3):
        await cluster.run_for(100)
        seen.append(cluster.fewest["web"])

    assert seen == [3, 2, 2]
    assert "its wait has ended" in cluster.events("EvictionNotHeld")[0]


# Several nodes are drained at once.


@pytest.mark.parametrize(
    ("kind", "replicas", "floor"),
    [(kinds.DEPLOYMENTS, 3, 3), (kinds.DEPLOYMENTS, 9, 7), (kinds.STATEFUL_SETS, 3, 2)],
    ids=["surges", "batches", "quorum"],
)
@with_webhook_cluster
async def test_drains_at_once_never_rely_on_the_same_spare_pod(cluster, kind, replicas, floor):
    cluster.add_nodes("a", "b", "c", pods=replicas // 3)
    cluster.deploy("web", replicas, kind, spec=PARALLEL if kind is kinds.STATEFUL_SETS else None)
    await cluster.start()
    await cluster.settle(replicas)
    cluster.add_nodes("d")

    assert await cluster.time(*map(cluster.drain, "abc")) < CORDON_WAIT_S

    assert cluster.fewest == {"web": floor}


@pytest.mark.parametrize(
    ("ending", "pause_s"), [(None, 60), ("stop", 60), ("kill", 60), ("stop", 610)]
)
@with_webhook_cluster
async def test_a_drain_inherits_the_count_of_an_operator(cluster, ending, pause_s):
    """The operator never replaces the first member, and the first node is gone."""
    cluster.add_nodes("a", "b", "c")
    owner = {"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "db"}
    for node in "abc":
        pod = fixtures.pod_template("db", {}, nodeName=node)
        pod["metadata"] |= {"name": f"db-{node}", "ownerReferences": [owner | {"controller": True}]}
        cluster.create((kinds.PODS.ref(f"db-{node}", "default"), pod))
    await cluster.start()
    await cluster.settle(3)
    await cluster.time(cluster.drain("a"))
    cluster.server.delete(kinds.NODES.ref("a"))
    await cluster.run_for(2)
    if ending:
        await getattr(cluster.replicas.pop("leader"), ending)()
    await cluster.run_for(pause_s)

    cluster.cordon("b")

    assert not await cluster.evict(*cluster.pods(on="b"))


@with_webhook_cluster
async def test_an_admitted_eviction_that_never_happens_stops_counting(cluster):
    await start_on_a(cluster, 3, kind=kinds.STATEFUL_SETS, spec=PARALLEL)
    cluster.cordon("a")
    first, second = (build_review(name) for name in ("web-0", "web-1"))

    reviews = cluster.webhook("standby").review(first), cluster.webhook("leader").review(second)
    assert sorted(map(bool, map(get_refusal, await asyncio.gather(*reviews)))) == [False, True]
    assert get_refusal(await cluster.webhook().review(build_review("web-2")))

    await cluster.run_for(31)
    assert not get_refusal(await cluster.webhook().review(build_review("web-2")))


@with_webhook_cluster
async def test_a_new_leader_counts_an_eviction_that_it_has_not_seen(cluster):
    await start_on_a(cluster, 3, kind=kinds.STATEFUL_SETS, spec=PARALLEL)
    cluster.cordon("a")
    assert not get_refusal(await cluster.webhook().review(build_review("web-0")))

    await cluster.replicas.pop("leader").stop()
    await cluster.run_for(3)

    refusal = get_refusal(await cluster.webhook("standby").review(build_review("web-1")))
    assert "must keep its majority" in refusal


@with_webhook_cluster
async def test_an_eviction_that_a_pdb_keeps_refusing_leaves_the_spare_pod_to_others(cluster):
    await start_on_a(cluster, 3, kind=kinds.STATEFUL_SETS, spec=PARALLEL)
    guarded, other, _ = cluster.pods()
    label = {"guarded": "true"}
    cluster.server.patch(
        kinds.PODS.ref(name_of(guarded), "default"), {"metadata": {"labels": label}}
    )
    ref, pdb = fixtures.pdb("guarded", "default", "web", minAvailable=1)
    pdb["spec"]["selector"] = {"matchLabels": label}
    cluster.create((ref, pdb))
    cluster.cordon("a")
    for _ in range(8):
        await cluster.run_for(RETRY_S)
        assert not await cluster.evict(guarded)

    assert await cluster.evict(other)

    cluster.server.delete(ref)
    await cluster.run_for(RETRY_S)
    assert not await cluster.evict(guarded)
    await cluster.run_for(RETRY_S)
    assert read_wait(cluster).is_held
    await cluster.time(cluster.drain("a"))
    assert cluster.fewest == {"web": 2}


# Dry runs.


@pytest.mark.parametrize("identity", ["leader", "standby"])
@pytest.mark.parametrize(
    "request_fields",
    [
        {"dryRun": True},
        {"eviction": {"deleteOptions": {"dryRun": ["All"]}}},
    ],
    ids=["dry-run", "kubectl-dry-run"],
)
@with_webhook_cluster
async def test_a_request_that_is_not_part_of_a_drain_changes_nothing(
    cluster, identity, request_fields
):
    await start_on_a(cluster)
    cluster.cordon("a")
    [pod] = cluster.pods()

    response = await cluster.webhook(identity).review(build_review(name_of(pod), **request_fields))
    await cluster.run_for(10)

    assert not get_refusal(response)
    assert cluster.pods() == [pod]
    assert names.WAITING_FOR not in cluster.get_annotations("a")


@with_webhook_cluster
async def test_an_eviction_from_an_unmarked_node_needs_no_leader(cluster):
    await start_on_a(cluster)
    del cluster.replicas["leader"]

    assert await cluster.evict(*cluster.pods())


@with_webhook_cluster
async def test_the_leader_refuses_the_dry_run_of_the_self_check(cluster):
    await cluster.start()
    review = build_review(names.WEBHOOK_CHECK_POD, dryRun=True)

    assert get_refusal(await cluster.webhook("standby").review(review)) == names.WEBHOOK_CHECK_REPLY


# Observe mode.


@with_webhook_cluster
async def test_an_observer_admits_everything_and_records_the_downtime(cluster):
    cluster.add_nodes("a")
    cluster.deploy()
    await cluster.start(is_observing=True)
    await cluster.settle(1)
    cluster.add_nodes("b")
    await cluster.run_for(10)

    assert await cluster.time(cluster.drain("a")) == 0
    [downtime] = await cluster.until(lambda: cluster.events("EvictionDowntime"))

    assert "until its replacement is ready" in cluster.events("EvictionWouldBeHeld")[0]
    down_s = int(re.search(r"Deployment default/web .* no ready pod for (\d+)s", downtime)[1])
    assert down_s == pytest.approx(START_S, abs=2)  # It is sampled every second.
    assert names.WAITING_FOR not in cluster.get_annotations("a")
