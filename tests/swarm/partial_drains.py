"""Partial drains in a swarm run: a pool in which the search finds one, and what disturbs it.

Two nodes with four cores each hold a pod that cannot move, and some small replicas. A large pod
fits on neither, and gets a third node. That node can go once the small replicas have left one of
the two. Each episode has new Deployments, since a failed partial drain leaves the old ones alone.
"""

import asyncio
import json
from collections import Counter
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from random import Random
from typing import Any, NamedTuple

from tests.invariants.ground_truth import (
    get_status,
    is_active,
    is_adopted,
    name_of,
    pool_name,
    starts_partial_drain,
)
from tests.invariants.partial_drains import REPACK_SETTING
from tests.swarm.bad_days import REFUSALS, STUCK_REASONS
from tests.swarm.beside import commands
from tests.swarm.chaos import ChaosRunner
from tests.swarm.scenario import APPS_NAMESPACE
from tests.swarm.spread import LIMITS
from tests.swarm.user_actions import UserClient
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import Resource
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.fixtures import Manifest
from unmoor.sim.node import pod_start
from unmoor.sim.node.kubelet import STOP_SECONDS

ROOM_TAKEN, SLOW_STOP, BAD_START, KILLED, STOPPED = COVERAGE_POINTS = (
    "partial-drains room taken",
    "partial-drains slow stop",
    "partial-drains slow or failed start",
    "partial-drains controller killed",
    "partial-drains stopped by a user",
)
STEPS = ("startedAt", "taintedAt", "scheduledAt", "finishedAt")
STEPS_BY_POINT: dict[str, tuple[str, ...]] = {
    SLOW_STOP: ("startedAt",),
    BAD_START: ("startedAt",),
    ROOM_TAKEN: ("taintedAt", "scheduledAt", "finishedAt"),
    KILLED: ("taintedAt", "scheduledAt", "finishedAt"),
    STOPPED: STEPS,
}
"""The fields of ``status.partialDrain`` after which each disturbance may begin."""
NAME = "room"
"""The name of the NodePool and its taint, and the start of the names of its Deployments."""
SMALL = f"{NAME}-small"
TAINT = {"key": NAME, "effect": "NoSchedule"}
EPISODES = 3
"""Each one launches and removes a node, so more would make a run slow."""
GRACE_S = 120
"""The longest grace period with which a pod may make room."""
WAIT_S, POLL_S = 600.0, 5.0


class _Deployment(NamedTuple):
    """A Deployment in the pool.

    With an ``instance_type``, each pod needs a node of that type without another replica, and has a
    volume. Such a pod would be the cheapest to evict, but must not make room.
    """

    name: str
    replicas: int
    cpu: str
    instance_type: str = ""

    @property
    def ref(self) -> Ref:
        return kinds.DEPLOYMENTS.ref(self.name, APPS_NAMESPACE)

    def build(self) -> Manifest:
        pod = fixtures.pod_template(
            self.name,
            {names.SURGE: names.FALSE},  # A pod makes no room if its namespace asks for surges.
            nodeSelector={names.NODE_POOL: NAME},
            tolerations=[TAINT],
            terminationGracePeriodSeconds=0 if self.instance_type else GRACE_S,
        )
        pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = self.cpu
        if self.instance_type:
            pod["spec"]["nodeSelector"][names.INSTANCE_TYPE] = self.instance_type
            own = {"matchLabels": {"app": self.name}}
            apart = [{"labelSelector": own, "topologyKey": names.HOSTNAME}]
            required = {"requiredDuringSchedulingIgnoredDuringExecution": apart}
            pod["spec"]["affinity"] = {"podAntiAffinity": required}
            pod["spec"]["volumes"] = [{"name": "cache", "emptyDir": {}}]
        return fixtures.workload(
            kinds.DEPLOYMENTS, self.name, APPS_NAMESPACE, pod, replicas=self.replicas
        )


PINNED = _Deployment(f"{NAME}-pinned", 2, "500m", "m5.xlarge")
PLACEHOLDER = _Deployment(f"{NAME}-placeholder", 1, "3400m", "c6i.xlarge")
"""It launches the large pod's node, and keeps the small replicas off that node."""
TYPES = (PINNED.instance_type, PLACEHOLDER.instance_type, "c6i.large")
LAYOUTS = ((2, "1200m", "2500m"), (4, "600m", "2900m"), (2, "1750m", "2500m"))
"""The number of small replicas, their request, and that of the large pod. One pod makes the room,
or two do, or one that needs a replacement node.
"""


