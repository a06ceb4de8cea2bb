"""Decides whether a node's drain may start now, and otherwise why not and until when.

The checks are the windows of the node's pods, the windows of its pool, the pool's pace and the
topology domain. The search and the validation of a command both use them. None applies to repair.

Only the windows of pods also stop a drain that has begun, since no pod may be evicted outside its
window. A drain that has lost its domain by stalling waits for its turn.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime

from msgspec.structs import replace

from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.schedules import (
    domains,
    max_wait,
    pace,
    pod_windows,
    upcoming_windows,
    voluntary_commands,
    windows,
)
from unmoor.policy.disruption.types import (
    Candidate,
    RemovalRejection,
    block_candidate,
    reject_candidate,
)
from unmoor.policy.verdict import EVENTUAL_METHODS, Method, Reason, Verdict

WINDOWS_OF = "windowsOf"
"""The evidence key for the namespace or pod whose window keeps a node."""
HAS_OPENING = "hasOpening"
"""The evidence key that says whether all windows of a node are ever open together."""


class DrainTiming:
    """The checks for one view and time. ``own`` is a command that is being validated."""

    def __init__(self, view: View, now: datetime, own: Disruption | None = None) -> None:
        self._view, self._now, self._own = view, now, own
        self._by_pool: dict[tuple[str, str], RemovalRejection | None] = {}
        self._holds: dict[str, list[domains.Hold]] = {}
        self._openings: dict[tuple[str, ...], datetime | None] = {}

    def check(self, candidate: Candidate, method: Method, reason: str) -> Verdict | None:
        """Return the first verdict that holds the node. ``reason`` is that of budgets."""
        if reason not in windows.REASONS:
            return None
        if verdict := self.check_pod_windows(candidate, method, reason):
            return verdict
        held = self.check_pool(candidate.node_pool, reason) or self._check_domain(candidate)
        if held is None:
            return None
        if held.reason is Reason.DOMAIN_NOT_RECOVERED:
            return block_candidate(candidate, method, held)
        return reject_candidate(candidate, method, held.reason, held.message, **held.evidence)

    def check_pool(self, pool: NodePool, reason: str) -> RemovalRejection | None:
        """Return why the pool's windows or its pace hold all of its nodes."""
        if not (windows.has_windows(pool) or pace.has_pace(pool)):
            return None
        if (key := (pool.name, reason)) not in self._by_pool:
            closed = windows.explain_closed(pool, reason, self._now)
            self._by_pool[key] = (
                RemovalRejection(Reason.OUTSIDE_WINDOW, closed)
                if closed
                else self._check_pace(pool, reason)
            )
        return self._by_pool[key]

    def _check_pace(self, pool: NodePool, reason: str) -> RemovalRejection | None:
        held = pace.check(self._view, pool, reason, self._now, self._own)
        if held or (self._own and self._own.name):  # A command that has started may finish.
            return held
        return upcoming_windows.check(self._view, pool, reason, self._now)

    def _check_domain(self, candidate: Candidate) -> RemovalRejection | None:
        if not (key := domains.get_key(candidate.node_pool)):
            return None
        if key not in self._holds:
            self._holds[key] = domains.find_holds(self._view, key, self._now, self._own)
        return domains.check(self._view, candidate, self._holds[key])

    def check_pod_windows(
        self, candidate: Candidate, method: Method, reason: str
    ) -> Verdict | None:
        view, now, node, pool = self._view, self._now, candidate.node, candidate.node_pool
        if not (sources := pod_windows.list_sources(view, node.name, reason)):
            return None
        if (key := (pool.name, reason, *(source.text for source in sources))) not in self._openings:
            self._openings[key] = pod_windows.get_next_open_time(pool, sources, reason, now)
        opens_at = self._openings[key]
        closed = [source for source in sources if not source.is_open(reason, now)]
        # A node without any opening is reported all the time, so that its alert does not flap.
        if not closed and (opens_at or not windows.explain_closed(pool, reason, now)):
            return None
        if opens_at is None and not pod_windows.get_next_open_time(pool, (), reason, now):
            return None  # The pool never lets a node go, so the pods are not the cause.
        is_due = method in EVENTUAL_METHODS
        latest = max_wait.get_deadline(view, node, None) if is_due else None
        if (latest and latest <= now) or (
            is_due and opens_at is None and max_wait.is_over(view, node, now)
        ):
            return None
        message = pod_windows.describe_wait(pool, sources, reason, now, opens_at)
        if latest and opens_at and latest < opens_at:
            message += f", but goes at {rfc3339(latest)}, before Karpenter expires it"
        evidence = {"until": rfc3339(min(opens_at, latest or opens_at))} if opens_at else {}
        cause = next((s for s in sources if s.errors), (closed or sources)[0])
        verdict = block_candidate(
            candidate, method, RemovalRejection(Reason.POD_WINDOW, message, evidence)
        )
        evidence_of = {WINDOWS_OF: str(cause.ref), HAS_OPENING: opens_at is not None}
        verdict = replace(verdict, evidence={**verdict.evidence, **evidence_of})
        if not is_due:
            return replace(verdict, event="")
        return verdict if opens_at else max_wait.add_deadline(view, node, verdict, now)


