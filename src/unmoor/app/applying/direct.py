"""Deletes nodes without a controller: cordon, drain as ``unmoor drain`` does, delete.

Must not: delete a pod other than by eviction, delete a node that has pods, remove a finalizer, or
lift somebody else's cordon.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from http import HTTPStatus

from unmoor.app.applying.target import Target, is_rejection
from unmoor.app.cli.command import Failure
from unmoor.app.draining import Change, Draining, Ports
from unmoor.lifecycle import effects
from unmoor.lifecycle.planning import assumptions, direct_rules
from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.model.disruption import MovedOwner
from unmoor.model.kinds import NODES, PODS, ref_of
from unmoor.model.machine import Machine
from unmoor.model.node import Node
from unmoor.model.snapshot import View
from unmoor.model.wording import named
from unmoor.policy import settling
from unmoor.runtime.ports import ApiError, DeleteOptions, PortError, Query
from unmoor.runtime.recorder import EventRecorder

CONFLICTS_MAX = 5
RELEASE_S = 30.0
"""So long an uncordon is retried: the outage that ended the command may still last."""


def machine_note(node: Node) -> str:
    """Say what becomes of the machine when this Node, as the server has it, is deleted."""
    machine = f"machine {node.provider_id or '(no providerID)'} of node {node.name}"
    if names.TERMINATION_FINALIZER not in node.metadata.finalizers:
        return f"{machine} KEEPS RUNNING and is billed: terminate it, and shrink its node group"
    if names.MANAGED_BY in node.metadata.annotations:
        return f"{machine} KEEPS RUNNING and is billed until unmoor runs again and terminates it"
    return f"{machine} is left to Karpenter: it runs and is billed as long as the Node exists"


class Remover:
    """The writes of one command. Methods raise Failure, Refusal and PortError."""

    def __init__(self, target: Target, note: Callable[[str], None]) -> None:
        """``note`` is told what a person has to know afterwards."""
        self._target, self._note = target, note

    async def cordon(self, node: Node) -> None:
        """Cordon a node, and claim the cordon unless it was there."""
        await self._as_seen(
            node, lambda now: self._patch(now, effects.cordon(now, claim=direct_rules.CLAIM).body)
        )
        self._target.say(f"node {node.name} is cordoned")

    async def release(self, nodes: Sequence[Node]) -> None:
        """Lift our cordons from those that are still there; failures are noted."""

        async def uncordon(now: Node) -> None:
            if direct_rules.is_claimed(now):
                body = effects.releasing_cordon(now)
                await self._patch(now, body)
                kept = "stays cordoned because it is shutting down"
                said = "is uncordoned again" if "spec" in body else kept
                self._note(f"node {now.name} {said}")

        async def attempt(node: Node) -> None:
            why = "interrupted"
            try:
                async for waited_s in self._target.pauses():
                    try:
                        await self._as_seen(node, uncordon)
                        why = ""
                    except (PortError, Failure, assumptions.Refusal) as error:
                        why = str(error)
                    if not why or waited_s >= RELEASE_S:
                        return
            finally:
                if why:
                    self._note(f"it may be cordoned still ({why}): kubectl uncordon {node.name}")

        await asyncio.gather(*map(attempt, nodes))

    async def clean_up(self, node: Node, view: View) -> None:
        """Remove the stale annotations of earlier runs; a failure is noted."""
        try:
            await self._as_seen(node, lambda now: self._patch(now, direct_rules.cleanup(view, now)))
        except (PortError, Failure) as error:
            self._note(f"node {node.name} keeps the annotations of an earlier run: {error}")

    async def remove(self, node: Node, machine: Machine, moved: Sequence[MovedOwner]) -> None:
        """Drain and delete a node. ``moved`` is recorded first, for a run that comes after."""
        await self._record(node, moved)
        if moved and (rival := direct_rules.rival_of((await self._target.survey()).store, node)):
            await self._record(node, ())
            raise assumptions.Refusal(
                f"another `unmoor apply` has begun to drain node {rival.name}: let it finish",
                direct_rules.how_to_skip(rival),
            )
        await self._drain(node, machine)
        if moved:  # until they are ready, the node is their way back
            await self.settle(moved, direct_rules.how_to_skip(node))
            await self._record(node, ())
        await self._delete(node, machine)

    async def _record(self, node: Node, moved: Sequence[MovedOwner]) -> None:
        await self._as_seen(node, lambda now: self._patch(now, direct_rules.recording(now, moved)))

    async def _drain(self, node: Node, machine: Machine) -> None:
        """Evict its pods under their budgets, without any deadline, until a person objects."""
        api, clock = self._target.api, self._target.clock
        recorder = EventRecorder(api, clock, component="unmoor-apply")
        sending = asyncio.create_task(recorder.run())
        try:
            objection = partial(assumptions.objection, node, machine)
            draining = Draining(Ports(api, clock, recorder), node.name, self._show, objection)
            end = await draining.run(deadline_s=None, timeout_s=None)
        finally:
            sending.cancel()
        if end.given_up:
            raise Failure(f"node {node.name} is not deleted: {named(end.given_up)} did not leave")
        if not end.is_drained:
            raise Failure(f"node {node.name} is not drained", end.blockers)

    async def _delete(self, node: Node, machine: Machine) -> None:
        """Delete a drained node, unless it is uncordoned, protected or has pods again."""

        async def write(now: Node) -> None:
            page = await self._target.api.list(PODS, Query(fields=f"spec.nodeName={now.name}"))
            if why := direct_rules.why_kept(now, machine, None if page.broken else page.items):
                raise Failure(why)
            # Before the request: the answer may be lost, and the Node alone names the machine.
            self._target.say(f"deleting the Node; {machine_note(now)}")
            seen = DeleteOptions(uid=now.uid, resource_version=now.metadata.resource_version)
            doubt = f"if `kubectl get node {now.name}` shows that its deletion went through: "
            note = doubt + machine_note(now)
            try:
                await self._target.api.delete(ref_of(now), seen)
                note = machine_note(now)
            except ApiError as error:
                if is_rejection(error):
                    note = machine_note(now) if error.is_absence_of(ref_of(now)) else ""
                raise
            finally:
                if note:
                    self._note(note)

        await self._as_seen(node, write)

    async def settle(self, moved: Sequence[MovedOwner], remedy: str) -> None:
        """Wait until these owners have as many ready pods as before (R3)."""
        async for waited_s in self._target.pauses():
            view = (await self._target.survey()).store
            if not (left := settling.unsettled(view, moved)):
                return
            if waited_s >= view.settings.cadence.moved_pods_limit_s:
                raise Failure("moved pods are not ready again", [*map(str, left), remedy])
            self._target.say(f"waiting: {left[0]}")

    def _show(self, change: Change) -> None:
        who = f"pod {change.pod}" if change.pod else f"node {change.node}"
        if change.state != "cordoned":
            self._target.say(": ".join(filter(None, (who, change.state, change.message))))

    async def _patch(self, node: Node, body: JSON) -> None:
        if not body:
            return
        seen = {"uid": node.uid, "resourceVersion": node.metadata.resource_version}
        await self._target.api.patch(
            ref_of(node), body | {"metadata": body.get("metadata", {}) | seen}
        )

    async def _as_seen(self, node: Node, write: Callable[[Node], Awaitable[None]]) -> None:
        """Write to the server's version of this very node: a survey's may be converted."""
        for _ in range(CONFLICTS_MAX):
            now = await self._target.get(NODES, node.name)
            try:
                if now is not None and now.uid == node.uid:
                    await write(now)
            except ApiError as error:
                if error.code != HTTPStatus.CONFLICT and not error.is_absence_of(ref_of(node)):
                    raise
            else:
                return
        raise Failure(f"node {node.name} changed {CONFLICTS_MAX} times while it was written to")
