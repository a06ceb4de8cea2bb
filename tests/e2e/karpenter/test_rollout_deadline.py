"""One annotation replaces a pool on time, although its pods block every node and unmoor dies."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.support.e2e.account import Account, read_audit_log
from tests.support.e2e.beside import get_phase, run_beside
from tests.support.e2e.karpenter import NAMESPACE, deployment, node_pool
from unmoor.model import kinds, names
from unmoor.model.moment import rfc3339
from unmoor.sim import fixtures

POOL = "patched"
LENGTH = timedelta(minutes=6)


@pytest.fixture(scope="module")
def beside(karpenter):
    """The controller has the chart's roles, admission policies and settings."""
    values = {"deadline": {"deletePods": True}}
    account = Account.from_chart(karpenter.plane, "beside", values, namespace=NAMESPACE)
    with run_beside(karpenter, account=account) as started:
        for manifest in account.manifests:
            if manifest["kind"].startswith("ValidatingAdmissionPolicy"):
                started.plane.create(manifest)
            elif manifest["kind"] == "ConfigMap":
                started.configure(manifest["data"])
        yield started


def read_clock():
    return datetime.now(UTC)  # noqa: TID251 - real Karpenter runs in real time


def deploy_blockers(beside):
    """The pods of `db` and `pinned` each need a node of their own."""
    database = deployment("db", pool=POOL, replicas=2, cpu="5") | {"kind": "StatefulSet"}
    pinned = deployment("pinned", pool=POOL, cpu="5")
    pinned["spec"]["template"]["metadata"]["annotations"] = {names.DO_NOT_DISRUPT: names.TRUE}
    # Karpenter itself would wait for these pods after the deletion of a NodeClaim.
    agent = fixtures.pod_template("agent", {names.DO_NOT_DISRUPT: names.TRUE})
    beside.plane.create(fixtures.workload(kinds.DAEMON_SETS, "agent", "default", agent)[1])
    for workload in (database, pinned, deployment("web", pool=POOL)):
        beside.karpenter.deploy(workload)
    for name in ("db", "web"):
        beside.plane.create(fixtures.pdb(name, "default", name, maxUnavailable=0)[1])
    _, job = fixtures.job("batch", "default", deployment("batch", pool=POOL)["spec"]["template"], 1)
    job["spec"]["backoffLimit"] = 0
    beside.plane.create(job)
    beside.karpenter.wait("job/batch", "--for=jsonpath={.status.ready}=1")


def list_removals(beside):
    """Return the pod, the verb and the time of each eviction and deletion by unmoor."""
    return [
        (ref["name"], event["verb"], datetime.fromisoformat(event["stageTimestamp"]))
        for event in read_audit_log(beside.plane)
        if event["user"].get("username") == beside.account.user
        if (ref := event.get("objectRef", {})).get("resource") == "pods"
        if event["verb"] in {"create", "delete"} and event["responseStatus"]["code"] < 300
    ]


def test_a_blocked_pool_is_replaced_on_time_although_unmoor_is_killed_twice(
    karpenter, beside, record_property
):
    disruption = {"budgets": [{"nodes": "1"}], "consolidateAfter": "Never"}
    karpenter.create_pool(node_pool(POOL, types=["c6a.2xlarge"], disruption=disruption))
    beside.cli("adopt", f"nodepool/{POOL}")
    deploy_blockers(beside)
    claims = karpenter.claims(POOL)
    old = {claim["status"]["nodeName"] for claim in claims}
    started_at = read_clock().replace(microsecond=0)

    annotations = {names.ROLLOUT_DEADLINE: rfc3339(started_at + LENGTH)}
    template = {"metadata": {"labels": {"image": "patched"}}}
    edit = {"metadata": {"annotations": annotations}, "spec": {"template": template}}
    beside.patch("nodepool", POOL, edit)
    beside.until("first command", lambda: beside.commands(claims))
    beside.restart()
    beside.until("removal of a database pod", lambda: "delete" in str(list_removals(beside)))
    beside.restart()
    beside.until("end", lambda: old.isdisjoint(n["metadata"]["name"] for n in beside.nodes(POOL)))

    ended_at, removals = read_clock(), list_removals(beside)
    record_property("seconds", (ended_at - started_at).total_seconds())
    record_property("removals", [(pod, str(at - started_at)) for pod, _, at in removals])
    assert ended_at <= started_at + LENGTH
    assert min(at for _, _, at in removals) >= started_at + timedelta(minutes=1)
    assert {(pod.split("-")[0], verb) for pod, verb, _ in removals} == {
        ("batch", "create"),
        ("db", "delete"),
        ("pinned", "create"),
        ("web", "create"),
    }
    assert "Cancelled" not in map(get_phase, beside.commands(claims))
    karpenter.wait("statefulset/db", "--for=jsonpath={.status.readyReplicas}=2")
