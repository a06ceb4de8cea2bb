"""Runs the README's commands on ``unmoor sim up --mode beside``, and those that it suggests."""

import pytest

from tests.support.docs import guides
from tests.support.docs.guide_shell import run_in_bash
from tests.support.e2e.sim_up import start_sim

pytestmark = pytest.mark.e2e

ADOPTION = """
unmoor crds --mode beside | kubectl apply -f -
unmoor run --mode beside --observe
until kubectl get disruptions | grep Observed; do sleep 1; done
unmoor history
unmoor adopt nodepool/default
unmoor run --mode beside
unmoor report
until kubectl get disruptions | grep Succeeded; do sleep 1; done
unmoor release nodepool/default
"""


def test_readme_observes_adopts_saves_and_releases(tmp_path, capsys):
    blocks = [*guides.find_blocks("README.md", ""), guides.ShellBlock("", ADOPTION)]

    with start_sim(tmp_path / "sim", "--mode=beside", "--speed=1") as cluster:
        [before] = cluster.get("nodepools")
        run_in_bash(blocks, tmp_path, tmp_path / "sim/kubeconfig")
        [after] = cluster.get("nodepools")
        # The replaced Node stays for a minute or two, until its instance has terminated.
        nodes = [n for n in cluster.get("nodes") if "deletionTimestamp" not in n["metadata"]]

    printed = capsys.readouterr().out
    assert "Traceback" not in printed, printed
    assert "would have saved" in printed, printed
    types = sorted(n["metadata"]["labels"]["node.kubernetes.io/instance-type"] for n in nodes)
    assert types == ["c6a.2xlarge", "c6a.4xlarge", "c6a.large"]
    assert after["spec"] == before["spec"]
    log = (tmp_path / "sim/log").read_text()
    assert "A model of Karpenter manages this cluster" in log
    suggested = [line.strip() for line in log.splitlines() if line.startswith("  unmoor ")]
    assert "unmoor adopt nodepool/default" in suggested
    assert [command for command in suggested if f"$ {command}" not in printed] == []
