"""Tests the per-pass cap on diagnosing unschedulable pods."""

from collections.abc import Iterator, Mapping

from tests.support.builders import node
from tests.support.policy.priced_cluster import make_context
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.results import SchedulingResult
from unmoor.model.core.meta import Key
from unmoor.policy.context.work import DIAGNOSIS_COST, EXPLANATION_BUDGET

DIAGNOSED_NODES = int(EXPLANATION_BUDGET / DIAGNOSIS_COST)
FAILURE = FilterFailure(Constraint.RESOURCES, "", "no room")


class CountingFailures(Mapping[Key, tuple[FilterFailure, ...]]):
    """Unschedulable pods, counting how often their failures are read."""

    def __init__(self) -> None:
        self.lookups = 0

    def __getitem__(self, key: Key) -> tuple[FilterFailure, ...]:
        self.lookups += 1
        return (FAILURE,)

    def __iter__(self) -> Iterator[Key]:
        return iter([("shop", "web-1"), ("shop", "web-2")])

    def __len__(self) -> int:
        return 2


def diagnose(nodes: int, queries: int) -> tuple[list[str], int]:
    """Return the messages and the lookup count for repeated diagnoses in one pass."""
    failures, ctx = CountingFailures(), make_context(*(node(f"n{index}") for index in range(nodes)))
    messages = [
        str(ctx.explain_unschedulable(SchedulingResult(unschedulable=failures)))
        for _ in range(queries)
    ]
    return messages, failures.lookups


def test_small_cluster_diagnoses_every_outcome() -> None:
    messages, lookups = diagnose(nodes=3, queries=40)

    assert set(messages) == {f"pod shop/web-1: {FAILURE}; pod shop/web-2: {FAILURE}"}
    assert lookups == 80


def test_large_cluster_diagnoses_only_first_outcomes() -> None:
    """Diagnosing 400 unremovable nodes once took 90 seconds per pass."""
    messages, lookups = diagnose(nodes=DIAGNOSED_NODES // 2, queries=4)

    assert messages[:2] == [f"pod shop/web-1: {FAILURE}; pod shop/web-2: {FAILURE}"] * 2
    assert set(messages[2:]) == {
        "pod shop/web-1 and 1 other; details are reported only for the first nodes of a pass"
    }
    assert lookups == 4


def test_first_outcome_is_always_diagnosed() -> None:
    messages, lookups = diagnose(nodes=DIAGNOSED_NODES + 1, queries=2)

    assert (lookups, len(set(messages))) == (2, 2)
