"""Rules for ``unmoor apply`` in direct mode, without a running controller.

There is no Disruption in this mode. Two Node annotations record who owns the cordon and which
workloads must recover, so that a later run can resume.
"""

from collections.abc import Sequence
from contextlib import suppress
from copy import copy
from datetime import datetime
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from unmoor.analysis.apply.preconditions import PreconditionError
from unmoor.analysis.plan.schema import PlanCommand, RiskKind
from unmoor.drain.recovery import workload_recovery
from unmoor.lifecycle.disruption.partial_drain import build_taint_patch
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import (
    Disruption,
    DisruptionPhase,
    DisruptionSpec,
    DisruptionStatus,
    MovedOwner,
)
from unmoor.model.karpenter.api import KarpenterApi, Origin
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import NODES, Resource
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import do_not_disrupt
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext, Stage
from unmoor.policy.methods.registry import select_methods
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.policy.schedules import pace
from unmoor.policy.types import Candidate

CORDON_OWNER = "apply"
"""The value of ``unmoor.dev/cordoned`` on a node that ``unmoor apply`` has cordoned."""


class DirectDrain(NamedTuple):
    """The drain of a validated node. ``candidate`` has its pool and NodeClaim from a snapshot."""

    candidate: Candidate
    method: str
    started_at: datetime

    def list_watched(self) -> list[Resource[Any]]:
        """Return the kinds that the rules read during a drain, as this cluster serves them."""
        origin = self.candidate.node_pool.origin
        api = KarpenterApi.V1 if origin is Origin.NODE_POOL else KarpenterApi.V1ALPHA5
        read = dict.fromkeys(resource for rule in table.RULES for resource in rule.reads)
        if origin is Origin.NODE_GROUP:
            del read[kinds.NODE_POOLS]
        return [kinds.served_as(resource.kind, api) for resource in read]

    def check_aborted(self, view: View, moment: Moment) -> str:
        """Return why the drain must stop, or "". ``view`` has nodes, pods and the watched kinds."""
        validated = self.candidate
        if (node := view.node(validated.node.name)) is None:
            return ""
        if node.uid != validated.node.uid:
            return f"node {node.name} was recreated"
        if not node.is_cordoned:
            return f"node {node.name} was uncordoned"
        status = DisruptionStatus(phase=DisruptionPhase.DELETING, phase_since=self.started_at)
        command = Disruption(spec=DisruptionSpec(method=self.method), status=status)
        ctx = HoldContext.for_command(view, command, moment, Stage.EVICTION)
        # A snapshot converts the pool's spec, so only the annotations are taken from the live one.
        pool = validated.node_pool
        pool = with_meta(pool, annotations=(view.node_pool(pool.name) or pool).metadata.annotations)
        ctx.nodes = [
            replace(ctx.to_candidate(node), node_claim=validated.node_claim, node_pool=pool)
        ]
        holds = find_holds(ctx, ctx.nodes[0])
        return f"node {node.name} stays: {holds[0].message}" if holds else ""


def is_cordoned_by_apply(node: Node) -> bool:
    return node.metadata.annotations.get(names.CORDONED) == CORDON_OWNER and not node.is_deleting


def has_workload(pods: Sequence[Pod]) -> bool:
    """Return whether deleting the Node would kill any of these pods."""
    return not all(pod.is_daemon_or_static or pod.is_terminal for pod in pods)


def select_first_node(ctx: DisruptionContext, nodes: Sequence[Node]) -> Node:
    """Return a node whose drain can finish while the other nodes stay cordoned.

    A command is simulated with all its nodes removed, but direct mode drains them one at a time,
    and a pod cannot follow an affinity peer that has not moved. A drain in progress comes first.
    Raises PreconditionError if no node qualifies.
    """
    ordered = sorted(nodes, key=lambda node: names.MOVED not in node.metadata.annotations)
    if len(nodes) == 1 or not has_workload(ctx.view.pods_on(ordered[0].name)):
        return ordered[0]
    assert ctx.simulation is not None, "a cluster snapshot includes instance types"
    simulation = ctx.simulation.with_cordoned({node.name for node in nodes})
    cordoned = copy(ctx)
    cordoned.simulation = simulation
    for node in ordered:
        outcome = simulation.simulate_removal([node.name])
        prediction = predict_drain(cordoned, Drain([node.name], outcome))
        if outcome.fits_existing_nodes and prediction.deadlock is None:
            return node
    raise PreconditionError(
        "its pods fit elsewhere only if its nodes are drained together, which requires a running "
        "controller; start unmoor, or plan fewer nodes with --node"
    )


def check_eviction_order(ctx: DisruptionContext, nodes: Sequence[Node]) -> None:
    """Raise PreconditionError if some pods must be evicted before others, which only the controller
    can do.
    """
    for owner in predict_drain(ctx, Drain([node.name for node in nodes])).evict_first[:1]:
        raise PreconditionError(
            f"the pods of {owner.kind} {owner.namespace}/{owner.name} must be evicted first, or "
            "other pods could take the only capacity that fits them; start unmoor, or evict them "
            "and plan again"
        )


