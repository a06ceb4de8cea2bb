"""Computes what a node's pods lose in an eviction, in USD, beyond the cost of an ordinary move.

A pod may state the amount in an annotation. Otherwise a pod that runs to completion loses what its
share of the node has cost since it started, unless it has no work to lose.
"""

from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.moment import HOUR
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.jobs import pod_progress, running_work
from unmoor.policy.types import Candidate


def list_costs(ctx: DisruptionContext, candidate: Candidate) -> list[tuple[float, Pod]]:
    """Return each pod of the node that has such a cost, with the amount."""
    work = ctx.candidate_cache.get_work_pods(candidate.node.name)
    costs = ((get_cost_usd(ctx, candidate, pod), pod) for pod in work)
    return [(usd, pod) for usd, pod in costs if usd > 0]


def describe(usd: float, pod: Pod) -> str:
    name = "/".join(pod.key)
    if running_work.get_restart_cost_usd(pod) is not None:
        return f"pod {name} has a {names.RESTART_COST} of {usd:g} USD"
    return f"pod {name} would lose work that has cost {usd:.3g} USD, so wait for it to finish"


def get_remedy(pod: Pod) -> str | None:
    """Return how to lower the pod's restart cost, if the user has stated it."""
    if running_work.get_restart_cost_usd(pod) is None:
        return None
    return f"lower that pod's annotation {names.RESTART_COST}"


def get_cost_usd(ctx: DisruptionContext, candidate: Candidate, pod: Pod) -> float:
    if pod.is_deleting:
        return 0.0
    if (stated := running_work.get_restart_cost_usd(pod)) is not None:
        return stated
    simulation, started_at = ctx.simulation, pod.status.start_time
    is_counted = pod.runs_to_completion and running_work.is_enabled(ctx.view, candidate.node_pool)
    if not is_counted or simulation is None or started_at is None:
        return 0.0
    if not pod_progress.has_work_to_lose(ctx.view, pod, ctx.moment):
        return 0.0
    load = simulation.get_load(candidate.node.name)
    shares = (
        amount / size
        for name, amount in simulation.get_requests(pod).items()
        if (size := load.used.get(name, 0) + max(load.free.get(name, 0), 0)) > 0
    )
    price_usd_per_h = simulation.get_price(candidate.node.metadata.labels) or 0.0
    return price_usd_per_h * max(shares, default=0.0) * ctx.moment.since_s(started_at) / HOUR
