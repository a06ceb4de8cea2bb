"""Collects what a snapshot knows about the controllers, and about the gaps in its input."""

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.analysis.status.schema import SetupProblem
from unmoor.analysis.status.setup import INPUT, UNMOOR, Setup, judge_controller
from unmoor.model import names
from unmoor.model.core.meta import with_meta
from unmoor.model.formatting import join_limited
from unmoor.model.karpenter.node_pool import NodePool, with_disruption
from unmoor.model.kinds import LEASES, NODE_CLAIMS
from unmoor.model.state import modes
from unmoor.policy.modes.permission import is_handed_over
from unmoor.snapshot.types import FORBIDDEN, INPUT_KINDS, RBAC_REMEDY, ClusterSnapshot


def get_setup(snapshot: ClusterSnapshot) -> Setup:
    controller = judge_controller(snapshot.installation, snapshot.moment.wall)
    pools = {name: _with_edits(snapshot, pool) for name, pool in snapshot.karpenter_pools.items()}
    # Until a standalone controller has launched a node, only its Lease shows who owns the pools.
    is_standalone = controller.mode == modes.STANDALONE.name and not (
        snapshot.store.all(NODE_CLAIMS) or any(map(is_handed_over, pools.values()))
    )
    autoscaler = UNMOOR if is_standalone else str(snapshot.controller)
    return Setup(controller, autoscaler, pools, snapshot.installation, (*_list_gaps(snapshot),))


def drop_cost_notes(snapshot: ClusterSnapshot) -> ClusterSnapshot:
    """Drop the notes on prices and node groups if nothing consolidates the cluster."""
    if get_setup(snapshot).may_disrupt(snapshot.store):
        return snapshot
    unused = {*snapshot.price_notes, *snapshot.group_notes}
    return replace(snapshot, prices="", notes=tuple(n for n in snapshot.notes if n not in unused))


def _with_edits(snapshot: ClusterSnapshot, pool: NodePool) -> NodePool:
    """Return the pool as it was read, but with any change that ``--set`` made to its handover."""
    edited = snapshot.store.node_pool(pool.name)
    if edited is None or edited.uid != pool.uid:
        return pool
    annotations = {k: v for k, v in pool.metadata.annotations.items() if k != names.ADOPTED}
    annotations |= {k: v for k, v in edited.metadata.annotations.items() if k == names.ADOPTED}
    pool = with_disruption(pool, budgets=edited.spec.disruption.budgets)
    return with_meta(pool, annotations=annotations)


def _list_gaps(snapshot: ClusterSnapshot) -> Iterator[SetupProblem]:
    refused = [gap for gap in snapshot.unread if gap.why == FORBIDDEN and gap.kind != LEASES.kind]
    # Without NodeClaims a plan is safe, but no node would seem to have drifted.
    is_essential = any(not gap.is_safe or gap.kind == NODE_CLAIMS.kind for gap in refused)
    if refused:
        plurals = join_limited(INPUT_KINDS[gap.kind].plural for gap in refused)
        cause = f"the permission to list {plurals} is missing"
        yield SetupProblem(INPUT if is_essential else "permission", cause, RBAC_REMEDY)
    if not (snapshot.is_safe or is_essential):
        yield SetupProblem(INPUT, snapshot.unsafe_cause, "")
