"""Writes the clusters that a release stores, on v1, and starts today's controller on stored ones.

A file is named ``MODE-SCENARIO-STATE.json.gz``, and ``unmoor plan --from`` can read it.
"""

import asyncio
import functools
import gzip
import json
from datetime import datetime
from pathlib import Path

import yaml

from tests.support.app import usage_dumps
from tests.support.app.kubectl_dumps import encode_list
from tests.support.app.maintenance import PatchedCluster, create_environment
from tests.support.lifecycle.usage import RecordedCluster
from tests.support.scenarios import objects
from tests.support.scenarios.surge import keep_new_pods_unready
from tests.support.sim.cluster import TYPES_BY_NAME
from tests.support.sim.partial_drains import (
    add_three_nodes,
    list_evicted,
    start_command,
)
from tests.support.sim.simulated_cluster import (
    BESIDE,
    BESIDE_MODEL,
    POOL,
    STANDALONE,
    V1ALPHA5,
    SimulatedCluster,
)
from tests.support.sim.webhook_cluster import WebhookCluster
from unmoor.app.drain.runner import DrainPorts, NodeDrainer
from unmoor.app.pause import Pauser, PauseRequest
from unmoor.model import kinds, names
from unmoor.model.core.meta import Ref
from unmoor.model.moment import rfc3339
from unmoor.model.state.pause import make_pause
from unmoor.runtime.recorder import EventRecorder
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.environment import SimDelays
from unmoor.sim.virtual_time import run

MODES = (STANDALONE, BESIDE)
RUNNING = ("pending", "launching", "deleting", "settling")
CONSOLIDATE = {"spec": {"disruption": {"consolidateAfter": "0s"}}}
SETTLE_S = 900
SURGE_TIMEOUT_S = 60
MAX_WAIT_S = 300
PACE_S = 600
PATCH_PHASES = ("Draining", "Running", "Returning", "Recovering", "Done")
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
OPTIONS = {BESIDE: {}} | {
    mode: {"types": TYPES_BY_NAME, "delays": SimDelays()} for mode in (STANDALONE, V1ALPHA5)
}
"""By mode, the options of the cluster in which a state is stored and restored."""
ROOM_MODES = {BESIDE: BESIDE_MODEL, STANDALONE: STANDALONE}
"""A partial drain runs beside the model of Karpenter, and with the default options."""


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
    judged = {"Node", "Disruption"} if isinstance(cluster, SimulatedCluster) else ()
    for obj in (obj for _, obj in restored if obj["kind"] in judged):
        # The invariants must know that the cordons and the drains are those of unmoor.
        blank = obj | {"spec": {}, "status": {}}
        cluster.truth.record(WriteRecord(0, "MODIFIED", obj, blank), "the release")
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
    cluster.create(objects.deployment(name, namespace=namespace, **options))


def _create(cluster, *object_names):
    for body in yaml.safe_load_all(Path(__file__).with_name("cluster.yaml").read_text()):
        if body["metadata"]["name"] in object_names:
            cluster.server.create(get_ref(body), body)


async def start_pool(cluster, nodes, *cpus):
    """Run a pod of each size on nodes of 8 CPUs, in a pool that does not consolidate yet."""
    if not cluster.is_beside:
        _create(cluster, "minimal", "default")
    else:
        cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "100%"}]})
        for index in range(nodes):
            cluster.add_node(f"old-{index}")
    for index, cpu in enumerate(cpus):
        _deploy(cluster, f"app-{index}", cpu)
    await cluster.start()
    await cluster.run_for(180)
    assert len(cluster.get_all(kinds.NODES)) == nodes


def _edit_template(cluster, **template):
    cluster.server.patch(POOL, {"spec": {"template": template}})
    if cluster.is_beside:
        cluster.annotate(POOL, {names.KARPENTER_POOL_HASH: "2"})
        for name in cluster.get_names(kinds.NODE_CLAIMS):
            cluster.set_conditions(kinds.NODE_CLAIMS.ref(name), "Drifted")


def _drift(cluster):
    _edit_template(cluster, metadata={"labels": {"version": "2"}})


def _annotate_pool(cluster, key, value):
    cluster.annotate(POOL, {key: json.dumps(value)})


async def _repack(cluster):
    """Replace one node with two smaller ones, of which one is a spot node."""
    await start_pool(cluster, 1, "3")
    selector = {names.NODE_POOL: "default", names.CAPACITY_TYPE: names.ON_DEMAND}
    _deploy(cluster, "app-1", "1500m", nodeSelector=selector)
    await cluster.run_for(30)
    values = {names.CAPACITY_TYPE: [names.ON_DEMAND, names.SPOT]}
    if not cluster.is_beside:
        values[names.INSTANCE_TYPE] = ["m5.large", "m5.xlarge", "m5.2xlarge"]
    requirements = cluster.server.get(POOL)["spec"]["template"]["spec"]["requirements"]
    widened = [r | {"values": values.get(r["key"], r["values"])} for r in requirements]
    cluster.server.patch(POOL, {"spec": {"template": {"spec": {"requirements": widened}}}})
    cluster.server.patch(POOL, CONSOLIDATE)
    states = await _record_states(cluster, RUNNING)
    [command] = cluster.get_all(kinds.DISRUPTIONS)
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


