"""``unmoor drain --dry-run``: shows a drain pod by pod, without writing.

The prediction is that of ``unmoor impact``. Each pod is also checked with a dry-run eviction, and
with dry runs of the patches of its surge, which cover admission webhooks and RBAC.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Iterable
from contextlib import suppress
from http import HTTPStatus
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from unmoor.analysis.diagnosis import outage
from unmoor.analysis.impact import predict
from unmoor.analysis.impact.node_drain import PodFate
from unmoor.analysis.impact.predict import NodePrediction
from unmoor.analysis.impact.schema import Impact, Outcome, Scope
from unmoor.analysis.maintenance import next_step
from unmoor.analysis.room import RoomCheck
from unmoor.app.drain import drain_warnings, local_data, room, surges
from unmoor.app.drain.drain_warnings import DrainWarning
from unmoor.app.drain.options import DrainCliOptions
from unmoor.app.drain.owner_notes import describe_lost_pods, list_all
from unmoor.drain import pods
from unmoor.drain.evictions import drain_plan
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import surge_eligibility
from unmoor.errors import Failure
from unmoor.model import kinds
from unmoor.model.config.parsers import ALL
from unmoor.model.config.settings import Settings
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import NODES, PDBS, PODS, Resource, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.runtime.ports import Api, ApiError, Query, build_eviction_body
from unmoor.runtime.tasks import gather_in_order

MAX_CONCURRENT_EVICTIONS = 20
_OPTIONAL_KINDS: tuple[Resource[Any], ...] = (
    *room.OPTIONAL_KINDS,
    *surges.KINDS,
    *kinds.CUSTOM_OWNER_RESOURCES,
    *(kinds.JOBS, kinds.NODE_POOLS, kinds.NODE_CLAIMS),
)


class PodDryRun(msgspec.Struct, frozen=True, kw_only=True):
    """The prediction for one pod.

    ``action`` is "evicted", "surged" (its replacement starts first), "held" (its eviction is
    blocked), "awaited" (the drain waits for it without evicting it) or "stays".
    """

    pod: str
    action: str = msgspec.field(name="what")
    reason: str = msgspec.field(name="why")


class NodeDryRun(msgspec.Struct, frozen=True, kw_only=True):
    """The prediction for one node."""

    node: str
    is_cordoned: bool
    pods: tuple[PodDryRun, ...]
    notes: tuple[str, ...] = ()
    refusals: tuple[str, ...] = ()
    """Why the drain would not start, apart from its blocked pods."""
    seconds: int | None = 0
    """How long the drain takes, or None if it is blocked."""
    workloads: dict[str, Outcome] = {}
    """The workloads that it harms."""

    @property
    def is_drainable(self) -> bool:
        """Whether it would start and finish, and no pod's eviction is currently blocked."""
        is_held = self.seconds is None or any(pod.action == "held" for pod in self.pods)
        return not (self.refusals or is_held)


class DryRun(NamedTuple):
    """``impact`` sums up the ``nodes``."""

    nodes: list[NodeDryRun]
    impact: Impact


async def dry_run_all(api: Api, options: DrainCliOptions, moment: Moment) -> DryRun:
    """Predict the drain of each node that a run would take, and add why it would not start."""
    nodes, refusals = options.nodes, defaultdict[str, list[str]](list)
    for name in nodes:
        await get_node(api, name)
    if not options.ignore_floors:
        await surges.check_access(api, surges.WITHOUT_FLOORS)
    view = await _read_cluster(api)
    if options.command is not None:
        run, records = options.to_run(), next_step.read_records(view)
        if isinstance(records, next_step.Stop):
            raise Failure(*records)
        done = next_step.list_done(run, records)
        nodes = tuple(name for name in nodes if name not in done)
        if obstacle := next_step.find_obstacle(view, run, records, moment):
            refusals[nodes[0]].append("; ".join((obstacle.cause, *obstacle.remedies)))
    if not options.allow_pending:
        check = RoomCheck(view)
        # With a command, each node returns before the next one starts. Otherwise none does.
        for drained in [nodes] if options.command is None else [(name,) for name in nodes]:
            if lack := check.describe_lack_of_room(drained):
                refusals[drained[0]].append(f"{lack}; {next_step.ROOM_REMEDY}")
    scope = Scope(
        nodes,
        adds_nodes=options.allow_pending,
        nodes_return=options.command is not None,
        is_manual=True,
    )
    predictions = [*predict.predict_nodes(view, moment, scope)]
    results = [await _dry_run_node(api, view, p, options, moment) for p in predictions]
    return DryRun(
        [replace(result, refusals=tuple(refusals[result.node])) for result in results],
        predict.summarize(predictions, scope),
    )


