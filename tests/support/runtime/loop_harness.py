"""A reconcile loop over a store and a scripted server, in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import pytest

from tests.support.runtime.scripted_api import ScriptedApi, advance_time
from unmoor.model.core.meta import Ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Executor
from unmoor.runtime.reconcile.interpreter import Interpreter
from unmoor.runtime.reconcile.loop import InlineExecutor, ReconcileLoop
from unmoor.runtime.reconcile.reconciler import (
    SINGLETON_KEY,
    Key,
    Reconciler,
    WatchSpec,
    new_or_old,
)
from unmoor.runtime.trace import Observer, Trace
from unmoor.sim.virtual_time import VirtualClock, run
from unmoor.steps.effects import Patch, Publish
from unmoor.steps.step import Step

StepFn = Callable[[View, Any, Any, Moment], Step[Any]]


class NullRecorder:
    """A recorder that discards events."""

    def publish(self, event: Publish, now: object, repeat_after_s: float) -> None:
        assert event.message or now
        assert repeat_after_s > 0


class LoopHarness:
    """A loop over a store; ``steps`` records (time, key) of each step."""

    def __init__(self, *observers: Observer, executor: Executor | None = None) -> None:
        self.api = ScriptedApi()
        self.store = Store()
        self.trace = Trace()
        self.steps: list[tuple[float, Key]] = []
        self.is_leading = True
        clock = VirtualClock()
        self.loop = ReconcileLoop(
            self.store,
            Interpreter(self.api, self.store, clock, cloud=None, recorder=NullRecorder()),
            clock,
            executor=executor or InlineExecutor(),
            observers=(self.trace, *observers),
            may_act=lambda: self.is_leading,
        )

    def add(self, kind: str, name: str, namespace: str = "", /, **fields: Any) -> Ref:
        body = self.api.put(kind, name, namespace, **fields)
        self.store.ingest(kind, body)
        return Ref(kind, name, namespace=namespace, uid=body["metadata"]["uid"])

    def remove(self, ref: Ref) -> None:
        self.api.remove(ref.kind, ref.name, ref.namespace)
        self.store.forget(ref.kind, ref.key, ref.uid)

    def reconciler(self, step: StepFn, name: str = "row", **fields: Any) -> Reconciler:
        def recording_step(view: View, key: Any, memory: Any, moment: Moment) -> Step[Any]:
            self.steps.append((moment.mono, key))
            return step(view, key, memory, moment)

        return Reconciler(name=name, step=recording_step, **fields)

    def times(self, key: Key = SINGLETON_KEY) -> list[float]:
        return [at for at, stepped in self.steps if stepped == key]

    def keys(self) -> list[Key]:
        return [key for _, key in self.steps]

    def crashes(self) -> list[str]:
        return [
            record.crash.strip().splitlines()[-1] for record in self.trace.all() if record.crash
        ]

    def run(
        self,
        reconcilers: Iterable[Reconciler],
        scenario: Callable[[], Awaitable[None]] | float = 10.0,
    ) -> None:
        """Run the reconcilers during the scenario, or for that many seconds; then stop them."""

        async def main() -> None:
            task = asyncio.create_task(self.loop.run(list(reconcilers)))
            if callable(scenario):
                await scenario()
            else:
                await advance_time(scenario)
            assert not task.done()
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert asyncio.all_tasks() == {asyncio.current_task()}

        run(main())


def noop_step(_view: View, _key: Any, _memory: Any, _moment: Moment) -> Step[Any]:
    return Step()


def node_name(_view: View, old: Any, new: Any) -> list[str]:
    return [new_or_old(old, new).name]


def pod_nodes(_view: View, old: Any, new: Any) -> list[str]:
    return [pod.spec.node_name for pod in (old, new) if pod is not None and pod.spec.node_name]


ON_NODES = (WatchSpec("Node", node_name),)
ON_BOTH = (*ON_NODES, WatchSpec("Pod", pod_nodes))


def label_patch(ref: Ref, value: str) -> Patch:
    return Patch(ref=ref, body={"metadata": {"labels": {"mark": value}}})
