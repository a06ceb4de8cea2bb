"""The provisioning controller: batches pods that need capacity and creates NodeClaims.

Each pass (one scheduling run over the whole cluster) considers pending pods and the pods of
deleting nodes. In-flight NodeClaims count as capacity and NodeClaim names are deterministic, so
nothing is launched twice for the same pods and a crash costs only one pass.
"""

import math
from collections.abc import Iterator, Mapping

import msgspec

from unmoor.drain.deadlines import reclaim
from unmoor.engine.cluster_state import ClusterState, to_node_claim_name
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.engine.snapshot.builder import ClusterStateBuilder
from unmoor.engine.solver import Solver
from unmoor.lifecycle import live_reads
from unmoor.lifecycle.provisioning import (
    create_backoff,
    events,
    exclusions,
    node_claim_template,
)
from unmoor.lifecycle.provisioning.create_backoff import CreateBackoff
from unmoor.lifecycle.provisioning.events import CreatedCounts, ProvisioningResult, PublishedEvents
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import Key, Ref
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES, PODS
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import nomination, offerings, pending_pods, pool_rules
from unmoor.policy.provisioning.offerings import ObservedInstanceTypes
from unmoor.policy.provisioning.pending_pods import PendingPods
from unmoor.policy.provisioning.reservations import Reservations, is_blocked_by_pods
from unmoor.policy.rescheduling import eviction_order
from unmoor.steps.effects import Create, MetricSample, Nominate, publish_all
from unmoor.steps.step import Step, join, report_step

MAX_CREATES_PER_STEP = 3_000
URGENT = -math.inf
"""The batch start time that makes a batch end at once, after a spot warning."""
LARGE_CLUSTER_PODS = 20_000
DIAGNOSIS_INTERVAL_S = 60.0
"""In a large cluster, diagnosing unschedulable pods takes seconds. It runs at most this often."""
MAX_RETRY_DELAY_S = 60.0
"""A series of spot warnings delays the retry of unschedulable pods by at most this long."""


class Memory(msgspec.Struct, frozen=True):
    """In-memory state. Times are monotonic.

    ``seen_uids`` are the pods that are in the batch or were already planned. ``batch_started_at``
    is None without an open batch. Planned pods that are still pending are retried at ``retry_at``.
    ``backoffs`` holds NodeClaim create errors by NodePool. ``blocked_at`` maps a pod's UID to when
    it was last unschedulable because of other pods. ``state_builder`` and ``solver`` cache results
    between passes.
    """

    seen_uids: frozenset[str] = frozenset()
    batch_started_at: float | None = None
    last_added_at: float = 0.0
    retry_at: float = 0.0
    published: PublishedEvents = PublishedEvents()
    backoffs: dict[str, CreateBackoff] = {}
    blocked_at: dict[str, float] = {}
    displaced: dict[str, Key] = {}
    """By uid, the pods that a spot warning displaces. A new one ends the batch."""
    stuck_uids: frozenset[str] = frozenset()
    """The pending pods that fit nowhere when they were last planned."""
    diagnose_at: float = -math.inf
    """When unschedulable pods may next be diagnosed."""
    state_builder: ClusterStateBuilder = msgspec.field(default_factory=ClusterStateBuilder)
    solver: Solver = msgspec.field(default_factory=Solver)


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    del key
    if not view.identity.cluster or not view.identity.scheme:
        return Step()  # Nothing can be launched without a cluster name and a cloud.
    return provision(view, pending_pods.get_pending_pods(view, moment), memory, moment)


def provision(
    view: View, demand: PendingPods, memory: Memory | None, moment: Moment
) -> Step[Memory]:
    """Add the pods to the batch, and plan for them once it ends."""
    batch = _update_batch(view, demand, memory or Memory(), moment)
    if not demand.pods:
        return Step(memory=_idle_memory(memory), verdicts=demand.verdicts)
    due = batch.retry_at if batch.batch_started_at is None else _batch_ends_at(batch, view.settings)
    if due is not None and moment.mono < due:
        return Step(memory=batch, verdicts=demand.verdicts, wake_at=due)
    return _run_pass(view, demand, batch, moment)


def _idle_memory(memory: Memory | None) -> Memory | None:
    """Keep only the caches while no pod needs capacity."""
    if memory is None:
        return None
    memory.state_builder.release_view()
    memory.solver.release_view()
    return Memory(state_builder=memory.state_builder, solver=memory.solver)


def _update_batch(view: View, demand: PendingPods, memory: Memory, moment: Moment) -> Memory:
    """Add new pods to the batch. The first pod opens the batch, and a spot warning ends it at
    once.
    """
    uids = frozenset(pod.uid for pod in demand.pods)
    displaced = reclaim.find_displaced(view, demand.pods)
    if not displaced.keys() <= memory.displaced.keys():
        return msgspec.structs.replace(
            memory, seen_uids=uids, displaced=displaced, batch_started_at=URGENT
        )
    if uids <= memory.seen_uids:
        return msgspec.structs.replace(memory, seen_uids=uids)
    started_at = moment.mono if memory.batch_started_at is None else memory.batch_started_at
    return msgspec.structs.replace(
        memory, seen_uids=uids, batch_started_at=started_at, last_added_at=moment.mono
    )


