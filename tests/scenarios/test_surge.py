"""Surges in both modes, in virtual time. The number of ready pods is checked at every write."""

import msgspec
import pytest

from tests.support.scenarios.surge import (
    SURGE,
    TIMEOUT_S,
    WEB,
    add_single_replica,
    count_most_released,
    edit_template,
    expect_undone,
    get_old_node,
    get_old_pod,
    has_old_node,
    keep_new_pods_unready,
    list_node_events,
    list_ready,
    list_released,
    make_due,
    make_pods_ready,
    stop_replica_set_controller,
)
from tests.support.sim.disruption_bugs import ReleasedPodAlwaysRestored, ReplacementAssumedReady
from tests.support.sim.simulated_cluster import BESIDE, V1ALPHA5, SimulatedCluster, with_cluster
from tests.swarm.chaos import Interceptor
from unmoor.analysis.diagnosis.disruption import explain_disruption
from unmoor.analysis.explain.node import explain_node
from unmoor.app.uninstall.runner import Uninstaller
from unmoor.drain.surges import surge_patches
from unmoor.drain.surges.surge_failure import ADMISSION_GRACE_S
from unmoor.model import kinds, names
from unmoor.model.core.pod import Pod
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import ApiError, DeleteOptions
from unmoor.sim.node.kubelet import READY
from unmoor.sim.virtual_time import run

COST = names.POD_DELETION_COST


async def start_slow_surge(cluster):
    keep_new_pods_unready(cluster)
    make_due(cluster)
    await cluster.until(lambda: list_released(cluster) and len(cluster.pods()) == 2)
    await cluster.run_for(3)


def started(cluster):
    return [command for command in cluster.get_all(kinds.DISRUPTIONS) if "status" in command]


async def expect_moved(cluster, replicas=1):
    await cluster.until(lambda: not has_old_node(cluster))
    assert cluster.count_ready() == len(cluster.pods()) == replicas
    assert not list_released(cluster)


@with_cluster(V1ALPHA5, BESIDE)
async def test_a_single_replica_passes_its_pdb_and_is_never_down(cluster):
    await add_single_replica(cluster)
    spec = cluster.server.get(WEB)["spec"]
    make_due(cluster)

    await expect_moved(cluster)

    assert cluster.fewest_ready == 1
    assert cluster.server.get(WEB)["spec"] == spec
    assert (
        len(list_node_events(cluster, "Surging")) == len(list_node_events(cluster, "Surged")) == 1
    )


@with_cluster(V1ALPHA5, BESIDE)
async def test_a_repair_surges(cluster):
    await add_single_replica(cluster)
    cluster.annotate(get_old_node(cluster), {names.REPLACE: "true"})

    await expect_moved(cluster)

    assert cluster.fewest_ready == 1
    assert [command["spec"]["method"] for command in started(cluster)] == ["repair"]


@with_cluster(V1ALPHA5)
async def test_an_expiration_surges(cluster):
    await add_single_replica(cluster)
    cluster.server.patch(kinds.PROVISIONERS.ref("red"), {"spec": {"ttlSecondsUntilExpired": 200}})

    await expect_moved(cluster)

    assert cluster.fewest_ready == 1
    assert [command["spec"]["method"] for command in started(cluster)] == ["expiration"]


@with_cluster(V1ALPHA5, BESIDE)
async def test_the_setting_covers_a_single_replica_without_the_annotation(cluster):
    await add_single_replica(cluster, {}, has_pdb=False)
    cluster.configure(unmoor__surge="all")
    make_due(cluster)

    await expect_moved(cluster)

    assert cluster.fewest_ready == 1


@with_cluster(V1ALPHA5)
async def test_without_an_adoption_nothing_surges(cluster):
    await add_single_replica(cluster, {}, has_pdb=False)
    add_local_service(cluster)
    make_due(cluster)

    await cluster.until(lambda: not has_old_node(cluster))

    assert (cluster.fewest_ready, count_most_released(cluster)) == (0, 0)


