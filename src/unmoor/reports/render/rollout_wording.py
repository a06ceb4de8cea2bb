"""Describes the deadline and the blockers of a rollout, for a plan and for ``rollout status``."""

from collections.abc import Sequence

from unmoor.analysis.plan.schema import BlockerPod, BlockerWorkload, DeadlineStatus
from unmoor.model.formatting import join_with_and, pluralize
from unmoor.model.moment import rfc3339
from unmoor.reports.render.plan_wording import describe_reason


def describe_forecast(deadline: DeadlineStatus) -> str:
    """Return a clause that follows the deadline."""
    if deadline.is_met:
        return "is expected to be met"
    return f"is expected to be missed by {pluralize(len(deadline.late_nodes), 'node')}"


def describe_blocker(workload: BlockerWorkload) -> str:
    """Say why the workload keeps nodes, and when its pods move."""
    pods = workload.pods
    nodes = pluralize(len({pod.node for pod in pods}), "node")
    causes = join_with_and([*dict.fromkeys(describe_reason(pod.reason) for pod in pods)])
    return (
        f"{workload.kind} {workload.name} keeps {nodes}, because {causes}. {_describe_moves(pods)}."
    )


def _describe_moves(pods: Sequence[BlockerPod]) -> str:
    if not (moves := sorted({pod.moves_at for pod in pods if pod.moves_at})):
        return "No time is set for its move"
    moving = [pod for pod in pods if pod.moves_at]
    subject = "Its pods move" if pods[1:] else "Its pod moves"
    if len(moving) < len(pods):
        subject = f"Of its {len(pods):,} pods, {len(moving):,} will move"
    first, last = rfc3339(moves[0]), rfc3339(moves[-1])
    text = f"{subject} between {first} and {last}" if moves[1:] else f"{subject} at {first}"
    # If the nodes before it are faster than estimated, a pod moves as soon as it may.
    if (earliest := min(pod.protected_until or moves[0] for pod in moving)) < moves[0]:
        text += f", but the protection ends at {rfc3339(earliest)}"
    limits = sorted({pod.limited_by for pod in moving if pod.limited_by})
    return f"{text} ({', '.join(limits)})" if limits else text
