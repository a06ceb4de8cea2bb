"""Installs the example that injects a preStop sleep."""

import json
from pathlib import Path

from tests.support.builders import pod_manifest
from tests.support.controlplane import KUBECTL_POLL_S
from tests.support.real_time import eventually

EXAMPLE = Path(__file__).parents[4] / "examples/prestop-sleep.yaml"
NAMESPACE = "prestop"
CONTAINER = {"name": "main", "image": "none"}


def build_pod(labels=None, **spec):
    return pod_manifest("dry-run", {"labels": labels or {}}, **{"containers": [CONTAINER], **spec})


def admit(plane, namespace=NAMESPACE, **spec):
    """Return a pod's spec as the API server would store it."""
    path = f"/api/v1/namespaces/{namespace}/pods?dryRun=All"
    body = json.dumps(build_pod(**spec))
    result = plane.kubectl("create", f"--raw={path}", "--filename=-", input=body)
    return json.loads(result.stdout)["spec"]


def install(plane):
    """Enable the example in a new namespace, and wait until it takes effect."""
    plane.kubectl("apply", f"--filename={EXAMPLE}")
    plane.kubectl("create", "namespace", NAMESPACE)
    plane.kubectl("label", "namespace", NAMESPACE, "prestop-sleep=enabled")
    plane.wait_for_service_account(NAMESPACE)
    eventually(
        "injected hook", lambda: "lifecycle" in admit(plane)["containers"][0], poll_s=KUBECTL_POLL_S
    )
