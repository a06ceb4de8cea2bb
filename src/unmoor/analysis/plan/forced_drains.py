"""Predicts which pods a forced drain waits for, and which ones a drain deletes by force."""

from collections.abc import Iterator, Sequence
from functools import partial
from math import ceil, inf
from typing import NamedTuple

from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanRisk, RiskKind
from unmoor.drain.deadlines import drain_deadline, forced_drain
from unmoor.drain.durations.batch_limits import group_ready
from unmoor.drain.pdbs import pdb_checks, pdb_deadlock
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.duration import format_duration
from unmoor.policy import do_not_disrupt, unready_pods
from unmoor.policy.replacement import wave_queues
from unmoor.policy.types import Candidate, Command
from unmoor.steps.verdict import Method


class HeldPod(NamedTuple):
    """A pod that delays the drain by ``wait_s``. It has no risk if its protection expires first."""

    wait_s: float
    risk: PlanRisk | None


def find_deleted_unready(
    view: Projection, command: Command, candidates: Sequence[Candidate]
) -> Iterator[HeldPod]:
    if command.method is not Method.REPAIR:
        return
    for candidate in candidates:
        node = candidate.node
        uids = unready_pods.find_deletable(view, node)
        late = unready_pods.find_deadlocked(view, node) - uids
        period_s = forced_drain.get_grace_period_s(view, node) or 0
        for pod in (pod for pod in candidate.pods if pod.uid in uids or pod.uid in late):
            is_late = pod.uid in late
            wait_s = unready_pods.get_wait_s(view, node) + (period_s if is_late else 0)
            outcome = "may delete" if is_late else "deletes"
            message = f"{unready_pods.describe(view, node, pod)}, so the repair {outcome} it"
            risk = PlanRisk(RiskKind.FORCED, "/".join(pod.key), message)
            yield HeldPod(wait_s + pod.grace_s, risk)


def find_missed_turns(
    view: Projection, command: Command, evictions: Sequence[tuple[Node, Pod]]
) -> Iterator[PlanRisk]:
    """Yield a risk for each workload whose pods may not all have their turn before a deadline."""
    nodes = {node.name: node for node, _ in evictions}
    for pods in group_ready(view, (pod for _, pod in evictions)).values():
        left_s = min(
            wave_queues.get_time_to_wait_s(view, view.moment, nodes[p.node_name], command.method, p)
            for p in pods
        )
        left_s = max(left_s, 0)
        last = pods[-1]
        if left_s == inf or (limit := wave_queues.find_queue_limit(view, last)) is None:
            continue
        needed_s = wave_queues.estimate_last_eviction_s(view, limit, last, len(pods))
        if needed_s > max(left_s, view.settings.load_balancer_wait_s):
            message = (
                f"{limit.describe()}, may need {format_duration(ceil(needed_s))} until its last "
                f"eviction, but its remaining pods go together after {format_duration(int(left_s))}"
                "; raise terminationGracePeriod, or spread them over more nodes"
            )
            yield PlanRisk(RiskKind.MISSES_TURN, "/".join(last.key), message)


def find_held_pods(
    view: Projection, command: Command, candidates: Sequence[Candidate], deadlocked_pdb: str
) -> Iterator[HeldPod]:
    """``deadlocked_pdb`` names a PDB that a topology constraint keeps from recovering, if any."""
    forced = [
        c
        for c in candidates
        if forced_drain.is_forced(view, c.node, command.method, view.moment.wall)
    ]
    get_pdbs = partial(pdb_checks.get_pdbs, view)
    by_bare_pods = pdb_deadlock.find_deadlocked_pdbs([p for c in forced for p in c.pods], get_pdbs)
    deadlocked = {deadlocked_pdb, *("/".join(pdb.key) for pdb in by_bare_pods)}
    for candidate in forced:
        limit_s = max(
            drain_deadline.get_allowed_duration_s(view, candidate.node, view.moment) or 0, 0
        )
        period_s = forced_drain.get_grace_period_s(view, candidate.node) or 0
        max_grace_s = period_s * forced_drain.MAX_GRACE_SHARE
        # Pods that claim all the time to stop cannot wait for each other.
        urgent = (pod for pod in candidate.pods if min(pod.grace_s, max_grace_s) >= limit_s)
        deadlocked.update(map("/".join, pdb_deadlock.find_too_strict_pdbs(urgent, get_pdbs)))
        causes = {}
        for found in do_not_disrupt.find_protected_pods(
            view, candidate, candidate.pods, view.moment
        ):
            left_s = (found.until - view.moment.wall).total_seconds() if found.until else inf
            if left_s < limit_s - min(found.pod.grace_s, max_grace_s):
                yield HeldPod(min(left_s + found.pod.grace_s, limit_s), None)
            else:
                causes[found.pod.key] = f"its annotation {found.annotation}"
        for pod in candidate.pods:
            pdbs = get_pdbs(pod)
            pdb_names = ["/".join(pdb.key) for pdb in pdbs]
            if pdb_checks.is_blocked_by_pdbs(pod, pdbs) or deadlocked.intersection(pdb_names):
                causes[pod.key] = f"PDB {', '.join(pdb_names)}"
        for key, cause in sorted(causes.items()):
            message = (
                f"the drain waits up to {format_duration(limit_s)} for it, and then deletes it "
                f"despite {cause} (terminationGracePeriod)"
            )
            yield HeldPod(limit_s, PlanRisk(RiskKind.FORCED, "/".join(key), message))
