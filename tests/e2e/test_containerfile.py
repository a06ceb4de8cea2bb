"""The Containerfile's steps, without a container engine. pip uses the configured package index."""

import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support.app.loopback_cluster import serve_cluster
from tests.support.app.run import TIMEOUT_S, ControllerProcess

ROOT = Path(__file__).parents[2]
IS_ROOT = os.getuid() == 0

pytestmark = pytest.mark.e2e


def read_instructions(root):
    """Yield the instructions and their arguments, with paths moved below `root`.

    The stage that installs the compilers for arm64 is left out, since it would change this machine.
    """
    text = (ROOT / "Containerfile").read_text().replace("\\\n", "")
    text, count = re.subn(r"(?ms)^FROM \S+ AS tools-arm64$.*?(?=^FROM)", "", text)
    assert count == 1
    for name, argument in re.findall(r"(?m)^([A-Z]+) (.*)", text):
        yield name, re.sub(r"(?<![\w.])/(?=opt/|src)", f"{root}/", argument)


def copy(argument, directory):
    *sources, target = argument.split()
    for source in sources:
        assert f"!{source}" in (ROOT / ".dockerignore").read_text().split()
        if (ROOT / source).is_dir():
            ignore = shutil.ignore_patterns("__pycache__")
            shutil.copytree(ROOT / source, directory / target, ignore=ignore)
        else:
            shutil.copy(ROOT / source, directory / target)


@pytest.fixture
def image():
    """A directory that holds what the last stage copies, and that stage's instructions."""
    # The image's user cannot enter tmp_path, and must be able to run this Python.
    python = Path(sys.executable).resolve()
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        root.chmod(0o755)
        (root / "bin").mkdir()
        (root / "bin/python").symlink_to(python)
        (root / "bin/pip").symlink_to(Path(sys.executable).with_name("pip"))
        env = {**os.environ, "PATH": f"{root}/bin:{os.environ['PATH']}"}
        stage, directory = {}, root
        for instruction, argument in read_instructions(root):
            stage = {} if instruction == "FROM" else stage | {instruction: argument}
            if instruction == "WORKDIR":
                (directory := Path(argument)).mkdir()
            elif instruction == "RUN":
                command = ["sh", "-c", argument]
                subprocess.run(command, cwd=directory, env=env, umask=0o022, check=True)
            elif instruction == "COPY" and not argument.startswith("--from"):
                copy(argument, directory)
        _, source, target = stage["COPY"].split()
        assert source == target, "a virtual environment cannot be moved"
        for path in {directory, *(root / "opt").iterdir()} - {Path(source)}:
            shutil.rmtree(path)
        yield root, stage


async def test_installed_controller_launches_a_node_without_root(image):
    root, stage = image
    user, group = map(int, stage["USER"].split(":"))
    assert user != 0
    async with serve_cluster(root) as cluster:
        cluster.kubeconfig.chmod(0o644)
        await cluster.create_node_claim("m1", cluster_name="shop")
        process = await asyncio.create_subprocess_exec(
            *json.loads(stage["ENTRYPOINT"]),
            *("run", f"--kubeconfig={cluster.kubeconfig}", "--namespace=default"),
            *("--cluster-name=shop", "--cloud=simulated", "--output=json", "--log-level=debug"),
            *("--address=127.0.0.1", "--metrics-port=0", "--health-port=0"),
            cwd=root,
            env={"HOME": str(root / "missing")},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            **({"user": user, "group": group, "extra_groups": []} if IS_ROOT else {}),
        )
        unmoor = ControllerProcess(process)
        try:
            unmoor.ports = json.loads(await asyncio.wait_for(process.stdout.readline(), TIMEOUT_S))
            await unmoor.wait_for_log("machine initialized")
            assert (await asyncio.to_thread(os.stat, f"/proc/{process.pid}")).st_uid != 0
            assert await unmoor.get("health_port", "/readyz") == (200, "ok\n")
            _, metrics = await unmoor.get("metrics_port", "/metrics")
        finally:
            code = await unmoor.stop()

    assert code == 0
    assert "\nunmoor_leader 1.0\n" in metrics
