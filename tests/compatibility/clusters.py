"""Writes the clusters that a release stores, on v1, and starts today's controller on stored ones.

A file is named ``MODE-SCENARIO-STATE.json.gz``, and ``unmoor plan --from`` can read it.
"""

import asyncio
import functools
import gzip
import json
from contextlib import asynccontextmanager
from datetime import datetime
from pathlib import Path

import yaml

from tests.support.app import usage_dumps
from tests.support.app.kubectl_dumps import encode_list
from tests.support.lifecycle.usage import RecordedCluster
from tests.support.scenarios import objects
from tests.support.sim.beside import POOL, beside_cluster
from tests.support.sim.partial_drains import RoomCluster, room_cluster
from unmoor.app.drain.runner import DrainPorts, NodeDrainer
from unmoor.app.pause import Pauser, PauseRequest
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.model.core.meta import Ref
from unmoor.model.moment import rfc3339
from unmoor.policy.pause import make_pause
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.recorder import EventRecorder
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.node.kubelet import READY
from unmoor.sim.swarm.chaos import Interceptor
from unmoor.sim.virtual_time import run

MODES = ("standalone", "beside")
RUNNING = ("pending", "launching", "deleting", "settling")
CONSOLIDATE = {"spec": {"disruption": {"consolidateAfter": "0s"}}}
SETTLE_S = 900
SURGE_TIMEOUT_S = 60
MAX_WAIT_S = 300
PACE_S = 600
PAUSE_ENDS = {(): "2026-01-05T08:08:00Z", ("default",): "2026-01-05T08:10:00Z"}
"""The end of each pause, by the pools that it names."""
COMMITMENTS = """\
kind,instance type,zone,count,USD per hour,discount,until
compute,,,,0.05,30%,2029-06-30
ec2-instance,c6i,,,1.5,38%,2028-12-31
reserved,m5.2xlarge,,1,,37%,2028-03-31
reserved,r6i.large,us-east-1a,2,0.16,,2028-03-31
"""
REPAIR_RULES = [{"type": "KernelReady", "status": "False", "for": "1m"}]
WINDOW = {"days": ["mon"], "start": "09:20", "end": "04:00", "timeZone": "Europe/Berlin"}
"""It opens 20 minutes after the start of simulated time."""


class StandaloneCluster:
    """Offers what the scenarios use of a BesideCluster."""

    def __init__(self, api) -> None:
        types = {instance_type.name: instance_type for instance_type in ec2_types()}
        features = ServerFeatures(karpenter_api=api)
        self.env = Environment(1, cloud=SimulatedCloud, types=types, features=features)
        self.server = self.env.server
        self.process = ControllerProcess(self.env, OperatorOptions(lease=None))

    async def start(self) -> None:
        await self.process.start()

    async def run_for(self, duration_s) -> None:
        await self.env.clock.sleep(duration_s)


@asynccontextmanager
async def open_cluster(mode, directory, api="v1"):
    if mode == "beside":
        async with beside_cluster(directory) as cluster:
            yield cluster
        return
    cluster = StandaloneCluster(api)
    async with cluster.env:
        cluster.server.create(*objects.namespace("karpenter"))
        yield cluster
        await cluster.process.stop()


@asynccontextmanager
async def open_room_cluster(mode, stored):
    """Yield a stored cluster with a partial drain, with today's controller running."""
    cluster = RoomCluster(is_beside=mode == "beside", interceptor=Interceptor())
    async with cluster.env:
        await restore(cluster, stored)
        if mode == "beside":
            await cluster.karpenter.start()
        await cluster.process.start()
        yield cluster
        await cluster.process.kill()
        await cluster.karpenter.kill()
    assert cluster.crashes == []


def get_ref(item):
    metadata = item["metadata"]
    return Ref(item["kind"], metadata["name"], namespace=metadata.get("namespace", ""))


def get_phase(disruption):
    return disruption.get("status", {}).get("phase", "Pending")


def is_ready(pod):
    conditions = pod.get("status", {}).get("conditions", ())
    is_running = "deletionTimestamp" not in pod["metadata"]
    return is_running and any((c["type"], c["status"]) == ("Ready", "True") for c in conditions)


