"""Holds the nodes of a pool that is invalid, only observed, or not unmoor's to disrupt."""

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.karpenter import unknown_values
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state import ownership
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.modes import observe_mode, permission, preconditions
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Ends, Hold, Reason, Scope


def check_valid(ctx: HoldContext, pool: NodePool, _reason: str) -> Iterator[Hold]:
    if errors := ctx.cache.get_errors(pool):
        message = errors[0].explain(f"its {pool.terms.noun} is invalid")
        yield Hold(Reason.NODE_POOL_INVALID, message.cause, message.remedy, Ends.BY_USER)
    elif unknown := unknown_values.explain_holds(pool):
        cause = f"{pool.display_ref}: {unknown[0].cause}"
        yield Hold(Reason.NODE_POOL_INVALID, cause, unknown[0].remedy, Ends.BY_USER)


def check_observed_pool(ctx: HoldContext, pool: NodePool, _reason: str) -> Iterator[Hold]:
    if why := observe_mode.get_observe_reason(ctx.view, ctx.method, pool):
        yield _build_observed(ctx, f"{pool.display_name} is only observed: {why}")


def check_observed_node(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    """A pass covers either the nodes that are really disrupted or those that are only observed."""
    name, is_observing = candidate.node.name, ctx.state.is_observing
    why = observe_mode.get_observe_reason(ctx.view, ctx.method, candidate.node_pool)
    if is_observing and name in ctx.state.assumed_removed:
        hold = _build_observed(ctx, f"node {name} is already part of an observed command")
        yield replace(hold, evidence={}, scope=Scope.NODE)
    elif is_observing and not why:
        yield _build_observed(ctx, "it is not observed")
    elif why and not is_observing:
        state = "it is now in observe mode" if ctx.command else f"node {name} is only observed"
        yield _build_observed(ctx, f"{state}: {why}")


def _build_observed(ctx: HoldContext, cause: str) -> Hold:
    return Hold(
        Reason.OBSERVED,
        cause,
        "remove that setting or annotation; unmoor history lists what was observed",
        Ends.BY_USER,
        evidence={"setting": observe_mode.SETTING}
        if ctx.method in ctx.view.settings.observe
        else {},
        omits_remedy=True,
        has_event=False,
    )


def check_owned_pool(ctx: HoldContext, pool: NodePool, _reason: str = "") -> Iterator[Hold]:
    if cause := preconditions.check_disruption(ctx.view, pool):
        yield Hold(Reason.NOT_MANAGED, cause, "", Ends.BY_USER, has_event=False)


def check_owned_node(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    """Check that a command's node is still unmoor's. Only such a node becomes a candidate.

    ``unmoor apply`` needs no handover, since the user has chosen its nodes.
    """
    view, node = ctx.view, candidate.node
    if ctx.command and ctx.command.name and (cause := _describe_loss(view, node)):
        pool = view.node_pool(node.node_pool_name)
        is_released = pool is not None and names.ADOPTED not in pool.metadata.annotations
        yield Hold(Reason.NOT_MANAGED, cause, "", Ends.BY_USER, is_warning=not is_released)


def _describe_loss(view: View, node: Node) -> str:
    is_managed = ownership.is_managed_node(view, node)
    if not get_mode(view.identity).needs_karpenter:
        return "" if is_managed else ownership.explain_unmanaged_node(view, node)
    if (pool := view.node_pool(node.node_pool_name)) is None or pool.is_deleting:
        return f"NodePool {node.node_pool_name} was deleted"
    if not (is_managed and view.node_claim_for_node(node)):
        return "it does not have exactly one NodeClaim of Karpenter's"
    if not permission.is_handed_over(pool):
        return f"{pool.display_name} is not handed over any more"
    return permission.check_disruption(view, pool)
