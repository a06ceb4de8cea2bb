"""Manifest builders and wait helpers for the kubectl scripts."""

import json
from typing import Any

from tests.support.builders import node_manifest, pod_manifest
from tests.support.e2e.kubectl import Kubectl

HOLLOW = {"sim.unmoor.dev/hollow": "true", "node.kubernetes.io/instance-type": "m5.large"}
READY = '{.status.conditions[?(@.type=="Ready")].status}'
FAST_POD_SPEC = {"terminationGracePeriodSeconds": 1, "automountServiceAccountToken": False}
"""A short grace period, and no token mount, since the simulated cluster has no accounts."""


def manifest(kind: str, name: str, version: str = "v1", **parts: Any) -> dict[str, Any]:
    meta = {"name": name, **parts.pop("metadata", {})}
    return {"apiVersion": version, "kind": kind, "metadata": meta, **parts}


def to_documents(*manifests: dict[str, Any]) -> str:
    return "\n---\n".join(json.dumps(item) for item in manifests)


def to_list(*manifests: dict[str, Any]) -> str:
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": list(manifests)})


def config_map(name: str, **data: str) -> dict[str, Any]:
    return manifest("ConfigMap", name, metadata={"labels": {"tier": "web"}}, data=data)


def hollow_node(name: str, **meta: Any) -> dict[str, Any]:
    return node_manifest(name, {"labels": HOLLOW, **meta})


def fast_pod(name: str, **spec: Any) -> dict[str, Any]:
    return pod_manifest(name, {"labels": {"app": "one"}}, **FAST_POD_SPEC | spec)


def workload(kind: str, name: str, **spec: Any) -> dict[str, Any]:
    labels = {"app": name}
    pod_spec = {"containers": [{"name": "main", "image": "img:1"}], **FAST_POD_SPEC}
    template = {"metadata": {"labels": labels}, "spec": pod_spec}
    full_spec = {"selector": {"matchLabels": labels}, "template": template, **spec}
    return manifest(kind, name, "apps/v1", metadata={"labels": labels}, spec=full_spec)


def pdb(name: str, **spec: Any) -> dict[str, Any]:
    selector = {"matchLabels": {"app": name}}
    return manifest("PodDisruptionBudget", name, "policy/v1", spec={"selector": selector, **spec})


def job(name: str, run_s: float) -> dict[str, Any]:
    pod_spec = {
        "containers": [{"name": "main", "image": "img:1"}],
        "restartPolicy": "Never",
        **FAST_POD_SPEC,
    }
    template_meta = {"annotations": {"sim.unmoor.dev/run-seconds": str(run_s)}}
    return manifest(
        "Job", name, "batch/v1", spec={"template": {"metadata": template_meta, "spec": pod_spec}}
    )


def machine(name: str, **spec: Any) -> dict[str, Any]:
    full_spec = {
        "requirements": [{"key": "a", "operator": "In", "values": ["b"]}],
        "machineTemplateRef": {"name": "t"},
        **spec,
    }
    meta = {"labels": {"topology.kubernetes.io/zone": "z1"}}
    return manifest("Machine", name, "karpenter.sh/v1alpha5", metadata=meta, spec=full_spec)


def provisioner(name: str) -> dict[str, Any]:
    spec = {"providerRef": {"name": "t"}, "ttlSecondsAfterEmpty": 30, "labels": {"team": "a"}}
    return manifest("Provisioner", name, "karpenter.sh/v1alpha5", spec=spec)


def disruption(name: str) -> dict[str, Any]:
    nodes = [{"name": item, "uid": item} for item in ("x", "y")]
    spec = {"method": "emptiness", "nodes": nodes}
    return manifest("Disruption", name, "unmoor.dev/v1alpha1", spec=spec)


async def create_ready_nodes(k: Kubectl, *names: str) -> None:
    """Create nodes and wait until ready. Names differ per script, as pods may outlive one."""
    await k.run("create -f -", stdin=to_documents(*(hollow_node(name) for name in names)))
    for name in names:
        await k.wait_for_output("True", f"get node {name} -o=jsonpath='{READY}'")
        await k.wait_for_output("[]", f"get node {name} -o=jsonpath=[{{.spec.taints}}]")


async def wait_for_count(k: Kubectl, resource: str, field: str, count: int) -> None:
    """Wait for a number in an object's status."""
    await k.wait_for_output(f"[{count}]", f"get {resource} -o=jsonpath=[{{.status.{field}}}]")
