"""Exec credential plugins: their input, and how often they run."""

import asyncio
import os
import threading
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.support.kube.certificates import CertificateAuthority
from tests.support.kube.clients import get, new_client, sent_tokens
from tests.support.kube.exec_plugins import V1, V1BETA1, FakePlugin, credential_output, timestamp_at
from tests.support.kube.fake_server import FakeServer, ManualClock, respond_status
from tests.support.kube.kubeconfigs import inline, kubeconfig, load_file, write
from unmoor.kube.auth import exec_plugin
from unmoor.kube.auth.types import AuthError, BasicAuth, ExecAuth, Secret, TokenAuth, TokenFileAuth
from unmoor.kube.client import CredentialsUnavailable, KubeApi
from unmoor.runtime.ports import ApiError

CA = CertificateAuthority("ours")
UNAUTHORIZED = respond_status(401, "Unauthorized")


# Plugin input


@pytest.mark.parametrize("version", [V1, V1BETA1])
async def test_plugin_provides_token(
    server: FakeServer, clock: ManualClock, tmp_path: Path, version: str
) -> None:
    plugin = FakePlugin(tmp_path, credential_output(version, token="t1"))
    user = plugin.user(version, args=["get", "token"], env=[{"name": "REGION", "value": "eu"}])
    async with new_client(server, user, clock, tmp_path / "config") as api:
        await get(api, 2)

    assert sent_tokens(server) == ["t1"] * 2
    ((arguments, exec_info, env, has_terminal),) = plugin.invocations()
    assert arguments == ["get", "token"]
    assert exec_info == {
        "kind": "ExecCredential",
        "apiVersion": version,
        "spec": {"interactive": False},
    }
    assert env["REGION"] == "eu"
    assert "PATH" in env
    assert not has_terminal


async def test_plugin_receives_cluster_info(
    server: FakeServer, clock: ManualClock, tmp_path: Path
) -> None:
    plugin = FakePlugin(tmp_path, credential_output(token="t1"))
    write(tmp_path / "ca.crt", CA.certificate)
    cluster = {
        "certificate-authority": "ca.crt",
        "tls-server-name": "api.internal",
        "extensions": [
            {"name": "other", "extension": {"x": 1}},
            {"name": "client.authentication.k8s.io/exec", "extension": {"audience": ["a", 1]}},
        ],
    }
    user = plugin.user(provideClusterInfo=True)
    async with new_client(server, user, clock, tmp_path / "config", **cluster) as api:
        await get(api)

    ((_, exec_info, _, _),) = plugin.invocations()
    assert exec_info["spec"] == {
        "interactive": False,
        "cluster": {
            "server": server.url,
            "tls-server-name": "api.internal",
            "certificate-authority-data": inline(CA.certificate),
            "config": {"audience": ["a", 1]},
        },
    }


async def test_command_resolves_relative_to_kubeconfig_or_on_path(
    server: FakeServer, clock: ManualClock, tmp_path: Path
) -> None:
    plugin = FakePlugin(tmp_path / "bin", credential_output(token="t1"))

    content = kubeconfig(plugin.user(command="./bin/plugin"), {"server": server.url})
    relative = load_file(write(tmp_path / "config", content))
    assert isinstance(relative.auth, ExecAuth)
    assert relative.auth.command == str(tmp_path / "bin" / "plugin")

    bare = kubeconfig(plugin.user(command="python3"), {"server": server.url})
    auth = load_file(write(tmp_path / "config", bare)).auth
    assert isinstance(auth, ExecAuth)
    assert auth.command.endswith("/python3")

    async with KubeApi(relative, clock=clock, random=Random(1)) as api:
        await get(api)
    assert sent_tokens(server) == ["t1"]


