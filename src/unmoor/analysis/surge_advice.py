"""Offers a surge where it would help, in words that need no knowledge of the term."""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from unmoor.drain.pdbs import pdb_advice, pdb_checks
from unmoor.drain.surges import surge_eligibility, surge_refusals
from unmoor.drain.workloads import deployments
from unmoor.model import handover, names
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.node_holds import NodeHolds
from unmoor.steps.verdict import Hold

ACTION = f"annotate the Deployment with {names.SURGE}=true to start the new pod first"


def describe_assumption(view: View, node_names: Iterable[str]) -> Iterator[str]:
    """Say so if pods on these nodes surge only because an adoption of their pool is assumed."""
    for node in filter(None, map(view.node, node_names)):
        pool = view.node_pool(node.node_pool_name)
        if pool and handover.would_mark(pool.metadata.annotations):
            decisions = (surge_eligibility.decide(view, pod) for pod in view.pods_on(node.name))
            if any(decision.is_default for decision in decisions if decision):
                yield "Deployments are assumed to surge, as they do after `unmoor adopt`"
                return


def can_offer(view: View, pod: Pod) -> bool:
    """Return whether the annotation would make the pod surge."""
    return surge_eligibility.is_possible(view) and not _find_obstacle(view, pod)


def _find_obstacle(view: View, pod: Pod) -> str:
    decision = surge_eligibility.decide(view, pod)
    return (decision.obstacle if decision else None) or surge_refusals.find_refusal(view, pod) or ""


def describe_refusal(view: View, pod: Pod) -> str:
    """Return a clause on why the pod cannot surge, if a user could expect it to, or else ""."""
    is_expected = deployments.get_deployment(view, pod) or surge_eligibility.decide(view, pod)
    obstacle = _find_obstacle(view, pod) if is_expected else ""
    return f"; the new pod cannot start first, because {obstacle}" if obstacle else ""


def advise_on_pdb(view: View, pod: Pod, pdb: PodDisruptionBudget) -> tuple[str, str]:
    """Return what to append to the cause and to the fix of a PDB that allows no eviction."""
    would_pass = pdb.needs_all_pods and surge_eligibility.is_one_pod_short(pdb, pod)
    if not would_pass or pdb_advice.selects_leader(view, pod, pdb):
        return "", ""
    return describe_refusal(view, pod), (f", or {ACTION}" if can_offer(view, pod) else "")


def describe_pdb_remedy(view: View, pod: Pod, pdb: PodDisruptionBudget) -> str:
    """Return the remedy that every report gives for a PDB that keeps a node."""
    return pdb_advice.get_remedy(view, pod, pdb) + advise_on_pdb(view, pod, pdb)[1]


def offer_surges(ctx: DisruptionContext, found: NodeHolds) -> NodeHolds:
    """Give each PDB the remedy of the reports. That of the controller does not mention a surge."""

    def advise(hold: Hold) -> Hold:
        node, name = found.candidate.node.name, hold.evidence.get("budget")
        blocked = find_blocked_pod(ctx, node, name) if hold.is_pdb_exhausted else None
        if blocked is None:
            return hold
        _, option = advise_on_pdb(ctx.view, *blocked)
        return replace(hold, remedy=hold.remedy + option)

    return found._replace(holds=tuple(map(advise, found.holds)))


def find_blocked_pod(
    ctx: DisruptionContext, node: str, pdb_name: object
) -> tuple[Pod, PodDisruptionBudget] | None:
    """Return the node's first pod that the PDB with this ``namespace/name`` keeps, and the PDB."""
    blocked = (
        (pod, pdb)
        for pod in ctx.candidate_cache.get_counted_pods(node)
        for pdb in ctx.candidate_cache.get_pdbs(pod)
        if "/".join(pdb.key) == pdb_name and pdb_checks.is_pdb_exhausted(pdb, pod)
        if not surge_eligibility.passes_pdb(ctx.view, pod, pdb)
    )
    return next(blocked, None)
