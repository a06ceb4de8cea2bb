"""What do PodDisruptionBudgets say of a pod, and what does a drain wait for?

Must not: judge a budget (``policy.drain``).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from unmoor.lifecycle import detach, drain_report
from unmoor.lifecycle.explaining import gates, timing
from unmoor.lifecycle.explaining.document import Gate, Result, Section
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.model.wording import counted, joined
from unmoor.policy import drain, eviction_order, pods
from unmoor.policy.look import Look
from unmoor.policy.verdict import Reason


def allowed(view: View, some: Iterable[Pod]) -> str:
    """Say how many evictions the budgets over these pods allow."""
    over = {one.key: one for pod in some for one in drain.budgets_over(view, pod)}
    said = joined(
        f"{'/'.join(key)} allows {counted(over[key].status.disruptions_allowed, 'eviction')}"
        for key in sorted(over)
    )
    return said or "no PodDisruptionBudget applies"


def of_budgets(view: View, pod: Pod) -> Gate:
    """Return whether the budgets over a pod allow its eviction now."""
    over = drain.budgets_over(view, pod)
    if not drain.is_held(pod, over):
        return Gate(gates.POD_BUDGETS, Result.PASS, allowed(view, [pod]))
    message = drain.about_budgets(pod, over)
    if len(over) > 1:
        return Gate(gates.POD_BUDGETS, Result.REFUSE, message, str(Reason.TWO_BUDGETS))
    since = timing.exhausted_since(over[0])
    return Gate(gates.POD_BUDGETS, Result.REFUSE, message, str(Reason.BUDGET), since=since)


def of_drain(look: Look, node: Node) -> Section:
    """Return what a node that is being deleted still waits for."""
    return Section(f"The drain of {node.name}", tuple(_waits(look, node)))


def _waits(look: Look, node: Node) -> Iterator[Gate]:
    view = look.view
    deadline = drain.deadline_of(node, view.settings.drain_deadline_s)
    plan = drain.plan(
        view.pods_on(node.name), look.moment, patience=pods.patience_of(view), deadline=deadline
    )
    yield Gate(
        "pods left",
        Result.REFUSE if plan.waiting else Result.PASS,
        joined("/".join(pod.key) for pod in plan.waiting) or "none",
        until=deadline.at if plan.waiting else None,
    )
    left_s = deadline.left_s(look.moment.wall)
    if ahead := eviction_order.in_turn(view, node, plan, look.moment, left_s).behind:
        yield Gate("order", Result.REFUSE, drain_report.about_precedence(ahead))
    for pod in plan.waiting:
        if pod.is_deleting:
            yield Gate("terminating", Result.INFO, "/".join(pod.key), until=pod.stops_by)
        elif (gate := of_budgets(view, pod)).result is Result.REFUSE:
            yield gate
    for unreadable in view.unreadable_pods_on(node.name):
        yield Gate("readable pods", Result.REFUSE, pods.about_unreadable(*unreadable))
    yield from (Gate("stuck", Result.INFO, drain_report.about_stuck(pod)) for pod in plan.stuck)
    if not plan.waiting and (volumes := detach.awaited(view, node)):
        yield Gate("volumes", Result.REFUSE, f"still attached: {joined(volumes)}")
    yield Gate("finalizers", Result.INFO, joined(node.metadata.finalizers) or "none")
