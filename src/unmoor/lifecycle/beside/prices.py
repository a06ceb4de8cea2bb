"""Warns on the NodePools when real prices cannot be read, or are estimated or unreliable."""

from collections.abc import Iterator

from unmoor.engine.node_prices import describe_pool_overlays
from unmoor.model.cloudprovider.overlays import KARPENTER_BOOK
from unmoor.model.cloudprovider.price_status import PriceStatus
from unmoor.model.formatting import format_price_book
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS, object_ref
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state import pause
from unmoor.model.state.snapshot import View
from unmoor.policy.cost import estimated_prices
from unmoor.policy.modes import permission
from unmoor.steps.effects import Publish
from unmoor.steps.step import Step

EVENT = "RealPricesUnavailable"
OVERLAY_EVENT = "PricesMixOverlays"
REPEAT_S = 1800.0
"""An event expires after an hour, so this is often enough to keep it visible."""


def reconcile(
    view: View, key: str, memory: dict[Publish, float] | None, moment: Moment
) -> Step[dict[Publish, float]]:
    """``memory`` has the monotonic time at which each event is repeated."""
    del key
    status = estimated_prices.get_status(view)
    events = list(_list_events(view, status)) if status else []
    waiting = {event: at for event, at in (memory or {}).items() if moment.mono < at}
    repeats = {event: waiting.get(event, moment.after(REPEAT_S)) for event in events}
    return Step(
        effects=tuple(event for event in events if event not in waiting),
        memory=repeats or None,
        wake_at=min(repeats.values(), default=None),
    )


def list_affected_pools(view: View) -> list[str]:
    """Name the pools in which this process would launch spot nodes if it knew their prices."""
    pools = _list_pools(view) if estimated_prices.are_in_use(view) else []
    return [pool.name for pool in pools if estimated_prices.affects_pool(view, pool)]


def _list_pools(view: View) -> list[NodePool]:
    """Return the pools for which this process decides, whether it acts or observes."""
    pools = view.sorted(NODE_POOLS)
    if view.identity.is_observing:
        return [pool for pool in pools if not permission.is_left_to_controller(view, pool)]
    return [p for p in pools if permission.is_handed_over(p) or pause.has_observe_annotation(p)]


def _list_events(view: View, status: PriceStatus) -> Iterator[Publish]:
    affected = list_affected_pools(view)
    overlays = describe_pool_overlays(view) if status.source == KARPENTER_BOOK else None
    for pool in _list_pools(view):
        if overlays:
            message = ": ".join(overlays)
            yield Publish(
                regarding=object_ref(pool), reason=OVERLAY_EVENT, message=message, is_warning=True
            )
        if status.problem or pool.name in affected:
            yield Publish(
                regarding=object_ref(pool), reason=EVENT, message=_describe(status), is_warning=True
            )


def _describe(status: PriceStatus) -> str:
    """The text stays the same when the last real prices expire, so one failure is one event."""
    if not status.problem:
        return (
            f"{estimated_prices.HINT} (prices: {format_price_book(status.source)}): use "
            "Karpenter's prices, or list the spot prices in --prices"
        )
    consequence = "unmoor makes no move whose saving rests on an estimated spot price"
    if status.valid_until is not None:
        until = rfc3339(status.valid_until)
        consequence = f"the last real prices apply until {until}, and after that {consequence}"
    return f"cannot read prices ({status.problem}); {consequence}"
