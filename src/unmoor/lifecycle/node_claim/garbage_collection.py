"""Garbage collects NodeClaims without an instance, and instances without a NodeClaim.

The cloud's list is eventually consistent, so each suspected orphan is confirmed by reading its
instance. For an orphaned instance, its NodeClaim and the nodes are also read from the API server.
An instance is skipped if it belongs to another cluster, is young, or is still being launched. So is
one with an unknown NodePool, unless unmoor launched it and it never became a managed node.

An instance with a node is not terminated directly: the node is deleted, which drains it first.
Unmanaged NodeClaims and nodes are never touched.

If the cloud does not find an instance whose node is alive, that is only reported, since the account
or the region may be wrong. A failed list changes nothing.
"""

from typing import Any

import msgspec

from unmoor.lifecycle import gone_nodes, live_reads
from unmoor.lifecycle.instance_status import (
    is_missing_but_alive,
    is_terminating_or_gone,
    proves_absence,
    report_ended_instance,
    termination_error_verdict,
    termination_retry_at,
)
from unmoor.lifecycle.node_claim.launch import delete_failed_node_claim
from unmoor.model import names
from unmoor.model.cloudprovider.types import CloudInstance, InstanceState
from unmoor.model.core.meta import Ref
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED, NodeClaim
from unmoor.model.kinds import NODE_CLAIMS, NODES, object_ref
from unmoor.model.moment import Moment, earliest
from unmoor.model.state.managed_by import is_managed_scheme
from unmoor.model.state.observations import Observation, Problem, QueryKind
from unmoor.model.state.ownership import is_managed_node, is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.policy.node_heartbeat import find_liveness_evidence
from unmoor.steps.effects import AnyEffect, Observe, Terminate, adopt, delete_node, publish_all
from unmoor.steps.step import Step, join
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_SUSPECTS_PER_STEP = 1_000
MAX_EFFECTS_PER_BATCH = 2_000
"""Both limits apply to NodeClaims and to instances separately."""

SKIP_REASONS = frozenset(
    {
        Reason.INSTANCE_MISSING_NODE_ALIVE,
        Reason.AWAITING_CONFIRMATION,
        Reason.INVALID,
        Reason.NODE_AMBIGUOUS,
        Reason.NODE_POOL_MISSING,
        Reason.NOT_MANAGED,
        Reason.TERMINATION_FAILED,
    }
)
MAX_EVENTS_PER_STEP = 20
"""Without this limit, wrong cloud credentials would cause an event for every NodeClaim."""


class Memory(msgspec.Struct, frozen=True):
    """How many instance lists were requested, and when the last one was."""

    rounds: int = 0
    listed_at: float | None = None
    shutting_down_since: dict[str, Moment] = {}


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    del key
    if not view.identity.cluster or not view.identity.scheme:
        return Step()  # Nothing is managed without a cluster name and a cloud.
    state = memory or Memory()
    listed = view.observation(QueryKind.INSTANCES, view.identity.cluster)
    due = max(_next_list_at(view, state), 0.0 if listed is None else listed.retry_at(0.0))
    effects: list[AnyEffect] = []
    if moment.mono >= due:
        cluster = view.identity.cluster
        effects.append(
            Observe(kind=QueryKind.INSTANCES, subject=cluster, cause="listing instances")
        )
        state = Memory(state.rounds + 1, moment.mono, state.shutting_down_since)
        due = _next_list_at(view, state)
    verdicts: list[Verdict] = []
    stuck = Step[Memory]()
    if listed is not None and listed.result is not None:
        since = gone_nodes.track_instances(listed.result, state.shutting_down_since, listed.at)
        state = msgspec.structs.replace(state, shutting_down_since=since)
        stuck = gone_nodes.report_stuck_instances(view, listed.result, since, listed.at)
        for suspects in (
            _node_claims_without_instance(view, listed, moment),
            _node_claims_stopped_at_launch(view, listed),
            _instances_without_node_claim(view, listed, moment),
        ):
            batch = _limit_batch(suspects)
            for step in batch:
                effects += step.effects
                verdicts += step.verdicts
                due = earliest(due, step.wake_at) or due
            if len(batch) < len(suspects):
                due = moment.mono
    # Deletions publish their own events; only skipped objects are reported here.
    effects += publish_all((v for v in verdicts if v.reason in SKIP_REASONS), MAX_EVENTS_PER_STEP)
    return join(stuck, Step(tuple(effects), state, tuple(verdicts), due))