def read_cluster(path):
    data = path.read_bytes()
    return json.loads(gzip.decompress(data) if path.suffix == ".gz" else data)


async def restore(cluster, stored):
    """Go to the time at which a cluster was saved, and return its objects as they are stored."""
    taken_at = datetime.fromisoformat(stored["takenAt"])
    await cluster.run_for((taken_at - cluster.env.clock.now().wall).total_seconds())
    cluster.server.store._rng.seed("restored")  # New objects must not repeat the stored UIDs.
    items = sorted(stored["items"], key=lambda item: item["kind"] != "Namespace")
    missing = (item for item in items if not cluster.server.has(get_ref(item)))
    restored = [(item, cluster.server.restore(get_ref(item), item)) for item in missing]
    for pod in (item for item in items if item["kind"] == "Pod"):
        await _repeat_unanswered_relabelling(cluster, pod)
    return restored


async def _repeat_unanswered_relabelling(cluster, pod):
    """A simulated ReplicaSet releases or adopts a pod only as its label changes."""
    revision = pod["metadata"]["labels"].get(names.POD_TEMPLATE_HASH)
    owners = pod["metadata"].get("ownerReferences", ())
    if bool(revision) != any(owner["kind"] == "ReplicaSet" for owner in owners):
        before = None if revision else pod["metadata"]["annotations"][names.SURGE_HASH]
        await cluster.run_for(1)  # It must have seen the restored objects.
        for value in (before, revision):
            labels = {names.POD_TEMPLATE_HASH: value}
            cluster.server.patch(get_ref(pod), {"metadata": {"labels": labels}})


def _encode(cluster):
    """Return the cluster as a List with one object on each line."""
    lines = []
    for resource in cluster.server.resources():
        for item in cluster.server.list(resource).items if resource.kind != "Event" else ():
            metadata = {k: v for k, v in item["metadata"].items() if k != "managedFields"}
            body = item | {"apiVersion": resource.api_version, "kind": resource.kind}
            body["metadata"] = metadata
            lines.append(json.dumps(body, separators=(",", ":"), sort_keys=True))
    taken_at = cluster.env.clock.now().wall.isoformat()
    header = f'"kind":"List","apiVersion":"v1","takenAt":"{taken_at}"'
    return f'{{{header},"items":[\n' + ",\n".join(lines) + "\n]}\n"


def _get_command_state(cluster):
    commands = cluster.server.list(kinds.DISRUPTIONS).items
    commands = sorted(commands, key=lambda command: command["metadata"]["creationTimestamp"])
    phases = [get_phase(command).lower() for command in commands]
    if phases == ["succeeded", "launching"]:
        return "wave"
    if phases == ["succeeded"] and not commands[0]["status"].get("health"):
        return "baking"
    return "-".join(phases)


async def _record_states(cluster, states, get_state=_get_command_state, duration_s=SETTLE_S):
    """Let the cluster settle, and return it from the middle of each of these states."""
    seen = {state: [] for state in states}

    def record():
        if (state := get_state(cluster)) in seen:
            seen[state].append(_encode(cluster))

    def after_write(*_):
        # A simulated component may be in the middle of writes that it would not repeat.
        asyncio.get_running_loop().call_soon(record)

    cluster.server.observers.append(after_write)
    await cluster.run_for(duration_s)
    cluster.server.observers.remove(after_write)
    assert [state for state in states if not seen[state]] == []
    return {state: texts[len(texts) // 2] for state, texts in seen.items()}


def _deploy(cluster, name, cpu, pool="default", namespace="default", **options):
    container = {"name": "main", "image": "app", "resources": {"requests": {"cpu": cpu}}}
    spec = {"containers": [container], "nodeSelector": {names.NODE_POOL: pool}}
    spec["tolerations"] = [{"key": "example.com/dedicated", "operator": "Exists"}]
    options = {"replicas": 1, **spec, **options}
    cluster.server.create(*objects.deployment(name, namespace=namespace, **options))


def _create(cluster, *object_names):
    for body in yaml.safe_load_all(Path(__file__).with_name("cluster.yaml").read_text()):
        if body["metadata"]["name"] in object_names:
            cluster.server.create(get_ref(body), body)


async def start_pool(cluster, nodes, *cpus):
    """Run a pod of each size on nodes of 8 CPUs, in a pool that does not consolidate yet."""
    if isinstance(cluster, StandaloneCluster):
        cluster.server.create(*objects.settings("karpenter"))
        _create(cluster, "minimal", "default")
    else:
        cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "100%"}]})
        for index in range(nodes):
            cluster.add_node(f"old-{index}")
    for index, cpu in enumerate(cpus):
        _deploy(cluster, f"app-{index}", cpu)
    await cluster.start()
    await cluster.run_for(180)
    assert len(cluster.server.list(kinds.NODES).items) == nodes


