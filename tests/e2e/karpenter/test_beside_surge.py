"""A surge beside real Karpenter, under the chart's role and admission policy."""

import json

import pytest

from tests.support.e2e import chart
from tests.support.e2e.beside import get_phase
from tests.support.e2e.karpenter import NAMESPACE, deployment, node_pool
from unmoor.model import names

pytestmark = pytest.mark.timeout(600)


@pytest.fixture
def surge_permissions(karpenter):
    values = {"surge": {"enabled": True}}
    manifests = chart.render("beside", values, release="beside", namespace=NAMESPACE)
    items = [item for item in manifests if item["metadata"]["name"] == "beside-surge"]
    body = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    # The role stays, since the controller keeps its watches.
    karpenter.plane.kubectl("apply", "--filename=-", input=body)


@pytest.mark.usefixtures("surge_permissions")
def test_a_single_replica_passes_its_pdb_and_karpenter_launches_nothing(karpenter, beside):
    kubectl = karpenter.plane.kubectl
    karpenter.create_pool(node_pool("admin", types=["c6a.large"]))
    beside.cli("adopt", "nodepool/admin")
    karpenter.deploy(deployment("admin", pool="admin", replicas=1))
    kubectl("create", "pdb", "admin", "--selector=app=admin", "--min-available=1")
    kubectl("annotate", "deployment/admin", f"{names.SURGE}=true")
    old = karpenter.claims("admin")

    def list_phases():
        return set(map(get_phase, beside.commands(old)))

    edition = {"metadata": {"labels": {"edition": "2"}}}
    beside.patch("nodepool", "admin", {"spec": {"template": edition}})
    ended = beside.until("the end", lambda: {"Succeeded", "Cancelled"} & list_phases())
    assert ended == {"Succeeded"}, beside.log_tail()
    beside.wait_until_clean("admin")

    assert "is replaced by a ready pod" in beside.wait_for_event(
        old[0]["status"]["nodeName"], "Surged"
    )
    assert len(karpenter.claims("admin")) == beside.count_karpenters_claims("admin") == 1
    assert (
        karpenter.plane.get(
            "pods", f"--selector={names.SURGING},app=admin", "--field-selector=status.phase=Running"
        )["items"]
        == []
    )
    kubectl("delete", "pdb/admin")
