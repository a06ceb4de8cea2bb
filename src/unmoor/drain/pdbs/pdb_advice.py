"""Says what would make an exhausted PDB allow an eviction.

The usual advice, to add replicas or to edit the PDB, is wrong in two cases. A PDB on the leader of
a replicated service selects one pod however many there are. And an operator reverts every edit of
a PDB that it manages.
"""

import re
from collections.abc import Iterable

from unmoor.model.core.label_selector import check_selector
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import KINDS
from unmoor.model.state.snapshot import View

LEADER_REMEDY = (
    "move the leader to another node with a switchover, which CloudNativePG and some other "
    "operators start when the node is cordoned"
)
_LEADER_LABEL = re.compile(r"primary|master|leader|(?<!in)(?<!inter)active|writer", re.IGNORECASE)
_LEADER_ROLES = frozenset({"primary", "master", "leader"})
"""Whole values only, since ``_LEADER_LABEL`` also matches names such as ``app=activemq``."""
_CRITICAL_OPERATION = "critical-operation"
"""Zalando's operator puts this label on all members of a database during a major upgrade."""
_FIXED_LABEL = re.compile(r"/(pod-name|pod-index)$")
"""A StatefulSet's pod keeps these labels, so no switchover moves the PDB to another pod."""


def get_manager(pdb: PodDisruptionBudget) -> str:
    """Return the custom resource whose operator manages the PDB, as in "Cluster pg", or ""."""
    owner = pdb.metadata.controller
    return f"{owner.kind} {owner.name}" if owner and owner.qualified_kind not in KINDS else ""


def may_select_leader(pod: Pod, pdb: PodDisruptionBudget) -> bool:
    """Check what ``selects_leader`` requires of the pod and the PDB, whatever the other pods."""
    return _is_role(pod, pdb, _list_keys(pdb))


def selects_leader(view: View, pod: Pod, pdb: PodDisruptionBudget) -> bool:
    """Check that the PDB singles out this pod, by its role, from others of the same controller."""
    owner, selector = pod.metadata.controller, pdb.spec.selector
    if owner is None or selector is None or check_selector(selector):
        return False
    if pod.spec.restart_policy in {"Never", "OnFailure"}:
        return False  # No worker takes over from the master of a training job.
    others = [p for p in view.pods_owned_by(owner.uid) if p.uid != pod.uid and not p.is_terminal]
    if not others or any(selector.matches(other.metadata.labels) for other in others):
        return False
    keys, labels = _list_keys(pdb), pod.metadata.labels
    distinct = [k for k in keys if any(o.metadata.labels.get(k) != labels.get(k) for o in others)]
    return _is_role(pod, pdb, distinct) and not any(map(_FIXED_LABEL.search, distinct))


def protects_leader(view: View, pod: Pod, pdb: PodDisruptionBudget) -> bool:
    """Like ``selects_leader``, but also true for a leader that has no standby at the moment."""
    has_role = any(pod.metadata.labels.get(key) in _LEADER_ROLES for key in _list_keys(pdb))
    return (has_role and not pod.runs_to_completion) or selects_leader(view, pod, pdb)


def protects_critical_operation(pdb: PodDisruptionBudget) -> bool:
    return _CRITICAL_OPERATION in _list_keys(pdb)


def _list_keys(pdb: PodDisruptionBudget) -> list[str]:
    if (selector := pdb.spec.selector) is None:
        return []
    return [*selector.match_labels, *(term.key for term in selector.match_expressions)]


def _is_role(pod: Pod, pdb: PodDisruptionBudget, keys: Iterable[str]) -> bool:
    labels = pod.metadata.labels
    is_named = any(_LEADER_LABEL.search(f"{key}={labels.get(key)}") for key in keys)
    return is_named or bool(get_manager(pdb))


def through_manager(pdb: PodDisruptionBudget, remedy: str) -> str:
    """Add where to make the change, if an operator would revert an edit of the PDB itself."""
    manager = get_manager(pdb)
    return f"{remedy} (through {manager}, whose operator manages the PDB)" if manager else remedy


def get_remedy(view: View, pod: Pod, pdb: PodDisruptionBudget) -> str:
    """Return what makes an exhausted PDB allow the eviction of a pod that it selects."""
    if selects_leader(view, pod, pdb):
        return LEADER_REMEDY
    if not pdb.needs_all_pods:
        return "wait for more ready pods"
    if pdb.spec.max_unavailable is not None:
        return through_manager(pdb, "raise its maxUnavailable")
    # No number of replicas satisfies 100%.
    is_all = pdb.spec.min_available in {"100%", None}
    return through_manager(pdb, "relax the PDB" if is_all else "add ready pods or relax the PDB")
