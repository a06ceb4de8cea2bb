"""Finds the nodes, offerings and NodePools that the scheduling simulation must not rely on.

These are nodes that have long been NotReady or are drained by another controller, offerings with
insufficient capacity or registration failures, zones in a zonal shift, and NodePools that cannot
launch for now.
"""

from collections.abc import Mapping

from unmoor.engine.cluster_state import Exclusions, NodePoolHold
from unmoor.engine.limits import compute_remaining
from unmoor.lifecycle.node_claim.launch import truncate_message
from unmoor.lifecycle.provisioning import create_backoff
from unmoor.lifecycle.provisioning.create_backoff import CreateBackoff
from unmoor.model import resources
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.quantity import QuantityError
from unmoor.model.state.snapshot import View
from unmoor.policy.holds import zonal_shift
from unmoor.policy.modes import preconditions
from unmoor.policy.provisioning import launch_failures, offerings, pending_pods
from unmoor.policy.provisioning.unready_nodes import find_overdue_nodes, get_node_pool_backoffs


def find_exclusions(
    view: View, backoffs: Mapping[str, CreateBackoff], moment: Moment
) -> Exclusions:
    """Return what the simulation must avoid. ``backoffs`` holds NodeClaim create errors by
    NodePool.
    """
    unready_nodes = find_overdue_nodes(view, moment)
    unavailable = offerings.get_unavailable_offerings(view, moment)
    holds = _node_pool_holds(view, backoffs, unready_nodes, moment)
    return Exclusions(
        overdue_taint_nodes=unready_nodes,
        externally_drained=pending_pods.get_unmanaged_deleted_nodes(view),
        avoided=offerings.get_avoided_offerings(view, moment),
        unavailable=unavailable,
        holds=holds,
        shifted_zones=zonal_shift.find_shifted_zones(view),
    )


def _node_pool_holds(
    view: View, backoffs: Mapping[str, CreateBackoff], unready_nodes: frozenset[str], moment: Moment
) -> dict[str, NodePoolHold]:
    """Return the NodePools that cannot launch now, so that pods use other ones.

    An exceeded limit or unready nodes stop all launches. After insufficient capacity, one NodeClaim
    at a time is tried, since the failed offerings are excluded anyway.
    """
    holds, terms = {}, view.identity.api.terms
    for node_pool in view.sorted(NODE_POOLS):
        if shortage := offerings.get_recent_capacity_error(view, node_pool, moment):
            error = truncate_message(shortage.message)
            message = f"its last launch failed with insufficient capacity: {error}"
            holds[node_pool.name] = NodePoolHold(
                f"{message}; launching one {terms.claim_noun} at a time", allows_probe=True
            )
    for name, backoff in backoffs.items():
        holds[name] = NodePoolHold(
            create_backoff.describe_rejection(backoff, f"its {terms.claim_kind}s"),
            allows_probe=moment.mono >= backoff.until,
        )
    for node_pool in view.sorted(NODE_POOLS):
        if message := preconditions.check_launch(view, node_pool) or _describe_exceeded_limits(
            node_pool
        ):
            holds[node_pool.name] = NodePoolHold(message)
        hold = _hold_after_failed_launches(view, node_pool, moment)
        if hold is not None and not (hold.allows_probe and node_pool.name in holds):
            holds[node_pool.name] = hold
    for name, pause in get_node_pool_backoffs(view, unready_nodes, moment).items():
        holds[name] = NodePoolHold(f"launches are paused: {pause}")
    return holds


def _hold_after_failed_launches(view: View, pool: NodePool, moment: Moment) -> NodePoolHold | None:
    failures = launch_failures.get_failures(view, pool, moment)
    if failures is None or not failures.pause_s:
        return None
    message = (
        f"its instances ended before their nodes registered, {failures.count} times in a row "
        "(see its LaunchFailed events)"
    )
    if moment.mono < failures.at.after(failures.pause_s):
        until = rfc3339(add_seconds(failures.at.wall, failures.pause_s))
        return NodePoolHold(f"{message}; launches are paused until {until}")
    probing = f"launching one {pool.terms.claim_noun} at a time"
    return NodePoolHold(f"{message}; {probing}", allows_probe=True)


def _describe_exceeded_limits(node_pool: NodePool) -> str:
    """Describe the limits that ``status.resources`` exceeds. It may count NodeClaims that the
    solver omits.
    """
    if not node_pool.limits:
        return ""
    try:
        used = resources.parse_resources(node_pool.status.resources)
    except QuantityError:
        return ""
    return "; ".join(map(str, compute_remaining(node_pool, used).check({})))
