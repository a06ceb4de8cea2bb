"""The projection: an editable copy of the cluster that shows its state after a plan's commands.

As each command is applied, nodes are removed, replacements launch as the offering that the cloud
would pick, pods move as planned, the history grows and time passes. NodeClaims get the conditions
that a running controller would write. The source view is never modified.
"""

from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.drain.facts.successor import Successors
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.recovery import displaced_pods
from unmoor.drain.workloads import workload_health
from unmoor.engine import node_classes
from unmoor.engine.kube_scheduler.cache import SchedulerPodCache
from unmoor.engine.node_classes import ResolvedNodeClass
from unmoor.engine.node_prices import NodePrices
from unmoor.engine.pods import local_volumes, mounts, volumes
from unmoor.engine.pods.replacement import predict_replacement
from unmoor.engine.results import NewNodeClaim
from unmoor.engine.scheduling.instance_selection import OfferingChoice, predict_launch
from unmoor.engine.scheduling.nodes import filter_available
from unmoor.engine.snapshot.builder import ClusterStateBuilder
from unmoor.engine.snapshot.daemon_overhead import DaemonSetTracker
from unmoor.engine.snapshot.new_node_overhead import read_agent_labels
from unmoor.engine.snapshot.state_node import fill_missing
from unmoor.engine.solver import Solver
from unmoor.lifecycle import conditions
from unmoor.lifecycle.disruption import record
from unmoor.lifecycle.disruption.replacements import replaced_types
from unmoor.lifecycle.node_claim import disruption_conditions
from unmoor.lifecycle.provisioning import node_claim_template
from unmoor.lifecycle.provisioning.controller import Memory
from unmoor.model import kinds, names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import Key, Object, TimedCondition, parse_key, with_meta
from unmoor.model.core.node import Node, NodeSpec, NodeStatus
from unmoor.model.core.pod import Pod, PodStatus
from unmoor.model.core.pod_spec import ContainerState, ContainerStateDetails
from unmoor.model.core.storage import build_csi_node
from unmoor.model.disruption import (
    DisruptedNode,
    Disruption,
    DisruptionPhase,
    DisruptionStatus,
    Health,
    PartialDrain,
)
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.node_claim import LIFECYCLE_CONDITIONS, READY, NodeClaim
from unmoor.model.karpenter.node_pool import validate
from unmoor.model.label_aliases import add_aliases
from unmoor.model.moment import HOUR, Moment, add_seconds
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import Requirements
from unmoor.model.state.expected_devices import get_pool_devices
from unmoor.model.state.modes import get_mode
from unmoor.model.state.ownership import is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.policy.commands.placement_accuracy import resolve_node_name
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.drift import rollout
from unmoor.policy.drift.static import get_missing_annotations, is_drift_enabled
from unmoor.policy.expiration.ending_blocks import EndingBlocks
from unmoor.policy.health import alerts
from unmoor.policy.jobs import job_failure
from unmoor.policy.provisioning import offerings
from unmoor.policy.replacement import unknown_types
from unmoor.policy.types import Command

MAX_COMMAND_S = 365 * 24 * HOUR
"""One command advances the clock by at most this much. A pod's grace period may be long enough to
take it to the last date that can be represented, where it would stop, and no wait would end.
"""


class PlanCaches:
    """Caches that the disruption, provisioning and scheduling simulations share.

    Only one planner may use them at a time. They affect only speed. They retain every pod seen, so
    they must not outlive the plan.
    """

    def __init__(self) -> None:
        builder = ClusterStateBuilder()
        self.pod_cache = SchedulerPodCache()
        self.simulator = SimulationCache(builder, self.pod_cache)
        self.provisioning = Memory(state_builder=builder, solver=Solver(self.pod_cache))


NEW_PREFIX = "new"
REPLACEMENT_PREFIX = "replacement"
LATE_START_S = 60.0
"""A pod that is this far past its usual start time is assumed to be failing."""
TIME_BASED_CONDITIONS = (
    disruption_conditions.check_expiration,
    disruption_conditions.check_emptiness,
)
"""The conditions that change as time passes and pods move."""


