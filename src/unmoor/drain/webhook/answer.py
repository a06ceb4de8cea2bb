"""Admits or refuses one eviction. The answer is a pure function of the view."""

from enum import StrEnum
from typing import NamedTuple

from unmoor.drain import decision
from unmoor.drain.clients import client_waits, drainers
from unmoor.drain.clients.waits import Waits
from unmoor.drain.context import MoveContext
from unmoor.drain.deadlines import reclaim
from unmoor.drain.facts import load_balancers, voluntary_drain
from unmoor.drain.facts.floor import get_workload_floor
from unmoor.drain.facts.pod_facts import GivenFacts
from unmoor.drain.messages import floors
from unmoor.drain.pdbs.pdb_checks import (
    describe_pdb_block,
    get_pdbs,
    is_blocked_by_pdbs,
    is_eviction_blocked,
)
from unmoor.drain.pod_move import PodMove
from unmoor.drain.surges import surge, surge_eligibility, surge_failure
from unmoor.drain.table import MoveAction
from unmoor.drain.workloads import workload_health
from unmoor.model import kinds
from unmoor.model.core.admission_review import EvictionRequest
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.message import join_clauses
from unmoor.model.moment import add_seconds, rfc3339
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Reason


class Result(StrEnum):
    """What becomes of an eviction from a node that is being drained."""

    ADMITTED = "admitted"
    HELD = "held"
    GAVE_WAY = "gave-way"
    """The workload cannot spare the pod, but the table lets it go."""
    OBSERVED = "observed"
    """It would be held without ``--observe``."""


class Answer(NamedTuple):
    """``waits`` are those of the node's drain after this answer, unless unmoor evicts the pod.

    An admitted eviction has a ``message`` if it takes a single replica down.
    """

    result: Result
    message: str = ""
    waits: Waits | None = None
    row: str = ""


def find_pod(view: View, request: EvictionRequest) -> Pod | None:
    """Return the request's pod, or None if the eviction is admitted whatever its node's state."""
    if request.is_dry_run:
        return None
    pod = view.get(kinds.PODS, request.name, request.namespace)
    if pod is None or request.pod_uid not in {"", pod.uid}:
        return None
    if pod.is_deleting or pod.is_terminal or not workload_health.is_serving(view, pod):
        return None
    return pod if pod.is_released or workload_health.get_workload(view, pod) else None


def answer(ctx: MoveContext, pod: Pod) -> Answer:
    """Decide on the eviction of a pod from a node that has a drainer."""
    view, node = ctx.view, ctx.drain.node
    if _is_own_eviction(view, node, pod) or drainers.is_left_by_command(view, node, pod):
        ctx.drain = ctx.drain._replace(keeps_floors=False)
    move = decision.decide(ctx, pod, GivenFacts(is_refused_by_pdb=_is_refused_by_pdb(ctx, pod)))
    waits = (
        {**ctx.drain.waits, **client_waits.record(ctx, pod, move)}
        if ctx.drain.keeps_floors
        else None
    )
    if move.action is MoveAction.EVICT:
        if move.is_below_floor:
            return Answer(Result.GAVE_WAY, _describe_giving_way(pod, move), waits, move.row)
        outage = move.cause if move.reason is Reason.EVICTION_NOT_HELD else ""
        return Answer(Result.ADMITTED, outage, waits, move.row)
    cause = describe_hold(ctx, pod, move)
    if view.identity.is_observing:
        message = f"without --observe, this eviction would be refused: {cause}"
        return Answer(Result.OBSERVED, message, waits, move.row)
    remedy = describe_remedy(ctx, pod, move, drainers.describe_opt_out(view, node, pod))
    return Answer(Result.HELD, join_clauses(cause, remedy), waits, move.row)


def needs_count(ctx: MoveContext, pod: Pod) -> bool:
    """Return False if the pod may go whatever else is evicted, so that no leader has to decide."""
    view, drain = ctx.view, ctx.drain
    if drain.must_stop_waiting(pod) or drainers.is_left_by_command(view, drain.node, pod):
        return False
    return get_workload_floor(view, pod) is not None or surge_eligibility.is_requested(view, pod)


def _is_own_eviction(view: View, node: Node, pod: Pod) -> bool:
    is_sent = view.observation(QueryKind.EVICTION_IN_FLIGHT, pod.uid) is not None
    return is_sent and voluntary_drain.get_draining_command(view, node) is not None


def _is_refused_by_pdb(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether a PDB would refuse an eviction that was admitted before.

    Each admission takes the workload's spare pod from other drains. It cannot go uncounted, since
    the PDB may allow it at any moment. So the webhook refuses the retries in the PDB's place.
    """
    view, drain = ctx.view, ctx.drain
    if view.identity.is_observing or not drain.keeps_floors or drain.must_stop_waiting(pod):
        return False
    was_admitted = view.observation(QueryKind.ADMITTED_EVICTION, pod.uid) is not None
    return was_admitted and is_eviction_blocked(view, pod)


def describe_hold(ctx: MoveContext, pod: Pod, move: PodMove) -> str:
    """Say why the table holds the pod. A PDB that holds it too is named as well."""
    view, cause = ctx.view, move.cause or surge.describe_wait(pod)
    if move.reason is Reason.SURGING and pod.is_released and surge.is_replaced(view, pod):
        name = "/".join(pod.key)
        cause = f"pod {name} keeps running until its replacement's node is in the load balancer"
    elif move.reason is Reason.SURGE_FAILED:
        cause = f"{surge.describe_wait(pod)}, but {move.cause}"
    elif move.reason is Reason.LAST_REPLICA and load_balancers.is_local_target(view, pod):
        cause += "; that node must also be in the load balancer"
    elif cause == surge.describe_wait(pod) and (problem := floors.describe_problem(ctx, pod)):
        cause += f", but {problem}"
    pdbs = get_pdbs(view, pod)
    if move.reason in decision.REPLICA_REASONS and is_blocked_by_pdbs(pod, pdbs):
        return join_clauses(cause, describe_pdb_block(view, pod, pdbs))
    return join_clauses(cause, move.note)


def describe_remedy(ctx: MoveContext, pod: Pod, move: PodMove, escape: str) -> str:
    """``escape`` is how to accept the downtime. A PDB ignores that, and has its own remedy."""
    view, drain = ctx.view, ctx.drain
    if move.reason is Reason.PDB_BLOCKED:
        return move.remedy
    is_failing = floors.describe_problem(ctx, pod)
    fix = describe_required_change(view, pod, move)
    remedy = fix or ("fix that cause and keep retrying" if is_failing else "keep retrying")
    if not fix and drain.left_s is not None:
        reserved_s = min(pod.grace_s, drain.max_grace_s) + reclaim.MARGIN_S
        end = add_seconds(ctx.moment.wall, drain.left_s - reserved_s)
        remedy += f", until {rfc3339(end)} at most"
    if is_eviction_blocked(view, pod):
        return remedy
    return f"{remedy}, or {escape}"


def describe_required_change(view: View, pod: Pod, move: PodMove) -> str:
    """Return what a user must change for the pod to go, or "" if that is not known."""
    has_failed = move.reason is Reason.SURGE_FAILED or (move.note and pod.is_released)
    return move.remedy or (surge_failure.describe_remedy(view, pod) if has_failed else "")


def _describe_giving_way(pod: Pod, move: PodMove) -> str:
    if move.reason is not Reason.SURGE_SKIPPED:
        return move.cause
    return f"pod {'/'.join(pod.key)} is evicted before its replacement is ready: {move.cause}"
