"""The installed ``unmoor`` command, and the ServiceAccount that deploy/ defines for it."""

import json
import sys
from pathlib import Path

from tests.support.controlplane import ControlPlane

UNMOOR = Path(sys.executable).with_name("unmoor")
DEPLOY = Path(__file__).parents[3] / "deploy"


def service_account_kubeconfig(plane: ControlPlane, name="unmoor", namespace="karpenter") -> Path:
    """Write a kubeconfig for the controller's ServiceAccount."""
    flags = (f"--namespace={namespace}", "--duration=24h")  # Benchmarks outlast the default hour.
    token = plane.kubectl("create", "token", name, *flags).stdout.strip()
    config = json.loads(plane.kubeconfig.read_text())
    cluster = config["clusters"][0]["name"]
    config["users"] = [{"name": "unmoor", "user": {"token": token}}]
    config["contexts"] = [{"name": "x", "context": {"cluster": cluster, "user": "unmoor"}}]
    config["current-context"] = "x"
    path = plane.directory / f"{name}.kubeconfig"
    path.write_text(json.dumps(config))
    return path
