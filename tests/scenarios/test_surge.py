"""Surges in both modes, in virtual time. The number of ready pods is checked at every write."""

import functools
import inspect

import msgspec
import pytest

from tests.support.scenarios.surge import SURGE, TIMEOUT_S, surge_cluster
from tests.support.sim.disruption_bugs import ReleasedPodAlwaysRestored, ReplacementAssumedReady
from unmoor.analysis.explain.disruption import explain_disruption
from unmoor.analysis.explain.node import explain_node
from unmoor.app.uninstall.runner import Uninstaller
from unmoor.lifecycle.termination import surge_patches
from unmoor.model import kinds, names
from unmoor.model.core.pod import Pod
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import ApiError
from unmoor.sim.node.kubelet import READY
from unmoor.sim.swarm.chaos import Interceptor
from unmoor.sim.virtual_time import run

MODES = ["standalone", "beside"]
COST = names.POD_DELETION_COST


def scenario(annotations=SURGE, modes=MODES, **options):
    """Run an async test, whose first argument is a SurgeCluster, in each mode."""

    def decorate(test):
        @functools.wraps(test)
        def wrapper(tmp_path, mode, **parameters):
            async def main():
                async with surge_cluster(mode, tmp_path, annotations, **options) as cluster:
                    await test(cluster, **parameters)

            run(main())

        first, *others = inspect.signature(test).parameters.values()
        own = [first.replace(name=name) for name in ("tmp_path", "mode")]
        wrapper.__signature__ = inspect.Signature([*own, *others])
        del wrapper.__wrapped__
        return pytest.mark.parametrize("mode", modes)(wrapper)

    return decorate


async def start_slow_surge(cluster):
    cluster.keep_new_pods_unready()
    cluster.expire()
    await cluster.until(lambda: cluster.released() and len(cluster.pods()) == 2)
    await cluster.env.clock.sleep(3)


def started(cluster):
    return [command for command in cluster.all(kinds.DISRUPTIONS) if "status" in command]


async def expect_moved(cluster, replicas=1):
    await cluster.until(lambda: not cluster.has_old_node())
    assert len(cluster.ready()) == len(cluster.pods()) == replicas
    assert not cluster.released()


@scenario()
async def test_a_single_replica_passes_its_pdb_and_is_never_down(cluster):
    spec = cluster.server.get(cluster.deployment)["spec"]
    cluster.expire()

    await expect_moved(cluster)

    assert cluster.fewest_ready == 1
    assert cluster.server.get(cluster.deployment)["spec"] == spec
    assert len(cluster.events("Surging")) == len(cluster.events("Surged")) == 1


@scenario()
async def test_a_repair_surges(cluster):
    annotated = {"metadata": {"annotations": {names.REPLACE: "true"}}}
    cluster.server.patch(kinds.NODES.ref(cluster.node), annotated)

    await expect_moved(cluster)

    assert cluster.fewest_ready == 1
    assert [command["spec"]["method"] for command in started(cluster)] == ["repair"]


@scenario(modes=["standalone"])
async def test_an_expiration_surges(cluster):
    cluster.server.patch(kinds.PROVISIONERS.ref("red"), {"spec": {"ttlSecondsUntilExpired": 200}})

    await expect_moved(cluster)

    assert cluster.fewest_ready == 1
    assert [command["spec"]["method"] for command in started(cluster)] == ["expiration"]


@scenario({}, has_pdb=False)
async def test_the_setting_covers_a_single_replica_without_the_annotation(cluster):
    cluster.configure({"unmoor.surge": "all"})
    cluster.expire()

    await expect_moved(cluster)

    assert cluster.fewest_ready == 1


@scenario({}, modes=["standalone"], has_pdb=False)
async def test_without_an_adoption_nothing_surges_and_no_service_is_watched(cluster):
    add_local_service(cluster)
    cluster.expire()

    await cluster.until(lambda: not cluster.has_old_node())

    assert (cluster.fewest_ready, cluster.most_released) == (0, 0)
    assert not cluster.process().controller.store.all(kinds.SERVICES)


