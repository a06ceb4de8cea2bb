"""The state of ``unmoor.alertQuery``, the Prometheus query that holds disruption.

The controller reads its own observations, and records the state on the settings ConfigMap. Reports,
``unmoor apply`` and replays read that record, so they need no access to Prometheus.

unmoor asks Thanos and VictoriaMetrics to fail rather than answer in part. Even so, Thanos leaves
out a store that fails its health check without a warning, and a Prometheus that has lost its rules
reports no alert either. The optional ``unmoor.alertHeartbeatQuery`` covers both: an empty result
counts only if that query returns a series. With several clusters behind one server, select this
cluster's ``Watchdog``.
"""

from datetime import datetime
from functools import partial
from typing import Annotated

import msgspec

from unmoor.model import names
from unmoor.model.duration import format_duration
from unmoor.model.kinds import CONFIG_MAPS
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Ends, Hold, Reason

SETTING = "unmoor.alertQuery"
HEARTBEAT_SETTING = "unmoor.alertHeartbeatQuery"
MAX_RESULT_AGE_S = 120.0
QUIET_S = 300.0
"""Disruption resumes this long after the last series, so that a flapping alert keeps holding it."""


class AlertStatus(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """The last result of ``query``: its first ``series``, or the ``error`` that prevented one.

    ``fired_at`` is when it last returned a series, and ``fired`` is the first of those.
    ``advice`` says how to get a result if no controller has recorded one.
    """

    query: str
    series: tuple[str, ...] = ()
    error: str = ""
    fired_at: Annotated[datetime, msgspec.Meta(tz=True)] | None = None
    fired: str = ""
    advice: str = ""

    def encode(self) -> str:
        return msgspec.json.encode(self).decode()


def decode_status(text: str) -> AlertStatus | None:
    try:
        return msgspec.json.decode(text, type=AlertStatus)
    except msgspec.MsgspecError, UnicodeError, RecursionError:
        return None


def get_status(view: View, moment: Moment) -> AlertStatus | None:
    """Return the state of the query, or None if there is no query."""
    if not (query := view.settings.alert_query):
        return None
    config = view.get(CONFIG_MAPS, view.identity.settings_name, view.identity.namespace)
    annotations = config.metadata.annotations if config else {}
    recorded = decode_status(annotations.get(names.ALERT_STATUS, ""))
    if recorded is None or recorded.query != query:
        recorded = AlertStatus(
            query,
            error="no controller has recorded a result",
            advice=f"run one with --prometheus-url, or add --set settings.{SETTING}= to a report "
            "to leave the query out",
        )
    return _observe(view, recorded, moment) if view.identity.has_prometheus else recorded


def _observe(view: View, recorded: AlertStatus, moment: Moment) -> AlertStatus:
    """Return the observed state. The record only tells when the query fired before a restart."""
    status = msgspec.structs.replace(recorded, series=(), error="", advice="")
    if (firing := view.observation(QueryKind.FIRING_ALERTS, status.query)) and firing.result:
        fired_at = firing.at.wall.replace(microsecond=0)
        status = msgspec.structs.replace(status, fired_at=fired_at, fired=firing.result[0])
    latest = view.observation(QueryKind.ALERTS, status.query)
    if latest is None:
        error = "Prometheus has not answered yet"
    elif latest.problem is not None:
        error = latest.problem.message
    elif moment.mono - latest.requested_at > MAX_RESULT_AGE_S:
        error = f"the last answer is more than {format_duration(MAX_RESULT_AGE_S)} old"
    else:
        return msgspec.structs.replace(status, series=latest.result or ())
    return msgspec.structs.replace(status, error=error)


def find_hold(view: View, moment: Moment) -> Hold | None:
    if (status := get_status(view, moment)) is None:
        return None
    build = partial(Hold, Reason.CIRCUIT_BREAKER_OPEN, omits_remedy=True, may_wait=False)
    if status.series:
        message = f"{SETTING} returns {', '.join(status.series)}"
        return build(
            message, "resolve the cause, or exclude these series from the query", Ends.WITH_CAUSE
        )
    if status.error:
        message = f"{SETTING} cannot be answered: {status.error}"
        remedy = "restore the controller's access to Prometheus, or fix the query"
        # One failed request or a restart should not cost a command its replacements.
        return build(message, remedy, Ends.WITH_CAUSE, detail=status.advice, may_wait=True)
    if status.fired_at is None or not moment.is_recent(status.fired_at, QUIET_S):
        return None
    until = add_seconds(status.fired_at, QUIET_S)
    message = f"{SETTING} returned {status.fired}, and must stay empty until {rfc3339(until)}"
    return build(message, "wait", Ends.AT_TIME, until)
