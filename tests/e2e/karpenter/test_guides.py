"""Runs the commands of the README and of each guide in bash, beside real Karpenter."""

import os

import pytest

from hack import tutorial
from tests.support import controlplane, ports
from tests.support.docs import guides
from tests.support.e2e.chart import find_tool
from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import deployment, node_pool
from tests.tidy import tree
from unmoor.model.crds.definitions import known_crds

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

BLOCK_TIMEOUT_S = 240
PAGES = [page for page in guides.list_pages() if guides.find_blocks(page, "", guides.EXITS_WITH_1)]
TAINT = {"key": "guides", "effect": "NoSchedule"}
"""Keeps the pods of the chart off the pool, so that Karpenter launches no nodes for them."""

PREAMBLE = r"""
set -o pipefail
cd "$HOME"
ln -s "$CLONE/charts" "$CLONE/deploy" "$CLONE/examples" .
is_ready() (
  exec 3<>"/dev/tcp/127.0.0.1/$HEALTH_PORT" && printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3 &&
    grep -q '^HTTP/1.[01] 200' <&3
)
stop_controller() {
  [ -z "${controller:-}" ] || { kill "$controller" && wait "$controller"; }
  controller=
}
# A reader leaves `unmoor run` running in another terminal, and ends a watch with Ctrl-C.
unmoor() {
  if [ "$1" != run ]; then "$UNMOOR" "$@"; return; fi
  stop_controller
  "$UNMOOR" "$@" --address 127.0.0.1 --metrics-port 0 --health-port "$HEALTH_PORT" &
  controller=$!
  until is_ready 2>/dev/null; do kill -0 "$controller"; sleep 0.5; done
}
kubectl() {
  if [[ $* != *--watch* ]]; then command kubectl "$@"; return; fi
  timeout 2 kubectl "$@" || [ $? = 124 ]
}
"""
RESET = """
helm uninstall unmoor -n karpenter --ignore-not-found
kubectl get namespace karpenter || kubectl create namespace karpenter
kubectl get crd disruptions.unmoor.dev || kubectl create -f charts/unmoor/crds
kubectl annotate nodeclaims --all unmoor.dev/managed-by-
kubectl get nodepool default -o yaml | grep -q unmoor.dev/adopted && unmoor release nodepool/default
node=$(kubectl get pods -l app=web -o jsonpath='{.items[0].spec.nodeName}')
"""
"""Removes what other pages have left, so that the pages can run in any order."""
ADOPT = "unmoor adopt nodepool/default\n"
PREPARATIONS = {
    "docs/adoption.md": ADOPT,
    "docs/apply.md": ADOPT + "kubectl delete deployment spare --cascade=foreground",
    "docs/uninstall.md": ADOPT
    + "helm install unmoor charts/unmoor -n karpenter --set image.repository=REGISTRY/unmoor",
}
"""The state that a page assumes. For `apply`, that is an empty node that Karpenter leaves alone."""
EXPECTED = {"docs/apply.md": "1. [done]"}
"""Output which shows that the commands had something to do."""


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


def to_script(block):
    """Fill in the placeholders of a block, and make it succeed if it fails as documented."""
    commands = block.commands.replace("node/NAME", "node/$node")
    commands = commands.replace("REGISTRY/", "registry.invalid/")
    if block.note == guides.EXITS_WITH_1:
        commands = f"status=0\n({commands}) || status=$?\n[ $status = 1 ]\n"
    return tutorial.Block("", commands, ())


@pytest.mark.parametrize("page", PAGES)
def test_commands_of_page_succeed(cluster, page, tmp_path, capsys):
    tools = (UNMOOR.parent, controlplane.binaries_or_skip(), find_tool("helm").parent, os.defpath)
    environment = {
        "PATH": os.pathsep.join(map(str, tools)),
        "HOME": str(tmp_path),
        "CLONE": str(tree.ROOT),
        "UNMOOR": str(UNMOOR),
        "KUBECONFIG": str(cluster.kubeconfig),
        "HEALTH_PORT": str(ports.free()),
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    blocks = [
        guides.ShellBlock("", PREAMBLE + RESET + PREPARATIONS.get(page, "")),
        *guides.find_blocks(page, "", guides.EXITS_WITH_1),
        guides.ShellBlock("", "stop_controller"),
    ]

    tutorial.run_blocks(list(map(to_script, blocks)), environment, BLOCK_TIMEOUT_S)

    printed = capsys.readouterr().out
    assert "Traceback" not in printed, printed
    assert EXPECTED.get(page, "") in printed, printed
