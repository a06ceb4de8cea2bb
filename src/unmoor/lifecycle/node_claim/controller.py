"""The NodeClaim lifecycle controller.

The phases in order: finalizer, owner reference, launch, registration, initialization. A NodeClaim
that gets no node in time is deleted (liveness). Unmanaged NodeClaims are never written.
"""

from typing import assert_never

import msgspec

from unmoor.lifecycle.node_claim import deletion, launch, missing_node, registration
from unmoor.lifecycle.node_claim.launch import delete_failed_node_claim
from unmoor.model import names
from unmoor.model.cluster import AWS_SCHEME
from unmoor.model.karpenter.node_claim import CLAIM_REGISTERED, NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.managed_by import explain_unmanaged_node_claim, has_managed_by_annotation
from unmoor.model.state.ownership import is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings
from unmoor.policy.provisioning.offerings import RegistrationFailure
from unmoor.steps.effects import MarkUnavailable, add_finalizer, owner_reference, set_owners
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict


class Memory(msgspec.Struct, frozen=True):
    """The number of consecutive lost responses to the current launch."""

    lost_responses: int = 0


class NodeClaimIgnored(msgspec.Struct, frozen=True):
    """The NodeClaim does not exist, or is deleted and lacks the termination finalizer."""


class UnmanagedNodeClaim(msgspec.Struct, frozen=True):
    """The NodeClaim is not managed by this controller."""

    node_claim: NodeClaim


class MissingFinalizer(msgspec.Struct, frozen=True):
    """The NodeClaim lacks the termination finalizer."""

    node_claim: NodeClaim


class MissingOwner(msgspec.Struct, frozen=True):
    """The NodeClaim's NodePool exists but is not its owner yet."""

    node_claim: NodeClaim
    node_pool: NodePool


class NodeMissing(msgspec.Struct, frozen=True):
    """The NodeClaim's node was removed without being terminated."""

    node_claim: NodeClaim


class RegistrationTimedOut(msgspec.Struct, frozen=True):
    """No node has registered, or come back, within the timeout."""

    node_claim: NodeClaim


class NodeClaimLaunching(msgspec.Struct, frozen=True):
    """The NodeClaim has no instance yet."""

    node_claim: NodeClaim


class NodeClaimRegistering(msgspec.Struct, frozen=True):
    """The NodeClaim has no registered node."""

    node_claim: NodeClaim


class NodeClaimInitializing(msgspec.Struct, frozen=True):
    """The node is registered but not initialized."""

    node_claim: NodeClaim


class NodeClaimRunning(msgspec.Struct, frozen=True):
    """The NodeClaim is initialized."""

    node_claim: NodeClaim


type Phase = (
    NodeClaimIgnored
    | UnmanagedNodeClaim
    | MissingFinalizer
    | MissingOwner
    | NodeMissing
    | RegistrationTimedOut
    | NodeClaimLaunching
    | NodeClaimRegistering
    | NodeClaimInitializing
    | NodeClaimRunning
    | deletion.Phase
)


def determine_phase(view: View, key: str, moment: Moment) -> Phase:
    node_claim = view.node_claim(key)
    if node_claim is None:
        return NodeClaimIgnored()
    if not is_managed_node_claim(node_claim, view.identity):
        return UnmanagedNodeClaim(node_claim)
    if node_claim.is_deleting:
        has_finalizer = names.TERMINATION_FINALIZER in node_claim.metadata.finalizers
        return deletion.determine_phase(view, node_claim) if has_finalizer else NodeClaimIgnored()
    if names.TERMINATION_FINALIZER not in node_claim.metadata.finalizers:
        # The finalizer precedes the launch, so that deleting the NodeClaim cannot leak an instance.
        return MissingFinalizer(node_claim)
    node_pool = view.node_pool(node_claim.node_pool_name)
    if node_pool is not None and not _is_owned(node_claim):
        return MissingOwner(node_claim, node_pool)
    if not node_claim.is_registered and _has_timed_out(view, node_claim, moment):
        return RegistrationTimedOut(node_claim)
    if not node_claim.is_launched:
        return NodeClaimLaunching(node_claim)
    if not node_claim.is_registered:
        return NodeClaimRegistering(node_claim)
    if missing_node.needs_recovery(view, node_claim):
        return NodeMissing(node_claim)
    return (
        NodeClaimRunning(node_claim)
        if node_claim.is_initialized
        else NodeClaimInitializing(node_claim)
    )


