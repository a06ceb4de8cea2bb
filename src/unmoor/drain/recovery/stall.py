"""Measures the progress of a command's drain, and finds what blocks one that makes none."""

from collections.abc import Iterator
from datetime import datetime
from typing import NamedTuple

from unmoor.drain import pods
from unmoor.drain.deadlines import forced_drain
from unmoor.drain.evictions import drain_plan
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import surge
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, Stall, StallReason
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text


class Blocker(NamedTuple):
    """What a drain waits for. ``name`` is that of the blocking object."""

    reason: StallReason
    name: str
    message: str


def list_remaining_nodes(view: View, command: Disruption) -> tuple[Node, ...]:
    """Return the command's nodes that exist, and whose instances are not terminating."""
    pairs = ((view.node(recorded.name), recorded) for recorded in command.nodes)
    return tuple(n for n, recorded in pairs if n and n.uid == recorded.uid and not view.is_gone(n))


def count_remaining(view: View, command: Disruption, moment: Moment) -> int:
    """Count the nodes to remove and the pods to evict. A drain progresses when this falls."""
    timeouts = pods.get_stuck_timeouts(view)
    return sum(
        1 + len(pods.filter_evictable(view.pods_on(node.name), moment, timeouts))
        for node in list_remaining_nodes(view, command)
    )


def list_awaited_pods(view: View, command: Disruption, moment: Moment) -> list[Pod]:
    """Return the pods that the drain waits for now, without those of later tiers."""
    timeouts = pods.get_stuck_timeouts(view)
    awaited = list[Pod]()
    for node in list_remaining_nodes(view, command):
        waiting = pods.filter_counted(view.pods_on(node.name), moment, timeouts)
        tier = min(map(drain_plan.get_tier, waiting), default=0)
        awaited += [pod for pod in waiting if drain_plan.get_tier(pod) == tier]
    return awaited


def get_deadline(view: View, command: Disruption) -> datetime | None:
    """Return when the command stops waiting for pods, if all its drains are forced."""
    ends = [forced_drain.get_deadline(view, n).at for n in list_remaining_nodes(view, command)]
    return None if None in ends else max(filter(None, ends), default=None)


def diagnose(view: View, command: Disruption, moment: Moment) -> Stall:
    """Return the most specific blocker of a command that still has nodes."""
    awaited = list_awaited_pods(view, command, moment)
    blockers = [explain_pod(view, pod) for pod in awaited]
    blockers += [b for n in list_remaining_nodes(view, command) for b in _explain_node(view, n)]
    order = list(StallReason)
    reason, name, message = min(blockers, key=lambda found: (order.index(found.reason), found.name))
    if reason in {StallReason.PDB, StallReason.POD} and (at := get_deadline(view, command)):
        message += f"; blocking pods are deleted by {rfc3339(at)} (terminationGracePeriod)"
    remaining = count_remaining(view, command, moment)
    return Stall(reason=reason, blocker=name, message=message, remaining=remaining)


def explain_pod(view: View, pod: Pod) -> Blocker:
    name = "/".join(pod.key)
    if pod.is_deleting:
        message = f"pod {name} is still terminating; its grace period is {pod.grace_s}s"
        return Blocker(StallReason.TERMINATING_POD, name, message)
    if pod.is_released and not surge.is_replaced(view, pod):
        return Blocker(StallReason.POD, name, surge.describe_wait(pod))
    pdbs = pdb_checks.get_pdbs(view, pod)
    if pdb_checks.is_blocked_by_pdbs(pod, pdbs):
        message = pdb_checks.describe_pdb_block(view, pod, pdbs) + _describe_toleration(pod)
        return Blocker(StallReason.PDB, "/".join(pdbs[0].key), message)
    eviction = view.observation(QueryKind.EVICTION, pod.uid)
    if eviction is not None and eviction.problem is not None:
        message = f"the eviction of pod {name} fails: {truncate_text(eviction.problem.message)}"
        return Blocker(StallReason.EVICTION_REJECTED, name, message)
    message = f"pod {name} is not evicted yet; see unmoor explain node/{pod.node_name}"
    return Blocker(StallReason.POD, name, message + _describe_toleration(pod))


def _describe_toleration(pod: Pod) -> str:
    if not pods.tolerates_cordon(pod):
        return ""
    return (
        "; the pod can return to the node after an eviction, so remove its toleration of "
        f"{names.UNSCHEDULABLE}"
    )


def _explain_node(view: View, node: Node) -> Iterator[Blocker]:
    for key, problem in view.unreadable_pods_on(node.name):
        yield Blocker(StallReason.POD, "/".join(key), pods.describe_unreadable(key, problem))
    finalizers = node.metadata.finalizers
    if finalizers and node.is_deleting and names.TERMINATION_FINALIZER not in finalizers:
        message = f"node {node.name} is kept by the finalizer {finalizers[0]}; check its controller"
        yield Blocker(StallReason.FINALIZER, finalizers[0], message)
    message = f"node {node.name} is drained but not gone; see unmoor explain node/{node.name}"
    yield Blocker(StallReason.NODE, node.name, message)
