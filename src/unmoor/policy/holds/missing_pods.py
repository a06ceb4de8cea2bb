"""Holds further evictions while the pods that a running command has evicted have no successor.

The cause is not known yet, and may be a webhook or a lack of room that the next pods would meet
too. So one such workload holds the pools of its command, and several hold every pool. Once the
command has ended, the workload holds only its own nodes; see ``replicas``.
"""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain.recovery import workload_recovery
from unmoor.model.disruption import Disruption, MovedOwner
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.policy.holds import other_commands
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Hold, Scope


class _Missing(NamedTuple):
    command: Disruption
    owner: MovedOwner
    cause: str


def check_cluster(ctx: HoldContext) -> Iterator[Hold]:
    missing = _list_missing(ctx)
    if workload_recovery.are_several(ctx.view, (found.owner for found in missing)):
        yield _build(missing[0], Scope.CLUSTER)


def check_pool(ctx: HoldContext, pool: NodePool, _reason: str = "") -> list[Hold]:
    # A command that does not record its pools may belong to any.
    own = [m for m in _list_missing(ctx) if pool.name in (m.command.spec.node_pools or [pool.name])]
    return [*check_cluster(ctx)] or [_build(found, Scope.POOL) for found in own[:1]]


def check_node(ctx: HoldContext, candidate: Candidate) -> list[Hold]:
    if not candidate.pods:
        return []
    pool = candidate.node_pool
    return ctx.get_cached((check_pool, pool.name), lambda: check_pool(ctx, pool))


def _list_missing(ctx: HoldContext) -> list[_Missing]:
    return ctx.get_cached(_Missing, lambda: [*_find_missing(ctx)])


def _find_missing(ctx: HoldContext) -> Iterator[_Missing]:
    view = ctx.view
    for command in (c for c in ctx.state.other_commands if c.is_evicting and not c.stall):
        for workload in workload_recovery.find_unrecovered(view, command.moved, command.created_at):
            owner, pod = workload.owner, workload.unschedulable_pod
            if workload.ready + workload_recovery.count_released(view, owner) >= workload.desired:
                continue
            # The validation of a command keeps room for a pod that is only unschedulable.
            if pod and ctx.command is None:
                yield _Missing(command, owner, f"has moved pod {pod}, which is unschedulable")
            elif workload_recovery.lacks_pods(view, workload):
                name = f"{owner.kind} {owner.namespace}/{owner.name}"
                yield _Missing(
                    command, owner, f"has evicted pods that {name} has not created again"
                )


def _build(missing: _Missing, scope: Scope) -> Hold:
    cause = f"disruption {missing.command.name} {missing.cause}"
    return replace(other_commands.build_hold(missing.command, cause), scope=scope, may_wait=True)
