"""Which PodDisruptionBudgets can never allow an eviction, select nothing, or overlap?

Must not: report a budget that is exhausted only while some of its pods are not ready.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from math import ceil

from unmoor.lifecycle.checking.finding import Cluster, Finding
from unmoor.model import selector
from unmoor.model.base import Key
from unmoor.model.disruption_budget import PodDisruptionBudget
from unmoor.model.kinds import BUDGETS, KINDS
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.model.validation import cut
from unmoor.model.wording import counted, joined

_AMOUNT = re.compile(r"([0-9]{1,10})(%?)")


def check(cluster: Cluster) -> Iterator[Finding]:
    """Check each budget against the pods that it selects."""
    selected: dict[Key, list[Pod]] = {}
    shared: dict[tuple[str, ...], list[Pod]] = {}
    for pod in (one for one in cluster.pods if not (one.is_terminal or one.is_deleting)):
        over = cluster.look.roster.budgets_over(pod)
        for budget in over:
            selected.setdefault(budget.key, []).append(pod)
        if len(over) > 1 and not pod.is_of_its_node:
            shared.setdefault(tuple(map(_name, over)), []).append(pod)
    for budget in cluster.view.sorted(BUDGETS):
        yield from _of_one(cluster, budget, selected.get(budget.key, []))
    for (first, *others), pods in shared.items():
        why = (
            f"it shares {counted(len(pods), 'pod')} ({pods[0].name}) with {joined(others)}, and "
            "the Eviction API refuses a pod that has several budgets"
        )
        fix = "delete all but one, or narrow their selectors"
        yield cluster.finding("pdb-overlap", first, why, fix, (pod.node_name for pod in pods))


def _name(budget: PodDisruptionBudget) -> str:
    return f"pdb/{budget.namespace}/{budget.name}"


def _of_one(cluster: Cluster, budget: PodDisruptionBudget, pods: list[Pod]) -> Iterator[Finding]:
    spec, name = budget.spec, _name(budget)
    nodes = [pod.node_name for pod in pods if not pod.is_of_its_node]
    amounts = {"minAvailable": spec.min_available, "maxUnavailable": spec.max_unavailable}
    for field, value in amounts.items():
        if value is not None and not _AMOUNT.fullmatch(str(value)):
            why = f"spec.{field} is {cut(str(value))!r}"
            yield cluster.finding("pdb-invalid", name, why, "write a count or a percentage", nodes)
            return
    if problem := selector.problem(spec.selector):
        yield cluster.finding("pdb-invalid", name, problem, "correct spec.selector", nodes)
    elif not pods:
        why = f"spec.selector matches no running or pending pod in namespace {budget.namespace}"
        fix = "correct the selector, or delete the budget if its workload is gone"
        yield cluster.finding("pdb-selects-nothing", name, why, fix)
    elif nodes and budget.status.disruptions_allowed <= 0:
        replicas = max(len(pods), _replicas(cluster.view, pods))
        if replicas == 1 and _scaled(spec.min_available, 1) == 1:
            why = f"minAvailable is {spec.min_available}, and {pods[0].name} is its only pod"
            fix = "run 2 replicas with minAvailable: 1, or accept downtime with maxUnavailable: 1"
            yield cluster.finding("pdb-single-replica", name, why, fix, nodes)
        elif found := _never(budget, pods, replicas):
            yield cluster.finding("pdb-never-allows", name, *found, nodes)


def _never(
    budget: PodDisruptionBudget, pods: Sequence[Pod], replicas: int
) -> tuple[str, str] | None:
    """Why it allows nothing even when all pods are ready, and the fix."""
    least, most = budget.spec.min_available, budget.spec.max_unavailable
    fix = "set maxUnavailable to 1 or more"
    if least is None and most is None:
        return "it sets neither minAvailable nor maxUnavailable", fix
    if not isinstance(least, int) and all(pod.is_naked for pod in pods):
        why = "maxUnavailable and percentages need a replica count, and its pods have no controller"
        return why, "set minAvailable to a whole number"
    if most is not None:
        return None if _scaled(most, replicas) else (f"maxUnavailable is {most}", fix)
    if (needed := _scaled(least, replicas)) < replicas:
        return None
    why = f"minAvailable is {least}: it needs {needed} of {counted(replicas, 'pod')}"
    return why, f"lower minAvailable, or remove it and {fix}"


def _scaled(value: int | str | None, replicas: int) -> int:
    """Kubernetes rounds a percentage up, for both fields."""
    found = _AMOUNT.fullmatch(str(value))
    if found is None:
        return 0
    return ceil(int(found[1]) * replicas / 100) if found[2] else int(found[1])


def _replicas(view: View, pods: Sequence[Pod]) -> int:
    """How many pods their controllers want: some may not exist at the moment."""
    owners = {(one.kind, one.name) for pod in pods if (one := pod.metadata.controller)}
    namespace = pods[0].namespace
    found = (view.get(KINDS[kind], name, namespace) for kind, name in owners if kind in KINDS)
    return sum(getattr(getattr(one, "spec", None), "replicas", 0) or 0 for one in found)
