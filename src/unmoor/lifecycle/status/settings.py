"""Reports invalid settings, and commitments that do not count, as events on their ConfigMap.

The last valid value stays in effect. The circuit breaker ``invalid-settings`` stops new commands.
"""

from typing import Any

from unmoor.model.config import settings
from unmoor.model.core.meta import Key
from unmoor.model.kinds import CONFIG_MAPS, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.context import bill
from unmoor.policy.provisioning import offerings
from unmoor.steps.effects import publish_all
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_REPORTED_ERRORS = 10
INSTANCE_TYPES_POLL_S = 60.0


def reconcile(view: View, key: Key, memory: None, moment: Moment) -> Step[Any]:
    del memory
    namespace, name = key
    config = view.get(CONFIG_MAPS, name, namespace)
    if config is None:
        return Step()
    _, errors = settings.read(config.data, view.settings, name=name)
    verdicts = tuple(
        Verdict(
            subject=object_ref(config),
            method=Method.LIFECYCLE,
            reason=Reason.SETTINGS_INVALID,
            message=str(error),
            evidence={"field": error.field, "value": error.value},
            event="InvalidSetting",
            is_warning=True,
        )
        for error in errors
    )
    # Whether a commitment applies depends on the instance types, which may not be listed yet.
    is_waiting = bool(view.settings.commitments.entries) and not offerings.get_types_by_name(view)
    if not is_waiting:
        verdicts += tuple(
            Verdict(
                subject=object_ref(config),
                method=Method.LIFECYCLE,
                reason=Reason.COMMITMENT_IGNORED,
                message=message,
                event="CommitmentIgnored",
                is_warning=True,
            )
            for message in bill.describe_ignored(view, moment.wall)
        )
    return Step(
        effects=publish_all(verdicts, MAX_REPORTED_ERRORS),
        verdicts=verdicts,
        wake_at=moment.mono + INSTANCE_TYPES_POLL_S if is_waiting else None,
    )
