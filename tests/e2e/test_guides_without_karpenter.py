"""Runs the blocks of the guides that need a simulated cluster or a signer."""

import os
import subprocess

import pytest

from hack.docs import tutorial
from tests.support import controlplane
from tests.support.docs import guides
from tests.tidy import tree

TIMEOUT_S = 1800
"""Only detects a hang."""

pytestmark = pytest.mark.e2e


def run(commands, environment):
    tutorial.run_blocks([tutorial.Block("", commands, ())], environment, TIMEOUT_S)


@pytest.mark.timeout(TIMEOUT_S)
def test_the_tour_runs_and_prints_what_it_shows(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    controlplane.binaries_or_skip()  # for kubectl

    assert tutorial.run_tutorial(tree.ROOT / guides.TOUR) == 17


def test_agent_credentials_authenticate_as_the_agent(tmp_path, capsys):
    [block] = guides.find_blocks("docs/without-karpenter/agent.md", guides.SIGNS)
    key, certificate = tmp_path / "ca.key", tmp_path / "ca.crt"
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=clients"]
    subprocess.run([*request, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    flags = {
        "kube-apiserver": (f"--client-ca-file={certificate}",),
        "kube-controller-manager": (
            f"--cluster-signing-cert-file={certificate}",
            f"--cluster-signing-key-file={key}",
        ),
    }
    path = f"{controlplane.binaries_or_skip()}{os.pathsep}{os.environ['PATH']}"
    (tmp_path / "plane").mkdir()

    with controlplane.ControlPlane(directory=tmp_path / "plane", extra_args=flags) as plane:
        run(
            f"cd {tmp_path}\n{block.commands}kubectl --kubeconfig agent.kubeconfig auth whoami",
            {"PATH": path, "HOME": str(tmp_path), "KUBECONFIG": str(plane.kubeconfig)},
        )

    assert "unmoor:agent:worker-1" in capsys.readouterr().out
