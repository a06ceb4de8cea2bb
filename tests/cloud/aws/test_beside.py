"""`unmoor run --mode beside` takes prices from AWS or Karpenter, and never manages an instance."""

import asyncio
import re
import socket
from subprocess import PIPE

import pytest

from tests.support.app.loopback_cluster import UNMOOR, serve_cluster
from tests.support.app.run import run_controller
from tests.support.aws.karpenter_fleet import POOL, ZONE, Fleet
from tests.support.e2e.recording_proxy import RecordingProxy
from tests.support.real_time import wait_until
from unmoor.app.karpenter import PRICE_METRIC
from unmoor.model import handover, names
from unmoor.model.kinds import EVENTS, LEASES, NODE_CLAIMS, PODS
from unmoor.model.moment import rfc3339_micro
from unmoor.policy.modes.karpenter_lease import LEASE_NAME

pytestmark = pytest.mark.slow

LEASE = LEASES.ref(LEASE_NAME, "karpenter")
READ_ONLY = {
    "ec2:DescribeInstanceTypes",
    "ec2:DescribeInstanceTypeOfferings",
    "ec2:DescribeSpotPriceHistory",
    "pricing:GetProducts",
}
PRICES = {"m5.2xlarge": 0.5, "m5.large": 0.6, "m5.4xlarge": 0.1}
"""No catalog makes the largest type the cheapest."""
SETTINGS = {
    "aws__interruptionQueueName": "karpenter",
    "timing__consolidationValidationDelay": "1s",
    "timing__disruptionInterval": "1s",
}


@pytest.fixture
async def fleet(aws, tmp_path):
    """An adopted pool with one pod on the node "old". Karpenter only holds its Lease."""
    async with serve_cluster(tmp_path, "v1") as cluster:
        fleet, server = Fleet(aws, cluster, **SETTINGS), cluster.server
        on_demand = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.ON_DEMAND]}
        disruption = {"consolidateAfter": "0s", "budgets": [{"nodes": "100%"}]}
        template = {"spec": {"requirements": [on_demand]}}
        server.patch(POOL, {"spec": {"disruption": disruption, "template": template}})
        server.patch(POOL, handover.adopt_patch(server.get(POOL)))
        spec = {"holderIdentity": "gone_1", "leaseDurationSeconds": 600}
        spec["renewTime"] = rfc3339_micro(cluster.clock.now().wall)
        server.create(LEASE, {"metadata": {"name": LEASE_NAME}, "spec": spec})
        fleet.add_node("old", conditions=["Consolidatable"])
        fleet.deploy("web")
        await wait_until("the pod runs", lambda: cluster.running_pods("old"))
        yield fleet


async def wait_for_replacement(fleet, key=names.INSTANCE_TYPE):
    """Return the instance types of the NodeClaim that unmoor creates, or its values of ``key``."""
    await wait_until("a replacement", lambda: len(fleet.names(NODE_CLAIMS)) > 1)
    [name] = fleet.names(NODE_CLAIMS) - {"old"}
    requirements = fleet.server.get(NODE_CLAIMS.ref(name))["spec"]["requirements"]
    return next(r["values"] for r in requirements if r["key"] == key)


async def test_with_cloud_aws_it_uses_the_accounts_prices_and_only_reads(fleet, aws):
    aws.instance_types, aws.on_demand_prices = list(PRICES), PRICES

    async with run_controller(fleet.cluster, "--mode=beside", "--cloud=aws") as unmoor:
        assert await wait_for_replacement(fleet) == ["m5.4xlarge"]
        [new] = fleet.names(NODE_CLAIMS) - {"old"}
        fleet.register(new, "m5.4xlarge")
        await wait_until(
            "the deletion of the old claim",
            lambda: "deletionTimestamp" in fleet.server.get(NODE_CLAIMS.ref("old"))["metadata"],
        )
        await wait_until("the pod moves", lambda: fleet.cluster.running_pods(new))
        loaded = await unmoor.wait_for_log("instance types loaded")
        await unmoor.stop()

    assert loaded["prices"].startswith("AWS us-east-1")
    assert {call.action for call in aws.calls} == READ_ONLY
    assert fleet.live() == {"old", new}
    assert fleet.server.get(NODE_CLAIMS.ref("old"))["metadata"]["finalizers"]