def find_in_other_domains(ordered: Iterable[Candidate], method: Method) -> dict[str, Verdict]:
    """Return a verdict, by UID, for each node that cannot share a command with those before it."""
    if not voluntary_commands.is_voluntary(method):
        return {}
    chosen: dict[str, str] = {}
    verdicts = {}
    for candidate in ordered:
        if (domain := domains.get_drain_domain(candidate)) is None:
            continue
        if (value := chosen.setdefault(domain.key, domain.value)) != domain.value:
            message = f"it is in {domain.value}, and the command drains {value} ({domain.key})"
            verdicts[candidate.node.uid] = reject_candidate(
                candidate, method, Reason.OTHER_DOMAIN, message, domain=value
            )
    return verdicts


def list_windowed_pods(
    view: View, command: Disruption, node: Node, now: datetime
) -> Iterator[tuple[Pod, str]]:
    """Yield the pods whose windows the command's drain must respect, each with why it stays now.

    The cause is "" while the window is open.
    """
    if not view.has_pod_windows or _is_about_to_expire(view, command, node, now):
        return
    if not (reason := voluntary_commands.get_eviction_reason(command)):
        return
    is_over = command.spec.method in EVENTUAL_METHODS and max_wait.is_over(view, node, now)
    is_draining = command.phase is DisruptionPhase.DELETING
    started_at = (command.status.phase_since if is_draining else None) or now
    for pod in view.pods_on(node.name):
        if not ((source := pod_windows.get_source(view, pod)) and source.limits(reason)):
            continue
        # The end of a wait overrides only windows that never overlap. Their pods may have left by
        # now, but no other drain begins while a window is closed.
        if not is_over or source.is_open(reason, started_at):
            is_open = source.is_open(reason, now)
            yield pod, "" if is_open else pod_windows.describe_closed(source, reason)


def get_command_domain(
    view: View, command: Disruption, node: Node, now: datetime
) -> domains.Domain | None:
    """Return the domain that the command's drain of the node must hold, if there is one."""
    pool = view.node_pool(node.node_pool_name)
    if pool is None or not voluntary_commands.is_voluntary(command.spec.method):
        return None
    domain = domains.get_domain(pool, node)
    return None if domain is None or _is_about_to_expire(view, command, node, now) else domain


def describe_domain_wait(view: View, command: Disruption, node: Node, now: datetime) -> str:
    """Return why the command's drain waits for another domain, or ""."""
    domain = get_command_domain(view, command, node, now)
    if domain is None or not (hold := domains.find_hold_against(view, command, domain, now)):
        return ""
    return domains.describe_hold(domain, hold)


def _is_about_to_expire(view: View, command: Disruption, node: Node, now: datetime) -> bool:
    """Return whether the node must go now, because Karpenter would soon delete it."""
    is_due = command.spec.method in EVENTUAL_METHODS
    latest = max_wait.get_deadline(view, node, None) if is_due else None
    return latest is not None and latest <= now
