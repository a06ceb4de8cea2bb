"""What the diagnoses share: when a wait becomes a symptom, and the warnings that may explain it."""

from collections.abc import Mapping

from unmoor.analysis.diagnosis.schema import GateCheck, GateResult
from unmoor.lifecycle.moves.events import POD_MOVED
from unmoor.model.cluster import Event
from unmoor.model.core.meta import Object
from unmoor.model.kinds import EVENTS
from unmoor.model.memo import memoize
from unmoor.model.message import Message, join_clauses
from unmoor.model.moment import MINUTE
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text

RETRY_S = 2 * MINUTE
"""An error is reported once it has lasted this long, since an early retry often succeeds."""
LATE_S = 5 * MINUTE
"""A wait without an error is reported after this long. Most nodes start within three minutes."""
NOT_FOUND = "no cause was found"


def build_cause_gate(name: str, cause: Message, reason: str = "") -> GateCheck:
    message = join_clauses(cause.cause, cause.detail)
    return GateCheck(name, GateResult.REFUSE, message, reason, cause.remedy, summary=cause.cause)


def list_warnings(view: View) -> list[Event]:
    """Return the warning events, oldest first. Only a report on a live cluster has any."""
    events = view.sorted(EVENTS)
    return sorted(events, key=lambda event: event.last_seen_at)


def find_warning(view: View, obj: Object) -> Event | None:
    """Return the latest warning event of an object."""
    return _index_warnings(view).get(obj.uid)


def quote_warning(view: View, obj: Object) -> str:
    """Return the message of the object's latest warning as a suffix to a clause, or ""."""
    event = find_warning(view, obj)
    return f": {truncate_text(event.message)}" if event else ""


@memoize(EVENTS)
def _index_warnings(view: View) -> Mapping[str, Event]:
    """Leave out scheduling failures, since the pod's condition has the current one, and moves."""
    ignored = {"FailedScheduling", POD_MOVED}
    events = (event for event in list_warnings(view) if event.reason not in ignored)
    return {event.involved_object.uid: event for event in events if event.involved_object.uid}
