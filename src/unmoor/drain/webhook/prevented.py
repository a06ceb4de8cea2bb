"""Decides whether the webhook has prevented an outage, once for each workload and drain.

A refusal shows what the workload would have lost if every refused pod had gone at once. A loss that
a PDB would have prevented anyway does not count. The outage counts when the last of the workload's
pods has left the node, unless the workload was below its floor when one of them left.
"""

from enum import StrEnum
from typing import NamedTuple

from unmoor.drain import decision
from unmoor.drain.context import MoveContext
from unmoor.drain.pdbs.pdb_checks import get_pdbs, is_blocked_by_pdbs
from unmoor.drain.webhook import external_drain
from unmoor.drain.webhook.downtime import count_ready
from unmoor.drain.workloads.workload_health import Workload
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import MetricSample

METRIC = "webhook_outages_prevented_total"


class OutageKind(StrEnum):
    """What a workload would have lost, from worst to least."""

    LAST_POD = "last-pod"
    MAJORITY = "majority"
    FLOOR = "floor"


class PreventedOutage(NamedTuple):
    """One workload in one drain. ``pods`` are the UIDs of those that have yet to leave the node."""

    workload: Workload
    kind: OutageKind
    floor: int
    pods: frozenset[str]
    has_kept_floor: bool = True

    def merge(self, later: PreventedOutage) -> PreventedOutage:
        worst = min(self.kind, later.kind, key=list(OutageKind).index)
        return later._replace(kind=worst, has_kept_floor=self.has_kept_floor)

    def without(self, view: View, pod: Pod) -> PreventedOutage:
        """Note that the pod has just left."""
        has_floor = count_ready(view, self.workload) >= self.floor
        return self._replace(
            pods=self.pods - {pod.uid}, has_kept_floor=self.has_kept_floor and has_floor
        )

    def to_sample(self) -> MetricSample:
        return MetricSample(METRIC, {"loss": str(self.kind)})


def find_outage(ctx: MoveContext, pod: Pod) -> PreventedOutage | None:
    """Return what the refusal of this pod prevents, together with the node's earlier refusals."""
    view, node, moment = ctx.view, ctx.drain.node, ctx.moment
    pdbs = get_pdbs(view, pod)
    if is_blocked_by_pdbs(pod, pdbs):
        return None
    running = [other for other in view.pods_on(node.name) if not other.is_deleting]
    ctx.evicting += (other for other in running if external_drain.is_awaited(view, other, moment))
    if (check := decision.get_facts(ctx, pod).comparison) is None:
        return None
    left = max((check.after_evictions, *(pdb.status.desired_healthy for pdb in pdbs)))
    floor = max(check.needed, 1)
    if left >= floor:
        return None
    kind = OutageKind.MAJORITY if left < check.floor.majority else OutageKind.FLOOR
    own = frozenset(other.uid for other in running if other.uid in check.replicas.states)
    return PreventedOutage(
        check.floor.workload, kind if left else OutageKind.LAST_POD, floor, own | {pod.uid}
    )