@pytest.mark.parametrize("mode", ["Never", "IfAvailable", "Always"])
@pytest.mark.parametrize("has_terminal", [True, False])
async def test_interactive_mode(tmp_path: Path, mode: str, *, has_terminal: bool) -> None:
    plugin = FakePlugin(tmp_path, credential_output(token="t1"))
    config = load_file(write(tmp_path / "config", kubeconfig(plugin.user(interactiveMode=mode))))
    assert isinstance(config.auth, ExecAuth)
    fetch = exec_plugin.new_fetcher(config.auth, {}, lambda: has_terminal)

    if mode == "Always" and not has_terminal:
        with pytest.raises(Exception, match=r"interactiveMode is Always.*not a terminal"):
            await fetch()
        assert plugin.invocations() == []
        return
    await fetch()

    ((_, exec_info, _, _),) = plugin.invocations()
    assert exec_info["spec"]["interactive"] == (has_terminal and mode != "Never")


@pytest.mark.parametrize(
    ("overrides", "expected"),
    [
        ({"token": "t"}, TokenAuth(Secret("t"))),
        ({"tokenFile": "token"}, TokenFileAuth),
        ({"username": "ann"}, BasicAuth("ann", Secret(""))),
    ],
)
def test_static_credentials_take_precedence_over_plugin(
    tmp_path: Path, overrides: dict[str, str], expected: Any
) -> None:
    write(tmp_path / "token", "t")
    plugin = FakePlugin(tmp_path / "bin", credential_output(token="t1"))

    config = load_file(write(tmp_path / "config", kubeconfig(dict(plugin.user()) | overrides)))

    assert config.auth == expected or isinstance(config.auth, expected)


# Caching and refresh


async def test_token_is_refreshed_shortly_before_expiry(
    server: FakeServer, clock: ManualClock, tmp_path: Path
) -> None:
    plugin = FakePlugin(
        tmp_path,
        credential_output(token="t1", expirationTimestamp=timestamp_at(100)),
        credential_output(token="t2", expirationTimestamp=timestamp_at(10_000)),
    )
    async with new_client(server, plugin.user(), clock, tmp_path / "config") as api:
        for elapsed_s in (0, 89, 90, 9000):
            clock.elapsed_s = elapsed_s
            await get(api)

    assert sent_tokens(server) == ["t1", "t1", "t2", "t2"]
    assert len(plugin.invocations()) == 2


async def test_concurrent_requests_run_plugin_once(
    server: FakeServer, clock: ManualClock, tmp_path: Path
) -> None:
    plugin = FakePlugin(tmp_path, credential_output(token="t1"))
    async with new_client(server, plugin.user(), clock, tmp_path / "config") as api:
        await asyncio.gather(*(get(api) for _ in range(20)))

    assert len(plugin.invocations()) == 1
    assert sent_tokens(server) == ["t1"] * 20


async def test_plugin_is_rerun_and_request_retried_after_401(
    server: FakeServer, clock: ManualClock, tmp_path: Path
) -> None:
    plugin = FakePlugin(tmp_path, credential_output(token="t1"), credential_output(token="t2"))
    async with new_client(server, plugin.user(), clock, tmp_path / "config") as api:
        await get(api)
        server.handlers.append(UNAUTHORIZED)
        await get(api, 2)

    assert sent_tokens(server) == ["t1", "t1", "t2", "t2"]


async def test_repeated_401_reruns_are_rate_limited(
    server: FakeServer, clock: ManualClock, tmp_path: Path
) -> None:
    plugin = FakePlugin(tmp_path, credential_output(token="t1"))
    server.default_handler = UNAUTHORIZED
    async with new_client(server, plugin.user(), clock, tmp_path / "config") as api:
        for _ in range(5):
            with pytest.raises(ApiError, match="401"):
                await get(api)
        assert len(plugin.invocations()) == 2
        clock.elapsed_s += 10
        with pytest.raises(ApiError, match="401"):
            await get(api)

    assert len(plugin.invocations()) == 3
    assert len(server.requests) == 6


async def test_expired_token_does_not_rerun_plugin_per_request(
    server: FakeServer, clock: ManualClock, tmp_path: Path
) -> None:
    plugin = FakePlugin(
        tmp_path, credential_output(token="t1", expirationTimestamp=timestamp_at(-100))
    )
    async with new_client(server, plugin.user(), clock, tmp_path / "config") as api:
        await get(api, 5)

    assert len(plugin.invocations()) == 1


