"""Additional safety invariants for node shutdown, and the true machine state that they need.

unmoor's out-of-service taint makes Kubernetes force delete pods and detach volumes, so the
writes of all clients are checked. If a user, or Kubernetes' forced detach, takes a pod or volume
from a running machine, that is counted, but is not a violation.

A pod may be running, and a volume mounted, until the machine loses power or the kubelet reports
otherwise. A machine that is rebooting or being terminated counts as alive, because nothing
outside the machine can tell whether its pods have stopped.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from tests.invariants.audit import AuditedWrite, AuditLog
from tests.invariants.ground_truth import (
    TERMINAL_POD_PHASES,
    GroundTruth,
    InvariantTolerances,
    get_annotations,
    get_status,
    has_condition,
    is_deleting,
    name_of,
    uid_of,
)
from tests.invariants.safety import InvariantChecker, user_cordon_is_kept
from tests.invariants.tally import Check
from tests.swarm.shutdown.scenario import KEPT_PODS_SETTING, OUT_OF_SERVICE_SETTING
from unmoor.model import names
from unmoor.model.config.timing import Timing
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import NODES, Resource
from unmoor.sim.apiserver.storage import WriteRecord

OFF_PHASES = ("Stopped", "Terminated")


class MachineGroundTruth:
    """The pods that may be running and the volumes that may be mounted, by node name."""

    def __init__(self, truth: GroundTruth) -> None:
        self.running: defaultdict[str, set[str]] = defaultdict(set)
        """Pod UIDs."""
        self.mounted: defaultdict[str, set[str]] = defaultdict(set)
        """Names of PersistentVolumes."""
        self.needed_until: dict[tuple[str, str], float] = {}
        """By (node, volume): when a pod on that node that used the volume last finished or was
        removed.
        """
        self.off_until: dict[str, float] = {}
        """When the cloud last reported the machine off; infinity while it still does."""
        self.managed_taints: dict[str, list[JSON]] = {}
        self._truth = truth
        self._unbooted: set[str] = set()

    def manual_taints(self, node: JSON | None) -> list[JSON]:
        """Return the node's out-of-service taints that unmoor has not written."""
        if node is None:
            return []
        return [t for t in get_taints(node) if t not in self.managed_taints.get(name_of(node), ())]

    def record(self, entry: WriteRecord, *, by_unmoor: bool) -> None:
        obj, name = entry.obj, name_of(entry.obj)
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
                if has_running_containers(pod) and not is_deleting(pod):
                    self._start(name, pod)

    def _record_node(self, old: JSON, new: JSON, *, by_unmoor: bool) -> None:
        name = name_of(new)
        if by_unmoor and (added := [t for t in get_taints(new) if t not in get_taints(old)]):
            self.managed_taints[name] = added
        if has_condition(new, "Ready") and not has_condition(old, "Ready"):
            self._record_kubelet_up(name)
        if unmounted := _volumes_in_use(old) - _volumes_in_use(new):
            self.mounted[name] -= {
                name_of(volume)
                for volume in self._truth.all("PersistentVolume")
                if volume["spec"]["csi"]["volumeHandle"] in unmounted
            }

    def _start(self, node: str, pod: JSON) -> None:
        self.running[node].add(uid_of(pod))
        self.mounted[node].update(self._volumes(pod))

    def _stop(self, node: str, pod: JSON) -> None:
        if uid_of(pod) in self.running[node]:
            self.running[node].remove(uid_of(pod))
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


def get_phase(obj: JSON | None) -> str:
    return str(get_status(obj).get("phase", ""))


def get_taints(node: JSON | None, key: str = names.OUT_OF_SERVICE) -> list[JSON]:
    return [t for t in node["spec"].get("taints") or () if t["key"] == key] if node else []


def has_running_containers(pod: JSON) -> bool:
    """Return whether the kubelet last reported a running container."""
    return any(c["state"].get("running") for c in get_status(pod).get("containerStatuses") or ())


def _volumes_in_use(node: JSON) -> set[str]:
    return {name.partition("^")[2] for name in get_status(node).get("volumesInUse") or ()}


AGENT_PREFIX = "agent of "
"""This prefix and the node's name identify a shutdown agent in the audit log."""
FORCE_DETACH_S = 360.0
MAX_PROOF_AGE_S = Timing().power_state_ttl_s
"""unmoor may taint a node on a "powered off" reading that is this old, because reading the cloud
and writing the taint cannot be one atomic step.
"""
SHUTDOWN_MESSAGES = ("imminent node shutdown.", "the node is shutting down.")


INVARIANTS = (
    "a-taint-needs-proof",
    "a-taint-of-a-person-stays",
    "a-volume-has-one-live-node",
    "dead-nodes-are-tainted",
    "lower-priorities-stop-first",
    "no-live-pod-is-force-deleted",
    "stateful-pods-leave-dead-nodes",
)
"""A run may end without having checked these."""


