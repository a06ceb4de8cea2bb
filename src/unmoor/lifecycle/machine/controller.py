"""The Machine lifecycle controller.

The phases in order: finalizer, owner reference, launch, registration, initialization. A Machine
that gets no node in time is deleted (liveness). Unmanaged Machines are never written.
"""

from __future__ import annotations

from typing import TypeAlias, assert_never

import msgspec

from unmoor.lifecycle.effects import MarkUnavailable, add_finalizer, owner_reference, set_owners
from unmoor.lifecycle.machine import deletion, launch, missing_node, registration
from unmoor.lifecycle.machine.launch import delete_failed_machine
from unmoor.lifecycle.step import Step, join, report_step
from unmoor.model import names
from unmoor.model.cluster import AWS_SCHEME
from unmoor.model.karpenter.node_claim import CLAIM_REGISTERED, NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.ownership import (
    explain_unmanaged_machine,
    has_managed_by_annotation,
    is_managed_machine,
)
from unmoor.policy.provisioning import offerings
from unmoor.policy.provisioning.offerings import RegistrationFailure
from unmoor.policy.verdict import Method, Reason, Verdict


class Memory(msgspec.Struct, frozen=True):
    """The number of consecutive lost responses to the current launch."""

    lost_responses: int = 0


class MachineIgnored(msgspec.Struct, frozen=True):
    """The Machine does not exist, or is deleted and lacks the termination finalizer."""


class UnmanagedMachine(msgspec.Struct, frozen=True):
    """The Machine is not managed by this controller."""

    machine: NodeClaim


class MissingFinalizer(msgspec.Struct, frozen=True):
    """The Machine lacks the termination finalizer."""

    machine: NodeClaim


class MissingOwner(msgspec.Struct, frozen=True):
    """The Machine's provisioner exists but is not its owner yet (R4)."""

    machine: NodeClaim
    provisioner: NodePool


class NodeMissing(msgspec.Struct, frozen=True):
    """The Machine's node was removed without being terminated."""

    machine: NodeClaim


class RegistrationTimedOut(msgspec.Struct, frozen=True):
    """No node has registered, or come back, within the timeout."""

    machine: NodeClaim


class MachineLaunching(msgspec.Struct, frozen=True):
    """The Machine has no instance yet."""

    machine: NodeClaim


class MachineRegistering(msgspec.Struct, frozen=True):
    """The Machine has no registered node."""

    machine: NodeClaim


class MachineInitializing(msgspec.Struct, frozen=True):
    """The node is registered but not initialized."""

    machine: NodeClaim


class MachineRunning(msgspec.Struct, frozen=True):
    """The Machine is initialized."""

    machine: NodeClaim


Phase: TypeAlias = (
    MachineIgnored
    | UnmanagedMachine
    | MissingFinalizer
    | MissingOwner
    | NodeMissing
    | RegistrationTimedOut
    | MachineLaunching
    | MachineRegistering
    | MachineInitializing
    | MachineRunning
    | deletion.Phase
)


def determine_phase(view: View, key: str, moment: Moment) -> Phase:
    machine = view.machine(key)
    if machine is None:
        return MachineIgnored()
    if not is_managed_machine(machine, view.identity):
        return UnmanagedMachine(machine)
    if machine.is_deleting:
        has_finalizer = names.TERMINATION_FINALIZER in machine.metadata.finalizers
        return deletion.determine_phase(view, machine) if has_finalizer else MachineIgnored()
    if names.TERMINATION_FINALIZER not in machine.metadata.finalizers:
        return MissingFinalizer(machine)  # T148
    provisioner = view.provisioner(machine.provisioner_name)
    if provisioner is not None and not _is_owned(machine):
        return MissingOwner(machine, provisioner)
    if not machine.is_registered and _has_timed_out(view, machine, moment):
        return RegistrationTimedOut(machine)
    if not machine.is_launched:
        return MachineLaunching(machine)
    if not machine.is_registered:
        return MachineRegistering(machine)
    if missing_node.needs_recovery(view, machine):
        return NodeMissing(machine)
    return MachineRunning(machine) if machine.is_initialized else MachineInitializing(machine)


