"""Pauses voluntary disruption for the cluster, a NodePool or a node.

The annotation ``unmoor.dev/paused`` and the setting ``unmoor.paused`` take a value such as
``by=ops, until=2026-12-01T18:00:00Z, reason=database migration``. Every part is optional, and
``true`` sets none. An invalid time is reported and the pause does not expire. Manual deletions and
cloud interruptions are never paused.
"""

import re
from contextlib import suppress
from datetime import UTC, datetime, time, timedelta, tzinfo
from zoneinfo import ZoneInfo

import msgspec

from unmoor.model import duration, names, spelling
from unmoor.model.core.node import Node
from unmoor.model.formatting import escape_unprintable
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import Moment, add_seconds, rfc3339, to_utc
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text

SETTING = "unmoor.paused"
INVALID_TIME_REMEDY = "use a time such as 2026-12-01T18:00:00Z"
_KEYS = ("by", "until", "reason")
RESUME_ALL = f"run `unmoor resume --all`, or remove the setting {SETTING}"
_TIME_OF_DAY = re.compile(r"\d\d?:\d\d")
_UNREAD_END = re.compile(r"\b(untill?|till?|for|end)\s*=|until\W+[0-9]{4}-", re.IGNORECASE)
_NO_END = "until=, "
"""This prefix states that a pause has no end, although its reason reads as if it gave one."""


class Pause(msgspec.Struct, frozen=True):
    """A parsed pause. ``until`` is None if it does not expire."""

    by: str = ""
    reason: str = ""
    until: datetime | None = None
    parse_error: str = ""

    def is_expired(self, moment: Moment) -> bool:
        return self.until is not None and moment.wall >= self.until

    def format(self) -> str:
        """Return the value of the annotation or setting. The reason must come last."""
        parts = (self.by, rfc3339(self.until) if self.until else "", self.reason)
        fields = dict(zip(_KEYS, parts, strict=True))
        text = ", ".join(f"{key}={part}" for key, part in fields.items() if part)
        is_ambiguous = self.until is None and has_unread_end(text)
        return f"{_NO_END}{text}" if is_ambiguous else text or names.TRUE

    def __str__(self) -> str:
        text = "paused"
        text += f" by {self.by}" if self.by else ""
        text += f" until {rfc3339(self.until)}" if self.until is not None else ""
        text += f": {self.reason}" if self.reason else ""
        text += f" ({self.parse_error}; {INVALID_TIME_REMEDY})" if self.parse_error else ""
        return escape_unprintable(text)  # The text also reaches conditions and logs.


def parse_pause(text: str) -> Pause | None:
    """Parse an annotation or setting value. Return None if it sets no pause."""
    if text.strip().lower() in {"", names.FALSE}:
        return None
    fields: dict[str, str] = {}
    remainder = text
    while remainder:
        part, _, after = remainder.partition(",")
        key, separator, value = part.strip().partition("=")
        if not separator or (key := key.strip().lower()) not in _KEYS:
            break
        if key == "reason":  # The reason takes the rest of the text, including commas.
            value, after = remainder.strip().partition("=")[2], ""
        fields[key], remainder = truncate_text(value.strip()), after
    rest = truncate_text(remainder.strip())
    reason = fields.get("reason", "" if rest.lower() == names.TRUE else rest)
    until, parse_error = _parse_time(fields.get("until", ""))
    return Pause(fields.get("by", ""), reason, until, parse_error)


def has_unread_end(text: str) -> bool:
    """Return whether the value of a pause without an end looks as if it were meant to have one."""
    return not text.startswith(_NO_END) and bool(_UNREAD_END.search(text))


def make_pause(by: str, reason: str, until: datetime | None) -> Pause:
    """Return a pause whose texts are single printable lines that cannot set another field."""
    by, reason = (escape_unprintable(" ".join(t.split())) for t in (by.replace(",", " "), reason))
    return Pause(by, reason, until)


