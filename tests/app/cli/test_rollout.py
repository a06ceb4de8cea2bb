"""``unmoor rollout``: its output, its exit codes and its one write."""

import json
from datetime import datetime, timedelta

import msgspec
import pytest
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import CREATED_AT, NOW
from tests.support.app.loopback_cluster import LoopbackCluster
from tests.support.app.rollouts import (
    annotated,
    busy_node,
    drift_command,
    halt,
    node_class,
    rolled_pool,
)
from tests.support.app.v1_dumps import read_report, run
from tests.support.model.v1_manifests import hashed_node_pool
from unmoor.app.cli import main
from unmoor.model import handover, kinds, names
from unmoor.model.installation import Installation, Leader
from unmoor.model.moment import rfc3339_micro

POOL = kinds.NODE_POOLS.ref("main")
PROTECTED = {"karpenter.sh/do-not-disrupt": "true"}
ROLLING = [
    rolled_pool(),
    node_class(),
    *busy_node("new"),
    *busy_node("old", "Drifted"),
    *busy_node("kept", "Drifted", pod_annotations=PROTECTED),
]


def test_the_text_of_a_dump_names_each_blocker():
    text = read_report(ROLLING, "rollout", "status")

    assert "The rollout of nodepool/main is in progress." in text
    assert "Nodes: 1 done, 0 running, 1 waiting, 1 blocked" in text
    assert "karpenter.sh/do-not-disrupt" in text.partition("Blocked kept ")[2]


@pytest.mark.parametrize("flags", [[], ["--anonymize"]], ids=["plain", "anonymized"])
def test_a_saved_dump_has_the_same_status(flags, tmp_path):
    path = tmp_path / "dump.json"
    run(ROLLING, "dump", str(path), *flags)

    report = json.loads(run(path.read_text(), "rollout", "status", "-o", "json"))

    assert (report["state"], report["timedOut"]) == ("progressing", False)
    assert report["pools"][0]["counts"] == {"done": 1, "running": 0, "waiting": 1, "blocked": 1}


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("status --wait --sample", "--wait needs a live cluster"),
        ("status --timeout 1h", "--timeout needs --wait"),
        ("status --wait --timeout soon", "soon"),
        ("status --image ami-1", "--image needs"),
        ("status nodepool/main --image=", "--image needs"),
        ("status node/a", "'node/a' is not a NodePool"),
        ("resume", "specify either nodepool/NAME or --all"),
    ],
)
def test_a_usage_error_says_what_to_change(arguments, expected):
    result = CliRunner().invoke(main, ["rollout", *arguments.split()])

    assert (result.exit_code, expected in result.stderr) == (2, True)


def test_the_kubeconfig_may_come_before_the_command(tmp_path):
    arguments = ["--kubeconfig", str(tmp_path / "missing"), "rollout", "status", "--wait"]

    assert "missing: kubeconfig: No such file" in CliRunner().invoke(main, arguments).stderr


@pytest.fixture
async def cluster(tmp_path):
    """An adopted pool without nodes."""
    served = LoopbackCluster(tmp_path)
    created = served.server.create(POOL, hashed_node_pool("main"))
    served.server.patch(POOL, handover.adopt_patch(created))
    return served


async def read_json(cluster, *arguments):
    result = await cluster.run("rollout", *arguments, "-o", "json")
    return result.exit_code, json.loads(result.stdout)


def get_resumed(cluster):
    return cluster.server.get(POOL)["metadata"]["annotations"].get(names.RESUME_ROLLOUT)


@pytest.mark.slow
async def test_a_wait_exits_with_0_and_keeps_its_progress_out_of_the_json(cluster):
    result = await cluster.run("rollout", "status", "--wait", "-o", "json")

    assert (result.exit_code, json.loads(result.stdout)["state"]) == (0, "complete")
    assert "nodepool/main: 0 done" in result.stderr
    assert {request.verb for request in cluster.requests} == {"list"}


async def test_a_timeout_exits_with_4(cluster):
    code, report = await read_json(cluster, "status", "--wait", "--timeout=1ms")

    assert (code, report["state"], report["timedOut"]) == (4, "pending", True)


