"""Ranks the nodes as part of the search's reconciler, whose simulation cache it shares.

The ranks are only recorded in the view. ``soft_taint`` writes them, so that a failed write does not
delay a command, and a long search does not delay the lifting of a taint.
"""

from collections.abc import Container

from unmoor.lifecycle.disruption.soft_taint import get_recorded_ranks
from unmoor.lifecycle.provisioning.exclusions import find_exclusions
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.context import concurrency
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.soft_taints.ranks import Ranking, add_waves, is_outdated, rank_nodes
from unmoor.steps.effects import RecordRanks
from unmoor.steps.step import Step


def rank_if_due(
    view: View,
    previous: Ranking | None,
    known_commands: Container[str],
    simulator: SimulationCache,
    moment: Moment,
) -> Step[Ranking]:
    """``known_commands`` has the UIDs of the commands that the last reconcile saw."""
    commands = [command for command in concurrency.list_running(view) if not command.stall]
    started = [command for command in commands if command.uid not in known_commands]
    if view.identity.is_observing:
        return Step()
    if previous is None or is_outdated(previous, started, moment):
        ctx = DisruptionContext(view, moment, simulator, find_exclusions(view, {}, moment))
        ranking = rank_nodes(ctx, commands, previous)
    else:
        ranking = add_waves(view, previous, started, moment)
    is_changed = ranking is not previous and ranking.ranks != get_recorded_ranks(view)
    return Step((RecordRanks(ranks=dict(ranking.ranks)),) if is_changed else (), ranking)