def _is_owned(machine: NodeClaim) -> bool:
    return any(ref.kind == machine.api.terms.kind for ref in machine.metadata.owner_references)


def _has_timed_out(view: View, machine: NodeClaim, moment: Moment) -> bool:
    if liveness_deadline(view, machine, moment) > moment.mono:
        return False
    return not machine.node_name or missing_node.is_node_missing(view, machine)


def liveness_deadline(view: View, machine: NodeClaim, moment: Moment) -> float:
    """Return when a Machine without a node is deleted (T128).

    A Machine whose node went missing has a longer timeout, since the node may come back.
    """
    timing = view.settings.timing
    limit_s = timing.missing_node_timeout_s if machine.node_name else timing.registration_timeout_s
    return moment.mono + limit_s - moment.since_s(missing_node.missing_since(machine, moment))


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    step = _reconcile_phase(view, determine_phase(view, key, moment), memory, moment)
    verdict = _check_duplicate_claim(view, key)
    return step if verdict is None else join(step, report_step(verdict))


def _check_duplicate_claim(view: View, key: str) -> Verdict | None:
    """Warn if several Machines refer to the same instance. Only a user can tell which is right."""
    machine = view.machine(key)
    if machine is None or machine.is_deleting or not is_managed_machine(machine, view.identity):
        return None
    for provider_id in machine.provider_ids:
        others = deletion.other_claimants(view, machine, provider_id)
        if others:
            return Verdict(
                subject=object_ref(machine),
                method=Method.LIFECYCLE,
                reason=Reason.DUPLICATE_PROVIDER_ID,
                message=(
                    f"{machine.terms.claim_noun}s {machine.name} and "
                    f"{', '.join(other.name for other in others)} "
                    f"claim the same instance {provider_id}; delete the duplicate; the instance is "
                    f"kept while any {machine.terms.claim_kind} claims it"
                ),
                evidence={"provider_id": provider_id, "others": len(others)},
                event="ClaimedTwice",
                is_warning=True,
            )
    return None


def _reconcile_phase(
    view: View, phase: Phase, memory: Memory | None, moment: Moment
) -> Step[Memory]:
    match phase:
        case MachineIgnored():
            return Step()
        case UnmanagedMachine(machine):
            return _report_unmanaged(view, machine)
        case MissingFinalizer(machine):
            return _add_termination_finalizer(machine)
        case MissingOwner(machine, provisioner):
            return _add_owner(machine, provisioner)
        case NodeMissing(machine):
            return _handle_missing_node(view, machine, moment)
        case RegistrationTimedOut(machine):
            return _delete_unregistered(view, machine, moment)
        case MachineLaunching(machine):
            return _reconcile_launch(view, machine, memory, moment)
        case MachineRegistering(machine):
            return _register(view, machine, moment)
        case MachineInitializing(machine) | MachineRunning(machine):
            return join(
                registration.restore_registration(view, machine),
                _reconcile_initialization(view, phase, moment),
            )
        case _:
            return deletion.reconcile(view, phase, moment)


def _reconcile_initialization(
    view: View, phase: MachineInitializing | MachineRunning, moment: Moment
) -> Step[Memory]:
    match phase:
        case MachineInitializing(machine):
            return registration.initialize(view, machine, moment)
        case MachineRunning(machine):
            return registration.reinitialize(view, machine)
        case never:
            assert_never(never)


def _report_unmanaged(view: View, machine: NodeClaim) -> Step[Memory]:
    """Publish an event only if the Machine is annotated as ours, or its deletion is stuck."""
    is_annotated = has_managed_by_annotation(machine.metadata.annotations, view.identity)
    is_stuck = machine.is_deleting and names.TERMINATION_FINALIZER in machine.metadata.finalizers
    event = "MachineUnknown" if is_annotated else "NotOurs"
    verdict = Verdict(
        subject=object_ref(machine),
        method=Method.LIFECYCLE,
        reason=Reason.MACHINE_UNKNOWN if is_annotated else Reason.NOT_MANAGED,
        message=explain_unmanaged_machine(machine, view.identity),
        evidence={"provider_id": machine.provider_id},
        event=event if is_annotated or is_stuck else "",
        is_warning=is_annotated,
    )
    return report_step(verdict)


