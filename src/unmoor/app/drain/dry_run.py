"""``unmoor drain --dry-run``: predicts a drain pod by pod, without writing.

Pods are classified by the same policy as in a real drain, then checked with a dry-run eviction,
which also covers admission webhooks and RBAC. A dry run does not use up a PDB's allowed
disruptions, so each result applies to that pod alone. As an exception, pods are reported as blocked
if evicting them would exhaust a PDB permanently.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from functools import partial
from http import HTTPStatus
from itertools import chain
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.analysis.diagnosis import outage
from unmoor.analysis.maintenance import next_step
from unmoor.analysis.room import RoomCheck
from unmoor.app.drain import drain_warnings, local_data, surges
from unmoor.app.drain.drain_warnings import DrainWarning
from unmoor.app.drain.options import DrainCliOptions
from unmoor.app.drain.owner_notes import describe_lost_pods, list_all
from unmoor.app.drain.room import read_cluster
from unmoor.errors import Failure
from unmoor.model.config.parsers import ALL
from unmoor.model.config.settings import Settings
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import NODES, PDBS, PODS, STATEFUL_SETS, Resource, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import pods
from unmoor.policy.drain import drain, pdb_deadlock
from unmoor.policy.pod_moves import batches, decision, surge_eligibility
from unmoor.policy.pod_moves.surge_start import awaits_pdb
from unmoor.policy.pod_moves.types import (
    MoveAction,
    MoveContext,
    VoluntaryDrain,
)
from unmoor.policy.rescheduling.prediction import may_deadlock
from unmoor.policy.verdict import Method
from unmoor.runtime.ports import Api, ApiError, Query, build_eviction_body
from unmoor.runtime.tasks import gather_in_order

MAX_CONCURRENT_EVICTIONS = 20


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

    @property
    def is_drainable(self) -> bool:
        """Whether it would start, and no pod's eviction is currently blocked."""
        return not self.refusals and all(pod.action != "held" for pod in self.pods)


async def dry_run_all(api: Api, options: DrainCliOptions, moment: Moment) -> list[NodeDryRun]:
    """Predict the drain of each node that a run would take, and add why it would not start."""
    nodes, refusals = options.nodes, defaultdict[str, list[str]](list)
    needs_cluster = options.command is not None or not options.allow_pending
    view = await read_cluster(api) if needs_cluster else View.from_objects()
    if options.command is not None:
        run, records = options.to_run(), next_step.read_records(view)
        if isinstance(records, next_step.Stop):
            raise Failure(*records)
        done = next_step.list_done(run, records)
        nodes = tuple(name for name in nodes if name not in done)
        if obstacle := next_step.find_obstacle(view, run, records, moment):
            refusals[nodes[0]].append("; ".join((obstacle.cause, *obstacle.remedies)))
    if not options.allow_pending:
        room = RoomCheck(view)
        # With a command, each node returns before the next one starts. Otherwise none does.
        for drained in [nodes] if options.command is None else [(name,) for name in nodes]:
            if lack := room.describe_lack_of_room(drained):
                refusals[drained[0]].append(f"{lack}; {next_step.ROOM_REMEDY}")
    surge, refused = not options.ignore_floors, options.refused
    results = [await dry_run_drain(api, n, moment, surge=surge, refused=refused) for n in nodes]
    return [replace(result, refusals=tuple(refusals[result.node])) for result in results]


async def dry_run_drain(
    api: Api,
    name: str,
    moment: Moment,
    *,
    surge: bool = False,
    refused: Collection[DrainWarning] = (),
) -> NodeDryRun:
    """Predict the drain of one node. Raises Failure if it does not exist."""
    node = await get_node(api, name)
    on_node, broken = await list_all(api, PODS, Query(fields=f"spec.nodeName={name}"))
    pdbs, _ = await list_all(api, PDBS, Query())
    view = View.from_objects(node, *on_node, *pdbs)
    if surge:
        view = await _read_for_surges(api, pdbs)
    moves = MoveContext(view, VoluntaryDrain(node, Method.DRAIN), moment)
    semaphore = asyncio.Semaphore(MAX_CONCURRENT_EVICTIONS)
    evicted = pods.filter_evictable(view.pods_on(name), moment, pods.get_stuck_timeouts(view))
    deadlocked = pdb_deadlock.find_deadlocked_pdbs(evicted, partial(drain.get_pdbs, view))

    async def predict(pod: Pod) -> PodDryRun:
        if pod in evicted and (reason := _describe_refusal(pod, moment, refused)):
            return PodDryRun(pod="/".join(pod.key), action="held", reason=reason)
        async with semaphore:
            result = await _dry_run_pod(api, view, pod, moment)
        stalled = [pdb for pdb in drain.get_consumed_pdbs(view, pod) if pdb in deadlocked]
        if stalled and result.action == "evicted":
            reason = str(pdb_deadlock.explain_deadlock(stalled[0]))
            return PodDryRun(pod=result.pod, action="held", reason=reason)
        if surge and result.action in {"evicted", "held"}:
            result = _apply_move(moves, pod, result)
        async with semaphore:
            refusal = await surges.try_patches(api, view, pod, moment)
        if refusal and surge_eligibility.has_fallback(view, pod):
            return PodDryRun(pod=result.pod, action="evicted", reason=f"it cannot surge: {refusal}")
        return PodDryRun(pod=result.pod, action="held", reason=refusal) if refusal else result

    predictions = await gather_in_order(predict(pod) for pod in view.pods_on(name))
    unreadable = [
        PodDryRun(
            pod=f"{entry.ref.namespace}/{entry.ref.name}",
            action="held",
            reason=pods.describe_unreadable(entry.ref.key, entry.problem),
        )
        for entry in broken
    ]
    return NodeDryRun(
        node=name,
        is_cordoned=node.is_cordoned,
        pods=(*predictions, *unreadable),
        notes=outage.get_drain_notes(node)
        + drain_warnings.list_node_warnings(node)
        + _describe_limiting_pdbs(view, view.pods_on(name), moment)
        + (() if surge else _describe_quorums(view, evicted))
        + _describe_topology_risk(view, name)
        + await describe_lost_pods(api, evicted, moment)
        + await local_data.list_notes(api, node, evicted),
    )


