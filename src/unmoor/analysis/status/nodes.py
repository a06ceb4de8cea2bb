"""Finds the nodes that are down or cannot start pods, and the removals that are stuck.

Causes and remedies come from the modules that the other reports use.

The drain of a deleted node counts as stuck at once if an annotation or a PDB that needs all its
pods blocks it, and otherwise after 10 minutes. A command's drain, and a PDB whose ``minAvailable``
is a number, get 30 seconds first.
"""

from collections.abc import Iterable, Iterator

from unmoor.analysis.diagnosis import eviction, outage, workloads
from unmoor.analysis.status.schema import ProblemKind, SetupProblem, build_problem
from unmoor.drain.evictions.events import STALLED_S
from unmoor.drain.surges import surge, surge_failure
from unmoor.drain.workloads import deployments, workload_health
from unmoor.drain.workloads.workload_health import MIN_FAILING_S
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names, join_limited
from unmoor.model.kinds import NODE_CLAIMS, object_ref
from unmoor.model.message import Message, join_clauses
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy import stuck_instances
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.node_holds import NodeHolds
from unmoor.policy.shutdown.non_graceful import get_lost_node_status
from unmoor.steps.verdict import Reason


def find_outages(ctx: DisruptionContext) -> list[tuple[Node, SetupProblem]]:
    checked = ((node, _check_outage(ctx, node)) for node in ctx.view.present_nodes())
    return [(node, problem) for node, problem in checked if problem]


def find_broken_nodes(ctx: DisruptionContext) -> dict[str, str]:
    """Name, for each pool that has one, the most urgent node that is down or does not drain."""
    return {node.node_pool_name: node.name for node, _ in reversed(ctx.get_cached(_check_nodes))}


def _check_nodes(ctx: DisruptionContext) -> list[tuple[Node, SetupProblem]]:
    """Return the nodes that are down or do not drain, those with the most stuck pods first."""
    drains = ((node, _check_drain(ctx, node)) for node in ctx.view.present_nodes())
    found = [*ctx.get_cached(find_outages), *((node, p) for node, p in drains if p)]
    return sorted(found, key=lambda pair: -len(_list_stuck_pods(ctx, pair[0])))


def list_problems(ctx: DisruptionContext, held: Iterable[NodeHolds]) -> list[SetupProblem]:
    view, moment = ctx.view, ctx.moment
    found = [*dict.fromkeys(problem for _, problem in ctx.get_cached(_check_nodes))]
    zones = (zone for zone in ctx.outages.values() if not (zone.is_recovering or zone.is_recorded))
    found += (SetupProblem(ProblemKind.ZONE, zone.cause, zone.remedy) for zone in zones)
    for name, evidence in workload_health.StuckNodes(view, moment).find_all().items():
        cause = Message(f"node {name} is Ready, but {evidence}", workload_health.STUCK_NODE_REMEDY)
        found.append(build_problem(ProblemKind.NODE, cause, [f"node/{name}"]))
    instances = (*stuck_instances.find_stuck(view, moment), *stuck_instances.find_recorded(view))
    found += (SetupProblem(ProblemKind.TERMINATION, s.cause, s.remedy) for _, s in instances)
    return [*found, *_check_deleted_claims(view, moment), *_check_surges(view, moment, held)]


def _list_workload_pods(view: View, node: Node) -> list[Pod]:
    return [p for p in view.pods_on(node.name) if not (p.is_terminal or p.is_daemon_or_static)]


def _list_stuck_pods(ctx: DisruptionContext, node: Node) -> list[str]:
    """A StatefulSet's pod comes first, since it is not replaced while it exists."""
    deleted = (pod for pod in _list_workload_pods(ctx.view, node) if pod.is_deleting)
    stuck = [pod for pod in deleted if node.is_unreachable or pod.is_stuck(ctx.moment.wall, 0)]
    stuck.sort(key=lambda pod: not workloads.identify_workload(ctx.view, pod).keeps_names)
    return ["/".join(pod.key) for pod in stuck]