def _edit_template(cluster, **template):
    cluster.server.patch(POOL, {"spec": {"template": template}})
    if not isinstance(cluster, StandaloneCluster):
        cluster.server.patch(POOL, {"metadata": {"annotations": {names.KARPENTER_POOL_HASH: "2"}}})
        for name in cluster.get_names(kinds.NODE_CLAIMS):
            cluster.set_conditions(kinds.NODE_CLAIMS.ref(name), "Drifted")


def _drift(cluster):
    _edit_template(cluster, metadata={"labels": {"version": "2"}})


def _configure(cluster, settings):
    ref, body = objects.settings("karpenter")
    if not cluster.server.has(ref):
        cluster.server.create(ref, body)
    cluster.server.patch(ref, {"data": settings})


def _annotate_pool(cluster, key, value):
    cluster.server.patch(POOL, {"metadata": {"annotations": {key: json.dumps(value)}}})


async def _repack(cluster):
    """Replace one node with two smaller ones, of which one is a spot node."""
    await start_pool(cluster, 1, "3")
    selector = {names.NODE_POOL: "default", names.CAPACITY_TYPE: names.ON_DEMAND}
    _deploy(cluster, "app-1", "1500m", nodeSelector=selector)
    await cluster.run_for(30)
    values = {names.CAPACITY_TYPE: [names.ON_DEMAND, names.SPOT]}
    if isinstance(cluster, StandaloneCluster):
        values[names.INSTANCE_TYPE] = ["m5.large", "m5.xlarge", "m5.2xlarge"]
    requirements = cluster.server.get(POOL)["spec"]["template"]["spec"]["requirements"]
    widened = [r | {"values": values.get(r["key"], r["values"])} for r in requirements]
    cluster.server.patch(POOL, {"spec": {"template": {"spec": {"requirements": widened}}}})
    cluster.server.patch(POOL, CONSOLIDATE)
    states = await _record_states(cluster, RUNNING)
    [command] = cluster.server.list(kinds.DISRUPTIONS).items
    assert len(command["spec"]["replacements"]) == 2
    return states


async def _rollout(cluster):
    """Replace two drifted nodes: a canary, the bake time, and then a wave."""
    await start_pool(cluster, 2, "7", "7")
    _drift(cluster)
    return await _record_states(cluster, (*RUNNING, "baking", "wave"))


async def _halted_rollout(cluster):
    await start_pool(cluster, 2, "7", "7")
    _edit_template(cluster, spec={"startupTaints": [{"key": "stays", "effect": "NoSchedule"}]})
    await cluster.run_for(SETTLE_S)
    return {"halted": _encode(cluster)}


async def _adopted_pool(cluster):
    await start_pool(cluster, 1, "7")
    cluster.server.patch(POOL, CONSOLIDATE)
    await cluster.run_for(SETTLE_S)
    return {"idle": _encode(cluster)}


async def _start_surging_pod(cluster, *, becomes_ready=True):
    """Run one annotated replica under a PDB that allows nothing. Return its name."""
    await start_pool(cluster, 1, "3")
    _configure(cluster, {"timing.surgeTimeout": f"{SURGE_TIMEOUT_S}s"})
    deployment = kinds.DEPLOYMENTS.ref("app-0", "default")
    cluster.server.patch(deployment, {"metadata": {"annotations": {names.SURGE: "true"}}})
    cluster.server.create(*objects.pdb("app-0", namespace="default", app="app-0", minAvailable=1))
    if not becomes_ready:
        # Both templates change alike, so that no rollout starts.
        [replica_set] = cluster.server.list(kinds.REPLICA_SETS).items
        for ref in (kinds.REPLICA_SETS.ref(replica_set["metadata"]["name"], "default"), deployment):
            template = {"metadata": {"annotations": {READY: "false"}}}
            cluster.server.patch(ref, {"spec": {"template": template}})
    await cluster.run_for(5)
    [pod] = cluster.server.list(kinds.PODS).items
    return pod["metadata"]["name"]


