"""The records agree with the real audit log, and a team can read why its pod moved."""

import asyncio
import json
import subprocess

import pytest

from tests.support.e2e import chart
from tests.support.e2e.account import read_audit_log
from tests.support.e2e.deployment import UNMOOR, service_account_kubeconfig
from tests.support.e2e.karpenter import NAMESPACE
from tests.support.e2e.surge import open_case
from tests.support.real_time import TIMEOUT_S

READ = ("--verb=get,list", "--resource=pods,events,replicasets.apps,deployments.apps")


def add_account(plane, name, namespace, *binding):
    """Create a ServiceAccount with this binding, and return its kubeconfig."""
    plane.kubectl("create", "serviceaccount", name, f"--namespace={namespace}")
    plane.kubectl("create", *binding, f"--serviceaccount={namespace}:{name}")
    return service_account_kubeconfig(plane, name, namespace)


def add_team(plane, namespace):
    plane.kubectl("create", "role", "team", *READ, f"--namespace={namespace}")
    binding = ("rolebinding", "team", "--role=team", f"--namespace={namespace}")
    return add_account(plane, f"team-{namespace}", namespace, *binding)


def run(kubeconfig, *args):
    command = [UNMOOR, *args, f"--kubeconfig={kubeconfig}"]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)


def parse_records(log):
    lines = (json.loads(line) for line in log.splitlines() if line.startswith("{"))
    return [line for line in lines if line["message"] == "moved pod"]


@pytest.fixture(scope="module")
def old_pods(karpenter, beside):
    """Drift three pools, of which a PDB blocks one. Return the old pods and nodes by namespace."""
    manifests = chart.render("beside", release="beside", namespace=NAMESPACE)
    items = [item for item in manifests if item["metadata"]["name"] == "beside-surge"]
    karpenter.plane.kubectl("apply", "--filename=-", input="\n".join(map(json.dumps, items)))
    beside.stop()
    beside.start("--log-format=json")

    async def roll(name, replicas, **options):
        async with open_case(beside, name) as web:
            await web.deploy(replicas, **options)
            await web.drift()
            if name == "blocked":
                await asyncio.to_thread(beside.wait_for_event, "web", "BlocksNodeReplacement")
            else:
                await web.expect_moved()
            return name, (web.old, web.node)

    async def roll_all():
        return await asyncio.gather(
            roll("evicted", 4, surge="false", pdb={"maxUnavailable": 1}),
            roll("surged", 1),
            roll("blocked", 2, surge="false", pdb={"maxUnavailable": 0}),
        )

    return dict(asyncio.run(roll_all()))


def test_a_team_reads_why_its_pod_moved(beside, old_pods):
    team, ([pod], node) = add_team(beside.plane, "surged"), old_pods["surged"]
    cause = f"evicted from node {node} after a surge: the node has drifted, NodePoolDrifted"
    args = ("describe", "deployment/web", "--namespace=surged", f"--kubeconfig={team}")

    assert f"pod {pod} was {cause}" in beside.plane.kubectl(*args).stdout
    explained = json.loads(run(team, "explain", f"pod/surged/{pod}", "--output=json").stdout)
    assert explained["outcome"] == "moved"
    assert any(cause in gate["message"] for gate in explained["because"])
    assert "cannot list nodes" in run(team, "status").stderr
    assert "cannot read namespace evicted" in run(team, "explain", "pod/evicted/web").stderr


def test_a_team_reads_why_its_pod_blocks_a_node(beside, old_pods):
    team, ([pod, _], node) = add_team(beside.plane, "blocked"), old_pods["blocked"]

    explained = json.loads(run(team, "explain", f"pod/blocked/{pod}", "--output=json").stdout)

    assert explained["outcome"] == "blocking"
    [of_workload] = (gate for gate in explained["because"] if gate["name"] == "deployment/web")
    assert node in of_workload["message"]


def test_the_records_are_the_removals_of_the_audit_log(beside, old_pods):
    plane, (_, node) = beside.plane, old_pods["blocked"]
    binding = ("clusterrolebinding", "operator", "--clusterrole=cluster-admin")
    operator = add_account(plane, "operator", "default", *binding)
    drain = run(operator, "drain", node, "--ignore-floors", "--deadline=8s")
    assert drain.returncode == 0, drain.stderr
    users = {beside.account.user, "system:serviceaccount:default:operator"}

    audited = sorted(
        (event["objectRef"]["namespace"], event["objectRef"]["name"])
        for event in read_audit_log(plane)
        if event["user"].get("username") in users
        if event.get("objectRef", {}).get("resource") == "pods"
        if event["verb"] == "delete" or event["objectRef"].get("subresource") == "eviction"
        if event["responseStatus"]["code"] in {200, 201}
    )
    logged = parse_records(beside.log_file.read_text()) + parse_records(drain.stderr)
    stored = beside.read("history", "--pods")["moves"]

    assert sorted((move["namespace"], move["pod"]) for move in logged) == audited
    assert {(name, pod) for name, (pods, _) in old_pods.items() for pod in pods} <= set(audited)
    by_uid = {line["uid"]: line for line in logged}
    assert sorted(move["uid"] for move in stored) == sorted(by_uid)
    assert all(move.items() < by_uid[move["uid"]].items() for move in stored)
    actions = {(move["namespace"], move["action"], *move["overridden"][:1]) for move in stored}
    assert actions == {
        ("evicted", "Evicted"),
        ("surged", "Surged"),
        ("blocked", "Deleted", "PDB web"),
    }
