"""Drains across restarts, missed deadlines, recreated objects and user edits."""

from datetime import timedelta

from tests.support import builders
from tests.support.builders import at, instance, node, node_claim, pdb, pod
from tests.support.lifecycle.reconcilers import TERMINATION
from tests.support.lifecycle.scenarios import deleted_node_env, get_node, terminated_ids
from tests.support.lifecycle.stale_state import deleted_pods
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.kinds import PODS
from unmoor.steps.effects import Evict


def test_recreated_node_does_not_inherit_drain_state() -> None:
    env = deleted_node_env(pod())
    env.run(TERMINATION, for_s=60)
    assert terminated_ids(env) == ["sim:///a"]

    recreated = node(deleted_at=env.moment.wall, provider_id="sim:///b")
    env.put(builders.replace_fields(recreated, metadata__uid="uid-recreated"))
    env.put(node_claim("m-b", finalizers=()))
    env.cloud["sim:///b"] = instance("b")
    env.run(TERMINATION, for_s=4)
    assert terminated_ids(env) == ["sim:///a"]  # Its cordon is too recent.

    env.run(TERMINATION, for_s=2)
    assert terminated_ids(env) == ["sim:///a", "sim:///b"]


def test_uncordon_restarts_the_cordon_wait() -> None:
    env = deleted_node_env(pod(grace_s=60))
    env.run(TERMINATION, for_s=59)
    env.change(get_node(env), spec__unschedulable=False)
    env.run(TERMINATION, for_s=4)
    assert env.names("Pod") == []
    assert terminated_ids(env) == []

    env.run(TERMINATION, for_s=2)
    assert terminated_ids(env) == ["sim:///a"]


def test_recreated_pod_on_another_node_is_not_evicted() -> None:
    env = deleted_node_env(pod(), pdb())
    env.run(TERMINATION, for_s=5)
    env.drop(env.view.get(PODS, "web-1", "shop"))
    env.put(pod(on="b", uid="uid-recreated"))
    env.run(TERMINATION, for_s=20)

    assert {effect.ref.uid for effect in env.effects_by_type(Evict)} == {"uid-pod-shop-web-1"}


def test_missed_deadline_still_gives_pods_time_to_stop() -> None:
    """Covers E12."""
    since = builders.NOW - timedelta(seconds=700)
    env = deleted_node_env(
        pod(), pdb(), deleted_at=since, annotations={names.DRAIN_DEADLINE: "10m"}
    )
    env.stuck_pods.add("web-1")
    env.run(TERMINATION, for_s=299)  # The controller's clock may be the one that is wrong.
    assert deleted_pods(env) == []

    env.run(TERMINATION, for_s=10)
    assert deleted_pods(env) == ["web-1"]
    assert terminated_ids(env) == []

    env.run(TERMINATION, for_s=3)
    assert terminated_ids(env) == ["sim:///a"]


def test_a_deadline_does_not_wait_for_load_balancers() -> None:
    env = deleted_node_env(
        pod(grace_s=30), settings=Settings(drain_deadline_s=60, load_balancer_wait_s=120)
    )
    env.run(TERMINATION, for_s=29)
    assert env.effects_by_type(Evict) == []

    env.run(TERMINATION, for_s=2)
    assert [effect.ref.name for effect in env.effects_by_type(Evict)] == ["web-1"]


def test_shortened_grace_period_outlasts_deletion_timestamp() -> None:
    """The API server counts from the first deletion, the kubelet from the update."""
    slow = pod("slow", grace_s=3600, gone_by=at(1800))  # terminating for half an hour
    env = deleted_node_env(slow, settings=Settings(drain_deadline_s=600))
    env.run(TERMINATION, for_s=590)
    assert deleted_pods(env) == ["slow"]
    assert env.names("Pod") == ["slow"]
    assert terminated_ids(env) == []

    env.run(TERMINATION, for_s=15)
    assert env.names("Pod") == []
    assert terminated_ids(env) == ["sim:///a"]


def test_pod_is_stuck_just_after_the_timeout() -> None:
    assert pod(gone_by=at(0)).is_stuck(at(61), 60)
    assert not pod(gone_by=at(0)).is_stuck(at(60), 60)