def _next_list_at(view: View, memory: Memory) -> float:
    """Return when to list instances next: more often after startup, to find any that a crash
    leaked.
    """
    if memory.listed_at is None:
        return 0.0
    timing = view.settings.timing
    is_start = memory.rounds < view.settings.instance_gc_startup_runs
    return memory.listed_at + (
        timing.instance_gc_startup_interval_s if is_start else timing.instance_gc_interval_s
    )


def _limit_batch(steps: list[Step[Memory]]) -> list[Step[Memory]]:
    suspects = effects = 0
    for index, step in enumerate(steps):
        suspects, effects = suspects + bool(step.effects), effects + len(step.effects)
        if suspects > MAX_SUSPECTS_PER_STEP or effects > MAX_EFFECTS_PER_BATCH:
            return steps[:index]
    return steps


InstanceList = Observation[tuple[CloudInstance, ...]]


def _node_claims_without_instance(
    view: View, listed: InstanceList, moment: Moment
) -> list[Step[Memory]]:
    alive = {i.provider_id for i in listed.result or () if not i.state.is_terminating}
    steps = []
    still_alive: list[NodeClaim] = []
    unlisted = [m for m in view.all(NODE_CLAIMS).values() if m.provider_id not in alive]
    for node_claim in sorted(unlisted, key=lambda node_claim: node_claim.key):
        if not _is_collectable_node_claim(view, node_claim, listed):
            continue
        obs = view.instance(node_claim.provider_id)
        if obs is None or obs.at.mono < listed.at.mono:
            if obs is not None and moment.mono < obs.retry_at(0.0):
                continue  # Honour the cloud's Retry-After.
            query = Observe(
                kind=QueryKind.INSTANCE,
                subject=node_claim.provider_id,
                cause=f"the instance of {node_claim.display_name} is not listed",
            )
            steps.append(Step[Memory](effects=(query,)))
        elif is_missing_but_alive(view, node_claim.provider_id, moment):
            still_alive.append(node_claim)
        elif proves_absence(view, obs, node_claim.provider_id) or (
            obs.result is not None and obs.result.state.is_terminating
        ):
            failure = report_ended_instance(view, node_claim, moment)
            steps.append(join(failure, _collect_node_claim(node_claim, moment)))
        elif obs.problem is not None and not obs.is_not_found:
            cause = f"checking whether instance {node_claim.provider_id} exists"
            query = Observe(kind=QueryKind.INSTANCE, subject=node_claim.provider_id, cause=cause)
            verdict = live_reads.read_error_verdict(
                object_ref(node_claim), Method.LIFECYCLE, query, obs.problem
            )
            steps.append(Step(verdicts=(verdict,)))
    return [*steps, _report_missing_but_alive(view, still_alive, moment)]


def _node_claims_stopped_at_launch(view: View, listed: InstanceList) -> list[Step[Memory]]:
    """Delete the uninitialized NodeClaims whose instance is stopped, as an interruption would.

    The notice is missed if it arrives long before the outcome of the launch is known.
    """
    if not view.settings.aws.interruption_queue_name:
        return []
    stopped = (i.provider_id for i in listed.result or () if i.state is InstanceState.STOPPED)
    steps: list[Step[Memory]] = []
    for claim in (c for key in sorted(stopped) for c in view.node_claims_by_provider_id(key)):
        if claim.is_initialized or not _is_collectable_node_claim(view, claim, listed):
            continue
        cause = "confirming that the instance is stopped"
        query = Observe(kind=QueryKind.INSTANCE, subject=claim.provider_id, cause=cause)
        if (observation := _observed_since_list(view, query, listed)) is None:
            steps.append(Step(effects=(query,)))
        elif observation.result is not None and observation.result.state is InstanceState.STOPPED:
            steps.append(_collect_stopped_node_claim(claim))
    return steps