async def _read_for_surges(api: Api, pdbs: Iterable[PodDisruptionBudget]) -> View:
    await surges.check_access(api, surges.WITHOUT_FLOORS)
    read: list[Resource[Any]] = [NODES, PODS, *surges.KINDS]
    read += await surges.list_custom_owners(api)
    listed = [(await list_all(api, kind, Query()))[0] for kind in read]
    settings = Settings(surge=ALL, surges_on_every_node=True)
    return View.from_objects(*pdbs, *chain.from_iterable(listed), settings=settings)


def _describe_refusal(pod: Pod, moment: Moment, refused: Collection[DrainWarning]) -> str:
    return "; ".join(
        f"{drain_warnings.SINGLE_POD_MESSAGES[warning]}, which needs "
        f"{drain_warnings.FLAGS[warning]}"
        for warning in drain_warnings.get_warnings(pod, moment)
        if warning in refused
    )


def _apply_move(ctx: MoveContext, pod: Pod, result: PodDryRun) -> PodDryRun:
    view, move = ctx.view, decision.decide_before_drain(ctx, pod)
    if move.action is MoveAction.KEEP:
        return PodDryRun(pod=result.pod, action="held", reason=move.message)
    if move.action is MoveAction.SURGE:
        is_blocked = drain.is_blocked_by_pdbs(pod, drain.get_pdbs(view, pod))
        if result.action == "held" and (not is_blocked or awaits_pdb(view, pod)):
            return result
        notes = ["evicted once its replacement is ready", *_describe_warnings(pod, ctx.moment)]
        return PodDryRun(pod=result.pod, action="surged", reason=", ".join(notes))
    notes = [result.reason]
    if request := surge_eligibility.decide(view, pod):
        notes.append(f"it cannot surge: {request.obstacle}")
    if limit := batches.get_batch_size(view, pod):
        notes.append(f"its workload moves {pluralize(limit, 'pod')} at a time")
    return PodDryRun(pod=result.pod, action=result.action, reason="; ".join(notes))


def _describe_quorums(view: View, evicted: Iterable[Pod]) -> tuple[str, ...]:
    unprotected = (pod for pod in evicted if pod.is_ready and not drain.get_pdbs(view, pod))
    members = Counter(pods.get_top_owner(view, pod) for pod in unprotected)
    return tuple(
        f"{count} pods of StatefulSet {name} would be evicted at once, which may cost it its "
        "majority; omit --ignore-floors to move them one at a time"
        for (kind, name), count in sorted(members.items())
        if kind == STATEFUL_SETS.kind and count > 1
    )


def _describe_topology_risk(view: View, name: str) -> tuple[str, ...]:
    note = (
        "pods with topology spread or pod affinity may stay Pending while this node exists, and "
        "their PDB would then stop the drain; a dry run cannot tell, so run "
        f"`unmoor plan --delete node/{name}`"
    )
    return (note,) if may_deadlock(view, name) else ()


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


async def _dry_run_pod(api: Api, view: View, pod: Pod, moment: Moment) -> PodDryRun:
    name = f"{pod.namespace}/{pod.name}"
    drain_class = pods.classify_pod(pod, moment, pods.get_stuck_timeouts(view))
    if not drain_class.is_evicted:
        return PodDryRun(
            pod=name,
            action="awaited" if drain_class.counts else "stays",
            reason=drain_class.description,
        )
    pdbs = drain.get_pdbs(view, pod)
    problem = await _try_eviction(api, pod)
    if problem is None:
        return PodDryRun(pod=name, action="evicted", reason=_describe_eviction(pod, pdbs, moment))
    is_from_pdb = len(pdbs) > 1 or problem.code == HTTPStatus.TOO_MANY_REQUESTS
    if is_from_pdb and drain.is_blocked_by_pdbs(pod, pdbs):
        reason = drain.describe_pdb_block(view, pod, pdbs)
    else:
        reason = f"rejected by the API server: {problem.message}"
    return PodDryRun(
        pod=name, action="held", reason="; ".join((reason, *_describe_warnings(pod, moment)))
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
    if tier := drain.TIERS[drain.get_tier(pod)]:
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
        for pdb in drain.get_consumed_pdbs(view, pod):
            pod_counts[pdb.key] = pod_counts.get(pdb.key, 0) + 1
            allowed[pdb.key] = pdb.status.disruptions_allowed
    return tuple(
        f"PDB {namespace}/{name} allows {pluralize(allowed[namespace, name], 'disruption')} at a "
        f"time, and covers {pluralize(count, 'pod')} on this node"
        for (namespace, name), count in sorted(pod_counts.items())
        if count > allowed[namespace, name]
    )
