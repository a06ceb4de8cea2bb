"""Each kind of fencing plug-in keeps the port's promises, also when its own code does not."""

from __future__ import annotations

import asyncio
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
UNBLOCK = threading.Event()


class FromFile:
    """As the program does, it reports what the file named by the provider id holds."""

    async def power_state(self, target: FencingTarget) -> str:
        if target.name == "hangs":
            await asyncio.Event().wait()
        if target.name == "blocks":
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


async def test_it_reports_the_state_of_the_moment(plugin: str, tmp_path: Path) -> None:
    port, file = fencing.load(plugin), tmp_path / "state"
    for state in PowerState:
        file.write_text(state)

        assert await port.power_state(FencingTarget("a", "1", str(file))) is state


@pytest.mark.parametrize(
    ("node", "says"), [("fails", "off"), ("exits", "off"), ("a", ""), ("a", "not off")]
)
async def test_a_failure_is_never_off(plugin: str, tmp_path: Path, node: str, says: str) -> None:
    (tmp_path / "state").write_text(says)

    with pytest.raises(CloudError):
        await fencing.load(plugin).power_state(FencingTarget(node, "1", f"{tmp_path}/state"))


async def test_one_that_hangs_is_given_up(plugin: str) -> None:
    with pytest.raises(Unreachable):
        await fencing.load(plugin, timeout_s=0.1).power_state(FencingTarget("hangs", "1", ""))


@pytest.mark.parametrize(
    "name", ["nobody", "exec:/nowhere", "no.such:thing", "builtins:object", "sys:exit"]
)
def test_what_is_no_plugin_is_refused_by_name(name: str) -> None:
    with pytest.raises(fencing.PluginError, match=name.removeprefix("exec:")):
        fencing.load(name)


async def test_one_that_blocks_holds_up_only_its_own_node(tmp_path: Path) -> None:
    (tmp_path / "state").write_text("off")
    port = fencing.load(f"{__name__}:FromFile")
    stuck, other = (FencingTarget(name, name, f"{tmp_path}/state") for name in ("blocks", "a"))
    UNBLOCK.clear()
    first = asyncio.create_task(port.power_state(stuck))

    assert await port.power_state(other) is PowerState.OFF
    with pytest.raises(Unreachable, match="has not returned"):
        await port.power_state(stuck)
    UNBLOCK.set()
    assert await first is PowerState.OFF


@pytest.mark.parametrize("plugin", ["program"], indirect=True)
@pytest.mark.parametrize("stream", ["1", "2"])
async def test_a_program_that_prints_without_end_is_killed(plugin: str, stream: str) -> None:
    with pytest.raises(CloudError, match="printed over"):
        await fencing.load(plugin).power_state(FencingTarget("floods", "1", stream))
