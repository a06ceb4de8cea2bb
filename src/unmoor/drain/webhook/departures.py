"""Builds the record of a pod that another client removes from a drained node.

An admitted eviction may still fail at a PDB, so a pod has left only once it is seen terminating.
The requests supply the client and the time for which it was held. They are in memory, so a record
lacks them if the leader has just changed.
"""

from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain.clients import drainers, waits
from unmoor.drain.clients.drainers import Drainer
from unmoor.drain.evictions.move_records import FLOOR, MoveCause, build_record
from unmoor.drain.surges import surge
from unmoor.drain.webhook import external_drain
from unmoor.drain.webhook.answer import Answer, Result
from unmoor.model import names
from unmoor.model.core.admission_review import EvictionRequest
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.message import join_clauses
from unmoor.model.moment import MIN_TIME, Moment
from unmoor.model.move_record import MoveKind, MoveRecord
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.steps.verdict import Method

MAX_CLIENT_CHARS = 200


class EvictionAttempts(NamedTuple):
    """The latest request to evict a pod, with its answer, and the time of the first refusal."""

    request: EvictionRequest
    answer: Answer
    asked_at: datetime
    refused_at: datetime | None = None

    def is_current(self, moment: Moment) -> bool:
        return moment.is_recent(self.asked_at, waits.SILENCE_S)

    def was_admitted_by_table(self, moment: Moment) -> bool:
        is_admitted = bool(self.answer.row) and self.answer.result is not Result.HELD
        return is_admitted and moment.is_recent(self.asked_at, external_drain.GIVE_UP_S)


def add_attempt(
    earlier: EvictionAttempts | None, request: EvictionRequest, answer: Answer, moment: Moment
) -> EvictionAttempts:
    refused_at = earlier.refused_at if earlier and earlier.is_current(moment) else None
    if refused_at is None and answer.result is Result.HELD:
        refused_at = moment.wall
    return EvictionAttempts(request, answer._replace(waits=None), moment.wall, refused_at)


def has_left(old: Pod, new: Pod | None) -> bool:
    """Return whether this change is the start of the pod's termination."""
    return not old.is_deleting and (new is None or new.is_deleting or new.uid != old.uid)


def build_departure(
    view: View, pod: Pod, attempts: EvictionAttempts | None, moment: Moment, *, is_evicted: bool
) -> MoveRecord | None:
    """Return None if no drain has moved the pod, or if unmoor has moved and recorded it itself."""
    if attempts and not attempts.is_current(moment):
        attempts = None
    node = view.node(pod.node_name)
    if node is None or pod.is_terminal or pod.is_daemon_or_static or pod.has_surge_target:
        return None
    # A rollout or a scale-down deletes pods too. Only an earlier refusal points to a drain.
    if not (is_evicted or (attempts and attempts.refused_at)):
        return None
    if is_evicted and attempts and attempts.request.is_from_unmoor:
        return None
    client = attempts.request.username if attempts else ""
    drainer = drainers.find_drainer_for_user(view, node, client)
    is_drained = drainer or node.is_cordoned_or_tainted or surge.is_released_by_webhook(pod)
    if not is_drained or (drainer is Drainer.COMMAND and not attempts):
        return None

    answer = attempts.answer if attempts and is_evicted else Answer(Result.ADMITTED)
    cause = MoveCause(Method.EVICTION, join_clauses(_describe_drain(node, drainer), answer.message))
    record = replace(
        build_record(view, pod, cause, MoveKind.EVICTED if is_evicted else MoveKind.DELETED),
        client=truncate_text(client, MAX_CLIENT_CHARS) if is_evicted else "",
        held_seconds=_get_held_s(pod, attempts, moment),
    )
    if answer.result is Result.GAVE_WAY:
        return replace(record, overridden=(FLOOR,), overridden_by="the drain")
    return record


def _describe_drain(node: Node, drainer: Drainer | None) -> str:
    if drainers.is_opted_out(node):
        return f"the node is drained, and {names.WEBHOOK}={names.FALSE} turns its protection off"
    return f"the node is drained {drainer.value}" if drainer else "the node is drained"


def _get_held_s(pod: Pod, attempts: EvictionAttempts | None, moment: Moment) -> int:
    """A surge follows the first refusal at once, and its mark outlasts a change of leader."""
    starts = [attempts.refused_at] if attempts and attempts.refused_at else []
    if surge.is_released_by_webhook(pod) and (released_at := surge.get_since(pod)) > MIN_TIME:
        starts.append(released_at)
    return max(round(moment.since_s(min(starts, default=moment.wall))), 0)
