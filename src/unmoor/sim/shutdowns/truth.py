"""Which pods may be running, and which volumes mounted, whatever the API says of them?

Only a loss of power, or the kubelet's own report, ends either. A machine that reboots or is being
terminated counts as alive, because nobody outside it can know better.

Must not: judge, or import policy or lifecycle.
"""

from __future__ import annotations

import math
from collections import defaultdict

from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.sim import truth as true
from unmoor.sim.apiserver.storage import Entry
from unmoor.sim.truth import Truth

OFF = ("Stopped", "Terminated")


class MachineTruth:
    """Kept from every write to the server. Keys are node names, unless said otherwise."""

    def __init__(self, truth: Truth) -> None:
        """Begin with an empty cluster."""
        self.running: defaultdict[str, set[str]] = defaultdict(set)
        """Pod uids."""
        self.mounted: defaultdict[str, set[str]] = defaultdict(set)
        """Names of PersistentVolumes."""
        self.wanted_until: dict[tuple[str, str], float] = {}
        """By (node, volume): when a pod that ran with it last finished or was removed."""
        self.off_until: dict[str, float] = {}
        """When the cloud last had the machine as off; infinity while it does."""
        self.our_taints: dict[str, list[JSON]] = {}
        self._truth = truth
        self._unbooted: set[str] = set()

    def manual_taints(self, node: JSON | None) -> list[JSON]:
        """Return the node's out-of-service taints that unmoor has not written."""
        if node is None:
            return []
        return [one for one in taints(node) if one not in self.our_taints.get(true.name(node), ())]

    def note(self, entry: Entry, *, is_ours: bool) -> None:
        """Take a write; ``is_ours``: unmoor has made it."""
        obj, name = entry.obj, true.name(entry.obj)
        match obj.get("kind"):
            case "Instance":
                self._note_power(name, phase(obj))
            case "Lease" if entry.type == "MODIFIED":
                self._note_kubelet(name)
            case "Node" if entry.old is not None:
                self._note_node(entry.old, obj, is_ours=is_ours)
            case "Pod" if entry.old is not None:
                node = obj["spec"].get("nodeName", "")
                if entry.type == "DELETED" or not has_containers(obj):
                    self._stop(node, obj)
                elif not has_containers(entry.old):
                    self._start(node, obj)

    def _note_power(self, name: str, now: str) -> None:
        if now in OFF:
            self.off_until[name] = math.inf
            self._unbooted.add(name)
            self.running.pop(name, None)
            self.mounted.pop(name, None)
        elif self.off_until.get(name) == math.inf:
            self.off_until[name] = self._truth.time_s()

    def _note_kubelet(self, name: str) -> None:
        """After a boot it starts the pods again that are still its own."""
        if name in self._unbooted:
            self._unbooted.remove(name)
            for pod in self._truth.pods_on(name):
                if has_containers(pod) and not true.is_deleting(pod):
                    self._start(name, pod)

    def _note_node(self, old: JSON, new: JSON, *, is_ours: bool) -> None:
        name = true.name(new)
        if is_ours and (added := [one for one in taints(new) if one not in taints(old)]):
            self.our_taints[name] = added
        if is_true(new, "Ready") and not is_true(old, "Ready"):
            self._note_kubelet(name)
        if unmounted := _in_use(old) - _in_use(new):
            self.mounted[name] -= {
                true.name(one)
                for one in self._truth.all("PersistentVolume")
                if one["spec"]["csi"]["volumeHandle"] in unmounted
            }

    def _start(self, node: str, pod: JSON) -> None:
        self.running[node].add(true.uid(pod))
        self.mounted[node].update(self._volumes(pod))

    def _stop(self, node: str, pod: JSON) -> None:
        if true.uid(pod) in self.running[node]:
            self.running[node].remove(true.uid(pod))
            for volume in self._volumes(pod):
                self.wanted_until[node, volume] = self._truth.time_s()

    def _volumes(self, pod: JSON) -> list[str]:
        claims = (
            self._truth.get("PersistentVolumeClaim", use["claimName"], pod["metadata"]["namespace"])
            for one in pod["spec"].get("volumes") or ()
            if (use := one.get("persistentVolumeClaim"))
        )
        return [claim["spec"]["volumeName"] for claim in claims if claim is not None]


def status(obj: JSON | None) -> JSON:
    """Its status; empty for an object that has none, or is gone."""
    return (obj or {}).get("status") or {}


def phase(obj: JSON | None) -> str:
    """The phase of an Instance or a pod."""
    return str(status(obj).get("phase", ""))


def is_true(obj: JSON | None, condition: str) -> bool:
    """It has this condition with the status True."""
    conditions = status(obj).get("conditions") or ()
    return any((one["type"], one["status"]) == (condition, "True") for one in conditions)


def taints(node: JSON | None, key: str = names.OUT_OF_SERVICE) -> list[JSON]:
    """Its taints with this key."""
    return [one for one in node["spec"].get("taints") or () if one["key"] == key] if node else []


def has_containers(pod: JSON) -> bool:
    """Its kubelet's last report has a container running."""
    return any(one["state"].get("running") for one in status(pod).get("containerStatuses") or ())


def _in_use(node: JSON) -> set[str]:
    return {one.partition("^")[2] for one in status(node).get("volumesInUse") or ()}
