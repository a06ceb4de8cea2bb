"""The surge in a drain: release a pod from its ReplicaSet, and evict it once it is replaced.

Releasing a pod takes the place of its eviction in the eviction order, since both make the
ReplicaSet create a pod. ``surge_undo`` handles a surge that no drain continues.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from enum import Enum, auto
from itertools import islice
from typing import Any

import msgspec

from unmoor.lifecycle.effects import AnyEffect, Patch, announce_drain, publish_all
from unmoor.lifecycle.step import Step, join, report_step
from unmoor.lifecycle.termination import surge_patches
from unmoor.lifecycle.termination.replica_wait import VoluntaryDrain
from unmoor.lifecycle.termination.surge_undo import RETRY_S, build_skip_verdict, undo
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.schedules import max_wait
from unmoor.policy.disruption.workloads.do_not_disrupt import get_pod_protection
from unmoor.policy.pod_moves import last_replica, surge, surge_eligibility, surge_undo
from unmoor.policy.pod_moves.surge_eligibility import is_denial
from unmoor.policy.termination import drain, forced_drain, reclaim
from unmoor.policy.termination.drain import DrainPlan
from unmoor.policy.verdict import EVENTUAL_METHODS, Method, Reason, Verdict

MAX_DRY_RUNS_PER_STEP = 1_000


class _Action(Enum):
    """What a drain does with a pod whose turn it is."""

    EVICT = auto()
    RELEASE = auto()
    UNDO = auto()
    WAIT = auto()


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
    for node in (n for n in nodes if not forced_drain.is_forced(view, n, method, moment.wall)):
        for pod in view.pods_on(node.name):
            for verb, patch in surge_patches.list_dry_runs(view, pod, moment):
                assert patch.dry_run is not None
                result = view.observation(patch.dry_run, pod.uid)
                if result is None or result.at.mono < since:
                    due.append(patch)
                elif result.problem and surge_eligibility.is_denied_default(view, pod):
                    continue
                elif (problem := result.problem) and (is_late or is_denial(problem)):
                    cause = f"it could not be {verb} {surge.describe_rejection(problem)}"
                    failures.setdefault(
                        node.name, surge.build_failure_verdict(node, pod, method, cause)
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
    left_s = forced_drain.get_deadline(view, node).get_remaining_s(moment.wall)
    voluntary = VoluntaryDrain(
        node, Method.TERMINATION, command.moved, left_s, command.status.phase_since
    )
    awaited = tuple(p for p in view.pods_on(node.name) if _is_awaited(view, voluntary, p, moment))
    if not awaited:
        return (announcement,)
    _, step = start_before_evicting(view, voluntary, DrainPlan(to_evict=awaited), moment)
    released = {effect.ref.uid for effect in step.effects if isinstance(effect, Patch)}
    started = (pod for pod in awaited if pod.uid in released and not pod.is_released)
    verdicts = (_report_wait(voluntary, pod) for pod in started)
    return (*step.effects, *publish_all(verdicts))


def _is_awaited(view: View, voluntary: VoluntaryDrain, pod: Pod, moment: Moment) -> bool:
    if pod.is_deleting or not surge.is_last_target(view, pod) or get_pod_protection(pod, moment):
        return False
    action, _ = _decide(view, voluntary, pod, moment)
    return action is not _Action.EVICT


def start_before_evicting(
    view: View, voluntary: VoluntaryDrain, plan: DrainPlan, moment: Moment
) -> tuple[DrainPlan, Step[Any]]:
    """Return the plan without the pods that surge, and the step that releases and reports them.

    A released pod has had its turn, so it is evicted as soon as it is replaced. If it has become
    protected, it is evicted only if the plan has it.
    """
    if not surge_eligibility.is_possible(view):
        return plan, Step()
    released = [] if plan.to_force_delete else surge.list_released(view, voluntary.node.name)
    released = [p for p in released if not get_pod_protection(p, moment) or p in plan.to_evict]
    due, step, releasing = list[Pod](), Step[Any](), Counter[str]()
    for pod in (*released, *(pod for pod in plan.to_evict if not pod.is_released)):
        action, verdict = _decide(view, voluntary, pod, moment)
        step = join(step, Step(verdicts=(verdict,))) if verdict else step
        if action is _Action.EVICT:
            due.append(pod)
        elif action is _Action.UNDO:
            step = join(step, undo(view, voluntary.node, pod, moment))
        elif action is _Action.RELEASE:
            deployment = surge_eligibility.get_deployment(view, pod)
            if deployment and surge.may_release(view, pod, deployment, releasing[deployment.uid]):
                releasing[deployment.uid] += 1
                patch = surge_patches.release(view, pod, deployment, voluntary.method, moment)
                step = join(step, Step(effects=(patch,)))
    return msgspec.structs.replace(plan, to_evict=tuple(due)), step


def _decide(
    view: View, voluntary: VoluntaryDrain, pod: Pod, moment: Moment
) -> tuple[_Action, Verdict | None]:
    node, method = voluntary.node, voluntary.method
    decision = surge_eligibility.decide(view, pod)
    if not pod.is_released and (
        decision is None
        or last_replica.was_evicted(view, pod)
        or surge.is_given_up(view, node, pod)
    ):
        return _Action.EVICT, None
    is_overdue = voluntary.purpose in EVENTUAL_METHODS and max_wait.is_over(view, node, moment.wall)
    if decision and (
        (decision.obstacle and not (decision.keeps_node or decision.is_rollout))
        or (decision.yields_to_max_wait and is_overdue)
    ):
        skipped = build_skip_verdict(node, pod, method, decision.obstacle)
        is_expected = decision.is_default or (decision.is_annotated and pod.is_ready)
        return _Action.EVICT, skipped if is_expected else None
    if voluntary.left_s is not None and voluntary.left_s <= pod.grace_s + reclaim.MARGIN_S:
        return _give_up(view, voluntary, pod, "the drain's deadline is near", moment)
    if surge_undo.is_being_adopted(view, pod, moment):
        return _Action.WAIT, None
    if cause := surge.find_failure(view, pod, moment, voluntary.started):
        if surge.is_best_effort(view, node, pod, moment):
            return _give_up(view, voluntary, pod, cause, moment)
        # The orchestrator publishes the failure once, when it keeps the node.
        failure = surge.build_failure_verdict(node, pod, method, cause)
        return _Action.WAIT, msgspec.structs.replace(failure, event="")
    if pod.is_released:
        return _decide_released(view, voluntary, pod)
    if decision and decision.is_rollout:
        message = f"pod {'/'.join(pod.key)} keeps running while its Deployment is rolling out"
        return _Action.WAIT, _build_verdict(node, pod, method, message, "")
    pdbs = drain.get_pdbs(view, pod)
    may_pass = len(pdbs) == 1 and surge_eligibility.passes_pdb(view, pod, pdbs[0])
    if drain.is_blocked_by_pdbs(pod, pdbs) and not may_pass:
        blocked = _build_verdict(node, pod, method, drain.describe_pdb_block(view, pod, pdbs), "")
        return _Action.WAIT, msgspec.structs.replace(blocked, reason=Reason.PDB_BLOCKED)
    return _Action.RELEASE, None


def _give_up(
    view: View, voluntary: VoluntaryDrain, pod: Pod, cause: str, moment: Moment
) -> tuple[_Action, Verdict]:
    """Evict the pod without a replacement. Its PDB may allow that only once it is restored."""
    is_closed = pod.is_released and surge.is_pdb_closed_by_release(view, pod, moment)
    skipped = build_skip_verdict(voluntary.node, pod, voluntary.method, cause)
    return _Action.UNDO if is_closed else _Action.EVICT, skipped


def _decide_released(view: View, voluntary: VoluntaryDrain, pod: Pod) -> tuple[_Action, Verdict]:
    if not surge.is_replaced(view, pod):
        return _Action.WAIT, _report_wait(voluntary, pod)
    is_needed = surge.get_desired(view, pod) > 0
    state = "is replaced by a ready pod; evicting it" if is_needed else "is not needed; removing it"
    message = f"pod {'/'.join(pod.key)} {state}"
    done = _build_verdict(voluntary.node, pod, voluntary.method, message, "Surged")
    # After a scale to zero, no further ready pod will make the PDB allow the eviction.
    is_held = not is_needed and surge_undo.is_blocked_by_pdbs(view, pod)
    action = _Action.UNDO if is_held and surge.find_adopter(view, pod) else _Action.EVICT
    return action, msgspec.structs.replace(done, is_blocking=False)


def _report_wait(voluntary: VoluntaryDrain, pod: Pod) -> Verdict:
    message = surge.describe_wait(pod)
    return _build_verdict(voluntary.node, pod, voluntary.method, message, "Surging")


def _build_verdict(node: Node, pod: Pod, method: Method, message: str, event: str) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=method,
        reason=Reason.SURGING,
        message=message,
        evidence={"pod": "/".join(pod.key)},
        event=event,
        also_publish_on=(object_ref(pod),),
    )
