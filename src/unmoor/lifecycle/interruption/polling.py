"""Fetches interruption notices from the queue, and polls for scheduled events.

Each notice enters the view as an observation and enqueues the interruption controller.
"""

from unmoor.model.kinds import CONFIG_MAPS
from unmoor.model.moment import Moment, exponential_delay_s
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Observe, Publish
from unmoor.steps.step import Step

BACKLOG_RECEIVES = 4
"""Concurrent receives while messages keep coming."""
MIN_BACKOFF_S = 1.0
MAX_BACKOFF_S = 30.0


def receive(view: View, key: str, failures: int | None, moment: Moment) -> Step[int]:
    """Keep a long poll of the queue open. The memory counts consecutive failures."""
    del key
    queue = view.settings.aws.interruption_queue_name
    # Without a cluster name, no message would match a managed NodeClaim, so all would be deleted
    # unhandled.
    if not queue or not view.identity.cluster or not view.identity.has_interruptions:
        return Step()
    poll = Observe(kind=QueryKind.MESSAGES, subject=queue)
    observation = view.observation(QueryKind.MESSAGES, queue)
    if observation is None or observation.problem is None:
        has_backlog = observation is not None and observation.result
        return Step(effects=(poll,) * (BACKLOG_RECEIVES if has_backlog else 1))
    failures = failures or 0
    retry_at = observation.retry_at(exponential_delay_s(MIN_BACKOFF_S, failures, MAX_BACKOFF_S))
    if moment.mono >= retry_at:
        return Step(effects=(poll,), memory=failures + 1)
    event = Publish(
        regarding=CONFIG_MAPS.ref(view.identity.settings_name, view.identity.namespace),
        reason="InterruptionQueueUnavailable",
        message=f"cannot receive from interruption queue {queue}: {observation.problem.message}",
        is_warning=True,
    )
    return Step(effects=(event,), memory=failures, wake_at=retry_at)


def find_scheduled(view: View, key: str, memory: None, moment: Moment) -> Step[None]:
    del key, memory
    cluster = view.identity.cluster
    if not cluster or not view.identity.has_interruptions:
        return Step()
    observation = view.observation(QueryKind.SCHEDULED_EVENTS, cluster)
    if observation is not None:
        due = observation.retry_at(view.settings.timing.scheduled_events_poll_interval_s)
        if moment.mono < due:
            return Step(wake_at=due)
    return Step(effects=(Observe(kind=QueryKind.SCHEDULED_EVENTS, subject=cluster),))
