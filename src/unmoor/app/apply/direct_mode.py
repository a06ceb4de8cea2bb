"""Removes nodes without a controller: cordons them, drains as ``unmoor drain`` does, deletes them.

Pods are evicted, never deleted. This module never deletes a node that is not drained, removes a
finalizer or undoes someone else's cordon.

To notice the holds that stop a drain, it watches the pools, the settings, namespaces and volumes. A
kind that the role may not watch is listed every second instead.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from http import HTTPStatus

from unmoor.analysis.apply import direct_mode, direct_partial_drain
from unmoor.analysis.apply.next_action import MakeRoomAction
from unmoor.analysis.apply.preconditions import PreconditionError
from unmoor.app.apply.cluster import TargetCluster, is_rejection
from unmoor.app.drain.runner import DrainEvent, DrainPorts, NodeDrainer
from unmoor.app.moves import report_move
from unmoor.drain.evictions.move_records import MoveCause
from unmoor.drain.recovery import displaced_pods, workload_recovery
from unmoor.drain.surges import surge_start
from unmoor.errors import Failure
from unmoor.lifecycle.disruption.partial_drain import build_taint_patch
from unmoor.lifecycle.moves.records import build_for_partial_drain
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, MovedOwner
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import NODES, PODS, object_ref
from unmoor.model.state.snapshot import View
from unmoor.policy.commands import partial_drains
from unmoor.runtime.ports import ApiError, DeleteOptions, PortError, Query, build_eviction_body
from unmoor.runtime.recorder import EventRecorder
from unmoor.snapshot.types import ClusterSnapshot
from unmoor.steps import effects

MAX_CONFLICTS = 5
UNCORDON_TIMEOUT_S = 30.0
"""How long an uncordon is retried, since the outage that ended the command may still be going
on.
"""
_RETRIED_EVICTION_CODES = {HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT}
"""A PDB refuses the eviction for now, or the next snapshot shows that the pod is gone."""


def describe_instance_fate(node: Node) -> str:
    """Describe what happens to the instance when this Node is deleted.

    ``node`` must come from the API server, because a snapshot may hold a converted copy.
    """
    instance = f"instance {node.provider_id or '(no providerID)'} of node {node.name}"
    if names.TERMINATION_FINALIZER not in node.metadata.finalizers:
        return f"{instance} KEEPS RUNNING and is billed: terminate it, and shrink its node group"
    if names.MANAGED_BY in node.metadata.annotations:
        return f"{instance} KEEPS RUNNING and is billed until unmoor runs again and terminates it"
    return f"{instance} is left to Karpenter: it runs and is billed as long as the Node exists"


class NodeRemover:
    """Cordons, drains and deletes the nodes of one command.

    Its methods raise PreconditionError, Failure or PortError.
    """

    def __init__(self, target: TargetCluster, add_note: Callable[[str], None]) -> None:
        """``add_note`` receives follow-up information for the user."""
        self._target, self._add_note = target, add_note

    async def cordon(self, node: Node) -> None:
        """Cordon a node and annotate the cordon as set by ``unmoor apply``, unless it had one."""
        await self._retry_on_conflict(
            node,
            lambda live: self._patch(
                live, effects.cordon(live, claim=direct_mode.CORDON_OWNER).body
            ),
        )
        self._target.report(f"cordoned node {node.name}")

    async def uncordon(self, nodes: Sequence[Node]) -> None:
        """Uncordon the remaining nodes that this run cordoned; failures become notes."""

        async def remove_cordon(current: Node) -> None:
            if direct_mode.is_cordoned_by_apply(current):
                body = effects.build_uncordon_body(current)
                await self._patch(current, body)
                still_cordoned = "stays cordoned because it is shutting down"
                outcome = "was uncordoned" if "spec" in body else still_cordoned
                self._add_note(f"node {current.name} {outcome}")

        await asyncio.gather(
            *(self._undo(n, remove_cordon, "cordoned", f"kubectl uncordon {n.name}") for n in nodes)
        )

    async def _undo(
        self, node: Node, write: Callable[[Node], Awaitable[None]], state: str, remedy: str
    ) -> bool:
        """Retry the write that ends the node's ``state``, and return whether it has succeeded."""
        reason = "interrupted"
        try:
            async for waited_s in self._target.backoff():
                try:
                    await self._retry_on_conflict(node, write)
                    reason = ""
                except (PortError, Failure, PreconditionError) as error:
                    reason = str(error)
                if not reason or waited_s >= UNCORDON_TIMEOUT_S:
                    break
        finally:
            if reason:
                self._add_note(f"the node may still be {state} ({reason}): {remedy}")
        return not reason

    async def make_room(self, action: MakeRoomAction, view: View) -> None:
        """Taint the partly drained nodes while their pods move, and wait until those are ready."""
        command, drainer = action.command, _PartialDrainer(self._target, action.command)
        nodes = displaced_pods.list_nodes(view, command.partial_drains)
        await self._begin_evictions(action.first, action.moved, view)
        try:
            for node in nodes:
                await self._retry_on_conflict(
                    node, lambda live: self._patch(live, build_taint_patch(live, command.name).body)
                )
                self._target.report(f"tainted node {node.name} to make room on it")
            await self._target.clock.sleep(view.settings.timing.cordon_propagation_delay_s)
            await drainer.evict_pods()
        finally:
            untainted = await asyncio.gather(*map(self._untaint, nodes))
        if not all(untainted):
            raise Failure(f"failed to remove the taint {names.MAKING_ROOM}")
        await drainer.wait_until_gone()
        await self.wait_for_recovery(action.moved, direct_mode.describe_skip_remedy(action.first))
        await self._record_moved_owners(action.first, ())

    async def _untaint(self, node: Node) -> bool:
        return await self._undo(
            node,
            lambda live: self._patch(live, direct_mode.build_untaint_patch(live)),
            "tainted",
            f"kubectl taint node {node.name} {names.MAKING_ROOM}-",
        )

    async def clean_up(self, node: Node, view: View) -> None:
        """Remove stale annotations of earlier runs; a failure becomes a note."""
        try:
            await self._retry_on_conflict(
                node, lambda live: self._patch(live, direct_mode.build_cleanup_patch(view, live))
            )
        except (PortError, Failure) as error:
            self._add_note(f"could not remove stale annotations from node {node.name}: {error}")

    async def remove(
        self, drain: direct_mode.DirectDrain, moved: Sequence[MovedOwner], view: View
    ) -> None:
        """Drain and delete a node that was validated on ``view``.

        ``moved`` lists the owners of the pods to evict. It is first recorded on the Node, so that a
        later run can resume waiting for their pods.
        """
        node = drain.candidate.node
        view = await self._begin_evictions(node, moved, view)
        await self._drain(drain, moved, view)
        if moved:  # Keep the node as a fallback until the moved pods are ready.
            latest = await self.wait_for_recovery(moved, direct_mode.describe_skip_remedy(node))
            await self._record_moved_owners(node, ())
            if reason := drain.check_aborted(latest.store, latest.moment):
                raise Failure(reason)
        await self._delete(node, drain.candidate.node_claim)

    async def _begin_evictions(self, node: Node, moved: Sequence[MovedOwner], view: View) -> View:
        """Record the owners on the node, and return a view in which no other run is draining."""
        await self._record_moved_owners(node, moved)
        view = (await self._target.take_snapshot()).store if moved else view
        if moved and (other := direct_mode.find_concurrent_drain(view, node)):
            await self._record_moved_owners(node, ())
            raise PreconditionError(
                f"another `unmoor apply` is draining node {other.name}: wait for it to finish",
                direct_mode.describe_skip_remedy(other),
            )
        return view

    async def _record_moved_owners(self, node: Node, moved: Sequence[MovedOwner]) -> None:
        await self._retry_on_conflict(
            node, lambda live: self._patch(live, direct_mode.build_moved_patch(live, moved))
        )

    async def _drain(
        self, drain: direct_mode.DirectDrain, moved: Sequence[MovedOwner], view: View
    ) -> None:
        """Evict the pods, respecting PDBs, with no deadline; stop if something holds the node.

        The last ready replica of a workload waits for another one, and pods surge, as the settings
        in ``view`` say.
        """
        api, clock, node = self._target.api, self._target.clock, drain.candidate.node
        recorder = EventRecorder(api, clock, component="unmoor-apply")
        recorder_task = asyncio.create_task(recorder.run())
        try:
            drainer = NodeDrainer(
                DrainPorts(api, clock, recorder),
                node.name,
                self._report_drain_event,
                drain.check_aborted,
            )
            drainer.cause = MoveCause(drain.method, f"a user ran unmoor apply for {drain.method}")
            drainer.watch(drain.list_watched(), view, drain.candidate.node_claim)
            if moved:
                drainer.keep_serving(moved, drain.method, view.settings)
            if moved and surge_start.is_requested_on(view, node.name):
                drainer.enable_surges(view.settings.surge, view.settings.timing.surge_timeout_s)
            result = await drainer.run(deadline_s=None, timeout_s=None)
        finally:
            recorder_task.cancel()
            await asyncio.wait({recorder_task})
        if result.abandoned:
            raise Failure(
                f"node {node.name} was not deleted: {format_names(result.abandoned)} could not be "
                "evicted"
            )
        if not result.is_drained:
            raise Failure(f"failed to drain node {node.name}", result.blockers)

    async def _delete(self, node: Node, node_claim: NodeClaim) -> None:
        """Delete a drained node, unless it is uncordoned, protected or has pods again."""

        async def write(live: Node) -> None:
            page = await self._target.api.list(PODS, Query(fields=f"spec.nodeName={live.name}"))
            if reason := direct_mode.check_deletion_blocked(
                live, node_claim, None if page.undecodable else page.items
            ):
                raise Failure(reason)
            # Report first: the response may be lost, and only the Node identifies the instance.
            self._target.report(f"deleting the Node; {describe_instance_fate(live)}")
            preconditions = DeleteOptions(
                uid=live.uid, resource_version=live.metadata.resource_version
            )
            prefix = f"if `kubectl get node {live.name}` shows that the deletion succeeded: "
            note = prefix + describe_instance_fate(live)
            try:
                await self._target.api.delete(object_ref(live), preconditions)
                note = describe_instance_fate(live)
            except ApiError as error:
                if is_rejection(error):
                    note = (
                        describe_instance_fate(live) if error.is_not_found(object_ref(live)) else ""
                    )
                raise
            finally:
                if note:
                    self._add_note(note)

        await self._retry_on_conflict(node, write)

    async def wait_for_recovery(self, moved: Sequence[MovedOwner], remedy: str) -> ClusterSnapshot:
        """Wait until these owners have as many ready pods as before, and return that snapshot."""
        backoff = self._target.backoff()
        while True:
            waited_s, snapshot = await anext(backoff), await self._target.take_snapshot()
            view = snapshot.store
            if not (unrecovered := workload_recovery.find_unrecovered(view, moved)):
                return snapshot
            if waited_s >= workload_recovery.get_timeout_s(view, (w.owner for w in unrecovered)):
                raise Failure(
                    "timed out waiting for moved pods to become ready",
                    [*map(str, unrecovered), remedy],
                )
            self._target.report(f"waiting: {unrecovered[0]}")

    def _report_drain_event(self, event: DrainEvent) -> None:
        subject = f"pod {event.pod}" if event.pod else f"node {event.node}"
        if event.state != "cordoned":
            self._target.report(": ".join(filter(None, (subject, event.state, event.message))))

    async def _patch(self, node: Node, body: JSON) -> None:
        if not body:
            return
        preconditions = {"uid": node.uid, "resourceVersion": node.metadata.resource_version}
        await self._target.api.patch(
            object_ref(node), body | {"metadata": body.get("metadata", {}) | preconditions}
        )

    async def _retry_on_conflict(
        self, node: Node, write: Callable[[Node], Awaitable[None]]
    ) -> None:
        """Read the Node and call ``write`` with it, retrying on a conflict.

        The Node is read live because a snapshot may hold a converted copy. Nothing is written if
        the Node is gone or has a new UID.
        """
        for _ in range(MAX_CONFLICTS):
            current = await self._target.get(NODES, node.name)
            try:
                if current is not None and current.uid == node.uid:
                    await write(current)
            except ApiError as error:
                if error.code != HTTPStatus.CONFLICT and not error.is_not_found(object_ref(node)):
                    raise
            else:
                return
        raise Failure(f"failed to update node {node.name} after {MAX_CONFLICTS} conflicts")


