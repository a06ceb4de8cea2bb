"""Runs the commands of the guide for pipelines in bash, on the simulated cloud."""

import json

import pytest

from tests.support.docs import guides
from tests.support.docs.guide_shell import run_in_bash
from tests.support.e2e.karpenter import deployment
from tests.support.e2e.sim_up import start_sim
from tests.support.model.v1_manifests import ec2_node_class, node_pool
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE

pytestmark = pytest.mark.e2e

SETTINGS = {
    "unmoor.driftBakeTime": "30s",
    "timing.discoveryTTL": "1s",
    "timing.nodeTemplateRefreshInterval": "5s",
}
"""The command's timers are ten times slower than the cluster's, so these shorten its waits."""
PRINT_IMAGES = "echo images: $(kubectl get nodeclaims -o jsonpath='{.items[*].status.imageID}')\n"


def config_map(name, namespace, data):
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}


def build_cluster():
    """Return a pool on the image ami-1, and a workload that needs a node in each of two zones."""
    apart = {"topologyKey": names.ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}
    return [
        config_map(CONFIG_MAP_NAME, NAMESPACE, SETTINGS),
        ec2_node_class(amiFamily="AL2023", amiSelectorTerms=[{"id": "ami-1"}]),
        node_pool(disruption={"consolidateAfter": "Never"}),
        deployment("web", pool="default", replicas=2, affinity=affinity),
    ]


def test_the_guide_rolls_an_image_out_and_back(tmp_path, capsys):
    manifests = json.dumps({"apiVersion": "v1", "kind": "List", "items": build_cluster()})
    preparation = f"""
kubectl get namespace {NAMESPACE} || kubectl create namespace {NAMESPACE}
kubectl apply -f - <<'end'
{manifests}
end
kubectl rollout status deployment/web
IMAGE=ami-2
"""
    blocks = [
        block._replace(commands=block.commands + PRINT_IMAGES)
        if "--wait" in block.commands
        else block
        for block in guides.find_blocks("docs/disruption/drift.md", guides.IMAGES)
    ]

    with start_sim(tmp_path / "sim", "--empty"):
        setup = guides.ShellBlock("", preparation)
        run_in_bash([setup, *blocks], tmp_path, tmp_path / "sim/kubeconfig")

    printed = capsys.readouterr().out
    assert "Traceback" not in printed, printed
    images = [line.split()[1:] for line in printed.splitlines() if line.startswith("    images:")]
    assert images == [["ami-2", "ami-2"], ["ami-1", "ami-1"]], printed
    assert "The rollout of nodepool/default is not halted" in printed
