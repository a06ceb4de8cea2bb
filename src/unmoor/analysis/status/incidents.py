"""Finds what is wrong with nodes, drains and workloads in any pool, whatever has caused it.

The summary of each problem can stand alone as the headline. Remedies come from the modules that
the other reports use.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from unmoor.analysis.diagnosis import eviction, outage
from unmoor.analysis.diagnosis.failure import RolloutFailure
from unmoor.analysis.node_holds import NodeHolds
from unmoor.analysis.status.schema import SetupProblem
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names
from unmoor.model.kinds import PODS, REPLICA_SETS
from unmoor.model.message import Message, join_clauses
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drain import stuck_instances
from unmoor.policy.pod_moves import (
    deployments,
    surge,
    surge_failure,
    workload_health,
)
from unmoor.policy.pod_moves.workload_health import MIN_FAILING_S, Workload
from unmoor.policy.verdict import Reason

LOST_NODE, WORKLOAD = "lost-node", "workload"
_ORDER = ("zone", LOST_NODE, "rollout", "surge", "drain", "node", "termination", WORKLOAD)
"""A kind comes before those that it can cause."""


def find_node_incidents(ctx: DisruptionContext) -> list[tuple[Node, SetupProblem]]:
    """Return the nodes that are down or do not drain, those with the most stuck pods first."""
    nodes = ctx.view.present_nodes()
    found = [(n, p) for n in nodes for p in (_check_outage(ctx, n), _check_drain(ctx, n)) if p]
    return sorted(found, key=lambda pair: -len(_list_stuck_pods(ctx, pair[0])))


def list_incidents(
    ctx: DisruptionContext,
    of_nodes: Sequence[tuple[Node, SetupProblem]],
    failures: Mapping[str, RolloutFailure],
    held: Iterable[NodeHolds],
) -> list[SetupProblem]:
    """Return the results of ``find_node_incidents`` and all others, the most urgent first."""
    view, moment = ctx.view, ctx.moment
    found = [*dict.fromkeys(problem for _, problem in of_nodes)]
    zones = (zone for zone in ctx.outages.values() if not (zone.is_recovering or zone.is_recorded))
    found += (SetupProblem("zone", zone.cause, zone.remedy) for zone in zones)
    for name, failure in failures.items():
        cause = f"the rollout of pool {name} is {failure.state}: {failure.cause}"
        found.append(SetupProblem("rollout", cause, failure.remedy))
    for name, evidence in workload_health.StuckNodes(view, moment).find_all().items():
        cause = f"node {name} is Ready, but {evidence}"
        found.append(SetupProblem("node", cause, workload_health.STUCK_NODE_REMEDY))
    instances = (*stuck_instances.find_stuck(view, moment), *stuck_instances.find_recorded(view))
    found += (SetupProblem("termination", stuck.cause, stuck.remedy) for _, stuck in instances)
    found += (*_check_surges(view, moment, held), *_check_workloads(view, moment))
    return sorted(found, key=lambda problem: _ORDER.index(problem.kind))


def _list_workload_pods(view: View, node: Node) -> list[Pod]:
    return [p for p in view.pods_on(node.name) if not (p.is_terminal or p.is_daemon_or_static)]


def _list_stuck_pods(ctx: DisruptionContext, node: Node) -> list[str]:
    """A StatefulSet's pod comes first, since it is not replaced while it exists."""
    deleted = (pod for pod in _list_workload_pods(ctx.view, node) if pod.is_deleting)
    stuck = [pod for pod in deleted if node.is_unreachable or pod.is_stuck(ctx.moment.wall, 0)]
    stuck.sort(key=lambda pod: all(o.kind != "StatefulSet" for o in pod.metadata.owner_references))
    return ["/".join(pod.key) for pod in stuck]


def _check_outage(ctx: DisruptionContext, node: Node) -> SetupProblem | None:
    view, state = ctx.view, outage.get_outage_state(node)
    if state is None or state.outcome == outage.SHUTTING_DOWN.outcome:
        return None
    pods, is_lost = _list_workload_pods(view, node), state.outcome == outage.UNREACHABLE.outcome
    is_new = ctx.moment.is_recent(node.metadata.creation_timestamp, MIN_FAILING_S)
    if not pods and (node.is_deleting or (is_new and not is_lost)):
        return None  # Every node is NotReady at its start and at its end.
    cause = f"node {node.name} {state.description}"
    if stuck := _list_stuck_pods(ctx, node):
        subject = f"pods {format_names(stuck)} are" if stuck[1:] else f"pod {stuck[0]} is"
        cause += f": {subject} stuck in Terminating"
    summary = cause
    workloads = {workload_health.get_workload(view, p) for p in pods if not p.runs_to_completion}
    if down := sorted(str(w) for w in workloads if w and _is_down(view, w)):
        cause += "; " if stuck else ": "
        cause += f"{format_names(down)} {'have' if down[1:] else 'has'} no ready pod"
    remedy = outage.describe_remedy(view, node, state)
    kind = LOST_NODE if is_lost and pods else "node"
    return SetupProblem(kind, cause, remedy, summary=summary if stuck else cause)


