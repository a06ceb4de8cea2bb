"""Lets a node join a wave only if its pods' turn comes soon, and before its deadline.

The pods of a workload move in batches, so those on all draining nodes form one queue. A node that
joins a long queue holds the budget and an idle replacement, and uses up its
``terminationGracePeriod``. A node with nothing ahead of it always goes.
"""

from collections.abc import Iterator
from math import inf
from typing import NamedTuple

from unmoor.drain.deadlines import forced_drain, reclaim
from unmoor.drain.durations import batch_limits
from unmoor.drain.durations.batch_limits import USUAL_STOP_S, Limit
from unmoor.drain.facts import availability
from unmoor.drain.facts.availability import ReplicaState
from unmoor.drain.facts.floor import get_floor
from unmoor.drain.surges import surge_eligibility
from unmoor.drain.workloads import pod_groups
from unmoor.drain.workloads.workload_health import Workload, get_workload
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.moment import MINUTE, Moment, add_seconds, rfc3339
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.backoffs import MAX_MIN_READY_S
from unmoor.policy.budgets import voluntary_commands
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import other_commands
from unmoor.policy.schedules import pace
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import FORCING_METHODS, Ends, Hold, Method, Reason

SOON_S = 5 * MINUTE
"""It is well above the time of a launch, so the next replacement is ready before the queue ends."""
SLOW_WORKLOAD_S = 10 * MINUTE


class _Queue(NamedTuple):
    """The ``pods`` of a workload that have yet to move, and the time until the first must go."""

    pods: int = 0
    left_s: float = inf


class WaveQueues:
    """The queues of the running commands, and of the nodes that were added to the next one."""

    def __init__(self, ctx: DisruptionContext, method: Method, budget_reason: str) -> None:
        self._ctx = ctx
        self._method = method
        self._budget_reason = budget_reason
        self._queues: dict[Workload, _Queue] = {}
        self._limits: dict[Workload, Limit | None] = {}
        self._commands_by_owner: dict[str, Disruption] = {}
        for command in voluntary_commands.list_ahead(ctx.view):
            if not command.is_running and ctx.moment.is_recent(command.ended_at, MAX_MIN_READY_S):
                self._commands_by_owner |= {owner.uid: command for owner in command.moved}
        for command in ctx.other_commands:
            # These may never end, and the locks of a stalled one keep the workloads that it awaits.
            if command.stall or command.has_failed_health:
                continue
            self._commands_by_owner |= {owner.uid: command for owner in command.moved}
            for node in ctx.view.nodes_in(command.name):
                self._add_node(node, command.spec.method)

    @property
    def has_earlier_commands(self) -> bool:
        return bool(self._commands_by_owner)

    def add(self, candidate: Candidate) -> None:
        self._add_node(candidate.node, self._method)

    def admits(self, candidate: Candidate) -> bool:
        return not any(self._find_long_queues(candidate))

    def check_earlier_commands(self, candidate: Candidate) -> Hold | None:
        """Return a hold if the node must wait for the pods of an earlier command."""
        for limit, pod in self._find_long_queues(candidate):
            if (command := self._get_command(limit.workload, pod)) is None:
                continue
            if command.ended_at is None:
                cause = (
                    f"it waits for the running disruption {command.name}, which is still "
                    f"moving {limit.describe()}"
                )
                return other_commands.build_hold(command, cause)
            until = add_seconds(command.ended_at, self._get_min_ready_s(pod))
            cause = f"it waits for the minReadySeconds of the moved pods of {limit.workload}"
            return Hold(
                Reason.ROLLOUT_WAITING,
                cause,
                "wait",
                Ends.SOON,
                until,
                evidence={"until": rfc3339(until)},
                omits_remedy=True,
                has_event=False,
                may_wait=False,
            )
        return None

    def _add_node(self, node: Node, method: str) -> None:
        pods = self._ctx.candidate_cache.get_counted_pods(node.name)
        for workload, own in batch_limits.group_ready(self._ctx.view, pods).items():
            self._queues[workload] = self._extend(workload, node, method, own)

    def _extend(self, workload: Workload, node: Node, method: str, pods: list[Pod]) -> _Queue:
        queue = self._queues.get(workload, _Queue())
        left_s = get_time_to_wait_s(self._ctx.view, self._ctx.moment, node, method, pods[0])
        return _Queue(queue.pods + len(pods), min(queue.left_s, left_s))

    def _find_long_queues(self, candidate: Candidate) -> Iterator[tuple[Limit, Pod]]:
        view = self._ctx.view
        # Under a pace, a node that is left out waits for a whole interval.
        is_paced = bool(pace.get_interval_s(candidate.node_pool, self._budget_reason))
        for workload, pods in batch_limits.group_ready(view, candidate.pods).items():
            starting = self._count_starting(workload, pods[0])
            ahead = starting + self._queues.get(workload, _Queue()).pods
            total = ahead + len(pods)
            limit = self._get_limit(workload, pods[0], starting) if ahead else None
            if limit is None or total <= limit.pods:
                continue
            queue = self._extend(workload, candidate.node, self._method, pods)
            # Drains take their turns in any order, so the earliest deadline applies to all of
            # them. One more batch is the margin for slow starts.
            needed_s = estimate_last_eviction_s(view, limit, pods[0], total) + limit.batch_s
            turn_s = ahead // limit.pods * limit.cap_stop(USUAL_STOP_S).batch_s
            is_long = needed_s > queue.left_s or (turn_s > SOON_S and not is_paced)
            if is_long and not self._is_deleted_within(candidate.node, turn_s + SOON_S):
                yield limit, pods[0]

    def _get_command(self, workload: Workload, pod: Pod) -> Disruption | None:
        """Return a command whose moved pods of this workload may not be available yet."""
        for command in filter(None, map(self._commands_by_owner.get, workload.controller_uids)):
            if command.is_running:
                return command
            min_ready_s = self._get_min_ready_s(pod)
            if min_ready_s and self._ctx.moment.is_recent(command.ended_at, min_ready_s):
                return command
        return None

    def _get_min_ready_s(self, pod: Pod) -> int:
        floor = get_floor(self._ctx.view, pod)
        return floor.min_ready_s if floor else 0

    def _count_starting(self, workload: Workload, pod: Pod) -> int:
        """Count the pods that earlier commands have moved, and that are not available yet."""
        if self._get_command(workload, pod) is None:
            return 0
        min_ready_s = self._get_min_ready_s(pod)
        found = availability.measure(self._ctx.view, workload, min_ready_s, self._ctx.moment)
        states = (ReplicaState.STARTING, ReplicaState.NEWLY_READY, ReplicaState.REGISTERING)
        return sum(found.counts[state] for state in states)

    def _get_limit(self, workload: Workload, pod: Pod, starting: int) -> Limit | None:
        if workload not in self._limits:
            self._limits[workload] = find_queue_limit(self._ctx.view, pod, starting)
        return self._limits[workload]

    def _is_deleted_within(self, node: Node, length_s: float) -> bool:
        """A node that Karpenter is about to delete needs its replacement, whatever the queue."""
        if not get_mode(self._ctx.view.identity).expires_before_karpenter:
            return False
        expires_at = forced_drain.get_expiry_time(self._ctx.view, node)
        return expires_at is not None and expires_at <= self._ctx.moment.plus(length_s)


