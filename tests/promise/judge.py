"""Compares unmoor's run with the workload's own rolling update, and with Karpenter's run.

``tests.invariants.judge`` rules on each eviction, and only the row that it names excuses fewer
available pods than the rolling update kept. This module adds what only a whole run shows.

A node may stay only if the Eviction API would refuse the move, if the move would cost a majority or
a last pod, or if consolidation would cause an outage or save nothing. Karpenter still deletes a
node that is kept until it expires.
"""

from dataclasses import dataclass, field, replace
from math import inf
from typing import NamedTuple

from tests.invariants.judge.table import HARD_END
from tests.promise.observer import Measurement

MAX_EVICTIONS = 4
WAITING_METHODS = {"drift", "expiration", "replace"}
"""Those whose nodes wait only until terminationGracePeriod or unmoor.maxWait."""
PDB_DELAY_S = 5
"""An eviction may be under way when a PDB arrives."""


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
    verdict, day = Verdict([*runs.unmoor.faults]), runs.unmoor.day
    judge_losses(case, runs.restart, runs.unmoor, verdict)
    for name, neighbour in case.list_neighbours().items():
        restart, unmoor = runs.restart.neighbours[name], runs.unmoor.neighbours[name]
        if name == "broken":
            restart = replace(restart, fewest_available=neighbour.replicas - 1)
        judge_losses(neighbour, restart, unmoor, verdict, f"the neighbour {name}: ")
    _judge_end(case, runs, verdict)
    if day:
        verdict.faults += _judge_rollout(case, day)
    verdict.exemptions = sorted(set(verdict.exemptions))
    return verdict


def judge_losses(case, restart, unmoor, verdict, prefix=""):
    """The rolling update is the reference, so this also finds a wrong floor of the judge."""
    required = max(restart.fewest_available, int(case.at_smallest.replicas > 1))
    unexcused = []
    for loss in _list_losses(case, restart, unmoor):
        if _passes_new_pdb(case, unmoor.day, loss):
            verdict.faults.append(
                f"a pod of {loss.node} was evicted after {loss.after_s:.0f} s, although a PDB with "
                f"maxUnavailable: 0 was added after {unmoor.day.changed_after_s:.0f} s"
            )
        if loss.available >= required:
            continue
        causes = [f"{found.row}: {found.text}" for found in loss.findings if found.text]
        if causes and all(found.row for found in loss.findings):
            verdict.exemptions += causes
        elif not any(found.is_eviction and not found.row for found in loss.findings):
            unexcused.append(loss)
    if unexcused:
        worst = min(unexcused, key=lambda loss: loss.available)
        verdict.faults.append(
            f"{prefix}{worst.available} pods were available instead of {required} after "
            f"{worst.after_s:.0f} s, when {worst.node} lost a pod"
        )


def _list_losses(case, restart, unmoor):
    """Leave out what the workload's controller does for a deploy or a scale-down in any case."""
    changed_after_s = unmoor.day.changed_after_s if unmoor.day else inf
    own = [x for x in unmoor.losses if x.departure == "deleted" and x.after_s >= changed_after_s]
    expected = own[:1] if case.change == "scale-down" else []
    if case.is_deployed:
        expected += [loss for loss in own if loss.available >= restart.fewest_available]
    return [loss for loss in unmoor.losses if loss not in expected]


def _passes_new_pdb(case, day, loss):
    if case.change != "pdb-max-0" or loss.departure != "evicted":
        return False
    return day.changed_after_s + PDB_DELAY_S < loss.after_s < day.ended_after_s


def _judge_end(case, runs, verdict):
    result = runs.unmoor
    if not result.has_finished:
        if exemption := _excuse_kept_node(case.at_smallest, runs):
            verdict.exemptions.append(exemption)
        elif case.origin == "image":
            verdict.faults.append("the rollout did not finish after the image was reverted")
        else:
            verdict.faults.append(f"an old node was still in use after {result.duration_s:.0f} s")
    # A deploy or a scale-down deletes pods too, and skews a spread without any drain.
    is_only_drained = not case.is_deployed and case.change != "scale-down"
    if result.most_evictions > MAX_EVICTIONS and is_only_drained and not case.lasts_days:
        verdict.faults.append(f"a pod was evicted {result.most_evictions} times from one node")
    if _has_expired_needlessly(case, runs):
        verdict.faults.append("a node expired before its pods had moved")
    before, after = result.zone_skews
    is_spread = case.placement == "zone-spread" and is_only_drained
    if is_spread and result.has_finished and after > max(before, 1):
        verdict.faults.append(f"the skew of the zone spread grew from {before} to {after}")
    if not runs.restart.has_finished and not _may_block_own_update(case):
        verdict.faults.append(
            "the rolling update did not finish, so there is nothing to compare with"
        )


