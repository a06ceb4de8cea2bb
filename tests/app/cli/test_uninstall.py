"""``unmoor uninstall`` against the embedded API server."""

import asyncio
import json
import os
from contextlib import redirect_stdout
from datetime import timedelta

import pytest
from click.testing import CliRunner

from tests.support.app.loopback_cluster import UNMOOR
from tests.support.model.v1_manifests import ec2_node_class, hashed_node_pool, node_claim
from unmoor.app.cli import main
from unmoor.app.cli.uninstall import _print, _Result
from unmoor.model import names
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import DEPLOYMENTS, LEASES
from unmoor.model.moment import rfc3339_micro
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.apiserver.server import ApiServer
from unmoor.sim.http import HttpApiServer

pytestmark = pytest.mark.slow

PIPES = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.PIPE}
FINALIZERS = [names.TERMINATION_FINALIZER, "example.com/backup"]
USER_TAINT = {"key": "gpu", "effect": "NoSchedule"}
NOT_READY = {"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}
OWN_TAINTS = [
    {"key": names.SOFT_TAINT, "effect": "PreferNoSchedule"},
    {"key": "unmoor.dev/disrupted", "effect": "NoSchedule"},
    {"key": names.TO_BE_DELETED, "value": "unmoor", "effect": "NoSchedule"},
]


class UninstallCluster:
    """An API server that records the verbs it is sent. ``on_patch`` runs before each patch."""

    def __init__(self, directory, karpenter_api="v1"):
        features = ServerFeatures(karpenter_api=karpenter_api)
        self.server = ApiServer(lambda: SystemClock().now().wall, features=features)
        self.api, self.kubeconfig = DirectApi(self.server), directory / "kubeconfig"
        self.verbs, self.on_patch = set(), None

    async def add_node(self, name, *, managed=True, claim=None, annotations=None, **spec):
        own = {names.MANAGED_BY: "shop"} if managed else {}
        meta = {"name": name, "finalizers": FINALIZERS, "annotations": own | (claim or {})}
        body = node_claim() | {"metadata": meta}
        uid = (await self.api.create(Ref("NodeClaim", name), body))["metadata"]["uid"]
        provider = {"providerID": f"aws:///a/i-{name}"}
        await self.api.patch(Ref("NodeClaim", name), {"status": provider}, subresource="status")
        owner = {"apiVersion": "karpenter.sh/v1", "kind": "NodeClaim", "name": name, "uid": uid}
        meta = meta | {"annotations": own | (annotations or {}), "ownerReferences": [owner]}
        await self.api.create(Ref("Node", name), {"metadata": meta, "spec": provider | spec})

    async def hold_lease(self, name, age_s=0):
        renewed = rfc3339_micro(SystemClock().now().wall - timedelta(seconds=age_s))
        spec = {"holderIdentity": "pod-1", "renewTime": renewed, "leaseDurationSeconds": 600}
        body = {"metadata": {"name": name, "namespace": "default"}, "spec": spec}
        await self.api.create(Ref("Lease", name, namespace="default"), body)

    def get(self, kind, name):
        return self.server.get(Ref(kind, name))

    def finalizers(self, name):
        return [self.get(kind, name)["metadata"]["finalizers"] for kind in ("Node", "NodeClaim")]

    async def run(self, *args):
        async def intercept(request):
            self.verbs.add(request.verb)
            if request.verb == "patch" and self.on_patch:
                await self.on_patch(request)

        async with HttpApiServer(self.server, before_request=intercept) as http_server:
            self.kubeconfig.write_text(json.dumps(http_server.kubeconfig()))
            arguments = [*args, f"--kubeconfig={self.kubeconfig}"]
            process = await asyncio.create_subprocess_exec(UNMOOR, *arguments, **PIPES)
            out, err = await process.communicate()
            return process.returncode, out.decode(), err.decode()


@pytest.fixture
async def cluster(tmp_path):
    return UninstallCluster(tmp_path)


async def test_cleans_up_a_running_command_and_can_be_repeated(cluster):
    marks = {names.DISRUPTION: "c1", names.CORDONED: "c1"}
    taints = [USER_TAINT, *OWN_TAINTS]
    await cluster.add_node("a", annotations=marks, unschedulable=True, taints=taints)
    await cluster.add_node("by-user", annotations={names.DISRUPTION: "c1"}, unschedulable=True)
    await cluster.add_node("spare", claim={names.REPLACEMENT_FOR: "c1"})
    await cluster.add_node("used", claim={names.REPLACEMENT_FOR: "c1"})
    pod = {"nodeName": "used", "containers": [{"name": "c", "image": "c"}]}
    ref = Ref("Pod", "p", namespace="default")
    await cluster.api.create(ref, {"metadata": {"name": "p"}, "spec": pod})
    command = {"method": "consolidation", "nodes": [{"name": "a", "uid": "1"}]}
    await cluster.api.create(Ref("Disruption", "c1"), {"metadata": {"name": "c1"}, "spec": command})

    assert cluster.get("Disruption", "c1")["status"] == {"phase": "Pending"}  # the CRD's default

    _, preview, _ = await cluster.run("uninstall", "--dry-run", "-o", "json")
    assert cluster.verbs == {"list"}
    code, out, _ = await cluster.run("uninstall", "--yes", "-o", "json")

    assert code == 0
    assert json.loads(out)["objects"] == json.loads(preview)["objects"]
    assert cluster.verbs == {"list", "patch"}
    node = cluster.get("Node", "a")
    assert node["spec"] == {"providerID": "aws:///a/i-a", "taints": [USER_TAINT, NOT_READY]}
    assert node["metadata"]["annotations"] == {names.MANAGED_BY: "shop"}
    assert not node["metadata"].get("ownerReferences")
    assert cluster.finalizers("a") == [["example.com/backup"]] * 2
    assert cluster.get("Node", "by-user")["spec"]["unschedulable"]
    assert cluster.get("Disruption", "c1")["status"]["phase"] == "Cancelled"
    assert names.REPLACEMENT_FOR not in cluster.get("NodeClaim", "used")["metadata"]["annotations"]
    _, again, _ = await cluster.run("uninstall", "--yes")
    assert "nodeclaim/spare is an unused replacement for c1; aws:///a/i-spare is billed" in again
    assert "No changes." in again
    assert again.count("kubectl delete crd") == 1
    assert "the Disruption CRD and 1 Disruption remain" in again
    assert "kubectl delete crd disruptions.unmoor.dev" in again


async def test_beside_karpenter_releases_pools_and_keeps_its_finalizers(cluster):
    pool = await cluster.api.create(Ref("NodePool", "web"), hashed_node_pool("web"))
    records = {names.REPLACEMENT: "true", names.REPLACED_TYPES: "m5.large"}
    copied = records | {names.REPLACEMENT_FOR: "c1"}
    await cluster.add_node("a", managed=False, claim=records, annotations=copied, taints=OWN_TAINTS)
    labels = {names.EXCLUDE_FROM_LOAD_BALANCERS: "unmoor"}
    await cluster.api.patch(Ref("Node", "a"), {"metadata": {"labels": labels}})
    assert (await cluster.run("adopt", "web"))[0] == 0
    stuck = {"metadata": {"annotations": {names.STUCK_INSTANCES: "{}"}}}
    await cluster.api.patch(Ref("NodePool", "web"), stuck)

    await cluster.run("uninstall", "--yes")  # Karpenter has no Lease, as in EKS Auto Mode

    annotations = cluster.get("NodePool", "web")["metadata"]["annotations"]
    assert annotations == pool["metadata"]["annotations"]
    assert cluster.get("NodePool", "web")["spec"] == pool["spec"]
    assert cluster.get("Node", "a")["spec"]["taints"] == [NOT_READY]
    assert not cluster.get("Node", "a")["metadata"].get("labels")
    assert cluster.get("Node", "a")["metadata"]["ownerReferences"]
    for kind in ("Node", "NodeClaim"):
        assert not cluster.get(kind, "a")["metadata"].get("annotations")
    assert cluster.finalizers("a") == [FINALIZERS] * 2


async def test_every_mark_that_would_affect_a_later_installation_is_removed_or_listed(cluster):
    state = dict.fromkeys((names.DRAINING, names.SWITCHOVER_SINCE, names.ENFORCED_DEADLINE), "x")
    await cluster.add_node("a", annotations=state | {names.WEBHOOK: "false"})
    pool = hashed_node_pool("web")
    pool["metadata"]["annotations"] |= {names.ROLLOUT_DEADLINE: "7d", names.PAUSED: "true"}
    await cluster.api.create(Ref("NodePool", "web"), pool)
    await cluster.run("adopt", "web")
    await cluster.run("pause", "--all", "--namespace=default")
    labels = {"metadata": {"labels": {names.WEBHOOK: "false"}}}
    await cluster.api.patch(Ref("Namespace", "default"), labels)
    template = fixtures.pod_template("shop", {names.SURGE: "false"})
    await cluster.api.create(*fixtures.workload(DEPLOYMENTS, "shop", "default", template))

    _, preview, _ = await cluster.run("uninstall", "--dry-run", "-o", "json")
    code, out, _ = await cluster.run("uninstall", "--yes", "-o", "json")

    assert (code, json.loads(out)["objects"]) == (0, json.loads(preview)["objects"])
    assert cluster.get("Node", "a")["metadata"]["annotations"].keys().isdisjoint(state)
    patch = '{"data":{"unmoor.paused":null}}'
    stays = [text for entry in json.loads(out)["objects"] for text in entry["stays"]]
    assert [text.rpartition("run ")[2].strip("`") for text in stays] == [
        "kubectl annotate node/a unmoor.dev/webhook-",
        "kubectl annotate nodepool/web unmoor.dev/rollout-deadline- unmoor.dev/paused-",
        "kubectl label namespace/default unmoor.dev/webhook-",
        "has unmoor.dev/surge in its template, which a later installation would obey",
        f"kubectl patch configmap/karpenter-global-settings -n default -p '{patch}'",
    ]


async def test_a_provisioner_loses_its_record_of_stuck_instances(tmp_path):
    cluster = UninstallCluster(tmp_path, "v1alpha5")
    meta = {"name": "web", "annotations": {names.STUCK_INSTANCES: "{}"}}
    await cluster.api.create(Ref("Provisioner", "web"), {"metadata": meta, "spec": {}})

    await cluster.run("uninstall", "--yes")

    assert not cluster.get("Provisioner", "web")["metadata"].get("annotations")


async def test_a_pool_that_gitops_may_hand_over_again_is_listed(cluster):
    pool = hashed_node_pool("web")
    pool["metadata"]["labels"] = {"kustomize.toolkit.fluxcd.io/name": "pools"}
    await cluster.api.create(Ref("NodePool", "web"), pool)
    await cluster.run("adopt", "web")

    _, out, _ = await cluster.run("uninstall", "--yes")

    assert "Left for you:\n  nodepool/web may not stay released: Flux manages the pool" in out


@pytest.mark.parametrize("has_karpenter", [True, False])
async def test_finalizers_stay_for_karpenter_or_on_request(cluster, has_karpenter):
    await cluster.add_node("a")
    if has_karpenter:
        await cluster.hold_lease("karpenter-leader-election")

    flags = () if has_karpenter else ("--keep-finalizers",)
    assert (await cluster.run("uninstall", "--yes", *flags))[0] == 0

    assert cluster.finalizers("a") == [FINALIZERS] * 2


async def test_node_class_loses_its_finalizer_only_if_unmoor_managed_it(cluster):
    for name, annotations in (("ours", {names.NODE_CLASS_HASH: "1"}), ("karpenters", {})):
        body = ec2_node_class(name)
        body["metadata"] |= {"annotations": annotations, "finalizers": [names.NODE_CLASS_FINALIZER]}
        await cluster.api.create(Ref("EC2NodeClass", name), body)

    assert (await cluster.run("uninstall", "--yes"))[0] == 0

    assert not cluster.get("EC2NodeClass", "ours")["metadata"].get("finalizers")
    assert cluster.get("EC2NodeClass", "karpenters")["metadata"]["finalizers"]


async def test_unlaunched_replacement_is_reported_as_stopping_karpenter(cluster):
    body = node_claim("new")
    body["metadata"]["annotations"] = {names.REPLACEMENT_FOR: "c1"}
    await cluster.api.create(Ref("NodeClaim", "new"), body)

    _, out, _ = await cluster.run("uninstall", "--dry-run")

    assert "stops Karpenter from launching nodes" in out


async def test_deletions_stay_blocked_even_if_they_begin_during_the_run(cluster):
    for name in ("claim-deleted", "node-deleted", "race"):
        await cluster.add_node(name)
    await cluster.api.delete(Ref("NodeClaim", "claim-deleted"))
    await cluster.api.delete(Ref("Node", "node-deleted"))
    command = {"method": "consolidation", "nodes": [{"name": "node-deleted", "uid": "1"}]}
    await cluster.api.create(Ref("Disruption", "c1"), {"metadata": {"name": "c1"}, "spec": command})
    cluster.on_patch = lambda _: cluster.api.delete(Ref("Node", "race"))

    code, out, _ = await cluster.run("uninstall", "--yes")

    assert code == 0
    for name in ("claim-deleted", "node-deleted", "race"):
        assert cluster.finalizers(name) == [FINALIZERS] * 2
        assert f"node/{name} is being deleted" in out
    assert "disruption/c1 is not cancelled" in out


async def test_resumes_after_a_failure_without_freeing_an_owner_first(cluster):
    async def refuse_b(request):
        if request.name == "b":
            raise ApiError(403, "Forbidden", "denied by policy")

    await cluster.add_node("a")
    await cluster.add_node("b")
    cluster.on_patch = refuse_b

    code, out, err = await cluster.run("uninstall", "--yes")

    assert (code, out.startswith("node/a: remove finalizer")) == (1, True)
    assert "cannot patch node/b (denied by policy)" in err
    assert cluster.finalizers("b") == [FINALIZERS] * 2
    cluster.on_patch = None
    assert (await cluster.run("uninstall", "--yes"))[0] == 0
    assert cluster.finalizers("a") == cluster.finalizers("b") == [["example.com/backup"]] * 2


async def test_refuses_while_a_controller_holds_its_lease(cluster):
    await cluster.add_node("a")
    await cluster.hold_lease("unmoor")

    code, _, err = await cluster.run("uninstall", "--yes")
    _, preview, _ = await cluster.run("uninstall", "--dry-run")

    assert (code, cluster.verbs) == (1, {"list"})
    assert "Lease default/unmoor is held by pod-1: stop the controller" in err
    assert "Would change 3 objects" in preview


@pytest.mark.parametrize("is_renewed", [True, False])
async def test_lease_that_looks_expired_counts_only_if_it_is_renewed(cluster, is_renewed):
    await cluster.hold_lease("unmoor", age_s=3600)
    run = asyncio.create_task(cluster.run("uninstall", "--yes"))
    while is_renewed and not run.done():
        renewed = {"renewTime": rfc3339_micro(SystemClock().now().wall - timedelta(hours=1))}
        await cluster.api.patch(Ref("Lease", "unmoor", namespace="default"), {"spec": renewed})
        await asyncio.wait({run}, timeout=0.5)

    assert (await run)[0] == int(is_renewed)
    assert cluster.server.has(Ref("Lease", "unmoor", namespace="default")) is is_renewed


async def test_lease_that_is_taken_during_the_run_stays(cluster):
    lease = Ref("Lease", "unmoor", namespace="default")
    await cluster.add_node("a")
    for name in ("unmoor", "unmoor-observe", "karpenter-leader-election"):
        await cluster.hold_lease(name, age_s=3600)
    cluster.on_patch = lambda _: cluster.api.patch(lease, {"spec": {"holderIdentity": "pod-2"}})

    _, out, _ = await cluster.run("uninstall", "--yes")

    left = {item["metadata"]["name"] for item in cluster.server.list(LEASES).items}
    assert left == {"unmoor", "karpenter-leader-election"}
    assert "lease/unmoor-observe -n default: delete" in out
    assert "stop the controller that has started" in out


def test_needs_a_terminal_or_yes():
    result = CliRunner().invoke(main, ["uninstall"])

    assert (result.exit_code, "use --yes or --dry-run" in result.stderr) == (2, True)


def test_the_output_is_wrapped_in_a_terminal(monkeypatch):
    monkeypatch.setenv("COLUMNS", "40")
    reader, writer = os.openpty()

    with os.fdopen(reader, "rb") as screen, os.fdopen(writer, "w") as terminal:
        with redirect_stdout(terminal):
            _print(_Result([], [], [], []), "text", dry_run=True)
        lines = screen.read1().splitlines()

    assert max(map(len, lines)) <= 40


async def test_it_refuses_while_a_process_in_webhook_mode_runs(cluster):
    await cluster.hold_lease(names.WEBHOOK_LEASE)

    code, _, err = await cluster.run("uninstall", "--yes")

    assert code == 1
    assert "default/unmoor-webhook is held" in err
