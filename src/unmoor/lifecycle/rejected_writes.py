"""Reports a rejected write that keeps a drain from starting."""

from unmoor.model.core.meta import Object
from unmoor.model.kinds import object_ref
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.steps.verdict import Method, Reason, Verdict


def check_rejected_write(
    view: View, subject: Object, method: Method, result: str = "the drain cannot start"
) -> tuple[Verdict, ...]:
    """Warn if the API server rejected the last write to a node or NodeClaim that must drain."""
    observation = view.observation(QueryKind.WRITE, subject.uid)
    if observation is None or (problem := observation.problem) is None:
        return ()
    message = (
        f"{result}: the API server rejected a write to {object_ref(subject)} "
        f"({problem.kind}): {truncate_text(problem.message)}; check admission webhooks, policies "
        "and unmoor's RBAC"
    )
    verdict = Verdict(
        subject=object_ref(subject),
        method=method,
        reason=Reason.NODE_UPDATE_REJECTED,
        message=message,
        event="FailedDraining",
        is_warning=True,
    )
    return (verdict,)
