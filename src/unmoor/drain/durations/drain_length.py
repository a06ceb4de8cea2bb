"""The formula for the length of a drain.

The pods of each workload, and of each PDB that several workloads share, form a queue that moves in
batches. A batch takes the start of its successors, and before that the stop of its pods if their
owner waits for it. The node is drained when the last batch of its slowest queue has stopped.

Three members of a StatefulSet have a grace period of five minutes, and start in 10 s. They usually
stop in 69.5 s, so the drain takes 2 * (69.5 + 10) + 69.5 = 228.5 s. The longest time is
2 * (300 + 10) + 300 = 920 s. The wait for load balancers and the node's deletion come on top.
"""

from collections.abc import Callable, Iterator, Sequence
from math import ceil, inf
from typing import NamedTuple

from unmoor.drain.durations import batch_limits, pod_times
from unmoor.drain.durations.pod_times import Bound
from unmoor.drain.facts.batches import count_optional_surges, goes_down
from unmoor.drain.facts.floor import get_floor
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges.surge_eligibility import will_surge
from unmoor.drain.workloads.workload_health import Workload
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View

NODE_DELETE_S = 2
"""Assumed time from the end of a drain until the node is gone."""


class Assumptions(NamedTuple):
    """What a caller knows about a drain, beyond its pods."""

    bound: Bound
    max_stop_s: float = inf
    """A deadline shortens longer grace periods."""
    start_margin: float = 1.0
    keeps_floors: bool = True
    surges: Callable[[View, Pod], bool] = will_surge
    scale: Callable[[int, int], int] = lambda count, _total: count
    """Returns how many pods of a queue a round moves, given those of a sample and the total."""


class DrainLength(NamedTuple):
    """The time until the nodes are gone, and until their pods are available again as well."""

    drained_s: float
    settled_s: float


class _Queue(NamedTuple):
    """The last pod is evicted after ``wait_s``, and its successor is ready ``start_s`` after its
    stop.
    """

    wait_s: float
    stop_s: float
    start_s: float


def estimate(view: View, pods: Sequence[Pod], assumed: Assumptions) -> DrainLength:
    """Return the length of a drain of these pods, which may be on several nodes."""
    groups = batch_limits.group_ready(view, pods)
    queued = {pod.uid for own in groups.values() for pod in own}
    queues = [
        _build_immediate_queue(view, [pod for pod in pods if pod.uid not in queued], assumed),
        *(_build_queue(view, workload, own, assumed) for workload, own in groups.items()),
        *_list_shared_queues(view, pods, assumed),
    ]
    if assumed.bound is Bound.LONGEST:
        # A drain may order its workloads, so the longest stop can follow the longest queue.
        stop_s = max((_estimate_stop_s(pod, assumed) for pod in pods), default=0.0)
        queues = [queue._replace(stop_s=stop_s) for queue in queues]
    fixed_s = view.settings.load_balancer_wait_s + NODE_DELETE_S
    return DrainLength(
        drained_s=fixed_s + max(queue.wait_s + queue.stop_s for queue in queues),
        settled_s=fixed_s + max(map(sum, queues)),
    )


def _estimate_stop_s(pod: Pod, assumed: Assumptions) -> float:
    return min(pod_times.estimate_stop_s(pod, assumed.bound), assumed.max_stop_s)


def _estimate_start_s(view: View, pod: Pod, assumed: Assumptions) -> float:
    floor = get_floor(view, pod) if assumed.keeps_floors else None
    start_s = pod_times.estimate_start_s(view, pod, assumed.bound)
    return assumed.start_margin * (start_s + (floor.min_ready_s if floor else 0))


def _build_immediate_queue(view: View, pods: Sequence[Pod], assumed: Assumptions) -> _Queue:
    """Pods that are not ready, or belong to no workload, are evicted at once."""
    by_owner = {pod.metadata.controller: pod for pod in pods}.values()
    stop_s = max((_estimate_stop_s(pod, assumed) for pod in pods), default=0.0)
    start_s = max((_estimate_start_s(view, pod, assumed) for pod in by_owner), default=0.0)
    return _Queue(0.0, stop_s, start_s)


def _build_queue(
    view: View, workload: Workload, pods: Sequence[Pod], assumed: Assumptions
) -> _Queue:
    """A Deployment of 8 that can spare two pods and surge two more evicts two at once. The other
    six need two batches. If the surges find no room, they need three.
    """
    pod, serving = pods[0], workload.count_serving(view)
    count = assumed.scale(len(pods), workload.replicas or serving)
    stop_s, start_s = _estimate_stop_s(pod, assumed), _estimate_start_s(view, pod, assumed)
    batch_s = start_s + (stop_s if workload.may_await_stop else 0)
    size, surging = _get_batch_size(view, pod, serving, assumed)
    if assumed.keeps_floors and assumed.surges(view, pod):
        # Each pod waits for its own successor, so that nothing remains to start at the end.
        return _Queue(ceil(count / size) * batch_s, stop_s, 0.0)
    wait_s = ceil(max(count - size, 0) / (size + surging)) * batch_s
    if assumed.keeps_floors and goes_down(view, pod):
        wait_s = _estimate_surges_s(view, pod.node_name, assumed)
    return _Queue(wait_s, stop_s, start_s)


def _get_batch_size(view: View, pod: Pod, serving: int, assumed: Assumptions) -> tuple[int, int]:
    """Return how many pods are evicted at once, and how many more surge for speed."""
    if not assumed.keeps_floors:
        allowed = (max(pdb.status.disruptions_allowed, 1) for pdb in pdb_checks.get_pdbs(view, pod))
        return min(allowed, default=max(serving, 1)), 0
    if limit := batch_limits.find_limit(view, pod):
        return limit.pods - limit.surging, limit.surging if assumed.bound is Bound.USUAL else 0
    # Even without a limit, the last replica may wait for the successor of another one.
    return max(serving - 1 if get_floor(view, pod) else serving, 1), 0


def _estimate_surges_s(view: View, node_name: str, assumed: Assumptions) -> float:
    """A single replica goes down only once the surges of its node have succeeded."""
    surging = (pod for pod in view.pods_on(node_name) if assumed.surges(view, pod))
    return max((_estimate_start_s(view, pod, assumed) for pod in surging), default=0.0)


def _list_shared_queues(view: View, pods: Sequence[Pod], assumed: Assumptions) -> Iterator[_Queue]:
    """Yield the queue of each PDB that selects the pods of several owners, or of a Job."""
    for pdb, used in batch_limits.count_pdb_use(view, pods):
        selected = (pod for pod in pods if pdb in pdb_checks.get_consumed_pdbs(view, pod))
        by_owner = [*{pod.metadata.controller: pod for pod in selected}.values()]
        if len(by_owner) == 1 and batch_limits.group_ready(view, by_owner):
            continue
        size = max(pdb.status.disruptions_allowed, 1)
        if assumed.keeps_floors and assumed.bound is Bound.USUAL:
            size += sum(count_optional_surges(view, pod) for pod in by_owner)
        batches = ceil(assumed.scale(used, pdb.status.current_healthy) / size)
        start_s = max(_estimate_start_s(view, pod, assumed) for pod in by_owner)
        stop_s = max(_estimate_stop_s(pod, assumed) for pod in by_owner)
        yield _Queue((batches - 1) * start_s, stop_s, start_s)
