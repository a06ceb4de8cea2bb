"""Records that an instance is terminating, and reports the terminations that do not finish."""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from unmoor.lifecycle import conditions, instance_status
from unmoor.model import names
from unmoor.model.cloudprovider.interruption import instance_id
from unmoor.model.cloudprovider.types import CloudInstance, InstanceState
from unmoor.model.karpenter.node_claim import CLAIM_INSTANCE_TERMINATING
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS, object_ref
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.ownership import is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.policy import stuck_instances
from unmoor.steps.effects import MetricSample, Patch, patch_if_unchanged, publish_all
from unmoor.steps.step import Step, join
from unmoor.steps.verdict import Verdict

MAX_EVENTS_PER_STEP = 20
MAX_RECORDED_INSTANCES = 100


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
    pools = view.sorted(NODE_POOLS)
    recorded = {key: at for pool in pools for key, at in stuck_instances.read_record(pool).items()}
    verdicts, records = [], {pool.name: dict[str, str]() for pool in pools}
    for instance in listed:
        provider_id = instance.provider_id
        if (seen := first_seen.get(provider_id)) is None or view.has_node_claim_for(provider_id):
            continue
        if provider_id in recorded or moment.mono >= seen.after(stuck_instances.STUCK_AFTER_S):
            since = recorded.get(provider_id, seen.wall)
            subject = view.claim_ref(instance.node_claim or instance_id(provider_id))
            verdicts.append(
                stuck_instances.describe_instance(provider_id, since).to_verdict(subject)
            )
            if pools:  # If its own pool is gone, any other one keeps the record.
                own = view.node_pool(instance.labels.get(names.NODE_POOL, "")) or pools[0]
                records[own.name][provider_id] = rfc3339(since)
    patches = (_record(pool, records[pool.name]) for pool in pools)
    return join(_report(verdicts, "cloud"), Step(effects=tuple(filter(None, patches))))


def _record(pool: NodePool, stuck: Mapping[str, str]) -> Patch | None:
    """Annotate the pool with its stuck instances, since reports do not list those of the cloud."""
    text = json.dumps(dict(sorted(stuck.items())[:MAX_RECORDED_INSTANCES])) if stuck else None
    if text == pool.metadata.annotations.get(names.STUCK_INSTANCES):
        return None
    body = {"metadata": {"annotations": {names.STUCK_INSTANCES: text}}}
    return patch_if_unchanged(pool, body, cause="recording the instances that do not terminate")


def _report(verdicts: Sequence[Verdict], source: str) -> Step[Any]:
    gauge = MetricSample("instances_stuck_terminating", {"source": source}, len(verdicts))
    events = tuple(publish_all(verdicts, MAX_EVENTS_PER_STEP))
    return Step(effects=events, verdicts=tuple(verdicts), metrics=(gauge,))