def find_queue_limit(view: View, pod: Pod, starting: int = 0) -> Limit | None:
    """Like ``batch_limits.find_limit``, but also for an owner that only keeps its last pod."""
    if limit := batch_limits.find_limit(view, pod, starting):
        return limit
    floor = get_floor(view, pod)
    if floor is None or floor.replicas or pod_groups.get_gang(view, pod):
        return None
    spare = floor.workload.count_serving(view) + starting - floor.pods
    return batch_limits.build_limit(view, pod, floor.workload, spare) if spare > 0 else None


def is_slow_workload(view: View, pod: Pod) -> bool:
    """Return whether a node with all of the workload's pods would drain for long, or too long."""
    workload = get_workload(view, pod)
    node = view.node(pod.node_name)
    if workload is None or node is None:
        return False
    serving = workload.count_serving(view)
    replicas = max(workload.replicas or 0, serving)
    limit = find_queue_limit(view, pod, starting=replicas - serving)
    if limit is None or replicas <= limit.pods:
        return False
    if limit.cap_stop(USUAL_STOP_S).estimate_moves_s(replicas) > SLOW_WORKLOAD_S:
        return True
    if (period_s := forced_drain.get_grace_period_s(view, node)) is None:
        return False
    needed_s = estimate_last_eviction_s(view, limit, pod, replicas)
    return needed_s + _get_reserve_s(pod, period_s) > period_s


def estimate_last_eviction_s(view: View, limit: Limit, pod: Pod, count: int) -> float:
    """Estimate how long the last of ``count`` pods like this one may stay on its draining node."""
    length_s = view.settings.load_balancer_wait_s + limit.without_surges().estimate_moves_s(count)
    # Only a pod that surges waits for its own successor.
    return length_s if surge_eligibility.will_surge(view, pod) else length_s - limit.batch_s


def get_time_to_wait_s(view: View, moment: Moment, node: Node, method: str, pod: Pod) -> float:
    """Return how long the node's deadline lets the pod wait, if its drain runs or begins now."""
    period_s = forced_drain.get_grace_period_s(view, node)
    if period_s is None or method not in FORCING_METHODS:
        return inf
    left_s: float = period_s
    if ends_at := forced_drain.get_deadline(view, node).at:
        left_s = (ends_at - moment.wall).total_seconds()
    elif method == Method.EXPIRATION and (expires_at := forced_drain.get_expiry_time(view, node)):
        left_s += max((expires_at - moment.wall).total_seconds(), 0)
    return left_s - _get_reserve_s(pod, period_s)


def _get_reserve_s(pod: Pod, period_s: int) -> float:
    """Return how long before the node's deadline the pod stops waiting."""
    return min(pod.grace_s, period_s * forced_drain.MAX_GRACE_SHARE) + reclaim.MARGIN_S