def _as_ready(pod: Pod) -> Pod:
    status = replace(pod.status, phase="Running", conditions=(conditions.true(READY),))
    return replace(pod, status=replace(status, container_statuses=(), init_container_statuses=()))


def _with_launched(command: Disruption, nodes: Iterable[Node]) -> Disruption:
    """Name the replacements after their nodes if a rollout judges them, so that it finds them."""
    if not command.spec.revisions:
        return command
    pairs = zip(command.spec.replacements, nodes, strict=True)
    renamed = tuple(replace(spec, name=node.name) for spec, node in pairs)
    return replace(command, spec=replace(command.spec, replacements=renamed))


class Projection(View):
    """An editable view. ``moment`` is the simulated time."""

    _alias_sources = frozenset()  # Aliases and devices outlast the nodes that showed them.

    def __init__(self, view: View, moment: Moment) -> None:
        """Copy a view; objects are shared, as they are frozen."""
        super().__init__(view.settings, view.identity)
        self._copy_from(view)
        if not get_mode(view.identity).launches_instances:
            # Nothing renews Karpenter's Lease as the simulated time advances.
            self.settings = msgspec.structs.replace(view.settings, require_karpenter_lease=False)
        if view.identity.has_prometheus:
            self._record_alert_status(alerts.get_status(view, moment))
        self.moment = moment
        self.read_at: Moment = view.read_at if isinstance(view, Projection) else moment
        """The time at which the input cluster was read."""
        self.original: View = view.original if isinstance(view, Projection) else view
        """The cluster as it was read, before any projected change."""
        self.launched: dict[str, Node] = {}
        """Every node launched so far, by name."""
        self._types = offerings.get_types_by_name(view)
        self._aliases, self.cached_pool_devices = view.label_aliases, get_pool_devices(view)
        self._names = {name for _, name in (*view.all(kinds.NODES), *view.all(kinds.NODE_CLAIMS))}
        self._name_counters = Counter[str]()
        self.created_node_claims: set[str] = set()
        """Names of the NodeClaims that are not in the input."""
        self.moved_unready: set[Key] = set()
        """The pods that are not ready on the node to which the plan has moved them."""
        self.ready_at: dict[Key, float] = {}
        """When the pods that are starting in the input become ready (monotonic)."""
        self.unfinished: dict[str, Disruption] = {}
        """The input's commands that run or have a terminating node, until they are executed."""
        if isinstance(view, Projection):
            self.unfinished |= view.unfinished
            self.moved_unready |= view.moved_unready
            self.ready_at |= view.ready_at
            self._names.update(view.launched)
            self.launched |= view.launched
            self.created_node_claims |= view.created_node_claims
        else:
            self._finish_partial_drains()
            self._finish_running()
            self._continue_crash_loops()
            self.ready_at = dict(self._list_starting())
            self.backfill_hashes()
            self.update_conditions(disruption_conditions.CHECKS)

    def _continue_crash_loops(self) -> None:
        """A pod between two crashes would seem to have recovered as the simulated time advances."""
        state = ContainerState(waiting=ContainerStateDetails(workload_health.CRASH_LOOP))
        for pod in [p for name in self.nodes_with_unhealthy_pods(1) for p in self.pods_on(name)]:
            if workload_health.keeps_crashing(pod, self.moment):
                unready = TimedCondition(READY, "False", last_transition_time=pod.ready_changed_at)
                crashed = {s.name: replace(s, state=state) for s in pod.restarted_containers}
                init, regular = (
                    tuple(crashed.get(s.name, s) for s in statuses)
                    for statuses in (
                        pod.status.init_container_statuses,
                        pod.status.container_statuses,
                    )
                )
                status = replace(
                    pod.status,
                    conditions=(unready,),
                    init_container_statuses=init,
                    container_statuses=regular,
                )
                self.put(replace(pod, status=status))

    def _list_starting(self) -> Iterator[tuple[Key, float]]:
        for pod in self.all(kinds.PODS).values():
            if pod.node_name and workload_health.is_starting(self, pod, self.moment):
                start = workload_health.get_start_time(self, pod)
                left_s = start.usual_s - workload_health.get_unready_s(pod, self.moment)
                if left_s > -LATE_START_S:
                    yield pod.key, self.moment.after(left_s)

    def _record_alert_status(self, status: alerts.AlertStatus | None) -> None:
        """Keep the query's current state, which would go stale as the simulated time advances."""
        self.identity = identity = msgspec.structs.replace(self.identity, has_prometheus=False)
        config = self.get(kinds.CONFIG_MAPS, identity.settings_name, identity.namespace)
        if config is not None and status is not None:
            self.annotate(config, {names.ALERT_STATUS: status.encode()})

    def put(self, obj: Object) -> None:
        self._put(obj)

    def drop(self, obj: Object) -> None:
        self._drop(kinds.KIND_BY_TYPE[type(obj)], obj.key)

    def annotate(self, obj: Object, annotations: Mapping[str, str | None]) -> None:
        """Set annotations of an object; None removes one."""
        merged = {**obj.metadata.annotations, **annotations}
        self.put(with_meta(obj, annotations={k: v for k, v in merged.items() if v is not None}))

    def get_price(self, node: Node) -> float | None:
        """Return USD per hour, or None if the price is unknown."""
        return NodePrices(self, self._types).get(node.metadata.labels)

    def advance_time(self, delay_s: float) -> None:
        """Advance the simulated time and update the time-based conditions."""
        self.moment = Moment(self.moment.plus(delay_s), self.moment.after(delay_s))
        self.update_conditions(TIME_BASED_CONDITIONS)
        for key in [key for key, at in self.ready_at.items() if at <= self.moment.mono]:
            del self.ready_at[key]
            if pod := self.all(kinds.PODS).get(key):
                self.put(_as_ready(pod))
        for command, pool, health in [*rollout.judge_open_commands(self, self.moment)]:
            if isinstance(health, Health) and (latest := self.disruption(command.name)):
                status = replace(latest.status, health=latest.status.health | {pool: health})
                self.put(replace(latest, status=status))

    def update_conditions(
        self, sources: Iterable[Callable[..., disruption_conditions.ConditionResult]]
    ) -> None:
        """Update the conditions of the NodeClaims that were in the input.

        NodeClaims that the plan launched are skipped. With a short TTL they would expire and be
        replaced again, and the plan would never end.
        """
        # All are computed first, since each write makes the schedule of expiration stale.
        results = [
            (node_claim, [compute(self, node_claim, pool, self.moment) for compute in sources])
            for pool in self.sorted(kinds.NODE_POOLS)
            if not validate(pool)
            for node_claim in self.list_original_node_claims(pool.name)
        ]
        for node_claim, updates in results:
            self.set_conditions(node_claim, updates)

    def list_original_node_claims(self, node_pool: str) -> list[NodeClaim]:
        """Return a NodePool's managed NodeClaims, except those deleted or launched by the plan."""
        return [
            node_claim
            for node_claim in self.node_claims_launched_by(node_pool)
            if is_managed_node_claim(node_claim, self.identity)
            and not (node_claim.is_deleting or node_claim.name in self.launched)
        ]

    def set_conditions(
        self, node_claim: NodeClaim, updates: list[disruption_conditions.ConditionResult]
    ) -> None:
        if (
            after := disruption_conditions.apply_results(node_claim, updates, self.moment)
        ) != node_claim:
            self.put(after)

    def execute(
        self, command: Command, duration_s: float, stored: Disruption | None = None
    ) -> dict[str, Node]:
        """Apply a command, which may be the remainder of the ``stored`` one.

        Return the replacement nodes by their names in the command's plan.
        """
        disruption = stored or self._build_record(command)
        purpose = node_claim_template.NodeClaimPurpose(
            command.method, replaced_types=replaced_types(self, disruption)
        )
        launched = {new.name: self._launch(new, purpose) for new in command.replacements}
        serving = Successors(self, self.moment)
        evicted = (pod for ref in command.nodes for pod in self.pods_on(ref.name))
        failing = {pod.key for pod in evicted if not self._starts_elsewhere(pod, serving)}
        targets = {
            key: launched[to].name if to in launched else to
            for key, to in command.plan.placements.items()
        }
        self.make_room(command.partial_drains, targets)
        for ref in command.nodes:
            # Mount pods go last, since those of the new nodes are copied from them.
            for pod in sorted(self.pods_on(ref.name), key=lambda pod: pod.mount is not None):
                self._evict(pod, targets.get(pod.key), failing)
            for attachment in self.attachments_on(ref.name):
                self.drop(attachment)
            self._drop(kinds.NODES.kind, ("", ref.name))
            self._drop(kinds.NODE_CLAIMS.kind, ("", ref.node_claim))
        for node_pool in self.sorted(kinds.NODE_POOLS):
            # The status is now stale, and the scheduler computes the usage itself.
            if node_pool.status.resources:
                self.put(replace(node_pool, status=replace(node_pool.status, resources={})))
        self.advance_time(min(duration_s, MAX_COMMAND_S))
        if stored is None:
            self._mark_succeeded(_with_launched(disruption, launched.values()))
        elif stored.is_running:  # Its cooldowns count from now, and it may have been judged since.
            self._mark_succeeded(self.disruption(stored.name) or stored)
        removed = {ref.uid for ref in command.nodes}
        self.unfinished = {
            name: other
            for name, other in self.unfinished.items()
            if other is not stored and not any(n.uid in removed for n in other.nodes)
        }
        return launched

    def _build_record(self, command: Command) -> Disruption:
        body = record.build_create_effect(self, command, self.moment).body
        disruption = msgspec.convert(body, Disruption)
        return with_meta(disruption, uid=disruption.name, creation_timestamp=self.moment.wall)

    def list_remaining_nodes(self, command: Disruption) -> tuple[DisruptedNode, ...]:
        """Return the nodes of a command that still cost money."""
        return tuple(
            ref
            for ref in command.nodes
            if (node := self.node(ref.name)) and node.uid == ref.uid and not self.is_gone(node)
        )

    def make_room(self, drains: Iterable[PartialDrain], targets: Mapping[Key, str]) -> None:
        """Move the listed pods to their ``targets``. A pod stays if its target is no node yet."""
        for pod in displaced_pods.list_present(self, drains):
            if pod.is_deleting:
                self.drop(pod)
            elif self.node(to := targets.get(pod.key, "")):
                self._evict(pod, to, ())

    def _evict(self, pod: Pod, to: str | None, failing: Container[Key]) -> None:
        """Move a pod to the node ``to``, or delete it if it has no placement."""
        if to is None:
            waits_for_volume = not pod.is_unmanaged and local_volumes.list_for_pod(self, pod)
            self._delete_pod(pod)
            if waits_for_volume:  # Its replacement waits for the volume, and is not ready.
                self._move(replace(pod, status=PodStatus(phase="Pending")), "")
        else:
            self._count_job_failure(pod)
            self._move(self._predict_status(predict_replacement(self, pod), failing), to)

    def _starts_elsewhere(self, pod: Pod, serving: Successors) -> bool:
        """Return whether the pod's successor becomes ready. A move cures only a node's fault."""
        if serving.get_failure(pod):
            return False
        is_expected = pod.is_ready or pod.key in self.ready_at
        return is_expected or workload_health.StuckNodes(self, self.moment).is_at_fault(pod)

    def _predict_status(self, pod: Pod, failing: Container[Key]) -> Pod:
        """Return the pod with its successor's status. Its PDBs lose it if it no longer serves."""
        if pod.key not in failing:
            return pod if pod.is_ready else _as_ready(pod)
        self.moved_unready.add(pod.key)
        if not pod.is_ready:
            return pod
        self._delete_pod(pod)
        return replace(pod, status=PodStatus(conditions=(TimedCondition(READY, "False"),)))

    def _count_job_failure(self, pod: Pod) -> None:
        if (job := job_failure.get_affected_job(self, pod)) is not None:
            self.put(replace(job, status=replace(job.status, failed=job.status.failed + 1)))

    def _mark_succeeded(self, command: Disruption) -> None:
        status = DisruptionStatus(phase=DisruptionPhase.SUCCEEDED, finished_at=self.moment.wall)
        self.put(replace(command, status=replace(status, health=command.status.health)))

    def _finish_running(self) -> None:
        """Treat the nodes of running commands as deleted, so that their pods are placed first."""
        stored = sorted(self.all(kinds.DISRUPTIONS).values(), key=lambda d: d.sort_key)
        self.unfinished = {
            d.name: d
            for d in stored
            if d.is_running
            or (d.phase is DisruptionPhase.SUCCEEDED and self.list_remaining_nodes(d))
        }
        running = [d for d in stored if d.is_running]
        disrupting = {node.uid for disruption in running for node in disruption.nodes}
        for node in self.sorted(kinds.NODES):
            if not node.is_deleting and (node.disruption or node.uid in disrupting):
                self.put(with_meta(node, deletion_timestamp=self.moment.wall))
        for disruption in running:
            self._mark_succeeded(disruption)

    def with_running_commands(self) -> Projection:
        """Return a copy with the edits, in which the input's commands have yet to finish.

        Once time has been advanced, they are taken to have finished.
        """
        running = [command for command in self.unfinished.values() if command.is_running]
        if not running or self.moment != self.read_at:
            return self
        present = Projection(self, self.moment)
        for command in running:
            present.put(command)
        for node in (node for node in self.sorted(kinds.NODES) if node.is_deleting):
            if (read := self.original.node(node.name)) and not read.is_deleting:
                present.put(with_meta(node, deletion_timestamp=None))
        return present

    def _finish_partial_drains(self) -> None:
        """Make the room on which running commands count, and remove the taints that they set."""
        for command in self.disruptions_with_partial_drains():
            targets = {
                parse_key(pod): resolve_node_name(self, to)
                for to, pods in command.spec.moves.items()
                for pod in pods
            }
            self.make_room(command.partial_drains, targets)
        for node in [node for node in self.sorted(kinds.NODES) if node.partial_drain]:
            taints = tuple(taint for taint in node.spec.taints if taint.key != names.MAKING_ROOM)
            self.put(replace(node, spec=replace(node.spec, taints=taints)))

    def backfill_hashes(self) -> None:
        """Add missing drift hashes to NodeClaims, so that a later edit counts as drift."""
        for node_pool in self.sorted(kinds.NODE_POOLS):
            if validate(node_pool):
                continue
            self.annotate(node_pool, {node_pool.terms.pool_hash: node_pool_hash(node_pool)})
            for node_claim in self.list_original_node_claims(node_pool.name):
                if is_drift_enabled(self.settings, node_claim) and node_claim.is_launched:
                    self.annotate(node_claim, get_missing_annotations(self, node_claim, node_pool))

    def bind(self, pod: Pod, node: str) -> None:
        """Bind a pending pod to a node and make it ready."""
        # A DaemonSet's pod is always expected to start, and asking would read every node.
        if not pod.is_daemon_or_static and Successors(self, self.moment).get_failure(pod):
            self.moved_unready.add(pod.key)
            self._move(replace(pod, status=PodStatus()), node)
        else:
            self._move(_as_ready(pod), node)

    def _move(self, pod: Pod, node: str) -> None:
        """Move a pod. It keeps its name, so that it can be followed through the plan.

        Its Ready condition moves with its start, so that it still shows how long the pod needs.
        A pod that was failing keeps its start, so that it does not seem to be starting.
        """
        now = self.moment.wall
        start_s = workload_health.measure_start_s(self, pod)
        is_still_failing = pod.key in self.moved_unready and pod.status.start_time
        status = pod.status if is_still_failing else replace(pod.status, start_time=now)
        if start_s:
            ready = TimedCondition(READY, "True", last_transition_time=add_seconds(now, start_s))
            status = replace(status, conditions=(ready,))
        moved = replace(pod, spec=replace(pod.spec, node_name=node), status=status)
        self.put(with_meta(moved, creation_timestamp=now))
        if node and pod.spec.volumes and not pod.mount:
            self._add_mount_pods(pod, node)

    def _add_mount_pods(self, user: Pod, node: str) -> None:
        """Add the mount pods that a pod's volumes need on its new node."""
        mounted = mounts.list_mounted(self.pods_on(node))
        for needed in volumes.list_mount_pods(volumes.get_volume_requirements(user, self), mounted):
            name = f"{node}-mount-{needed.mount.volume}"
            copy = mounts.build_copy(self, needed.mount)
            self._move(
                _as_ready(with_meta(copy, name=name, uid=name, deletion_timestamp=None)), node
            )

    def _delete_pod(self, pod: Pod) -> None:
        """Delete a pod that is not recreated. Its PDBs allow one disruption fewer from now on."""
        self.drop(pod)
        if pod.is_ready and not (pod.is_daemon_or_static or pod.is_deleting):
            for pdb in pdb_checks.get_pdbs(self, pod):
                allowed = max(pdb.status.disruptions_allowed - 1, 0)
                self.put(replace(pdb, status=replace(pdb.status, disruptions_allowed=allowed)))

    def _launch(self, planned: NewNodeClaim, purpose: node_claim_template.NodeClaimPurpose) -> Node:
        node_claim = self.create_node_claim(planned, self._next_name(REPLACEMENT_PREFIX), purpose)
        if not planned.has_unknown_type:
            return self.launch_node(node_claim, planned.instance_types, planned.requirements)
        known = (node_classes.resolve_for_pool(self, planned.node_pool) or self._types).values()
        placeholder = unknown_types.build_placeholder(planned.requirements, planned.requests, known)
        return self._add_node(node_claim, predict_launch([placeholder], planned.requirements))

    def create_node_claim(
        self,
        planned: NewNodeClaim,
        name: str = "",
        purpose: node_claim_template.NodeClaimPurpose = node_claim_template.NodeClaimPurpose(),
    ) -> NodeClaim:
        """Create a NodeClaim that is not launched yet, by default named ``new-<number>``."""
        name, node_pool = name or self._next_name(NEW_PREFIX), self.node_pool(planned.node_pool)
        assert node_pool is not None, planned.node_pool
        types = node_classes.resolve_for_pool(self, node_pool.name)
        body = node_claim_template.create(self, node_pool, planned, name, types, purpose).body
        node_claim: NodeClaim = kinds.to_core(msgspec.convert(body, kinds.KINDS[body["kind"]].type))
        node_claim = with_meta(node_claim, uid=name, creation_timestamp=self.moment.wall)
        self.put(node_claim)
        self.created_node_claims.add(name)
        return node_claim

    def launch_node(
        self, node_claim: NodeClaim, types: Iterable[str], requirements: Requirements
    ) -> Node:
        """Give a NodeClaim an initialized node, using the offering that the cloud would pick."""
        resolved_class = node_classes.for_node_claim(self, node_claim)
        listed = [self._types[n] for n in types]
        ending = EndingBlocks(self, self.moment.wall).get_offerings()
        offered = offerings.mark_unavailable(resolved_class.resolve(listed), ending)
        # After a manual deletion, the replacements take the room that the nodes leave behind.
        resolved = filter_available(offered, requirements)
        resolved = resolved or replace(resolved_class, reserved={}).resolve(listed)
        return self._add_node(node_claim, predict_launch(resolved, requirements))

    def _add_node(self, node_claim: NodeClaim, choice: OfferingChoice) -> Node:
        name = self._name_node(node_claim.name)
        resolved_class = node_classes.for_node_claim(self, node_claim)
        self._add_csi_node(name, node_claim.node_pool_name, resolved_class, choice.type)
        agent_labels = read_agent_labels(self, node_claim.node_pool_name).for_node(choice.type)
        labels = {**agent_labels, **node_claim.metadata.labels, **choice.node_labels(name)}
        labels = add_aliases(labels, self.label_aliases)
        provider_id = node_claim.provider_id or f"{self.identity.scheme}:///{name}"
        quantities: dict[str, Any] = {
            "capacity": resources.render(choice.type.capacity),
            "allocatable": resources.render(choice.type.allocatable),
        }
        status = replace(node_claim.status, node_name=name, provider_id=provider_id, **quantities)
        node_claim = with_meta(replace(node_claim, status=status), labels=labels)
        node = Node(
            metadata=replace(node_claim.metadata, name=name, uid=name, owner_references=()),
            spec=NodeSpec(provider_id=provider_id, taints=node_claim.spec.taints),
            status=NodeStatus(**quantities),
        )
        self.launched[name] = self.initialize(node_claim, node)
        return self.launched[name]

    def _name_node(self, node_claim: str) -> str:
        if any(r.name == node_claim for d in self.unfinished.values() for r in d.replacements):
            return self._next_name(REPLACEMENT_PREFIX)
        return node_claim if node_claim in self.created_node_claims else self._next_name(NEW_PREFIX)

    def _add_csi_node(
        self, name: str, pool: str, resolved_class: ResolvedNodeClass, instance_type: InstanceType
    ) -> None:
        """Record a new node's volume limits, so that later commands respect them."""
        if not self.all(kinds.PVCS):
            return
        nodes = [node for node in self.all(kinds.NODES).values() if node.node_pool_name == pool]
        reported = node_classes.reported_volume_limits(self, nodes)
        limits = node_classes.volume_limits(resolved_class.node_class, reported).for_type(
            instance_type
        )
        self.put(build_csi_node(name, limits))

    def initialize(self, node_claim: NodeClaim, node: Node) -> Node:
        """Make a NodeClaim's node ready, with its labels and devices, without startup taints."""
        transient = {
            *names.STARTING_NODE_TAINTS,
            *(t.identity for t in node_claim.spec.startup_taints),
        }
        taints = tuple(taint for taint in node.spec.taints if taint.identity not in transient)
        labels = add_aliases(node_claim.metadata.labels, self.label_aliases) | node.metadata.labels
        labels |= names.LIFECYCLE_LABELS
        status = replace(node.status, conditions=(conditions.true(READY),))
        with suppress(QuantityError):
            reported = resources.parse_resources(status.allocatable)
            allocatable = fill_missing(
                reported, resources.parse_resources(node_claim.status.allocatable)
            )
            status = replace(status, allocatable=dict(resources.render(allocatable)))
        node = replace(
            with_meta(node, labels=labels), spec=replace(node.spec, taints=taints), status=status
        )
        self._add_per_node_pods(node)
        self.put(node)
        self.put(node_claim)
        updates = [
            disruption_conditions.ConditionResult(kind, conditions.true(kind))
            for kind in LIFECYCLE_CONDITIONS
        ]
        self.set_conditions(node_claim, updates)
        return node

    def _add_per_node_pods(self, node: Node) -> None:
        """Copy per-node pods to a new node, so that their size outlasts the old nodes."""
        missing = DaemonSetTracker(self).list_missing_pods(node, self.pods_on(node.name))
        for index, pod in enumerate([*missing]):
            name = f"{node.name}-per-node-{index}"
            copy = with_meta(pod, name=name, uid=name, deletion_timestamp=None)
            self.bind(replace(copy, status=PodStatus()), node.name)

    def _next_name(self, prefix: str) -> str:
        while (name := f"{prefix}-{self._name_counters[prefix]}") in self._names or self.pods_on(
            name
        ):
            self._name_counters[prefix] += 1
        self._names.add(name)
        return name