def _batch_ends_at(batch: Memory, settings: Settings) -> float | None:
    if batch.batch_started_at is None:
        return None
    idle_at = batch.last_added_at + settings.batch_idle_duration_s
    return min(idle_at, batch.batch_started_at + settings.batch_max_duration_s)


def _run_pass(view: View, demand: PendingPods, batch: Memory, moment: Moment) -> Step[Memory]:
    types = offerings.get_observed_types(view)
    queries = live_reads.types_due(view, moment)
    if types is None or types.problem is not None:
        wait = Step(effects=queries, memory=batch, verdicts=demand.verdicts)
        return wait if types is None else join(wait, _report_types_unknown(view, demand, types))
    assert types.result is not None
    queries += live_reads.discoveries_due(view, moment)
    if live_reads.is_discovery_pending(view):
        return Step(effects=queries, memory=batch, verdicts=demand.verdicts)
    step = _create_node_claims(view, demand, types.result, batch, moment)
    return msgspec.structs.replace(step, effects=(*queries, *step.effects))


def _report_types_unknown(
    view: View, demand: PendingPods, instance_types: ObservedInstanceTypes
) -> Step[Memory]:
    assert instance_types.problem is not None
    verdict = events.types_unknown_verdict(demand.pods[0], instance_types.problem)
    return report_step(verdict, wake_at=offerings.get_refresh_time(view, instance_types))


def _create_node_claims(
    view: View, demand: PendingPods, types: tuple[InstanceType, ...], batch: Memory, moment: Moment
) -> Step[Memory]:
    backoffs, errors = create_backoff.update_backoffs(view, batch.backoffs, moment)
    batch = msgspec.structs.replace(batch, backoffs=backoffs)
    pending, reservations = demand.unschedulable, Reservations.from_view(view, moment)
    skipped = _select_skipped(batch, moment)
    due = tuple(pod for pod in pending if pod.uid not in skipped)
    demand = msgspec.structs.replace(demand, unschedulable=due)
    demand = reservations.defer(demand, batch.blocked_at)
    cluster = build_cluster_state(view, demand, types, batch, moment)
    cluster, plan = reservations.solve(batch.solver, cluster, demand.pods)
    stuck_uids = skipped | {p.uid for p in demand.unschedulable if p.key not in plan.placements}
    queued = {pod.key for pod in demand.displaced if eviction_order.is_queued(view, pod, moment)}
    plan = reservations.drop_premature(plan, queued)
    # Diagnosing unschedulable pods takes longer than planning, and would delay a spot replacement.
    skips_diagnosis = batch.batch_started_at == URGENT or moment.mono < batch.diagnose_at
    if skips_diagnosis:
        plan = msgspec.structs.replace(plan, unschedulable={})
    elif plan.unschedulable and len(view.all(PODS)) >= LARGE_CLUSTER_PODS:
        batch = msgspec.structs.replace(batch, diagnose_at=moment.after(DIAGNOSIS_INTERVAL_S))
    node_claims = NodeClaimBatch(view, cluster, plan, demand)
    result = node_claims.result()
    pod_events, published = events.build_events(view, demand, result, batch.published, moment)
    deferred = {pod.uid for pod in pending} - {pod.uid for pod in demand.unschedulable}
    published = msgspec.structs.replace(
        published, failed=_filter_keys(batch.published.failed, deferred) | published.failed
    )
    blocked_at = _filter_keys(
        batch.blocked_at, {pod.uid for pod in pending} if skips_diagnosis else deferred
    )
    blocked_at |= dict.fromkeys(_list_blocked_by_pods(demand, plan), moment.mono)
    retry_s = view.settings.timing.pending_pod_retry_interval_s
    retry_at = moment.mono if node_claims.is_truncated else moment.after(retry_s)
    if skipped:
        retry_at = min(retry_at, batch.retry_at)
    return Step(
        effects=(
            *node_claims.creates,
            *_nominate(result.placements, batch.displaced),
            *publish_all(errors),
            *pod_events,
        ),
        memory=msgspec.structs.replace(
            batch,
            batch_started_at=None,
            last_added_at=0.0,
            retry_at=retry_at,
            published=published,
            blocked_at=blocked_at,
            stuck_uids=stuck_uids,
        ),
        verdicts=(*errors, *demand.verdicts, *events.build_verdicts(demand, result)),
        wake_at=retry_at,
        metrics=(
            MetricSample(
                "provisioner_scheduling_queue_depth", value=float(len(demand.pods) + len(deferred))
            ),
        ),
    )


def _select_skipped(batch: Memory, moment: Moment) -> frozenset[str]:
    """Return the UIDs of the pods that wait for their usual retry, so that a spot replacement does
    not wait for them. They are often most of the pending pods.
    """
    if batch.batch_started_at != URGENT or moment.mono >= batch.retry_at + MAX_RETRY_DELAY_S:
        return frozenset()
    return batch.stuck_uids.intersection(batch.seen_uids).difference(batch.displaced)


