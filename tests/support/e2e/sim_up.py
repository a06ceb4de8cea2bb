"""Shared setup for the sim up tests."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.controlplane import binaries_or_skip
from tests.support.e2e.deployment import UNMOOR
from tests.support.real_time import TIMEOUT_S, eventually


class SimCluster:
    """A simulated cluster with a kubectl for it."""

    def __init__(self, process: subprocess.Popen[str], kubeconfig: Path) -> None:
        self.process = process
        self._env = {"KUBECONFIG": str(kubeconfig), "HOME": str(kubeconfig.parent)}
        self._kubectl = binaries_or_skip() / "kubectl"

    def kubectl(self, *args: str) -> str:
        result = subprocess.run(
            [self._kubectl, *args],
            env=self._env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_S,
        )
        assert result.returncode == 0, f"kubectl {' '.join(args)}: {result.stderr}"
        return result.stdout

    def get(self, *args: str) -> list[dict[str, Any]]:
        items: list[dict[str, Any]] = json.loads(self.kubectl("get", *args, "-o=json"))["items"]
        return items

    @contextmanager
    def watching(self, *args: str) -> Iterator[subprocess.Popen[str]]:
        """Start ``kubectl get --watch`` and wait for its first line."""
        with subprocess.Popen(
            [self._kubectl, "get", *args, "--watch"],
            env=self._env,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as watch:
            assert watch.stdout is not None
            watch.stdout.readline()
            yield watch
            watch.kill()


@contextmanager
def start_sim(directory: Path, *args: str, stdin: str = "") -> Iterator[SimCluster]:
    """Start a cluster at speed 10 on a free port, on v1 unless ``args`` choose the version."""
    if not any(arg.startswith(("--api", "--load")) for arg in args):
        args = ("--api=v1", *args)
    directory.mkdir()
    kubeconfig = directory / "kubeconfig"
    with (directory / "log").open("w") as log:
        process = subprocess.Popen(
            [UNMOOR, "sim", "up", "--port=0", "--speed=10", f"--kubeconfig={kubeconfig}", *args],
            env={**os.environ, "HOME": str(directory)},
            stdin=subprocess.PIPE,
            stdout=log,
            text=True,
        )
    try:
        assert process.stdin is not None
        process.stdin.write(stdin)
        process.stdin.close()
        eventually("kubeconfig", lambda: kubeconfig.exists() and kubeconfig.stat().st_size)
        yield SimCluster(process, kubeconfig)
        process.terminate()
        assert process.wait(TIMEOUT_S) == 0
        assert not kubeconfig.exists()
    finally:
        process.kill()
        process.wait()
