"""Builds clients from kubeconfig users and inspects the tokens that they send."""

from collections.abc import Mapping
from pathlib import Path
from random import Random
from typing import Any

from tests.support.kube.fake_server import FakeServer, ManualClock
from tests.support.kube.kubeconfigs import kubeconfig, load_file, write
from unmoor.kube.client import KubeApi
from unmoor.model.kinds import NODES


def new_client(
    server: FakeServer, user: Mapping[str, Any], clock: ManualClock, file: Path, **cluster: Any
) -> KubeApi:
    """Write a kubeconfig to ``file`` and return a client for it."""
    config = load_file(write(file, kubeconfig(user, {"server": server.url} | cluster)))
    return KubeApi(config, clock=clock, random=Random(1))


async def get(api: KubeApi, times: int = 1) -> None:
    for _ in range(times):
        await api.get(NODES.ref("a"))


def sent_tokens(server: FakeServer) -> list[str]:
    """Return the bearer token of each request."""
    return [
        request.headers.get("Authorization", "").removeprefix("Bearer ")
        for request in server.requests
    ]
