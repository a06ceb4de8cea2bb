"""Keeps a static NodePool at ``spec.replicas``.

Missing claims are created within ``limits.nodes``, which also counts those that are terminating.
Of surplus claims, unlaunched and empty ones are deleted first, and protected ones last. The extra
claim of a running replacement is not a surplus. A pool with an unmanaged claim is left alone.

No disruption budget applies to a lower number of replicas.
"""

import msgspec

from unmoor.drain.facts import pod_protection
from unmoor.engine.cluster_state import STATIC_HOLD
from unmoor.engine.node_classes import has_foreign_class
from unmoor.engine.scheduling.min_values import check_min_values
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.lifecycle import live_reads
from unmoor.lifecycle.provisioning import exclusions, node_claim_template
from unmoor.lifecycle.provisioning.node_claim_template import STATIC_REASON
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_CLAIMS, NODE_POOLS, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.ownership import is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.policy import do_not_disrupt
from unmoor.policy.provisioning import offerings, pool_rules
from unmoor.policy.replacement.static_replacement import build_empty_node_claim
from unmoor.steps.effects import Create, MetricSample, delete_if_unchanged
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_CHANGES_PER_STEP = 100


class Memory(msgspec.Struct, frozen=True):
    """When claims may next be created, so that failing launches are not repeated at once."""

    retry_at: float


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    pool = view.node_pool(key)
    if pool is None or pool.spec.replicas is None or not _is_managed(view, pool):
        return Step()
    claims = pool_rules.list_remaining_claims(view, key)
    missing = pool.spec.replicas - len(claims)
    if pool.max_nodes is not None:
        missing = min(missing, pool.max_nodes - len(view.node_claims_launched_by(key)))
    if missing <= 0:
        return msgspec.structs.replace(_scale_down(view, pool, claims, moment), memory=memory)
    if memory is not None and moment.mono < memory.retry_at:
        return Step(memory=memory, wake_at=memory.retry_at)
    retry_at = moment.after(view.settings.timing.pending_pod_retry_interval_s)
    step = _scale_up(view, pool, min(missing, MAX_CHANGES_PER_STEP), moment)
    has_created = any(isinstance(effect, Create) for effect in step.effects)
    return join(step, Step(memory=Memory(retry_at) if has_created else None, wake_at=retry_at))


def _is_managed(view: View, pool: NodePool) -> bool:
    """An object that cannot be decoded also stops the scaling, since the count may be wrong."""
    if not view.identity.cluster or not view.identity.scheme or has_foreign_class(view, pool):
        return False
    if pool.is_deleting or pool.key in view.decode_errors(NODE_POOLS):
        return False
    claims = view.node_claims_launched_by(pool.name)
    is_ours = all(is_managed_node_claim(claim, view.identity) for claim in claims)
    return is_ours and not view.decode_errors(NODE_CLAIMS)


def _scale_up(view: View, pool: NodePool, count: int, moment: Moment) -> Step[Memory]:
    queries = live_reads.cloud_queries_due(view, moment)
    observed = offerings.get_observed_types(view)
    if observed is None or observed.result is None or live_reads.is_discovery_pending(view):
        return Step(effects=queries)
    excluded = exclusions.find_exclusions(view, {}, moment)
    types = offerings.mark_unavailable(observed.result, excluded.unavailable)
    templates = build_cluster_state(view, types, exclusions=excluded).templates
    template = next(t for t in templates if t.node_pool == pool.name)
    problem = template.problem
    if template.hold is not None and template.hold != STATIC_HOLD:
        problem = problem or template.hold.message
    template = pool_rules.apply_to_template(view, template)
    node_claim = None if problem else build_empty_node_claim(template, 0)
    if node_claim is not None:
        fitting = [template.resolved[name] for name in node_claim.compatible_types]
        problem = str(check_min_values(template.min_values, fitting) or "")
    if node_claim is None or problem:
        problem = problem or "no instance type has room for the DaemonSets"
        return join(Step(effects=queries), report_step(_blocked_verdict(pool, problem)))
    node_claim = pool_rules.apply_to_node_claim(node_claim, template)
    # The names follow from the existing claims, so repeating this step creates no further ones.
    seed = " ".join([pool.uid, *sorted(c.uid for c in view.node_claims_launched_by(pool.name))])
    purpose = node_claim_template.NodeClaimPurpose(STATIC_REASON)
    creates = []
    for number in range(count):
        name = node_claim_template.generate_name(view, pool.name, f"{seed} {number}", ())
        create = node_claim_template.create(
            view, pool, node_claim, name, template.resolved, purpose
        )
        creates.append(msgspec.structs.replace(create, cause=_describe_size(pool)))
    return Step(effects=(*queries, *creates))


def _blocked_verdict(pool: NodePool, problem: str) -> Verdict:
    return Verdict(
        subject=object_ref(pool),
        method=Method.PROVISIONING,
        reason=Reason.NODE_POOL_SKIPPED,
        message=f"{_describe_size(pool)}, but it cannot launch a node: {problem}",
        event="FailedScaleUp",
        is_warning=True,
    )


def _describe_size(pool: NodePool) -> str:
    return f"spec.replicas of {pool.display_name} is {pool.spec.replicas}"


def _scale_down(
    view: View, pool: NodePool, claims: list[NodeClaim], moment: Moment
) -> Step[Memory]:
    counted = [claim for claim in claims if not claim.replacement_for]
    surplus = min(len(counted) - (pool.spec.replicas or 0), MAX_CHANGES_PER_STEP)
    if surplus <= 0:
        return Step()
    idle = [
        claim
        for claim in counted
        if not any(node.disruption for node in view.nodes_by_provider_id(claim.provider_id))
    ]
    idle.sort(key=lambda claim: _rank_for_deletion(view, claim, moment))
    metrics = (
        MetricSample("machines_terminated", {"reason": STATIC_REASON, "provisioner": pool.name}),
    )
    cause = _describe_size(pool)
    return Step(tuple(delete_if_unchanged(c, cause=cause, metrics=metrics) for c in idle[:surplus]))


def _rank_for_deletion(view: View, claim: NodeClaim, moment: Moment) -> tuple[int | str, ...]:
    nodes = view.nodes_by_provider_id(claim.provider_id)
    pods = [
        pod
        for node in nodes
        for pod in view.pods_on(node.name)
        if not (pod.is_daemon_or_static or pod.is_terminal)
    ]
    is_protected = any(do_not_disrupt.get_node_protection(node, claim) for node in nodes) or any(
        pod_protection.get_pod_protection(pod, moment, claim.origin) for pod in pods
    )
    return (is_protected, claim.is_launched, len(pods), claim.is_initialized, claim.name)
