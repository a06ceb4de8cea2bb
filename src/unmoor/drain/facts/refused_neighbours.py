"""Finds the other pods of a node whose evictions its client is still trying."""

from collections.abc import Iterator

from unmoor.drain.context import MoveContext
from unmoor.drain.facts import availability
from unmoor.drain.facts.floor import describe_workload, get_workload_floor
from unmoor.drain.pdbs import pdb_checks
from unmoor.model.core.pod import Pod
from unmoor.model.moment import MINUTE, add_seconds

MAX_LAG_S = 1 * MINUTE
"""A client that asks for all pods at once repeats each request within this time."""


def list_pods(ctx: MoveContext, pod: Pod) -> Iterator[Pod]:
    """A client that evicts one pod at a time never asks for the others while this one waits.

    So only this pod's first attempt waits for pods that have not been refused yet.
    """
    view, asked_at = ctx.view, ctx.get_wait(pod).asked_at
    for other in view.pods_on(pod.node_name):
        if other.is_deleting or other.is_terminal or other.is_daemon_or_static:
            continue
        if describe_workload(view, other) == describe_workload(view, pod) or other in ctx.evicting:
            continue
        is_blocked = pdb_checks.is_eviction_blocked(view, other)
        if availability.is_being_evicted(view, other, ctx.moment) and not is_blocked:
            continue
        # A pod without a floor has no record of requests, and only its PDB can refuse it.
        if get_workload_floor(view, other) is None:
            is_requested = is_blocked
        else:
            last = ctx.get_wait(other).asked_at
            is_requested = not asked_at or bool(last and add_seconds(last, MAX_LAG_S) >= asked_at)
        if is_requested:
            yield other
