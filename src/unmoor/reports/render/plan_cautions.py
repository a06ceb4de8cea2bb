"""The caveats that a reader must see before acting on a plan's headline."""

from collections import Counter
from collections.abc import Iterator

from unmoor.analysis.plan.schema import PlanDocument
from unmoor.model.formatting import PRICE_REMEDY, format_names, pluralize
from unmoor.model.kinds import PDBS
from unmoor.reports.render.plan_wording import name_blocker
from unmoor.steps.verdict import Method, Reason

UNSAFE_WARNING = (
    "NOT SAFE TO ACT ON: the input lacks data that could block these commands, so every saving is "
    "unverified."
)
WITHOUT_POOLS = "No NodePool manages these nodes. To see what drains hurt, run `unmoor impact`."
LARGE_COMMAND_NODES = 5
LARGE_COMMAND_SHARE = 0.25
"""A command is large if it drains ``LARGE_COMMAND_NODES`` nodes and over this share of a pool."""


def list_cautions(plan: PlanDocument, limit: int | None = None) -> list[str]:
    """List the cautions, worst first. Each kind that can repeat is cut to ``limit``."""
    messages = [plan.unsafe_cause] if plan.unsafe_cause else []
    if not plan.is_safe:
        messages.append(UNSAFE_WARNING)
    if plan.controller in {"none", "cluster-autoscaler"}:
        messages.append(WITHOUT_POOLS)
    if unpriced := plan.before.unpriced_nodes:
        messages.append(
            f"The price of {unpriced:,} of {pluralize(plan.before.nodes, 'node')} is unknown, so "
            f"the totals leave them out: {PRICE_REMEDY}."
        )
    if not plan.is_complete:
        messages.append(f"The plan is cut short: {plan.end}.")
    messages += _describe_unknown_types(plan)
    messages += [*_describe_pauses(plan)][:limit]
    messages += (plan.cautions or ())[:limit]
    messages += _describe_short_estimates(plan)
    return [*messages, *[*_describe_blocked_drains(plan), *_describe_large_commands(plan)][:limit]]


def _describe_unknown_types(plan: PlanDocument) -> Iterator[str]:
    if unknown := [new for c in plan.commands for new in c.replacements if new.has_unknown_type]:
        yield (
            f"Karpenter chooses the instance type of {pluralize(len(unknown), 'replacement')} in "
            f"pool {format_names(sorted({new.node_pool for new in unknown}))}, because no type "
            "that unmoor knows fits. If Karpenter finds none either, the old nodes stay."
        )


def _describe_pauses(plan: PlanDocument) -> Iterator[str]:
    for blocker in (blocker for blocker in plan.blockers if blocker.reason == Reason.PAUSED):
        yield f"A pause keeps {pluralize(len(blocker.nodes), 'node')} ({name_blocker(blocker)})."


def _describe_short_estimates(plan: PlanDocument) -> Iterator[str]:
    enabled = plan.with_consolidation or None
    karpenter = plan.karpenter_estimate or (enabled.karpenter_estimate if enabled else None)
    for name, outcome in (
        ("estimate for Karpenter", karpenter),
        ("plan with consolidation on", enabled.outcome if enabled else None),
    ):
        if outcome and not outcome.is_complete:
            yield f"The {name} is cut short, so it may understate the saving; raise --steps."


def _describe_blocked_drains(plan: PlanDocument) -> Iterator[str]:
    for number, command in enumerate(plan.commands, 1):
        exhausted = tuple(budget.name for budget in command.budgets if budget.allowed <= 0)
        if exhausted and command.method == Method.TERMINATION:
            yield (
                f"Command {number} is blocked until {format_names(exhausted)} allows an eviction; "
                "its duration and saving assume no delay."
            )


def _describe_large_commands(plan: PlanDocument) -> Iterator[str]:
    """Yield a caution for the first large command of each pool. Empty nodes do not count."""
    pools = {node.name: node.node_pool for node in plan.nodes}
    sizes = Counter(node.node_pool for node in plan.nodes if node.added_by is None)
    reported = set()
    for number, command in enumerate(plan.commands, 1):
        removed = Counter(pools.get(name, "") for name in command.nodes)
        drained = Counter[str]()
        if command.method != Method.TERMINATION and not command.disruption:
            sources = {move.source for move in command.moves}.intersection(command.nodes)
            drained.update(pools.get(name, "") for name in sources)
        allowed = {b.name: b.allowed for b in command.budgets if b.kind != PDBS.kind}
        for pool, count in sorted(drained.items()):
            is_large = count >= LARGE_COMMAND_NODES and count > LARGE_COMMAND_SHARE * sizes[pool]
            if is_large and pool not in reported:
                reported.add(pool)
                share = min(allowed.get(pool, 0) / max(sizes[pool], 1), 1)
                cause = f"its disruption budget allows {share:.0%}" if share else "it has no budget"
                yield (
                    f"Command {number} removes {removed[pool]:,} of the {sizes[pool]:,} nodes of "
                    f"pool {pool} at once, because {cause}. Karpenter's default budget is 10%."
                )
        sizes.subtract(removed)
        sizes.update(new.node_pool for new in command.replacements)
