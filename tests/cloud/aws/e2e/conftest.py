"""`unmoor run --cloud aws` as a process, on a real control plane, under the RBAC of deploy/."""

import asyncio
import os
import subprocess
from random import Random

import pytest

from tests.support.aws.account import SELECTOR, Account
from tests.support.aws.kubelets import Kubelets
from tests.support.controlplane import binaries_or_skip
from tests.support.e2e.account import Account as ServiceAccount
from tests.support.e2e.account import audited_plane
from tests.support.e2e.deployment import DEPLOY, UNMOOR
from tests.support.model import v1_manifests
from tests.support.real_time import TIMEOUT_S
from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.settings import SETTINGS
from tests.swarm import versions
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.model import kinds, names
from unmoor.model.crds.definitions import all_crds, karpenter_crds
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.runtime.clock import SystemClock

QUEUE = "interruptions"
USER_DATA_SECRET = "s3cret-join-token"
DEFAULT_REQUIREMENTS = (
    {"key": names.ARCH, "operator": "In", "values": ["amd64"]},
    {"key": names.INSTANCE_CATEGORY, "operator": "In", "values": ["c", "m", "r"]},
)
ON_DEMAND = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.ON_DEMAND]}
AWS_SETTINGS = {
    "unmoor__driftBakeTime": "0s",
    "aws__defaultInstanceProfile": "nodes",
    "aws__interruptionQueueName": QUEUE,
    "timing__discoveryTTL": "1s",
    "timing__interruptionPollTimeout": "1s",
    # The default: a restart must not let garbage collection hide a second instance.
    "timing__instanceGCGracePeriod": "30s",
}


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    """The CRDs of both versions are installed, and each test chooses one with --api."""
    binaries_or_skip()
    with audited_plane(tmp_path_factory.mktemp("plane")) as started:
        started.wait_for_service_account()
        started.create(*all_crds(), *karpenter_crds("v1"))
        started.wait_for_crds()
        started.kubectl("apply", f"--filename={DEPLOY / 'namespace.yaml'}")
        started.create(objects.settings("karpenter", **SETTINGS | AWS_SETTINGS)[1])
        yield started


@pytest.fixture(scope="module")
def service_account(plane):
    return ServiceAccount.from_deploy(plane, ["rbac.yaml"])


