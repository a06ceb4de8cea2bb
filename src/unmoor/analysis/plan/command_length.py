"""Estimates how long a planned command takes, until its pods are available again."""

from collections.abc import Iterator, Sequence
from math import ceil

from unmoor.analysis.plan.projection import Projection
from unmoor.drain.durations import drain_length
from unmoor.drain.durations.drain_length import Assumptions
from unmoor.drain.durations.pod_times import Bound, estimate_stop_s
from unmoor.drain.facts import last_replica
from unmoor.drain.recovery.displaced_pods import list_to_evict
from unmoor.drain.workloads import workload_health
from unmoor.model.config.settings import LAST_REPLICA_WAIT
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.methods.registry import select_methods
from unmoor.policy.schedules.durations import add_launch_s, get_max_stop_s
from unmoor.policy.types import Command
from unmoor.steps.verdict import Method


def estimate_duration_s(
    view: Projection, command: Command, pods: Sequence[Pod], held_s: Sequence[float], bound: Bound
) -> int:
    """``held_s`` are the times for which single pods hold their nodes, such as for a Job."""
    moment, nodes = view.moment, filter(None, (view.node(ref.name) for ref in command.nodes))
    keeps_floors = waits_for_replicas(view, command)
    assumed = Assumptions(bound, get_max_stop_s(view, moment, nodes), keeps_floors=keeps_floors)
    timeouts_s = _list_timeouts_s(view, command, pods, moment) if keeps_floors else ()
    drain_s = max(
        drain_length.estimate(view, pods, assumed).settled_s,
        *held_s,
        *timeouts_s,
        _get_min_drain_s(view),
    )
    return ceil(drain_s + _estimate_preparation_s(view, command, bound))


def _get_min_drain_s(view: View) -> float:
    """Even an empty node waits for the pods that were bound just before its cordon."""
    settings = view.settings
    return (
        settings.load_balancer_wait_s
        + settings.timing.cordon_propagation_delay_s
        + drain_length.NODE_DELETE_S
    )


def _list_timeouts_s(
    view: View, command: Command, pods: Sequence[Pod], moment: Moment
) -> Iterator[float]:
    """Yield the wait of each last replica without a ready sibling, which is assumed to time out."""
    kept = last_replica.predict_kept_pods(view, [ref.name for ref in command.nodes], pods, moment)
    for pod in (pod for pod in pods if pod.uid in kept):
        workload = last_replica.get_protected_workload(view, pod)
        if workload and workload.count_serving(view) == 1:
            start = workload_health.get_start_time(view, pod)
            yield workload_health.get_timeout_s(view, LAST_REPLICA_WAIT, start.limit_s)


def waits_for_replicas(view: View, command: Command) -> bool:
    """A deleted node waits only for PDBs, unless a running command drains it."""
    nodes = filter(None, (view.node(ref.name) for ref in command.nodes))
    return command.method is not Method.TERMINATION or all(node.disruption for node in nodes)


def _estimate_preparation_s(view: View, command: Command, bound: Bound) -> float:
    """Estimate the time for validation, for the launch, and for the pods that make room to stop."""
    specs = select_methods({command.method})
    delay_s = sum(spec.validation_delay_s(view.settings.timing) for spec in specs)
    if command.replacements:
        is_at_once = any(spec.launches_at_once(view) for spec in specs)
        delay_s = add_launch_s(delay_s, is_at_once=is_at_once)
    stop_s = max(
        (estimate_stop_s(pod, bound) for pod in list_to_evict(view, command.partial_drains)),
        default=0,
    )
    return delay_s + stop_s
