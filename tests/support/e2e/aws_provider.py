"""Karpenter with its real AWS provider, on the real control plane and the fake AWS account.

The guard that keeps Python processes on loopback cannot restrain a Go program. The provider
therefore starts only in the network namespace of hack/controlplane/loopback-only.sh.
"""

import asyncio
import base64
import json
import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.support.aws import fake
from tests.support.aws.account import CLUSTER, SELECTOR, Account
from tests.support.aws.kubelets import Kubelets
from tests.support.builders import node_manifest, pod_manifest
from tests.support.e2e.karpenter import NAMESPACE, Karpenter, build_plane, deployment, requirement
from tests.support.model import v1_manifests
from unmoor.app.connect import connect
from unmoor.model import names
from unmoor.runtime.clock import SystemClock
from unmoor.sim.node.kubelet import HOLLOW_LABEL, KubeletDelays

POD_ADDRESS = os.environ.get("UNMOOR_POD_ADDRESS")
QUEUE = "interruptions"
SYSTEM_NODE = "system"
"""The node outside every pool on which Karpenter's pod runs."""
AL2023, BOTTLEROCKET = "al2023@v20260101", "bottlerocket@v1.50.0"
FEW_TYPES = (*fake.INSTANCE_TYPES, "m5d.xlarge", "r5.large")
NEW_FAMILY = "r99i"
"""The account offers this family, which no catalog has."""
SHUTDOWN_S = 90.0
TERMINATING = "--for=condition=InstanceTerminating"
KUBELET_DELAYS = KubeletDelays(ready_s=(3, 4), start_s=(0.5, 1), stop_s=(0.5, 1))
GETTING_STARTED = (
    requirement(names.ARCH, "amd64"),
    requirement(names.OS, "linux"),
    requirement(names.CAPACITY_TYPE, names.ON_DEMAND),
    requirement(names.INSTANCE_CATEGORY, "c", "m", "r"),
    {"key": names.INSTANCE_GENERATION, "operator": "Gt", "values": ["2"]},
)
"""The requirements of the pool in Karpenter's getting-started guide."""


def is_isolated() -> bool:
    return bool(POD_ADDRESS) and [name for _, name in socket.if_nameindex()] == ["lo"]


def build_requirements(*overrides):
    return list({item["key"]: item for item in (*GETTING_STARTED, *overrides)}.values())


def get_instance_id(claim) -> str:
    return claim["status"]["providerID"].rpartition("/")[2]


