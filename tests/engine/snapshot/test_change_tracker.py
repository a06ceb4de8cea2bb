"""Incremental tracking equals reading the whole view."""

import random
from datetime import timedelta
from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import SCHEME, machine, node, pod, provisioner, replace_fields
from tests.support.engine.builder_updates import TYPES, StoreFixture
from tests.support.engine.objects import (
    csi_node,
    daemon_pod,
    daemon_set,
    in_flight,
    make_pod_spec,
    uninitialized,
)
from unmoor.engine.cluster_state import Exclusions
from unmoor.engine.snapshot.builder import ClusterStateBuilder, build_cluster_state
from unmoor.engine.snapshot.change_tracker import ChangeTracker
from unmoor.engine.snapshot.daemon_overhead import DaemonSetTracker
from unmoor.model.core.meta import Object
from unmoor.model.karpenter.provisioner import Limits
from unmoor.model.kinds import CSI_NODES, DAEMON_SETS, MACHINES, NODES, PODS, Resource
from unmoor.model.state.snapshot import View
from unmoor.runtime.ports import Undecodable

NAMES = ("a", "b", "c")
NO_EXCLUSIONS = Exclusions()
DELETABLE: tuple[Resource[Any], ...] = (
    CSI_NODES,
    DAEMON_SETS,
    MACHINES,
    NODES,
    PODS,
    PODS,
    PODS,
    PODS,
)


def random_object(rng: random.Random) -> Object:
    """Return a random object; names and provider IDs collide and do not always match."""
    name, other = rng.choice(NAMES), rng.choice(NAMES)
    instance = rng.choice(("", f"{SCHEME}:///{other}", f"{SCHEME}:///{name}"))
    deleted_at = builders.NOW if rng.random() < 0.2 else None
    number = {"number": str(rng.randrange(3))}
    match rng.randrange(10):
        case 0:
            capacity: dict[str, str | int | float] = {"cpu": str(rng.randrange(3))}
            return node(
                name, labels=number, provider_id=instance, deleted_at=deleted_at, capacity=capacity
            )
        case 1:
            return uninitialized(name, labels=number)
        case 2:
            return machine(f"m-{name}", labels=number, provider_id=instance, deleted_at=deleted_at)
        case 3:
            return in_flight(rng.choice((f"m-{name}", name)), provider_id=instance)
        case 4:
            return machine(
                rng.choice((f"m-{name}", name)), is_new=True, labels=number, deleted_at=deleted_at
            )
        case 5:
            return daemon_set(
                "set",
                make_pod_spec(
                    {"cpu": f"{rng.randrange(3)}"}, node_selector=rng.choice(({}, number))
                ),
            )
        case 6:
            created = daemon_pod(f"daemon-{name}", on=other, owner="set")
            return replace_fields(
                created,
                metadata__creation_timestamp=builders.NOW - timedelta(rng.randrange(2)),
                metadata__deletion_timestamp=deleted_at,
                metadata__labels=number,
                status__phase=rng.choice(("Running", "Running", "Failed")),
                spec__containers=make_pod_spec({"cpu": f"{rng.randrange(3)}"}).containers,
            )
        case 7:
            return csi_node(name, ebs=rng.randrange(9))
        case _:
            phase = rng.choice(("Running", "Running", "Failed"))
            on = rng.choice(("", name, other))
            created = pod(f"pod-{rng.randrange(6)}", on=on, phase=phase, labels=number)
            return replace_fields(created, status__nominated_node_name=rng.choice(("", name)))


def apply_random_changes(state: StoreFixture, rng: random.Random) -> None:
    """Add, update, delete or corrupt a few objects."""
    for _ in range(rng.randrange(4)):
        kind = rng.choice(DELETABLE)
        existing_items = state.store.sorted(kind)
        match rng.randrange(5):
            case 0 if existing_items:
                state.delete(rng.choice(existing_items))
            case 1:
                name = f"pod-{rng.randrange(6)}"
                state.version += 1
                broken = Undecodable(
                    ref=PODS.ref(name, "shop", f"uid-pod-shop-{name}"),
                    problem="odd",
                    resource_version=str(state.version),
                    node=rng.choice((*NAMES, "")),
                )
                state.store.mark_undecodable(PODS, broken)
            case _:
                state.put(random_object(rng))


