"""Keeps the nodes whose removal would destroy the data of a local volume that is in use.

Only a limit that the user has set ends that wait, and then for one node of a workload at a time.
The next one stays until the workload is complete again. That is read from its pods and not from
earlier commands, so it outlasts restarts and the pruning of the history.

A volume that no pod needs, such as that of a finished Job, keeps no node. Karpenter ignores it too.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from unmoor.engine.pods import local_volumes
from unmoor.engine.pods.local_volumes import LocalVolume
from unmoor.engine.pods.replacement import get_owner
from unmoor.model.core.node import Node
from unmoor.model.kinds import DISRUPTIONS, NODES
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import pods
from unmoor.policy.disruption.candidates import max_wait
from unmoor.policy.disruption.types import Candidate, RemovalRejection, block_candidate
from unmoor.policy.verdict import EVENTUAL_METHODS, Method, Reason, Verdict

ENDS_WITH_WORK = "endsWithWork"
"""The evidence key of a hold that ends by itself, because the volume's pods run to completion."""


def check(view: View, candidate: Candidate, method: Method, moment: Moment) -> Iterator[Verdict]:
    """Yield a verdict if a local volume keeps the node."""
    node = candidate.node
    used = [local for local in local_volumes.list_on_node(view, node) if local.is_in_use]
    # The simulation finds out whether a pod can move to another node that has its volume.
    confined = [local for local in used if not _has_other_node(view, node, local)]
    if method not in EVENTUAL_METHODS:
        # It also keeps the node for a running pod, but it does not see one that is restarting.
        for local in [local for local in confined if not _is_simulated(local)][:1]:
            message = f"{_describe(local)}; {max_wait.describe_release(node)}"
            yield _block(candidate, method, local, message)
    elif used and max_wait.is_over(view, node, moment.wall):
        for local in used:
            if cause := _describe_missing_replica(view, node, local, moment):
                message = (
                    f"{_describe(local)}, and only one node of a workload loses its data at a "
                    f"time: {cause}{max_wait.describe_expiry(view, node)}"
                )
                yield _block(candidate, method, local, message)
                return
    elif confined:
        yield _hold(view, candidate, method, confined)


def _hold(view: View, candidate: Candidate, method: Method, used: list[LocalVolume]) -> Verdict:
    node, local = candidate.node, max(used, key=lambda local: local.is_pinned)
    if max_wait.get_limit_s(view, node) is not None:
        message = f"{_describe(local)}; move its data before the wait ends"
        rejection = RemovalRejection(Reason.LOCAL_VOLUME, message)
        return max_wait.add_deadline(view, node, block_candidate(candidate, method, rejection))
    message = f"{_describe(local)}, {max_wait.describe_no_deadline(view, node, local)}"
    ends = all(v.pods and all(pod.runs_to_completion for pod in v.pods) for v in used)
    return _block(candidate, method, local, message, {ENDS_WITH_WORK: "true"} if ends else {})


def _block(
    candidate: Candidate,
    method: Method,
    local: LocalVolume,
    message: str,
    evidence: dict[str, str] | None = None,
) -> Verdict:
    evidence = {max_wait.KEPT_CLAIM: local.claim_name, **(evidence or {})}
    rejection = RemovalRejection(Reason.LOCAL_VOLUME, message, evidence)
    return block_candidate(candidate, method, rejection)


def _describe(local: LocalVolume) -> str:
    return f"claim {local.claim_name} has a local volume, whose data would be lost with the node"


def _is_simulated(local: LocalVolume) -> bool:
    return any(pod.node_name and not (pod.is_deleting or pod.is_unmanaged) for pod in local.pods)


def _has_other_node(view: View, node: Node, local: LocalVolume) -> bool:
    return any(not (n.is_deleting or n.disruption) for n in local.list_other_nodes(view, node))


def filter_one_per_workload(view: View, batch: Iterable[Candidate]) -> list[Candidate]:
    """Drop the nodes that have local data of the same workload as an earlier one."""
    selected, taken = [], set[tuple[str, str]]()
    for candidate in batch:
        if taken.isdisjoint(workloads := _list_workloads(view, candidate.node)):
            selected.append(candidate)
            taken |= workloads
    return selected


def _list_workloads(view: View, node: Node) -> set[tuple[str, str]]:
    return {w for v in local_volumes.list_on_node(view, node) for w in _get_workloads(view, v)}


def _get_workloads(view: View, local: LocalVolume) -> set[tuple[str, str]]:
    if local.stateful_set:
        return {("StatefulSet", "/".join(local.stateful_set.key))}
    return {pods.get_workload(view, pod) for pod in local.pods}


def _describe_missing_replica(view: View, node: Node, local: LocalVolume, moment: Moment) -> str:
    """Return why the volume's workload cannot spare this node's data now, or ""."""
    for workload in sorted(_get_workloads(view, local)):
        name = " ".join(workload)
        for other in _list_leaving(view, node):
            if workload in _list_workloads(view, other):
                return f"node {other.name}, which also has data of {name}, is being removed"
        if cause := _describe_shortage(view, node, local, moment):
            return f"{name} {cause}; restore the others, and delete the claim of a lost volume"
    return ""


def _list_leaving(view: View, node: Node) -> Iterator[Node]:
    """Yield the nodes that go before this one. Within one command, the first by name goes."""
    running = (command for command in view.sorted(DISRUPTIONS) if command.is_running)
    commands = {ref.uid: command.name for command in running for ref in command.nodes}
    for other in view.sorted(NODES):
        command = commands.get(other.uid)
        is_first = command and (command != commands.get(node.uid) or other.name < node.name)
        if other.name != node.name and (other.is_deleting or is_first):
            yield other


def _describe_shortage(view: View, node: Node, local: LocalVolume, moment: Moment) -> str:
    """Say how many replicas serve, if one is missing whose data is not on this node."""
    for uid in sorted(_get_owners(local)):
        serving, desired = _count_replicas(view, uid, local)
        own = _list_replicas(view, [node], uid)
        if serving.isdisjoint(own):
            # Replicas that are down on several overdue nodes must not wait for each other.
            overdue = (n for n in view.sorted(NODES) if max_wait.is_over(view, n, moment.wall))
            own = _list_replicas(view, overdue, uid)
        if len(serving | own) < desired:
            return f"has {len(serving)} of {desired} replicas serving"
    return ""


def _get_owners(local: LocalVolume) -> set[str]:
    owners = (local.stateful_set, *(pod.metadata.controller for pod in local.pods))
    return {owner.uid for owner in owners if owner}


def _list_replicas(view: View, nodes: Iterable[Node], uid: str) -> set[str]:
    """Name the owner's pods that have their data on these nodes, including missing ones."""
    volumes = (local for node in nodes for local in local_volumes.list_on_node(view, node))
    replicas = set[str]()
    for local in (local for local in volumes if uid in _get_owners(local)):
        replicas.update(pod.name for pod in local.pods)
        if local.stateful_set:
            replicas.add(f"{local.stateful_set.name}-{local.claim.name.rpartition('-')[2]}")
    return replicas


def _count_replicas(view: View, uid: str, local: LocalVolume) -> tuple[set[str], int]:
    owned = [pod for pod in view.pods_owned_by(uid) if not pod.is_terminal]
    owner = local.stateful_set or get_owner(view, local.pods[0])
    replicas = getattr(owner and owner.spec, "replicas", None)
    serving = {p.name for p in owned if p.is_ready and not p.is_deleting and view.node(p.node_name)}
    return serving, len(owned) if replicas is None else replicas
