"""Writes the clusters that a release stores, on v1, and starts today's controller on stored ones.

A file is named ``MODE-SCENARIO-STATE.json.gz``, and ``unmoor plan --from`` can read it.
"""

import asyncio
import gzip
import json
from contextlib import asynccontextmanager
from datetime import datetime
from pathlib import Path

import yaml

from tests.support.scenarios import objects
from tests.support.sim.beside import POOL, beside_cluster
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.model.core.meta import Ref
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.virtual_time import run

MODES = ("standalone", "beside")
RUNNING = ("pending", "launching", "deleting", "settling")
CONSOLIDATE = {"spec": {"disruption": {"consolidateAfter": "0s"}}}
SETTLE_S = 900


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


def get_ref(item):
    metadata = item["metadata"]
    return Ref(item["kind"], metadata["name"], namespace=metadata.get("namespace", ""))


def get_phase(disruption):
    return disruption.get("status", {}).get("phase", "Pending")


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
    return [(item, cluster.server.restore(get_ref(item), item)) for item in missing]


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


async def _record_states(cluster):
    """Let the cluster settle, and return it from the middle of each state that its commands had."""
    seen = {}

    def record():
        commands = cluster.server.list(kinds.DISRUPTIONS).items
        commands = sorted(commands, key=lambda command: command["metadata"]["creationTimestamp"])
        phases = [get_phase(command).lower() for command in commands]
        if phases == ["succeeded", "launching"]:
            state = "wave"
        elif phases == ["succeeded"] and not commands[0]["status"].get("health"):
            state = "baking"
        else:
            state = "-".join(phases)
        if state in {*RUNNING, "baking", "wave"}:
            seen.setdefault(state, []).append(_encode(cluster))

    def after_write(*_):
        # A simulated component may be in the middle of writes that it would not repeat.
        asyncio.get_running_loop().call_soon(record)

    cluster.server.observers.append(after_write)
    await cluster.run_for(SETTLE_S)
    cluster.server.observers.remove(after_write)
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


async def _start_pool(cluster, nodes, *cpus):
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


async def _repack(cluster):
    """Replace one node with two smaller ones."""
    await _start_pool(cluster, 1, "3", "1500m")
    if isinstance(cluster, StandaloneCluster):
        spec = cluster.server.get(POOL)["spec"]["template"]["spec"]
        types, *others = spec["requirements"]
        types = types | {"values": ["m5.large", "m5.xlarge", "m5.2xlarge"]}
        _edit_template(cluster, spec={"requirements": [types, *others]})
    cluster.server.patch(POOL, CONSOLIDATE)
    states = await _record_states(cluster)
    return {state: states[state] for state in RUNNING}


async def _rollout(cluster):
    """Replace two drifted nodes: a canary, the bake time, and then a wave."""
    await _start_pool(cluster, 2, "7", "7")
    _edit_template(cluster, metadata={"labels": {"version": "2"}})
    states = await _record_states(cluster)
    return {state: states[state] for state in (*RUNNING, "baking", "wave")}


async def _halted_rollout(cluster):
    await _start_pool(cluster, 2, "7", "7")
    _edit_template(cluster, spec={"startupTaints": [{"key": "stays", "effect": "NoSchedule"}]})
    await cluster.run_for(SETTLE_S)
    return {"halted": _encode(cluster)}


async def _adopted_pool(cluster):
    await _start_pool(cluster, 1, "7")
    cluster.server.patch(POOL, CONSOLIDATE)
    await cluster.run_for(SETTLE_S)
    return {"idle": _encode(cluster)}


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
    *((mode, "repack", _repack) for mode in MODES),
    *((mode, "rollout", _rollout) for mode in MODES),
    ("standalone", "rollout", _halted_rollout),
    ("standalone", "pools", _mixed_pools),
    ("beside", "adopted", _adopted_pool),
)


def write_clusters(release, directory):
    """Write every state into ``release``, and return the cluster of which to take a dump."""

    async def play(mode, scenario):
        async with open_cluster(mode, directory) as cluster:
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
