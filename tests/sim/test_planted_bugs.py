"""Bugs that somebody might write are found by the swarm: each within 200 seeds.

Those that it seldom comes to have small worlds of their own (``test_small_worlds``).

A search lives through seed after seed until the rule is broken. Then that seed is lived through
without the bug, for as long as it took, and must break none, so that it is the bug that was found.
It begins at 1, or where it has ended before (``LATE``): what is in between takes time and says
nothing.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.engine import planted
from tests.sim import misjudging, misplanning, misreplacing, sabotage
from tests.sim.misengineering import Misengineered
from unmoor.sim.mischief import Meddling
from unmoor.sim.swarm import SeedResult

SEEDS_MOST = 200
HOURS = 1.0
BUGS: list[tuple[type[Meddling], str]] = [
    (sabotage.NoUidPrecondition, "nothing-that-is-not-ours"),
    (sabotage.BudgetNotRead, "a-pod-leaves-by-eviction"),
    (sabotage.FinalizerRemovedFirst, "the-finalizer-holds"),
    (sabotage.UnknownTakenForRefused, "a-machine-is-launched-once"),
    (sabotage.AttemptNotWrittenDown, "a-machine-is-launched-once"),
    (sabotage.KeepsTokenIgnored, "a-machine-is-launched-once"),
    (sabotage.NotFoundTrusted, "the-finalizer-holds"),
    (sabotage.TerminatingTakenForGone, "no-machine-ended-under-a-pod"),
    (sabotage.WatchTrusted, "no-machine-ended-under-a-pod"),
    (sabotage.ClusterTagIgnored, "nothing-that-is-not-ours"),
    (sabotage.NotReallyEmpty, "a-node-goes-for-a-reason"),
    (sabotage.BoughtForgotten, "a-machine-is-made-for-a-pod"),
    (sabotage.BatchNeverEnds, "pods-find-a-place"),
    (misplanning.RoomForgotten, "a-machine-is-made-for-want-of-room"),
    (misplanning.PromiseForgotten, "a-pod-gets-one-machine"),
    (sabotage.LimitIgnored, "limits-hold"),
    (sabotage.RunningCommandForgotten, "one-command-at-a-time"),
    (misreplacing.ReplacementMadeForEach, "a-machine-is-made-for-a-pod"),
    (misjudging.NodeBudgetIgnored, "budgets-of-nodes-hold"),
    (misjudging.MovedAgain, "a-workload-is-moved-once"),
]
"""(the bug, the rule that it breaks). Others, which such worlds seldom come to, are found in small
ones that are made for them (``test_small_worlds``).
"""

LATE: dict[tuple[type[Meddling], str], int] = {
    (sabotage.NoUidPrecondition, "nothing-that-is-not-ours"): 18,
    (sabotage.UnknownTakenForRefused, "a-machine-is-launched-once"): 5,
    (sabotage.TerminatingTakenForGone, "no-machine-ended-under-a-pod"): 3,
    (sabotage.WatchTrusted, "no-machine-ended-under-a-pod"): 11,
    (sabotage.BatchNeverEnds, "pods-find-a-place"): 6,
    (sabotage.KeepsTokenIgnored, "a-machine-is-launched-once"): 4,
    (sabotage.NotFoundTrusted, "the-finalizer-holds"): 4,
    (sabotage.LimitIgnored, "limits-hold"): 2,
    (misplanning.PromiseForgotten, "a-pod-gets-one-machine"): 57,
    (misreplacing.ReplacementMadeForEach, "a-machine-is-made-for-a-pod"): 22,
    (misjudging.MovedAgain, "a-workload-is-moved-once"): 40,
}
"""Where the search for a bug begins: at a seed that has found it."""

SHORT: dict[type[Meddling], float] = {sabotage.BatchNeverEnds: 0.2}
"""Hours of worlds for a bug that shows in the calm afterwards, however short they were."""


@pytest.mark.slow
@pytest.mark.timeout(600)  # two worlds mostly, but the machine may have much else to do
@pytest.mark.parametrize(
    ("bug", "rule"), [pytest.param(b, r, id=f"{b.__name__}-{r}") for b, r in BUGS]
)
def test_a_planted_bug_is_found(bug: type[Meddling], rule: str) -> None:
    seeds = range(LATE.get((bug, rule), 1), SEEDS_MOST + 1)
    hours = SHORT.get(bug, HOURS)
    played = (sabotage.play(seed, hours, bug()) for seed in seeds)
    found = next((result for result in played if result.rule == rule), None)

    assert found is not None, f"no seed up to {SEEDS_MOST} has found it"
    assert _told_without_a_bug(found, hours) == ""


IN_THE_ENGINE = [
    (planted.SPREAD, "promises-are-kept", 43),
    (planted.APART, "promises-are-kept", 17),
    (planted.PORT, "promises-are-kept", 12),
    (planted.DAEMONS, "a-machine-has-room-for-its-pods", 22),
    (planted.LIMIT, "limits-hold", 2),
]
"""(the bug, the rule that it breaks, where the search begins: at a seed that has found it)."""


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("bug", "rule", "first"), IN_THE_ENGINE)
def test_a_bug_planted_in_the_engine_is_found(
    bug: str, rule: str, first: int, tmp_path: Path
) -> None:
    with planted.fast_engine(bug, tmp_path) as engine:
        seeds = range(first, SEEDS_MOST + 1)
        played = (sabotage.play(seed, HOURS, Misengineered(engine)) for seed in seeds)
        found = next((result for result in played if result.rule == rule), None)

    assert found is not None, f"no seed from {first} to {SEEDS_MOST} has found it"
    assert _told_without_a_bug(found, HOURS) == ""


def _told_without_a_bug(found: SeedResult, hours: float) -> str:
    """What the seed breaks by itself: "" when it breaks nothing."""
    result = sabotage.play(found.seed, min(found.broken_s / 3600.0, hours))
    return "" if result.ok else result.summary
