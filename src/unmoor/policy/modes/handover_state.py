"""Tells which controller, if any, disrupts the nodes of a NodePool that was handed over."""

from typing import Literal

from unmoor.model import handover, names
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state import pause
from unmoor.model.state.snapshot import View
from unmoor.policy.modes import permission

State = Literal["served", "observed", "annotation-missing", "budget-missing"]


def get_state(view: View, pool: NodePool) -> State | None:
    """Return the state as this process sees it, or None if the pool has no trace of a handover."""
    annotations, budgets = pool.metadata.annotations, pool.spec.disruption.budgets
    if half := handover.find_missing_half(annotations, budgets):
        return "annotation-missing" if half == "annotation" else "budget-missing"
    if not handover.is_handed_over(annotations, budgets):
        return None
    is_observed = view.identity.is_observing or pause.has_observe_annotation(pool)
    return "observed" if is_observed else "served"


def describe_unserved(pool: NodePool) -> tuple[str, str] | None:
    """Return the cause and the remedy if the controller would skip the pool despite an adoption.

    A manifest has no resourceVersion. It is not judged, since Karpenter has not seen it yet.
    """
    is_judged = pool.metadata.resource_version and not pool.is_static
    return permission.describe_missing_hash(pool) if is_judged else None


def describe_missing_half(pool: NodePool) -> tuple[str, str] | None:
    """Return the cause and the remedy if the pool's handover is partly reverted."""
    half = handover.find_missing_half(pool.metadata.annotations, pool.spec.disruption.budgets)
    if half is None:
        return None
    ref, annotation = pool.display_ref, f"annotation {names.ADOPTED}"
    if half == "annotation":
        return handover.describe_missing_annotation(ref)
    cause = f"it has the {annotation} without unmoor's budget of 0, so it is left to Karpenter"
    remedy = f"put the output of `unmoor adopt {ref} --print-patch` into the pool's source, "
    remedy += f"or run `unmoor release {ref}`"
    return cause, remedy


def describe_lost_budget(pool: NodePool) -> tuple[str, str] | None:
    """Return the cause and the remedy if the budget of a handover has replaced the default one."""
    own = handover.user_budgets(pool.metadata.annotations, pool.spec.disruption.budgets)
    if own or not permission.is_handed_over(pool):
        return None
    default = handover.DEFAULT_BUDGET["nodes"]
    cause = f"its only budget is unmoor's budget of 0, so it has lost the default of {default}"
    return cause, f'add {{nodes: "{default}"}} to spec.disruption.budgets, or "100%" for no limit'