def random_arguments(view: View, rng: random.Random) -> tuple[set[tuple[str, str]], Exclusions]:
    """Return random pods to reschedule, and random exclusions."""
    rescheduling = {key for key in sorted(view.all(PODS)) if rng.random() < 0.15}
    overdue, drained = (
        frozenset(name for name in NAMES if rng.random() < share) for share in (0.15, 0.4)
    )
    return rescheduling, Exclusions(overdue_taint_nodes=overdue, externally_drained=drained)


@pytest.mark.parametrize("seed", range(40))
def test_tracker_matches_full_read(seed: int) -> None:
    rng, state = random.Random(seed), StoreFixture()
    last = state.store.freeze()
    tracker, daemon_sets = ChangeTracker.from_view(last, (), NO_EXCLUSIONS), DaemonSetTracker(last)
    for _ in range(40):
        apply_random_changes(state, rng)
        view = state.store.freeze()
        rescheduling, exclusions = random_arguments(view, rng)
        before = dict(tracker.sources)
        changes = tracker.update(last, view, rescheduling, exclusions)
        assert changes is not None
        daemon_sets.update(last, view, changes.old_pods, changes.new_pods)
        fresh, last = ChangeTracker.from_view(view, rescheduling, exclusions), view

        assert (tracker.sources, tracker.unlaunched, tracker.lost) == (
            fresh.sources,
            fresh.unlaunched,
            fresh.lost,
        )
        assert daemon_sets.all == DaemonSetTracker(view).all
        others = [
            key
            for key in before.keys() | tracker.sources.keys()
            if before.get(key) is not tracker.sources.get(key)
        ]
        assert set(others) <= set(changes.nodes)


@pytest.mark.parametrize("seed", range(40))
def test_incremental_state_equals_fresh_state(seed: int) -> None:
    limits = Limits(resources={"cpu": "9"})
    limited = replace_fields(provisioner(), spec__limits=limits)
    rng, state, builder = random.Random(seed), StoreFixture(limited), ClusterStateBuilder()
    for _ in range(40):
        apply_random_changes(state, rng)
        view = state.store.freeze()
        rescheduling, exclusions = random_arguments(view, rng)
        without = [name for name in (*NAMES, "m-a") if rng.random() < 0.1]
        result = builder.build(
            view, TYPES, without=without, rescheduling=rescheduling, exclusions=exclusions
        )

        expected = build_cluster_state(
            view, TYPES, without=without, rescheduling=rescheduling, exclusions=exclusions
        )
        assert result == expected


def test_update_visits_only_changed_nodes() -> None:
    state = StoreFixture(*(node(name) for name in NAMES), *(machine(f"m-{name}") for name in NAMES))
    last = state.store.freeze()
    tracker = ChangeTracker.from_view(last, (), NO_EXCLUSIONS)
    state.put(pod("new", on="b"))
    changes = tracker.update(last, state.store.freeze(), (), NO_EXCLUSIONS)

    assert changes is not None
    assert (changes.nodes, [added.name for added in changes.new_pods]) == ([(True, "b")], ["new"])


def test_views_of_different_stores_cannot_be_diffed() -> None:
    last = StoreFixture(node("a")).store.freeze()
    tracker = ChangeTracker.from_view(last, (), NO_EXCLUSIONS)
    before = dict(tracker.sources)

    assert tracker.update(last, StoreFixture(node("b")).store.freeze(), (), NO_EXCLUSIONS) is None
    assert tracker.sources == before


def test_node_of_deleting_node_claim_is_omitted() -> None:
    """Covers T175."""
    state, builder = (
        StoreFixture(machine("m-a", deleted_at=builders.NOW), machine("m-b")),
        ClusterStateBuilder(),
    )
    builder.build(state.store.freeze(), TYPES)
    for name in "ab":
        state.put(node(name))

    assert [state_node.name for state_node in builder.build(state.store.freeze(), TYPES).nodes] == [
        "b"
    ]
