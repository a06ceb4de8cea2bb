"""Follows the pods whose eviction other clients request, until they have left their nodes.

Each of them then gets the record of a move, and each workload that kept its floor counts as a
prevented outage. Only the leader sees the requests, so only it reports those. An eviction that
bypassed the webhook is reported even while no replica leads.
"""

from collections.abc import Callable
from typing import Any

from unmoor.drain.clients import drainers
from unmoor.drain.surges import surge
from unmoor.drain.webhook import departures, prevented, unchecked_evictions
from unmoor.drain.webhook.answer import Answer, Result
from unmoor.drain.webhook.departures import EvictionAttempts
from unmoor.drain.webhook.prevented import PreventedOutage
from unmoor.model import kinds
from unmoor.model.core.admission_review import EvictionRequest
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.policy import drains
from unmoor.runtime.leader_election import LeaderElector
from unmoor.runtime.reconcile.loop import ReconcileLoop
from unmoor.steps.step import Step


class DepartureTracker:
    """``report`` receives the steps that have the metrics."""

    def __init__(
        self,
        loop: ReconcileLoop,
        leader: LeaderElector | None,
        report: Callable[[Step[None], Moment], None],
    ) -> None:
        self._loop, self._store, self._leader, self._report = loop, loop.store, leader, report
        self._attempts: dict[str, EvictionAttempts] = {}
        self._outages: dict[str, dict[str, PreventedOutage]] = {}
        """By the names of the node and of the workload."""
        self._store.subscribe(self._on_change)

    def note_request(
        self, request: EvictionRequest, answer: Answer = Answer(Result.ADMITTED)
    ) -> None:
        pod = self._store.get(kinds.PODS, request.name, request.namespace)
        if pod and not (request.is_dry_run or pod.is_deleting) and request.pod_uid in {"", pod.uid}:
            earlier, now = self._attempts.get(pod.uid), self._loop.clock.now()
            self._attempts[pod.uid] = departures.add_attempt(earlier, request, answer, now)

    def note_first_refusal(self, node: Node, pod: Pod, moment: Moment) -> None:
        if outage := prevented.find_outage(
            drains.build_client_context(self._store, node, moment), pod
        ):
            outages, key = self._outages.setdefault(node.name, {}), str(outage.workload)
            outages[key] = outages[key].merge(outage) if key in outages else outage

    def _on_change(self, kind: str, old: Any | None, new: Any | None) -> None:
        if old is None:
            return
        if kind == kinds.PODS.kind and departures.has_left(old, new):
            latest = new if new is not None and new.uid == old.uid else old
            if latest.has_eviction_condition:
                self._report_if_unchecked(old)
            self._record_move(old, is_evicted=latest.has_eviction_condition)
            self._count_outage(old)
        elif kind == kinds.NODES.kind and old.name in self._outages and self._has_ended(new):
            del self._outages[old.name]

    def _report_if_unchecked(self, pod: Pod) -> None:
        """While no replica leads, each of them reports, since none knows of the others."""
        attempts, now = self._attempts.get(pod.uid), self._loop.clock.now()
        if attempts and attempts.was_admitted_by_table(now):
            return
        if self._leader and self._leader.sees_other_leader:
            return
        step = unchecked_evictions.report(self._store, pod)
        if step.verdicts:
            self._loop.interpreter.publish(step.effects)
            self._report(step, now)

    def _record_move(self, pod: Pod, *, is_evicted: bool) -> None:
        store, now = self._store, self._loop.clock.now()
        attempts = self._attempts.pop(pod.uid, None)
        # An observer beside another controller leaves the records to that one.
        is_responsible = store.identity.is_webhook_only or not store.identity.is_observing
        if not (is_responsible and self._loop.may_act()):
            return
        if move := departures.build_departure(store, pod, attempts, now, is_evicted=is_evicted):
            self._loop.interpreter.moves.accept_external(move)

    def _count_outage(self, pod: Pod) -> None:
        outages = self._outages.get(pod.node_name, {})
        for key in [key for key, outage in outages.items() if pod.uid in outage.pods]:
            outage = outages[key] = outages[key].without(self._store, pod)
            if outage.pods:
                continue
            del outages[key]
            node = self._store.node(pod.node_name)
            is_moved = surge.is_released_by_webhook(pod) or not self._has_ended(node)
            if outage.has_kept_floor and is_moved and self._loop.may_act():
                self._report(Step(metrics=(outage.to_sample(),)), self._loop.clock.now())

    def _has_ended(self, node: Node | None) -> bool:
        """cluster-autoscaler removes its taint between attempts, while the surges go on."""
        if node is None:
            return True
        if node.is_cordoned_or_tainted or drainers.find_drainer(self._store, node):
            return False
        return not any(surge.outlasts_drain(self._store, p) for p in self._store.pods_on(node.name))
