"""Marks NodeClaims as drifted, and deletes those that have expired or were never launched."""

from typing import Any

from unmoor.lifecycle.node_claim.disruption_conditions import check_drift, patch_conditions
from unmoor.model import kinds, names
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.node_claim import parse_seconds
from unmoor.model.karpenter.node_pool import validate
from unmoor.model.moment import MINUTE, Moment, add_seconds
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.static import get_missing_annotations
from unmoor.steps.effects import Delete, patch_metadata
from unmoor.steps.step import Step

HASH_VERSION = "v3"
HASHED_TEMPLATE = f"{names.SIM_GROUP}/karpenter-hashed-template"
"""The model's own hash of the template for which a pool's Karpenter hash stands."""
LAUNCH_TIMEOUT_S = 5 * MINUTE


def write_pool_hash(view: View, key: str, _memory: None, _moment: Moment) -> Step[None]:
    """Keep a pool's hash current. Real Karpenter's value stays until the template changes."""
    if (pool := view.node_pool(key)) is None or validate(pool):
        return Step()
    stored, current = pool.metadata.annotations, node_pool_hash(pool)
    desired = dict(zip(names.KARPENTER_POOL_HASHES, (current, HASH_VERSION), strict=True))
    if stored.get(HASHED_TEMPLATE, current) == current:
        desired = {name: stored.get(name, value) for name, value in desired.items()}
    desired[HASHED_TEMPLATE] = current
    if desired.items() <= stored.items():
        return Step()
    return Step(effects=(patch_metadata(pool, annotations=desired, cause="hashing the template"),))


def mark_drift(view: View, key: str, _memory: None, moment: Moment) -> Step[Any]:
    claim = view.node_claim(key)
    pool = view.node_pool(claim.node_pool_name) if claim else None
    if claim is None or claim.is_deleting or pool is None or validate(pool):
        return Step()
    if missing := get_missing_annotations(view, claim, pool):
        return Step(effects=(patch_metadata(claim, annotations=missing, cause="adding hashes"),))
    return patch_conditions(claim, [check_drift(view, claim, pool, moment)], moment)


def expire(view: View, key: str, _memory: None, moment: Moment) -> Step[None]:
    """Delete a claim at the end of its lifetime, without a budget or a replacement."""
    if (claim := view.node_claim(key)) is None or claim.is_deleting:
        return Step()
    ttl_s = parse_seconds(claim.spec.expire_after) if claim.provider_id else LAUNCH_TIMEOUT_S
    if ttl_s is None:
        return Step()
    if moment.wall < (due := add_seconds(claim.created_at, ttl_s)):
        return Step(wake_at=moment.at(due))
    cause = "it has expired" if claim.provider_id else "it was not launched in time"
    return Step(effects=(Delete(ref=kinds.object_ref(claim), cause=cause),))
