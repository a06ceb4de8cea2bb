"""Plans the nodes of a consolidation command again, when it would otherwise be cancelled.

The method's own search runs on the cluster as it would be without the command, and may choose only
among the nodes that the command removes or partly drains. The result has thus passed every check of
a new command. It replaces the spec, and is then validated like any other.

This happens only in the phase Pending, before anything is launched or evicted. The command of a
reviewed plan never changes, and one for empty nodes must not begin to move pods. A command whose
nodes go in a fixed order is cancelled too, since another node may now be first.
"""

from collections.abc import Sequence

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase, ExclusionReason
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.node_fit import without_command
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.cost import objective
from unmoor.policy.methods import registry
from unmoor.policy.types import Candidate, Command

MAX_REPLANS = 2
"""No other command starts while one is Pending, so it must not follow every change for ever."""


def plan(ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]) -> Command | None:
    """Return what the method would now do with the command's nodes, if anything."""
    if not _may_change(ctx.view, command, nodes):
        return None
    own = {node.uid for node in (*command.nodes, *(d.node for d in command.partial_drains))}
    # The other shared caches follow the changes of the real view, so this context has its own.
    simulator = SimulationCache(usage_cache=ctx.usage)
    search = DisruptionContext(
        _ViewWithoutCommand(ctx.view, command), ctx.moment, simulator, ctx.exclusions
    )
    search.candidate_cache.restrict(lambda node: node.uid in own)
    planned = registry.propose(search, [command.spec.method]).command
    # These results refer to the context, which would keep a second simulation in memory.
    search.cached.clear()
    return planned


def list_dropped_nodes(view: View, command: Disruption) -> list[Node]:
    """Return the nodes that are still cordoned for an earlier plan of the command."""
    if not command.replans:
        return []
    planned = {node.uid for node in command.spec.nodes}
    return [n for n in view.nodes_in(command.name) if n.uid not in planned and not n.is_deleting]


def _may_change(view: View, command: Disruption, nodes: Sequence[Candidate]) -> bool:
    spec, settings = registry.get_method_spec(command), view.settings
    if spec is None or not spec.is_cost_driven or command.is_for_empty_nodes:
        return False
    if names.PLAN in command.metadata.annotations or settings.apply_only:
        return False
    if command.phase is not DisruptionPhase.PENDING or command.replans >= MAX_REPLANS:
        return False
    # The spec must go on listing a node that has a cooldown, or that a user has deleted.
    excluded = command.status.excluded
    reasons = {excluded[node.name].reason for node in command.spec.nodes if node.name in excluded}
    if reasons - {ExclusionReason.INELIGIBLE} or len(nodes) < len(command.nodes):
        return False
    is_ordered = not all(objective.applies_to(view, candidate.node_pool) for candidate in nodes)
    return not (is_ordered or settings.consolidation_order)


class _ViewWithoutCommand(View):
    """A copy of a view in which a Pending command does not exist, and its nodes are uncordoned."""

    def __init__(self, view: View, command: Disruption) -> None:
        super().__init__(view.settings, view.identity)
        self._copy_from(view)
        self._renewals = dict(view._renewals)  # noqa: SLF001 - a field of the base class
        self._drop(DISRUPTIONS.kind, command.key)
        for node in view.nodes_in(command.name):
            self._put(without_command(node))
