"""Shared setup for the cli run tests."""

import asyncio
import json
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp

from tests.support.app.loopback_cluster import UNMOOR, LoopbackCluster
from tests.support.real_time import TIMEOUT_S, wait_until


class ControllerProcess:
    """A controller subprocess with its ports and log."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.process = process
        self.ports: dict[str, int] = {}
        self.log: list[dict[str, Any]] = []
        self._reader_task = asyncio.create_task(self._read())

    async def _read(self) -> None:
        assert self.process.stderr is not None
        async for line in self.process.stderr:
            is_error = not line.startswith(b"{")  # The last line of a process that fails.
            self.log.append({"message": line.decode()} if is_error else json.loads(line))

    async def get(self, port: str, path: str) -> tuple[int, str]:
        url = f"http://127.0.0.1:{self.ports[port]}{path}"
        async with aiohttp.ClientSession() as session, session.get(url) as response:
            return response.status, await response.text()

    async def wait_for_log(self, message: str) -> dict[str, Any]:
        await wait_until(message, lambda: message in self.messages())
        return next(line for line in self.log if line["message"] == message)

    def messages(self) -> list[str]:
        return [line["message"] for line in self.log]

    async def stop(self, signum: int = signal.SIGTERM) -> int:
        """Send a signal and return the exit code, which is 1 if the cleanup hangs."""
        self.process.send_signal(signum)
        code = await asyncio.wait_for(self.process.wait(), TIMEOUT_S)
        await self._reader_task
        return code


async def start(cluster: LoopbackCluster, *args: str) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(
        UNMOOR,
        "run",
        f"--kubeconfig={cluster.kubeconfig}",
        "--cluster-name=shop",
        "--cloud=simulated",
        "--address=127.0.0.1",
        "--metrics-port=0",
        "--health-port=0",
        "--log-level=debug",
        "--output=json",
        *args,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )


@asynccontextmanager
async def run_controller(cluster: LoopbackCluster, *args: str) -> AsyncIterator[ControllerProcess]:
    """Start a controller and wait until it is ready; kill it at the end if necessary."""
    controller = ControllerProcess(await start(cluster, *args))
    try:
        assert controller.process.stdout is not None
        line = await asyncio.wait_for(controller.process.stdout.readline(), TIMEOUT_S)
        controller.ports = json.loads(line)
        await controller.wait_for_log("ready")
        yield controller
    finally:
        if controller.process.returncode is None:
            controller.process.kill()
            await controller.process.wait()