def _check_drain(ctx: DisruptionContext, node: Node) -> SetupProblem | None:
    if (gate := eviction.find_drain_blocker(ctx, node)) is None:
        command = ctx.view.disruption(node.disruption) if node.disruption else None
        if not (command and command.is_running and command.stall):
            return None
        cause = f"disruption {command.name} is stalled: {command.stall.message}"
        return SetupProblem("drain", cause, f"see unmoor explain disruption/{command.name}")
    lead_in = f"the drain of node {node.name} is stuck: "
    end = f"the wait ends by {rfc3339(gate.until)}" if gate.until else None
    remedy = gate.remedy or f"see unmoor explain node/{node.name}"
    cause = lead_in + join_clauses(gate.message, end)
    return SetupProblem("drain", cause, remedy, summary=lead_in + gate.summary)


def _check_surges(view: View, moment: Moment, held: Iterable[NodeHolds]) -> Iterator[SetupProblem]:
    """Report each workload once, and already long before its surge times out."""
    holds = (hold for found in held for hold in found.holds if hold.reason is Reason.SURGE_FAILED)
    causes = {hold.remedy: Message(hold.cause, detail=hold.detail) for hold in holds}
    nodes = (node for node in view.present_nodes() if node.disruption)
    for pod in (pod for node in nodes for pod in surge.list_released(view, node.name)):
        if cause := surge_failure.describe_problem(view, pod, moment):
            causes[surge_failure.describe_remedy(view, pod)] = Message(cause)
    return (
        SetupProblem("surge", str(found), remedy, summary=found.cause)
        for remedy, found in causes.items()
    )


def _is_down(view: View, workload: Workload) -> bool:
    return workload.replicas != 0 and not workload.count_serving(view)


def _check_workloads(view: View, moment: Moment) -> Iterator[SetupProblem]:
    """Yield the workloads that have no ready pod, unless they are only starting."""
    pods = view.all(PODS).values()
    # During a surge, the old pod serves although it has left its ReplicaSet.
    owners = (deployments.get_deployment(view, p) for p in pods if p.is_released and p.is_ready)
    surging = {deployment.key for deployment in owners if deployment}
    found: dict[Workload, tuple[str, str]] = {}
    for pod in sorted((p for p in pods if p.is_deleting or not p.is_ready), key=lambda p: p.key):
        if pod.is_terminal or pod.runs_to_completion or view.get_failed_node(pod.node_name):
            continue  # A node that is down is reported with its workloads.
        workload = workload_health.get_workload(view, pod)
        if workload and workload not in found and (failure := _diagnose_pod(view, pod, moment)):
            found[workload] = failure
    for replica_set in view.sorted(REPLICA_SETS):
        parent, (namespace, name) = replica_set.metadata.controller, replica_set.key
        if parent and (refusal := workload_health.describe_refusal(view, replica_set)):
            remedy = f"fix the error that `kubectl describe -n {namespace} rs/{name}` shows"
            found[workload_health.merge_revisions(view, namespace, parent)] = refusal, remedy
    for workload, (cause, remedy) in found.items():
        if _is_down(view, workload) and (workload.namespace, workload.name) not in surging:
            yield SetupProblem(WORKLOAD, f"{workload} has no ready pod: {cause}", remedy)


def _diagnose_pod(view: View, pod: Pod, moment: Moment) -> tuple[str, str] | None:
    """Return the cause and the remedy, unless the pod may still become ready by itself."""
    name, describe = "/".join(pod.key), f"`kubectl describe -n {pod.namespace} pod/{pod.name}`"
    if pod.is_deleting:
        failure = f"pod {name} is stuck in Terminating", "check its finalizers and its kubelet"
        return failure if pod.is_stuck(moment.wall, MIN_FAILING_S) else None
    if not pod.node_name:
        scheduled = find_condition(pod.status.conditions, "PodScheduled")
        is_late = moment.since_s(pod.created_at) >= MIN_FAILING_S
        failure = f"pod {name} is unschedulable", f"see unmoor explain pod/{name}"
        return failure if is_late and scheduled and scheduled.reason == "Unschedulable" else None
    if workload_health.has_new_error(pod, moment):
        return None
    limit_s = workload_health.get_start_limit_s(view, pod)
    cause = workload_health.describe_failure(pod, limit_s, moment)
    return (cause, f"fix the error that {describe} shows") if cause else None