@with_cluster(V1ALPHA5, BESIDE)
async def test_only_the_annotation_passes_a_pdb_that_allows_nothing(cluster):
    await add_single_replica(cluster, {})
    spec = {"minAvailable": None, "maxUnavailable": 0}
    cluster.server.patch(kinds.PDBS.ref("web", "default"), {"spec": spec})
    cluster.configure(unmoor__surge="all")
    make_due(cluster)
    await cluster.run_for(30)
    assert not cluster.get_all(kinds.DISRUPTIONS)

    namespace = kinds.NAMESPACES.ref("default")
    cluster.annotate(namespace, SURGE)

    await expect_moved(cluster)


@with_cluster(V1ALPHA5, BESIDE)
async def test_several_replicas_surge_within_max_surge(cluster):
    await add_single_replica(cluster)
    edit_template(cluster, {"spec": {"containers": [{"name": "main", "image": "app"}]}})
    cluster.server.patch(WEB, {"spec": {"replicas": 3}})
    cluster.server.patch(kinds.PDBS.ref("web", "default"), {"spec": {"minAvailable": "100%"}})
    await cluster.until(lambda: cluster.count_ready() == 3)
    cluster.watch_ready()
    make_due(cluster)

    await expect_moved(cluster, 3)

    assert (cluster.fewest_ready, count_most_released(cluster)) == (3, 1)


@with_cluster(V1ALPHA5, BESIDE)
async def test_a_pod_that_never_becomes_ready_is_undone_and_the_node_backs_off(cluster):
    await add_single_replica(cluster)
    await start_slow_surge(cluster)

    await expect_undone(cluster)
    await cluster.run_for(TIMEOUT_S)

    (event,) = list_node_events(cluster, "SurgeFailed")
    assert "did not become ready within 1m (timing.surgeTimeout)" in event
    nodes = [
        node["name"] for c in cluster.get_all(kinds.DISRUPTIONS) for node in c["spec"]["nodes"]
    ]
    assert nodes.count(get_old_node(cluster).name) == 1


@pytest.mark.slow
@with_cluster(V1ALPHA5, BESIDE)
async def test_without_the_annotation_no_timeout_takes_a_single_replica(cluster):
    await add_single_replica(cluster, {}, has_pdb=False)
    cluster.configure(unmoor__surge="all", unmoor__maxWait="1m")
    keep_new_pods_unready(cluster)
    cluster.annotate(get_old_node(cluster), {names.REPLACE: "true"})
    await cluster.until(lambda: list_node_events(cluster, "SurgeFailed"))
    assert cluster.fewest_ready == 1

    await cluster.run_for(300)

    assert has_old_node(cluster)
    assert cluster.fewest_ready == 1
    assert not list_node_events(cluster, "SurgeSkipped")


@with_cluster(V1ALPHA5, BESIDE)
async def test_best_effort_evicts_at_the_timeout(cluster):
    await add_single_replica(cluster, {names.SURGE: "best-effort"}, has_pdb=False)
    keep_new_pods_unready(cluster)
    cluster.annotate(get_old_node(cluster), {names.REPLACE: "true"})

    await cluster.until(lambda: not has_old_node(cluster))

    assert len(list_node_events(cluster, "SurgeSkipped")) == len(cluster.pods()) == 1


@with_cluster(BESIDE)
async def test_best_effort_keeps_the_pod_while_the_canary_has_not_passed(cluster):
    await add_single_replica(cluster, {names.SURGE: "best-effort"}, has_pdb=False)
    await start_slow_surge(cluster)

    await cluster.until(lambda: list_node_events(cluster, "SurgeFailed"))

    (event,) = list_node_events(cluster, "SurgeFailed")
    assert "the pool's canary has not passed" in event
    assert not list_node_events(cluster, "SurgeSkipped")


