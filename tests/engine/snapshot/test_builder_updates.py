"""The state stays correct as objects are added, updated and deleted in any order."""

import random
from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import machine, node, pod, provisioner, replace_fields
from tests.support.engine.builder_updates import TYPES, StoreFixture
from tests.support.engine.objects import (
    csi_node,
    daemon_pod,
    daemon_set,
    in_flight,
    instance_type,
    make_pod_spec,
    uninitialized,
    with_requests,
)
from unmoor.engine.pods.requests import pod_requests
from unmoor.engine.reasons import Constraint
from unmoor.engine.scheduling.reference import solve
from unmoor.engine.snapshot.builder import ClusterStateBuilder, build_cluster_state
from unmoor.model import names, resources
from unmoor.model.core.label_selector import LabelSelector
from unmoor.model.core.meta import Object
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import (
    Affinity,
    ClaimSource,
    Container,
    ContainerPort,
    PodAffinity,
    PodAffinityTerm,
    Volume,
    WeightedPodAffinityTerm,
)
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.provisioner import Limits
from unmoor.model.kinds import KIND_BY_TYPE, KINDS, PODS
from unmoor.runtime.ports import Undecodable

TAINT = Taint(key="example.org/mine", effect="NoSchedule")
WITH_VOLUME = pod(
    "db",
    volumes=(Volume(name="data", persistent_volume_claim=ClaimSource(claim_name="data")),),
)
WITH_PORT = replace_fields(
    pod("lb"), spec__containers=(Container(ports=(ContainerPort(host_port=80),)),)
)


@pytest.mark.parametrize(
    "user",
    [
        pytest.param(WITH_VOLUME, id="T158"),  # T158
        pytest.param(WITH_PORT, id="T161"),  # T161
    ],
)
def test_pod_resources_survive_node_update(user: Pod) -> None:
    state = StoreFixture(node("a"), csi_node("a", ebs=1), user)
    before = state.nodes()["a"]
    state.put(node("a", labels={"new": "yes"}))
    after = state.nodes()["a"]

    assert after.labels["new"] == "yes"
    assert [bound.spec for bound in after.pods] == [user.spec]
    assert (after.pods, after.volume_limits) == (before.pods, before.volume_limits)


@pytest.mark.parametrize(
    "user",
    [
        pytest.param(WITH_VOLUME, id="T159"),  # T159
        pytest.param(WITH_PORT, id="host port"),
    ],
)
def test_pod_resources_survive_node_claim_update(user: Pod) -> None:
    state = StoreFixture(node("a"), csi_node("a", ebs=1), user)
    before = state.nodes()["a"]
    state.put(machine("m-a"))
    state.put(machine("m-a", annotations={"new": "yes"}))

    assert state.nodes()["a"] == before


@pytest.mark.parametrize(
    "user",
    [
        pytest.param(WITH_VOLUME, id="T160"),  # T160
        pytest.param(WITH_PORT, id="host port"),
    ],
)
def test_updated_pod_is_not_counted_twice(user: Pod) -> None:
    state = StoreFixture(node("a"), csi_node("a", ebs=1), user)
    state.put(user)
    state.put(replace_fields(user, metadata__annotations={"new": "yes"}))

    assert [bound.spec for bound in state.nodes()["a"].pods] == [user.spec]


def test_unbound_pod_is_on_no_node() -> None:
    """Covers T177."""
    assert StoreFixture(node("a"), pod("new", on="")).pods_on("a") == []


def test_bound_pod_is_on_its_node() -> None:
    """Covers T178."""
    state = StoreFixture(node("a"), pod("new", on=""))
    state.put(pod("new", on="a"))

    assert state.pods_on("a") == ["new"]


def test_pods_bound_before_startup_are_included() -> None:
    """Covers T179."""
    assert StoreFixture(pod("one"), pod("two"), node("a")).pods_on("a") == ["one", "two"]


def test_deleted_pod_frees_resources() -> None:
    """Covers T180."""
    first, second = with_requests(pod("one"), cpu="1"), with_requests(pod("two"), cpu="2")
    state = StoreFixture(node("a"), first, second)
    assert state.used_on("a") == {"cpu": 3000, "pods": 2}
    state.delete(first)

    assert state.used_on("a") == {"cpu": 2000, "pods": 1}


@pytest.mark.parametrize("phase", ["Succeeded", "Failed"])
def test_terminal_pod_frees_resources(phase: str) -> None:
    """Covers T181."""
    state = StoreFixture(node("a"), with_requests(pod("one"), cpu="1"))
    state.put(with_requests(pod("one", phase=phase), cpu="1"))

    assert state.used_on("a") == {}