async def _unused_canary(cluster):
    """The moved pod prefers a larger node to the canary, and that node then drifts too."""
    await start_pool(cluster, 1, "3")
    _drift(cluster)
    await cluster.until(lambda: cluster.phases() == ["Launching"])
    cluster.add_node("larger")
    await cluster.until(lambda: cluster.last_command.status.health)
    assert cluster.last_command.status.health["default"].result == "Inconclusive"
    cluster.set_conditions(kinds.NODE_CLAIMS.ref("larger"), "Drifted")
    return {"unused": _encode(cluster)}


async def _replanned_command(cluster):
    """A new pod takes the room that a deletion needs, so the command launches a replacement."""
    await start_pool(cluster, 2, "3")
    [pod] = cluster.get_all(kinds.PODS)
    [empty] = set(cluster.get_names(kinds.NODES)) - {pod["spec"]["nodeName"]}
    cluster.annotate(kinds.NODES.ref(empty), {names.DO_NOT_DISRUPT: "true"})
    await cluster.run_for(5)
    cluster.server.patch(POOL, CONSOLIDATE)
    await cluster.until(lambda: cluster.phases() == ["Pending"])
    _deploy(cluster, "filler", "7")
    await cluster.until(lambda: cluster.last_command.replans)
    return {"replanned": _encode(cluster)}


async def _adopted_pool(cluster):
    await start_pool(cluster, 1, "7")
    cluster.server.patch(POOL, CONSOLIDATE)
    await cluster.run_for(SETTLE_S)
    return {"idle": _encode(cluster)}


async def _start_surging_pod(cluster, *, becomes_ready=True):
    """Run one annotated replica under a PDB that allows nothing. Return its name."""
    await start_pool(cluster, 1, "3")
    cluster.configure(timing__surgeTimeout=f"{SURGE_TIMEOUT_S}s")
    deployment = kinds.DEPLOYMENTS.ref("app-0", "default")
    cluster.annotate(deployment, {names.SURGE: "true"})
    cluster.create(objects.pdb("app-0", namespace="default", app="app-0", minAvailable=1))
    if not becomes_ready:
        keep_new_pods_unready(cluster)
    await cluster.run_for(5)
    [pod] = cluster.get_all(kinds.PODS)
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
    cluster.create(objects.pdb("app-0", namespace="default", app="app-0", minAvailable=1))
    await cluster.run_for(5)
    _drift(cluster)
    return {"drifted": _encode(cluster)}


def _get_partial_drain_state(cluster):
    progress = cluster.last_command.status.partial_drain
    if progress.finished_at or not progress.tainted_at:
        return ""
    return (
        "scheduled" if progress.scheduled_at else "evicting" if list_evicted(cluster) else "tainted"
    )


async def _partial_drain(cluster):
    await add_three_nodes(cluster)
    await start_command(cluster)
    states = ("tainted", "evicting", "scheduled")
    return await _record_states(cluster, states, _get_partial_drain_state, 60)


async def _undone_surge(cluster):
    """The new pod never becomes ready, so the surge is undone at its timeout."""
    old_name = await _start_surging_pod(cluster, becomes_ready=False)
    _drift(cluster)
    get_state = functools.partial(_get_surge_state, old_name)
    return await _record_states(cluster, ("starting", "restored", "failed"), get_state, 200)


async def _killed_drain(cluster):
    """Leave what ``unmoor drain`` leaves if it is killed. The new pod has no node."""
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
        cluster.configure(**settings)
    spec = {"nodeSelector": {names.NODE_POOL: "default"}, "restartPolicy": "Never"}
    cluster.create(objects.pod("work", namespace="default", **spec))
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
    cluster.configure(unmoor__softTaints="true")
    requirements = cluster.server.get(POOL)["spec"]["template"]["spec"]["requirements"]
    for requirement in (r for r in requirements if r["key"] == names.CAPACITY_TYPE):
        requirement["values"] = [names.ON_DEMAND, names.SPOT]
    spec = {"template": {"spec": {"requirements": requirements}}}
    cluster.server.patch(POOL, {"spec": spec | {"disruption": {"consolidateAfter": "1h"}}})
    spot = {names.CAPACITY_TYPE: names.SPOT}
    if cluster.is_beside:
        cluster.karpenter.launch_labels = spot
        cluster.add_node("spot")
    _deploy(cluster, "spot", "3", nodeSelector={names.NODE_POOL: "default", **spot})
    await cluster.run_for(120)
    cluster.server.delete(kinds.DEPLOYMENTS.ref("app-1", "default"))
    await cluster.run_for(300)
    nodes = cluster.get_all(kinds.NODES)
    assert sorted(len(node["spec"].get("taints", ())) for node in nodes) == [0, 1, 2]
    return {"ranked": _encode(cluster)}