class AwsProvider(Karpenter):
    """The provider's process. A pod with its address and port represents it in the cluster."""

    build_args = ("--aws",)
    publishes_prices = True

    def __init__(self, plane, account) -> None:
        super().__init__(plane, [f"--cluster-name={CLUSTER}", f"--interruption-queue={QUEUE}"])
        self.account, self.aws, self.fleets = account, account.aws, account.aws.fleets
        self.host_name = ""
        self._queue_url = self.aws.boto("sqs").create_queue(QueueName=QUEUE)["QueueUrl"]

    def install(self) -> None:
        self._install_crds()
        self.plane.wait_for_service_account(NAMESPACE)
        node = node_manifest(SYSTEM_NODE, {"labels": {HOLLOW_LABEL: names.TRUE}})
        daemons = deployment("aws-node", pool="", cpu="50m", tolerations=[{"operator": "Exists"}])
        del daemons["spec"]["replicas"]
        daemons["spec"]["template"]["spec"]["nodeSelector"] = {names.OS: "linux"}
        daemons["metadata"]["namespace"] = NAMESPACE
        self.plane.create(node, daemons | {"kind": "DaemonSet"})

    def create_pod(self, *, is_host_network=False) -> None:
        """Create or replace the pod. The next process to start has the pod's host name."""
        pod = ("pod/karpenter", f"--namespace={NAMESPACE}")
        self.plane.kubectl("delete", *pod, "--ignore-not-found")
        port = {"name": "http-metrics", "containerPort": self.metrics_port}
        labels = {"app.kubernetes.io/name": "karpenter"}
        spec = {
            "nodeName": SYSTEM_NODE,
            "hostNetwork": is_host_network,
            "containers": [{"name": "controller", "image": "none", "ports": [port]}],
        }
        metadata = {"namespace": NAMESPACE, "labels": labels}
        self.plane.create(pod_manifest("karpenter", metadata, **spec))
        self.wait(*pod, "--for=condition=Ready")
        patch = json.dumps({"status": {"podIP": POD_ADDRESS, "podIPs": [{"ip": POD_ADDRESS}]}})
        self.plane.kubectl("patch", *pod, "--subresource=status", "--type=merge", "--patch", patch)
        self.host_name = SYSTEM_NODE if is_host_network else "karpenter"

    def _spawn(self, command, **env):
        if not is_isolated():
            raise RuntimeError("the AWS provider may only start under loopback-only.sh")
        # The Lease names its holder by the host name.
        rename = ("unshare", "--uts", "sh", "-ec", 'hostname "$0"; exec "$@"', self.host_name)
        return self.plane.spawn([*rename, *command], self.log_file, **env, **self.aws.env)

    def add_pool(self, name, *requirements, node_class=None, **disruption):
        """Create a node class and the getting-started pool, by default without consolidation."""
        terms = [{"tags": SELECTOR}]
        spec = {"subnetSelectorTerms": terms, "securityGroupSelectorTerms": terms}
        spec |= {"amiSelectorTerms": [{"alias": AL2023}]} | (node_class or {})
        self.plane.create(v1_manifests.ec2_node_class(name, **spec))
        claim = {
            "nodeClassRef": v1_manifests.CLASS_REF | {"name": name},
            "requirements": build_requirements(*requirements),
        }
        disruption = {"consolidateAfter": "Never"} | disruption
        pool = v1_manifests.node_pool(name, template={"spec": claim}, disruption=disruption)
        return self.create_pool(pool)

    def live_claims(self, pool):
        return [c for c in self.claims(pool) if "deletionTimestamp" not in c["metadata"]]

    def get_price(self, claim):
        labels = claim["metadata"]["labels"]
        if labels[names.CAPACITY_TYPE] == names.SPOT:
            return self.aws.spot_prices[labels[names.INSTANCE_TYPE], labels[names.ZONE]]
        return self.aws.on_demand_prices[labels[names.INSTANCE_TYPE]]

    def interrupt(self, event: str) -> None:
        self.aws.boto("sqs").send_message(QueueUrl=self._queue_url, MessageBody=event)

    def remove_pools(self) -> None:
        """Remove all workloads and pools without waiting for instances to shut down."""
        self.fleets.shutdown_s = 0.0
        self.plane.kubectl("delete", "deployments,pdb,nodepools", "--all")
        self.plane.kubectl("delete", "pods", "--all", "--force", "--grace-period=0")
        self.until("end of all NodeClaims", lambda: not self.plane.get("nodeclaims")["items"])
        self.fleets.shutdown_s = SHUTDOWN_S


def _create_account(aws, plane, has_all_types) -> Account:
    from moto.ec2.models.instance_types import INSTANCE_TYPES  # noqa: PLC0415 - slow

    new_type = f"{NEW_FAMILY}.large"
    INSTANCE_TYPES[new_type] = INSTANCE_TYPES["r6i.large"] | {"InstanceType": new_type}
    aws.offer(INSTANCE_TYPES if has_all_types else (*FEW_TYPES, new_type))
    # As in most regions, prices differ from those that unmoor and the provider bundle.
    aws.on_demand_prices = {name: round(1.1 * p, 4) for name, p in aws.on_demand_prices.items()}
    aws.on_demand_prices[new_type] = aws.on_demand_prices["r6i.large"]
    aws.fleets.shutdown_s = SHUTDOWN_S
    server = json.loads(plane.kubectl("get", "--raw=/version").stdout)
    account = Account(aws, version=f"{server['major']}.{server['minor']}")
    account.add_role("node")
    account.publish_release(AL2023)
    account.publish_release(BOTTLEROCKET)
    return account


@contextmanager
def _run_kubelets(plane, account):
    # The provider takes the certificate authority from its own connection, and not from EKS.
    ca_bundle = base64.b64encode(plane.ca_file.read_bytes()).decode()
    clock, stop = SystemClock(), threading.Event()

    async def run():
        async with connect(str(plane.kubeconfig), "", clock) as api, asyncio.TaskGroup() as tasks:
            task = tasks.create_task(Kubelets(api, clock, account, ca_bundle, KUBELET_DELAYS).run())
            await asyncio.to_thread(stop.wait)
            task.cancel()

    with ThreadPoolExecutor() as executor:
        running = executor.submit(asyncio.run, run())
        try:
            yield
        finally:
            stop.set()
            running.result()


@contextmanager
def provider_cluster(directory, *, has_all_types):
    """Run a control plane, a fake account with kubelets for its instances, and the provider."""
    with fake.serving() as aws, build_plane(directory, has_node_lifecycle=True) as plane:
        provider = AwsProvider(plane, _create_account(aws, plane, has_all_types))
        provider.install()
        with _run_kubelets(plane, provider.account):
            provider.create_pod()
            try:
                provider.start()
                yield provider
            finally:
                provider.stop()
