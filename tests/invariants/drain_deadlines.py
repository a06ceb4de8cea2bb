"""Says when the deadline of a drain is so near that a pod must go."""

from math import inf

from tests.invariants.command_history import CommandHistory
from tests.invariants.ground_truth import deleted_at, get_annotations, is_deleting
from unmoor.model import names
from unmoor.model.core.meta import JSON

DEADLINE_MARGIN_S = 15.0
"""How much earlier than its grace period requires a pod may be evicted before a drain deadline."""


def is_deadline_near(history: CommandHistory, node: JSON, pod: JSON) -> bool:
    """Return whether the pod may need the rest of its node's drain to stop."""
    return _is_deadline_within(history, node, pod["spec"].get("terminationGracePeriodSeconds", 30))


def overrides_floor(history: CommandHistory, node: JSON, pod: JSON) -> bool:
    """Return whether the node's deadline is so near that the pod need not wait for its replicas."""
    return _is_deadline_within(history, node, _get_claimed_grace_s(history, node, pod))


def _get_claimed_grace_s(history: CommandHistory, node: JSON, pod: JSON) -> float:
    """A pod's grace period claims at most half of the node's ``terminationGracePeriod``."""
    grace_s: float = pod["spec"].get("terminationGracePeriodSeconds", 30)
    period_s = history.grace_period_s(node)
    return grace_s if period_s is None else min(grace_s, period_s / 2)


def _is_deadline_within(history: CommandHistory, node: JSON, grace_s: float) -> bool:
    period_s = history.grace_period_s(node) or 0.0
    is_forced_out = history.get_forced_for_s(node) + grace_s + DEADLINE_MARGIN_S >= period_s
    if is_forced_out or history.truth.is_beside:  # There, only a forced drain has a deadline.
        return is_forced_out
    if names.DRAIN_DEADLINE in get_annotations(node):
        return True
    if not is_deleting(node):
        return False
    elapsed_s = (history.truth.now() - deleted_at(node)).total_seconds() + history.tolerances.skew_s
    deadline_s = min(history.drain_deadlines_s(node), default=inf)
    return elapsed_s + grace_s + DEADLINE_MARGIN_S >= deadline_s
