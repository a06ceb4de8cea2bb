"""Selects nodes for a soft (PreferNoSchedule) taint, which steers evicted pods away from the nodes
that are likely to be disrupted next.

These are the nodes that a method will certainly disrupt, those that the next waves of consolidation
will remove, and the emptiest consolidation candidates of Provisioners that are not destinations of
a running command. Protected nodes and nodes in observe mode are excluded. Nodes that are already
tainted are favored, so that taints do not flap.
"""

from __future__ import annotations

from collections.abc import Iterable

from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.model import resources
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption
from unmoor.model.kinds import NODES
from unmoor.model.moment import Moment
from unmoor.model.quantity import QuantityError
from unmoor.model.state.snapshot import View
from unmoor.policy import observe_mode
from unmoor.policy.consolidation.target import BRIEF_BLOCKERS
from unmoor.policy.disruption.candidates import eligibility
from unmoor.policy.disruption.candidates.candidate_cache import CandidateCache
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.limits import concurrency
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.disruption.worth import objective
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.methods import rolling_replacement
from unmoor.policy.methods.registry import MethodSpec
from unmoor.policy.methods.rolling_replacement import RollingMethod
from unmoor.policy.orchestration.placement_accuracy import NODE_PREFIX

MAX_UTILIZATION = 0.5
"""A node with a higher utilization is unlikely to be consolidated next, so it is not tainted."""
HYSTERESIS = 0.1
"""Subtracted from the utilization of a node that is already tainted."""
MAX_TAINTED_NODES = 50
"""Caps the tainted nodes, since each one costs two API writes."""
MAX_TAINTED_NODES_CONCURRENT = 500
"""The cap for pools with concurrent commands, which evict many more pods at once."""
MAX_TAINTED_RATIO = 0.25
"""The largest fraction of consolidation candidates that is tainted. Tainting all would have no
effect.
"""


def select_nodes_to_taint(view: View, command: Disruption, moment: Moment) -> tuple[Node, ...]:
    """Return the nodes likely to be disrupted after this command, most certain first."""
    commands = [command, *concurrency.list_running(view, before=command)]
    disrupting = {ref.name for running in commands for ref in running.nodes}
    excluded = disrupting.union(*map(_get_destinations, commands))
    # A wave relies on these taints until it ends, even if another kind of command starts meanwhile.
    waves = (running for running in commands if running.spec.next_nodes and not running.stall)
    wave = max(waves, key=lambda running: running.sort_key, default=command)
    next_nodes = map(view.node, (name for name in wave.spec.next_nodes if name not in excluded))
    selected = {node.name: node for node in next_nodes if node and not node.is_cordoned}
    ctx = DisruptionContext(view, moment)
    for spec in methods_registry.METHODS:
        rolling = spec.rolling_method
        for node in (
            _list_rolling_nodes(ctx, rolling)
            if rolling
            else _list_likely_nodes(ctx, spec, disrupting, excluded)
        ):
            if not node.is_cordoned and node.name not in disrupting:
                selected.setdefault(node.name, node)
    limit = MAX_TAINTED_NODES_CONCURRENT if command.spec.is_concurrent else MAX_TAINTED_NODES
    return tuple(selected.values())[:limit]


def _list_rolling_nodes(ctx: DisruptionContext, rolling: RollingMethod) -> list[Node]:
    return sorted(
        rolling_replacement.find_due_nodes(ctx, rolling),
        key=lambda n: rolling_replacement.get_sort_key(n, ctx.view.node_claim_for_node(n), rolling),
    )


def _list_likely_nodes(
    ctx: DisruptionContext, spec: MethodSpec, disrupting: set[str], excluded: set[str]
) -> list[Node]:
    scan = eligibility.scan_pass(ctx, spec.method, spec.should_disrupt)
    eligible = [
        candidate
        for candidate in scan.candidates
        if candidate.node.name not in disrupting and _is_acted_on(ctx.view, spec, candidate)
    ]
    if spec.is_cost_driven:
        eligible = [c for c in eligible if not objective.applies_to(ctx.view, c.node_pool)]
        limit = int(MAX_TAINTED_RATIO * len(eligible))
        eligible = _select_emptiest([c for c in eligible if c.node.name not in excluded])[:limit]
    return [candidate.node for candidate in eligible]


def should_keep_taint(view: View, node: Node, moment: Moment) -> bool:
    """Return whether a method still wants to disrupt the node, and nothing blocks that for long."""
    if node.is_deleting or node.is_cordoned or node.disruption:
        return False
    for spec in methods_registry.METHODS:
        cache = CandidateCache(view, moment)
        result = eligibility.evaluate_node(cache, node, spec.method, spec.should_disrupt)
        brief = BRIEF_BLOCKERS if spec.is_cost_driven else rolling_replacement.TRANSIENT_BLOCKERS
        if all(verdict.reason in brief for verdict in result.verdicts):
            return True
        if result.candidate is not None and _is_acted_on(view, spec, result.candidate):
            return True
    return False


def list_tainted_nodes(view: View) -> tuple[Node, ...]:
    return tuple(node for node in view.sorted(NODES) if node.has_soft_taint)


def _is_acted_on(view: View, spec: MethodSpec, candidate: Candidate) -> bool:
    return not observe_mode.get_observe_reason(view, spec.method, candidate.node_pool)


def _get_destinations(command: Disruption) -> set[str]:
    return {to[len(NODE_PREFIX) :] for to in command.spec.moves if to.startswith(NODE_PREFIX)}


def _select_emptiest(eligible: Iterable[Candidate]) -> list[Candidate]:
    usage = PodUsageCache()
    used = [(_get_utilization(c, usage) - HYSTERESIS * c.node.has_soft_taint, c) for c in eligible]
    ranked = sorted(used, key=lambda pair: (pair[0], pair[1].node.name))
    return [candidate for share, candidate in ranked if share <= MAX_UTILIZATION]


def _get_utilization(candidate: Candidate, usage_cache: PodUsageCache) -> float:
    """Return the larger of the requested CPU and memory fractions."""
    try:
        allocatable = resources.parse_resources(candidate.node.status.allocatable)
    except QuantityError:
        return 1.0
    used = resources.total(usage_cache.for_pod(pod) for pod in candidate.pods)
    shares = (
        used.get(name, 0) / allocatable[name]
        for name in (resources.CPU, resources.MEMORY)
        if allocatable.get(name)
    )
    return max(shares, default=1.0)
