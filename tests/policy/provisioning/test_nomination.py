"""Tests which pods are nominated to a node (T114, T174, T188)."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import at, make_view, moment, node, node_claim, node_pool, pod
from unmoor.model.config.settings import Settings
from unmoor.model.core.pod import Pod
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.methods import emptiness
from unmoor.policy.provisioning import nomination
from unmoor.steps.verdict import Reason


@pytest.mark.parametrize(
    ("subject", "is_nominated"),
    [
        (pod(on="", nominated_to="a", phase="Pending"), True),
        (pod(on="", nominated_to="b", phase="Pending"), False),
        (pod(on="", phase="Pending"), False),
        (pod(on="b", nominated_to="a"), False),
        (pod(on="", nominated_to="a", phase="Pending", gone_by=at(20)), False),
        (pod(on="", nominated_to="a", phase="Failed"), False),
    ],
    ids=["nominated", "to another", "to none", "placed elsewhere", "deleted", "finished"],
)
def test_scheduler_nomination(subject: Pod, *, is_nominated: bool) -> None:
    nominee = nomination.find_nominated_pod(make_view(node(), subject), node(), moment())

    assert nominee == (subject if is_nominated else None)


DELETED_NODE = node("b", deleted_at=builders.NOW)


def nominee_after(
    subject: Pod, *others: Any, onto: str = "node/a", after_s: float = 0.0
) -> Pod | None:
    """Return the pod nominated to node a, ``after_s`` seconds after planning ``subject``."""
    plan = {(QueryKind.NOMINATION, onto): Observation(moment(), (subject.key,))}
    return nomination.find_nominated_pod(
        make_view(node(), subject, *others, observations=plan), node(), moment(after_s)
    )


@pytest.mark.parametrize(
    ("subject", "is_nominated"),
    [
        (pod(on="", phase="Pending"), True),
        (pod(on="a"), False),
        (pod(on="c"), False),
        (pod(on="b"), True),
        (pod(on="b", phase="Failed"), False),
        (pod(on="", phase="Pending", gone_by=at(20)), False),
    ],
    ids=["it waits", "it is there", "elsewhere", "its node goes", "finished", "deleted"],
)
def test_provisioning_nomination_lasts_while_pod_needs_node(
    subject: Pod, *, is_nominated: bool
) -> None:
    nominee = nominee_after(subject, DELETED_NODE, node("c"))

    assert nominee == (subject if is_nominated else None)


def test_node_claim_nomination_carries_over_to_node() -> None:
    """Covers T174."""
    waiting = pod(on="", phase="Pending")

    assert nominee_after(waiting, node_claim(), onto="nodeclaim/m-a") == waiting
    assert nominee_after(waiting, node_claim(), onto="nodeclaim/m-b") is None


def test_nomination_expires_without_renewal() -> None:
    """Covers T188."""
    waiting = pod(on="", phase="Pending")

    assert nominee_after(waiting, after_s=19.9) == waiting
    assert nominee_after(waiting, after_s=20) is None


@pytest.mark.parametrize(("batch_s", "window_s"), [(1, 10), (5, 10), (10, 20), (60, 120)])
def test_window_is_twice_max_batch_duration(batch_s: float, window_s: float) -> None:
    view = View(Settings(batch_max_duration_s=batch_s))

    assert nomination.get_window_s(view) == window_s


def test_nominated_node_is_not_deleted() -> None:
    waiting = pod(on="", phase="Pending")
    empty = node_claim(conditions=(*node_claim().status.conditions, builders.condition("Empty")))
    plan = {(QueryKind.NOMINATION, "nodeclaim/m-a"): Observation(moment(), (waiting.key,))}
    objects = (node(), empty, node_pool(ttl_after_empty_s=30), waiting)
    nominated = make_view(*objects, observations=plan)
    free = make_view(*objects)

    assert emptiness.propose(DisruptionContext(free, moment())).command is not None
    proposal = emptiness.propose(DisruptionContext(nominated, moment()))
    assert proposal.command is None
    assert [verdict.reason for verdict in proposal.verdicts] == [Reason.NOMINATED]
