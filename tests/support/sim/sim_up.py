"""Runs ``unmoor sim up`` as a subprocess."""

import asyncio
import json
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from tests.support.app.loopback_cluster import UNMOOR
from tests.support.real_time import TIMEOUT_S
from unmoor.app.connect import connect
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import Resource
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api


class SimProcess:
    """A running simulated cluster: its output and an API client."""

    def __init__(self, process: asyncio.subprocess.Process, up_event: JSON, api: Api) -> None:
        self.process, self.up_event, self.api = process, up_event, api
        self.events: list[JSON] = []
        self.stderr = ""
        self._reader_task = asyncio.create_task(self._read())

    async def _read(self) -> None:
        assert self.process.stdout is not None
        async for line in self.process.stdout:
            self.events.append(json.loads(line))

    def messages_from(self, actor: str) -> list[str]:
        return [event["text"] for event in self.events if event.get("who") == actor]

    async def list_all(self, resource: Resource[Any]) -> tuple[JSON, ...]:
        return (await self.api.list(resource.raw())).items

    async def stop(self, signum: int = signal.SIGTERM) -> int:
        """Send a signal and return the exit code, which is 1 if the cleanup hangs."""
        self.process.send_signal(signum)
        code = await asyncio.wait_for(self.process.wait(), TIMEOUT_S)
        await self._reader_task
        assert self.process.stderr is not None
        self.stderr = (await self.process.stderr.read()).decode()
        return code


async def launch(*args: str, stdin: bytes | None = None) -> asyncio.subprocess.Process:
    process = await asyncio.create_subprocess_exec(
        UNMOOR,
        "sim",
        "up",
        "--output=json",
        *args,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    assert process.stdin is not None
    process.stdin.write(stdin or b"")
    process.stdin.close()
    return process


async def run_expecting_failure(*args: str) -> str:
    """Return the stderr of an invocation that fails before serving."""
    process = await launch(*args)
    _, stderr = await asyncio.wait_for(process.communicate(), TIMEOUT_S)
    assert process.returncode == 1
    return stderr.decode()


@asynccontextmanager
async def start_sim(
    kubeconfig: Path, *args: str, stdin: bytes | None = None, api_version: str | None = "v1"
) -> AsyncIterator[SimProcess]:
    """Start on a free port; kill the process at the end if it is still running."""
    if api_version and not any(arg.startswith("--load") for arg in args):
        args = (f"--api={api_version}", *args)
    process = await launch("--port=0", f"--kubeconfig={kubeconfig}", *args, stdin=stdin)
    try:
        assert process.stdout is not None
        line = await asyncio.wait_for(process.stdout.readline(), TIMEOUT_S)
        assert process.stderr is not None
        assert line, (await process.stderr.read()).decode()
        async with connect(str(kubeconfig), "", SystemClock()) as api:
            yield SimProcess(process, json.loads(line), api)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
