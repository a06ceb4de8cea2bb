"""``unmoor rescue`` as a subprocess against a loopback API server."""

import asyncio
import json
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.app import loopback_cluster
from tests.support.app.drain import drain
from tests.support.app.loopback_cluster import UNMOOR, LoopbackCluster
from unmoor.model import names
from unmoor.model.kinds import NODES
from unmoor.model.moment import rfc3339


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[LoopbackCluster]:
    async with loopback_cluster.serve_cluster(tmp_path) as served:
        await served.api.create(NODES.ref("a"), {"metadata": {"name": "a"}})
        await set_ready_status(served, "Unknown")
        yield served


async def set_ready_status(cluster: LoopbackCluster, status: str) -> None:
    now = rfc3339(cluster.clock.now().wall)
    ready = {"type": "Ready", "status": status, "lastTransitionTime": now}
    await cluster.api.patch(
        NODES.ref("a"), {"status": {"conditions": [ready]}}, subresource="status"
    )


async def rescue(
    cluster: LoopbackCluster, *args: str, stdin: int = asyncio.subprocess.DEVNULL
) -> tuple[int | None, str]:
    argv = ("rescue", "node/a", "--kubeconfig", str(cluster.kubeconfig), *args)
    process = await asyncio.create_subprocess_exec(
        UNMOOR, *argv, stdin=stdin, stdout=asyncio.subprocess.PIPE
    )
    out, _ = await process.communicate()
    return process.returncode, out.decode()


def is_tainted(cluster: LoopbackCluster) -> bool:
    return names.OUT_OF_SERVICE in str(cluster.server.get(NODES.ref("a"))["spec"])


async def test_rescue_without_power_source_is_refused_with_remedy(cluster: LoopbackCluster) -> None:
    code, out = await rescue(cluster, "-o", "json")

    summary = json.loads(out)
    assert (code, summary["state"]) == (1, "refused")
    assert [check["result"] for check in summary["checks"]] == ["ok", "ok", "failed"]
    assert "--fencing" in summary["checks"][-1]["detail"]
    assert not is_tainted(cluster)


async def test_refusal_reason_is_printed_once(
    cluster: LoopbackCluster, capfd: pytest.CaptureFixture[str]
) -> None:
    _, out = await rescue(cluster)

    assert out.endswith("failed   powered-off\n")
    assert capfd.readouterr().err.count("use --cloud or --fencing") == 1


async def test_fencing_plugin_confirmation_taints_and_recovery_offers_removal(
    cluster: LoopbackCluster, tmp_path: Path
) -> None:
    (tmp_path / "bmc").write_text("#!/bin/sh\necho off\n")
    (tmp_path / "bmc").chmod(0o755)
    keyboard, terminal = os.openpty()
    os.write(keyboard, b"y\n")
    try:
        code, out = await rescue(cluster, "--fencing", f"exec:{tmp_path}/bmc", stdin=terminal)
        assert (code, is_tainted(cluster), "Remove it now?" in out) == (0, True, False)
        assert "ok       powered-off       the fencing plug-in reports the power as off" in out

        await set_ready_status(cluster, "True")
        code, out = await rescue(cluster, stdin=terminal)
        assert (code, is_tainted(cluster), "Remove it now?" in out) == (0, False, True)
    finally:
        os.close(keyboard)
        os.close(terminal)


async def test_a_terminal_gets_lines_that_fit_its_width(
    cluster: LoopbackCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "40")
    screen, terminal = os.openpty()
    try:
        argv = ("rescue", "node/a", "--kubeconfig", str(cluster.kubeconfig))
        await (await asyncio.create_subprocess_exec(UNMOOR, *argv, stdout=terminal)).wait()
        os.set_blocking(screen, False)
        lines = os.read(screen, 4096).decode().splitlines()
    finally:
        os.close(screen)
        os.close(terminal)

    assert len(lines) > 3
    assert max(map(len, lines)) <= 40


async def test_unexpected_plugin_output_is_explained(
    cluster: LoopbackCluster, tmp_path: Path
) -> None:
    (tmp_path / "bmc").write_text("#!/bin/sh\necho Chassis Power is off\n")
    (tmp_path / "bmc").chmod(0o755)

    code, out = await rescue(cluster, "--fencing", f"exec:{tmp_path}/bmc", "-o", "json")

    assert (code, is_tainted(cluster)) == (1, False)
    assert "printed 'Chassis Power is off', but must print only off, on or unknown" in out


@pytest.mark.parametrize("flags", [(), ("--dry-run",)])
@pytest.mark.slow
async def test_drain_of_lost_node_suggests_rescue(
    cluster: LoopbackCluster, flags: tuple[str, ...]
) -> None:
    _, lines, _ = await drain(cluster, "a", *flags)

    assert any("stay Terminating" in line and "unmoor rescue node/a" in line for line in lines)
