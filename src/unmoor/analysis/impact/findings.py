"""Derives a workload's problems, with causes and remedies, from the drain of one node."""

from collections.abc import Iterator, Sequence

from unmoor.analysis.impact.controllers import DrainScenario
from unmoor.analysis.impact.node_drain import PodFate, get_workload, is_covered
from unmoor.analysis.impact.placement import Room
from unmoor.analysis.impact.schema import Harm, WorkloadProblem
from unmoor.analysis.room import UnplacedCause, UnplacedPod
from unmoor.drain.facts.floor import compute_floor
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import surge_refusals
from unmoor.drain.workloads import workload_health
from unmoor.drain.workloads.workload_health import Workload
from unmoor.engine.pods import local_volumes
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds, names
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Job
from unmoor.model.formatting import pluralize
from unmoor.model.state.snapshot import View
from unmoor.policy.jobs import job_failure

_ROOM_REMEDIES = {
    UnplacedCause.PINNED: "let it run on other nodes too, or add a replica on another node",
    UnplacedCause.TOPOLOGY: "add a node that its affinity or spread allows, or relax that",
    UnplacedCause.NO_ROOM: "add a node before the drain",
}
_ROOM_CAUSES = {
    UnplacedCause.PINNED: "it can run only on its own node",
    UnplacedCause.TOPOLOGY: "its affinity or spread leaves no node",
    UnplacedCause.NO_ROOM: "no other node has room for it",
}

type _Finding = tuple[Harm, str, str]
"""A harm with its cause and its remedy."""


def list_problems(
    scenario: DrainScenario, fates: Sequence[PodFate], *, has_webhook: bool
) -> list[WorkloadProblem]:
    """Return at most one problem for each harm. The pods must have the same top-level owner."""
    evicted = [fate for fate in fates if fate.hold is None]
    found = [*_check_holds(scenario, fates)]
    if evicted:
        found += _check_availability(scenario, evicted, has_webhook=has_webhook)
        found += _check_work(scenario.view, [fate.pod for fate in evicted])
    for fate in evicted:
        found += _check_pod(scenario, fate)
    first = {harm: (cause, remedy) for harm, cause, remedy in reversed(found)}
    nodes = (scenario.node.name,)
    return [WorkloadProblem(harm=h, nodes=nodes, cause=c, remedy=r) for h, (c, r) in first.items()]


def _check_holds(scenario: DrainScenario, fates: Sequence[PodFate]) -> Iterator[_Finding]:
    if (fate := next((fate for fate in fates if fate.hold), None)) is None or fate.hold is None:
        return
    view, pod = scenario.view, fate.pod
    pdbs = pdb_checks.get_pdbs(view, pod)
    forbids_evictions = len(pdbs) == 1 and pdbs[0].needs_all_pods and not pdbs[0].sync_error
    lacking = (_get_unplaced(scenario, other) for other in fates)
    unplaced = next(filter(None, lacking), None)
    if fate.is_held_by_pdb and forbids_evictions and not fate.pod.is_released:
        yield Harm.BLOCKED, f"PDB {pdbs[0].name} allows no eviction", fate.hold.remedy
    elif unplaced and len(pdbs) <= 1:
        holder = f"PDB {pdbs[0].name}" if fate.is_held_by_pdb else "unmoor"
        cause = f"{holder} waits for a new pod, but {_describe_lack(unplaced)}"
        yield Harm.BLOCKED, cause, _ROOM_REMEDIES[unplaced.cause]
    else:
        yield Harm.BLOCKED, fate.hold.cause, fate.hold.remedy or "make its other pods ready"


def _get_unplaced(scenario: DrainScenario, fate: PodFate) -> UnplacedPod | None:
    """Return why the pod's successor has no room, if it has none."""
    placement = scenario.placements[fate.pod.uid]
    if fate.has_surged and placement.beside is not Room.NONE:
        return None
    return placement.unplaced if placement.after is Room.NONE or fate.hold else None


def _describe_lack(unplaced: UnplacedPod) -> str:
    cause = _ROOM_CAUSES[unplaced.cause]
    if unplaced.cause is not UnplacedCause.NO_ROOM:
        return cause
    return f"{cause} ({unplaced.reason.partition(': ')[2].removesuffix('.') or unplaced.reason})"


