"""Writes through the production interpreter over a faulty network."""

import asyncio
import contextlib
import itertools
import math
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import datetime
from typing import Any

from tests.support.chaos import churn
from tests.support.chaos.client import NAMESPACE, ChaosClient
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import CONFIG_MAPS, PODS, Resource
from unmoor.model.state.observations import ProblemKind
from unmoor.runtime.errors import to_problem
from unmoor.runtime.ports import Api, ObjectChange, PortError, Query
from unmoor.runtime.reconcile.interpreter import Interpreter
from unmoor.steps.effects import AnyEffect, Create, Delete, Evict, Patch, Publish

WRITE_TIMEOUT_S = 120.0
COUNTER = CONFIG_MAPS.ref("counter", NAMESPACE)
COUNT_ANNOTATION = "unmoor.dev/counted"


class UnusedRecorder:
    """An event recorder that must not be called."""

    def publish(self, event: Publish, now: datetime, repeat_after_s: float) -> None:
        raise AssertionError(f"{event} at {now}, repeated after {repeat_after_s} s")


class RecordingApi:
    """Records each object call and the error that it raised."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self.calls: list[tuple[str, PortError | None]] = []

    def __getattr__(self, verb: str) -> Callable[..., Awaitable[JSON]]:
        async def call(*args: Any, **options: Any) -> JSON:
            try:
                response: JSON = await getattr(self._api, verb)(*args, **options)
            except PortError as error:
                self.calls.append((verb, error))
                raise
            self.calls.append((verb, None))
            return response

        return call

    @property
    def ambiguous_writes(self) -> int:
        """The number of writes whose outcome is unknown."""
        return sum(
            verb != "get" and error is not None and _is_ambiguous(error)
            for verb, error in self.calls
        )

    def unverified_writes(self) -> list[tuple[str, PortError]]:
        """Return the ambiguous writes that were not followed by a GET."""
        return [
            (verb, error)
            for (verb, error), (next_verb, _) in itertools.pairwise(self.calls)
            if verb != "get" and error is not None and _is_ambiguous(error) and next_verb != "get"
        ]


def _is_ambiguous(error: PortError) -> bool:
    return to_problem(error).kind is ProblemKind.UNKNOWN


class ChangeRecorder:
    """Records the changes to objects of one name, over a reliable connection."""

    def __init__(self) -> None:
        self.changes: list[tuple[str, JSON]] = []
        self.changed = asyncio.Event()

    async def watch(self, api: Api, resource: Resource[JSON], name: str, since: str) -> None:
        query = Query(namespace=NAMESPACE, fields=f"metadata.name={name}")
        async for event in api.watch(resource, query, since=since):
            if isinstance(event, ObjectChange):
                self.changes.append((event.type, event.object))
                self.changed.set()

    async def wait_until(self, predicate: Callable[[], bool]) -> None:
        async with asyncio.timeout(WRITE_TIMEOUT_S):
            while not predicate():
                self.changed.clear()
                await self.changed.wait()


@contextlib.asynccontextmanager
async def record_changes(
    api: Api, resource: Resource[Any], name: str
) -> AsyncIterator[ChangeRecorder]:
    since = (await api.list(resource, limit=1)).resource_version
    recorder = ChangeRecorder()
    task = asyncio.create_task(recorder.watch(api, resource.raw(), name, since))
    try:
        yield recorder
    finally:
        task.cancel()
        await asyncio.wait({task})


def new_interpreter(client: ChaosClient, api: Any) -> Interpreter:
    return Interpreter(api, client.store, client.clock, cloud=None, recorder=UnusedRecorder())


async def increment_counter(client: ChaosClient, min_count: int) -> RecordingApi:
    """Create a counter and increment it from the cached value.

    Continues until it reaches ``min_count`` and at least one write was ambiguous.
    """
    recording_api = RecordingApi(client.api)
    executor = new_interpreter(client, recording_api)
    async with asyncio.timeout(WRITE_TIMEOUT_S):
        while (
            effect := _next_effect(
                client, min_count if recording_api.ambiguous_writes else math.inf
            )
        ) is not None:
            (outcome,) = await executor.execute((effect,))
            assert outcome.crash == "", outcome.crash
    return recording_api


def _next_effect(client: ChaosClient, target: float) -> AnyEffect | None:
    cached = client.store.get(CONFIG_MAPS, COUNTER.name, NAMESPACE)
    if cached is None:
        meta = {
            "name": COUNTER.name,
            "namespace": NAMESPACE,
            "annotations": {COUNT_ANNOTATION: "0"},
        }
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta}
        return Create(ref=COUNTER, body=body)
    value = int(cached.metadata.annotations[COUNT_ANNOTATION])
    if value >= target:
        return None
    ref = CONFIG_MAPS.ref(COUNTER.name, NAMESPACE, cached.uid)
    body = {"metadata": {"annotations": {COUNT_ANNOTATION: str(value + 1)}}}
    return Patch(ref=ref, body=body, resource_version=cached.metadata.resource_version)


async def remove_pod(client: ChaosClient, name: str, effect_type: type[Delete | Evict]) -> None:
    """Delete or evict a pod until the store no longer has its UID."""
    await client.wait_until(lambda: client.store.get(PODS, name, NAMESPACE) is not None)
    executor = new_interpreter(client, client.api)
    first = client.store.get(PODS, name, NAMESPACE)
    assert first is not None
    ref = PODS.ref(name, NAMESPACE, first.uid)
    async with asyncio.timeout(WRITE_TIMEOUT_S):
        while client.store.get_by_ref(ref) is not None:
            (outcome,) = await executor.execute((effect_type(ref=ref),))
            assert outcome.crash == "", outcome.crash
            if outcome.problem is None:
                await client.wait_until(lambda: client.store.get_by_ref(ref) is None)


async def replace_when_gone(api: Api, recorder: ChangeRecorder, name: str) -> None:
    """Recreate the pod under the same name as soon as it is deleted."""
    await recorder.wait_until(lambda: any(change == "DELETED" for change, _ in recorder.changes))
    await churn.create(api, PODS, name)
