"""Standalone unmoor takes over what real Karpenter made, under Karpenter's own CRDs."""

import asyncio
import subprocess
from contextlib import asynccontextmanager
from random import Random

import pytest

from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import POLL_S, TIMEOUT_S, conditions, deployment, node_pool
from tests.support.real_time import eventually
from unmoor.app.connect import connect
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.types import CloudInstance, InstanceState
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.operator import WATCHED_KINDS, Operator, OperatorOptions, OperatorPorts
from unmoor.runtime.reconcile.loop import InlineExecutor
from unmoor.runtime.reconcile.registry import RECONCILERS
from unmoor.runtime.recorder import EventRecorder

NO_DISRUPTION = {"budgets": [{"nodes": "0"}]}


@pytest.fixture(scope="module")
def has_node_lifecycle():
    """The nodes of the simulated cloud register with the not-ready taint."""
    return True


class KwokCloud(SimulatedCloud):
    """Every instance of kwok is running, and none has unmoor's tags."""

    scheme = "kwok"

    async def get(self, provider_id):
        return CloudInstance(
            provider_id=provider_id,
            state=InstanceState.RUNNING,
            instance_type="",
            zone="",
            capacity_type="",
            cluster="",
        )


@asynccontextmanager
async def running_unmoor(plane, cloud):
    """Run in this process and without node classes, as the cluster has no EC2NodeClass CRD."""
    clock = SystemClock()
    async with connect(str(plane.kubeconfig), "", clock) as api:
        ports = OperatorPorts(
            api=api,
            clock=clock,
            executor=InlineExecutor(),
            recorder=EventRecorder(api, clock),
            cloud=cloud(api),
            jitter=Random(0).random,
        )
        watched = tuple(kind for kind in WATCHED_KINDS if kind is not kinds.NODE_TEMPLATES)
        options = OperatorOptions(cluster="demo", lease=None, watched=watched, api=KarpenterApi.V1)
        task = asyncio.create_task(Operator(ports, options).run(RECONCILERS))
        try:
            yield
        finally:
            task.cancel()
            await asyncio.wait({task})


async def until(description, probe):
    await asyncio.to_thread(eventually, description, probe, timeout_s=TIMEOUT_S, poll_s=POLL_S)


def drifted(plane):
    claims = plane.get("nodeclaims")["items"]
    return {c["metadata"]["labels"][names.NODE_POOL] for c in claims if "Drifted" in conditions(c)}


async def test_takeover_and_the_way_back_drift_nothing(karpenter):
    plane = karpenter.plane
    for name in ("current", "old"):
        karpenter.create_pool(node_pool(name, disruption=NO_DISRUPTION))
        karpenter.deploy(deployment(name, pool=name))
    edit = '{"spec":{"template":{"metadata":{"labels":{"edition":"2"}}}}}'
    plane.kubectl("patch", "nodepool/old", "--type=merge", f"--patch={edit}")
    await until("drift of the edited pool", lambda: drifted(plane))
    command = [UNMOOR, "run", f"--kubeconfig={plane.kubeconfig}", "--address=127.0.0.1"]
    refused = await asyncio.to_thread(
        subprocess.run, command, capture_output=True, text=True, check=False, timeout=TIMEOUT_S
    )
    assert "Karpenter is running" in refused.stderr

    karpenter.stop()
    plane.kubectl("annotate", "nodeclaims", "--all", f"{names.MANAGED_BY}=demo")

    def is_stamped():
        objects = plane.get("nodeclaims,nodepools")["items"]
        return all(names.NODE_POOL_HASH in obj["metadata"]["annotations"] for obj in objects)

    async with running_unmoor(plane, KwokCloud):
        await until("unmoor's hashes", is_stamped)
        await asyncio.sleep(3)
    assert drifted(plane) == {"old"}

    async with running_unmoor(plane, SimulatedCloud):
        plane.create(node_pool("new", disruption=NO_DISRUPTION), deployment("new", pool="new"))
        await until(
            "a claim and a pool status that Karpenter's CRDs accept",
            lambda: (
                [conditions(c).get("Ready") for c in karpenter.claims("new")] == ["True"]
                and conditions(plane.get("nodepool", "new")).get("Ready") == "True"
            ),
        )

    karpenter.start()
    karpenter.deploy(deployment("later", pool="current", cpu="3"))
    assert drifted(plane) == {"old"}
    assert len(karpenter.claims("old")) == 1
