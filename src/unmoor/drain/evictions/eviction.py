"""Sends evictions with a per-pod backoff, and tracks their results.

The backoff is keyed by UID, so a replacement pod of the same name starts afresh. It doubles from
100 ms to 10 s, honours Retry-After, and resets when the pod's PDBs allow disruptions again.

A pod that tolerates the cordon may be scheduled back onto the node. After a few evictions it is
reported as *returning*, and ``returning_pods`` decides when it is evicted a last time.
"""

from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from unmoor.drain.clients.waits import Waits
from unmoor.drain.evictions import deadline_evictions
from unmoor.drain.evictions.drain_plan import DrainPlan
from unmoor.drain.evictions.events import drain_warning, eviction_error_verdict
from unmoor.drain.evictions.eviction_counts import EvictionCounts
from unmoor.drain.pdbs import pdb_deadlock
from unmoor.drain.pdbs.pdb_checks import get_pdbs, is_blocked_by_pdbs
from unmoor.drain.pods import filter_counted, get_stuck_timeouts
from unmoor.model.core.meta import Key, Ref
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment, earliest, exponential_delay_s
from unmoor.model.state.observations import ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import AnyEffect, Evict, Publish, publish_all
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_EVICTIONS_PER_STEP = 1_000
type PdbsByPod = Mapping[str, tuple[PodDisruptionBudget, ...]]
"""The PDBs of each pod in the current eviction group, by pod UID."""


class PdbAllowance(NamedTuple):
    """How many disruptions a PDB allows. ``pdb`` is its UID, or its name if it has none."""

    pdb: str
    disruptions: int


class EvictionAttempt(msgspec.Struct, frozen=True):
    """The eviction state of one pod. ``pdbs`` is what its PDBs allowed at the last attempt."""

    ref: Ref
    count: int = 0
    not_before: float = 0.0
    pdbs: tuple[PdbAllowance, ...] = ()
    is_accepted: bool = False


class Memory(msgspec.Struct, frozen=True):
    """In-memory state of a drain. Losing it resets the backoffs and the eviction counts."""

    attempts: dict[str, EvictionAttempt] = {}
    counts: EvictionCounts = msgspec.field(default_factory=EvictionCounts)
    deleted_uids: frozenset[str] = frozenset()
    """The pods that the last step deleted for a deadline. They count as evicted."""
    node_uid: str = ""
    """A new node of the same name starts afresh."""
    cordoned_at: float | None = None
    """Since when the cordon and the load balancer label have been seen in place."""
    started_at: float = 0.0
    deleted_at: float | None = None
    """When the node's deletion was first seen, which may be long after the drain began."""
    progressed_at: float = 0.0
    """When a pod was last seen evicted, or terminating within its grace period."""
    terminating: dict[str, float] = {}
    """Since when each pod has been seen terminating, by UID."""
    deadline_passed_at: float | None = None
    """When the deadline was first seen to have passed; pods are deleted from then on."""
    instance_gone_at: float | None = None
    """Since when volumes are waited for although the instance is terminating or gone."""
    detaching_at: float | None = None
    """When the wait for volumes began."""
    returning_retry_at: float = 0.0
    """When returning pods may next be evicted, all at once."""
    unready_since: float | None = None
    """Since when a repair has had nothing left but the unready pods that it may delete."""
    waits: Waits = {}
    """The waits of ``unmoor drain``, of which the node's record may lack the latest changes."""
    reported_waits: frozenset[tuple[str, Reason]] = frozenset()
    """The waits and timeouts that the metrics have counted, each with the UID of its pod."""
    published: dict[Publish, float] = {}
    """When each event was last published."""

    def get_cordoned_at(self, moment: Moment) -> float:
        """A cordon that no earlier step has seen counts from now."""
        return moment.mono if self.cordoned_at is None else self.cordoned_at


class EvictionUpdate(msgspec.Struct, frozen=True):
    """The updated memory, with the events and verdicts that follow from it."""

    memory: Memory
    effects: tuple[AnyEffect, ...] = ()
    verdicts: tuple[Verdict, ...] = ()


def memory_for_node(node: Node, memory: Memory | None, moment: Moment) -> Memory:
    if memory is not None and memory.node_uid == node.uid:
        return memory
    return Memory(node_uid=node.uid, started_at=moment.mono, progressed_at=moment.mono)


