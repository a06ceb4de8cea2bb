"""Lists the protections of a pod that its pool's deadline overrides, and those that it cannot."""

from __future__ import annotations

from typing import NamedTuple

from unmoor.model.config.settings import DEADLINE_DELETES_PODS
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.drain import drain, rollout_deadline
from unmoor.policy.drain.pod_protection import get_pod_protection
from unmoor.policy.jobs.running_work import RunningWork
from unmoor.policy.pod_moves import pdb_turns, surge_eligibility
from unmoor.policy.schedules import pod_windows
from unmoor.policy.verdict import Reason

DELETION_REMEDY = f"set the chart's value deadline.deletePods, which sets {DEADLINE_DELETES_PODS}"


class Protection(NamedTuple):
    """What keeps a pod. ``name`` is text such as "PDB shop/web"."""

    reason: Reason
    name: str


def list_protections(
    view: View, node: Node, pod: Pod, moment: Moment, work: RunningWork | None = None
) -> list[Protection]:
    """Return what would keep the pod now without a deadline. Callers may share ``work``."""
    found = []
    if _is_kept_by_pdbs(view, pod, moment):
        pdbs = drain.get_pdbs(view, pod)
        found += [Protection(Reason.PDB_BLOCKED, f"PDB {'/'.join(pdb.key)}") for pdb in pdbs]
    if annotated := get_pod_protection(pod, moment):
        found.append(Protection(Reason.DO_NOT_EVICT, annotated.annotation))
    if (work or RunningWork(view, moment)).would_lose_work(node, pod):
        found.append(Protection(Reason.RUNNING_WORK, "running work"))
    source = pod_windows.get_source(view, pod) if view.has_pod_windows else None
    if source and not source.is_open(budgets.DRIFTED, moment.wall):
        found.append(Protection(Reason.POD_WINDOW, f"the windows of {source.ref}"))
    return found


def list_overridden(view: View, node: Node, pod: Pod, moment: Moment) -> tuple[str, ...]:
    """Name the protections that the node's deadline overrides if the pod leaves now."""
    if not rollout_deadline.is_enforced(view, node):
        return ()
    return tuple(protection.name for protection in list_protections(view, node, pod, moment))


def _is_kept_by_pdbs(view: View, pod: Pod, moment: Moment) -> bool:
    """During a surge, only the spec of a strict PDB shows that it forbids the eviction."""
    if pdb := surge_eligibility.find_strict_pdb(view, pod):
        return pdb.is_consumed_by(pod)
    if pod.is_released or not pdb_turns.is_wait_futile(view, pod, moment):
        return False
    pdbs = drain.get_pdbs(view, pod)
    return len(pdbs) > 1 or not surge_eligibility.passes_pdb(view, pod, pdbs[0])


def explain_lasting_pdb(view: View, pod: Pod) -> Message | None:
    """Return why no deadline gets the pod past its PDBs if they refuse its eviction."""
    for pdb in (pdbs := drain.get_pdbs(view, pod)):
        if exemption := rollout_deadline.explain_exemption(view, pod, pdb):
            return Message(exemption)
    if not pdbs or view.settings.deadline_deletes_pods:
        return None
    if surge_eligibility.surges_at_deadline(view, pod):
        return None
    return Message("only its deletion would get the pod past its PDB", DELETION_REMEDY)
