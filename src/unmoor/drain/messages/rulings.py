"""Gives each ruling of the table its reason, its cause and its remedy."""

from enum import Enum

from unmoor.drain import table
from unmoor.drain.context import Template
from unmoor.drain.evictions import floor_losses
from unmoor.drain.facts import futile_moves, last_replica
from unmoor.drain.facts.floor import Floor, FloorKind, describe_workload, get_workload_floor
from unmoor.drain.facts.pod_facts import PodFacts
from unmoor.drain.messages import floors, remedies
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.pod_move import PodMove
from unmoor.drain.surges import (
    full_quotas,
    surge,
    surge_checks,
    surge_eligibility,
    surge_refusals,
    surge_room,
)
from unmoor.drain.table import MoveAction, Row
from unmoor.drain.workloads import workload_health
from unmoor.drain.workloads.workload_health import StartFailure
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Reason

_BELOW_FLOOR_CAUSES = {
    Row.HARD_END: "the drain's deadline is near",
    Row.PINNED: "it can run only on this node, so waiting cannot help",
    Row.NO_ROOM: "its new pod has no room until the node returns, and its wait has ended",
    Row.IN_THE_WAY: "its wait has ended, and it may be in the way of a new pod",
}


class Obstacle(Enum):
    """What keeps a pod although its patience has ended."""

    HALT = "the pool's rollout is halted"
    CANARY = "the pool's canary has not passed"
    CANNOT_START = "no new pod can be created, or get its image or its configuration"
    BELOW_FLOOR = "the workload is below its floor already"
    MAJORITY = "the workload would lose its majority"
    LAST_POD = "the workload would lose its last pod"
    NEW_NODE = "no pod has become ready on the new pod's node yet"

    @property
    def note(self) -> str:
        return f"no timeout ends this wait, because {self.value}"


def explain(move: PodMove, facts: PodFacts) -> PodMove:
    """The features that postpone a pod or make it overdue report that themselves."""
    match move.row:
        case Row.OVERDUE | Row.POSTPONED | Row.SURGE_UNDONE | Row.SURGE:
            return move
        case Row.DELAYED:
            return _explain_surge_delay(move, facts) or _explain_futile_move(move, facts)
        case Row.LEAVES_LAST:
            return _explain_leaving_last(move, facts)
        case Row.NEEDED:
            move = _explain_need(move, facts)
            move = move._replace(remedy=remedies.find(facts) or move.remedy)
            obstacle = find_obstacle(facts) if table.has_wait_expired(facts) else None
            return move._replace(note=obstacle.note) if obstacle else move
        case _ if move.action is MoveAction.WAIT:
            return _explain_pdb_wait(move, facts)
        case _:
            return _explain_eviction(move, facts)


def find_obstacle(facts: PodFacts) -> Obstacle | None:
    """Name the most lasting of the facts that rule out ``Row.IN_THE_WAY``."""
    if facts.template is Template.FAILED:
        return Obstacle.HALT
    if facts.successor_cannot_start or facts.successor_is_not_created:
        return Obstacle.CANNOT_START
    if facts.is_below_floor_already:
        return Obstacle.BELOW_FLOOR
    if table.is_outage_unaccepted(facts):
        is_last = facts.is_single_replica or facts.is_last_pod
        return Obstacle.LAST_POD if is_last else Obstacle.MAJORITY
    if facts.template is Template.UNTESTED:
        return Obstacle.CANARY
    return Obstacle.NEW_NODE if facts.is_new_node_in_doubt else None


def _explain_eviction(move: PodMove, facts: PodFacts) -> PodMove:
    if not facts.drain_keeps_floors or last_replica.was_evicted(facts.view, facts.pod):
        return move
    is_harmless = move.row in {Row.UNPROTECTED, Row.SPARE}
    if is_harmless or (move.row is Row.HARD_END and table.can_be_spared(facts)):
        return _explain_harmless_eviction(move, facts)
    return move if facts.is_held_by_pdb else _explain_loss(move, facts)


def _explain_harmless_eviction(move: PodMove, facts: PodFacts) -> PodMove:
    view, pod = facts.view, facts.pod
    if not facts.should_surge:
        lowered = _find_lowered_floor(facts)
        if obstacle := surge_checks.find_reported_obstacle(facts.ctx, pod):
            move = move._replace(is_below_floor=lowered is not None)
            return move.because(Reason.SURGE_SKIPPED, obstacle)
        return _explain_lowered_floor(move, facts, lowered) if lowered else move
    if facts.is_released and full_quotas.has_refusal(view, pod) and not facts.floor_holds:
        cause = f"a quota refuses a pod that {describe_workload(view, pod)} needs for its floor"
        move = move._replace(is_warning=True, is_below_floor=True)
        return move.because(Reason.EVICTION_NOT_HELD, f"evicting pod {_name(pod)}, since {cause}")
    if facts.is_released and facts.is_replaced:
        is_needed = surge.get_desired(view, pod) > 0
        state = (
            "is replaced by a ready pod; evicting it" if is_needed else "is not needed; removing it"
        )
        return move.because(Reason.SURGING, f"pod {_name(pod)} {state}")
    if facts.is_released and facts.is_spare_during_surge and facts.floor:
        cause = f"{facts.floor.floor.workload} can now spare pod {_name(pod)}; evicting it"
        return move.because(Reason.SURGING, cause)
    return move


