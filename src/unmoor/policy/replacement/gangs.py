"""Groups the due nodes of a gang, so that expiration and drift restart the gang only once.

That also applies to a canary. A gang still takes several commands if it has more nodes than the
budget allows, if they cannot be drained together or span topology domains, or if its pool is
static.
"""

from collections.abc import Sequence

from unmoor.drain.deadlines import forced_drain
from unmoor.drain.pdbs import pdb_deadlock
from unmoor.model.formatting import format_names
from unmoor.policy import max_wait
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.jobs import running_work
from unmoor.policy.selection import batches, eligibility
from unmoor.policy.types import (
    MAX_BATCH_NODES,
    Candidate,
    CandidateScan,
    RemovalRejection,
)
from unmoor.steps.verdict import Reason


def list_linked_nodes(ctx: DisruptionContext, candidate: Candidate) -> list[str]:
    """Return the other nodes of the gangs that have a pod on this node."""
    cache, name = ctx.candidate_cache, candidate.node.name
    node_pods = cache.get_work_pods(name)
    if not node_pods or not running_work.is_enabled(ctx.view, candidate.node_pool):
        return []
    return [other for other in cache.running_work.list_gang_nodes(node_pods) if other != name]


def select_group(
    ctx: DisruptionContext,
    scan: CandidateScan,
    first: Candidate,
    allowed: Sequence[Candidate],
    budget_reason: str,
    should_disrupt: eligibility.ShouldDisrupt,
) -> Sequence[Candidate] | RemovalRejection:
    """Return ``first`` and the due nodes that its gangs connect it to, if budgets and PDBs allow.

    ``allowed`` are the nodes that could each go alone. If another due node cannot go, the gang is
    kept, unless a ``terminationGracePeriod`` demands progress. The gang also waits for running
    commands if they may be using the budget that it needs. Both waits end with ``max_wait``.
    """
    by_name = {candidate.node.name: candidate for candidate in allowed}
    scanned = {result.verdict.subject.name for result in scan.results}

    def is_blocked(name: str) -> bool:
        if (node := ctx.view.node(name)) is None:
            return False
        result = eligibility.evaluate_node(ctx.candidate_cache, node, scan.method, should_disrupt)
        # A report on some nodes does not scan the others, which is no reason to keep the gang.
        return name in scanned if result.candidate else bool(result.verdict.event)

    group, seen, blocked = [first], {first.node.name}, []
    for member in group:
        for name in (name for name in list_linked_nodes(ctx, member) if name not in seen):
            seen.add(name)
            if name in by_name and not by_name[name].node_pool.is_static:
                group.append(by_name[name])
            elif name not in by_name and is_blocked(name):
                blocked.append(name)
    view, now = ctx.view, ctx.moment.wall
    may_wait = not max_wait.is_over(view, first.node, now)
    if blocked and may_wait and not forced_drain.is_forced(view, first.node, scan.method, now):
        message = (
            f"it shares a gang with {format_names(blocked)}, which cannot go yet, and the nodes of "
            "a gang are replaced together"
        )
        remedy = f"run unmoor explain node/{blocked[0]}"
        return RemovalRejection(
            Reason.GANG, message, {"setting": running_work.SETTING}, remedy=remedy
        )
    if len(group) == 1 or first.node_pool.is_static:
        return [first]
    _, selected = batches.select_within_budgets(ctx, scan, group, budget_reason)
    if may_wait and len(selected) < len(group) and any(not c.stall for c in ctx.other_commands):
        message = f"the {len(group)} nodes of its gang go together when running commands have ended"
        return RemovalRejection(Reason.GANG, message)
    return pdb_deadlock.filter_drainable(selected[:MAX_BATCH_NODES], ctx.candidate_cache.get_pdbs)
