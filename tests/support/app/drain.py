"""Shared setup for the cli drain tests."""

import asyncio

from tests.support.app.loopback_cluster import UNMOOR, LoopbackCluster
from tests.support.real_time import TIMEOUT_S


async def start(cluster: LoopbackCluster, *args: str) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(
        UNMOOR,
        "drain",
        "--kubeconfig",
        cluster.kubeconfig,
        *args,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )


async def drain(cluster: LoopbackCluster, *args: str) -> tuple[int, list[str], str]:
    """Return the exit code, the stdout lines without timestamps, and stderr."""
    return await wait_for_exit(await start(cluster, *args))


async def wait_for_exit(process: asyncio.subprocess.Process) -> tuple[int, list[str], str]:
    out, err = await asyncio.wait_for(process.communicate(), TIMEOUT_S)
    assert process.returncode is not None
    return (
        process.returncode,
        [_strip_time(line) for line in out.decode().splitlines()],
        err.decode(),
    )


def _strip_time(line: str) -> str:
    return line.partition(" ")[2] if line[2:3] == ":" else line
