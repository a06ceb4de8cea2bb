"""Validates a command against fresh state before its nodes are deleted.

In every phase, the search's ``evaluate`` decides on a consolidation command. It compares prices
only until replacements are launched. The saving is checked again if nodes were excluded afterwards,
and always for a repack. Other methods compare no prices, so its test of fit (``fit``) is enough.

All pods must fit with the planned number of replacements, or with none once those are ready, and
then the drain must not deadlock.
The workload cooldown is always checked again, since pods that tolerate the cordon can arrive late.
"""

from collections.abc import Container, Sequence
from functools import partial
from math import ceil

from msgspec.structs import replace

from unmoor.drain.deadlines import forced_drain
from unmoor.drain.pdbs import pdb_bypass, pdb_deadlock
from unmoor.drain.recovery.displaced_pods import list_present
from unmoor.engine.results import SchedulingResult
from unmoor.model.core.meta import Key, parse_key
from unmoor.model.disruption import Disruption, ExclusionReason, NodeExclusion
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import object_ref
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import unready_pods
from unmoor.policy.consolidation.fit import Fit, simulate_fit
from unmoor.policy.consolidation.validation import NOT_STARTED, check_repack
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import diagnose, is_reschedulable
from unmoor.policy.cost import buffer_room, cooldown
from unmoor.policy.holds import zonal_shift
from unmoor.policy.methods.registry import get_method, get_method_spec
from unmoor.policy.provisioning import buffers, reservations
from unmoor.policy.replacement import rolling_replacement, unknown_types
from unmoor.policy.rescheduling.prediction import HELD_NODE, Drain, predict_drain
from unmoor.policy.types import Candidate, reject_candidate
from unmoor.steps.verdict import Reason, Verdict


def can_skip_simulation(view: View, command: Disruption, nodes: Sequence[Candidate]) -> bool:
    """Return whether no pod needs rescheduling and no replacement needs revalidation."""
    if not command.spec.replacements and unready_pods.needs_no_room(command.spec.method, nodes):
        return True
    spec = get_method_spec(command)
    may_lose_savings = (
        _may_lose_savings(view, command) and spec is not None and spec.validate_savings is not None
    )
    checks_replacements = bool(command.spec.replacements) and (
        command.phase in NOT_STARTED or may_lose_savings
    )
    has_pods = any(candidate.pods for candidate in nodes)
    return not (checks_replacements or has_pods or buffers.read_buffers(view).pods)


def _may_lose_savings(view: View, command: Disruption) -> bool:
    """With commitments, the saving also depends on which other nodes exist."""
    is_shared = bool(view.settings.commitments and command.replacements)
    return bool(command.status.excluded) or command.is_repack or is_shared


def _count_launches(command: Disruption) -> int:
    """Return how many replacements are still to be launched. The others are nodes of the view."""
    return len(command.spec.replacements) if command.phase in NOT_STARTED else 0


def _simulate(ctx: DisruptionContext, command: Disruption, node_names: Sequence[str]) -> Fit:
    launches = _count_launches(command)
    return simulate_fit(
        ctx.required_simulation,
        node_names,
        launches,
        is_repack=command.is_repack,
        moved_first=list_present(ctx.view, command.partial_drains),
    )