@with_cluster(V1ALPHA5, BESIDE)
async def test_best_effort_is_undone_if_the_pdb_refuses_the_eviction(cluster):
    await add_single_replica(cluster, {names.SURGE: "best-effort"})
    await start_slow_surge(cluster)

    await expect_undone(cluster, timeout_s=2 * TIMEOUT_S)

    (event,) = list_node_events(cluster, "SurgeFailed")
    assert "PDB" in event
    assert not list_node_events(cluster, "SurgeSkipped")


@pytest.mark.slow
@with_cluster(V1ALPHA5)
async def test_a_stalled_command_still_keeps_the_node_of_a_failed_surge(cluster):
    await add_single_replica(cluster, has_pdb=False)
    cluster.configure(timing__drainStallTimeout="10s")
    edit_template(cluster, {"spec": {"containers": [{"name": "main", "image": "app"}]}})
    cluster.server.patch(WEB, {"spec": {"replicas": 2}})
    await cluster.until(lambda: cluster.count_ready() == 2)
    cluster.watch_ready()
    keep_new_pods_unready(cluster)
    make_due(cluster)
    await cluster.until(lambda: any(c["status"].get("stalled") for c in started(cluster)))
    stalled = started(cluster)[0]["status"]["stalled"]

    make_pods_ready(cluster)
    await cluster.run_for(2 * TIMEOUT_S)

    assert (cluster.fewest_ready, has_old_node(cluster)) == (2, True)
    assert len(list_node_events(cluster, "SurgeFailed")) == 1
    assert "until its replacement is ready" in stalled["message"]


@with_cluster(BESIDE)
async def test_a_forced_drain_waits_for_a_released_pod_that_becomes_protected(cluster):
    await add_single_replica(cluster, terminationGracePeriod="1h")
    await start_slow_surge(cluster)
    old = get_old_pod(cluster)

    cluster.annotate(old, {names.DO_NOT_DISRUPT: "true"})
    make_pods_ready(cluster)
    await cluster.run_for(20)

    assert get_old_pod(cluster).name in list_ready(cluster)
    cluster.annotate(old, {names.DO_NOT_DISRUPT: None})
    await expect_moved(cluster)


@with_cluster(V1ALPHA5, BESIDE)
async def test_explain_names_the_released_pod(cluster):
    await add_single_replica(cluster)
    await start_slow_surge(cluster)
    view, now = cluster.view, cluster.env.clock.now()
    node = view.node(get_old_node(cluster).name)
    command = view.disruption(node.disruption)

    reports = explain_node(view, now, node), explain_disruption(view, now, command)

    assert all("keeps running until its replacement is ready" in str(r) for r in reports)


@with_cluster(V1ALPHA5, BESIDE)
async def test_a_pod_that_cannot_be_created_ends_the_surge_with_that_cause(cluster):
    await add_single_replica(cluster)
    edit_template(cluster, {"spec": {"priorityClassName": "missing"}})
    make_due(cluster)

    await cluster.until(lambda: list_released(cluster))
    await expect_undone(cluster, timeout_s=ADMISSION_GRACE_S + 10)

    (event,) = list_node_events(cluster, "SurgeFailed")
    assert "its replacement cannot be created" in event


@pytest.mark.parametrize("action", ["uncordon", "protect", "pause", "pause and delete the command"])
@with_cluster(V1ALPHA5, BESIDE)
async def test_a_cancelled_surge_is_undone(cluster, action):
    await add_single_replica(cluster)
    await start_slow_surge(cluster)

    if action == "uncordon":
        node = cluster.server.get(get_old_node(cluster))
        taints = [t for t in node["spec"]["taints"] if t["key"] == names.TO_BE_DELETED]
        body = {"spec": {"unschedulable": None, "taints": taints}}
        cluster.server.patch(get_old_node(cluster), body)
    elif action == "protect":
        cluster.annotate(get_old_node(cluster), {names.DO_NOT_DISRUPT: "true"})
    elif action == "pause":
        cluster.configure(unmoor__paused="true")
    else:
        cluster.configure(unmoor__paused="true")
        name = cluster.get_all(kinds.DISRUPTIONS)[0]["metadata"]["name"]
        cluster.server.delete(kinds.DISRUPTIONS.ref(name))

    await expect_undone(cluster, timeout_s=20)


