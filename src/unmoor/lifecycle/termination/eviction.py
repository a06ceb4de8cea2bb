"""Sends evictions with a per-pod backoff, and tracks their results.

The backoff is keyed by UID, so a replacement pod of the same name starts afresh. It doubles from
100 ms to 10 s, honours Retry-After, and resets when the pod's PDBs allow disruptions again.

A pod that tolerates the cordon may be scheduled back onto the node. After a few evictions it is
reported as *returning*, and ``returning_pods`` decides when it is evicted a last time.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeAlias

import msgspec

from unmoor.lifecycle.effects import AnyEffect, Evict, Publish, publish_all
from unmoor.lifecycle.step import Step
from unmoor.lifecycle.termination.events import drain_warning, eviction_error_verdict
from unmoor.lifecycle.termination.eviction_counts import EvictionCounts
from unmoor.model.core.meta import Key, Ref
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment, earliest, exponential_delay_s
from unmoor.model.state.observations import ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import pdb_deadlock
from unmoor.policy.drain.drain import DrainPlan, get_pdbs, is_blocked_by_pdbs
from unmoor.policy.pod_moves.types import WaitTimers
from unmoor.policy.pods import filter_counted, get_stuck_timeouts
from unmoor.policy.verdict import Method, Reason, Verdict

MAX_EVICTIONS_PER_STEP = 1_000
PdbsByPod: TypeAlias = Mapping[str, tuple[PodDisruptionBudget, ...]]
"""The PDBs of each pod in the current eviction group, by pod UID."""


class EvictionAttempt(msgspec.Struct, frozen=True):
    """The eviction state of one pod. ``pdbs`` holds the disruptions each PDB allowed at the last
    attempt.
    """

    ref: Ref
    count: int = 0
    not_before: float = 0.0
    pdbs: tuple[tuple[str, int], ...] = ()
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
    kept_since: WaitTimers = {}
    reported_waits: frozenset[tuple[str, Reason]] = frozenset()
    """The waits and timeouts that the metrics have counted, each with the UID of its pod."""
    published: dict[Publish, float] = {}
    """When each event was last published."""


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
    """Record eviction results. Each accepted eviction is published and counted once.

    ``is_cordoned`` means that the cordon and any load balancer label are in place.
    """
    terminating = {
        pod.uid: memory.terminating.get(pod.uid, moment.mono)
        for pod in view.pods_on(node.name)
        if pod.is_deleting
    }
    timeouts = get_stuck_timeouts(view, terminating)
    live = filter_counted(view.pods_on(node.name), moment, timeouts)
    attempts: dict[str, EvictionAttempt] = {}
    evicted_events: list[Publish] = []
    live_uids = {pod.uid for pod in live}
    accepted = find_newly_accepted(view, memory)
    for uid, attempt in sorted((memory.attempts | accepted).items()):
        if uid in accepted:
            evicted_events.append(
                Publish(
                    regarding=attempt.ref,
                    reason="Evicted",
                    message=f"evicted from node {node.name}, which is being drained",
                )
            )
        if uid in live_uids:
            attempts[uid] = attempt
    evicted_uids = {*accepted, *(pod.uid for pod in live if pod.is_evicted)}
    # An uncordon lets pods bind again, so a new cordon restarts the wait.
    since = moment.mono if memory.cordoned_at is None else memory.cordoned_at
    cordoned_at = since if is_cordoned else None
    is_progressing = bool(evicted_events) or any(pod.is_deleting for pod in live)
    updated = msgspec.structs.replace(
        memory,
        attempts=attempts,
        counts=memory.counts.update(live, evicted_uids | memory.deleted_uids),
        cordoned_at=cordoned_at,
        terminating=terminating,
        progressed_at=moment.mono if is_progressing else memory.progressed_at,
    )
    verdicts = _returning_verdicts(view, node, updated, live, method)
    return EvictionUpdate(updated, (*evicted_events, *publish_all(verdicts)), verdicts)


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
    attempts = dict(memory.attempts)
    retry_at = memory.returning_retry_at
    due_at = _returning_due_at(view, plan, pdbs_by_pod, memory, moment)
    effects: list[AnyEffect] = []
    wake_times: list[float] = []
    for pod in plan.to_evict:
        pdbs = _pdb_state(pdbs_by_pod[pod.uid])
        attempt = attempts.get(pod.uid) or _initial_attempt(view, pod, memory, pdbs, moment)
        if attempt is not None:
            attempts[pod.uid] = attempt
        is_relaxed = attempt is not None and _has_pdb_relaxed(attempt, pdbs)
        if is_returning(view, memory, pod):
            allowed_at = due_at
        elif attempt is None or is_relaxed:
            allowed_at = moment.mono
        else:
            allowed_at = _next_attempt_at(view, pod.uid, attempt)
        if moment.mono < allowed_at:
            wake_times.append(allowed_at)
            continue
        if len(effects) >= MAX_EVICTIONS_PER_STEP:
            wake_times.append(moment.mono)
            break
        count = attempt.count if attempt is not None and not is_relaxed else 0
        wait_s = _backoff_s(view, count)
        effects.append(Evict(ref=object_ref(pod), cause=f"draining its node, attempt {count + 1}"))
        wake_times.append(moment.after(wait_s))
        attempts[pod.uid] = EvictionAttempt(
            ref=object_ref(pod),
            count=count + 1,
            not_before=moment.after(wait_s),
            pdbs=pdbs,
            is_accepted=attempt is not None and attempt.is_accepted,
        )
        if is_returning(view, memory, pod):
            retry_at = max(retry_at, moment.after(wait_s))
    return Step(
        effects=tuple(effects),
        memory=msgspec.structs.replace(memory, attempts=attempts, returning_retry_at=retry_at),
        wake_at=earliest(*wake_times),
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
    """Return the PDBs that forbid evicting all returning pods at once, with the disruptions
    needed.
    """
    pods = [pod for pod in plan.to_evict if is_returning(view, memory, pod)]
    return (
        pdb_deadlock.find_too_strict_pdbs(pods, lambda pod: pdbs_by_pod[pod.uid])
        if len(pods) > 1
        else {}
    )


def _initial_attempt(
    view: View, pod: Pod, memory: Memory, pdbs: tuple[tuple[str, int], ...], moment: Moment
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


def _has_pdb_relaxed(attempt: EvictionAttempt, pdbs: tuple[tuple[str, int], ...]) -> bool:
    if not attempt.count or attempt.is_accepted or pdbs == attempt.pdbs:
        return False
    return all(allowed > 0 for _, allowed in pdbs)


def _next_attempt_at(view: View, uid: str, attempt: EvictionAttempt) -> float:
    obs = view.observation(QueryKind.EVICTION, uid)
    if obs is None or obs.problem is None or obs.problem.retry_after_s is None:
        return attempt.not_before
    return max(attempt.not_before, obs.at.after(obs.problem.retry_after_s))


def _backoff_s(view: View, attempts: int) -> float:
    timing = view.settings.timing
    return exponential_delay_s(timing.eviction_backoff_s, attempts, timing.max_eviction_backoff_s)


def _pdb_state(pdbs: tuple[PodDisruptionBudget, ...]) -> tuple[tuple[str, int], ...]:
    return tuple((pdb.uid or pdb.name, pdb.status.disruptions_allowed) for pdb in pdbs)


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