def _is_collectable_node_claim(view: View, node_claim: NodeClaim, listed: InstanceList) -> bool:
    if node_claim.is_deleting or not node_claim.provider_id:
        return False
    launched_at = node_claim.since(CLAIM_LAUNCHED)
    if launched_at is None or not is_managed_node_claim(node_claim, view.identity):
        return False
    return listed.at.since_s(launched_at) > view.settings.timing.machine_gc_grace_period_s


def _collect_stopped_node_claim(claim: NodeClaim) -> Step[Memory]:
    verdict = Verdict(
        subject=object_ref(claim),
        method=Method.LIFECYCLE,
        reason=Reason.LAUNCH_FAILED,
        message=f"instance {claim.provider_id} of {claim.display_name} stopped during its launch",
        evidence={"provider_id": claim.provider_id},
        event="LaunchFailed",
        is_warning=True,
    )
    cause = "its instance is stopped"
    return delete_failed_node_claim(claim, verdict, cause=cause, metric_reason="interruption")


def _collect_node_claim(node_claim: NodeClaim, moment: Moment) -> Step[Memory]:
    """Delete a NodeClaim whose instance is gone."""
    verdict = Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.INSTANCE_MISSING,
        message=f"instance {node_claim.provider_id} of {node_claim.display_name} no longer exists",
        evidence={
            "provider_id": node_claim.provider_id,
            "age_s": round(moment.since_s(node_claim.metadata.creation_timestamp)),
        },
        event="InstanceMissing",
        is_warning=True,
    )
    return delete_failed_node_claim(
        node_claim, verdict, cause="its instance is gone", metric_reason="garbage_collected"
    )


def _report_missing_but_alive(
    view: View, still_alive: list[NodeClaim], moment: Moment
) -> Step[Memory]:
    """Keep NodeClaims whose node still heartbeats: the credentials may be for another account."""
    verdicts = tuple(
        Verdict(
            subject=object_ref(node_claim),
            method=Method.LIFECYCLE,
            reason=Reason.INSTANCE_MISSING_NODE_ALIVE,
            message=(
                f"keeping {node_claim.display_name}: the cloud cannot find instance "
                f"{node_claim.provider_id}, but "
                f"{find_liveness_evidence(view, node_claim.provider_id, moment)}; check "
                "that unmoor's "
                "credentials are for the instance's account and region"
            ),
            evidence={"provider_id": node_claim.provider_id, "machines": len(still_alive)},
            event="MachineDisputed",
            is_warning=True,
        )
        for node_claim in still_alive[:MAX_EVENTS_PER_STEP]
    )
    return Step(verdicts=verdicts)


def _instances_without_node_claim(
    view: View, listed: InstanceList, moment: Moment
) -> list[Step[Memory]]:
    if undecodable := sorted(view.decode_errors(NODE_CLAIMS)):
        # An undecodable NodeClaim could own any instance, so none is collected.
        return [Step(verdicts=(_undecodable_verdict(view, undecodable[0][1]),))]
    tokens = _in_flight_tokens(view)
    unclaimed = [
        instance
        for instance in listed.result or ()
        if not view.has_node_claim_for(instance.provider_id) and instance.token not in tokens
    ]
    return [
        _check_instance(view, instance, listed, moment)
        for instance in sorted(unclaimed, key=lambda instance: instance.provider_id)
        if _is_collectable_instance(view, instance, listed)
    ]


def _in_flight_tokens(view: View) -> frozenset[str]:
    node_claims = view.all(NODE_CLAIMS).values()
    tokens = {node_claim.launch_token for node_claim in node_claims if not node_claim.provider_id}
    return frozenset(tokens - {""})


def _is_collectable_instance(view: View, instance: CloudInstance, listed: InstanceList) -> bool:
    if instance.cluster != view.identity.cluster or instance.state.is_terminating:
        return False
    if not is_managed_scheme(instance.provider_id, view.identity):
        return False
    age_s = listed.at.since_s(instance.launched_at)
    return age_s >= view.settings.timing.instance_gc_grace_period_s


