"""Would a drain stall, because pods without an owner use up a disruption budget for good? (R69)

A budget recovers from an eviction when the pod's successor is ready. A naked pod has none.

Must not: judge a budget that allows nothing already (``candidates``).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import TypeAlias

from unmoor.model.base import Key
from unmoor.model.disruption_budget import PodDisruptionBudget
from unmoor.model.pod import Pod
from unmoor.policy.command import Candidate

BudgetsOver: TypeAlias = Callable[[Pod], Sequence[PodDisruptionBudget]]


def stalling(evicted: Sequence[Pod], over: BudgetsOver) -> list[PodDisruptionBudget]:
    """Return the budgets that, in some order of eviction, would hold one of these pods for ever."""
    lost = [one for pod in evicted if _is_lost(pod) for one in over(pod)]
    if not lost:
        return []
    needed = Counter(one.key for one in lost)
    needed.update({one.key for pod in evicted if not _is_lost(pod) for one in over(pod)})
    budgets = {one.key: one for one in lost}.values()
    return [one for one in budgets if 0 < one.status.disruptions_allowed < needed[one.key]]


def together(ordered: Sequence[Candidate], over: BudgetsOver) -> list[Candidate]:
    """Return those that can be drained in one command, the first first."""
    at_risk = _keys((pod for one in ordered for pod in one.pods if _is_lost(pod)), over)
    kept, evicted = [], list[Pod]()
    for one in ordered:
        more = [pod for pod in one.pods if at_risk and at_risk & _keys([pod], over)]
        if not (more and stalling([*evicted, *more], over)):
            kept.append(one)
            evicted += more
    return kept


def about(budget: PodDisruptionBudget) -> str:
    """Say why, and what helps."""
    return (
        f"the drain would stall: disruption budget {'/'.join(budget.key)} allows "
        f"{budget.status.disruptions_allowed}, and pods without an owner use that up for good; "
        "widen it, or delete them"
    )


def _is_lost(pod: Pod) -> bool:
    return pod.is_naked and pod.is_ready and not pod.is_deleting


def _keys(pods: Iterable[Pod], over: BudgetsOver) -> set[Key]:
    return {one.key for pod in pods for one in over(pod)}
