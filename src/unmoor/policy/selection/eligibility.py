"""Decides which nodes are disruption candidates for a method.

Ineligible nodes are filtered first; only ``explain`` shows those verdicts. Then the method's
``should_disrupt`` runs. Everything that blocks a node which the method would disrupt is published
as a ``DeprovisioningBlocked`` event on the Node and NodeClaim, so that no reason hides another.
The protections of the table of holds are checked here so that no method can skip them.

Repair, expiration and drift must finish, so they also take a node that never initialized.

Emptiness and consolidation leave such a node, because the next one would probably fail in the same
way.
"""

from collections.abc import Callable

from msgspec.structs import replace

from unmoor.model.checkpoints import checkpoint
from unmoor.model.core.node import Node
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS, object_ref
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.state import ownership
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.context.candidate_cache import CandidateCache
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.modes import preconditions
from unmoor.policy.provisioning.unready_nodes import has_failed_to_initialize
from unmoor.policy.repair import node_health
from unmoor.policy.types import (
    Candidate,
    CandidateResult,
    CandidateScan,
    build_blocked_verdict,
    to_verdict,
)
from unmoor.steps.verdict import EVENTUAL_METHODS, Method, Reason, Verdict

type ShouldDisrupt = Callable[[Candidate, Moment], Verdict]
"""A method's eligibility test. It returns a non-blocking verdict if the node is eligible."""
OVERRIDES = "overrides"
"""The evidence key for the first blocker that a ``terminationGracePeriod`` overrides."""


def scan_nodes(
    view: View,
    method: Method,
    should_disrupt: ShouldDisrupt,
    moment: Moment,
    cache: CandidateCache | None = None,
) -> CandidateScan:
    """Evaluate every node for one method. ``cache`` must be for this view and moment."""
    node_cache = cache or CandidateCache(view, moment, index_pods=True)
    nodes = select_nodes(node_cache, method)
    ctx = HoldContext.for_cache(node_cache, method)
    results = (evaluate(ctx, node, should_disrupt) for node in nodes)
    return CandidateScan(method, tuple(results))


def select_nodes(cache: CandidateCache, method: Method) -> list[Node]:
    """Return the nodes that a method evaluates. Repair has no verdicts where it is not in use."""
    if method is not Method.REPAIR:
        return cache.nodes
    pools = {pool.name: pool for pool in cache.view.all(NODE_POOLS).values()}
    nodes = (node for node in cache.nodes if node.name not in cache.named_only)
    return [n for n in nodes if node_health.is_configured(n, pools.get(n.node_pool_name))]


def scan_pass(
    ctx: DisruptionContext, method: Method, should_disrupt: ShouldDisrupt
) -> CandidateScan:
    """Like ``scan_nodes``, with the view, moment and cache of a disruption pass."""
    return scan_nodes(ctx.view, method, should_disrupt, ctx.moment, ctx.candidate_cache)


def evaluate_node(
    cache: CandidateCache, node: Node, method: Method, should_disrupt: ShouldDisrupt
) -> CandidateResult:
    """Like ``evaluate``, for a single node of a pass."""
    return evaluate(HoldContext.for_cache(cache, method), node, should_disrupt)


def evaluate(ctx: HoldContext, node: Node, should_disrupt: ShouldDisrupt) -> CandidateResult:
    """Return the node as a candidate, or the verdicts that block it.

    A node in any command other than that of ``ctx`` is rejected.
    """
    checkpoint()
    cache, method = ctx.cache, ctx.method
    if (cached := cache.candidates.get(node.name)) is not None:
        return _evaluate_candidate(ctx, cached, should_disrupt)
    view, node_claim = cache.view, cache.get_node_claim(node)
    if node_claim is None:
        return CandidateResult(_explain_unmanaged(view, node, method))
    ineligible = _check_eligibility(
        cache, node, node_claim, method, ctx.command.name if ctx.command else ""
    )
    if ineligible is not None:
        return CandidateResult(ineligible)
    node_pool = view.node_pool(node.node_pool_name)
    if node_pool is None:
        # Without a NodePool the method cannot evaluate the node, so this is always published.
        noun = node_claim.terms.noun
        message = f'its {noun} "{node.node_pool_name}" does not exist'
        missing = build_blocked_verdict(
            node, node_claim, method, Reason.NODE_POOL_MISSING, Message(message)
        )
        orphan = Candidate(node, node_claim, NodePool())
        holds = find_holds(ctx, orphan, table.select("do-not-disrupt", "labels"))
        return _blocked_result(*(to_verdict(orphan, method, hold) for hold in holds), missing)
    leaving = ctx.filter_leaving(node, cache.get_counted_pods(node.name))
    candidate = Candidate(node, node_claim, node_pool, leaving)
    cache.candidates[node.name] = candidate
    return _evaluate_candidate(ctx, candidate, should_disrupt)


