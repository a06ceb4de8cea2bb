"""Creates the replacement NodeClaims that Karpenter launches.

``claim_offerings`` chooses what a claim may launch as, and ``claim_manifest`` writes that down. A
claim for which no known type fits skips the first step: it has only the requirements of its pool
and its pods. ``launch_checks`` then examines what Karpenter has made of the claim.
"""

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.lifecycle.disruption import claim_manifest, claim_offerings, record
from unmoor.lifecycle.provisioning.node_claim_template import NodeClaimPurpose
from unmoor.model.disruption import Disruption, ReplacementSpec
from unmoor.model.karpenter.node_pool import NodePool, node_requirements
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import limits
from unmoor.steps.step import Step


def create(
    view: View,
    command: Disruption,
    pending: Sequence[ReplacementSpec],
    purpose: NodeClaimPurpose,
    moment: Moment,
) -> Step[Any]:
    """Create the claims, once Karpenter has had time to hash the current template of each pool."""
    pools = [pool for spec in pending if (pool := view.node_pool(spec.node_pool))]
    hashed_at = _get_hash_time(view, pools)
    if moment.mono < hashed_at:
        return Step(wake_at=hashed_at)
    types_within_limits = limits.fit_types(view, pending)
    effects = []
    for spec, pool in zip(pending, pools, strict=True):
        within_limits = replace(spec, instance_types=types_within_limits[spec.name])
        planned = record.to_new_node_claim(command, within_limits)
        if planned.has_unknown_type:
            effects.append(claim_manifest.build_create(view, pool, planned, {}, purpose))
        elif narrowed := claim_offerings.choose(view, command, pool, planned, moment):
            types = node_classes.resolve_for_pool(view, pool.name)
            effects.append(claim_manifest.build_create(view, pool, narrowed, types, purpose))
    return Step(effects=tuple(effects))


def _get_hash_time(view: View, pools: Iterable[NodePool]) -> float:
    """Return the monotonic time by which Karpenter has hashed the last edit of these pools."""
    delay_s = view.settings.timing.node_pool_hash_delay_s
    return max((pool.written.seen_at + delay_s for pool in pools if pool.written), default=0)


def check_creatable(view: View, command: Disruption, spec: ReplacementSpec, pool: NodePool) -> str:
    """Return why the planned claim no longer suits its pool, or ""."""
    planned = record.to_new_node_claim(command, spec)
    if planned.has_unknown_type:
        if conflict := node_requirements(pool.as_written).first_conflict(planned.requirements):
            return f"the requirements of {pool.display_name} have changed: {conflict}"
        return ""
    types = node_classes.resolve_for_pool(view, pool.name)
    if types and not claim_offerings.has_offering(planned, pool, types):
        return f"{pool.display_name} allows no available offering of its instance types any more"
    return ""
