"""Recognizes evictions, whatever requested them, and measures the outages that they cause."""

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import NamedTuple

from unmoor.drain.workloads.workload_health import get_workload
from unmoor.model.core.pod import Pod
from unmoor.model.moment import MINUTE
from unmoor.model.state.snapshot import View

TTL_S = 10 * MINUTE
"""How long the view keeps an eviction, since its pod may be gone before any step has seen it."""


class Eviction(NamedTuple):
    """``down_workload`` names the workload if this was its last ready pod, and is "" otherwise."""

    pool: str
    pod: Pod
    down_workload: str


class Outage(NamedTuple):
    """A workload that has had no ready pod since ``eviction``, counted up to ``counted_until``."""

    eviction: Eviction
    counted_until: datetime


def recognize(view: View, old: Pod | None, new: Pod | None) -> Eviction | None:
    """Return the eviction that this change of a pod is, if any. The view has the change already."""
    if old is None or old.is_deleting or not (new is None or new.is_deleting):
        return None
    if not (new or old).has_eviction_condition or old.is_daemon_or_static or old.is_terminal:
        return None
    node = view.node(old.node_name)
    if node is None or not node.node_pool_name:
        return None
    workload = get_workload(view, old) if old.is_ready and not old.runs_to_completion else None
    is_down = workload is not None and not workload.count_serving(view)
    return Eviction(node.node_pool_name, old, str(workload) if is_down else "")


def measure_downtime(
    view: View,
    outages: Mapping[str, Outage],
    evictions: Iterable[tuple[datetime, Eviction]],
    now: datetime,
) -> tuple[dict[str, Outage], dict[str, float]]:
    """Return the outages that continue, by workload, and the new seconds of downtime by pool."""
    ongoing, seconds = dict(outages), dict[str, float]()

    def count(outage: Outage, end: datetime) -> None:
        elapsed_s = max((min(end, now) - outage.counted_until).total_seconds(), 0.0)
        seconds[outage.eviction.pool] = seconds.get(outage.eviction.pool, 0.0) + elapsed_s

    for at, eviction in (entry for entry in evictions if entry[1].down_workload):
        if earlier := ongoing.get(eviction.down_workload):
            # The pod that ended the earlier outage has been evicted as well.
            count(earlier, eviction.pod.ready_changed_at or at)
        ongoing[eviction.down_workload] = Outage(eviction, at)
    for name, outage in list(ongoing.items()):
        end = _find_end(view, outage, now)
        count(outage, end or now)
        if end is None:
            ongoing[name] = Outage(outage.eviction, now)
        else:
            del ongoing[name]
    return ongoing, seconds


def _find_end(view: View, outage: Outage, now: datetime) -> datetime | None:
    """Return when the workload had a ready pod again, or None if it is still down."""
    workload = get_workload(view, outage.eviction.pod)
    if workload is None:
        return outage.counted_until
    if times := [pod.ready_changed_at or now for pod in workload.list_serving(view)]:
        return min(times)
    if workload.replicas is None:
        is_wanted = any(map(view.count_pods_owned_by, workload.controller_uids))
    else:
        is_wanted = workload.replicas > 0
    # A workload that is deleted or scaled to zero is not down.
    return None if is_wanted else outage.counted_until
