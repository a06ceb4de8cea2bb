"""Polls ``unmoor.alertQuery``, and records its state on the settings ConfigMap.

Each is a reconciler of its own, so that neither a slow Prometheus nor a rejected write delays
anything else.
"""

from unmoor.model import names
from unmoor.model.kinds import CONFIG_MAPS, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.health import alerts
from unmoor.steps.effects import Observe, Patch
from unmoor.steps.step import Step

POLL_INTERVAL_S = 30.0


def poll(view: View, key: str, memory: None, moment: Moment) -> Step[None]:
    del key, memory
    query = view.settings.alert_query
    if not query or not view.identity.has_prometheus:
        return Step()
    latest = view.observation(QueryKind.ALERTS, query)
    if latest is not None and moment.mono < (due_at := latest.retry_at(POLL_INTERVAL_S)):
        return Step(wake_at=due_at)
    return Step(effects=(Observe(kind=QueryKind.ALERTS, subject=query),))


def record(view: View, key: str, memory: None, moment: Moment) -> Step[None]:
    del key, memory
    config = view.get(CONFIG_MAPS, view.identity.settings_name, view.identity.namespace)
    status = alerts.get_status(view, moment)
    if config is None or status is None:
        return Step()
    if config.metadata.annotations.get(names.ALERT_STATUS) == (text := status.encode()):
        return Step()
    body = {"metadata": {"annotations": {names.ALERT_STATUS: text}}}
    cause = f"recording the result of {alerts.SETTING}"
    return Step(effects=(Patch(ref=object_ref(config), body=body, cause=cause),))
