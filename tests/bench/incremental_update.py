"""Measures how long the scheduler takes to absorb a change. Runs as its own process.

python -m tests.bench.incremental_update --nodes 5000 --pods 100000

One pod in a hundred changes between two passes: half are annotated, and the others are recreated on
another node. Generating and changing the cluster is not timed.
"""

from __future__ import annotations

import gc
from statistics import median
from typing import Any

import msgspec

from tests.bench.cluster_state import CHANGE_ONE_IN, with_metadata
from tests.bench.instruments import Stopwatch, print_measured
from tests.bench.removal_pass import build_state, build_store
from unmoor.engine.removal.simulator import RemovalSimulator
from unmoor.engine.snapshot.builder import ClusterStateBuilder
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.runtime.cache.store import Store

ROUNDS = 7
WARMUP_QUERIES = 100
"""Queries run first, spread over the nodes, so that their caches must be updated too."""


def change_pods(store: Store, nodes: list[str], round_: int) -> int:
    """Change one pod in ``CHANGE_ONE_IN``, and return the count."""
    pods = [pod for pod in store.sorted(PODS) if pod.node_name][round_::CHANGE_ONE_IN]
    for index, pod in enumerate(pods):
        if index % 2 or pod.spec.resource_claims:  # A claim cannot follow its pod to another node.
            annotations = {**pod.metadata.annotations, "round": str(round_)}
            store.put(
                PODS, with_metadata(pod, {"annotations": annotations, "resource_version": "2"})
            )
            continue
        store.drop(PODS, pod)
        meta = {"name": f"{pod.name}-{round_}", "uid": f"{pod.metadata.uid}-{round_}"}
        replacement = with_metadata(pod, meta)
        assert isinstance(replacement, Pod)
        node = nodes[(index * 7 + round_) % len(nodes)]
        spec = msgspec.structs.replace(replacement.spec, node_name=node)
        store.put(PODS, msgspec.structs.replace(replacement, spec=spec))
    return len(pods)


def measure(nodes: int, pods: int) -> dict[str, Any]:
    """Warm up the caches, then measure updates."""
    store, builder = build_store(nodes, pods), ClusterStateBuilder()
    gc.freeze()  # As the controller does after the initial list.
    state = build_state(builder, store)
    names = [state_node.name for state_node in state.nodes if state_node.is_node]
    what_if = RemovalSimulator(state)
    for name in names[:: max(len(names) // WARMUP_QUERIES, 1)]:
        what_if.simulate_removal((name,))
    return measure_updates(store, builder, what_if, names)


def measure_updates(
    store: Store, builder: ClusterStateBuilder, what_if: RemovalSimulator, names: list[str]
) -> dict[str, Any]:
    """Return the median CPU times over several rounds of changes. ``names`` are node names."""
    durations: dict[str, list[float]] = {"state_s": [], "rows_s": [], "both_s": []}
    count = 0
    for round_ in range(ROUNDS):
        count = change_pods(store, names, round_)
        watch = Stopwatch()
        state = build_state(builder, store)
        state_s = watch.cpu_s
        what_if.update(state)
        both_s = watch.cpu_s
        assert what_if.is_ready, "the arrays were rebuilt instead of updated"
        for key, seconds in (("state_s", state_s), ("rows_s", both_s - state_s)):
            durations[key].append(seconds)
        durations["both_s"].append(both_s)
    return {key: median(times) for key, times in durations.items()} | {"changed_pods": count}


def main() -> None:
    """Print the figures as JSON."""
    print_measured(measure)


if __name__ == "__main__":
    main()