@scenario({})
async def test_only_the_annotation_passes_a_pdb_that_allows_nothing(cluster):
    spec = {"minAvailable": None, "maxUnavailable": 0}
    cluster.server.patch(kinds.PDBS.ref("web", cluster.namespace), {"spec": spec})
    cluster.configure({"unmoor.surge": "all"})
    cluster.expire()
    await cluster.env.clock.sleep(30)
    assert not cluster.all(kinds.DISRUPTIONS)

    namespace = kinds.NAMESPACES.ref(cluster.namespace)
    cluster.server.patch(namespace, {"metadata": {"annotations": SURGE}})

    await expect_moved(cluster)


@scenario()
async def test_several_replicas_surge_within_max_surge(cluster):
    cluster.edit_template({"spec": {"containers": [{"name": "main", "image": "app"}]}})
    cluster.server.patch(cluster.deployment, {"spec": {"replicas": 3}})
    cluster.server.patch(
        kinds.PDBS.ref("web", cluster.namespace), {"spec": {"minAvailable": "100%"}}
    )
    await cluster.until(lambda: len(cluster.ready()) == 3)
    cluster.fewest_ready = 3
    cluster.expire()

    await expect_moved(cluster, 3)

    assert (cluster.fewest_ready, cluster.most_released) == (3, 1)


@scenario()
async def test_a_pod_that_never_becomes_ready_is_undone_and_the_node_backs_off(cluster):
    await start_slow_surge(cluster)

    await cluster.expect_undone()
    await cluster.env.clock.sleep(TIMEOUT_S)

    (event,) = cluster.events("SurgeFailed")
    assert "did not become ready within 1m (timing.surgeTimeout)" in event
    nodes = [node["name"] for c in cluster.all(kinds.DISRUPTIONS) for node in c["spec"]["nodes"]]
    assert nodes.count(cluster.node) == 1


@pytest.mark.slow
@scenario({}, has_pdb=False)
async def test_without_the_annotation_a_repair_evicts_at_the_end_of_its_wait(cluster):
    cluster.configure({"unmoor.surge": "all", "unmoor.maxWait": "1m"})
    cluster.keep_new_pods_unready()
    annotated = {"metadata": {"annotations": {names.REPLACE: "true"}}}
    cluster.server.patch(kinds.NODES.ref(cluster.node), annotated)
    await cluster.until(lambda: cluster.events("SurgeFailed"))
    assert cluster.fewest_ready == 1

    await cluster.until(lambda: not cluster.has_old_node())

    assert len(cluster.events("SurgeFailed")) == len(cluster.events("SurgeSkipped")) == 1


@scenario({names.SURGE: "best-effort"}, has_pdb=False)
async def test_best_effort_evicts_at_the_timeout(cluster):
    await start_slow_surge(cluster)

    await cluster.until(lambda: not cluster.has_old_node())

    assert len(cluster.events("SurgeSkipped")) == len(cluster.pods()) == 1


@scenario({names.SURGE: "best-effort"})
async def test_best_effort_is_undone_if_the_pdb_refuses_the_eviction(cluster):
    await start_slow_surge(cluster)

    await cluster.expect_undone(timeout_s=2 * TIMEOUT_S)

    (event,) = cluster.events("SurgeFailed")
    assert "PDB" in event
    assert not cluster.events("SurgeSkipped")


@pytest.mark.slow
@scenario(modes=["standalone"], has_pdb=False)
async def test_a_stalled_command_still_keeps_the_node_of_a_failed_surge(cluster):
    cluster.configure({"timing.drainStallTimeout": "10s"})
    cluster.edit_template({"spec": {"containers": [{"name": "main", "image": "app"}]}})
    cluster.server.patch(cluster.deployment, {"spec": {"replicas": 2}})
    await cluster.until(lambda: len(cluster.ready()) == 2)
    cluster.fewest_ready = 2
    cluster.keep_new_pods_unready()
    cluster.expire()
    await cluster.until(lambda: any(c["status"].get("stalled") for c in started(cluster)))
    stalled = started(cluster)[0]["status"]["stalled"]

    cluster.make_pods_ready()
    await cluster.env.clock.sleep(2 * TIMEOUT_S)

    assert (cluster.fewest_ready, cluster.has_old_node()) == (2, True)
    assert len(cluster.events("SurgeFailed")) == 1
    assert "until its replacement is ready" in stalled["message"]