def _check_instance(
    view: View, instance: CloudInstance, listed: InstanceList, moment: Moment
) -> Step[Memory]:
    node_pool = names.get_pool_name(instance.labels)
    if node_pool and not _is_abandoned_launch(view, instance):
        if view.identity.api.terms.name_label not in instance.labels:
            return Step(verdicts=(_other_api_verdict(view, instance),))
        if view.node_pool(node_pool) is None:
            return Step(verdicts=(_unknown_node_pool_verdict(view, instance, node_pool),))
    # The list may be stale, and terminating cannot be undone, so the instance is read again.
    query = Observe(
        kind=QueryKind.INSTANCE,
        subject=instance.provider_id,
        cause="confirming that the instance is orphaned",
    )
    observation = _observed_since_list(view, query, listed)
    if observation is None:
        return Step(effects=(query,))
    current = observation.result
    if observation.problem is not None and not observation.is_not_found:
        return _report_read_error(view, instance, query, observation.problem)
    if current is None or current.state.is_terminating or current.cluster != view.identity.cluster:
        return Step()
    return _confirm_orphaned(view, instance, listed) or _collect_instance(view, instance, moment)


def _confirm_orphaned(
    view: View, instance: CloudInstance, listed: InstanceList
) -> Step[Memory] | None:
    """Read the NodeClaim and nodes live, since a watch may lag. None once that is done."""
    ref = view.claim_ref(instance.node_claim)
    get_claim = Observe(
        kind=QueryKind.OBJECT,
        subject=str(ref),
        ref=ref,
        cause=f"confirming that the {view.identity.api.terms.claim_kind} is gone",
    )
    queries = [get_claim] if instance.node_claim else []
    if not view.nodes_by_provider_id(instance.provider_id):
        queries.append(live_reads.LIST_NODES)
    for query in queries:
        observation = _observed_since_list(view, query, listed)
        if observation is None:
            return Step(effects=(query,))
        if observation.problem is not None and not observation.is_not_found:
            return _report_read_error(view, instance, query, observation.problem)
    return None


def _observed_since_list(
    view: View, query: Observe, listed: InstanceList
) -> Observation[Any] | None:
    obs = view.observation(query.kind, query.subject)
    return obs if obs is not None and obs.at.mono >= listed.at.mono else None


def _is_abandoned_launch(view: View, instance: CloudInstance) -> bool:
    """Check that unmoor launched the instance and that no node of it was ever registered or
    adopted.

    So deleting all NodeClaims and NodePools at once does not make working nodes look abandoned.
    """
    nodes = view.nodes_by_provider_id(instance.provider_id)
    return bool(instance.token) and all(_is_unclaimed(view, node) for node in nodes)


def _undecodable_verdict(view: View, name: str) -> Verdict:
    return Verdict(
        subject=view.claim_ref(name),
        method=Method.LIFECYCLE,
        reason=Reason.INVALID,
        message=(
            f"{view.identity.api.terms.claim_noun} {name} cannot be decoded "
            f"({view.decode_errors(NODE_CLAIMS)['', name]}); "
            "instance garbage collection is suspended until it is fixed or deleted"
        ),
        event="Invalid",
        is_warning=True,
    )


def _other_api_verdict(view: View, instance: CloudInstance) -> Verdict:
    """Claims of the other API version are not in the view, and pools of both may share a name."""
    message = (
        f"instance {instance.provider_id} is kept because it was not launched for a "
        f"{view.identity.api.terms.kind}; check --api, or delete its node once it is not needed"
    )
    return _skipped_verdict(view, instance, Reason.NOT_MANAGED, message)


def _unknown_node_pool_verdict(view: View, instance: CloudInstance, node_pool: str) -> Verdict:
    terms = view.identity.api.terms
    return _skipped_verdict(
        view,
        instance,
        Reason.NODE_POOL_MISSING,
        f"instance {instance.provider_id} has no {terms.claim_noun}, but is kept because its "
        f"{terms.noun} {node_pool} does not exist; terminate it, or recreate the {terms.noun}",
    )


