"""Holds a node while the user has paused it, its pool or the cluster."""

from collections.abc import Iterator, Sequence
from datetime import datetime

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state import pause
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Ends, Hold, Reason, Scope, describe_until


def check_cluster(ctx: HoldContext) -> Iterator[Hold]:
    if paused := pause.get_cluster_pause(ctx.view, ctx.moment):
        hold = _build(f"the cluster is {paused}", pause.RESUME_ALL, paused.until, Scope.CLUSTER)
        yield replace(hold, evidence={"setting": pause.SETTING, **hold.evidence})


def check_pool(ctx: HoldContext, pool: NodePool, _reason: str = "") -> tuple[Hold, ...]:
    wider = tuple(check_cluster(ctx))
    if (paused := pause.get_annotated_pause(pool, ctx.moment)) is None:
        return wider
    cause = f"{pool.display_name} is {paused}"
    return (_build(cause, pause.describe_resume(pool), paused.until, Scope.POOL, wider),)


def check_node(ctx: HoldContext, candidate: Candidate) -> tuple[Hold, ...]:
    node, pool = candidate.node, candidate.node_pool
    wider = ctx.get_cached((check_pool, pool.name), lambda: check_pool(ctx, pool))
    if (paused := pause.get_annotated_pause(node, ctx.moment)) is None:
        return wider
    remedy = f'remove its annotation "{names.PAUSED}" to resume'
    return (_build(f"node {node.name} is {paused}", remedy, paused.until, Scope.NODE, wider),)


def _build(
    cause: str, remedy: str, until: datetime | None, scope: Scope, wider: Sequence[Hold] = ()
) -> Hold:
    """Only the narrowest pause is reported, but the hold lasts until the ``wider`` one ends too."""
    evidence = {}
    for hold in wider:
        until = until and hold.until and max(until, hold.until)
        evidence = {key: value for key, value in hold.evidence.items() if key != "until"}
    ends = Ends.AT_TIME if until else Ends.BY_USER
    return Hold(
        Reason.PAUSED, cause, remedy, ends, until, evidence | describe_until(until), scope=scope
    )
