"""Chooses cheaper replacements for drifted and expired nodes, whose pods have to move anyway.

Bin packing fills one NodeClaim after the other, so one pod that needs on-demand capacity makes a
whole node on-demand. The engine's trials instead launch each pod's cheapest capacity type, in the
sizes that the pods fill best. Their suggestions are verified with every constraint and with
kube-scheduler's scoring, in the eviction order of a repack.

A saving never holds a rollout. The caller has the bin packer's result, which is the *plain plan*.
It keeps that if no suggestion is better, or if a command for one of the nodes was cancelled before.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from itertools import chain
from math import inf

from msgspec.structs import replace

from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.limits import get_usage
from unmoor.engine.results import NewNodeClaim, SchedulingResult, placeholder_name
from unmoor.engine.trials.problem import Move, Removable
from unmoor.engine.trials.replacements import suggest_replacements
from unmoor.model import names, resources
from unmoor.model.cloudprovider.capacity_reservations import list_reserved
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.model.requirement import Requirements
from unmoor.policy.consolidation import repack_types
from unmoor.policy.consolidation.evaluation import MissingRoom, verify
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.health.rollout import Stage
from unmoor.policy.disruption.selection.availability import Availability
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.disruption.worth import pool_limits
from unmoor.policy.disruption.worth.objective import allows_repack, get_node_cost
from unmoor.policy.disruption.worth.removal import Removal
from unmoor.policy.modes import get_mode
from unmoor.policy.pod_moves import pod_groups
from unmoor.policy.provisioning.reservations import find_over_limits
from unmoor.policy.rescheduling.prediction import Drain, predict_drain

MAX_TRIALS, MAX_TRIAL_PODS = 24, 1_500
"""A command gets fewer trials if they would place more pods than this in all."""
MAX_VERIFIED = 12
MAX_ADDITIONS = 6
"""How often a suggestion gets more NodeClaims, for pods that kube-scheduler would leave over."""
MIN_SAVING_SHARE = 0.02
"""For less than this, the plain plan wins, since it leaves the cloud a choice of zones."""
ROOM_WEIGHT = 0.5
"""Later commands are expected to fill this share of a replacement's spare room."""


def is_allowed(ctx: DisruptionContext, nodes: Sequence[Candidate], plain: SchedulingResult) -> bool:
    """Return whether other replacements than those of the plain plan may be launched."""
    if not plain.price_usd_per_h or plain.has_unknown_types or ctx.assumed_removed:
        return False
    for pool in (candidate.node_pool for candidate in nodes):
        if pool.is_static or _is_unproven(ctx, pool.name) or not allows_repack(ctx.view, pool):
            return False
    # A gang starts only as a whole, so its pods cannot be evicted in batches.
    if any(pod_groups.get_gang(ctx.view, pod) for c in nodes for pod in c.pods):
        return False
    is_first_attempt = Availability(ctx, (c.node.name for c in nodes)).may_change_plan()
    return is_first_attempt and not _may_be_prepaid(ctx, nodes, plain)


def _is_unproven(ctx: DisruptionContext, pool: str) -> bool:
    """Pods should be exposed to as few nodes of an untested template as possible."""
    return (state := ctx.rollouts.get(pool)) is not None and state.stage is not Stage.WAVE


def _may_be_prepaid(
    ctx: DisruptionContext, nodes: Sequence[Candidate], plain: SchedulingResult
) -> bool:
    """The trials know only list prices, so the plain plan is kept for prepaid capacity."""
    if (bill := ctx.bill) and (bill.problem or any(bill.without(c.node for c in nodes).unused)):
        return True
    get_types = ctx.required_simulation.get_instance_types
    return any(
        any(list_reserved([get_types(claim.node_pool)[name] for name in claim.compatible_types]))
        for claim in plain.node_claims
        if claim.requirements.get(names.CAPACITY_TYPE).allows(names.RESERVED)
    )