@scenario(modes=["beside"], terminationGracePeriod="1h")
async def test_a_forced_drain_waits_for_a_released_pod_that_becomes_protected(cluster):
    await start_slow_surge(cluster)
    old = kinds.PODS.ref(cluster.old, cluster.namespace)

    cluster.server.patch(old, {"metadata": {"annotations": {names.DO_NOT_DISRUPT: "true"}}})
    cluster.make_pods_ready()
    await cluster.env.clock.sleep(20)

    assert cluster.old in cluster.ready()
    cluster.server.patch(old, {"metadata": {"annotations": {names.DO_NOT_DISRUPT: None}}})
    await expect_moved(cluster)


@scenario()
async def test_explain_names_the_released_pod(cluster):
    await start_slow_surge(cluster)
    view, now = cluster.process().controller.store, cluster.env.clock.now()
    node = view.node(cluster.node)
    command = view.disruption(node.disruption)

    reports = explain_node(view, now, node), explain_disruption(view, now, command)

    assert all("keeps running until its replacement is ready" in str(r) for r in reports)


@scenario()
async def test_a_pod_that_cannot_be_created_ends_the_surge_with_that_cause(cluster):
    cluster.edit_template({"spec": {"priorityClassName": "missing"}})
    cluster.expire()

    await cluster.until(cluster.released)
    await cluster.expect_undone(timeout_s=TIMEOUT_S - 5)

    (event,) = cluster.events("SurgeFailed")
    assert "its replacement cannot be created" in event


@pytest.mark.parametrize("action", ["uncordon", "protect", "pause", "pause and delete the command"])
@scenario()
async def test_a_cancelled_surge_is_undone(cluster, action):
    await start_slow_surge(cluster)

    if action == "uncordon":
        node = cluster.server.get(kinds.NODES.ref(cluster.node))
        taints = [t for t in node["spec"]["taints"] if t["key"] == names.TO_BE_DELETED]
        body = {"spec": {"unschedulable": None, "taints": taints}}
        cluster.server.patch(kinds.NODES.ref(cluster.node), body)
    elif action == "protect":
        body = {"metadata": {"annotations": {names.DO_NOT_DISRUPT: "true"}}}
        cluster.server.patch(kinds.NODES.ref(cluster.node), body)
    elif action == "pause":
        cluster.configure({"unmoor.paused": "true"})
    else:
        cluster.configure({"unmoor.paused": "true"})
        name = cluster.all(kinds.DISRUPTIONS)[0]["metadata"]["name"]
        cluster.server.delete(kinds.DISRUPTIONS.ref(name))

    await cluster.expect_undone(timeout_s=20)


@scenario()
async def test_a_restart_finishes_the_surge(cluster):
    await start_slow_surge(cluster)

    await cluster.restart()
    await cluster.env.clock.sleep(5)
    cluster.make_pods_ready()

    await expect_moved(cluster)
    assert cluster.fewest_ready == 1


@scenario()
async def test_a_rollout_during_the_surge_replaces_the_released_pod(cluster):
    await start_slow_surge(cluster)

    template = {"metadata": {"annotations": {READY: None, "edition": "2"}}}
    cluster.server.patch(cluster.deployment, {"spec": {"template": template}})

    await expect_moved(cluster)
    assert (cluster.fewest_ready, len(cluster.events("Surged"))) == (1, 1)


async def roll_out_twice(cluster):
    """The new pods stay unready, so the second rollout scales the first ReplicaSet to zero."""
    for edition in ("1", "2"):
        template = {"metadata": {"annotations": {"edition": edition}}}
        cluster.server.patch(cluster.deployment, {"spec": {"template": template}})
        await cluster.env.clock.sleep(2)


@scenario()
async def test_after_two_rollouts_the_pod_stays_released_until_it_is_replaced(cluster):
    await start_slow_surge(cluster)
    await roll_out_twice(cluster)

    await cluster.until(lambda: cluster.events("SurgeNotUndone"))
    await cluster.env.clock.sleep(10)

    assert cluster.ready() == [cluster.old]
    assert len(cluster.events("SurgeFailed")) == len(cluster.events("SurgeNotUndone")) == 1
    cluster.make_pods_ready()
    await cluster.until(lambda: not cluster.released())
    assert cluster.fewest_ready == 1