async def test_valid_token_is_used_while_plugin_fails(
    server: FakeServer, clock: ManualClock, tmp_path: Path
) -> None:
    good = credential_output(token="t1", expirationTimestamp=timestamp_at(100))
    plugin = FakePlugin(tmp_path, good, (1, ""), credential_output(token="t2"))
    async with new_client(server, plugin.user(), clock, tmp_path / "config") as api:
        await get(api)
        clock.elapsed_s = 95
        await get(api, 2)  # it fails, once
        assert len(plugin.invocations()) == 2
        clock.elapsed_s = 101
        with pytest.raises(CredentialsUnavailable, match="exit code 1"):
            await get(api)
        clock.elapsed_s = 106
        await get(api)

    assert sent_tokens(server) == ["t1"] * 3 + ["t2"]
    assert len(plugin.invocations()) == 3


async def test_cancelling_one_waiter_does_not_affect_others(
    server: FakeServer, clock: ManualClock, tmp_path: Path
) -> None:
    plugin = FakePlugin(tmp_path, credential_output(token="t1"))
    async with new_client(server, plugin.user(), clock, tmp_path / "config") as api:
        first, second = (asyncio.create_task(get(api)) for _ in range(2))
        await asyncio.sleep(0)
        first.cancel()
        await second

    assert first.cancelled()
    assert len(plugin.invocations()) == 1


def slow_program(directory: Path) -> tuple[Path, Path]:
    """Write a plugin that waits for a child; both keep a FIFO open while they live."""
    program, alive = directory / "slow", directory / "alive"
    os.mkfifo(alive)
    program.write_text(f"#!/bin/sh\nexec 3>{alive}\nsleep 1000 &\necho yes >&3\nwait\n")
    program.chmod(0o755)
    return program, alive


async def test_close_kills_plugin_and_its_children(
    server: FakeServer, clock: ManualClock, tmp_path: Path
) -> None:
    program, alive = slow_program(tmp_path)
    user = FakePlugin(tmp_path / "x").user(command=str(program))
    api = new_client(server, user, clock, tmp_path / "config")
    request = asyncio.create_task(get(api))
    with await asyncio.to_thread(alive.open) as fifo:
        assert await asyncio.to_thread(fifo.readline) == "yes\n"
        await api.close()

        assert await asyncio.to_thread(fifo.read) == ""  # EOF once all writers have exited

    with pytest.raises(CredentialsUnavailable, match="closed"):
        await request


async def test_cancellation_during_startup_kills_plugin_and_children(
    tmp_path: Path,
) -> None:
    program, alive = slow_program(tmp_path)
    user = FakePlugin(tmp_path / "x").user(command=str(program))
    config = load_file(write(tmp_path / "config", kubeconfig(user)))
    assert isinstance(config.auth, ExecAuth)
    before = child_pids()
    fetch = asyncio.ensure_future(exec_plugin.new_fetcher(config.auth, {}, lambda: False)())
    for _ in range(100):
        await asyncio.sleep(0)
        if child_pids() != before:
            break
    # The loop is blocked, so it has not yet noticed that the plugin started.
    with alive.open() as fifo:
        assert fifo.readline() == "yes\n"
        fetch.cancel()
        await asyncio.wait({fetch})

        assert await asyncio.to_thread(fifo.read) == ""

    assert fetch.cancelled()


async def test_plugin_is_killed_on_timeout(tmp_path: Path) -> None:
    program, alive = slow_program(tmp_path)
    user = FakePlugin(tmp_path / "x").user(command=str(program))
    config = load_file(write(tmp_path / "config", kubeconfig(user)))
    assert isinstance(config.auth, ExecAuth)
    fetch = exec_plugin.new_fetcher(config.auth, {}, lambda: False, timeout_s=0.05)
    fifo = os.open(alive, os.O_RDONLY | os.O_NONBLOCK)
    try:
        with pytest.raises(AuthError, match=r"timed out after 0\.05 s; run it manually"):
            await fetch()

        os.set_blocking(fifo, True)
        while await asyncio.to_thread(os.read, fifo, 100):
            pass  # EOF once all writers have exited
    finally:
        os.close(fifo)


def child_pids() -> str:
    """Return the PIDs of this thread's child processes."""
    return Path(f"/proc/self/task/{threading.get_native_id()}/children").read_text()
