"""Every constraint kind occurs in the random states and in the conformance cases.

A new kind without conformance cases fails here, since random states are drawn from those.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from random import Random

from tests.conformance.kube_scheduler.registry import CASES
from tests.support.conformance import decoding
from tests.support.engine import constraint_coverage
from tests.support.engine.conformance import case_view
from tests.support.engine.random_states import (
    ByteChooser,
    random_pods,
    random_state,
    with_random_nominations,
)
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.pods.exclusive_resources import (
    RESOURCE_GETTERS,
    ExclusiveResource,
    find_conflicts,
)
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.scheduling import filters, reference
from unmoor.engine.scheduling.reference import ReferenceScheduler
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model.core.pod import Pod

STATE_COUNT = 400
MIN_OCCURRENCES = 4
"""Enough that `make thorough` sees each kind many times."""
NODE_CLAIM_ONLY = {
    Constraint.REQUIREMENTS,
    Constraint.INSTANCE_TYPE,
    Constraint.LIMITS,
    Constraint.NODE_POOL,
    Constraint.ON_HOLD,
}
"""No node fails these, so they have no conformance case."""
POD_ONLY = {Constraint.DEVICE, Constraint.GATE}
"""These fail before any node is filtered."""
ENGINE_ONLY = {Constraint.INVALID}
"""Input that the API server rejects, or that exceeds the engine's own limits."""


def random_states() -> Iterator[tuple[ClusterState, list[Pod]]]:
    for seed in range(STATE_COUNT):
        rng = ByteChooser(Random(seed).randbytes(400))
        state, pods = random_state(rng), random_pods(rng)
        yield with_random_nominations(rng, state, pods), pods


def all_failures(state: ClusterState, pod: Pod) -> Iterator[FilterFailure]:
    """Yield the pod's failures on every node of the initial state."""
    scheduler = ReferenceScheduler(state)
    pod_info = scheduler.get_pod_info(pod, 0)
    topology = scheduler.get_topology(pod_info)
    yield from filters.prefilter_pod(pod_info)
    for node_info in scheduler.existing:
        yield from reference.filter_existing_node(pod_info, topology, node_info)


def test_random_states_cover_every_kind() -> None:
    seen = Counter[str]()

    for state, pods in random_states():
        kinds = constraint_coverage.kinds_in(state, pods, reference.solve(state, pods))
        kinds |= {failure.constraint.value for pod in pods for failure in all_failures(state, pod)}
        seen.update(kinds)

    assert constraint_coverage.find_rare(seen, MIN_OCCURRENCES) == {}


def test_rare_kind_is_reported() -> None:
    seen = dict.fromkeys(constraint_coverage.KINDS, MIN_OCCURRENCES) | {
        "volumes.ephemeral": MIN_OCCURRENCES - 1
    }

    assert constraint_coverage.find_rare(seen, MIN_OCCURRENCES) == {
        "volumes.ephemeral": MIN_OCCURRENCES - 1
    }


def test_random_states_fail_every_node_filter_and_exclusive_resource() -> None:
    node_filters, kinds = set(filters.NODE_FILTERS), set(RESOURCE_GETTERS)

    for state, pods in random_states():
        scheduler = ReferenceScheduler(state)
        for pod_info in (scheduler.get_pod_info(pod, 0) for pod in pods):
            for state_node in state.nodes:
                node_filters -= {
                    node_filter
                    for node_filter in node_filters
                    if tuple(node_filter.check(pod_info, state_node))
                }
                kinds -= {
                    kind for kind in kinds if _has_conflict(kind, pod_info.pod, state_node.pods)
                }
        if not node_filters and not kinds:
            break

    assert (node_filters, kinds) == (set(), set())


def _has_conflict(
    kind: Callable[[Pod], tuple[ExclusiveResource, ...]], pod: Pod, others: tuple[Pod, ...]
) -> bool:
    return bool(
        find_conflicts(kind(pod), [resource for other in others for resource in kind(other)])
    )


def test_conformance_cases_cover_every_constraint() -> None:
    result = {failure.constraint for name in CASES for failure in _case_failures(name)}

    assert result == set(Constraint) - NODE_CLAIM_ONLY - ENGINE_ONLY


def test_scheduler_messages_match_conformance_cases() -> None:
    matched = {
        failure.constraint
        for name in CASES
        for failure in _case_failures(name)
        if (expected_message := CASES[name]().message)
        and expected_message in failure.constraint.scheduler_message
    }
    by_nodes = set(Constraint) - NODE_CLAIM_ONLY - ENGINE_ONLY - POD_ONLY

    assert matched == by_nodes - {Constraint.RESOURCES}


def _case_failures(name: str) -> Iterator[FilterFailure]:
    case = CASES[name]()
    state = build_cluster_state(case_view(case), ())
    yield from all_failures(state, decoding.read_pod(case.pod))