def _evaluate_candidate(
    ctx: HoldContext, candidate: Candidate, should_disrupt: ShouldDisrupt
) -> CandidateResult:
    node, node_claim, method = candidate.node, candidate.node_claim, ctx.method
    verdict = should_disrupt(candidate, ctx.moment)
    is_unwanted = verdict.is_blocking and not verdict.event
    if verdict.reason is Reason.FAULT_RECENT:
        return CandidateResult(verdict)
    if not node.is_initialized and (is_unwanted or method not in EVENTUAL_METHODS):
        message = f"node {node.name} never initialized, and stays until it expires or drifts"
        reason = Reason.NOT_INITIALIZED
        return CandidateResult(_ineligible_verdict(node, node_claim, method, reason, message))
    if is_unwanted:
        return CandidateResult(verdict)
    blocked = [
        to_verdict(candidate, method, h) for h in find_holds(ctx, candidate, table.PROTECTIONS)
    ]
    if overridden := ctx.overridden.get(node.name):
        verdict = replace(verdict, evidence={**verdict.evidence, OVERRIDES: overridden.message})
    if verdict.is_blocking:
        return _blocked_result(verdict, *blocked)
    return _blocked_result(*blocked) if blocked else CandidateResult(verdict, candidate)


def _blocked_result(first: Verdict, *more: Verdict) -> CandidateResult:
    return CandidateResult(first, other_verdicts=more)


# Checks that make a node ineligible for every method.


def _explain_unmanaged(view: View, node: Node, method: Method) -> Verdict:
    node_claim = view.node_claim_for_node(node)
    if not ownership.is_managed_node(view, node):
        message = ownership.explain_unmanaged_node(view, node)
        return _ineligible_verdict(node, node_claim, method, Reason.NOT_MANAGED, message)
    message = f"node {node.name} has no {view.identity.api.terms.claim_noun}, or more than one"
    return _ineligible_verdict(node, node_claim, method, Reason.NO_NODE_CLAIM, message)


def _check_eligibility(
    cache: CandidateCache, node: Node, node_claim: NodeClaim, method: Method, running: str
) -> Verdict | None:
    view = cache.view
    if node.is_deleting or node_claim.is_deleting:
        message = f"node {node.name} is being deleted"
        return _ineligible_verdict(node, node_claim, method, Reason.BEING_DELETED, message)
    if node.disruption not in {"", running}:
        message = f"node {node.name} is part of disruption {node.disruption}"
        return _ineligible_verdict(node, node_claim, method, Reason.IN_DISRUPTION, message)
    if not running and _is_unused_replacement(cache, node, node_claim):
        message = (
            f"node {node.name} is an unused replacement of disruption "
            f"{node_claim.replacement_for}, and is being deleted"
        )
        return _ineligible_verdict(node, node_claim, method, Reason.BEING_DELETED, message)
    mode = get_mode(view.identity)
    if mode.is_disrupted_by_another(view, node) or node_claim.is_rebooting(cache.moment):
        message = f"Karpenter is disrupting node {node.name}"
        return _ineligible_verdict(node, node_claim, method, Reason.IN_DISRUPTION, message)
    node_pool = view.node_pool(node.node_pool_name)
    if not (
        node.is_initialized or (node_pool and has_failed_to_initialize(view, node, cache.moment))
    ):
        message = f"node {node.name} is not initialized"
        return _ineligible_verdict(node, node_claim, method, Reason.NOT_INITIALIZED, message)
    if not node.node_pool_name:
        message = f'node {node.name} has no label "{node_claim.terms.name_label}"'
        return _ineligible_verdict(node, node_claim, method, Reason.LABEL_MISSING, message)
    if node_pool is not None and node_pool.is_deleting:
        # Cascading deletion removes its nodes, so no method selects them.
        message = f"{node_pool.display_name} is being deleted, together with its nodes"
        return _ineligible_verdict(node, node_claim, method, Reason.BEING_DELETED, message)
    if node_pool is not None and (message := preconditions.check_disruption(view, node_pool)):
        return _ineligible_verdict(node, node_claim, method, Reason.NOT_MANAGED, message)
    return None


def _is_unused_replacement(cache: CandidateCache, node: Node, node_claim: NodeClaim) -> bool:
    """Return whether the node is empty, and its command has ended without needing it.

    ``replacement_cleanup`` deletes such a node, which would cancel a command for it. If it finds
    the node in use, it removes the annotation instead.
    """
    if not node_claim.replacement_for or cache.get_counted_pods(node.name):
        return False
    command = cache.view.disruption(node_claim.replacement_for)
    return command is None or not (command.is_running or command.phase is DisruptionPhase.SUCCEEDED)


def _ineligible_verdict(
    node: Node, node_claim: NodeClaim | None, method: Method, reason: Reason, message: str
) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=method,
        reason=reason,
        message=message,
        evidence={"machine": node_claim.name if node_claim is not None else ""},
    )
