"""Names the first row of the manual's table that allows an eviction."""

from collections.abc import Sequence
from enum import StrEnum
from math import inf
from typing import NamedTuple

from tests.invariants.ground_truth import InvariantTolerances, get_annotations, name_of, uid_of
from tests.invariants.judge import drainers, floors, workloads
from tests.invariants.judge.drainers import Drain, Drainer
from tests.invariants.judge.facts import EvictionFacts
from tests.invariants.judge.floors import Floor
from tests.invariants.judge.objects import ObjectHistory, get_labels, get_namespace, is_released
from tests.invariants.judge.timeline import Timeline
from unmoor.model import names
from unmoor.model.core.meta import JSON

HARD_END = "its hard end is near"
ROOM_WAIT_S = 45.0
"""The wait for room that cannot come."""


class Row(StrEnum):
    """The rows that evict a pod, by their names in the manual."""

    UNPROTECTED = "Unprotected"
    HARD_END = "HardEnd"
    SPARE = "Spare"
    PINNED = "Pinned"
    NO_ROOM = "NoRoom"
    IN_THE_WAY = "InTheWay"


class Ruling(NamedTuple):
    """``row`` is None if no row allows the eviction. ``available`` pods remain after it.

    ``cause`` is set if the row lets the workload fall below what its rolling update keeps.
    """

    row: Row | None
    cause: str
    available: int
    floor: Floor
    facts: EvictionFacts

    def describe(self) -> str:
        facts = self.facts
        patience = "endless" if facts.patience_s == inf else f"{facts.patience_s:.0f} s"
        return (
            f"no row allows the eviction of {name_of(facts.pod)} from {facts.node_name} by "
            f"{facts.drain.drainer}: {facts.workload.kind} {facts.workload.name} keeps "
            f"{self.available} of {facts.size.replicas} pods, its floor is {self.floor.pods}, and "
            f"its patience is {patience} and has run for at most {facts.waited_s:.0f} s"
        )


class Judge:
    """Give it every write and every request for an eviction, in order and with their times.

    Call ``rule`` and then ``accept`` before ``record`` gets the write that takes the pod away.
    """

    def __init__(self, tolerances: InvariantTolerances, *, has_webhook: bool = False) -> None:
        self.has_webhook = has_webhook
        self.objects = ObjectHistory(tolerances)
        self.timeline = Timeline(self.objects)

    def set_time(self, wall_s: float) -> None:
        self.objects.now_s = wall_s

    def record(self, obj: JSON, *, is_removal: bool = False) -> None:
        self.timeline.record(obj, is_removal=is_removal)

    def record_request(self, namespace: str, name: str) -> None:
        if pod := self.objects.get("Pod", name, namespace):
            self.timeline.record_request(pod)

    def record_manual_drain(self, node_name: str, deadline_s: float | None) -> None:
        """Record the start of ``unmoor drain``, of which the cluster shows only the cordon."""
        past = self.timeline.nodes[node_name]
        past.manual_deadline_s = inf if deadline_s is None else deadline_s
        past.first_request_at = past.last_request_at = self.objects.now_s

    def rule_on_node(self, node: JSON, *, is_removal: bool = False) -> list[Ruling]:
        """Rule on the pods that a write to their node takes below their floor.

        Clients lose them if the node goes, or leaves the load balancer that they depend on.
        """
        pods = [pod for pod, _ in self.timeline.list_lost(node, is_removal=is_removal)]
        rulings = (self.rule(pod, together_with=pods[:index]) for index, pod in enumerate(pods))
        return [r for r in rulings if r and (r.row or r.available < r.floor.pods)]

    def rule(
        self, pod: JSON, together_with: Sequence[JSON] = (), *, is_by_client: bool = False
    ) -> Ruling | None:
        """Return None if the pod has no protection, or nothing drains its node."""
        objects = self.objects
        workload, node = workloads.find_workload(objects, pod), objects.get_node(pod)
        if workload is None or node is None or workloads.is_opted_out(objects, pod, workload):
            return None
        drain = drainers.find_drain(self.timeline, node, has_webhook=self.has_webhook)
        if drain is None and is_released(pod) and not is_by_client:
            # unmoor finishes a surge after cluster-autoscaler has given its node back.
            drain = Drain(Drainer.AUTOSCALER, node, objects.now_s, (), None)
        if drain is None:
            return None
        if not drain.command and drain.drainer is not Drainer.MANUAL and self._skips_webhook(pod):
            return None
        facts = EvictionFacts(self.timeline, pod, workload, drain)
        facts.available -= {*map(uid_of, together_with)}
        floor = floors.get_floor(facts)
        return Ruling(*_find_row(facts, floor), len(facts.available), floor, facts)

    def accept(self, ruling: Ruling) -> None:
        """Record that the pod has gone, so that the next ruling cannot rely on it."""
        facts = ruling.facts
        self.timeline.judged.add(uid_of(facts.pod))
        if ruling.row is Row.NO_ROOM:
            facts.past.restarted_at[facts.node_name] = self.objects.now_s
        if ruling.row is Row.IN_THE_WAY and facts.workload.is_counted:
            facts.past.former_majority, facts.past.vacancies = facts.majority, 0

    def _skips_webhook(self, pod: JSON) -> bool:
        objects = self.objects
        nodes = objects.list_versions(objects.get_node(pod))
        namespaces = objects.list_versions(objects.get("Namespace", get_namespace(pod)))
        marks = (*map(get_annotations, nodes), *map(get_labels, namespaces))
        return any(mark.get(names.WEBHOOK) == names.FALSE for mark in marks)