def _add_termination_finalizer(machine: NodeClaim) -> Step[Memory]:
    patch = add_finalizer(
        machine, names.TERMINATION_FINALIZER, cause="adding the termination finalizer"
    )
    return Step(effects=(patch,))


def _add_owner(machine: NodeClaim, provisioner: NodePool) -> Step[Memory]:
    """Make the Provisioner an owner, so that deleting it deletes the Machine and its node (R4)."""
    owners = (*machine.metadata.owner_references, owner_reference(provisioner))
    patch = set_owners(machine, owners, cause=f"{provisioner.display_name} launched it")
    return Step(effects=(patch,))


def _reconcile_launch(
    view: View, machine: NodeClaim, memory: Memory | None, moment: Moment
) -> Step[Memory]:
    if machine.condition(CLAIM_REGISTERED) is None:
        # Persist the start of the liveness timeout before the first launch attempt (T129).
        return registration.register(view, machine, moment)
    step = launch.reconcile(view, machine, memory.lost_responses if memory else 0, moment)
    return Step(
        effects=step.effects,
        memory=None if step.memory is None else Memory(lost_responses=step.memory),
        verdicts=step.verdicts,
        wake_at=min(
            liveness_deadline(view, machine, moment),
            step.wake_at if step.wake_at is not None else float("inf"),
        ),
    )


def _register(view: View, machine: NodeClaim, moment: Moment) -> Step[Memory]:
    step: Step[Memory] = registration.register(view, machine, moment)
    due = liveness_deadline(view, machine, moment)
    if due <= moment.mono:
        # A node without a providerID may still turn out to be this Machine's.
        due = moment.after(view.settings.timing.resync_interval_s)
    return join(join(step, Step(wake_at=due)), missing_node.report_missing(view, machine, moment))


def _handle_missing_node(view: View, machine: NodeClaim, moment: Moment) -> Step[Memory]:
    """Start the missing-node timeout. It is stored in a condition, so it survives a restart."""
    read_step = missing_node.confirm_missing(view, machine, moment)
    return _register(view, machine, moment) if read_step is None else read_step


def _delete_unregistered(view: View, machine: NodeClaim, moment: Moment) -> Step[Memory]:
    if machine.node_name:
        return missing_node.delete_machine(view, machine, moment)
    limit_min = view.settings.timing.registration_timeout_s / 60
    failure = offerings.build_registration_failure(view, machine, moment)
    verdict = Verdict(
        subject=object_ref(machine),
        method=Method.LIFECYCLE,
        reason=Reason.NEVER_REGISTERED,
        message=(
            f"deleting {machine.display_name}: no node registered within {limit_min:g}m; check the "
            "instance's console output, user data and connectivity to the API "
            f"server{_usual_cause(view, machine)}{_describe_backoff(machine, failure)}"
        ),
        evidence={"provider_id": machine.provider_id},
        event="NeverRegistered",
        is_warning=True,
    )
    step: Step[Memory] = delete_failed_machine(
        machine, verdict, cause="registration timed out", metric_reason="liveness"
    )
    if failure is None:
        return step
    avoid = MarkUnavailable(
        subject=failure.subject, count=failure.attempts, cause="registration timed out"
    )
    return join(step, Step(effects=(avoid,)))


def _usual_cause(view: View, machine: NodeClaim) -> str:
    if view.identity.scheme != AWS_SCHEME or not machine.is_launched:
        return ""
    return (
        ". On EKS the usual cause is a node role without an access entry: create one of type "
        "EC2_LINUX or EC2_WINDOWS with `aws eks create-access-entry`"
    )


def _describe_backoff(machine: NodeClaim, failure: RegistrationFailure | None) -> str:
    if failure is None:
        return ""
    streak = f" ({failure.attempts} consecutive failures)" if failure.attempts > 1 else ""
    return (
        f". {machine.terms.kind} {machine.provisioner_name} avoids {failure.offering} for "
        f"{failure.backoff_s / 60:g}m{streak}"
    )
