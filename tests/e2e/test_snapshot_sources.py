"""A live read with the reader role and real kubectl output give the same view."""

import json
from pathlib import Path

import pytest

from tests.support.app.kubectl_dumps import first_command, node_with_claim, obj, pool
from tests.support.app.rbac import DEPLOY
from tests.support.controlplane import ControlPlane
from unmoor.app.cli.source_options import SourceOptions, read_snapshot
from unmoor.model import karpenter_v1, kinds
from unmoor.snapshot.loader import from_files

pytestmark = pytest.mark.e2e


def install_v1beta1(plane: ControlPlane) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in (karpenter_v1.NODE_POOLS, karpenter_v1.NODE_CLAIMS, kinds.NODE_CLASSES):
        spec = {
            "group": kind.group,
            "scope": "Cluster",
            "names": {"kind": kind.kind, "plural": kind.plural},
            "versions": [{"name": "v1beta1", "served": True, "storage": True, "schema": schema}],
        }
        head = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
        plane.create({**head, "metadata": {"name": f"{kind.plural}.{kind.group}"}, "spec": spec})
    plane.wait_for_crds()


def test_live_read_and_kubectl_dumps_agree(tmp_path: Path) -> None:
    with ControlPlane(components=()) as plane:
        plane.kubectl("apply", "-f", str(DEPLOY / "rbac-reader.yaml"))
        plane.kubectl(
            "create", "clusterrolebinding", "r", "--clusterrole=unmoor-reader", "--user=r"
        )
        install_v1beta1(plane)
        node, claim = node_with_claim("a")
        beta = {"apiVersion": "karpenter.sh/v1beta1"}
        node_class = obj("EC2NodeClass", "class", spec={"amiFamily": "AL2023"})
        node_class["apiVersion"] = "karpenter.k8s.aws/v1beta1"
        plane.create(node, claim | beta, pool() | beta, node_class)
        config = json.loads(
            plane.kubectl("config", "view", "--flatten", "--minify", "-ojson").stdout
        )
        config["users"][0]["user"]["as"] = "r"
        (tmp_path / "config").write_text(json.dumps(config))

        live = read_snapshot(SourceOptions(kubeconfig=str(tmp_path / "config")))
        assert (live.unread, live.left_out, first_command(live)) == (
            (),
            (),
            "consolidation/delete a",
        )

        for form in ("-ojson", "-oyaml"):
            pools = plane.kubectl("get", "nodepools,nodeclaims,ec2nodeclasses", form).stdout
            for command in (("get", "nodes,pods,pdb"), ("cluster-info", "dump")):
                (tmp_path / "dump").write_text(plane.kubectl(*command, "-A", form).stdout + pools)
                saved = from_files([tmp_path / "dump"])
                assert saved.left_out == ()
                for kind in (kinds.KINDS[name] for name in ("Node", "Machine", "Provisioner")):
                    assert saved.store.sorted(kind) == live.store.sorted(kind)
