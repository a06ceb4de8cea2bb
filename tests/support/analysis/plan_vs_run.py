"""Compares a plan with what the controller does on the same cluster, in virtual time."""

from collections.abc import Iterable
from dataclasses import dataclass
from math import inf
from tempfile import NamedTemporaryFile
from typing import Any, NamedTuple

import msgspec

from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanCommand, PlanScaleUp
from unmoor.engine.kube_scheduler.cache import Cache
from unmoor.engine.kube_scheduler.filter import filter_all_nodes
from unmoor.engine.kube_scheduler.schedule_one import FitError
from unmoor.engine.pods.pod_info import PodInfo
from unmoor.model import kinds
from unmoor.model.cloudprovider.types import price_for_labels
from unmoor.model.core.meta import parse_key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.moment import rfc3339
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.runtime.ports import Query
from unmoor.sim import virtual_time
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.controllers.scheduler import UNSCHEDULABLE_QUEUE, SimScheduler
from unmoor.sim.replay.world import Restored
from unmoor.snapshot.loader import from_files
from unmoor.snapshot.types import ClusterSnapshot

WARM_UP_S = 360
LIMIT_S = 3600
BIND_TIMEOUT_S = 60
POLL_S = 5
TOLERANCE = 0.05
WAIT_S = 120
MoveKey = tuple[int, str]
"""A planned move: the index of its command, and its pod."""


class CommandSummary(NamedTuple):
    """The compared fields of a command. ``replacements``: provisioner and types of each."""

    method: str
    nodes: frozenset[str]
    replacements: tuple[tuple[str, frozenset[str]], ...]


def summarize_command(
    method: str, nodes: Iterable[str], replacements: Iterable[Any]
) -> CommandSummary:
    types = tuple(
        (replacement.node_pool, frozenset(replacement.instance_types))
        for replacement in replacements
    )
    return CommandSummary(method, frozenset(nodes), types)


@dataclass(frozen=True)
class Comparison:
    """Commands and the final price (USD/h), as planned and as run."""

    planned: list[CommandSummary]
    run: list[CommandSummary]
    planned_price: float
    run_price: float

    @property
    def is_equal(self) -> bool:
        """The price reveals a command that started as planned and was then cancelled."""
        return (self.planned, self.planned_price) == (self.run, self.run_price)

    @property
    def error(self) -> float:
        """The fraction by which the run's final price exceeds the plan's."""
        return self.run_price / self.planned_price - 1 if self.planned_price else self.run_price


async def _dump_cluster(env: Restored) -> ClusterSnapshot:
    """Dump and reload the current cluster, with its cloud's instance types."""
    pages = [await env.api.list(resource, Query()) for resource in env.server.kinds]
    items = [env.server.get(kinds.object_ref(obj)) for page in pages for obj in page.items]
    header = {"takenAt": rfc3339(env.clock.wall())}
    with NamedTemporaryFile(suffix=".json", buffering=0) as file:
        file.write(msgspec.json.encode({"kind": "List", "unmoor": header, "items": items}))
        snapshot = from_files([file.name])
    observation = Observation(snapshot.moment, env.survey.types)
    snapshot.store.record(QueryKind.INSTANCE_TYPES, snapshot.store.identity.scheme, observation)
    return snapshot


