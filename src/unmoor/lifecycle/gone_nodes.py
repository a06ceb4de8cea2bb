"""Records that an instance is terminating, and reports the terminations that do not finish."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from unmoor.lifecycle import conditions, instance_status
from unmoor.lifecycle.effects import MetricSample, Patch, publish_all
from unmoor.lifecycle.step import Step
from unmoor.model.cloudprovider.interruption import instance_id
from unmoor.model.cloudprovider.types import CloudInstance, InstanceState
from unmoor.model.karpenter.node_claim import CLAIM_INSTANCE_TERMINATING
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.ownership import is_managed_node_claim
from unmoor.policy.termination import stuck_instances
from unmoor.policy.verdict import Verdict

MAX_EVENTS_PER_STEP = 20


def mark_terminating(view: View, provider_id: str, moment: Moment) -> tuple[Patch, ...]:
    """Set ``InstanceTerminating``, as Karpenter does, if the cloud has accepted the termination.

    Standalone mode needs this only for a Node that outlasts that call.
    """
    if not instance_status.is_termination_accepted(view, provider_id):
        return ()
    condition = conditions.true(CLAIM_INSTANCE_TERMINATING)
    return tuple(
        patch
        for claim in view.node_claims_by_provider_id(provider_id)
        if claim.is_deleting and is_managed_node_claim(claim, view.identity)
        for patch in conditions.update(claim, condition, moment=moment)
    )


def report_stuck_claims(view: View, moment: Moment) -> Step[Any]:
    verdicts = [
        stuck.to_verdict(object_ref(claim))
        for claim, stuck in stuck_instances.find_stuck(view, moment)
        if is_managed_node_claim(claim, view.identity)
    ]
    return _report(verdicts, "nodeclaim")


def track_instances(
    listed: Iterable[CloudInstance], first_seen: Mapping[str, Moment], moment: Moment
) -> dict[str, Moment]:
    """Return when each instance that is shutting down was first seen in that state."""
    ids = (i.provider_id for i in listed if i.state is InstanceState.SHUTTING_DOWN)
    return {provider_id: first_seen.get(provider_id, moment) for provider_id in ids}


def report_stuck_instances(
    view: View, listed: Iterable[CloudInstance], first_seen: Mapping[str, Moment], moment: Moment
) -> Step[Any]:
    """Report from the cloud's list, since standalone mode may not keep a claim until the end."""
    verdicts = []
    for instance in listed:
        provider_id = instance.provider_id
        since = first_seen.get(provider_id)
        is_stuck = since and moment.mono >= since.after(stuck_instances.STUCK_AFTER_S)
        if since and is_stuck and not view.has_node_claim_for(provider_id):
            subject = view.claim_ref(instance.node_claim or instance_id(provider_id))
            stuck = stuck_instances.describe_instance(provider_id, since.wall)
            verdicts.append(stuck.to_verdict(subject))
    return _report(verdicts, "cloud")


def _report(verdicts: Sequence[Verdict], source: str) -> Step[Any]:
    gauge = MetricSample("instances_stuck_terminating", {"source": source}, len(verdicts))
    events = tuple(publish_all(verdicts, MAX_EVENTS_PER_STEP))
    return Step(effects=events, verdicts=tuple(verdicts), metrics=(gauge,))
