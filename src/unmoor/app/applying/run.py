"""Goes through the commands of a plan, and stops at the first that does not end well.

Must not: decide what comes next, write in ``preview``, or on the strength of it.
"""

from __future__ import annotations

import asyncio
from enum import StrEnum
from math import inf
from typing import assert_never

import msgspec
from msgspec.structs import replace

from unmoor.app.applying import direct, submission
from unmoor.app.applying.target import Target, is_rejection
from unmoor.app.cli.command import Failure
from unmoor.app.survey import Controller, Survey
from unmoor.lifecycle.planning import applying, assumptions
from unmoor.lifecycle.planning.applying import (
    NEEDS_CONTROLLER,
    Action,
    Cordon,
    Done,
    Follow,
    Mode,
    Progress,
    Remove,
    Settle,
    Wait,
)
from unmoor.lifecycle.planning.assumptions import Refusal
from unmoor.lifecycle.planning.document import Plan
from unmoor.model.duration import format_duration
from unmoor.model.kinds import NODES
from unmoor.model.node import Node
from unmoor.model.wording import named
from unmoor.runtime.ports import ApiError, PortError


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
        self._progress = Progress(mode=mode)
        self._is_identified = False

    async def preview(self) -> None:
        """Check the first command that is left; the later ones depend on what it does."""
        try:
            survey = await self._survey()
            await self._warn(survey)
            for number, result in enumerate(self.results):
                self._progress = replace(self._progress, number=number)
                match self._next(survey):
                    case Done():
                        result.state = State.ALREADY_DONE
                        continue
                    case Wait(reasons):
                        result.notes.append(f"it waits: {'; '.join(reasons)}")
                    case Settle():
                        result.notes.append("it waits for the pods that an earlier run moved")
                    case Follow(name, None):
                        result.notes.append(f"it waits for disruption/{name}")
                    case _:
                        result.state = State.READY
                return
        except Refusal as refusal:
            result = self.results[self._progress.number]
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
            self._progress = replace(self._progress, number=number, has_cordoned=False)
            try:
                async with asyncio.timeout(timeout_s + applying.idle_s(self._plan, number)):
                    result.state = await self._carry_out(result)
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

    async def _carry_out(self, result: Result) -> State:
        remover = direct.Remover(self._target, result.notes.append)
        cordoned: tuple[Node, ...] = ()
        state = State.ALREADY_DONE
        try:
            while True:
                survey, action = await self._turn()
                match action:
                    case Done(name):
                        result.disruption = name
                        return state
                    case Follow():
                        await self._follow(action, result)
                        return State.DONE
                    case Settle(moved, remedy, claimed):
                        cordoned = cordoned or claimed
                        await remover.settle(moved, remedy)
                    case Cordon(nodes, stale):
                        for node in stale:
                            await remover.clean_up(node, survey.store)
                        cordoned = nodes
                        for node in nodes:
                            await remover.cordon(node)
                        await self._target.clock.sleep(survey.store.settings.cadence.cordon_quiet_s)
                        self._progress = replace(self._progress, has_cordoned=True)
                    case Remove(node, machine, moved):
                        await remover.remove(node, machine, moved)
                    case never:
                        assert_never(never)
                state, self._progress = State.DONE, replace(self._progress, has_acted=True)
        finally:
            await remover.release(cordoned)

    async def _follow(self, action: Follow, result: Result) -> None:
        result.disruption = action.disruption
        result.notes.append(
            f"unless it has ended, unmoor goes on with disruption/{result.disruption}; deleting "
            "that object spares the nodes that are not being drained yet"
        )
        if action.commit:
            try:
                await submission.submit(self._target, action.commit, self._plan.digest)
            except ApiError as error:
                if is_rejection(error):
                    result.disruption = ""
                    result.notes.clear()
                raise
        await submission.follow(self._target, result.disruption)
        result.notes.clear()
        self._progress = replace(self._progress, has_acted=True)

    async def _turn(self) -> tuple[Survey, Settle | Follow | Cordon | Remove | Done]:
        """Read the cluster until there is something else to do than to wait."""
        pauses, since_s = self._target.pauses(), 0.0
        while True:
            waited_s = await anext(pauses)
            survey = await self._survey()
            action = self._next(survey)
            if not isinstance(action, Wait):
                return survey, action
            if action.limit_s == inf:  # budgets get their time after this, as after our own work
                since_s, self._progress = waited_s, replace(self._progress, has_acted=True)
            elif waited_s - since_s >= action.limit_s:
                raise Refusal(*action.reasons)
            self._target.say(f"waiting: {action.reasons[0]}")

    async def _survey(self) -> Survey:
        survey = await self._target.survey()
        if not self._is_identified:
            assumptions.check_cluster(survey.store, self._plan)
            self._is_identified = True
        return survey

    def _next(self, survey: Survey) -> Action:
        progress = replace(self._progress, is_managed=survey.controller is Controller.UNMOOR)
        return applying.next_action(survey.store, self._plan, progress, survey.moment)
