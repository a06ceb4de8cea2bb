"""Pins a release: writes the record and the fixtures in ``releases/VERSION/``.

Run it once, at the commit of the release: ``python -m tests.compatibility.pin``.
"""

import ast
import asyncio
import json
import re
import tempfile
from datetime import UTC, datetime
from pathlib import Path

import yaml
from click.testing import CliRunner

import unmoor
from tests.compatibility import interfaces, outputs, record
from tests.support.builders import V1ALPHA5_KINDS
from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.app.cli import main as cli
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.host.state_file import StateFile
from unmoor.lifecycle.shutdown.protocol import Record
from unmoor.model.config.settings import SETTINGS
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import KINDS
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import Query
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.virtual_time import run

PYTHON_API = {
    "unmoor": "__version__",
    "unmoor.app.agent.process": "AgentTelemetry",
    "unmoor.app.cli": "main",
    "unmoor.app.replay.world": "Restored",
    "unmoor.app.survey": "Controller LeftOut Options Survey Unread assemble from_files",
    "unmoor.cloud.plugins": "CloudContext",
    "unmoor.host.drop_ins": "DropIns",
    "unmoor.host.logind": "DbusLogind",
    "unmoor.host.state_file": "StateFile",
    "unmoor.lifecycle.shutdown.protocol": "Log Notice Record",
    "unmoor.model.fencing": "FencingTarget PowerState",
    "unmoor.model.pod": "Pod PodSpec PodStatus",
    "unmoor.policy.shutdown.config": "Bucket Config Parsed parse",
    "unmoor.policy.shutdown.status": (
        "disrupted is_announced_by_kubelet is_disrupted not_ready rejected stopping terminated "
        "undisrupted"
    ),
    "unmoor.runtime.clock": "SystemClock",
    "unmoor.runtime.ports": "CloudError Fencing Unreachable",
    "unmoor.runtime.shutdown_driver": "ShutdownDriver",
    "unmoor.runtime.shutdown_ports": "Killer LocalNode ShutdownPorts",
}
RUNNING_PHASES = ("Pending", "Launching", "Deleting", "Settling")
POOL = "karpenter.sh/provisioner-name"


def snapshot(env):
    """Return the cluster as a List with one object on each line."""
    lines = []
    for kind, resource in V1ALPHA5_KINDS.items():
        for item in env.server.list(resource, Query()).items if kind != "Event" else ():
            metadata = {k: v for k, v in item["metadata"].items() if k != "managedFields"}
            body = item | {"apiVersion": resource.api_version, "kind": kind, "metadata": metadata}
            lines.append(json.dumps(body, separators=(",", ":"), sort_keys=True))
    header = f'"kind":"List","apiVersion":"v1","takenAt":"{env.clock.now().wall.isoformat()}"'
    return f'{{{header},"items":[\n' + ",\n".join(lines) + "\n]}\n"


def deployment(name, pool, cpu="100m", replicas=1, **pod):
    container = {"name": "main", "image": "app", "resources": {"requests": {"cpu": cpu}}}
    spec = {"containers": [container], "nodeSelector": {POOL: pool}}
    spec["tolerations"] = [{"key": "example.com/dedicated", "operator": "Exists"}]
    namespace = "batch" if name == "batch" else "default"  # a plan of one namespace is not safe
    return objects.deployment(name, namespace=namespace, replicas=replicas, **spec, **pod)


