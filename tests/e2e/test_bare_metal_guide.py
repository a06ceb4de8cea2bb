"""Runs the guide for bare metal on a real control plane without the CRDs of unmoor or Karpenter.

The kubelets, the CSI attacher and the BMCs are simulated. The controller is a process with the
arguments, Secret and service account of the Deployment that the guide installs.
"""

import asyncio
import re
import shutil
from contextlib import AsyncExitStack
from random import Random

import aiohttp
import pytest

from hack.release.manifests import tools_directory
from tests.support import controlplane
from tests.support.app.redfish import LOGIN, PASSWORD, build_reply, get_uuid, serve_redfish
from tests.support.docs import guides
from tests.support.docs.guide_shell import run_in_bash
from tests.support.e2e.chart import find_tool
from tests.support.e2e.processes import run_rescue_deployment
from tests.support.real_time import eventually
from tests.support.sim import storage
from unmoor.app.connect import connect
from unmoor.model import kinds, names
from unmoor.model.crds.definitions import all_crds
from unmoor.runtime.clock import SystemClock
from unmoor.sim.controller import ControllerContext
from unmoor.sim.controllers.csi_attacher import CsiAttacher
from unmoor.sim.node.kubelet import HollowKubelets

pytestmark = pytest.mark.e2e

NODES = ("worker-1", "worker-2")


@pytest.fixture
def plane(tmp_path_factory):
    find_tool("helm")
    monitor = controlplane.NodeMonitor(period_s=1.0, grace_s=25.0)
    directory = tmp_path_factory.mktemp("plane")
    with controlplane.ControlPlane(directory=directory, node_monitor=monitor) as started:
        started.wait_for_service_account()
        # The simulated kubelets watch Instances.
        started.create(*(crd for crd in all_crds() if crd["spec"]["group"] == names.SIM_GROUP))
        started.wait_for_crds()
        yield started


@pytest.fixture
async def kubelets(plane):
    clock = SystemClock()
    async with connect(str(plane.kubeconfig), "", clock) as api:
        for node in NODES:
            await storage.add_node(api, node, **{names.OS: "linux", names.HOSTNAME: node})
            status = {"nodeInfo": {"systemUUID": get_uuid(node)}}
            await api.patch(kinds.NODES.ref(node), {"status": status}, subresource="status")
        await storage.add_volume(api, "disk", "data-rehearsal-0")
        context = ControllerContext(api, clock, Random(0))
        hollow = HollowKubelets(context, {})
        task = asyncio.create_task(context.run([hollow, CsiAttacher(context)]))
        yield hollow
        task.cancel()
        await asyncio.wait({task})


@pytest.fixture
async def bmcs(tmp_path):
    async with AsyncExitStack() as stack:
        servers = {n: await stack.enter_async_context(serve_redfish(tmp_path, n)) for n in NODES}
        for node in NODES:
            set_power(servers, node, "On")
        yield servers


@pytest.fixture
def follow(plane, bmcs, tmp_path, tmp_path_factory):
    """A function that runs blocks of the guide, with the addresses of the mock BMCs."""

    async def run(*blocks, node=""):
        commands = "".join(block.commands for block in blocks).replace("PASSWORD", PASSWORD)
        commands = re.sub(r"https://([^.]+)\S+", lambda url: bmcs[url[1]].address, commands)
        script, home = (
            guides.ShellBlock("", f"node={node}\n{commands}"),
            tmp_path_factory.mktemp("home"),
        )
        shutil.copy(tmp_path / "ca.crt", home)
        await asyncio.to_thread(run_in_bash, [script], home, plane.kubeconfig, tools_directory())

    return run


def set_power(bmcs, node, state):
    bmcs[node].replies[node] = lambda _: build_reply(node, state)


async def wait_in_thread(description, condition):
    await asyncio.to_thread(eventually, description, condition, timeout_s=120)


async def test_guide_rescues_a_stateful_set(plane, kubelets, bmcs, follow, tmp_path):
    *setup, fail_over, recover, uninstall = guides.find_blocks(
        "docs/without-karpenter/bare-metal.md", guides.BARE_METAL
    )
    view, log = kubelets.ctx.store, tmp_path / "unmoor.log"
    await follow(*setup)
    node = plane.get("pod/rehearsal-0")["spec"]["nodeName"]
    [other] = set(NODES) - {node}

    with run_rescue_deployment(plane, log) as urls:
        # At first the machine is only cut off from the network.
        kubelets.crash(node, storage.FOREVER_S)
        await wait_in_thread("the BMC is queried", lambda: "power as on" in log.read_text())
        assert not view.node(node).has_taint(names.OUT_OF_SERVICE)

        set_power(bmcs, node, "Off")
        await follow(fail_over, node=node)
        assert plane.get("pod/rehearsal-0")["spec"]["nodeName"] == other
        assert [a["spec"]["nodeName"] for a in plane.get("volumeattachments")["items"]] == [other]

        set_power(bmcs, node, "On")
        kubelets.crash(node, 0)
        await follow(recover, node=node)
        await wait_in_thread(
            "no taint", lambda: not view.node(node).has_taint(names.OUT_OF_SERVICE)
        )
        for url in urls:
            async with aiohttp.request("GET", url) as response:
                assert response.status == 200, await response.text()

    assert {crd["spec"]["group"] for crd in plane.get("crds")["items"]} == {names.SIM_GROUP}
    assert {request.method for bmc in bmcs.values() for request in bmc.requests} == {"GET"}
    for text in (PASSWORD, LOGIN, "forbidden", "Traceback"):
        assert text not in f"{log.read_text()}{plane.get('events')}"
    await follow(uninstall)