@with_cluster(V1ALPHA5, BESIDE)
async def test_a_restart_finishes_the_surge(cluster):
    await add_single_replica(cluster)
    await start_slow_surge(cluster)

    await cluster.start()
    await cluster.run_for(5)
    make_pods_ready(cluster)

    await expect_moved(cluster)
    assert cluster.fewest_ready == 1


@with_cluster(V1ALPHA5, BESIDE)
async def test_a_rollout_during_the_surge_replaces_the_released_pod(cluster):
    await add_single_replica(cluster)
    await start_slow_surge(cluster)

    template = {"metadata": {"annotations": {READY: None, "edition": "2"}}}
    cluster.server.patch(WEB, {"spec": {"template": template}})

    await expect_moved(cluster)
    assert (cluster.fewest_ready, len(list_node_events(cluster, "Surged"))) == (1, 1)


async def roll_out_twice(cluster):
    """The new pods stay unready, so the second rollout scales the first ReplicaSet to zero."""
    for edition in ("1", "2"):
        template = {"metadata": {"annotations": {"edition": edition}}}
        cluster.server.patch(WEB, {"spec": {"template": template}})
        await cluster.run_for(2)


@with_cluster(V1ALPHA5, BESIDE)
async def test_after_two_rollouts_the_pod_stays_released_until_it_is_replaced(cluster):
    await add_single_replica(cluster)
    await start_slow_surge(cluster)
    await roll_out_twice(cluster)

    await cluster.until(lambda: list_node_events(cluster, "SurgeNotUndone"))
    await cluster.run_for(10)

    assert list_ready(cluster) == [get_old_pod(cluster).name]
    assert (
        len(list_node_events(cluster, "SurgeFailed"))
        == len(list_node_events(cluster, "SurgeNotUndone"))
        == 1
    )
    make_pods_ready(cluster)
    await cluster.until(lambda: not list_released(cluster))
    assert cluster.fewest_ready == 1


@pytest.mark.parametrize("finishes", [True, False])
@with_cluster(BESIDE)
async def test_a_rollout_that_begins_during_the_drain_has_until_the_timeout(cluster, finishes):
    await add_single_replica(cluster)
    edit_template(cluster, {"spec": {"containers": [{"name": "main", "image": "app"}]}})
    cluster.server.patch(WEB, {"spec": {"replicas": 2}})
    await cluster.until(lambda: cluster.count_ready() == 2)
    keep_new_pods_unready(cluster)
    make_due(cluster)
    await cluster.until(lambda: list_released(cluster))

    template = {"metadata": {"annotations": {"edition": "2", READY: str(finishes).lower()}}}
    cluster.server.patch(WEB, {"spec": {"template": template}})
    await cluster.run_for(TIMEOUT_S / 2)

    assert not list_node_events(cluster, "SurgeFailed")
    await cluster.until(
        lambda: list_node_events(cluster, "SurgeFailed") or not has_old_node(cluster)
    )
    assert has_old_node(cluster) is not finishes


@with_cluster(BESIDE)
async def test_a_pod_that_is_refused_for_a_while_does_not_fail_the_surge(cluster):
    await add_single_replica(cluster)
    edit_template(cluster, {"spec": {"priorityClassName": "late"}})
    make_due(cluster)
    await cluster.until(lambda: list_released(cluster))
    await cluster.run_for(5)

    edit_template(cluster, {"spec": {"priorityClassName": None}})

    await expect_moved(cluster)
    assert (cluster.fewest_ready, list_node_events(cluster, "SurgeFailed")) == (1, [])


