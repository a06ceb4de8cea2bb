"""Verdict messages for the reasons that other tests see only as events or effects."""

from collections.abc import Callable

import pytest

from tests.support import builders
from tests.support.builders import instance, node, node_claim, pdb, pod
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from tests.support.lifecycle.reconcilers import (
    CONSISTENCY,
    DISRUPTION,
    GARBAGE_COLLECTION,
    MACHINE,
    TERMINATION,
)
from tests.support.lifecycle.workload_recovery import recovering_env
from unmoor.model.core.meta import Object
from unmoor.model.karpenter.node_claim import CLAIM_REGISTERED
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.steps.effects import Terminate
from unmoor.steps.verdict import Reason, Verdict

NEVER_JOINED = (builders.condition(CLAIM_REGISTERED, "False"),)


def collect_verdicts(
    env: FakeEnvironment, reconciler: FakeReconciler, key: str, for_s: int
) -> list[Verdict]:
    """All verdicts of one reconciler for one key within ``for_s``."""
    verdicts: list[Verdict] = []
    for _ in range(for_s * 2):
        verdicts += env.step(reconciler, key).verdicts
        verdicts += env.step(reconciler, key).verdicts
        env.wait(0.5)
    return verdicts


def deleted_node_env(*others: Object) -> FakeEnvironment:
    return FakeEnvironment(
        node(deleted_at=builders.NOW), node_claim(), *others, instances=[instance()]
    )


def node_claim_gone() -> tuple[FakeEnvironment, FakeReconciler, str]:
    env = deleted_node_env(pod(), pdb())
    env.cloud.clear()
    return env, TERMINATION, "a"


def termination_refused() -> tuple[FakeEnvironment, FakeReconciler, str]:
    env = deleted_node_env()
    env.fails = lambda effect: isinstance(effect, Terminate)
    return env, TERMINATION, "a"


def insufficient_capacity() -> tuple[FakeEnvironment, FakeReconciler, str]:
    env = FakeEnvironment(node_claim(is_new=True))
    env.launch_problems = [Problem(ProblemKind.INSUFFICIENT_CAPACITY, "none")]
    return env, MACHINE, "m-a"


def launch_failed() -> tuple[FakeEnvironment, FakeReconciler, str]:
    env = FakeEnvironment(node_claim(is_new=True))
    env.launch_problems = [Problem(ProblemKind.FAILED, "quota")]
    return env, MACHINE, "m-a"


def never_registered() -> tuple[FakeEnvironment, FakeReconciler, str]:
    return FakeEnvironment(node_claim(conditions=NEVER_JOINED, node_name="")), MACHINE, "m-a"


def instance_missing() -> tuple[FakeEnvironment, FakeReconciler, str]:
    return FakeEnvironment(node_claim()), GARBAGE_COLLECTION, "all"


def nodes_left() -> tuple[FakeEnvironment, FakeReconciler, str]:
    return FakeEnvironment(node_claim(deleted_at=builders.NOW), node()), MACHINE, "m-a"


def no_node_claim() -> tuple[FakeEnvironment, FakeReconciler, str]:
    return FakeEnvironment(instances=[instance()]), GARBAGE_COLLECTION, "all"


def inconsistent() -> tuple[FakeEnvironment, FakeReconciler, str]:
    return FakeEnvironment(node_claim(capacity={"cpu": "64"}), node()), CONSISTENCY, "m-a"


def recovery_abandoned() -> tuple[FakeEnvironment, FakeReconciler, str]:
    unschedulable = (builders.condition("PodScheduled", "False", reason="Unschedulable"),)
    pending = pod(
        "web-2", on="", phase="Pending", conditions=unschedulable, created_at=builders.at(0)
    )
    env = recovering_env(2, pod("web-1"), pending)
    env.settle(DISRUPTION)
    env.wait(15)
    return env, DISRUPTION, "all"


@pytest.mark.parametrize(
    ("make", "reason", "expected_text"),
    [
        (node_claim_gone, Reason.NODE_CLAIM_GONE, "sim:///a of node a no longer exists"),
        (termination_refused, Reason.TERMINATION_FAILED, "sim:///a (unknown): timeout"),
        (
            insufficient_capacity,
            Reason.INSUFFICIENT_CAPACITY,
            "insufficient capacity for NodeClaim m-a: none",
        ),
        (launch_failed, Reason.LAUNCH_FAILED, "failed to launch NodeClaim m-a (failed): quota"),
        (never_registered, Reason.NEVER_REGISTERED, "NodeClaim m-a: no node registered within 15m"),
        (instance_missing, Reason.INSTANCE_MISSING, "sim:///a of NodeClaim m-a no longer exists"),
        (nodes_left, Reason.NODES_REMAINING, "waiting for its nodes to drain: a"),
        (no_node_claim, Reason.NO_NODE_CLAIM, "instance sim:///a has no NodeClaim"),
        (inconsistent, Reason.INCONSISTENT, "6.2% of the cpu"),
        (recovery_abandoned, Reason.RECOVERY_ABANDONED, "pod shop/web-2 is unschedulable"),
    ],
    ids=lambda value: str(value) if isinstance(value, Reason) else "",
)
def test_verdict_message(
    make: Callable[[], tuple[FakeEnvironment, FakeReconciler, str]],
    reason: Reason,
    expected_text: str,
) -> None:
    env, reconciler, key = make()
    messages = [
        verdict.message
        for verdict in collect_verdicts(env, reconciler, key, 15)
        if verdict.reason is reason
    ]

    assert messages
    assert expected_text in messages[0]
