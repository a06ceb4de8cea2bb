"""Verdicts and events that report the progress of a drain and what blocks it."""

import msgspec

from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.evictions.drain_plan import DrainPlan
from unmoor.drain.pdbs.pdb_checks import describe_pdb_block, get_pdbs, is_blocked_by_pdbs
from unmoor.drain.pods import describe_unreadable
from unmoor.model.core.meta import Key, Object
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import EvictionPriority
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.kinds import object_ref
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Method, Reason, Verdict

FAILED_DRAINING = "FailedDraining"
MAX_POD_EVENTS_PER_STEP = 5
STALLED_S = 600.0
"""A drain without progress for this long is reported as a warning. A replacement pod that needs a
new node is normally ready sooner."""
STRICT_PDB_STALLED_S = 30.0
"""Like STALLED_S, for a PDB that needs all its pods. Any PDB may briefly do so while a pod is
recreated.
"""


def drain_warning(
    subject: Object, method: Method, reason: Reason, message: str, **evidence: str | float
) -> Verdict:
    return Verdict(
        subject=object_ref(subject),
        method=method,
        reason=reason,
        message=message,
        evidence={**evidence},
        event=FAILED_DRAINING,
        is_warning=True,
    )


def _as_routine(verdict: Verdict) -> Verdict:
    """Report an ordinary wait. Users alert on FailedDraining, so it has an event of its own."""
    return msgspec.structs.replace(verdict, event="Draining", is_routine=True)


def load_balancer_verdict(node: Node, method: Method, wait_s: float) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=method,
        reason=Reason.LOAD_BALANCER,
        message=(
            f"node {node.name}: waiting {wait_s:g}s for load balancers to deregister it before "
            "evicting pods (unmoor.loadBalancerWait)"
        ),
        evidence={"wait_s": wait_s},
        event="AwaitingLoadBalancers",
    )


def remaining_pod_verdicts(
    node: Node, method: Method, plan: DrainPlan, idle_s: float
) -> list[Verdict]:
    """Report the pods that the drain waits for, ``idle_s`` after it last made progress."""
    count = len(plan.waiting)
    if not count:
        return []
    pod_names = format_names(tuple("/".join(pod.key) for pod in plan.waiting))
    priority_note = f"; {describe_eviction_priority(plan.waiting_for)}" if plan.waiting_for else ""
    verdict = drain_warning(
        node,
        method,
        Reason.PODS_REMAINING,
        f"drain in progress, {pluralize(count, 'pod')} remaining: {pod_names}{priority_note}",
        pods=count,
        terminating=sum(pod.is_deleting for pod in plan.waiting),
        asked_now=len(plan.to_evict),
    )
    return [_as_routine(verdict) if idle_s < STALLED_S else verdict]


def describe_eviction_priority(owner: EvictionPriority) -> str:
    return (
        f"evicting the pods of {owner.kind} {owner.namespace}/{owner.name} first, since other pods "
        "could take the only capacity that fits them"
    )


def undecodable_pod_verdicts(
    node: Node, method: Method, pods: tuple[tuple[Key, str], ...]
) -> list[Verdict]:
    """Report pods that cannot be decoded. ``pods`` holds each one's key and decode error."""
    return [
        drain_warning(
            node,
            method,
            Reason.UNREADABLE_POD,
            describe_unreadable(key, problem),
            pod="/".join(key),
        )
        for key, problem in pods[:MAX_POD_EVENTS_PER_STEP]
    ]


def stuck_pod_verdicts(node: Node, method: Method, plan: DrainPlan) -> list[Verdict]:
    """Report pods that are stuck terminating and no longer waited for."""
    return [
        drain_warning(
            node,
            method,
            Reason.STUCK_POD,
            describe_stuck_pod(pod),
            pod=f"{pod.namespace}/{pod.name}",
        )
        for pod in plan.stuck[:MAX_POD_EVENTS_PER_STEP]
    ]


def describe_stuck_pod(pod: Pod) -> str:
    return (
        f"pod {pod.namespace}/{pod.name} has been stuck terminating since {pod.gone_by:%H:%M:%S} "
        "UTC and no longer blocks the drain; check its finalizers and whether the node is "
        "responsive"
    )


def recent_cordon_verdict(node: Node, method: Method, quiet_s: float) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=method,
        reason=Reason.RECENT_CORDON,
        message=(
            f"node {node.name} has no pods to evict; waiting until its cordon is {quiet_s:g}s old, "
            "since pods bound just before it may still appear"
        ),
        evidence={"quiet_s": quiet_s},
        event="AwaitingScheduler",
    )


def drained_verdict(
    node: Node, method: Method, cut_off: tuple[str, ...], skipped: tuple[str, ...]
) -> Verdict:
    """Report that the drain has ended.

    ``cut_off`` are the pods left at the deadline, and ``skipped`` those that it had stopped waiting
    for.
    """
    if not cut_off:
        suffix = (
            f", except for {pluralize(len(skipped), 'skipped pod')}: {format_names(skipped)}"
            if skipped
            else ""
        )
        return Verdict(
            subject=object_ref(node),
            method=method,
            reason=Reason.DRAINED,
            message=f"node {node.name} is drained{suffix}",
            is_blocking=False,
        )
    return drain_warning(
        node,
        method,
        Reason.DRAIN_DEADLINE,
        f"the drain of node {node.name} was cut off at its deadline with "
        f"{pluralize(len(cut_off), 'pod')} remaining: {format_names(cut_off)}",
        pods=len(cut_off),
    )


def invalid_deadline_verdicts(node: Node, method: Method, deadline: DrainDeadline) -> list[Verdict]:
    if not deadline.problem:
        return []
    message = f"node {node.name}: {deadline.problem}; ignoring it"
    return [drain_warning(node, method, Reason.INVALID, message)]


def eviction_error_verdict(
    view: View, node: Node, pod: Pod, problem: Problem, method: Method, idle_s: float
) -> Verdict:
    pdbs = get_pdbs(view, pod)
    # The eviction API refuses a pod that several PDBs select, whatever they allow.
    if len(pdbs) > 1 and is_blocked_by_pdbs(pod, pdbs):
        reason = Reason.MULTIPLE_PDBS
        message = describe_pdb_block(view, pod, pdbs)
    elif problem.kind is ProblemKind.TOO_MANY_REQUESTS and is_blocked_by_pdbs(pod, pdbs):
        reason = Reason.PDB_BLOCKED
        message = describe_pdb_block(view, pod, pdbs)
    else:
        reason = Reason.EVICTION_REJECTED
        message = (
            f"eviction of pod {pod.namespace}/{pod.name} failed ({problem.kind}): "
            f"{problem.message.rstrip('.')}; retrying"
        )
    verdict = drain_warning(
        node,
        method,
        reason,
        message,
        pod=f"{pod.namespace}/{pod.name}",
        budgets=", ".join(f"{pdb.namespace}/{pdb.name}" for pdb in pdbs),
        code=problem.code,
    )
    # A refusal by a PDB is normal during a drain, and is worth a warning only once it lasts.
    stalled_s = STRICT_PDB_STALLED_S if any(pdb.needs_all_pods for pdb in pdbs) else STALLED_S
    is_wait = problem.kind is ProblemKind.TOO_MANY_REQUESTS and reason is not Reason.MULTIPLE_PDBS
    verdict = msgspec.structs.replace(verdict, also_publish_on=(object_ref(pod),))
    return _as_routine(verdict) if is_wait and idle_s < stalled_s else verdict
