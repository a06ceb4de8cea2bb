"""Microbenchmarks (``make bench``). No timing is asserted.

The sizes are unmoor's design scale: 5,000 nodes, 150,000 pods, 250 pods on a node.
"""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from tests.support import builders
from tests.support.scenarios import virtual_cluster
from tests.support.scenarios.registry import SCENARIOS
from unmoor.lifecycle.termination import controller as termination_controller
from unmoor.model import kinds, names, quantity
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.runtime.cache.store import Store
from unmoor.runtime.reconcile.workqueue import WorkQueue
from unmoor.sim.apiserver.server import ApiServer
from unmoor.sim.virtual_time import EPOCH, run

NODES = 5_000
PODS_PER_NODE = 30


def build_pods(node: int, count: int) -> list[Pod]:
    """Pods of one node, of one owner."""
    owner = builders.owner("ReplicaSet", f"web-{node}")
    return [
        builders.replace_fields(
            builders.pod(f"pod-{node}-{i}", on=f"node-{node}"),
            metadata__resource_version="1",
            metadata__owner_references=(owner,),
        )
        for i in range(count)
    ]


@pytest.fixture(scope="module")
def large_store() -> Store:
    """A store with 150,000 pods on 5,000 nodes."""
    store = Store()
    for node in range(NODES):
        for pod in build_pods(node, PODS_PER_NODE):
            store.put(kinds.PODS, pod)
    return store


def test_store_watch_event(benchmark: BenchmarkFixture, large_store: Store) -> None:
    """One changed pod in a store of 150,000."""
    versions = iter(range(2, 10_000_000))
    pod = build_pods(7, 1)[0]

    def apply() -> None:
        meta = msgspec.structs.replace(pod.metadata, resource_version=str(next(versions)))
        large_store.put(kinds.PODS, msgspec.structs.replace(pod, metadata=meta))

    benchmark(apply)


def test_freeze_full_view(benchmark: BenchmarkFixture, large_store: Store) -> None:
    """The first step of every cluster-wide pass."""
    frozen = benchmark(large_store.freeze)

    assert len(frozen.all(kinds.PODS)) == NODES * PODS_PER_NODE


def test_drain_reconcile(benchmark: BenchmarkFixture) -> None:
    """The termination of a node with 250 pods: the budget of a step is 5 ms."""
    node = builders.node(
        "a",
        deleted_at=builders.NOW,
        is_cordoned=True,
        labels={names.EXCLUDE_FROM_LOAD_BALANCERS: "karpenter"},
    )
    pods = [builders.pod(f"web-{i}", on="a") for i in range(250)]
    view = View.from_objects(
        node, builders.machine("m-a"), *pods, builders.pdb("web"), identity=builders.IDENTITY
    )
    step = benchmark(lambda: termination_controller.reconcile(view, "a", None, builders.moment()))

    assert step.effects


def test_work_queue_cycle(benchmark: BenchmarkFixture) -> None:
    """Add, take and finish a key, with a requeue."""
    queue = WorkQueue()
    times = iter(range(1, 100_000_000))

    def once() -> None:
        now = float(next(times))
        queue.add("a")
        queue.take(now)
        queue.done("a", now + 1000.0)

    benchmark(once)


def test_parse_quantity(benchmark: BenchmarkFixture) -> None:
    """A cached quantity, as nearly all are."""
    assert benchmark(lambda: quantity.parse("1536Mi")) == quantity.parse("1.5Gi")


def test_embedded_server_patch(benchmark: BenchmarkFixture) -> None:
    """A node's label, with a watch open."""
    server = ApiServer(clock=lambda: EPOCH, seed=1)
    ref = kinds.NODES.ref("a")
    body: JSON = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a"}}
    server.create(ref, body)
    numbers = iter(range(100_000_000))

    def patch() -> Any:
        return server.patch(ref, {"metadata": {"labels": {"n": str(next(numbers))}}})

    benchmark(patch)


def test_full_drain_in_virtual_time(benchmark: BenchmarkFixture) -> None:
    """Launch three machines, run an application, then drain and terminate a node."""

    async def run_scenario() -> None:
        async with virtual_cluster.scenario_cluster() as context:
            await SCENARIOS["manual-delete"](context)

    benchmark(lambda: run(run_scenario()))
