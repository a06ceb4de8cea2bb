"""The drift method: replaces nodes whose NodeClaim has the ``Drifted`` condition.

Nodes are never updated in place. Replacement is blocked in three cases:

- More of a NodePool's NodeClaims have drifted than ``unmoor.maxDriftedRatio`` allows.
- A recent replacement has the same drift as the node that it replaced. Nodes with that drift
  wait for a backoff, and then one is retried.
- A selector of the NodeClass matches nothing, so no NodeClaim can be launched.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

import msgspec

from unmoor.model import names
from unmoor.model.core.meta import ConditionState
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.discovery import find_empty_selectors, get_selectors
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.state.observations import QueryKind
from unmoor.policy.disruption.candidate_cache import CandidateCache
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.health import rollout
from unmoor.policy.disruption.schedules import budgets
from unmoor.policy.disruption.selection import eligibility
from unmoor.policy.disruption.types import (
    Candidate,
    CandidateScan,
    Proposal,
    RemovalRejection,
    accept_candidate,
    block_candidate,
    reject_candidate,
)
from unmoor.policy.drift.static import get_node_class
from unmoor.policy.methods import rolling_replacement
from unmoor.policy.methods.rolling_replacement import RollingMethod
from unmoor.policy.modes import get_mode
from unmoor.policy.verdict import Method, Reason, Verdict


def propose(ctx: DisruptionContext) -> Proposal:
    """Return a command for all empty drifted nodes, else for those drifted longest."""
    scan = screen(ctx, eligibility.scan_pass(ctx, Method.DRIFT, should_disrupt))
    return rolling_replacement.propose(ctx, ROLLING_METHOD, scan, _get_reasons(scan))


def screen(ctx: DisruptionContext, scan: CandidateScan) -> CandidateScan:
    """Reject the candidates for which drift is off or on hold."""
    if ctx.view.settings.drift_enabled is False:
        # The Drifted condition may have been set before drift was disabled.
        message = "featureGates.driftEnabled is false"
        return _reject_without_event(scan, scan.candidates, Reason.NOT_CONFIGURED, message)
    scan = _apply_drift_ratio_limit(ctx, scan)
    return _block_repeated_drift(ctx, _block_empty_selectors(ctx, scan))


def should_disrupt(candidate: Candidate, moment: Moment) -> Verdict:
    node = candidate.node
    condition = candidate.node_claim.condition(CLAIM_DRIFTED)
    drifted_s = rolling_replacement.get_condition_age_s(candidate, CLAIM_DRIFTED, moment)
    if drifted_s is None or condition is None:
        message = f"node {node.name} is not known to have drifted"
        return reject_candidate(candidate, Method.DRIFT, Reason.NOT_DRIFTED, message)
    if (other := rolling_replacement.check_other_controller(candidate, ROLLING_METHOD)) is not None:
        return other
    cause = _describe(condition)
    message = f"node {node.name} has drifted, {cause or 'as its Drifted condition reports'}"
    return accept_candidate(candidate, Method.DRIFT, Reason.DRIFTED, message, drifted_s=drifted_s)


ROLLING_METHOD = RollingMethod(
    Method.DRIFT, should_disrupt, CLAIM_DRIFTED, names.DISRUPTION_DRIFTED, budgets.DRIFTED
)


def _get_reasons(scan: CandidateScan) -> Mapping[str, str]:
    conditions = {c.node.uid: c.node_claim.condition(CLAIM_DRIFTED) for c in scan.candidates}
    return {uid: _describe(c) or CLAIM_DRIFTED for uid, c in conditions.items() if c}


def _describe(condition: ConditionState) -> str:
    """Return the reason and the message. Karpenter's message only repeats its reason."""
    return ": ".join(filter(None, dict.fromkeys((condition.reason, condition.message))))


def _get_node_pools(scan: CandidateScan) -> dict[str, NodePool]:
    return {candidate.node_pool.name: candidate.node_pool for candidate in scan.candidates}


def _apply_drift_ratio_limit(ctx: DisruptionContext, scan: CandidateScan) -> CandidateScan:
    max_ratio = ctx.view.settings.max_drifted_ratio
    if max_ratio >= 1:
        return scan
    for name, node_pool in _get_node_pools(scan).items():
        node_claims = ctx.view.present_node_claims(name)
        drifted = sum(node_claim.has(CLAIM_DRIFTED) for node_claim in node_claims)
        if drifted > max_ratio * len(node_claims):
            message = (
                f"{drifted} of the {len(node_claims)} {node_pool.terms.claim_noun}s of "
                f"{node_pool.display_name} have drifted, more than unmoor.maxDriftedRatio "
                f"({max_ratio:g}) allows"
            )
            members = (c for c in scan.candidates if c.node_pool.name == name)
            scan = _reject_without_event(scan, members, Reason.TOO_MANY_DRIFTED, message)
    return scan


def _block_empty_selectors(ctx: DisruptionContext, scan: CandidateScan) -> CandidateScan:
    blocked = {}
    for name, node_pool in _get_node_pools(scan).items():
        template = get_node_class(ctx.view, node_pool)
        if template is None:
            continue
        selectors = get_selectors(template)
        observation = ctx.view.observation(QueryKind.SELECTION, selectors.subject)
        selection = None if observation is None else observation.result
        if selection is None:
            continue
        if empty := [s.path for s in find_empty_selectors(selectors, selection, template.kind)]:
            blocked[name] = RemovalRejection(
                Reason.SELECTOR_UNRESOLVED,
                f"{template.subject} matches nothing with "
                f"{' and '.join(empty)}, so no replacement can be launched; fix the selector or "
                "the cloud resources",
            )
    return _reject_with_event(scan, lambda candidate: blocked.get(candidate.node_pool.name))