async def _read_cluster(api: Api) -> View:
    objects: list[Any] = []
    required: tuple[Resource[Any], ...] = (NODES, PODS, PDBS)
    for resource in required:
        objects += (await list_all(api, resource, Query()))[0]
    for resource in dict.fromkeys(_OPTIONAL_KINDS):
        with suppress(ApiError):
            objects += (await list_all(api, resource, Query()))[0]
    settings = Settings(surge=ALL, surges_on_every_node=True)
    return View.from_objects(*objects, settings=settings).freeze()


async def _dry_run_node(
    api: Api, view: View, prediction: NodePrediction, options: DrainCliOptions, moment: Moment
) -> NodeDryRun:
    name, keeps_floors = prediction.node, not options.ignore_floors
    node = await get_node(api, name)
    _, broken = await list_all(api, PODS, Query(fields=f"spec.nodeName={name}"))
    outcome = prediction.with_unmoor if keeps_floors else prediction.without_unmoor
    fates = {fate.pod.uid: fate for own in outcome.fates.values() for fate in own}
    semaphore = asyncio.Semaphore(MAX_CONCURRENT_EVICTIONS)

    async def check(pod: Pod) -> PodDryRun:
        async with semaphore:
            return await _dry_run_pod(
                api, view, fates.get(pod.uid) or PodFate(pod), options, moment
            )

    results = await gather_in_order(check(pod) for pod in view.pods_on(name))
    unreadable = [
        PodDryRun(
            pod=f"{entry.ref.namespace}/{entry.ref.name}",
            action="held",
            reason=pods.describe_unreadable(entry.ref.key, entry.problem),
        )
        for entry in broken
    ]
    evicted = [pod for pod in view.pods_on(name) if pod.uid in fates]
    return NodeDryRun(
        node=name,
        is_cordoned=node.is_cordoned,
        pods=(*results, *unreadable),
        notes=outage.get_drain_notes(node)
        + drain_warnings.list_node_warnings(node)
        + _describe_limiting_pdbs(view, view.pods_on(name), moment)
        + await describe_lost_pods(api, evicted, moment)
        + await local_data.list_notes(api, node, evicted),
        seconds=outcome.time.seconds,
        workloads={
            str(workload): predict.merge_outcomes(workload, ready, [outcome])
            for workload, ready in prediction.ready.items()
            if outcome.problems[workload]
        },
    )


async def get_node(api: Api, name: str) -> Node:
    """Read one node. Raises Failure if it does not exist."""
    ref = NODES.ref(name)
    try:
        body = await api.get(ref)
    except ApiError as error:
        if not error.is_not_found(ref):
            raise
        raise Failure(f"node/{name} not found; see `kubectl get nodes`") from None
    return msgspec.convert(body, Node, strict=False)


