"""Chooses cheaper replacements for drifted and expired nodes, whose pods have to move anyway.

Bin packing fills one NodeClaim after the other, so one pod that needs on-demand capacity makes a
whole node on-demand. The engine's trials instead launch each pod's cheapest capacity type, in the
sizes that the pods fill best. Their suggestions are verified with every constraint and with
kube-scheduler's scoring, in the eviction order of a repack.

Most commands replace a single node, and would buy just the small nodes that its pods need. The
trials therefore also place the pods of the next few nodes, and a replacement is sized for those
that it would get. Nothing is reserved for them: their own commands simply find the room. That
begins once the canary has passed, and is left out in a pool with a pace, or if all replicas of a
workload could then share a node.

A saving never holds a rollout. The caller has the bin packer's result, which is the *plain plan*.
It keeps that if no suggestion is better, or if a command for one of the nodes was cancelled before.
The plain plan also wins for a gang, and if a repack would drop more preferences or put all replicas
on one node or in one zone.
"""

from collections.abc import Collection, Iterable, Sequence
from itertools import chain
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain.workloads import pod_groups
from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.limits import get_usage
from unmoor.engine.results import NewNodeClaim, SchedulingResult, placeholder_name
from unmoor.engine.trials.problem import Move, Removable
from unmoor.engine.trials.replacements import Replacements, suggest_replacements
from unmoor.model import names, resources
from unmoor.model.cloudprovider.capacity_reservations import list_reserved
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.model.requirement import Requirements
from unmoor.policy.consolidation import repack_types
from unmoor.policy.consolidation.evaluation import MissingRoom, verify
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import is_reschedulable
from unmoor.policy.cost.objective import allows_repack, get_node_cost
from unmoor.policy.cost.removal import Removal
from unmoor.policy.drift.rollout import Stage
from unmoor.policy.rescheduling.prediction import Drain, build_expected_node, predict_drain
from unmoor.policy.schedules import pace
from unmoor.policy.selection.availability import Availability, find_spread_workload
from unmoor.policy.types import Candidate

MAX_TRIALS, MAX_TRIAL_PODS = 24, 1_500
"""A command gets fewer trials if they would place more pods than this in all."""
MAX_VERIFIED = 12
MAX_ADDITIONS = 6
"""How often a suggestion gets more NodeClaims, for pods that kube-scheduler would leave over."""
MIN_SAVING_SHARE = 0.02
"""For less than this, the plain plan wins, since it leaves the cloud a choice of zones."""
ROOM_WEIGHT = 0.5
"""Later commands are expected to fill this share of a replacement's spare room."""
PACKED_TOGETHER = 4
"""A command with fewer nodes also buys room for the next ones, up to this number. Room for more
would be idle for longer, and a larger wave fills its replacements well by itself.
"""


class Outlook(NamedTuple):
    """What follows a command: the nodes that are due, and those that may go next, in order."""

    avoided: Collection[str]
    next_nodes: Sequence[Candidate]
    is_last: bool