def parse_end(text: str, now: datetime) -> datetime:
    """Return the end that a duration, a time or the next time of day gives. Raises ValueError."""
    text, shown = text.strip(), repr(truncate_text(text))
    if text.isdecimal():
        raise ValueError(f"{shown} has no unit: use a value such as 30m, 2h or 18:00")
    try:
        end = _parse_local_time(text, now) or add_seconds(now, duration.parse_lenient(text))
    except duration.DurationError as error:
        if error.hint == duration.TOO_LONG_HINT:
            remedy = "leave the option out to pause until you resume"
            raise ValueError(f"{shown} is too far away: {remedy}") from None
        hint = "use a value such as 2h, 18:00, '18:00 Europe/Berlin' or 2026-12-01T18:00:00Z"
        hint = error.hint if error.hint == duration.MONTH_HINT else hint
        raise ValueError(f"{shown} is neither a duration nor a time: {hint}") from None
    if (end := to_utc(end).replace(microsecond=0)) <= now:
        raise ValueError(f"{shown} is not in the future: it is now {rfc3339(now)}")
    return end


def _parse_local_time(text: str, now: datetime) -> datetime | None:
    """Parse a time that the name of a time zone may follow. Raises ValueError for a wrong name."""
    rest, _, word = text.rpartition(" ")
    if (at := _parse_in_zone(text, UTC, now)) or not _parse_in_zone(rest, UTC, now):
        return at
    if spelling.is_time_zone(name := spelling.normalize_time_zone(word)):
        return _parse_in_zone(rest, ZoneInfo(name), now)
    if not word[0].isalpha() or word.lower() in {"am", "pm"}:
        return None
    raise ValueError(
        f"{truncate_text(word)!r} is an unknown time zone: use an IANA name such as Europe/Berlin, "
        "or an offset as in 18:00+02:00"
    )


def _parse_in_zone(text: str, zone: tzinfo, now: datetime) -> datetime | None:
    text = text.strip().upper()
    with suppress(ValueError):
        if not _TIME_OF_DAY.match(text):
            at = datetime.fromisoformat(text)
            return at.replace(tzinfo=at.tzinfo or zone)
        of_day = time.fromisoformat(text if text[2] == ":" else f"0{text}")
        local = now.astimezone(of_day.tzinfo or zone)
        at = datetime.combine(local, of_day, local.tzinfo)
        return at if at > now else at + timedelta(days=1)
    return None


def describe_resume(pool: NodePool) -> str:
    return f"run `unmoor resume {pool.display_ref}`, or remove the annotation {names.PAUSED}"


def get_cluster_pause(view: View, moment: Moment) -> Pause | None:
    return get_active(view.settings.paused, moment)


def get_annotated_pause(obj: Node | NodePool, moment: Moment) -> Pause | None:
    return get_active(obj.metadata.annotations.get(names.PAUSED, ""), moment)


def explain_pause(view: View, node: Node, node_pool: NodePool | None, moment: Moment) -> str:
    """Describe the pause that applies to this node and how to end it, or return ""."""
    if pause := get_annotated_pause(node, moment):
        return f'node {node.name} is {pause}; remove its annotation "{names.PAUSED}" to resume'
    if node_pool is not None and (pause := get_annotated_pause(node_pool, moment)):
        return f"{node_pool.display_name} is {pause}; {describe_resume(node_pool)}"
    if pause := get_cluster_pause(view, moment):
        return f"the cluster is {pause}; {RESUME_ALL}"
    return ""


def get_active(text: str, moment: Moment) -> Pause | None:
    pause = parse_pause(text)
    return None if pause is None or pause.is_expired(moment) else pause


def _parse_time(text: str) -> tuple[datetime | None, str]:
    if not text:
        return None, ""
    try:
        at = datetime.fromisoformat(text.upper())
    except ValueError:
        return None, f"until={text} is not a valid time, so the pause does not expire"
    return (at if at.tzinfo is not None else at.replace(tzinfo=UTC)), ""


def has_observe_annotation(node_pool: NodePool) -> bool:
    return spelling.get_word(node_pool.metadata.annotations, names.OBSERVE) not in {"", names.FALSE}
