"""One instance with two nodes, as after a kubelet rename: the last node terminates it."""

import pytest

from tests.support.builders import NOW, instance, node, node_claim, pod
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import CONDITIONS, GARBAGE_COLLECTION, MACHINE, TERMINATION
from unmoor.steps.effects import Terminate

RECONCILERS = (MACHINE, TERMINATION, GARBAGE_COLLECTION, CONDITIONS)
PROVIDER_ID = "sim:///a"


def run_until_terminated(env: FakeEnvironment) -> float:
    """Run until the first terminate call, and return the elapsed time."""
    started_at = env.moment.mono
    while not env.effects_by_type(Terminate):
        env.run(*RECONCILERS, for_s=2)
        assert env.moment.mono < started_at + 1000, "the nodes were not terminated"
    return env.moment.mono - started_at


@pytest.mark.parametrize("deleted", ["old", "new"])
def test_instance_terminates_after_both_nodes_are_drained(deleted: str) -> None:
    env = FakeEnvironment(
        node_claim(node_name="new"),
        *(
            node(name, provider_id=PROVIDER_ID, deleted_at=NOW if name == deleted else None)
            for name in ("old", "new")
        ),
        pod(on="new", grace_s=300),
        instances=[instance()],
    )
    assert run_until_terminated(env) >= 300
    assert env.names("Pod") == []

    env.run(*RECONCILERS, for_s=10)
    assert (env.names("Node"), env.names("NodeClaim")) == ([], [])
    assert len(env.effects_by_type(Terminate)) == 1


def test_simultaneous_drains_do_not_leak_the_instance() -> None:
    both = [node(name, provider_id=PROVIDER_ID, deleted_at=NOW) for name in ("old", "new")]
    env = FakeEnvironment(node_claim(), *both, instances=[instance()])
    run_until_terminated(env)
    env.run(*RECONCILERS, for_s=10)
    assert (env.names("Node"), env.names("NodeClaim")) == ([], [])


def test_other_node_is_drained_without_a_node_claim() -> None:
    env = FakeEnvironment(
        node("old", provider_id=PROVIDER_ID, deleted_at=NOW),
        node("new", provider_id=PROVIDER_ID),
        pod(on="new", grace_s=300),
        instances=[instance(token="t-1", labels={})],
    )
    assert run_until_terminated(env) >= 300
    assert env.names("Pod") == []
