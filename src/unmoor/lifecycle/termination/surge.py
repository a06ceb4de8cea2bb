"""Tries the patches of a node's surges as dry runs, before its drain begins."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import Any

from unmoor.lifecycle.effects import Patch
from unmoor.lifecycle.step import Step, report_step
from unmoor.lifecycle.termination import surge_patches
from unmoor.lifecycle.termination.surge_undo import RETRY_S
from unmoor.model.core.node import Node
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.holds import held_drains
from unmoor.policy.pod_moves import (
    surge_eligibility,
    surge_failure,
    surge_give_up,
    surge_rejections,
)
from unmoor.policy.pod_moves.surge_rejections import is_denial
from unmoor.policy.verdict import Method, Verdict

MAX_DRY_RUNS_PER_STEP = 1_000


def dry_run(
    view: View, nodes: Iterable[Node], method: Method, since: float, moment: Moment
) -> Step[Any] | None:
    """Try the patches of the nodes' surges. Return None once the API server has accepted them all.

    The step has a verdict for each node that must stay. Only results after ``since`` count.
    """
    if not surge_eligibility.is_possible(view):
        return None
    is_late = moment.mono >= since + view.settings.timing.surge_timeout_s
    due, failures, is_waiting = list[Patch](), dict[str, Verdict](), False
    for node in nodes:
        is_overdue = held_drains.is_overdue(view, node, method, moment)
        pods = view.pods_on(node.name)
        for pod in (
            p for p in pods if not (is_overdue and surge_give_up.has_deadline(view, node, p))
        ):
            for verb, patch in surge_patches.list_dry_runs(view, pod, moment):
                assert patch.dry_run is not None
                result = view.observation(patch.dry_run, pod.uid)
                if result is None or result.at.mono < since:
                    due.append(patch)
                elif result.problem and not surge_eligibility.must_surge(view, pod):
                    continue
                elif (problem := result.problem) and (is_late or is_denial(problem)):
                    cause = f"it could not be {verb} {surge_rejections.describe_rejection(problem)}"
                    failures.setdefault(
                        node.name,
                        surge_failure.build_failure_verdict(view, node, [pod], method, cause),
                    )
                elif problem:
                    is_waiting = True
                    due += [patch] if moment.mono >= result.retry_at(RETRY_S) else []
    if failures:
        return report_step(*failures.values())
    effects = tuple(islice(due, MAX_DRY_RUNS_PER_STEP))
    return Step(effects=effects, wake_at=moment.after(RETRY_S)) if due or is_waiting else None
