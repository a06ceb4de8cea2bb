"""Measures each scheduler step at one cluster size. Runs as its own process.

python -m tests.bench.growth --nodes 1000 --pods 20000

The arrays and the unremovable filter cover all nodes, and a hundred evenly spaced nodes are
simulated. Then pods change as in ``incremental_update``. Generating the cluster is not timed.
"""

from __future__ import annotations

import gc
from typing import Any

from tests.bench.incremental_update import measure_updates
from tests.bench.instruments import Stopwatch, print_measured
from tests.bench.removal_pass import build_state, build_store, measure_pass
from unmoor.engine.removal.simulator import RemovalSimulator
from unmoor.engine.snapshot.builder import ClusterStateBuilder

SAMPLE = 100


def measure(nodes: int, pods: int) -> dict[str, Any]:
    """Return CPU seconds; for simulations and updates, the median."""
    store, builder = build_store(nodes, pods), ClusterStateBuilder()
    state = build_state(builder, store)
    # As the controller does after the initial list.
    gc.collect()
    gc.freeze()
    names = [state_node.name for state_node in state.nodes if state_node.is_node]
    what_if = RemovalSimulator(state)
    watch = Stopwatch()
    what_if.simulate_removal(())
    compile_s = watch.cpu_s
    what_if.find_unremovable(names)
    filter_s = watch.cpu_s - compile_s
    median_s = measure_pass(what_if, SAMPLE)["median_s"]
    steps = {"compile_s": compile_s, "filter_s": filter_s, "median_s": median_s}
    return steps | measure_updates(store, builder, what_if, names)


def main() -> None:
    """Print the figures as JSON."""
    print_measured(measure)


if __name__ == "__main__":
    main()
