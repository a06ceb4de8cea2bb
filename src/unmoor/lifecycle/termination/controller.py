"""The node termination controller: drain, terminate the instance, remove the finalizer.

The phase is derived from the view in every step, so a restart loses only the eviction backoff. The
instance is terminated only after the drain. If it is already gone, the finalizer is removed at
once, unless the out-of-service taint is about to free volumes. If the cloud reports not-found
while the node still heartbeats, the node is drained and then kept until the heartbeat stops or an
operator steps in.

The finalizer is shared with Karpenter, so unmanaged nodes are never touched. Other finalizers are
kept.
"""

from typing import assert_never

import msgspec

from unmoor.drain.evictions.eviction import Memory, memory_for_node
from unmoor.drain.facts import voluntary_drain
from unmoor.drain.surges import undo_steps
from unmoor.lifecycle import gone_nodes, instance_status
from unmoor.lifecycle.termination import announcement, drain, node_phase
from unmoor.lifecycle.termination.node_phase import (
    AwaitingDetach,
    AwaitingOutOfService,
    AwaitingShutdown,
    DrainingNode,
    InstanceGone,
    InstanceMissingButAlive,
    NodeIgnored,
    RemovingNodeFinalizer,
    TerminatingNode,
    UnmanagedNode,
)
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment, earliest
from unmoor.model.state.managed_by import is_managed_scheme
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.ownership import explain_unmanaged_node, is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.policy.commands import eviction_check
from unmoor.policy.holds import held_drains
from unmoor.policy.node_heartbeat import find_liveness_evidence
from unmoor.policy.shutdown.non_graceful import format_items
from unmoor.steps import event_dedupe
from unmoor.steps.effects import (
    Delete,
    MetricSample,
    Observe,
    Patch,
    Terminate,
    cordon,
    publish,
    remove_finalizer,
)
from unmoor.steps.step import Step, join
from unmoor.steps.verdict import Method, Reason, Verdict


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    step = _reconcile_phase(view, key, memory, moment)
    node = view.node(key)
    return step if node is None else join(step, undo_steps.undo_abandoned(view, node, moment))


def _drain_before_deletion(
    view: View, key: str, memory: Memory | None, moment: Moment
) -> Step[Memory]:
    """Drain a command's node until no pod can keep it. Only then does the command delete it."""
    node = view.node(key)
    command = voluntary_drain.get_draining_command(view, node) if node else None
    if node is None or command is None or not node.has_drain_signal:
        return Step()
    # The orchestrator is about to release or delete the node, but may be busy with a search.
    is_delayed = node.is_cordoned and held_drains.delays_deletion(view, command, node, moment)
    if not is_delayed or eviction_check.find_stop(view, command, node, moment):
        return Step(memory=memory, wake_at=moment.after(view.settings.timing.drain_poll_interval_s))
    if step := announcement.announce_if_due(view, command, node, memory, moment):
        return step
    options = announcement.get_drain_options(view, node)
    return drain.reconcile(view, node, options, memory, moment).step


