"""The cloud reports not-found for an instance whose node is alive (V230, V315)."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import at, instance, node, node_claim, pod
from tests.support.lifecycle import lost_node
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import GARBAGE_COLLECTION, MACHINE, TERMINATION
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceState
from unmoor.model.cluster import Lease, LeaseSpec
from unmoor.model.core.meta import Object, ObjectMeta
from unmoor.model.fencing import PowerState
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.steps.effects import Delete, Evict, Terminate
from unmoor.steps.verdict import Reason

HEARTBEAT_TIMEOUT_S = 120.0


def heartbeat(name: str = "a") -> Lease:
    """A kubelet's Lease that stays fresh for the whole test."""
    return Lease(
        metadata=ObjectMeta(
            name=name,
            namespace=names.NODE_LEASES,
            uid=f"uid-lease-{name}",
            resource_version="1",
            creation_timestamp=builders.LONG_AGO,
            owner_references=(builders.owner("Node", name),),
        ),
        spec=LeaseSpec(holder_identity=name, renew_time=at(3600)),
    )


LIVE_LEASE = heartbeat()


def not_found_env(*objects: Object, **fields: Any) -> FakeEnvironment:
    """Node a was just deleted, and the credentials are for another account than its instance."""
    env = FakeEnvironment(node(deleted_at=builders.NOW, **fields), node_claim(), *objects)
    env.run(TERMINATION, for_s=1)
    return env


def test_node_is_drained_but_finalizer_is_kept() -> None:
    """Covers V230."""
    env = not_found_env(pod(grace_s=60), LIVE_LEASE)
    env.run(TERMINATION, MACHINE, for_s=30)
    assert len(env.effects_by_type(Evict)) == 1
    assert env.names("Pod") == ["web-1"]

    env.run(TERMINATION, MACHINE, for_s=600)
    assert env.names("Pod") == []
    assert env.names("Node") == ["a"]
    assert env.names("NodeClaim") == ["m-a"]
    assert env.effects_by_type(Terminate) == []


def test_warning_is_published_periodically() -> None:
    env = not_found_env(pod(grace_s=600), LIVE_LEASE)
    env.run(TERMINATION, for_s=350)
    verdicts = [
        verdict
        for verdict in env.step(TERMINATION, "a").verdicts
        if verdict.event == "MachineDisputed"
    ]
    events = env.events("MachineDisputed")

    assert [verdict.reason for verdict in verdicts] == [Reason.INSTANCE_MISSING_NODE_ALIVE]
    assert "credentials are for the instance's account and region" in verdicts[0].message
    assert {(event.regarding.name, event.is_warning) for event in events} == {("a", True)}
    assert len(events) == 3  # each second would be too often


def test_instance_is_terminated_once_found() -> None:
    env = not_found_env(LIVE_LEASE)
    env.run(TERMINATION, for_s=60)
    env.cloud["sim:///a"] = instance()
    env.run(TERMINATION, MACHINE, for_s=10)

    assert len(env.effects_by_type(Terminate)) == 1
    assert env.names("Node") == env.names("NodeClaim") == []


@pytest.mark.parametrize("silence", ["not-ready", "lease-old", "lease-gone"])
def test_finalizer_is_removed_once_heartbeat_stops(silence: str) -> None:
    """Covers T077."""
    env = not_found_env(pod(grace_s=600), LIVE_LEASE)
    env.run(TERMINATION, for_s=30)
    if silence == "not-ready":
        env.change(env.view.node("a"), status__conditions=(builders.condition("Ready", "Unknown"),))
    elif silence == "lease-gone":
        env.drop(LIVE_LEASE)
    else:
        env.change(LIVE_LEASE, spec__renew_time=env.moment.wall)
        env.run(TERMINATION, for_s=HEARTBEAT_TIMEOUT_S - 1)
        assert env.names("Node") == ["a"]
    env.run(TERMINATION, for_s=3)

    assert env.names("Pod") == ["web-1"]
    assert env.names("Node") == []


def test_terminated_state_overrides_heartbeat() -> None:
    """Covers R20."""
    env = not_found_env(pod(grace_s=600), LIVE_LEASE)
    env.cloud["sim:///a"] = instance(state=InstanceState.TERMINATED)
    env.run(TERMINATION, for_s=6)

    assert env.names("Node") == []


