"""Events and verdicts of a provisioning pass.

Events are rate limited, since thousands of pods may be pending. Nominated events use a token
bucket. FailedScheduling is published once per pod in five minutes, for a limited number of pods per
pass; a changed cause is published at once, up to three times in that window.
"""

from collections.abc import Iterator
from itertools import groupby
from math import inf

import msgspec

from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.reasons import INSUFFICIENT_CAPACITY, UNRESOLVABLE, Constraint, FilterFailure
from unmoor.engine.results import SchedulingResult
from unmoor.lifecycle.provisioning.node_claim_template import format_to_evict
from unmoor.model import device_resources, names
from unmoor.model.core import taint
from unmoor.model.core.meta import Key, Ref, find_condition
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Taint
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.kinds import NODE_CLAIMS, NODES, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Problem
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import pending_pods
from unmoor.policy.provisioning.pending_pods import PendingPods
from unmoor.steps.effects import Publish, publish
from unmoor.steps.verdict import Method, Reason, Verdict

NOMINATED = "Nominated"
FAILED_SCHEDULING = "FailedScheduling"
AWAITING_STARTUP_TAINT = "AwaitingStartupTaint"
NOMINATED_RATE_PER_S = 5.0
NOMINATED_BURST = 10.0
MAX_FAILURE_EVENTS_PER_PASS = 100
MAX_CAUSES_PER_WINDOW = 3
"""Events per pod within ``timing.failedSchedulingDedupeTTL``, since causes may flap."""
MAX_LISTED_FAILURES = 3
"""The most failures that a message lists for one node or NodePool."""
MAX_LISTED_TARGETS = 4
"""Nodes and NodePools whose failures a message lists; the others are counted."""


_NAME_THEIR_NODE_POOL = frozenset({Constraint.NODE_POOL, Constraint.LIMITS})


class CreatedCounts(msgspec.Struct, frozen=True):
    """Created NodeClaims and their pods, of which ``to_evict`` still run on a deleting node."""

    node_claims: int = 0
    pods: int = 0
    to_evict: int = 0


