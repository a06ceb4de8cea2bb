"""Pins a release: writes its record, which replaces the last one, and its fixtures.

Run it once, with the code of the release: ``python -m tests.compatibility.pin VERSION``.
"""

import ast
import asyncio
import json
import re
import sys
import tempfile
from datetime import UTC, datetime
from pathlib import Path

from click.testing import CliRunner

from tests.compatibility import interfaces, outputs, record
from tests.compatibility.clusters import COMMITMENTS, record_fortnight, write_clusters
from unmoor.app.cli import main as cli
from unmoor.host.state_file import StateFile
from unmoor.lifecycle.shutdown.protocol import Record
from unmoor.model.config.settings import SETTINGS

PYTHON_API = {
    "unmoor": "__version__",
    "unmoor.app.agent.process": "AgentTelemetry",
    "unmoor.app.cli": "main",
    "unmoor.sim.replay.world": "Restored",
    "unmoor.cloud.plugins": "CloudContext",
    "unmoor.host.drop_ins": "DropIns",
    "unmoor.host.logind": "DbusLogind",
    "unmoor.host.state_file": "StateFile",
    "unmoor.lifecycle.shutdown.protocol": "Log Notice Record",
    "unmoor.model.fencing": "FencingTarget PowerState",
    "unmoor.model.core.pod": "Pod PodSpec PodStatus",
    "unmoor.policy.shutdown.config": "Bucket Config Parsed parse",
    "unmoor.policy.shutdown.status": (
        "disrupted is_announced_by_kubelet is_disrupted not_ready rejected stopping terminated "
        "undisrupted"
    ),
    "unmoor.runtime.clock": "SystemClock",
    "unmoor.runtime.ports": "Cloud CloudError Fencing Unreachable",
    "unmoor.runtime.shutdown.driver": "ShutdownDriver",
    "unmoor.runtime.shutdown.ports": "Killer LocalNode ShutdownPorts",
    "unmoor.snapshot.loader": "SnapshotOptions assemble from_files",
    "unmoor.snapshot.types": "ClusterSnapshot MissingKind NodeAutoscaler SkippedInput",
}
REDFISH_CONFIG = """\
defaults:
  username: unmoor
  password: 'not: a #secret'
  caFile: ca.crt
  system: /redfish/v1/Systems/1
nodes:
  worker-1:
    address: https://worker-1.bmc.example
  worker-2:
    address: https://[2001:db8::2]:8443/
    system: /redfish/v1/Systems/System.Embedded.1
    username: reader
    password: '0123'
    caFile: ''
    tlsServerName: worker-2.bmc.example
    verifyUUID: false
"""
"""It has every field, as a default or in an entry."""
DEMAND_FILES = {
    "demand_rows.csv": """\
time,kind,namespace,workload,replicas
2026-01-05T08:00:00Z,Deployment,shop,web,3
2026-01-05T08:00:00Z,StatefulSet,shop,db,1
2026-01-05T09:05:00+01:00,Deployment,shop,web,5
""",
    "demand_columns.csv": "Time;shop/web;shop/cart\n1767600000;3;\n1767600300;5;2\n",
}


def event_reasons():
    """Return the CamelCase literals that the source uses as the reason of an event."""
    nodes = list(ast.walk(ast.parse(interfaces.source_text())))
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


def main(version):
    release = record.DIRECTORY / version
    release.mkdir()  # a pinned release is never rewritten
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        (directory / "cluster.json").write_text(write_clusters(release))
        outputs.invoke("dump", release / "dump.json", "--from", directory / "cluster.json")
        dump = (release / "dump.json").read_text()
        plan = CliRunner().invoke(cli, ["plan", "--from", "-", "-o", "json"], input=dump)
        (release / "plan.json").write_text(plan.stdout)
        (release / "commitments.csv").write_text(COMMITMENTS)
        priced = ["plan", "--from", "-", "--commitments", str(release / "commitments.csv")]
        plan = CliRunner().invoke(cli, [*priced, "-o", "json"], input=dump)
        (release / "priced.json").write_text(plan.stdout)
        comparison = CliRunner().invoke(cli, [*outputs.COMPARE, "--from=-", "-ojson"], input=dump)
        (release / "comparison.json").write_text(comparison.stdout)
        (release / "redfish.yaml").write_text(REDFISH_CONFIG)
        systems = outputs.read_redfish_systems(release / "redfish.yaml")
        (release / "redfish.json").write_text(json.dumps(systems, indent=2) + "\n")
        CliRunner().invoke(
            cli, ["dump", str(release / "recorded.json"), "--from=-"], input=record_fortnight()
        )
        report = outputs.invoke("report", "--from", release / "recorded.json")
        (release / "report.json").write_text(report)
        for name, text in DEMAND_FILES.items():
            (release / name).write_text(text)
            demand = json.dumps(outputs.read_demand(release / name))
            (release / name).with_suffix(".json").write_text(demand + "\n")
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
        (record.LATEST / f"{name}.txt").unlink(missing_ok=True)
        record.write(release / f"{name}.txt", section)


if __name__ == "__main__":
    main(sys.argv[1])