def _find_row(facts: EvictionFacts, floor: Floor) -> tuple[Row | None, str]:
    cause = floor.cause if floor.pods <= len(facts.available) < facts.size.floor else ""
    if not facts.serves:
        return Row.UNPROTECTED, cause
    if facts.is_replaced or _can_be_spared(facts, floor):
        return Row.SPARE, cause
    if facts.is_hard_end_near:
        return Row.HARD_END, HARD_END
    lacks_only_this_node = facts.drain.may_return and facts.are_other_nodes_available
    if lacks_only_this_node and facts.is_pinned:
        return Row.PINNED, "it can run only on this node"
    if len(facts.available) < max(facts.majority, int(facts.size.replicas > 1)):
        return None, ""
    if lacks_only_this_node and facts.lacks_room and _has_waited_for_room(facts):
        return Row.NO_ROOM, "its successor has no room"
    if _may_be_in_the_way(facts, floor):
        return Row.IN_THE_WAY, "it may be in its successor's way"
    return None, ""


def _has_waited_for_room(facts: EvictionFacts) -> bool:
    is_single = facts.size.replicas == 1
    if is_single and not facts.allows_pending:
        return False
    may_go_early = is_single or 2 * len(facts.available) > facts.size.replicas
    return facts.has_patience_ended or (may_go_early and facts.waited_s >= ROOM_WAIT_S)


def _can_be_spared(facts: EvictionFacts, floor: Floor) -> bool:
    """The Eviction API enforces the PDB."""
    return (
        len(facts.available) >= max(floor.pods, facts.past.former_majority)
        and not floors.takes_revision_down(facts)
        and not floors.is_sibling_moving(facts)
        and not floors.is_surge_requested(facts)
        and not facts.cannot_start
    )


def _may_be_in_the_way(facts: EvictionFacts, floor: Floor) -> bool:
    """The end of a patience lowers the count of an owner that has not replaced its pods."""
    uncounted = facts.past.vacancies if facts.workload.is_counted else 0
    return (
        (facts.has_patience_ended or facts.has_sick_pod)
        and (facts.size.replicas > 1 or facts.is_best_effort or facts.may_hold_lock)
        and len(facts.available) + 1 >= floor.pods - uncounted
        and not facts.cannot_start
        and not facts.is_new_node_in_doubt
    )
