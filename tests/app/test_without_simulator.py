"""The controller, `plan` and the agent run without importing the simulator.

`make imports` checks import statements. These tests also see modules that are imported by name.
"""

import asyncio
import re
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.app.loopback_cluster import UNMOOR, LoopbackCluster, serve_cluster
from tests.support.app.run import run_controller
from tests.support.real_time import wait_until
from unmoor.model.core.meta import Ref

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def log_imports(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONVERBOSE", "1")


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[LoopbackCluster]:
    async with serve_cluster(tmp_path, "v1") as served:
        await served.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
        yield served


def list_imported(stderr: str) -> set[str]:
    """Importing a module also imports its packages, so `unmoor.sim` stands for all of them."""
    return set(re.findall(r"^import '([\w.]+)'", stderr, re.MULTILINE))


async def test_controller_leads_without_the_simulator(cluster: LoopbackCluster) -> None:
    async with run_controller(cluster) as controller:
        await controller.wait_for_log("leading")
        await controller.stop()

    imported = list_imported("\n".join(controller.messages()))
    assert "unmoor.lifecycle.disruption.controller" in imported
    assert "unmoor.sim" not in imported


def test_plan_runs_without_the_simulator() -> None:
    done = subprocess.run([UNMOOR, "plan", "--sample"], capture_output=True, text=True, check=True)

    imported = list_imported(done.stderr)
    assert "unmoor.analysis.plan.planner" in imported
    assert "unmoor.sim" not in imported


async def test_agent_runs_without_the_simulator(
    cluster: LoopbackCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The bus does not exist, so the agent runs until it has tried to reach logind."""
    monkeypatch.setenv("DBUS_SYSTEM_BUS_ADDRESS", f"unix:path={tmp_path}/bus")
    await cluster.create_node("a")
    config, log = tmp_path / "kubelet.yaml", tmp_path / "agent.log"
    config.write_text("shutdownGracePeriod: 30s")
    with log.open("w") as output:
        agent = await asyncio.create_subprocess_exec(
            *(UNMOOR, "agent", "--node-name=a", f"--config={config}", f"--host-root={tmp_path}"),
            *(f"--kubeconfig={cluster.kubeconfig}", "--address=127.0.0.1", "--metrics-port=0"),
            stdout=output,
            stderr=output,
        )
    try:
        await wait_until(
            "an attempt to connect", lambda: "cannot connect to the system bus" in log.read_text()
        )
    finally:
        agent.terminate()
        await agent.wait()

    imported = list_imported(log.read_text())
    assert "unmoor.runtime.shutdown.driver" in imported
    assert "unmoor.sim" not in imported
