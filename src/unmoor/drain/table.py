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
    if can_be_spared(facts):
        return _evict(Row.SPARE, facts)
    # The next three rows may take a workload below its floor.
    if _may_await_node(facts) and facts.is_pinned:
        return _evict(Row.PINNED, facts)
    if _may_await_node(facts) and facts.has_patience_ended and _lacks_only_room(facts):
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
        or facts.awaits_released_siblings
    )


def _is_surge_delayed(facts: PodFacts) -> bool:
    return (
        facts.surge_awaits_controllers
        or facts.surge_awaits_halt
        or facts.surge_awaits_rollout
        or facts.surge_awaits_pdb
        or facts.surge_awaits_spread_mark
    )


def would_not_come_back(facts: PodFacts) -> bool:
    """Return whether its successor is expected to fail. It then stays even above the floor."""
    if facts.surge_has_failed or facts.given.earlier_failure or facts.would_leave_shared_volume:
        return True
    return facts.successor_would_fail and not facts.surge_tries_successor


def _can_surge(facts: PodFacts) -> bool:
    if facts.is_released or would_not_come_back(facts):
        return False
    return not facts.surge_awaits_other_drain if facts.should_surge else facts.may_surge_for_speed


def can_be_spared(facts: PodFacts) -> bool:
    if would_not_come_back(facts):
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
    return facts.node_may_return and _is_stuck(facts) and facts.are_other_pods_available


def _lacks_only_room(facts: PodFacts) -> bool:
    if facts.successor_cannot_start or not facts.successor_lacks_room:
        return False
    return facts.is_single_replica or not (facts.is_last_pod or facts.costs_majority)


def has_wait_expired(facts: PodFacts) -> bool:
    return _is_stuck(facts) and (facts.has_patience_ended or facts.has_long_unavailable_pod)


def _may_be_in_the_way(facts: PodFacts) -> bool:
    """Return whether the pod, as the holder of a lock, may be all that keeps a new one unready."""
    if facts.is_new_node_in_doubt and not facts.given.may_be_canary:
        return False
    cannot_start = facts.successor_cannot_start or facts.successor_is_not_created
    return not (cannot_start or facts.is_below_floor_already or is_outage_unaccepted(facts))


def is_outage_unaccepted(facts: PodFacts) -> bool:
    """Return whether the workload would have an outage that its owner has not accepted."""
    if facts.is_single_replica:
        return not (facts.is_best_effort or facts.has_no_floor)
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
