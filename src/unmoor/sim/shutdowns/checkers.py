"""What must never happen around a shutdown, in addition to the rules of ``sim.checkers``.

Kubernetes force deletes and detaches on unmoor's word, so everybody's writes are checked. What a
person or Kubernetes' own timeout does to a live machine is counted under its own name.

Must not: import policy or lifecycle, or write anything.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import Any

from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.model.cadence import Cadence
from unmoor.model.kinds import NODES, Resource
from unmoor.sim import truth as true
from unmoor.sim.allowances import Allowances
from unmoor.sim.apiserver.storage import Entry
from unmoor.sim.checkers import Checkers, cordon_of_a_person_stays
from unmoor.sim.shutdowns.draws import AUTOMATION, KEPT_PODS
from unmoor.sim.shutdowns.truth import MachineTruth, has_containers, is_true, phase, status, taints
from unmoor.sim.truth import Truth
from unmoor.sim.witness import Act, Witness

AGENT = "agent of "
"""With its node's name, what the witness calls an agent."""
FORCE_DETACH_S = 360.0
PROOF_S = Cadence().power_proof_s
"""The oldest proof: no lock spans cloud and API (ADR 0025)."""
SHUTDOWN_MESSAGES = ("imminent node shutdown.", "the node is shutting down.")


class ShutdownCheckers(Checkers):
    """The rules at work in one shutdown world."""

    def __init__(
        self, truth: Truth, witness: Witness, allowances: Allowances, settings: Mapping[str, str]
    ) -> None:
        """``settings``: unmoor's ConfigMap, which nobody edits in these worlds."""
        super().__init__(truth, witness, allowances)
        self.machines = MachineTruth(truth)
        self.forced_by_hand: set[str] = set()
        """Uids of the pods that a person force deletes."""
        self._settings = settings
        self._detached_by: dict[tuple[str, str], str] = {}
        self._last_node: dict[str, str] = {}

    def count(self, outcome: str) -> None:
        """Note that one of ``draws.OUTCOMES`` was met."""
        self.past.reached[f"outcomes {outcome}"] += 1

    def _observe(self, _resource: Resource[Any], entry: Entry) -> None:
        old, new = entry.old, entry.obj
        if new.get("kind") == "Pod" and entry.type == "DELETED" and has_containers(new):
            self._check_force_deletion(new)
        elif new.get("kind") == "VolumeAttachment" and old is not None:
            node, volume = new["spec"]["nodeName"], new["spec"]["source"]["persistentVolumeName"]
            if true.is_deleting(new) and not true.is_deleting(old):
                self._detached_by.setdefault((node, volume), self._cause_of_detach(node, volume))
            elif status(new).get("attached") and not status(old).get("attached"):
                self._check_attach(node, volume)
        super()._observe(_resource, entry)
        self.machines.note(entry, is_ours=self._witness.acting is not None)

    def _judge(self, act: Act, entry: Entry) -> None:
        old, kind = entry.old or entry.obj, entry.obj.get("kind")
        if kind == "Node":
            self._say("a-taint-needs-proof", self._unproven(old, entry.obj), act, entry)
            self._say("a-taint-of-a-person-stays", self._untainted(old, entry.obj), act, entry)
        if act.who.startswith(AGENT):
            if kind == "Node":
                self._apply("a-cordon-of-a-person-stays", cordon_of_a_person_stays, act, entry)
        elif kind == "Pod" and act.call.verb == "delete" and self._may_be_cleaned_up(old):
            self.count("pod cleaned up")
        else:
            super()._judge(act, entry)

    def _may_be_cleaned_up(self, pod: JSON) -> bool:
        is_by_shutdown = status(pod).get("message", "").endswith(SHUTDOWN_MESSAGES)
        return KEPT_PODS in self._settings and phase(pod) in true.TERMINAL and is_by_shutdown

    def _unproven(self, old: JSON, new: JSON) -> Iterator[str]:
        if all(one in taints(old) for one in taints(new)):
            return
        on_s = self.truth.time_s() - self.machines.off_until.get(true.name(new), -math.inf)
        self.count("tainted" if on_s < 0 else "tainted after power-on")
        if "fencing" in true.marks_of(new).get(names.OUT_OF_SERVICE_RECORD, ""):
            self.count("tainted on proof from fencing")
        if self._settings[AUTOMATION] != "true":
            yield f"{AUTOMATION} is off"
        if on_s > PROOF_S:
            yield f"its machine was not off in the last {PROOF_S:g} s"
        if self.machines.running[true.name(new)]:
            yield "pods are running on it"

    def _untainted(self, old: JSON, new: JSON) -> Iterator[str]:
        if any(one not in taints(new) for one in self.machines.manual_taints(old)):
            yield "the out-of-service taint was a person's"
        elif len(taints(new)) < len(taints(old)):
            self.count(f"untainted {'when' if is_true(new, 'Ready') else 'before'} Ready")

    def _check_force_deletion(self, pod: JSON) -> None:
        name, uid = pod["spec"]["nodeName"], true.uid(pod)
        is_tainted = bool(self.machines.manual_taints(self.truth.get("Node", name)))
        if uid not in self.machines.running[name]:
            self.count("dead pod force deleted")
        elif self._witness.acting is None and (is_tainted or uid in self.forced_by_hand):
            self.count("live pod force deleted by a person")
        else:
            message = f"pod {true.name(pod)} was removed while it may be running on {name}"
            self.breach("no-live-pod-is-force-deleted", message, NODES.ref(name))

    def _cause_of_detach(self, name: str, volume: str) -> str:
        """Who other than unmoor answers for it if the volume is still mounted; "" for nobody."""
        node, now_s = self.truth.get("Node", name), self.truth.time_s()
        if self.machines.manual_taints(node):
            return "a person's taint"
        waited_s = now_s - self.machines.wanted_until.get((name, volume), now_s)
        is_timeout = waited_s >= FORCE_DETACH_S and not is_true(node, "Ready") and not taints(node)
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
                self.breach("a-volume-has-one-live-node", message, NODES.ref(other))
