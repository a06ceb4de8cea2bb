"""Decides from the cloud's answers whether an instance is gone or terminating.

Both ``get`` and ``terminate`` may answer not-found. The latest answer counts, since credentials may
have been fixed in between. An error is no answer.

A cloud may be eventually consistent: for ``cadence.instanceVisibility`` after a launch, not-found
and absence from a list prove nothing. That window is read from timestamps of the Machine or Node,
so it survives a restart. A reported state counts at once.
"""

from __future__ import annotations

from datetime import datetime
from typing import Any

from unmoor.lifecycle.effects import Observe
from unmoor.model.base import Ref
from unmoor.model.instance import CloudInstance, InstanceState
from unmoor.model.machine import MACHINE_LAUNCHED, Machine
from unmoor.model.moment import Moment
from unmoor.model.observation import Answer, Asked, ProblemKind
from unmoor.model.snapshot import View
from unmoor.policy import heartbeat
from unmoor.policy.verdict import Method, Reason, Verdict

_TRANSIENT = frozenset({ProblemKind.UNKNOWN, ProblemKind.TOO_MANY_REQUESTS, ProblemKind.NOT_FOUND})
"""Termination errors that need no operator. Not-found is retried only soon after a launch."""


def proves_absence(
    view: View, answer: Answer[Any], provider_id: str, machine: Machine | None = None
) -> bool:
    """True when ``answer`` is not-found, and the instance is too old to be merely invisible.

    Pass ``machine`` if its status may not name the instance yet.
    """
    if not answer.is_missing:
        return False
    machines = view.machines_claiming(provider_id) if machine is None else (machine,)
    if machines:
        return not any(predates_visibility(view, answer, owner) for owner in machines)
    created = (node.metadata.creation_timestamp for node in view.nodes_of(provider_id))
    return not any(_is_in_window(view, answer, timestamp) for timestamp in created)


def predates_visibility(view: View, answer: Answer[Any], machine: Machine) -> bool:
    """True when ``answer`` was requested while the Machine's instance could still be invisible."""
    launch = view.answer(Asked.LAUNCH, machine.launch_token)
    window_s = view.settings.cadence.instance_visibility_s
    # The monotonic clock, where this process made the call, is immune to wall clock jumps.
    if launch is not None and answer.asked_at < launch.at.after(window_s):
        return True
    return _is_in_window(view, answer, _latest_launch_time(machine))


def _latest_launch_time(machine: Machine) -> datetime | None:
    """Return a time by which the Machine's instance had been launched, if it has one."""
    if machine.linked_to:
        return machine.metadata.creation_timestamp
    if machine.provider_id:
        return machine.since(MACHINE_LAUNCHED) or machine.metadata.creation_timestamp
    return machine.metadata.deletion_timestamp  # a deleted Machine is never launched


def _is_in_window(view: View, answer: Answer[Any], launched_at: datetime | None) -> bool:
    if launched_at is None:
        return False
    latency_s = answer.at.mono - answer.asked_at
    return answer.at.since_s(launched_at) - latency_s < view.settings.cadence.instance_visibility_s


def is_gone(view: View, provider_id: str, machine: Machine | None = None) -> bool:
    """True when the instance is terminated or does not exist. Ids are never used again."""
    word = _last_word(view, provider_id, machine)
    if word is None or word.is_missing:
        return word is not None
    found = word.result
    return isinstance(found, CloudInstance) and found.state is InstanceState.TERMINATED


def is_disputed(view: View, provider_id: str, moment: Moment) -> bool:
    """True when the cloud knows no such machine, and a node of it is alive all the same.

    A cloud that knows the machine, and says that it has ended, is believed.
    """
    word = _last_word(view, provider_id)
    is_unheard_of = word is not None and word.is_missing
    return is_unheard_of and bool(heartbeat.sign_of_life(view, provider_id, moment))


def is_told_to_go(view: View, provider_id: str) -> bool:
    """True when the cloud has accepted the order."""
    answer = view.answer(Asked.TERMINATION, provider_id)
    return bool(provider_id) and answer is not None and answer.result is True


def is_going(view: View, provider_id: str, machine: Machine | None = None) -> bool:
    """True when nothing has to be done any more to end the machine."""
    return is_gone(view, provider_id, machine) or is_told_to_go(view, provider_id)


def told_again_at(view: View, provider_id: str) -> float | None:
    """When the cloud is told again, after it refused or the answer was lost; None when neither."""
    answer = view.answer(Asked.TERMINATION, provider_id)
    if answer is None or answer.problem is None:
        return None
    return answer.again_at(view.settings.cadence.terminate_again_s)


def check_state(view: View, provider_id: str) -> tuple[Observe, ...]:
    """Read the instance once after ``terminate`` did not find it: it may be terminated already."""
    termination, state = view.answer(Asked.TERMINATION, provider_id), view.instance(provider_id)
    if termination is None or not termination.is_missing:
        return ()
    if state is not None and state.at.mono >= termination.at.mono:
        return ()
    return (Observe(asked=Asked.INSTANCE, subject=provider_id, why="terminate did not find it"),)


def refused(view: View, subject: Ref, method: Method, provider_id: str) -> Verdict:
    """Say that the cloud did not accept the order, or that its answer was lost.

    A machine that nobody can end costs money, so a person hears of it; what passes by itself is no
    warning.
    """
    answer = view.answer(Asked.TERMINATION, provider_id)
    assert answer is not None
    assert answer.problem is not None
    is_definite = answer.problem.kind not in _TRANSIENT
    hint = ", since a new instance may not be visible yet" if answer.is_missing else ""
    return Verdict(
        subject=subject,
        method=method,
        reason=Reason.TERMINATION_REFUSED,
        message=(
            f"the cloud did not accept the termination of {provider_id} "
            f"({answer.problem.kind}): {answer.problem.message}; it is asked again{hint}"
        ),
        evidence={"provider_id": provider_id},
        event="TerminationRefused",
        is_warning=is_definite,
    )


def _last_word(view: View, provider_id: str, machine: Machine | None = None) -> Answer[Any] | None:
    """The latest answer that says something, None when there is none."""
    if not provider_id:
        return None
    answers = (view.instance(provider_id), view.answer(Asked.TERMINATION, provider_id))
    telling = [
        answer
        for answer in answers
        if answer is not None
        and (answer.problem is None or proves_absence(view, answer, provider_id, machine))
    ]
    return max(telling, key=lambda one: one.at.mono, default=None)
