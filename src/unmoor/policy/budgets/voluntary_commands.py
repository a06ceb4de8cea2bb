"""Reads the commands that a pace and a topology key depend on. Repairs are not among them."""

from unmoor.model.disruption import Disruption
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.steps.verdict import Method

_REASONS: dict[str, str] = {
    Method.EXPIRATION: budgets.EXPIRED,
    Method.DRIFT: budgets.DRIFTED,
    Method.EMPTINESS: budgets.EMPTY,
}


def is_voluntary(method: str) -> bool:
    return method in _REASONS or method == Method.CONSOLIDATION


def get_budget_reason(method: str, *, is_empty: bool) -> str:
    """Return the reason under which a method removes a node, or "" if it is no such method."""
    if method == Method.CONSOLIDATION:
        return budgets.EMPTY if is_empty else budgets.UNDERUTILIZED
    return budgets.UNHEALTHY if method == Method.REPAIR else _REASONS.get(method, "")


def list_ahead(view: View, own: Disruption | None = None) -> list[Disruption]:
    """Return the commands that a new one must respect, oldest first.

    With ``own``, return those that are ahead of that command: they have begun to drain, or neither
    has and they are older. So of two commands that conflict, only one gives way.
    """
    commands = (c for c in view.all(DISRUPTIONS).values() if is_voluntary(c.spec.method))
    ordered = sorted((c for c in commands if not c.is_observed), key=lambda c: c.sort_key)
    if own is None or not own.name:  # A draft has no name, and is behind every stored command.
        return ordered
    return [
        command
        for command in ordered
        if command.name != own.name
        if command.has_drained or (not own.has_drained and command.sort_key < own.sort_key)
    ]


def get_reasons(command: Disruption, pool: str) -> set[str]:
    """Return the budget reasons for which the command removes nodes of the pool."""
    if (share := command.spec.node_pools.get(pool)) is None:
        return set()
    actual = command.status.actual
    drained = [node for node in actual.nodes if node.name in share.nodes] if actual else None
    if reason := _REASONS.get(command.spec.method):
        return set() if drained == [] else {reason}
    if drained is None:
        return {budgets.UNDERUTILIZED if command.spec.moved_pods else budgets.EMPTY}
    reasons = {budgets.UNDERUTILIZED if node.pods else budgets.EMPTY for node in drained}
    return reasons | {budgets.UNDERUTILIZED} if command.has_displaced_pods else reasons


def get_eviction_reason(command: Disruption) -> str:
    """Return the budget reason for which the command evicts pods, or "" if it is not voluntary."""
    method = command.spec.method
    return _REASONS.get(method, budgets.UNDERUTILIZED) if is_voluntary(method) else ""
