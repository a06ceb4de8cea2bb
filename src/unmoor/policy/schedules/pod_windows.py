"""Evaluates the windows of pods: the annotation ``unmoor.dev/windows`` on a pod or its namespace.

A pod's own annotation replaces that of its namespace. A node may go while its pool and the windows
of all its pods allow that. DaemonSet pods do not count, since their windows would hold every node.

If there is no such time, or a window is invalid, a drifted or expired node waits only until the
deadline of ``max_wait``. No window keeps a node past the time at which Karpenter would delete it.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime
from functools import lru_cache
from typing import NamedTuple

from unmoor.model import names
from unmoor.model.core.meta import Ref
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NAMESPACES, object_ref
from unmoor.model.message import Message
from unmoor.model.moment import MINUTE, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.model.validation import FieldError
from unmoor.policy.budgets import budgets
from unmoor.policy.schedules import allowed_times, windows

MIN_OVERLAP_S = 5 * MINUTE
"""A shorter time is over before a replacement is ready, so it does not count as an overlap."""


class Source(NamedTuple):
    """An annotation, the namespace or pod that has it, and one pod that it covers."""

    text: str
    ref: Ref
    pod: Pod

    @property
    def errors(self) -> tuple[FieldError, ...]:
        return windows.parse_text(str(self.ref), self.text)[1]

    def limits(self, reason: str) -> bool:
        parsed, errors = windows.parse_text("", self.text)
        return reason in windows.REASONS if errors else any(reason in w.reasons for w in parsed)

    def is_open(self, reason: str, now: datetime) -> bool:
        return not self.limits(reason) or windows.is_open(self.text, reason, now)


def get_source(view: View, pod: Pod) -> Source | None:
    """Return the windows of a pod that a drain would still have to evict, if it has any."""
    if pod.is_daemon_or_static or pod.is_terminal or pod.is_deleting:
        return None
    for obj in (pod, view.get(NAMESPACES, pod.namespace)):
        if obj and (text := obj.metadata.annotations.get(names.MAINTENANCE_WINDOWS)) is not None:
            return Source(text, object_ref(obj), pod)
    return None


def list_sources(view: View, node_name: str, reason: str) -> tuple[Source, ...]:
    """Return the different windows that limit the reason on the node."""
    if not view.has_pod_windows:
        return ()
    by_text: dict[str, Source] = {}
    for source in filter(None, (get_source(view, pod) for pod in view.pods_on(node_name))):
        by_text.setdefault(source.text, source)
    return tuple(source for _, source in sorted(by_text.items()) if source.limits(reason))


def find_last_overlap(
    view: View, pool: NodePool, claim: NodeClaim, since: datetime, until: datetime
) -> datetime | None:
    """Return the last start of a time in which the node may expire, but at least ``since``.

    Return None if its pods have no windows, or if there is no such time by ``until``.
    """
    nodes = view.nodes_by_provider_id(claim.provider_id) if view.has_pod_windows else ()
    sources = [s for node in nodes for s in list_sources(view, node.name, budgets.EXPIRED)]
    return _find_last_overlap(_get_texts(pool, sources), since, until) if sources else None


@lru_cache(maxsize=8192)
def _find_last_overlap(texts: tuple[str, ...], since: datetime, until: datetime) -> datetime | None:
    """The result is cached, since every pass asks for each node with the same times."""
    first = max(since, add_seconds(until, -windows.HORIZON_S))
    overlaps = _list_overlaps(texts, budgets.EXPIRED, first)
    return max((max(start, since) for start, _ in overlaps if start <= until), default=None)


def list_overlaps(
    pool: NodePool, sources: Iterable[Source], reason: str, since: datetime
) -> list[windows.Opening]:
    """Return when the windows of the pool and the pods are all open, in the next two weeks."""
    return _list_overlaps(_get_texts(pool, sources), reason, since)


def _get_texts(pool: NodePool, sources: Iterable[Source]) -> tuple[str, ...]:
    return (windows.get_text(pool), *(source.text for source in sources))


def _list_overlaps(texts: tuple[str, ...], reason: str, since: datetime) -> list[windows.Opening]:
    openings = windows.list_common_openings(texts, reason, since)
    return [o for o in openings if o.end >= add_seconds(o.start, MIN_OVERLAP_S)]


def get_next_open_time(
    pool: NodePool, sources: Sequence[Source], reason: str, now: datetime
) -> datetime | None:
    """Return the first time from ``now`` at which the pods' windows are open, and the pool's
    windows and scheduled budgets allow a node to go. Return None if there is none.
    """
    at = allowed_times.get_next_allowed_time(pool, reason, 1, 0, now)
    if at is None or not sources:
        return at
    for start, end in list_overlaps(pool, sources, reason, at):
        if at < start:
            at = allowed_times.get_next_allowed_time(pool, reason, 1, 0, start)
        if at is None or at < end:
            return at
    return None


def explain_closed(source: Source, reason: str) -> Message:
    pod = "/".join(source.pod.key)
    if errors := source.errors:
        return errors[0].explain(f"pod {pod} has an invalid window")
    owner = f" (set on {source.ref})" if source.ref.kind == NAMESPACES.kind else ""
    return Message(f"no window of pod {pod}{owner} is open for {reason}")


def explain_wait(
    pool: NodePool, sources: Sequence[Source], reason: str, now: datetime, opens_at: datetime | None
) -> Message:
    """Say which windows keep a node, and until when."""
    if invalid := next((source for source in sources if source.errors), None):
        return explain_closed(invalid, reason)
    if opens_at is None:
        cause = f"for {reason}, {describe_conflict(pool, sources)}"
        return Message(cause, f"edit {names.MAINTENANCE_WINDOWS}")
    closed = next((source for source in sources if not source.is_open(reason, now)), sources[0])
    detail = f"the node may next go at {rfc3339(opens_at)}"
    return Message(explain_closed(closed, reason).cause, detail=detail)


def describe_conflict(pool: NodePool, sources: Sequence[Source]) -> str:
    owners = format_names([str(source.ref) for source in sources])
    return (
        f"the windows of {owners} never leave {MIN_OVERLAP_S / MINUTE:g} minutes in which all are "
        f"open and {pool.display_name} lets a node go"
    )