class PlanTrial:
    """Runs one dump under one controller.

    ``binds_as_planned``: the scheduler follows the plan. ``is_warm``: the controller runs for six
    minutes without disrupting before the plan is made; otherwise it starts when the plan is made.
    ``seed`` drives delays and generated names.
    """

    def __init__(
        self,
        snapshot: ClusterSnapshot,
        *,
        binds_as_planned: bool,
        is_warm: bool = True,
        seed: int = 1,
    ) -> None:
        self.snapshot, self.binds_as_planned, self.is_warm, self.seed = (
            snapshot,
            binds_as_planned,
            is_warm,
            seed,
        )
        self.plan: list[PlanCommand] = []
        self.scale_ups: list[PlanScaleUp] = []
        self.commands: dict[str, Disruption] = {}
        self._node_by_node_claim: dict[str, str] = {}
        self._nodes: dict[str, Node] = {}
        self._dumped_view: View | None = None

    def compare(self, scope: PlanScope = PlanScope(wait_s=WAIT_S)) -> Comparison:
        """Run for ``scope.steps`` commands, or until the controller has idled for its wait."""
        return virtual_time.run(self._run(scope))

    async def _run(self, scope: PlanScope) -> Comparison:
        startup_delay = {"unmoor.startupDelay": f"{WARM_UP_S - POLL_S}s"} if self.is_warm else {}
        env = self.env = Restored(self.snapshot, seed=self.seed, settings=startup_delay)
        if self.binds_as_planned:
            env.scheduler = _PlanFollowingScheduler(self)
        async with env:
            env.server.observers.append(self._on_write)
            unmoor = env.unmoor()
            if self.is_warm:
                await unmoor.start()
            await env.clock.sleep(WARM_UP_S - 1 if self.is_warm else 1)
            snapshot = await _dump_cluster(env)
            self._dumped_view = snapshot.store
            projection = Projection(snapshot.store, snapshot.moment)
            projection.advance_time(1 if self.is_warm else 0)  # to the controller's next pass
            planner = Planner(projection, scope)
            self.plan, self.scale_ups = list(planner), planner.scale_up.scale_ups
            if not self.is_warm:
                await unmoor.start()
            await self._until_idle(scope)
            unmoor.raise_if_crashed()
            await unmoor.stop()
        alias = {node: name for name, node in self.replacement_nodes().items()}
        specs = [command.spec for command in self.commands.values()]
        return Comparison(
            [
                summarize_command(command.method, command.nodes, command.replacements)
                for command in self.plan
            ],
            [
                summarize_command(
                    command.method,
                    (alias.get(ref.name, ref.name) for ref in command.nodes),
                    command.replacements,
                )
                for command in specs
            ],
            self._get_total_price(planner.projection),
            self._get_total_price(env.ctx.store),
        )

    async def _until_idle(self, scope: PlanScope) -> None:
        idle_s = 0
        while idle_s <= scope.wait_s and len(self.commands) < (scope.steps or inf):
            if self.env.clock.now().mono > LIMIT_S:
                raise TimeoutError("the controller does not converge")
            before = len(self.commands)
            await self.env.clock.sleep(POLL_S)
            is_busy = any(command.is_running for command in self.commands.values())
            idle_s = 0 if is_busy or len(self.commands) > before else idle_s + POLL_S

    def _on_write(self, resource: kinds.Resource[Any], write: WriteRecord) -> None:
        name = write.obj["metadata"]["name"]
        if resource.kind == "Disruption" and not self.snapshot.store.disruption(name):
            self.commands[name] = msgspec.convert(write.obj, Disruption)
        elif kinds.stored_kind(resource.kind) == "NodeClaim" and (
            node := write.obj.get("status", {}).get("nodeName")
        ):
            self._node_by_node_claim[name] = node
        elif resource.kind == "Node" and self._dumped_view and not self._dumped_view.node(name):
            self._nodes[name] = msgspec.convert(write.obj, Node)

    def replacement_nodes(self) -> dict[str, str]:
        """Map planned nodes to real ones: replacements by order, scale-ups by offering."""
        planned = (new.name for item in self.plan for new in item.replacements)
        real = (new.name for item in self.commands.values() for new in item.spec.replacements)
        nodes = {a: self._node_by_node_claim.get(b, b) for a, b in zip(planned, real, strict=False)}
        others = [item for item in self._nodes.values() if item.name not in nodes.values()]
        for new in (launched for item in self.scale_ups for launched in item.launched):
            offering = {new.instance_types[0], new.zone, new.capacity_type, new.node_pool}
            for node in [item for item in others if offering <= {*item.metadata.labels.values()}][
                :1
            ]:
                nodes[new.name] = node.name
                others.remove(node)
        return nodes

    def get_targets(self, pod: Pod) -> dict[MoveKey, str]:
        """Return the planned targets of this pod, then of its ReplicaSet's other pods."""
        origin, number = self.env.successors.origin, len(self.commands)
        moves = [move for item in self.plan[number - 1 : number] for move in item.moves]
        bound = (binding for item in self.scale_ups for binding in item.bound)
        own = [
            item
            for item in moves
            if origin.get(parse_key(item.pod)) == origin.get(pod.key, pod.key)
        ]
        targets = [(item.pod, item.to) for item in own]
        targets += [
            (item.pod, item.to) for item in bound if parse_key(item.pod) == pod.key and not own
        ]
        if self._dumped_view and not self._dumped_view.get(kinds.PODS, pod.name, pod.namespace):
            pods = self._dumped_view.all(kinds.PODS)
            targets += [
                (item.pod, item.to)
                for item in moves
                if _is_same_replica_set(pod, pods[parse_key(item.pod)])
            ]
        real = self.replacement_nodes()
        return {(number, name): real.get(to, to) for name, to in targets}

    def _get_total_price(self, view: View) -> float:
        types = {instance_type.name: instance_type for instance_type in self.snapshot.types}
        prices = (
            price_for_labels(types, node.metadata.labels) or 0 for node in view.sorted(kinds.NODES)
        )
        return round(sum(prices), 6)


def _is_same_replica_set(pod: Pod, other: Pod) -> bool:
    owner = pod.metadata.controller
    return owner is not None and owner.kind == "ReplicaSet" and owner == other.metadata.controller


class _PlanFollowingScheduler(SimScheduler):
    """Holds a moved pod for up to a minute, until it fits on its planned node.

    A PDB may release pods in an order in which that node is never feasible. Pods of one ReplicaSet
    are interchangeable, so they may swap planned nodes.
    """

    def __init__(self, trial: PlanTrial) -> None:
        super().__init__(trial.env.ctx)
        self._trial = trial
        self._waiting_since: dict[str, float] = {}
        self._taken: dict[MoveKey, str] = {}

    def select_node(self, pod_info: PodInfo, cache: Cache) -> str | FitError:
        uid = pod_info.pod.uid
        targets = {
            move_key: node
            for move_key, node in self._trial.get_targets(pod_info.pod).items()
            if node in cache.nodes and self._taken.get(move_key, uid) == uid
        }
        now = self.ctx.clock.now()
        default = super().select_node(pod_info, cache)
        if isinstance(default, FitError) or not targets:
            return default
        if now.mono > self._waiting_since.setdefault(uid, now.mono) + BIND_TIMEOUT_S:
            return default
        failures = dict(zip(cache.nodes, filter_all_nodes(pod_info, cache), strict=True))
        for move_key, node in targets.items():
            if not failures[node]:
                self._taken[move_key] = uid
                return node
        self.enqueue_at(UNSCHEDULABLE_QUEUE, now.after(POLL_S))
        return FitError(len(cache.nodes), problem="it fits on no planned node")
