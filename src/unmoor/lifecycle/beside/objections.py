"""Finds out why a command beside Karpenter must keep a node that it has marked.

The orchestrator and the drain both check this, because the drain goes on while the orchestrator is
busy with a search.
"""

from __future__ import annotations

from collections.abc import Iterator

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import ownership, pause, pods
from unmoor.policy.beside import permission
from unmoor.policy.disruption.holds import zonal_shift
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.disruption.workloads import do_not_disrupt
from unmoor.policy.methods.registry import get_method
from unmoor.policy.termination import forced_drain, surge
from unmoor.policy.verdict import Reason, Verdict


def check_node(view: View, command: Disruption, node: Node, moment: Moment) -> Verdict | None:
    """Return why the command must keep a node whose claim it has not deleted yet, or None."""
    cause = next(filter(None, _list_objections(view, command, node, moment)), "")
    if not cause:
        return surge.check_node(view, command, node, moment)
    pool = view.node_pool(node.node_pool_name)
    is_released = pool is not None and names.ADOPTED not in pool.metadata.annotations
    is_deliberate = is_released or cause == pause.explain_pause(view, node, pool, moment)
    return Verdict(
        subject=object_ref(node),
        method=get_method(command),
        reason=Reason.VALIDATION_FAILED,
        message=f"{command.name} keeps node {node.name}: {cause}",
        evidence={"disruption": command.name},
        event="DeprovisioningCancelled",
        is_warning=not is_deliberate,
        is_blocking=not is_deliberate,
        also_publish_on=(object_ref(command),),
    )


def _list_objections(view: View, command: Disruption, node: Node, moment: Moment) -> Iterator[str]:
    if not permission.get_karpenter_status(view, moment).is_restarting:
        yield permission.check_karpenter(view, moment)
    pool, claim = view.node_pool(node.node_pool_name), view.node_claim_for_node(node)
    if pool is None or pool.is_deleting:
        yield f"NodePool {node.node_pool_name} was deleted"
        return
    if claim is None or not ownership.is_managed_node(view, node):
        yield "it does not have exactly one NodeClaim of Karpenter's"
        return
    if not permission.is_handed_over(pool):
        yield f"{pool.display_name} is not handed over any more"
    yield permission.check_disruption(view, pool)
    if command.phase is not DisruptionPhase.DELETING:
        return  # Until then, validation checks the rest.
    yield pause.explain_pause(view, node, pool, moment)
    if do_not_disrupt.get_node_protection(node, claim):
        yield f'it has the annotation "{names.DO_NOT_DISRUPT}"'
    yield zonal_shift.explain_shift(node)
    if forced_drain.is_forced(view, node, command.spec.method, moment.wall):
        return  # The drain waits for protected pods until its deadline.
    blocking = pods.filter_evictable(view.pods_on(node.name), moment, pods.get_stuck_timeouts(view))
    candidate = Candidate(node, claim, pool, blocking)
    for found in do_not_disrupt.find_protected_pods(view, candidate, blocking, moment):
        if not found.pod.is_deleting:
            yield f'pod {"/".join(found.pod.key)} has the annotation "{found.annotation}"'
