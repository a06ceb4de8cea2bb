"""Decides which zones are down.

A zone is down if more than half of its nodes, and at least two, have failed or have just recovered.
Consolidation then waits in the whole cluster, because the pods of that zone need the spare room in
the others, and its nodes are expected back. No command relies on a node in the zone.

| node | counts as |
|---|---|
| NotReady | failed, for at most ``MAX_OUTAGE_S``: dead nodes must not hold the cluster for ever |
| Ready again for less than ``CALM_S`` | recovered: nodes return one by one, and may fail again |
| NotReady because it is starting, leaving or shut down on purpose | nothing |
| deleted because it has failed | failed: Karpenter deletes such nodes within minutes |
| launched after a failure, and Ready for ``CALM_S`` | proof that its zone was not the cause |

Once the failed nodes are gone, only an annotation on surviving nodes shows the outage. It lasts
until a node has become Ready in the zone, or for ``LOST_NODES_S`` if some have stayed Ready there.

A zonal shift is not an outage by itself. Its nodes still run, and it may be a drill that lasts for
days; see ``zonal_shift``.

After the failed nodes are deleted, consolidation resumes in the other zones after 30 minutes,
unless new pods are still unschedulable.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from heapq import nlargest
from typing import NamedTuple

from unmoor.drain.pods import tolerates_cordon
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.kinds import NODES
from unmoor.model.memo import memoize
from unmoor.model.moment import HOUR, MINUTE, Moment, add_seconds, rfc3339, to_utc
from unmoor.model.requirement import RequirementError, Requirements
from unmoor.model.state.snapshot import View
from unmoor.policy.health.node_recovery import get_recovery_time, has_started
from unmoor.policy.shutdown.status import is_announced_by_kubelet

DELETE_AFTER_RESCUE = "delete them after running unmoor rescue on any that are lost"
"""The last resort for several failed nodes. A deleted node can no longer be rescued."""
MIN_FAILED_NODES = 2
CALM_S = 5 * MINUTE
MAX_OUTAGE_S = 4 * HOUR
LOST_NODES_S = 30 * MINUTE
RECORD_TTL_S = 24 * HOUR
"""For this long, no replacement is pinned to a zone that has had no Ready node since its outage."""
DETECTION_S = 1 * MINUTE
"""A stopped instance may be deleted this long before its node turns NotReady."""


class Outage(NamedTuple):
    """A zone that is down. ``failed`` names its NotReady nodes, the first of which failed at
    ``since``. If no node changes, the zone counts as down ``until`` that time. ``is_recorded``
    means that only the record shows it, because failed nodes have been deleted.
    """

    zone: str
    size: int
    failed: tuple[str, ...]
    since: datetime | None
    until: datetime
    is_recorded: bool = False

    @property
    def is_recovering(self) -> bool:
        """Whether the zone counts as down only because of nodes that are Ready again."""
        return not self.is_recorded and len(self.failed) < _get_threshold(self.size)

    @property
    def cause(self) -> str:
        if self.is_recorded:
            return f"zone {self.zone} is down: most of its nodes have failed and were deleted"
        if self.is_recovering:
            return f"zone {self.zone} was down less than {format_duration(CALM_S)} ago"
        return (
            f"zone {self.zone} is down, with {len(self.failed)} of its "
            f"{pluralize(self.size, 'node')} NotReady ({format_names(self.failed)})"
        )

    @property
    def remedy(self) -> str:
        if self.is_recovering:
            return f"wait until {rfc3339(self.until)}"
        forget = f"kubectl annotate nodes --all {names.ZONE_OUTAGES}-"
        if self.is_recorded:
            return (
                f"wait until a new node works there or until {rfc3339(self.until)}, or run {forget}"
            )
        return (
            f"wait for those nodes, or {DELETE_AFTER_RESCUE}; they count as "
            f"an outage until {rfc3339(self.until)} at the latest"
        )


def get_zone(node: Node) -> str:
    return node.metadata.labels.get(names.ZONE, "")


@memoize()
def find_outages(view: View, moment: Moment) -> dict[str, Outage]:
    """Return the zones that are down, in the order of their names."""
    zones = defaultdict[str, list[Node]](list)
    for node in view.all(NODES).values():
        zones[get_zone(node)].append(node)
    recorded = read_record(view, moment)
    found = (
        _check_zone(view, zone, zones[zone], moment)
        or (zone in recorded and _check_record(zone, zones[zone], recorded[zone], moment))
        for zone in sorted({*zones, *recorded} - {""})
    )
    return {outage.zone: outage for outage in found if outage}


def read_record(view: View, moment: Moment) -> dict[str, datetime]:
    """Return when each recorded zone failed. Entries that are old or malformed are ignored."""
    texts = {n.metadata.annotations.get(names.ZONE_OUTAGES, "") for n in view.all(NODES).values()}
    record: dict[str, datetime] = {}
    for zone, _, text in sorted(entry.partition("=") for t in texts for entry in t.split(",")):
        with suppress(ValueError, OverflowError):
            if moment.is_recent(at := to_utc(datetime.fromisoformat(text)), RECORD_TTL_S):
                record[zone] = at
    return record


def build_record(view: View, outages: Mapping[str, Outage], moment: Moment) -> str:
    """Return the annotation that records the outages, and the zones that still lack a node."""
    record = read_record(view, moment)
    working = {get_zone(node) for node in view.all(NODES).values() if record and node.is_ready}
    record = {zone: at for zone, at in record.items() if zone in outages or zone not in working}
    for zone, outage in outages.items():
        if outage.is_recovering:
            record.pop(zone, None)
        elif not outage.is_recorded:
            nodes = filter(None, map(view.node, outage.failed))
            record[zone] = max(node.ready_changed_at or moment.wall for node in nodes)
    return ",".join(f"{zone}={rfc3339(at)}" for zone, at in sorted(record.items()))


def _check_record(
    zone: str, nodes: Sequence[Node], failed_at: datetime, moment: Moment
) -> Outage | None:
    ready_times = [node.ready_changed_at or failed_at for node in nodes if node.is_ready]
    ends = [add_seconds(failed_at, MAX_OUTAGE_S)]
    ends += (
        add_seconds(at, CALM_S) if at > failed_at else add_seconds(failed_at, LOST_NODES_S)
        for at in ready_times
    )
    outage = Outage(zone, len(nodes), (), failed_at, min(ends), is_recorded=True)
    return outage if moment.wall < outage.until else None


def find_replacement_zones(view: View, command: Disruption, zones: Collection[str]) -> list[str]:
    """Return those of the ``zones`` in which a replacement was launched, or still could be."""
    found = set[str]()
    if zones:
        for replacement in command.replacements:
            claim = view.node_claim(replacement.name)
            if claim is not None and claim.provider_id and names.ZONE in claim.metadata.labels:
                found.add(claim.metadata.labels[names.ZONE])
                continue
            try:
                allowed = Requirements.from_api(replacement.requirements).get(names.ZONE)
            except RequirementError:
                continue  # The launch reports it.
            found.update(filter(allowed.allows, zones))
    return sorted(found.intersection(zones))


def _get_threshold(size: int) -> int:
    """Return how many failed nodes make an outage: a majority, and at least the minimum."""
    return max(size // 2 + 1, MIN_FAILED_NODES)


def _check_zone(view: View, zone: str, nodes: Sequence[Node], moment: Moment) -> Outage | None:
    failures, ready = _find_counted_nodes(view, nodes, moment)
    ends = [add_seconds(at, MAX_OUTAGE_S) for at in failures.values()]
    recoveries = (get_recovery_time(view, node, CALM_S, moment) for node in ready)
    ends += (add_seconds(at, CALM_S) for at in recoveries if at)
    size = len(ready) + len(failures)
    if len(ends) < (threshold := _get_threshold(size)):
        return None
    since = min(failures.values(), default=None)
    # Each node counts until its end, so fewer than ``threshold`` are left after this one.
    until = min(nlargest(threshold, ends))
    return Outage(zone, size, tuple(sorted(failures)), since, until)


def _find_counted_nodes(
    view: View, nodes: Sequence[Node], moment: Moment
) -> tuple[dict[str, datetime], list[Node]]:
    """Return the failures since the zone last proved to work, and the Ready nodes it had then.

    The proof is a new node that stays Ready: in a zone that is down, one may look Ready briefly.
    """
    failures = dict(_list_failures(view, nodes, moment))
    ready = [node for node in nodes if node.is_ready]
    if not failures:
        return {}, ready
    stable = (node for node in ready if not moment.is_recent(node.ready_changed_at, CALM_S))
    worked_at = max([min(failures.values()), *(node.created_at for node in stable)])
    return (
        {name: at for name, at in failures.items() if at >= worked_at},
        [node for node in ready if node.created_at <= worked_at],
    )


def _list_failures(
    view: View, nodes: Sequence[Node], moment: Moment
) -> Iterator[tuple[str, datetime]]:
    for node in nodes:
        at = None if node.is_ready else node.ready_changed_at
        if (
            at is None
            or not moment.is_recent(at, MAX_OUTAGE_S)
            or _is_stopped(view, node, at, moment)
        ):
            continue
        is_undated = not any(c.last_transition_time for c in node.status.conditions)
        has_run = has_started(view, node, at) or (node.is_initialized and is_undated)
        if has_run and (node.is_initialized or not node.node_pool_name):
            yield node.name, at


def _is_stopped(view: View, node: Node, failed_at: datetime, moment: Moment) -> bool:
    """Return whether the node is NotReady because it is removed, shut down or rebooted."""
    claim = view.node_claim_for_node(node)
    deletions = (obj.metadata.deletion_timestamp for obj in (node, claim) if obj)
    if deleted_at := min(filter(None, deletions), default=None):
        # An orderly removal stops the instance only after the drain. Pods that tolerate the cordon
        # may have been bound to the node since.
        pods = (pod for pod in view.pods_on(node.name) if not tolerates_cordon(pod))
        is_drained = all(pod.is_daemon_or_static or pod.is_terminal for pod in pods)
        if failed_at >= add_seconds(deleted_at, 0.0 if is_drained else DETECTION_S):
            return True
    return (
        node.has_taint(names.TO_BE_DELETED)
        or node.has_shutdown_taint
        or is_announced_by_kubelet(node)
        or (claim is not None and claim.is_rebooting(moment))
    )
