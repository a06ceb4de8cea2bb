"""The table that decides on every pod of every drain, and on which nodes can be chosen for one.

A workload's *floor* is the number of pods that its own rolling update keeps available. A pod's
*successor* is the pod that replaces it. In a *surge*, the pod is *released* from its ReplicaSet and
keeps running, so that its successor starts first.

The first row of ``decide`` that matches decides. ``PodFacts`` defines each fact, and computes it
when a row reads it.
"""

from enum import Enum, StrEnum, auto
from typing import NamedTuple

from unmoor.drain.facts.floor import FloorKind
from unmoor.drain.facts.pod_facts import PodFacts


class Row(StrEnum):
    """The rows in their order. Events and ``unmoor explain`` show these names."""

    OVERDUE = "Overdue"
    POSTPONED = "Postponed"
    UNPROTECTED = "Unprotected"
    HARD_END = "HardEnd"
    SURGE_UNDONE = "SurgeUndone"
    DELAYED = "Delayed"
    SURGE = "Surge"
    LEAVES_LAST = "LeavesLast"
    SPARE = "Spare"
    PINNED = "Pinned"
    NO_ROOM = "NoRoom"
    IN_THE_WAY = "InTheWay"
    NEEDED = "Needed"


class MoveAction(Enum):
    """What happens to a pod now."""

    DELETE = auto()
    """It is deleted despite its PDBs."""
    EVICT = auto()
    """Its eviction is requested or admitted. The Eviction API still enforces its PDBs."""
    SURGE = auto()
    """It is released as soon as its Deployment's ``maxSurge`` allows that."""
    UNDO_SURGE = auto()
    """Its ReplicaSet gets it back, and the table then decides on it again."""
    WAIT = auto()
    KEEP = auto()
    """It waits, and keeps its node: the node is not chosen, or a command cancels its drain."""


class Ruling(NamedTuple):
    """The row that matches, and its action."""

    row: Row
    action: MoveAction


def decide(facts: PodFacts) -> Ruling:
    if facts.given.is_overdue:
        return Ruling(Row.OVERDUE, MoveAction.DELETE)
    if _is_postponed(facts):
        return Ruling(Row.POSTPONED, MoveAction.WAIT)
    if not (facts.drain_keeps_floors and facts.serves):
        return _evict(Row.UNPROTECTED, facts)
    if facts.is_hard_end_near:
        return _evict(Row.HARD_END, facts)
    if facts.must_undo_surge:
        return Ruling(Row.SURGE_UNDONE, MoveAction.UNDO_SURGE)
    if facts.has_drain_begun and _is_delayed(facts):
        return Ruling(Row.DELAYED, MoveAction.WAIT)
    if _can_surge(facts):
        return Ruling(Row.SURGE, MoveAction.SURGE)
    if _leaves_last(facts) and find_earlier_pod(facts):
        return Ruling(Row.LEAVES_LAST, MoveAction.WAIT)
    if can_be_spared(facts):
        return _evict(Row.SPARE, facts)
    # The next three rows may take a workload below its floor.
    if _may_await_node(facts) and facts.is_pinned and _is_stuck(facts):
        return _evict(Row.PINNED, facts)
    if _may_await_node(facts) and _lacks_only_room(facts) and _has_waited_for_room(facts):
        return _evict(Row.NO_ROOM, facts)
    if has_wait_expired(facts) and _may_be_in_the_way(facts):
        return _evict(Row.IN_THE_WAY, facts)
    return Ruling(Row.NEEDED, MoveAction.KEEP if _keeps_node(facts) else MoveAction.WAIT)


def choose_floor(facts: PodFacts) -> FloorKind:
    """Return the floor that ``floor_holds`` checks. It is lower if the spec allows no better."""
    if facts.is_leaving_together or (facts.is_alone and not facts.should_surge):
        return FloorKind.NONE
    if facts.is_one_gang or facts.keeps_returning:
        return FloorKind.LAST_POD
    if not facts.is_released and (facts.keeps_crashing or not facts.should_surge):
        return FloorKind.ONE_POD_AWAY
    return FloorKind.FULL


def _evict(row: Row, facts: PodFacts) -> Ruling:
    awaits_pdb = facts.given.awaits_pdb_turn or facts.given.is_refused_by_pdb
    return Ruling(row, MoveAction.WAIT if awaits_pdb else MoveAction.EVICT)


def _is_postponed(facts: PodFacts) -> bool:
    given = facts.given
    is_held = given.has_do_not_disrupt or given.has_running_work or given.is_outside_window
    return is_held or given.awaits_earlier_pods or given.would_return


def _is_delayed(facts: PodFacts) -> bool:
    """Return whether something must happen first. Only the rows above end such a wait."""
    if facts.should_surge and not facts.surge_has_failed and _is_surge_delayed(facts):
        return True
    if facts.is_released or facts.is_leaving_together or would_not_come_back(facts):
        return False
    return (
        facts.shares_volume_under_pdb
        or facts.awaits_update_step
        or facts.awaits_other_surges
        or facts.awaits_quota
        or facts.awaits_turn_to_go_down
        or facts.surge_awaits_admission
        or facts.awaits_released_siblings
    )