@pytest.mark.parametrize("finishes", [True, False])
@scenario(modes=["beside"])
async def test_a_rollout_that_begins_during_the_drain_has_until_the_timeout(cluster, finishes):
    cluster.edit_template({"spec": {"containers": [{"name": "main", "image": "app"}]}})
    cluster.server.patch(cluster.deployment, {"spec": {"replicas": 2}})
    await cluster.until(lambda: len(cluster.ready()) == 2)
    cluster.keep_new_pods_unready()
    cluster.expire()
    await cluster.until(cluster.released)

    template = {"metadata": {"annotations": {"edition": "2", READY: str(finishes).lower()}}}
    cluster.server.patch(cluster.deployment, {"spec": {"template": template}})
    await cluster.env.clock.sleep(TIMEOUT_S / 2)

    assert not cluster.events("SurgeFailed")
    await cluster.until(lambda: cluster.events("SurgeFailed") or not cluster.has_old_node())
    assert cluster.has_old_node() is not finishes


@scenario(modes=["beside"])
async def test_a_pod_that_is_refused_for_a_while_does_not_fail_the_surge(cluster):
    cluster.edit_template({"spec": {"priorityClassName": "late"}})
    cluster.expire()
    await cluster.until(cluster.released)
    await cluster.env.clock.sleep(5)

    cluster.edit_template({"spec": {"priorityClassName": None}})

    await expect_moved(cluster)
    assert (cluster.fewest_ready, cluster.events("SurgeFailed")) == (1, [])


@scenario({names.SURGE: "best-effort"})
async def test_best_effort_restores_the_pod_if_its_release_has_closed_the_pdb(cluster):
    spec = {"minAvailable": None, "maxUnavailable": 1}
    cluster.server.patch(kinds.PDBS.ref("web", cluster.namespace), {"spec": spec})
    cluster.edit_template({"spec": {"priorityClassName": "missing"}})
    cluster.expire()

    await cluster.until(lambda: not cluster.has_old_node())

    (event,) = cluster.events("SurgeSkipped")
    assert "its replacement cannot be created" in event
    assert not cluster.events("SurgeFailed")


@scenario(modes=["beside"])
async def test_a_closed_pdb_is_reopened_for_karpenters_own_drain(cluster):
    spec = {"minAvailable": None, "maxUnavailable": 1}
    cluster.server.patch(kinds.PDBS.ref("web", cluster.namespace), {"spec": spec})
    cluster.edit_template({"spec": {"priorityClassName": "missing"}})
    cluster.expire()
    await cluster.until(cluster.released)
    await cluster.env.clock.sleep(3)
    cluster.karpenter.terminates = False

    cluster.server.delete(kinds.NODE_CLAIMS.ref("old"))
    await cluster.env.clock.sleep(10)

    pdb = cluster.server.get(kinds.PDBS.ref("web", cluster.namespace))
    assert (pdb["status"]["disruptionsAllowed"], len(cluster.events("SurgeSkipped"))) == (1, 1)


@pytest.mark.parametrize("action", ["scale to zero", "delete"])
@scenario(has_pdb=False)
async def test_a_released_pod_goes_with_its_deployment(cluster, action):
    await start_slow_surge(cluster)

    if action == "delete":
        cluster.server.delete(cluster.deployment)
    else:
        cluster.server.patch(cluster.deployment, {"spec": {"replicas": 0}})

    await expect_moved(cluster, 0)
    assert not cluster.events("SurgeFailed")


@scenario()
async def test_scaling_to_zero_under_a_pdb_leaves_no_released_pod(cluster):
    await start_slow_surge(cluster)

    cluster.server.patch(cluster.deployment, {"spec": {"replicas": 0}})

    await cluster.until(lambda: not cluster.pods(), timeout_s=20)
    await expect_moved(cluster, 0)
    assert cluster.events("SurgeFailed") == cluster.events("SurgeSkipped") == []


