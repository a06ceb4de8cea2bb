"""Holds a node whose pods a PodDisruptionBudget would not let go.

Repair passes the PDBs that its own node has exhausted; see ``unready_pods``. The PDB of a
leader with a ready standby is left to the rule in ``switchover``.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from unmoor.drain.deadlines import rollout_deadline
from unmoor.drain.pdbs import leaders, pdb_advice, pdb_checks, pdb_deadlock
from unmoor.drain.surges import surge_eligibility
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.message import Message
from unmoor.model.state.snapshot import View
from unmoor.policy import unready_pods
from unmoor.policy.context import concurrency
from unmoor.policy.holds.deadline_overrides import explain_lasting_pdb
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import EVENTUAL_METHODS, Ends, Hold, Method, Reason


def check(ctx: HoldContext, candidate: Candidate) -> Iterable[Hold]:
    """Report each PDB once, however many of its pods are on the node."""
    view, found = ctx.view, _find(ctx, candidate)
    if rollout_deadline.get_deadline(view, candidate.node) is None:
        return (hold for hold, _ in found)
    holds = (replace(h, outlasts_deadline=_explain_lasting(view, pods)) for h, pods in found)
    # Only the first few holds are read, and one without an end must be among them.
    return sorted(holds, key=lambda hold: hold.outlasts_deadline is None)


def _explain_lasting(view: View, pods: Iterable[Pod]) -> Message | None:
    return next(filter(None, (explain_lasting_pdb(view, pod) for pod in pods)), None)


def _find(ctx: HoldContext, candidate: Candidate) -> Iterator[tuple[Hold, Iterable[Pod]]]:
    """Yield each hold with the pods that its PDB selects on the node."""
    reported: set[tuple[str, ...]] = set()
    cache, blocking = ctx.cache, ctx.list_evictable(candidate)
    view, node, is_repair = ctx.view, candidate.node, ctx.method is Method.REPAIR
    deletable = frozenset[str]()
    if is_repair:
        deletable = unready_pods.find_deletable(view, node) | unready_pods.find_deadlocked(
            view, node
        )
    for pod in blocking:
        pdbs = cache.get_pdbs(pod)
        if not pdbs or pod.uid in deletable:
            continue
        pdb_names = tuple(f"{pdb.namespace}/{pdb.name}" for pdb in pdbs)
        has_multiple = len(pdbs) > 1
        if pdb_names in reported or not pdb_checks.is_blocked_by_pdbs(pod, pdbs):
            continue
        if not has_multiple and (
            concurrency.is_pdb_in_use(view, candidate, pod, pdbs[0])
            or surge_eligibility.passes_pdb_in_command(view, pod, pdbs[0])
            or (is_repair and unready_pods.will_recover(view, node, pdbs[0], cache.moment))
        ):
            continue
        if found := _list_leaders(ctx, pod, pdbs[0]):
            alone = (each for each in found if not each.has_ready_standby)
            yield from ((_build_without_standby(each), [pod]) for each in alone)
            continue
        reported.add(pdb_names)
        message = pdb_checks.explain_pdb_block(view, pod, pdbs)
        if has_multiple:
            hold = Hold(
                Reason.MULTIPLE_PDBS,
                message.cause,
                message.remedy,
                Ends.BY_USER,
                pods=(pod.key,),
                may_wait=False,
            )
            yield hold, _select(ctx, blocking, pdbs[0])
            continue
        if is_repair:
            message = _add_alternative(message, unready_pods.describe_remedy(view, node, pdbs[0]))
        is_exhausted = pdb_checks.explain_outdated_status(pdbs[0], pod) is None
        yield _build(pdbs[0], message, is_exhausted=is_exhausted), _select(ctx, blocking, pdbs[0])
    for pdb in pdb_deadlock.find_deadlocked_pdbs(blocking, cache.get_pdbs):
        hold = _build(pdb, pdb_deadlock.explain_deadlock(pdb), is_exhausted=False)
        yield hold, _select(ctx, blocking, pdb)


def _select(ctx: HoldContext, pods: Iterable[Pod], pdb: PodDisruptionBudget) -> Iterator[Pod]:
    return (pod for pod in pods if pdb in ctx.cache.get_pdbs(pod))


def _list_leaders(ctx: HoldContext, pod: Pod, pdb: PodDisruptionBudget) -> list[leaders.LeaderPod]:
    if ctx.method not in EVENTUAL_METHODS or not pdb_advice.may_select_leader(pod, pdb):
        return []
    ctx.cache.expire_holds(pod.node_name)
    return leaders.list_leaders(ctx.view, [pod], ctx.method)


def _build_without_standby(leader: leaders.LeaderPod) -> Hold:
    return Hold(
        Reason.PDB_BLOCKED,
        f"{leader.describe()} has no ready standby to switch over to",
        f"wait for pod {leader.standbys[0].name}, or find out why it is not ready",
        Ends.WITH_CAUSE,
        evidence={"budget": "/".join(leader.pdb.key)},
    )


def _add_alternative(message: Message, alternative: str) -> Message:
    """The message has no remedy while the PDB only waits for its status."""
    if message.remedy:
        return Message(message.cause, message.remedy + alternative)
    return Message(message.cause + alternative)


def _build(pdb: PodDisruptionBudget, message: Message, *, is_exhausted: bool) -> Hold:
    """A PDB that allows nothing although all of its pods are ready is not expected to change."""
    ends = Ends.BY_USER if pdb.status.current_healthy >= pdb.status.expected_pods else Ends.SOON
    return Hold(
        Reason.PDB_BLOCKED,
        message.cause,
        message.remedy,
        ends,
        evidence={"budget": "/".join(pdb.key)},
        is_pdb_exhausted=is_exhausted,
    )