def validate_command(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> Verdict | None:
    """Return why a command is no longer valid, or None. Instance types must be known."""
    if can_skip_simulation(ctx.view, command, nodes):
        return None
    if command.phase in NOT_STARTED and (
        message := zonal_shift.check_replacements(ctx.view, command)
    ):
        return build_cancelled_verdict(command, message)
    if command.is_repack and command.phase in NOT_STARTED:
        message = check_repack(ctx, command, nodes)
        is_valid = not message or find_surplus_replacements(ctx, command, nodes)
        return None if is_valid else build_cancelled_verdict(command, message)
    failure, spec = _validate_by_simulation(ctx, command, nodes), get_method_spec(command)
    if failure and spec and spec.may_use_down_zones and ctx.outages:
        return _validate_by_simulation(ctx.without_outages(), command, nodes)
    return failure


def find_surplus_replacements(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> tuple[str, ...]:
    """Return the replacements without which a repack that has lost nodes is still valid."""
    if not command.status.excluded or not command.is_repack:
        return ()
    remaining = {"/".join(pod.key) for candidate in nodes for pod in candidate.pods}
    shares = {}
    for spec in command.replacements:
        pods = command.spec.moves.get(f"{reservations.NODE_CLAIM_PREFIX}{spec.name}", ())
        shares[spec.name] = len(remaining.intersection(pods)) / len(pods) if pods else 1.0
    # Those that lost most pods are skipped first. One stays, or the command would be a deletion.
    ordered = [name for name in sorted(shares, key=shares.__getitem__)[:-1] if shares[name] < 1]
    # The lost shares of all replacements add up to the most that may be skipped.
    lost = ceil(sum(1 - share for share in shares.values()))
    for count in range(min(lost, len(ordered)), 0, -1)[: ctx.work.count_variants(len(remaining))]:
        status = replace(command.status, skipped=tuple(ordered[:count]))
        if not check_repack(ctx, replace(command, status=status), nodes):
            return status.skipped
    return ()


def _validate_by_simulation(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> Verdict | None:
    node_names, spec = ([candidate.node.name for candidate in nodes], get_method_spec(command))
    if spec and spec.validate and nodes:
        if failure := spec.validate(ctx, command, nodes):
            # If the cause is the fit, it can be put in terms of the command's replacements.
            message = _check_fit(command, _simulate(ctx, command, node_names).plan)
            return build_cancelled_verdict(command, message) if message else failure
    elif message := _validate_fit(ctx, command, nodes):
        return build_cancelled_verdict(command, message)
    if not _count_launches(command) and (message := _check_deadlock(ctx, command, node_names)):
        return build_cancelled_verdict(command, message)
    if spec is None or command.phase in NOT_STARTED:
        return None
    if spec.is_cost_driven and (message := cooldown.describe_repeated_move(ctx, nodes)):
        return build_cancelled_verdict(command, message)
    if spec.validate_savings is None or not _may_lose_savings(ctx.view, command):
        return None  # Replacements that are already launched are not re-evaluated.
    return spec.validate_savings(ctx, command, nodes)


def _validate_fit(ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]) -> str:
    """Return why the pods of a command do not fit, or "", if its method has no check of its own."""
    node_names, spec = ([candidate.node.name for candidate in nodes], get_method_spec(command))
    if command.phase in NOT_STARTED:  # Afterwards, only the real nodes count.
        ctx = unknown_types.for_replacements(ctx, node_names, command.spec.replacements)
    outcome = _simulate(ctx, command, node_names).plan
    message = _check_fit(command, outcome)
    rolling = spec.rolling_method if spec else None
    # The list is empty if all of the command's nodes are already being deleted.
    is_static = bool(nodes) and nodes[0].node_pool.is_static
    if rolling and command.phase in NOT_STARTED and is_static:
        options = rolling_replacement.list_static_outcomes(ctx, rolling, nodes[0])
        is_valid = any(not _check_fit(command, option) for option in options)
        message = "" if is_valid else "its static pool can no longer launch the replacement"
    elif message and rolling:
        alternatives = rolling_replacement.rank_outcomes(ctx, rolling, node_names, outcome)
        message = message if all(_check_fit(command, option) for option in alternatives) else ""
    if message and command.phase not in NOT_STARTED and not command.is_repack:
        # As for consolidation, greedy packing may miss the placements that the command recorded.
        recorded = ctx.required_simulation.with_nominations(
            reservations.get_recorded_placements(ctx.view, command)
        ).simulate_removal(node_names)
        message = "" if recorded.fits_existing_nodes else message
    return message


def _check_deadlock(ctx: DisruptionContext, command: Disruption, node_names: Sequence[str]) -> str:
    method, outcome = command.spec.method, _simulate(ctx, command, node_names).plan
    request = Drain(
        node_names,
        replace(outcome, node_claims=()),
        is_repack=command.is_repack,
        partial_drains=command.partial_drains,
    )
    if (deadlock := predict_drain(ctx, request).deadlock) is None:
        return ""
    held = [deadlock.evidence[HELD_NODE]]
    is_forced = forced_drain.are_all_forced(ctx.view, held, method, ctx.moment.wall)
    return "" if is_forced or ctx.overdue_nodes.issuperset(held) else deadlock.message


def find_nodes_to_exclude(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> tuple[Verdict, ...]:
    """Return verdicts for the nodes to exclude from an invalid command, or () to cancel it.

    Nodes that have gained a pod are tried first, then those with a pod that no longer fits.
    """
    recorded = {key for pods in command.spec.moves.values() for key in map(parse_key, pods)}
    is_complete = len(recorded) == command.spec.moved_pods
    arrived = {p.key for c in nodes for p in c.pods if is_complete and is_reschedulable(p)}
    gained = _reject_nodes_with(command, nodes, arrived - recorded, "arrived after the decision")
    fit = _simulate(ctx, command, [candidate.node.name for candidate in nodes])
    is_launch_due = fit.launches > 0
    keys = set(fit.plan.unschedulable)
    if not is_launch_due:
        keys.update(fit.surplus_pods)
    blocked = _reject_nodes_with(command, nodes, keys, "would now be unschedulable")
    alone = gained[: ctx.work.count_variants(command.spec.moved_pods)]
    options = (*((verdict,) for verdict in alone), gained, blocked)
    for verdicts in {tuple(v.subject.name for v in o): o for o in options if o}.values():
        if _is_valid_without(ctx, command, nodes, verdicts):
            return verdicts
    # Without a launch to come, the next validation may exclude further nodes at no cost.
    return () if is_launch_due or len(blocked) == len(nodes) else blocked


def _reject_nodes_with(
    command: Disruption, nodes: Sequence[Candidate], keys: Container[Key], cause: str
) -> tuple[Verdict, ...]:
    """Return a verdict for each node that has one of these pods."""
    method, reason = get_method(command), Reason.PODS_UNSCHEDULABLE
    return tuple(
        reject_candidate(candidate, method, reason, f"pod {'/'.join(pod.key)} {cause}")
        for candidate in nodes
        for pod in [pod for pod in candidate.pods if pod.key in keys][:1]
    )


def _is_valid_without(
    ctx: DisruptionContext,
    command: Disruption,
    nodes: Sequence[Candidate],
    verdicts: Sequence[Verdict],
) -> bool:
    """The excluded nodes are still cordoned here, so their free capacity is not relied on."""
    excluded = {v.subject.name: NodeExclusion(ExclusionReason.INELIGIBLE) for v in verdicts}
    rest = [candidate for candidate in nodes if candidate.node.name not in excluded]
    status = replace(command.status, excluded=command.status.excluded | excluded)
    return bool(rest) and validate_command(ctx, replace(command, status=status), rest) is None


def find_deadlocked_nodes(
    view: View, command: Disruption, nodes: Sequence[Candidate], moment: Moment
) -> tuple[Verdict, ...]:
    """Return verdicts for nodes whose drain would deadlock together with the others."""
    get_pdbs, method = partial(pdb_bypass.get_binding_pdbs, view), command.spec.method
    nodes = [c for c in nodes if not forced_drain.is_forced(view, c.node, method, moment.wall)]
    drainable = {c.node.uid: c.pods for c in pdb_deadlock.filter_deadlock_free(nodes, get_pdbs)}
    evicted = [pod for pods in drainable.values() for pod in pods]
    return tuple(
        reject_candidate(
            candidate, get_method(command), Reason.PDB_BLOCKED, pdb_deadlock.explain_deadlock(pdb)
        )
        for candidate in nodes
        if candidate.node.uid not in drainable
        for pdb in pdb_deadlock.find_deadlocked_pdbs([*evicted, *candidate.pods], get_pdbs)[:1]
    )


def _check_fit(command: Disruption, outcome: SchedulingResult) -> str:
    """Return why the pods do not fit with exactly the replacements that the command has, or ""."""
    fit, is_started = Fit(outcome, _count_launches(command)), command.phase not in NOT_STARTED
    if stranded := fit.stranded_buffers:
        return buffer_room.reject(stranded).message
    if not outcome.is_feasible:
        return f"not all pods would schedule now: {diagnose(outcome)}"
    if not fit.holds or len(outcome.node_claims) < fit.launches:
        needed = pluralize(len(outcome.node_claims), "new node")
        launched = len(command.replacements) if is_started else 0
        extra_note = f" in addition to its {launched}" if launched else ""
        planned_note = "" if is_started else f", not {fit.launches}"
        return f"its pods would need {needed}{extra_note}{planned_note}"
    if fit.launches == 1:
        # The pods must still fit on every instance type that the cloud may pick.
        [expected] = command.spec.replacements
        too_small = set(expected.instance_types) - set(outcome.node_claims[0].compatible_types)
        if too_small:
            return f"its pods no longer fit on instance type {min(too_small)}"
    return ""


def build_cancelled_verdict(command: Disruption, message: str) -> Verdict:
    return Verdict(
        subject=object_ref(command),
        method=get_method(command),
        reason=Reason.VALIDATION_FAILED,
        message=f"{command.name} is cancelled: {message}",
        parts=Message(message),
        evidence={"phase": command.phase},
        event="DeprovisioningCancelled",
    )
