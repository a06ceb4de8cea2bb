"""Tests that the plan validator is independent, and that each of its rules can fail."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.analysis.plan_validator.inputs import load_catalog
from tests.support.analysis.plan_validator.objects import HOSTNAME, JSON, REQUIRED, TYPE, ZONE, Pod
from tests.support.analysis.plan_validator.validate import validate_plan
from tests.support.analysis.random_dumps import ROOT, run_plan
from tests.support.app import v1_dumps
from tests.support.app.node_group_dumps import CREATED_AT, make_object, node, pdb, pod, write_dump
from tests.support.app.running_work import after
from unmoor.model import names


def _build_objects() -> JSON:
    """On "old": web fits on "stays", big needs a replacement, and bare is not recreated."""
    requirements = [{"key": TYPE, "operator": "In", "values": ["m5.large", "m5.4xlarge"]}]
    pool = {
        "requirements": requirements,
        "consolidation": {"enabled": True},
        "providerRef": {"name": "t"},
    }
    agent = {"template": {"spec": {"containers": pod("agent", "", "10m")["spec"]["containers"]}}}
    disk = [{"name": "d", "persistentVolumeClaim": {"claimName": "c"}}]
    objects = {
        "pool": make_object("Provisioner", "p", pool, {}),
        "stays": node("stays", annotations={names.DO_NOT_CONSOLIDATE: "true"}),
        "old": node("old", "m5.4xlarge"),
        "db": pod("db-0", "stays", "1"),
        "web": pod("web-0", "old", "800m", volumes=disk),
        "big": pod("big-0", "old", "1500m"),
        "bare": pod("bare", "old", owner=""),
        "pdb": pdb("web", 1),
        "agent": make_object("DaemonSet", "agent", agent, {}, namespace="default"),
        "pvc": make_object(
            "PersistentVolumeClaim", "c", {"volumeName": "v"}, {}, namespace="default"
        ),
        "pv": make_object("PersistentVolume", "v", {"csi": {"driver": "ebs"}}, {}),
        "csi": make_object("CSINode", "stays", {"drivers": [{"name": "ebs"}]}, {}),
    }
    objects["pvc"]["metadata"]["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
    managed_labels = {
        names.PROVISIONER_NAME: "p",
        names.INITIALIZED: "true",
        names.CAPACITY_TYPE: "on-demand",
    }
    for name in ("stays", "old"):
        objects[name]["metadata"]["labels"] |= managed_labels
    return objects


@pytest.fixture(scope="module")
def valid_case(tmp_path_factory: pytest.TempPathFactory) -> JSON:
    objects = _build_objects()
    plan = run_plan(write_dump(tmp_path_factory.mktemp("dump"), *objects.values()))
    [command] = plan["commands"]
    moves = {move["pod"]: move for move in command["moves"]}
    assert [moves[f"default/{app}-0"]["to"] for app in ("web", "big")] == ["stays", "replacement-0"]
    return {**objects, "plan": plan}


def _affinity_term(app: str) -> JSON:
    return {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": app}}}


def _annotate(obj: str, key: str, value: str = "true") -> JSON:
    return {f"{obj}.metadata.annotations": {key: value}}


def _budget(**fields: Any) -> JSON:
    return _annotate("pool", names.BUDGETS, json.dumps([{"nodes": "0", **fields}]))


def _scale_up_edit(name: str) -> JSON:
    bound = [{"pod": f"default/{name}", "to": "stays"}]
    return {"plan.arrivals": [{"beforeCommand": 1, "launched": [], "started": [], "bound": bound}]}


PENDING_PEER = {
    f"big.spec.affinity.podAffinity.{REQUIRED}": [_affinity_term("db")],
    "pending": pod("db-1", "", "10m"),
}
NO_ZONE_SELECTOR = {
    "nodeSelectorTerms": [{"matchExpressions": [{"key": ZONE, "operator": "DoesNotExist"}]}]
}
TAINT = [{"key": "k", "effect": "NoSchedule"}]
PORTS = {f"{app}.spec.containers.0.ports": [{"hostPort": 80}] for app in ("web", "db")}
SKEWED = {
    "db.metadata.labels.app": "web",
    "web.spec.topologySpreadConstraints": [
        _affinity_term("web") | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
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
    ("node-affinity", {f"web.spec.affinity.nodeAffinity.{REQUIRED}": NO_ZONE_SELECTOR}),
    ("taints", {"stays.spec.taints": TAINT}),
    ("taints", {"pool.spec.template.spec.taints": TAINT}),
    ("", {"stays.spec.taints": TAINT, "web.spec.tolerations": [{"operator": "Exists"}]}),
    ("host-ports", PORTS),
    ("", PORTS | {"db.spec.containers.0.ports.0.protocol": "UDP"}),
    ("pod-affinity", {f"big.spec.affinity.podAffinity.{REQUIRED}": [_affinity_term("db")]}),
    ("", {f"web.spec.affinity.podAffinity.{REQUIRED}": [_affinity_term("db")]}),
    (
        "pod-anti-affinity",
        {f"web.spec.affinity.podAntiAffinity.{REQUIRED}": [_affinity_term("db")]},
    ),
    (
        "pod-anti-affinity",
        {f"db.spec.affinity.podAntiAffinity.{REQUIRED}": [_affinity_term("web")]},
    ),
    ("pod-affinity", PENDING_PEER),
    ("", PENDING_PEER | {"command.reserved": [{"pod": "default/db-1", "to": "replacement-0"}]}),
    ("", _scale_up_edit("db-1") | {"pending": pod("db-1", "", "10m")}),
    ("resources", _scale_up_edit("db-1") | {"pending": pod("db-1", "", "2")}),
    ("not-pending", _scale_up_edit("web-0")),
    ("", {"stays.spec.unschedulable": True, "web.spec.tolerations": [{"operator": "Exists"}]}),
    ("spread", SKEWED),
    ("volume-topology", {"pv.spec.nodeAffinity.required": NO_ZONE_SELECTOR}),
    ("volume-limit", {"csi.spec.drivers.0.allocatable.count": 0}),
    ("unknown-node", {"move.to": "old"}),
    ("unknown-node", {"command.nodes": ["old", "other"]}),
    ("unplanned-pod", {"command.moves": []}),
    ("unplanned-pod", {"command.risks": []}),
    ("not-recreated unplanned-pod", {"move.pod": "default/bare"}),
    ("protected-pod", _annotate("web", names.DO_NOT_EVICT)),
    (
        "protected-pod",
        _annotate("web", names.DO_NOT_DISRUPT, "25h") | {"web.status.startTime": CREATED_AT},
    ),
    ("", _annotate("web", names.DO_NOT_DISRUPT, "23h") | {"web.status.startTime": CREATED_AT}),
    ("protected-node", _annotate("old", names.DO_NOT_CONSOLIDATE)),
    ("protected-node", _annotate("old", names.DO_NOT_DISRUPT)),
    ("protected-node", _annotate("pool", names.PAUSED)),
    (
        "protected-node",
        {"plan.whatIf": [f"--set node/old.metadata.annotations.{names.DO_NOT_DISRUPT}=true"]},
    ),
    (
        "not-managed",
        {"m": make_object("Machine", "m", {}, {}, annotations={names.MANAGED_BY: "c"})},
    ),
    ("not-deleted", {"command.method": "termination"}),
    ("not-empty", {"command.method": "emptiness"}),
    ("pdb", {"pdb.status.disruptionsAllowed": 0, "command.budgets.0.allowed": 0}),
    ("pdb pdb-figures", {"two": pdb("web", 1), "two.metadata.name": "two"}),
    ("pdb-figures", {"command.budgets": []}),
    ("node-budget", _budget()),
    ("node-budget", _budget(schedule="@daily", duration="9h")),
    ("", _budget(schedule="@daily", duration="7h")),
    ("", _budget(reasons=["Drifted"])),
    ("saving", {"command.savingPerHour": 0.673}),
    ("saving", {"command.savingPerMonth": None}),
    ("no-saving price saving", {"new.instanceTypes": ["m5.4xlarge"]}),
    ("price", {"new.pricePerHour": 0.09}),
    ("price", {"plan.before.pricePerHour": 1}),
    ("price", {"plan.after.pricePerMonth": 1}),
    ("node-count", {"plan.after.nodes": 1}),
    ("", {}),
]
"""The rules that must fail, and no others, after these edits of the plan or of its dump."""


@pytest.mark.parametrize(
    ("rules", "edits"), TAMPERED, ids=[rule_names or "legal" for rule_names, _ in TAMPERED]
)
def test_tampered_plan_violates_exactly_expected_rules(
    valid_case: JSON, rules: str, edits: JSON
) -> None:
    parts, edits = json.loads(json.dumps((valid_case, edits)))
    [command] = parts["plan"]["commands"]
    [move] = (entry for entry in command["moves"] if entry["pod"] == "default/big-0")
    parts |= {"command": command, "new": command["replacements"][0], "move": move}
    for path, value in edits.items():
        *steps, last = path.split(".")
        target: Any = parts
        for step in steps:
            target = target[int(step)] if step.isdigit() else target.setdefault(step, {})
        target[last] = value
    items = [obj for obj in parts.values() if "metadata" in obj]
    assert {finding.rule for finding in validate_plan(items, parts["plan"], load_catalog())} == set(
        rules.split()
    )


def test_init_container_requests_include_earlier_sidecars() -> None:
    sidecar = {"restartPolicy": "Always", "resources": {"limits": {"cpu": "0.2", "memory": "1Ki"}}}
    first = [sidecar, {"resources": {"requests": {"cpu": 1}}}]
    requests = Pod(pod("web-0", "", initContainers=first, overhead={"cpu": "5m"})).requests
    assert requests == {"cpu": 1205, "memory": 1_024_000, "pods": 1000}


def test_cli_fails_on_finding_and_imports_no_decision_code(
    valid_case: JSON, tmp_path: Path
) -> None:
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps(valid_case["plan"]))
    dump = write_dump(tmp_path, *_build_objects().values(), pod("late-0", "old"))
    line = [
        sys.executable,
        "-X",
        "importtime",
        "-m",
        "tests.support.analysis.plan_validator",
        str(dump),
        str(plan),
    ]
    process = subprocess.run(line, cwd=ROOT, capture_output=True, text=True, check=False)
    assert process.returncode == 1
    assert process.stdout.startswith("commands[0]: unplanned-pod: default/late-0\n")
    loaded = {
        token.split(".")[1] for token in process.stderr.split() if token.startswith("unmoor.")
    }
    assert loaded == {"cloud", "model"}


def test_validator_imports_only_the_catalog_from_unmoor() -> None:
    files = (ROOT / "tests/support/analysis/plan_validator").glob("*.py")
    lines = (line.strip() for file in files for line in file.read_text().splitlines())
    unmoor_imports = [line for line in lines if line.startswith(("from unmoor", "import unmoor"))]
    assert unmoor_imports == ["from unmoor.cloud.catalog.instance_types import all_ec2_types"]


def test_karpenter_deletes_a_node_only_once_it_has_expired() -> None:
    old, claim = v1_dumps.member("a", labels={ZONE: "us-east-1a"}, expireAfter="61m")
    for obj in (old, claim):
        obj["metadata"]["creationTimestamp"] = after(minutes=-60)
    items = [v1_dumps.node_pool(disruption={"budgets": [{"nodes": "0"}]}), old, claim]
    plan = v1_dumps.plan(items, "--wait=5m")

    assert validate_plan(items, plan, load_catalog()) == []
    claim["spec"]["expireAfter"] = "62m"
    assert [found.rule for found in validate_plan(items, plan, load_catalog())] == ["not-deleted"]