class ShutdownInvariantChecker(InvariantChecker):
    """Checks the safety invariants during one shutdown run."""

    def __init__(
        self,
        truth: GroundTruth,
        audit_log: AuditLog,
        tolerances: InvariantTolerances,
        settings: Mapping[str, str],
    ) -> None:
        """``settings`` is unmoor's ConfigMap, which these runs never edit."""
        super().__init__(truth, audit_log, tolerances)
        truth.tally.declare(INVARIANTS)
        self.machines = MachineGroundTruth(truth)
        self.user_force_deleted: set[str] = set()
        """UIDs of the pods that a user force deletes."""
        self._settings = settings
        self._detached_by: dict[tuple[str, str], str] = {}
        self._last_node: dict[str, str] = {}

    def count(self, outcome: str) -> None:
        """Count one occurrence of an entry of ``OUTCOMES``, for the coverage report."""
        self.history.coverage[f"outcomes {outcome}"] += 1

    def _observe(self, _resource: Resource[Any], entry: WriteRecord) -> None:
        old, new = entry.old, entry.obj
        if new.get("kind") == "Pod" and entry.type == "DELETED" and has_running_containers(new):
            self._check_force_deletion(new)
        elif new.get("kind") == "VolumeAttachment" and old is not None:
            node, volume = new["spec"]["nodeName"], new["spec"]["source"]["persistentVolumeName"]
            if is_deleting(new) and not is_deleting(old):
                self._detached_by.setdefault((node, volume), self._cause_of_detach(node, volume))
            elif get_status(new).get("attached") and not get_status(old).get("attached"):
                self._check_attach(node, volume)
        super()._observe(_resource, entry)
        self.machines.record(entry, by_unmoor=self._audit_log.current_write is not None)

    def _check_write(self, write: AuditedWrite, entry: WriteRecord) -> None:
        old, kind = entry.old or entry.obj, entry.obj.get("kind")
        if kind == "Node":
            self._report_all(
                "a-taint-needs-proof",
                partial(self._check_taint_added, old, entry.obj),
                write,
                entry,
            )
            self._report_all(
                "a-taint-of-a-person-stays",
                partial(self._check_taint_removed, old, entry.obj),
                write,
                entry,
            )
        if write.writer.startswith(AGENT_PREFIX):
            if kind == "Node":
                self._run_check("a-cordon-of-a-person-stays", user_cordon_is_kept, write, entry)
        elif kind == "Pod" and write.call.verb == "delete" and self._may_be_cleaned_up(old):
            self.count("pod cleaned up")
        else:
            super()._check_write(write, entry)

    def _may_be_cleaned_up(self, pod: JSON) -> bool:
        is_by_shutdown = get_status(pod).get("message", "").endswith(SHUTDOWN_MESSAGES)
        return (
            KEPT_PODS_SETTING in self._settings
            and get_phase(pod) in TERMINAL_POD_PHASES
            and is_by_shutdown
        )

    def _check_taint_added(self, old: JSON, new: JSON) -> Iterator[str]:
        if all(taint in get_taints(old) for taint in get_taints(new)):
            return
        yield Check.APPLIES
        on_s = self.truth.time_s() - self.machines.off_until.get(name_of(new), -math.inf)
        self.count("tainted" if on_s < 0 else "tainted after power-on")
        if "fencing" in get_annotations(new).get(names.OUT_OF_SERVICE_RECORD, ""):
            self.count("tainted on proof from fencing")
        if self._settings[OUT_OF_SERVICE_SETTING] != "true":
            yield f"{OUT_OF_SERVICE_SETTING} is off"
        if on_s > MAX_PROOF_AGE_S:
            yield f"its machine was not off in the last {MAX_PROOF_AGE_S:g} s"
        if self.machines.running[name_of(new)]:
            yield "pods are running on it"

    def _check_taint_removed(self, old: JSON, new: JSON) -> Iterator[str]:
        if self.machines.manual_taints(old):
            yield Check.APPLIES
        if any(taint not in get_taints(new) for taint in self.machines.manual_taints(old)):
            yield "the out-of-service taint was set by a user"
        elif len(get_taints(new)) < len(get_taints(old)):
            self.count(f"untainted {'when' if has_condition(new, 'Ready') else 'before'} Ready")

    def _check_force_deletion(self, pod: JSON) -> None:
        name, uid = pod["spec"]["nodeName"], uid_of(pod)
        is_tainted = bool(self.machines.manual_taints(self.truth.get("Node", name)))
        self.truth.tally.count("no-live-pod-is-force-deleted")
        if uid not in self.machines.running[name]:
            self.count("dead pod force deleted")
        elif self._audit_log.current_write is None and (
            is_tainted or uid in self.user_force_deleted
        ):
            self.truth.tally["no-live-pod-is-force-deleted"].excused += 1
            self.count("live pod force deleted by a person")
        else:
            message = f"pod {name_of(pod)} was removed while it may be running on {name}"
            self.report("no-live-pod-is-force-deleted", message, NODES.ref(name))

    def _cause_of_detach(self, name: str, volume: str) -> str:
        """Return why detaching a mounted volume is not unmoor's fault, or "" if it is."""
        node, now_s = self.truth.get("Node", name), self.truth.time_s()
        if self.machines.manual_taints(node):
            return "a person's taint"
        waited_s = now_s - self.machines.needed_until.get((name, volume), now_s)
        is_timeout = (
            waited_s >= FORCE_DETACH_S and not has_condition(node, "Ready") and not get_taints(node)
        )
        return "Kubernetes' timeout" if is_timeout else ""

    def _check_attach(self, name: str, volume: str) -> None:
        self.truth.tally.count("a-volume-has-one-live-node")
        self._detached_by.pop((name, volume), None)
        if self._last_node.get(volume, name) != name:
            self.count("volume moved")
        self._last_node[volume] = name
        for other, mounted in self.machines.mounted.items():
            if other == name or volume not in mounted:
                continue
            if cause := self._detached_by.get((other, volume)):
                self.truth.tally["a-volume-has-one-live-node"].excused += 1
                self.count(f"live volume moved by {cause}")
                mounted.remove(volume)
            else:
                message = f"volume {volume} is attached to {name} and may be mounted on {other}"
                self.report("a-volume-has-one-live-node", message, NODES.ref(other))
