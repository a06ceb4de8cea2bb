"""Maintains a NodeClaim's ``lastPodEventTime`` and its Consolidatable condition.

``consolidateAfter`` counts from the last time that a workload pod was bound to the node or began to
leave it. Pods that leave while unmoor is not running are not noticed.
"""

from datetime import datetime

import msgspec

from unmoor.lifecycle import conditions
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.node_claim import CLAIM_CONSOLIDATABLE, NodeClaim
from unmoor.model.moment import Moment, add_seconds, earliest, rfc3339
from unmoor.model.state.ownership import is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.policy.do_not_disrupt import get_last_pod_event
from unmoor.steps.step import Step

MIN_WRITE_INTERVAL_S = 10.0
"""An event this soon after the recorded one is written when the interval has passed."""


class Memory(msgspec.Struct, frozen=True):
    """The UIDs of the node's workload pods, and when this process last saw them change."""

    pods: frozenset[str]
    changed_at: datetime | None = None


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    claim = view.node_claim(key)
    if claim is None or claim.api is not KarpenterApi.V1 or claim.is_deleting:
        return Step()
    if not is_managed_node_claim(claim, view.identity):
        return Step()
    pods = frozenset(
        pod.uid
        for node in view.nodes_by_provider_id(claim.provider_id)
        for pod in view.pods_on(node.name)
        if not (pod.is_daemon_or_static or pod.is_terminal or pod.is_deleting)
    )
    # The first sight of the pods is not an event, or every restart would begin the wait for
    # consolidateAfter again.
    if memory is None or memory.pods != pods:
        memory = Memory(pods, None if memory is None else moment.wall.replace(microsecond=0))
    return update_claim(view, claim, memory.changed_at, memory, moment)


def update_claim[M](
    view: View, claim: NodeClaim, changed_at: datetime | None, memory: M, moment: Moment
) -> Step[M]:
    """Record a pod event at ``changed_at``, and set or remove the condition."""
    if not claim.is_initialized:
        return Step(memory=memory)
    status, write_at = _record_event(claim, changed_at, moment)
    pool = view.node_pool(claim.node_pool_name)
    after_s = pool.consolidate_after_s if pool is not None else None
    since = max(filter(None, (get_last_pod_event(claim), changed_at)), default=moment.wall)
    due = None if after_s is None else add_seconds(since, after_s)
    if after_s == 0 or (due is not None and due <= moment.wall):
        condition = conditions.true(CLAIM_CONSOLIDATABLE)
        patch = conditions.update(claim, condition, moment=moment, status=status)
        return Step(effects=patch, memory=memory, wake_at=write_at)
    patch = conditions.update(claim, moment=moment, removed=(CLAIM_CONSOLIDATABLE,), status=status)
    wake_at = earliest(write_at, None if due is None else moment.at(due))
    return Step(effects=patch, memory=memory, wake_at=wake_at)


def _record_event(
    claim: NodeClaim, changed_at: datetime | None, moment: Moment
) -> tuple[dict[str, str], float | None]:
    """Return the status fields to write now, or else when to write them."""
    recorded = claim.status.last_pod_event_time
    if changed_at is None or (recorded is not None and recorded >= changed_at):
        return {}, None
    if recorded is not None and moment.wall < (due := add_seconds(recorded, MIN_WRITE_INTERVAL_S)):
        return {}, moment.at(due)
    return {"lastPodEventTime": rfc3339(changed_at)}, None