def test_deleted_node_is_dropped() -> None:
    """Covers T182."""
    state = StoreFixture(node("a"), node("b"))
    state.delete(node("a"))

    assert list(state.nodes()) == ["b"]
    assert len(state.builder._nodes.entries) == 1


def test_pod_recreated_on_other_node_moves_its_usage() -> None:
    """The deletion in between was missed. Covers T183."""
    state = StoreFixture(node("a"), node("b"), with_requests(pod("db-0", uid="first"), cpu="1"))
    state.put(with_requests(pod("db-0", uid="second", on="b"), cpu="1"))

    assert state.used_on("a") == {}
    assert state.used_on("b") == {"cpu": 1000, "pods": 1}


def test_usage_is_correct_after_a_thousand_changes() -> None:
    """Covers T184."""
    rng = random.Random(184)
    state = StoreFixture(node("a"), node("b"))
    existing: dict[str, Pod] = {}
    for number in range(1000):
        name = f"pod-{rng.randrange(40)}"
        gone = existing.pop(name, None)
        if gone is not None:
            state.delete(gone)
        else:
            created = pod(name, uid=f"uid-{number}", on=rng.choice("ab"))
            existing[name] = with_requests(created, cpu=f"{rng.randrange(1, 900)}m")
            state.put(existing[name])
        if number % 50 == 0:
            assert_sums(state, existing)
    assert_sums(state, existing)


def assert_sums(state: StoreFixture, existing: dict[str, Pod]) -> None:
    for name in "ab":
        desired = resources.total(
            pod_requests(bound) for bound in existing.values() if bound.node_name == name
        )
        assert state.used_on(name) == desired


def test_out_of_order_events_converge() -> None:
    """Covers T193."""
    first, claimed = with_requests(pod("one"), cpu="1"), machine("m-a")
    state = StoreFixture(first)
    assert state.nodes() == {}
    state.put(node("a"))
    assert state.used_on("a") == {"cpu": 1000, "pods": 1}
    state.delete(node("a"))
    state.delete(first)
    state.put(claimed, replace_fields(node("a"), metadata__uid="uid-next"))

    assert state.used_on("a") == {}


def test_node_with_undecodable_pod_has_no_capacity() -> None:
    """Its free capacity is unknown."""
    state = StoreFixture(node("a"), node("b"))
    broken = Undecodable(
        ref=PODS.ref("odd", "shop", "uid-odd"),
        problem="spec is a number",
        resource_version="9",
        node="a",
    )
    state.store.mark_undecodable(PODS, broken)

    assert state.nodes()["a"].allocatable == {}
    assert state.nodes()["b"].allocatable["cpu"] == 4000


# Anti-affinity


def web(name: str, **affinity: Any) -> Pod:
    """A web pod with this anti-affinity."""
    created = pod(name, on="", labels={"app": "web"})
    anti_affinity = PodAffinity(**affinity) if affinity else None
    return replace_fields(created, spec__affinity=Affinity(pod_anti_affinity=anti_affinity))


TERM = PodAffinityTerm(
    topology_key=names.HOSTNAME, label_selector=LabelSelector(match_labels={"app": "web"})
)
ANTI_AFFINE = replace_fields(web("shy", required=(TERM,)), spec__node_name="a")


def failed_constraints(state: StoreFixture, newcomer: Pod) -> list[Constraint]:
    plan = solve(build_cluster_state(state.store.freeze(), ()), [newcomer])
    return [failure.constraint for failure in plan.unschedulable.get(newcomer.key, ())]


def test_required_anti_affinity_blocks_other_pods() -> None:
    """Covers T190."""
    state = StoreFixture(node("a"), ANTI_AFFINE)

    assert failed_constraints(state, web("new")) == [Constraint.POD_ANTI_AFFINITY]


def test_preferred_anti_affinity_does_not_block_other_pods() -> None:
    """Covers T191."""
    terms = (WeightedPodAffinityTerm(weight=1, pod_affinity_term=TERM),)
    state = StoreFixture(
        node("a"), replace_fields(web("shy", preferred=terms), spec__node_name="a")
    )

    assert failed_constraints(state, web("new")) == []


def test_deleted_pod_anti_affinity_stops_applying() -> None:
    """Covers T192."""
    state = StoreFixture(node("a"), ANTI_AFFINE)
    state.delete(ANTI_AFFINE)

    assert failed_constraints(state, web("new")) == []


# Caching


def test_unchanged_node_is_reused() -> None:
    state = StoreFixture(node("a"), node("b"), pod("one", on="a"), in_flight("m-c"))
    before = state.nodes()
    state.put(pod("two", on="b"))
    after = state.nodes()

    assert [name for name in before if after[name] is before[name]] == ["a", "m-c"]


