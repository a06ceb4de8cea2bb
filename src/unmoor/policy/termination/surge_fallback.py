"""Decides when a pod whose surge keeps failing is evicted instead.

A pod may be unable to run beside its replacement, for example because it holds a lock. Its owner
has not asked for the surge, so it must not keep a node that has to go. The first failure keeps the
node, and the others go first. The second ends in an eviction, once neither the pool's template nor
the workload itself is the likely cause.
"""

from __future__ import annotations

from collections.abc import Iterator

from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.disruption import Disruption, HealthResult
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import DISRUPTIONS, NODES
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import workload_health
from unmoor.policy.termination import last_replica, surge_eligibility
from unmoor.policy.verdict import EVENTUAL_METHODS, Method


def list_failures(view: View, node: Node) -> list[Disruption]:
    """Return the commands that have kept the node because a surge failed."""
    return [c for c in view.disruptions_excluding(node.uid) if node.uid in c.failed_surge_uids]


def find_needed_history(view: View) -> Iterator[str]:
    """Name the last failure of each node, so that it is not pruned."""
    for node in view.all(NODES).values():
        if failures := list_failures(view, node):
            yield max(failures, key=lambda command: command.sort_key).name


def is_allowed(view: View, node: Node, pod: Pod) -> bool:
    """Return whether the node's drain may evict the pod, provided that it would come back."""
    if not list_failures(view, node) or surge_eligibility.get_annotation(view, pod):
        return False
    command = last_replica.get_draining_command(view, node)
    if command is None or command.spec.method not in EVENTUAL_METHODS:
        return False
    if revisions := command.spec.revisions:
        return all(_is_proven(view, pool, revision) for pool, revision in revisions.items())
    # Without a rollout, the only template that is known to work is the node's own.
    claim = view.node_claim_for_node(node)
    return command.spec.method != Method.DRIFT and not (claim and claim.has(CLAIM_DRIFTED))


def _is_proven(view: View, pool: str, revision: str) -> bool:
    results = [
        (command.sort_key, health.result)
        for command in view.all(DISRUPTIONS).values()
        if command.spec.revisions.get(pool) == revision
        if (health := command.status.health.get(pool))
        if health.result is not HealthResult.INCONCLUSIVE
    ]
    return bool(results) and max(results)[1] is HealthResult.HEALTHY


def is_in_the_way(view: View, pod: Pod, replica_set: ReplicaSet, moment: Moment) -> bool:
    """Return whether the released pod is the likely reason why its replacement is not ready.

    That is so if the replacement runs without an error, or needs the pod's share of a quota.
    """
    if not (replicas := workload_health.list_replicas(view, replica_set.uid)):
        return workload_health.frees_quota(view, replica_set, pod, moment)
    return all(
        replica.status.phase == "Running"
        and not workload_health.get_start_error(replica)
        and not any(status.restart_count for status in replica.status.container_statuses)
        for replica in replicas
    )