@with_cluster(V1ALPHA5, BESIDE)
async def test_best_effort_keeps_a_pod_whose_successor_cannot_be_created(cluster):
    await add_single_replica(cluster, {names.SURGE: "best-effort"})
    spec = {"minAvailable": None, "maxUnavailable": 1}
    cluster.server.patch(kinds.PDBS.ref("web", "default"), {"spec": spec})
    edit_template(cluster, {"spec": {"priorityClassName": "missing"}})
    make_due(cluster)

    await cluster.until(lambda: list_node_events(cluster, "SurgeFailed"))

    (event,) = list_node_events(cluster, "SurgeFailed")
    assert "its replacement cannot be created" in event
    assert not list_node_events(cluster, "SurgeSkipped")


@with_cluster(BESIDE)
async def test_a_closed_pdb_is_reopened_for_karpenters_own_drain(cluster):
    await add_single_replica(cluster)
    spec = {"minAvailable": None, "maxUnavailable": 1}
    cluster.server.patch(kinds.PDBS.ref("web", "default"), {"spec": spec})
    edit_template(cluster, {"spec": {"priorityClassName": "missing"}})
    make_due(cluster)
    await cluster.until(lambda: list_released(cluster))
    await cluster.run_for(3)
    cluster.karpenter.terminates = False

    cluster.server.delete(kinds.NODE_CLAIMS.ref("old"))
    await cluster.run_for(10)

    pdb = cluster.server.get(kinds.PDBS.ref("web", "default"))
    assert (
        pdb["status"]["disruptionsAllowed"],
        len(list_node_events(cluster, "SurgeSkipped")),
    ) == (1, 1)


@pytest.mark.parametrize("action", ["scale to zero", "delete"])
@with_cluster(V1ALPHA5, BESIDE)
async def test_a_released_pod_goes_with_its_deployment(cluster, action):
    await add_single_replica(cluster, has_pdb=False)
    await start_slow_surge(cluster)

    if action == "delete":
        cluster.server.delete(WEB)
    else:
        cluster.server.patch(WEB, {"spec": {"replicas": 0}})

    await expect_moved(cluster, 0)
    assert not list_node_events(cluster, "SurgeFailed")


@with_cluster(V1ALPHA5, BESIDE)
async def test_scaling_to_zero_under_a_pdb_leaves_no_released_pod(cluster):
    await add_single_replica(cluster)
    await start_slow_surge(cluster)

    cluster.server.patch(WEB, {"spec": {"replicas": 0}})

    await cluster.until(lambda: not cluster.pods(), timeout_s=20)
    await expect_moved(cluster, 0)
    assert (
        list_node_events(cluster, "SurgeFailed") == list_node_events(cluster, "SurgeSkipped") == []
    )


@with_cluster(V1ALPHA5)
async def test_a_spot_warning_evicts_the_released_pod_and_keeps_its_replacement(cluster):
    await add_single_replica(cluster, has_pdb=False)
    await start_slow_surge(cluster)
    (new,) = {pod.name for pod in cluster.pods()} - {get_old_pod(cluster).name}

    machine = kinds.MACHINES.ref("m1")
    cluster.annotate(machine, {names.INTERRUPTED: "spot"})
    cluster.server.delete(machine)

    await cluster.until(lambda: not has_old_node(cluster), timeout_s=30)
    assert [pod.name for pod in cluster.pods()] == [new]
    assert len(list_node_events(cluster, "SurgeSkipped")) == 1


@with_cluster(V1ALPHA5, BESIDE)
async def test_a_malformed_annotation_keeps_the_node_until_it_is_corrected(cluster):
    await add_single_replica(cluster, {names.SURGE: "yes"}, has_pdb=False)
    make_due(cluster)
    await cluster.run_for(30)
    (event,) = {e for e in list_node_events(cluster, "DeprovisioningBlocked") if "surge" in e}
    assert 'unmoor.dev/surge of deployment/default/web is "yes": use "true"' in event

    cluster.annotate(WEB, SURGE)

    await expect_moved(cluster)


def test_the_invariant_notices_an_eviction_before_the_replacement_is_ready():
    async def main():
        bug = ReplacementAssumedReady()
        async with SimulatedCluster(V1ALPHA5) as cluster:
            cluster.interceptor = bug
            await add_single_replica(cluster, has_pdb=False)
            keep_new_pods_unready(cluster)
            await cluster.run_for(300)  # A recent edit of the Deployment is an excuse.
            make_due(cluster)
            await cluster.until(lambda: cluster.fewest_ready == 0)

    with pytest.raises(AssertionError, match="a-surge-keeps-its-replicas-ready"):
        run(main())


