"""How a deleted node is drained, its instance terminated and its finalizer removed.

The codes in the docstrings are upstream cases from tests/cases.toml, and rulings.
"""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import daemon_pod, instance, mirror_pod, node, node_claim, pdb, pod
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import NODE_CLAIM, TERMINATION
from tests.support.lifecycle.scenarios import deleted_node_env
from tests.support.lifecycle.termination_controller import evicted, verdict_reasons
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceState
from unmoor.model.config.settings import Settings
from unmoor.model.kinds import PODS
from unmoor.model.state.observations import QueryKind
from unmoor.steps.effects import Delete, Observe, Publish, Terminate
from unmoor.steps.verdict import Reason

pytestmark = BOTH_KINDS

FINALIZER = names.TERMINATION_FINALIZER


def test_empty_node_is_terminated() -> None:
    """The instance is terminated after a short wait for late bindings. Covers T066."""
    env = deleted_node_env()
    env.run(TERMINATION, for_s=4)
    assert env.names("Node") == ["a"]  # a scheduler that has not seen the cordon may still bind

    env.run(TERMINATION, for_s=2)
    assert env.names("Node") == []
    assert evicted(env) == []
    assert [effect.provider_id for effect in env.effects_by_type(Terminate)] == ["sim:///a"]
    assert env.cloud["sim:///a"].state is InstanceState.SHUTTING_DOWN


def test_node_claim_is_deleted_with_its_node() -> None:
    """The claim is deleted at once, and stays until the node is gone. Covers T067."""
    env = FakeEnvironment(
        node(deleted_at=builders.NOW, finalizers=("example.org/mine", FINALIZER)),
        node_claim(),
        instances=[instance()],
    )
    env.run(TERMINATION, NODE_CLAIM, for_s=6)
    remaining, waiting = env.view.node("a"), env.view.node_claim("m-a")

    assert remaining is not None
    assert waiting is not None
    assert waiting.is_deleting
    assert [effect.ref.uid for effect in env.effects_by_type(Delete)] == ["uid-machine-m-a"]

    env.drop(remaining)  # The last finalizer is removed.
    env.run(TERMINATION, NODE_CLAIM, for_s=1)
    assert env.names("Node") == env.names("NodeClaim") == []


def test_ten_nodes_at_once() -> None:
    """Ten deleted nodes are terminated in parallel, each exactly once. Covers T068."""
    letters = "abcdefghij"
    env = FakeEnvironment(
        *(node(name, deleted_at=builders.NOW) for name in letters),
        *(node_claim(f"m-{name}", node_name=name, finalizers=()) for name in letters),
        instances=[instance(name) for name in letters],
    )
    env.run(TERMINATION, for_s=10)

    assert env.names("Node") == env.names("NodeClaim") == []
    assert sorted(effect.provider_id for effect in env.effects_by_type(Terminate)) == [
        f"sim:///{name}" for name in letters
    ]


def test_draining_node_is_excluded_from_load_balancers() -> None:
    """Covers T069."""
    env = deleted_node_env(pod(annotations={names.DO_NOT_EVICT: "true"}), pdb())
    env.settle(TERMINATION)
    drained = env.view.node("a")

    assert drained is not None
    label = "node.kubernetes.io/exclude-from-external-load-balancers"
    assert drained.metadata.labels[label] == "karpenter"
    assert drained.is_cordoned
    assert drained.has_managed_cordon


def test_existing_load_balancer_label_is_kept() -> None:
    env = deleted_node_env(
        pod(), labels={names.EXCLUDE_FROM_LOAD_BALANCERS: "mine"}, is_cordoned=True
    )
    env.settle(TERMINATION)

    assert env.view.node("a").metadata.labels[names.EXCLUDE_FROM_LOAD_BALANCERS] == "mine"  # type: ignore[union-attr]


def test_bare_pod_is_evicted() -> None:
    """A pod without an owner is evicted too, and the node waits for it. Covers T071."""
    env = deleted_node_env(pod(owners=()))
    env.settle(TERMINATION)
    assert evicted(env) == ["web-1"]

    env.run(TERMINATION, for_s=29)
    assert env.names("Pod") == ["web-1"]
    assert env.names("Node") == ["a"]

    env.run(TERMINATION, for_s=2)
    assert env.names("Pod") == env.names("Node") == []


def test_finished_pods_do_not_block() -> None:
    """Succeeded and failed pods are neither evicted nor waited for. Covers T072."""
    env = deleted_node_env(pod("done", phase="Succeeded"), pod("failed", phase="Failed"))
    env.run(TERMINATION, for_s=6)

    assert env.names("Node") == []
    assert evicted(env) == []


