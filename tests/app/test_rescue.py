"""``unmoor rescue`` as a person runs it: a process against a server on the loopback interface."""

import asyncio
import json
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.app import loopback
from tests.app.loopback import UNMOOR, Cluster
from tests.app.test_drain import drain
from unmoor.model import names
from unmoor.model.kinds import NODES
from unmoor.model.moment import rfc3339


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    async with loopback.cluster(tmp_path) as built:
        await built.api.create(NODES.ref("a"), {"metadata": {"name": "a"}})
        await report(built, "Unknown")
        yield built


async def report(cluster: Cluster, status: str) -> None:
    now = rfc3339(cluster.clock.now().wall)
    ready = {"type": "Ready", "status": status, "lastTransitionTime": now}
    await cluster.api.patch(
        NODES.ref("a"), {"status": {"conditions": [ready]}}, subresource="status"
    )


async def rescue(
    cluster: Cluster, *args: str, stdin: int = asyncio.subprocess.DEVNULL
) -> tuple[int | None, str]:
    given = ("rescue", "node/a", "--kubeconfig", str(cluster.kubeconfig), *args)
    process = await asyncio.create_subprocess_exec(
        UNMOOR, *given, stdin=stdin, stdout=asyncio.subprocess.PIPE
    )
    out, _ = await process.communicate()
    return process.returncode, out.decode()


def is_tainted(cluster: Cluster) -> bool:
    return names.OUT_OF_SERVICE in str(cluster.server.get(NODES.ref("a"))["spec"])


async def test_with_nobody_to_ask_it_refuses_and_says_what_to_give(cluster: Cluster) -> None:
    code, out = await rescue(cluster, "-o", "json")

    said = json.loads(out)
    assert (code, said["state"]) == (1, "refused")
    assert [one["result"] for one in said["checks"]] == ["ok", "ok", "failed"]
    assert "--fencing" in said["checks"][-1]["detail"]
    assert not is_tainted(cluster)


async def test_a_refusal_gives_its_reason_once(
    cluster: Cluster, capfd: pytest.CaptureFixture[str]
) -> None:
    _, out = await rescue(cluster)

    assert out.endswith("failed   powered-off\n")
    assert capfd.readouterr().err.count("give --cloud or --fencing") == 1


async def test_it_taints_on_a_plugins_word_and_offers_the_removal(
    cluster: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "bmc").write_text("#!/bin/sh\necho off\n")
    (tmp_path / "bmc").chmod(0o755)
    keyboard, terminal = os.openpty()
    os.write(keyboard, b"y\n")
    try:
        code, out = await rescue(cluster, "--fencing", f"exec:{tmp_path}/bmc", stdin=terminal)
        assert (code, is_tainted(cluster), "Remove it now?" in out) == (0, True, False)
        assert "ok       powered-off       the fencing plug-in reports the power as off" in out

        await report(cluster, "True")
        code, out = await rescue(cluster, stdin=terminal)
        assert (code, is_tainted(cluster), "Remove it now?" in out) == (0, False, True)
    finally:
        os.close(keyboard)
        os.close(terminal)


async def test_a_plugin_that_prints_something_else_is_told_what_to_print(
    cluster: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "bmc").write_text("#!/bin/sh\necho Chassis Power is off\n")
    (tmp_path / "bmc").chmod(0o755)

    code, out = await rescue(cluster, "--fencing", f"exec:{tmp_path}/bmc", "-o", "json")

    assert (code, is_tainted(cluster)) == (1, False)
    assert "printed 'Chassis Power is off', but must print only off, on or unknown" in out


@pytest.mark.parametrize("more", [(), ("--dry-run",)])
@pytest.mark.slow
async def test_a_drain_of_a_lost_node_points_to_the_rescue(
    cluster: Cluster, more: tuple[str, ...]
) -> None:
    _, lines, _ = await drain(cluster, "a", *more)

    assert any("stay Terminating" in one and "unmoor rescue node/a" in one for one in lines)
