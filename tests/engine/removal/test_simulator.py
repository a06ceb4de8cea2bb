"""A reused removal simulator always matches the reference scheduler on a fresh state."""

import weakref
from collections.abc import Iterator
from random import Random
from typing import Any, cast

import msgspec
import pytest
from hypothesis import HealthCheck, Phase, assume, given, settings
from hypothesis import strategies as st

from tests.support.engine.random_states import ByteChooser, random_pods
from tests.support.engine.simulator import move_all, random_full_state, with_other_pods
from tests.support.engine.states import ZONES, make_state, make_state_node, pod, template
from tests.support.engine.storage_objects import DRIVER, OBJECTS
from unmoor.engine.binpacking import scheduler
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.reasons import Constraint
from unmoor.engine.removal.simulator import RemovalSimulator
from unmoor.engine.scheduling import reference
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Taint
from unmoor.snapshot.loader import without_gc

PHASES = (Phase.explicit, Phase.reuse, Phase.generate, Phase.shrink)


def random_removals(state: ClusterState, rng: ByteChooser) -> Iterator[tuple[str, ...]]:
    """Yield each node alone, some random sets, and each node again."""
    all_names = [*(node.name for node in state.nodes), *(node.name for node in state.in_flight)]
    if not all_names:
        return
    yield from ((name,) for name in all_names)
    for _ in range(3):
        yield tuple(dict.fromkeys(rng.choice(all_names) for _ in range(1 + rng.number(2))))
    yield from ((name,) for name in reversed(all_names))


def snapshot_internals(simulator: RemovalSimulator) -> list[Any]:
    """Return everything that a simulation changes and must restore."""
    if simulator._compiled is None:  # No query has used the arrays.
        return []
    packer = simulator._compiled.packer
    existing = packer.existing
    groups = [
        (
            group.number,
            {name: (int(a), int(b), int(c)) for name, a, b, c in _counts(group) if a or b or c},
            group.total,
            group.is_active,
        )
        for group in packer.tracker._groups
    ]
    node_infos = [
        (
            node_info.name,
            [pod.key for pod in node_info.pods],
            node_info.free,
            node_info.exclusive_resources,
            node_info.attached,
        )
        for node_info in map(existing.get_node, range(existing.count))
    ]
    rows = (existing.free.tolist(), existing.is_usable.tolist())
    return [groups, node_infos, rows, dict(existing.removed)]


def _counts(group: Any) -> Iterator[tuple[str, Any, Any, Any]]:
    group.grow()
    return zip(group.domains.names, group.certain, group.possible, group.node_counts, strict=False)


SEEDS = st.integers(min_value=0, max_value=2**32)
"""Hypothesis bytes are mostly simple; seeds give more varied states."""


def make_chooser(seed: int) -> ByteChooser:
    """Return enough bytes for a state and its queries."""
    return ByteChooser(Random(seed).randbytes(900))


def clear_caches(simulator: RemovalSimulator) -> None:
    """Force every query to be simulated again."""
    simulator._results.clear()
    simulator._skewed.clear()


def assert_matches_reference(
    simulator: RemovalSimulator, state: ClusterState, removed: tuple[str, ...]
) -> None:
    clear_caches(simulator)
    expected = reference.solve(state.without(removed), simulator.pods_to_reschedule(removed))
    unremovable = simulator.find_unremovable(removed) if len(removed) == 1 else {}
    result = simulator.simulate_removal(removed)

    assert {blocking.pod for blocking in unremovable.values()} <= expected.unschedulable.keys()
    if len(removed) == 1 and (stranded := simulator.find_stranded(removed).get(removed[0])):
        assert not expected.fits_existing_nodes
        if expected.is_feasible and expected.price_usd_per_h is not None:
            assert stranded.usd_per_h <= expected.price_usd_per_h + 1e-9
    assert list(result.placements.items()) == list(expected.placements.items())
    assert result.node_claims == expected.node_claims
    assert result.relaxed == expected.relaxed
    assert list(result.unschedulable) == list(expected.unschedulable)


@settings(max_examples=40, deadline=None, phases=PHASES, suppress_health_check=list(HealthCheck))
@given(SEEDS)
def test_every_removal_matches_reference(seed: int) -> None:
    rng = make_chooser(seed)
    state = random_full_state(rng)
    simulator = RemovalSimulator(state, move_all)

    for removed in random_removals(state, rng):
        assert_matches_reference(simulator, state, removed)


