"""Follows the available pods of each workload through a rollout, in a simulated or a real cluster.

A workload's floor is what its own rolling update keeps available. It is computed by the rules of
Kubernetes, without unmoor's policy or its exceptions.
"""

from collections import defaultdict
from typing import Any, NamedTuple

from unmoor.model import kinds
from unmoor.model.core import label_selector
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment, StatefulSet
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Clock

WORKLOADS, BELOW_FLOOR, FALLS = "workloads", "workloadsBelowFloor", "firstFallsBelowFloor"
READY_PODS = "readyPods"
WATCH_LAG_S = 2.0
"""The watch of pods may report a scale-down this long before the watch of their owners does."""


class Fall(NamedTuple):
    """A workload lost a pod, and then had fewer available than its floor."""

    at_s: float
    available: int
    floor: int


def compute_floor(workload: Deployment | StatefulSet) -> int:
    """Return the fewest pods that stay available during the workload's rolling update."""
    spec = workload.spec
    # Both controllers take one pod down if the update could not proceed otherwise.
    can_surge = isinstance(workload, Deployment) and workload.spec.max_surge > 0
    return max(spec.desired - max(spec.max_unavailable, 0 if can_surge else 1), 0)


class AvailabilityMeter:
    """Measures the Deployments and StatefulSets that exist at the start.

    The store must also have the pods and the nodes. As with a Service, a pod belongs to the
    workload whose selector matches it, even after a surge has taken it from its ReplicaSet.
    """

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store, self._clock = store, clock
        self._started_at = clock.now().mono
        self._workloads = {
            _get_name(workload): workload
            for workload in (*store.sorted(kinds.DEPLOYMENTS), *store.sorted(kinds.STATEFUL_SETS))
        }
        delayed = [name for name, own in self._workloads.items() if own.spec.min_ready_seconds]
        assert not delayed, f"this meter ignores the minReadySeconds of {delayed}"
        self._available: defaultdict[str, set[str]] = defaultdict(set)
        self._falls: defaultdict[str, list[Fall]] = defaultdict(list)
        self._series: list[tuple[int, int, int]] = []
        for pod in store.sorted(kinds.PODS):
            self._track_pod(pod, exists=True)
        self._record_totals()
        store.subscribe(self._on_change)

    @property
    def are_all_ready(self) -> bool:
        _, ready, desired = self._series[-1]
        return ready == desired

    def get_result(self) -> dict[str, Any]:
        """Return the totals, and the series of ready pods.

        The series has the seconds, the ready pods and the desired pods at each change and at the
        end. Pods beyond a workload's replicas do not count, so a surge cannot hide an outage.
        """
        falls = {name: own[0] for name, own in self._falls.items() if own}
        end = (round(self._get_elapsed_s()), *self._series[-1][1:])
        return {
            WORKLOADS: len(self._workloads),
            BELOW_FLOOR: len(falls),
            FALLS: {name: fall._asdict() for name, fall in falls.items()},
            READY_PODS: [*self._series, end],
        }

    def _get_elapsed_s(self) -> float:
        return round(self._clock.now().mono - self._started_at, 1)

    def _on_change(self, kind: str, old: Any, new: Any) -> None:
        if kind == kinds.PODS.kind:
            self._track_pod(new or old, exists=new is not None)
        elif kind == kinds.NODES.kind and None in (old, new):
            for pod in self._store.pods_on((new or old).name):
                self._track_pod(pod, exists=True)
        elif isinstance(new, Deployment | StatefulSet) and _get_name(new) in self._workloads:
            self._track_workload(new)
        else:
            return
        self._record_totals()

    def _track_workload(self, workload: Deployment | StatefulSet) -> None:
        name, floor = _get_name(workload), compute_floor(workload)
        self._workloads[name] = workload
        recent_s = self._get_elapsed_s() - WATCH_LAG_S
        self._falls[name] = [
            fall for fall in self._falls[name] if fall.at_s < recent_s or fall.available < floor
        ]

    def _track_pod(self, pod: Pod, *, exists: bool) -> None:
        has_node = self._store.node(pod.node_name) is not None
        is_available = exists and has_node and pod.is_ready and not pod.is_deleting
        for name, workload in self._workloads.items():
            available = self._available[name]
            if is_available and _selects(workload, pod):
                available.add(pod.uid)
            elif pod.uid in available:
                available.remove(pod.uid)
                if len(available) < (floor := compute_floor(workload)):
                    self._falls[name].append(Fall(self._get_elapsed_s(), len(available), floor))

    def _record_totals(self) -> None:
        desired = {name: workload.spec.desired for name, workload in self._workloads.items()}
        ready = sum(min(len(self._available[name]), count) for name, count in desired.items())
        point = (round(self._get_elapsed_s()), ready, sum(desired.values()))
        if self._series and self._series[-1][0] == point[0]:
            self._series.pop()  # One point for each second keeps the series short.
        if not self._series or self._series[-1][1:] != point[1:]:
            self._series.append(point)


def _get_name(workload: Deployment | StatefulSet) -> str:
    return f"{type(workload).__name__} {workload.namespace}/{workload.name}"


def _selects(workload: Deployment | StatefulSet, pod: Pod) -> bool:
    is_selected = label_selector.matches(workload.spec.selector, pod.metadata.labels)
    return is_selected and pod.namespace == workload.namespace