def _check_outage(ctx: DisruptionContext, node: Node) -> SetupProblem | None:
    view, state = ctx.view, outage.get_outage_state(node)
    if state is None or state.outcome == outage.SHUTTING_DOWN.outcome:
        return None
    pods, is_lost = _list_workload_pods(view, node), state.outcome == outage.UNREACHABLE.outcome
    detached = _list_unprotected_volumes(ctx, node) if is_lost else []
    is_new = ctx.moment.is_recent(node.metadata.creation_timestamp, MIN_FAILING_S)
    # A node that never starts is a failed launch.
    is_starting = is_new or (not node.is_initialized and view.node_claim_for_node(node))
    if not (pods or detached) and (node.is_deleting or (is_starting and not is_lost)):
        return None  # Every node is NotReady at its start and at its end.
    effects = []
    if detached:
        effects.append(
            f"volume {format_names(detached)} will be force detached within 6 minutes, which can "
            "corrupt data if the machine still runs"
        )
    if stuck := _list_stuck_pods(ctx, node):
        subject = f"pods {format_names(stuck)} are" if stuck[1:] else f"pod {stuck[0]} is"
        effects.append(f"{subject} stuck in Terminating")
    owners = dict.fromkeys(workloads.identify_workload(view, pod) for pod in pods)
    measured = (workloads.measure(view, ctx.moment, w) for w in owners if w.controller_uids)
    if below := sorted(str(readiness) for readiness in measured if readiness.is_below_floor):
        effects.append(format_names(below))
    cause = ": ".join((f"node {node.name} {state.description}", *effects[:1]))
    return build_problem(
        ProblemKind.LOST_NODE if is_lost and (pods or detached) else ProblemKind.NODE,
        Message(cause, outage.describe_remedy(view, node, state), join_clauses(*effects[1:])),
        (f"node/{node.name}", *list_owners(view, view.pods_on(node.name))),
    )


def _list_unprotected_volumes(ctx: DisruptionContext, node: Node) -> list[str]:
    """Name the mounted volumes whose pods were force deleted, although the machine may run."""
    status = get_lost_node_status(ctx.view, node, ctx.moment)
    return [v.name for v in status.volumes if v.is_mounted and not (v.pods or v.is_detaching)]


def list_owners(view: View, pods: Iterable[Pod]) -> Iterator[str]:
    return (workloads.format_ref(workloads.identify_workload(view, pod)) for pod in pods)


def _check_deleted_claims(view: View, moment: Moment) -> Iterator[SetupProblem]:
    """Yield the deleted NodeClaims for which neither a drain nor a termination is under way."""
    for claim in view.sorted(NODE_CLAIMS):
        is_late = moment.since_s(claim.metadata.deletion_timestamp) >= STALLED_S
        nodes = view.nodes_by_provider_id(claim.provider_id)
        if is_late and not (claim.is_gone or any(node.is_deleting for node in nodes)):
            finalizers = join_limited(claim.metadata.finalizers)
            cause = f"the deletion of {claim.display_name} is stuck: its finalizers remain"
            remedy = "check that the controllers of its finalizers are running"
            yield SetupProblem(ProblemKind.TERMINATION, f"{cause} ({finalizers})", remedy)


def _check_drain(ctx: DisruptionContext, node: Node) -> SetupProblem | None:
    if (gate := eviction.find_drain_blocker(ctx, node)) is None:
        command = ctx.view.disruption(node.disruption) if node.disruption else None
        if not (command and command.is_running and command.stall):
            return None
        cause = f"disruption {command.name} is stalled: {command.stall.message}"
        message = Message(cause, f"see unmoor explain disruption/{command.name}")
        return build_problem(ProblemKind.DRAIN, message, (f"node/{n.name}" for n in command.nodes))
    lead_in = f"the drain of node {node.name} is stuck: "
    end = f"the wait ends by {rfc3339(gate.until)}" if gate.until else None
    remedy = gate.remedy or f"see unmoor explain node/{node.name}"
    cause = lead_in + join_clauses(gate.message, end)
    summary, refs = lead_in + gate.summary, (f"node/{node.name}",)
    return SetupProblem(ProblemKind.DRAIN, cause, remedy, summary=summary, objects=refs)


def _check_surges(view: View, moment: Moment, held: Iterable[NodeHolds]) -> Iterator[SetupProblem]:
    """Report each workload once, and already long before its surge times out."""
    by_remedy: dict[str, SetupProblem] = {}
    for hold in (h for found in held for h in found.holds if h.reason is Reason.SURGE_FAILED):
        cause = Message(hold.cause, hold.remedy, hold.detail)
        by_remedy[hold.remedy] = build_problem(ProblemKind.SURGE, cause)
    nodes = (node for node in view.present_nodes() if node.disruption)
    for pod in (pod for node in nodes for pod in surge.list_released(view, node.name)):
        if problem := surge_failure.describe_problem(view, pod, moment):
            cause = Message(problem, surge_failure.describe_remedy(view, pod))
            deployment = deployments.get_deployment(view, pod)
            refs = [str(object_ref(deployment))] if deployment else []
            by_remedy[cause.remedy] = build_problem(ProblemKind.SURGE, cause, refs)
    return iter(by_remedy.values())