def _reconcile_phase(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    phase = node_phase.determine_phase(view, key, memory, moment)
    match phase:
        case NodeIgnored():
            return _drain_before_deletion(view, key, memory, moment)
        case UnmanagedNode(node):
            return _report(view, node, _unmanaged_verdict(view, node), memory, moment)
        case InstanceGone(node):
            return _handle_instance_gone(view, node, memory, moment)
        case AwaitingOutOfService():
            return _wait_for_out_of_service(view, phase, memory, moment)
        case DrainingNode(node, progress) | InstanceMissingButAlive(node, progress):
            return _while_waiting(view, node, progress.step, moment)
        case AwaitingDetach():
            return _wait_for_detach(view, phase, moment)
        case TerminatingNode(node, progress):
            return join(progress.step, _terminate(view, node, progress, moment))
        case AwaitingShutdown(node):
            return wait_for_shutdown(view, node, memory, moment)
        case RemovingNodeFinalizer(node, cause):
            return Step(
                effects=(_remove_termination_finalizer(node, cause, moment),), memory=memory
            )
        case never:
            assert_never(never)


def _delete_node_claims(view: View, node: Node) -> Step[Memory]:
    """Delete the node's NodeClaims. Their finalizer in turn waits for the node."""
    return Step(
        effects=tuple(
            Delete(ref=object_ref(node_claim), cause=f"its node {node.name} is being deleted")
            for node_claim in view.node_claims_for_instance(node.provider_id)
            if not node_claim.is_deleting and is_managed_node_claim(node_claim, view.identity)
        )
    )


def _while_waiting(view: View, node: Node, step: Step[Memory], moment: Moment) -> Step[Memory]:
    combined = join(join(_delete_node_claims(view, node), step), _poll_instance(view, node, moment))
    if not instance_status.is_missing_but_alive(view, node.provider_id, moment):
        return combined
    verdict = _missing_but_alive_verdict(
        node, find_liveness_evidence(view, node.provider_id, moment)
    )
    return join(combined, _report(view, node, verdict, combined.memory, moment))


def _report(
    view: View, node: Node, verdict: Verdict, memory: Memory | None, moment: Moment
) -> Step[Memory]:
    state = memory_for_node(node, memory, moment)
    effects, published = event_dedupe.deduplicate(view, publish(verdict), state.published, moment)
    new_memory = msgspec.structs.replace(state, published=published)
    return Step(effects=effects, memory=new_memory, verdicts=(verdict,))


def _missing_but_alive_verdict(node: Node, evidence: str) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=Method.TERMINATION,
        reason=Reason.INSTANCE_MISSING_NODE_ALIVE,
        message=(
            f"the cloud cannot find instance {node.provider_id}, but {evidence}; the node is "
            "drained and then kept until the instance is found or the node's heartbeat stops; "
            "check that unmoor's credentials are for the instance's account and region, or "
            "terminate the instance manually"
        ),
        evidence={"provider_id": node.provider_id},
        event="MachineDisputed",
        is_warning=True,
    )


def wait_for_shutdown(
    view: View, node: Node, memory: Memory | None, moment: Moment
) -> Step[Memory]:
    """Let the node count as gone, and poll until its instance has terminated."""
    marks = gone_nodes.mark_terminating(view, node.provider_id, moment)
    return _while_waiting(view, node, Step(effects=marks, memory=memory), moment)


def _poll_instance(view: View, node: Node, moment: Moment) -> Step[Memory]:
    if not node.provider_id:
        return Step()
    interval_s = view.settings.timing.instance_check_interval_s
    observation = view.instance(node.provider_id)
    due = moment.mono if observation is None else observation.retry_at(interval_s)
    if moment.mono < due:
        return Step(wake_at=due)
    query = Observe(
        kind=QueryKind.INSTANCE,
        subject=node.provider_id,
        cause="checking whether the instance still exists",
    )
    return Step(effects=(query,), wake_at=moment.after(interval_s))


def _wait_for_detach(view: View, phase: AwaitingDetach, moment: Moment) -> Step[Memory]:
    node = phase.node
    volumes = phase.volumes
    since = node_phase.get_detaching_since(phase.progress, moment)
    verdict = Verdict(
        subject=object_ref(node),
        method=Method.TERMINATION,
        reason=Reason.VOLUMES_ATTACHED,
        message=(
            f"waiting up to {view.settings.timing.volume_detach_timeout_s:g}s "
            f"(timing.volumeDetachTimeout) for {pluralize(len(volumes), 'volume')} of evicted pods "
            f"to detach before terminating the instance: {', '.join(volumes[:3])}"
        ),
        evidence={"volumes": len(volumes), "left_s": round(phase.until - moment.mono)},
        event="AwaitingVolumeDetachment",
    )
    state = msgspec.structs.replace(phase.progress.memory, detaching_at=since)
    poll_at = moment.after(view.settings.timing.drain_poll_interval_s)
    waiting = join(
        _report(view, node, verdict, state, moment), Step(wake_at=earliest(poll_at, phase.until))
    )
    return _while_waiting(view, node, join(phase.progress.step, waiting), moment)


