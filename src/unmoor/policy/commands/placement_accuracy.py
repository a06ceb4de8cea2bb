"""Measures whether moved pods were scheduled where the command planned them.

An evicted pod is replaced by a new one, so placements are compared per owner and node. Pods that
existed before the command are not counted.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from enum import StrEnum

import msgspec

from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Rank
from unmoor.model.disruption import Disruption
from unmoor.model.kinds import NODES, PODS
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning.reservations import NODE_CLAIM_PREFIX

NODE_PREFIX = f"{NODES.kind.lower()}/"


class PlacementResult(StrEnum):
    """Where a moved pod was scheduled."""

    PLANNED = "planned"
    SOFT_TAINTED = "going-soon"
    ELSEWHERE = "elsewhere"


class ExpectedPlacements(msgspec.Struct, frozen=True):
    """Where a command plans to move pods, by owner UID.

    ``targets`` counts the pods planned for each node or NodeClaim. ``existing_pods`` holds the UIDs
    of the owner's pods before the move.
    """

    command: str
    targets: Mapping[str, Mapping[str, int]] = {}
    existing_pods: Mapping[str, frozenset[str]] = {}


def record_expected(view: View, command: Disruption) -> ExpectedPlacements:
    """Record the planned placements while the pods to be moved still exist."""
    targets: dict[str, Counter[str]] = {}
    for target, pods in sorted(command.moves.items()):
        for pod_name in pods:
            namespace, _, name = pod_name.partition("/")
            pod = view.get(PODS, name, namespace)
            owner = pod.metadata.controller if pod is not None else None
            if owner is not None:
                targets.setdefault(owner.uid, Counter())[target] += 1
    existing = {uid: frozenset(pod.uid for pod in view.pods_owned_by(uid)) for uid in targets}
    return ExpectedPlacements(command.name, {uid: dict(c) for uid, c in targets.items()}, existing)


def count_placements(view: View, plan: ExpectedPlacements) -> dict[PlacementResult, int]:
    """Count the moved pods by result, ignoring those that are not bound yet."""
    counts: Counter[PlacementResult] = Counter()
    for uid, targets in sorted(plan.targets.items()):
        nodes = Counter({resolve_node_name(view, to): n for to, n in sorted(targets.items())})
        # The owner may have scaled up, so count no more pods than were moved.
        remaining = sum(targets.values())
        others: list[PlacementResult] = []
        for pod in _list_new_pods(view, uid, plan.existing_pods[uid]):
            if remaining > 0 and nodes[pod.node_name] > 0:
                nodes[pod.node_name] -= 1
                counts[PlacementResult.PLANNED] += 1
                remaining -= 1
                continue
            node = view.node(pod.node_name)
            is_next = node is not None and (node.rank is Rank.GOING_SOON or bool(node.disruption))
            others.append(PlacementResult.SOFT_TAINTED if is_next else PlacementResult.ELSEWHERE)
        counts.update(others[: max(remaining, 0)])
    return {result: counts[result] for result in PlacementResult if counts[result]}


def _list_new_pods(view: View, owner: str, existing: frozenset[str]) -> Iterator[Pod]:
    for pod in sorted(view.pods_owned_by(owner), key=lambda pod: pod.key):
        if pod.uid not in existing and pod.node_name and not pod.is_deleting:
            yield pod


def resolve_node_name(view: View, target: str) -> str:
    if not target.startswith(NODE_CLAIM_PREFIX):
        return target.removeprefix(NODE_PREFIX)
    node_claim = view.node_claim(target.removeprefix(NODE_CLAIM_PREFIX))
    return node_claim.node_name if node_claim is not None else target