def _list_blocked_by_pods(demand: PendingPods, plan: SchedulingResult) -> Iterator[str]:
    for pod in demand.unschedulable:
        if is_blocked_by_pods(plan.unschedulable.get(pod.key) or ()):
            yield pod.uid


def _filter_keys[V](by_uid: dict[str, V], uids: set[str]) -> dict[str, V]:
    return {uid: value for uid, value in by_uid.items() if uid in uids}


def schedule_pods(
    view: View, demand: PendingPods, types: tuple[InstanceType, ...], batch: Memory, moment: Moment
) -> tuple[ClusterState, SchedulingResult]:
    """Return the cluster state and the plan, before a pass defers any pod or NodeClaim."""
    cluster = build_cluster_state(view, demand, types, batch, moment)
    return Reservations.from_view(view, moment).solve(batch.solver, cluster, demand.pods)


def build_cluster_state(
    view: View, demand: PendingPods, types: tuple[InstanceType, ...], batch: Memory, moment: Moment
) -> ClusterState:
    """Build the solver's input, without the capacity that running commands have reserved."""
    leaving = [pod.key for pod in (*demand.displaced, *pending_pods.list_evicted_pods(view))]
    excluded = exclusions.find_exclusions(view, batch.backoffs, moment)
    types = offerings.mark_unavailable(types, excluded.unavailable)
    cluster = batch.state_builder.build(view, types, rescheduling=leaving, exclusions=excluded)
    nominations = nomination.get_nominations(view, cluster, demand.pods)
    templates = tuple(pool_rules.apply_to_template(view, t) for t in cluster.templates)
    return msgspec.structs.replace(cluster, nominations=nominations, templates=templates)


class NodeClaimBatch:
    """The Create effects for a plan's NodeClaims, under their final names.

    ``is_truncated`` means that the plan has more NodeClaims than one step may create.
    """

    def __init__(
        self, view: View, cluster: ClusterState, plan: SchedulingResult, demand: PendingPods
    ) -> None:
        self.creates: list[Create] = []
        self.is_truncated = False
        self._cluster, self._plan = cluster, plan
        self._names: dict[str, str] = {}
        self._used_names: set[str] = set()
        self._created: dict[str, CreatedCounts] = {}
        self._templates = {template.node_pool: template for template in cluster.templates}
        pods = {pod.key: pod for pod in demand.pods}
        for node_claim in plan.node_claims:
            if len(self.creates) < MAX_CREATES_PER_STEP:
                self._add(view, node_claim, pods[node_claim.pods[0]])
            else:
                self.is_truncated = True

    def _add(self, view: View, node_claim: NewNodeClaim, first_pod: Pod) -> None:
        node_pool = view.node_pool(node_claim.node_pool)
        assert node_pool is not None, node_claim.node_pool
        name = node_claim_template.generate_name(
            view, node_pool.name, first_pod.uid, self._used_names
        )
        self._used_names.add(name)
        self._names[node_claim.name] = name
        types: Mapping[str, InstanceType] = {}
        if (template := self._templates.get(node_pool.name)) is not None:
            node_claim, types = (
                pool_rules.apply_to_node_claim(node_claim, template),
                template.resolved,
            )
        self.creates.append(node_claim_template.create(view, node_pool, node_claim, name, types))
        counts, pods = self._created.get(node_pool.name, CreatedCounts()), node_claim.pods
        self._created[node_pool.name] = CreatedCounts(
            counts.node_claims + 1,
            counts.pods + len(pods),
            counts.to_evict + node_claim_template.count_bound(view, pods),
        )

    def result(self) -> ProvisioningResult:
        in_flight = [node.name for node in self._cluster.nodes if not node.is_node]
        in_flight += [node_claim.name for node_claim in self._cluster.in_flight]
        claim_ref = self._cluster.view.claim_ref
        refs = {name: claim_ref(to_node_claim_name(name)) for name in in_flight}
        refs |= {node.name: NODES.ref(node.name) for node in self._cluster.nodes if node.is_node}
        refs |= {planned_name: claim_ref(name) for planned_name, name in self._names.items()}
        placements = self._plan.placements.items()
        return ProvisioningResult(
            cluster=self._cluster,
            plan=self._plan,
            placements={pod: refs[name] for pod, name in placements if name in refs},
            created=self._created,
        )


def _nominate(placements: dict[Key, Ref], displaced: dict[str, Key]) -> Iterator[Nominate]:
    by_target: dict[str, list[Key]] = {}
    for pod, ref in placements.items():
        by_target.setdefault(str(ref), []).append(pod)
    if by_target:
        nominations = {target: tuple(pods) for target, pods in by_target.items()}
        destinations = {uid: placements[pod] for uid, pod in displaced.items() if pod in placements}
        yield Nominate(nominations=nominations, destinations=destinations, cause="nominating pods")