def _collect_instance(view: View, instance: CloudInstance, moment: Moment) -> Step[Memory]:
    msg = f"instance {instance.provider_id} has no {view.identity.api.terms.claim_noun}"
    nodes = view.nodes_by_provider_id(instance.provider_id)
    if not nodes and (undecodable := sorted(view.decode_errors(NODES))):
        node_name = undecodable[0][1]
        msg += (
            f", but node {node_name} cannot be decoded and may belong to it; fix or delete that "
            "node"
        )
        return Step(verdicts=(_skipped_verdict(view, instance, Reason.NODE_AMBIGUOUS, msg),))
    if not nodes:
        return _terminate(view, instance, msg, moment)
    unclaimed = tuple(node for node in nodes if _is_unclaimed(view, node))
    if unclaimed and instance.token:
        cluster = view.identity.cluster
        adopts = tuple(adopt(node, cluster, cause=msg) for node in unclaimed)
        return Step(
            effects=adopts, verdicts=(_instance_verdict(instance, Reason.NO_NODE_CLAIM, msg),)
        )
    if unmanaged := [node for node in nodes if not is_managed_node(view, node)]:
        msg += f", but is kept because node {unmanaged[0].name} is not managed by unmoor"
        return Step(verdicts=(_skipped_verdict(view, instance, Reason.NOT_MANAGED, msg),))
    cluster = view.identity.cluster
    # Deleting the node drains it first. Its finalizer then terminates the instance.
    deletes = tuple(delete_node(n, cluster, cause=msg) for n in nodes if not n.is_deleting)
    return Step(effects=deletes, verdicts=(_instance_verdict(instance, Reason.NO_NODE_CLAIM, msg),))


def _is_unclaimed(view: View, node: Node) -> bool:
    """Check for a node that has no owner: its NodeClaim was deleted before registration."""
    meta = node.metadata
    is_claimed = (
        names.MANAGED_BY in meta.annotations
        or names.REGISTERED in meta.labels
        or names.TERMINATION_FINALIZER in meta.finalizers
    )
    return not (is_claimed or node.is_deleting or view.node_claims_by_provider_id(node.provider_id))


def _terminate(view: View, instance: CloudInstance, message: str, moment: Moment) -> Step[Memory]:
    verdict = _instance_verdict(instance, Reason.NO_NODE_CLAIM, message)
    if is_terminating_or_gone(view, instance.provider_id):
        return Step(verdicts=(verdict,))
    due = termination_retry_at(view, instance.provider_id)
    if due is not None and moment.mono < due:
        error = termination_error_verdict(
            view, verdict.subject, Method.LIFECYCLE, instance.provider_id
        )
        return Step(verdicts=(verdict, _attach_to_objects(view, instance, error)), wake_at=due)
    terminate = Terminate(
        provider_id=instance.provider_id,
        cause=f"no {view.identity.api.terms.claim_kind} claims the instance",
    )
    return Step(effects=(terminate,), verdicts=(verdict,))


def _report_read_error(
    view: View, instance: CloudInstance, query: Observe, problem: Problem
) -> Step[Memory]:
    verdict = live_reads.read_error_verdict(
        _instance_ref(instance), Method.LIFECYCLE, query, problem
    )
    return Step(verdicts=(_attach_to_objects(view, instance, verdict),))


def _skipped_verdict(view: View, instance: CloudInstance, reason: Reason, message: str) -> Verdict:
    verdict = msgspec.structs.replace(
        _instance_verdict(instance, reason, message), event="InstanceLeftAlone", is_warning=True
    )
    return _attach_to_objects(view, instance, verdict)


def _attach_to_objects(view: View, instance: CloudInstance, verdict: Verdict) -> Verdict:
    """Move the event to the instance's nodes, NodeClaim or NodePool, as an instance is not an API
    object.
    """
    nodes = tuple(object_ref(node) for node in view.nodes_by_provider_id(instance.provider_id))
    node_pool = names.get_pool_name(instance.labels)
    owners = (view.claim_ref(instance.node_claim), view.pool_ref(node_pool))
    refs = nodes or tuple(ref for ref in owners if ref.name)[:1]
    if not refs:
        return msgspec.structs.replace(verdict, event="")
    return msgspec.structs.replace(verdict, subject=refs[0], also_publish_on=refs[1:])


def _instance_ref(instance: CloudInstance) -> Ref:
    return Ref("Instance", instance.provider_id)


def _instance_verdict(instance: CloudInstance, reason: Reason, message: str) -> Verdict:
    return Verdict(
        subject=_instance_ref(instance),
        method=Method.LIFECYCLE,
        reason=reason,
        message=message,
        evidence={
            "provider_id": instance.provider_id,
            "state": InstanceState(instance.state),
            "token": instance.token,
        },
    )