def test_the_invariant_notices_a_restored_pod_that_its_replica_set_deletes():
    async def main():
        async with SimulatedCluster(V1ALPHA5) as cluster:
            cluster.interceptor = bug
            await add_single_replica(cluster)
            await start_slow_surge(cluster)
            for edition in "12":
                template = {"metadata": {"annotations": {"edition": edition}}}
                cluster.server.patch(WEB, {"spec": {"template": template}})
                await cluster.run_for(1)
            await cluster.until(lambda: cluster.fewest_ready == 0)

    bug = ReleasedPodAlwaysRestored()
    with pytest.raises(AssertionError, match="an-undo-keeps-needed-pods-ready"):
        run(main())


def add_local_service(cluster):
    spec = {"selector": {"app": "web"}, "ports": [{"port": 80}], "externalTrafficPolicy": "Local"}
    service = {"metadata": {"name": "web"}, "spec": spec | {"type": "LoadBalancer"}}
    cluster.server.create(kinds.SERVICES.ref("web", "default"), service)


@with_cluster(V1ALPHA5, BESIDE)
async def test_a_node_stays_in_load_balancers_until_they_can_reach_the_new_pod(cluster):
    await add_single_replica(cluster)
    add_local_service(cluster)
    await start_slow_surge(cluster)

    def is_target():
        node = cluster.server.get(get_old_node(cluster))
        taints = {taint["key"] for taint in node["spec"].get("taints", ())}
        signals = {names.EXCLUDE_FROM_LOAD_BALANCERS, "ToBeDeletedByClusterAutoscaler"}
        return not signals & {*node["metadata"]["labels"], *taints}

    await cluster.run_for(15)
    assert is_target()
    make_pods_ready(cluster)
    await expect_moved(cluster)
    assert cluster.fewest_ready == len({*list_node_events(cluster, "Surging")}) == 1


@with_cluster(V1ALPHA5, BESIDE)
async def test_a_surge_that_fails_before_the_drain_is_announced_is_undone(cluster):
    await add_single_replica(cluster)
    add_local_service(cluster)
    await start_slow_surge(cluster)

    await expect_undone(cluster)


class Forbidding(Interceptor):
    def __init__(self, verb, kind, code=403, reason="Forbidden"):
        self._call, self._error = (verb, kind), (code, reason)

    def wrap_api(self, api):
        forbidden, error = self._call, self._error

        class Restricted(ApiMiddleware):
            async def _intercept(self, call, send):
                if (call.verb, call.ref.kind) == forbidden:
                    raise ApiError(*error, f"cannot {call.verb} {call.ref.kind}")
                return await send()

        return Restricted(api)


@with_cluster(V1ALPHA5)
async def test_a_webhook_that_keeps_failing_ends_the_surge_at_its_timeout(cluster):
    cluster.interceptor = Forbidding("patch", "Pod", 500, "InternalError")
    await add_single_replica(cluster)
    make_due(cluster)

    await expect_undone(cluster)

    (event,) = list_node_events(cluster, "SurgeFailed")
    assert "check the admission webhooks" in event


@with_cluster(V1ALPHA5)
async def test_without_the_permission_to_patch_pods_the_node_stays(cluster):
    cluster.interceptor = Forbidding("patch", "Pod")
    await add_single_replica(cluster)
    make_due(cluster)

    await expect_undone(cluster)

    (event,) = list_node_events(cluster, "SurgeFailed")
    assert "surge.enabled=true" in event
    assert not any(command["status"].get("launched") for command in started(cluster))