@settings(max_examples=30, deadline=None, phases=PHASES, suppress_health_check=list(HealthCheck))
@given(SEEDS)
def test_simulation_is_fully_undone(seed: int) -> None:
    state = random_full_state(make_chooser(seed))
    simulator = RemovalSimulator(state, move_all)
    nodes = [node.name for node in state.nodes]
    for name in nodes:
        simulator.simulate_removal([name])  # Creates every topology group that is needed.
    before = snapshot_internals(simulator)

    for name in nodes:
        clear_caches(simulator)
        simulator.simulate_removal([name])

        assert snapshot_internals(simulator) == before


def with_other_nodes(state: ClusterState, rng: ByteChooser) -> ClusterState:
    """Return the state after a change that is not about pods."""
    state_nodes, index = list(state.nodes), rng.number(len(state.nodes) - 1)
    match rng.number(6):
        case 0:
            del state_nodes[index]
        case 1:
            state_nodes[index] = msgspec.structs.replace(state_nodes[index], is_cordoned=True)
        case 2:
            state_nodes[index] = msgspec.structs.replace(
                state_nodes[index],
                labels={**state_nodes[index].labels, names.ZONE: rng.choice(ZONES)},
            )
        case 3:
            return msgspec.structs.replace(state, templates=state.templates[1:])
        case 4:
            name = f"{state_nodes[index].name}-{len(state_nodes)}"
            labels = {**state_nodes[index].labels, names.HOSTNAME: name}
            added = msgspec.structs.replace(state_nodes[index], name=name, labels=labels, pods=())
            state_nodes.insert(index, added)
        case 5:
            return state.without([state_nodes[index].name])  # Changes the remaining limits too.
        case _:
            return msgspec.structs.replace(state, in_flight=state.in_flight[1:])
    return msgspec.structs.replace(state, nodes=tuple(state_nodes))


@settings(max_examples=40, deadline=None, phases=PHASES, suppress_health_check=list(HealthCheck))
@given(SEEDS)
def test_updated_simulator_matches_fresh_one(seed: int) -> None:
    rng = ByteChooser(Random(seed).randbytes(3000))
    state = random_full_state(rng)
    assume(state.nodes)
    simulator = RemovalSimulator(state, move_all)
    for _ in range(4):
        assert_matches_reference(simulator, state, (state.nodes[0].name,))
        is_pod_change = rng.number(1) > 0 or len(state.nodes) < 2
        state = with_other_pods(state, rng) if is_pod_change else with_other_nodes(state, rng)
        simulator.update(state)

        for node in state.nodes[:3]:
            assert_matches_reference(simulator, state, (node.name,))
        node_names = [node.name for node in state.nodes]
        assert simulator.find_unremovable(node_names) == RemovalSimulator(
            state, move_all
        ).find_unremovable(node_names)


@pytest.mark.parametrize("seed", range(20))
def test_variants_that_share_a_packer_do_not_affect_each_other(seed: int) -> None:
    rng = ByteChooser(Random(seed).randbytes(3000))
    state = msgspec.structs.replace(random_full_state(rng), in_flight=())
    base = RemovalSimulator(state, move_all)
    variants = [base]
    for node in state.nodes[:3]:
        base.simulate_removal_with_scoring([node.name])
        variants.append(base.with_state(with_other_nodes(state, rng)))
        for variant in variants:
            assert_matches_reference(variant, variant.state, (node.name,))
            fresh = RemovalSimulator(variant.state, move_all)
            scored = fresh.simulate_removal_with_scoring([node.name])
            assert (
                variant.simulate_removal_with_scoring([node.name]).placements == scored.placements
            )


@pytest.mark.parametrize("seed", range(25))
def test_pending_placements_match_fresh_solve(seed: int) -> None:
    rng = ByteChooser(Random(seed).randbytes(3000))
    state = random_full_state(rng)
    simulator = RemovalSimulator(state, move_all)
    for _ in range(4 if state.nodes else 0):
        pending = random_pods(rng)
        result = simulator.place_pending(pending)

        assert list(result.items()) == list(scheduler.solve(state, pending).placements.items())
        state = with_other_pods(state, rng)
        simulator.update(state)