def _is_owned(node_claim: NodeClaim) -> bool:
    return any(
        ref.kind == node_claim.api.terms.kind for ref in node_claim.metadata.owner_references
    )


def _has_timed_out(view: View, node_claim: NodeClaim, moment: Moment) -> bool:
    if liveness_deadline(view, node_claim, moment) > moment.mono:
        return False
    return not node_claim.node_name or missing_node.is_node_missing(view, node_claim)


def liveness_deadline(view: View, node_claim: NodeClaim, moment: Moment) -> float:
    """Return when a NodeClaim without a node is deleted.

    A NodeClaim whose node went missing has a longer timeout, since the node may come back.
    """
    timing = view.settings.timing
    limit_s = (
        timing.missing_node_timeout_s if node_claim.node_name else timing.registration_timeout_s
    )
    return moment.mono + limit_s - moment.since_s(missing_node.missing_since(node_claim, moment))


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    step = _reconcile_phase(view, determine_phase(view, key, moment), memory, moment)
    verdict = _check_duplicate_claim(view, key)
    return step if verdict is None else join(step, report_step(verdict))


def _check_duplicate_claim(view: View, key: str) -> Verdict | None:
    """Warn if several claims refer to the same instance. Only a user can tell which is right."""
    node_claim = view.node_claim(key)
    if (
        node_claim is None
        or node_claim.is_deleting
        or not is_managed_node_claim(node_claim, view.identity)
    ):
        return None
    for provider_id in node_claim.provider_ids:
        others = deletion.other_claimants(view, node_claim, provider_id)
        if others:
            return Verdict(
                subject=object_ref(node_claim),
                method=Method.LIFECYCLE,
                reason=Reason.DUPLICATE_PROVIDER_ID,
                message=(
                    f"{node_claim.terms.claim_noun}s {node_claim.name} and "
                    f"{', '.join(other.name for other in others)} "
                    f"claim the same instance {provider_id}; delete the duplicate; the instance is "
                    f"kept while any {node_claim.terms.claim_kind} claims it"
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
        case NodeClaimIgnored():
            return Step()
        case UnmanagedNodeClaim(node_claim):
            return _report_unmanaged(view, node_claim)
        case MissingFinalizer(node_claim):
            return _add_termination_finalizer(node_claim)
        case MissingOwner(node_claim, node_pool):
            return _add_owner(node_claim, node_pool)
        case NodeMissing(node_claim):
            return _handle_missing_node(view, node_claim, moment)
        case RegistrationTimedOut(node_claim):
            return _delete_unregistered(view, node_claim, moment)
        case NodeClaimLaunching(node_claim):
            return _reconcile_launch(view, node_claim, memory, moment)
        case NodeClaimRegistering(node_claim):
            return _register(view, node_claim, moment)
        case NodeClaimInitializing(node_claim) | NodeClaimRunning(node_claim):
            return join(
                registration.restore_registration(view, node_claim),
                _reconcile_initialization(view, phase, moment),
            )
        case _:
            return deletion.reconcile(view, phase, moment)


def _reconcile_initialization(
    view: View, phase: NodeClaimInitializing | NodeClaimRunning, moment: Moment
) -> Step[Memory]:
    match phase:
        case NodeClaimInitializing(node_claim):
            return registration.initialize(view, node_claim, moment)
        case NodeClaimRunning(node_claim):
            return registration.reinitialize(view, node_claim)
        case never:
            assert_never(never)


def _report_unmanaged(view: View, node_claim: NodeClaim) -> Step[Memory]:
    """Publish an event only if the NodeClaim is annotated as ours, or its deletion is stuck."""
    is_annotated = has_managed_by_annotation(node_claim.metadata.annotations, view.identity)
    is_stuck = (
        node_claim.is_deleting and names.TERMINATION_FINALIZER in node_claim.metadata.finalizers
    )
    event = "MachineUnknown" if is_annotated else "NotOurs"
    verdict = Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.NODE_CLAIM_UNKNOWN if is_annotated else Reason.NOT_MANAGED,
        message=explain_unmanaged_node_claim(node_claim, view.identity),
        evidence={"provider_id": node_claim.provider_id},
        event=event if is_annotated or is_stuck else "",
        is_warning=is_annotated,
    )
    return report_step(verdict)


def _add_termination_finalizer(node_claim: NodeClaim) -> Step[Memory]:
    patch = add_finalizer(
        node_claim, names.TERMINATION_FINALIZER, cause="adding the termination finalizer"
    )
    return Step(effects=(patch,))


def _add_owner(node_claim: NodeClaim, node_pool: NodePool) -> Step[Memory]:
    """Make the NodePool an owner, so that deleting it deletes the NodeClaim and its node."""
    owners = (*node_claim.metadata.owner_references, owner_reference(node_pool))
    patch = set_owners(node_claim, owners, cause=f"{node_pool.display_name} launched it")
    return Step(effects=(patch,))


def _reconcile_launch(
    view: View, node_claim: NodeClaim, memory: Memory | None, moment: Moment
) -> Step[Memory]:
    if node_claim.condition(CLAIM_REGISTERED) is None:
        # Persist the start of the liveness timeout before the first launch attempt.
        return registration.register(view, node_claim, moment)
    step = launch.reconcile(view, node_claim, memory.lost_responses if memory else 0, moment)
    return Step(
        effects=step.effects,
        memory=None if step.memory is None else Memory(lost_responses=step.memory),
        verdicts=step.verdicts,
        wake_at=min(
            liveness_deadline(view, node_claim, moment),
            step.wake_at if step.wake_at is not None else float("inf"),
        ),
    )


def _register(view: View, node_claim: NodeClaim, moment: Moment) -> Step[Memory]:
    step: Step[Memory] = registration.register(view, node_claim, moment)
    due = liveness_deadline(view, node_claim, moment)
    if due <= moment.mono:
        # A node without a providerID may still turn out to be this NodeClaim's.
        due = moment.after(view.settings.timing.resync_interval_s)
    return join(
        join(step, Step(wake_at=due)), missing_node.report_missing(view, node_claim, moment)
    )


def _handle_missing_node(view: View, node_claim: NodeClaim, moment: Moment) -> Step[Memory]:
    """Start the missing-node timeout. It is stored in a condition, so it survives a restart."""
    read_step = missing_node.confirm_missing(view, node_claim, moment)
    return _register(view, node_claim, moment) if read_step is None else read_step


def _delete_unregistered(view: View, node_claim: NodeClaim, moment: Moment) -> Step[Memory]:
    if node_claim.node_name:
        return missing_node.delete_node_claim(view, node_claim, moment)
    limit_min = view.settings.timing.registration_timeout_s / 60
    failure = offerings.build_registration_failure(view, node_claim, moment)
    verdict = Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.NEVER_REGISTERED,
        message=(
            f"deleting {node_claim.display_name}: no node registered within {limit_min:g}m; "
            "check the "
            "instance's console output, user data and connectivity to the API "
            f"server{_usual_cause(view, node_claim)}{_describe_backoff(node_claim, failure)}"
        ),
        evidence={"provider_id": node_claim.provider_id},
        event="NeverRegistered",
        is_warning=True,
    )
    step: Step[Memory] = delete_failed_node_claim(
        node_claim, verdict, cause="registration timed out", metric_reason="liveness"
    )
    if failure is None:
        return step
    avoid = MarkUnavailable(
        subject=failure.subject, count=failure.attempts, cause="registration timed out"
    )
    return join(step, Step(effects=(avoid,)))


def _usual_cause(view: View, node_claim: NodeClaim) -> str:
    if view.identity.scheme != AWS_SCHEME or not node_claim.is_launched:
        return ""
    return (
        ". On EKS the usual cause is a node role without an access entry: create one of type "
        "EC2_LINUX or EC2_WINDOWS with `aws eks create-access-entry`"
    )


def _describe_backoff(node_claim: NodeClaim, failure: RegistrationFailure | None) -> str:
    if failure is None:
        return ""
    streak = f" ({failure.attempts} consecutive failures)" if failure.attempts > 1 else ""
    return (
        f". {node_claim.terms.kind} {node_claim.node_pool_name} avoids {failure.offering} for "
        f"{failure.backoff_s / 60:g}m{streak}"
    )