def _find_lowered_floor(facts: PodFacts) -> Floor | None:
    """Return the workload's full floor, if only a lower one can spare the pod."""
    check = facts.comparison if facts.has_drain_begun and facts.serves else None
    if check is None or check.after_evictions >= check.floor.pods or facts.is_held_by_pdb:
        return None
    keeps_all_pods = check.floor.pods >= check.floor.replicas
    is_lowered = table.choose_floor(facts) in {FloorKind.NONE, FloorKind.LAST_POD}
    return check.floor if keeps_all_pods or is_lowered else None


def _explain_lowered_floor(move: PodMove, facts: PodFacts, floor: Floor) -> PodMove:
    pod, workload = facts.pod, floor.workload
    if facts.keeps_returning:
        cause = "its pods keep being scheduled back onto the node"
    elif facts.is_one_gang:
        cause = "its pods form one gang"
    elif refusal := surge_refusals.find_refusal(facts.view, pod):
        cause = f"the pod cannot surge: {refusal}"
    else:
        cause = "its surge is turned off"
    loss = "is down" if facts.is_last_pod else f"is below its floor of {floor.pods}"
    message = f"{workload} {loss} until pod {_name(pod)} is replaced, because {cause}"
    return move.because(Reason.EVICTION_NOT_HELD, message)._replace(
        is_warning=True,
        is_below_floor=not floor_losses.goes_down_in_update(facts.view, pod, workload),
    )


def _explain_loss(move: PodMove, facts: PodFacts) -> PodMove:
    """Report an eviction that may take the workload below its floor."""
    view, pod, check = facts.view, facts.pod, facts.comparison
    cause = _BELOW_FLOOR_CAUSES[move.row]
    if move.row is Row.IN_THE_WAY and (problem := floors.describe_problem(facts.ctx, pod)):
        cause += f" ({problem})"
    move = move._replace(is_below_floor=check is not None and check.after_evictions < check.needed)
    if pod.is_released or surge_eligibility.will_surge(view, pod):
        return move.because(Reason.SURGE_SKIPPED, cause)
    if not move.is_below_floor:
        lowered = _find_lowered_floor(facts)
        return _explain_lowered_floor(move, facts, lowered) if lowered else move
    reason = Reason.LAST_REPLICA_TIMEOUT if facts.is_last_pod else Reason.MAX_UNAVAILABLE
    message = (
        f"evicting pod {_name(pod)} although {describe_workload(view, pod)} cannot spare it, "
        f"because {cause}"
    )
    return move.because(reason, message)._replace(is_warning=True)


def _explain_leaving_last(move: PodMove, facts: PodFacts) -> PodMove:
    earlier = table.find_earlier_pod(facts)
    assert earlier is not None
    cause = (
        f"pod {_name(facts.pod)} cannot run elsewhere until the node returns, so it leaves after "
        f"pod {_name(earlier.pod)}, which cannot go yet"
    )
    return move.because(Reason.EVICTION_HELD, cause)


def _explain_pdb_wait(move: PodMove, facts: PodFacts) -> PodMove:
    if facts.given.awaits_pdb_turn:
        cause = f"pod {_name(facts.pod)} waits until the other pods of its PDB have moved"
        return move.because(Reason.PDB_BLOCKED, cause)
    return move.because(Reason.PDB_BLOCKED, _describe_pdb_block(facts.view, facts.pod))


def _describe_pdb_block(view: View, pod: Pod) -> str:
    return pdb_checks.describe_pdb_block(view, pod, pdb_checks.get_pdbs(view, pod))


def _explain_surge_delay(move: PodMove, facts: PodFacts) -> PodMove | None:
    view, pod = facts.view, facts.pod
    if not facts.should_surge:
        return None
    if facts.surge_awaits_controllers:
        return move
    if facts.surge_awaits_halt:
        return move.because(Reason.SURGING, surge.describe_wait(pod))
    if facts.surge_awaits_rollout:
        cause = f"pod {_name(pod)} keeps running while its Deployment is rolling out"
        return move.because(Reason.SURGING, cause)
    if facts.is_released and (pdb := surge_eligibility.find_forbidding_pdb(view, pod)):
        # The surge could not be undone, and its extra pod would make the Eviction API agree.
        cause = f"PDB {'/'.join(pdb.key)} forbids the eviction of pod {_name(pod)}"
        return move.because(Reason.PDB_BLOCKED, cause, "let it allow a disruption")
    if facts.surge_awaits_pdb:
        return move.because(Reason.PDB_BLOCKED, _describe_pdb_block(view, pod))
    if facts.surge_awaits_quota:
        cause = (
            f"pod {_name(pod)} waits to surge, because an evicted pod's successor needs the quota"
        )
        return move.because(Reason.SURGING, cause)
    if facts.surge_awaits_scale_up:
        cause = f"pod {_name(pod)} keeps running until its workload's other new pods are ready"
        return move.because(Reason.MAX_UNAVAILABLE, cause)
    return move if facts.surge_awaits_spread_mark else None


