"""Invariants for provisioning: each new NodeClaim is needed and within limits.

The checks excuse what unmoor cannot know yet because a watch hangs or another process has acted.
"""

from collections.abc import Iterator

import msgspec

from tests.invariants import replacements
from tests.invariants.ground_truth import (
    GroundTruth,
    created_at,
    get_limits,
    get_status,
    is_deleting,
    name_of,
    pool_name,
    uid_of,
)
from tests.invariants.tally import Check
from unmoor.model import names, resources
from unmoor.model.core.meta import JSON
from unmoor.model.formatting import pluralize
from unmoor.model.resources import Resources


def check_node_claim_needed(truth: GroundTruth, writer: str, staleness_s: float) -> Iterator[str]:
    """Yield a violation if one pass creates more NodeClaims than there are pods without a node."""
    created = 1
    for claim in truth.all("NodeClaim"):
        creator, at_s = truth.created_node_claims.get(uid_of(claim), ("", 0.0))
        is_taken = uid_of(claim) in truth.nominated_node_claims or get_status(claim).get("nodeName")
        if not (is_taken or is_deleting(claim) or replacements.is_replacement(claim)):
            created += creator == writer and at_s > truth.time_s() - staleness_s
    if created > (pods := len(truth.pods_needing_capacity(staleness_s))):
        yield f"it has created {pluralize(created, 'NodeClaim')} for {pluralize(pods, 'pod')}"


class LimitSnapshot(msgspec.Struct, frozen=True):
    """A NodePool's limits when a NodeClaim was created, and what counted against them.

    ``node_claims`` holds NodeClaim UIDs including the new one; ``nodes`` holds the UIDs of nodes
    without a NodeClaim.
    """

    node_pool: str
    limits: JSON
    node_claims: frozenset[str]
    nodes: frozenset[str]

    def violations(self, usage: Resources) -> Iterator[str]:
        for name in resources.exceeds(usage, resources.parse_resources(self.limits)):
            message = (
                f"{resources.render(usage)[name]} of {name}, over its limit of {self.limits[name]}"
            )
            yield f"Provisioner {self.node_pool} would have {message}"


