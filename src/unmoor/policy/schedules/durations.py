"""Estimates how long it takes to replace nodes.

Plans, the forecast of a rollout and the schedule of expiration all build on these times.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from math import ceil, inf
from statistics import mean, median

from unmoor.drain.deadlines import drain_deadline
from unmoor.drain.durations import drain_length
from unmoor.drain.durations.drain_length import Assumptions
from unmoor.drain.durations.pod_times import Bound
from unmoor.model.core.node import Node
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.duration import format_duration
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_INITIALIZED
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import HOUR, Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.schedules.rounds import LAUNCH_S
from unmoor.policy.types import Candidate

MAX_LAUNCH_S = HOUR
"""Longer launches are ignored as outliers."""
MAX_SAMPLED_ROUNDS = 20
"""The length of a round is the mean of at most this many, spread over the pool."""


def measure_replacements(view: View) -> tuple[float | None, str]:
    """Return the median duration of past replacements, if any, and the basis of an estimate."""
    if past := _list_past_lengths_s(view):
        return median(past), f"based on the median of {pluralize(len(past), 'past replacement')}"
    launch = format_duration(LAUNCH_S)
    return None, f"assuming {launch} for a launch, plus the grace periods and start times of pods"


def _list_past_lengths_s(view: View) -> list[float]:
    """Return how long each successful command with a replacement took."""
    lengths_s = []
    for command in view.all(DISRUPTIONS).values():
        has_succeeded = command.phase is DisruptionPhase.SUCCEEDED and not command.is_observed
        if has_succeeded and command.spec.replacements and (end := command.status.finished_at):
            starts = filter(None, (command.metadata.creation_timestamp, command.status.started_at))
            lengths_s.append((end - min(starts, default=end)).total_seconds())
    return [length_s for length_s in lengths_s if length_s > 0]


def estimate_round_s(
    view: View,
    moment: Moment,
    nodes: Sequence[Candidate],
    at_once: int,
    measured_s: float | None,
    *,
    sample_of: int = 0,
) -> float:
    """Return how long it takes to replace ``at_once`` of these nodes, as a plan would count it.

    With ``sample_of``, they stand for that many nodes, and may be fewer than one round.
    """
    nodes = [node for node in nodes if node.pods] or nodes
    step = at_once * ceil(len(nodes) / at_once / MAX_SAMPLED_ROUNDS)
    rounds = [nodes[index : index + at_once] for index in range(0, len(nodes), step)]
    # The history shows how long these pods really need to stop.
    assumed = Assumptions(Bound.LONGEST if measured_s is None else Bound.USUAL)
    scale = partial(_scale_to_round, at_once=at_once, sample_of=sample_of)
    drain_s = mean(
        _estimate_drain_s(
            view, moment, members, assumed._replace(scale=partial(scale, nodes=len(members)))
        )
        for members in rounds
    )
    if measured_s is not None:
        # Past commands may have moved only pods that start faster than these, or all at once.
        return max(measured_s, drain_s)
    delay_s = view.settings.timing.cordon_propagation_delay_s
    return add_launch_s(delay_s, is_at_once=get_mode(view.identity).karpenter_launches) + drain_s


def _estimate_drain_s(
    view: View, moment: Moment, nodes: Sequence[Candidate], assumed: Assumptions
) -> float:
    max_stop_s = get_max_stop_s(view, moment, [member.node for member in nodes])
    pods = [pod for member in nodes for pod in member.pods]
    return drain_length.estimate(view, pods, assumed._replace(max_stop_s=max_stop_s)).settled_s


def _scale_to_round(used: int, total: int, *, nodes: int, at_once: int, sample_of: int) -> int:
    """Return how many of ``total`` pods a round moves, if its sampled ``nodes`` have ``used``."""
    # A sample alone would overrate a small workload, and the total one that spans several pools.
    per_node = min(used / nodes, total / max(sample_of, 1))
    return max(used, round(per_node * min(at_once, sample_of)))


def add_launch_s(
    validation_delay_s: float, launch_s: float = LAUNCH_S, *, is_at_once: bool
) -> float:
    """Return the time from the cordon until the drain. A launch at once overlaps the delay."""
    return max(validation_delay_s, launch_s) if is_at_once else validation_delay_s + launch_s


def measure_launch_s(view: View, pool_name: str) -> float:
    """Return the time from the cordon until the drain, judging by the pool's past launches."""
    claims = view.present_node_claims(pool_name)
    ready = ((claim.created_at, claim.since(CLAIM_INITIALIZED)) for claim in claims)
    launches_s = [(at - since).total_seconds() for since, at in ready if at and at > since]
    return add_launch_s(
        view.settings.timing.cordon_propagation_delay_s,
        median([s for s in launches_s if s <= MAX_LAUNCH_S] or [LAUNCH_S]),
        is_at_once=get_mode(view.identity).karpenter_launches,
    )


def get_max_stop_s(view: View, moment: Moment, nodes: Iterable[Node]) -> float:
    """Return the longest grace period that the deadlines of drains allow which begin now."""
    allowed = (drain_deadline.get_allowed_duration_s(view, node, moment) for node in nodes)
    return max((inf if length_s is None else max(length_s, 0) for length_s in allowed), default=inf)
