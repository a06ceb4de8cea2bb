"""A copy of the cluster on which commands are carried out in memory, exactly as they are planned.

Nodes go, replacements come as the offering that a cloud would pick, pods are where the command put
them, the ledger grows and time passes. Machines have the conditions that a running controller
would write.

Must not: change the view that it was copied from, or choose a command.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.engine.node_classes import PoolClass
from unmoor.engine.places import filled
from unmoor.engine.plan import NewMachine
from unmoor.engine.pricing import expected_of
from unmoor.lifecycle import commitment, conditions, disruption_conditions, new_machine
from unmoor.lifecycle.replacements import replaced_types
from unmoor.model import kinds, names, resources
from unmoor.model.base import Object, with_meta
from unmoor.model.disruption import Disruption, DisruptionPhase, DisruptionStatus
from unmoor.model.instance import InstanceType, price_at
from unmoor.model.machine import LIVING_CONDITIONS, READY, Machine
from unmoor.model.moment import Moment
from unmoor.model.node import Node, NodeSpec, NodeStatus
from unmoor.model.pod import Pod
from unmoor.model.provisioner import ProvisionerStatus, validate
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import Requirements
from unmoor.model.snapshot import View
from unmoor.model.static_hash import hash_of
from unmoor.model.storage import csi_node_with
from unmoor.policy import drain, made_from, stock
from unmoor.policy.command import Command
from unmoor.policy.ownership import is_our_machine

NEW = "new"
BY_TIME = (disruption_conditions.expiration, disruption_conditions.emptiness)
"""The conditions that change as time passes and pods move."""


class Projection(View):
    """A view that can be edited. ``moment``: the time that it has reached."""

    def __init__(self, view: View, moment: Moment) -> None:
        """Copy a view; objects are shared, as they are frozen."""
        super().__init__(view.settings, view.identity)
        self._copy(view)
        self.moment = moment
        self.read_at: Moment = view.read_at if isinstance(view, Projection) else moment
        """The time of the input."""
        self.launched: dict[str, Node] = {}
        """Every node that has come so far, by name."""
        self._types = stock.by_name(view)
        self._names = {name for _, name in (*view.all(kinds.NODES), *view.all(kinds.MACHINES))}
        self._numbers = Counter[str]()
        self.ordered: set[str] = set()
        """The names of the Machines that are not from the input."""
        if isinstance(view, Projection):
            self._names.update(view.launched)
            self.launched |= view.launched
            self.ordered |= view.ordered
        else:
            self._finish_running()
            self.stamp()
            self.mark(disruption_conditions.PARTS)

    def put(self, obj: Object) -> None:
        """Have an object in place of its namesake."""
        self._put(obj)

    def drop(self, obj: Object) -> None:
        """Have an object no more."""
        self._drop(kinds.KIND_OF[type(obj)], obj.key)

    def annotate(self, obj: Object, annotations: Mapping[str, str | None]) -> None:
        """Set annotations of an object; None removes one."""
        merged = {**obj.metadata.annotations, **annotations}
        self.put(with_meta(obj, annotations={k: v for k, v in merged.items() if v is not None}))

    def price_of(self, node: Node) -> float | None:
        """Return USD per hour, None when unknown; a zero is no price (R34)."""
        return price_at(self._types, node.metadata.labels) or None

    def pass_time(self, delay_s: float) -> None:
        """Let time pass in which nothing happens but that nodes grow older."""
        self.moment = Moment(self.moment.plus(delay_s), self.moment.after(delay_s))
        self.mark(BY_TIME)

    def mark(self, parts: Iterable[Callable[..., disruption_conditions.Part]]) -> None:
        """Bring conditions up to date. Replacements get none, or a short TTL would never end."""
        for provisioner in self.sorted(kinds.PROVISIONERS):
            for machine in () if validate(provisioner) else self.machines_in(provisioner.name):
                found = [part(self, machine, provisioner, self.moment) for part in parts]
                self.set_conditions(machine, found)

    def machines_in(self, provisioner: str) -> list[Machine]:
        """Return our machines of a provisioner that were there at first and are not going."""
        return [
            one
            for one in self.machines_launched_by(provisioner)
            if is_our_machine(one, self.identity)
            and not (one.is_deleting or one.name in self.launched)
        ]

    def set_conditions(self, machine: Machine, parts: list[disruption_conditions.Part]) -> None:
        """Set the conditions that these parts have, and remove those that they have not."""
        if (after := disruption_conditions.applied(machine, parts, self.moment)) != machine:
            self.put(after)

    def carry_out(self, command: Command, duration_s: float) -> dict[str, Node]:
        """Do what a command says. Return its replacements' nodes, by their names in its plan."""
        written = msgspec.convert(commitment.commit(self, command, self.moment).body, Disruption)
        written = with_meta(written, uid=written.name, creation_timestamp=self.moment.wall)
        purpose = new_machine.Purpose(command.method, replaced=replaced_types(self, written))
        come = {one.name: self._launch(one, purpose) for one in command.replacements}
        for one in command.nodes:
            for pod in self.pods_on(one.name):
                if (to := command.plan.placements.get(pod.key)) is None:
                    self._lose(pod)
                else:
                    self._move(pod, come[to].name if to in come else to)
            for attachment in self.attachments_on(one.name):
                self.drop(attachment)
            self._drop(kinds.NODES.kind, ("", one.name))
            self._drop(kinds.MACHINES.kind, ("", one.machine))
        for provisioner in self.sorted(kinds.PROVISIONERS):
            if provisioner.status.resources:  # stale now; the engine adds up for itself
                self.put(replace(provisioner, status=ProvisionerStatus()))
        self.pass_time(duration_s)
        self._succeed(written)
        return come

    def _succeed(self, command: Disruption) -> None:
        status = DisruptionStatus(phase=DisruptionPhase.SUCCEEDED, finished_at=self.moment.wall)
        self.put(replace(command, status=status))

    def _finish_running(self) -> None:
        """The nodes of a running command count as deleted, so their pods get room first."""
        running = [one for one in self.sorted(kinds.DISRUPTIONS) if one.is_running]
        going = {node.uid for one in running for node in one.nodes}
        for node in self.sorted(kinds.NODES):
            if not node.is_deleting and (node.disruption or node.uid in going):
                self.put(with_meta(node, deletion_timestamp=self.moment.wall))
        for one in running:
            self._succeed(one)

    def stamp(self) -> None:
        """R15: a machine without our hash is stamped, so that a later edit is drift."""
        for provisioner in self.sorted(kinds.PROVISIONERS):
            if validate(provisioner):
                continue
            self.annotate(provisioner, {names.PROVISIONER_HASH: hash_of(provisioner)})
            for machine in self.machines_in(provisioner.name):
                if made_from.is_on(self.settings, machine) and machine.is_launched:
                    self.annotate(machine, made_from.missing_stamps(self, machine, provisioner))

    def bind(self, pod: Pod, node: str) -> None:
        """Have a pending pod run on a node, and be ready."""
        status = replace(pod.status, phase="Running", conditions=(conditions.true(READY),))
        self._move(replace(pod, status=status), node)

    def _move(self, pod: Pod, node: str) -> None:
        """Its successor keeps its name, so that a reader can follow it."""
        now = self.moment.wall
        spec, status = replace(pod.spec, node_name=node), replace(pod.status, start_time=now)
        self.put(with_meta(replace(pod, spec=spec, status=status), creation_timestamp=now))

    def _lose(self, pod: Pod) -> None:
        """A pod without a successor is missing from its budgets for good."""
        self.drop(pod)
        if pod.is_ready and not (pod.is_of_its_node or pod.is_deleting):
            for budget in drain.budgets_over(self, pod):
                left = max(budget.status.disruptions_allowed - 1, 0)
                self.put(replace(budget, status=replace(budget.status, disruptions_allowed=left)))

    def _launch(self, planned: NewMachine, purpose: new_machine.Purpose) -> Node:
        machine = self.order(planned, "replacement", purpose)
        return self.start(machine, planned.instance_types, planned.requirements)

    def order(
        self,
        planned: NewMachine,
        prefix: str = NEW,
        purpose: new_machine.Purpose = new_machine.Purpose(),
    ) -> Machine:
        """Create a Machine that is not launched yet, numbered after ``prefix``."""
        name, provisioner = self._next_name(prefix), self.provisioner(planned.provisioner)
        assert provisioner is not None, planned.provisioner
        types = node_classes.resolve_for_pool(self, provisioner.name)
        body = new_machine.create(self, provisioner, planned, name, types, purpose).body
        machine = msgspec.convert(body, Machine)
        machine = with_meta(machine, uid=name, creation_timestamp=self.moment.wall)
        self.put(machine)
        self.ordered.add(name)
        return machine

    def start(self, machine: Machine, types: Iterable[str], wanted: Requirements) -> Node:
        """Give a machine an initialized node, of the offering that a cloud would pick."""
        name = machine.name if machine.name in self.ordered else self._next_name(NEW)
        pool_class = node_classes.for_machine(self, machine)
        choice = expected_of(pool_class.resolve(self._types[kind] for kind in types), wanted)
        self._add_csi_node(name, machine.provisioner_name, pool_class, choice.type)
        labels = {**machine.metadata.labels, **choice.labels_on(name)}
        provider_id = machine.provider_id or f"{self.identity.scheme}:///{name}"
        room: dict[str, Any] = {
            "capacity": resources.render(choice.type.capacity),
            "allocatable": resources.render(choice.type.allocatable),
        }
        status = replace(machine.status, node_name=name, provider_id=provider_id, **room)
        machine = with_meta(replace(machine, status=status), labels=labels)
        node = Node(
            metadata=replace(machine.metadata, name=name, uid=name, owner_references=()),
            spec=NodeSpec(provider_id=provider_id, taints=machine.spec.taints),
            status=NodeStatus(**room),
        )
        self.launched[name] = self.initialize(machine, node)
        return self.launched[name]

    def _add_csi_node(
        self, name: str, pool: str, pool_class: PoolClass, kind: InstanceType
    ) -> None:
        """Record a new node's volume limits, so that later commands respect them."""
        if not self.all(kinds.CLAIMS):
            return
        nodes = [node for node in self.all(kinds.NODES).values() if node.provisioner_name == pool]
        reported = node_classes.reported_volume_limits(self, nodes)
        limits = node_classes.volume_limits(pool_class.node_class, reported).for_type(kind)
        self.put(csi_node_with(name, limits))

    def initialize(self, machine: Machine, node: Node) -> Node:
        """Make a machine's node ready, with its labels and devices, without startup taints."""
        passing = {*names.EPHEMERAL_TAINTS, *(one.identity for one in machine.spec.startup_taints)}
        taints = tuple(one for one in node.spec.taints if one.identity not in passing)
        done = {names.REGISTERED: names.TRUE, names.INITIALIZED: names.TRUE}
        labels = names.with_aliases(machine.metadata.labels) | node.metadata.labels | done
        status = replace(node.status, conditions=(conditions.true(READY),))
        with suppress(QuantityError):
            reported = resources.parse_resources(status.allocatable)
            room = filled(reported, resources.parse_resources(machine.status.allocatable))
            status = replace(status, allocatable=dict(resources.render(room)))
        node = replace(
            with_meta(node, labels=labels),
            spec=replace(node.spec, taints=taints),
            status=status,
        )
        self.put(node)
        self.put(machine)
        up = [disruption_conditions.Part(one, conditions.true(one)) for one in LIVING_CONDITIONS]
        self.set_conditions(machine, up)
        return node

    def _next_name(self, prefix: str) -> str:
        while (name := f"{prefix}-{self._numbers[prefix]}") in self._names or self.pods_on(name):
            self._numbers[prefix] += 1
        self._names.add(name)
        return name
