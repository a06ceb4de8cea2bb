"""Protection invariant."""

from __future__ import annotations

from collections.abc import Iterator

from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.sim import truth as raw
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.past import CommandHistory


class ProtectionInvariant:
    """Commands do not disrupt protected pods or nodes.

    A pod is protected by ``karpenter.sh/do-not-evict``, by an exhausted PDB while it is ready, or
    by more than one PDB. A node is protected by ``do-not-disrupt``. Protection counts if it began
    before validation and still holds when the node is deleted.
    """

    name = "what-is-protected-stays"

    def __init__(self, history: CommandHistory) -> None:
        """Start with no state."""
        self._history = history
        self._truth = history.truth
        self._ready_at: dict[str, float] = {}
        """By UID: since when a pod has been continuously ready."""
        self._annotated_at: dict[str, float] = {}
        """By UID: since when a pod or node has had its protecting annotation."""
        self._pdb_changed_at: dict[str, float] = {}
        """By UID: when a PDB's spec last changed."""
        self._pdb_exhausted_at: dict[str, float] = {}
        """By UID: since when a PDB has continuously allowed no disruptions."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        """Yield a violation for each protected object that a node deletion disrupts."""
        del writer
        for node, command in self._history.deletions_by_command(entry):
            cutoff_s = self._history.knowledge_cutoff_s(command)
            if self._annotated_at.get(raw.uid(node), cutoff_s) < cutoff_s:
                yield f'it carries the annotation "{names.DO_NOT_DISRUPT}"'
            for pod in self._history.known_pods(node, command):
                yield from self._check_pod(pod, cutoff_s)

    def _check_pod(self, pod: JSON, cutoff_s: float) -> Iterator[str]:
        name = f"{pod['metadata']['namespace']}/{raw.name(pod)}"
        if self._annotated_at.get(raw.uid(pod), cutoff_s) < cutoff_s:
            yield f'pod {name} carries the annotation "{names.DO_NOT_EVICT}"'
        pdbs = [
            pdb
            for pdb in self._truth.all("PodDisruptionBudget")
            if _pdb_selects(pdb, pod)
            and self._pdb_changed_at.get(raw.uid(pdb), cutoff_s) < cutoff_s
        ]
        if len(pdbs) > 1:
            yield f"pod {name} is under {len(pdbs)} disruption budgets"
        is_ready = self._ready_at.get(raw.uid(pod), cutoff_s) < cutoff_s
        for pdb in pdbs if is_ready else ():
            if self._pdb_exhausted_at.get(raw.uid(pdb), cutoff_s) < cutoff_s:
                yield f"disruption budget {raw.name(pdb)} over pod {name} allows nothing"

    def record(self, entry: WriteRecord, writer: str) -> None:
        """Update the protection timestamps."""
        del writer
        obj, exists = entry.obj, entry.type != "DELETED"
        match obj.get("kind"):
            case "Pod":
                is_annotated = raw.get_annotations(obj).get(names.DO_NOT_EVICT) == names.TRUE
                self._track(self._annotated_at, obj, holds=exists and is_annotated)
                self._track(self._ready_at, obj, holds=exists and _is_pod_ready(obj))
            case "Node":
                is_annotated = names.DO_NOT_DISRUPT in raw.get_annotations(obj)
                self._track(self._annotated_at, obj, holds=exists and is_annotated)
            case "PodDisruptionBudget":
                is_same = entry.old is not None and entry.old["spec"] == obj["spec"]
                self._track(self._pdb_changed_at, obj, holds=exists and is_same)
                self._track(self._pdb_changed_at, obj, holds=exists)
                status = obj.get("status") or {}
                is_exhausted = status.get("disruptionsAllowed", 0) <= 0
                self._track(self._pdb_exhausted_at, obj, holds=exists and is_exhausted)
            case _:
                pass

    def _track(self, since: dict[str, float], obj: JSON, *, holds: bool) -> None:
        if holds:
            since.setdefault(raw.uid(obj), self._truth.time_s())
        else:
            since.pop(raw.uid(obj), None)


def _is_pod_ready(pod: JSON) -> bool:
    conditions = (pod.get("status") or {}).get("conditions") or ()
    return any(
        (condition["type"], condition["status"]) == ("Ready", "True") for condition in conditions
    )


def _pdb_selects(pdb: JSON, pod: JSON) -> bool:
    """Simulated users' PDBs use only matchLabels."""
    match_labels = (pdb["spec"].get("selector") or {}).get("matchLabels") or {}
    labels = pod["metadata"].get("labels") or {}
    is_same_namespace = pdb["metadata"]["namespace"] == pod["metadata"]["namespace"]
    return is_same_namespace and bool(match_labels) and match_labels.items() <= labels.items()