async def _dry_run_pod(
    api: Api, view: View, fate: PodFate, options: DrainCliOptions, moment: Moment
) -> PodDryRun:
    pod = fate.pod

    def report(action: str, *reasons: str, separator: str = "; ") -> PodDryRun:
        reason = separator.join(filter(None, reasons))
        return PodDryRun(pod="/".join(pod.key), action=action, reason=reason)

    drain_class = pods.classify_pod(pod, moment, pods.get_stuck_timeouts(view))
    if not drain_class.is_evicted:
        return report("awaited" if drain_class.counts else "stays", drain_class.description)
    if missing_flags := _describe_refusal(pod, moment, options.refused):
        return report("held", missing_flags)
    pdbs, warnings = pdb_checks.get_pdbs(view, pod), _describe_warnings(pod, moment)
    if rejection := _describe_rejection(view, fate, await _try_eviction(api, pod)):
        return report("held", rejection, *warnings)
    if not options.ignore_floors and (refusal := await surges.try_patches(api, view, pod, moment)):
        if surge_eligibility.has_fallback(view, pod):
            return report("evicted", f"it cannot surge: {refusal}")
        return report("held", refusal)
    if fate.hold:
        return report("held", str(fate.hold), *warnings)
    if fate.has_surged:
        return report("surged", "evicted once its replacement is ready", *warnings, separator=", ")
    return report("evicted", _describe_eviction(pod, pdbs, moment), fate.move.cause)


def _describe_rejection(view: View, fate: PodFate, problem: ApiError | None) -> str:
    """Return why the eviction is rejected now, unless that is for a PDB and the pod surges."""
    if problem is None:
        return ""
    pod, pdbs = fate.pod, pdb_checks.get_pdbs(view, fate.pod)
    is_from_pdb = len(pdbs) > 1 or problem.code == HTTPStatus.TOO_MANY_REQUESTS
    if not (is_from_pdb and pdb_checks.is_blocked_by_pdbs(pod, pdbs)):
        return f"rejected by the API server: {problem.message}"
    is_surging = fate.has_surged or (fate.hold and not fate.is_held_by_pdb)
    return "" if is_surging else pdb_checks.describe_pdb_block(view, pod, pdbs)


def _describe_refusal(pod: Pod, moment: Moment, refused: Collection[DrainWarning]) -> str:
    return "; ".join(
        f"{drain_warnings.SINGLE_POD_MESSAGES[warning]}, which needs "
        f"{drain_warnings.FLAGS[warning]}"
        for warning in drain_warnings.get_warnings(pod, moment)
        if warning in refused
    )


def _describe_warnings(pod: Pod, moment: Moment) -> list[str]:
    warnings = drain_warnings.get_warnings(pod, moment)
    return [drain_warnings.SINGLE_POD_MESSAGES[warning] for warning in warnings]


async def _try_eviction(api: Api, pod: Pod) -> ApiError | None:
    ref = object_ref(pod)
    body = build_eviction_body(ref)
    body["deleteOptions"]["dryRun"] = ["All"]
    try:
        await api.create(ref, body, subresource="eviction", dry_run=True)
    except ApiError as error:
        return None if error.is_not_found(ref) else error
    return None


def _describe_eviction(pod: Pod, pdbs: tuple[PodDisruptionBudget, ...], moment: Moment) -> str:
    parts = [f"grace period {pod.grace_s} s"]
    if tier := drain_plan.TIERS[drain_plan.get_tier(pod)]:
        parts.append(f"after the others ({tier})")
    parts += _describe_warnings(pod, moment)
    parts += [f"PDB {pdb.namespace}/{pdb.name}" for pdb in pdbs]
    return ", ".join(parts)


def _describe_limiting_pdbs(view: View, on_node: Iterable[Pod], moment: Moment) -> tuple[str, ...]:
    """Describe the PDBs that allow fewer disruptions than they have pods on this node."""
    pod_counts: dict[tuple[str, str], int] = {}
    allowed: dict[tuple[str, str], int] = {}
    for pod in on_node:
        if not pods.classify_pod(pod, moment, pods.get_stuck_timeouts(view)).is_evicted:
            continue
        for pdb in pdb_checks.get_consumed_pdbs(view, pod):
            pod_counts[pdb.key] = pod_counts.get(pdb.key, 0) + 1
            allowed[pdb.key] = pdb.status.disruptions_allowed
    return tuple(
        f"PDB {namespace}/{name} allows {pluralize(allowed[namespace, name], 'disruption')} at a "
        f"time, and covers {pluralize(count, 'pod')} on this node"
        for (namespace, name), count in sorted(pod_counts.items())
        if count > allowed[namespace, name]
    )
