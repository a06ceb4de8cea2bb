"""Names the pod and the constraint that keep a node, for verdicts and events.

The messages omit how much of a resource is missing. That changes with every pod that starts, and
each new message would be a new event.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.results import SchedulingResult
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names, join_limited, pluralize
from unmoor.model.message import Message, mentions
from unmoor.policy.context.buffer_placement import list_stranded_buffers
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.context.work import EXPLANATION_COST
from unmoor.policy.cost import buffer_room
from unmoor.policy.cost.removal import reject_unschedulable
from unmoor.policy.provisioning.buffers import list_buffer_names
from unmoor.policy.types import RemovalRejection
from unmoor.steps.verdict import Reason
lazy from unmoor.engine.removal.refusals import Refusals
lazy from unmoor.engine.removal.single_nodes import NO_DESTINATION, BlockingPod

_KEPT_REASONS = frozenset({Reason.LOW_SAVINGS_OR_COOLDOWN, Reason.NODE_POOL_CONSTRAINT})
"""These reasons have their own remedy, so a CapacityBuffer is only added to their message."""


def list_stranded_pods(plan: SchedulingResult) -> list[Key]:
    """Return the unschedulable pods, or if there are none, the pods that need a new node."""
    return list(plan.unschedulable) or [
        pod for node_claim in plan.node_claims for pod in node_claim.pods
    ]


def find_pods(simulation: SchedulingSimulation, node: str, keys: Iterable[Key]) -> list[Pod]:
    """Return those of these pods that have to leave the node."""
    pods = {pod.key: pod for pod in simulation.get_displaced_pods(node)}
    return [pods[key] for key in keys if key in pods]


def reject_blocking_pod(
    ctx: DisruptionContext, node: str, blocking: BlockingPod
) -> RemovalRejection:
    """Explain why a pod that ``find_unremovable`` reported fits on no new or existing node."""
    simulation = ctx.required_simulation
    [pod] = find_pods(simulation, node, [blocking.pod])
    cause = str(blocking.failure)
    if blocking.failure is NO_DESTINATION:
        failures = simulation.explain_launch(pod) if ctx.work.can_explain else ()
        cause = join_limited(map(str, failures), "; ") or blocking.failure.message
    rejection = reject_unschedulable(Message(f"pod {'/'.join(pod.key)}: {cause}"))
    return _add_refusals(ctx, node, [pod], rejection)


def add_cause(ctx: DisruptionContext, node: str, rejection: RemovalRejection) -> RemovalRejection:
    """If the node's pods do not all fit on other nodes, add the reason to the rejection."""
    simulation = ctx.required_simulation
    outcome = simulation.simulate_removal([node])
    if simulation.virtual_pods and not outcome.fits_existing_nodes:
        stranded = list_stranded_buffers(outcome)
        bare = simulation.without_buffers().simulate_removal([node])
        if bare.is_feasible and not (bare.node_claims and outcome.is_feasible):
            held = (pod.key for pods in simulation.virtual_pods.values() for pod in pods)
            cause = buffer_room.reject(stranded or list_buffer_names(held))
            if rejection.reason not in _KEPT_REASONS:
                return cause
            return rejection.with_note(cause.message)
        if stranded:
            note = f"it also holds room for CapacityBuffer {format_names(stranded)}"
            rejection = rejection.with_note(note)
    keys = list_stranded_pods(outcome)
    return _add_refusals(ctx, node, find_pods(simulation, node, keys), rejection)


def _add_refusals(
    ctx: DisruptionContext, node: str, pods: list[Pod], rejection: RemovalRejection
) -> RemovalRejection:
    if not pods:
        return rejection
    rejection = _add_pool_problem(ctx, node, rejection)
    if not ctx.work.can_explain:
        return refer_to_explain(node, rejection)
    ctx.work.charge_explanation(EXPLANATION_COST)
    refusals = ctx.required_simulation.find_refusals(node, pods[0])
    if refusals is None:
        return rejection
    more = (
        f", and {pluralize(len(pods) - 1, 'more pod')} cannot move either" if len(pods) > 1 else ""
    )
    constraints = {str(f.constraint) for failures in refusals.closest[:1] for f in failures}
    return replace(
        rejection.with_note(describe_refusals(refusals) + more),
        evidence=rejection.evidence | {"constraints": ", ".join(sorted(constraints))},
    )


def _add_pool_problem(
    ctx: DisruptionContext, name: str, rejection: RemovalRejection
) -> RemovalRejection:
    """A pod may report only its topology spread, when the cause is a pool without new nodes."""
    if rejection.reason is not Reason.PODS_UNSCHEDULABLE or not (node := ctx.view.node(name)):
        return rejection
    template = ctx.required_simulation.get_template(node.node_pool_name)
    if template is None or template.is_config_valid:
        return rejection
    is_named = mentions(rejection.message, str(ctx.view.pool_ref(template.node_pool)))
    return rejection if is_named else rejection.with_note(template.problem)


def refer_to_explain(node: str, rejection: RemovalRejection) -> RemovalRejection:
    hint = f"unmoor explain node/{node} shows why other nodes refuse its pods"
    return rejection.with_note(hint)


def describe_refusals(refusals: Refusals) -> str:
    """Return a message that names the nodes that almost fit the pod, and why each does not."""
    pod = "/".join(refusals.pod)
    if not refusals.closest:
        return f"there is no other node for pod {pod}"
    nodes = (
        f"{failures[0].destination}: {join_limited(map(_describe_failure, failures))}"
        for failures in refusals.closest
    )
    when = " once the node's other pods have moved" if refusals.is_after_moves else ""
    return f"pod {pod} fits on no other node{when} ({join_limited(nodes, '; ')})"


def _describe_failure(failure: FilterFailure) -> str:
    if failure.constraint is Constraint.RESOURCES:
        return f"insufficient {failure.subject}"
    return str(replace(failure, subject="") if failure.subject == failure.destination else failure)
