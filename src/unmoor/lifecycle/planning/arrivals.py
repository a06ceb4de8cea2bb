"""What happens between two commands of a plan, without any command?

Machines that are starting come up, pending pods are bound where there is room, and provisioning
orders machines for the others.

Must not: remove a node, or move a pod that has one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from math import inf

from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.engine.plan import Plan
from unmoor.engine.scene import Scene
from unmoor.engine.scheduler.floor import Floor
from unmoor.engine.scheduler.placing import best_node, musts_of
from unmoor.engine.sites import OF_OFFERINGS, types_left
from unmoor.lifecycle import disruption_conditions, provisioning, registration
from unmoor.lifecycle.planning import commands
from unmoor.lifecycle.planning.caches import Caches
from unmoor.lifecycle.planning.document import Arrival, Binding, Replacement
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model import names, resources
from unmoor.model.base import Key, with_meta
from unmoor.model.kinds import MACHINES
from unmoor.model.machine import Machine
from unmoor.model.moment import Moment
from unmoor.model.pod import Pod
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import RequirementError, Requirements
from unmoor.policy import pool_bounds, provisionable, stock
from unmoor.policy.binding import NODES_MAX, left_pending
from unmoor.policy.look import Look
from unmoor.policy.ownership import is_our_machine

OVERDUE_S = 300
"""A machine that is not initialized at this age is taken to be stuck."""
ORDERS_MAX = 3
"""Machines ordered for one pod. If none takes it, launching and removing them would never end."""


def due_at(machine: Machine, moment: Moment) -> float | None:
    """Return when a machine is expected to be up (monotonic); None if it is up, or stuck."""
    age_s = max(moment.since_s(machine.metadata.creation_timestamp), 0)
    is_starting = not machine.is_initialized and age_s < OVERDUE_S
    return moment.after(commands.LAUNCH_S - age_s) if is_starting else None


class Arrivals:
    """Plays the cloud, the scheduler and provisioning on ``world``. ``seen``: what came so far."""

    def __init__(self, world: Projection, caches: Caches) -> None:
        """Change nothing yet."""
        self.seen: list[Arrival] = []
        self._world = world
        self._memory = caches.provisioning
        self._usage = caches.usage
        self._types = tuple(stock.by_name(world).values())
        self._orders = Counter[Key]()
        self._due = {
            one.name: at
            for one in world.sorted(MACHINES)
            if (at := due_at(one, world.moment) or due_at(one, world.read_at)) is not None
            and is_our_machine(one, world.identity)
        }

    @property
    def next_s(self) -> float:
        """Seconds until the next machine is up; infinite when none is starting."""
        return min(self._due.values(), default=inf) - self._world.moment.mono

    def admit_ready(self) -> None:
        """Initialize the nodes that lack nothing: a controller does so before its first look."""
        ready = list(registration.due_for_initialization(self._world))
        for machine, node in ready:
            self._due.pop(machine.name, None)
            self._world.initialize(machine, node)
        if ready:
            self.seen.append(Arrival(0, (), tuple(node.name for _, node in ready), ()))
            self._world.pass_time(0)

    def admit(self, before_command: int) -> bool:
        """Let everything happen that is due. Return whether a node or a pod has changed."""
        world, launched, started = self._world, list[Replacement](), list[str]()
        for name in [name for name, at in self._due.items() if at <= world.moment.mono]:
            del self._due[name]
            if (machine := world.machine(name)) is None or machine.is_deleting:
                continue
            match world.nodes_of(machine.provider_id):
                case []:
                    launched += self._launch(machine)
                case [node] if not node.is_deleting:
                    world.initialize(machine, node)
                    started.append(node.name)
                case _:
                    pass
        if launched:  # Only a machine that is launched can be found to have drifted.
            world.stamp()
            world.mark(disruption_conditions.PARTS)
        bound = tuple(self._provision())
        if not (launched or started or bound):
            return False
        self.seen.append(Arrival(before_command, tuple(launched), tuple(started), bound))
        world.pass_time(0)
        return True

    def _launch(self, machine: Machine) -> Iterator[Replacement]:
        """Nothing comes of a machine that no known instance type suits."""
        world = self._world
        try:
            wanted = told = Requirements.from_api(machine.spec.requirements)
            requests = resources.parse_resources(machine.spec.resources.requests)
        except (RequirementError, QuantityError):
            return
        if machine.is_launched:
            labels = machine.metadata.labels
            bought = {key: labels.get(key, "") for key in (names.INSTANCE_TYPE, *OF_OFFERINGS)}
            wanted, requests = Requirements.from_labels(bought), {}
            told = Requirements.from_labels(labels | bought)
        else:  # R15: by this mark drift is on for it
            marks = {names.LAUNCH_ATTEMPT: "1", **machine.metadata.annotations}
            machine = with_meta(machine, annotations=marks)
        resolved = node_classes.for_machine(world, machine).resolve(self._types)
        if types := [kind.name for kind in types_left(resolved, wanted, requests)]:
            node = world.start(machine, types, wanted)
            yield commands.described(world, node, (), told, requests)

    def _provision(self) -> list[Binding]:
        """Bind the pending pods that have a node now, and order machines for the rest."""
        world = self._world
        wanting = provisionable.find(world, world.moment)
        if not (pending := wanting.pending):
            return []
        view, plan = world.freeze(), None
        scene, _ = provisioning.scene_for(view, wanting, self._types, self._memory, world.moment)
        up = {one.name for one in scene.places if one.is_up}
        if len(up) > NODES_MAX:  # too many to try each pod on each of them
            plan = self._planned()
            pending = tuple(pod for pod in pending if plan.placements.get(pod.key) in up)
        bound = self._bind(pending, scene) if pending else []
        self._order(self._planned() if bound or plan is None else plan)
        return bound

    def _order(self, plan: Plan) -> None:
        world = self._world
        waiting = {
            pod.key for pod in world.pods_without_node() if self._orders[pod.key] < ORDERS_MAX
        }
        for planned in plan.machines:
            breach = pool_bounds.why_not_launched(Look(world, world.moment), (), [planned])
            if not (breach or waiting.isdisjoint(planned.pods)):
                self._orders.update(planned.pods)
                self._due[world.order(planned).name] = world.moment.after(commands.LAUNCH_S)

    def _planned(self) -> Plan:
        world = self._world
        wanting = provisionable.find(world, world.moment)
        if not wanting.pending:
            return Plan()
        view = world.freeze()
        return provisioning.planned(view, wanting, self._types, self._memory, world.moment)[1]

    def _bind(self, pending: Sequence[Pod], scene: Scene) -> list[Binding]:
        """As kube-scheduler would: by priority, and again while one pod lets another in."""
        nodes = (
            one if one.is_up else replace(one, is_going=True) for one in scene.places if one.is_node
        )
        ordered = sorted(nodes, key=lambda one: one.name in self._world.launched)
        floor = Floor.of(scene.view, ordered, self._usage)
        wishes = {pod.key: musts_of(pod, scene.view) for pod in pending}
        bound = []

        def bind(pod: Pod) -> bool:
            if (node := best_node(wishes[pod.key], floor)) is None:
                return False
            floor.take(node, wishes[pod.key])
            self._world.bind(pod, node)
            bound.append(Binding("/".join(pod.key), node))
            return True

        left_pending(sorted(pending, key=lambda pod: -(pod.spec.priority or 0)), bind)
        return bound
