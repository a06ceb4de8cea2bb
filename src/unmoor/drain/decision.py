"""Asks the table about a pod, and explains its ruling. No caller overrules it."""

from unmoor.drain import table
from unmoor.drain.context import MoveContext
from unmoor.drain.facts.pod_facts import NOTHING_GIVEN, GivenFacts, PodFacts
from unmoor.drain.messages import rulings
from unmoor.drain.pod_move import PodMove
from unmoor.model.core.pod import Pod
from unmoor.steps.verdict import Reason

REPLICA_REASONS = frozenset({Reason.LAST_REPLICA, Reason.MAX_UNAVAILABLE, Reason.PODS_CANNOT_START})
"""The reasons for which a workload cannot spare a pod."""


def get_facts(ctx: MoveContext, pod: Pod, given: GivenFacts = NOTHING_GIVEN) -> PodFacts:
    return PodFacts(ctx, pod, table.choose_floor, given)


def decide(ctx: MoveContext, pod: Pod, given: GivenFacts = NOTHING_GIVEN) -> PodMove:
    facts = get_facts(ctx, pod, given)
    return rulings.explain(PodMove(*table.decide(facts)), facts)