def _explain_futile_move(move: PodMove, facts: PodFacts) -> PodMove:
    ctx, view, pod = facts.ctx, facts.view, facts.pod
    floor, running = get_workload_floor(view, pod), f"pod {_name(pod)} keeps running"
    if floor and (claim := futile_moves.find_shared_claim(ctx, pod)):
        serving, pdb = floor.workload.count_serving(view), pdb_checks.get_pdbs(view, pod)[0]
        cause = (
            f"{running}, because the {serving} pods of {floor.workload} share the ReadWriteOnce "
            f"claim {claim}, and must move together"
        )
        remedy = f"let PDB {'/'.join(pdb.key)} allow {serving} disruptions"
        return move.because(Reason.PDB_BLOCKED, cause, remedy)
    if floor and facts.awaits_update_step:
        cause = f"pod {_name(pod)} waits for the next step of the update of {floor.workload}"
        return move.because(Reason.MAX_UNAVAILABLE, cause)
    if awaited := facts.awaited_surges:
        cause = f"{running} until the surge of pod {_name(awaited[0])} has succeeded"
        return move.because(Reason.SURGING, cause)._replace(awaited=awaited)
    if first := futile_moves.find_uncreated_surge(ctx, pod):
        cause = (
            f"{running} until the replacement of pod {_name(first)} has been created, since both "
            "may need the same quota"
        )
        return move.because(Reason.SURGING, cause)
    if first := futile_moves.find_pod_going_down(ctx, pod):
        cause = f"{running} while pod {_name(first)} moves, since it has no room to surge"
        return move.because(Reason.SURGING, cause)
    if facts.surge_awaits_admission and (obstacle := surge_checks.find_reported_obstacle(ctx, pod)):
        cause = f"{running} while its surge is tried again for a minute: {obstacle}"
        return move.because(Reason.SURGING, cause)
    cause = f"pod {_name(pod)} waits for its turn, after the pods that are surging"
    return move.because(Reason.SURGING, cause)


def _explain_need(move: PodMove, facts: PodFacts) -> PodMove:
    if (cause := facts.surge_failure) and not facts.given.earlier_failure:
        if facts.has_drain_begun:
            return move.because(Reason.SURGE_FAILED, cause)
        request = surge_eligibility.decide(facts.view, facts.pod)
        move = move._replace(yields_to_max_wait=request is not None and request.yields_to_max_wait)
        return move.because(
            Reason.SURGE_BLOCKED, surge_eligibility.describe_obstacle(facts.pod, cause)
        )
    if facts.is_released and facts.should_surge:
        return move.because(Reason.SURGING, _describe_running_surge(facts))
    if table.would_not_come_back(facts) or facts.successor_would_fail:
        return _explain_failing_successor(move, facts)
    assert facts.floor is not None
    return floors.explain_wait(move, facts, facts.floor)


def _describe_running_surge(facts: PodFacts) -> str:
    view, pod = facts.view, facts.pod
    cause, new_pods = surge.describe_wait(pod), surge.list_new_pods(view, pod)
    if error := next(filter(None, map(workload_health.get_start_error, new_pods)), None):
        return f"{cause}, but that pod is in {error}"
    if surge_room.lacks_room(view, pod, facts.ctx.moment):
        return f"{cause}, but {surge_room.describe_lack(view, pod)}"
    return cause


def _explain_failing_successor(move: PodMove, facts: PodFacts) -> PodMove:
    """Do not warn about a failure that one retry may fix."""
    successors, pod = facts.ctx.successors, facts.pod
    failure, is_lasting = facts.given.earlier_failure, True
    if facts.would_leave_shared_volume:
        failure = facts.ctx.sharing_volumes[pod.uid]
    elif facts.successor_would_fail:
        failure = successors.get_failure(pod)
        is_lasting = successors.get_failure(pod, only_lasting=True) is not None
    assert failure is not None
    return explain_failure(move, facts.view, pod, failure)._replace(is_warning=is_lasting)


def explain_failure(move: PodMove, view: View, pod: Pod, failure: StartFailure) -> PodMove:
    cause = f"pod {_name(pod)} would not come back after an eviction: {failure.cause}"
    fix = failure.remedy or f"fix {last_replica.get_protected_workload(view, pod)}, scale it down"
    remedy = f"{fix}, or {workload_health.describe_opt_out(pod)}"
    return move.because(Reason.PODS_CANNOT_START, cause, remedy)._replace(is_warning=True)


def _name(pod: Pod) -> str:
    return "/".join(pod.key)
