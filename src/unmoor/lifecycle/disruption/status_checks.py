"""Polls the cloud's status checks for the pools that repair nodes, and records failures on nodes.

The annotation lets ``plan``, ``explain`` and ``check`` see what the controller sees. It is removed
when the cloud has not answered for a while, since the instance may have recovered.
"""

from collections.abc import Iterator, Mapping
from datetime import datetime
from itertools import islice

from unmoor.model import names
from unmoor.model.cloudprovider.interruption import instance_id
from unmoor.model.kinds import NODE_POOLS, NODES, object_ref
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state import ownership
from unmoor.model.state.modes import get_mode
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.modes import observe_mode, preconditions
from unmoor.policy.repair import node_health
from unmoor.steps.effects import Observe, Patch, Publish
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method

POLL_INTERVAL_S = 60.0
REPORT_INTERVAL_S = 600.0
MAX_FAILING_S = 120.0
"""How long recorded failures are kept while the cloud does not answer."""
MAX_PATCHES_PER_STEP = 500
SUBJECT = "all"


def poll(view: View, key: str, memory: None, moment: Moment) -> Step[None]:
    del key, memory
    can_poll = view.identity.has_status_checks
    if not (can_poll and _list_pools(view)):
        # Nothing would notice the recovery of a node that was marked earlier.
        removals = tuple(islice(_annotate(view, {}, moment), MAX_PATCHES_PER_STEP))
        wake_at = moment.after(POLL_INTERVAL_S if can_poll else REPORT_INTERVAL_S)
        return Step(effects=(*removals, *_report_unread(view)), wake_at=wake_at)
    latest = view.observation(QueryKind.STATUS_CHECKS, SUBJECT)
    if latest is not None and moment.mono < (due_at := latest.retry_at(POLL_INTERVAL_S)):
        return Step(wake_at=due_at)
    return Step(effects=(Observe(kind=QueryKind.STATUS_CHECKS, subject=SUBJECT),))


def record(view: View, key: str, memory: float | None, moment: Moment) -> Step[float]:
    """``memory`` is the monotonic time since which the query has been failing."""
    if (latest := view.observation(QueryKind.STATUS_CHECKS, key)) is None:
        return Step()
    patches = islice(_annotate(view, latest.result or {}, moment), MAX_PATCHES_PER_STEP)
    if latest.problem is None:
        return Step(effects=tuple(patches))
    since = moment.mono if memory is None else memory
    message = f"nodes that fail status checks are not repaired: {latest.problem.message}"
    warnings = (
        Publish(
            regarding=object_ref(pool),
            reason="StatusChecksUnavailable",
            message=message,
            is_warning=True,
        )
        for pool in filter(None, map(view.node_pool, _list_pools(view)))
    )
    is_stale = moment.mono >= since + MAX_FAILING_S
    return Step(effects=(*warnings, *(patches if is_stale else ())), memory=since)


def _report_unread(view: View) -> Iterator[Publish]:
    """Tell the pools with rules that nothing reads the checks, unless Karpenter does."""
    if not get_mode(view.identity).karpenter_reads_status_checks:
        return
    message = (
        "unmoor does not read status checks: Karpenter 1.12 and newer deletes a node that fails "
        "one; with an older Karpenter, set the chart value aws.statusChecks, or use --cloud aws"
    )
    for pool in filter(None, map(view.node_pool, _list_pools(view))):
        yield Publish(regarding=object_ref(pool), reason="StatusChecksNotRead", message=message)


def _list_pools(view: View) -> list[str]:
    return [
        pool.name
        for pool in view.sorted(NODE_POOLS)
        if node_health.is_enabled(pool)
        and not preconditions.check_disruption(view, pool)
        and not observe_mode.get_observe_reason(view, Method.REPAIR, pool)
    ]


def _annotate(view: View, failed: Mapping[str, datetime | None], moment: Moment) -> Iterator[Patch]:
    pools = _list_pools(view)
    for node in view.sorted(NODES):
        instance = instance_id(node.provider_id)
        is_failing = instance in failed and node.node_pool_name in pools
        is_marked = names.STATUS_CHECK_FAILED in node.metadata.annotations
        if not (is_failing or is_marked) or not ownership.is_managed_node(view, node):
            continue
        recorded = node_health.get_status_check_failure(node)
        value = rfc3339(failed[instance] or recorded or moment.wall) if is_failing else None
        if value != node.metadata.annotations.get(names.STATUS_CHECK_FAILED):
            body = {"metadata": {"annotations": {names.STATUS_CHECK_FAILED: value}}}
            cause = "its instance fails a status check" if value else "no status check fails"
            yield Patch(ref=object_ref(node), body=body, cause=cause)
