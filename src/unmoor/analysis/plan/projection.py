"""The projection: an editable copy of the cluster that shows its state after a plan's commands.

As each command is applied, nodes are removed, replacements launch as the offering that the cloud
would pick, pods move as planned, the history grows and time passes. Machines get the conditions
that a running controller would write. The source view is never modified.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.engine.kube_scheduler.cache import SchedulerPodCache
from unmoor.engine.node_classes import ResolvedNodeClass
from unmoor.engine.node_prices import NodePrices
from unmoor.engine.pods.replacement import predict_replacement
from unmoor.engine.results import NewMachine
from unmoor.engine.scheduling.instance_selection import predict_launch
from unmoor.engine.snapshot.builder import ClusterStateBuilder
from unmoor.engine.snapshot.new_node_overhead import read_agent_labels
from unmoor.engine.snapshot.state_node import fill_missing
from unmoor.engine.solver import Solver
from unmoor.lifecycle import conditions
from unmoor.lifecycle.disruption import record
from unmoor.lifecycle.disruption.replacements import replaced_types
from unmoor.lifecycle.machine import disruption_conditions
from unmoor.lifecycle.provisioning import machine_template
from unmoor.lifecycle.provisioning.controller import Memory
from unmoor.model import kinds, names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import Object, with_meta
from unmoor.model.core.node import Node, NodeSpec, NodeStatus
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import build_csi_node
from unmoor.model.disruption import Disruption, DisruptionPhase, DisruptionStatus, Health
from unmoor.model.karpenter.hash import provisioner_hash
from unmoor.model.karpenter.node_claim import LIFECYCLE_CONDITIONS, READY, NodeClaim
from unmoor.model.karpenter.node_pool import validate
from unmoor.model.moment import Moment
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import Requirements
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption import job_failure, rollout
from unmoor.policy.disruption.simulation import SimulationCache
from unmoor.policy.disruption.types import Command
from unmoor.policy.drift.static import get_missing_annotations, is_drift_enabled
from unmoor.policy.ownership import is_managed_machine
from unmoor.policy.provisioning import offerings
from unmoor.policy.termination import drain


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
TIME_BASED_CONDITIONS = (
    disruption_conditions.check_expiration,
    disruption_conditions.check_emptiness,
)
"""The conditions that change as time passes and pods move."""


class Projection(View):
    """An editable view. ``moment`` is the simulated time."""

    def __init__(self, view: View, moment: Moment) -> None:
        """Copy a view; objects are shared, as they are frozen."""
        super().__init__(view.settings, view.identity)
        self._copy_from(view)
        if view.identity.is_beside:  # Nothing renews the Lease as the simulated time advances.
            self.settings = msgspec.structs.replace(view.settings, require_karpenter_lease=False)
        self.moment = moment
        self.read_at: Moment = view.read_at if isinstance(view, Projection) else moment
        """The time at which the input cluster was read."""
        self.launched: dict[str, Node] = {}
        """Every node launched so far, by name."""
        self._types = offerings.get_types_by_name(view)
        self._names = {name for _, name in (*view.all(kinds.NODES), *view.all(kinds.NODE_CLAIMS))}
        self._name_counters = Counter[str]()
        self.created_machines: set[str] = set()
        """Names of the Machines that are not in the input."""
        if isinstance(view, Projection):
            self._names.update(view.launched)
            self.launched |= view.launched
            self.created_machines |= view.created_machines
        else:
            self._finish_running()
            self.backfill_hashes()
            self.update_conditions(disruption_conditions.CHECKS)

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
        for command, pool, health in [*rollout.judge_open_commands(self, self.moment)]:
            if isinstance(health, Health) and (latest := self.disruption(command.name)):
                status = replace(latest.status, health=latest.status.health | {pool: health})
                self.put(replace(latest, status=status))

    def update_conditions(
        self, sources: Iterable[Callable[..., disruption_conditions.ConditionResult]]
    ) -> None:
        """Update the conditions of the Machines that were in the input.

        Machines that the plan launched are skipped. With a short TTL they would expire and be
        replaced again, and the plan would never end.
        """
        for pool in self.sorted(kinds.NODE_POOLS):
            for machine in () if validate(pool) else self.list_original_machines(pool.name):
                updates = [compute(self, machine, pool, self.moment) for compute in sources]
                self.set_conditions(machine, updates)

    def list_original_machines(self, provisioner: str) -> list[NodeClaim]:
        """Return a provisioner's managed machines, except those deleted or launched by the plan."""
        return [
            machine
            for machine in self.machines_launched_by(provisioner)
            if is_managed_machine(machine, self.identity)
            and not (machine.is_deleting or machine.name in self.launched)
        ]

    def set_conditions(
        self, machine: NodeClaim, updates: list[disruption_conditions.ConditionResult]
    ) -> None:
        if (after := disruption_conditions.apply_results(machine, updates, self.moment)) != machine:
            self.put(after)

    def execute(self, command: Command, duration_s: float) -> dict[str, Node]:
        """Apply a command. Return the replacement nodes by their names in the command's plan."""
        disruption = msgspec.convert(
            record.build_create_effect(self, command, self.moment).body, Disruption
        )
        disruption = with_meta(disruption, uid=disruption.name, creation_timestamp=self.moment.wall)
        purpose = machine_template.MachinePurpose(
            command.method, replaced_types=replaced_types(self, disruption)
        )
        launched = {new.name: self._launch(new, purpose) for new in command.replacements}
        for ref in command.nodes:
            for pod in self.pods_on(ref.name):
                if (to := command.plan.placements.get(pod.key)) is None:
                    self._delete_pod(pod)
                else:
                    self._count_job_failure(pod)
                    replacement = predict_replacement(self, pod)
                    self._move(replacement, launched[to].name if to in launched else to)
            for attachment in self.attachments_on(ref.name):
                self.drop(attachment)
            self._drop(kinds.NODES.kind, ("", ref.name))
            self._drop(kinds.NODE_CLAIMS.kind, ("", ref.machine))
        for provisioner in self.sorted(kinds.NODE_POOLS):
            if provisioner.status.resources:  # now stale; the scheduler computes usage itself
                self.put(replace(provisioner, status=replace(provisioner.status, resources={})))
        self.advance_time(duration_s)
        if disruption.spec.revisions:  # A rollout judges the replacements, so it must find them.
            pairs = zip(disruption.spec.replacements, launched.values(), strict=True)
            renamed = tuple(replace(spec, name=node.name) for spec, node in pairs)
            disruption = replace(disruption, spec=replace(disruption.spec, replacements=renamed))
        self._mark_succeeded(disruption)
        return launched

    def _count_job_failure(self, pod: Pod) -> None:
        if (job := job_failure.get_affected_job(self, pod)) is not None:
            self.put(replace(job, status=replace(job.status, failed=job.status.failed + 1)))

    def _mark_succeeded(self, command: Disruption) -> None:
        status = DisruptionStatus(phase=DisruptionPhase.SUCCEEDED, finished_at=self.moment.wall)
        self.put(replace(command, status=replace(status, health=command.status.health)))

    def _finish_running(self) -> None:
        """Treat the nodes of running commands as deleted, so that their pods are placed first."""
        running = [d for d in self.sorted(kinds.DISRUPTIONS) if d.is_running]
        disrupting = {node.uid for disruption in running for node in disruption.nodes}
        for node in self.sorted(kinds.NODES):
            if not node.is_deleting and (node.disruption or node.uid in disrupting):
                self.put(with_meta(node, deletion_timestamp=self.moment.wall))
        for disruption in running:
            self._mark_succeeded(disruption)

    def backfill_hashes(self) -> None:
        """Add missing drift hashes to machines, so that a later edit counts as drift (R15)."""
        for provisioner in self.sorted(kinds.NODE_POOLS):
            if validate(provisioner):
                continue
            self.annotate(provisioner, {provisioner.terms.pool_hash: provisioner_hash(provisioner)})
            for machine in self.list_original_machines(provisioner.name):
                if is_drift_enabled(self.settings, machine) and machine.is_launched:
                    self.annotate(machine, get_missing_annotations(self, machine, provisioner))

    def bind(self, pod: Pod, node: str) -> None:
        """Bind a pending pod to a node and make it ready."""
        status = replace(pod.status, phase="Running", conditions=(conditions.true(READY),))
        self._move(replace(pod, status=status), node)

    def _move(self, pod: Pod, node: str) -> None:
        """Move a pod. It keeps its name, so that it can be followed through the plan."""
        now = self.moment.wall
        spec, status = replace(pod.spec, node_name=node), replace(pod.status, start_time=now)
        self.put(with_meta(replace(pod, spec=spec, status=status), creation_timestamp=now))

    def _delete_pod(self, pod: Pod) -> None:
        """Delete a pod that is not recreated. Its PDBs allow one disruption fewer from now on."""
        self.drop(pod)
        if pod.is_ready and not (pod.is_daemon_or_static or pod.is_deleting):
            for pdb in drain.get_pdbs(self, pod):
                allowed = max(pdb.status.disruptions_allowed - 1, 0)
                self.put(replace(pdb, status=replace(pdb.status, disruptions_allowed=allowed)))

    def _launch(self, planned: NewMachine, purpose: machine_template.MachinePurpose) -> Node:
        machine = self.create_machine(planned, "replacement", purpose)
        return self.launch_node(machine, planned.instance_types, planned.requirements)

    def create_machine(
        self,
        planned: NewMachine,
        prefix: str = NEW_PREFIX,
        purpose: machine_template.MachinePurpose = machine_template.MachinePurpose(),
    ) -> NodeClaim:
        """Create a Machine that is not launched yet, named ``<prefix>-<number>``."""
        name, provisioner = self._next_name(prefix), self.provisioner(planned.provisioner)
        assert provisioner is not None, planned.provisioner
        types = node_classes.resolve_for_pool(self, provisioner.name)
        body = machine_template.create(self, provisioner, planned, name, types, purpose).body
        machine: NodeClaim = kinds.to_core(msgspec.convert(body, kinds.KINDS[body["kind"]].type))
        machine = with_meta(machine, uid=name, creation_timestamp=self.moment.wall)
        self.put(machine)
        self.created_machines.add(name)
        return machine

    def launch_node(
        self, machine: NodeClaim, types: Iterable[str], requirements: Requirements
    ) -> Node:
        """Give a machine an initialized node, using the offering that the cloud would pick."""
        name = (
            machine.name if machine.name in self.created_machines else self._next_name(NEW_PREFIX)
        )
        resolved_class = node_classes.for_machine(self, machine)
        choice = predict_launch(resolved_class.resolve(self._types[n] for n in types), requirements)
        self._add_csi_node(name, machine.provisioner_name, resolved_class, choice.type)
        agent_labels = read_agent_labels(self, machine.provisioner_name).for_node(choice.type)
        labels = {**agent_labels, **machine.metadata.labels, **choice.node_labels(name)}
        provider_id = machine.provider_id or f"{self.identity.scheme}:///{name}"
        quantities: dict[str, Any] = {
            "capacity": resources.render(choice.type.capacity),
            "allocatable": resources.render(choice.type.allocatable),
        }
        status = replace(machine.status, node_name=name, provider_id=provider_id, **quantities)
        machine = with_meta(replace(machine, status=status), labels=labels)
        node = Node(
            metadata=replace(machine.metadata, name=name, uid=name, owner_references=()),
            spec=NodeSpec(provider_id=provider_id, taints=machine.spec.taints),
            status=NodeStatus(**quantities),
        )
        self.launched[name] = self.initialize(machine, node)
        return self.launched[name]

    def _add_csi_node(
        self, name: str, pool: str, resolved_class: ResolvedNodeClass, instance_type: InstanceType
    ) -> None:
        """Record a new node's volume limits, so that later commands respect them."""
        if not self.all(kinds.PVCS):
            return
        nodes = [node for node in self.all(kinds.NODES).values() if node.provisioner_name == pool]
        reported = node_classes.reported_volume_limits(self, nodes)
        limits = node_classes.volume_limits(resolved_class.node_class, reported).for_type(
            instance_type
        )
        self.put(build_csi_node(name, limits))

    def initialize(self, machine: NodeClaim, node: Node) -> Node:
        """Make a machine's node ready, with its labels and devices, without startup taints."""
        transient = {
            *names.STARTING_NODE_TAINTS,
            *(t.identity for t in machine.spec.startup_taints),
        }
        taints = tuple(taint for taint in node.spec.taints if taint.identity not in transient)
        labels = names.with_aliases(machine.metadata.labels) | node.metadata.labels
        labels |= names.LIFECYCLE_LABELS
        status = replace(node.status, conditions=(conditions.true(READY),))
        with suppress(QuantityError):
            reported = resources.parse_resources(status.allocatable)
            allocatable = fill_missing(
                reported, resources.parse_resources(machine.status.allocatable)
            )
            status = replace(status, allocatable=dict(resources.render(allocatable)))
        node = replace(
            with_meta(node, labels=labels), spec=replace(node.spec, taints=taints), status=status
        )
        self.put(node)
        self.put(machine)
        updates = [
            disruption_conditions.ConditionResult(kind, conditions.true(kind))
            for kind in LIFECYCLE_CONDITIONS
        ]
        self.set_conditions(machine, updates)
        return node

    def _next_name(self, prefix: str) -> str:
        while (name := f"{prefix}-{self._name_counters[prefix]}") in self._names or self.pods_on(
            name
        ):
            self._name_counters[prefix] += 1
        self._names.add(name)
        return name
