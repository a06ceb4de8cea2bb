"""The manual's table of drainers. Each one supplies a hard end and a patience.

All times are the earliest that the manual allows, so an eviction before them is certainly wrong.
"""

from collections.abc import Iterator
from enum import StrEnum
from math import inf
from typing import NamedTuple

from tests.invariants.ground_truth import (
    get_annotations,
    get_status,
    has_condition,
    has_taint,
    is_active,
    is_cordoned,
    is_deleting,
    list_drained,
    name_of,
    pool_name,
)
from tests.invariants.judge.objects import get_condition, get_labels, parse_time
from tests.invariants.judge.timeline import Timeline
from tests.invariants.methods import command_method, is_cost_driven, is_eventual
from tests.invariants.repair import is_for_unhealthy_node
from unmoor.model import duration, names
from unmoor.model.config.settings import DEFAULT_MAX_WAIT_S, LAST_REPLICA_WAIT, Settings
from unmoor.model.core.meta import JSON

NOTICE_S = 120.0
STOP_MARGIN_S = 15.0
"""A pod is evicted this much earlier than its grace period requires, to be gone in time."""
EXPIRY_MARGIN_S = 600.0
"""Karpenter deletes an expired node, so unmoor has this long to replace it first."""
_HANDLER_PREFIX = "aws-node-termination-handler/"


class Drainer(StrEnum):
    """Who drains a node."""

    CONSOLIDATION = "consolidation"
    AUTOSCALER = "cluster-autoscaler"
    REPLACEMENT = "drift, expiration or a replacement"
    KARPENTER = "Karpenter"
    REPAIR = "repair"
    DELETION = "the deletion of its node"
    CORDON = "a cordon"
    MANUAL = "unmoor drain"
    NOTICE = "a notice from the cloud"


class HardEnd(NamedTuple):
    """The pod dies at ``at_s`` anyway. Its grace period claims at most ``max_grace_s`` before."""

    at_s: float
    max_grace_s: float = inf


class Drain(NamedTuple):
    """``since_s`` is the earliest start of its patience."""

    drainer: Drainer
    node: JSON
    since_s: float
    hard_ends: tuple[HardEnd, ...]
    command: JSON | None

    @property
    def may_return(self) -> bool:
        """Whether the node may be uncordoned afterwards, as after a reboot."""
        return self.drainer in {Drainer.CORDON, Drainer.MANUAL}

    def get_last_eviction_s(self, pod: JSON) -> float:
        """Return from when the pod's hard end is near."""
        grace_s = pod["spec"].get("terminationGracePeriodSeconds", 30)
        times = (end.at_s - min(grace_s, end.max_grace_s) for end in self.hard_ends)
        return float(min(times, default=inf)) - STOP_MARGIN_S

    def get_patience_s(
        self, settings: Settings, *, is_best_effort: bool, may_hold_lock: bool
    ) -> float:
        is_endless = self.drainer in {Drainer.AUTOSCALER, Drainer.NOTICE} and not may_hold_lock
        if is_endless or self.drainer is Drainer.CONSOLIDATION:
            return inf
        timing = settings.timing
        move_s = min(timing.surge_timeout_s, timing.workload_recovery_timeout_s)
        move_s = min(move_s, settings.last_replica_wait_s or 0.0)
        usual_s = DEFAULT_MAX_WAIT_S if settings.max_wait_s is None else settings.max_wait_s
        if self.may_return:
            usual_s = settings.webhook_cordon_wait_s
        is_short = (
            self.drainer in {Drainer.REPAIR, Drainer.DELETION} or is_best_effort or may_hold_lock
        )
        return min(usual_s, move_s) if is_short or settings.is_set(LAST_REPLICA_WAIT) else usual_s


def find_drain(timeline: Timeline, node: JSON, *, has_webhook: bool) -> Drain | None:
    """Return None if nothing drains the node, so that an eviction is an ordinary one."""
    past = timeline.nodes[name_of(node)]
    claims = timeline.objects.list_claims(node)
    command = _find_command(timeline, node)
    notices = tuple(_list_notices(timeline, node, claims, command))
    drainer = Drainer.NOTICE if notices else _find_drainer(timeline, node, claims, command)
    if drainer is None:
        return None
    ends = [*notices, *_list_deletion_ends(timeline, node, claims)]
    since_s = past.first_request_at if past.first_request_at < inf else past.cordoned_at
    if command and not is_cost_driven(command):
        since_s = min((past.selected_at, *_list_due_times(node, claims, drainer)))
    if command and (is_eventual(command) or command_method(command) == "repair"):
        periods_s = _list_lengths(claims, "terminationGracePeriod")
        ends += (HardEnd(past.announced_at + period_s, period_s / 2) for period_s in periods_s)
    if not has_webhook:
        ends += _list_expiries(claims, EXPIRY_MARGIN_S if drainer is Drainer.REPLACEMENT else 0.0)
    if length_s := past.manual_deadline_s:
        ends.append(HardEnd(since_s + length_s, length_s / 2))
    return Drain(drainer, node, since_s, tuple(ends), command)


