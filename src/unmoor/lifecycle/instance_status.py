"""Decides from cloud responses whether an instance is gone or terminating.

Both ``get`` and ``terminate`` may return not-found. The latest response counts, since credentials
may have been fixed in between. Other errors are ignored.

A cloud may be eventually consistent: for ``timing.instanceVisibilityTimeout`` after a launch,
not-found and absence from a list prove nothing. That window is read from timestamps of the
NodeClaim or Node, so it survives a restart. A state that the cloud does report is trusted at once.
"""

from datetime import datetime
from typing import Any

from unmoor.model.cloudprovider.types import CloudInstance, InstanceState
from unmoor.model.core.meta import Ref
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED, NodeClaim
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy import node_heartbeat
from unmoor.policy.provisioning import launch_failures, offerings
from unmoor.steps.effects import MarkUnavailable, Observe
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_STATE_REASON_CHARS = 300
_TRANSIENT = frozenset({ProblemKind.UNKNOWN, ProblemKind.TOO_MANY_REQUESTS, ProblemKind.NOT_FOUND})
"""Termination errors that need no operator. Not-found is retried only soon after a launch."""


def proves_absence(
    view: View, observation: Observation[Any], provider_id: str, node_claim: NodeClaim | None = None
) -> bool:
    """Check that the result is not-found and the instance is too old to be merely invisible.

    Pass ``node_claim`` if its status may not name the instance yet.
    """
    if not observation.is_not_found:
        return False
    node_claims = (
        view.node_claims_for_instance(provider_id) if node_claim is None else (node_claim,)
    )
    if node_claims:
        return not any(may_be_too_new_to_list(view, observation, owner) for owner in node_claims)
    created = (node.metadata.creation_timestamp for node in view.nodes_by_provider_id(provider_id))
    return not any(_is_in_window(view, observation, timestamp) for timestamp in created)


def may_be_too_new_to_list(
    view: View, observation: Observation[Any], node_claim: NodeClaim
) -> bool:
    """Return whether the cloud was queried so soon after the launch that it may omit the instance.

    EC2 is eventually consistent: for a while, it reports a new instance as not found.
    """
    launch = view.observation(QueryKind.LAUNCH, node_claim.launch_token)
    window_s = view.settings.timing.instance_visibility_timeout_s
    # If this process made the launch call, also check the monotonic clock, which cannot jump.
    if launch is not None and observation.requested_at < launch.at.after(window_s):
        return True
    return _is_in_window(view, observation, _latest_launch_time(node_claim))


def _latest_launch_time(node_claim: NodeClaim) -> datetime | None:
    """Return a time by which the NodeClaim's instance had been launched, if it has one."""
    if node_claim.linked_to:
        return node_claim.metadata.creation_timestamp
    if node_claim.provider_id:
        return node_claim.since(CLAIM_LAUNCHED) or node_claim.metadata.creation_timestamp
    return node_claim.metadata.deletion_timestamp  # A deleted NodeClaim is never launched.


def _is_in_window(view: View, obs: Observation[Any], launched_at: datetime | None) -> bool:
    if launched_at is None:
        return False
    lag_s = obs.at.mono - obs.requested_at
    return obs.at.since_s(launched_at) - lag_s < view.settings.timing.instance_visibility_timeout_s


def is_gone(view: View, provider_id: str, node_claim: NodeClaim | None = None) -> bool:
    """Check that the instance is terminated or does not exist. IDs are never reused."""
    latest = _latest_observation(view, provider_id, node_claim)
    if latest is None or latest.is_not_found:
        return latest is not None
    instance = latest.result
    return isinstance(instance, CloudInstance) and instance.state is InstanceState.TERMINATED


def is_missing_but_alive(view: View, provider_id: str, moment: Moment) -> bool:
    """Check whether the cloud reports not-found while the instance's node still heartbeats.

    An instance that the cloud reports as terminated does not count.
    """
    latest = _latest_observation(view, provider_id)
    is_not_found = latest is not None and latest.is_not_found
    return is_not_found and bool(node_heartbeat.find_liveness_evidence(view, provider_id, moment))


