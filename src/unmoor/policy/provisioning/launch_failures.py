"""Backs off a NodePool whose instances end before their nodes register.

A cloud may accept a launch and then terminate the instance, for example because it cannot use the
key of an encrypted volume. One such instance may be a coincidence. From the second in a row, the
NodePool pauses for a growing time, then launches one NodeClaim at a time and prefers other
offerings. That ends when one of its nodes registers, or when its static fields change.
"""

import msgspec

from unmoor.model.cloudprovider.types import OfferingName
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED, CLAIM_REGISTERED, NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import Moment, add_seconds, exponential_delay_s
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings


class LaunchFailures(msgspec.Struct, frozen=True):
    """A NodePool's ``count`` failed launches in a row. It pauses for ``pause_s`` after ``at``."""

    count: int
    at: Moment
    pause_s: float


def is_awaiting_first_node(view: View, claim: NodeClaim) -> bool:
    """Check that unmoor launched the NodeClaim's instance, and that no node of it has appeared."""
    has_had_node = claim.is_registered or claim.node_name
    if not claim.is_launched or has_had_node or claim.linked_to:
        return False
    return not view.nodes_by_provider_id(claim.provider_id)


def get_failures(view: View, pool: NodePool, moment: Moment) -> LaunchFailures | None:
    """Return the NodePool's recent failures, or None if one of its nodes has registered since."""
    recent = _get_recent(view, pool, moment).values()
    last = max(recent, key=lambda observation: observation.at.mono, default=None)
    if last is None:
        return None
    for claim in view.node_claims_launched_by(pool.name):
        if (registered_at := claim.since(CLAIM_REGISTERED)) and registered_at > last.at.wall:
            return None
    count = last.result or 1
    return LaunchFailures(count, last.at, _get_pause_s(view, count))


def count_failure(view: View, pool: NodePool, claim: NodeClaim, moment: Moment) -> int | None:
    """Return the number of failures in a row, including this NodeClaim's.

    Return None if it was launched before the last pause ended, so that NodeClaims which fail
    together count once.
    """
    last, launched_at = get_failures(view, pool, moment), claim.since(CLAIM_LAUNCHED)
    if last is None:
        return 1
    is_later = launched_at is not None and launched_at > add_seconds(last.at.wall, last.pause_s)
    return last.count + 1 if is_later else None


def list_failing_offerings(view: View, pool: NodePool, moment: Moment) -> tuple[OfferingName, ...]:
    """Return the offerings that the NodePool launches only as a last resort."""
    recent = _get_recent(view, pool, moment)
    failing = (name for name, observation in recent.items() if (observation.result or 1) > 1)
    return tuple(OfferingName(*name.rsplit(" ", 2)) for name in sorted(failing))


def _get_recent(view: View, pool: NodePool, moment: Moment) -> dict[str, Observation[int]]:
    """Return, by offering, the failures whose pause ended less than a registration timeout ago."""
    timeout_s = view.settings.timing.registration_timeout_s
    return {
        subject.partition(" ")[2]: observation
        for subject, observation in view.observations(QueryKind.LAUNCH_FAILURES)
        if moment.mono < observation.at.after(_get_pause_s(view, observation.result) + timeout_s)
        and subject.startswith(pool.uid)
        and subject.partition(" ")[0] == offerings.get_node_pool_key(pool)
    }


def _get_pause_s(view: View, count: int | None) -> float:
    """Return the pause, by default 20 s after the second failure, doubling up to five minutes."""
    if count is None or count <= 1:
        return 0.0
    timing = view.settings.timing
    return exponential_delay_s(
        timing.pending_pod_retry_interval_s, count - 1, timing.max_machine_create_backoff_s
    )