class _PartialDrainer:
    """Evicts the pods that make room for one command. ``NodeRemover`` taints their nodes.

    Raises PreconditionError, Failure or PortError.
    """

    def __init__(self, target: TargetCluster, command: Disruption) -> None:
        self._target, self._command = target, command
        self._deadline = target.clock.now().after(partial_drains.TIMEOUT_S)

    async def evict_pods(self) -> None:
        """Return once the replacement pods are bound. Each eviction follows a fresh snapshot."""
        backoff = self._target.backoff()
        while True:
            await anext(backoff)
            snapshot = await self._target.take_snapshot()
            step = direct_partial_drain.select_next(snapshot.store, self._command, snapshot.moment)
            if step is None:
                return
            self._check_deadline(step.cause)
            if cause := await self._evict(snapshot.store, step.pod) if step.pod else step.cause:
                self._target.report(f"waiting: {cause}")
            else:
                backoff = self._target.backoff()
                await anext(backoff)  # The first step has no delay.

    async def wait_until_gone(self) -> None:
        async for _ in self._target.backoff():
            view = (await self._target.take_snapshot()).store
            if not (cause := direct_partial_drain.describe_wait(view, self._command)):
                return
            self._check_deadline(cause)
            self._target.report(f"waiting: {cause}")

    def _check_deadline(self, cause: str) -> None:
        if self._target.clock.now().mono >= self._deadline:
            limit = format_duration(partial_drains.TIMEOUT_S)
            raise Failure(f"its partial drain has not finished within {limit}", [cause])

    async def _evict(self, view: View, pod: Pod) -> str:
        """Return why the eviction was refused, or ""."""
        api, clock = self._target.api, self._target.clock
        ref, name = object_ref(pod), "/".join(pod.key)
        try:
            await api.create(ref, build_eviction_body(ref), subresource="eviction")
        except ApiError as error:
            if error.code not in _RETRIED_EVICTION_CODES:
                raise
            return f"pod {name} was not evicted: {error.message}"
        self._target.report(f"pod {name}: evicted to make room on node {pod.node_name}")
        await report_move(api, clock, build_for_partial_drain(view, self._command, pod))
        return ""
