"""Compares unmoor's run with the workload's own rolling update, and with Karpenter's run.

Only a row of the tables in docs/disruption/workloads.md excuses fewer available pods. The other
rows need an unhealthy node or a setting, which no case has. The row for pods that were already
broken excuses nothing here, because those pods show that a successor would fail too.

A node may stay only if the Eviction API would refuse the move, if returning pods would take a
majority with it or pass a PDB, or if consolidation would cause an outage or save nothing. Karpenter
still deletes a node that is kept until it expires.
"""

from dataclasses import dataclass, field, replace
from math import inf
from typing import NamedTuple

from tests.promise.observer import Measurement

MAX_EVICTIONS = 4
WAITING_METHODS = {"drift", "expiration", "replace"}
"""Those whose nodes wait only until terminationGracePeriod or unmoor.maxWait."""
DEADLINE_MARGIN_S = 10
TIMESTAMP_ERROR_S = 2
"""The API truncates the start of a drain to seconds, and the observer learns of it later."""
EXPIRY_MARGIN_S = 600
"""A wait ends this long before expireAfter."""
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
    verdict, day = Verdict(), runs.unmoor.day
    judge_losses(case, runs, verdict)
    for name, neighbour in case.list_neighbours().items():
        # Karpenter's run matters only for pods that tolerate the cordon, which these do not.
        restart, unmoor = runs.restart.neighbours[name], runs.unmoor.neighbours[name]
        if name == "broken":
            restart = replace(restart, fewest_available=neighbour.replicas - 1)
        if name == "locked":  # The repair turns its surge off.
            losses = [loss for loss in unmoor.losses if loss.after_s < day.ended_after_s]
            unmoor = replace(unmoor, losses=losses)
        own_runs = Runs(restart, runs.karpenter, replace(unmoor, day=day))
        judge_losses(neighbour, own_runs, verdict, f"the neighbour {name}: ")
    _judge_end(case, runs, verdict)
    if day:
        verdict.faults += _judge_rollout(case, day)
    verdict.exemptions = sorted(set(verdict.exemptions))
    return verdict


def judge_losses(case, runs, verdict, prefix=""):
    smallest = case.at_smallest
    required = runs.restart.fewest_available
    if smallest.replicas > 1:
        required = max(required, 1)
    unexcused = []
    for loss in _list_losses(case, runs):
        if _passes_new_pdb(case, runs, loss):
            verdict.faults.append(
                f"a pod of {loss.node} was evicted after {loss.after_s:.0f} s, although a PDB with "
                f"maxUnavailable: 0 was added after {runs.unmoor.day.changed_after_s:.0f} s"
            )
        if loss.available >= required:
            continue
        if exemption := _excuse_loss(smallest, runs, loss) or _excuse_on_bad_day(
            case, runs, loss, required
        ):
            verdict.exemptions.append(exemption)
        else:
            unexcused.append(loss)
    if unexcused:
        worst = min(unexcused, key=lambda loss: loss.available)
        verdict.faults.append(
            f"{prefix}{worst.available} pods were available instead of {required} after "
            f"{worst.after_s:.0f} s, {worst.drained_for_s:.0f} s into the drain of {worst.node}"
        )


def _list_losses(case, runs):
    """Leave out what the workload's controller does for a deploy or a scale-down in any case."""
    losses = runs.unmoor.losses
    changed_after_s = runs.unmoor.day.changed_after_s if runs.unmoor.day else inf
    own = [x for x in losses if x.departure == "deleted" and x.after_s >= changed_after_s]
    expected = own[:1] if case.change == "scale-down" else []
    if case.is_deployed:
        expected += [loss for loss in own if loss.available >= runs.restart.fewest_available]
    return [loss for loss in losses if loss not in expected]


def _passes_new_pdb(case, runs, loss):
    if case.change != "pdb-max-0" or loss.departure != "evicted":
        return False
    day = runs.unmoor.day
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
    if day.has_lock_stayed and case.method in WAITING_METHODS and case.cause == "none":
        yield "the holder of a lock stayed on its node after its wait had ended"


def _excuse_on_bad_day(case, runs, loss, required):
    """Apply the manual's table of what happens when a new pod does not become available."""
    day = runs.unmoor.day
    if day is None:
        return ""
    until_expiry_s = day.expired_after_s - loss.after_s - TIMESTAMP_ERROR_S
    if case.mode == "beside" and until_expiry_s <= 0:
        return "expireAfter"
    if case.cause == "none" or loss.after_s > day.ended_after_s:
        return ""
    if until_expiry_s <= EXPIRY_MARGIN_S:
        return "expireAfter ends the wait"
    if case.method not in WAITING_METHODS and case.origin != "image":
        return ""
    if case.node_grace_s is not None:
        return "terminationGracePeriod ends the wait" if loss.after_s >= case.node_grace_s else ""
    is_unproven = case.method == "drift" and loss.after_s < day.cleared_after_s
    if loss.after_s < day.max_wait_s or case.origin == "image" or is_unproven:
        return ""
    if case.max_wait == "set":
        return "a set maxWait ends the wait"
    if case.symptom != "pull" and _is_first_below_floor(case.at_smallest, runs, loss, required):
        return "one pod after maxWait"
    return ""


def _is_first_below_floor(case, runs, loss, required):
    """Return whether the floor held until this loss, and the PDB and a majority still do."""
    majority = case.replicas // 2 + 1 if not case.is_deployment and case.replicas >= 3 else 0
    if loss.available < max(runs.unmoor.pdb_desired_healthy, majority):
        return False
    before = replace(loss, available=loss.available + 1)
    return before.available >= required or bool(_excuse_loss(case, runs, before))


def _excuse_loss(case, runs, loss):
    if _is_allowed_by_pdb(case, runs, loss):
        return "PDB of a StatefulSet"
    if _cannot_surge(case, runs) and loss.available >= case.replicas - 1:
        return "cannot surge"
    if case.quota != "none" and case.is_deployment and loss.available >= case.replicas - 1:
        return "quota prevents the surge"
    if case.must_share_a_node and runs.unmoor.has_finished:
        return "shared volume"
    if _is_deadline_near(case, loss):
        return "deadline"
    if _has_expired_under_karpenter(case, runs, loss) and _is_blocked_by_pdb(case, runs):
        return "PDB forbids the move"
    is_returning = case.tolerates != "none" and loss.has_returned_pod
    may_end_wait = case.method == "expiration" or runs.unmoor.day
    kept = 0 if may_end_wait else _count_kept_from_returning_pods(case, runs)
    if is_returning and loss.ready >= max(runs.karpenter.fewest_ready, kept):
        return "returning pods"
    return ""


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
