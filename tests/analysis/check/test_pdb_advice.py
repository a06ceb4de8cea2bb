"""The advice on PDBs of leaders, of operators and of workloads without pods."""

import pytest

from tests.support.app.kubectl_dumps import load_snapshot, node, obj, pod
from unmoor.analysis.check.runner import run_checks
from unmoor.drain.pdbs import pdb_checks
from unmoor.model import kinds

CLUSTER = {"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "name": "pg", "uid": "pg"}
STATEFUL_SET = CLUSTER | {"apiVersion": "apps/v1", "kind": "StatefulSet"}
EXHAUSTED = {"currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1}
TEMPLATE = {"template": {"metadata": {"labels": {"app": "web", "tier": "front"}}}}


def owned_by(reference):
    return {"ownerReferences": [reference | {"controller": True}]} if reference else {}


def budget(labels, manager=None):
    spec = {"minAvailable": 1, "selector": {"matchLabels": labels}}
    return obj("PodDisruptionBudget", "b", owned_by(manager), spec=spec, status=EXHAUSTED)


def instances(controller, key, values, **spec):
    pods = [pod(f"pg-{index}", "a", **spec) for index in range(len(values))]
    for item, value in zip(pods, values, strict=True):
        item["metadata"] |= {"labels": {key: value}, **owned_by(controller)}
    return pods


def check_pdbs(*items):
    snapshot = load_snapshot(node("a"), *items)
    return [f for f in run_checks(snapshot.store, snapshot.moment) if f.rule.startswith("pdb-")]


@pytest.mark.parametrize(
    ("controller", "manager", "key", "values", "restart", "is_leader"),
    [
        (CLUSTER, CLUSTER, "cnpg.io/instanceRole", ("primary", "replica"), "Always", True),
        (CLUSTER, CLUSTER, "example.com/mode", ("rw", "ro"), "Always", True),
        (STATEFUL_SET, None, "spilo-role", ("master", "replica"), "Always", True),
        (STATEFUL_SET, None, "vault-active", ("true", "false"), "Always", True),
        (STATEFUL_SET, None, "role", ("master",), "Always", False),
        (STATEFUL_SET, CLUSTER, "apps.kubernetes.io/pod-index", ("0", "1"), "Always", False),
        (CLUSTER, None, "ray.io/node-type", ("head", "worker"), "Always", False),
        (CLUSTER, None, "job-role", ("master", "worker"), "OnFailure", False),
    ],
)
def test_a_pdb_on_a_leader_needs_a_switchover(controller, manager, key, values, restart, is_leader):
    pods = instances(controller, key, values, restartPolicy=restart)
    items = (*pods, budget({key: values[0]}, manager))
    [finding] = check_pdbs(*items)
    view = load_snapshot(node("a"), *items).store
    message = pdb_checks.describe_pdb_block(view, view.sorted(kinds.PODS)[0], view.pdbs_in("shop"))

    assert finding.rule == ("pdb-on-leader" if is_leader else "pdb-single-replica")
    assert ("switchover" in message, "add ready pods" in message) == (is_leader, not is_leader)


def test_a_pdb_that_an_operator_manages_is_changed_through_its_owner():
    pods = instances(CLUSTER, "role", ["primary"])
    [finding] = check_pdbs(*pods, budget({"role": "primary"}, CLUSTER))

    assert finding.rule == "pdb-single-replica"
    assert "through Cluster pg, whose operator manages the PDB" in finding.fix


def replica_set(kind):
    meta = TEMPLATE["template"]["metadata"] | owned_by(STATEFUL_SET | {"kind": kind})
    return obj("ReplicaSet", "web-1", meta, spec={"replicas": 0})


def finished_job(controller=None):
    status = {"conditions": [{"type": "Complete", "status": "True"}]}
    return obj("Job", "web", owned_by(controller), spec=TEMPLATE, status=status)


@pytest.mark.parametrize(
    ("workload", "exists"),
    [
        (obj("Deployment", "web", spec=TEMPLATE | {"replicas": 0}), True),
        (obj("StatefulSet", "web", spec=TEMPLATE | {"replicas": 0}), True),
        (obj("DaemonSet", "web", spec=TEMPLATE), True),
        (obj("Job", "web", spec=TEMPLATE | {"suspend": True}), True),
        (obj("CronJob", "web", spec={"jobTemplate": {"spec": TEMPLATE}}), True),
        (finished_job(CLUSTER | {"kind": "ScaledJob"}), True),
        (replica_set("Rollout"), True),
        (replica_set("Deployment"), False),
        (finished_job(), False),
        (obj("Deployment", "web", {"namespace": "other"}, spec=TEMPLATE), False),
    ],
)
def test_a_pdb_of_an_idle_workload_is_not_reported(workload, exists):
    assert len(check_pdbs(workload, budget({"tier": "front"}))) == (not exists)
    assert [f.rule for f in check_pdbs(workload, budget({"tier": "x"}))] == ["pdb-selects-nothing"]


def test_a_pdb_of_an_operator_without_pods_is_not_reported():
    assert check_pdbs(budget({"role": "primary"}, CLUSTER)) == []
