"""Decides when a pod whose surge keeps failing is evicted instead.

A pod may be unable to run beside its replacement, for example because it holds a lock. Its owner
has not asked for the surge, so it must not keep a node that has to go. The first failure keeps the
node, and the others go first. The second ends in an eviction, once neither the pool's template nor
the workload itself is the likely cause.

Usually the other nodes prove the template. If none can go first, a pod that holds a lock looks just
like one on a bad template. In a pool where single replicas surge by default, other ready pods on
that template then count as proof. If there are none, the pod stays for ``unmoor.maxWait``.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from unmoor.engine.pods.affinity_terms import build_spread_selector
from unmoor.engine.pods.pod_info import required_anti_affinity
from unmoor.engine.reasons import Constraint
from unmoor.model import names
from unmoor.model.config.settings import DEFAULT_MAX_WAIT_S
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.disruption import Disruption, HealthResult
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import DISRUPTIONS, NODES
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.pod_moves import surge_default, surge_eligibility, workload_health
from unmoor.policy.pod_moves.surge_eligibility import list_failures
from unmoor.policy.termination import voluntary_drain
from unmoor.policy.verdict import EVENTUAL_METHODS, Method


def find_needed_history(view: View) -> Iterator[str]:
    """Name the last failure of each node, so that it is not pruned."""
    for node in view.all(NODES).values():
        if failures := list_failures(view, node):
            yield max(failures, key=lambda command: command.sort_key).name


def is_allowed(view: View, node: Node, pod: Pod, *, is_over: bool) -> bool:
    """Return whether the node's drain may evict the pod, provided that it would come back.

    ``is_over`` means that its surge has timed out or has no new pod.
    """
    if not list_failures(view, node) or surge_eligibility.get_annotation(view, pod):
        return False
    command = voluntary_drain.get_draining_command(view, node)
    if command is None or command.spec.method not in EVENTUAL_METHODS:
        return False
    if is_over and _may_go_without_canary(view, node, pod, command):
        return True
    if revisions := command.spec.revisions:
        return all(_is_proven(view, pool, revision) for pool, revision in revisions.items())
    # Without a rollout, the only template that is known to work is the node's own.
    return command.spec.method != Method.DRIFT and not _is_drifted(view, node)


def _is_drifted(view: View, node: Node) -> bool:
    claim = view.node_claim_for_node(node)
    return claim is not None and claim.has(CLAIM_DRIFTED)


def _may_go_without_canary(view: View, node: Node, pod: Pod, command: Disruption) -> bool:
    """A node whose surge has failed goes last, so by its next turn no other could be the canary."""
    claim, revisions = view.node_claim_for_node(node), command.spec.revisions
    if claim is None or not surge_default.applies_to(view, node.name):
        return False
    earlier = (c.spec.revisions.get(node.node_pool_name) for c in list_failures(view, node))
    if revisions.get(node.node_pool_name) not in earlier or _has_failed_pods(view, revisions):
        return False
    drifted_for = command.created_at - (claim.since(CLAIM_DRIFTED) or command.created_at)
    max_wait_s = view.settings.max_wait_s
    if drifted_for.total_seconds() >= (DEFAULT_MAX_WAIT_S if max_wait_s is None else max_wait_s):
        return True
    deployment = surge_eligibility.get_deployment(view, pod)
    return deployment is not None and all(
        _has_working_template(view, host)
        for replica_set in view.replica_sets_owned_by(deployment.uid)
        for replica in workload_health.list_replicas(view, replica_set.uid)
        if (host := view.node(replica.node_name))
    )


def _has_failed_pods(view: View, revisions: Mapping[str, str]) -> bool:
    """Return whether pods have halted the rollout of one of these revisions."""
    return any(
        health.is_failure and health.pod
        for command in view.all(DISRUPTIONS).values()
        for pool, health in command.status.health.items()
        if command.spec.revisions.get(pool) == revisions.get(pool)
    )


def _has_working_template(view: View, host: Node) -> bool:
    """Return whether a workload is ready on this node, or on an up-to-date one of its pool."""
    pool = (n for n in view.all(NODES).values() if n.node_pool_name == host.node_pool_name)
    nodes = (host, *(node for node in pool if not _is_drifted(view, node)))
    return any(
        p.is_ready and not p.is_daemon_or_static for n in nodes for p in view.pods_on(n.name)
    )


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

    That is so if the replacement runs without an error, or needs the pod's share of a quota. Where
    pods surge by default, it is also so if a constraint that counts the pod keeps the new one
    Pending.
    """
    if not (replicas := workload_health.list_replicas(view, replica_set.uid)):
        return workload_health.frees_quota(view, replica_set, pod, moment)
    is_kept_out = all(_is_pending_for_topology(r) and _avoids(view, r, pod) for r in replicas)
    if is_kept_out and surge_default.applies_to(view, pod.node_name):
        return True
    return all(
        replica.status.phase == "Running"
        and not workload_health.get_start_error(replica)
        and not any(status.restart_count for status in replica.status.container_statuses)
        for replica in replicas
    )


def _is_pending_for_topology(replica: Pod) -> bool:
    """kube-scheduler names these constraints only for a node whose taints and room suit the pod."""
    condition = find_condition(replica.status.conditions, "PodScheduled")
    message = condition.message if condition and replica.is_unschedulable else ""
    # Without the punctuation, a node that lacks the topology label would match too.
    return any(
        constraint.scheduler_message + end in message
        for constraint in (Constraint.SPREAD, Constraint.POD_ANTI_AFFINITY)
        for end in ",."
    )


def _avoids(view: View, replica: Pod, pod: Pod) -> bool:
    """A constraint on the hostname rules out only the node that goes anyway."""
    terms = [(term.key, term.pod_selector) for term in required_anti_affinity(replica, view)]
    spreads = (spread for spread in replica.spec.topology_spread_constraints if spread.is_hard)
    terms += [(spread.topology_key, build_spread_selector(replica, spread)) for spread in spreads]
    return any(key != names.HOSTNAME and selector.matches_pod(pod) for key, selector in terms)
