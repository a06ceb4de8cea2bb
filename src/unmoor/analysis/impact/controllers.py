"""Simulates the controllers, the scheduler and the kubelets while some pods are drained.

It keeps in the projection what the table and the Eviction API read: the old and the new pods, and
the status of their PDBs and ReplicaSets.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from heapq import heappop, heappush
from itertools import count
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from unmoor.analysis.impact import timing
from unmoor.analysis.impact.placement import Placement, Room
from unmoor.analysis.impact.projection import DrainProjection
from unmoor.analysis.impact.schema import Scope
from unmoor.drain.clients.drainers import Drainer
from unmoor.drain.facts.successor import Successors
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import surge, surge_patches, surge_room
from unmoor.drain.workloads import workload_health
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds, names
from unmoor.model.core.meta import OwnerReference, TimedCondition, with_meta
from unmoor.model.core.node import Node, NodeSpec
from unmoor.model.core.pod import Pod, PodStatus
from unmoor.model.core.workload import Deployment, ReplicaSet, StatefulSet
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Patch
from unmoor.steps.verdict import Method

_STAND_INS = {Room.EXISTING_NODE: "(another node)", Room.NEW_NODE: "(a new node)"}
"""For the table, it matters only whether a successor's node is new."""


class DrainScenario(NamedTuple):
    """What the drains of one node's pods have in common. ``source`` is the cluster as it is."""

    view: DrainProjection
    source: View
    moment: Moment
    successors: Successors
    node: Node
    drainer: Drainer | None
    placements: Mapping[str, Placement]
    launch_s: float
    scope: Scope


def add_stand_in_nodes(scenario: DrainScenario) -> None:
    """Add the nodes on which the successors run. They are in the drained node's zone."""
    node, moment = scenario.node, scenario.moment
    ready_times = {
        Room.EXISTING_NODE: node.ready_changed_at,
        Room.NEW_NODE: moment.plus(scenario.launch_s),
    }
    for room, name in _STAND_INS.items():
        ready = (TimedCondition("Ready", "True", last_transition_time=ready_times[room]),)
        labels = {**node.metadata.labels, names.HOSTNAME: name}
        labels.pop(names.EXCLUDE_FROM_LOAD_BALANCERS, None)
        stand_in = with_meta(Node(), name=name, uid=name, labels=labels)
        scenario.view.write(
            replace(stand_in, spec=NodeSpec(), status=replace(node.status, conditions=ready))
        )
        # The row InTheWay of the table requires a node on which some pod has become ready.
        pod = with_meta(Pod(status=PodStatus("Running", conditions=ready)), name=name, uid=name)
        scenario.view.write(replace(pod, spec=replace(pod.spec, node_name=name)))


class _Move:
    """One of the drained pods, and its successor."""

    def __init__(self, original: Pod, placement: Placement) -> None:
        self.original, self.placement = original, placement
        self.old: Pod | None = original
        self.new: Pod | None = None
        self.is_scheduled = False

    @property
    def is_running(self) -> bool:
        return self.old is not None and not self.old.is_deleting


