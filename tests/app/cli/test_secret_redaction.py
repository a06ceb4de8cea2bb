"""No command leaks a credential, for any kind of credential, on success or failure.

tests/kube covers the client. Here whole processes run with debug logs behind a faulty gateway, and
all of their output and metrics are searched.
"""

import asyncio
import base64
import json
import signal
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.support.app import loopback_cluster
from tests.support.app.loopback_cluster import UNMOOR, LoopbackCluster
from tests.support.chaos.faults import Fault
from tests.support.chaos.gateway import Gateway
from tests.support.kube.exec_plugins import FakePlugin, credential_output
from tests.support.kube.oidc_issuer import FakeIssuer
from tests.support.real_time import TIMEOUT_S
from unmoor.model.core.meta import JSON, Ref

SECRET = "hunter2"
FAULTS = (
    "400 echoing the request",
    "401",
    "410",
    "302",
    "502 page",
    "login page",
    "no response: closed",
    "no response: reset",
    "empty object",
)
"""Faults that apply to any request and need no timeout."""


class FaultCycle:
    """Injects the faults in turn while active; complete once each has occurred twice."""

    def __init__(self) -> None:
        self.is_active = False
        self._injected = 0
        self.completed = asyncio.Event()

    def on_connection(self) -> None:
        return None

    def on_read(self, _path: str) -> Fault | None:
        if not self.is_active:
            return None
        fault = Fault(FAULTS[self._injected % len(FAULTS)])
        self._injected += 1
        if self._injected == 2 * len(FAULTS):
            self.completed.set()
        return fault

    on_write = on_watch = on_read


def make_secret(field: str) -> str:
    return f"{SECRET}-{field}-0123456789"


class Credentials:
    """The credentials that the server accepts, and a directory for files."""

    def __init__(self, cluster: LoopbackCluster, directory: Path) -> None:
        config = json.loads(cluster.kubeconfig.read_text())
        users = [entry["user"] for entry in config["users"]]
        self.cluster: JSON = config["clusters"][0]["cluster"]
        self.token: str = users[0]["token"]
        self.certificate: dict[str, Any] = users[1]
        self.directory = directory
        directory.mkdir()

    def secrets(self) -> list[str]:
        """Return the secrets, both raw and as sent on the wire."""
        key = base64.b64decode(self.certificate["client-key-data"]).decode()
        return [
            SECRET,
            base64.b64encode(f"ann:{SECRET}".encode()).decode()[:12],
            self.token,
            self.certificate["client-key-data"][:40],
            key.splitlines()[1],
            "PRIVATE KEY",
        ]


def token_file(credentials: Credentials) -> dict[str, Any]:
    path = credentials.directory / "token"
    path.write_text(credentials.token)
    return {"tokenFile": str(path)}


def plugin(credentials: Credentials, response: tuple[int, str]) -> dict[str, Any]:
    exec_plugin = FakePlugin(credentials.directory / "plugin", response)
    return dict(
        exec_plugin.user(
            args=["--secret", make_secret("argument")],
            env=[{"name": "KEY", "value": make_secret("variable")}],
        )
    )


def oidc(credentials: Credentials) -> dict[str, Any]:
    issuer = FakeIssuer(credentials.directory)
    issuer.port = 1  # nothing listens there
    user: dict[str, Any] = issuer.user(
        issuer.id_token(-1, note=make_secret("claim")),
        refresh_token=make_secret("refresh"),
        client_secret=make_secret("client"),
    )
    return user


USERS: dict[str, Callable[[Credentials], dict[str, Any]]] = {
    "token": lambda credentials: {"token": credentials.token},
    "token file": token_file,
    "certificate": lambda credentials: credentials.certificate,
    "plugin": lambda credentials: plugin(credentials, credential_output(token=credentials.token)),
    "rejected token": lambda _: {"token": make_secret("token")},
    "password": lambda _: {"username": "ann", "password": make_secret("password")},
    "invalid plugin output": lambda credentials: plugin(credentials, (0, make_secret("nonsense"))),
    "issuer": oidc,
}


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[LoopbackCluster]:
    async with loopback_cluster.serve_cluster(tmp_path) as served:
        await served.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
        await served.create_node("a")
        yield served


def kubeconfig(credentials: Credentials, user: dict[str, Any], **cluster: Any) -> Path:
    content = {
        "kind": "Config",
        "clusters": [{"name": "c", "cluster": credentials.cluster | cluster}],
        "users": [{"name": "u", "user": user}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "current-context": "x",
    }
    path = credentials.directory / "kubeconfig"
    path.write_text(json.dumps(content))
    return path


async def start(*args: str) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(
        UNMOOR, *args, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )


async def run_drain(path: Path) -> str:
    """Return the output of a dry-run drain, which hits the first fault."""
    process = await start("drain", "node/a", "--dry-run", f"--kubeconfig={path}")
    out, err = await process.communicate()
    return (out + err).decode()


async def run_controller(path: Path, faults: FaultCycle) -> str:
    """Return a controller's output and metrics after all faults, or after a failed start."""
    options = ("--cluster-name=shop", "--cloud=simulated", "--address=127.0.0.1")
    ports = ("--metrics-port=0", "--health-port=0")
    logs = ("--log-level=debug", "--output=json")
    process = await start("run", f"--kubeconfig={path}", *options, *ports, *logs)
    assert process.stdout is not None
    first = (await process.stdout.readline()).decode()
    served = ""
    exit_task = asyncio.create_task(process.communicate())
    if first:
        faults.is_active = True
        await faults.completed.wait()
        faults.is_active = False
        served = await _scrape(json.loads(first)["metrics_port"])
        process.send_signal(signal.SIGTERM)
    out, err = await exit_task
    return first + served + (out + err).decode()


async def _scrape(port: int) -> str:
    async with (
        aiohttp.ClientSession() as session,
        session.get(f"http://127.0.0.1:{port}/metrics") as response,
    ):
        return await response.text()


@pytest.mark.parametrize("user", USERS)
@pytest.mark.slow
async def test_no_command_leaks_a_secret(
    cluster: LoopbackCluster, tmp_path: Path, user: str
) -> None:
    credentials = Credentials(cluster, tmp_path / "given")
    identity = USERS[user](credentials)
    port = int(credentials.cluster["server"].rpartition(":")[2])
    authority = base64.b64decode(credentials.cluster["certificate-authority-data"]).decode()
    faults = FaultCycle()
    async with asyncio.timeout(TIMEOUT_S), Gateway(port, authority, faults) as gateway:
        pem = base64.b64encode(gateway.ca_pem.encode()).decode()
        endpoint = {
            "server": f"https://127.0.0.1:{gateway.port}",
            "certificate-authority-data": pem,
        }
        path = kubeconfig(credentials, identity, **endpoint)
        faults.is_active = True
        drain_output = await run_drain(path)
        faults.is_active = False
        controller_output = await run_controller(path, faults)

    assert drain_output
    assert controller_output
    assert [
        secret for secret in credentials.secrets() if secret in drain_output + controller_output
    ] == []
