"""The commands without the libraries that are installed only on some platforms, as on a Mac."""

import asyncio
import json
import subprocess

import pytest

from tests.support import devices
from tests.support.app.kubectl_dumps import encode_list, node, pod
from tests.support.app.loopback_cluster import UNMOOR
from tests.support.app.run import TIMEOUT_S, ControllerProcess
from tests.support.sim.sim_up import start_sim
from unmoor.model import kinds
from unmoor.runtime.clock import SystemClock
from unmoor.sim import kubectl_drain

pytestmark = pytest.mark.slow

EXTRA = "`unmoor[cel]`"


@pytest.fixture(autouse=True)
def hide_libraries(tmp_path, monkeypatch):
    hide = "import sys\nsys.modules['cel'] = sys.modules['dbus_fast'] = None\n"
    (tmp_path / "sitecustomize.py").write_text(hide)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))


def run(*args, stdin=""):
    command = [UNMOOR, *args]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("line", ["demo -o json", "plan --sample", "agent --help"])
def test_a_command_without_expressions_works(line):
    result = run(*line.split())

    assert result.returncode == 0, result.stderr


def test_a_plan_that_needs_a_device_selector_names_the_extra():
    pending = pod("train", "")
    pending["spec"] |= {"resourceClaims": devices.POD_CLAIMS}
    items = (devices.device_class(), devices.claim_template(), devices.resource_slice("a"))

    result = run("plan", "--from=-", stdin=encode_list(node("a"), pending, *items).decode())

    assert (result.returncode, result.stdout) == (1, "")
    assert EXTRA in result.stderr.splitlines()[-1]
    assert "Traceback" not in result.stderr


async def test_the_simulator_protects_a_drain_and_says_what_it_skips(tmp_path):
    args = ("--mode=webhook", "--speed=20")
    async with start_sim(tmp_path / "kubeconfig", *args, api_version=None) as cluster:
        await kubectl_drain.drain(cluster.api, SystemClock(), "node-1")
        [new] = await cluster.list_all(kinds.PODS)
        assert await cluster.stop() == 0

    assert new["spec"]["nodeName"] == "node-2"
    [warning] = cluster.stderr.splitlines()
    assert "the CEL rules of CRDs are not enforced" in warning
    assert EXTRA in warning


async def test_the_controller_runs_beside_the_simulated_karpenter(tmp_path):
    kubeconfig = tmp_path / "kubeconfig"
    async with start_sim(kubeconfig, "--mode=beside", api_version=None):
        process = await asyncio.create_subprocess_exec(
            *(UNMOOR, "run", "--mode=beside", "--observe", f"--kubeconfig={kubeconfig}"),
            *("--namespace=default", "--output=json", "--address=127.0.0.1"),
            *("--metrics-port=0", "--health-port=0"),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        unmoor = ControllerProcess(process)
        try:
            unmoor.ports = json.loads(await asyncio.wait_for(process.stdout.readline(), TIMEOUT_S))
            await unmoor.wait_for_log("created disruption")
        finally:
            code = await unmoor.stop()

    assert code == 0
