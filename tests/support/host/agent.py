"""Runs ``unmoor agent`` between a real logind and an API server. Tests act as the kubelet."""

import asyncio
import json
import os
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import aiohttp

from tests.support.builders import node_manifest, pod_manifest
from tests.support.host.logind import KILL_WITH_PARENT, LogindHarness, real_logind, until
from unmoor.model.core.meta import JSON
from unmoor.model.core.node import Node
from unmoor.model.kinds import NODES, PODS
from unmoor.policy.shutdown import agent_annotation
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, DeleteOptions
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.http import HttpApiServer

UNMOOR = Path(sys.executable).with_name("unmoor")
PERIODS = ("--shutdown-grace-period=300s", "--shutdown-grace-period-critical-pods=100s")
"""So long that no phase ends unless a test ends it."""


class AgentHost:
    """Node "a". ``api`` is an administrator's, ``kubeconfig`` the agent's."""

    def __init__(self, harness: LogindHarness, api: Api, kubeconfig: JSON) -> None:
        self.harness, self.api = harness, api
        self.processes: list[Process] = []
        self.ports: dict[str, int] = {}
        self.log = harness.root / "agent.log"
        self.log.touch()
        (harness.root / "kubeconfig").write_text(json.dumps(kubeconfig))

    async def spawn(self, *flags: str) -> Process:
        root = self.harness.root
        env = {"DBUS_SYSTEM_BUS_ADDRESS": self.harness.address, "NOTIFY_SOCKET": f"{root}/notify"}
        with self.log.open("a") as log:
            process = await asyncio.create_subprocess_exec(
                *(*KILL_WITH_PARENT, UNMOOR, "agent", "--node-name=a", "--metrics-port=0"),
                *(f"--host-root={root}", f"--kubeconfig={root}/kubeconfig", *PERIODS, *flags),
                env=os.environ | env,
                stdout=PIPE,
                stderr=log,
            )
        self.processes.append(process)
        return process

    async def run(self, *flags: str) -> tuple[int, str]:
        """Exit code and output."""
        process = await self.spawn(*flags)
        printed, _ = await process.communicate()
        return await process.wait(), printed.decode()

    async def start(self, *flags: str, readyz: str = "ok\n") -> Process:
        async def is_ready() -> bool:
            return readyz in await self.get("health_port", "readyz")

        process = await self.spawn("--output=json", *flags)
        assert process.stdout is not None
        self.ports = json.loads(await process.stdout.readline())
        await until(is_ready)
        return process

    async def get(self, port: str, path: str) -> str:
        async with aiohttp.request(
            "GET", f"http://127.0.0.1:{self.ports[port]}/{path}"
        ) as response:
            return await response.text()

    async def gauges(self) -> list[float]:
        lines = (await self.get("metrics_port", "metrics")).splitlines()
        samples = dict(line.split() for line in lines if not line.startswith("#"))
        metric = "kubelet_graceful_shutdown_{}_time_seconds"
        return [float(samples[metric.format(edge)]) for edge in ("start", "end")]

    async def wait_logged(self, text: str, times: int = 1) -> None:
        await until(lambda: self.log.read_text().count(text) >= times)

    async def add_node(self, name: str) -> None:
        """With a label: the API server keeps no managedFields for an object created empty."""
        meta = {"labels": {"kubernetes.io/hostname": name}}
        await self.api.create(NODES.ref(name), node_manifest(name, meta))

    async def add_pod(self, name: str, **extra: Any) -> None:
        await self.api.create(PODS.ref(name, "default"), pod_manifest(name, on="a", **extra))

    async def node(self) -> Node:
        return (await self.api.list(NODES)).items[0]

    async def settings(self) -> agent_annotation.AgentAnnotation | None:
        return agent_annotation.read_agent_annotation(await self.node())

    async def is_marked(self) -> bool:
        node = await self.node()
        return node.is_cordoned and any(c.type == "ShuttingDown" for c in node.status.conditions)

    async def is_unmarked(self) -> bool:
        node = await self.node()
        return not (node.is_cordoned or node.status.conditions)

    async def terminating(self) -> list[str]:
        return [pod.name for pod in (await self.api.list(PODS)).items if pod.is_deleting]

    async def finish(self, name: str) -> None:
        """Wait until this pod alone is being deleted, and confirm that it has stopped."""
        assert await until(self.terminating) == [name]
        await self.api.delete(PODS.ref(name, "default"), DeleteOptions(grace_s=0))


@asynccontextmanager
async def agent_host(api: Api, kubeconfig: JSON) -> AsyncIterator[AgentHost]:
    async with real_logind() as harness:
        host = AgentHost(harness, api, kubeconfig)
        await host.add_node("a")
        try:
            yield host
        finally:
            for process in host.processes:
                with suppress(ProcessLookupError):
                    process.kill()
                await process.communicate()
            sys.stderr.write(host.log.read_text())
        assert "Traceback" not in host.log.read_text()


@asynccontextmanager
async def embedded_agent_host() -> AsyncIterator[AgentHost]:
    server = ApiServer(lambda: SystemClock().now().wall, seed=1)
    async with (
        HttpApiServer(server) as http,
        agent_host(DirectApi(server), http.kubeconfig()) as host,
    ):
        yield host
