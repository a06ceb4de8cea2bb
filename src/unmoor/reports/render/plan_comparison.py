"""Compares a plan with the estimate for Karpenter: money, nodes and workloads that go down.

Pod moves are not compared. The estimate packs pods tightly, whereas kube-scheduler spreads them and
Karpenter then moves many of them again, which only a replay shows.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec import UNSET

from unmoor.analysis.plan.schema import PlanDocument, PlanNode, PlanOutcome, list_workloads
from unmoor.model.formatting import HOURS_PER_MONTH, format_monthly, pluralize
from unmoor.reports.render.plan_wording import subtract_prices
from unmoor.steps.verdict import Reason

SIMILAR_PRICE_SHARE = 0.02
SIMILAR_SAVING_SHARE = 0.1
"""A difference is within the estimate's error if it is below both of these shares."""
OWN_PROTECTIONS = {
    Reason.LOW_SAVINGS_OR_COOLDOWN: "to avoid evictions that save too little or come too soon",
    Reason.SPOT_TO_SPOT: "under its rules for replacing spot nodes",
    Reason.RUNNING_WORK: "for running work",
    Reason.PODS_CANNOT_START: "for pods that would not come back",
    Reason.MAX_UNAVAILABLE: "for a workload that has too few pods available",
    Reason.LAST_REPLICA: "for the last serving replica of a workload",
    Reason.PAUSED: "for a pause",
    Reason.ZONE_OUTAGE: "while a zone is down",
    Reason.OUTSIDE_WINDOW: "until a maintenance window opens",
    Reason.POD_WINDOW: "until the window of a pod opens",
    Reason.PACE: "for the pace of a pool",
}
"""Why a plan keeps nodes that Karpenter's rules may remove."""
OWN_HOLDS = OWN_PROTECTIONS | {
    Reason.DRIFTED_TARGET: "whose pods would move to a drifted node",
    Reason.TOO_MANY_DRIFTED: "while too many nodes have drifted",
    Reason.ROLLOUT_WAITING: "while a rollout waits",
    Reason.ROLLOUT_ORDER: "while an earlier pool rolls",
    Reason.ROLLOUT_ORDER_INVALID: "for an invalid order of pools",
    Reason.OTHER_POOL_HALTED: "for the halt of another pool",
    Reason.ROLLOUT_HALTED: "for a halted rollout",
    Reason.SURGE_BLOCKED: "for a pod that cannot surge yet",
    Reason.SURGE_FAILED: "after a failed surge",
    Reason.REPLICAS_LOST: "until evicted pods have come back",
    Reason.DESTINATION_STUCK: "while a node with room cannot start pods",
    Reason.RETURNING_PODS: "to which all replicas of a workload could return",
    Reason.GANG: "for the pods of a gang",
    Reason.OBSERVED: "in observe mode",
}
"""Those protections, and the other holds that Karpenter does not have."""
SHARED_HOLDS = frozenset(
    (Reason.DO_NOT_DISRUPT, Reason.DO_NOT_EVICT, Reason.PDB_BLOCKED, Reason.MULTIPLE_PDBS)
)
"""Karpenter keeps such a node too, so its other holds explain no difference."""
TIGHT_PACKING_NOTE = (
    "The estimate packs pods tightly, whereas unmoor expects kube-scheduler to spread them, and "
    "keeps a node if one of its pods might stay Pending."
)


class ComparedOutcomes(NamedTuple):
    """What each controller makes of the same cluster."""

    own: PlanOutcome
    karpenter: PlanOutcome

    def find_differing_outages(self) -> dict[str, list[str]]:
        """Return the workloads that go down under only one controller, by that controller."""
        if self.own.workloads_down is UNSET or self.karpenter.workloads_down is UNSET:
            return {}
        ours, theirs = set(self.own.workloads_down), set(self.karpenter.workloads_down)
        differences = {"unmoor": ours - theirs, "Karpenter": theirs - ours}
        return {name: sorted(workloads) for name, workloads in differences.items() if workloads}


def build_outcome(plan: PlanDocument) -> PlanOutcome:
    moves = sum(len(command.moves) for command in plan.commands)
    down = list_workloads(risk for command in plan.commands for risk in command.risks)
    return PlanOutcome(plan.after, moves, plan.is_complete, down)


def find_outcomes(plan: PlanDocument) -> ComparedOutcomes | None:
    """Return what can be compared. If no pool consolidates, both assume that it is turned on."""
    own, estimate = build_outcome(plan), plan.karpenter_estimate
    if not estimate and (enabled := plan.with_consolidation):
        own, estimate = enabled.outcome, enabled.karpenter_estimate
    return ComparedOutcomes(own, estimate) if estimate and estimate.is_complete else None


