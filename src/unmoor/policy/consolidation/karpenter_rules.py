"""Karpenter's consolidation rules, for the estimate in a plan and for the simulated Karpenter.

Karpenter deletes empty nodes first. Then it searches for the longest prefix of its ordered
candidates that needs at most one replacement, and last it tries one node at a time. It takes any
saving at list prices, however many pods have to move, which a context with ``follows_karpenter``
allows.
"""

from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from unmoor.engine.scheduling.instance_selection import predict_launch
from unmoor.model.config.settings import ANNOTATED, DEFAULTS, EVICT, Settings
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.policy.budgets import budgets
from unmoor.policy.consolidation.node_sets import filter_within_budgets, select_empty
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import balanced, cost
from unmoor.policy.cost.removal import Removal, get_total_price, try_removal
from unmoor.policy.types import Candidate

MAX_PREFIX_NODES = 100
"""Karpenter's multi-node search considers no more candidates than this."""


def without_own_settings(settings: Settings) -> Settings:
    """Turn off the settings that Karpenter does not have.

    Those for spot-to-spot and preferences stand for Karpenter's own options if these are unknown.
    """
    own = settings.karpenter
    return replace(
        settings,
        spot_to_spot=settings.spot_to_spot if own.spot_to_spot is None else own.spot_to_spot,
        preference_policy=own.preference_policy or settings.preference_policy,
        min_savings_ratio=0.0,
        max_drifted_ratio=1.0,
        workload_move_cooldown_s=0.0,
        instance_type_cooldown_s=0.0,
        balanced_factor=None,
        max_disrupted_nodes=None,
        max_disrupted_nodes_per_provisioner=None,
        running_jobs=EVICT,
        checks_workload_health=False,
        paused="",
        errors=(),
        observe=(),
        alert_query=DEFAULTS.alert_query,
        surge=ANNOTATED,
    )


def with_karpenters_planning(identity: OperatorIdentity) -> OperatorIdentity:
    """Plan room for the running pods as they are, whatever their owners would create."""
    return replace(identity, keeps_pod_sizes=True, plans_bare_pods=True)


def sort_candidates(ctx: DisruptionContext, candidates: Iterable[Candidate]) -> list[Candidate]:
    """Sort nodes with the highest price per disruption cost first, like Karpenter 1.14 and 1.15."""

    def rank(candidate: Candidate) -> tuple[float, object]:
        disruption_cost = 1 + sum(max(cost.get_eviction_cost(pod), 0.0) for pod in candidate.pods)
        price = get_total_price([candidate], ctx.required_simulation) or 0.0
        return -price / disruption_cost, candidate.tie_breaker

    return sorted(candidates, key=rank)


def try_scored_removal(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> Removal | None:
    """Return the removal of these nodes, if it also has the score that ``Balanced`` requires.

    Every offering of a replacement must be cheaper than the nodes, but the score counts on the
    cheapest one.
    """
    if (removal := try_removal(ctx, nodes)) is None:
        return None
    saving = removal.price_usd_per_h or 0.0
    for planned in removal.plan.node_claims:
        types = ctx.required_simulation.get_instance_types(planned.node_pool)
        cheapest = predict_launch(
            map(types.__getitem__, planned.instance_types), planned.requirements
        )
        saving -= cheapest.offering.price_usd_per_h or 0.0
    return None if balanced.check_score(ctx, nodes, saving) else removal


def find_empty(ctx: DisruptionContext, ordered: Sequence[Candidate]) -> Removal | None:
    selected = select_empty(ctx, [candidate for candidate in ordered if not candidate.pods])
    return try_removal(ctx, selected[:MAX_PREFIX_NODES]) if selected else None


def find_prefix(ctx: DisruptionContext, ordered: Sequence[Candidate]) -> Removal | None:
    """Find a long removable prefix by binary search, without the checks that unmoor adds."""
    in_use = [candidate for candidate in ordered if candidate.pods]
    selected = filter_within_budgets(ctx, in_use, budgets.UNDERUTILIZED)
    return search_prefixes(selected, lambda prefix: try_scored_removal(ctx, prefix))


def search_prefixes[T](
    ordered: Sequence[Candidate], attempt: Callable[[Sequence[Candidate]], T | None]
) -> T | None:
    """Return the result of the longest prefix of two or more nodes that a binary search finds."""
    best, low, high = None, 2, min(len(ordered), MAX_PREFIX_NODES)
    while low <= high:
        size = (low + high) // 2
        if result := attempt(ordered[:size]):
            best, low = result, size + 1
        else:
            high = size - 1
    return best


def find_single(ctx: DisruptionContext, ordered: Sequence[Candidate]) -> Removal | None:
    """Return the removal of the first node that can go alone. The budgets must allow each one."""
    return next(filter(None, (try_scored_removal(ctx, [candidate]) for candidate in ordered)), None)
