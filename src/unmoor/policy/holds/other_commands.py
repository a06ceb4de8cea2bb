"""Holds nodes for the commands that are running, or that only ``unmoor apply`` may start."""

from collections.abc import Iterator

from unmoor.model.disruption import Disruption
from unmoor.model.kinds import DISRUPTIONS
from unmoor.policy.context import concurrency
from unmoor.policy.holds import circuit_breakers
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Ends, Hold, Reason


def check_apply_only(ctx: HoldContext) -> Iterator[Hold]:
    for cause in circuit_breakers.check_apply_only_mode(ctx.view):
        remedy = "run unmoor apply, or remove that setting"
        yield Hold(Reason.CIRCUIT_BREAKER_OPEN, cause, remedy, Ends.BY_USER, omits_remedy=True)


def check_start(ctx: HoldContext) -> Iterator[Hold]:
    for name, cause in concurrency.find_start_blockers(ctx.view).items():
        yield build_hold(ctx.view.all(DISRUPTIONS)["", name], cause)


def check_locks(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    if conflict := ctx.state.locks.find_conflict(candidate):
        command, clause = conflict
        state = "stalled" if command.stall else "running"
        yield build_hold(command, f"it waits for the {state} disruption {command.name}, {clause}")


def build_hold(command: Disruption, cause: str) -> Hold:
    return Hold(
        Reason.COMMAND_RUNNING,
        cause,
        f"wait, or see unmoor explain disruption/{command.name}",
        Ends.WITH_CAUSE if command.stall else Ends.SOON,
        evidence={"disruption": command.name},
        omits_remedy=True,
        has_event=False,
        may_wait=False,
    )
