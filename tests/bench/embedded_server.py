"""Runs the embedded API server with full validation in its own process.

python -m tests.bench.embedded_server
"""

from __future__ import annotations

import asyncio
import json
import sys
from datetime import UTC, datetime

from unmoor.sim.apiserver import CONFORMANT, ApiServer
from unmoor.sim.http import HttpApiServer


def wall() -> datetime:
    """Real time."""
    return datetime.now(UTC)


async def serve() -> None:
    """Print the connection details, then serve until standard input closes."""
    async with HttpApiServer(ApiServer(wall, seed=1, features=CONFORMANT)) as http:
        print(
            json.dumps({"url": http.url, "token": http.token, "authority": http.ca_pem}),
            flush=True,
        )
        await asyncio.get_running_loop().run_in_executor(None, sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(serve())
