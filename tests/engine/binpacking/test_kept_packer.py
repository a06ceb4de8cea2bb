"""A packer that is kept between solves gives the results of a new one."""

from random import Random

import pytest
from msgspec.structs import replace

from tests.support.engine.random_states import ByteChooser, random_pods
from tests.support.engine.simulator import random_full_state, with_other_pods
from unmoor.engine.binpacking import scheduler
from unmoor.engine.binpacking.kept_packer import KeptPacker
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.model.core.meta import with_meta


def describe(result):
    placements = list(result.placements.items())
    return placements, result.node_claims, result.relaxed, dict(result.unschedulable)


def draw_pending(rng):
    return [
        replace(p, metadata=replace(p.metadata, name=f"new-{p.name}")) for p in random_pods(rng)
    ]


def with_placed(node, pods, result):
    placed = (pod for pod in pods if result.placements.get(pod.key) == node.name)
    bound = (replace(pod, spec=replace(pod.spec, node_name=node.name)) for pod in placed)
    return replace(node, pods=(*node.pods, *bound))


@pytest.mark.parametrize("seed", range(60))
def test_successive_results_equal_those_of_a_new_packer(seed):
    rng = ByteChooser(Random(seed).randbytes(6000))
    state, kept, usage = random_full_state(rng), KeptPacker(optimize=True), PodUsageCache()
    results = []
    for turn in range(5):
        pods = draw_pending(rng)
        results.append((kept.solve(state, pods, usage), state, pods))
        state = with_other_pods(state, rng) if state.nodes else state
        if turn == 2:
            state = replace(state, in_flight=state.in_flight[1:], nodes=state.nodes[1:])

    # The failures are read only now, after the packer has moved on.
    for result, state, pods in results:
        assert describe(result) == describe(scheduler.solve(state, pods, optimize=True))


@pytest.mark.parametrize("seed", range(30))
def test_the_kept_packer_diagnoses_later_replicas_of_pods_that_are_now_bound(seed):
    rng = ByteChooser(Random(seed).randbytes(6000))
    state, kept, usage = random_full_state(rng), KeptPacker(optimize=True), PodUsageCache()
    pods = draw_pending(rng)
    for turn in range(4):
        pods = [with_meta(pod, name=f"{pod.name}-{turn}") for pod in pods]

        result = kept.solve(state, pods, usage)

        assert describe(result) == describe(scheduler.solve(state, pods, optimize=True))
        nodes = tuple(with_placed(node, pods, result) for node in state.nodes)
        state = replace(state, nodes=nodes)