@pytest.mark.slow
async def test_a_blocked_pool_exits_with_5_on_request(cluster):
    node, claim, _ = busy_node("old", "Drifted", annotations={names.DO_NOT_DISRUPT: "true"})
    for resource, item in ((kinds.NODES, node), (kinds.NODE_CLAIMS, claim)):
        ref = resource.ref(item["metadata"]["name"])
        meta = {key: item["metadata"].get(key, {}) for key in ("name", "labels", "annotations")}
        spec = (
            cluster.server.get(POOL)["spec"]["template"]["spec"] if item is claim else node["spec"]
        )
        cluster.server.create(ref, {"metadata": meta, "spec": spec})
        cluster.server.patch(ref, {"status": item["status"]}, subresource="status")

    result = await cluster.run("rollout", "status", "--wait", "--fail-if-blocked", "--timeout=1m")

    assert (result.exit_code, "only blocked nodes remain" in result.stderr) == (5, True)
    assert (await cluster.run("rollout", "status", "--fail-if-blocked")).exit_code == 2


async def test_a_halt_exits_with_3_until_it_is_resumed(cluster):
    await halt(cluster)
    code, report = await read_json(cluster, "status", "nodepool/main", "--wait")
    assert (code, report["state"]) == (3, "halted")

    dry_run = await cluster.run("rollout", "resume", "--all", "--dry-run")
    assert ("would be resumed" in dry_run.stdout, get_resumed(cluster)) == (True, None)

    first, second = [(await read_json(cluster, "resume", "main"))[1]["pools"][0] for _ in range(2)]
    assert (first["result"], second["result"]) == ("resumed", "unchanged")
    assert "the new node is not Ready" in first["halt"]
    assert get_resumed(cluster) == "canary"


async def test_a_forbidden_resume_names_the_permission(cluster):
    await halt(cluster)
    cluster.forbidden.add(("patch", "NodePool"))

    result = await cluster.run("rollout", "resume", "nodepool/main")

    assert (result.exit_code, result.stdout) == (1, "")
    assert "you need patch on nodepools.karpenter.sh" in result.stderr


@pytest.mark.parametrize("kind", ["NodePool", "NodeClaim", "EC2NodeClass", "Disruption"])
async def test_a_kind_that_cannot_be_listed_fails_the_wait(cluster, kind):
    cluster.forbidden.add(("list", kind))

    result = await cluster.run("rollout", "status", "--wait")

    assert result.exit_code == 1
    assert f"no {kind} objects (forbidden" in result.stderr


@pytest.mark.parametrize(
    ("lease", "is_missing"),
    [("absent", True), ("expired", True), ("held", False), ("forbidden", False)],
)
async def test_a_missing_controller_is_reported_if_leases_can_be_read(cluster, lease, is_missing):
    command = {"metadata": {"name": "c"}, "spec": drift_command("c")["spec"]}
    cluster.server.create(kinds.DISRUPTIONS.ref("c"), command)
    if lease == "forbidden":
        cluster.forbidden.add(("list", "Lease"))
    elif lease != "absent":
        renewed = rfc3339_micro(cluster.clock.now().wall - timedelta(hours=lease == "expired"))
        spec = {"holderIdentity": "a", "leaseDurationSeconds": 600, "renewTime": renewed}
        body = {"metadata": {"name": "unmoor"}, "spec": spec}
        cluster.server.create(kinds.LEASES.ref("unmoor", "default"), body)

    code, report = await read_json(cluster, "status")
    waited = await cluster.run("rollout", "status", "--wait", "--timeout=1ms")

    assert (code, waited.exit_code, report["pools"][0]["lacksController"]) == (0, 4, is_missing)
    assert ("no unmoor controller holds a Lease" in waited.stderr) is is_missing
    assert ("the rollout continues" in waited.stderr) is not is_missing


@pytest.mark.parametrize(("renewed", "is_stopped"), [(NOW, False), (CREATED_AT, True)])
def test_a_node_drains_only_while_the_controller_runs(renewed, is_stopped):
    node, *others = busy_node("old", "Drifted")
    items = [rolled_pool(), node_class(), annotated(node, {names.DISRUPTION: "c"}), *others]
    items.append(drift_command("c", "old", phase="Deleting"))
    at = datetime.fromisoformat(renewed)
    leader = Leader(
        namespace="karpenter", name="unmoor", holder="a", renewed_at=at, duration_seconds=15
    )
    header = {"takenAt": NOW, "installation": msgspec.to_builtins(Installation(leaders=(leader,)))}
    dump = json.dumps({"apiVersion": "v1", "kind": "List", "unmoor": header, "items": items})

    text = read_report(dump, "rollout", "status")

    status = json.loads(run(dump, "status", "-o", "json"))
    assert "is in progress" in text
    assert ("is draining" in text) is not is_stopped
    assert status["commands"][0]["message"].removeprefix("it") in text
    assert (status["controller"]["message"] in text) is is_stopped