def select_next(
    ctx: DisruptionContext, batch: Sequence[Candidate], waiting: Iterable[Candidate], reason: str
) -> list[Candidate]:
    """Return the nodes of the batch's pool that go soon after it, for this budget reason."""
    pool, own = batch[0].node_pool, {candidate.node.name for candidate in batch}
    if pace.get_interval_s(pool, reason):
        return []  # The room would be paid for a whole interval before a pod came.
    others = [c for c in waiting if c.node_pool.name == pool.name and c.node.name not in own]
    # Each running command has bought room for one of them, which no plan can see until it ends.
    provided = sum(pool.name in command.replacement_pools for command in ctx.other_commands)
    return others[provided:]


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
        outlook: Outlook,
    ) -> None:
        self._ctx, self._nodes, self._plain, self._outlook = ctx, nodes, plain, outlook
        self._names = [candidate.node.name for candidate in nodes]
        self._simulation = ctx.get_simulation(frozenset(outlook.avoided))
        self._repack = Suggestion(
            nodes, closed=sorted(outlook.avoided), is_repack=True, is_cost_driven=False
        )
        self._availability = Availability(ctx, self._names)
        following = outlook.next_nodes[: max(PACKED_TOGETHER - len(nodes), 0)]
        self._leaving = {*self._names, *(candidate.node.name for candidate in following)}
        later = (_describe(c, filter(self._may_share_node, c.pods)) for c in following)
        self._later = [node for node in later if node.moves]
        # The trials keep only the room that the next nodes' pods fill, so all of it counts.
        self._room_weight = 1.0 if self._later else 0.0 if outlook.is_last else ROOM_WEIGHT
        self._node_cost = get_node_cost(ctx.view, (candidate.node_pool for candidate in nodes))

    def find(self) -> SchedulingResult | None:
        """Return the best plan, with a choice of types for each replacement."""
        looks_ahead, is_refused = bool(self._later), False
        # Replacements that also hold the pods of the next nodes may cost more than the plain ones.
        best, to_beat = None, inf if looks_ahead else self._get_price(self._plain.node_claims)
        for claims, later_usd_per_h in sorted(self._suggest(), key=self._get_total)[:MAX_VERIFIED]:
            plan = self._complete(claims, to_beat - later_usd_per_h)
            if not (plan and self._is_better(plan) and self._is_as_safe(plan)):
                continue
            if listed := self._list_choices(plan):
                best, to_beat = listed, self._get_price(listed.node_claims) + later_usd_per_h
            else:
                is_refused = True
        if best is None and looks_ahead and is_refused:
            # The pool's limits may still allow replacements for these nodes alone.
            alone = self._outlook._replace(next_nodes=())
            return RolloutRepack(self._ctx, self._nodes, self._plain, alone).find()
        # The plain plan leaves the cloud a choice of zones.
        is_same = best and self._list_launches(best) == self._list_launches(self._plain)
        return None if looks_ahead and is_same else best

    def _is_better(self, plan: SchedulingResult) -> bool:
        """The trials have already weighed larger nodes, but a further one must pay for itself."""
        if self._later and len(plan.node_claims) <= len(self._plain.node_claims):
            return True
        return self._estimate_cost(plan) < (1 - MIN_SAVING_SHARE) * self._estimate_cost(self._plain)

    def _suggest(self) -> list[Replacements]:
        placed = self._plain.placements
        own = [_describe(c, (pod for pod in c.pods if pod.key in placed)) for c in self._nodes]
        if not any(node.moves for node in own):
            return []
        removable = own + self._later
        pods = sum(len(node.moves) for node in removable)
        simulation = self._simulation
        # The trials give a pod the first pool that suits it, even if that pool is full.
        used = {claim.node_pool for claim in self._plain.node_claims}
        usable = (t for t in simulation.state.templates if t.node_pool in used or _can_launch(t))
        # In a large wave, the node cost only ranks the suggestions. Trials that minimized the nodes
        # would pack so tightly that kube-scheduler leaves pods over, and the plain plan would win.
        node_cost = self._node_cost if len(own) < PACKED_TOGETHER else 0.0
        problem = simulation.with_templates(usable).build_trial_problem(
            removable, self._ctx.unready_zones, node_cost
        )
        trials = min(max(MAX_TRIAL_PODS // pods, 1), MAX_TRIALS)
        has_more = self._later and len(own) + len(self._outlook.next_nodes) > PACKED_TOGETHER
        return suggest_replacements(problem, len(own), trials, ROOM_WEIGHT if has_more else 0.0)

    def _list_launches(self, plan: SchedulingResult) -> list[tuple[str, str, str]]:
        """Return the pool, the instance type and the capacity type that each is expected to get."""
        labels = (build_expected_node(self._simulation, c).labels for c in plan.node_claims)
        return sorted(
            (claim.node_pool, claim.instance_types[0], own.get(names.CAPACITY_TYPE, ""))
            for claim, own in zip(plan.node_claims, labels, strict=True)
        )

    def _may_share_node(self, pod: Pod) -> bool:
        """No room is bought for a pod of a next node if all its replicas could end up there."""
        view = self._ctx.view
        workload = find_spread_workload(view, pod)
        if workload and all(p.node_name in self._leaving for p in workload.list_pods(view)):
            return False
        return is_reschedulable(pod)

    def _get_total(self, suggestion: Replacements) -> float:
        return self._get_price(suggestion.node_claims) + suggestion.later_usd_per_h

    def _get_price(self, claims: Iterable[NewNodeClaim]) -> float:
        return sum((claim.price_usd_per_h or inf) + self._node_cost for claim in claims)

    def _estimate_cost(self, plan: SchedulingResult) -> float:
        """Return the price of the replacements, less that of the room that later commands fill."""
        spare_usd_per_h = 0.0
        for claim in plan.node_claims:
            types = self._simulation.get_instance_types(claim.node_pool)
            size = types[claim.instance_types[0]].allocatable
            used = max(claim.requests.get(name, 0) / max(size[name], 1) for name in size)
            spare_usd_per_h += (1 - used) * ((claim.price_usd_per_h or 0.0) + self._node_cost)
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
        flexible = [*map(self._allow_on_demand, plan.node_claims)]
        claims = repack_types.add_choices(ctx, self._nodes, flexible)
        return replace(plan, node_claims=claims) if claims else None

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


def _describe(candidate: Candidate, pods: Iterable[Pod]) -> Removable:
    """Describe a node that goes at any price, and for which no other node is partly drained."""
    return Removable(
        name=candidate.node.name,
        pool=candidate.node_pool.name,
        budget=1,
        price=0.0,
        overlap=0.0,
        is_replaceable=True,
        may_displace=False,
        moves=[Move(pod, cost=0.0, batch=0, may_make_room=False) for pod in pods],
    )


def _can_launch(template: NodeClaimTemplate) -> bool:
    usages = (get_usage(instance_type.capacity) for instance_type in template.types)
    return not template.hold and any(not resources.exceeds(u, template.remaining) for u in usages)
