"""Holds the drifted nodes of a pool whose template looks wrong.

- More of a NodePool's NodeClaims have drifted than ``unmoor.maxDriftedRatio`` allows.
- A recent replacement has the same drift as the node that it replaced. Nodes with that drift
  wait for a backoff, and then one is retried.
- A selector of the NodeClass matches nothing, so no NodeClaim can be launched.
"""

from collections.abc import Iterator

from unmoor.model import names
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.discovery import find_empty_selectors, get_selectors
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import add_seconds, rfc3339
from unmoor.model.state.modes import get_mode
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.command_reasons import describe_condition, has_trigger, strip_names
from unmoor.policy.context.candidate_cache import CandidateCache
from unmoor.policy.drift import rollout
from unmoor.policy.drift.static import get_node_class
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Ends, Hold, Method, Reason


def check_pool(ctx: HoldContext, pool: NodePool, _reason: str = "") -> Iterator[Hold]:
    claims, max_ratio = ctx.view.present_node_claims(pool.name), ctx.view.settings.max_drifted_ratio
    drifted = sum(claim.has(CLAIM_DRIFTED) for claim in claims)
    if drifted > max_ratio * len(claims):
        cause = (
            f"{drifted} of the {len(claims)} {pool.terms.claim_noun}s of {pool.display_name} have "
            f"drifted, more than unmoor.maxDriftedRatio ({max_ratio:g}) allows"
        )
        remedy = "undo the change, or raise that setting"
        yield Hold(
            Reason.TOO_MANY_DRIFTED, cause, remedy, Ends.BY_USER, omits_remedy=True, has_event=False
        )
    yield from _check_selectors(ctx.view, pool)


def check_node(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    pool = candidate.node_pool
    yield from ctx.get_cached((check_pool, pool.name), lambda: [*check_pool(ctx, pool)])
    repeated = ctx.get_cached((check_node, pool.name), lambda: _find_repeated(ctx, pool))
    if repeated and (hold := repeated.get(_get_drift_signature(candidate))):
        yield hold


def _check_selectors(view: View, pool: NodePool) -> Iterator[Hold]:
    if (template := get_node_class(view, pool)) is None:
        return
    selectors = get_selectors(template)
    found = view.observation(QueryKind.SELECTION, selectors.subject)
    if found is None or found.result is None:
        return
    if empty := [s.path for s in find_empty_selectors(selectors, found.result, template.kind)]:
        cause = (
            f"{template.subject} matches nothing with {' and '.join(empty)}, so no replacement can "
            "be launched"
        )
        yield Hold(
            Reason.SELECTOR_UNRESOLVED,
            cause,
            "fix the selector or the cloud resources",
            Ends.BY_USER,
        )


def _find_repeated(ctx: HoldContext, pool: NodePool) -> dict[str, Hold]:
    """Return a hold for each kind of drift that a replacement in the pool has too."""
    view, cache = ctx.view, CandidateCache(ctx.view, ctx.moment)
    launched = {
        node.name: (node, command)
        for command in view.sorted(DISRUPTIONS)
        if command.spec.method == Method.DRIFT
        for replacement in command.replacements
        if (stored := view.node_claim(replacement.name)) and not stored.is_deleting
        for node in view.nodes_by_provider_id(stored.provider_id)
        if node.node_pool_name == pool.name and node.is_initialized
    }
    holds: dict[str, Hold] = {}
    for node, command in (launched[name] for name in sorted(launched)):
        claim = None if node.is_deleting or node.disruption else cache.get_node_claim(node)
        if claim and claim.has(CLAIM_DRIFTED):
            candidate = Candidate(node, claim, pool)
            if hold := _check_replacement_drifted(ctx, candidate, command):
                holds.setdefault(_get_drift_signature(candidate), hold)
    return holds


def _check_replacement_drifted(
    ctx: HoldContext, candidate: Candidate, command: Disruption
) -> Hold | None:
    """Return a hold if a recent replacement has the drift that it was meant to fix."""
    created_at = candidate.node_claim.metadata.creation_timestamp
    backoff_s = ctx.view.settings.timing.max_replacement_backoff_s
    if created_at is None or ctx.moment.since_s(created_at) >= backoff_s:
        return None
    is_karpenters = get_mode(ctx.view.identity).karpenter_marks_drift
    if is_karpenters and _is_edited_since(ctx, candidate, command):
        return None
    if not has_trigger(command.spec, _get_drift_signature(candidate)):
        return None
    until = rfc3339(add_seconds(created_at, backoff_s))
    cause = (
        f"{candidate.node_claim.display_name}, which replaced "
        f"{', '.join(node.name for node in command.spec.nodes)} in {command.name}, has drifted in "
        "the same way, so launched nodes do not match their spec"
    )
    detail = (
        f"retrying {round(backoff_s / 60)} minutes after its creation, or as soon as it is deleted "
        f"(blocked until {until})"
    )
    evidence = {"disruption": command.name, "until": until}
    rejection = RemovalRejection(Reason.REPLACEMENT_DRIFTED, cause, evidence, detail=detail)
    return rejection.to_hold(Ends.AT_TIME)


def _is_edited_since(ctx: HoldContext, candidate: Candidate, command: Disruption) -> bool:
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
    message = "" if condition is None else describe_condition(condition)
    return strip_names(message, (candidate.node.name, candidate.node_claim.name))
