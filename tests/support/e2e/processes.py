"""Shared setup for the processes tests."""

import base64
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Protocol

from tests.support import ports
from tests.support.e2e.deployment import UNMOOR, service_account_kubeconfig
from tests.support.real_time import TIMEOUT_S, eventually
from unmoor.model import names


class ObjectGetter(Protocol):
    """A cluster whose objects can be read."""

    def get(self, *args: str) -> dict[str, Any]: ...


@contextmanager
def run_process(kubeconfig: Path, log: Path, *args: str) -> Iterator[subprocess.Popen[str]]:
    with log.open("w") as log_file:
        child = subprocess.Popen(
            [UNMOOR, *args, f"--kubeconfig={kubeconfig}"],
            env={**os.environ, "HOME": str(log.parent)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL if args[0] == "run" else log_file,
            stderr=log_file,
            text=True,
        )
        try:
            yield child
        finally:
            child.kill()
            child.wait()


@contextmanager
def run_rescue_deployment(plane, log):
    """Run the installed Deployment as a process. Yield its readiness and metrics URLs."""
    pod = plane.get("deployment/unmoor", "--namespace=unmoor")["spec"]["template"]["spec"]
    [container], [volume] = pod["containers"], pod["volumes"]
    [mount], mounted = container["volumeMounts"], log.with_name("secret")
    mounted.mkdir()
    secret = plane.get("secret", volume["secret"]["secretName"], "--namespace=unmoor")
    for key, value in secret["data"].items():
        (mounted / key).write_bytes(base64.b64decode(value))
    args = [arg.replace(mount["mountPath"], str(mounted)) for arg in container["args"]]
    health, metrics = ports.free(), ports.free()
    args += ["--address=127.0.0.1", f"--health-port={health}", f"--metrics-port={metrics}"]
    kubeconfig = service_account_kubeconfig(plane, namespace="unmoor")
    with run_process(kubeconfig, log, *args, "--log-level=debug"):
        yield f"http://127.0.0.1:{health}/readyz", f"http://127.0.0.1:{metrics}/metrics"


def provisioner(**spec: object) -> dict[str, Any]:
    return {
        "apiVersion": "karpenter.sh/v1alpha5",
        "kind": "Provisioner",
        "metadata": {"name": "default"},
        "spec": {"providerRef": {"name": "any"}, **spec},
    }


def machine(name: str) -> dict[str, Any]:
    types = {"key": names.INSTANCE_TYPE, "operator": "In", "values": ["m5.large"]}
    return {
        "apiVersion": "karpenter.sh/v1alpha5",
        "kind": "Machine",
        "metadata": {
            "name": name,
            "labels": {names.PROVISIONER_NAME: "default"},
            "annotations": {names.MANAGED_BY: "shop"},
        },
        "spec": {"machineTemplateRef": {"name": "any"}, "requirements": [types]},
    }


def wait_for_node(plane: ObjectGetter, name: str) -> str:
    """Wait until the Machine is initialized, and return its node's name."""

    def initialized() -> str:
        stored = plane.get("machine", name)
        conditions = stored.get("status", {}).get("conditions", [])
        if any(c["type"] == "MachineInitialized" and c["status"] == "True" for c in conditions):
            return str(stored["status"]["nodeName"])
        return ""

    return eventually(f"node of {name}", initialized, timeout_s=TIMEOUT_S)