def compare_with_karpenter(plan: PlanDocument, *, is_brief: bool = False) -> str:
    """Say what Karpenter would reach and how unmoor differs from that, or "" if it is unknown.

    A brief text lacks only the general note on packing, since the holds explain a higher cost.
    """
    if (outcomes := find_outcomes(plan)) is None:
        return ""
    own, other = outcomes
    own_price, other_price = own.after.price_per_hour, other.after.price_per_hour
    if own_price is None or other_price is None:
        return ""
    if own.after.unpriced_nodes != other.after.unpriced_nodes:
        return ""
    subject = f"{'' if plan.karpenter_estimate else 'With consolidation on, '}Karpenter alone"
    if own == other and own.after == plan.before and not own.pod_moves:
        return f"{subject} would probably remove no nodes either."
    before = plan.before.price_per_hour or 0.0
    gain, saving = subtract_prices(other_price, own_price), subtract_prices(before, other_price)
    is_similar = abs(gain) <= min(
        SIMILAR_PRICE_SHARE * own_price, SIMILAR_SAVING_SHARE * abs(saving)
    )
    # A scale-up counts in the final cost but not in the saving, so only costs are comparable then.
    is_saving = saving >= 0 and own_price <= before and bool(saving or gain)
    if is_saving and plan.is_safe and not plan.scale_ups:
        amount = "about as much as" if is_similar else _format_difference(gain)
        result = f"save an estimated {_format(saving)}" if saving else "probably save nothing"
        text = f"would {result}. unmoor saves {amount} Karpenter"
    else:
        amount = "about as much as" if is_similar else _format_difference(-gain)
        text = f"would end at an estimated {_format(other_price)}. "
        text += f"unmoor's result costs {amount} Karpenter's"
    costs_more = gain < 0 and not is_similar
    note = _explain_higher_cost(plan, -gain, is_brief=is_brief) if costs_more else ""
    return f"{subject} {text}{_compare_outages(own, other)}.{note}{_compare_nodes(own, other)}"


def _explain_higher_cost(plan: PlanDocument, extra_usd_per_h: float, *, is_brief: bool) -> str:
    """Name the holds. Packing is a cause only if their nodes cost less than the difference."""
    held = dict(_group_by_hold(plan.nodes if plan.karpenter_estimate else ()))
    causes = [f"{pluralize(len(held[reason]), 'node')} {OWN_HOLDS[reason]}" for reason in held]
    text = f" unmoor keeps {', and '.join(causes)}." if causes else ""
    held_usd_per_h = sum(map(_sum_prices, held.values()))
    is_explained = held_usd_per_h >= (1 - SIMILAR_SAVING_SHARE) * extra_usd_per_h
    return text if is_explained or is_brief else f"{text} {TIGHT_PACKING_NOTE}"


def _group_by_hold(nodes: Sequence[PlanNode]) -> Iterator[tuple[Reason, list[PlanNode]]]:
    """Yield the nodes that only unmoor holds, each once, starting with the costliest hold."""
    reasons = {node.name: {skip.reason for skip in node.skip_reasons} for node in nodes}
    left = [node for node in nodes if SHARED_HOLDS.isdisjoint(reasons[node.name])]
    while groups := {
        hold: held for hold in OWN_HOLDS if (held := [n for n in left if hold in reasons[n.name]])
    }:
        reason, group = max(groups.items(), key=lambda item: _sum_prices(item[1]))
        yield reason, group
        left = [node for node in left if reason not in reasons[node.name]]


def _sum_prices(nodes: Sequence[PlanNode]) -> float:
    return sum(node.price_per_hour or 0.0 for node in nodes)


def _format(usd_per_h: float) -> str:
    return format_monthly(usd_per_h * HOURS_PER_MONTH)


def _format_difference(usd_per_h: float) -> str:
    return f"{_format(abs(usd_per_h))} {'more' if usd_per_h > 0 else 'less'} than"


def _compare_outages(own: PlanOutcome, other: PlanOutcome) -> str:
    if not (isinstance(own.workloads_down, tuple) and isinstance(other.workloads_down, tuple)):
        return ""
    if not (own.workloads_down or other.workloads_down):
        return ". Neither takes a workload down"
    down = _compare_counts(len(own.workloads_down), len(other.workloads_down), "workload")
    return f", with {down} going down"


def _compare_nodes(own: PlanOutcome, other: PlanOutcome) -> str:
    if (extra := own.after.nodes - other.after.nodes) <= 0:
        return ""
    return (
        f" unmoor ends with {pluralize(extra, 'more node')}, and costs per node such as licenses "
        "are not included."
    )


def _compare_counts(own: int, other: int, noun: str) -> str:
    if own == other:
        return f"the same number of {noun}s"
    return pluralize(abs(own - other), f"{'more' if own > other else 'fewer'} {noun}")