def test_pdb_blocks_the_drain() -> None:
    """The eviction is retried, and the node stays until the pod is gone. Covers T073."""
    env = deleted_node_env(pod(), pdb())
    env.run(TERMINATION, for_s=60)

    assert env.names("Node") == ["a"]
    assert len(evicted(env)) > 3
    assert not env.view.pods_on("a")[0].is_deleting
    assert Reason.PDB_BLOCKED in verdict_reasons(env)
    assert env.effects_by_type(Terminate) == []

    env.drop(env.view.get(PODS, "web-1", "shop"))
    env.run(TERMINATION, for_s=2)
    assert env.names("Node") == []


def test_critical_pods_are_evicted_last() -> None:
    """Covers T074."""
    env = deleted_node_env(
        pod("node-critical", priority_class=names.SYSTEM_NODE_CRITICAL),
        pod("cluster-critical", priority_class=names.SYSTEM_CLUSTER_CRITICAL),
        pod("web-1"),
    )
    env.settle(TERMINATION)
    assert evicted(env) == ["web-1"]

    # Critical pods wait until the others are gone, not merely terminating (R19).
    env.run(TERMINATION, for_s=29)
    assert evicted(env) == ["web-1"]

    env.run(TERMINATION, for_s=100)
    assert evicted(env) == ["web-1", "cluster-critical", "node-critical"]
    assert env.names("Node") == []


def test_static_pod_is_never_evicted() -> None:
    """Mirror and DaemonSet pods stay, and the node does not wait for them. Covers T075."""
    env = deleted_node_env(mirror_pod(), daemon_pod(), pod())
    env.run(TERMINATION, for_s=29)
    assert env.effects_by_type(Terminate) == []

    env.run(TERMINATION, for_s=2)
    assert evicted(env) == ["web-1"]
    assert env.names("Pod") == ["agent-1", "proxy-1"]
    assert len(env.effects_by_type(Terminate)) == 1


def test_the_node_stays_until_both_pods_are_gone() -> None:
    """Covers T076."""
    env = deleted_node_env(pod("web-1", grace_s=10), pod("web-2", grace_s=50))
    env.run(TERMINATION, for_s=49)
    assert env.names("Pod") == ["web-2"]
    assert env.names("Node") == ["a"]
    assert env.effects_by_type(Terminate) == []

    env.run(TERMINATION, for_s=2)
    assert env.names("Node") == []


def test_finalizer_is_removed_when_instance_is_gone() -> None:
    """A drain ends early if the instance vanishes, since its pods cannot stop. Covers T077."""
    env = deleted_node_env(pod("web-1", grace_s=10), pod("web-2", grace_s=600))
    env.run(TERMINATION, for_s=15)
    assert env.names("Pod") == ["web-2"]
    assert env.names("Node") == ["a"]

    del env.cloud["sim:///a"]
    env.run(TERMINATION, for_s=6)
    assert env.names("Pod") == ["web-2"]
    assert env.names("Node") == []
    assert env.effects_by_type(Terminate) == []


def test_missing_instance_deletes_node_and_node_claim() -> None:
    """If the instance is already gone, no pod is evicted. Covers T077."""
    env = FakeEnvironment(node(deleted_at=builders.NOW), node_claim(), pod())
    env.apply(Observe(kind=QueryKind.INSTANCE, subject="sim:///a"))  # It finds nothing.
    env.settle(TERMINATION)
    remaining = env.view.node_claim("m-a")

    assert env.names("Node") == []
    assert remaining is not None
    assert remaining.is_deleting
    assert evicted(env) == []


def test_terminated_instance_counts_as_gone() -> None:
    """A drain goes on while the instance shuts down, and ends once it is terminated.

    Covers T077.
    """
    env = deleted_node_env(pod(grace_s=600))
    env.run(TERMINATION, for_s=2)
    env.cloud["sim:///a"] = instance(state=InstanceState.SHUTTING_DOWN)
    env.run(TERMINATION, for_s=6)
    assert env.names("Node") == ["a"]

    env.cloud["sim:///a"] = instance(state=InstanceState.TERMINATED)
    env.run(TERMINATION, for_s=6)
    assert env.names("Node") == []
    assert env.effects_by_type(Terminate) == []


def test_stuck_pod_times_out() -> None:
    """A pod is skipped one minute after its grace period has ended. Covers T078."""
    env = deleted_node_env(pod(grace_s=30))
    env.stuck_pods.add("web-1")
    env.run(TERMINATION, for_s=90)
    assert env.effects_by_type(Terminate) == []

    env.run(TERMINATION, for_s=2)
    assert env.names("Pod") == ["web-1"]
    assert len(env.effects_by_type(Terminate)) == 1
    (terminate,) = env.effects_by_type(Terminate)
    assert terminate.cause == "node a is drained, except for 1 skipped pod: shop/web-1"


def test_termination_time_is_recorded_once() -> None:
    """Covers T079."""
    env = deleted_node_env()
    env.run(TERMINATION, for_s=6)

    times = [sample for sample in env.metrics if sample.name == "nodes_termination_time_seconds"]
    assert [sample.labels for sample in times] == [{"provisioner": "default"}]
    assert times[0].value == pytest.approx(5, abs=1)