def record_results(
    view: View, node: Node, memory: Memory, moment: Moment, *, method: Method, is_cordoned: bool
) -> EvictionUpdate:
    """Record eviction results. Each accepted eviction is counted once.

    ``is_cordoned`` means that the cordon and any load balancer label are in place.
    """
    terminating = {
        pod.uid: memory.terminating.get(pod.uid, moment.mono)
        for pod in view.pods_on(node.name)
        if pod.is_deleting
    }
    live = filter_counted(view.pods_on(node.name), moment, get_stuck_timeouts(view, terminating))
    live_uids = {pod.uid for pod in live}
    accepted = find_newly_accepted(view, memory)
    attempts = memory.attempts | accepted
    evicted_uids = {*accepted, *memory.deleted_uids, *(pod.uid for pod in live if pod.is_evicted)}
    is_progressing = bool(accepted) or any(pod.is_deleting for pod in live)
    updated = msgspec.structs.replace(
        memory,
        attempts={uid: attempts[uid] for uid in sorted(attempts) if uid in live_uids},
        counts=memory.counts.update(live, evicted_uids),
        # An uncordon lets pods bind again, so a new cordon restarts the wait.
        cordoned_at=memory.get_cordoned_at(moment) if is_cordoned else None,
        terminating=terminating,
        progressed_at=moment.mono if is_progressing else memory.progressed_at,
    )

    verdicts = _returning_verdicts(view, node, updated, live, method)
    return EvictionUpdate(updated, publish_all(verdicts), verdicts)


def find_newly_accepted(view: View, memory: Memory) -> dict[str, EvictionAttempt]:
    """Return the updated attempts, by pod UID, that have been accepted since the last step."""
    accepted = {}
    for uid, attempt in memory.attempts.items():
        observation = view.observation(QueryKind.EVICTION, uid)
        if not attempt.is_accepted and observation is not None and observation.result is True:
            retry_at = observation.at.after(view.settings.timing.accepted_eviction_timeout_s)
            accepted[uid] = msgspec.structs.replace(attempt, is_accepted=True, not_before=retry_at)
    return accepted


def is_returning(view: View, memory: Memory, pod: Pod) -> bool:
    return memory.counts.get_earlier_evictions(pod) >= view.settings.returning_pods_threshold


def _returning_verdicts(
    view: View, node: Node, memory: Memory, live: tuple[Pod, ...], method: Method
) -> tuple[Verdict, ...]:
    verdicts = []
    for pod in live:
        if not is_returning(view, memory, pod):
            continue
        owner = pod.metadata.controller
        workload = f"{owner.qualified_kind} {pod.namespace}/{owner.name}" if owner else pod.name
        rounds = view.settings.returning_pods_threshold
        verdict = drain_warning(
            node,
            method,
            Reason.RETURNING_PODS,
            f"pods of {workload} were scheduled back onto this cordoned node "
            f"{pluralize(rounds, 'time')}; the drain skips them after one more eviction; remove "
            "the toleration of node.kubernetes.io/unschedulable, or run the workload as a "
            "DaemonSet",
            owner=workload,
            rounds=rounds,
        )
        if verdict not in verdicts:
            verdicts.append(verdict)
    return tuple(verdicts)


def evict_due(
    view: View, plan: DrainPlan, pdbs_by_pod: PdbsByPod, memory: Memory, moment: Moment
) -> Step[Memory]:
    """Evict the plan's pods whose backoff is over, and wake up when the next one is."""
    attempts = dict(memory.attempts)
    returning_due_at = _returning_due_at(view, plan, pdbs_by_pod, memory, moment)
    returning_retry_at = memory.returning_retry_at
    effects: list[AnyEffect] = []
    wake_times: list[float] = []
    for pod in plan.to_evict:
        pdbs = _get_allowances(pdbs_by_pod[pod.uid])
        last = attempts.get(pod.uid) or _initial_attempt(view, pod, memory, pdbs, moment)
        if last is not None:
            attempts[pod.uid] = last

        if is_returning(view, memory, pod):
            due_at = returning_due_at
        elif last is None or _has_pdb_relaxed(last, pdbs):
            due_at = moment.mono
        else:
            due_at = _next_attempt_at(view, pod.uid, last)
        if moment.mono < due_at:
            wake_times.append(due_at)
            continue
        if len(effects) >= MAX_EVICTIONS_PER_STEP:
            wake_times.append(moment.mono)
            break

        attempt = _build_next_attempt(view, pod, last, pdbs, moment)
        attempts[pod.uid] = attempt
        evict = Evict(ref=attempt.ref, cause=f"draining its node, attempt {attempt.count}")
        effects.append(deadline_evictions.adapt(view, pod, evict, moment))
        wake_times.append(attempt.not_before)
        if is_returning(view, memory, pod):
            returning_retry_at = max(returning_retry_at, attempt.not_before)
    memory = msgspec.structs.replace(
        memory, attempts=attempts, returning_retry_at=returning_retry_at
    )
    return Step(effects=tuple(effects), memory=memory, wake_at=earliest(*wake_times))


