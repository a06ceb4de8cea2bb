"""Exponential backoff for NodePools whose NodeClaims the API server rejects.

RBAC, an admission webhook or a quota that rejects one NodeClaim usually rejects all of its
NodePool's. So one NodeClaim is retried at growing intervals, and the others follow once it is
created. The error is kept in the view; the count is in memory, and restarts if lost.
"""

from collections.abc import Mapping

import msgspec

from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_CLAIMS, NODE_POOLS, object_ref, served_as
from unmoor.model.moment import Moment, exponential_delay_s
from unmoor.model.state.observations import Problem, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Method, Reason, Verdict


class CreateBackoff(msgspec.Struct, frozen=True):
    """A NodePool's last NodeClaim create error, the ``count``-th in a row. Times are monotonic.

    Nothing is retried before ``until``. ``is_new`` means that no earlier reconcile saw this error.
    """

    problem: Problem
    at: float
    count: int
    until: float
    is_new: bool = True


def update_backoffs(
    view: View, previous: Mapping[str, CreateBackoff], moment: Moment
) -> tuple[dict[str, CreateBackoff], tuple[Verdict, ...]]:
    """Return the backoffs by NodePool name, and their verdicts.

    ``previous`` are the backoffs that the last pass returned.
    """
    backoffs = {}
    for node_pool in view.sorted(NODE_POOLS):
        obs = view.observation(QueryKind.CREATION, node_pool.uid)
        if obs is None or obs.problem is None:
            continue
        last = previous.get(node_pool.name)
        if last is not None and last.at == obs.at.mono:
            backoffs[node_pool.name] = msgspec.structs.replace(last, is_new=False)
            continue
        count = 1 if last is None else last.count + 1
        until = obs.retry_at(_backoff_s(view, count))
        backoffs[node_pool.name] = CreateBackoff(obs.problem, obs.at.mono, count, until)
    verdicts = [
        _verdict(p, backoffs[p.name], moment) for p in view.sorted(NODE_POOLS) if p.name in backoffs
    ]
    return backoffs, tuple(verdicts)


def describe_rejection(backoff: CreateBackoff, subject: str) -> str:
    problem = backoff.problem
    detail = problem.message or "no details given"
    return f"the API server rejected {subject} ({problem.kind}): {detail}"


def _backoff_s(view: View, count: int) -> float:
    """Return the create backoff, which by default starts at 10 s and doubles up to five minutes."""
    timing = view.settings.timing
    return exponential_delay_s(
        timing.pending_pod_retry_interval_s, count - 1, timing.max_machine_create_backoff_s
    )


def _verdict(node_pool: NodePool, backoff: CreateBackoff, moment: Moment) -> Verdict:
    """Publish an event for each new error, and none while waiting."""
    kind = served_as(NODE_CLAIMS.kind, node_pool.api).kind
    message = describe_rejection(backoff, f"the {kind}s of {node_pool.display_name}")
    return Verdict(
        subject=object_ref(node_pool),
        method=Method.PROVISIONING,
        reason=Reason.CREATION_REJECTED,
        message=(
            f"{message}; check unmoor's RBAC, admission webhooks and quotas; retrying one {kind} "
            "with backoff"
        ),
        evidence={
            "kind": backoff.problem.kind,
            "refusals": backoff.count,
            "again_in_s": round(max(backoff.until - moment.mono, 0)),
        },
        event="FailedCreate" if backoff.is_new else "",
        is_warning=True,
    )