class LimitsInvariant:
    """A NodePool stays within its limits.

    Checked when a NodeClaim is created, and again when the capacity of any counted NodeClaim
    becomes known. An unlaunched NodeClaim counts as the largest type it allows, so a launch can
    only lower the total. A node without a NodeClaim still counts.
    """

    def __init__(self, truth: GroundTruth) -> None:
        self._truth = truth
        self._types = {instance_type.name: instance_type for instance_type in truth.types}
        self._snapshots: dict[str, LimitSnapshot] = {}
        """The limits and counted objects at each NodeClaim's creation, by that NodeClaim's UID."""

    def check_created(self, node_claim: JSON, writer: str, staleness_s: float) -> Iterator[str]:
        """Yield a violation if the new NodeClaim exceeds its NodePool's limits.

        A NodeClaim created by a user counts only once launched, since its launch may be impossible.
        """
        truth, owner = self._truth, pool_name(node_claim)
        node_pool = truth.get("NodePool", owner)
        limits = {} if node_pool is None else get_limits(node_pool)
        if not limits:
            return
        yield Check.APPLIES
        counted = {uid_of(node_claim)}
        replaced_ids = replacements.replaced_provider_ids(truth, node_claim)
        for other in truth.all("NodeClaim"):
            provider_id = get_status(other).get("providerID", "")
            creator, at = truth.created_node_claims.get(uid_of(other), ("", truth.time_s()))
            is_unseen = creator != writer and at > truth.time_s() - staleness_s
            if pool_name(other) != owner or (
                is_unseen and not _is_older(truth, other, staleness_s)
            ):
                continue
            if (
                not provider_id and uid_of(other) not in truth.created_node_claims
            ) or provider_id in replaced_ids:
                continue
            if not is_deleting(other) and not _is_node_deleting(truth, provider_id):
                counted.add(uid_of(other))
        nodes = (uid_of(node) for node in _nodes_without_node_claim(truth, owner, staleness_s))
        snapshot = LimitSnapshot(owner, limits, frozenset(counted), frozenset(nodes))
        self._snapshots.setdefault(uid_of(node_claim), snapshot)
        yield from snapshot.violations(self._total_usage(snapshot))

    def check_updated(self, old: JSON, node_claim: JSON) -> Iterator[str]:
        """When a NodeClaim's capacity changes, recheck every ``LimitSnapshot`` that counts it.

        NodeClaims in a snapshot still count if they have since begun terminating.
        """
        if not any(uid_of(node_claim) in s.node_claims for s in self._snapshots.values()):
            return
        if self._node_claim_capacity(old) == self._node_claim_capacity(node_claim):
            return
        existing = {uid_of(other) for other in self._truth.all("NodeClaim")}
        self._snapshots = {uid: s for uid, s in self._snapshots.items() if uid in existing}
        affected = (s for s in self._snapshots.values() if uid_of(node_claim) in s.node_claims)
        messages = (message for s in affected for message in s.violations(self._total_usage(s)))
        yield from dict.fromkeys(messages)

    def _total_usage(self, snapshot: LimitSnapshot) -> Resources:
        """Sum the snapshot's objects that still exist, counting each instance once."""
        capacities: list[Resources] = []
        seen: set[str] = set()
        for node_claim in self._truth.all("NodeClaim"):
            provider_id = get_status(node_claim).get("providerID", "")
            if uid_of(node_claim) in snapshot.node_claims and provider_id not in seen:
                seen |= {provider_id} - {""}
                capacities.append(self._node_claim_capacity(node_claim))
        if snapshot.nodes:
            for node in self._truth.all("Node"):
                if uid_of(node) in snapshot.nodes and node["spec"]["providerID"] not in seen:
                    seen.add(node["spec"]["providerID"])
                    capacities.append(
                        resources.parse_resources(node["status"].get("capacity") or {})
                    )
        return resources.total(capacities)

    def _node_claim_capacity(self, node_claim: JSON) -> Resources:
        status = node_claim.get("status") or {}
        provider_id = status.get("providerID", "")
        if provider_id:
            nodes = self._truth.nodes_for(provider_id)
            statuses = (status, *(node.get("status") or {} for node in nodes))
            capacity: JSON = next((s["capacity"] for s in statuses if s.get("capacity")), {})
            return resources.parse_resources(capacity)
        labels = node_claim["metadata"].get("labels") or {}
        labelled_type = labels.get(names.INSTANCE_TYPE, "")
        type_names = [
            name
            for req in node_claim["spec"].get("requirements") or ()
            if (req["key"], req["operator"]) == (names.INSTANCE_TYPE, "In")
            for name in req.get("values") or ()
        ]
        instance_types = (
            self._types.get(name) for name in ([labelled_type] if labelled_type else type_names)
        )
        return resources.max_resources(*(it.capacity for it in instance_types if it is not None))


def _nodes_without_node_claim(truth: GroundTruth, owner: str, staleness_s: float) -> Iterator[JSON]:
    """Yield the NodePool's live nodes that have had no NodeClaim for so long that unmoor must
    know.
    """
    cutoff = truth.time_s() - staleness_s
    for node in truth.all("Node"):
        provider_id = node["spec"].get("providerID", "")
        if not provider_id or pool_name(node) != owner or is_deleting(node):
            continue
        changed = (
            truth.capacity_changed_at.get(name_of(node), 0.0),
            truth.orphaned_at.get(provider_id, 0.0),
        )
        if not truth.node_claims_for(provider_id) and max(changed) <= cutoff:
            yield node


def _is_older(truth: GroundTruth, node_claim: JSON, age_s: float) -> bool:
    return (truth.now() - created_at(node_claim)).total_seconds() > age_s


def _is_node_deleting(truth: GroundTruth, provider_id: str) -> bool:
    return any(is_deleting(node) for node in truth.nodes_for(provider_id))
