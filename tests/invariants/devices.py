"""The invariant that voluntary disruption leaves no pod without its devices.

It counts devices in raw objects, sharing no code with the policy. The swarm's selectors accept
all its devices, so it only counts them.
"""

from collections.abc import Iterator
from math import inf

from tests.invariants.command_history import CommandHistory, WriteInvariant
from tests.invariants.ground_truth import (
    get_evicted_pod,
    get_status,
    is_deleting,
    is_workload,
    uid_of,
)
from tests.invariants.tally import Check
from unmoor.engine.pods.requests import pod_requests
from unmoor.model.core.meta import JSON
from unmoor.model.resources import exceeds, parse_resources, total
from unmoor.sim.apiserver.storage import WriteRecord


class DeviceInvariant(WriteInvariant):
    """A command evicts a pod with claims only if other nodes have published enough free devices.

    A node that has no room for the pod does not count. Pods that arrived, and slices that
    vanished, too late for the command's validation are not held against it.
    """

    name = "claims-find-devices"
    checked_kinds: tuple[str, ...] = ("Pod",)
    recorded_kinds: tuple[str, ...] = ("ResourceSlice",)

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._slices: dict[str, tuple[str, int, float]] = {}
        """By UID: a slice's node, its number of devices, and when it was deleted."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        pod, history = get_evicted_pod(entry), self._history
        if pod is None or not pod["spec"].get("resourceClaims"):
            return
        if (found := history.voluntary_drain(pod, writer)) is None:
            return
        yield Check.APPLIES
        node, command = found
        known_s = history.validated_at[uid_of(command)] - history.tolerances.staleness_s
        if self._truth.bound_at.get(uid_of(pod), 0.0) >= known_s:
            return
        name = node["metadata"]["name"]
        left_out = get_status(command).get("leftOut") or {}
        leaving = {ref["name"] for ref in command["spec"]["nodes"] if ref["name"] not in left_out}
        published: dict[str, int] = {}
        for other, count, deleted_s in self._slices.values():
            if (
                other not in leaving
                and deleted_s >= known_s
                and not self._is_full(other, pod, known_s)
            ):
                published[other] = published.get(other, 0) + count
        free = [count - sum(self._list_held(other, known_s)) for other, count in published.items()]
        size = self._count_devices(pod)
        needed = [size, *self._list_held(name, known_s, uid_of(pod))]
        # A pod gets all its devices from one node, so scattered free devices do not help it.
        places = sum(count // size for count in free) if size else len(needed)
        if sum(needed) > sum(free) or sum(count >= size for count in needed) > places:
            yield f"the pods of {name} need {needed} devices, but other nodes have only {free} free"

    def record(self, entry: WriteRecord, _writer: str) -> None:
        if entry.obj.get("kind") == "ResourceSlice":
            spec = entry.obj["spec"]
            deleted_s = self._truth.time_s() if entry.type == "DELETED" else inf
            self._slices[uid_of(entry.obj)] = (spec["nodeName"], len(spec["devices"]), deleted_s)

    def _is_full(self, name: str, pod: JSON, known_s: float) -> bool:
        """Check whether the pods that were bound before ``known_s`` leave no room for this one."""
        node = self._truth.get("Node", name)
        allocatable = parse_resources(get_status(node).get("allocatable", {}) if node else {})
        staying = (
            other
            for other in self._truth.pods_on(name)
            if self._truth.bound_at.get(uid_of(other), inf) < known_s
            and get_status(other).get("phase") == "Running"
            and not is_deleting(other)
        )
        used = total(pod_requests(self._truth.typed(body)) for body in (pod, *staying))
        return bool(exceeds(used, allocatable))

    def _list_held(self, node: str, known_s: float, ignored_uid: str = "") -> list[int]:
        """Count the devices of each pod of the node that was bound before ``known_s`` and stays."""
        return [
            self._count_devices(pod)
            for pod in self._truth.pods_on(node)
            if self._truth.bound_at.get(uid_of(pod), 0.0) < known_s
            and uid_of(pod) != ignored_uid
            and is_workload(pod)
            and not is_deleting(pod)
        ]

    def _count_devices(self, pod: JSON) -> int:
        allocations = (get_status(claim).get("allocation") for claim in self._list_claims(pod))
        return sum(len(item["devices"]["results"]) for item in allocations if item)

    def _list_claims(self, pod: JSON) -> Iterator[JSON]:
        for status in get_status(pod).get("resourceClaimStatuses") or ():
            name, namespace = status["resourceClaimName"], pod["metadata"]["namespace"]
            if (claim := self._truth.get("ResourceClaim", name, namespace)) is not None:
                yield claim
