"""Goes through the commands of a plan, and stops at the first that does not end well.

How far a plan has come is read off the cluster, so a second run goes on where the first ended.

Must not: write in ``preview``, or on the strength of it.
"""

from __future__ import annotations

import asyncio
from enum import StrEnum

import msgspec

from unmoor.app.applying import direct, submission
from unmoor.app.applying.target import Mode, Target
from unmoor.app.cli.command import Failure
from unmoor.app.survey import Controller, Survey
from unmoor.lifecycle import commitment
from unmoor.lifecycle.planning import assumptions
from unmoor.lifecycle.planning.assumptions import Refusal
from unmoor.lifecycle.planning.document import Plan
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model.duration import format_duration
from unmoor.model.kinds import DISRUPTIONS, MACHINES, NODES
from unmoor.model.node import Node
from unmoor.model.wording import named
from unmoor.policy import settling
from unmoor.policy.command import Command
from unmoor.runtime.ports import PortError

PATIENCE_S = 90.0
"""After a node has gone, budgets, conditions and nominations may take so long to follow."""
NEEDS_CONTROLLER = "it launches a replacement, which takes a running unmoor"


class State(StrEnum):
    """What became of a command (docs/apply.md)."""

    NOT_STARTED = "not-started"
    READY = "ready"
    ALREADY_DONE = "already-done"
    DONE = "done"
    REFUSED = "refused"
    FAILED = "failed"
    INTERRUPTED = "interrupted"


class Result(msgspec.Struct):
    """One command. ``reasons``: why it stopped. ``notes``: what it leaves, machines above all."""

    method: str
    nodes: tuple[str, ...]
    state: State = State.NOT_STARTED
    disruption: str = ""
    reasons: tuple[str, ...] = ()
    notes: list[str] = []

    @property
    def has_stopped(self) -> bool:
        """True when no later command may run."""
        return self.state in {State.REFUSED, State.FAILED, State.INTERRUPTED}