def check_unordered_drain(ctx: DisruptionContext, nodes: Sequence[Node]) -> None:
    """Raise PreconditionError if the pods of a repack fit only in the controller's order."""
    node_names = [node.name for node in nodes]
    outcome = ctx.required_simulation.simulate_removal(node_names)
    drain = Drain(node_names, outcome, is_cost_driven=True)
    if not outcome.fits_existing_nodes or predict_drain(ctx, drain).rejection:
        raise PreconditionError(
            "its pods fit elsewhere only if they are evicted in a set order, which requires a "
            "running controller; start unmoor"
        )


def check_not_forced(command: PlanCommand) -> None:
    """Raise PreconditionError if the drain needs a deadline, which only the controller enforces."""
    for risk in (risk for risk in command.risks if risk.kind is RiskKind.FORCED):
        raise PreconditionError(
            f"pod {risk.pod} must be deleted despite its PDB or annotation, which requires a "
            "running controller; start unmoor, or unblock the pod and plan again"
        )


def check_not_paced(view: View, command: PlanCommand, nodes: Sequence[Node]) -> None:
    """Raise PreconditionError if a pace applies, since it counts from a stored Disruption."""
    reasons = [s.budget_reason for s in select_methods({command.method})]
    for node in nodes:
        claim, pool = view.node_claim_for_node(node), view.node_pool(node.node_pool_name)
        if claim is None or pool is None:
            continue
        evicted = tuple(pod for pod in view.pods_on(node.name) if has_workload([pod]))
        candidate = Candidate(node, claim, pool, evicted)
        if any(pace.get_interval_s(pool, get_reason(candidate)) for get_reason in reasons):
            raise PreconditionError(
                f"{pool.display_name} has a pace, which requires a running controller; start "
                f"unmoor, or remove the annotation {names.PACE}"
            )


def find_concurrent_drain(view: View, node: Node) -> Node | None:
    """Return another cordoned node that a concurrent run may be draining.

    Call this after annotating ``node``, so that at least one of two runs sees the other.
    """
    others = (n for n in view.sorted(NODES) if n.uid != node.uid and not n.is_deleting)
    return next(
        (n for n in others if n.is_cordoned and names.MOVED in n.metadata.annotations), None
    )


def read_moved_owners(node: Node) -> tuple[MovedOwner, ...]:
    """Return the workloads that the node's annotation lists as moved by its drain.

    Raises PreconditionError if the annotation is malformed.
    """
    text = node.metadata.annotations.get(names.MOVED, "[]")
    try:
        return msgspec.json.decode(text, type=tuple[MovedOwner, ...])
    except (msgspec.DecodeError, RecursionError) as error:
        message = f"node {node.name}: annotation {names.MOVED} is {text[:40]!r}: {error}"
        raise PreconditionError(message, describe_skip_remedy(node)) from None


def describe_skip_remedy(node: Node) -> str:
    return f"to continue without waiting: kubectl annotate node {node.name} {names.MOVED}-"


def build_moved_patch(node: Node, moved: Sequence[MovedOwner]) -> JSON:
    """Return the merge patch that records exactly these owners, or {} if it is a no-op."""
    text = msgspec.json.encode(moved).decode() if moved else None
    if node.metadata.annotations.get(names.MOVED) == text:
        return {}
    return {"metadata": {"annotations": {names.MOVED: text}}}


def build_cleanup_patch(view: View, node: Node) -> JSON:
    """Return the merge patch that removes stale annotations and taints of earlier runs, or {}.

    ``kubectl uncordon`` leaves the annotation, so a later manual cordon would look like unmoor's.
    """
    untaint = build_untaint_patch(node)
    if node.is_cordoned or node.is_deleting:
        return untaint
    stale = [names.CORDONED] if is_cordoned_by_apply(node) else []
    with suppress(PreconditionError):  # The error is reported when a command includes this node.
        if (moved := read_moved_owners(node)) and not workload_recovery.find_unrecovered(
            view, moved
        ):
            stale.append(names.MOVED)
    return untaint | ({"metadata": {"annotations": dict.fromkeys(stale)}} if stale else {})


def build_untaint_patch(node: Node) -> JSON:
    """Return the merge patch that removes the taint of a direct partial drain, or {}."""
    return build_taint_patch(node, "").body if node.partial_drain == CORDON_OWNER else {}


def check_deletion_blocked(node: Node, node_claim: NodeClaim, pods: Sequence[Pod] | None) -> str:
    """Return why a drained node must not be deleted, or "". ``pods`` is None if unreadable."""
    if not node.is_cordoned:
        return f"node {node.name} was uncordoned"
    if annotation := do_not_disrupt.get_node_protection(node, node_claim):
        return f"node {node.name} is now protected by {annotation}"
    if pods is None or has_workload(pods):
        return f"node {node.name} was not deleted: a pod was scheduled to it after the drain"
    return ""
