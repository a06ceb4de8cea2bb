"""The controller and the agent as processes: signals during startup, imports and the JSON log."""

import asyncio
import json
import os
import signal
import socket
from asyncio.subprocess import DEVNULL, PIPE, STDOUT
from contextlib import asynccontextmanager

import pytest

from tests.support.app import loopback_cluster
from tests.support.app.loopback_cluster import UNMOOR
from tests.support.tools import skip_or_fail
from unmoor.app import startup
from unmoor.model.core.meta import Ref

pytestmark = pytest.mark.slow

STOPPED = "stopped by a signal during startup"
AS_PID_1 = ("unshare", "--map-root-user", "--pid", "--kill-child")
RUN = ("run", "--address=127.0.0.1", "--metrics-port=0", "--health-port=0")
SIGNAL_AT_IMPORT = """
import os, signal, sys

def send(event, args):
    if event == "import" and args[0] == {module!r}:
        os.kill(os.getpid(), signal.{name})

sys.addaudithook(send)
"""


@pytest.fixture
async def cluster(tmp_path):
    async with loopback_cluster.serve_cluster(tmp_path) as served:
        await served.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
        yield served


@pytest.fixture
def start(cluster, tmp_path):
    """Starts unmoor with one pipe for both streams. Modules in `tmp_path` come first."""

    @asynccontextmanager
    async def started(*args, wrapper=(), stderr=STDOUT, **env):
        env |= {"PYTHONPATH": str(tmp_path), "DBUS_SYSTEM_BUS_ADDRESS": f"unix:path={tmp_path}/bus"}
        process = await asyncio.create_subprocess_exec(
            *(*wrapper, UNMOOR, f"--kubeconfig={cluster.kubeconfig}", *args),
            env=os.environ | env,
            stdout=PIPE,
            stderr=stderr,
        )
        try:
            yield process
        finally:
            if process.returncode is None:
                process.kill()
            await process.communicate()

    return started


async def read_log(process):
    return [json.loads(line) async for line in process.stdout]


async def read_until(stream, prefix):
    """Return the first line with such a message. Every line before it must be JSON too."""
    async for line in stream:
        if (entry := json.loads(line))["message"].startswith(prefix):
            return entry
    pytest.fail(f"the process ended without logging {prefix!r}")


@pytest.mark.parametrize(
    ("command", "module", "name"),
    [
        ("run", "click", "SIGTERM"),
        ("run", "aiohttp", "SIGINT"),
        ("run", "numpy", "SIGTERM"),
        ("agent", "click", "SIGTERM"),
        ("agent", "dbus_fast", "SIGTERM"),
    ],
)
async def test_signal_during_imports_stops_pid_1(cluster, start, tmp_path, command, module, name):
    probe = await asyncio.create_subprocess_exec(*AS_PID_1, "true")
    if await probe.wait():
        skip_or_fail("permission to create namespaces", "allow user namespaces")
    (tmp_path / "sitecustomize.py").write_text(SIGNAL_AT_IMPORT.format(module=module, name=name))
    args = RUN if command == "run" else (command, "--metrics-port=0", f"--host-root={tmp_path}")

    async with start(*args, wrapper=AS_PID_1) as process:
        first = json.loads(await process.stdout.readline())
        assert (first["level"], first["message"]) == ("info", STOPPED)
        assert (await read_log(process), await process.wait()) == ([], 0)

    assert not cluster.server.store.tables["Lease"].objects


async def test_signal_while_waiting_for_setup_is_logged_in_the_chosen_format(cluster, start):
    cluster.unserved_kinds |= {"Disruption"}

    async with start(*RUN, "--wait-for-setup", "--log-format", "text") as process:
        assert b"cannot start yet" in await process.stdout.readline()
        process.terminate()
        [line] = (await process.stdout.read()).decode().splitlines()
        assert (line.partition(" ")[2], await process.wait()) == (f"info    {STOPPED}", 0)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("/bin/kubectl-unmoor --context drain --kubeconfig=a run", True),
        ("unmoor --context run drain run", False),
        ("unmoor agent --uninstall", False),
        ("unmoor", False),
        ("another-program run", False),
    ],
)
def test_only_services_treat_a_signal_as_success(line, expected):
    assert startup._starts_service(line.split()) is expected


@pytest.mark.parametrize(
    ("module", "advice"), [("numpy", "Read this advice.\n\n"), ("cel", ""), ("aiohttp", "")]
)
async def test_library_that_cannot_be_loaded_fails_the_startup(
    cluster, start, tmp_path, module, advice
):
    cause = "libstdc++.so.6: cannot open shared object file"
    (tmp_path / f"{module}.py").write_text(f"raise ImportError({advice + cause + '\n'!r})")

    async with start(*RUN) as process:
        last = json.loads(await process.stdout.readline())
        assert last["error"].startswith(f"cannot import a required library ({cause}): install")
        assert (await read_log(process), await process.wait()) == ([], 1)

    assert not cluster.server.store.tables["Lease"].objects


async def test_collected_log_has_only_json_lines(start):
    async with start(*RUN) as process:
        ports = await read_until(process.stdout, "metrics on port")
        # The HTTP server library logs this malformed request with a traceback.
        with socket.create_connection(("127.0.0.1", ports["health_port"])) as client:
            client.sendall(b"GET /healthz HTTP/1.1\r\nContent-Length: many\r\n\r\n")
            assert (await read_until(process.stdout, "library message"))[
                "logger"
            ] == "aiohttp.server"
        process.send_signal(signal.SIGTERM)

        assert (await read_log(process))[-1]["message"] == "stopped"


async def test_agent_logs_its_fatal_error_as_json(start, tmp_path):
    async with start("agent", f"--config={tmp_path}/missing.yaml") as process:
        [last] = await read_log(process)

        assert (last["message"], await process.wait()) == ("exiting", 1)
        assert "missing.yaml" in last["error"]


async def test_ports_are_printed_as_text_if_stdout_is_not_in_the_log(start, monkeypatch):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)

    async with start(*RUN, stderr=DEVNULL) as process:
        assert (await process.stdout.readline()).startswith(b"metrics on port ")


async def test_nothing_is_printed_as_text_in_a_pod(start):
    async with start(*RUN, stderr=PIPE, KUBERNETES_SERVICE_HOST="127.0.0.1") as process:
        await read_until(process.stderr, "metrics on port")
        process.terminate()

        assert await process.stdout.read() == b""
