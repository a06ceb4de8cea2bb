"""Holds nodes while a zone is down.

The pods of that zone need the spare room of all others, so no node is removed to save money. The
other methods go on, as long as their replacements are not in that zone.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.policy.health import zone_outage
from unmoor.policy.holds.types import HoldContext
from unmoor.steps.verdict import EVENTUAL_METHODS, Ends, Hold, Method, Reason, describe_until


def check(ctx: HoldContext) -> Iterator[Hold]:
    if ctx.method not in EVENTUAL_METHODS:
        if recent := [found for found in ctx.state.outages.values() if _needs_room(ctx, found)]:
            yield build_hold(max(recent, key=lambda outage: outage.until))
    elif (command := ctx.command) and command.replacements:
        outages = ctx.state.outages
        if ctx.method is Method.REPAIR:
            # A repair that was planned during the outage has already avoided the zone if it could.
            outages = {z: o for z, o in outages.items() if o.since and o.since > command.created_at}
        for zone in zone_outage.find_replacement_zones(ctx.view, command, outages):
            hold = build_hold(outages[zone])
            yield replace(hold, cause=f"its replacement may be in {zone}, and {hold.cause}")


def _needs_room(ctx: HoldContext, outage: zone_outage.Outage) -> bool:
    """Deleted nodes do not return, so their outage stops holding others once its pods have moved.

    The zone still counts as down, since nothing may launch a node there for hours.
    """
    if not (outage.is_recorded and (since := outage.since)):
        return True
    return ctx.moment.is_recent(since, zone_outage.LOST_NODES_S) or any(
        pod.is_unschedulable and pod.created_at >= since for pod in ctx.view.pods_without_node()
    )


def build_hold(outage: zone_outage.Outage) -> Hold:
    ends = Ends.AT_TIME if outage.is_recovering else Ends.WITH_CAUSE
    evidence = {"zone": outage.zone, **describe_until(outage.until)}
    return Hold(Reason.ZONE_OUTAGE, outage.cause, outage.remedy, ends, outage.until, evidence)
