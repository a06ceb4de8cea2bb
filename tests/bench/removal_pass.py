"""Measures simulating the removal of every node. Runs as its own process.

python -m tests.bench.removal_pass --nodes 5000 --pods 100000

Generating the cluster is not timed.
"""

from __future__ import annotations

import gc
from statistics import median
from typing import Any

import msgspec

from tests.bench.cluster_state import annotate_pods
from tests.bench.instruments import Stopwatch, memory_mb, print_measured
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.removal.simulator import RemovalSimulator
from unmoor.engine.snapshot.builder import ClusterStateBuilder
from unmoor.kube.interning import ObjectInterner
from unmoor.model import kinds
from unmoor.runtime.cache.store import Store
from unmoor.sim.clusters import generator
from unmoor.sim.clusters.profile import ClusterProfile

RESOURCES_BY_KIND = {
    resource.kind: resource
    for resource in vars(kinds).values()
    if isinstance(resource, kinds.Resource)
}


def build_store(nodes: int, pods: int) -> Store:
    """Return a store with a realistic cluster, with equal fields shared as after a list."""
    store = Store()
    sharing = {kind.type: ObjectInterner(kind.type) for kind in RESOURCES_BY_KIND.values()}
    for ref, body in generator.generate(
        ClusterProfile(seed=1, nodes=nodes, pods=pods), ec2_types()
    ):
        kind = RESOURCES_BY_KIND.get(ref.kind)
        if kind is not None:
            body["metadata"]["resourceVersion"] = "1"
            obj = msgspec.convert(body, kind.type, strict=False)
            sharing[kind.type].intern(obj)
            store.put(kind, obj)
    return store


def build_state(builder: ClusterStateBuilder, store: Store) -> ClusterState:
    """Return the state without in-flight NodeClaims, to which a disruption moves no pods."""
    return msgspec.structs.replace(builder.build(store.freeze(), ec2_types()), in_flight=())


def measure(nodes: int, pods: int) -> dict[str, Any]:
    """Return the CPU time of a pass, a repeated pass, and a pass after 1% of pods changed."""
    store, builder = build_store(nodes, pods), ClusterStateBuilder()
    state = build_state(builder, store)
    # As the controller does after the initial list.
    gc.collect()
    gc.freeze()
    what_if = RemovalSimulator(state)
    figures = measure_pass(what_if)
    figures |= {
        "nodes": sum(state_node.is_node for state_node in state.nodes),
        "pods": sum(len(state_node.pods) for state_node in state.nodes),
        "peak_mb": memory_mb(),
    }
    annotate_pods(store, 0)
    changed = build_state(builder, store)
    watch = Stopwatch()
    what_if.update(changed)
    after = measure_pass(what_if)
    figures["changed_s"] = watch.cpu_s
    return figures | {
        f"changed_{key}": after[key] for key in ("filter_s", "refused", "unremovable")
    }


def measure_pass(what_if: RemovalSimulator, sample: int = 0) -> dict[str, Any]:
    """Time a pass and its repetition, over ``sample`` evenly spaced nodes, or all for 0."""
    names = [state_node.name for state_node in what_if.state.nodes if state_node.is_node]
    step = max(len(names) // sample, 1) if sample else 1
    total = Stopwatch()
    what_if.simulate_removal(())
    compiled_s = total.cpu_s
    unremovable = what_if.find_unremovable(names[::step])
    filtered_s = total.cpu_s - compiled_s
    durations, counts = [], {"deleted": 0, "replaced": 0, "refused": len(unremovable)}
    for name in names[::step]:
        if name in unremovable:
            continue
        watch = Stopwatch()
        plan = what_if.simulate_removal((name,))
        durations.append(watch.cpu_s)
        outcome = "refused" if plan.unschedulable else "replaced" if plan.node_claims else "deleted"
        counts[outcome] += 1
    figures = {
        "compile_s": compiled_s,
        "filter_s": filtered_s,
        "unremovable": len(unremovable),
        "median_s": median(durations or [0.0]),
        "worst_s": max(durations, default=0.0),
        "total_s": total.cpu_s,
        "wall_s": total.wall_s,
        **counts,
    }
    repeat = Stopwatch()
    still_unremovable = what_if.find_unremovable(names[::step])
    for name in names[::step]:
        if name not in still_unremovable:
            what_if.simulate_removal((name,))
    return figures | {"again_s": repeat.cpu_s}


def main() -> None:
    """Print the figures as JSON."""
    print_measured(measure)


if __name__ == "__main__":
    main()
