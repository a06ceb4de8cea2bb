"""Where does a node stand that is shutting down, not Ready, or tainted out-of-service?

Must not: say that a machine is off. Only ``unmoor rescue`` and the controller ask the cloud.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from unmoor.lifecycle.explaining.document import Gate, Result
from unmoor.model.base import condition_of
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy.shutdown import taint_record
from unmoor.policy.shutdown.situation import Situation, outlook, rescue_command, situation_of
from unmoor.policy.shutdown.status import is_announced_by_kubelet


class State(NamedTuple):
    """``words`` follow the node's name; ``state_of`` fills in the fields of ``remedy``."""

    outcome: str
    words: str
    remedy: str = ""


SHUTTING_DOWN = State("shutting-down", "is shutting down")
NOT_READY = State(
    "not-ready",
    "is not Ready, but its kubelet is not known to be silent",
    "see `kubectl describe node {node}`; do not taint a running machine out-of-service",
)
LOST = State(
    "lost",
    "is not Ready, and its kubelet is silent",
    "bring the machine back, or power it off and run `{rescue}`",
)
OUT_OF_SERVICE = State(
    "out-of-service",
    "is tainted out-of-service",
    "once its pods have moved and it is Ready, run `unmoor rescue node/{node} --remove-taint`",
)
READY_BUT_TAINTED = State(
    "ready-but-out-of-service",
    "is Ready, but still tainted out-of-service",
    "run `unmoor rescue node/{node} --remove-taint`",
)


def state_of(node: Node) -> State | None:
    """Return the node's state, with its name filled in; None for a node in service."""
    ready = condition_of(node.status.conditions, "Ready")
    if taint_record.taints_of(node):
        state = READY_BUT_TAINTED if node.is_ready else OUT_OF_SERVICE
        if taint_record.automatic(node):
            remedy = "the controller removes its taint once the node is back and its pods are gone"
            return state._replace(remedy=remedy)
    elif ready is not None and ready.status == "Unknown":
        state = LOST
    elif node.has_shutdown_taint or is_announced_by_kubelet(node):
        state = SHUTTING_DOWN
    elif node.is_ready:
        return None
    else:
        state = NOT_READY
    return state._replace(remedy=state.remedy.format(node=node.name, rescue=rescue_command(node)))


def about_drain(node: Node | None) -> tuple[str, ...]:
    """Return a note for the drain of a lost node; nothing for any other."""
    state = state_of(node) if node else None
    if state is None or state.outcome != LOST.outcome:
        return ()
    return (f"the node {state.words}, so evicted pods stay Terminating: {state.remedy}",)


def of_node(view: View, moment: Moment, node: Node) -> tuple[Gate, ...]:
    """Return the state, and what happens next to pods and volumes; nothing when in service."""
    state = state_of(node)
    return _gates(node, state, situation_of(view, node, moment)) if state else ()


def of_pod(view: View, moment: Moment, node: Node, pod: Pod) -> tuple[Gate, ...]:
    """Return the same for one pod; nothing unless it is held on a node that is down."""
    state, name = state_of(node), "/".join(pod.key)
    if state is None or state.outcome not in {LOST.outcome, OUT_OF_SERVICE.outcome}:
        return ()
    if pod.is_terminal or pod.is_of_its_node:
        return ()
    found = situation_of(view, node, moment)
    pods = tuple(one for one in found.pods if one.name == name)
    volumes = tuple(one for one in found.volumes if name in one.pods)
    return _gates(node, state, replace(found, pods=pods, volumes=volumes))


def _gates(node: Node, state: State, found: Situation) -> tuple[Gate, ...]:
    since, message = None, f"node {node.name} {state.words}"
    if taints := taint_record.taints_of(node):
        since, message = taints[0].time_added, f"{message} ({', '.join(found.effects)})"
        if (record := taint_record.record_of(node)) and record.at == since:
            who = "the controller" if record.by == "controller" else "`unmoor rescue`"
            message += f", set by {who}: {record.proof}"
    elif not node.is_ready and (ready := condition_of(node.status.conditions, "Ready")):
        since = ready.last_transition_time
    first = Gate("state", Result.INFO, message, remedy=state.remedy, since=since)
    if state.outcome in {SHUTTING_DOWN.outcome, NOT_READY.outcome}:
        return (first,)  # a kubelet that runs stops its pods and unmounts their volumes
    said = list(outlook(found))
    if not found.effects and any(one.deleted_at for one in found.pods):
        said.append(
            "a deleted pod is not gone: it stays Terminating and keeps its volumes, "
            "so waiting does not free it"
        )
    return (first, *(Gate("next", Result.INFO, one) for one in said))
