"""Keeps the nodes whose removal would destroy the data of a local volume that is in use.

Only a limit that the user has set ends that wait, and then for one node of a workload at a time.
The next one stays until the workload is complete again. That is read from its pods and not from
earlier commands, so it outlasts restarts and the pruning of the history.

A volume that no pod needs, such as that of a finished Job, keeps no node. Karpenter ignores it too.
That of a StatefulSet that is scaled down does, until its claim is deleted.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from unmoor.drain.workloads import workload_health
from unmoor.drain.workloads.workload_health import Workload
from unmoor.engine.pods import local_volumes
from unmoor.engine.pods.local_volumes import LocalVolume
from unmoor.model.core.node import Node
from unmoor.model.kinds import DISRUPTIONS, NODES
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import max_wait
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import EVENTUAL_METHODS, Ends, Hold, Reason

ENDS_WITH_WORK = "endsWithWork"
"""The evidence key of a hold that ends by itself, because the volume's pods run to completion."""


def check(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    view, node, moment = ctx.view, candidate.node, ctx.moment
    if ctx.is_draining:
        if loss := _explain_data_loss(view, node):
            yield Hold(Reason.LOCAL_VOLUME, loss.cause, loss.remedy, Ends.BY_USER)
        return
    used = [local for local in local_volumes.list_on_node(view, node) if local.is_in_use]
    if not used:
        return
    # The simulation finds out whether a pod can move to another node that has its volume.
    confined = [local for local in used if not _has_other_node(view, node, local)]
    if ctx.method not in EVENTUAL_METHODS:
        # It also keeps the node for a running pod, but it does not see one that is restarting.
        for local in [local for local in confined if not _is_simulated(local)][:1]:
            ends = Ends.BY_USER if local.is_scaled_down else Ends.WITH_CAUSE
            yield _build(local, _describe(local), _get_remedy(node, local), ends)
    elif max_wait.has_timed_out(view, node, moment.wall):
        if missing := _explain_missing_replica(view, node, moment):
            cause = (
                f"{_describe(used[0])}, and only one node of a workload loses its data at a time"
                f"{max_wait.describe_expiry(view, node)}"
            )
            hold = _build(used[0], cause, missing.remedy, Ends.WITH_CAUSE)
            yield replace(hold, detail=missing.cause)
    elif confined:
        yield _hold(view, node, confined, moment)


def _explain_data_loss(view: View, node: Node) -> Message | None:
    """Return why a drain that has begun must not end in the node's deletion, if there is a reason.

    An earlier release may have begun it, or the user may have removed the limit since.
    """
    local = max_wait.find_kept_volume(view, node)
    if local is None or not local.is_in_use or _has_other_node(view, node, local):
        return None
    return _explain_no_deadline(view, node, local)


def _explain_no_deadline(view: View, node: Node, local: LocalVolume) -> Message:
    message = max_wait.explain_no_deadline(view, node, local).after(f"{_describe(local)}, ")
    return Message(message.cause, _get_remedy(node, local)) if local.is_scaled_down else message


def _get_remedy(node: Node, local: LocalVolume) -> str:
    if not local.is_scaled_down:
        return max_wait.describe_release(node)
    return (
        "if you no longer need the data, free the node by deleting the claim: "
        f"kubectl delete pvc -n {local.claim.namespace} {local.claim.name}"
    )


def _hold(view: View, node: Node, used: list[LocalVolume], moment: Moment) -> Hold:
    local = max(used, key=lambda local: local.is_pinned)
    if max_wait.get_limit_s(view, node) is not None:
        remedy = (
            "move its data before the wait ends, after which the nodes of a workload go one at a "
            "time"
        )
        hold = Hold(Reason.LOCAL_VOLUME, _describe(local), remedy, Ends.BY_USER)
        return max_wait.add_deadline(view, node, hold, moment.wall)
    message = _explain_no_deadline(view, node, local)
    hold = _build(local, message.cause, message.remedy, Ends.BY_USER)
    if all(v.pods and all(pod.runs_to_completion for pod in v.pods) for v in used):
        return replace(
            hold, ends=Ends.WITH_CAUSE, evidence={**hold.evidence, ENDS_WITH_WORK: "true"}
        )
    return hold


def _build(local: LocalVolume, cause: str, remedy: str, ends: Ends) -> Hold:
    return Hold(
        Reason.LOCAL_VOLUME, cause, remedy, ends, evidence={max_wait.KEPT_CLAIM: local.claim_name}
    )


def _describe(local: LocalVolume) -> str:
    claim = f"claim {local.claim_name}"
    if local.stateful_set and local.is_scaled_down:
        claim += f" of the scaled-down StatefulSet {local.stateful_set.name}"
    return f"{claim} has a local volume, whose data would be lost with the node"


def _is_simulated(local: LocalVolume) -> bool:
    return any(pod.node_name and not (pod.is_deleting or pod.is_unmanaged) for pod in local.pods)


def _has_other_node(view: View, node: Node, local: LocalVolume) -> bool:
    return any(not (n.is_deleting or n.disruption) for n in local.list_other_nodes(view, node))


def filter_one_per_workload(view: View, batch: Iterable[Candidate]) -> list[Candidate]:
    """Drop the nodes that have local data of the same workload as an earlier one."""
    selected, taken = [], set[Workload]()
    for candidate in batch:
        if taken.isdisjoint(workloads := _list_replicas(view, [candidate.node])):
            selected.append(candidate)
            taken.update(workloads)
    return selected


def _list_replicas(view: View, nodes: Iterable[Node]) -> dict[Workload, set[str]]:
    """Name the replicas that have their data on these nodes, even if their pods are missing."""
    replicas = defaultdict[Workload, set[str]](set)
    for local in (local for node in nodes for local in local_volumes.list_on_node(view, node)):
        for pod in local.pods:
            if workload := workload_health.get_workload(view, pod):
                replicas[workload].add(pod.name)
        if owner := local.stateful_set:
            workload = workload_health.resolve_controller(view, owner)
            name = f"{owner.name}-{local.claim.name.rpartition('-')[2]}"
            replicas[workload].update(() if local.is_scaled_down else [name])
    return replicas


def _explain_missing_replica(view: View, node: Node, moment: Moment) -> Message | None:
    """Return why a workload cannot spare the data on this node now, or None if all can."""
    for workload, own in _list_replicas(view, [node]).items():
        for other in _list_leaving(view, node):
            if workload in _list_replicas(view, [other]):
                return Message(
                    f"node {other.name}, which also has data of {workload}, is being removed"
                )
        # A pod stays Ready for a moment after its node is gone.
        serving = {pod.name for pod in workload.list_serving(view) if view.node(pod.node_name)}
        excused = own
        if serving.isdisjoint(own):
            # Replicas that are down on several overdue nodes must not wait for each other.
            overdue = (
                n for n in view.sorted(NODES) if max_wait.has_timed_out(view, n, moment.wall)
            )
            excused = _list_replicas(view, overdue)[workload]
        if len(serving | excused) < (desired := _count_desired(view, workload)):
            return Message(
                f"{workload} has {len(serving)} of {desired} replicas serving",
                "restore the others, and delete the claim of a lost volume",
            )
    return None


def _count_desired(view: View, workload: Workload) -> int:
    """The pods of an unknown controller stand in for its replicas."""
    if workload.replicas is not None:
        return workload.replicas
    owned = (pod for uid in workload.controller_uids for pod in view.pods_owned_by(uid))
    return sum(not pod.is_terminal for pod in owned)


def _list_leaving(view: View, node: Node) -> Iterator[Node]:
    """Yield the nodes that go before this one. Within one command, the first by name goes."""
    running = (command for command in view.sorted(DISRUPTIONS) if command.is_running)
    commands = {ref.uid: command.name for command in running for ref in command.nodes}
    for other in view.sorted(NODES):
        command = commands.get(other.uid)
        is_first = command and (command != commands.get(node.uid) or other.name < node.name)
        if other.name != node.name and (other.is_deleting or is_first):
            yield other
