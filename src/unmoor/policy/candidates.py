"""May this node go, if a method wants it to? The checks of spec 2.2 and 2.3, in their order.

First comes what makes a node none at all, which is for ``explain`` alone. Then the method is asked.
What blocks a node that the method wants is told as the event ``DeprovisioningBlocked`` on Node and
Machine, since a person may not expect it: all of it, so that no reason hides another. Among it is
what protects pods, so that no method can forget it: a budget that is exhausted, and the
do-not-evict annotation. Whether the node's instance type is still on offer (check 8) needs a
catalogue and comes with provisioning.

Must not: know any method.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import TypeAlias

import msgspec

from unmoor.model import names
from unmoor.model.base import condition_of
from unmoor.model.kinds import ref_of
from unmoor.model.machine import Machine
from unmoor.model.moment import Moment, later, rfc3339
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy import backoff, drain, nomination, ownership, pause, pods, protection, stalls
from unmoor.policy.command import Candidate, Found, Judged
from unmoor.policy.roster import Roster
from unmoor.policy.shutdown import status
from unmoor.policy.verdict import Method, Reason, Verdict

BLOCKED = "DeprovisioningBlocked"
REQUIRED_LABELS = (names.CAPACITY_TYPE, names.ZONE)

Wants: TypeAlias = Callable[[Candidate, Moment], Verdict]
"""What a method says of one node: a refusal, or a verdict that is none when it wants the node."""
TOLD_MAX = 3
"""Of so many pods on one node that block for the same reason it is told."""


def find(
    view: View, method: Method, wants: Wants, moment: Moment, roster: Roster | None = None
) -> Found:
    """Look at every node for one method. ``roster``: of this view and moment, for all methods."""
    known = roster or Roster(view, moment, is_of_all=True)
    judged = (_judged(known, node, method, wants) for node in known.nodes)
    return Found(method, tuple(judged))


def judge(
    view: View, node: Node, method: Method, wants: Wants, moment: Moment, *, running: str = ""
) -> Judged:
    """Return the candidate, or why it is none.

    ``running``: the command that already acts on the node, for the look that it takes before it
    becomes irrevocable; without it a node in any command is refused.
    """
    return _judged(Roster(view, moment), node, method, wants, running)


def _judged(roster: Roster, node: Node, method: Method, wants: Wants, running: str = "") -> Judged:
    if (known := roster.candidates.get(node.name)) is not None:
        return _asked(roster, known, method, wants)
    view, machine = roster.view, roster.machine_of(node)
    if machine is None:
        return Judged(_is_foreign(view, node, method))
    out = _is_out(view, node, machine, method, running)
    if out is not None:
        return Judged(out)
    provisioner = view.provisioner(node.provisioner_name)
    if provisioner is None:
        # Nobody can say whether a method wants it; that is told.
        message = f'its provisioner "{node.provisioner_name}" does not exist'
        missing = _blocked(node, machine, method, Reason.PROVISIONER_MISSING, message)
        return _staying(*_protecting(node, machine, method), missing)
    candidate = Candidate(node, machine, provisioner, roster.counted(node.name))
    roster.candidates[node.name] = candidate
    return _asked(roster, candidate, method, wants)


def _asked(roster: Roster, candidate: Candidate, method: Method, wants: Wants) -> Judged:
    node, machine = candidate.node, candidate.machine
    verdict = wants(candidate, roster.moment)
    if verdict.is_refusal and not verdict.event:
        return Judged(verdict)
    blocked = (
        *_protecting(node, machine, method),
        *_holding(roster, candidate, method),
        *roster.blocking(candidate, method, partial(_blocking_pods, roster, candidate, method)),
    )
    if verdict.is_refusal:
        return _staying(verdict, *blocked)
    return _staying(*blocked) if blocked else Judged(verdict, candidate)


def _staying(first: Verdict, *more: Verdict) -> Judged:
    return Judged(first, more=more)


# What makes a node no candidate, whatever a method wants.


def _is_foreign(view: View, node: Node, method: Method) -> Verdict:
    machine = view.machine_of(node)
    if not ownership.is_ours(view, node):
        message = ownership.why_not_ours(view, node)
        return _refuse(node, machine, method, Reason.NOT_OURS, message)
    message = f"node {node.name} has no machine, or more than one"
    return _refuse(node, machine, method, Reason.NO_MACHINE, message)


def _is_out(
    view: View, node: Node, machine: Machine, method: Method, running: str
) -> Verdict | None:
    if node.is_deleting or machine.is_deleting:
        message = f"node {node.name} is being deleted"
        return _refuse(node, machine, method, Reason.BEING_DELETED, message)
    if node.disruption not in {"", running}:
        message = f"node {node.name} is part of disruption {node.disruption}"
        return _refuse(node, machine, method, Reason.IN_DISRUPTION, message)
    if not node.is_initialized:
        message = f"node {node.name} is not initialized"
        return _refuse(node, machine, method, Reason.NOT_INITIALIZED, message)
    if not node.provisioner_name:
        message = f'node {node.name} has no label "{names.PROVISIONER_NAME}"'
        return _refuse(node, machine, method, Reason.LABEL_MISSING, message)
    provisioner = view.provisioner(node.provisioner_name)
    if provisioner is not None and provisioner.is_deleting:
        # T07: the cascade takes its nodes; nobody else picks victims among them.
        message = f"provisioner {provisioner.name} is being deleted, and its nodes with it"
        return _refuse(node, machine, method, Reason.BEING_DELETED, message)
    return None


# What blocks a node that a method wants.


def _protecting(node: Node, machine: Machine, method: Method) -> Iterator[Verdict]:
    if annotation := protection.of_node(node, machine):
        message = f'it carries the annotation "{annotation}"; remove it to allow this'
        yield _blocked(node, machine, method, Reason.DO_NOT_DISRUPT, message)
    for label in REQUIRED_LABELS:
        if label not in node.metadata.labels and not machine.converted_from:
            message = f'the required label "{label}" is absent'
            yield _blocked(node, machine, method, Reason.LABEL_MISSING, message)


def _holding(roster: Roster, candidate: Candidate, method: Method) -> Iterator[Verdict]:
    view, moment = roster.view, roster.moment
    node, machine = candidate.node, candidate.machine
    if paused := pause.why(view, node, candidate.provisioner, moment):
        yield _blocked(node, machine, method, Reason.PAUSED, paused)
    errors = roster.errors_of(candidate.provisioner)
    if errors:
        message = f"its provisioner is not valid: {errors[0]}"
        yield _blocked(node, machine, method, Reason.PROVISIONER_INVALID, message)
    if words := _why_held_by_shutdown(view, node, moment):
        yield _blocked(node, machine, method, Reason.SHUTTING_DOWN, words)
    coming = nomination.nominated_for(view, node, moment)
    if coming is not None:
        message = f"it is nominated for the pending pod {coming.namespace}/{coming.name}"
        yield _blocked(node, machine, method, Reason.NOMINATED, message)
    if words := _is_unreplaced(view, candidate, method, moment):
        yield _blocked(node, machine, method, Reason.REPLACEMENT_FAILED, words)
    if (left_alone := _left_alone(view, candidate, method, moment)) is not None:
        yield left_alone


def _why_held_by_shutdown(view: View, node: Node, moment: Moment) -> str:
    """A reboot is no reason to remove a node. One that stays off must not be kept for ever."""
    if status.is_announced_by_kubelet(node) or (node.has_shutdown_taint and node.is_ready):
        return "it is shutting down"
    ready = condition_of(node.status.conditions, "Ready") if node.has_shutdown_taint else None
    since = ready.last_transition_time if ready else None
    limit_s = view.settings.cadence.reboot_limit_s
    if since is None or not moment.is_recent(since, limit_s):
        return ""
    return f"it may be rebooting; it is left alone until {rfc3339(later(since, limit_s))}"


def _left_alone(view: View, candidate: Candidate, method: Method, moment: Moment) -> Verdict | None:
    """The latest command that went on without it says why."""
    node, machine = candidate.node, candidate.machine
    respect_s = view.settings.cadence.uncordon_respect_s
    for command in view.disruptions_without(node.uid):
        since = command.status.finished_at
        is_over = since is None or not moment.is_recent(since, respect_s)
        if since is None or is_over or node.uid in command.unreplaced:
            continue
        until = later(since, respect_s)
        if node.uid in command.taken_back:
            message = (
                f"a person took it back from disruption {command.name}; "
                f"it is left alone until {rfc3339(until)}"
            )
            return _blocked(node, machine, method, Reason.TAKEN_BACK, message)
        why = command.status.left_out[node.name].message
        message = (
            f"disruption {command.name} went on without it: {why}; "
            f"it is left alone until {rfc3339(until)}"
        )
        return _blocked(node, machine, method, Reason.WRITE_REFUSED, message)
    return None


def _is_unreplaced(view: View, candidate: Candidate, method: Method, moment: Moment) -> str:
    """What was to replace it did not come up: the same is not tried again at once.

    An empty node needs no replacement, and what another method wants may be another one.
    """
    cadence, uid = view.settings.cadence, candidate.node.uid
    failed = [
        (command.status.finished_at, command.name)
        for command in view.disruptions_without(uid)
        if uid in command.unreplaced
        and command.spec.method == method
        and command.status.finished_at is not None
        and backoff.is_counted(command.status.finished_at, cadence, moment)
    ]
    until = backoff.until((ended for ended, _ in failed), cadence, moment)
    if until is None or not candidate.pods:
        return ""
    _, name = max(failed)
    return f"its replacement in disruption {name} failed; it is left alone until {rfc3339(until)}"


def _blocking_pods(roster: Roster, candidate: Candidate, method: Method) -> Iterator[Verdict]:
    """Spec 2.3 as ruled: budgets first, then the annotation; of those pods that may block.

    A pod that cannot be read may be any pod. Of each kind of reason a few are told.
    """
    view, node, machine = roster.view, candidate.node, candidate.machine
    for unreadable in view.unreadable_pods_on(node.name)[:TOLD_MAX]:
        message = pods.about_unreadable(*unreadable)
        yield _blocked(node, machine, method, Reason.UNREADABLE_POD, message)
    blocking = pods.blocking(candidate.pods, roster.moment, pods.patience_of(view))
    yield from islice(_budgets_of(roster, candidate, blocking, method), TOLD_MAX)
    for kept in islice(protection.of_pods(view, candidate, blocking, roster.moment), TOLD_MAX):
        message = (
            f"pod {kept.pod.namespace}/{kept.pod.name} carries the annotation "
            f'"{kept.annotation}"; {kept.remedy}'
        )
        yield _blocked(node, machine, method, Reason.DO_NOT_EVICT, message)


def _budgets_of(
    roster: Roster, candidate: Candidate, blocking: Sequence[Pod], method: Method
) -> Iterator[Verdict]:
    """Each budget is told once, however many of its pods are there."""
    node, machine = candidate.node, candidate.machine
    told: set[tuple[str, ...]] = set()
    for pod in blocking:
        budgets = roster.budgets_over(pod)
        if not budgets:
            continue
        names_of = tuple(f"{one.namespace}/{one.name}" for one in budgets)
        is_two = len(budgets) > 1
        if names_of in told or not drain.is_held(pod, budgets):
            continue
        told.add(names_of)
        message = drain.about_budgets(pod, budgets)
        if is_two:
            yield _blocked(node, machine, method, Reason.TWO_BUDGETS, message)
        else:
            yield _held(candidate, method, names_of[0], message)
    for budget in stalls.stalling(blocking, roster.budgets_over):
        yield _held(candidate, method, "/".join(budget.key), stalls.about(budget))


def _held(candidate: Candidate, method: Method, budget: str, message: str) -> Verdict:
    held = _blocked(candidate.node, candidate.machine, method, Reason.BUDGET, message)
    return msgspec.structs.replace(held, evidence={**held.evidence, "budget": budget})


def _refuse(
    node: Node, machine: Machine | None, method: Method, reason: Reason, message: str
) -> Verdict:
    return Verdict(
        subject=ref_of(node),
        method=method,
        reason=reason,
        message=message,
        evidence={"machine": machine.name if machine is not None else ""},
    )


def _blocked(node: Node, machine: Machine, method: Method, reason: Reason, message: str) -> Verdict:
    """A refusal that is told on Node and Machine (10.2)."""
    return Verdict(
        subject=ref_of(node),
        method=method,
        reason=reason,
        message=f"{method} is blocked: {message}",
        evidence={"machine": machine.name},
        event=BLOCKED,
        also_on=(ref_of(machine),),
    )
