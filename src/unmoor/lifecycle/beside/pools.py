"""Warns about a NodePool that was handed over, but in which unmoor cannot replace nodes."""

from __future__ import annotations

from unmoor.lifecycle.step import Step, report_step
from unmoor.model import names
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.beside import permission
from unmoor.policy.verdict import Method, Reason, Verdict


def reconcile(view: View, key: str, memory: None, moment: Moment) -> Step[None]:
    del memory, moment
    pool = view.provisioner(key)
    if pool is None or names.ADOPTED not in pool.metadata.annotations:
        return Step()
    if not (problem := permission.check_launch(view, pool)):
        return Step()
    verdict = Verdict(
        subject=object_ref(pool),
        method=Method.LIFECYCLE,
        reason=Reason.PROVISIONER_SKIPPED,
        message=f"unmoor launches no replacements here: {problem}",
        event="ReplacementsBlocked",
        is_warning=True,
    )
    return report_step(verdict)
