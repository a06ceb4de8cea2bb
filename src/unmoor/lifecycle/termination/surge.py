"""The parts of a surge that come before the drain: its dry runs, and the wait of load balancers."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import Any

from msgspec.structs import replace

from unmoor.lifecycle.effects import AnyEffect, Patch, announce_drain, publish_all
from unmoor.lifecycle.step import Step, report_step
from unmoor.lifecycle.termination import pod_moves, surge_patches
from unmoor.lifecycle.termination.eviction import Memory
from unmoor.lifecycle.termination.surge_undo import RETRY_S
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.workloads import held_drains
from unmoor.policy.pod_moves import surge, surge_eligibility, surge_rule
from unmoor.policy.pod_moves.surge_eligibility import is_denial
from unmoor.policy.pod_moves.types import (
    MoveAction,
    MoveContext,
    PodMove,
)
from unmoor.policy.termination.pod_protection import get_pod_protection
from unmoor.policy.verdict import Method, Reason, Verdict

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
        for pod in (p for p in pods if not (is_overdue and surge_rule.has_deadline(view, node, p))):
            for verb, patch in surge_patches.list_dry_runs(view, pod, moment):
                assert patch.dry_run is not None
                result = view.observation(patch.dry_run, pod.uid)
                if result is None or result.at.mono < since:
                    due.append(patch)
                elif result.problem and surge_eligibility.is_denied_default(view, pod):
                    continue
                elif (problem := result.problem) and (is_late or is_denial(problem)):
                    cause = (
                        f"it could not be {verb} {surge_eligibility.describe_rejection(problem)}"
                    )
                    failures.setdefault(
                        node.name, surge.build_failure_verdict(view, node, [pod], method, cause)
                    )
                elif problem:
                    is_waiting = True
                    due += [patch] if moment.mono >= result.retry_at(RETRY_S) else []
    if failures:
        return report_step(*failures.values())
    effects = tuple(islice(due, MAX_DRY_RUNS_PER_STEP))
    return Step(effects=effects, wake_at=moment.after(RETRY_S)) if due or is_waiting else None


def announce(
    view: View, command: Disruption, node: Node, moment: Moment
) -> tuple[AnyEffect, ...] | None:
    """Return the effects that lead to the announcement of a drain, or None once it is announced.

    The announcement takes the node out of load balancers. A surging pod that they can reach only
    through this node is therefore replaced before it.
    """
    announcement = announce_drain(node, cause=f"{command.name}: announcing the drain")
    if announcement is None:
        return None
    ctx = held_drains.build_context(view, command, node, moment)
    ctx.retried_surges = []  # Other surges cannot finish before the announcement.
    if not (awaited := [pod for pod in view.pods_on(node.name) if _is_awaited(ctx, pod)]):
        return (announcement,)
    method = Method.TERMINATION
    step = pod_moves.move_pods(ctx, method, awaited, (), Memory())
    released = {effect.ref.uid for effect in step.effects if isinstance(effect, Patch)}
    verdicts = []
    for pod in (pod for pod in awaited if pod.uid in released and not pod.is_released):
        wait = PodMove(MoveAction.WAIT, Reason.SURGING, surge.describe_wait(pod))
        verdicts.append(replace(pod_moves.report(ctx, method, pod, wait), event="Surging"))
    return (*step.effects, *publish_all(verdicts))


def _is_awaited(ctx: MoveContext, pod: Pod) -> bool:
    if pod.is_deleting or not surge.is_last_target(ctx.view, pod):
        return False
    move = None if get_pod_protection(pod, ctx.moment) else surge_rule.decide(ctx, pod)
    return move is not None and move.action is not MoveAction.EVICT
