"""The disruption methods in priority order, and the rechecks of their running commands.

The order is repair, expiration, drift, emptiness, consolidation. The first method with a command
wins, and the next pass starts from the top. During a long rollout, drift comes last after each of
its commands; see ``long_rollouts``. Empty nodes may go before its drains; see ``unused_nodes``.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial

import msgspec
from msgspec.structs import replace

from unmoor.engine.results import SchedulingResult
from unmoor.model.config.timing import Timing
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.consolidation import long_rollouts, rollout_wait
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.consolidation import validation as consolidation_validation
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import pool_limits, savings
from unmoor.policy.holds import table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import Action, HoldContext
from unmoor.policy.methods import drift, emptiness, expiration, repair, unused_nodes
from unmoor.policy.replacement.rolling_replacement import RollingMethod, find_due_nodes
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.policy.selection import eligibility
from unmoor.policy.selection.availability import Availability
from unmoor.policy.selection.eligibility import ShouldDisrupt
from unmoor.policy.types import (
    Candidate,
    CandidateResult,
    CandidateScan,
    Command,
    Proposal,
    to_verdict,
)
from unmoor.steps.verdict import Method, Reason, Verdict

type CommandValidator = Callable[
    [DisruptionContext, Disruption, Sequence[Candidate]], Verdict | None
]
"""Returns why a command is no longer valid, or None if it is."""


class MethodSpec(msgspec.Struct, frozen=True):
    """A disruption method and its hooks.

    ``budget_reason`` gives the reason, such as ``Drifted``, that selects a candidate's disruption
    budgets.

    A running command is checked again on fresh state: ``should_disrupt`` checks each node,
    and the pods must always still fit. ``validate`` takes the place of that test of fit, and checks
    the whole command in every phase. ``validate_savings`` runs when the replacements are ready, if
    some nodes were excluded from the command.

    ``is_cost_driven`` marks a method that exists to save money, and so is subject to cooldowns.
    ``rolling_method`` is set for a method that replaces nodes in turn, and defines their
    order. ``screen`` rejects the candidates for which the method as a whole is on hold. With
    ``may_use_down_zones``, a zone that is down is avoided only if the method can do without it.
    ``propose_empty`` proposes a command for only the named empty nodes.
    """

    method: Method
    propose: Callable[[DisruptionContext], Proposal]
    should_disrupt: ShouldDisrupt
    budget_reason: Callable[[Candidate], str]
    validate: CommandValidator | None = None
    validate_savings: CommandValidator | None = None
    is_cost_driven: bool = False
    rolling_method: RollingMethod | None = None
    screen: Callable[[DisruptionContext, CandidateScan], CandidateScan] = lambda _, scan: scan
    may_use_down_zones: bool = False
    propose_empty: Callable[[DisruptionContext, Collection[str]], Proposal] | None = None

    @property
    def is_rolling(self) -> bool:
        """Whether the method replaces nodes in turn, regardless of cost."""
        return self.rolling_method is not None

    def validation_delay_s(self, timing: Timing) -> float:
        """Return the minimum time from cordon to validation."""
        own_s = timing.consolidation_validation_delay_s if self.is_cost_driven else 0.0
        return max(timing.cordon_propagation_delay_s, own_s)

    def launches_at_once(self, view: View) -> bool:
        """Return whether the validation delay runs during the launch instead of before it.

        The nodes of a rolling method must go whichever pods arrive meanwhile. If unmoor provisions
        too, a running pass needs the delay to count the replacements against its limits.
        """
        return self.is_rolling and get_mode(view.identity).karpenter_launches


def _build_rolling_spec(
    rolling: RollingMethod, propose: Callable[[DisruptionContext], Proposal]
) -> MethodSpec:
    method, reason = rolling.method, rolling.budget_reason
    return MethodSpec(
        method, propose, rolling.should_disrupt, lambda _: reason, rolling_method=rolling
    )


METHODS: tuple[MethodSpec, ...] = (
    replace(
        _build_rolling_spec(repair.ROLLING_METHOD, repair.propose),
        screen=repair.screen,
        may_use_down_zones=True,
    ),
    _build_rolling_spec(expiration.ROLLING_METHOD, expiration.propose),
    replace(_build_rolling_spec(drift.ROLLING_METHOD, drift.propose), screen=drift.screen),
    MethodSpec(
        Method.EMPTINESS,
        emptiness.propose,
        emptiness.should_disrupt,
        lambda _: budgets.EMPTY,
        propose_empty=emptiness.propose,
    ),
    MethodSpec(
        Method.CONSOLIDATION,
        consolidation_method.propose,
        consolidation_method.should_disrupt,
        consolidation_method.get_budget_reason,
        consolidation_validation.validate,
        consolidation_validation.validate_savings,
        is_cost_driven=True,
        propose_empty=consolidation_method.propose_empty,
    ),
)
"""In priority order. CONTRIBUTING.md lists the steps to add a method."""


def select_methods(only: Collection[str] = ()) -> list[MethodSpec]:
    """Return the named methods in priority order, or all if ``only`` is empty."""
    return [spec for spec in METHODS if not only or spec.method in only]


def propose(ctx: DisruptionContext, only: Collection[str] = ()) -> Proposal:
    """Return the first command that a method proposes, with the verdicts of all that ran.

    Methods that save money wait for a running rollout if it could move their pods again, except
    in their turn during a long one.
    """
    running = (get_method_spec(command) for command in ctx.other_commands if not command.stall)
    is_rolling_out = any(spec is not None and spec.is_rolling for spec in running)
    specs = select_methods(only)
    if turn := ctx.get_cached(long_rollouts.find_turn):
        specs.sort(key=lambda spec: spec.method is Method.DRIFT)
    verdicts: list[Verdict] = []
    eligible: dict[Method, int] = {}
    deferred: tuple[MethodSpec, Command] | None = None
    for spec in specs:
        if spec.is_cost_driven and (rollout_wait.holds_all_pools(ctx) or _awaits_domain(verdicts)):
            continue
        proposal = _propose_despite_failures(ctx, spec)
        if spec.may_use_down_zones and _lacks_room(proposal) and ctx.outages:
            proposal = spec.propose(ctx.without_outages())
        verdicts += proposal.verdicts
        eligible |= proposal.eligible
        if (command := proposal.command) is None:
            continue
        if spec.method is Method.DRIFT and (earlier := _propose_unused(ctx, specs, command)):
            return Proposal(earlier, tuple(verdicts), eligible)
        if spec.is_rolling or turn is None or turn.allows(ctx.view, command):
            return Proposal(_complete(ctx, spec, command), tuple(verdicts), eligible)
        if not (spec.is_cost_driven and is_rolling_out):
            deferred = deferred or (spec, command)
    # Drift has run last, so only now is it known whether it waits for a domain.
    if deferred is None or (deferred[0].is_cost_driven and _awaits_domain(verdicts)):
        return Proposal(verdicts=tuple(verdicts), eligible=eligible)
    return Proposal(_complete(ctx, *deferred), tuple(verdicts), eligible)


def _propose_unused(
    ctx: DisruptionContext, specs: Sequence[MethodSpec], drift_command: Command
) -> Command | None:
    """Return a command for empty nodes that should not wait for this drain."""
    unused = unused_nodes.find_unused(ctx, drift_command)
    if not unused:
        return None
    for spec in specs:
        if spec.propose_empty and (command := spec.propose_empty(ctx, unused).command):
            return _complete(ctx, spec, command)
    return None


def _propose_despite_failures(ctx: DisruptionContext, spec: MethodSpec) -> Proposal:
    """A method reads some of what the rules read, for example to order its candidates.

    If it fails where a rule fails too, it runs again without the nodes that this error holds.
    """
    try:
        return spec.propose(ctx)
    except Exception:
        holds = HoldContext.for_pass(ctx, spec.method)
        failed = {
            name: to_verdict(candidate, spec.method, hold)
            for name, candidate in ctx.candidate_cache.candidates.items()
            for hold in find_holds(holds, candidate)
            if hold.reason is Reason.RULE_FAILED
        }
        if not failed:
            raise
    ctx.candidate_cache.restrict(lambda node: node.name not in failed)
    proposal = spec.propose(ctx)
    return replace(proposal, verdicts=(*failed.values(), *proposal.verdicts))


def _awaits_domain(verdicts: Iterable[Verdict]) -> bool:
    """Return whether a rollout waits for a domain, which one consolidation after another would
    never release.
    """
    return any(
        verdict.reason is Reason.OTHER_DOMAIN and "disruption" in verdict.evidence
        for verdict in verdicts
    )


def _complete(ctx: DisruptionContext, spec: MethodSpec, command: Command) -> Command:
    if command.replacements and not command.is_repack:
        drain = Drain([node.name for node in command.nodes], command.plan, spec.is_cost_driven)
        nodes = [ctx.candidate_cache.candidates[name] for name in drain.node_names]
        command = replace(command, plan=restrict_zones(ctx, spec, nodes, drain))
    if command.saving_usd_per_h is not None:
        return command
    saving = savings.compute_saving_usd_per_h(ctx.view, command, ctx.bill)
    return replace(command, saving_usd_per_h=saving)


def _lacks_room(proposal: Proposal) -> bool:
    reasons = (verdict.reason for verdict in proposal.verdicts)
    return proposal.command is None and Reason.PODS_UNSCHEDULABLE in reasons


def restrict_zones(
    ctx: DisruptionContext, spec: MethodSpec, nodes: Sequence[Candidate], drain: Drain
) -> SchedulingResult:
    """Return the drain's plan, with replacements in zones that keep replicas apart if possible."""
    if drain.plan.has_unknown_types:
        return drain.plan
    # Replicas on nodes that the rollout replaces next do not stay in their zone.
    due = find_due_nodes(ctx, spec.rolling_method) if spec.rolling_method else ()
    leaving = (node.name for node in due)
    plan = Availability(ctx, drain.node_names, leaving).restrict_zones(drain.plan)
    if (
        plan.node_claims == drain.plan.node_claims
        or pool_limits.check_launch_limits(ctx, nodes, plan.node_claims)
        or predict_drain(ctx, replace(drain, plan=plan)).rejection
    ):
        return drain.plan
    return plan


