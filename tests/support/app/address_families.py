"""Starts a service in a network namespace of its own, and finds the addresses on which it answers.

Inside the namespace, this module runs as a program, which also serves the API.
"""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import aiohttp

from tests.support.app.loopback_cluster import UNMOOR, LoopbackCluster
from tests.support.tools import require, skip_or_fail
from unmoor.model.core.meta import Ref
from unmoor.model.formatting import format_host_port
from unmoor.sim.http.server import HttpApiServer, ServingOptions

UNSHARE = ("unshare", "--map-root-user", "--net", "--pid", "--kill-child")
IPV4, IPV6 = ("127.0.0.1", "192.0.2.1"), ("::1", "2001:db8::1")
"""The loopback address of each family, and one that stands for the pod's."""


def find_listeners(directory, addresses, *args):
    """Run unmoor on a host with only these addresses, and return those that answer, by port."""
    require("unshare", "install the package util-linux")
    require("ip", "install the package iproute2")
    if subprocess.run([*UNSHARE, "true"], check=False).returncode:
        skip_or_fail("permission to create namespaces", "allow user namespaces")
    setup = ["ip link set lo up", "ip address flush dev lo"]
    setup += [f"ip address add {a} dev lo {'nodad' if ':' in a else ''}" for a in addresses]
    shell = ("sh", "-ec", "; ".join([*setup, 'exec "$@"']), "sh")
    program = (sys.executable, "-m", __name__, directory, ",".join(addresses), *args)
    root = Path(__file__).parents[3]
    return json.loads(subprocess.check_output([*UNSHARE, *shell, *program], cwd=root))


async def _answers(address, port, path):
    url = f"http://{format_host_port(address, port)}{path}"
    with suppress(aiohttp.ClientConnectorError):
        async with aiohttp.request("GET", url, raise_for_status=True):
            return True
    return False


async def _run_service(directory, addresses, args):
    """The service ends with this process, which is the first of its PID namespace."""
    cluster = LoopbackCluster(directory)
    await cluster.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
    async with HttpApiServer(cluster.server, settings=ServingOptions(host=addresses[0])) as server:
        cluster.kubeconfig.write_text(json.dumps(server.kubeconfig()))
        process = await asyncio.create_subprocess_exec(
            *(UNMOOR, *args, f"--kubeconfig={cluster.kubeconfig}", "--output=json"),
            env=os.environ | {"DBUS_SYSTEM_BUS_ADDRESS": f"unix:path={directory}/bus"},
            stdout=subprocess.PIPE,
        )
        ports = json.loads(await process.stdout.readline())
        paths = {"health_port": "/healthz", "metrics_port": "/metrics", "ui_port": "/"}
        found = {
            name: [address for address in addresses if await _answers(address, port, paths[name])]
            for name, port in ports.items()
        }
        process.kill()
        await process.wait()
    return found


if __name__ == "__main__":
    _, folder, own, *arguments = sys.argv
    json.dump(asyncio.run(_run_service(Path(folder), own.split(","), arguments)), sys.stdout)
