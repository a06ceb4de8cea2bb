"""Would a drain stall on a disruption budget that allows evictions now?

A budget recovers from an eviction when the pod's successor is ready. A naked pod has none (R69).
Pods that tolerate the cordon may keep coming back, and then can only leave all at once (R1).

Must not: say whether a budget refuses one pod now (``drain.is_held``).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import TypeAlias

from unmoor.model.base import Key
from unmoor.model.disruption_budget import PodDisruptionBudget
from unmoor.model.pod import Pod
from unmoor.model.wording import counted
from unmoor.policy.command import Candidate
from unmoor.policy.pods import may_return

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


def too_narrow(pods: Iterable[Pod], over: BudgetsOver) -> dict[Key, int]:
    """Return the budgets that do not let these pods go at once, and what each must allow."""
    budgets = [one for pod in pods if pod.is_ready and not pod.is_deleting for one in over(pod)]
    needed = Counter(one.key for one in budgets)
    return {
        one.key: needed[one.key]
        for one in budgets
        if one.status.disruptions_allowed < needed[one.key]
    }


def safe_from_returns(ordered: Sequence[Candidate], over: BudgetsOver) -> list[Candidate]:
    """Return those whose drain ends even if all tolerating pods gather on one of them."""
    kept, tolerating = [], list[Pod]()
    for one in ordered:
        more = [pod for pod in one.pods if over(pod) and may_return(pod)]
        if not (more and too_narrow([*tolerating, *more], over)):
            kept.append(one)
            tolerating += more
    return kept


def about_returns(budget: Key, needed: int) -> str:
    """Say why a budget is :func:`too_narrow`, and what helps."""
    return (
        "pods that return to a cordoned node can only leave it together, and disruption budget "
        f"{'/'.join(budget)} does not allow {counted(needed, 'disruption')}; widen it, or remove "
        "their toleration of node.kubernetes.io/unschedulable"
    )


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
