"""A scheduler extender that restricts each pod to its nominated node.

kube-scheduler calls it after its own filters, so it also records the feasible nodes. Pods without a
nomination pass unfiltered.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Self

from aiohttp import web

from tests.support import ports
from unmoor.model.core.meta import JSON

PROFILE: Final = "nominated"
"""The scheduler name of the pods under test; no scheduler handles the others."""
FLAGS: Final = (
    # Batching would evaluate one hinted node, and the test needs all.
    "--feature-gates=OpportunisticBatching=false",
    "--vmodule=schedule_one=10",  # Scores appear only in the log.
)
NOT_NOMINATED: Final = "fits, but is not the nominated node"


@dataclass
class NominationExtender:
    """The extender, an async context manager. ``nominations`` is keyed by ``namespace/name``.

    By pod UID, as of the last attempt: ``feasible`` are the nodes that passed kube-scheduler's
    filters, and ``allowed`` those that passed this one. It is not called if no node is feasible.
    """

    nominations: dict[str, str] = field(default_factory=dict)
    feasible: dict[str, list[str]] = field(default_factory=dict)
    allowed: dict[str, list[str]] = field(default_factory=dict)
    port: int = field(default_factory=ports.free)

    async def __aenter__(self) -> Self:
        app = web.Application(client_max_size=2**24)
        app.add_routes([web.post("/filter", self._filter)])
        self._runner = web.AppRunner(app, access_log=None)
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", self.port).start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._runner.cleanup()

    def configuration(self, kubeconfig: Path, scoring: str) -> JSON:
        """Return a KubeSchedulerConfiguration: this extender, no preemption, all nodes scored."""
        fit = {"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": scoring}}}
        return {
            "apiVersion": "kubescheduler.config.k8s.io/v1",
            "kind": "KubeSchedulerConfiguration",
            "leaderElection": {"leaderElect": False},
            "clientConnection": {"kubeconfig": str(kubeconfig), "qps": 5000, "burst": 10000},
            "parallelism": 2,
            "percentageOfNodesToScore": 100,
            "podInitialBackoffSeconds": 1,
            "podMaxBackoffSeconds": 1,
            "profiles": [
                {
                    "schedulerName": PROFILE,
                    "plugins": {"postFilter": {"disabled": [{"name": "DefaultPreemption"}]}},
                    "pluginConfig": [fit] if scoring else [],
                }
            ],
            "extenders": [
                {
                    "urlPrefix": f"http://127.0.0.1:{self.port}",
                    "filterVerb": "filter",
                    "nodeCacheCapable": True,
                    "ignorable": False,
                    "httpTimeout": "30s",
                }
            ],
        }

    async def _filter(self, request: web.Request) -> web.Response:
        body = await request.json()
        metadata: Mapping[str, str] = body["Pod"]["metadata"]
        nodes: list[str] = body["NodeNames"]
        nominee = self.nominations.get(f"{metadata['namespace']}/{metadata['name']}")
        allowed = [name for name in nodes if nominee in {None, name}]
        self.feasible[metadata["uid"]], self.allowed[metadata["uid"]] = nodes, allowed
        rejected = {name: NOT_NOMINATED for name in nodes if name not in allowed}
        return web.json_response({"NodeNames": allowed, "FailedNodes": rejected})

    def reset(self, nominations: Mapping[str, str]) -> None:
        """Set the nominations and clear the recorded calls."""
        self.nominations = dict(nominations)
        self.feasible.clear()
        self.allowed.clear()