async def _repair(cluster):
    await start_pool(cluster, 1, "3")
    _annotate_pool(cluster, names.REPAIR, REPAIR_RULES)
    [node] = cluster.get_all(kinds.NODES)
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
    cluster.annotate(kinds.NODES.ref("old-0"), {names.REPLACE: "true"})
    return await _record_states(cluster, ("launching", "deleting"), duration_s=300)


async def _closed_window(cluster):
    """A drifted node waits for its window, in a pool with repair rules and commitments."""
    await start_pool(cluster, 1, "3")
    cluster.configure(unmoor__commitments=COMMITMENTS)
    _annotate_pool(cluster, names.REPAIR, REPAIR_RULES)
    _annotate_pool(cluster, names.MAINTENANCE_WINDOWS, [{"reasons": ["Drifted"], **WINDOW}])
    await cluster.run_for(5)
    _drift(cluster)
    await cluster.run_for(60)
    return {"closed": _encode(cluster)}


async def _paused_rollout(cluster):
    """A drifted node waits for a pause of the cluster, and for a longer one of its pool."""
    await start_pool(cluster, 1, "3")
    cluster.configure()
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
    cluster.karpenter.offer_zones("zone-a", "zone-b")
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "1"}]})
    for index, zone in enumerate("abab"):
        cluster.karpenter.launch_labels = {names.ZONE: f"zone-{zone}"}
        cluster.add_node(f"old-{index}")
        _deploy(cluster, f"app-{index}", "7")
    cluster.karpenter.launch_labels = {}
    _annotate_pool(cluster, names.PACE, [{"interval": f"{PACE_S}s", "reasons": ["Drifted"]}])
    cluster.annotate(POOL, {names.ROLLOUT_TOPOLOGY_KEY: names.ZONE})
    await cluster.start()
    await cluster.run_for(180)
    _drift(cluster)
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    await cluster.run_for(PACE_S - 180)
    return {"paced": _encode(cluster)}


async def _held_surge(cluster):
    """``kubectl drain`` waits for the surge of a single replica."""
    cluster.add_nodes("a")
    cluster.deploy()
    await cluster.start()
    await cluster.settle(1)
    cluster.add_nodes("b")
    [pod] = cluster.pods()
    get_state = functools.partial(_get_surge_state, pod["metadata"]["name"])
    cluster.drain("a")
    return await _record_states(cluster, ("released", "starting", "replaced"), get_state, 60)


async def _held_without_room(cluster):
    """A drain has waited for two minutes, since no node has room for the pods that it moves."""
    cluster.add_nodes("a")
    cluster.deploy()
    cluster.deploy("quorum", 3, kinds.STATEFUL_SETS, spec={"podManagementPolicy": "Parallel"})
    await cluster.start()
    await cluster.settle(4)
    cluster.drain("a")
    await cluster.run_for(120)
    return {"unschedulable": _encode(cluster)}


async def _killed_patch(phase, env):
    """``drain --exec`` has patched node a, and is killed once node b has reached this phase."""
    cluster = PatchedCluster(env)
    await cluster.start()
    cluster.exit_with()
    await cluster.kill_when(lambda: f'"{phase}"' in cluster.get_stored("b"), reboots=False)
    return {phase.lower(): _encode(cluster)}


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
    cluster.create(objects.namespace("batch"))
    cluster.create(objects.pdb("batch", namespace="batch", app="batch", maxUnavailable=0))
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
    cluster.annotate(full, {"unmoor.dev/observe": None})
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
    ("beside", "canary", _unused_canary),
    ("beside", "command", _replanned_command),
    ("webhook", "held", _held_surge),
    ("webhook", "held", _held_without_room),
    *(("patch", "killed", functools.partial(_killed_patch, phase)) for phase in PATCH_PHASES),
)


def write_clusters(release):
    """Write every state into ``release``, and return the cluster of which to take a dump."""

    async def play(mode, scenario):
        if mode == "webhook":
            opening = WebhookCluster()
        elif mode == "patch":
            opening = create_environment()
        elif scenario is _partial_drain:
            opening = SimulatedCluster(ROOM_MODES[mode])
        else:
            opening = SimulatedCluster(mode, **OPTIONS[mode])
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