def _wait_for_out_of_service(
    view: View, phase: AwaitingOutOfService, memory: Memory | None, moment: Moment
) -> Step[Memory]:
    """Keep the Node until the out-of-service controller confirms that the instance is off and
    taints it.

    The wait ends when the volumes have detached, or after ``timing.volumeDetachTimeout``.
    """
    node = phase.node
    timing = view.settings.timing
    volumes = format_items(phase.volumes, "volume")
    verdict = Verdict(
        subject=object_ref(node),
        method=Method.TERMINATION,
        reason=Reason.VOLUMES_ATTACHED,
        message=(
            f"keeping node {node.name} for up to {timing.volume_detach_timeout_s:g}s "
            "(timing.volumeDetachTimeout) after its instance was terminated, until the "
            f"out-of-service taint has freed {volumes}"
        ),
        evidence={"volumes": len(phase.volumes)},
        event="AwaitingVolumeDetachment",
    )
    state = msgspec.structs.replace(
        memory_for_node(node, memory, moment), instance_gone_at=phase.since
    )
    cordon_patch = cordon(node, claim=Method.TERMINATION.value, cause="its instance is gone")
    marks = gone_nodes.mark_terminating(view, node.provider_id, moment)
    waiting = Step[Memory](
        effects=marks if node.is_cordoned else (*marks, cordon_patch),
        wake_at=min(
            moment.after(timing.power_poll_interval_s), phase.since + timing.volume_detach_timeout_s
        ),
    )
    return join(
        join(_delete_node_claims(view, node), waiting), _report(view, node, verdict, state, moment)
    )


def _terminate(
    view: View, node: Node, progress: drain.DrainProgress, moment: Moment
) -> Step[Memory]:
    delete_step = _delete_node_claims(view, node)
    due = instance_status.termination_retry_at(view, node.provider_id)
    if due is not None and moment.mono < due:
        verdict = instance_status.termination_error_verdict(
            view, object_ref(node), Method.TERMINATION, node.provider_id
        )
        error_step = _report(view, node, verdict, progress.memory, moment)
        check = instance_status.check_state(view, node.provider_id)
        return join(join(delete_step, error_step), Step(effects=check, wake_at=due))
    node_claim = view.node_claim_for_node(node)
    terminate = Terminate(
        provider_id=node.provider_id,
        node_claim=object_ref(node_claim) if node_claim is not None else None,
        cause=progress.summary,
    )
    retry_at = moment.after(view.settings.timing.terminate_retry_interval_s)
    return join(delete_step, Step(effects=(terminate,), wake_at=retry_at))


def _handle_instance_gone(
    view: View, node: Node, memory: Memory | None, moment: Moment
) -> Step[Memory]:
    """Remove the finalizer without a drain."""
    verdict = Verdict(
        subject=object_ref(node),
        method=Method.TERMINATION,
        reason=Reason.NODE_CLAIM_GONE,
        message=f"instance {node.provider_id} of node {node.name} no longer exists",
        evidence={"provider_id": node.provider_id},
        is_blocking=False,
    )
    release = _remove_termination_finalizer(node, "its instance no longer exists", moment)
    return join(
        _delete_node_claims(view, node),
        Step(effects=(release,), memory=memory, verdicts=(verdict,)),
    )


def _remove_termination_finalizer(node: Node, cause: str, moment: Moment) -> Patch:
    """Remove the finalizer. The metrics are recorded once the patch succeeds."""
    labels = {"provisioner": node.node_pool_name}
    duration_s = moment.since_s(node.metadata.deletion_timestamp)
    metrics = (
        MetricSample("nodes_terminated", labels),
        MetricSample("nodes_termination_time_seconds", labels, duration_s),
    )
    patch = remove_finalizer(node, names.TERMINATION_FINALIZER, cause=cause)
    return msgspec.structs.replace(patch, metrics=metrics)


def _unmanaged_verdict(view: View, node: Node) -> Verdict:
    is_known = is_managed_scheme(node.provider_id, view.identity)
    return Verdict(
        subject=object_ref(node),
        method=Method.TERMINATION,
        reason=Reason.NOT_MANAGED if is_known else Reason.NODE_CLAIM_UNKNOWN,
        message=explain_unmanaged_node(view, node),
        evidence={"provider_id": node.provider_id},
        event="NotOurs" if is_known else "MachineUnknown",
        is_warning=not is_known,
    )
