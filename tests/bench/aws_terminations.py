"""Counts the EC2 calls that a controller needs to terminate many deleted Machines."""

import asyncio
import os
import subprocess
import sys
from collections import Counter
from random import Random

from tests.bench.embedded_server import wall
from tests.bench.harness import ROOT, Benchmark, Figure
from tests.support.aws import fake
from unmoor.app.manifests import seed
from unmoor.cloud import plugins
from unmoor.cloud.aws import tags
from unmoor.model import kinds, names
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.operator import Operator, OperatorOptions, OperatorPorts
from unmoor.runtime.reconcile.executor import ThreadExecutor
from unmoor.runtime.reconcile.registry import RECONCILERS
from unmoor.runtime.recorder import EventRecorder
from unmoor.sim import fixtures
from unmoor.sim.apiserver import LENIENT_ALL_KINDS, ApiServer
from unmoor.sim.apiserver.client import DirectApi

CLUSTER = "bench"
ZONE = "us-east-1a"
MAX_NODE_CLAIMS = 500
POLL_S = 0.2


async def terminate_all(instance_ids):
    clock, server = SystemClock(), ApiServer(wall, seed=1, features=LENIENT_ALL_KINDS)
    await seed.seed_cluster(server, [fixtures.provisioner("default")], cluster=CLUSTER)
    api = DirectApi(server)
    for instance_id in instance_ids:
        ref, body = fixtures.machine(instance_id, "default", cluster=CLUSTER, types=("m5.large",))
        body["metadata"]["finalizers"] = [names.TERMINATION_FINALIZER]
        await api.create(ref, body)
        status = {"providerID": f"aws:///{ZONE}/{instance_id}"}
        await api.patch(ref, {"status": status}, subresource="status")
        await api.delete(ref)
    async with plugins.load("aws")(
        plugins.CloudContext(clock=clock, cluster=lambda: CLUSTER)
    ) as cloud:
        ports = OperatorPorts(
            api=api,
            clock=clock,
            executor=ThreadExecutor(),
            recorder=EventRecorder(api, clock),
            cloud=cloud,
            jitter=Random(1).random,
        )
        controller = Operator(ports, OperatorOptions(lease=None, cluster=CLUSTER))
        running = asyncio.create_task(controller.run(RECONCILERS))
        while (await api.list(kinds.MACHINES, limit=1)).items:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        running.cancel()


def run(size):
    count = min(size.nodes, MAX_NODE_CLAIMS)
    with fake.serving() as aws:
        ec2 = aws.boto("ec2")
        started = ec2.run_instances(
            ImageId=aws.add_image("node"),
            MinCount=count,
            MaxCount=count,
            Placement={"AvailabilityZone": ZONE},
            TagSpecifications=tags.specifications(["instance"], tags.ownership(CLUSTER)),
        )
        ids = [instance["InstanceId"] for instance in started["Instances"]]
        inherited = {key: value for key, value in os.environ.items() if not key.startswith("AWS_")}
        command = [sys.executable, "-m", __name__, *ids]
        subprocess.run(command, cwd=ROOT, env=inherited | aws.env, check=True, timeout=600)
        running = ec2.describe_instances(
            Filters=[{"Name": "instance-state-name", "Values": ["running"]}]
        )
        left = sum(len(group["Instances"]) for group in running["Reservations"])
        return {
            "machines": count,
            "left": left,
            "calls": Counter(call.action for call in aws.calls),
        }


def read(raw):
    yield Figure("deleted Machines", raw["machines"], "")
    yield Figure("TerminateInstances calls", raw["calls"]["ec2:TerminateInstances"], "", goal=6.0)
    yield Figure("DescribeInstances calls", raw["calls"]["ec2:DescribeInstances"], "")
    yield Figure("instances left running", raw["left"], "", goal=0.0)


BENCHMARK = Benchmark(
    "aws-terminations",
    "AWS terminations",
    "500 deleted Machines, on moto.",
    run,
    read,
)

if __name__ == "__main__":
    asyncio.run(terminate_all(sys.argv[1:]))
