"""Launches nodes for pending pods, and for the pods of nodes that Karpenter is removing."""

from math import inf

from msgspec.structs import replace

from unmoor.drain.facts.pod_protection import check_do_not_disrupt
from unmoor.engine.solver import Solver
from unmoor.lifecycle.provisioning.controller import Memory, provision
from unmoor.model import kinds
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.context.simulation import is_active_workload
from unmoor.policy.provisioning.pending_pods import PendingPods, get_pending_pods
from unmoor.steps.step import Step

SYNC_RETRY_S = 1.0


def is_synced(view: View) -> bool:
    """Karpenter neither provisions nor disrupts while any NodeClaim has no instance."""
    return not view.node_claims_without_instance()


def get_demand(view: View, moment: Moment) -> PendingPods:
    """Return the pods that need capacity. A node in a command counts as deleted already."""
    pending = get_pending_pods(view, moment)
    marked = (node for node in view.all(kinds.NODES).values() if node.disruption)
    leaving = (p for node in marked for p in view.pods_on(node.name) if is_active_workload(p))
    by_key = {pod.key: pod for pod in (*pending.displaced, *leaving)}
    displaced = (by_key[key] for key in sorted(by_key))
    return PendingPods(
        pending.unschedulable, tuple(p for p in displaced if not check_do_not_disrupt(p, moment))
    )


def reconcile(view: View, _key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    # The model publishes no events for pods, so it never diagnoses why one is unschedulable.
    memory = replace(memory or Memory(solver=Solver(optimizes_cost=False)), diagnose_at=inf)
    if not is_synced(view):
        return Step(memory=memory, wake_at=moment.after(SYNC_RETRY_S))
    return provision(view, get_demand(view, moment), memory, moment)