def _get_surge_state(old_name, cluster):
    pods = {pod["metadata"]["name"]: pod for pod in cluster.server.list(kinds.PODS).items}
    if (old := pods.pop(old_name, {}).get("metadata")) is None:
        return ""
    if "deletionTimestamp" in old:
        return "evicted"
    if {names.SURGING, names.POD_TEMPLATE_HASH} <= old["labels"].keys():
        return "restored"
    if names.SURGING in old["labels"]:
        return "released" if not pods else "replaced" if is_ready(*pods.values()) else "starting"
    return "failed" if _get_command_state(cluster) == "cancelled" and not pods else ""


async def _surge(cluster):
    get_state = functools.partial(_get_surge_state, await _start_surging_pod(cluster))
    _drift(cluster)
    states = ("released", "starting", "replaced", "evicted")
    return await _record_states(cluster, states, get_state, 200)


async def _default_surge(cluster):
    """A single replica surges only because its pool was adopted."""
    await start_pool(cluster, 1, "3")
    [name] = cluster.get_names(kinds.PODS)
    _drift(cluster)
    get_state = functools.partial(_get_surge_state, name)
    return await _record_states(cluster, ("starting",), get_state, 200)


async def _single_replica_with_pdb(cluster):
    await start_pool(cluster, 1, "3")
    cluster.server.create(*objects.pdb("app-0", namespace="default", app="app-0", minAvailable=1))
    await cluster.run_for(5)
    _drift(cluster)
    return {"drifted": _encode(cluster)}


def _get_partial_drain_state(cluster):
    progress = cluster.command.status.partial_drain
    if progress.finished_at or not progress.tainted_at:
        return ""
    return "scheduled" if progress.scheduled_at else "evicting" if cluster.evicted else "tainted"


async def _partial_drain(cluster):
    await cluster.start()
    states = ("tainted", "evicting", "scheduled")
    return await _record_states(cluster, states, _get_partial_drain_state, 60)


async def _undone_surge(cluster):
    """The new pod never becomes ready, so the surge is undone at its timeout."""
    old_name = await _start_surging_pod(cluster, becomes_ready=False)
    _drift(cluster)
    get_state = functools.partial(_get_surge_state, old_name)
    return await _record_states(cluster, ("starting", "restored", "failed"), get_state, 200)


async def _killed_drain(cluster):
    """Leave what ``unmoor drain --surge`` leaves if it is killed. The new pod has no node."""
    await _start_surging_pod(cluster)
    api, clock = cluster.env.api, cluster.env.clock
    ports = DrainPorts(api, clock, EventRecorder(api, clock))
    drainer = NodeDrainer(ports, "old-0", lambda _: None)
    drainer.enable_surges("all", SURGE_TIMEOUT_S)
    drain = asyncio.create_task(drainer.run(deadline_s=None, timeout_s=30))
    await cluster.run_for(20)
    killed = _encode(cluster)
    await drain
    return {"killed": killed}


async def _waiting_node(cluster, settings=None):
    """A drifted node waits for a pod that nothing would run again."""
    await start_pool(cluster, 1, "3")
    if settings:
        _configure(cluster, settings)
    spec = {"nodeSelector": {names.NODE_POOL: "default"}, "restartPolicy": "Never"}
    cluster.server.create(*objects.pod("work", namespace="default", **spec))
    await cluster.run_for(30)
    _drift(cluster)
    await cluster.run_for(60)
    return {"waiting": _encode(cluster)}


async def _wait_with_deadline(cluster):
    states = await _waiting_node(cluster, {"unmoor.maxWait": f"{MAX_WAIT_S}s"})
    return {"deadline": states["waiting"]}


