"""Compares unmoor's run with the workload's own rolling update, and with Karpenter's run.

Only a row of the tables in docs/disruption/workloads.md excuses fewer available pods. The other
rows need a broken pod, an unhealthy node or a setting, which no case has. A node may stay only if
the Eviction API would refuse the move, or if consolidation would cause an outage or save nothing.
Karpenter still deletes a node that a PDB has kept until it expires.
"""

from dataclasses import dataclass, field
from typing import NamedTuple

from tests.promise.observer import Measurement

MAX_EVICTIONS = 4
DEADLINE_MARGIN_S = 10
TIMESTAMP_ERROR_S = 2
"""The API truncates the start of a drain to seconds, and the observer learns of it later."""


class Runs(NamedTuple):
    restart: Measurement
    karpenter: Measurement
    unmoor: Measurement


@dataclass
class Verdict:
    faults: list[str] = field(default_factory=list)
    exemptions: list[str] = field(default_factory=list)
    """Those that the case needed."""


def judge(case, runs):
    faults = []
    exemptions = set()
    required = runs.restart.fewest_available
    if case.replicas > 1:
        required = max(required, 1)
    unexcused = []
    for loss in runs.unmoor.losses:
        if loss.available >= required:
            continue
        if exemption := _excuse_loss(case, runs, loss):
            exemptions.add(exemption)
        else:
            unexcused.append(loss)
    if unexcused:
        worst = min(unexcused, key=lambda loss: loss.available)
        faults.append(
            f"{worst.available} pods were available instead of {required} after "
            f"{worst.after_s:.0f} s, {worst.drained_for_s:.0f} s into the drain of {worst.node}"
        )
    if not runs.unmoor.has_finished:
        if exemption := _excuse_kept_node(case, runs):
            exemptions.add(exemption)
        else:
            faults.append(f"an old node was still in use after {runs.unmoor.duration_s:.0f} s")
    if runs.unmoor.most_evictions > MAX_EVICTIONS:
        faults.append(f"a pod was evicted {runs.unmoor.most_evictions} times from one node")
    if not runs.restart.has_finished and not _may_block_own_update(case):
        faults.append("the rolling update did not finish, so there is nothing to compare with")
    return Verdict(faults, sorted(exemptions))


def _excuse_loss(case, runs, loss):
    if _is_allowed_by_pdb(case, runs, loss):
        return "PDB of a StatefulSet"
    if _cannot_surge(case, runs) and loss.available == case.replicas - 1:
        return "cannot surge"
    if case.must_share_a_node and runs.unmoor.has_finished:
        return "shared volume"
    if _is_deadline_near(case, loss):
        return "deadline"
    if _has_expired_under_karpenter(case, runs, loss) and _is_blocked_by_pdb(case, runs):
        return "PDB forbids the move"
    is_returning = case.tolerates != "none" and loss.has_returned_pod
    if is_returning and loss.ready >= runs.karpenter.fewest_ready:
        return "returning pods"
    return ""


def _excuse_kept_node(case, runs):
    is_overdue = case.has_deadline and case.node_grace_s < runs.unmoor.due_for_s
    if _is_blocked_by_pdb(case, runs) and not is_overdue:
        return "PDB forbids the move"
    if case.method != "consolidation":
        return ""
    if case.must_share_a_node:
        return "shared volume"
    on_one_node = min(case.replicas, case.pods_per_node)
    spare = case.replicas - max(runs.unmoor.pdb_desired_healthy, 1)
    if case.tolerates != "none" and on_one_node > max(spare, 1):
        return "returning pods"
    # The pods of one node may need two new ones, which cost more.
    is_spread = case.placement in {"node-spread", "zone-spread"} and case.pods_per_node > 1
    if is_spread and not runs.karpenter.has_finished:
        return "Karpenter keeps a node too"
    return ""


def _is_blocked_by_pdb(case, runs):
    needed = runs.unmoor.pdb_desired_healthy
    if case.must_share_a_node:
        return needed > 0
    surges = runs.restart.fewest_available == case.replicas and not _cannot_surge(case, runs)
    return needed >= case.replicas and not surges


def _is_allowed_by_pdb(case, runs, loss):
    if case.is_deployment or case.pdb not in {"max-1", "max-50%", "min-50%"}:
        return False
    majority = case.replicas // 2 + 1 if case.replicas >= 3 else 1
    return loss.available >= max(runs.unmoor.pdb_desired_healthy, majority)


def _cannot_surge(case, runs):
    """An anti-affinity counts only if it also stopped the rolling update."""
    is_blocked = not runs.restart.has_finished
    return is_blocked or case.volume == "ReadWriteOnce" or case.tolerates != "none"


def _may_block_own_update(case):
    is_exclusive = case.placement == "one-per-zone" or case.volume == "ReadWriteOnce"
    return case.is_deployment and is_exclusive


def _has_expired_under_karpenter(case, runs, loss):
    """Karpenter then deletes every node that is left, which takes it out of its load balancers."""
    expired_after_s = runs.unmoor.duration_s - runs.unmoor.due_for_s
    is_expiring = (case.method, case.mode) == ("expiration", "beside")
    return is_expiring and loss.after_s + TIMESTAMP_ERROR_S >= expired_after_s


def _is_deadline_near(case, loss):
    if not case.has_deadline:
        return False
    claimed_s = min(case.pod_grace_s, case.node_grace_s / 2) + DEADLINE_MARGIN_S
    return loss.drained_for_s + TIMESTAMP_ERROR_S >= case.node_grace_s - claimed_s