def _block_repeated_drift(ctx: DisruptionContext, scan: CandidateScan) -> CandidateScan:
    """Block candidates whose replacement would drift as an earlier replacement did."""
    command_by_node_claim = {
        replacement.name: command
        for command in ctx.view.sorted(DISRUPTIONS)
        if command.spec.method == Method.DRIFT
        for replacement in command.spec.replacements
    }
    blocked: dict[tuple[str, str], RemovalRejection] = {}
    if scan.candidates:
        for node in _find_drifted_candidates(ctx, command_by_node_claim):
            command = command_by_node_claim.get(node.node_claim.name)
            if command and (rejection := _check_replacement_drifted(ctx, node, command)):
                blocked.setdefault((node.node_pool.name, _get_drift_signature(node)), rejection)
    return _reject_with_event(
        scan, lambda c: blocked.get((c.node_pool.name, _get_drift_signature(c)))
    )


def _find_drifted_candidates(ctx: DisruptionContext, node_claims: Iterable[str]) -> list[Candidate]:
    """Return the drift candidates among these NodeClaims' nodes, even if the pass is restricted to
    other nodes.
    """
    view, cache = ctx.view, CandidateCache(ctx.view, ctx.moment)
    existing = filter(None, map(view.node_claim, node_claims))
    nodes = {node.name: node for m in existing for node in view.nodes_by_provider_id(m.provider_id)}
    results = (
        eligibility.evaluate_node(cache, nodes[name], Method.DRIFT, should_disrupt)
        for name in sorted(nodes)
    )
    return [result.candidate for result in results if result.candidate is not None]


def _check_replacement_drifted(
    ctx: DisruptionContext, candidate: Candidate, command: Disruption
) -> RemovalRejection | None:
    """Return a rejection if a recent replacement has the drift that it was meant to fix."""
    created_at = candidate.node_claim.metadata.creation_timestamp
    backoff_s = ctx.view.settings.timing.max_replacement_backoff_s
    if created_at is None or ctx.moment.since_s(created_at) >= backoff_s:
        return None
    is_karpenters = get_mode(ctx.view.identity).karpenter_marks_drift
    if is_karpenters and _is_edited_since(ctx, candidate, command):
        return None
    old_names = [name for node in command.spec.nodes for name in (node.name, node.node_claim)]
    reason = rolling_replacement.strip_names(command.spec.reason, old_names)
    # A Disruption records the drift that it was meant to fix only as text, in spec.reason.
    if not rolling_replacement.has_cause(reason, _get_drift_signature(candidate)):
        return None
    until = rfc3339(add_seconds(created_at, backoff_s))
    message = (
        f"{candidate.node_claim.display_name}, which replaced "
        f"{', '.join(node.name for node in command.spec.nodes)} in {command.name}, has drifted in "
        "the same way, so launched nodes do not match their spec; retrying "
        f"{round(backoff_s / 60)} minutes after its creation, or as soon as it is deleted (blocked "
        f"until {until})"
    )
    evidence = {"disruption": command.name, "until": until}
    return RemovalRejection(Reason.REPLACEMENT_DRIFTED, message, evidence)


def _is_edited_since(ctx: DisruptionContext, candidate: Candidate, command: Disruption) -> bool:
    """Return whether the template has changed since the command launched this replacement.

    Karpenter's condition has the same text after every edit, so it cannot tell.
    """
    pool = candidate.node_pool
    if (revision := command.spec.revisions.get(pool.name)) is not None:
        return revision != rollout.get_revision(ctx.view, pool)
    # Without canaries, a command records no revision.
    claim, node_class = candidate.node_claim, get_node_class(ctx.view, pool)
    sources = {names.KARPENTER_POOL_HASH: pool.metadata}
    if node_class is not None:
        sources[names.KARPENTER_CLASS_HASH] = node_class.metadata
        images = {image.id for image in node_class.status.amis or ()}
        if images and claim.status.image_id and claim.status.image_id not in images:
            return True
    own = claim.metadata.annotations
    return any(own.get(key) != meta.annotations.get(key) for key, meta in sources.items())


def _get_drift_signature(candidate: Candidate) -> str:
    """Return the drift reason and message without node and NodeClaim names."""
    condition = candidate.node_claim.condition(CLAIM_DRIFTED)
    message = "" if condition is None else _describe(condition)
    return rolling_replacement.strip_names(
        message, (candidate.node.name, candidate.node_claim.name)
    )


def _reject_without_event(
    scan: CandidateScan, nodes: Iterable[Candidate], reason: Reason, message: str
) -> CandidateScan:
    verdicts = {c.node.uid: reject_candidate(c, Method.DRIFT, reason, message) for c in nodes}
    return scan.with_verdicts(verdicts)


def _reject_with_event(
    scan: CandidateScan, check: Callable[[Candidate], RemovalRejection | None]
) -> CandidateScan:
    """Reject each candidate that fails ``check``. The event is on the Node, not the NodeClaim."""
    verdicts = {}
    for candidate in scan.candidates:
        if rejection := check(candidate):
            verdict = block_candidate(candidate, Method.DRIFT, rejection)
            verdicts[candidate.node.uid] = msgspec.structs.replace(verdict, also_publish_on=())
    return scan.with_verdicts(verdicts)
