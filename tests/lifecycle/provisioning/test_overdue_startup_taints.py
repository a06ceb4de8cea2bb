"""Pods get an event when their nominated node keeps a startup taint for too long."""

from typing import Any

from tests.support.builders import at, node, node_claim, replace_fields
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.pending_pods import pending_pod, provisioned_env
from tests.support.lifecycle.reconcilers import PROVISIONING
from unmoor.model import names
from unmoor.model.core.meta import Condition
from unmoor.model.core.taint import NO_EXECUTE, PREFER_NO_SCHEDULE, Taint
from unmoor.steps.effects import Publish

AGENT = Taint(key="example.com/agent-not-ready", effect=NO_EXECUTE)
CLOUD = Taint(key="node.cloudprovider.kubernetes.io/uninitialized", effect="NoSchedule")
SOFT = Taint(key=AGENT.key, effect=PREFER_NO_SCHEDULE)


def tainted_node_env(
    *taints: Taint, for_s: float = 0.0, is_ready: bool = True, **fields: Any
) -> FakeEnvironment:
    """A pod is nominated to a node with these taints that has been Ready for ``for_s``."""
    tainted = node(taints=taints, labels={names.INITIALIZED: ""})
    status = "True" if is_ready else "False"
    ready = Condition(type="Ready", status=status, last_transition_time=at(-for_s))
    tainted = replace_fields(tainted, status__conditions=(ready,))
    env = provisioned_env(tainted, node_claim(startup_taints=(AGENT, SOFT)), pending_pod(**fields))
    assert env.names("NodeClaim") == ["m-a"]
    return env


def taint_events(env: FakeEnvironment) -> list[Publish]:
    return env.events("AwaitingStartupTaint")


def test_event_names_node_and_taint_after_two_minutes_and_repeats() -> None:
    env = tainted_node_env(AGENT)
    env.run(PROVISIONING, for_s=100, tick_s=10)
    assert taint_events(env) == []
    env.run(PROVISIONING, for_s=30, tick_s=10)

    [event] = taint_events(env)
    assert (event.regarding.name, event.is_warning) == ("web-1", True)
    assert event.message == (
        "pod is nominated to node a, which still has the startup taint "
        "example.com/agent-not-ready:NoExecute; the component that it waits for must remove it"
    )
    env.run(PROVISIONING, for_s=280, tick_s=10)
    assert len(taint_events(env)) == 1
    env.run(PROVISIONING, for_s=20, tick_s=10)
    assert taint_events(env) == [event, event]


def test_cloud_taint_event_names_the_responsible_controller() -> None:
    """Covers N03."""
    [event] = taint_events(tainted_node_env(CLOUD, for_s=600))

    assert event.message == (
        "pod is nominated to node a, which still has the taint "
        "node.cloudprovider.kubernetes.io/uninitialized:NoSchedule; "
        "the cloud controller manager or the node controller must remove it"
    )
    assert taint_events(tainted_node_env(CLOUD, for_s=100)) == []


def test_unblocked_pod_gets_no_event() -> None:
    tolerant = {"tolerations": [{"key": AGENT.key, "operator": "Exists"}]}

    assert taint_events(tainted_node_env(AGENT, for_s=600)) != []
    assert taint_events(tainted_node_env(for_s=600)) == []
    assert taint_events(tainted_node_env(AGENT, for_s=600, spec=tolerant)) == []
    assert taint_events(tainted_node_env(AGENT, for_s=600, is_ready=False)) == []
    assert taint_events(tainted_node_env(SOFT, for_s=600)) == []


def test_events_are_capped_per_pass() -> None:
    env = tainted_node_env(AGENT, for_s=600, cpu="1m")
    env.change(env.view.node("a"), status__allocatable={"cpu": "8", "pods": "200"})
    for number in range(130):
        env.put(pending_pod(f"web-{number}x", cpu="1m"))
    env.effects.clear()
    env.run(PROVISIONING, for_s=2)
    assert len(taint_events(env)) == 100
    env.run(PROVISIONING, for_s=11)

    assert len(taint_events(env)) == 130
