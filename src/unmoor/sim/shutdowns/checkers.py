"""Additional safety invariants for node shutdown, and the ground truth they need.

Kubernetes force deletes pods and detaches volumes because of unmoor's taint, so writes by all
clients are checked. Damage that a user or Kubernetes' own timeout does to a live machine is counted
separately.

A pod may be running, and a volume mounted, until the machine loses power or the kubelet reports
otherwise. A machine that is rebooting or being terminated counts as alive, because no outside
observer can know better.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import Any

from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.model.cadence import Timing
from unmoor.model.kinds import NODES, Resource
from unmoor.sim import truth as raw
from unmoor.sim.allowances import InvariantTolerances
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.checkers import InvariantChecker, user_cordon_is_kept
from unmoor.sim.shutdowns.draws import KEPT_PODS_SETTING, OUT_OF_SERVICE_SETTING
from unmoor.sim.shutdowns.truth import (
    MachineGroundTruth,
    get_phase,
    get_status,
    get_taints,
    has_condition,
    has_running_containers,
)
from unmoor.sim.truth import GroundTruth
from unmoor.sim.witness import AuditedWrite, AuditLog

AGENT_PREFIX = "agent of "
"""Followed by the node name, an agent's identity in the audit log."""
FORCE_DETACH_S = 360.0
MAX_PROOF_AGE_S = Timing().power_proof_s
"""A proof can be this old, because no lock spans the cloud and the API server."""
SHUTDOWN_MESSAGES = ("imminent node shutdown.", "the node is shutting down.")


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
        self.machines = MachineGroundTruth(truth)
        self.user_force_deleted: set[str] = set()
        """UIDs of the pods that a user force deletes."""
        self._settings = settings
        self._detached_by: dict[tuple[str, str], str] = {}
        self._last_node: dict[str, str] = {}

    def count(self, outcome: str) -> None:
        """Count a hit of one of the scenario's ``OUTCOMES``."""
        self.history.coverage[f"outcomes {outcome}"] += 1

    def _observe(self, _resource: Resource[Any], entry: WriteRecord) -> None:
        old, new = entry.old, entry.obj
        if new.get("kind") == "Pod" and entry.type == "DELETED" and has_running_containers(new):
            self._check_force_deletion(new)
        elif new.get("kind") == "VolumeAttachment" and old is not None:
            node, volume = new["spec"]["nodeName"], new["spec"]["source"]["persistentVolumeName"]
            if raw.is_deleting(new) and not raw.is_deleting(old):
                self._detached_by.setdefault((node, volume), self._cause_of_detach(node, volume))
            elif get_status(new).get("attached") and not get_status(old).get("attached"):
                self._check_attach(node, volume)
        super()._observe(_resource, entry)
        self.machines.record(entry, by_unmoor=self._audit_log.current_write is not None)

    def _check_write(self, write: AuditedWrite, entry: WriteRecord) -> None:
        old, kind = entry.old or entry.obj, entry.obj.get("kind")
        if kind == "Node":
            self._report_all(
                "a-taint-needs-proof", self._check_taint_added(old, entry.obj), write, entry
            )
            self._report_all(
                "a-taint-of-a-person-stays", self._check_taint_removed(old, entry.obj), write, entry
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
            and get_phase(pod) in raw.TERMINAL_POD_PHASES
            and is_by_shutdown
        )

    def _check_taint_added(self, old: JSON, new: JSON) -> Iterator[str]:
        if all(taint in get_taints(old) for taint in get_taints(new)):
            return
        on_s = self.truth.time_s() - self.machines.off_until.get(raw.name(new), -math.inf)
        self.count("tainted" if on_s < 0 else "tainted after power-on")
        if "fencing" in raw.get_annotations(new).get(names.OUT_OF_SERVICE_RECORD, ""):
            self.count("tainted on proof from fencing")
        if self._settings[OUT_OF_SERVICE_SETTING] != "true":
            yield f"{OUT_OF_SERVICE_SETTING} is off"
        if on_s > MAX_PROOF_AGE_S:
            yield f"its machine was not off in the last {MAX_PROOF_AGE_S:g} s"
        if self.machines.running[raw.name(new)]:
            yield "pods are running on it"

    def _check_taint_removed(self, old: JSON, new: JSON) -> Iterator[str]:
        if any(taint not in get_taints(new) for taint in self.machines.manual_taints(old)):
            yield "the out-of-service taint was a person's"
        elif len(get_taints(new)) < len(get_taints(old)):
            self.count(f"untainted {'when' if has_condition(new, 'Ready') else 'before'} Ready")

    def _check_force_deletion(self, pod: JSON) -> None:
        name, uid = pod["spec"]["nodeName"], raw.uid(pod)
        is_tainted = bool(self.machines.manual_taints(self.truth.get("Node", name)))
        if uid not in self.machines.running[name]:
            self.count("dead pod force deleted")
        elif self._audit_log.current_write is None and (
            is_tainted or uid in self.user_force_deleted
        ):
            self.count("live pod force deleted by a person")
        else:
            message = f"pod {raw.name(pod)} was removed while it may be running on {name}"
            self.report("no-live-pod-is-force-deleted", message, NODES.ref(name))

    def _cause_of_detach(self, name: str, volume: str) -> str:
        """Return the cause, other than unmoor, that excuses detaching a mounted volume, or ""."""
        node, now_s = self.truth.get("Node", name), self.truth.time_s()
        if self.machines.manual_taints(node):
            return "a person's taint"
        waited_s = now_s - self.machines.needed_until.get((name, volume), now_s)
        is_timeout = (
            waited_s >= FORCE_DETACH_S and not has_condition(node, "Ready") and not get_taints(node)
        )
        return "Kubernetes' timeout" if is_timeout else ""

    def _check_attach(self, name: str, volume: str) -> None:
        self._detached_by.pop((name, volume), None)
        if self._last_node.get(volume, name) != name:
            self.count("volume moved")
        self._last_node[volume] = name
        for other, mounted in self.machines.mounted.items():
            if other == name or volume not in mounted:
                continue
            if cause := self._detached_by.get((other, volume)):
                self.count(f"live volume moved by {cause}")
                mounted.remove(volume)
            else:
                message = f"volume {volume} is attached to {name} and may be mounted on {other}"
                self.report("a-volume-has-one-live-node", message, NODES.ref(other))
