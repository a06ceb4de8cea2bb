"""Admits or refuses one eviction. The answer is a pure function of the view."""

from enum import StrEnum
from typing import NamedTuple

from unmoor.model import kinds
from unmoor.model.core.admission_review import EvictionRequest
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import drainers, voluntary_drain
from unmoor.policy.drain.drain import describe_pdb_block, get_pdbs, is_blocked_by_pdbs
from unmoor.policy.pod_moves import decision, late_moves, load_balancers, surge
from unmoor.policy.pod_moves.types import (
    MoveAction,
    MoveContext,
    PodMove,
    VoluntaryDrain,
    WaitTimers,
)
from unmoor.policy.verdict import Reason
from unmoor.policy.webhook import external_drain
from unmoor.policy.webhook.external_drain import DrainRecord
from unmoor.policy.workloads import workload_health

_VPA_USER = "vpa-updater"
_DESCHEDULER_ANNOTATION = ("requested-by", "sigs.k8s.io/descheduler")
_TIMEOUT_REASONS = frozenset({Reason.MAX_UNAVAILABLE, Reason.LAST_REPLICA_TIMEOUT})
"""An eviction with such a reason goes below the floor, because the pod's clock has ended."""


class Result(StrEnum):
    """What becomes of an eviction from a node that is being drained."""

    ADMITTED = "admitted"
    HELD = "held"
    GAVE_WAY = "gave-way"
    """The workload cannot spare the pod, but the wait has ended."""
    OBSERVED = "observed"
    """It would be held without ``--observe``."""


class Answer(NamedTuple):
    """``record`` is that of the node's drain after this answer, unless unmoor evicts the pod.

    ``timers`` are those of a held pod, for the answer to its client's next attempt.
    """

    result: Result
    message: str = ""
    record: DrainRecord | None = None
    timers: WaitTimers = {}


def find_pod(view: View, request: EvictionRequest) -> Pod | None:
    """Return the request's pod, or None if the eviction is admitted whatever its node's state."""
    if request.is_dry_run or _is_rebalancing(request):
        return None
    pod = view.get(kinds.PODS, request.name, request.namespace)
    if pod is None or request.pod_uid not in {"", pod.uid}:
        return None
    if pod.is_deleting or pod.is_terminal or not workload_health.is_serving(view, pod):
        return None
    return pod if pod.is_released or workload_health.get_workload(view, pod) else None


def _is_rebalancing(request: EvictionRequest) -> bool:
    """VPA and the descheduler try other pods, and would never return for a released one."""
    is_descheduler = _DESCHEDULER_ANNOTATION in request.annotations.items()
    return is_descheduler or request.username.endswith(_VPA_USER)


def answer(view: View, node: Node, pod: Pod, username: str, moment: Moment) -> Answer:
    """Decide on the eviction of a pod from a node that has a drainer."""
    if _is_own_eviction(view, node, pod) or drainers.is_left_by_command(view, node, pod):
        return Answer(Result.ADMITTED)
    record = external_drain.get_record(view, node, moment)
    drain = external_drain.build_drain(view, node, record, moment, username)
    timers = external_drain.get_timers(view, pod, moment)
    # Decide without the deadline, so that an eviction which only the deadline allows is reported.
    ctx = MoveContext(view, drain._replace(left_s=None), moment, timers)
    move = decision.decide(ctx, pod)
    if move.action is MoveAction.EVICT:
        may_refuse = not (view.identity.is_observing or drain.must_stop_waiting(pod))
        if may_refuse and (block := _find_repeated_pdb_block(view, pod)):
            # The PDB holds the pod, so the webhook's own wait does not begin.
            return Answer(Result.HELD, block, record)
        if move.reason in _TIMEOUT_REASONS:
            return Answer(Result.GAVE_WAY, move.message, record)
        return Answer(Result.ADMITTED, record=record)
    if drain.must_stop_waiting(pod):
        return Answer(Result.GAVE_WAY, _describe_giving_way(view, node, pod, username), record)
    cause = _describe_move(view, pod, move)
    if view.identity.is_observing:
        return Answer(
            Result.OBSERVED, f"without --observe, this eviction would be refused: {cause}", record
        )
    message = f"{cause}; {_describe_remedy(view, drain, pod, username)}"
    return Answer(Result.HELD, message, record._replace(since=drain.started), ctx.timers)


def has_given_way(view: View, node: Node, pod: Pod, username: str, moment: Moment) -> bool:
    """Return whether the table admits the eviction. A replica can tell that without a leader."""
    record = external_drain.read_stored(node, moment) or DrainRecord(())
    drain = external_drain.build_drain(view, node, record, moment, username)
    return drain.must_stop_waiting(pod) or drainers.is_left_by_command(view, node, pod)


def _is_own_eviction(view: View, node: Node, pod: Pod) -> bool:
    is_sent = view.observation(QueryKind.EVICTION_IN_FLIGHT, pod.uid) is not None
    return is_sent and voluntary_drain.get_draining_command(view, node) is not None


def _find_repeated_pdb_block(view: View, pod: Pod) -> str:
    """Return why a PDB would refuse an eviction that was admitted before, or "".

    Each admission takes the workload's spare pod from other drains. It cannot go uncounted, since
    the PDB may allow it at any moment. So the webhook refuses the retries in the PDB's place.
    """
    if view.observation(QueryKind.ADMITTED_EVICTION, pod.uid) is None:
        return ""
    pdbs = get_pdbs(view, pod)
    return describe_pdb_block(view, pod, pdbs) if is_blocked_by_pdbs(pod, pdbs) else ""


def _describe_move(view: View, pod: Pod, move: PodMove) -> str:
    """Reword the messages of unmoor's own drains, whose timeouts and remedies may not apply."""
    name = "/".join(pod.key)
    if move.reason is Reason.SURGING and pod.is_released and surge.is_replaced(view, pod):
        return f"pod {name} keeps running until its replacement's node is in the load balancer"
    if move.reason is Reason.LAST_REPLICA:
        workload = late_moves.describe_workload(view, pod)
        is_target = load_balancers.is_local_target(view, pod)
        goal = "is ready on a node that is in the load balancer" if is_target else "is ready"
        return f"pod {name} keeps running until another replica of {workload} {goal}"
    if move.reason is Reason.SURGE_FAILED:
        return f"{surge.describe_wait(pod)}, but {move.cause}"
    return move.message or surge.describe_wait(pod)


def _describe_remedy(view: View, drain: VoluntaryDrain, pod: Pod, username: str) -> str:
    end = external_drain.get_end(view, drain, pod, username)
    wait = f"keep retrying, until {rfc3339(end)} at most" if end else "keep retrying"
    return f"{wait}, or {drainers.describe_opt_out(drain.node)}"


def _describe_giving_way(view: View, node: Node, pod: Pod, username: str) -> str:
    drainer = drainers.find_drainer_for_user(view, node, username) or drainers.Drainer.CORDON
    return (
        f"pod {'/'.join(pod.key)} is evicted although {late_moves.describe_workload(view, pod)} "
        f"cannot spare it, because node {node.name} is drained {drainer.value}, and its wait "
        "has ended"
    )
