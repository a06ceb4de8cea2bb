"""Every kind of fencing plug-in meets the port's contract, even if it misbehaves."""

import asyncio
import gc
import sys
import threading
from pathlib import Path

import pytest

from unmoor.cloud import fencing
from unmoor.model.fencing import FencingTarget, PowerState
from unmoor.runtime.ports import CloudError, Unreachable

PROGRAM = """#!/bin/sh
case "$1" in
  hangs) sleep 600;; fails|exits) echo off; exit 3;; floods) echo off; yes "" >&"$2";; *) cat "$2";;
esac
"""
BLOCKED, UNBLOCK = threading.Event(), threading.Event()


class FromFile:
    """Like the program, reports the contents of the file named by the provider ID."""

    async def power_state(self, target: FencingTarget) -> str:
        if target.name == "hangs":
            await asyncio.Event().wait()
        if target.name == "blocks":
            BLOCKED.set()
            UNBLOCK.wait()
        if target.name == "exits":
            sys.exit(3)
        if target.name == "fails":
            raise KeyError(target.name)
        return await asyncio.to_thread(Path(target.provider_id).read_text)


@pytest.fixture(params=["program", "module", "entry point"])
def plugin(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    factory = "tests.contract.test_fencing_port:FromFile"
    if request.param == "program":
        (tmp_path / "bmc").write_text(PROGRAM)
        (tmp_path / "bmc").chmod(0o755)
        return f"exec:{tmp_path}/bmc"
    if request.param == "module":
        return factory
    package = tmp_path / "bmc-1.dist-info"
    package.mkdir()
    (package / "METADATA").write_text("Name: bmc\nVersion: 1\n")
    (package / "entry_points.txt").write_text(f"[unmoor.fencing]\nbmc = {factory}\n")
    monkeypatch.syspath_prepend(tmp_path)
    return "bmc"


async def test_reports_current_power_state(plugin: str, tmp_path: Path) -> None:
    port, file = fencing.load(plugin), tmp_path / "state"
    for state in PowerState:
        file.write_text(state)

        assert await port.power_state(FencingTarget("a", "1", str(file))) is state


@pytest.mark.parametrize(
    ("node", "output"), [("fails", "off"), ("exits", "off"), ("a", ""), ("a", "not off")]
)
async def test_failure_is_never_reported_as_off(
    plugin: str, tmp_path: Path, node: str, output: str
) -> None:
    (tmp_path / "state").write_text(output)

    with pytest.raises(CloudError):
        await fencing.load(plugin).power_state(FencingTarget(node, "1", f"{tmp_path}/state"))


async def test_hanging_plugin_times_out(plugin: str) -> None:
    with pytest.raises(Unreachable):
        await fencing.load(plugin, timeout_s=0.1).power_state(FencingTarget("hangs", "1", ""))


@pytest.mark.parametrize(
    "name", ["nonexistent", "exec:/nowhere", "no.such:thing", "builtins:object", "sys:exit"]
)
def test_invalid_plugin_error_names_it(name: str) -> None:
    with pytest.raises(fencing.PluginError, match=name.removeprefix("exec:")):
        fencing.load(name)


async def test_blocking_plugin_affects_only_its_node(tmp_path: Path) -> None:
    (tmp_path / "state").write_text("off")
    port = fencing.load(f"{__name__}:FromFile")
    stuck, other = (FencingTarget(name, name, f"{tmp_path}/state") for name in ("blocks", "a"))
    BLOCKED.clear()
    UNBLOCK.clear()
    first = asyncio.create_task(port.power_state(stuck))
    assert await asyncio.to_thread(BLOCKED.wait, 20)

    assert await port.power_state(other) is PowerState.OFF
    with pytest.raises(Unreachable, match="has not returned"):
        await port.power_state(stuck)
    UNBLOCK.set()
    assert await first is PowerState.OFF


async def test_call_that_timed_out_keeps_its_node_busy(tmp_path: Path) -> None:
    """The caller has given up, but the thread still runs, so no second one may start."""
    (tmp_path / "state").write_text("off")
    port = fencing.load(f"{__name__}:FromFile", timeout_s=0.1)
    stuck = FencingTarget("blocks", "1", f"{tmp_path}/state")
    UNBLOCK.clear()
    with pytest.raises(Unreachable, match="timed out"):
        await port.power_state(stuck)
    gc.collect()

    with pytest.raises(Unreachable, match="has not returned"):
        await port.power_state(stuck)
    UNBLOCK.set()


@pytest.mark.parametrize("plugin", ["program"], indirect=True)
@pytest.mark.parametrize("stream", ["1", "2"])
async def test_program_with_endless_output_is_killed(plugin: str, stream: str) -> None:
    with pytest.raises(CloudError, match="printed over"):
        await fencing.load(plugin).power_state(FencingTarget("floods", "1", stream))