def _judge_rollout(case, day):
    if not case.lasts_days:
        return
    if case.origin == "image" and case.method == "drift" and day.failed_after_s < inf:
        failure = f"a pod failed on the bad image after {day.failed_after_s:.0f} s"
        if day.halted_after_s > day.ended_after_s:
            yield f"{failure}, and the rollout never halted"
        elif day.later_nodes:
            yield f"{failure}, and {', '.join(day.later_nodes)} was drained before the halt"
    if day.halt_despite_evidence:
        yield f"a good image stayed halted, although it was cleared: {day.halt_despite_evidence}"


def _excuse_kept_node(case, runs):
    is_overdue = case.has_deadline and case.node_grace_s < runs.unmoor.due_for_s
    if _is_blocked_by_pdb(case, runs) and not is_overdue:
        return "PDB forbids the move"
    if _is_unready_under_pdb(case, runs) and not is_overdue:
        return "PDB refuses unready pods"
    if _must_keep_returning_pods(case, runs) and not is_overdue:
        return "returning pods"
    # Only a node that must be replaced gives up the surge of a single replica.
    is_refused = case.quota != "none" and case.is_deployment and case.replicas == 1
    if is_refused and case.method not in WAITING_METHODS:
        return "quota prevents the surge"
    if case.method != "consolidation":
        return ""
    if case.must_share_a_node:
        return "shared volume"
    if case.is_deployment and case.replicas == 1 and case.placement == "one-per-zone":
        return "the surge needs a node in another zone"
    on_one_node = min(case.replicas, case.pods_per_node)
    spare = case.replicas - max(runs.unmoor.pdb_desired_healthy, 1)
    if case.tolerates != "none" and on_one_node > max(spare, 1):
        return "returning pods"
    # The pods of one node may need two new ones, which cost more.
    is_spread = case.placement in {"node-spread", "zone-spread"} and case.pods_per_node > 1
    if is_spread and not runs.karpenter.has_finished:
        return "Karpenter keeps a node too"
    return ""


def _is_unready_under_pdb(case, runs):
    """The Eviction API refuses even an unready pod that runs, while its PDB lacks ready ones.

    The pods on a bad image then never leave it. unmoor passes no PDB, and names the remedy.
    """
    is_running = case.origin == "image" and case.symptom != "pull"
    return is_running and runs.unmoor.fewest_ready < runs.unmoor.pdb_desired_at_end


def _must_keep_returning_pods(case, runs):
    """Return whether pods keep coming back, and have a majority or a PDB to lose."""
    has_returned = case.tolerates != "none" and runs.unmoor.most_evictions >= MAX_EVICTIONS - 1
    return has_returned and _count_kept_from_returning_pods(case, runs) > 0


def _count_kept_from_returning_pods(case, runs):
    """A manual drain leaves its node running, so such pods never stall it."""
    if case.method == "drain":
        return 0
    is_quorum = not case.is_deployment and case.replicas >= 3
    return max(case.replicas // 2 + 1 if is_quorum else 0, runs.unmoor.pdb_desired_healthy)


def _is_blocked_by_pdb(case, runs):
    needed = runs.unmoor.pdb_desired_healthy
    if case.must_share_a_node:
        return needed > 0
    surges = runs.restart.fewest_available == case.replicas and not _cannot_surge(case, runs)
    return needed >= case.replicas + (surges and case.quota != "full")


def _cannot_surge(case, runs):
    """An anti-affinity counts only if it also stopped the rolling update."""
    is_blocked = not runs.restart.has_finished
    return is_blocked or case.volume == "ReadWriteOnce" or case.tolerates != "none"


def _may_block_own_update(case):
    is_exclusive = case.placement == "one-per-zone" or case.volume == "ReadWriteOnce"
    return case.is_deployment and is_exclusive


def _has_expired_needlessly(case, runs):
    """On a good day, unmoor moves the pods before Karpenter expires their nodes."""
    is_expiring = (case.method, case.mode) == ("expiration", "beside")
    if not is_expiring or case.has_deadline or case.is_bad_day or _is_blocked_by_pdb(case, runs):
        return False
    findings = (found for loss in runs.unmoor.losses for found in loss.findings)
    return case.tolerates == "none" and any(found.text == HARD_END for found in findings)