@with_cluster(V1ALPHA5)
async def test_without_the_permission_to_list_services_no_command_starts(cluster):
    cluster.interceptor = Forbidding("list", "Service")
    await add_single_replica(cluster, has_pdb=False)
    make_due(cluster)
    await cluster.run_for(30)

    (event,) = list_node_events(cluster, "DeprovisioningBlocked")
    assert "surge.enabled=true" in event
    assert not cluster.get_all(kinds.DISRUPTIONS)


@with_cluster(V1ALPHA5, BESIDE)
async def test_a_service_that_selects_by_the_hash_leaves_a_plain_eviction(cluster):
    await add_single_replica(cluster, has_pdb=False)
    labels = cluster.pods()[0].metadata.labels
    spec = {"selector": labels, "ports": [{"port": 80}]}
    service = {"metadata": {"name": "web"}, "spec": spec}
    cluster.server.create(kinds.SERVICES.ref("web", "default"), service)
    make_due(cluster)

    await cluster.until(lambda: not has_old_node(cluster))

    (event,) = list_node_events(cluster, "SurgeSkipped")
    assert "Service default/web selects it by pod-template-hash" in event
    assert count_most_released(cluster) == 0


@with_cluster(V1ALPHA5, BESIDE)
async def test_a_pod_that_repels_its_replacement_from_the_only_zone_keeps_its_node(cluster):
    await add_single_replica(cluster)
    term = {"topologyKey": names.ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}
    repelling = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    edit_template(cluster, {"spec": {"affinity": repelling}})
    make_due(cluster)
    await cluster.run_for(30)

    assert not cluster.get_all(kinds.DISRUPTIONS)
    assert any(
        "the surge has no room" in event["message"] for event in cluster.get_all(kinds.EVENTS)
    )


def mark_as_surplus(cluster, name, own_cost):
    ref = kinds.PODS.ref(name, "default")
    own = cluster.annotate(ref, {COST: own_cost})
    cluster.server.patch(ref, surge_patches.mark_surplus(msgspec.convert(own, Pod)).body)
    return lambda: cluster.server.get(ref)["metadata"].get("annotations", {})


@pytest.mark.parametrize("own_cost", [None, "7"])
@with_cluster(V1ALPHA5, BESIDE)
async def test_a_pod_that_outlasts_an_undo_gets_its_deletion_cost_back(cluster, own_cost):
    await add_single_replica(cluster)
    get_annotations = mark_as_surplus(cluster, get_old_pod(cluster).name, own_cost)
    assert get_annotations()[COST] == "-2147483648"

    await cluster.until(lambda: names.SURGE_DELETION_COST not in get_annotations(), 20)

    assert get_annotations().get(COST) == own_cost


@with_cluster(BESIDE)
async def test_uninstall_restores_the_deletion_cost_of_a_pod_that_survives(cluster):
    await add_single_replica(cluster)
    await start_slow_surge(cluster)
    await cluster.process.kill()
    # Whatever its cost, a ready pod outlasts one that is not ready.
    get_annotations = mark_as_surplus(cluster, get_old_pod(cluster).name, "7")

    uninstaller = Uninstaller(cluster.env.api, cluster.env.clock, lambda _: None)
    assert [entry async for entry in uninstaller.run(dry_run=False, keeps_finalizers=True)]

    assert get_annotations()[COST] == "7"


@with_cluster(V1ALPHA5, BESIDE)
async def test_uninstall_undoes_the_surge(cluster):
    await add_single_replica(cluster)
    await start_slow_surge(cluster)
    await cluster.process.kill()

    uninstaller = Uninstaller(cluster.env.api, cluster.env.clock, lambda _: None)
    entries = [entry async for entry in uninstaller.run(dry_run=False, keeps_finalizers=True)]

    assert entries[0].object == f"pod/{get_old_pod(cluster).name} -n default"
    await expect_undone(cluster)