class RolloutRepack:
    """Looks for a plan that is cheaper than ``plain``, and moves no pod to an ``avoided`` node."""

    def __init__(
        self,
        ctx: DisruptionContext,
        nodes: Sequence[Candidate],
        plain: SchedulingResult,
        avoided: Collection[str],
        *,
        is_last: bool,
    ) -> None:
        self._ctx, self._nodes, self._plain = ctx, nodes, plain
        self._names = [candidate.node.name for candidate in nodes]
        self._simulation = ctx.get_simulation(frozenset(avoided))
        self._repack = Suggestion(
            nodes, closed=sorted(avoided), is_repack=True, is_cost_driven=False
        )
        self._availability = Availability(ctx, self._names)
        self._room_weight = 0.0 if is_last else ROOM_WEIGHT
        self._node_cost = get_node_cost(ctx.view, (candidate.node_pool for candidate in nodes))

    def find(self) -> SchedulingResult | None:
        """Return the best plan, with a choice of types for each replacement."""
        max_cost = (1 - MIN_SAVING_SHARE) * self._estimate_cost(self._plain)
        best = self._plain
        for suggestion in sorted(self._suggest(), key=self._get_price)[:MAX_VERIFIED]:
            plan = self._complete(suggestion, self._get_price(best.node_claims))
            if plan and self._estimate_cost(plan) < max_cost and self._is_as_safe(plan):
                best = self._list_choices(plan) or best
        return None if best is self._plain else best

    def _suggest(self) -> list[list[NewNodeClaim]]:
        simulation = self._simulation
        removable = [
            Removable(
                name=candidate.node.name,
                pool=candidate.node_pool.name,
                budget=len(self._nodes),
                price=0.0,
                overlap=0.0,
                is_replaceable=True,
                may_displace=False,
                moves=[
                    Move(pod, cost=0.0, batch=0, may_make_room=False)
                    for pod in candidate.pods
                    if pod.key in self._plain.placements
                ],
            )
            for candidate in self._nodes
        ]
        if not (pods := sum(len(node.moves) for node in removable)):
            return []
        # The trials give a pod the first pool that suits it, even if that pool is full.
        used = {claim.node_pool for claim in self._plain.node_claims}
        usable = (t for t in simulation.state.templates if t.node_pool in used or _can_launch(t))
        # The node cost only ranks the suggestions. Trials that minimized the nodes would pack so
        # tightly that kube-scheduler leaves pods over, and the plain plan would win.
        problem = simulation.with_templates(usable).build_trial_problem(
            removable, self._ctx.unready_zones, node_cost=0.0
        )
        return suggest_replacements(problem, min(max(MAX_TRIAL_PODS // pods, 1), MAX_TRIALS))

    def _get_price(self, claims: Iterable[NewNodeClaim]) -> float:
        return sum((claim.price_usd_per_h or inf) + self._node_cost for claim in claims)

    def _estimate_cost(self, plan: SchedulingResult) -> float:
        """Return the price of the replacements, less that of the room that later commands fill."""
        spare_usd_per_h = 0.0
        for claim in plan.node_claims:
            types = self._simulation.get_instance_types(claim.node_pool)
            size = types[claim.instance_types[0]].allocatable
            used = max(claim.requests.get(name, 0) / max(size[name], 1) for name in size)
            spare_usd_per_h += (1 - used) * (claim.price_usd_per_h or 0.0)
        return self._get_price(plan.node_claims) - self._room_weight * spare_usd_per_h

    def _complete(
        self, suggestion: Sequence[NewNodeClaim], price_to_beat: float
    ) -> SchedulingResult | None:
        """Return the verified plan, with further NodeClaims for pods that would be left over."""
        claims = [replace(claim, name=placeholder_name(i)) for i, claim in enumerate(suggestion)]
        for _ in range(MAX_ADDITIONS + 1):
            if self._get_price(claims) >= price_to_beat or not self._ctx.work.has_spare:
                break
            result = verify(self._ctx, replace(self._repack, replacements=claims))
            if isinstance(result, Removal):
                return result.plan
            missing = result.node_claims if isinstance(result, MissingRoom) else ()
            more = missing and repack_types.add_pinned(
                self._simulation, claims, missing, self._availability
            )
            if not more:
                break
            claims = list(more)
        return None

    def _is_as_safe(self, plan: SchedulingResult) -> bool:
        """Return whether preferences and the spread of replicas hold as in the plain plan, and no
        pod is left over when PDBs delay some evictions.
        """
        find_concentrated = self._availability.find_concentrated
        if not plan.node_claims or len(plan.relaxed) > len(self._plain.relaxed):
            return False
        if not find_concentrated(plan).keys() <= find_concentrated(self._plain).keys():
            return False
        prediction = predict_drain(self._ctx, Drain(self._names, plan, is_repack=True))
        return prediction.has_enough_nodes or not prediction.is_simulated

    def _list_choices(self, plan: SchedulingResult) -> SchedulingResult | None:
        """List the larger types too, as far as the pools' limits allow."""
        ctx = self._ctx
        templates = (self._simulation.get_template(c.node_pool) for c in plan.node_claims)
        if any(template is None or template.hold for template in templates):
            return None  # Such a pool may launch only one node, to find out whether it works again.
        if any(_is_unproven(ctx, claim.node_pool) for claim in plan.node_claims):
            return None
        keys = repack_types.get_label_keys(ctx, (pod for c in self._nodes for pod in c.pods))
        flexible = [*map(self._allow_on_demand, plan.node_claims)]
        options = [repack_types.list_substitutes(ctx, claim, keys) for claim in flexible]
        count = max(map(len, options)) if all(options) else 0
        # Beside Karpenter, the launch itself drops the types that would exceed a limit.
        is_trimmed_later = get_mode(ctx.view.identity).limits_count_old_nodes
        while count:
            claims = tuple(
                replace(claim, instance_types=tuple(types[:count]))
                for claim, types in zip(flexible, options, strict=True)
            )
            if is_trimmed_later or not find_over_limits(ctx.view, self._names, claims):
                is_refused = pool_limits.check_launch_limits(ctx, self._nodes, claims)
                return None if is_refused else replace(plan, node_claims=claims)
            count //= 2
        return None

    def _allow_on_demand(self, claim: NewNodeClaim) -> NewNodeClaim:
        """Let a spot replacement launch on demand if spot runs out. The cloud tries spot first."""
        pods = (self._ctx.view.all(PODS)[key] for key in claim.pods)
        if not (repack_types.is_spot(claim) and all(map(self._may_fall_back, pods))):
            return claim
        template, _ = self._simulation.get_launch_options(claim.node_pool)
        others = (req for req in claim.requirements if req.key != names.CAPACITY_TYPE)
        return replace(claim, requirements=Requirements.all_of((*template.requirements, *others)))

    def _may_fall_back(self, pod: Pod) -> bool:
        info = self._ctx.usage.get_pod_info(pod, self._ctx.view)
        keys = [term.key for term in chain(info.pod_anti_affinity, *info.pod_affinity)]
        keys += [spread.key for spread in info.spreads]
        return names.CAPACITY_TYPE not in keys and all(
            option.get(names.CAPACITY_TYPE).allows(names.ON_DEMAND) for option in info.alternatives
        )


def _can_launch(template: NodeClaimTemplate) -> bool:
    usages = (get_usage(instance_type.capacity) for instance_type in template.types)
    return not template.hold and any(not resources.exceeds(u, template.remaining) for u in usages)
