"""Finds what the drains of kubectl, node groups and other clients wait for.

| the drain waits for | it is known from |
|---|---|
| a workload that cannot spare a pod | the waits that the webhook or ``unmoor drain`` stores |
| a PDB | the PDB's status, for each pod of a cordoned node |
| a pod that does not stop, or its finalizers | the pod, a minute after its deletion |
| a failed command of ``unmoor drain --exec`` | the node's record of that run |

A cordon does not show whether a client is still evicting, so a PDB is reported either way. The
drains of commands, and the PDBs of deleted nodes, belong to ``nodes``.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from unmoor.analysis.maintenance import record as records
from unmoor.analysis.maintenance.next_step import describe_giving_up
from unmoor.analysis.status.schema import ProblemKind, SetupProblem
from unmoor.drain.facts.move_clock import FAILURE_GRACE_S
from unmoor.drain.pdbs.pdb_checks import explain_pdb_block, get_pdbs, is_blocked_by_pdbs
from unmoor.drain.webhook import held_drains
from unmoor.drain.webhook.held_drains import HeldDrain
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names
from unmoor.model.kinds import object_ref
from unmoor.model.message import Message
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.drains import build_client_context


class DrainBlocker(NamedTuple):
    """A pod for which the drain of its node waits. The message needs no context."""

    pod: Pod
    message: Message
    is_held: bool = False
    """Whether a stored wait shows that a client is retrying."""


def list_held(
    view: View, moment: Moment, *, has_webhook: bool
) -> Iterator[tuple[HeldDrain, list[DrainBlocker]]]:
    """The table must decide as it does in the process that holds the pods."""
    view = view.freeze()
    view.identity = replace(view.identity, has_webhook=True)
    for drain in sorted(held_drains.list_held(view, moment), key=lambda d: (d.since, d.node.name)):
        ctx = build_client_context(view, drain.node, moment)
        found = held_drains.explain(ctx, drain, has_webhook=has_webhook)
        yield drain, [DrainBlocker(pod, message, is_held=True) for pod, message in found]


def list_blockers(view: View, moment: Moment, *, has_webhook: bool) -> list[DrainBlocker]:
    held = [*list_held(view, moment, has_webhook=has_webhook)]
    blockers = [
        blocker._replace(message=blocker.message.after(f"{_name_drain(drain.node)} waits: "))
        for drain, found in held
        for blocker in found
    ]
    explained = {pod.uid for drain, _ in held for pod in drain.held}
    for node in view.present_nodes():
        if held_drains.is_drained_by_client(view, node):
            pods = sorted(view.pods_on(node.name), key=lambda pod: pod.key)
            pods = [pod for pod in pods if not (pod.is_daemon_or_static or pod.uid in explained)]
            blockers += (*_check_pdbs(view, node, pods), *_check_terminating(node, pods, moment))
    return blockers


def list_problems(view: View, moment: Moment, *, has_webhook: bool) -> Iterator[SetupProblem]:
    """The status of the webhook lists the drains that it holds."""
    for pod, message, is_held in list_blockers(view, moment, has_webhook=has_webhook):
        if not (is_held and has_webhook):
            kind = ProblemKind.TERMINATION if pod.is_deleting else ProblemKind.DRAIN
            objects = (f"node/{pod.node_name}", str(object_ref(pod)))
            yield SetupProblem(kind, message.cause, message.remedy, objects=objects)
    for node in view.present_nodes():
        if _has_failed_command(node):
            yield SetupProblem(
                ProblemKind.DRAIN,
                f"the command of `unmoor drain --exec` failed on node {node.name}, so no run "
                "starts on another node",
                f"repeat that run; {describe_giving_up(node.name)}",
                objects=(f"node/{node.name}",),
            )


def _has_failed_command(node: Node) -> bool:
    """The next run reports an invalid record."""
    with suppress(msgspec.DecodeError, RecursionError):
        return (record := records.read(node)) is not None and record.phase is records.Phase.FAILED
    return False


def _name_drain(node: Node) -> str:
    return f"the drain of node {node.name}"


def _check_pdbs(view: View, node: Node, pods: Sequence[Pod]) -> Iterator[DrainBlocker]:
    """Name one pod for each PDB. Karpenter taints a node long before it deletes and drains it."""
    if node.is_deleting or not (node.spec.unschedulable or node.has_taint(names.TO_BE_DELETED)):
        return
    blocked: dict[object, Pod] = {}
    for pod in pods:
        if is_blocked_by_pdbs(pod, pdbs := get_pdbs(view, pod)):
            blocked.setdefault((pod.is_ready, *(pdb.key for pdb in pdbs)), pod)
    for pod in blocked.values():
        message = explain_pdb_block(view, pod, get_pdbs(view, pod))
        if pod.is_bare and message.remedy:
            remedy = f"{message.remedy}, or {_describe_deletion(pod)}, which nothing recreates"
            message = Message(message.cause, remedy)
        yield DrainBlocker(pod, message.after(f"{_name_drain(node)} cannot finish yet: "))


def _describe_deletion(pod: Pod, flags: str = "") -> str:
    return f"delete the pod with `kubectl delete pod -n {pod.namespace} {pod.name}{flags}`"


def _check_terminating(node: Node, pods: Sequence[Pod], moment: Moment) -> Iterator[DrainBlocker]:
    for pod in pods:
        if pod.is_deleting and moment.since_s(pod.deleted_at) >= FAILURE_GRACE_S:
            lead_in = f"{_name_drain(node)} waits for pod {'/'.join(pod.key)}, which "
            yield DrainBlocker(pod, _explain_terminating(pod, moment).after(lead_in))


def _explain_terminating(pod: Pod, moment: Moment) -> Message:
    if pod.stops_by and pod.stops_by > moment.wall and not pod.is_terminal:
        period = format_duration(pod.longest_grace_s)
        return Message(
            f"has not stopped, and whose grace period of {period} ends at {rfc3339(pod.stops_by)}",
            "wait, check its preStop hook and that it handles SIGTERM, or "
            + _describe_deletion(pod, " --grace-period=1"),
        )
    if finalizers := pod.metadata.finalizers:
        return Message(
            f"is stuck terminating because of its finalizers ({format_names(finalizers)})",
            "check that their controllers are running, or remove the finalizers",
        )
    return Message("is stuck terminating", "check the node's kubelet and container runtime")