class ControllerProcess:
    def __init__(self, kubeconfig, log, api):
        self.api = api
        self.log, self._kubeconfig, self._process = log, kubeconfig, None

    async def start(self):
        arguments = ["--cloud=aws", "--address=127.0.0.1", "--metrics-port=0", "--health-port=0"]
        with self.log.open("a") as log:
            self._process = await asyncio.create_subprocess_exec(
                *(UNMOOR, "run", *arguments, "--identity=e2e", "--log-level=debug"),
                f"--api={self.api}",
                env=os.environ | {"KUBECONFIG": str(self._kubeconfig)},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    async def stop(self):
        self._process.terminate()
        assert await self._process.wait() == 0

    async def kill(self):
        if self._process.returncode is None:
            self._process.kill()
            await self._process.wait()


class AwsScenarioCluster(ScenarioCluster):
    """The scenario harness, with an AWS account in place of the simulated cloud."""

    timeout_s = TIMEOUT_S
    needs_service_accounts = True

    def __init__(self, api, account, controller):
        super().__init__(api, SystemClock(), None, controller, None)
        self.account, self.aws = account, account.aws
        self._queue_url = self.aws.boto("sqs").create_queue(QueueName=QUEUE)["QueueUrl"]

    async def pool(self, name, *, template=None, **spec):
        """Create a namespace, a node template and a Provisioner, all with this name."""
        fields = {"amiFamily": "AL2023", "userData": f"#!/bin/sh\necho {USER_DATA_SECRET}"}
        fields |= {"subnetSelector": SELECTOR, "securityGroupSelector": SELECTOR}
        if self.unmoor.api is KarpenterApi.V1:
            await self._create_node_pool(name, fields | (template or {}), spec)
            return
        await self.apply(
            objects._object(kinds.NODE_TEMPLATES, name, spec=fields | (template or {}))
        )
        await self.create_pool(
            name, providerRef={"name": name}, labels={objects.POOL_LABEL: name}, **spec
        )

    async def _create_node_pool(self, name, template, spec):
        node_class = v1_manifests.ec2_node_class(
            name,
            role=None,
            instanceProfile="nodes",
            userData=template["userData"],
            kubelet=spec.get("kubeletConfiguration"),
            amiSelectorTerms=[{"alias": f"{template['amiFamily'].lower()}@latest"}],
            subnetSelectorTerms=[{"tags": template["subnetSelector"]}],
            securityGroupSelectorTerms=[{"tags": template["securityGroupSelector"]}],
        )
        ref, pool = versions.translate(
            objects.provisioner(name, labels={objects.POOL_LABEL: name}, **spec)
        )
        claim = pool["spec"]["template"]["spec"]
        claim["nodeClassRef"] = versions.CLASS_REF | {"name": name}
        claim["requirements"] = [*spec.get("requirements", ()), *DEFAULT_REQUIREMENTS]
        if all(req["key"] != names.CAPACITY_TYPE for req in claim["requirements"]):
            claim["requirements"].append(ON_DEMAND)
        await self.apply(
            objects.namespace(name), (kinds.NODE_CLASSES.ref(name), node_class), (ref, pool)
        )

    def served(self, resource):
        return kinds.served_as(resource.kind, self.unmoor.api)

    async def list_objects(self, resource, *args, **kwargs):
        return await super().list_objects(self.served(resource), *args, **kwargs)

    async def apply(self, *manifests):
        """A namespace may be left from the same test on the other version."""
        kept = [m for m in manifests if m[0].kind != "Namespace" or not await self.find(m[0])]
        return await super().apply(*kept)

    def send(self, body):
        self.aws.boto("sqs").send_message(QueueUrl=self._queue_url, MessageBody=body)

    def queued_messages(self):
        names = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
        response = self.aws.boto("sqs").get_queue_attributes(
            QueueUrl=self._queue_url, AttributeNames=names
        )
        return sum(map(int, response["Attributes"].values()))

    async def until_instances(self, description, condition):
        """Wait until the live instances meet a condition, and return them by id."""

        async def probe():
            instances = await asyncio.to_thread(self.account.live_instances)
            return [instances] if condition(list(instances.values())) else []

        return (await self.eventually(description, probe))[0]

    async def delete_pools(self):
        for resource in (kinds.PROVISIONERS, kinds.NODE_TEMPLATES):
            for item in await self.list_objects(resource):
                await self.delete(self.served(resource).ref(item.name))
        await self.until_instances("all instances are terminated", lambda live: not live)
        for resource in (kinds.MACHINES, kinds.NODES, kinds.NODE_TEMPLATES):
            await self.wait_until_gone(
                *(kinds.object_ref(item) for item in await self.list_objects(resource))
            )


@pytest.fixture(params=["v1", "v1alpha5"])
def api(request):
    return request.param


@pytest.fixture
async def cluster(aws, plane, service_account, tmp_path, api):
    """After each test: no instance is left, nothing crashed, and no secret was written."""
    controller = ControllerProcess(
        service_account.kubeconfig, tmp_path / "unmoor.log", KarpenterApi(api)
    )
    access = config_loader.load(path=str(plane.kubeconfig))
    async with KubeApi(access, clock=SystemClock(), random=Random(0)) as client:
        harness = AwsScenarioCluster(client, Account(aws, objects.CLUSTER), controller)
        harness.account.add_role("node", "nodes")
        kubelets = asyncio.create_task(Kubelets(client, harness.clock, harness.account).run())
        await controller.start()
        try:
            yield harness
            await harness.delete_pools()
            await controller.stop()
        finally:
            await controller.kill()
            print(controller.log.read_text()[-20_000:])  # noqa: T201 - pytest shows it on failure
            if not kubelets.cancel():
                kubelets.result()
            await asyncio.wait([kubelets])
        for deployment in await harness.list_objects(kinds.DEPLOYMENTS):
            await harness.delete(kinds.DEPLOYMENTS.ref(deployment.name, deployment.namespace))
    written = (
        controller.log.read_text() + plane.kubectl("get", "events,disruptions", "-Aojson").stdout
    )
    for forbidden in ("Traceback", USER_DATA_SECRET, aws.env["AWS_SECRET_ACCESS_KEY"]):
        assert forbidden not in written