class Controllers:
    """Reacts to the evictions and surges of some pods of one node."""

    def __init__(self, scenario: DrainScenario, pods: Sequence[Pod]) -> None:
        self._scenario, self._view = scenario, scenario.view
        self._moves = {pod.uid: _Move(pod, scenario.placements[pod.uid]) for pod in pods}
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._order = count()
        self.now_s = 0.0
        self.moment = scenario.moment

    @property
    def next_event_s(self) -> float | None:
        return self._events[0][0] if self._events else None

    def get_old(self, uid: str) -> Pod:
        pod = self._moves[uid].old
        assert pod is not None
        return pod

    def expect_starts(self, pods: Sequence[Pod]) -> None:
        """Let these pods of other nodes become ready if they are starting."""
        source = self._scenario.source
        for pod in pods:
            if pod.node_name and workload_health.is_starting(self._view, pod, self.moment):
                self._after(timing.estimate_start_s(source, pod), partial(self._start, pod))

    def advance(self, until_s: float) -> None:
        while self._events and self._events[0][0] <= until_s:
            at_s, _, event = heappop(self._events)
            self._set_time(at_s)
            event()
            self._sync()
        self._set_time(until_s)

    def evict(self, pod: Pod) -> None:
        move = self._moves[pod.uid]
        gone_by = self.moment.plus(pod.grace_s)
        move.old = with_meta(
            pod, deletion_timestamp=gone_by, deletion_grace_period_seconds=pod.grace_s
        )
        self._change(pod, move.old)
        self._after(
            timing.estimate_stop_s(pod, self._scenario.scope.stop_s), partial(self._remove, move)
        )
        self._sync()

    def release(self, pod: Pod, deployment: Deployment) -> None:
        patch = surge_patches.release(self._view, pod, deployment, Method.EVICTION, self.moment)
        released = self._moves[pod.uid].old = _apply(pod, patch)
        self._change(pod, released)
        self._sync()

    def restore(self, pod: Pod) -> None:
        """Undo a surge. The ReplicaSet adopts the pod, and deletes its successor."""
        move = self._moves[pod.uid]
        is_kept_out = surge_room.is_kept_out(self._view, pod, self.moment)
        restored = _apply(pod, surge_patches.restore(pod, self.moment, is_kept_out=is_kept_out))
        owners = (*move.original.metadata.owner_references, *restored.metadata.owner_references)
        move.old = with_meta(restored, owner_references=owners)
        self._change(pod, move.old)
        self._change(move.new, None)
        move.new, move.is_scheduled = None, False

    def _set_time(self, at_s: float) -> None:
        start = self._scenario.moment
        self.now_s, self.moment = at_s, Moment(start.plus(at_s), start.after(at_s))

    def _after(self, delay_s: float, event: Callable[[], None]) -> None:
        heappush(self._events, (self.now_s + delay_s, next(self._order), event))

    def _remove(self, move: _Move) -> None:
        self._change(move.old, None)
        move.old = None

    def _sync(self) -> None:
        for move in self._moves.values():
            if move.new is None and self._is_created(move):
                move.new = self._build_successor(move)
                self._change(None, move.new)
            if move.new is not None and not move.is_scheduled:
                self._schedule(move, move.new)

    def _is_created(self, move: _Move) -> bool:
        pod, old = move.original, move.old
        if pod.metadata.controller is None or (old and move.is_running and not old.is_released):
            return False
        workload = workload_health.get_workload(self._view, pod)
        if old is not None and (workload is None or workload.may_await_stop):
            return False
        if not isinstance(owner := get_owner(self._view, pod), StatefulSet):
            return True
        missing = (m.original for m in self._moves.values() if m.old is None and m.new is None)
        earlier = (*self._view.unready_pods_owned_by(owner.uid), *missing)
        own = (other for other in earlier if other.metadata.is_owned_by(owner.uid))
        return not any(owner.creates_first(other.name, pod.name) for other in own)

    def _build_successor(self, move: _Move) -> Pod:
        pod = move.original
        workload = workload_health.get_workload(self._view, pod)
        name = pod.name if workload and workload.keeps_names else f"{pod.name}-new"
        new = with_meta(pod, name=name, uid=f"{pod.uid}-new", creation_timestamp=self.moment.wall)
        unplaced = move.placement.unplaced
        pending = TimedCondition(
            "PodScheduled", "False", "Unschedulable", unplaced.reason if unplaced else ""
        )
        return replace(
            new, spec=replace(pod.spec, node_name=""), status=PodStatus(conditions=(pending,))
        )

    def _find_room(self, move: _Move) -> Room:
        placement = move.placement
        if move.is_running:
            return placement.beside
        if move.old is not None and (placement.beside is Room.NONE or _has_claim(move.original)):
            return Room.NONE
        owner = move.original.metadata.controller
        others = (m for m in self._moves.values() if m.original.metadata.controller == owner)
        if placement.awaits_siblings and any(other.old for other in others):
            return Room.NONE
        return placement.after

    def _schedule(self, move: _Move, new: Pod) -> None:
        if (room := self._find_room(move)) is Room.NONE:
            return
        move.is_scheduled = True
        bind = partial(self._bind, move, new, _STAND_INS.get(room, self._scenario.node.name))
        if room is Room.NEW_NODE:
            self._after(self._scenario.launch_s, bind)
        else:
            bind()

    def _bind(self, move: _Move, pending: Pod, node_name: str) -> None:
        if move.new is not pending:
            return  # Its surge has been undone.
        status = PodStatus(
            start_time=self.moment.wall, conditions=(TimedCondition("PodScheduled", "True"),)
        )
        move.new = replace(pending, spec=replace(pending.spec, node_name=node_name), status=status)
        self._change(pending, move.new)
        if will_start(self._scenario, move.original):
            start_s = timing.estimate_start_s(self._scenario.source, move.original)
            self._after(start_s, partial(self._start, move.new))

    def _start(self, pod: Pod) -> None:
        if self._view.get(kinds.PODS, pod.name, pod.namespace) is not pod:
            return
        started = _make_ready(pod, self.moment)
        self._change(pod, started)
        for move in self._moves.values():
            move.new = started if move.new is pod else move.new
        workload = workload_health.get_workload(self._view, pod)
        if workload and workload.min_ready_s:
            self._after(
                workload.min_ready_s, lambda: _count_available(self._view, started, self.moment)
            )

    def _change(self, old: Pod | None, new: Pod | None) -> None:
        _write_pod(self._view, old, new, self.moment)


