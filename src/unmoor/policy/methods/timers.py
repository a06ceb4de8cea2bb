"""Says when time alone may change the result of a pass. A plan and an idle controller both wait
for these times.
"""

from collections import defaultdict
from collections.abc import Container, Sequence
from datetime import datetime
from math import inf

from unmoor.drain.facts.pod_protection import check_do_not_disrupt
from unmoor.model.kinds import PODS
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.cooldown import find_workload_cooldowns
from unmoor.policy.expiration import expiry
from unmoor.steps.verdict import Method, Reason, Verdict

_NOT_EXPIRED = frozenset({Reason.NOT_EXPIRED, Reason.NOT_CONFIGURED})


def get_next_end_s(ctx: DisruptionContext, verdicts: Sequence[Verdict]) -> float:
    """Return the seconds until the first wait, such as a TTL, ends; infinity if there is none."""
    delays = [float(v.evidence["left_s"]) for v in verdicts if v.reason is Reason.TTL_NOT_EXPIRED]
    delays += get_cooldowns_s(ctx, verdicts)
    held = (state.rejection for state in ctx.rollouts.values() if state.rejection)
    delays += [get_left_s(ctx.moment, rejection.evidence.get("until")) for rejection in held]
    delays += _list_blocked_times_s(ctx.moment, verdicts)
    return min(delays, default=inf)


def get_next_expiry_s(
    ctx: DisruptionContext, verdicts: Sequence[Verdict], ignored: Container[str] = ()
) -> float:
    """Return the seconds until the next node is due for expiration; infinity if none ever is."""
    delays = []
    for verdict in verdicts:
        # A node without expireAfter can still expire with its capacity block.
        is_ahead = verdict.method is Method.EXPIRATION and verdict.reason in _NOT_EXPIRED
        candidate = ctx.candidate_cache.candidates.get(verdict.subject.name) if is_ahead else None
        if candidate and verdict.subject.name not in ignored:
            due = expiry.get_expiry(ctx.view, candidate.node_claim, candidate.node_pool)
            if due and due.due_at > ctx.moment.wall:
                delays.append((due.due_at - ctx.moment.wall).total_seconds())
    return min(delays, default=inf)


def get_next_unprotected_s(view: View, moment: Moment) -> float:
    """Return the seconds until a pod's do-not-disrupt duration ends; infinity if none does."""
    protected = (check_do_not_disrupt(pod, moment) for pod in view.all(PODS).values())
    ends = (found.until for found in protected if found and found.until)
    return min(((end - moment.wall).total_seconds() for end in ends), default=inf)


def get_cooldowns_s(ctx: DisruptionContext, verdicts: Sequence[Verdict]) -> set[float]:
    """Return the seconds until each workload cooldown ends, if that might let a node go."""
    if not any(verdict.reason is Reason.LOW_SAVINGS_OR_COOLDOWN for verdict in verdicts):
        return set()
    cooldowns = (c for recent in ctx.get_cached(find_workload_cooldowns).values() for c in recent)
    return {(cooldown.until - ctx.moment.wall).total_seconds() for cooldown in cooldowns}


def _list_blocked_times_s(moment: Moment, verdicts: Sequence[Verdict]) -> list[float]:
    """Return, per node and method, how long its blockers last, such as a pause or a backoff."""
    left_s = defaultdict[tuple[str, Method], float](float)
    for verdict in verdicts:
        if verdict.is_blocking and verdict.reason is not Reason.TTL_NOT_EXPIRED:
            key = verdict.subject.name, verdict.method
            left_s[key] = max(left_s[key], get_left_s(moment, verdict.evidence.get("until")))
    return [*left_s.values()]


def get_left_s(moment: Moment, until: object) -> float:
    """Return the seconds until a reported time has passed; infinity if there is none ahead."""
    if not until:
        return inf
    # Reported times are rounded down to whole seconds.
    left_s = (datetime.fromisoformat(str(until)) - moment.wall).total_seconds() + 1
    return left_s if left_s > 0 else inf
