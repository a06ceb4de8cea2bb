"""One annotated replica under a PDB that allows nothing, on a node that must be replaced."""

import asyncio

from tests.invariants.ground_truth import is_deleting, name_of
from tests.support.sim.machines import create_node_with_pod
from unmoor.model import kinds, names
from unmoor.sim import fixtures
from unmoor.sim.controllers.deployment import ReplicaSetController
from unmoor.sim.node.kubelet import READY

SURGE = {names.SURGE: "true"}
TIMEOUT_S = 60
WEB = kinds.DEPLOYMENTS.ref("web", "default")


async def add_single_replica(cluster, annotations=SURGE, *, has_pdb=True, **claim_spec):
    """Start unmoor, beside the stand-in or on v1alpha5, and watch the ready pods from then on."""
    await cluster.start(timing__surgeTimeout=f"{TIMEOUT_S}s", timing__eventDedupeTTL=None)
    if cluster.is_beside:
        cluster.add_pool(disruption={"budgets": [{"nodes": "1"}], "consolidateAfter": "Never"})
        cluster.add_node("old", "small", **claim_spec)
        cluster.deploy()
    else:
        await create_node_with_pod(cluster, "m5.xlarge", "m5.large")
    await cluster.until(cluster.count_ready)
    cluster.annotate(WEB, annotations)
    if has_pdb:
        cluster.create(fixtures.pdb("web", "default", "web", minAvailable=1))
    cluster.watch_ready()
    await cluster.run_for(2)


def make_due(cluster):
    """Make the pod's node due for replacement."""
    if cluster.is_beside:
        cluster.set_conditions(kinds.NODE_CLAIMS.ref("old"), "Drifted")
    else:
        enabled = {"spec": {"consolidation": {"enabled": True}}}
        cluster.server.patch(kinds.PROVISIONERS.ref("red"), enabled)


def get_old_pod(cluster):
    return kinds.PODS.ref(name_of(cluster.history["Pod"][0].obj), "default")


def get_old_node(cluster):
    return kinds.NODES.ref(name_of(cluster.history["Node"][0].obj))


def has_old_node(cluster):
    return cluster.server.has(get_old_node(cluster))


def list_ready(cluster):
    return [pod.name for pod in cluster.pods() if pod.is_ready]


def list_released(cluster):
    return [pod for pod in cluster.pods() if names.SURGING in pod.metadata.labels]


def count_most_released(cluster):
    """Return the highest number of pods that were released at the same time."""
    is_released, highest = {}, 0
    for record in cluster.history["Pod"]:
        pod, is_gone = record.obj, record.type == "DELETED" or is_deleting(record.obj)
        is_released[name_of(pod)] = names.SURGING in pod["metadata"]["labels"] and not is_gone
        highest = max(highest, sum(is_released.values()))
    return highest


def list_node_events(cluster, reason):
    """Return the messages of the nodes' events with this reason, once per occurrence."""
    events = (e for e in cluster.get_all(kinds.EVENTS) if e["involvedObject"]["kind"] == "Node")
    return [e["message"] for e in events if e["reason"] == reason for _ in range(e["count"])]


def keep_new_pods_unready(cluster):
    edit_template(cluster, {"metadata": {"annotations": {READY: "false"}}})


def make_pods_ready(cluster):
    for pod in cluster.pods():
        cluster.annotate(kinds.object_ref(pod), {READY: None})


def stop_replica_set_controller(env):
    """Keep it from syncing, as a backlog does. Return the function that lets it go on."""
    [controller] = (c for c in env.components if isinstance(c, ReplicaSetController))
    sync, is_running = controller.sync, asyncio.Event()

    async def sync_later(key, _moment):
        await is_running.wait()
        return await sync(key, env.clock.now())

    controller.sync = sync_later
    return is_running.set


def edit_template(cluster, template):
    """Edit the ReplicaSet's template and the Deployment's alike, so that no rollout starts."""
    for resource in (kinds.REPLICA_SETS, kinds.DEPLOYMENTS):
        [name] = cluster.get_names(resource)
        cluster.server.patch(resource.ref(name, "default"), {"spec": {"template": template}})


async def expect_undone(cluster, timeout_s=400):
    def has_ended():
        phases = cluster.phases()
        return "Cancelled" in phases or (not phases and count_most_released(cluster))

    await cluster.until(has_ended, timeout_s)
    await cluster.run_for(10)
    (pod,), node = cluster.pods(), cluster.server.get(get_old_node(cluster))
    assert (pod.name, cluster.fewest_ready) == (get_old_pod(cluster).name, 1)
    assert [owner.kind for owner in pod.metadata.owner_references] == ["ReplicaSet"]
    marks = {*pod.metadata.labels, *pod.metadata.annotations}
    assert not marks & {names.SURGING, names.SURGE_HASH, names.SURGE_SINCE}
    assert not node["spec"].get("unschedulable")
    assert not node["spec"].get("taints")
    assert names.EXCLUDE_FROM_LOAD_BALANCERS not in node["metadata"]["labels"]
