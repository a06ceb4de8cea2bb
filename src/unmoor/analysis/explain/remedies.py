"""Finds the changes that would let a node go whose pods fit on no other existing node.

A change is offered only if it addresses every failure of one destination, or if the removal is
accepted with it.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.analysis.diagnosis.fixes import describe_fix
from unmoor.analysis.diagnosis.focus import has_details
from unmoor.analysis.diagnosis.launches import check_requirements
from unmoor.analysis.plan.lost_capacity import find_stuck_destination
from unmoor.analysis.plan.projection import Projection
from unmoor.drain.workloads.workload_health import STUCK_NODE_REMEDY
from unmoor.engine.pods.pod_info import build_required_pod_info
from unmoor.engine.reasons import group_by_destination
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.engine.scheduling.nodes import is_compatible
from unmoor.model import names, resources
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.requirement import Requirements
from unmoor.policy.consolidation.evaluation import verify
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.cost import cooldown, objective, removal
from unmoor.policy.selection import causes
from unmoor.policy.types import Candidate

MAX_PODS = 3
"""A remedy covers this many pods, and counts the others."""
_SETTINGS = (
    (f"enable {removal.SPOT_TO_SPOT_SETTING}", {"spot_to_spot": True}),
    (f"lower {removal.MIN_SAVINGS_SETTING}", {"min_savings_ratio": 0.0}),
    (f"lower {objective.SETTING}", {"eviction_cost_s": 0.0}),
)
_KEPT_KEYS = frozenset({names.ZONE, names.CAPACITY_TYPE, names.ARCH, names.OS})
"""A suggested instance type must still meet the requirements on these labels."""


def list_remedies(
    ctx: DisruptionContext, candidate: Candidate, *, is_cost_driven: bool
) -> Iterator[str]:
    """Yield alternatives. A new node helps a cost-driven method only if it is cheaper."""
    simulation, name = ctx.simulation, candidate.node.name
    if simulation is None:
        return
    if stuck := find_stuck_destination(ctx, name):
        # The room exists, so other changes would only work around the broken node.
        yield f"make node {stuck} start pods again: {STUCK_NODE_REMEDY}"
        return
    outcome = simulation.simulate_removal([name])
    pool = candidate.node_pool
    if not outcome.is_feasible and (conflict := check_requirements(ctx.view, ctx.moment, pool)):
        yield conflict.remedy
        return
    pods = causes.find_pods(simulation, name, causes.list_stranded_pods(outcome))
    fixes = []
    for pod in pods[:MAX_PODS]:
        if any(not failure.destination for failure in outcome.unschedulable.get(pod.key, ())):
            return  # The pod itself is the cause, so no change to a destination helps.
        refusals = simulation.find_refusals(name, pod)
        destinations = list(refusals.closest if refusals else ())
        if not is_cost_driven and not outcome.is_feasible and has_details(ctx.view):
            destinations[:0] = group_by_destination(outcome.unschedulable[pod.key])
        fix = describe_fix(ctx.view, destinations)
        fixes.append(fix and f"to fit pod {'/'.join(pod.key)} {fix}")
    if fixes and all(fixes):
        more = len(pods) - len(fixes)
        yield "; ".join(fixes) + (f"; likewise for {pluralize(more, 'more pod')}" if more else "")
    if not (is_cost_driven and outcome.is_feasible and len(outcome.node_claims) == 1):
        return
    if isinstance(verify(ctx, Suggestion([candidate])), removal.Removal):
        return
    yield from _suggest_settings(ctx, simulation, candidate, outcome)
    yield from _suggest_types(ctx, simulation, candidate, outcome.node_claims[0])


def _suggest_settings(
    ctx: DisruptionContext,
    simulation: SchedulingSimulation,
    candidate: Candidate,
    outcome: SchedulingResult,
) -> Iterator[str]:
    """Name each change of a setting with which the replacement would be accepted."""
    for remedy, changes in _SETTINGS:
        view = Projection(ctx.view, ctx.moment)
        view.settings = replace(view.settings, **changes)
        changed = DisruptionContext(view, ctx.moment)
        result = removal.evaluate_outcome(changed, simulation, (candidate,), outcome)
        if isinstance(result, removal.Removal):
            yield remedy


def _suggest_types(
    ctx: DisruptionContext,
    simulation: SchedulingSimulation,
    candidate: Candidate,
    planned: NewNodeClaim,
) -> Iterator[str]:
    """Name the types that would be a cheaper replacement if the NodePool allowed them."""
    view, price = ctx.view, removal.get_billed_price(ctx, [candidate]) or 0.0
    max_price = price * (1 - objective.get_min_savings_ratio(view, [candidate]))
    kept = Requirements.all_of(req for req in planned.requirements if req.key in _KEPT_KEYS)
    pods = causes.find_pods(simulation, candidate.node.name, planned.pods)
    infos = [build_required_pod_info(pod, view) for pod in pods]
    cheaper = sorted(
        (launch_price, it.name)
        for it in simulation.types.values()
        if resources.fits(planned.requests, it.allocatable)
        and is_compatible(it, kept)
        and (launch_price := removal.get_worst_launch_price(it, kept)) < max_price
        and all(any(is_compatible(it, alt) for alt in info.alternatives) for info in infos)
    )
    template = simulation.get_template(planned.node_pool)
    allowed = {it.name for it in template.types} if template else set()
    missing = [name for _, name in cheaper if name not in allowed]
    is_spot = cooldown.is_spot(candidate)
    if missing and len(cheaper) >= (removal.MIN_SPOT_TO_SPOT_TYPES if is_spot else 1):
        pool = f"{view.pool_terms(planned.node_pool).noun} {planned.node_pool}"
        also = (
            f" and {_SETTINGS[0][0]}" if is_spot and not view.settings.allows_spot_to_spot else ""
        )
        yield f"allow cheaper instance types ({format_names(missing)}) in {pool}{also}"
