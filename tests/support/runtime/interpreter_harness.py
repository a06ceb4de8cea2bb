"""An interpreter between a store, a scripted server and a scripted cloud."""

from collections.abc import Callable
from datetime import datetime
from typing import Any

from tests.support.builders import instance
from tests.support.runtime.scripted_api import ScriptedApi, advance_time
from unmoor.model.cloudprovider.types import CloudInstance, InstanceType, LaunchRequest
from unmoor.model.core.meta import Ref
from unmoor.model.karpenter.discovery import Selection, SelectorTerms
from unmoor.model.state.observations import ProblemKind
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import PortError
from unmoor.runtime.reconcile.interpreter import Interpreter
from unmoor.runtime.trace import EffectOutcome
from unmoor.sim.virtual_time import VirtualClock, run
from unmoor.steps.effects import AnyEffect, Patch, Publish

REQUEST = LaunchRequest(token="u-1", cluster="harbour", node_claim="m")
DELETING_META = {"deletionTimestamp": "2026-01-05T08:00:00Z"}


class ScriptedCloud:
    """A cloud that returns a fixed instance, or raises ``error``."""

    scheme = "sim"

    def __init__(self) -> None:
        self.error: PortError | None = None
        self.running = 0
        self.max_running = 0
        self.requests: list[object] = []

    async def _respond(self, *args: object) -> CloudInstance:
        self.requests += args
        self.running += 1
        self.max_running = max(self.max_running, self.running)
        await advance_time(1)
        self.running -= 1
        if self.error is not None:
            raise self.error
        return instance("a")

    async def create(self, request: LaunchRequest) -> CloudInstance:
        return await self._respond(request)

    async def get(self, provider_id: str) -> CloudInstance:
        return await self._respond(provider_id)

    async def list(self, cluster: str) -> tuple[CloudInstance, ...]:
        return (await self._respond(cluster),)

    async def terminate(self, provider_id: str) -> None:
        await self._respond(provider_id)

    async def instance_types(self) -> tuple[InstanceType, ...]:
        return ()

    async def discover(self, terms: SelectorTerms) -> Selection:
        await self._respond(terms)
        return Selection()


class FakeRecorder:
    """A recorder that stores the published events."""

    def __init__(self) -> None:
        self.events: list[Publish] = []
        self.times: list[datetime] = []
        self.repeats: list[float] = []

    def publish(self, event: Publish, now: datetime, repeat_after_s: float) -> None:
        self.events.append(event)
        self.repeats.append(repeat_after_s)
        self.times.append(now)


class InterpreterHarness:
    """An interpreter whose store and server both hold a node and a pod."""

    def __init__(self, cloud: ScriptedCloud | None = None) -> None:
        self.api = ScriptedApi()
        self.cloud = cloud
        self.store = Store()
        self.recorder = FakeRecorder()
        self.interpreter = Interpreter(
            self.api, self.store, VirtualClock(), cloud=cloud, recorder=self.recorder
        )
        self.node = self.add("Node", "a", meta={"labels": {"zone": "z1"}})
        self.pod = self.add("Pod", "web-1", "shop")

    def add(self, kind: str, name: str, namespace: str = "", **fields: Any) -> Ref:
        """Create an object on the server and in the store."""
        body = self.api.put(kind, name, namespace, **fields)
        self.store.ingest(kind, body)
        return Ref(kind, name, namespace=namespace, uid=body["metadata"]["uid"])

    def cached(self, ref: Ref) -> Any:
        return self.store.get_by_ref(ref)

    def verbs(self) -> list[str]:
        return [f"{verb} {what}" for _, verb, what in self.api.calls]

    def execute(
        self, *effects: AnyEffect, may_act: Callable[[], bool] = lambda: True
    ) -> list[EffectOutcome]:
        async def main() -> list[EffectOutcome]:
            return list(await self.interpreter.execute(effects, may_act))

        return run(main())

    def problem_kind(self, effect: AnyEffect) -> ProblemKind | None:
        """Execute one effect and return the kind of its problem, None on success."""
        [outcome] = self.execute(effect)
        assert outcome.crash == ""
        return None if outcome.problem is None else outcome.problem.kind


def cordon(ref: Ref, **fields: Any) -> Patch:
    return Patch(ref=ref, body={"spec": {"unschedulable": True}}, **fields)