class ProvisioningResult(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of one pass. ``placements`` is by pod key, ``created`` by NodePool."""

    cluster: ClusterState
    plan: SchedulingResult
    placements: dict[Key, Ref] = {}
    created: dict[str, CreatedCounts] = {}


class PublishedFailure(msgspec.Struct, frozen=True):
    """When (monotonic) a pod's failure was first published, its cause, and the event count."""

    at: float
    cause: str
    count: int = 1


class PublishedEvents(msgspec.Struct, frozen=True):
    """The events published for pending pods, by UID, and the token bucket for nominations."""

    nominated: dict[str, str] = {}
    failed: dict[str, PublishedFailure] = {}
    tokens: float = NOMINATED_BURST
    refilled_at: float = 0.0

    def failure_published_at(self, pod: Pod) -> float:
        """Return when the pod's failure was published; -inf if never, so that it sorts first."""
        previous = self.failed.get(pod.uid)
        return -inf if previous is None else previous.at


def build_verdicts(demand: PendingPods, result: ProvisioningResult) -> tuple[Verdict, ...]:
    """Return the verdicts of a pass: NodePools first, then pods."""
    return (
        *_skipped_verdicts(result.cluster),
        *_created_verdicts(result),
        *(v for pod in demand.unschedulable for v in _pending_pod_verdicts(pod, result)),
        *(verdict for pod in demand.displaced for verdict in _evicted_pod_verdicts(pod, result)),
    )


def build_events(
    view: View,
    demand: PendingPods,
    result: ProvisioningResult,
    published: PublishedEvents,
    moment: Moment,
) -> tuple[tuple[Publish, ...], PublishedEvents]:
    """Return the events that are due for pending pods, and what has then been published."""
    nominations = _Nominations(published, moment)
    failures = _Failures(view, result, published, moment)
    events: list[Publish] = []
    # Each pass publishes a limited number of failures, so pods without an event yet go first.
    for pod in sorted(demand.unschedulable, key=published.failure_published_at):
        target = result.placements.get(pod.key)
        if target is not None:
            events += nominations.publish(pod, target)
        events += failures.publish(pod, target)
    return tuple(events), PublishedEvents(
        nominated=nominations.targets,
        failed=failures.published,
        tokens=nominations.tokens,
        refilled_at=moment.mono,
    )


class _Nominations:
    """Publishes each pod's target once, as fast as the token bucket allows.

    A bucket that was left with 2 tokens has 2 + 5 = 7 a second later, and is full at 10.
    """

    def __init__(self, before: PublishedEvents, moment: Moment) -> None:
        self._targets_before = before.nominated
        refill = NOMINATED_RATE_PER_S * max(moment.mono - before.refilled_at, 0.0)
        self.tokens = min(before.tokens + refill, NOMINATED_BURST)
        self.targets: dict[str, str] = {}
        """The published target of each pod of this pass, by UID."""

    def publish(self, pod: Pod, target: Ref) -> list[Publish]:
        if self._targets_before.get(pod.uid) == str(target):
            self.targets[pod.uid] = str(target)
            return []
        if self.tokens < 1:
            return []
        self.tokens -= 1
        self.targets[pod.uid] = str(target)
        return [_nominated_event(pod, target)]


class _Failures:
    """Publishes why a pod fits nowhere, or why it has waited too long for its target."""

    def __init__(
        self, view: View, result: ProvisioningResult, before: PublishedEvents, moment: Moment
    ) -> None:
        self._view = view
        self._result = result
        self._published_before = before.failed
        self._moment = moment
        self._causes = _Causes(result.plan)
        self._overdue = _OverdueTaints(view, moment)
        self._events_left = MAX_FAILURE_EVENTS_PER_PASS
        self.published: dict[str, PublishedFailure] = {}
        """The last published failure of each pod of this pass, by UID."""

    def publish(self, pod: Pod, target: Ref | None) -> list[Publish]:
        self._carry_over(pod)
        if self._events_left <= 0:
            return []
        if target is None:
            is_due = self._record_if_due(pod, self._causes.get(pod))
            return _failure_events(pod, self._result) if is_due else []
        waiting = _build_waiting_event(self._view, pod, target, self._overdue, self._moment)
        return [waiting] if waiting and self._record_if_due(pod, waiting.message) else []

    def _carry_over(self, pod: Pod) -> None:
        """Keep a recent failure, also of a nominated pod, which may become unschedulable again."""
        previous = self._published_before.get(pod.uid)
        dedupe_s = self._view.settings.timing.failed_scheduling_dedupe_ttl_s
        if previous is not None and self._moment.mono < previous.at + dedupe_s:
            self.published[pod.uid] = previous

    def _record_if_due(self, pod: Pod, cause: str) -> bool:
        """Return whether an event for this cause is due, and count it as published if so."""
        if not cause:
            return False
        previous = self.published.get(pod.uid)
        if previous is None:
            self.published[pod.uid] = PublishedFailure(self._moment.mono, cause)
        elif previous.cause != cause and previous.count < MAX_CAUSES_PER_WINDOW:
            self.published[pod.uid] = PublishedFailure(previous.at, cause, previous.count + 1)
        else:
            return False
        self._events_left -= 1
        return True


class _Causes:
    """Formats each pod's failures without names and numbers, so that a changed cause can be
    detected.

    Equivalent pods share one tuple of failures, so each is formatted once.
    """

    def __init__(self, plan: SchedulingResult) -> None:
        self._plan = plan
        self._cache: dict[int, str] = {}

    def get(self, pod: Pod) -> str:
        failures = self._plan.unschedulable.get(pod.key)
        if not failures:
            return ""
        cause = self._cache.get(id(failures))
        if cause is None:
            cause = self._cache[id(failures)] = "; ".join(map(_identify_cause, failures))
        return cause


def _identify_cause(failure: FilterFailure) -> str:
    """Return a key for the failure that ignores amounts, which change from pass to pass."""
    detail = failure.message if failure.constraint in UNRESOLVABLE else ""
    return f"{failure.constraint} {failure.subject} {failure.destination} {detail}"


class _OverdueTaints:
    """Finds startup and ephemeral taints that have stayed on a Ready node for too long.

    The solver ignores these taints to avoid launching a second node; kube-scheduler does not.
    """

    def __init__(self, view: View, moment: Moment) -> None:
        self._view, self._moment = view, moment
        self._timeout_s = view.settings.timing.startup_taint_timeout_s
        self._taints: dict[str, tuple[Taint, ...]] = {}

    def describe(self, pod: Pod, target: Ref) -> str:
        """Describe the overdue taint that keeps the pod off its target.

        Return "" if there is none.
        """
        if target.kind != NODES.kind:
            return ""
        taints = self._taints.get(target.name)
        if taints is None:
            taints = self._taints[target.name] = self._find_overdue(target.name)
        untolerated = taint.first_untolerated(pod.spec.tolerations, taints)
        if untolerated is None:
            return ""
        kind, remover = "startup taint", "the component that it waits for"
        if untolerated.identity in names.STARTING_NODE_TAINTS:
            kind, remover = "taint", "the cloud controller manager or the node controller"
        return (
            f"pod is nominated to node {target.name}, which still has the {kind} "
            f"{untolerated.identity_text}; {remover} must remove it"
        )

    def _find_overdue(self, name: str) -> tuple[Taint, ...]:
        node = self._view.node(name)
        if node is None or node.is_initialized or not node.is_ready:
            return ()
        ready = find_condition(node.status.conditions, "Ready")
        ready_at = ready.last_transition_time if ready is not None else None
        since = ready_at or node.metadata.creation_timestamp
        if self._moment.since_s(since) < self._timeout_s:
            return ()
        node_claims = self._view.node_claims_by_provider_id(node.provider_id)
        startup_taints = [t for m in node_claims for t in m.spec.startup_taints]
        return tuple(
            t
            for t in node.spec.taints
            if taint.has(startup_taints, t) or t.identity in names.STARTING_NODE_TAINTS
        )


def types_unknown_verdict(pod: Pod, problem: Problem) -> Verdict:
    return Verdict(
        subject=object_ref(pod),
        method=Method.PROVISIONING,
        reason=Reason.TYPES_UNKNOWN,
        message=(
            f"cannot provision for pod {pod.namespace}/{pod.name} or any other pod: listing "
            f"instance types failed ({problem.kind}): {problem.message}; retrying"
        ),
        evidence={"kind": problem.kind},
        event=FAILED_SCHEDULING,
        is_warning=True,
    )


def _skipped_verdicts(cluster: ClusterState) -> Iterator[Verdict]:
    for template in cluster.templates:
        cause = template.problem or (template.hold.message if template.hold is not None else "")
        if template.max_node_claims == 0:
            yield Verdict(
                subject=cluster.view.pool_ref(template.node_pool),
                method=Method.PROVISIONING,
                reason=Reason.NODE_POOL_SKIPPED,
                message=f"{template.terms.noun} {template.node_pool} is skipped: {cause}",
                is_blocking=False,
            )


def _created_verdicts(result: ProvisioningResult) -> Iterator[Verdict]:
    for name, counts in sorted(result.created.items()):
        pods, node_claims = counts.pods, counts.node_claims
        terms = result.cluster.view.pool_terms(name)
        yield Verdict(
            subject=result.cluster.view.pool_ref(name),
            method=Method.PROVISIONING,
            reason=Reason.PLANNED,
            message=(
                f"{terms.noun} {name} is creating {pluralize(node_claims, terms.claim_noun)} for "
                f"{pluralize(pods, 'unschedulable pod')}{format_to_evict(counts.to_evict)}"
            ),
            evidence={"pods": pods, "machines": node_claims},
            is_blocking=False,
        )


def _pending_pod_verdicts(pod: Pod, result: ProvisioningResult) -> Iterator[Verdict]:
    if constraint := pending_pods.describe_consolidation_hindrance(pod):
        yield _verdict(
            pod,
            Reason.MAY_HINDER_CONSOLIDATION,
            f"pod {_name(pod)} {constraint}, which may prevent consolidation of its node",
            is_blocking=False,
        )
    for preference in result.plan.relaxed.get(pod.key, ()):
        message = f"relaxed a scheduling preference of pod {_name(pod)}: {preference}"
        yield _verdict(pod, Reason.PREFERENCE_RELAXED, message)
    yield from _unschedulable_verdicts(pod, result)


def _evicted_pod_verdicts(pod: Pod, result: ProvisioningResult) -> Iterator[Verdict]:
    """Report a pod that fits on no other node. It is still running, so no event is published."""
    for verdict in _unschedulable_verdicts(pod, result):
        yield msgspec.structs.replace(verdict, event="", is_warning=False)


def _unschedulable_verdicts(pod: Pod, result: ProvisioningResult) -> Iterator[Verdict]:
    failures = result.plan.unschedulable.get(pod.key)
    message = f"pod {_name(pod)} is unschedulable on existing and new nodes"
    if failures:
        yield _failed_scheduling(pod, f"{message}: {_format_failures(failures)}")
    elif failures is not None:
        yield _verdict(pod, Reason.UNPLACEABLE, f"{message}; a later pass reports the cause")


def _format_failures(failures: tuple[FilterFailure, ...]) -> str:
    """Format filter failures, nearest fit first, merging identical messages.

    Misconfigured NodePools come last: the first is explained, the others only named.
    """
    groups = [list(group) for _, group in groupby(failures, key=lambda f: f.destination)]
    usable = [group for group in groups if not _is_misconfigured(group)]
    misconfigured = [group for group in groups if _is_misconfigured(group)]
    targets_by_message: dict[str, list[str]] = {}
    for group in (*usable[:MAX_LISTED_TARGETS], *misconfigured[:1]):
        for message in _format_group(group):
            targets = targets_by_message.setdefault(message, [])
            if group[0].destination and group[0].constraint not in _NAME_THEIR_NODE_POOL:
                targets.append(group[0].destination)
    parts = [_with_targets(message, targets) for message, targets in targets_by_message.items()]
    if others := format_names(tuple(group[0].destination for group in misconfigured[1:])):
        parts.append(f"also misconfigured (see their events): {others}")
    more = len(usable) - MAX_LISTED_TARGETS
    return "; ".join(parts) + (f"; and {pluralize(more, 'more pool')}" if more > 0 else "")


def _is_misconfigured(group: list[FilterFailure]) -> bool:
    """True for a NodePool that can launch nothing, whatever capacity the cloud has."""
    return bool(group[0].destination) and all(
        failure.constraint is Constraint.NODE_POOL and failure.subject != INSUFFICIENT_CAPACITY
        for failure in group
    )


def _format_group(failures: list[FilterFailure]) -> list[str]:
    messages = [str(failure) for failure in failures[:MAX_LISTED_FAILURES]]
    more = len(failures) - len(messages)
    return [*messages, *([f"and {more} more"] if more > 0 else [])]


def _with_targets(message: str, targets: list[str]) -> str:
    return f"{message} (at {', '.join(targets)})" if targets else message


def _failed_scheduling(pod: Pod, message: str) -> Verdict:
    return Verdict(
        subject=object_ref(pod),
        method=Method.PROVISIONING,
        reason=Reason.UNPLACEABLE,
        message=message,
        event=FAILED_SCHEDULING,
        is_warning=True,
    )


def _verdict(pod: Pod, reason: Reason, message: str, *, is_blocking: bool = True) -> Verdict:
    return Verdict(
        subject=object_ref(pod),
        method=Method.PROVISIONING,
        reason=reason,
        message=message,
        event="",
        is_blocking=is_blocking,
    )


def _failure_events(pod: Pod, result: ProvisioningResult) -> list[Publish]:
    return [event for verdict in _unschedulable_verdicts(pod, result) for event in publish(verdict)]


def _build_waiting_event(
    view: View, pod: Pod, target: Ref, overdue: _OverdueTaints, moment: Moment
) -> Publish | None:
    """Return a warning if the pod has waited too long for its target to finish starting."""
    reason, message = AWAITING_STARTUP_TAINT, overdue.describe(pod, target)
    if not message and pod.spec.resource_claims and target.kind == NODES.kind:
        reason, message = FAILED_SCHEDULING, _describe_unpublished(view, pod, target.name, moment)
    if not message:
        return None
    return Publish(regarding=object_ref(pod), reason=reason, message=message, is_warning=True)


def _describe_unpublished(view: View, pod: Pod, name: str, moment: Moment) -> str:
    node = view.node(name)
    if (
        node is None
        or moment.since_s(node.metadata.creation_timestamp) < device_resources.PUBLISH_DELAY_S
    ):
        return ""
    needed = (resource for claim in pod.spec.resource_claims for resource, _ in claim.devices)
    published = device_resources.list_drivers(node.status.allocatable)
    missing = tuple(d for d in device_resources.list_drivers(needed) if d not in published)
    if not missing:
        return ""
    return (
        f"pod is nominated to node {name}, on which DRA driver {format_names(missing)} has "
        "published no usable device, and no other node is launched for it; run the driver on that "
        "node, or restrict the pod to a NodePool that has it and delete the node"
    )


def _nominated_event(pod: Pod, target: Ref) -> Publish:
    suffix = ", which is launching" if target.kind != NODES.kind else ""
    noun = target.kind if target.kind == NODE_CLAIMS.kind else target.kind.lower()
    message = f"pod should schedule on {noun} {target.name}{suffix}"
    return Publish(regarding=object_ref(pod), reason=NOMINATED, message=message)


def _name(pod: Pod) -> str:
    return f"{pod.namespace}/{pod.name}"