def _build_next_attempt(
    view: View,
    pod: Pod,
    last: EvictionAttempt | None,
    pdbs: tuple[PdbAllowance, ...],
    moment: Moment,
) -> EvictionAttempt:
    """The backoff is 100 ms after the first attempt, 200 ms after the second, and so on."""
    earlier = 0 if last is None or _has_pdb_relaxed(last, pdbs) else last.count
    return EvictionAttempt(
        ref=object_ref(pod),
        count=earlier + 1,
        not_before=moment.after(_backoff_s(view, earlier)),
        pdbs=pdbs,
        is_accepted=last is not None and last.is_accepted,
    )


def _returning_due_at(
    view: View, plan: DrainPlan, pdbs_by_pod: PdbsByPod, memory: Memory, moment: Moment
) -> float:
    """Return when to evict the returning pods, which go together unless a PDB forbids it."""
    if _find_restrictive_pdbs(view, plan, pdbs_by_pod, memory):
        return (
            max(memory.returning_retry_at, memory.started_at)
            + view.settings.timing.returning_pod_retry_interval_s
        )
    observations = (view.observation(QueryKind.EVICTION, pod.uid) for pod in plan.waiting)
    is_blocked = any(obs is not None and obs.problem is not None for obs in observations)
    return memory.returning_retry_at if is_blocked else moment.mono


def _find_restrictive_pdbs(
    view: View, plan: DrainPlan, pdbs_by_pod: PdbsByPod, memory: Memory
) -> dict[Key, int]:
    """Return how many disruptions each PDB would have to allow for all returning pods at once."""
    pods = [pod for pod in plan.to_evict if is_returning(view, memory, pod)]
    if len(pods) <= 1:
        return {}
    return pdb_deadlock.find_too_strict_pdbs(pods, lambda pod: pdbs_by_pod[pod.uid])


def _initial_attempt(
    view: View, pod: Pod, memory: Memory, pdbs: tuple[PdbAllowance, ...], moment: Moment
) -> EvictionAttempt | None:
    """Delay the first eviction of a replacement pod, longer with each return."""
    evictions = memory.counts.get_earlier_evictions(pod)
    if not evictions:
        return None
    return EvictionAttempt(
        ref=object_ref(pod),
        not_before=moment.after(_backoff_s(view, evictions)),
        pdbs=pdbs,
    )


def _has_pdb_relaxed(attempt: EvictionAttempt, pdbs: tuple[PdbAllowance, ...]) -> bool:
    if not attempt.count or attempt.is_accepted or pdbs == attempt.pdbs:
        return False
    return all(allowance.disruptions > 0 for allowance in pdbs)


def _next_attempt_at(view: View, uid: str, attempt: EvictionAttempt) -> float:
    obs = view.observation(QueryKind.EVICTION, uid)
    if obs is None or obs.problem is None or obs.problem.retry_after_s is None:
        return attempt.not_before
    return max(attempt.not_before, obs.at.after(obs.problem.retry_after_s))


def _backoff_s(view: View, attempts: int) -> float:
    timing = view.settings.timing
    return exponential_delay_s(timing.eviction_backoff_s, attempts, timing.max_eviction_backoff_s)


def _get_allowances(pdbs: tuple[PodDisruptionBudget, ...]) -> tuple[PdbAllowance, ...]:
    return tuple(PdbAllowance(pdb.uid or pdb.name, pdb.status.disruptions_allowed) for pdb in pdbs)


def blocked_verdicts(
    view: View, node: Node, plan: DrainPlan, evict_step: Step[Memory], method: Method, idle_s: float
) -> tuple[Verdict, ...]:
    """Report the pods whose eviction is rejected, with the cause and the remedy.

    A 429 is omitted if the PDB now allows the eviction and this step retries it. ``idle_s`` is
    the time since the drain last made progress.
    """
    pdbs_by_pod = {pod.uid: get_pdbs(view, pod) for pod in plan.to_evict}
    restrictive = _find_restrictive_pdbs(view, plan, pdbs_by_pod, evict_step.memory or Memory())
    verdicts = [
        drain_warning(
            node,
            method,
            Reason.PDB_BLOCKED,
            pdb_deadlock.describe_returning_pods(key, needed),
            budgets="/".join(key),
        )
        for key, needed in restrictive.items()
    ]
    retried = {effect.ref.uid for effect in evict_step.effects if isinstance(effect, Evict)}
    for pod in plan.to_evict:
        obs = view.observation(QueryKind.EVICTION, pod.uid)
        if obs is None or obs.problem is None:
            continue
        is_throttled = obs.problem.kind is ProblemKind.TOO_MANY_REQUESTS
        pdbs = pdbs_by_pod[pod.uid]
        if pod.uid in retried and is_throttled and not is_blocked_by_pdbs(pod, pdbs):
            continue
        verdicts.append(eviction_error_verdict(view, node, pod, obs.problem, method, idle_s))
    return tuple(verdicts)
