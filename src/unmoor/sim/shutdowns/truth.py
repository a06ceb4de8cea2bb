"""Ground truth for running pods and mounted volumes."""

from __future__ import annotations

import math
from collections import defaultdict

from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.sim import truth as raw
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.truth import GroundTruth

OFF_PHASES = ("Stopped", "Terminated")


class MachineGroundTruth:
    """The pods that may be running and the volumes that may be mounted, by node name."""

    def __init__(self, truth: GroundTruth) -> None:
        """Start with an empty cluster."""
        self.running: defaultdict[str, set[str]] = defaultdict(set)
        """Pod UIDs."""
        self.mounted: defaultdict[str, set[str]] = defaultdict(set)
        """Names of PersistentVolumes."""
        self.needed_until: dict[tuple[str, str], float] = {}
        """By (node, volume): when a pod that ran with it last finished or was removed."""
        self.off_until: dict[str, float] = {}
        """When the cloud last reported the machine off; infinity while it still does."""
        self.managed_taints: dict[str, list[JSON]] = {}
        self._truth = truth
        self._unbooted: set[str] = set()

    def manual_taints(self, node: JSON | None) -> list[JSON]:
        """Return the node's out-of-service taints that unmoor has not written."""
        if node is None:
            return []
        return [
            taint
            for taint in get_taints(node)
            if taint not in self.managed_taints.get(raw.name(node), ())
        ]

    def record(self, entry: WriteRecord, *, by_unmoor: bool) -> None:
        """Record a write."""
        obj, name = entry.obj, raw.name(entry.obj)
        match obj.get("kind"):
            case "Instance":
                self._record_power(name, get_phase(obj))
            case "Lease" if entry.type == "MODIFIED":
                self._record_kubelet_up(name)
            case "Node" if entry.old is not None:
                self._record_node(entry.old, obj, by_unmoor=by_unmoor)
            case "Pod" if entry.old is not None:
                node = obj["spec"].get("nodeName", "")
                if entry.type == "DELETED" or not has_running_containers(obj):
                    self._stop(node, obj)
                elif not has_running_containers(entry.old):
                    self._start(node, obj)

    def _record_power(self, name: str, instance_phase: str) -> None:
        if instance_phase in OFF_PHASES:
            self.off_until[name] = math.inf
            self._unbooted.add(name)
            self.running.pop(name, None)
            self.mounted.pop(name, None)
        elif self.off_until.get(name) == math.inf:
            self.off_until[name] = self._truth.time_s()

    def _record_kubelet_up(self, name: str) -> None:
        """After a boot, the kubelet restarts the pods that are still bound to it."""
        if name in self._unbooted:
            self._unbooted.remove(name)
            for pod in self._truth.pods_on(name):
                if has_running_containers(pod) and not raw.is_deleting(pod):
                    self._start(name, pod)

    def _record_node(self, old: JSON, new: JSON, *, by_unmoor: bool) -> None:
        name = raw.name(new)
        if by_unmoor and (
            added := [taint for taint in get_taints(new) if taint not in get_taints(old)]
        ):
            self.managed_taints[name] = added
        if has_condition(new, "Ready") and not has_condition(old, "Ready"):
            self._record_kubelet_up(name)
        if unmounted := _volumes_in_use(old) - _volumes_in_use(new):
            self.mounted[name] -= {
                raw.name(volume)
                for volume in self._truth.all("PersistentVolume")
                if volume["spec"]["csi"]["volumeHandle"] in unmounted
            }

    def _start(self, node: str, pod: JSON) -> None:
        self.running[node].add(raw.uid(pod))
        self.mounted[node].update(self._volumes(pod))

    def _stop(self, node: str, pod: JSON) -> None:
        if raw.uid(pod) in self.running[node]:
            self.running[node].remove(raw.uid(pod))
            for volume in self._volumes(pod):
                self.needed_until[node, volume] = self._truth.time_s()

    def _volumes(self, pod: JSON) -> list[str]:
        claims = (
            self._truth.get(
                "PersistentVolumeClaim", source["claimName"], pod["metadata"]["namespace"]
            )
            for volume in pod["spec"].get("volumes") or ()
            if (source := volume.get("persistentVolumeClaim"))
        )
        return [claim["spec"]["volumeName"] for claim in claims if claim is not None]


def get_status(obj: JSON | None) -> JSON:
    """Return the object's status; {} if it has none or is gone."""
    return (obj or {}).get("status") or {}


def get_phase(obj: JSON | None) -> str:
    """Return the phase of an Instance or a pod."""
    return str(get_status(obj).get("phase", ""))


def has_condition(obj: JSON | None, condition: str) -> bool:
    """Return whether the condition is True."""
    conditions = get_status(obj).get("conditions") or ()
    return any((entry["type"], entry["status"]) == (condition, "True") for entry in conditions)


def get_taints(node: JSON | None, key: str = names.OUT_OF_SERVICE) -> list[JSON]:
    """Return the node's taints with this key."""
    return (
        [taint for taint in node["spec"].get("taints") or () if taint["key"] == key] if node else []
    )


def has_running_containers(pod: JSON) -> bool:
    """Return whether the kubelet last reported a running container."""
    return any(
        container["state"].get("running")
        for container in get_status(pod).get("containerStatuses") or ()
    )


def _volumes_in_use(node: JSON) -> set[str]:
    return {
        unique_name.partition("^")[2] for unique_name in get_status(node).get("volumesInUse") or ()
    }