class PodProxy(RecordingProxy):
    """Adds the metrics of the pod "leader", since the embedded API server has no pod proxy."""

    async def _handle(self, call):
        if call.path != "/api/v1/namespaces/karpenter/pods/leader:8080/proxy/metrics":
            return await super()._handle(call)
        labels = f'zone="{ZONE}",capacity_type="on-demand"'
        body = "".join(
            f'{PRICE_METRIC}{{instance_type="{name}",{labels}}} {price}\n'
            for name, price in PRICES.items()
        )
        await call.send(f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        return True


async def test_by_default_it_reads_the_leaders_metrics(fleet, tmp_path):
    cluster, server = fleet.cluster, fleet.server
    pod = {"schedulerName": "none", "containers": [{"name": "c", "image": "c"}]}
    server.create(PODS.ref("leader", "karpenter"), {"metadata": {"name": "leader"}, "spec": pod})
    server.patch(LEASE, {"spec": {"holderIdentity": "leader_2"}})
    async with PodProxy(cluster.kubeconfig) as proxy:
        kubeconfig = f"--kubeconfig={proxy.kubeconfig(tmp_path / 'proxied')}"
        async with run_controller(cluster, "--mode=beside", "--cloud=none", kubeconfig) as unmoor:
            assert await wait_for_replacement(fleet) == ["m5.4xlarge"]
            loaded = await unmoor.wait_for_log("instance types loaded")
            assert await wait_for_spot_prices(fleet) == "real"

    assert "Karpenter's metrics" in loaded["prices"]
    assert not fleet.aws.calls


async def test_with_blocked_metrics_it_replaces_on_demand_and_tells_adopt(fleet, monkeypatch):
    """The API server and Karpenter's pod both have the loopback address."""
    cluster, server, ref = fleet.cluster, fleet.server, PODS.ref("leader", "karpenter")
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    mixed = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.ON_DEMAND, names.SPOT]}
    server.patch(POOL, {"spec": {"template": {"spec": {"requirements": [mixed]}}}})
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        ports = [{"name": "http-metrics", "containerPort": closed.getsockname()[1]}]
        pod = {"schedulerName": "none", "containers": [{"name": "c", "image": "c", "ports": ports}]}
        server.create(ref, {"metadata": {"name": "leader"}, "spec": pod})
        server.patch(ref, {"status": {"podIP": "127.0.0.1"}}, subresource="status")
        server.patch(LEASE, {"spec": {"holderIdentity": "leader_2"}})
        async with run_controller(cluster, "--mode=beside", "--cloud=none") as unmoor:
            assert await wait_for_replacement(fleet, names.CAPACITY_TYPE) == [names.ON_DEMAND]
            await wait_for_spot_prices(fleet)
            _, metrics = await unmoor.get("metrics_port", "/metrics")
            args = ["adopt", "default", "--dry-run", f"--kubeconfig={cluster.kubeconfig}"]
            adopt = await asyncio.create_subprocess_exec(UNMOOR, *args, stdout=PIPE)
            output = (await adopt.communicate())[0].decode()

    [event] = (e for e in server.list(EVENTS).items if e["reason"] == "RealPricesUnavailable")
    assert "security group" in event["message"]
    assert 'unmoor_nodepool_spot_prices_estimated{provisioner="default"} 1' in metrics
    assert re.search(r"\[adopt-spot-prices-estimated\] .* only estimated .*security group", output)


async def wait_for_spot_prices(fleet):
    def read():
        lease = fleet.server.get(LEASES.ref("unmoor", "karpenter"))
        return lease["metadata"].get("annotations", {}).get(names.SPOT_PRICES)

    await wait_until("the annotation of the Lease", read)
    return read()
