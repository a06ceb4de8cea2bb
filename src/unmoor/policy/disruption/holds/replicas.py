"""Holds the nodes of a workload that cannot spare a ready pod."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.policy.disruption.holds.types import HoldContext
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.pod_moves.workload_health import OPT_OUT_REMEDY
from unmoor.policy.verdict import Ends, Hold, Method, Reason


def check(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    """Report each workload that cannot spare its pods on the node, once."""
    cache, method = ctx.cache, ctx.method
    claim_name, reported = candidate.node_claim.name, set[str]()
    for command, workload in cache.lost_replicas.find_blocking(candidate.pods, claim_name):
        owned = cache.view.pods_owned_by(workload.owner.uid) if method is Method.REPAIR else ()
        unready = sum(p.node_name == candidate.node.name and not p.is_ready for p in owned)
        if unready and workload.ready + unready >= workload.desired:
            continue  # The missing replicas are on the broken node, so only its repair can help.
        reported.add(workload.owner.uid)
        yield Hold(
            Reason.REPLICAS_LOST,
            f"disruption {command.name} evicted pods, and {workload}",
            f"fix the workload, {OPT_OUT_REMEDY}, or run kubectl delete disruption {command.name} "
            "to allow further evictions",
            Ends.WITH_CAUSE,
            evidence={"disruption": command.name},
            may_wait=False,
        )
    at_risk = () if cache.has_complete_owners(candidate.node.name) else candidate.pods
    for kept in cache.serving_pods.find_kept(candidate.node, at_risk, method):
        if reported.isdisjoint(kept.workload.controller_uids):
            reported.update(kept.workload.controller_uids)
            hold = kept.rejection.to_hold(Ends.WITH_CAUSE, kept.remedy)
            # Another replica may become ready while the replacements launch.
            yield replace(hold, pods=(kept.pod.key,), may_wait=kept.is_new or not kept.failure)
