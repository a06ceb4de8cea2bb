"""Names the fault that takes away the room for a node's pods, as the cause in a plan.

The simulation leaves out the zones that are down and the nodes that cannot start pods. A method
then only finds that the pods fit nowhere, or that a new node for them is too expensive. A second
simulation with that capacity shows whether the fault is the cause.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from unmoor.drain.workloads import workload_health
from unmoor.model.moment import MIN_TIME
from unmoor.policy.consolidation.verdicts import STRANDED_POD_REASONS
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import outages
from unmoor.policy.types import RemovalRejection
from unmoor.steps.verdict import Reason, Verdict

_DESTINATION = "destination"


def name_faults(ctx: DisruptionContext, verdicts: Iterable[Verdict]) -> Iterator[Verdict]:
    """Yield the verdicts, with the fault in place of each reason that only follows from one."""
    healthy = _without_faults(ctx)
    for verdict in verdicts:
        is_suspect = verdict.reason in STRANDED_POD_REASONS and (ctx.outages or ctx.stuck_nodes)
        if is_suspect and (fault := _find_fault(ctx, healthy, verdict.subject.name)):
            yield replace(verdict, reason=fault.reason, parts=fault.parts)
        else:
            yield verdict


def find_stuck_destination(ctx: DisruptionContext, name: str) -> str:
    """Return the node that would take this node's pods if it could start them, or ""."""
    if not ctx.stuck_nodes:
        return ""
    fault = _find_fault(ctx, _without_faults(ctx), name)
    return str(fault.evidence[_DESTINATION]) if fault and _DESTINATION in fault.evidence else ""


def _without_faults(ctx: DisruptionContext) -> DisruptionContext:
    healthy = ctx.without_outages()
    healthy.stuck_nodes = {}
    return healthy


def _find_fault(
    ctx: DisruptionContext, healthy: DisruptionContext, name: str
) -> RemovalRejection | None:
    if ctx.simulation is None:
        return None
    actual = ctx.simulation.simulate_removal([name])
    possible = healthy.required_simulation.simulate_removal([name])
    gains_room = possible.is_feasible and not actual.is_feasible
    if not (gains_room or (possible.fits_existing_nodes and not actual.fits_existing_nodes)):
        return None
    if stuck := sorted(ctx.stuck_nodes.keys() & possible.placements.values()):
        return RemovalRejection(
            Reason.DESTINATION_STUCK,
            f"node {stuck[0]} has room, but {ctx.stuck_nodes[stuck[0]]}",
            {_DESTINATION: stuck[0]},
            remedy=workload_health.STUCK_NODE_REMEDY,
        )
    hold = max(
        map(outages.build_hold, ctx.outages.values()),
        key=lambda h: h.until or MIN_TIME,
        default=None,
    )
    return RemovalRejection.from_message(hold.reason, hold.parts) if hold else None