def test_node_is_kept_after_restart() -> None:
    """The node is drained, so terminate may be called before the instance is read."""
    env = not_found_env(LIVE_LEASE)
    env.run(TERMINATION, for_s=30)
    env.restart()
    env.run(TERMINATION, for_s=300)

    assert len(env.effects_by_type(Terminate)) <= 1
    assert env.names("Node") == ["a"]


def test_not_found_after_accepted_termination_releases_node() -> None:
    env = FakeEnvironment(
        node(deleted_at=builders.NOW), node_claim(), LIVE_LEASE, instances=[instance()]
    )
    env.fails = lambda effect: "its instance is terminating" in effect.cause
    env.run(TERMINATION, for_s=20)
    assert env.names("Node") == ["a"]
    assert len(env.effects_by_type(Terminate)) == 1
    env.cloud.clear()
    env.fails = lambda _: False
    env.run(TERMINATION, for_s=2)

    assert env.names("Node") == []


# Garbage collection


def test_node_claim_of_live_node_is_kept_with_warning() -> None:
    """Covers V315."""
    env = FakeEnvironment(node_claim(), node(), LIVE_LEASE)
    env.run(GARBAGE_COLLECTION, MACHINE, TERMINATION, for_s=600, tick_s=10)
    events = env.events("MachineDisputed")

    assert env.effects_by_type(Delete) == []
    assert {event.regarding.name for event in events} == {"m-a"}
    assert events[0].message.startswith("keeping NodeClaim m-a: ")
    assert "the kubelet of node a is renewing its Lease" in events[0].message


def test_node_claim_is_collected_once_node_is_not_ready() -> None:
    """Covers V314."""
    env = FakeEnvironment(node_claim(), node(is_ready=False))
    env.run(GARBAGE_COLLECTION, MACHINE, TERMINATION, for_s=30)

    assert env.names("NodeClaim") == env.names("Node") == []


def test_kubelet_reporting_not_ready_counts_as_alive() -> None:
    env = FakeEnvironment(node_claim(), lost_node.lost_node("False"), LIVE_LEASE)
    env.run(GARBAGE_COLLECTION, MACHINE, TERMINATION, for_s=30)

    assert env.effects_by_type(Delete) == []


@pytest.mark.parametrize("power", PowerState)
def test_unresponsive_node_is_kept_while_fencing_reports_power_on(power: PowerState) -> None:
    env = FakeEnvironment(node_claim(), lost_node.lost_node(deleted_at=builders.NOW))
    env.view._observations[QueryKind.POWER]["uid-node-a"] = Observation(env.moment, power)
    env.run(TERMINATION, for_s=HEARTBEAT_TIMEOUT_S - 10, tick_s=10)
    assert bool(env.names("Node")) == (power is PowerState.ON)

    env.run(TERMINATION, for_s=20, tick_s=10)
    assert not env.names("Node")


def test_wrong_credentials_publish_a_bounded_number_of_events() -> None:
    letters = [f"n{number}" for number in range(30)]
    env = FakeEnvironment(
        *(node_claim(f"m-{name}", node_name=name) for name in letters),
        *(node(name) for name in letters),
        *(heartbeat(name) for name in letters),
    )
    env.settle(GARBAGE_COLLECTION)

    assert env.effects_by_type(Delete) == []
    assert len({event.regarding.name for event in env.events("MachineDisputed")}) == 20
    verdicts = env.step(GARBAGE_COLLECTION, "all").verdicts
    assert {verdict.evidence["machines"] for verdict in verdicts} == {30}


def test_linked_node_claim_with_live_node_is_kept() -> None:
    linked = node_claim(is_new=True, annotations={names.LINKED: "sim:///a"})
    env = FakeEnvironment(linked, node(is_joined=False), LIVE_LEASE)
    env.run(MACHINE, for_s=60)
    assert env.names("NodeClaim") == ["m-a"]

    env.cloud["sim:///a"] = instance()
    env.run(MACHINE, for_s=30)
    current = env.view.node_claim("m-a")
    assert current is not None
    assert current.is_launched