def test_the_node_is_counted_once() -> None:
    """The metric of terminated nodes grows by one for each node. Covers T080."""
    env = deleted_node_env()
    env.run(TERMINATION, for_s=20)

    assert env.metric_total("nodes_terminated") == 1


def test_a_tolerating_pod_is_evicted_and_waited_for() -> None:
    """Upstream (T070) leaves a pod that tolerates the cordon. R1 rules otherwise."""
    env = deleted_node_env(pod(tolerations=(builders.TOLERATES_CORDON,)))
    env.settle(TERMINATION)

    assert evicted(env) == ["web-1"]
    assert env.names("Node") == ["a"]


def test_returning_pods_are_reported_and_skipped_after_three_rounds() -> None:
    """Covers R1."""
    env = deleted_node_env(pod("web-0", grace_s=5))
    number = 0
    seen: set[Reason] = set()
    for _ in range(60):
        seen |= verdict_reasons(env)
        env.settle(TERMINATION)
        env.wait(1)
        if env.names("Pod") == [] and env.names("Node"):
            number += 1
            env.put(pod(f"web-{number}", grace_s=5))

    assert Reason.RETURNING_PODS in seen
    assert len(env.effects_by_type(Terminate)) == 1
    assert evicted(env) == ["web-0", "web-1", "web-2", "web-3"]
    assert any(
        "scheduled back onto this cordoned node 3 times" in event.message for event in env.events()
    )


def test_pdb_still_protects_returning_pods() -> None:
    """Covers R1."""
    env = deleted_node_env(pod("web-0", grace_s=5))
    number = 0
    while number < 3:
        env.settle(TERMINATION)
        env.wait(0.5)
        if env.names("Pod") == []:
            number += 1
            env.put(pod(f"web-{number}", grace_s=5))
    env.put(pdb())
    env.run(TERMINATION, for_s=120)

    assert env.names("Node") == ["a"]
    assert env.effects_by_type(Terminate) == []
    assert {Reason.RETURNING_PODS, Reason.PDB_BLOCKED} <= verdict_reasons(env)


def test_stuck_pod_is_reported() -> None:
    """Covers T078."""
    env = deleted_node_env(pod(grace_s=1), pod("web-2", grace_s=600))
    env.stuck_pods.add("web-1")
    env.run(TERMINATION, for_s=70)

    assert Reason.STUCK_POD in verdict_reasons(env)


def test_evictions_wait_for_load_balancers() -> None:
    env = deleted_node_env(pod(), settings=Settings(load_balancer_wait_s=30))
    env.run(TERMINATION, for_s=29)
    assert evicted(env) == []
    assert Reason.LOAD_BALANCER in verdict_reasons(env)

    env.run(TERMINATION, for_s=2)
    assert evicted(env) == ["web-1"]


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"is_ours": False}, Reason.NOT_MANAGED),
        ({"provider_id": "aws:///z/i-1"}, Reason.NODE_CLAIM_UNKNOWN),
    ],
)
def test_unmanaged_node_is_never_touched(fields: dict[str, Any], reason: Reason) -> None:
    env = FakeEnvironment(node(deleted_at=builders.NOW, **fields), node_claim(**fields), pod())
    env.run(TERMINATION, for_s=30)

    assert {type(effect) for effect in env.effects} == {Publish}
    assert verdict_reasons(env) == {reason}


def test_other_finalizers_stay() -> None:
    env = deleted_node_env(finalizers=("example.org/mine", names.TERMINATION_FINALIZER))
    env.run(TERMINATION, for_s=6)

    remaining = env.view.node("a")
    assert remaining is not None
    assert remaining.metadata.finalizers == ("example.org/mine",)


def test_failed_termination_is_retried_and_finalizer_kept() -> None:
    env = deleted_node_env()
    env.fails = lambda effect: isinstance(effect, Terminate)
    env.run(TERMINATION, for_s=30)
    assert env.names("Node") == ["a"]

    env.fails = lambda _: False
    env.run(TERMINATION, for_s=6)
    assert env.names("Node") == []


def test_instance_is_polled_while_draining() -> None:
    env = deleted_node_env(pod(), pdb())
    env.run(TERMINATION, for_s=20)

    assert 3 <= len(env.effects_by_type(Observe)) <= 5
    assert env.view.observation(QueryKind.INSTANCE, "sim:///a") is not None


def test_a_node_without_a_provider_id_is_drained_and_released() -> None:
    env = FakeEnvironment(
        node(deleted_at=builders.NOW, provider_id=""), pod(), instances=[instance()]
    )
    env.run(TERMINATION, for_s=40)

    assert env.names("Node") == []
    assert env.effects_by_type(Terminate) == []
