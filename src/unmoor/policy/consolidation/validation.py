"""Checks a consolidation command on fresh state, with the ``verify`` that found it."""

from collections.abc import Sequence

from unmoor.drain.recovery.displaced_pods import list_present
from unmoor.engine.results import NewNodeClaim
from unmoor.model.disruption import Disruption, DisruptionPhase, ReplacementSpec
from unmoor.model.formatting import format_usd_per_h, pluralize
from unmoor.model.requirement import RequirementError, Requirements
from unmoor.policy.consolidation import partial_drains
from unmoor.policy.consolidation.evaluation import verify
from unmoor.policy.consolidation.node_sets import has_fixed_order
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.consolidation.verdicts import to_event_verdict
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import is_reschedulable
from unmoor.policy.cost import committed_capacity, estimated_prices
from unmoor.policy.cost.removal import Removal, get_total_price
from unmoor.policy.provisioning import reservations
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Method, Reason, Verdict

NOT_STARTED = frozenset({DisruptionPhase.PENDING, DisruptionPhase.OBSERVED})
"""The phases in which a command has launched nothing."""


def check_repack(ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]) -> str:
    """Return why a repack must not begin, or ""."""
    try:
        replacements = [_to_node_claim(spec) for spec in command.replacements]
    except RequirementError as error:
        return f"a replacement has invalid requirements: {error}"
    suggestion = Suggestion(
        nodes,
        is_repack=True,
        replacements=replacements,
        partly_drained=partial_drains.to_candidates(ctx.view, command.partial_drains),
        is_cost_driven=command.spec.method == Method.CONSOLIDATION,
        is_chosen=True,
    )
    result = _check_room_needed(ctx, command, nodes) or verify(ctx, suggestion)
    return "" if isinstance(result, Removal) else result.message


def _check_room_needed(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> RemovalRejection | None:
    """Reject a command that would make room for pods that are gone, or whose node is excluded.

    Once a listed pod has left, a cancellation could waste its eviction.
    """
    records = command.partial_drains
    running = sum(not pod.is_deleting for pod in list_present(ctx.view, records))
    if not records or running < sum(len(record.pods) for record in records):
        return None
    moving = {"/".join(pod.key) for c in nodes for pod in c.pods if not pod.is_deleting}
    idle = [r.node.name for r in records if r.room_for and moving.isdisjoint(r.room_for)]
    # Launched replacements are given up only if no partial drain has a purpose any more.
    if idle and (command.phase in NOT_STARTED or len(idle) == len(records)):
        message = f"the pods for which it would make room on node {idle[0]} no longer have to move"
        return RemovalRejection(Reason.VALIDATION_FAILED, message)
    return None


def _to_node_claim(spec: ReplacementSpec) -> NewNodeClaim:
    return NewNodeClaim(
        name=spec.name,
        node_pool=spec.node_pool,
        requirements=Requirements.from_api(spec.requirements),
        instance_types=spec.instance_types,
        requests={},
        pods=(),
    )


def validate(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> Verdict | None:
    """Return why a command is no longer valid, or None if it is."""
    if ctx.simulation is None:
        return None
    if command.phase not in NOT_STARTED:
        return _validate_launched(ctx, command, nodes)
    if command.is_for_empty_nodes and (occupied := _check_still_empty(nodes)):
        return occupied
    if command.partial_drains or (command.is_repack and not command.spec.replacements):
        failure = RemovalRejection(Reason.VALIDATION_FAILED, check_repack(ctx, command, nodes))
        return to_event_verdict(nodes[0], failure) if failure.message else None
    suggestion = Suggestion(
        nodes,
        may_launch=bool(command.spec.replacements),
        is_chosen=True,
        may_repeat_type=not any(has_fixed_order(ctx, candidate) for candidate in nodes),
    )
    removal = verify(estimated_prices.restrict(ctx), suggestion)
    if not isinstance(removal, Removal):
        return to_event_verdict(nodes[0], removal)
    if (needed := len(removal.plan.node_claims)) != len(command.spec.replacements):
        message = f"its pods would need {pluralize(needed, 'new node')}"
        return to_event_verdict(nodes[0], RemovalRejection(Reason.VALIDATION_FAILED, message))
    cheaper_types = {
        name for node_claim in removal.plan.node_claims for name in node_claim.instance_types
    }
    for name in (
        name for node_claim in command.spec.replacements for name in node_claim.instance_types
    ):
        if name not in cheaper_types:
            message = f"its replacement may launch as {name}, which is no longer cheaper"
            return to_event_verdict(nodes[0], RemovalRejection(Reason.NOT_CHEAPER, message))
    return _validate_bill(ctx, command, nodes)


def _check_still_empty(nodes: Sequence[Candidate]) -> Verdict | None:
    """Such a command counts against the budgets for empty nodes, so it must not move a pod."""
    for candidate in nodes:
        if pod := next(filter(is_reschedulable, candidate.pods), None):
            message = f"it is no longer empty, since pod {'/'.join(pod.key)} has arrived"
            return to_event_verdict(candidate, RemovalRejection(Reason.VALIDATION_FAILED, message))
    return None


def _validate_launched(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> Verdict | None:
    suggestion = Suggestion(
        nodes,
        may_launch=False,
        is_chosen=True,
        is_launched=True,
        is_repack=command.is_repack,
        partly_drained=partial_drains.to_candidates(ctx.view, command.partial_drains),
    )
    result = _check_room_needed(ctx, command, nodes) or verify(ctx, suggestion)
    if not (isinstance(result, Removal) or command.is_repack):
        # Greedy packing may miss the original solution now that the replacement is an existing
        # node, so retry with the placements that the command recorded.
        recorded = reservations.get_recorded_placements(ctx.view, command)
        result = verify(
            ctx.with_simulation(ctx.required_simulation.with_nominations(recorded)), suggestion
        )
    return None if isinstance(result, Removal) else to_event_verdict(nodes[0], result)


def _validate_bill(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> Verdict | None:
    rejection = committed_capacity.check_bill(ctx, command, nodes) if nodes else None
    return to_event_verdict(nodes[0], rejection) if rejection else None


def validate_savings(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> Verdict | None:
    """Return a verdict if the replacements cost more than the nodes left in the command."""
    simulation = ctx.required_simulation
    price = get_total_price(nodes, simulation)
    node_claims = (ctx.view.node_claim(node_claim.name) for node_claim in command.spec.replacements)
    prices = [simulation.get_price(m.metadata.labels) for m in node_claims if m is not None]
    costs = sum(amount or 0.0 for amount in prices)
    is_known = None not in prices
    if price is not None and is_known and ctx.bill is not None:
        return _validate_bill(ctx, command, nodes)
    if price is not None and is_known and price > costs:
        return None
    only = "only " if command.status.excluded else ""
    message = (
        f"{only}{len(nodes)} of its {pluralize(len(command.spec.nodes), 'node')} would be removed, "
        f"saving {format_usd_per_h(price)}"
    )
    detail = f"the replacements cost {format_usd_per_h(costs if is_known else None)}"
    return to_event_verdict(nodes[0], RemovalRejection(Reason.NOT_CHEAPER, message, detail=detail))