@scenario(modes=["standalone"], has_pdb=False)
async def test_a_spot_warning_evicts_the_released_pod_and_keeps_its_replacement(cluster):
    await start_slow_surge(cluster)
    (new,) = {pod["metadata"]["name"] for pod in cluster.pods()} - {cluster.old}

    machine = kinds.MACHINES.ref("m1")
    cluster.server.patch(machine, {"metadata": {"annotations": {names.INTERRUPTED: "spot"}}})
    cluster.server.delete(machine)

    await cluster.until(lambda: not cluster.has_old_node(), timeout_s=30)
    assert [pod["metadata"]["name"] for pod in cluster.pods()] == [new]
    assert len(cluster.events("SurgeSkipped")) == 1


@scenario({names.SURGE: "yes"}, has_pdb=False)
async def test_a_malformed_annotation_keeps_the_node_until_it_is_corrected(cluster):
    cluster.expire()
    await cluster.env.clock.sleep(30)
    (event,) = {e for e in cluster.events("DeprovisioningBlocked") if "surge" in e}
    assert f'unmoor.dev/surge of deployment/{cluster.namespace}/web is "yes": use "true"' in event

    cluster.server.patch(cluster.deployment, {"metadata": {"annotations": SURGE}})

    await expect_moved(cluster)


def test_the_invariant_notices_an_eviction_before_the_replacement_is_ready(tmp_path):
    async def main():
        bug = ReplacementAssumedReady()
        async with surge_cluster("standalone", tmp_path, has_pdb=False, interceptor=bug) as cluster:
            cluster.keep_new_pods_unready()
            await cluster.env.clock.sleep(300)  # A recent edit of the Deployment is an excuse.
            cluster.expire()
            await cluster.until(lambda: cluster.fewest_ready == 0)

    with pytest.raises(AssertionError, match="a-surge-keeps-its-replicas-ready"):
        run(main())


def test_the_invariant_notices_a_restored_pod_that_its_replica_set_deletes(tmp_path):
    async def main():
        async with surge_cluster("standalone", tmp_path, interceptor=bug) as cluster:
            await start_slow_surge(cluster)
            for edition in "12":
                template = {"metadata": {"annotations": {"edition": edition}}}
                cluster.server.patch(cluster.deployment, {"spec": {"template": template}})
                await cluster.env.clock.sleep(1)
            await cluster.until(lambda: cluster.fewest_ready == 0)

    bug = ReleasedPodAlwaysRestored()
    with pytest.raises(AssertionError, match="an-undo-keeps-needed-pods-ready"):
        run(main())


def add_local_service(cluster):
    spec = {"selector": {"app": "web"}, "ports": [{"port": 80}], "externalTrafficPolicy": "Local"}
    service = {"metadata": {"name": "web"}, "spec": spec | {"type": "LoadBalancer"}}
    cluster.server.create(kinds.SERVICES.ref("web", cluster.namespace), service)


@scenario()
async def test_a_node_stays_in_load_balancers_until_they_can_reach_the_new_pod(cluster):
    add_local_service(cluster)
    await start_slow_surge(cluster)

    def is_target():
        node = cluster.server.get(kinds.NODES.ref(cluster.node))
        taints = {taint["key"] for taint in node["spec"].get("taints", ())}
        signals = {names.EXCLUDE_FROM_LOAD_BALANCERS, "ToBeDeletedByClusterAutoscaler"}
        return not signals & {*node["metadata"]["labels"], *taints}

    await cluster.env.clock.sleep(15)
    assert is_target()
    cluster.make_pods_ready()
    await expect_moved(cluster)
    assert cluster.fewest_ready == len(cluster.events("Surging")) == 1


@scenario()
async def test_a_surge_that_fails_before_the_drain_is_announced_is_undone(cluster):
    add_local_service(cluster)
    await start_slow_surge(cluster)

    await cluster.expect_undone()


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


@scenario(modes=["standalone"], interceptor=Forbidding("patch", "Pod", 500, "InternalError"))
async def test_a_webhook_that_keeps_failing_ends_the_surge_at_its_timeout(cluster):
    cluster.expire()

    await cluster.expect_undone()

    (event,) = cluster.events("SurgeFailed")
    assert "check the admission webhooks" in event


@scenario(modes=["standalone"], interceptor=Forbidding("patch", "Pod"))
async def test_without_the_permission_to_patch_pods_the_node_stays(cluster):
    cluster.expire()

    await cluster.expect_undone()

    (event,) = cluster.events("SurgeFailed")
    assert "surge.enabled=true" in event
    assert not any(command["status"].get("launched") for command in started(cluster))