class Run:
    """Call ``preview`` or ``apply`` once; ``results`` is valid even if that is cancelled."""

    def __init__(self, target: Target, plan: Plan, mode: Mode) -> None:
        """``plan``: as ``plan_file.read`` returns it."""
        self._target, self._plan, self.mode = target, plan, mode
        self.results = [Result(one.method, one.nodes) for one in plan.commands]
        self.warnings: list[str] = []
        self._has_acted = self._is_identified = False

    async def preview(self) -> None:
        """Check the first command that is left; the later ones depend on what it does."""
        number = 0
        try:
            survey = await self._target.survey()
            assumptions.check_cluster(survey.store, self._plan)
            await self._warn(survey)
            for number, result in enumerate(self.results):
                if waiting := self._awaited(survey, number):
                    result.notes.append(f"it waits for {waiting}")
                    return
                if nodes := self._left(survey, number):
                    self._confirmed(survey, number, nodes)
                    result.state = State.READY
                    return
                result.state = State.ALREADY_DONE
        except Refusal as refusal:
            result = self.results[number]
            if refusal.is_transient and self._idle_s(number):
                result.notes.append(f"it waits, as planned: {refusal}")
            else:
                result.state, result.reasons = State.REFUSED, refusal.reasons

    async def _warn(self, survey: Survey) -> None:
        if self.mode is Mode.CONTROLLER:
            if not survey.store.settings.apply_only:
                self.warnings.append(
                    "unmoor also starts commands by itself and may overtake this plan; the "
                    "setting unmoor.applyOnly prevents that"
                )
            return
        for planned, result in zip(self._plan.commands, self.results, strict=True):
            if planned.replacements:
                result.notes.append(f"apply stops here: {NEEDS_CONTROLLER}")
                return
            for name in planned.nodes:
                if node := await self._target.get(NODES, name):
                    result.notes.append(f"once deleted: {direct.machine_note(node)}")

    async def apply(self, timeout_s: float) -> None:
        """Carry the commands out. Each has ``timeout_s``, on top of a planned wait."""
        for number, result in enumerate(self.results):
            self._target.say(
                f"command {number + 1}/{len(self.results)}: {result.method} {named(result.nodes)}"
            )
            result.state = State.INTERRUPTED
            try:
                async with asyncio.timeout(timeout_s + self._idle_s(number)):
                    result.state = await self._carry_out(number, result)
            except Refusal as refusal:
                result.state, result.reasons = State.REFUSED, refusal.reasons
            except Failure as failure:
                result.state, result.reasons = State.FAILED, (failure.message, *failure.more)
            except PortError as error:
                result.state, result.reasons = State.FAILED, (str(error),)
            except TimeoutError:
                late = f"not done after {format_duration(timeout_s)} (--timeout)"
                result.state, result.reasons = State.FAILED, (late, self._target.last_said)
            if result.has_stopped:
                return

    async def _carry_out(self, number: int, result: Result) -> State:
        survey, command = await self._turn(number)
        if command is not None and self.mode is Mode.DIRECT:
            await self._directly(survey, number)
            return State.DONE
        record = assumptions.record_of(survey.store, self._plan, number)
        commit = command and commitment.commit(survey.store, command, survey.moment)
        result.disruption = commit.ref.name if commit else record.name if record else ""
        if not commit and not (record and record.is_running and self.mode is Mode.CONTROLLER):
            return State.ALREADY_DONE
        result.notes.append(
            f"unless it has ended, unmoor goes on with disruption/{result.disruption}; deleting "
            "that object spares the nodes that are not being drained yet"
        )
        if commit:
            await submission.submit(self._target, commit, self._plan.digest)
        await submission.follow(self._target, result.disruption)
        result.notes.clear()
        self._has_acted = True
        return State.DONE

    async def _turn(self, number: int) -> tuple[Survey, Command | None]:
        """Wait until the command can be judged. None: nothing of it is left to start."""
        patience_s = self._idle_s(number)
        patience_s += PATIENCE_S if patience_s or self._has_acted else 0.0
        pauses = self._target.pauses()
        while True:
            waited_s = await anext(pauses)
            survey = await self._target.survey()
            if not self._is_identified:
                assumptions.check_cluster(survey.store, self._plan)
                self._is_identified = True
            record = assumptions.record_of(survey.store, self._plan, number)
            if record and record.is_running and self.mode is Mode.CONTROLLER:
                return survey, None
            if waiting := self._awaited(survey, number):
                self._target.say(f"waiting for {waiting}")
                continue
            nodes = self._left(survey, number)
            try:
                return survey, self._confirmed(survey, number, nodes) if nodes else None
            except Refusal as refusal:
                if not refusal.is_transient or waited_s >= patience_s:
                    raise
                self._target.say(f"waiting: {refusal.reasons[0]}")

    def _idle_s(self, number: int) -> float:
        """How long the plan waits before this command, as for the TTL of an empty node."""
        ends = [one.start_seconds + one.duration_seconds for one in self._plan.commands[:number]]
        return max(self._plan.commands[number].start_seconds - max(ends, default=0), 0)

    def _left(self, survey: Survey, number: int) -> list[Node]:
        nodes = assumptions.nodes_left(survey.store, self._plan, number)
        return [one for one in nodes if not one.is_deleting]

    def _awaited(self, survey: Survey, number: int) -> str:
        """What has to end before the command is judged, "" for nothing."""
        view = survey.store
        nodes = assumptions.nodes_left(view, self._plan, number)
        running = [one.name for one in view.sorted(DISRUPTIONS) if one.is_running]
        if nodes and running:
            if self.mode is Mode.DIRECT:
                raise Refusal(f"disruption/{running[0]} is unfinished: start unmoor to finish it")
            return f"disruption/{running[0]}"
        for node in nodes:
            # Without its controller a drained Node stays for its finalizer.
            is_busy = self.mode is Mode.CONTROLLER or direct.has_workload(view.pods_on(node.name))
            if node.is_deleting and is_busy:
                return f"node {node.name} to be gone"
        return ""

    def _confirmed(self, survey: Survey, number: int, nodes: list[Node]) -> Command:
        if self.mode is Mode.CONTROLLER:
            if survey.controller is not Controller.UNMOOR:
                raise Refusal("unmoor manages none of these nodes; --mode direct can delete them")
            return assumptions.confirmed(survey.store, self._plan, number, nodes, survey.moment)
        if self._plan.commands[number].replacements:
            raise Refusal(NEEDS_CONTROLLER)
        for node in survey.store.sorted(NODES):
            if direct.is_claimed(node) and node.is_cordoned and node not in nodes:
                raise Refusal(
                    f"another `unmoor apply` has cordoned node {node.name}: let it finish, or "
                    f"kubectl uncordon {node.name}"
                )
        view = Projection(survey.store, survey.moment)  # nobody writes the Machines' conditions
        return assumptions.confirmed(view, self._plan, number, nodes, survey.moment)

    async def _directly(self, survey: Survey, number: int) -> None:
        """All are cordoned first, so that no pod moves twice; then they go one by one."""
        remover = direct.Remover(self._target, self.results[number].notes.append)
        nodes = self._left(survey, number)
        self._has_acted = True
        try:
            for node in nodes:
                await remover.cordon(node)
            await self._target.clock.sleep(survey.store.settings.cadence.cordon_quiet_s)
            while True:
                survey, command = await self._turn(number)
                if command is None:
                    return
                left = self._left(survey, number)
                if taken := tuple(one.name for one in left if not one.is_cordoned):
                    raise Refusal(f"somebody has uncordoned {named(taken)}")
                moved = settling.baseline(survey.store, command.nodes[:1], survey.moment)
                machine = survey.store.all(MACHINES)["", command.nodes[0].machine]
                await remover.drain(left[0], machine)
                if moved:  # until they are ready, the node is their way back
                    await remover.settle(moved)
                await remover.delete(left[0], machine)
        finally:
            await remover.release(nodes)