async def _ranked_nodes(cluster):
    """Leave a node of each rank: a spot node, an on-demand node, and an empty one."""
    await start_pool(cluster, 2, "7", "7")
    _configure(cluster, {"unmoor.softTaints": "true"})
    requirements = cluster.server.get(POOL)["spec"]["template"]["spec"]["requirements"]
    for requirement in (r for r in requirements if r["key"] == names.CAPACITY_TYPE):
        requirement["values"] = [names.ON_DEMAND, names.SPOT]
    spec = {"template": {"spec": {"requirements": requirements}}}
    cluster.server.patch(POOL, {"spec": spec | {"disruption": {"consolidateAfter": "1h"}}})
    spot = {names.CAPACITY_TYPE: names.SPOT}
    if not isinstance(cluster, StandaloneCluster):
        cluster.launch_labels = spot
        cluster.add_node("spot")
    _deploy(cluster, "spot", "3", nodeSelector={names.NODE_POOL: "default", **spot})
    await cluster.run_for(120)
    cluster.server.delete(kinds.DEPLOYMENTS.ref("app-1", "default"))
    await cluster.run_for(300)
    nodes = cluster.server.list(kinds.NODES).items
    assert sorted(len(node["spec"].get("taints", ())) for node in nodes) == [0, 1, 2]
    return {"ranked": _encode(cluster)}


async def _repair(cluster):
    await start_pool(cluster, 1, "3")
    _annotate_pool(cluster, names.REPAIR, REPAIR_RULES)
    [node] = cluster.server.list(kinds.NODES).items
    since = rfc3339(cluster.env.clock.now().wall.replace(microsecond=0))
    broken = {"type": "KernelReady", "status": "False", "lastTransitionTime": since}
    status = {"conditions": [*node["status"]["conditions"], broken]}
    ref = kinds.NODES.ref(node["metadata"]["name"])
    cluster.server.patch(ref, {"status": status}, subresource="status")
    unhealthy = _encode(cluster)
    running = await _record_states(cluster, ("launching", "deleting"), duration_s=300)
    return {"unhealthy": unhealthy, **running}


async def _requested_repair(cluster):
    await start_pool(cluster, 1, "3")
    request = {"metadata": {"annotations": {names.REPLACE: "true"}}}
    cluster.server.patch(kinds.NODES.ref("old-0"), request)
    return await _record_states(cluster, ("launching", "deleting"), duration_s=300)


async def _closed_window(cluster):
    """A drifted node waits for its window, in a pool with repair rules and commitments."""
    await start_pool(cluster, 1, "3")
    _configure(cluster, {"unmoor.commitments": COMMITMENTS})
    _annotate_pool(cluster, names.REPAIR, REPAIR_RULES)
    _annotate_pool(cluster, names.MAINTENANCE_WINDOWS, [{"reasons": ["Drifted"], **WINDOW}])
    await cluster.run_for(5)
    _drift(cluster)
    await cluster.run_for(60)
    return {"closed": _encode(cluster)}


async def _paused_rollout(cluster):
    """A drifted node waits for a pause of the cluster, and for a longer one of its pool."""
    await start_pool(cluster, 1, "3")
    _configure(cluster, {})
    api, clock = cluster.env.api, cluster.env.clock
    for pools, until in PAUSE_ENDS.items():
        pause = make_pause("ops", "migration, part 2", datetime.fromisoformat(until))
        request = PauseRequest(pause, pools, objects.settings("karpenter")[0], force=True)
        assert [change async for change in Pauser(api, clock, request).change()]
    await cluster.run_for(5)
    _drift(cluster)
    await cluster.run_for(60)
    return {"paused": _encode(cluster)}


async def _paced_rollout(cluster):
    """One of four nodes in two zones has been replaced, and the next waits for the pace."""
    cluster.offer_zones("zone-a", "zone-b")
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "1"}]})
    for index, zone in enumerate("abab"):
        cluster.launch_labels = {names.ZONE: f"zone-{zone}"}
        cluster.add_node(f"old-{index}")
        _deploy(cluster, f"app-{index}", "7")
    cluster.launch_labels = {}
    _annotate_pool(cluster, names.PACE, [{"interval": f"{PACE_S}s", "reasons": ["Drifted"]}])
    cluster.server.patch(
        POOL, {"metadata": {"annotations": {names.ROLLOUT_TOPOLOGY_KEY: names.ZONE}}}
    )
    await cluster.start()
    await cluster.run_for(180)
    _drift(cluster)
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    await cluster.run_for(PACE_S - 180)
    return {"paced": _encode(cluster)}