@scenario(modes=["standalone"], has_pdb=False, interceptor=Forbidding("list", "Service"))
async def test_without_the_permission_to_list_services_no_command_starts(cluster):
    cluster.expire()
    await cluster.env.clock.sleep(30)

    (event,) = cluster.events("DeprovisioningBlocked")
    assert "surge.enabled=true" in event
    assert not cluster.all(kinds.DISRUPTIONS)


@scenario(has_pdb=False)
async def test_a_service_that_selects_by_the_hash_leaves_a_plain_eviction(cluster):
    labels = cluster.pods()[0]["metadata"]["labels"]
    spec = {"selector": labels, "ports": [{"port": 80}]}
    service = {"metadata": {"name": "web"}, "spec": spec}
    cluster.server.create(kinds.SERVICES.ref("web", cluster.namespace), service)
    cluster.expire()

    await cluster.until(lambda: not cluster.has_old_node())

    (event,) = cluster.events("SurgeSkipped")
    assert f"Service {cluster.namespace}/web selects it by pod-template-hash" in event
    assert cluster.most_released == 0


@scenario()
async def test_a_pod_that_repels_its_replacement_from_the_only_zone_keeps_its_node(cluster):
    term = {"topologyKey": names.ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}
    repelling = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    cluster.edit_template({"spec": {"affinity": repelling}})
    cluster.expire()
    await cluster.env.clock.sleep(30)

    assert not cluster.all(kinds.DISRUPTIONS)
    assert any("the surge has no room" in event["message"] for event in cluster.all(kinds.EVENTS))


def mark_as_surplus(cluster, name, own_cost):
    ref = kinds.PODS.ref(name, cluster.namespace)
    own = cluster.server.patch(ref, {"metadata": {"annotations": {COST: own_cost}}})
    cluster.server.patch(ref, surge_patches.mark_surplus(msgspec.convert(own, Pod)).body)
    return lambda: cluster.server.get(ref)["metadata"].get("annotations", {})


@pytest.mark.parametrize("own_cost", [None, "7"])
@scenario()
async def test_a_pod_that_outlasts_an_undo_gets_its_deletion_cost_back(cluster, own_cost):
    get_annotations = mark_as_surplus(cluster, cluster.old, own_cost)
    assert get_annotations()[COST] == "-2147483648"

    await cluster.until(lambda: names.SURGE_DELETION_COST not in get_annotations(), 20)

    assert get_annotations().get(COST) == own_cost


@scenario(modes=["beside"])
async def test_uninstall_restores_the_deletion_cost_of_a_pod_that_survives(cluster):
    await start_slow_surge(cluster)
    await cluster.process().kill()
    # Whatever its cost, a ready pod outlasts one that is not ready.
    get_annotations = mark_as_surplus(cluster, cluster.old, "7")

    uninstaller = Uninstaller(cluster.env.api, cluster.env.clock, lambda _: None)
    assert [entry async for entry in uninstaller.run(dry_run=False, keeps_finalizers=True)]

    assert get_annotations()[COST] == "7"


@scenario()
async def test_uninstall_undoes_the_surge(cluster):
    await start_slow_surge(cluster)
    await cluster.process().kill()

    uninstaller = Uninstaller(cluster.env.api, cluster.env.clock, lambda _: None)
    entries = [entry async for entry in uninstaller.run(dry_run=False, keeps_finalizers=True)]

    assert entries[0].object == f"pod/{cluster.old} -n {cluster.namespace}"
    await cluster.expect_undone()


@scenario(modes=["beside"])
async def test_uninstall_names_a_pod_whose_replica_set_would_delete_it(cluster):
    await start_slow_surge(cluster)
    await cluster.process().kill()
    await roll_out_twice(cluster)

    uninstaller = Uninstaller(cluster.env.api, cluster.env.clock, lambda _: None)
    entry, *_ = [entry async for entry in uninstaller.run(dry_run=False, keeps_finalizers=True)]
    await cluster.env.clock.sleep(5)

    assert "would delete it if it were restored" in entry.stays[0]
    assert cluster.ready() == [cluster.old]