def test_update_rebuilds_only_changed_nodes() -> None:
    state = make_state(
        *(make_state_node(name, "", pod(f"on-{name}", node=name), cpu="8") for name in "abc")
    )
    simulator = RemovalSimulator(state, move_all)
    simulator.simulate_removal(["a"])
    cached = simulator._compiled
    assert cached is not None
    before = [*map(cached.packer.existing.get_node, range(3))]
    fuller = msgspec.structs.replace(state.nodes[1], pods=(*state.nodes[1].pods, pod("b", cpu="7")))

    simulator.update(msgspec.structs.replace(state, nodes=(state.nodes[0], fuller, state.nodes[2])))

    assert simulator._compiled is cached
    after = [*map(cached.packer.existing.get_node, range(3))]
    assert [node is other for node, other in zip(before, after, strict=True)] == [True, False, True]


@pytest.mark.parametrize(
    "limits_before", [{DRIVER: 1}, {}], ids=["limit set before", "limit set later"]
)
def test_volume_limits_apply_after_pod_update(limits_before: dict[str, int]) -> None:
    def using(name: str, claim: str, node: str) -> Pod:
        volume = {"name": "data", "persistentVolumeClaim": {"claimName": claim}}
        return pod(name, node=node, volumes=[volume])

    existing, mover = using("there", "waiting", "a"), using("mover", "mine", "b")
    state = make_state(
        make_state_node("a", ZONES[0], existing, volume_limits=limits_before),
        make_state_node("b", ZONES[0], mover),
        objects=OBJECTS,
    )
    simulator = RemovalSimulator(state, move_all)
    simulator.simulate_removal(["b"])
    later = make_state_node(
        "a", ZONES[0], existing, pod("new", node="a"), volume_limits={DRIVER: 1}
    )
    state = msgspec.structs.replace(state, nodes=(later, state.nodes[1]))
    simulator.update(state)

    assert simulator.is_ready
    assert list(simulator.simulate_removal(["b"]).unschedulable) == [mover.key]
    assert_matches_reference(simulator, state, ("b",))


def test_new_resource_name_gets_a_column() -> None:
    state = make_state(
        make_state_node("a", "", pod("one", node="a"), cpu="8"), make_state_node("b", "", cpu="8")
    )
    simulator = RemovalSimulator(state, move_all)
    simulator.simulate_removal(["a"])
    gpu = pod("gpu", node="a", requests={"example.com/gpu": "1"})
    later = msgspec.structs.replace(
        state, nodes=(msgspec.structs.replace(state.nodes[0], pods=(gpu,)), state.nodes[1])
    )
    simulator.update(later)

    assert list(simulator.simulate_removal(["a"]).unschedulable) == [gpu.key]


def test_result_is_correct_after_exception_in_query() -> None:
    failing = {"on-b"}

    def is_reschedulable(candidate: Pod) -> bool:
        if candidate.name in failing:
            raise RuntimeError(candidate.name)
        return True

    state = make_state(
        *(make_state_node(name, "", pod(f"on-{name}", node=name), cpu="8") for name in "ac")
    )
    simulator = RemovalSimulator(state, is_reschedulable)
    simulator.simulate_removal(["a"])
    other = msgspec.structs.replace(state.nodes[1], pods=(pod("on-b", node="c", cpu="8"),))
    later = msgspec.structs.replace(state, nodes=(state.nodes[0], other))

    simulator.update(later)
    with pytest.raises(RuntimeError, match="on-b"):
        simulator.simulate_removal_with_scoring(["c"])
    failing.clear()

    assert_matches_reference(simulator, later, ("a",))
    assert_matches_reference(simulator, later, ("c",))


def test_failures_match_reference() -> None:
    alone = pod("a", node="full", cpu="40")
    state = make_state(
        make_state_node("full", "", alone, cpu="48"),
        make_state_node("small", ""),
        make_state_node("other", "", cpu="8"),
    )
    simulator = RemovalSimulator(state, move_all)

    result = simulator.simulate_removal(["full"]).unschedulable
    simulator.simulate_removal(["other"])

    assert dict(result) == dict(reference.solve(state.without(["full"]), [alone]).unschedulable)
    assert result[alone.key][0].constraint == Constraint.RESOURCES
    with pytest.raises(KeyError):
        result["", "nonexistent"]


