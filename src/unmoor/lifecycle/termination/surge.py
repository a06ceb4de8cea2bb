"""Tries the patches of a node's surges as dry runs, before its drain begins."""

from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from unmoor.lifecycle.effects import Patch
from unmoor.lifecycle.step import Step, report_step
from unmoor.lifecycle.termination import surge_patches
from unmoor.lifecycle.termination.surge_undo import RETRY_S
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import max_wait
from unmoor.policy.pod_moves import (
    surge_eligibility,
    surge_failure,
    surge_pdbs,
    surge_rejections,
)
from unmoor.policy.pod_moves.floor import describe_workload
from unmoor.policy.pod_moves.surge_rejections import is_denial
from unmoor.policy.verdict import EVENTUAL_METHODS, Method, Verdict

MAX_DRY_RUNS_PER_STEP = 1_000


class _DryRun(NamedTuple):
    """A patch to try, and its result so far. ``verb`` says what the patch does to the pod."""

    node: Node
    pod: Pod
    verb: str
    patch: Patch
    result: Observation[Any] | None


def dry_run(
    view: View, nodes: Iterable[Node], method: Method, since: float, moment: Moment
) -> Step[Any] | None:
    """Try the patches of the nodes' surges. Return None once the API server has accepted them all.

    The step has a verdict for each node that must stay. Only results after ``since`` count.
    """
    if not surge_eligibility.is_possible(view):
        return None
    is_late = moment.mono >= since + view.settings.timing.surge_timeout_s
    due: list[Patch] = []
    failures: dict[str, Verdict] = {}
    is_retrying = False
    for run in _list_dry_runs(view, nodes, method, moment):
        if run.result is None or run.result.at.mono < since:
            due.append(run.patch)
            continue
        problem = run.result.problem
        if problem is None or not surge_eligibility.must_surge(view, run.pod):
            continue
        if is_late or is_denial(problem):
            cause = f"it could not be {run.verb} {surge_rejections.describe_rejection(problem)}"
            verdict = surge_failure.build_failure_verdict(view, run.node, [run.pod], method, cause)
            failures.setdefault(run.node.name, verdict)
            continue
        is_retrying = True
        if moment.mono >= run.result.retry_at(RETRY_S):
            due.append(run.patch)

    if failures:
        return report_step(*failures.values())
    if due or is_retrying:
        return Step(effects=tuple(due[:MAX_DRY_RUNS_PER_STEP]), wake_at=moment.after(RETRY_S))
    return None


def _list_dry_runs(
    view: View, nodes: Iterable[Node], method: Method, moment: Moment
) -> Iterator[_DryRun]:
    for node in nodes:
        for pod in view.pods_on(node.name):
            if method in EVENTUAL_METHODS and _has_waited(view, node, pod, moment):
                continue  # The drain decides whether a rejected patch still keeps the node.
            for verb, patch in surge_patches.list_dry_runs(view, pod, moment):
                assert patch.dry_run is not None
                yield _DryRun(node, pod, verb, patch, view.observation(patch.dry_run, pod.uid))


def _has_waited(view: View, node: Node, pod: Pod, moment: Moment) -> bool:
    has_timed_out = max_wait.has_timed_out(view, node, moment.wall, describe_workload(view, pod))
    return has_timed_out and surge_pdbs.has_deadline(view, node, pod)
