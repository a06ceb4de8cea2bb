"""Cleans up replacement NodeClaims after their command has ended.

If the command succeeded, the replacement annotation is removed. If it was cancelled or deleted, the
NodeClaim is deleted unless it is in use: a pod is bound or nominated to it, or its node is
annotated do-not-disrupt. The pods, and a missing Disruption, are confirmed with live reads first.
The annotation is only on the NodeClaim, so a user who removes it keeps the NodeClaim.
Beside Karpenter, a NodeClaim whose node another command is removing is left to that command.
"""

from typing import Any

from unmoor.drain import pods
from unmoor.lifecycle import live_reads
from unmoor.lifecycle.disruption.drivers import get_driver
from unmoor.model import names
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import NODE_CLAIMS, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state import ownership
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.context import concurrency
from unmoor.policy.provisioning import nomination
from unmoor.steps.effects import (
    AnyEffect,
    MetricSample,
    Patch,
    delete_if_unchanged,
    patch_metadata,
    publish_all,
)
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_NODE_CLAIMS_PER_STEP = 1_000
MAX_EVENTS_PER_STEP = 20
METRIC_REASON = "replacement_not_needed"
"""The ``reason`` label of ``machines_terminated``."""


def find_replacements(view: View) -> list[NodeClaim]:
    annotated = [
        node_claim for node_claim in view.all(NODE_CLAIMS).values() if node_claim.replacement_for
    ]
    managed = [
        m
        for m in annotated
        if not m.is_deleting and ownership.is_managed_node_claim(m, view.identity)
    ]
    return sorted(managed, key=lambda node_claim: node_claim.name)


def clean_up(view: View, moment: Moment) -> Step[Any]:
    effects: list[AnyEffect] = []
    verdicts: list[Verdict] = []
    wake_times: list[float] = []
    for node_claim in find_replacements(view)[:MAX_NODE_CLAIMS_PER_STEP]:
        step = _clean_up_node_claim(view, node_claim, moment)
        effects += step.effects
        verdicts += step.verdicts
        wake_times += [step.wake_at] if step.wake_at is not None else []
    effects += publish_all(verdicts, MAX_EVENTS_PER_STEP)
    wake_at = min(wake_times, default=None)
    return Step(effects=tuple(effects), verdicts=tuple(verdicts), wake_at=wake_at)


def _clean_up_node_claim(view: View, node_claim: NodeClaim, moment: Moment) -> Step[Any]:
    command, driver = view.disruption(node_claim.replacement_for), get_driver(view)
    if command is None:
        read_step = live_reads.confirm_command_gone(
            view, node_claim, node_claim.replacement_for, moment
        )
        cause = f"{node_claim.replacement_for} does not exist"
        return _roll_back(view, node_claim, cause, moment) if read_step is None else read_step
    if command.is_running:
        # A command whose nodes someone else has deleted no longer waits for its replacements.
        is_awaited = command.phase in {DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING}
        if is_awaited or not driver.blocks_provisioning(node_claim):
            return Step()
        cause = driver.check_launch(view, command, node_claim, moment)
        return _roll_back(view, node_claim, cause, moment) if cause else Step()
    if command.phase is DisruptionPhase.SUCCEEDED and not driver.blocks_provisioning(node_claim):
        return Step(effects=(_release(node_claim, f"{command.name} succeeded"),))
    return _roll_back(view, node_claim, describe_outcome(command), moment)


def describe_outcome(command: Disruption) -> str:
    return f"{command.name} is {'being deleted' if command.is_deleting else command.phase}"


def _roll_back(view: View, node_claim: NodeClaim, cause: str, moment: Moment) -> Step[Any]:
    is_blocking = get_driver(view).blocks_provisioning(node_claim)
    if not is_blocking and (use := _describe_use(view, node_claim, moment)):
        return Step(effects=(_release(node_claim, f"{cause}, and {use}"),))
    nodes = view.nodes_by_provider_id(node_claim.provider_id)
    reads = [live_reads.list_pods(view, node, Method.LIFECYCLE) for node in nodes]
    if node_claim.provider_id and not nodes:  # A stalled watch may hide a node that has pods.
        reads = [live_reads.list_nodes(view, node_claim)]
    for read in reads:
        read_step = live_reads.ensure_fresh(view, read, moment.mono - read.max_age_s, moment)
        if read_step is not None:
            return read_step
    verdict = Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.ROLLED_BACK,
        message=(
            f"deleting unused replacement {node_claim.display_name}: {cause}, and it has no pods"
        ),
        evidence={"disruption": node_claim.replacement_for},
        event="DeprovisioningCancelled",
        is_blocking=False,
    )
    labels = {"reason": METRIC_REASON, "provisioner": node_claim.node_pool_name}
    metrics = (MetricSample("machines_terminated", labels),)
    delete = delete_if_unchanged(node_claim, cause=cause, metrics=metrics)
    return Step(effects=(delete,), verdicts=(verdict,))


def _release(node_claim: NodeClaim, cause: str) -> Patch:
    return patch_metadata(node_claim, annotations={names.REPLACEMENT_FOR: None}, cause=cause)


def _describe_use(view: View, node_claim: NodeClaim, moment: Moment) -> str:
    """Describe why the NodeClaim is in use, or return "" if it is not."""
    timeouts = pods.get_stuck_timeouts(view)
    nominee = nomination.find_node_claim_nominee(view, node_claim, moment)
    for node in view.nodes_by_provider_id(node_claim.provider_id):
        if names.DO_NOT_DISRUPT in node.metadata.annotations:
            return f'node {node.name} has the annotation "{names.DO_NOT_DISRUPT}"'
        # Karpenter would drain a deleted NodeClaim before that command has validated its node.
        is_own_drain = get_mode(view.identity).drains_deleted_nodes
        if not is_own_drain:
            for command in concurrency.list_running(view):
                if any(own.uid == node.uid for own in command.nodes):
                    return f"{command.name} is removing node {node.name}"
        if view.unreadable_pods_on(node.name):
            return f"a pod on node {node.name} cannot be decoded"
        for pod in pods.filter_counted(view.pods_on(node.name), moment, timeouts):
            return f"pod {pod.namespace}/{pod.name} is on node {node.name}"
        nominee = nominee or nomination.find_nominated_pod(view, node, moment)
    return "" if nominee is None else f"pod {nominee.namespace}/{nominee.name} is nominated to it"
