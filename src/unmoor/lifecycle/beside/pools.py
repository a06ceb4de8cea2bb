"""Warns about a NodePool that was handed over, but in which unmoor cannot replace nodes."""

from __future__ import annotations

from unmoor.lifecycle.step import Step, join, report_step
from unmoor.model import names
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.beside import permission
from unmoor.policy.verdict import Method, Reason, Verdict

SETTLE_S = 15.0
"""After any edit, Karpenter briefly reports a pool as not Ready."""


def reconcile(view: View, key: str, memory: float | None, moment: Moment) -> Step[float]:
    """``memory`` is the monotonic time at which the pool's problem is reported."""
    pool = view.node_pool(key)
    if pool is None or names.ADOPTED not in pool.metadata.annotations:
        return Step()
    if not (problem := permission.check_launch(view, pool)):
        return Step()
    due_at = moment.after(SETTLE_S) if memory is None else memory
    if moment.mono < due_at:
        return Step(memory=due_at, wake_at=due_at)
    verdict = Verdict(
        subject=object_ref(pool),
        method=Method.LIFECYCLE,
        reason=Reason.NODE_POOL_SKIPPED,
        message=f"unmoor launches no replacements here: {problem}",
        event="ReplacementsBlocked",
        is_warning=True,
    )
    return join(report_step(verdict), Step(memory=due_at))