def _is_surge_delayed(facts: PodFacts) -> bool:
    return (
        facts.surge_awaits_controllers
        or facts.surge_awaits_halt
        or facts.surge_awaits_rollout
        or facts.surge_awaits_pdb
        or facts.surge_awaits_quota
        or facts.surge_awaits_spread_mark
        or facts.surge_awaits_scale_up
    )


def would_not_come_back(facts: PodFacts) -> bool:
    """Return whether its successor is expected to fail. It then stays even above the floor."""
    if facts.surge_has_failed or facts.given.earlier_failure or facts.would_leave_shared_volume:
        return True
    return facts.successor_would_fail and not _tries_successor(facts)


def _tries_successor(facts: PodFacts) -> bool:
    """The pod keeps running, so other pods' failures only keep consolidation from its node."""
    if facts.is_for_saving and not facts.has_drain_begun:
        return False
    return facts.should_surge or facts.may_surge_instead


def _can_surge(facts: PodFacts) -> bool:
    if facts.is_released or would_not_come_back(facts):
        return False
    return not facts.surge_awaits_other_drain if facts.should_surge else facts.may_surge_instead


def _leaves_last(facts: PodFacts) -> bool:
    """Return whether its workload is below its floor from its eviction until the node returns."""
    if not (facts.node_may_return and facts.has_drain_begun):
        return False
    if facts.is_pinned:
        return facts.is_last_pod or not facts.floor_holds
    return facts.allows_pending and facts.is_single_replica and facts.successor_lacks_room


def find_earlier_pod(facts: PodFacts) -> PodFacts | None:
    """Return a pod of the node that is being refused, and must go before one that leaves last."""
    for other in facts.refused_neighbours:
        if other.is_held_by_pdb:
            return other
        if other.is_pinned or _leaves_last(other):
            continue
        waits_for_pod = facts.pod in other.awaited_surges or other.awaits_quota
        if not waits_for_pod and decide(other).action is not MoveAction.EVICT:
            return other
    return None


def can_be_spared(facts: PodFacts) -> bool:
    if would_not_come_back(facts) or facts.successor_would_fail:
        return False
    if facts.should_surge:
        return facts.is_released and (facts.is_replaced or facts.is_spare_during_surge)
    return facts.floor_holds and not facts.partner_lacks_pod


def _is_stuck(facts: PodFacts) -> bool:
    """Return whether no PDB blocks the pod, and it has no surge that is worth waiting for."""
    if facts.is_held_by_pdb:
        return False
    is_surging = facts.is_released and facts.should_surge and not facts.surge_has_failed
    return not is_surging or (facts.has_patience_ended and not facts.may_halt_rollout)


def _may_await_node(facts: PodFacts) -> bool:
    """Return whether the workload can be one pod short until the drained node returns."""
    return facts.node_may_return and facts.are_other_pods_available and not facts.is_held_by_pdb


def _lacks_only_room(facts: PodFacts) -> bool:
    if facts.successor_cannot_start or not facts.successor_lacks_room:
        return False
    if facts.is_single_replica:
        return facts.allows_pending
    return not (facts.is_last_pod or facts.costs_majority)


def _has_waited_for_room(facts: PodFacts) -> bool:
    may_go_early = facts.keeps_most_pods or facts.is_single_replica
    is_early = may_go_early and facts.is_room_ruled_out and not facts.may_halt_rollout
    return is_early or (facts.has_patience_ended and _is_stuck(facts))


def has_wait_expired(facts: PodFacts) -> bool:
    return _is_stuck(facts) and (facts.has_patience_ended or facts.has_long_unavailable_pod)


def _may_be_in_the_way(facts: PodFacts) -> bool:
    """Return whether the pod, as the holder of a lock, may be all that keeps a new one unready."""
    if facts.is_new_node_in_doubt and not facts.given.may_be_canary:
        return False
    if facts.successor_cannot_start or facts.successor_is_not_created:
        return False
    if facts.partner_lacks_room or facts.has_invalid_annotation:
        return False
    return not (facts.is_below_floor_already or is_outage_unaccepted(facts))


def is_outage_unaccepted(facts: PodFacts) -> bool:
    """Return whether the workload would have an outage that its owner has not accepted."""
    if facts.is_single_replica:
        may_hold_lock = facts.update_may_take_it_down and facts.successor_runs_unready
        return not (facts.is_best_effort or facts.has_no_floor or may_hold_lock)
    return facts.is_last_pod or facts.costs_majority


def _keeps_node(facts: PodFacts) -> bool:
    """Return whether the wait is not expected to end, and the node can still stay."""
    if not facts.has_drain_begun:
        is_lasting = would_not_come_back(facts) or not facts.will_wait_end
    elif facts.surge_has_failed or (facts.is_released and facts.should_surge):
        is_lasting = facts.surge_has_failed
    else:
        can_stay = would_not_come_back(facts) or not facts.is_node_deleted
        is_lasting = facts.has_move_timed_out and can_stay and not facts.may_halt_rollout
    return is_lasting and not facts.is_node_about_to_expire