def record_fortnight():
    """Return a dump with the daily record of a control pool, and of a pool adopted after a week."""
    cluster = RecordedCluster("web", "batch")
    for node, pool in {"web-0": "web", "web-1": "web", "batch-0": "batch"}.items():
        cluster.add_node(node, pool)
    for day in range(15):
        if day == 7:
            cluster.set_pool("web", is_adopted=True)
            cluster.remove_node("web-1")
        pods = [cluster.start_pod(f"{pool}-{day}", f"{pool}-0") for pool in ("web", "batch")]
        cluster.run(86_400, step_s=300)
        for pod in pods:
            cluster.remove_pod(pod, is_evicted=True)
    return encode_list(*usage_dumps.dump(cluster.text, ("web", "batch")))


async def _mixed_pools(cluster):
    """Leave finished and observed commands, a blocked node and an unschedulable pod."""
    await _repack(cluster)
    full = kinds.NODE_POOLS.ref("full")
    _create(cluster, "full")
    cluster.server.create(*objects.namespace("batch"))
    cluster.server.create(*objects.pdb("batch", namespace="batch", app="batch", maxUnavailable=0))
    _deploy(cluster, "batch", "1", namespace="batch", annotations={names.DO_NOT_DISRUPT: "true"})
    _deploy(cluster, "unschedulable", "1", "missing")
    _deploy(cluster, "filler", "10", "full")
    await cluster.run_for(180)
    _deploy(cluster, "shop", "100m", "full", replicas=2)
    cluster.server.delete(kinds.DEPLOYMENTS.ref("filler", "default"))
    await cluster.run_for(180)
    for after in ("0s", "Never", "0s"):
        observe = {"metadata": {"annotations": {"unmoor.dev/observe": "true"}}}
        cluster.server.patch(full, observe | {"spec": {"disruption": {"consolidateAfter": after}}})
        await cluster.run_for(600)
    idle = _encode(cluster)
    await cluster.process.stop()
    cluster.server.patch(full, {"metadata": {"annotations": {"unmoor.dev/observe": None}}})
    return {"idle": idle, "to-dump": _encode(cluster)}


SCENARIOS = (
    *((mode, "room", _partial_drain) for mode in MODES),
    ("beside", "default-surge", _default_surge),
    ("beside", "pdb", _single_replica_with_pdb),
    *((mode, "repack", _repack) for mode in MODES),
    *((mode, "rollout", _rollout) for mode in MODES),
    ("standalone", "rollout", _halted_rollout),
    ("standalone", "pools", _mixed_pools),
    ("beside", "adopted", _adopted_pool),
    *((mode, "surge", _surge) for mode in MODES),
    *((mode, "undo", _undone_surge) for mode in MODES),
    ("beside", "drain", _killed_drain),
    *((mode, "node", _waiting_node) for mode in MODES),
    *((mode, "wait", _wait_with_deadline) for mode in MODES),
    *((mode, "nodes", _ranked_nodes) for mode in MODES),
    ("standalone", "repair", _repair),
    ("beside", "repair", _requested_repair),
    ("beside", "window", _closed_window),
    *((mode, "rollout", _paused_rollout) for mode in MODES),
    ("beside", "zones", _paced_rollout),
)


def write_clusters(release, directory):
    """Write every state into ``release``, and return the cluster of which to take a dump."""

    async def play(mode, scenario):
        if scenario is _partial_drain:
            opening = room_cluster(is_beside=mode == "beside")
        else:
            opening = open_cluster(mode, directory)
        async with opening as cluster:
            return await scenario(cluster)

    texts = {
        f"{mode}-{name}-{state}": text
        for mode, name, scenario in SCENARIOS
        for state, text in run(play(mode, scenario)).items()
    }
    to_dump = texts.pop("standalone-pools-to-dump")
    for name, text in texts.items():
        (release / f"{name}.json.gz").write_bytes(gzip.compress(text.encode(), mtime=0))
    return to_dump