def _find_command(timeline: Timeline, node: JSON) -> JSON | None:
    for command in timeline.objects.list_recent("Disruption"):
        status = get_status(command)
        is_draining = status.get("phase") == "Deleting" or status.get("partialDrain")
        is_listed = any(listed["name"] == name_of(node) for listed in list_drained(command))
        is_left_out = name_of(node) in (status.get("leftOut") or {})
        if is_active(command) and is_draining and is_listed and not is_left_out:
            return command
    return None


def _find_drainer(
    timeline: Timeline, node: JSON, claims: list[JSON], command: JSON | None
) -> Drainer | None:
    if timeline.nodes[name_of(node)].manual_deadline_s is not None:
        return Drainer.MANUAL
    is_karpenters = has_taint(node, names.KARPENTER_DISRUPTED)
    if command and is_cost_driven(command):
        return Drainer.CONSOLIDATION
    pool = timeline.objects.get("NodePool", pool_name(node))
    if command and is_for_unhealthy_node(command, node, pool):
        return Drainer.REPAIR
    if _is_standalone(claims) and is_deleting(node):
        return Drainer.DELETION
    if command or is_karpenters:
        return Drainer.REPLACEMENT if command else Drainer.KARPENTER
    if has_taint(node, names.TO_BE_DELETED):
        return Drainer.AUTOSCALER
    if is_cordoned(node):
        return Drainer.CORDON
    # Karpenter deletes the Node, which removes it from load balancers, before it taints it.
    is_deleted = any(map(is_deleting, claims)) and not _is_standalone(claims)
    return Drainer.KARPENTER if is_deleted else None


def _is_standalone(claims: list[JSON]) -> bool:
    return any(names.MANAGED_BY in get_annotations(claim) for claim in claims)


def _list_due_times(node: JSON, claims: list[JSON], drainer: Drainer) -> Iterator[float]:
    """A wait can begin before any command, as soon as the node is due."""
    for claim in claims:
        for condition in ("Drifted", "Expired"):
            if has_condition(claim, condition):
                yield parse_time(get_condition(claim, condition).get("lastTransitionTime"))
    if drainer is Drainer.REPAIR:
        times = (c.get("lastTransitionTime") for c in get_status(node).get("conditions") or ())
        yield max(map(parse_time, filter(None, times)), default=inf)


def _list_notices(
    timeline: Timeline, node: JSON, claims: list[JSON], command: JSON | None
) -> Iterator[HardEnd]:
    cordoned_at = timeline.nodes[name_of(node)].cordoned_at
    for annotations in map(get_annotations, claims):
        if names.RECLAIM_AT in annotations:
            yield HardEnd(parse_time(annotations[names.RECLAIM_AT]), NOTICE_S / 2)
    keys = (*(taint["key"] for taint in node["spec"].get("taints") or ()), *get_labels(node))
    is_spot = names.get_capacity_type(get_labels(node)) == names.SPOT
    has_reason = command or any(has_condition(claim, "DisruptionReason") for claim in claims)
    is_unexplained = is_spot and has_taint(node, names.KARPENTER_DISRUPTED) and not has_reason
    if is_unexplained or any(key.startswith(_HANDLER_PREFIX) for key in keys):
        yield HardEnd(min(cordoned_at, _get_deletion_s(node, claims)) + NOTICE_S, NOTICE_S / 2)


def _list_deletion_ends(timeline: Timeline, node: JSON, claims: list[JSON]) -> Iterator[HardEnd]:
    deleted_at = _get_deletion_s(node, claims)
    for period_s in _list_lengths(claims, "terminationGracePeriod"):
        # Karpenter deletes a pod in time for its whole grace period, and no webhook sees that.
        yield HardEnd(deleted_at + period_s, period_s / 2 if _is_standalone(claims) else inf)
    objects = timeline.objects
    lengths = [values.drain_deadline_s for values in objects.list_settings()]
    for version in objects.list_versions(node):
        text = get_annotations(version).get(names.DRAIN_DEADLINE, "")
        yield HardEnd(parse_time(text))
        lengths.append(float(text[:-1]) if text.removesuffix("s").isdigit() else None)
    yield from (HardEnd(deleted_at + length_s) for length_s in lengths if length_s is not None)


def _list_expiries(claims: list[JSON], margin_s: float) -> Iterator[HardEnd]:
    """In standalone mode, nothing but unmoor deletes an expired node."""
    if _is_standalone(claims):
        return
    for claim in claims:
        created_at = parse_time(claim["metadata"]["creationTimestamp"])
        for lifetime_s in _list_lengths([claim], "expireAfter"):
            yield HardEnd(created_at + lifetime_s - margin_s)


def _list_lengths(claims: list[JSON], field: str) -> list[float]:
    texts = (claim["spec"].get(field, "Never") for claim in claims)
    return [duration.parse(text) for text in texts if text != "Never"]


def _get_deletion_s(node: JSON, claims: list[JSON]) -> float:
    return min(parse_time(obj["metadata"].get("deletionTimestamp")) for obj in (node, *claims))
