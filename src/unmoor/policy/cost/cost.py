"""Disruption cost, candidate ordering and node lifetime.

The default order is fewest pods, then soonest expiry, then lowest pod priority. Karpenter's
combined disruption cost is available as an option.
"""

import re
from collections.abc import Iterable
from math import isfinite

from unmoor.drain.deadlines.lifetime import get_ttl_s
from unmoor.drain.facts.batches import goes_down
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import names
from unmoor.model.config.settings import LEAST_COST
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import REPLICA_SETS
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.types import Candidate

DELETION_COST_UNIT = 2.0**27
"""The annotated cost that weighs as much as one more pod, as in Karpenter. It scales a 32-bit
integer to between -16 and 16, so only very large values matter.
"""
PRIORITY_UNIT = 2.0**25
"""The priority that weighs as much as one more pod, as in Karpenter. It is about 34 million."""
MAX_EVICTION_COST = 10.0
"""A pod's eviction cost is clamped to plus or minus this value."""
_INTEGER = re.compile(r"[+-]?[0-9]{1,20}")


def get_eviction_cost(pod: Pod) -> float:
    """Return the cost of evicting a pod, which is 1 for an ordinary pod."""
    stated = parse_disruption_cost(pod)
    annotated = _get_deletion_cost(pod) if stated is None else stated
    cost = 1.0 + annotated / DELETION_COST_UNIT + (pod.spec.priority or 0) / PRIORITY_UNIT
    return min(max(cost, -MAX_EVICTION_COST), MAX_EVICTION_COST)


def is_known_outage(view: View, pod: Pod) -> bool:
    """Without its ReplicaSet in the input, a lone pod may surge or have other replicas."""
    owner = pod.metadata.controller
    is_unread = owner and owner.qualified_kind == REPLICA_SETS.kind and not get_owner(view, pod)
    return not is_unread and goes_down(view, pod)


def parse_disruption_cost(pod: Pod) -> int | None:
    """Return ``karpenter.sh/disruption-cost``, or None unless it is a 32-bit integer."""
    text = pod.metadata.annotations.get(names.DISRUPTION_COST)
    if text is None or not _INTEGER.fullmatch(text):
        return None
    return int(text) if -(2**31) <= int(text) < 2**31 else None


def get_lifetime_remaining(candidate: Candidate, moment: Moment) -> float:
    """Return the fraction of a node's lifetime that remains, or 1 if it never expires."""
    ttl_s = get_ttl_s(candidate.node_claim, candidate.node_pool)
    if ttl_s is None:
        return 1.0
    if ttl_s <= 0:
        return 0.0
    age_s = moment.since_s(candidate.node.metadata.creation_timestamp)
    return min(max((ttl_s - age_s) / ttl_s, 0.0), 1.0)


def get_disruption_cost(candidate: Candidate, moment: Moment) -> float:
    """Return a node's disruption cost, which is 0 for an empty node."""
    pods = sum(get_eviction_cost(pod) for pod in candidate.pods)
    return pods * get_lifetime_remaining(candidate, moment)


def sort_candidates(candidates: Iterable[Candidate], order: str, moment: Moment) -> list[Candidate]:
    """Sort candidates, least disruptive first, in an ``unmoor.consolidationOrder``."""
    key = get_disruption_cost if order == LEAST_COST else _by_pods
    return sorted(candidates, key=lambda candidate: (key(candidate, moment), candidate.tie_breaker))


def _by_pods(candidate: Candidate, moment: Moment) -> tuple[int, float, int]:
    priority = max((pod.spec.priority or 0 for pod in candidate.pods), default=0)
    return (len(candidate.pods), get_lifetime_remaining(candidate, moment), priority)


def _get_deletion_cost(pod: Pod) -> float:
    """Return the pod's ``pod-deletion-cost`` annotation, or 0 if it is missing or invalid."""
    try:
        cost = float(pod.metadata.annotations.get(names.POD_DELETION_COST, "0"))
    except ValueError:
        return 0.0
    return cost if isfinite(cost) else 0.0