def finish_surge(view: DrainProjection, released: Pod, moment: Moment) -> None:
    """Remove a released pod and start its successors, unless they are missing or failing."""
    new_pods = surge.list_new_pods(view, released)
    are_starting = (p.node_name and workload_health.is_starting(view, p, moment) for p in new_pods)
    if surge.has_replacement(view, released) and all(are_starting):
        _write_pod(view, released, None, moment)
        for pod in new_pods:
            _write_pod(view, pod, _make_ready(pod, moment), moment)


def _make_ready(pod: Pod, moment: Moment) -> Pod:
    ready = TimedCondition("Ready", "True", last_transition_time=moment.wall)
    status = PodStatus("Running", conditions=(ready,), start_time=pod.status.start_time)
    return replace(pod, status=status)


def _write_pod(view: DrainProjection, old: Pod | None, new: Pod | None, moment: Moment) -> None:
    """Write a pod, and the status of the objects that count it."""
    if (pod := new or old) is None:
        return
    if new is None:
        view.delete(pod)
    else:
        view.write(new)
    healthy, present = (
        _is_healthy(new) - _is_healthy(old),
        (new is not None) - (old is not None),
    )
    for pdb in pdb_checks.get_pdbs(view, pod):
        expected = 0 if pdb.spec.needs_scale else present
        if healthy or expected:
            current = pdb.status.current_healthy + healthy
            status = replace(
                pdb.status,
                current_healthy=current,
                expected_pods=pdb.status.expected_pods + expected,
                disruptions_allowed=0
                if pdb.sync_error
                else max(current - pdb.status.desired_healthy, 0),
            )
            view.write(replace(pdb, status=status))
    _count_available(view, old or pod, moment)


def _count_available(view: DrainProjection, pod: Pod, moment: Moment) -> None:
    """The status of a ReplicaSet is read only under ``minReadySeconds``."""
    owner = get_owner(view, pod)
    if not isinstance(owner, ReplicaSet) or not (min_ready_s := owner.spec.min_ready_seconds):
        return
    ready = [p for p in surge.list_unreleased(view, [owner]) if p.is_ready]
    too_new = sum(moment.is_recent(p.ready_changed_at, min_ready_s) for p in ready)
    status = replace(
        owner.status, ready_replicas=len(ready), available_replicas=len(ready) - too_new
    )
    view.write(replace(owner, status=status))


def will_start(scenario: DrainScenario, pod: Pod) -> bool:
    """Return whether the pod's successor becomes ready once it has a node."""
    original = scenario.source.get(kinds.PODS, pod.name, pod.namespace) or pod
    return scenario.successors.get_failure(original) is None


def _is_healthy(pod: Pod | None) -> bool:
    return pod is not None and pod.is_ready and not pod.is_deleting


def _has_claim(pod: Pod) -> bool:
    """A pod that did not surge is taken to need its volumes detached first."""
    return any(volume.persistent_volume_claim for volume in pod.spec.volumes)


def _apply(pod: Pod, patch: Patch) -> Pod:
    changes = patch.body["metadata"]
    return with_meta(
        pod,
        labels=_merge(pod.metadata.labels, changes["labels"]),
        annotations=_merge(pod.metadata.annotations, changes["annotations"]),
        owner_references=msgspec.convert(changes["ownerReferences"], tuple[OwnerReference, ...]),
    )


def _merge(current: Mapping[str, str], changes: Mapping[str, Any]) -> dict[str, str]:
    return {key: value for key, value in {**current, **changes}.items() if value is not None}