def get_method_spec(disruption: Disruption) -> MethodSpec | None:
    """Return a command's method spec, or None if a hand-written object names an unknown one."""
    return next((spec for spec in METHODS if spec.method == disruption.spec.method), None)


def is_cost_driven(disruption: Disruption) -> bool:
    """Return whether the command's method exists to save money."""
    spec = get_method_spec(disruption)
    return spec is not None and spec.is_cost_driven


def revalidate_nodes(
    view: View, disruption: Disruption, nodes: Iterable[Node], moment: Moment
) -> list[CandidateResult]:
    """Check that the method would still choose these nodes, and that nothing holds them."""
    ctx = HoldContext.for_command(view, disruption, moment)
    return [_revalidate(ctx, disruption, node) for node in nodes]


def _revalidate(ctx: HoldContext, disruption: Disruption, node: Node) -> CandidateResult:
    spec = get_method_spec(disruption)
    if spec is None:
        unknown = Verdict(
            subject=object_ref(node),
            method=Method.LIFECYCLE,
            reason=Reason.NOT_CONFIGURED,
            message=f'unknown disruption method "{disruption.spec.method}"',
        )
        return CandidateResult(unknown)
    should_disrupt = spec.should_disrupt
    is_launching = disruption.phase is DisruptionPhase.LAUNCHING
    if spec.is_cost_driven and (is_launching or ctx.get_partial_drain(node)):
        should_disrupt = partial(_ignore_pod_events, should_disrupt)
    result = eligibility.evaluate(ctx, node, should_disrupt)
    if (candidate := result.candidate) is None:
        return result
    # An observed command does not take a turn, so only an outage can make it wrong.
    turns = table.select("zone-outage") if disruption.is_observed else table.TURNS
    rules = table.select_by_action(
        ctx.stage, Action.RELEASE, Action.WAIT, rules=table.SCREENS + turns
    )
    verdicts = [
        replace(to_verdict(candidate, spec.method, hold), event="DeprovisioningCancelled")
        for hold in find_holds(ctx, candidate, rules)
    ]
    return CandidateResult(verdicts[0], other_verdicts=tuple(verdicts[1:])) if verdicts else result


def _ignore_pod_events(check: ShouldDisrupt, candidate: Candidate, moment: Moment) -> Verdict:
    """Once replacements are being launched, a pod that leaves is no reason to keep its node."""
    verdict = check(candidate, moment)
    is_waiting = verdict.reason is Reason.TTL_NOT_EXPIRED
    return replace(verdict, is_blocking=False) if is_waiting else verdict


def get_validation_delay_s(view: View, disruption: Disruption) -> float:
    """Return how long a command's nodes stay cordoned before validation."""
    spec, timing = get_method_spec(disruption), view.settings.timing
    return timing.cordon_propagation_delay_s if spec is None else spec.validation_delay_s(timing)


def launches_at_once(view: View, disruption: Disruption) -> bool:
    spec = get_method_spec(disruption)
    return bool(spec and disruption.replacements and spec.launches_at_once(view))


def get_method(disruption: Disruption) -> Method:
    """Return a command's method, or ``LIFECYCLE`` if it names an unknown one."""
    by_name = {str(method): method for method in Method}
    return by_name.get(disruption.spec.method, Method.LIFECYCLE)
