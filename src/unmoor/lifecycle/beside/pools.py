"""Warns of a NodePool's invalid values, partial handover, or blocked replacements or surges."""

from typing import NamedTuple

from unmoor.drain.surges import surge_default
from unmoor.drain.surges.surge_eligibility import NOT_PERMITTED
from unmoor.lifecycle.status.node_pool import build_error_verdicts
from unmoor.model.config.parsers import ALL
from unmoor.model.karpenter.node_pool import NodePool, validate
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.modes import handover_state, permission
from unmoor.policy.schedules.annotation_errors import validate_annotations
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

SETTLE_S = 15.0
"""After any edit, Karpenter briefly reports a pool as not Ready. A user may also apply the halves
of a handover one after the other.
"""


class _Problem(NamedTuple):
    """The reason and the message of a pool's event."""

    event: str
    message: str


def reconcile(view: View, key: str, memory: float | None, moment: Moment) -> Step[float]:
    """``memory`` is the monotonic time at which the pool's problem is reported."""
    if (pool := view.node_pool(key)) is None:
        return Step()
    invalid = report_step(
        *build_error_verdicts(pool, (*validate(pool), *validate_annotations(pool)))
    )
    return join(invalid, _report_problem(view, pool, memory, moment))


def _report_problem(
    view: View, pool: NodePool, memory: float | None, moment: Moment
) -> Step[float]:
    if (problem := _find_problem(view, pool)) is None:
        return Step()
    due_at = moment.after(SETTLE_S) if memory is None else memory
    if moment.mono < due_at:
        return Step(memory=due_at, wake_at=due_at)
    verdict = Verdict(
        subject=object_ref(pool),
        method=Method.LIFECYCLE,
        reason=Reason.NODE_POOL_SKIPPED,
        message=problem.message,
        event=problem.event,
        is_warning=True,
    )
    return join(report_step(verdict), Step(memory=due_at))


def _find_problem(view: View, pool: NodePool) -> _Problem | None:
    if incomplete := handover_state.describe_missing_half(pool):
        return _Problem("HandoverIncomplete", ": ".join(incomplete))
    if permission.is_handed_over(pool) and (problem := permission.check_launch(view, pool)):
        return _Problem("ReplacementsBlocked", f"unmoor launches no replacements here: {problem}")
    is_acted_on = permission.is_handed_over(pool) and not view.identity.is_observing
    if (
        is_acted_on
        and view.identity.is_surge_forbidden
        and surge_default.get_for_pool(view, pool).is_on
    ):
        return None if view.settings.surge == ALL else _Problem("SurgeNotPermitted", NOT_PERMITTED)
    return None
