"""Runs the commands of a plan in order, and stops at the first that does not succeed.

``preview`` never writes, and ``apply`` never relies on its result.
"""

import asyncio
from enum import StrEnum
from math import inf
from typing import assert_never

import msgspec
from msgspec.structs import replace

from unmoor.analysis.apply import next_action, preconditions
from unmoor.analysis.apply.next_action import (
    NEEDS_CONTROLLER,
    ApplyAction,
    ApplyMode,
    ApplyProgress,
    AwaitRecoveryAction,
    CordonAction,
    DoneAction,
    FollowAction,
    MakeRoomAction,
    RemoveAction,
    WaitAction,
)
from unmoor.analysis.apply.preconditions import PreconditionError
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.app.apply import controller_mode, direct_mode
from unmoor.app.apply.cluster import TargetCluster, is_rejection
from unmoor.errors import Failure
from unmoor.model.core.node import Node
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import ApiError, PortError
from unmoor.snapshot.types import ClusterSnapshot, NodeAutoscaler


class ApplyState(StrEnum):
    """The outcome of a command."""

    NOT_STARTED = "not-started"
    READY = "ready"
    ALREADY_DONE = "already-done"
    DONE = "done"
    REFUSED = "refused"
    FAILED = "failed"
    INTERRUPTED = "interrupted"


class ApplyResult(msgspec.Struct):
    """The result of one command: ``reasons`` for stopping, and ``notes`` on what is left."""

    method: str
    nodes: tuple[str, ...]
    state: ApplyState = ApplyState.NOT_STARTED
    disruption: str = ""
    reasons: tuple[str, ...] = ()
    notes: list[str] = []

    @property
    def has_stopped(self) -> bool:
        """Return whether the later commands must not run."""
        return self.state in {ApplyState.REFUSED, ApplyState.FAILED, ApplyState.INTERRUPTED}