def is_termination_accepted(view: View, provider_id: str) -> bool:
    observation = view.observation(QueryKind.TERMINATION, provider_id)
    return bool(provider_id) and observation is not None and observation.result is True


def is_terminating_or_gone(
    view: View, provider_id: str, node_claim: NodeClaim | None = None
) -> bool:
    return is_gone(view, provider_id, node_claim) or is_termination_accepted(view, provider_id)


def termination_retry_at(view: View, provider_id: str) -> float | None:
    """Return when to retry a terminate call that failed or timed out, or None if none did."""
    observation = view.observation(QueryKind.TERMINATION, provider_id)
    if observation is None or observation.problem is None:
        return None
    return observation.retry_at(view.settings.timing.terminate_retry_interval_s)


def check_state(view: View, provider_id: str) -> tuple[Observe, ...]:
    """Read the instance once after ``terminate`` did not find it: it may be terminated already."""
    call, state = (view.observation(QueryKind.TERMINATION, provider_id), view.instance(provider_id))
    if call is None or not call.is_not_found:
        return ()
    if state is not None and state.at.mono >= call.at.mono:
        return ()
    return (
        Observe(kind=QueryKind.INSTANCE, subject=provider_id, cause="terminate returned not-found"),
    )


def termination_error_verdict(
    view: View, subject: Ref, method: Method, provider_id: str
) -> Verdict:
    """Report a terminate call that failed or timed out.

    A permanent error is a warning, since the instance keeps costing money.
    """
    observation = view.observation(QueryKind.TERMINATION, provider_id)
    assert observation is not None
    assert observation.problem is not None
    is_permanent = observation.problem.kind not in _TRANSIENT
    hint = ", since a new instance may not be visible yet" if observation.is_not_found else ""
    return Verdict(
        subject=subject,
        method=method,
        reason=Reason.TERMINATION_FAILED,
        message=(
            f"failed to terminate instance {provider_id} ({observation.problem.kind}): "
            f"{observation.problem.message}; retrying{hint}"
        ),
        evidence={"provider_id": provider_id},
        event="TerminationRefused",
        is_warning=is_permanent,
    )


def _latest_observation(
    view: View, provider_id: str, node_claim: NodeClaim | None = None
) -> Observation[Any] | None:
    if not provider_id:
        return None
    observations = (
        view.instance(provider_id),
        view.observation(QueryKind.TERMINATION, provider_id),
    )
    conclusive = [
        observation
        for observation in observations
        if observation is not None
        and (
            observation.problem is None
            or proves_absence(view, observation, provider_id, node_claim)
        )
    ]
    return max(conclusive, key=lambda observation: observation.at.mono, default=None)


def report_ended_instance(view: View, claim: NodeClaim, moment: Moment) -> Step[Any]:
    """Report an instance that has ended as a failed launch, if its node never registered.

    The caller reads the instance beforehand, and deletes the NodeClaim.
    """
    if not launch_failures.is_awaiting_first_node(view, claim):
        return Step()
    pool, observation = view.node_pool(claim.node_pool_name), view.instance(claim.provider_id)
    instance = None if observation is None else observation.result
    cause = (instance and instance.state_reason) or "the cloud gave no reason"
    verdict = Verdict(
        subject=object_ref(claim),
        method=Method.LIFECYCLE,
        reason=Reason.LAUNCH_FAILED,
        message=(
            f"instance {claim.provider_id} of {claim.display_name} ended before its node "
            f"registered: {truncate_text(cause, MAX_STATE_REASON_CHARS)}"
        ),
        evidence={"provider_id": claim.provider_id},
        event="LaunchFailed",
        is_warning=True,
        also_publish_on=() if pool is None else (object_ref(pool),),
    )
    step: Step[Any] = report_step(verdict)
    if pool is None or (offering := offerings.get_launched_offering(claim, pool)) is None:
        return step
    if (count := launch_failures.count_failure(view, pool, claim, moment)) is None:
        return step
    mark = MarkUnavailable(
        kind=QueryKind.LAUNCH_FAILURES,
        subject=f"{offerings.get_node_pool_key(pool)} {offering}",
        count=count,
        cause="the instance ended before its node registered",
    )
    return join(Step(effects=(mark,)), step)
