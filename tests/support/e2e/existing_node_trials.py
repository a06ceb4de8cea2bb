"""Builds a kube-scheduler trial from the engine's placements on existing nodes, and compares.

For each pod in order, the feasible nodes are compared, not only the final placement. kube-scheduler
must accept every node that the reference scheduler accepts, and others only where a known
difference applies.

A starting node is shown to kube-scheduler without its temporary taints. Missing DaemonSet pods are
created after all other placements, and must fit the reserved capacity.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import msgspec

from tests.conformance.kube_scheduler.known_differences import KnownDifference
from tests.support.conformance import decoding
from tests.support.e2e import hollow_cluster
from tests.support.e2e.scheduler_harness import Prediction, PredictionResult, SchedulingCase
from unmoor.engine import solver
from unmoor.engine.cluster_state import ClusterState, StateNode
from unmoor.engine.pods.pod_info import PodInfo, build_pod_info, max_relaxation
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling import filters, reference
from unmoor.engine.scheduling.nodes import ExistingNode
from unmoor.engine.scheduling.topology import build_topology
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model import resources
from unmoor.model.core.meta import JSON, Key
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.model.state.snapshot import View
from unmoor.sim.clusters import daemonsets

type Objects = Sequence[JSON]
UNCLAIMED = ("node.cloudprovider.kubernetes.io/uninitialized", "NoSchedule")
EPHEMERAL_TAINTS = frozenset(
    (
        UNCLAIMED,
        ("node.kubernetes.io/not-ready", "NoSchedule"),
        ("node.kubernetes.io/unreachable", "NoSchedule"),
    )
)
"""Key and effect of the taints that Kubernetes removes when a node is ready."""


def unchanged(objects: Objects) -> Objects:
    """Inject no bug."""
    return objects


@dataclass(frozen=True)
class PodCheck:
    """One pod's expected outcome. ``feasible``: the nodes that the reference accepts.

    ``excused``: the nodes that it rejects because of a known difference.
    """

    nomination: Prediction
    feasible: frozenset[str]
    excused: dict[str, KnownDifference] = field(default_factory=dict)


def build_trial(
    objects: Objects, mutate: Callable[[Objects], Objects] = unchanged
) -> tuple[SchedulingCase, list[PodCheck]]:
    """Solve for the pending pods, and return the trial and a check per pod.

    ``mutate`` alters the cluster for the engine only, to test that a bug would be detected.
    """
    view = decoding.build_view(mutate(objects))
    state = _existing_nodes_only(build_cluster_state(view, ()))
    pending = {pod.key: pod for pod in view.sorted(PODS) if _is_pending(pod)}
    plan = solver.solve(state, pending.values())
    bodies = {
        (body["metadata"]["namespace"], body["metadata"]["name"]): body
        for body in objects
        if body["kind"] == PODS.kind
    }
    checks = list(_build_checks(state, pending, bodies, plan))
    daemon_checks = [
        PodCheck(nomination, frozenset((nomination.node or "",)))
        for nomination in missing_daemon_pods(objects, state.view, state.nodes)
    ]
    checks[len(plan.placements) : len(plan.placements)] = daemon_checks
    return SchedulingCase(
        list(visible_objects(objects)), [check.nomination for check in checks]
    ), checks


def find_differences(
    checks: Iterable[PodCheck], outcomes: Iterable[PredictionResult]
) -> Iterator[str]:
    """Describe each disagreement with kube-scheduler."""
    by_pod = {entry.pod: entry for entry in outcomes}
    for check in checks:
        outcome = by_pod[hollow_cluster.key(check.nomination.pod)]
        if not outcome.is_correct:
            yield str(outcome)
        if check.nomination.stricter_rule is not None:
            continue  # An earlier excused pod may have been bound.
        if only_engine := sorted(check.feasible - outcome.feasible):
            yield f"{outcome.pod}: only the engine accepts {only_engine}: {outcome.message}"
        if only_scheduler := sorted(outcome.feasible - check.feasible - check.excused.keys()):
            yield (
                f"{outcome.pod}: only kube-scheduler accepts {only_scheduler}, and no rule excuses "
                "it"
            )


# The engine's placements


def _is_pending(pod: Pod) -> bool:
    return not pod.node_name and not pod.is_terminal and not pod.is_deleting


def _existing_nodes_only(state: ClusterState) -> ClusterState:
    state_nodes = tuple(state_node for state_node in state.nodes if state_node.is_node)
    return msgspec.structs.replace(state, nodes=state_nodes, in_flight=(), templates=())


def _build_checks(
    state: ClusterState,
    pending: Mapping[Key, Pod],
    bodies: Mapping[Key, JSON],
    plan: SchedulingResult,
) -> Iterator[PodCheck]:
    """Yield the placed pods in order, then the unschedulable ones."""
    node_infos = [ExistingNode(state_node, state.view) for state_node in state.nodes]
    for key in (*plan.placements, *plan.unschedulable):
        node = plan.placements.get(key)
        pod_info = _required_info(pending[key], state.view)
        by_node = dict(_filter_nodes(pod_info, node_infos, state.view))
        feasible = frozenset(name for name, failures in by_node.items() if not failures)
        rules = {
            node_info.name: _known_difference(pod_info, node_info, by_node[node_info.name])
            for node_info in node_infos
        }
        excused = {name: rule for name, rule in rules.items() if rule is not None}
        excuse = next(iter(excused.values()), None) if node is None else None
        yield PodCheck(Prediction(bodies[key], node, excuse), feasible, excused)
        for node_info in node_infos:
            if node_info.name == node:
                node_info.add_pod(pod_info)


def _required_info(pod: Pod, view: View) -> PodInfo:
    """Return the PodInfo with all preferences dropped."""
    return build_pod_info(
        pod, view, max_relaxation(pod, has_soft_taints=True), has_soft_taints=True
    )


def _filter_nodes(
    pod_info: PodInfo, node_infos: Sequence[ExistingNode], view: View
) -> Iterator[tuple[str, tuple[FilterFailure, ...]]]:
    topology = build_topology(pod_info, view, node_infos, {})
    pod_failures = filters.prefilter_pod(pod_info)
    for node_info in node_infos:
        yield (
            node_info.name,
            (*pod_failures, *reference.filter_existing_node(pod_info, topology, node_info)),
        )


def _known_difference(
    pod_info: PodInfo, node_info: ExistingNode, failures: tuple[FilterFailure, ...]
) -> KnownDifference | None:
    """Return the known difference that explains the rejection, if it is the only cause."""
    if {failure.constraint for failure in failures} != {Constraint.RESOURCES}:
        return None
    if any(amount < 0 for amount in node_info.free.values()):
        return KnownDifference.OVERCOMMITTED
    with_reserved = resources.add(node_info.free, node_info.state_node.daemon_reserved)
    return (
        None
        if filters.filter_resources(pod_info.requests, with_reserved)
        else KnownDifference.DAEMONS
    )


def missing_daemon_pods(
    objects: Objects, view: View, state_nodes: Iterable[StateNode]
) -> Iterator[Prediction]:
    """Nominate the missing DaemonSet pods on each node that is not overcommitted."""
    owners = [body for body in objects if body["kind"] == "DaemonSet"]
    existing = {hollow_cluster.key(body) for body in objects if body["kind"] == PODS.kind}
    for state_node in state_nodes:
        is_full = any(amount < 0 for amount in ExistingNode(state_node, view).free.values())
        for _, body in (daemonsets.build_pod(owner, state_node.name) for owner in owners):
            pod = decoding.read_pod(body)
            pod_info = _required_info(pod, view)
            if (
                hollow_cluster.key(body) not in existing
                and not is_full
                and not filters.filter_node(pod_info, state_node)
            ):
                spec = {field: body["spec"][field] for field in body["spec"] if field != "nodeName"}
                yield Prediction({**body, "spec": spec}, state_node.name)


# The cluster as kube-scheduler sees it


def visible_objects(objects: Objects, removed: Collection[str] = ()) -> Iterator[JSON]:
    """Yield the objects without pending pods and removed nodes.

    Only API objects are used, since the engine's view of a node is under test.
    """
    nodes = {_name(body) for body in objects if body["kind"] == "Node" and not _is_unclaimed(body)}
    nodes -= {*removed}
    starting = {
        body["status"]["providerID"]: body["spec"].get("startupTaints", [])
        for body in objects
        if body["kind"] == "Machine" and body.get("status", {}).get("providerID")
    }
    for body in objects:
        match body["kind"]:
            case "Node":
                if _name(body) in nodes:
                    startup_taints = starting.get(body["spec"].get("providerID", ""), [])
                    yield _without_temporary_taints(body, startup_taints)
            case "Pod":
                if body["spec"].get("nodeName") in nodes:
                    yield body
            case "ReplicaSet" | "StatefulSet":
                pass  # kube-scheduler would apply default spreading to their pods.
            case _:
                yield body


def _is_unclaimed(node: JSON) -> bool:
    """The node has no provider ID yet, so the engine places nothing on it."""
    taints = map(_identity, node["spec"].get("taints", []))
    return not node["spec"].get("providerID") and UNCLAIMED in taints


def _name(body: JSON) -> str:
    name: str = body["metadata"]["name"]
    return name


def _without_temporary_taints(node: JSON, starting: Sequence[JSON]) -> JSON:
    """Drop ephemeral taints, and the Machine's startup taints until the node is initialized."""
    is_up = node["metadata"]["labels"].get("karpenter.sh/initialized") == "true"
    taints = node["spec"].get("taints", [])
    temporary = {*EPHEMERAL_TAINTS, *([] if is_up else map(_identity, starting))}
    remaining = [taint for taint in taints if _identity(taint) not in temporary]
    return node if remaining == taints else {**node, "spec": {**node["spec"], "taints": remaining}}


def _identity(taint: JSON) -> tuple[str, str]:
    return taint["key"], taint["effect"]