def _check_availability(
    scenario: DrainScenario, evicted: Sequence[PodFate], *, has_webhook: bool
) -> Iterator[_Finding]:
    view = scenario.view
    losses = [fate for fate in evicted if workload_health.is_serving(view, fate.pod)]
    if (worst := min(losses, key=lambda fate: fate.ready_after, default=None)) is None:
        return
    workload = get_workload(view, worst.pod)
    if workload is None or worst.pod.runs_to_completion or worst.has_surged:
        return
    if worst.ready_after < max(workload.majority, 1):
        harm = Harm.DOWN
    elif worst.ready_after < compute_floor(workload, pdb_checks.get_pdbs(view, worst.pod)):
        harm = Harm.DEGRADED
    else:
        return
    present = {pod.uid for pod in scenario.source.pods_on(scenario.node.name)}
    have_moved = any(fate.pod.uid not in present for fate in losses)
    cause = _describe_loss(
        workload, workload.count_serving(view), len(losses), have_moved=have_moved
    )
    yield harm, *(_add_obstacle(scenario, workload, worst, cause) if has_webhook else (cause, ""))


def _describe_loss(workload: Workload, ready: int, lost: int, *, have_moved: bool) -> str:
    if workload.desired == 1:
        return "it has one replica"
    if ready == 1:
        return "it has only one ready pod"
    if lost == 1:
        return "its pod stops before the new one is ready"
    pods = "all its pods" if lost >= ready else f"{lost} of its {ready} pods"
    return f"earlier drains put {pods} on one node" if have_moved else f"{pods} are on one node"


def _add_obstacle(
    scenario: DrainScenario, workload: Workload, fate: PodFate, cause: str
) -> tuple[str, str]:
    """Return the cause with the reason why the webhook does not prevent the loss, and a remedy."""
    view, pod = scenario.view, fate.pod
    if not is_covered(scenario, pod):
        return (
            f"{cause}, and its node or namespace opts out of the webhook",
            f"remove {names.WEBHOOK}=false from it",
        )
    if workload_health.is_opted_out(view, pod):
        return f"{cause}, and it has opted out of protection", "remove that annotation"
    if unplaced := scenario.placements[pod.uid].unplaced:
        return f"{cause}, and {_describe_lack(unplaced)}", _ROOM_REMEDIES[unplaced.cause]
    claim = workload_health.find_claim_of_all_replicas(view, pod, workload)
    if claim and workload.desired > 1:
        cause = f"its pods share the ReadWriteOnce claim {claim}"
        return cause, "give each pod its own claim, or use a ReadWriteMany volume"
    if workload.kind != kinds.DEPLOYMENTS.kind:
        remedy = "add a replica, or drain its node when it may be down"
        return f"{cause}, and a {workload.kind} cannot surge", remedy
    obstacle = surge_refusals.find_refusal(view, pod) or fate.move.cause or "it is annotated so"
    return f"{cause}, and it cannot surge: {obstacle}", "add a replica, or let it surge"


def _check_work(view: View, pods: Sequence[Pod]) -> Iterator[_Finding]:
    pod, wait = pods[0], "drain its node after it has finished"
    if pod.is_bare:
        remedy = wait if pod.runs_to_completion else "run it in a Deployment, or delete it"
        yield Harm.LOST, "it is a bare pod, which no controller creates again", remedy
    elif isinstance(job := get_owner(view, pod), Job):
        failure = job_failure.describe_job_failure(view, pod, len(pods))
        if cause := failure or job_failure.describe_last_workers(view, job):
            yield Harm.LOST, cause, f"{wait}, or let its podFailurePolicy ignore DisruptionTarget"
        else:
            yield Harm.RESTARTED, f"the Job loses the work of {pluralize(len(pods), 'pod')}", wait
    elif pod.runs_to_completion:
        yield Harm.LOST, "it runs to completion, so an eviction loses its work", wait


def _check_pod(scenario: DrainScenario, fate: PodFate) -> Iterator[_Finding]:
    view, pod = scenario.view, fate.pod
    for local in local_volumes.list_for_pod(view, pod):
        if not local.list_other_nodes(view, scenario.node):
            cause = f"claim {local.claim.name} is a local volume, which is lost with its node"
            yield Harm.LOCAL_DATA, cause, "keep the node, or copy the data before you delete it"
    if unplaced := _get_unplaced(scenario, fate):
        yield Harm.PENDING, _describe_lack(unplaced), _ROOM_REMEDIES[unplaced.cause]
    if pod.has_empty_dir:
        yield Harm.EMPTY_DIR, "its emptyDir data is lost", "use a PersistentVolumeClaim to keep it"
