"""Runs the commands of the README and of each guide in bash, beside real Karpenter."""

import pytest

from tests.support.docs import guides
from tests.support.docs.guide_shell import run_in_bash
from tests.support.e2e.chart import find_tool
from tests.support.e2e.karpenter import deployment, node_pool
from unmoor.model.crds.definitions import known_crds

pytestmark = pytest.mark.e2e

PAGES = [page for page in guides.list_pages() if guides.find_blocks(page, "", guides.EXITS_WITH_1)]
TAINT = {"key": "guides", "effect": "NoSchedule"}
"""Keeps the pods of the chart off the pool, so that Karpenter launches no nodes for them."""

RESET = """
helm uninstall unmoor -n karpenter --ignore-not-found
kubectl get namespace karpenter || kubectl create namespace karpenter
kubectl get crd disruptions.unmoor.dev || kubectl create -f charts/unmoor/files/disruptions.yaml
kubectl annotate nodeclaims --all unmoor.dev/managed-by-
kubectl get nodepool default -o yaml | grep -q unmoor.dev/adopted && unmoor release nodepool/default
node=$(kubectl get pods -l app=web -o jsonpath='{.items[0].spec.nodeName}')
"""
"""Removes what other pages have left, so that the pages can run in any order."""
ADOPT = "unmoor adopt nodepool/default\n"
INSTALL = "helm install unmoor charts/unmoor -n karpenter --set image.repository=REGISTRY/unmoor"
PREPARATIONS = {
    "docs/adopt/karpenter.md": ADOPT,
    "docs/operate/pause.md": ADOPT,
    "docs/operate/by-hand.md": ADOPT + "kubectl delete deployment spare --cascade=foreground",
    "docs/operate/uninstall.md": ADOPT + INSTALL,
    "docs/operate/upgrade.md": ADOPT + INSTALL,
}
"""The state that a page assumes. For `apply`, that is an empty node that Karpenter leaves alone."""
EXPECTED = {"docs/operate/by-hand.md": "1. [done]"}
"""Output which shows that the commands had something to do."""


@pytest.fixture(scope="module")
def has_node_lifecycle():
    """The guides cordon nodes."""
    return True


@pytest.fixture(scope="module")
def cluster(karpenter):
    """A pool called default with two full nodes, and a PDB about which `unmoor check` warns."""
    # A cluster on EKS serves this kind, and Karpenter's kwok provider does not.
    karpenter.plane.create(
        *(c for c in known_crds() if c["spec"]["names"]["kind"] == "EC2NodeClass")
    )
    pool = node_pool("default", types=["c6a.large"], disruption={"budgets": [{"nodes": "10%"}]})
    pool["spec"]["template"]["spec"]["taints"] = [TAINT]
    karpenter.create_pool(pool)
    for name in ("web", "spare"):
        karpenter.deploy(deployment(name, pool="default", tolerations=[TAINT]))
    karpenter.plane.kubectl("create", "pdb", "unused", "--selector=app=none", "--min-available=1")
    return karpenter.plane


@pytest.mark.parametrize("page", PAGES)
def test_commands_of_page_succeed(cluster, page, tmp_path, capsys):
    blocks = [
        guides.ShellBlock("", RESET + PREPARATIONS.get(page, "")),
        *guides.find_blocks(page, "", guides.EXITS_WITH_1),
    ]

    run_in_bash(blocks, tmp_path, cluster.kubeconfig, find_tool("helm").parent)

    printed = capsys.readouterr().out
    assert "Traceback" not in printed, printed
    assert EXPECTED.get(page, "") in printed, printed
