"""Finds the leaders that leave a node only after their operator has switched over.

A database operator gives its primary a PDB that never allows an eviction, and promotes a standby
when the primary's node is cordoned. The PDB then selects another pod. Waiting for that PDB before
choosing the node would therefore keep the node for ever.
"""

from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from unmoor.drain.pdbs import pdb_advice, pdb_checks
from unmoor.model import kinds, names
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.moment import to_utc
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import EVENTUAL_METHODS, Method

_KINDS_WITHOUT_OPERATOR = frozenset({kinds.REPLICA_SETS.kind, kinds.DAEMON_SETS.kind})
"""No operator gives roles to their pods, so a PDB on one of those pods is meant to pin it."""


class LeaderPod(NamedTuple):
    """A pod that its PDB keeps until one of the ``standbys``, ready or not, has taken over."""

    pod: Pod
    pdb: PodDisruptionBudget
    standbys: tuple[Pod, ...]

    @property
    def has_ready_standby(self) -> bool:
        return any(pod.is_ready and not pod.is_deleting for pod in self.standbys)

    def describe(self) -> str:
        return f"leader {'/'.join(self.pod.key)} (PDB {'/'.join(self.pdb.key)})"


def find_leader(view: View, pod: Pod) -> LeaderPod | None:
    """Return the pod as a leader, if a switchover is all that its eviction needs."""
    owner = pod.metadata.controller
    if owner is None or owner.kind in _KINDS_WITHOUT_OPERATOR or pod.is_deleting:
        return None
    pdbs = pdb_checks.get_pdbs(view, pod)
    if len(pdbs) != 1 or not pdb_checks.is_pdb_exhausted(pdbs[0], pod):
        return None
    if not pdb_advice.selects_leader(view, pod, pdbs[0]):
        return None
    # An operator may also own pods that cannot take over, such as proxies or workers.
    containers = {container.name for container in pod.spec.containers}
    standbys = tuple(
        other
        for other in view.pods_owned_by(owner.uid)
        if other.uid != pod.uid and not (other.is_terminal or other.runs_to_completion)
        if any(container.name in containers for container in other.spec.containers[:1])
    )
    return LeaderPod(pod, pdbs[0], standbys) if standbys else None


def list_leaders(view: View, pods: Iterable[Pod], method: str) -> list[LeaderPod]:
    """Return the leaders for which the method requests a switchover. Savings do not justify one.

    A repair has its own rules for pods that are not ready; see ``unready_pods``.
    """
    if method not in EVENTUAL_METHODS:
        return []
    eligible = (pod for pod in pods if pod.is_ready or method != Method.REPAIR)
    return [leader for pod in eligible if (leader := find_leader(view, pod))]


def can_switch_over(view: View, pod: Pod, method: str) -> bool:
    """Return whether the method expects the pod's PDB to let it go after a switchover."""
    return any(leader.has_ready_standby for leader in list_leaders(view, [pod], method))


def get_request_time(node: Node) -> datetime | None:
    """Return when the node's command requested a switchover, or None if it has not."""
    try:
        return to_utc(datetime.fromisoformat(node.metadata.annotations[names.SWITCHOVER_SINCE]))
    except KeyError, ValueError:
        return None
