"""Explains a node that is shutting down, NotReady, or tainted out-of-service.

It never claims that a machine is off: only ``unmoor rescue`` and the controller query the cloud.
"""

from typing import NamedTuple

from msgspec.structs import replace

from unmoor.analysis.diagnosis.schema import GateCheck, GateResult
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import CLAIM_INSTANCE_TERMINATING, NodeClaim
from unmoor.model.moment import Moment
from unmoor.model.state.modes import STANDALONE, get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy import stuck_instances
from unmoor.policy.shutdown import out_of_service_taint
from unmoor.policy.shutdown.non_graceful import (
    LostNodeStatus,
    describe_lost_remedy,
    describe_next_steps,
    get_lost_node_status,
)
from unmoor.policy.shutdown.status import is_announced_by_kubelet


class OutageState(NamedTuple):
    """A way in which a node can be unavailable.

    ``outcome`` is the keyword in the output, ``description`` completes a sentence that starts with
    the node name, and ``remedy`` is a format string.
    """

    outcome: str
    description: str
    remedy: str = ""


SHUTTING_DOWN = OutageState("shutting-down", "is shutting down")
NOT_READY = OutageState(
    "not-ready",
    "is NotReady, but its kubelet may still be running",
    "see `kubectl describe node {node}`; do not taint a running machine out-of-service",
)
UNREACHABLE = OutageState(
    "lost",
    "is NotReady, and its kubelet has stopped reporting",
    "{rescue}",
)
OUT_OF_SERVICE = OutageState(
    "out-of-service",
    "is tainted out-of-service",
    "once its pods have moved and it is Ready, run `unmoor rescue node/{node} --remove-taint`",
)
READY_BUT_TAINTED = OutageState(
    "ready-but-out-of-service",
    "is Ready, but still tainted out-of-service",
    "run `unmoor rescue node/{node} --remove-taint`",
)


def describe_gone(node: Node) -> str:
    return f"Node {node.name} counts as gone: its instance is shutting down."


def explain_termination(view: View, moment: Moment, claim: NodeClaim) -> GateCheck:
    """Explain a claim that is gone. Its kubelet is expected to be silent, so that is no outage."""
    if stuck := stuck_instances.check_claim(view, claim, moment):
        return GateCheck("state", GateResult.REFUSE, stuck.cause, remedy=stuck.remedy)
    message = (
        f"instance {claim.provider_id} is shutting down, and counts in no budget; its Node and "
        "any remaining pods are removed once it has terminated"
    )
    return GateCheck(
        "state", GateResult.INFO, message, since=claim.since(CLAIM_INSTANCE_TERMINATING)
    )


def get_outage_state(node: Node) -> OutageState | None:
    """Return how the node is unavailable, with the remedy filled in, or None if it is in
    service.
    """
    ready = find_condition(node.status.conditions, "Ready")
    if out_of_service_taint.get_out_of_service_taints(node):
        state = READY_BUT_TAINTED if node.is_ready else OUT_OF_SERVICE
        if out_of_service_taint.get_controller_taint(node):
            remedy = "the controller removes its taint once the node is back and its pods are gone"
            return state._replace(remedy=remedy)
    elif ready is not None and ready.status == "Unknown":
        state = UNREACHABLE
    elif node.has_shutdown_taint or is_announced_by_kubelet(node):
        state = SHUTTING_DOWN
    elif node.is_ready:
        return None
    else:
        state = NOT_READY
    return state._replace(
        remedy=state.remedy.format(node=node.name, rescue=describe_lost_remedy(node))
    )


def describe_remedy(view: View, node: Node, state: OutageState) -> str:
    """Return the state's remedy, and the setting that automates it where that would apply."""
    is_manual = state.outcome == UNREACHABLE.outcome and not view.settings.out_of_service
    is_standalone = get_mode(view.identity) is STANDALONE
    if is_manual and is_standalone and out_of_service_taint.is_taint_managed(view, node):
        return f"{state.remedy}; the setting unmoor.outOfService automates the rescue"
    return state.remedy


def get_drain_notes(node: Node | None) -> tuple[str, ...]:
    """Return a note for the drain of an unreachable node, and nothing for other nodes."""
    state = get_outage_state(node) if node else None
    if state is None or state.outcome != UNREACHABLE.outcome:
        return ()
    return (f"the node {state.description}, so evicted pods stay Terminating: {state.remedy}",)


def explain_node_outage(view: View, moment: Moment, node: Node) -> tuple[GateCheck, ...]:
    """Return the state and what happens next to pods and volumes, or () if in service."""
    if gone := [c for c in view.node_claims_by_provider_id(node.provider_id) if c.is_gone]:
        return (explain_termination(view, moment, gone[0]),)
    state = get_outage_state(node)
    return (
        _build_gates(view, node, state, get_lost_node_status(view, node, moment)) if state else ()
    )


def explain_pod_outage(view: View, moment: Moment, node: Node, pod: Pod) -> tuple[GateCheck, ...]:
    """Like ``explain_node_outage``, for one pod. Return () unless it is stuck on a down node."""
    state, name = get_outage_state(node), "/".join(pod.key)
    if state is None or state.outcome not in {UNREACHABLE.outcome, OUT_OF_SERVICE.outcome}:
        return ()
    if pod.is_terminal or pod.is_daemon_or_static:
        return ()
    if view.is_gone(node):
        return explain_node_outage(view, moment, node)
    status = get_lost_node_status(view, node, moment)
    pods = tuple(stuck_pod for stuck_pod in status.pods if stuck_pod.name == name)
    volumes = tuple(volume for volume in status.volumes if name in volume.pods)
    return _build_gates(view, node, state, replace(status, pods=pods, volumes=volumes))


def _build_gates(
    view: View, node: Node, state: OutageState, status: LostNodeStatus
) -> tuple[GateCheck, ...]:
    since, message = None, f"node {node.name} {state.description}"
    if taints := out_of_service_taint.get_out_of_service_taints(node):
        since, message = taints[0].time_added, f"{message} ({', '.join(status.taint_effects)})"
        if (record := out_of_service_taint.read_taint_record(node)) and record.at == since:
            author = "the controller" if record.by == "controller" else "`unmoor rescue`"
            message += f", set by {author}: {record.proof}"
    elif not node.is_ready and (ready := find_condition(node.status.conditions, "Ready")):
        since = ready.last_transition_time
    remedy = describe_remedy(view, node, state)
    first = GateCheck("state", GateResult.INFO, message, remedy=remedy, since=since)
    if state.outcome in {SHUTTING_DOWN.outcome, NOT_READY.outcome}:
        return (first,)  # A running kubelet stops its pods and unmounts their volumes.
    next_steps = list(describe_next_steps(status))
    if not status.taint_effects and any(pod.deleted_at for pod in status.pods):
        next_steps.append(
            "a deleted pod stays Terminating and keeps its volumes, so waiting does not release it"
        )
    return (first, *(GateCheck("next", GateResult.INFO, step) for step in next_steps))