async def write_clusters(release):
    """Replace a node, saving the cluster in each phase; then add other pools and save it idle."""
    snapshots = {}

    def after_call(_call):
        for item in env.server.list(KINDS["Disruption"], Query()).items:
            phase = item.get("status", {}).get("phase", "Pending")
            if phase in RUNNING_PHASES and phase not in snapshots:
                snapshots[phase] = snapshot(env)

    async def create(*names):
        for body in yaml.safe_load_all(Path(__file__).with_name("cluster.yaml").read_text()):
            metadata = body["metadata"]
            if metadata["name"] in names:
                ref = Ref(body["kind"], metadata["name"], namespace=metadata.get("namespace", ""))
                await scenario.apply((ref, body))

    async def oversized_node(name, pool):
        await scenario.apply(deployment("filler", pool, cpu="10"))
        await env.clock.sleep(180)
        await scenario.apply(deployment(name, pool, replicas=2))
        await scenario.delete(Ref("Deployment", "filler", namespace="default"))
        await env.clock.sleep(180)

    async def patch(pool, body):
        await env.api.patch(Ref("Provisioner", pool), body)
        await env.clock.sleep(600)

    consolidate = {"spec": {"consolidation": {"enabled": True}}}
    async with Environment(1, cloud=SimulatedCloud, types={t.name: t for t in ec2_types()}) as env:
        controller = ControllerProcess(
            env, OperatorOptions(lease=None), api=ApiGate(env.api, after=after_call)
        )
        scenario = ScenarioCluster(env.api, env.clock, env.cloud, controller, None)
        await scenario.apply(objects.namespace("karpenter"), objects.namespace("batch"))
        await create("karpenter-global-settings", "minimal", "web")
        await controller.start()
        await oversized_node("web", "web")
        await patch("web", consolidate)

        await create("full", "custom")
        await scenario.apply(
            deployment("batch", "custom", annotations={"karpenter.sh/do-not-evict": "true"}),
            objects.pdb("batch", namespace="batch", app="batch", maxUnavailable=0),
            deployment("unschedulable", "missing"),
        )
        await oversized_node("shop", "full")
        observe = {"metadata": {"annotations": {"unmoor.dev/observe": "true"}}}
        await patch("full", consolidate | observe)
        await patch("full", {"spec": {"consolidation": None}})
        await patch("full", consolidate)
        snapshots["Idle"] = snapshot(env)

        await controller.stop()
        await patch("full", {"metadata": {"annotations": {"unmoor.dev/observe": None}}})
        final = snapshot(env)
    for name in (*RUNNING_PHASES, "Idle"):
        (release / f"cluster-{name.lower()}.json").write_text(snapshots[name])
    return final


def event_reasons():
    """Return the CamelCase literals that the source uses as the reason of an event."""
    nodes = list(ast.walk(ast.parse(interfaces.source_text().replace("from __future__", "from _"))))
    calls = [node for node in nodes if isinstance(node, ast.Call)]
    positions, values = {"Notice": 1}, []
    for node in nodes:
        if isinstance(node, ast.FunctionDef) and "event" in (
            names := [a.arg for a in node.args.args]
        ):
            positions[node.name] = names.index("event")
            values += node.args.defaults
        elif isinstance(node, ast.Assign) and re.search(r"\bevent\b", ast.unparse(node.targets[0])):
            values.append(node.value)
    for call in calls:
        name = ast.unparse(call.func).rpartition(".")[2]
        keywords = {"event", "reason"} if name == "Publish" else {"event"}
        values += [keyword.value for keyword in call.keywords if keyword.arg in keywords]
        values += call.args[positions[name] :][:1] if name in positions else []
    text = " ".join(map(ast.unparse, values))
    constants = re.findall(r'^([A-Z_]+) = "(\w+)"', interfaces.source_text(), re.MULTILINE)
    reasons = {value for name, value in constants if re.search(rf"(?<![.\w]){name}\b", text)}
    return reasons | set(re.findall(r"'(\w+)'", text))


def main():
    release = record.DIRECTORY / unmoor.__version__
    release.mkdir()  # a pinned release is never rewritten
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        (directory / "cluster.json").write_text(run(write_clusters(release)))
        outputs.invoke("dump", release / "dump.json", "--from", directory / "cluster.json")
        dump = (release / "dump.json").read_text()
        plan = CliRunner().invoke(cli, ["plan", "--from", "-", "-o", "json"], input=dump)
        (release / "plan.json").write_text(plan.stdout)
        times = (datetime(2024, 5, 1, 12, 0, second, 250_000, UTC) for second in (0, 30))
        asyncio.run(StateFile(release).save(Record(*times)))

        sections = {name: collect() for name, collect in interfaces.SECTIONS.items()}
        sections["reasons"]["events"] &= event_reasons() - {"Normal", "Warning"}
        sections["python"] = interfaces.python_api(
            f"{module}:{name}" for module, names in PYTHON_API.items() for name in names.split()
        )
        sections["settings"] = {s.key: set(s.default_text().split()) for s in SETTINGS}
        for name, collect in outputs.SECTIONS.items():
            sections[name] = collect(release, directory)
    for name, section in sections.items():
        record.write(release / f"{name}.txt", section)


if __name__ == "__main__":
    main()