@with_cluster(BESIDE)
async def test_uninstall_names_a_pod_whose_replica_set_would_delete_it(cluster):
    await add_single_replica(cluster)
    await start_slow_surge(cluster)
    await cluster.process.kill()
    await roll_out_twice(cluster)

    uninstaller = Uninstaller(cluster.env.api, cluster.env.clock, lambda _: None)
    entry, *_ = [entry async for entry in uninstaller.run(dry_run=False, keeps_finalizers=True)]
    await cluster.run_for(5)

    assert "would delete it if it were restored" in entry.stays[0]
    assert list_ready(cluster) == [get_old_pod(cluster).name]


@with_cluster(V1ALPHA5, BESIDE)
async def test_uninstall_evicts_a_replaced_pod_and_keeps_its_successor(cluster):
    await add_single_replica(cluster, has_pdb=False)
    await start_slow_surge(cluster)
    await cluster.process.kill()
    make_pods_ready(cluster)
    await cluster.until(lambda: cluster.count_ready() == 2)
    [successor] = set(list_ready(cluster)) - {get_old_pod(cluster).name}

    uninstaller = Uninstaller(cluster.env.api, cluster.env.clock, lambda _: None)
    entry, *_ = [entry async for entry in uninstaller.run(dry_run=False, keeps_finalizers=True)]
    await cluster.run_for(5)

    assert entry.changes[0].startswith("evict")
    assert (list_ready(cluster), cluster.fewest_ready) == ([successor], 1)


@pytest.mark.parametrize("is_recreated", [True, False])
@with_cluster(BESIDE)
async def test_an_orphaned_pod_is_evicted_once_it_is_replaced(cluster, is_recreated):
    await add_single_replica(cluster, has_pdb=False)
    await start_slow_surge(cluster)
    spec = cluster.server.get(WEB)["spec"]
    [replica_set] = cluster.get_all(kinds.REPLICA_SETS)
    await cluster.env.api.delete(WEB, DeleteOptions(propagation="Orphan"))
    await cluster.until(lambda: not cluster.server.has(WEB))
    if is_recreated:
        body = {"metadata": {"name": WEB.name, "annotations": SURGE}, "spec": spec}
        uid = cluster.server.create(WEB, body)["metadata"]["uid"]
        # Unlike the real Deployment controller, the simulated one adopts no ReplicaSets.
        owners = [replica_set["metadata"]["ownerReferences"][0] | {"uid": uid}]
        ref = kinds.REPLICA_SETS.ref(replica_set["metadata"]["name"], "default")
        cluster.server.patch(ref, {"metadata": {"ownerReferences": owners}})
    await cluster.run_for(5)
    [old] = list_released(cluster)
    [successor] = (pod.name for pod in cluster.pods() if pod.name != old.name)
    assert not old.metadata.owner_references

    make_pods_ready(cluster)

    await cluster.until(lambda: not list_released(cluster), 30)
    await expect_moved(cluster)
    assert (list_ready(cluster), cluster.fewest_ready) == ([successor], 1)


@with_cluster(V1ALPHA5, BESIDE)
async def test_a_slow_replica_set_controller_only_delays_a_surge(cluster):
    await add_single_replica(cluster)
    make_due(cluster)
    resume = stop_replica_set_controller(cluster.env)
    await cluster.until(lambda: list_released(cluster))

    await cluster.run_for(TIMEOUT_S - 15)
    assert len(cluster.pods()) == 1
    resume()

    await expect_moved(cluster)
    assert cluster.fewest_ready == 1
    assert not cluster.events("SurgeFailed")


@pytest.mark.parametrize("does_start", [True, False])
@with_cluster(BESIDE)
async def test_a_surge_of_0_9_0_is_finished_or_undone(cluster, does_start):
    """That release left the pod without a controller."""
    await add_single_replica(cluster)
    await start_slow_surge(cluster)
    [owner] = cluster.server.get(get_old_pod(cluster))["metadata"]["ownerReferences"]
    owners = [{key: value for key, value in owner.items() if key != "controller"}]
    cluster.server.patch(get_old_pod(cluster), {"metadata": {"ownerReferences": owners}})

    if does_start:
        make_pods_ready(cluster)
        await expect_moved(cluster)
    else:
        await expect_undone(cluster)

    assert cluster.fewest_ready == 1
