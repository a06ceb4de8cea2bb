"""Runs the command of ``unmoor drain --exec`` on this machine.

The shell gets only the user's text. The node's name and address reach it in the environment.
"""

import asyncio
import os
import re
import signal
from contextlib import suppress

from unmoor.model.core.meta import JSON

ADDRESS_TYPES = ("InternalIP", "ExternalIP", "InternalDNS", "ExternalDNS", "Hostname")
STOP_TIMEOUT_S = 3.0
"""The time between SIGTERM and SIGKILL. It is shorter than ``signals.STOP_TIMEOUT_S``."""
_STDERR = 2
_HOST = re.compile(r"[A-Za-z0-9:][A-Za-z0-9.:-]{0,252}")
"""A node reports its own addresses, and ssh would take ``-oProxyCommand=...`` for an option."""


def build_environment(node: JSON) -> dict[str, str]:
    """Return the variables for a node. Without a valid address, its name stands in."""
    name, listed = node["metadata"]["name"], (node.get("status") or {}).get("addresses") or ()
    hosts = [
        entry.get("address") or ""
        for kind in ADDRESS_TYPES
        for entry in listed
        if entry.get("type") == kind
    ]
    return {"NODE_NAME": name, "NODE_ADDRESS": next(filter(_HOST.fullmatch, (*hosts, name)), "")}


async def run(command: str, variables: dict[str, str]) -> int:
    """Return the command's exit code. A cancellation ends all of its processes.

    Its output goes to standard error, so that ``-o json`` stays valid. It has a session of its
    own, so a prompt for a password fails instead of waiting.
    """
    process = await asyncio.create_subprocess_shell(
        command,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=_STDERR,
        env=os.environ | variables,
        start_new_session=True,
    )
    try:
        return await process.wait()
    except asyncio.CancelledError:
        for signum in (signal.SIGTERM, signal.SIGKILL):
            # PermissionError means that only processes of another user remain, as under sudo.
            with suppress(ProcessLookupError, PermissionError, TimeoutError):
                os.killpg(process.pid, signum)
                await asyncio.wait_for(process.wait(), STOP_TIMEOUT_S)
        raise
