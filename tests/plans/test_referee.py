"""The referee is independent, and each of its rules can fail."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.app.small_dumps import BORN, budget, made, node, pod, written
from tests.plans.dumps import ROOT, planned
from tests.plans.referee.inputs import catalogue
from tests.plans.referee.objects import HOSTNAME, JSON, REQUIRED, TYPE, ZONE, Pod
from tests.plans.referee.review import review
from unmoor.model import names


def _world() -> JSON:
    """Of the pods of "old", web fits on "stays", big needs a replacement, and bare is lost."""
    sold = [{"key": TYPE, "operator": "In", "values": ["m5.large", "m5.4xlarge"]}]
    pool = {"requirements": sold, "consolidation": {"enabled": True}, "providerRef": {"name": "t"}}
    agent = {"template": {"spec": {"containers": pod("agent", "", "10m")["spec"]["containers"]}}}
    disk = [{"name": "d", "persistentVolumeClaim": {"claimName": "c"}}]
    world = {
        "pool": made("Provisioner", "p", pool, {}),
        "stays": node("stays", annotations={names.DO_NOT_CONSOLIDATE: "true"}),
        "old": node("old", "m5.4xlarge"),
        "db": pod("db-0", "stays", "1"),
        "web": pod("web-0", "old", "800m", volumes=disk),
        "big": pod("big-0", "old", "1500m"),
        "bare": pod("bare", "old", owner=""),
        "pdb": budget("web", 1),
        "agent": made("DaemonSet", "agent", agent, {}, namespace="default"),
        "pvc": made("PersistentVolumeClaim", "c", {"volumeName": "v"}, {}, namespace="default"),
        "pv": made("PersistentVolume", "v", {"csi": {"driver": "ebs"}}, {}),
        "csi": made("CSINode", "stays", {"drivers": [{"name": "ebs"}]}, {}),
    }
    world["pvc"]["metadata"]["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
    ours = {
        names.PROVISIONER_NAME: "p",
        names.INITIALIZED: "true",
        names.CAPACITY_TYPE: "on-demand",
    }
    for name in ("stays", "old"):
        world[name]["metadata"]["labels"] |= ours
    return world


@pytest.fixture(scope="module")
def sound(tmp_path_factory: pytest.TempPathFactory) -> JSON:
    world = _world()
    plan = planned(written(tmp_path_factory.mktemp("dump"), *world.values()))
    [command] = plan["commands"]
    moves = {one["pod"]: one for one in command["moves"]}
    assert [moves[f"default/{app}-0"]["to"] for app in ("web", "big")] == ["stays", "replacement-0"]
    return {**world, "plan": plan}


def _about(app: str) -> JSON:
    return {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": app}}}


def _on(obj: str, key: str, value: str = "true") -> JSON:
    return {f"{obj}.metadata.annotations": {key: value}}


def _budget(**fields: Any) -> JSON:
    return _on("pool", names.BUDGETS, json.dumps([{"nodes": "0", **fields}]))


def _arrives(name: str) -> JSON:
    bound = [{"pod": f"default/{name}", "to": "stays"}]
    return {"plan.arrivals": [{"beforeCommand": 1, "launched": [], "started": [], "bound": bound}]}


AWAITED = {
    f"big.spec.affinity.podAffinity.{REQUIRED}": [_about("db")],
    "pending": pod("db-1", "", "10m"),
}
FAR = {"nodeSelectorTerms": [{"matchExpressions": [{"key": ZONE, "operator": "DoesNotExist"}]}]}
TAINT = [{"key": "k", "effect": "NoSchedule"}]
PORTS = {f"{one}.spec.containers.0.ports": [{"hostPort": 80}] for one in ("web", "db")}
SKEWED = {
    "db.metadata.labels.app": "web",
    "web.spec.topologySpreadConstraints": [
        _about("web") | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    ],
}
TAMPERED: list[tuple[str, JSON]] = [
    ("resources", {"move.to": "stays"}),
    ("resources", {"stays.status.allocatable.pods": "1"}),
    ("resources instance-type", {"agent.spec.template.spec.overhead": {"cpu": "500m"}}),
    ("instance-type replacement", {"new.instanceTypes": ["m5.large", "c7a.medium"]}),
    ("replacement", {"new.instanceTypes": ["m5.large", "m5.xlarge"]}),
    ("schedulable", {"stays.spec.unschedulable": True}),
    ("schedulable", {"stays.status.conditions": []}),
    ("node-affinity", {"web.spec.nodeSelector": {"disk": "ssd"}}),
    ("node-affinity", {f"web.spec.affinity.nodeAffinity.{REQUIRED}": FAR}),
    ("taints", {"stays.spec.taints": TAINT}),
    ("taints", {"pool.spec.taints": TAINT}),
    ("", {"stays.spec.taints": TAINT, "web.spec.tolerations": [{"operator": "Exists"}]}),
    ("host-ports", PORTS),
    ("", PORTS | {"db.spec.containers.0.ports.0.protocol": "UDP"}),
    ("pod-affinity", {f"big.spec.affinity.podAffinity.{REQUIRED}": [_about("db")]}),
    ("", {f"web.spec.affinity.podAffinity.{REQUIRED}": [_about("db")]}),
    ("pod-anti-affinity", {f"web.spec.affinity.podAntiAffinity.{REQUIRED}": [_about("db")]}),
    ("pod-anti-affinity", {f"db.spec.affinity.podAntiAffinity.{REQUIRED}": [_about("web")]}),
    ("pod-affinity", AWAITED),
    ("", AWAITED | {"command.reserved": [{"pod": "default/db-1", "to": "replacement-0"}]}),
    ("", _arrives("db-1") | {"pending": pod("db-1", "", "10m")}),
    ("resources", _arrives("db-1") | {"pending": pod("db-1", "", "2")}),
    ("not-waiting", _arrives("web-0")),
    ("", {"stays.spec.unschedulable": True, "web.spec.tolerations": [{"operator": "Exists"}]}),
    ("spread", SKEWED),
    ("volume-topology", {"pv.spec.nodeAffinity.required": FAR}),
    ("volume-limit", {"csi.spec.drivers.0.allocatable.count": 0}),
    ("unknown-node", {"move.to": "old"}),
    ("unknown-node", {"command.nodes": ["old", "other"]}),
    ("forgotten-pod", {"command.moves": []}),
    ("forgotten-pod", {"command.risks": []}),
    ("no-successor forgotten-pod", {"move.pod": "default/bare"}),
    ("protected-pod", _on("web", names.DO_NOT_EVICT)),
    ("protected-pod", _on("web", names.DO_NOT_DISRUPT, "25h") | {"web.status.startTime": BORN}),
    ("", _on("web", names.DO_NOT_DISRUPT, "23h") | {"web.status.startTime": BORN}),
    ("protected-node", _on("old", names.DO_NOT_CONSOLIDATE)),
    ("protected-node", _on("old", names.DO_NOT_DISRUPT)),
    ("protected-node", _on("pool", names.PAUSED)),
    (
        "protected-node",
        {"plan.whatIf": [f"--set node/old.metadata.annotations.{names.DO_NOT_DISRUPT}=true"]},
    ),
    ("not-ours", {"m": made("Machine", "m", {}, {}, annotations={names.MANAGED_BY: "c"})}),
    ("not-deleted", {"command.method": "termination"}),
    ("not-empty", {"command.method": "emptiness"}),
    ("pod-budget", {"pdb.status.disruptionsAllowed": 0, "command.budgets.0.allowed": 0}),
    ("pod-budget pod-budget-figures", {"two": budget("web", 1), "two.metadata.name": "two"}),
    ("pod-budget-figures", {"command.budgets": []}),
    ("node-budget", _budget()),
    ("node-budget", _budget(schedule="@daily", duration="9h")),
    ("", _budget(schedule="@daily", duration="7h")),
    ("", _budget(reasons=["Drifted"])),
    ("saving", {"command.savingPerHour": 0.673}),
    ("saving", {"command.savingPerMonth": None}),
    ("no-gain price saving", {"new.instanceTypes": ["m5.4xlarge"]}),
    ("price", {"new.pricePerHour": 0.09}),
    ("price", {"plan.before.pricePerHour": 1}),
    ("price", {"plan.after.pricePerMonth": 1}),
    ("node-count", {"plan.after.nodes": 1}),
    ("", {}),
]
"""The rules that must fail, and no others, after these edits of the plan or of its dump."""


@pytest.mark.parametrize(("rules", "edits"), TAMPERED, ids=[one or "legal" for one, _ in TAMPERED])
def test_a_tampered_plan_breaks_exactly_these_rules(sound: JSON, rules: str, edits: JSON) -> None:
    parts, edits = json.loads(json.dumps((sound, edits)))
    [command] = parts["plan"]["commands"]
    [move] = (one for one in command["moves"] if one["pod"] == "default/big-0")
    parts |= {"command": command, "new": command["replacements"][0], "move": move}
    for path, value in edits.items():
        *steps, last = path.split(".")
        at: Any = parts
        for step in steps:
            at = at[int(step)] if step.isdigit() else at.setdefault(step, {})
        at[last] = value
    items = [one for one in parts.values() if "metadata" in one]
    assert {one.rule for one in review(items, parts["plan"], catalogue())} == set(rules.split())


def test_an_init_container_runs_beside_the_sidecars_before_it() -> None:
    sidecar = {"restartPolicy": "Always", "resources": {"limits": {"cpu": "0.2", "memory": "1Ki"}}}
    first = [sidecar, {"resources": {"requests": {"cpu": 1}}}]
    found = Pod(pod("web-0", "", initContainers=first, overhead={"cpu": "5m"})).requests
    assert found == {"cpu": 1205, "memory": 1_024_000, "pods": 1000}


def test_the_command_fails_on_a_finding_and_loads_nothing_that_decides(
    sound: JSON, tmp_path: Path
) -> None:
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps(sound["plan"]))
    dump = written(tmp_path, *_world().values(), pod("late-0", "old"))
    line = [sys.executable, "-X", "importtime", "-m", "tests.plans.referee", str(dump), str(plan)]
    done = subprocess.run(line, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stdout.startswith("commands[0]: forgotten-pod: default/late-0\n")
    loaded = {one.split(".")[1] for one in done.stderr.split() if one.startswith("unmoor.")}
    assert loaded == {"cloud", "model"}


def test_only_the_catalogue_is_imported_from_unmoor() -> None:
    files = (ROOT / "tests/plans/referee").glob("*.py")
    lines = (line.strip() for file in files for line in file.read_text().splitlines())
    ours = [one for one in lines if one.startswith(("from unmoor", "import unmoor"))]
    assert ours == ["from unmoor.cloud.catalogue import all_ec2_types"]
