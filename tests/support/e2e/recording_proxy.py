"""A proxy in front of an API server that records a client's writes."""

import base64
import json
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from tests.support.chaos.faults import Fault
from tests.support.chaos.gateway import HOST, Gateway
from tests.support.chaos.proxied_request import ProxiedRequest

OBSERVER_WRITABLE = frozenset({"disruptions", "events", "leases"})
"""The resources that a controller in observe mode may write."""


class WriteRequest(NamedTuple):
    """One write request. ``kind`` is the plural resource name from the path."""

    method: str
    path: str
    kind: str
    name: str
    body: str

    @classmethod
    def parse(cls, method: str, path: str, body: bytes) -> WriteRequest:
        parts = path.strip("/").split("/")
        resource_path = parts[2:] if parts[0] == "api" else parts[3:]
        if resource_path[:1] == ["namespaces"] and len(resource_path) > 2:
            resource_path = resource_path[2:]
        return cls(
            method,
            path,
            resource_path[0],
            (resource_path[1:2] or [""])[0],
            body.decode(errors="replace"),
        )

    @property
    def is_status_update(self) -> bool:
        return self.path.endswith("/status")


class _NoFaults:
    """Injects no faults."""

    def on_connection(self) -> Fault | None:
        return None

    def on_read(self, path: str) -> Fault | None:
        del path
        return None

    on_write = on_watch = on_read


class RecordingProxy(Gateway):
    """Records ``writes``, excluding self-subject reviews, and counts ``reads``."""

    def __init__(self, kubeconfig: Path) -> None:
        self._config: dict[str, Any] = yaml.safe_load(kubeconfig.read_text())
        self._cluster = self._config["clusters"][0]["cluster"]
        super().__init__(int(self._cluster["server"].rpartition(":")[2]), self._ca(), _NoFaults())
        self.writes: list[WriteRequest] = []
        self.reads = 0

    def _ca(self) -> str:
        entry = self._cluster
        if "certificate-authority" in entry:
            return Path(entry["certificate-authority"]).read_text()
        return base64.b64decode(entry["certificate-authority-data"]).decode()

    def kubeconfig(self, file: Path) -> Path:
        """Write a kubeconfig for this proxy. It needs token auth, since the proxy terminates
        TLS.
        """
        cluster = {
            "server": f"https://{HOST}:{self.port}",
            "certificate-authority-data": base64.b64encode(self.ca_pem.encode()).decode(),
        }
        cluster_name = self._config["clusters"][0]["name"]
        file.write_text(
            json.dumps({**self._config, "clusters": [{"name": cluster_name, "cluster": cluster}]})
        )
        return file

    async def _handle(self, call: ProxiedRequest) -> bool:
        if call.head.method == "GET":
            self.reads += 1
        elif "selfsubject" not in call.path:
            self.writes.append(WriteRequest.parse(call.head.method, call.path, call.body))
        return await super()._handle(call)
