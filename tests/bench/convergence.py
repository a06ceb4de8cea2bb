"""Measures where consolidation converges, and how many pods it moves. Runs as its own process.

python -m tests.bench.convergence --nodes 1000 --pods 0

The same cluster is consolidated by unmoor and by a baseline that uses only binary search and single
nodes, regardless of the saving. Commands are applied as planned, and no time passes. Generating the
cluster is not timed.
"""

from __future__ import annotations

import gc
from collections.abc import Callable
from typing import Any, TypeAlias

from tests.bench.instruments import Stopwatch, print_measured
from tests.bench.projected_cluster import ProjectedCluster
from unmoor.analysis.plan.lower_bound import BoundMethod, compute_lower_bound
from unmoor.model import kinds
from unmoor.model.config.settings import Settings
from unmoor.policy.consolidation import karpenter_rules
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.disruption.candidates import eligibility
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.types import Command, build_proposal
from unmoor.policy.disruption.worth import cost
from unmoor.policy.disruption.worth.removal import Removal, try_removal
from unmoor.policy.verdict import Method
from unmoor.sim.clusters.profile import REALISTIC, ClusterFeature, ClusterProfile

Strategy: TypeAlias = Callable[[DisruptionContext], Command | None]

UTILIZATION = 0.6
BLOCKING_KINDS = frozenset(
    (
        ClusterFeature.PDB,
        ClusterFeature.DO_NOT_EVICT,
        ClusterFeature.BARE_POD,
        ClusterFeature.TAINT,
        ClusterFeature.TOLERATION,
        ClusterFeature.STARTUP_TAINT,
        ClusterFeature.EPHEMERAL_TAINT,
        ClusterFeature.CORDON,
        ClusterFeature.UNMANAGED,
        ClusterFeature.NO_NODE_CLAIM,
        ClusterFeature.IN_FLIGHT,
    )
)
"""Features that block consolidation entirely are irrelevant to the search."""
MAX_COMMANDS = 60
NO_SAVINGS_THRESHOLD = Settings(min_savings_ratio=0.0, workload_move_cooldown_s=0.0)


def build_mix(nodes: int, pods: int) -> ClusterProfile:
    """Return a mix with pod constraints and no blocked nodes. ``pods`` 0 fills the nodes."""
    shares = {kind: share for kind, share in REALISTIC.items() if kind not in BLOCKING_KINDS}
    return ClusterProfile(seed=1, nodes=nodes, pods=pods, shares=shares, utilisation=UTILIZATION)


def unmoor_strategy(ctx: DisruptionContext) -> Command | None:
    """Return unmoor's next consolidation command."""
    return consolidation_method.propose(ctx).command


def baseline_strategy(ctx: DisruptionContext) -> Command | None:
    """Try the empty nodes, then a prefix of the candidates, then a single node."""
    scan = eligibility.scan_nodes(
        ctx.view, Method.CONSOLIDATION, consolidation_method.should_disrupt, ctx.moment
    )
    order = ctx.view.settings.consolidation_order or "fewest-pods"
    ordered = cost.sort_candidates(scan.candidates, order, ctx.moment)
    empty = [candidate for candidate in ordered if not candidate.pods]
    removal = try_removal(ctx, empty) if empty else karpenter_rules.find_prefix(ctx, ordered)
    if not isinstance(removal, Removal):
        attempts = (try_removal(ctx, [candidate]) for candidate in ordered)
        removal = next((attempt for attempt in attempts if isinstance(attempt, Removal)), None)
    if removal is None:
        return None
    proposed = build_proposal(scan, removal.nodes, "", removal.plan, removal.saving_usd_per_h)
    return proposed.command


def compute_bounds(ctx: DisruptionContext) -> dict[str, float]:
    """Return the lower bounds in USD per hour, without and with replacements."""
    delete_only = compute_lower_bound(ctx, BoundMethod.LINEAR_PROGRAM, allow_launch=False)
    bound = compute_lower_bound(ctx, BoundMethod.LINEAR_PROGRAM)
    assert delete_only is not None
    assert bound is not None
    return {"bound_kept_usd_per_h": delete_only.usd_per_h, "bound_usd_per_h": bound.usd_per_h}


def run_to_convergence(
    mix: ClusterProfile, settings: Settings, strategy: Strategy
) -> dict[str, Any]:
    """Apply commands until there are none or the limit is reached."""
    cluster = ProjectedCluster(mix, settings)
    gc.collect()
    gc.freeze()
    durations: list[float] = []
    steps: list[dict[str, Any]] = []
    initial: dict[str, Any] = {
        "nodes": len(cluster.store.all(kinds.NODES)),
        "first_usd_per_h": cluster.price_usd_per_h(),
    } | compute_bounds(cluster.new_context())
    while len(steps) < MAX_COMMANDS:
        watch = Stopwatch()
        command = strategy(cluster.new_context())
        durations.append(watch.cpu_s)
        if command is None:
            break
        moved = cluster.execute(command)
        steps.append(
            {
                "gone": len(command.nodes),
                "come": len(command.replacements),
                "moved": moved,
                "usd_per_h": cluster.price_usd_per_h(),
                "cpu_s": durations[-1],
            }
        )
    return initial | {
        "commands": len(steps),
        "bought": sum(step["come"] for step in steps),
        "last_usd_per_h": cluster.price_usd_per_h(),
        "moves": sum(cluster.moves.values()),
        "moved_pods": len(cluster.moves),
        "worst_s": max(durations),
        "total_s": sum(durations),
        "steps": steps,
    }


def measure(nodes: int, pods: int) -> dict[str, Any]:
    """Measure both strategies."""
    mix = build_mix(nodes, pods)
    return {
        "ours": run_to_convergence(mix, Settings(), unmoor_strategy),
        "plain": run_to_convergence(mix, NO_SAVINGS_THRESHOLD, baseline_strategy),
    }


def main() -> None:
    """Print the figures as JSON."""
    print_measured(measure)


if __name__ == "__main__":
    main()