def test_excluded_node_stays_cached() -> None:
    view = StoreFixture(node("a"), node("b")).store.freeze()
    builder = ClusterStateBuilder()
    before = builder.build(view, TYPES).nodes
    without = builder.build(view, TYPES, without=["a"]).nodes
    after = builder.build(view, TYPES).nodes

    assert [first.name for first in without] == ["b"]
    assert [first is other for first, other in zip(before, after, strict=True)] == [True, True]


def test_new_daemon_set_updates_every_node() -> None:
    state = StoreFixture(node("a"), node("b"), in_flight("m-c"))
    state.nodes()
    state.put(daemon_set("agent"))

    assert [state_node.daemon_reserved["cpu"] for state_node in state.nodes().values()] == [
        1000,
        1000,
        1000,
    ]
    state.put(daemon_pod("agent-1", on="b"))
    assert [state_node.daemon_reserved.get("cpu") for state_node in state.nodes().values()] == [
        1000,
        None,
        1000,
    ]


def test_state_is_independent_of_event_order() -> None:
    objects: list[Any] = [node("b"), node("a"), pod("p", on="b"), daemon_set(), in_flight("m-z")]
    forward, backward = StoreFixture(*objects), StoreFixture(*reversed(objects))

    assert [state_node.name for state_node in forward.nodes().values()] == ["a", "b", "m-z"]
    assert [(p.name, p.daemon_reserved) for p in forward.nodes().values()] == [
        (p.name, p.daemon_reserved) for p in backward.nodes().values()
    ]


# Cached and fresh builds


def random_object(rng: random.Random, number: int) -> Object:
    """Return a random object of a small cluster."""
    name = rng.choice("abc")
    match rng.randrange(11):
        case 9:
            return machine(f"m-{name}", is_new=True, labels={"number": str(rng.randrange(2))})
        case 10:
            cores = rng.choice((None, "0", "8", "a lot"))
            written = provisioner(name, weight=rng.choice((None, 1, 101)))
            limits = None if cores is None else Limits(resources={"cpu": cores})
            return replace_fields(written, spec__limits=limits)
        case 0:
            gone = builders.NOW if rng.random() < 0.2 else None
            return node(name, deleted_at=gone, is_ready=rng.random() < 0.5)
        case 1:
            return uninitialized(name, labels={"number": str(number)})
        case 2:
            return machine(f"m-{name}", taints=(TAINT,) if rng.random() < 0.5 else ())
        case 3:
            return in_flight(f"m-{name}")
        case 4:
            return daemon_set(f"set-{name}", make_pod_spec({"cpu": f"{rng.randrange(9)}"}))
        case 5:
            return csi_node(name, ebs=rng.randrange(9))
        case 6:
            return daemon_pod(f"daemon-{name}", on=rng.choice("abc"), owner=f"set-{name}")
        case _:
            phase = rng.choice(("Running", "Running", "Failed"))
            return pod(f"pod-{rng.randrange(6)}", on=rng.choice(("a", "b", "c", "")), phase=phase)


@pytest.mark.parametrize("seed", range(20))
def test_cached_state_equals_fresh_state(seed: int) -> None:
    rng, state = random.Random(seed), StoreFixture()
    views = [state.store.freeze()]
    for number in range(60):
        obj = random_object(rng, number)
        existing_items = state.store.all(KINDS[KIND_BY_TYPE[type(obj)]]).get(obj.key)
        if existing_items is not None and rng.random() < 0.3:
            state.delete(existing_items)
        else:
            state.put(obj)
        views.append(state.store.freeze())
        # Usually the latest view, sometimes an earlier one.
        view = views[-1] if rng.random() < 0.8 else rng.choice(views)
        without = rng.sample(["a", "b", "m-c"], rng.randrange(2))
        rescheduling = set(rng.sample(sorted(view.all(PODS)), min(2, len(view.all(PODS)))))
        types = TYPES if rng.random() < 0.8 else (instance_type(is_available=False),)
        cached = state.builder.build(view, types, without=without, rescheduling=rescheduling)
        if rng.random() < 0.1:
            state.builder.release_view()

        assert cached == build_cluster_state(
            view, types, without=without, rescheduling=rescheduling
        )


def test_caches_are_discarded_after_exception() -> None:
    state = StoreFixture(node("a"), pod("one"))
    state.nodes()
    broken: Any = object()
    with pytest.raises(AttributeError):
        state.builder.build(broken, TYPES)
    state.put(pod("two"))

    assert state.pods_on("a") == ["one", "two"]