def test_diagnoses_share_one_lazy_simulation() -> None:
    nodes = [
        make_state_node(name, "", pod(f"on-{name}", node=name, cpu="40"), cpu="48")
        for name in "abc"
    ]
    state = make_state(*nodes)
    simulator = RemovalSimulator(state, move_all)
    plans = {name: simulator.simulate_removal([name]) for name in "abc"}
    assert simulator._diagnosers._last is None, "diagnosis is lazy"

    for name, plan in plans.items():
        expected = reference.solve(
            state.without([name]), simulator.pods_to_reschedule([name])
        ).unschedulable
        assert dict(plan.unschedulable) == dict(expected)
    kept = simulator._diagnosers._last

    assert [
        len(plan.unschedulable[key]) for plan in plans.values() for key in plan.unschedulable
    ] == [1, 1, 1]
    assert simulator._diagnosers._last is kept, "diagnosis is cached"


@pytest.mark.parametrize("seed", range(10))
def test_a_simulator_is_freed_without_a_garbage_collection(seed: int) -> None:
    state = random_full_state(ByteChooser(Random(seed).randbytes(4096)))
    with without_gc():
        simulator = RemovalSimulator(state, move_all)
        simulator.simulate_removal([])
        for node in state.nodes:
            simulator.simulate_removal([node.name])
        tracker = weakref.ref(simulator._compiled.packer.tracker)

        del simulator

        assert tracker() is None


def test_only_latest_results_are_cached() -> None:
    simulator = RemovalSimulator(
        make_state(*(make_state_node(name) for name in "abc")), move_all, max_results=2
    )
    a, b = simulator.simulate_removal(["a"]), simulator.simulate_removal(["b"])
    assert simulator.simulate_removal(["a"]) is a

    simulator.simulate_removal(["c"])

    assert simulator.simulate_removal(["b"]) is b
    assert simulator.simulate_removal(["a"]) is not a


def test_removed_capacity_is_returned_to_limits() -> None:
    web = pod("a", node="old", cpu="3")
    old = make_state_node(
        "old", ZONES[0], web, cpu="4", node_pool="default", capacity={"cpu": 4000}
    )
    state = make_state(old, template(remaining={"cpu": 1000}))

    result = RemovalSimulator(state, move_all).simulate_removal(["old"])

    assert [node_claim.pods for node_claim in result.node_claims] == [(web.key,)]
    assert result == reference.solve(state.without(["old"]), [web])


def test_removing_last_soft_tainted_node_matches_reference() -> None:
    soft = (Taint(key="old", effect="PreferNoSchedule"),)
    state = make_state(
        make_state_node("soft", ZONES[0], pod("a", node="soft"), taints=soft),
        make_state_node("plain", ZONES[0], pod("b", node="plain", cpu="31"), cpu="32"),
        make_state_node("other", ZONES[0]),
    )
    simulator = RemovalSimulator(state, move_all)

    for removed in ("soft", "plain", "soft"):
        clear_caches(simulator)

        assert simulator.simulate_removal([removed]) == reference.solve(
            state.without([removed]), simulator.pods_to_reschedule([removed])
        )


def test_exception_discards_only_the_arrays() -> None:
    broken = pod("broken", node="b")
    spec = msgspec.structs.replace(broken.spec, topology_spread_constraints=cast("Any", 7))
    state = make_state(
        make_state_node("a", "", pod("web", node="a")),
        make_state_node("b", "", msgspec.structs.replace(broken, spec=spec)),
        make_state_node("c"),
    )
    simulator = RemovalSimulator(state, move_all)
    before = simulator.simulate_removal(["a"])
    with pytest.raises(TypeError):
        simulator.simulate_removal(["b"])

    assert not simulator.is_ready
    clear_caches(simulator)
    assert simulator.simulate_removal(["a"]) == before


def test_node_and_node_claim_with_same_name_are_removed_together() -> None:
    node = make_state_node("x", ZONES[0], pod("web", node="x"), cpu="2")
    node_claim = make_state_node("x", ZONES[1], is_node=False, is_initialized=False)
    state = make_state(node, node_claim, make_state_node("b", cpu="8"))
    simulator = RemovalSimulator(state, move_all)

    assert [moved.name for moved in simulator.pods_to_reschedule(["x", "x"])] == ["web"]
    assert dict(simulator.simulate_removal(["x"]).placements) == {("default", "web"): "b"}
    assert simulator.find_unremovable(["x"]) == {}
