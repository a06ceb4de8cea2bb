"""Finds the protections of a pod that its pool's deadline overrides, and those that it cannot."""

from unmoor.drain.deadlines import rollout_deadline
from unmoor.drain.facts.pod_protection import get_pod_protection
from unmoor.drain.pdbs import pdb_checks, pdb_turns
from unmoor.drain.surges import surge_eligibility
from unmoor.model.config.settings import DEADLINE_DELETES_PODS
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.jobs.running_work import RunningWork
from unmoor.policy.schedules import pod_windows
from unmoor.steps.verdict import Reason

DELETION_REMEDY = f"set the chart's value deadline.deletePods, which sets {DEADLINE_DELETES_PODS}"


def find_protection(
    view: View, node: Node, pod: Pod, moment: Moment, work: RunningWork
) -> Reason | None:
    """Return why the pod would keep its node now without a deadline, if it would."""
    if is_kept_by_pdbs(view, pod, moment):
        return Reason.PDB_BLOCKED
    if get_pod_protection(pod, moment):
        return Reason.DO_NOT_EVICT
    if work.would_lose_work(node, pod):
        return Reason.RUNNING_WORK
    source = pod_windows.get_source(view, pod) if view.has_pod_windows else None
    is_closed = source is not None and not source.is_open(budgets.DRIFTED, moment.wall)
    return Reason.POD_WINDOW if is_closed else None


def is_kept_by_pdbs(view: View, pod: Pod, moment: Moment) -> bool:
    """During a surge, only the spec of a strict PDB shows that it forbids the eviction."""
    if pdb := surge_eligibility.find_strict_pdb(view, pod):
        return pdb.is_consumed_by(pod)
    if pod.is_released or not pdb_turns.is_wait_futile(view, pod, moment):
        return False
    pdbs = pdb_checks.get_pdbs(view, pod)
    return len(pdbs) > 1 or not surge_eligibility.passes_pdb(view, pod, pdbs[0])


def explain_lasting_pdb(view: View, pod: Pod) -> Message | None:
    """Return why no deadline gets the pod past its PDBs if they refuse its eviction."""
    for pdb in (pdbs := pdb_checks.get_pdbs(view, pod)):
        if exemption := rollout_deadline.explain_exemption(view, pod, pdb):
            return Message(exemption)
    if not pdbs or view.settings.deadline_deletes_pods:
        return None
    if surge_eligibility.surges_at_deadline(view, pod):
        return None
    return Message("only its deletion would get the pod past its PDB", DELETION_REMEDY)