def has_partial_drains(seed: int) -> bool:
    return Random(f"swarm/partial drains/{seed}").randrange(3) > 0


class PartialDrainDisturber:
    """Causes a few partial drains, one after the other, and disturbs most of them."""

    def __init__(self, user: UserClient, chaos: ChaosRunner) -> None:
        self._user, self._primary, self._truth = user, chaos.primary, chaos.checker.truth
        self._rng = Random(f"swarm/partial drain episodes/{user.scenario.seed}")
        self._steps: asyncio.Queue[tuple[str, JSON]] = asyncio.Queue()
        self._undo = AsyncExitStack()
        self._created: list[Ref] = []
        self.counts: Counter[str] = Counter()
        self._truth.server.observers.append(self._observe)

    def _observe(self, _resource: Resource[Any], entry: WriteRecord) -> None:
        if entry.obj.get("kind") == "Disruption":
            for step in STEPS:
                if starts_partial_drain(entry, step):
                    self._steps.put_nowait((step, entry.obj))

    async def set_up(self) -> None:
        """Create the pool, so that its nodes start together with the scenario's."""
        pool = fixtures.provisioner(
            NAME,
            annotations={names.BUDGETS: json.dumps([{"nodes": self._rng.choice(("2", "100%"))}])},
            requirements=[{"key": names.INSTANCE_TYPE, "operator": "In", "values": list(TYPES)}],
            taints=[TAINT],
            consolidation={"enabled": True},
            limits=LIMITS,
        )
        await self._user.apply(pool, PINNED.build(), PLACEHOLDER.build())

    async def run(self) -> None:
        """The last episode's workloads remain, so that the pool has to come to rest with them."""
        for episode in range(EPISODES):
            await self._reset()
            small = await self._deploy_layout(episode)
            # Other faults may prevent the partial drain, or delete what a disturbance changes.
            async with self._undo:
                with suppress(TimeoutError, ApiError):
                    await self._disturb_next(small)
            await self._user.clock.sleep(self._rng.uniform(30.0, 300.0))

    async def _reset(self) -> None:
        """Delete the previous episode's workloads, and all nodes but the three of the layout."""
        while self._created:
            with suppress(ApiError):
                await self._user.api.delete(self._created.pop())
        await self._deploy(PINNED, PLACEHOLDER)
        truth, own = self._truth, (PINNED.name, PLACEHOLDER.name)
        for node in [node for node in truth.all("Node") if pool_name(node) == NAME]:
            if not any(name_of(pod).startswith(own) for pod in truth.pods_on(name_of(node))):
                with suppress(ApiError):
                    await self._user.delete(node)
        await self._user.clock.sleep(POLL_S)
        await self._wait(lambda: not any(name_of(p).startswith(SMALL) for p in truth.all("Pod")))

    async def _deploy_layout(self, episode: int) -> Ref:
        """Start the small replicas and then the large pod. Return the Deployment of the former."""
        user, (replicas, small_cpu, large_cpu) = self._user, self._rng.choice(LAYOUTS)
        small = _Deployment(f"{SMALL}{episode}", replicas, small_cpu)
        await self._deploy(small)
        manifests = [_Deployment(f"{NAME}-large{episode}", 1, large_cpu).build()]
        if self._rng.randrange(2):
            manifests += [fixtures.pdb(small.name, APPS_NAMESPACE, small.name, minAvailable="50%")]
        self._steps = asyncio.Queue()
        await user.api.patch(PLACEHOLDER.ref, {"spec": {"replicas": 0}})
        await user.apply(*manifests)
        self._created += [small.ref, *(ref for ref, _ in manifests)]
        return small.ref

    async def _deploy(self, *deployments: _Deployment) -> None:
        """Create these Deployments, or restore their replicas, and wait for their pods."""
        for deployment in deployments:
            await self._user.apply(deployment.build())
            await self._user.api.patch(deployment.ref, {"spec": {"replicas": deployment.replicas}})

        def are_ready() -> bool:
            found = (self._truth.get("Deployment", d.name, APPS_NAMESPACE) for d in deployments)
            return all(
                get_status(obj).get("readyReplicas", 0) == obj["spec"]["replicas"]
                for obj in found
                if obj
            )

        await self._wait(are_ready)

    async def _disturb_next(self, small: Ref) -> None:
        rng = self._rng
        points = rng.sample(COVERAGE_POINTS, rng.choice((0, 1, 1, 1, 2, 2)))
        planned = {point: rng.choice(STEPS_BY_POINT[point]) for point in points}
        step, command = await asyncio.wait_for(self._steps.get(), WAIT_S)
        while True:
            for point in [point for point in planned if planned[point] == step]:
                del planned[point]
                await self._disturb(point, command, small)
                self.counts[point] += 1
            if not planned:
                break
            step, command = await asyncio.wait_for(self._steps.get(), WAIT_S / 2)

        def has_ended() -> bool:
            found = self._truth.get("Disruption", name_of(command))
            return found is None or not is_active(found)

        await self._wait(has_ended)

    async def _disturb(self, point: str, command: JSON, small: Ref) -> None:
        rng, clock = self._rng, self._user.clock
        if point == SLOW_STOP:
            await self._annotate(small, STOP_SECONDS, str(rng.choice((40, GRACE_S))))
        elif point == BAD_START:
            values = {
                pod_start.START_SECONDS: str(rng.choice((45, 200))),
                pod_start.STUCK: rng.choice(STUCK_REASONS),
                REFUSE_PODS: rng.choice(REFUSALS),
            }
            await self._annotate(small, *rng.choice([*values.items()]))
        else:
            # The evictions follow the taint within a second, so this is before or after them.
            await clock.sleep(rng.choice((0.0, rng.uniform(0.0, 2.0))))
            if point == ROOM_TAKEN:
                await self._take_room(small)
            elif point == STOPPED:
                await self._stop(command, small)
            else:
                await self._primary.process.kill()
                await clock.sleep(rng.uniform(0.0, 60.0))
                await self._primary.start()

    async def _take_room(self, small: Ref) -> None:
        """While the node is tainted, the new pod takes the displaced pods' room instead."""
        late = _Deployment(f"{small.name}-late", 1, "1500m")
        await self._user.apply(late.build())
        self._created.append(late.ref)

    async def _stop(self, command: JSON, small: Ref) -> None:
        """Do one of the things that must keep the command from evicting further pods."""
        user, rng = self._user, self._rng
        if is_adopted(self._truth.get("NodePool", NAME)) and rng.randrange(2):
            await commands.release(user.api, [NAME])  # The user in ``handovers`` adopts it again.
            return
        match rng.choice(("pause", "pause", "protect", "scale", "turn off", "delete")):
            case "pause":
                await self._annotate(kinds.NODE_POOLS.ref(NAME), names.PAUSED, names.TRUE)
            case "protect":
                node = kinds.NODES.ref(command["spec"]["partialDrains"][0]["node"]["name"])
                await self._annotate(node, names.DO_NOT_DISRUPT, names.TRUE)
            case "scale":
                await user.api.patch(small, {"spec": {"replicas": 1}})
            case "turn off":
                config = kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, NAMESPACE)
                before = {REPACK_SETTING: user.scenario.settings.get(REPACK_SETTING)}
                self._undo.push_async_callback(self._revert, config, {"data": before})
                await user.api.patch(config, {"data": {REPACK_SETTING: names.FALSE}})
            case _:
                await user.delete(command)

    async def _annotate(self, ref: Ref, key: str, value: str) -> None:
        """Set an annotation until the episode ends or is cancelled."""
        removal = {"metadata": {"annotations": {key: None}}}
        self._undo.push_async_callback(self._revert, ref, removal)
        await self._user.api.patch(ref, {"metadata": {"annotations": {key: value}}})

    async def _revert(self, ref: Ref, body: JSON) -> None:
        with suppress(ApiError):  # The object has been deleted.
            await self._user.api.patch(ref, body)

    async def _wait(self, is_done: Callable[[], bool]) -> None:
        end_s = self._truth.time_s() + WAIT_S
        while not is_done() and self._truth.time_s() < end_s:
            await self._user.clock.sleep(POLL_S)
