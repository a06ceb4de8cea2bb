"""Tries the patches of a node's surges as dry runs, before its drain begins."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from unmoor.drain.surges import (
    surge_eligibility,
    surge_failure,
    surge_patches,
    surge_rejections,
)
from unmoor.drain.surges.undo_steps import RETRY_S
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Patch
from unmoor.steps.step import Step, report_step
from unmoor.steps.verdict import EVENTUAL_METHODS, Method, Verdict

MAX_DRY_RUNS_PER_STEP = 1_000
type HasWaited = Callable[[Node, Pod], bool]
"""Says whether a due node's wait for the pod is over."""


class _DryRun(NamedTuple):
    """A patch to try, and its result so far. ``verb`` says what the patch does to the pod."""

    node: Node
    pod: Pod
    verb: str
    patch: Patch
    result: Observation[Any] | None


def dry_run(
    view: View,
    nodes: Iterable[Node],
    method: Method,
    since: float,
    moment: Moment,
    has_waited: HasWaited = lambda _node, _pod: False,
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
    for run in _list_dry_runs(view, nodes, method, has_waited, moment):
        if run.result is None or run.result.at.mono < since:
            due.append(run.patch)
            continue
        problem = run.result.problem
        if problem is None or not surge_eligibility.must_surge(view, run.pod):
            continue
        if is_late or problem.is_denial:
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
    view: View, nodes: Iterable[Node], method: Method, has_waited: HasWaited, moment: Moment
) -> Iterator[_DryRun]:
    for node in nodes:
        for pod in view.pods_on(node.name):
            if method in EVENTUAL_METHODS and has_waited(node, pod):
                continue  # The drain decides whether a rejected patch still keeps the node.
            for verb, patch in surge_patches.list_dry_runs(view, pod, moment):
                assert patch.dry_run is not None
                yield _DryRun(node, pod, verb, patch, view.observation(patch.dry_run, pod.uid))