class PlanRunner:
    """Previews or executes a plan.

    Call ``preview`` or ``apply`` once. ``results`` is valid even if that call is cancelled.
    """

    def __init__(self, target: TargetCluster, plan: PlanDocument, mode: ApplyMode) -> None:
        """``plan`` must come from ``read_plan``."""
        self._target, self._plan, self.mode = target, plan, mode
        target.follow_rules_of(plan)
        self.results = [ApplyResult(command.method, command.nodes) for command in plan.commands]
        self.warnings: list[str] = []
        self._progress = ApplyProgress(mode=mode)
        self._is_cluster_verified = False

    async def preview(self) -> None:
        """Check the first remaining command only, since later ones depend on its outcome."""
        try:
            snapshot = await self._take_snapshot()
            await self._add_warnings(snapshot)
            for index, result in enumerate(self.results):
                self._progress = replace(self._progress, command_index=index)
                match self._next_action(snapshot):
                    case DoneAction():
                        result.state = ApplyState.ALREADY_DONE
                        continue
                    case WaitAction(reasons):
                        result.notes.append(f"will wait: {'; '.join(reasons)}")
                    case AwaitRecoveryAction():
                        result.notes.append("will wait for the pods that an earlier run moved")
                    case FollowAction(name, None):
                        result.notes.append(f"will wait for disruption/{name}")
                    case _:
                        result.state = ApplyState.READY
                return
        except PreconditionError as error:
            result = self.results[self._progress.command_index]
            result.state, result.reasons = ApplyState.REFUSED, error.reasons

    async def _add_warnings(self, snapshot: ClusterSnapshot) -> None:
        if self.mode is ApplyMode.CONTROLLER:
            if not snapshot.store.settings.apply_only:
                self.warnings.append(
                    "unmoor also starts its own commands, which may invalidate this plan; set "
                    "unmoor.applyOnly to prevent that"
                )
            return
        for planned, result in zip(self._plan.commands, self.results, strict=True):
            if planned.replacements:
                result.notes.append(f"apply stops here: {NEEDS_CONTROLLER}")
                return
            for name in planned.nodes:
                if node := await self._target.get(NODES, name):
                    result.notes.append(f"once deleted: {direct_mode.describe_instance_fate(node)}")

    async def apply(self, timeout_s: float) -> None:
        """Execute the commands. Each may take ``timeout_s`` plus the idle time planned before
        it.
        """
        for index, result in enumerate(self.results):
            self._target.report(
                f"command {index + 1}/{len(self.results)}: {result.method} "
                f"{format_names(result.nodes)}"
            )
            result.state = ApplyState.INTERRUPTED
            self._progress = replace(
                self._progress, command_index=index, has_cordoned=False, has_made_room=False
            )
            try:
                async with asyncio.timeout(timeout_s + next_action.get_idle_s(self._plan, index)):
                    result.state = await self._execute(result)
            except PreconditionError as rejected:
                result.state, result.reasons = ApplyState.REFUSED, rejected.reasons
            except Failure as failure:
                result.state = ApplyState.FAILED
                result.reasons = (failure.message, *failure.details)
            except PortError as error:
                result.state, result.reasons = ApplyState.FAILED, (str(error),)
            except TimeoutError:
                message = f"timed out after {format_duration(timeout_s)} (--timeout)"
                result.state = ApplyState.FAILED
                result.reasons = (message, self._target.last_message)
            if result.has_stopped:
                return

    async def _execute(self, result: ApplyResult) -> ApplyState:
        remover = direct_mode.NodeRemover(self._target, result.notes.append)
        cordoned: tuple[Node, ...] = ()
        state = ApplyState.ALREADY_DONE
        try:
            while True:
                snapshot, action = await self._wait_for_next_action()
                match action:
                    case DoneAction(name):
                        result.disruption = name
                        return state
                    case FollowAction():
                        await self._run_via_controller(action, result)
                        return ApplyState.DONE
                    case AwaitRecoveryAction(moved, remedy, claimed):
                        cordoned = cordoned or claimed
                        await remover.wait_for_recovery(moved, remedy)
                    case CordonAction(nodes, stale):
                        for node in stale:
                            await remover.clean_up(node, snapshot.store)
                        cordoned = nodes
                        for node in nodes:
                            await remover.cordon(node)
                        await self._target.clock.sleep(
                            snapshot.store.settings.timing.cordon_propagation_delay_s
                        )
                        self._progress = replace(self._progress, has_cordoned=True)
                    case MakeRoomAction():
                        await remover.make_room(action, snapshot.store)
                        self._progress = replace(self._progress, has_made_room=True)
                    case RemoveAction(drain, moved):
                        await remover.remove(drain, moved, snapshot.store)
                    case never:
                        assert_never(never)
                state, self._progress = ApplyState.DONE, replace(self._progress, has_acted=True)
        finally:
            await remover.uncordon(cordoned)

    async def _run_via_controller(self, action: FollowAction, result: ApplyResult) -> None:
        result.disruption = action.disruption
        result.notes.append(
            f"unmoor continues disruption/{result.disruption} unless it has finished; delete that "
            "object to keep the nodes that are not draining yet"
        )
        if action.create:
            try:
                await controller_mode.submit(self._target, action.create, self._plan.digest)
            except ApiError as error:
                if is_rejection(error):
                    result.disruption = ""
                    result.notes.clear()
                raise
        await controller_mode.wait_for_disruption(self._target, result.disruption)
        result.notes.clear()
        self._progress = replace(self._progress, has_acted=True)

    async def _wait_for_next_action(
        self,
    ) -> tuple[
        ClusterSnapshot,
        AwaitRecoveryAction
        | FollowAction
        | CordonAction
        | MakeRoomAction
        | RemoveAction
        | DoneAction,
    ]:
        backoff, since_s = self._target.backoff(), 0.0
        while True:
            waited_s = await anext(backoff)
            snapshot = await self._take_snapshot()
            action = self._next_action(snapshot)
            if not isinstance(action, WaitAction):
                return snapshot, action
            if action.limit_s == inf:  # This wait has no limit, so time the next wait from here.
                since_s, self._progress = waited_s, replace(self._progress, has_acted=True)
            elif waited_s - since_s >= action.limit_s:
                raise PreconditionError(*action.reasons)
            self._target.report(f"waiting: {action.reasons[0]}")

    async def _take_snapshot(self) -> ClusterSnapshot:
        snapshot = await self._target.take_snapshot()
        if not self._is_cluster_verified:
            preconditions.check_cluster(snapshot.store, self._plan)
            self._is_cluster_verified = True
        return snapshot

    def _next_action(self, snapshot: ClusterSnapshot) -> ApplyAction:
        progress = replace(self._progress, is_managed=snapshot.controller is NodeAutoscaler.UNMOOR)
        return next_action.decide_next_action(snapshot.store, self._plan, progress, snapshot.moment)
