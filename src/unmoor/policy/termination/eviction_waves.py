"""Groups a command's evictions into waves: sets of pods that are rescheduled together.

The controller and drain prediction share these sort keys, so that both use the same order.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from math import inf

from unmoor.engine.pods.requests import RequestsCache
from unmoor.engine.pods.size_class import size_class
from unmoor.model import kinds
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import EvictionPriority
from unmoor.model.quantity import QuantityError
from unmoor.model.state.snapshot import View
from unmoor.policy.pods import has_ephemeral_volume
from unmoor.policy.termination import drain, last_replica

MAX_SEQUENTIAL_NODES = 10
"""A command with more nodes evicts pods of equal size from all of them at once, since going node by
node takes one reconcile each.
"""


def get_pod_size(pod: Pod, requests: RequestsCache | None = None) -> int:
    """Return the pod's size class, which is higher for larger requests, or 0 if its requests are
    invalid.
    """
    try:
        return size_class(pod, (requests or RequestsCache()).get(pod))
    except QuantityError:
        return 0


def make_group_lookup(priorities: Iterable[EvictionPriority]) -> Callable[[Pod], float]:
    """Return a function that gives the rank of a pod's owner in ``priorities``.

    Lower ranks are evicted first. A pod whose owner is not listed gets infinity.
    """
    groups = {priority.uid: priority.batch for priority in priorities}
    return lambda pod: groups.get(owner.uid, inf) if (owner := pod.metadata.controller) else inf


def build_eviction_waves(
    view: View,
    node_names: Sequence[str],
    moved: Iterable[Key],
    *,
    largest_first: bool,
    priorities: Iterable[EvictionPriority] = (),
    is_reversed: bool = False,
) -> list[list[Pod]]:
    """Group pods into waves, in the order in which they are rescheduled.

    Critical pods come last, and owners in ``priorities`` first. Pods that exceed what their PDB
    allows at once go into later waves, and so does the last ready replica of a workload.
    ``node_names`` is in command order. ``is_reversed`` reverses pods whose order is arbitrary.
    """
    nodes = {name: index for index, name in enumerate(node_names)}
    get_group = make_group_lookup(priorities)
    pods = [view.all(kinds.PODS)[key] for key in moved]
    requests = RequestsCache()
    order = {
        pod.key: (-get_pod_size(pod, requests) if largest_first else 0, _get_creation_delay(pod))
        for pod in pods
    }

    def rank(pod: Pod) -> tuple[object, ...]:
        return (order[pod.key], nodes.get(pod.node_name, -1), -(pod.spec.priority or 0), pod.key)

    evicted = Counter[tuple[float, Key]]()
    waves: dict[tuple[int, float, int], list[Pod]] = {}
    kept = last_replica.predict_kept_pods(view, node_names, pods)
    for pod in sorted(pods, key=lambda pod: (pod.uid in kept, rank(pod))):
        group, batch = get_group(pod), 0
        for pdb in drain.get_consumed_pdbs(view, pod):
            batch = evicted[group, pdb.key] // max(pdb.status.disruptions_allowed, 1)
            evicted[group, pdb.key] += 1
        batch = max(batch, int(pod.uid in kept))
        waves.setdefault((drain.get_tier(pod), group, batch), []).append(pod)
    if is_reversed:
        for (_, _, batch), wave in waves.items():
            wave.reverse()
            if not batch:  # Later batches start whenever a PDB recovers, regardless of size.
                wave.sort(key=lambda pod: order[pod.key])
    return [waves[key] for key in sorted(waves)]


def make_batch_key(
    node_names: Sequence[str], *, largest_first: bool
) -> Callable[[Pod], tuple[int, int]]:
    """Return a sort key for the evictions within a wave. Lower keys go first, and equal keys
    together.
    """
    if not largest_first:
        return lambda _: (0, 0)
    requests = RequestsCache()
    nodes = {n: i for i, n in enumerate(node_names) if len(node_names) <= MAX_SEQUENTIAL_NODES}
    return lambda pod: (-get_pod_size(pod, requests), nodes.get(pod.node_name, 0))


def _get_creation_delay(pod: Pod) -> int:
    """Among pods evicted together, those with a lower value are rescheduled first."""
    return 2 if is_stateful(pod) else int(has_ephemeral_volume(pod))


def is_stateful(pod: Pod) -> bool:
    """Return whether a StatefulSet owns the pod, and so recreates it only after the old one is
    gone.
    """
    owner = pod.metadata.controller
    return owner is not None and owner.qualified_kind == kinds.STATEFUL_SETS.kind
